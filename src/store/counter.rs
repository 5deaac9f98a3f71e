//! INCREX, as Redis 8.8 has it: an increment within bounds that may also set the key's deadline.

use super::apply::Batch;
use super::changes::Event;
use super::edit::number;
use super::float;
use super::read::Records;
use crate::types::{Amounts, Counting, Expiry, Failure, Outcome, Record, parse_integer};

/// The new text of a counter, unless the increment is refused; its number and its change.
type Counted = Result<(Option<String>, [Outcome; 2]), Failure>;

impl Batch<'_> {
    pub(super) fn count_within(&mut self, key: &[u8], counting: &Counting<'_>) -> Outcome {
        let held = self.find(key);
        if held.as_ref().is_some_and(|held| !held.is_text()) {
            return Outcome::Failed(Failure::WrongType);
        }
        let old = held.as_ref().and_then(Record::content).map(|old| number(old, true));
        let (old, saturates) = (old.as_deref().unwrap_or(b"0"), counting.saturates);
        let (event, counted) = match counting.amounts {
            Amounts::Integers { by, lowest, highest } => {
                (Event::Increment, integers(old, by, (lowest, highest), saturates))
            }
            Amounts::Floats { by, lowest, highest } => {
                (Event::IncrementFloat, floats(old, by, (lowest, highest), saturates))
            }
        };
        let (text, numbers) = match counted {
            Ok((Some(text), numbers)) => (text, numbers),
            // A refused increment leaves the deadline alone too.
            Ok((None, numbers)) => return Outcome::All(numbers.into()),
            Err(failure) => return Outcome::Failed(failure),
        };
        let before = held.as_ref().and_then(Record::deadline);
        let is_kept = counting.keeps_deadline && before.is_some();
        let expiry = if is_kept { Expiry::Keep } else { counting.expiry };
        let after = expiry.deadline(self.now(), before);
        let record = self.record(key, text.as_bytes(), after);
        self.event = event;
        if after == before || !record.has_value() {
            self.put(record);
        } else {
            // Two writes, for the two events of Redis.
            self.at_once(|batch| {
                batch.put(batch.record(key, text.as_bytes(), before));
                batch.event = if after.is_some() { Event::Expire } else { Event::Persist };
                batch.put(record);
            });
        }
        Outcome::All(numbers.into())
    }
}

fn integers(old: &[u8], by: i64, (lowest, highest): (i64, i64), saturates: bool) -> Counted {
    let old = parse_integer(old).ok_or(Failure::NotAnInteger)?;
    let new = old.saturating_add(by).min(highest).max(lowest);
    if !saturates && old.checked_add(by) != Some(new) {
        return Ok((None, [old, 0].map(Outcome::Integer)));
    }
    let change = new.checked_sub(old).ok_or(Failure::ChangeOverflows)?;
    Ok((Some(new.to_string()), [new, change].map(Outcome::Integer)))
}

fn floats(old: &[u8], by: &[u8], (lowest, highest): (&[u8], &[u8]), saturates: bool) -> Counted {
    let printed = |number| float::add(number, b"0", true);
    let outcomes = |texts: [&str; 2]| texts.map(|text| Outcome::Value(text.as_bytes().into()));
    let before = printed(old).map_err(|failure| match failure {
        Failure::NotFinite => Failure::Infinite,
        failure => failure,
    })?;
    let sum = float::add(old, by, true)?;
    let is_low = !lowest.is_empty() && float::is_less(sum.as_bytes(), lowest)?;
    let is_high = !highest.is_empty() && float::is_less(highest, sum.as_bytes())?;
    let new = match (is_low, is_high) {
        (false, false) => sum,
        _ if !saturates => return Ok((None, outcomes([&before, "0"]))),
        _ => printed(if is_low { lowest } else { highest })?,
    };
    let numbers = outcomes([&new, &float::subtract(new.as_bytes(), old)?]);
    Ok((Some(new), numbers))
}
