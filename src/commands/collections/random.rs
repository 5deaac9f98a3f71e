//! SRANDMEMBER, HRANDFIELD and ZRANDMEMBER.

use std::collections::BTreeSet;

use nodesync_base::rng::Rng;

use super::elements::{drop_hidden_values, listed};
use super::query::{CollectionQuery, Queried, QueryProperties, query};
use crate::prelude::*;

/// The most random elements of one reply that may repeat.
const REPEATED_MAX: u64 = 1 << 20;

/// The most bytes by which such a reply may be longer than its collection.
const REPEATED_BYTES_MAX: usize = 64 << 20;

/// The memory for each drawn element beside its bytes: its number and its entry, in growing lists.
const DRAW_BYTES: usize = 2 * size_of::<(usize, Entry<'static>)>();

/// From one in this many numbers on, a flag for each is cheaper than a tree of the chosen ones.
const DENSE_PARTS: usize = 16;

/// Random elements → `Value` or `Nil`. With a count → `Elements`: distinct ones, or any if the
/// count is negative.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Random {
    pub count: Option<i64>,
    pub shown: ReplyFormat,
}

encoding!(Random = 2 { count, shown });
bindings!(Random {});

/// Parses HRANDFIELD and ZRANDMEMBER: `key [count [option]]`. The option shows values or scores.
pub(crate) fn random<'a>(kind: Kind, args: Args<'a>, option: &str) -> Parsed<'a> {
    if args.count() == 2 {
        return query(kind, args, Random { count: None, shown: ReplyFormat::Names });
    }
    let count = signed_count(args.at(2))?;
    let shown = match args.count() {
        3 => ReplyFormat::Names,
        4 if args.is(3, option) => ReplyFormat::Pairs,
        _ => return Err(syntax_error()),
    };
    if shown == ReplyFormat::Pairs && count.abs() > i64::MAX / 2 {
        return Err(Reply::error("ERR value is out of range"));
    }
    query(kind, args, Random { count: Some(count), shown })
}

impl<'a> CollectionQuery<'a> for Random {
    fn properties(&self) -> QueryProperties {
        QueryProperties { is_bulk: true, ..QueryProperties::SHORT }
    }

    fn work(&self, _: &[u8], _: &Estimate<'a, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Ran {
        let has_elements =
            |held: CollectionRef<'_>| held.count() > found.time.map_or(0, |it| held.expired(it.0));
        let drawn = match (found.collection()?.filter(|held| has_elements(*held)), self.count) {
            // A negative count promises exactly that many elements, so fewer would be wrong.
            (Some(_), Some(count @ ..0)) if count.unsigned_abs() > REPEATED_MAX => {
                return Ok(error(&format!("ERR count must not be below -{REPEATED_MAX}")));
            }
            (Some(_), Some(count @ ..0)) => count.unsigned_abs() as usize,
            (Some(held), Some(count)) => held.count().min(count as usize),
            _ => 0,
        };
        found.overdraft().take(drawn * DRAW_BYTES)?;
        let mut rng = Rng::new((found.random)());
        if let Some((hash, time)) = found.collection()?.zip(found.time)
            && let Some(entries) = self.draw_live(hash, time, &mut rng)
        {
            return self.reply(found, hash, entries);
        }
        found.without_expired(|found| match found.collection()? {
            Some(held) => self.reply(found, held, self.draw(held, &mut rng)),
            None if self.count.is_some() => Ok(Outcome::Elements(Elements::none(self.shown))),
            None => Ok(Outcome::Nil),
        })
    }
}

impl Random {
    fn draw<'c>(&self, held: CollectionRef<'c>, rng: &mut Rng) -> Vec<Entry<'c>> {
        let (len, count) = (held.count(), self.count.unwrap_or(-1));
        let wanted = count.unsigned_abs();
        if count < 0 {
            (0..wanted).filter_map(|_| held.get(rng.below(len as u64) as usize)).collect()
        } else if wanted as usize >= len {
            held.from(0).collect()
        } else {
            let numbers = distinct(len, wanted as usize, rng).into_iter();
            numbers.filter_map(|number| held.get(number)).collect()
        }
    }

    /// Draws fields again until they have not expired. `None` if a copy of the hash without the
    /// expired fields is less work.
    fn draw_live<'c>(
        &self,
        hash: CollectionRef<'c>,
        time: UnixTime,
        rng: &mut Rng,
    ) -> Option<Vec<Entry<'c>>> {
        let (len, expired, count) = (hash.count(), hash.expired(time.0), self.count.unwrap_or(1));
        let wanted = count.unsigned_abs() as usize;
        // At most every second draw of a live field repeats one, so this takes no more draws than
        // about twice the number of fields.
        if wanted > (len - expired) / 2 || count > REPEATED_MAX as i64 {
            return None;
        }
        let (mut entries, mut drawn) = (Vec::new(), BTreeSet::new());
        while entries.len() < wanted {
            let number = rng.below(len as u64) as usize;
            let entry = hash.get(number).filter(|entry| !hash.is_expired(entry.first, time.0));
            entries.extend(entry.filter(|_| count < 0 || drawn.insert(number)));
        }
        Some(entries)
    }

    fn reply(
        &self,
        found: Queried<'_>,
        held: CollectionRef<'_>,
        mut entries: Vec<Entry<'_>>,
    ) -> Ran {
        if self.count.is_none() {
            let name = entries.first().map(|entry| Value::of_name(held, entry.first));
            return Ok(name.map_or(Outcome::Nil, Outcome::Value));
        }
        drop_hidden_values(held, &mut entries, self.shown);
        // A short request may draw one long element a million times.
        let bytes: usize = entries.iter().map(|entry| entry.first.len() + entry.second.len()).sum();
        if bytes > held.len() + REPEATED_BYTES_MAX {
            return Err(Failure::TooManyRepeats);
        }
        found.admit_copy(&entries)?;
        Ok(listed(held.kind(), &mut entries.into_iter(), self.shown))
    }
}

/// `count` different numbers below `len`, in no order (Floyd's algorithm).
pub fn distinct(len: usize, count: usize, rng: &mut Rng) -> Vec<usize> {
    // Both ways list the same numbers in ascending order: the draws of a logged SPOP are frozen.
    let mut numbers: Vec<usize> = if count < len / DENSE_PARTS {
        let mut chosen = BTreeSet::new();
        for (number, end) in draws(len, count, rng) {
            if !chosen.insert(number) {
                chosen.insert(end);
            }
        }
        chosen.into_iter().collect()
    } else {
        let is_chosen = chosen_flags(len, count, rng);
        (0..len).filter(|number| is_chosen[*number]).collect()
    };
    for at in (1..numbers.len()).rev() {
        numbers.swap(at, rng.below(at as u64 + 1) as usize);
    }
    numbers
}

/// For each number below `len`, true if [`distinct`] would draw it.
pub fn chosen_flags(len: usize, count: usize, rng: &mut Rng) -> Vec<bool> {
    let mut is_chosen = vec![false; len];
    for (number, end) in draws(len, count, rng) {
        let new = if is_chosen[number] { end } else { number };
        is_chosen[new] = true;
    }
    is_chosen
}

/// Each drawn number, with the one that takes its place if it was drawn before.
fn draws(len: usize, count: usize, rng: &mut Rng) -> impl Iterator<Item = (usize, usize)> {
    (len - count.min(len)..len).map(|end| (rng.below(end as u64 + 1) as usize, end))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Entries of SPOP hold only a seed, so the draws of released versions are frozen.
    #[test]
    fn few_and_many_numbers_are_drawn_as_released_versions_draw_them() {
        let len = 320;
        for count in [0, 1, len / DENSE_PARTS - 1, len / DENSE_PARTS, 200, len, len + 1] {
            let (mut rng, mut chosen) = (Rng::new(7), BTreeSet::new());
            for end in len - count.min(len)..len {
                if !chosen.insert(rng.below(end as u64 + 1) as usize) {
                    chosen.insert(end);
                }
            }
            let mut numbers: Vec<usize> = chosen.into_iter().collect();
            for at in (1..numbers.len()).rev() {
                numbers.swap(at, rng.below(at as u64 + 1) as usize);
            }
            assert_eq!(distinct(len, count, &mut Rng::new(7)), numbers, "{count}");
        }
    }
}
