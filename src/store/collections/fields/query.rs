//! Questions about a hash whose expired fields are still among its entries.

use std::collections::BTreeSet;

use crate::rng::Rng;
use crate::store::collections::query::{self, Copies, REPEATED_MAX, query};
use crate::store::collections::text;
use crate::types::{Outcome, Query, Record, Shown, UnixTime, Version};
use crate::values::{CollectionRef, Kind};

/// The outcome of a question about the hash in `held` as it is at `time`, when a field of it has
/// expired. `now` is the time from which the rest of a deadline counts.
pub fn query_at(
    held: &Record,
    kind: Kind,
    question: &Query<'_>,
    (time, now): (UnixTime, UnixTime),
    random: u64,
) -> Outcome {
    let Some(hash) = held.timed_hash().filter(|_| kind == Kind::Hash) else {
        return query(Some(held), kind, question, now, || random);
    };
    let value = |field: &[u8]| hash.value_at(field, time.0);
    let integer = |number: usize| Outcome::Integer(number as i64);
    match question {
        Query::Count => integer(hash.count() - hash.expired(time.0)),
        Query::Get { name } => value(name).map_or(Outcome::Nil, text),
        Query::GetMany { names } => {
            let mut copies = Copies::default();
            let values = names.iter().map(|name| Some(copies.of(name, value(name)?)));
            Outcome::All(values.map(|value| value.unwrap_or(Outcome::Nil)).collect())
        }
        Query::Has { name } => integer(usize::from(value(name).is_some())),
        Query::ValueLength { field } => integer(value(field).map_or(0, <[u8]>::len)),
        Query::Deadlines { fields } => query::deadlines(hash, fields, time, now),
        Query::Scan { cursor, pattern, count, shown } => {
            query::scan(hash, (*cursor, *pattern), *count, *shown, time)
        }
        Query::Random { count, shown }
            if let Some(drawn) = draw(hash, *count, *shown, time, Rng::new(random)) =>
        {
            drawn
        }
        // These concern all fields anyway.
        _ => {
            let rest = Record::of_collection(Version::default(), &[], hash.at_time(time.0), None);
            query(Some(&rest).filter(|rest| rest.has_value()), kind, question, now, || random)
        }
    }
}

/// Random fields, drawn again until they have not expired. `None` if a copy of the hash without the
/// expired fields is less work.
fn draw(
    hash: CollectionRef<'_>,
    count: Option<i64>,
    shown: Shown,
    time: UnixTime,
    mut rng: Rng,
) -> Option<Outcome> {
    let (len, expired) = (hash.count(), hash.expired(time.0));
    let wanted = count.map_or(1, |count| count.unsigned_abs().min(REPEATED_MAX)) as usize;
    // At most every second draw of a live field repeats one, so this takes no more draws than about
    // twice the number of entries.
    if wanted > (len - expired) / 2 || count.is_some_and(|count| count > REPEATED_MAX as i64) {
        return None;
    }
    let (mut entries, mut drawn) = (Vec::new(), BTreeSet::new());
    while entries.len() < wanted {
        let number = rng.below(len as u64) as usize;
        let entry = hash.get(number).filter(|entry| !hash.is_expired(entry.first, time.0));
        entries.extend(entry.filter(|_| count < Some(0) || drawn.insert(number)));
    }
    Some(match count {
        None => text(entries[0].first),
        Some(_) => query::drawn(hash, entries, shown),
    })
}
