//! JSON.SET and JSON.MERGE.

use std::borrow::Cow;

use nodesync_base::values::json::{
    Change, FLAT_LEN_MAX, Flat, Json, JsonRef, JsonType, Number, Path, Plan, Scalar,
};
use nodesync_base::values::{Listed, ValueType};

use super::edit::*;
use super::target::*;
use crate::prelude::*;

pub const NOT_AT_THE_ROOT: &str = "ERR new objects must be created at the root";

/// If the old or the new document is longer, JSON.SET of the root makes a new record. So another
/// thread frees the old one, and CHANGES shares the new one.
const IN_PLACE_LEN_MAX: usize = 16 * FLAT_LEN_MAX;

/// The types of FPHA, each with its largest number.
const FLOAT_TYPES: [(&str, f64); 4] = [
    ("FP16", 65_504.0),
    ("BF16", 3.389_531_389_251_535_5e38),
    ("FP32", f32::MAX as f64),
    ("FP64", f64::MAX),
];

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("json.set", -4, "write denyoom", CHANGED, set,
        "Sets the JSON value at a path. Creates the key if the path is the root.")
        .syntax("key path value [NX|XX] [FPHA <BF16|FP16|FP32|FP64>]"),
    row("json.merge", -4, "write denyoom", CHANGED, merge,
        "Merges a JSON value into the values at a path. Its null members remove members.")
        .syntax("key path value"),
];

fn set(args: Args<'_>) -> Parsed<'_> {
    let (mut mode, mut float_type, mut words) = (SetMode::Always, None, args.rest(4));
    while let Some(word) = words.next() {
        let is = |option: &str| word.eq_ignore_ascii_case(option.as_bytes());
        if (is("nx") || is("xx")) && mode == SetMode::Always {
            mode = if is("nx") { SetMode::Absent } else { SetMode::Present };
        } else if is("fpha") {
            let name = words.next().ok_or_else(syntax_error)?;
            let known = FLOAT_TYPES.iter().find(|it| name.eq_ignore_ascii_case(it.0.as_bytes()));
            float_type = Some(known.ok_or_else(syntax_error)?);
        } else {
            return Err(syntax_error());
        }
    }
    let operation = JsonSet::parse(args, mode)?;
    // FPHA lets Redis round arrays of floats to save memory. We keep them exact, and only refuse
    // what Redis refuses.
    if let Some((name, max)) = float_type
        && checked(&operation.value).is_ok_and(|value| has_element_above(value, *max))
    {
        return Err(Reply::error(format!("ERR value out of range for {name}")));
    }
    plain(operation)
}

fn has_element_above(value: Flat<'_>, max: f64) -> bool {
    value.children().any(|(_, child)| match child.scalar() {
        Some(Scalar::Number(Number::Float(number))) => {
            value.json_type() == JsonType::Array && number.abs() > max
        }
        _ => has_element_above(child, max),
    })
}

fn merge(args: Args<'_>) -> Parsed<'_> {
    if args.count() > 4 {
        return Err(syntax_error());
    }
    plain(JsonSet::parse(args, SetMode::Merge)?)
}

/// What JSON.SET does with a path that has matches, and with one that has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetMode {
    Always,
    /// NX.
    Absent,
    /// XX.
    Present,
    /// JSON.MERGE: the value is a patch for each match.
    Merge,
}

borrowed_form!(enum SetMode { 0 Always, 1 Absent, 2 Present, 3 Merge });

/// JSON.SET, JSON.MERGE → `Done`, or `Nil` if nothing was set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonSet<'a> {
    pub target: Target<'a>,
    /// The encoding of the value.
    pub value: Cow<'a, [u8]>,
    pub mode: SetMode,
}

scope!(JsonSet<'a> = keys { target });
encoding!(JsonSet<'a> = JSON {} 0 { target, value, mode });
bindings!(JsonSet<'_> {});

impl<'a> JsonSet<'a> {
    fn parse(args: Args<'a>, mode: SetMode) -> Result<JsonSet<'a>, Reply> {
        Ok(JsonSet { value: encode_value(args.at(3), "")?, target: Target::parse(args, 1)?, mode })
    }

    fn set(&self, keys: &mut impl Keyspace) -> Result<Outcome, Refusal> {
        let (target, mode, value) = (self.target, self.mode, checked(&self.value)?);
        // A change that has happened needs no condition.
        let edit = DocumentEdit {
            target,
            name: if mode == SetMode::Merge { "json.merge" } else { "json.set" },
            len: self.value.len(),
            arguments: &|| vec![JsonRef::from(value).to_text()],
        };
        if !target.is_root() || mode == SetMode::Merge {
            match edit.run(keys, &mut |plan, path| plan_set(plan, path, value, mode))? {
                Some((outcome, _)) => return Ok(outcome),
                None if mode == SetMode::Present => return Ok(Outcome::Nil),
                None if !target.is_root() => return Err(Refusal::new(NOT_AT_THE_ROOT)),
                None => {}
            }
        }
        Ok(self.set_root(keys, &edit, value)?)
    }

    /// Replaces or creates the whole document. The key keeps its expiry.
    fn set_root(
        &self,
        keys: &mut impl Keyspace,
        edit: &DocumentEdit<'_, '_>,
        value: Flat<'_>,
    ) -> Ran {
        let (key, mut budget) = (self.target.key, EditBudget::of(keys));
        if self.value.len() <= IN_PLACE_LEN_MAX {
            // Built before the change, during which readers of the slot wait.
            let (document, mut is_large) = (Json::of(value), false);
            let outcome = keys.modify::<Json>(key, false, |held, propagation| {
                let old_len =
                    if let Held::Present(old) = &held { Some(old.encoded_len()) } else { None };
                is_large = old_len.is_some_and(|len| len > IN_PLACE_LEN_MAX);
                if is_large || !self.may_replace(old_len, &mut budget)? {
                    return Ok(Outcome::Nil);
                }
                replace_document(held, document);
                edit.propagate(propagation);
                Ok(Outcome::Done)
            })?;
            if !is_large {
                return Ok(outcome);
            }
        }
        let (old_len, expiry) = keys.see(key, |held| {
            let expiry = held.and_then(Record::deadline);
            typed::<Json>(held).map(|old| (old.map(Json::encoded_len), expiry))
        })?;
        if !self.may_replace(old_len, &mut budget)? {
            return Ok(Outcome::Nil);
        }
        let document = Json::of(value);
        keys.count_built(document.memory() as u64);
        let record = Record::of_object(keys.version(), key, document.into_object(), expiry);
        keys.put(Event::Module(edit.name), record);
        Ok(Outcome::Done)
    }

    /// True if NX and XX allow it to replace a document of this length, or none. Takes the memory.
    fn may_replace(
        &self,
        old_len: Option<usize>,
        budget: &mut EditBudget,
    ) -> Result<bool, Failure> {
        if self.mode == if old_len.is_some() { SetMode::Absent } else { SetMode::Present } {
            return Ok(false);
        }
        budget.take_memory(self.value.len().saturating_sub(old_len.unwrap_or(0))).map(|()| true)
    }
}

/// Gives a key this document.
pub fn replace_document(held: Held<'_, Json>, document: Json) {
    match held {
        Held::Present(old) => *old = document,
        Held::Absent(place) => *place = Some(document),
    }
}

/// Plans to set or to merge a value in a document that exists.
pub fn plan_set<'v>(
    plan: &mut Plan<'_, 'v>,
    path: &Path<'_>,
    value: Flat<'v>,
    mode: SetMode,
) -> Result<Outcome, Refusal> {
    let matches = plan.search.find(path)?;
    if !matches.is_empty() && mode != SetMode::Absent {
        for found in matches {
            match mode {
                SetMode::Merge => plan.merge(found, value)?,
                _ => plan.change(found, Change::Replace(value.into()))?,
            }
        }
        return Ok(Outcome::Done);
    }
    // Only a path that names one place can add a member.
    match path.last_name() {
        _ if mode == SetMode::Present => Ok(Outcome::Nil),
        _ if !path.is_singular() => Err(Refusal::new("Err wrong static path")),
        _ if !matches.is_empty() => Ok(Outcome::Nil),
        None => Err(Refusal::new("ERR array index out of range")),
        Some(name) => match plan.search.find_parents(path)?[..] {
            [parent] if parent.value.json_type() == JsonType::Object => {
                plan.change(parent, Change::Add(name.to_vec().into(), value.into()))?;
                Ok(Outcome::Done)
            }
            _ => Ok(Outcome::Nil),
        },
    }
}

/// The cost of setting a value of `len` bytes.
pub fn cost_to_set<'a>(
    target: Target<'a>,
    len: usize,
    estimate: &mut Estimate<'a, impl Sizes>,
) -> Cost {
    if !target.is_root() {
        return target.cost_to_add(estimate, len);
    }
    let weight = estimate.at_worst(Json::memory_bound(len as u64)).max(len as u64);
    estimate.may_replace(target.key, Size { weight, ..Size::default() })
}

impl<'a> Operation<'a> for JsonSet<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, self.target.flags_to_add())
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        if self.mode != SetMode::Merge {
            return cost_to_set(self.target, self.value.len(), estimate);
        }
        // Each member of a patch takes two bytes, and may make another flat value a large one.
        let converted = (self.value.len() / 2).saturating_mul(FLAT_LEN_MAX);
        let converted = converted.min(estimate.size(self.target.key).weight as usize);
        let len = self.value.len() + estimate.at_worst(converted as u64) as usize;
        self.target.cost_to_add(estimate, len)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        ran(self.set(keys))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}
