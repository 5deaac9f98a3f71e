//! The queries by position and by name that lists, hashes, sets and sorted sets share.

use std::collections::BTreeMap;

use nodesync_base::types::ReplyBudget;

use super::query::{CollectionQuery, Queried, QueryProperties};
use crate::prelude::*;

/// A reply has one copy of a longer value, however often its field is named.
const COPIED_LEN_MAX: usize = 64;

/// LLEN, HLEN, SCARD and ZCARD → `Integer`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Len;

encoding!(Len = 0 {});
bindings!(Len {});

impl<'a> CollectionQuery<'a> for Len {
    fn properties(&self) -> QueryProperties {
        QueryProperties::SHORT
    }

    fn work(&self, _: &[u8], _: &Estimate<'a, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Ran {
        let Some(held) = found.collection()? else { return Ok(Outcome::Integer(0)) };
        Ok(Outcome::count(held.count() - found.time.map_or(0, |time| held.expired(time.0))))
    }
}

/// Parses to the error for an argument that Redis reads only after it has found the key and its
/// type. `keyless` makes the reply for a missing key.
pub(crate) fn late<'a>(
    kind: Kind,
    key: &'a [u8],
    error: &'static str,
    keyless: Keyless,
) -> Parsed<'a> {
    parsed(Query::from(Len).at(key, kind), ReplyShape::Late(error, keyless))
}

/// LRANGE, HGETALL, HKEYS, HVALS and SMEMBERS → `Elements`. Negative positions count from the end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    pub start: i64,
    pub end: i64,
    pub shown: ReplyFormat,
}

encoding!(Range = 1 { start, end, shown });
bindings!(Range {});

impl<'a> CollectionQuery<'a> for Range {
    fn properties(&self) -> QueryProperties {
        QueryProperties::SHORT
    }

    fn work(&self, _: &[u8], _: &Estimate<'a, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Ran {
        // Refuse a wrong type before a hash is copied.
        found.collection()?;
        found.without_expired(|found| {
            let range = found.collection()?.map(|held| held.range(self.start, self.end));
            Ok(found.share(range.unwrap_or_default(), self.shown, false))
        })
    }
}

/// HGET → `Value` or `Nil`, and ZSCORE → `Score` or `Nil`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lookup<'a> {
    pub name: &'a [u8],
}

encoding!(Lookup<'a> = 6 { name });
bindings!(Lookup<'_> {});

impl<'a> CollectionQuery<'a> for Lookup<'a> {
    fn properties(&self) -> QueryProperties {
        QueryProperties::SHORT
    }

    fn work(&self, _: &[u8], _: &Estimate<'a, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Ran {
        let value = look_up(&found, self.name, |hash, value| {
            Outcome::Value(Value::of_field(hash, self.name, value))
        });
        Ok(value?.unwrap_or(Outcome::Nil))
    }

    fn fields(&self) -> Option<Vec<&'a [u8]>> {
        Some(vec![self.name])
    }

    fn prefetch_hint(&self) -> PrefetchHint<'a> {
        PrefetchHint::Name(self.name)
    }
}

/// The score of a member, or the value of a field as `copy` makes it.
fn look_up(
    found: &Queried<'_>,
    name: &[u8],
    copy: impl FnOnce(CollectionRef<'_>, &[u8]) -> Outcome,
) -> Result<Option<Outcome>, Failure> {
    Ok(found.collection()?.and_then(|held| match held.kind() {
        Kind::SortedSet => held.score(name).map(Outcome::Score),
        _ => found.value(held, name).map(|value| copy(held, value)),
    }))
}

/// HMGET and ZMSCORE → `All`, a [`Lookup`] of each name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LookupEach<'a> {
    pub names: Vec<&'a [u8]>,
}

encoding!(LookupEach<'a> = 7 { names });
bindings!(LookupEach<'_> {});

impl<'a> CollectionQuery<'a> for LookupEach<'a> {
    fn properties(&self) -> QueryProperties {
        QueryProperties::SHORT
    }

    fn work(&self, _: &[u8], _: &Estimate<'a, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Ran {
        let mut copies = Copies::new(found.overdraft());
        let mut values = Vec::with_capacity(self.names.len());
        found.collection()?;
        for name in &self.names {
            let value = look_up(&found, name, |_, value| copies.of(name, value))?;
            match value {
                Some(Outcome::Failed(_)) => return Err(Failure::OUT_OF_MEMORY),
                value => values.push(value.unwrap_or(Outcome::Nil)),
            }
        }
        Ok(Outcome::All(values))
    }

    fn fields(&self) -> Option<Vec<&'a [u8]>> {
        Some(self.names.clone())
    }
}

/// The long values of one reply, by their fields.
pub struct Copies<'n> {
    values: BTreeMap<&'n [u8], Outcome>,
    meter: ReplyOverdraft<'n>,
}

impl<'n> Copies<'n> {
    /// No values so far.
    pub fn new(meter: ReplyOverdraft<'n>) -> Copies<'n> {
        Copies { values: BTreeMap::new(), meter }
    }

    /// The value of a field as an outcome. It is dropped if there is no memory for it.
    pub fn of(&mut self, field: &'n [u8], value: &[u8]) -> Outcome {
        let is_long = value.len() > COPIED_LEN_MAX;
        if is_long && let Some(copy) = self.values.get(field) {
            return copy.clone();
        }
        // A dropped value gets no place in the map, which would go on to fill the process.
        if self.meter.take(value.len()).is_err() {
            return ReplyBudget::DROPPED;
        }
        let copy = Outcome::string(value);
        if is_long {
            self.values.insert(field, copy.clone());
        }
        copy
    }
}

/// HEXISTS and SISMEMBER → `Integer`, 0 or 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contains<'a> {
    pub name: &'a [u8],
}

encoding!(Contains<'a> = 8 { name });
bindings!(Contains<'_> {});

impl<'a> CollectionQuery<'a> for Contains<'a> {
    fn properties(&self) -> QueryProperties {
        QueryProperties::SHORT
    }

    fn work(&self, _: &[u8], _: &Estimate<'a, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Ran {
        Ok(contains(found.collection()?, self.name, found.time))
    }

    fn fields(&self) -> Option<Vec<&'a [u8]>> {
        Some(vec![self.name])
    }

    fn prefetch_hint(&self) -> PrefetchHint<'a> {
        PrefetchHint::Name(self.name)
    }
}

fn contains(held: Option<CollectionRef<'_>>, name: &[u8], time: Option<UnixTime>) -> Outcome {
    let is_live = |held: CollectionRef<'_>| time.is_none_or(|time| !held.is_expired(name, time.0));
    Outcome::Integer(held.is_some_and(|held| held.has(name) && is_live(held)).into())
}

/// SMISMEMBER → `All`, a [`Contains`] of each name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainsEach<'a> {
    pub names: Vec<&'a [u8]>,
}

encoding!(ContainsEach<'a> = 9 { names });
bindings!(ContainsEach<'_> {});

impl<'a> CollectionQuery<'a> for ContainsEach<'a> {
    fn properties(&self) -> QueryProperties {
        QueryProperties::SHORT
    }

    fn work(&self, _: &[u8], _: &Estimate<'a, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Ran {
        let held = found.collection()?;
        Ok(Outcome::All(self.names.iter().map(|name| contains(held, name, found.time)).collect()))
    }
}
