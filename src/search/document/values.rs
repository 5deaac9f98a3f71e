//! The values that an index holds of a document, and the reasons why a document does not fit its
//! schema. The texts of the reasons are those of Redis, where it has one.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;
use nodesync_base::types::Record;
use nodesync_base::values::Score;
use nodesync_base::values::geo::Point;
use nodesync_base::values::json::{JsonRef, JsonType, Limit, Match, Path, Scalar};

use super::{Body, Document, beyond, join, json_number, search_paths, truth_name};
use crate::schema::{Field, FieldId, FieldKind, TagOptions};
use crate::shape::{CoordinateSystem, Shape};
use crate::vector::{Vector, VectorOptions};
use crate::words::quoted;
use crate::{Budget, Error, text};

/// The most bytes in all indexed values of one document. It bounds the time and the memory of one
/// step of a build, also where many fields read the same long value.
pub const INDEXED_LEN_MAX: usize = 16 << 20;

/// What each value counts toward that limit beside its own bytes.
const VALUE_BYTES: usize = 8;

/// The memory of an element of a JSON array: in a list while that doubles, or in the index.
const ELEMENT_MEMORY: usize = 72;

/// The memory of a tag or a vector beside its bytes: while it is indexed, and in the index.
const TAG_MEMORY: usize = 128;
const VECTOR_MEMORY: usize = 256;

/// The different tags of one field in one document.
pub type Tags<'a> = BTreeSet<Cow<'a, [u8]>>;

/// The matches of a field's path.
type PathMatches<'a> = Result<Vec<Match<'a>>, Limit>;

/// The values of one field in one document. A JSON null or an empty array is present and has none.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Values<'a> {
    /// The document lacks the field, or the field is NOINDEX.
    #[default]
    Missing,
    /// Those of a TEXT or TAG field, as the document has them; or the key of a shape.
    Strings(Vec<Cow<'a, [u8]>>),
    /// Those of a NUMERIC field, or the geohashes of a GEO field.
    Numbers(Vec<Score>),
    /// Those of a VECTOR field.
    Vectors(Vec<Vector>),
}

/// Why a document does not fit its schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Misfit {
    /// The first field whose value the index cannot hold.
    pub field: FieldId,
    /// The text that FT.INFO shows.
    pub reason: Error,
}

impl<'a> Document<'a> {
    /// The values of each field of the schema, or why the document does not fit it. The budget
    /// holds their memory, and that which numbers and vectors will take in an index.
    ///
    /// # Errors
    /// The budget has ended. Unlike a misfit, that may differ between nodes.
    pub fn values(self, budget: &mut Budget<'_>) -> Result<Result<Vec<Values<'a>>, Misfit>, Error> {
        let mut matches = self.path_matches(budget)?.into_iter();
        let mut reader = Reader { bytes_left: INDEXED_LEN_MAX, budget };
        let mut all = Vec::with_capacity(self.definition.fields.len());
        for (id, field) in self.definition.fields.iter().enumerate() {
            let values = match self.body {
                _ if !field.is_indexed => Ok(Values::Missing),
                Body::Hash(hash, time) => match hash.value_at(&field.path, time.0) {
                    Some(value) => reader.hash_field(self.record, field, value),
                    None => Ok(Values::Missing),
                },
                Body::Json(_) => reader
                    .json_field(field, matches.next().expect("each indexed field has its own")),
            };
            match values {
                Ok(values) => all.push(values),
                Err(error) if error == Budget::OUT_OF_MEMORY => return Err(error),
                Err(reason) => return Ok(Err(Misfit { field: id, reason })),
            }
        }
        Ok(Ok(all))
    }

    /// The matches of each indexed field of a JSON document.
    fn path_matches(self, budget: &mut Budget<'_>) -> Result<Vec<PathMatches<'a>>, Error> {
        let Body::Json(root) = self.body else { return Ok(Vec::new()) };
        search_paths(root, budget, |search| {
            let mut all = Vec::new();
            for field in self.definition.fields.iter().filter(|field| field.is_indexed) {
                match Path::parse(&field.path).map_or(Ok(Vec::new()), |path| search.find(&path)) {
                    Err(Limit::Memory) => return None,
                    matches => all.push(matches),
                }
            }
            Some(all)
        })
    }
}

impl<'a> Values<'a> {
    /// The strings of a TEXT or TAG field.
    pub fn strings(&self) -> &[Cow<'a, [u8]>] {
        if let Values::Strings(strings) = self { strings } else { &[] }
    }

    /// The numbers of a NUMERIC or GEO field.
    pub fn numbers(&self) -> &[Score] {
        if let Values::Numbers(numbers) = self { numbers } else { &[] }
    }

    /// The vectors of a VECTOR field.
    pub fn vectors(&self) -> &[Vector] {
        if let Values::Vectors(vectors) = self { vectors } else { &[] }
    }

    /// The tags in the strings of a TAG field. The budget holds their memory in an index too.
    pub fn tags(
        &self,
        options: TagOptions,
        keeps_empty: bool,
        budget: &mut Budget<'_>,
    ) -> Result<Tags<'_>, Error> {
        let mut tags = BTreeSet::new();
        for string in self.strings() {
            for part in string.split(|byte| Some(*byte) == options.separator) {
                // Redis trims only the strings that it splits.
                let tag = if options.separator.is_some() { part.trim_ascii() } else { part };
                if keeps_empty || !tag.is_empty() {
                    let bytes = TAG_MEMORY + 2 * tag.len();
                    budget.hold(bytes)?;
                    let tag = if options.is_case_sensitive {
                        tag.into()
                    } else {
                        text::try_fold(tag.into(), budget)?
                    };
                    if !tags.insert(tag) {
                        budget.release(bytes);
                    }
                }
            }
        }
        Ok(tags)
    }
}

/// The value of a hash field, which keeps its record in memory. An index holds a vector so, because
/// a copy would double the memory of a document.
struct HashField {
    record: Record,
    name: Bytes,
}

impl AsRef<[u8]> for HashField {
    fn as_ref(&self) -> &[u8] {
        self.record.collection().and_then(|hash| hash.value(&self.name)).unwrap_or_default()
    }
}

/// The value of a field in a hash, as a share of the record.
pub(crate) fn share_field(record: &Record, field: &Field) -> Bytes {
    Bytes::from_owner(HashField { record: record.clone(), name: field.path.clone() })
}

/// Reads the fields of one document.
struct Reader<'r, 'b> {
    bytes_left: usize,
    budget: &'r mut Budget<'b>,
}

impl Reader<'_, '_> {
    fn count(&mut self, len: usize) -> Result<(), Error> {
        self.bytes_left = self.bytes_left.checked_sub(len + VALUE_BYTES).ok_or_else(|| {
            Error::new(format!("The indexed values exceed {INDEXED_LEN_MAX} bytes"))
        })?;
        Ok(())
    }

    fn hash_field<'a>(
        &mut self,
        record: &Record,
        field: &Field,
        value: &'a [u8],
    ) -> Result<Values<'a>, Error> {
        self.count(value.len())?;
        Ok(match &field.kind {
            FieldKind::Text(_) | FieldKind::Tag(_) => Values::Strings(vec![value.into()]),
            FieldKind::Numeric => {
                let invalid = || Error::new(format!("Invalid numeric value: '{}'", quoted(value)));
                Values::Numbers(vec![Score::parse(value).ok_or_else(invalid)?])
            }
            FieldKind::Geo => Values::Numbers(vec![geohash(value)?]),
            FieldKind::Shape(system) => Values::Strings(vec![self.shape(*system, value)?.into()]),
            FieldKind::Vector(options) => {
                self.budget.hold(VECTOR_MEMORY + options.dimensions)?;
                Values::Vectors(vec![Vector::from_shared_blob(
                    options,
                    share_field(record, field),
                )?])
            }
        })
    }

    /// The key of a shape. The work of its check counts toward the limit of bytes.
    fn shape(&mut self, system: CoordinateSystem, text: &[u8]) -> Result<Vec<u8>, Error> {
        // All nodes must agree, so no clock may decide.
        let limited = &mut Budget::of_work(self.bytes_left as u64, usize::MAX);
        match self.budget.lend(limited, |budget| Shape::parse(text, system, budget)?.key(budget)) {
            Ok(key) => self.count(limited.work() as usize).map(|()| key.to_be_bytes().into()),
            Err(error) if error == Budget::OUT_OF_MEMORY => Err(error),
            Err(error) if error.0 == Budget::TIMED_OUT => {
                Err(Error::new("Error indexing geoshape: it takes too long to check"))
            }
            Err(error) => Err(Error::new(format!("Error indexing geoshape: {error}"))),
        }
    }

    fn json_field<'a>(
        &mut self,
        field: &Field,
        matches: PathMatches<'a>,
    ) -> Result<Values<'a>, Error> {
        let matches = matches.map_err(beyond)?;
        let mut values = match &field.kind {
            _ if matches.is_empty() => return Ok(Values::Missing),
            FieldKind::Shape(_)
                if matches.len() > 1 || matches[0].value.json_type() == JsonType::Array =>
            {
                return Err(Error::new(
                    "Invalid JSON type: Array type cannot represent GEOMETRY field",
                ));
            }
            FieldKind::Text(_) | FieldKind::Tag(_) | FieldKind::Shape(_) => {
                Values::Strings(Vec::new())
            }
            FieldKind::Numeric | FieldKind::Geo => Values::Numbers(Vec::new()),
            FieldKind::Vector(_) => Values::Vectors(Vec::new()),
        };
        for value in matches.into_iter().map(|found| found.value) {
            match (&field.kind, value.json_type(), &mut values) {
                (FieldKind::Vector(options), JsonType::Array, Values::Vectors(vectors)) => {
                    self.count(options.blob_len())?;
                    self.budget.hold(VECTOR_MEMORY + options.dimensions + options.blob_len())?;
                    self.budget.allocate(vectors, 1)?;
                    vectors.push(vector(options, value)?);
                }
                (kind, JsonType::Array, values) => value
                    .children()
                    .try_for_each(|(_, element)| self.json_scalar(kind, element, values))?,
                (kind, _, values) => self.json_scalar(kind, value, values)?,
            }
        }
        Ok(values)
    }

    fn json_scalar<'a>(
        &mut self,
        kind: &FieldKind,
        value: JsonRef<'a>,
        values: &mut Values<'a>,
    ) -> Result<(), Error> {
        let len = value.string().map_or(0, |string| string.len());
        self.count(len)?;
        self.budget.hold(ELEMENT_MEMORY + len)?;
        match (value.scalar(), kind, values) {
            (Some(Scalar::Null), ..) => {}
            (Some(Scalar::String(string)), FieldKind::Shape(system), Values::Strings(all)) => {
                let text = join(string, self.budget)?;
                all.push(self.shape(*system, &text)?.into());
            }
            (None, FieldKind::Shape(_), _) => {
                return Err(Error::new("A shape must be a WKT string"));
            }
            (Some(Scalar::String(string)), _, Values::Strings(all)) => {
                self.budget.allocate(all, 1)?;
                all.push(join(string, self.budget)?);
            }
            (Some(Scalar::String(string)), FieldKind::Geo, Values::Numbers(all)) => {
                self.budget.allocate(all, 1)?;
                all.push(geohash(&join(string, self.budget)?)?);
            }
            (Some(Scalar::Boolean(is_true)), FieldKind::Tag(_), Values::Strings(all)) => {
                self.budget.allocate(all, 1)?;
                all.push(truth_name(is_true).into());
            }
            (Some(Scalar::Number(number)), FieldKind::Numeric, Values::Numbers(all)) => {
                self.budget.allocate(all, 1)?;
                all.extend(Score::new(number.to_float()));
            }
            _ => return Err(wrong_type(value)),
        }
        Ok(())
    }
}

fn wrong_type(value: JsonRef<'_>) -> Error {
    let reason = match value.scalar() {
        Some(Scalar::Boolean(_)) => "Boolean type can be represent only TAG field",
        Some(Scalar::Number(_)) => "Numeric type can represent only NUMERIC field",
        Some(_) => "String type can represent only TEXT, TAG, GEO or GEOMETRY field",
        None if value.json_type() == JsonType::Array => "Array type cannot be nested",
        None => "Object type can represent only GEOMETRY fields",
    };
    Error::new(format!("Invalid JSON type: {reason}"))
}

fn vector(options: &VectorOptions, array: JsonRef<'_>) -> Result<Vector, Error> {
    let (len, expected) = (array.count(), options.dimensions);
    // Before the numbers are copied: the array may have millions.
    if len != expected {
        return Err(Error::new(format!("Invalid vector length. Expected {expected}, got {len}")));
    }
    let mut numbers = Vec::with_capacity(len);
    for (at, (_, element)) in array.children().enumerate() {
        let invalid = || Error::new(format!("Invalid vector element at index {at}"));
        numbers.push(json_number(element).ok_or_else(invalid)?);
    }
    Vector::from_numbers(options, &numbers)
}

/// The geohash of `longitude,latitude`. A space may stand for the comma.
fn geohash(text: &[u8]) -> Result<Score, Error> {
    let degrees = |text: &[u8]| Score::parse(text.trim_ascii()).map(Score::get);
    let text = text.trim_ascii();
    let comma = text.iter().position(|byte| matches!(byte, b',' | b' '));
    let (longitude, latitude) = comma
        .and_then(|at| degrees(&text[..at]).zip(degrees(&text[at + 1..])))
        .ok_or(Error::new("Invalid geo string"))?;
    let point = Point { longitude, latitude };
    if !point.is_on_map() {
        return Err(Error::new(format!("Invalid geo coordinates: {longitude:.6}, {latitude:.6}")));
    }
    Ok(geohash_of(point))
}

/// The geohash of the nearest place on the map. The eastern and the northern edge themselves would
/// fall into cells beyond the grid.
pub fn geohash_of(Point { longitude, latitude }: Point) -> Score {
    let latitude = latitude.clamp(-85.051_128, 85.051_128);
    Point { longitude: longitude.min(179.999_999), latitude }.score()
}
