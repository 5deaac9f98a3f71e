//! A record as search sees it: a hash without its expired fields, or a JSON document.
//!
//! This file has the values that replies and expressions read. `values` has those that an index
//! holds.

mod values;

use std::borrow::Cow;
use std::cmp::Ordering;

use bytes::Bytes;

pub(crate) use values::share_field;
pub use values::{INDEXED_LEN_MAX, Misfit, Tags, Values, geohash_of};

use nodesync_base::codec::pieces;
use nodesync_base::types::{Record, UnixTime};
use nodesync_base::values::json::{self, Json, JsonRef, Limit, Path, Scalar, Search};
use nodesync_base::values::{CollectionRef, Content, Kind, Listed, Score};

use super::expression::Datum;
use super::schema::{Definition, Field, FieldId, FieldKind, Language, Source};
use super::{Budget, Error, text};

/// From this dialect on, a JSON path gives the array of all its matches instead of the first.
pub const DIALECT_OF_ARRAYS: u8 = 3;

/// The longest text of the matches of one path. A path can match the same value many times.
const PRINTED_LEN_MAX: usize = 2 * json::DOCUMENT_LEN_MAX;

/// A path gets an eighth of the steps of a JSON command, because no time-out can interrupt it.
const UNUSED_STEPS: u64 = json::STEPS_MAX / 8 * 7;

/// The memory that the matches of paths get without a reservation.
const MATCH_BYTES_MIN: usize = 256 << 10;

/// JSON with a longer encoding is measured before it is printed.
const UNMEASURED_LEN_MAX: usize = 64 << 10;

/// A condition on a string of a document.
pub type StringTest<'t> = &'t dyn Fn(&[u8], &mut Budget<'_>) -> Result<bool, Error>;

/// A hash or a JSON document at one time.
#[derive(Clone, Copy)]
pub struct Document<'a> {
    record: &'a Record,
    body: Body<'a>,
    definition: &'a Definition,
}

#[derive(Clone, Copy)]
enum Body<'a> {
    Hash(CollectionRef<'a>, UnixTime),
    Json(JsonRef<'a>),
}

/// A field of a hash, or the first match of a path.
enum Value<'a> {
    String(Cow<'a, [u8]>),
    /// Any value but a string.
    Json(JsonRef<'a>),
}

/// The value by which SORTBY orders a document. It borrows from the record where it can.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum SortKey<'a> {
    Number(Score),
    String(Cow<'a, [u8]>),
}

impl<'a> Document<'a> {
    /// The document in a record, if it has the type that the definition covers. Fields that have
    /// expired at `time` are absent. The expiry of the key is the caller's matter.
    pub fn of(
        record: &'a Record,
        time: UnixTime,
        definition: &'a Definition,
    ) -> Option<Document<'a>> {
        let object = record.object()?;
        let body = match definition.source {
            Source::Hash => {
                Body::Hash(object.collection().filter(|it| it.kind() == Kind::Hash)?, time)
            }
            Source::Json => Body::Json(<Json as Listed>::of(object)?.root()),
        };
        Some(Document { record, body, definition })
    }

    /// The key.
    pub fn key(self) -> &'a [u8] {
        self.record.key()
    }

    /// The value that an expression or LOAD sees under the name of a field of the schema, of
    /// another field of a hash, or under a JSONPath. NUMERIC fields and JSON numbers are numbers.
    pub fn datum(
        self,
        name: &[u8],
        dialect: u8,
        budget: &mut Budget<'_>,
    ) -> Result<Option<Datum>, Error> {
        self.load(name, dialect, true, budget)
    }

    /// The value that RETURN shows: a string, or null. A number keeps all its digits.
    pub fn returned(
        self,
        name: &[u8],
        dialect: u8,
        budget: &mut Budget<'_>,
    ) -> Result<Option<Datum>, Error> {
        self.load(name, dialect, false, budget)
    }

    /// All fields of a hash but the language, the score and the payload; or a JSON document's text
    /// under the name `$`. The caller counts their memory.
    pub fn all(self, dialect: u8, budget: &mut Budget<'_>) -> Result<Vec<(Bytes, Datum)>, Error> {
        let (hash, time) = match self.body {
            Body::Hash(hash, time) => (hash, time),
            Body::Json(root) => {
                let text = print(&[root], dialect >= DIALECT_OF_ARRAYS, budget)?;
                budget.spend(1 + text.len() as u64 / 4)?;
                return Ok(vec![(Bytes::from_static(b"$"), Datum::String(text.into()))]);
            }
        };
        let Definition { language_field, score_field, payload_field, .. } = self.definition;
        let hidden = [language_field, score_field, payload_field].map(|it| it.as_deref());
        let (mut fields, mut bytes) = (Vec::new(), 0);
        for entry in hash.from(0) {
            budget.spend(8 + entry.second.len() as u64 / 64)?;
            if !hash.is_expired(entry.first, time.0) && !hidden.contains(&Some(entry.first)) {
                bytes += size_of::<(Bytes, Datum)>() + entry.first.len() + entry.second.len();
                budget.admit(bytes)?;
                budget.allocate(&mut fields, 1)?;
                fields.push((budget.copy(entry.first)?, Datum::String(budget.copy(entry.second)?)));
            }
        }
        Ok(fields)
    }

    /// The value of a field for SORTBY. Of several values it is the first that is not null.
    pub fn sort_key(
        self,
        field: FieldId,
        budget: &mut Budget<'_>,
    ) -> Result<Option<SortKey<'a>>, Error> {
        let field = &self.definition.fields[field];
        let value = match self.body {
            Body::Hash(..) => self.first(&field.path, budget)?,
            Body::Json(root) => {
                let mut first = None;
                for value in find(root, &field.path, budget)? {
                    budget.spend(1 + value.count() as u64)?;
                    first = first_element(value);
                    if first.is_some() {
                        break;
                    }
                }
                first.map(|value| Value::of(value, budget)).transpose()?
            }
        };
        Ok(match value {
            Some(value) if field.kind == FieldKind::Numeric => value.number().map(SortKey::Number),
            Some(Value::String(string)) if sorts_folded(field) => {
                budget.spend(string.len() as u64 / 8)?;
                budget.reserve(2 * string.len())?;
                Some(SortKey::String(text::try_fold(string, budget)?))
            }
            Some(Value::String(string)) => Some(SortKey::String(string)),
            Some(value) => value.truth().map(|it| SortKey::String(truth_name(it).into())),
            None => None,
        })
    }

    /// True if one of the strings of a field passes the test.
    pub fn any_string(
        self,
        field: &Field,
        budget: &mut Budget<'_>,
        test: StringTest<'_>,
    ) -> Result<bool, Error> {
        let Body::Json(root) = self.body else {
            let string = self.first(&field.path, budget)?.and_then(Value::string);
            return string.map_or(Ok(false), |string| test(&string, budget));
        };
        for value in find(root, &field.path, budget)? {
            for value in value.children().map(|(_, element)| element).chain([value]) {
                budget.spend(1)?;
                if let Value::String(string) = Value::of(value, budget)?
                    && test(&string, budget)?
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// The value of PAYLOAD_FIELD.
    pub fn payload(self) -> Option<Cow<'a, [u8]>> {
        self.special(&self.definition.payload_field)?.string()
    }

    /// The language in LANGUAGE_FIELD, or else that of the index.
    pub fn language(self) -> Language {
        let own = self.special(&self.definition.language_field).and_then(Value::string);
        own.and_then(|name| Language::named(&name)).unwrap_or(self.definition.language)
    }

    /// The number in SCORE_FIELD, or else the score of the index. Redis rounds it to 32 bits.
    pub fn score(self) -> f32 {
        let own = self.special(&self.definition.score_field).and_then(|it| it.number());
        let own = own.map(|score| score.get() as f32).filter(|score| score.is_finite());
        own.unwrap_or(self.definition.score as f32)
    }

    /// Reserves the working memory for reading the payload, the language and the score.
    pub fn reserve_for_special_fields(self, budget: &mut Budget<'_>) -> Result<(), Error> {
        let Definition { language_field, score_field, payload_field, .. } = self.definition;
        // The fields of a hash are read in place.
        let Body::Json(_) = self.body else { return Ok(()) };
        for path in [language_field, score_field, payload_field].into_iter().flatten() {
            // After any other error the field counts as missing.
            if self.first(path, budget).is_err() && budget.refusal().is_some() {
                return Err(Budget::OUT_OF_MEMORY);
            }
        }
        Ok(())
    }

    fn special(self, path: &Option<Bytes>) -> Option<Value<'a>> {
        self.first(path.as_ref()?, &mut Budget::unlimited()).ok()?
    }

    fn load(
        self,
        name: &[u8],
        dialect: u8,
        has_numbers: bool,
        budget: &mut Budget<'_>,
    ) -> Result<Option<Datum>, Error> {
        budget.spend(1 + self.definition.fields.len() as u64 / 4)?;
        let field = self.definition.field_id(name).map(|id| &self.definition.fields[id]);
        let path = field.map_or(name, |field| &field.path);
        // Outside of the schema, Redis takes no legacy path.
        if field.is_none() && matches!(self.body, Body::Json(_)) && Path::is_legacy(name) {
            return Ok(None);
        }
        if let Body::Json(root) = self.body
            && dialect >= DIALECT_OF_ARRAYS
        {
            let matches = find(root, path, budget)?;
            // Redis returns the copy that it keeps for SORTABLE, if that is a single scalar.
            let is_bare = matches.len() == 1 && field.is_some_and(|field| field.is_sortable);
            match matches.first().filter(|_| is_bare).and_then(|only| only.scalar()) {
                Some(Scalar::Null) => return Ok(None),
                Some(Scalar::Boolean(is_true)) => {
                    return Ok(Some(Datum::string(truth_name(is_true))));
                }
                Some(Scalar::Number(_) | Scalar::String(_)) => {}
                None => {
                    let text = print(&matches, true, budget)?;
                    budget.spend(text.len() as u64 / 4)?;
                    return Ok((!matches.is_empty()).then(|| Datum::String(text.into())));
                }
            }
        }
        let Some(value) = self.first(path, budget)? else { return Ok(None) };
        let is_numeric = matches!(value, Value::Json(_))
            || field.is_some_and(|field| field.kind == FieldKind::Numeric);
        if has_numbers
            && is_numeric
            && let Some(number) = value.number()
        {
            return Ok(Some(Datum::Number(number.get())));
        }
        let datum = match (value.truth(), value) {
            (Some(is_true), _) if has_numbers => Datum::truth(is_true),
            (Some(is_true), _) => Datum::string(if is_true { b"1" } else { b"0" }),
            (_, Value::String(Cow::Borrowed(string))) => Datum::String(budget.copy(string)?),
            (_, Value::String(Cow::Owned(string))) => Datum::String(string.into()),
            (_, Value::Json(null)) if null.scalar() == Some(Scalar::Null) => Datum::Null,
            (_, Value::Json(value)) => {
                // Redis returns the float 1.0 as `1`. Only a number's text can end so.
                let text = Bytes::from(print(&[value], false, budget)?);
                Datum::String(text.slice(..text.strip_suffix(b".0").unwrap_or(&text).len()))
            }
        };
        budget.spend(datum.size() as u64 / 16)?;
        Ok(Some(datum))
    }

    fn first(self, path: &[u8], budget: &mut Budget<'_>) -> Result<Option<Value<'a>>, Error> {
        Ok(match self.body {
            Body::Hash(hash, time) => {
                budget.spend(10 + path.len() as u64 / 64)?;
                hash.value_at(path, time.0).map(|value| Value::String(value.into()))
            }
            Body::Json(root) => {
                let first = find(root, path, budget)?.first().copied();
                first.map(|value| Value::of(value, budget)).transpose()?
            }
        })
    }
}

impl<'a> Value<'a> {
    fn of(value: JsonRef<'a>, budget: &mut Budget<'_>) -> Result<Value<'a>, Error> {
        let Some(string) = value.string() else { return Ok(Value::Json(value)) };
        budget.reserve(string.len())?;
        join(string, budget).map(Value::String)
    }

    fn string(self) -> Option<Cow<'a, [u8]>> {
        if let Value::String(string) = self { Some(string) } else { None }
    }

    fn number(&self) -> Option<Score> {
        match self {
            Value::String(string) => Score::parse(string),
            Value::Json(value) => json_number(*value).and_then(Score::new),
        }
    }

    fn truth(&self) -> Option<bool> {
        let Value::Json(value) = self else { return None };
        if let Some(Scalar::Boolean(is_true)) = value.scalar() { Some(is_true) } else { None }
    }
}

impl SortKey<'_> {
    /// A copy that outlives the record.
    pub fn to_datum(&self, budget: &mut Budget<'_>) -> Result<Datum, Error> {
        match self {
            SortKey::Number(number) => Ok(Datum::Number(number.get())),
            SortKey::String(string) => budget.copy(string).map(Datum::String),
        }
    }
}

impl Ord for SortKey<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (SortKey::Number(own), SortKey::Number(other)) => own.mark().cmp(&other.mark()),
            (SortKey::String(own), SortKey::String(other)) => own.cmp(other),
            (SortKey::Number(_), SortKey::String(_)) => Ordering::Less,
            (SortKey::String(_), SortKey::Number(_)) => Ordering::Greater,
        }
    }
}

impl PartialOrd for SortKey<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Redis folds only the values that it keeps for SORTABLE.
fn sorts_folded(field: &Field) -> bool {
    let is_case_sensitive = matches!(field.kind, FieldKind::Tag(tag) if tag.is_case_sensitive);
    field.is_sortable && !field.is_unnormalized && !is_case_sensitive
}

/// The value itself, or an array's first element, unless that is null.
fn first_element(value: JsonRef<'_>) -> Option<JsonRef<'_>> {
    let is_set = |value: &JsonRef<'_>| value.scalar() != Some(Scalar::Null);
    if value.json_type() == json::JsonType::Array {
        return value.children().map(|(_, element)| element).find(is_set);
    }
    Some(value).filter(is_set)
}

fn json_number(value: JsonRef<'_>) -> Option<f64> {
    if let Some(Scalar::Number(number)) = value.scalar() { Some(number.to_float()) } else { None }
}

/// The tag of a JSON boolean.
fn truth_name(is_true: bool) -> &'static [u8] {
    if is_true { b"true" } else { b"false" }
}

/// Runs searches of paths that share one limit of steps. `run` returns `None` after
/// [`Limit::Memory`]. It then starts again with twice the memory, so its steps are the same on all
/// nodes.
fn search_paths<'a, T>(
    root: JsonRef<'a>,
    budget: &mut Budget<'_>,
    run: impl Fn(&mut Search<'a>) -> Option<T>,
) -> Result<T, Error> {
    let mut bytes = MATCH_BYTES_MIN;
    loop {
        let mut steps = json::StepBudget::default();
        steps.spend(UNUSED_STEPS).expect("they are fewer than the limit");
        if let Some(found) = run(&mut Search::new(root, steps).within(bytes as u64)) {
            return Ok(found);
        }
        bytes *= 2;
        budget.reserve(bytes)?;
    }
}

/// The matches of a path. A name that is no path has none.
fn find<'a>(
    root: JsonRef<'a>,
    path: &[u8],
    budget: &mut Budget<'_>,
) -> Result<Vec<JsonRef<'a>>, Error> {
    budget.spend(10 + path.len() as u64)?;
    let Ok(path) = Path::parse(path) else { return Ok(Vec::new()) };
    let (matches, steps) = search_paths(root, budget, |search| match search.find(&path) {
        Err(Limit::Memory) => None,
        matches => Some((matches, search.budget.spent() - UNUSED_STEPS)),
    })?;
    let matches = matches.map_err(beyond)?;
    budget.spend(steps)?;
    budget.collect(matches.into_iter().map(|found| found.value))
}

/// A JSON string in one piece. Its memory must be reserved.
fn join<'a>(string: Content<'a>, budget: &mut Budget<'_>) -> Result<Cow<'a, [u8]>, Error> {
    if let Content::Whole(bytes) = string {
        return Ok(bytes.into());
    }
    let mut joined = Vec::new();
    budget.allocate(&mut joined, string.len())?;
    string.pieces(0).for_each(|piece| joined.extend_from_slice(piece));
    Ok(joined.into())
}

/// The text of the array of some values, or else of the only one. The caller will hold it.
fn print(
    values: &[JsonRef<'_>],
    is_array: bool,
    budget: &mut Budget<'_>,
) -> Result<Vec<u8>, Error> {
    let mut text = Vec::new();
    if values.iter().map(|value| value.encoded_len()).sum::<usize>() > UNMEASURED_LEN_MAX {
        // The commas and the brackets.
        let mut len = values.len() + 1;
        for value in values {
            len += pieces::len(|put| value.print(put));
            if is_array && len > PRINTED_LEN_MAX {
                return Err(beyond(Limit::Text));
            }
            budget.admit(len)?;
        }
        budget.allocate(&mut text, len)?;
    } else if !is_array {
        return Ok(values[0].to_text());
    }
    text.extend(is_array.then_some(b'['));
    for (at, value) in values.iter().enumerate() {
        text.extend((at > 0).then_some(b','));
        value.print(&mut |piece| text.extend_from_slice(piece));
    }
    text.extend(is_array.then_some(b']'));
    Ok(text)
}

fn beyond(limit: Limit) -> Error {
    Error::new(limit.to_string())
}
