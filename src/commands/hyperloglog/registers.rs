//! The HyperLogLog in a record: reading it, storing it, and the cost of both.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::iter;

use nodesync_base::types::Content;
use nodesync_base::values::hyperloglog::{HEAD_LEN, HyperLogLog, LEN_MAX, REGISTERS};

use crate::prelude::*;

/// The work for each HyperLogLog that is read as a source.
pub const SOURCE_WORK: u64 = 64 << 10;

/// Calls `see` with the HyperLogLog of a record, or with an empty one if there is no record.
pub fn with<T>(
    held: Option<&Record>,
    see: impl FnOnce(HyperLogLog<'_>) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let Some(held) = held else { return see(HyperLogLog::default()) };
    let content = held.content().ok_or(Failure::WrongType)?;
    let string = if content.len() <= LEN_MAX {
        content.join()
    } else {
        // Its beginning is too long already, and has the same error as the whole.
        Cow::Owned(content.pieces(0).flatten().take(LEN_MAX + 1).copied().collect())
    };
    see(HyperLogLog::of(&string).ok_or(Failure::NotAHyperLogLog)?)
}

/// The highest value of each register in these records, and true if one of them is dense.
pub fn union<'r>(held: impl Iterator<Item = &'r Record>) -> Result<(Vec<u8>, bool), Failure> {
    let (mut values, mut has_dense, mut seen) = (vec![0; REGISTERS], false, BTreeSet::new());
    // A request may name one key a million times.
    for held in held.filter(|held| seen.insert(held.key())) {
        with(Some(held), |counter| {
            has_dense |= counter.is_dense();
            Ok(counter.for_each(|index, value| values[index] = value.max(values[index]))?)
        })?;
    }
    Ok((values, has_dense))
}

/// Replaces the HyperLogLog in `held`, if there is a `new` one. The key keeps its expiry. The
/// outcome is 1 after a change, else 0.
pub fn store(
    keys: &mut impl Keyspace,
    key: &[u8],
    held: Option<&Record>,
    new: Option<Vec<u8>>,
) -> Outcome {
    let Some(new) = new else { return Outcome::Integer(0) };
    let expiry = held.and_then(Record::deadline);
    let record = Record::expiring(keys.version(), key, Some(&new[..]), expiry);
    let old = held.filter(|_| keys.wants_delta()).and_then(Record::content);
    let delta = old.and_then(|old| patch(key, &old.join(), &new));
    keys.with_delta(delta, |keys| _ = keys.put(Event::PfAdd, record));
    Outcome::Integer(1)
}

/// The patch from one HyperLogLog to the next one, unless that is shorter.
fn patch(key: &[u8], old: &[u8], new: &[u8]) -> Option<Delta> {
    if new.len() < old.len() {
        return None;
    }
    // PFCOUNT at a replica caches its result in the head, so the head may differ there.
    let differs = |at: &usize| *at < HEAD_LEN || old.get(*at) != Some(&new[*at]);
    let mut end = 0;
    let runs = iter::from_fn(|| {
        let start = (end..new.len()).find(differs)?;
        end = (start..new.len()).find(|at| !differs(at)).unwrap_or(new.len());
        Some(start..end)
    });
    Delta::patch(key, Content::Whole(new), runs)
}

/// The cost of [`store`].
pub fn cost_to_store<'a>(key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
    estimate.replace(key, Size::of_string(LEN_MAX as u64))
}
