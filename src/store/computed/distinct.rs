//! PFADD, PFCOUNT, PFMERGE and PFDEBUG, as functions of records. Those that write return the new
//! text, if there is one.
//!
//! Redis's PFCOUNT caches its result in the text. Here a read never writes, so it counts each time.

use std::borrow::Cow;
use std::collections::BTreeSet;

use crate::types::{Failure, Outcome, Probe, Record};
use crate::values::hyperloglog::{
    Corrupt, Histogram, HyperLogLog, LEN_MAX, REGISTERS, Run, register_of,
};

impl From<Corrupt> for Failure {
    fn from(Corrupt: Corrupt) -> Failure {
        Failure::CorruptHyperLogLog
    }
}

/// Calls `see` with the HyperLogLog of a record; with an empty one if there is no record.
fn with<T>(
    held: Option<&Record>,
    see: impl FnOnce(HyperLogLog<'_>) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let Some(held) = held else { return see(HyperLogLog::default()) };
    let content = held.content().ok_or(Failure::WrongType)?;
    let text = match content.len() <= LEN_MAX {
        true => content.join(),
        // Its beginning is too long already, and has the same error as the whole.
        false => Cow::Owned(content.pieces(0).flatten().take(LEN_MAX + 1).copied().collect()),
    };
    see(HyperLogLog::of(&text).ok_or(Failure::NotAHyperLogLog)?)
}

/// The highest value of each register in these records, and true if one of them is dense.
fn union<'r>(held: impl Iterator<Item = &'r Record>) -> Result<(Vec<u8>, bool), Failure> {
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

/// PFADD. It makes a missing key even without elements.
pub fn add(
    held: Option<&Record>,
    elements: &[&[u8]],
    sparse_len_max: usize,
) -> Result<Option<Vec<u8>>, Failure> {
    let values: Vec<_> = elements.iter().map(|element| register_of(element)).collect();
    with(held, |counter| {
        let raised =
            if values.is_empty() { None } else { counter.raised(&values, sparse_len_max)? };
        Ok(raised.or_else(|| held.is_none().then(|| counter.stale())))
    })
}

/// PFMERGE. The result is dense if one of the sources is.
pub fn merge(
    held: Option<&Record>,
    others: &[Option<Record>],
    sparse_len_max: usize,
) -> Result<Vec<u8>, Failure> {
    let (values, has_dense) = union(held.into_iter().chain(others.iter().flatten()))?;
    let values: Vec<_> = (0..).zip(values).filter(|(_, value)| *value > 0).collect();
    with(held, |counter| {
        Ok(match counter.raised(&values, if has_dense { 0 } else { sparse_len_max })? {
            Some(text) => text,
            None if has_dense => counter.dense()?,
            None => counter.stale(),
        })
    })
}

/// PFCOUNT.
pub fn count(held: &[Option<Record>]) -> Result<Outcome, Failure> {
    if let [held] = held {
        return with(held.as_ref(), |counter| Ok(Outcome::Integer(counter.count()?)));
    }
    let mut histogram = Histogram::default();
    for value in union(held.iter().flatten())?.0 {
        histogram.add(value);
    }
    Ok(Outcome::Integer(histogram.estimate()))
}

/// PFDEBUG TODENSE.
pub fn make_dense(held: Option<&Record>) -> Result<Option<Vec<u8>>, Failure> {
    held.ok_or(Failure::NoSuchHyperLogLog)?;
    with(held, |counter| Ok((!counter.is_dense()).then(|| counter.dense()).transpose()?))
}

/// The forms of PFDEBUG that only read.
pub fn probe(held: Option<&Record>, probe: Probe) -> Result<Outcome, Failure> {
    held.ok_or(Failure::NoSuchHyperLogLog)?;
    let words = |Run { value, len, is_wide }| match value {
        0 => format!("{}:{len}", if is_wide { 'Z' } else { 'z' }),
        _ => format!("v:{value},{len}"),
    };
    with(held, |counter| match probe {
        Probe::Encoding => {
            let name = if counter.is_dense() { "dense" } else { "sparse" };
            Ok(Outcome::Names(vec![name.as_bytes().into()]))
        }
        Probe::Registers => {
            let values = union(held.into_iter())?.0.into_iter();
            Ok(Outcome::All(values.map(|value| Outcome::Integer(value.into())).collect()))
        }
        Probe::Runs if counter.is_dense() => Err(Failure::NotSparse),
        Probe::Runs => {
            let runs: Vec<_> = counter.runs().map(words).collect();
            Ok(Outcome::Value(runs.join(" ").into_bytes().into()))
        }
        Probe::MakeDense => unreachable!("it writes"),
    })
}
