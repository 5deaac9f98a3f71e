//! Changes of one collection: functions of its entries alone.

use super::query::{distinct, range_of};
use super::{listed, text};
use crate::rng::Rng;
use crate::store::cost::SCAN_WORK;
use crate::store::float;
use crate::types::{
    CollectionEdit, Elements, End, Failure, Outcome, ScoredWhen, Shown, Span, parse_integer,
};
use crate::values::{Collection, Entry, Kind, Score};

/// The result of a change.
#[derive(Debug)]
pub struct Edited {
    pub outcome: Outcome,
    /// Redis's name of what was done; `None` if the collection is as before.
    pub event: Option<&'static str>,
    /// The work of its searches, which neither its length nor its result shows.
    pub work: u64,
}

impl Edited {
    /// The result of a change that has searched nothing.
    pub fn of(outcome: Outcome, event: Option<&'static str>) -> Edited {
        Edited { outcome, event, work: 0 }
    }

    /// The same result, after comparing this many elements.
    fn after_scanning(self, count: usize) -> Edited {
        Edited { work: count as u64 * SCAN_WORK, ..self }
    }

    fn new(event: &'static str, outcome: Outcome) -> Edited {
        Edited::of(outcome, Some(event))
    }

    fn nothing(outcome: Outcome) -> Edited {
        Edited::of(outcome, None)
    }

    /// A number of changed entries.
    fn count(event: &'static str, changed: usize) -> Edited {
        let outcome = Outcome::Integer(changed as i64);
        Edited::of(outcome, (changed > 0).then_some(event))
    }
}

/// Changes a collection, which is empty if its key does not exist.
pub fn edit(collection: &mut Collection, edit: &CollectionEdit<'_>) -> Result<Edited, Failure> {
    match edit {
        CollectionEdit::Push { .. }
        | CollectionEdit::Pop { .. }
        | CollectionEdit::SetElement { .. }
        | CollectionEdit::InsertBeside { .. }
        | CollectionEdit::RemoveEqual { .. }
        | CollectionEdit::Trim { .. } => edit_list(collection, edit),
        CollectionEdit::SetFields { fields, only_new } => {
            if *only_new && fields.iter().any(|(field, _)| collection.as_ref().has(field)) {
                return Ok(Edited::nothing(Outcome::Integer(0)));
            }
            let mut put = |(field, value): &(&[u8], &[u8])| {
                collection.set_deadline(field, None);
                collection.put(Entry::two(field, value))
            };
            let new = fields.iter().filter(|pair| put(pair)).count();
            Ok(Edited::new("hset", Outcome::Integer(new as i64)))
        }
        CollectionEdit::Increment { field, by } => increment(collection, field, *by),
        CollectionEdit::IncrementFloat { field, by } => {
            let old = collection.as_ref().value(field).unwrap_or(b"0");
            let new = float::add(old, by, true).map_err(|failure| match failure {
                Failure::NotAFloat => Failure::HashValueNotAFloat,
                other => other,
            })?;
            collection.put(Entry::two(field, new.as_bytes()));
            Ok(Edited::new("hincrbyfloat", text(new.as_bytes())))
        }
        CollectionEdit::Fields(_) | CollectionEdit::Stream(_) => {
            unreachable!("they depend on the time: see `fields` and `stream`")
        }
        CollectionEdit::Add { members } => {
            let new = members.iter().filter(|member| collection.put(Entry::one(member))).count();
            Ok(Edited::count("sadd", new))
        }
        CollectionEdit::Remove { kind, names } => {
            let mut remove = |name: &&&[u8]| match kind {
                Kind::SortedSet => collection.remove_member(name).is_some(),
                _ => collection.remove(name),
            };
            let event = match kind {
                Kind::Hash => "hdel",
                Kind::SortedSet => "zrem",
                Kind::Set | Kind::List | Kind::Stream => "srem",
            };
            Ok(Edited::count(event, names.iter().filter(&mut remove).count()))
        }
        CollectionEdit::PopRandom { count, seed } => Ok(pop_random(collection, *count, *seed)),
        CollectionEdit::SetScores { members, when, counts_changes, increments } => {
            set_scores(collection, members, *when, (*counts_changes, *increments))
        }
        CollectionEdit::PopScored { end, count } => Ok(pop_scored(collection, *end, *count)),
        CollectionEdit::RemoveSpan { span } => {
            let range = range_of(collection.as_ref(), span, false);
            let removed = range.len();
            collection.remove_ranks(range, &mut |_| {});
            let event = match **span {
                Span::Places(..) => "zremrangebyrank",
                Span::Scores(..) => "zremrangebyscore",
                Span::Names(..) => "zremrangebylex",
            };
            Ok(Edited::count(event, removed))
        }
    }
}

fn increment(hash: &mut Collection, field: &[u8], by: i64) -> Result<Edited, Failure> {
    let old = match hash.as_ref().value(field) {
        None => 0,
        Some(old) => parse_integer(old).ok_or(Failure::HashValueNotAnInteger)?,
    };
    let new = old.checked_add(by).ok_or(Failure::Overflow)?;
    hash.put(Entry::two(field, new.to_string().as_bytes()));
    Ok(Edited::new("hincrby", Outcome::Integer(new)))
}

fn edit_list(list: &mut Collection, edit: &CollectionEdit<'_>) -> Result<Edited, Failure> {
    let len = list.as_ref().count();
    Ok(match edit {
        CollectionEdit::Push { only_existing: true, .. } if len == 0 => {
            Edited::nothing(Outcome::Integer(0))
        }
        CollectionEdit::Push { elements, end, .. } => {
            for (number, element) in elements.iter().enumerate() {
                list.insert(if *end == End::Left { 0 } else { len + number }, element);
            }
            let event = if *end == End::Left { "lpush" } else { "rpush" };
            Edited::new(event, Outcome::Integer((len + elements.len()) as i64))
        }
        CollectionEdit::Pop { .. } if len == 0 => Edited::nothing(Outcome::Nil),
        CollectionEdit::Pop { end, count } => pop(list, *end, *count),
        CollectionEdit::SetElement { .. } if len == 0 => return Err(Failure::NoSuchKey),
        CollectionEdit::SetElement { index, element } => {
            let number = list.as_ref().place(*index).ok_or(Failure::OutOfRange)?;
            list.replace(number, element);
            Edited::new("lset", Outcome::Done)
        }
        CollectionEdit::InsertBeside { .. } if len == 0 => Edited::nothing(Outcome::Integer(0)),
        CollectionEdit::InsertBeside { pivot, element, is_after } => {
            match list.as_ref().from(0).position(|entry| entry.first == *pivot) {
                None => Edited::nothing(Outcome::Integer(-1)).after_scanning(len),
                Some(number) => {
                    list.insert(number + usize::from(*is_after), element);
                    Edited::new("linsert", Outcome::Integer(len as i64 + 1)).after_scanning(number)
                }
            }
        }
        CollectionEdit::RemoveEqual { count, element } => {
            let wanted = match *count {
                0 => usize::MAX,
                count => usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX),
            };
            let is_equal = |(_, entry): &(usize, Entry<'_>)| entry.first == *element;
            let held = list.as_ref();
            let mut numbers: Vec<usize> = if *count >= 0 {
                let equal = held.from(0).enumerate().filter(is_equal);
                equal.take(wanted).map(|(number, _)| number).collect()
            } else {
                let equal = held.back_from(len).enumerate().filter(is_equal);
                equal.take(wanted).map(|(number, _)| len - 1 - number).collect()
            };
            // The search has ended at the last match only if it has found all that were wanted.
            let scanned = match numbers.last().filter(|_| numbers.len() == wanted) {
                Some(last) if *count >= 0 => *last,
                Some(last) => len - 1 - last,
                None => len,
            };
            numbers.sort_unstable();
            list.remove_each(&numbers);
            Edited::count("lrem", numbers.len()).after_scanning(scanned)
        }
        CollectionEdit::Trim { start, end } => {
            let range = list.as_ref().range(*start, *end);
            list.remove_range(range.end..len);
            list.remove_range(0..range.start);
            Edited::of(Outcome::Done, (len > 0).then_some("ltrim"))
        }
        _ => unreachable!("the other changes are not of lists"),
    })
}

fn pop(list: &mut Collection, end: End, count: Option<u64>) -> Edited {
    let len = list.as_ref().count();
    let event = if end == End::Left { "lpop" } else { "rpop" };
    let Some(count) = count else {
        let number = if end == End::Left { 0 } else { len - 1 };
        let popped = list.as_ref().get(number).map_or(Outcome::Nil, |entry| text(entry.first));
        list.remove_range(number..number + 1);
        return Edited::new(event, popped);
    };
    let count = usize::try_from(count).unwrap_or(usize::MAX).min(len);
    if count == 0 {
        return Edited::nothing(Outcome::Elements(Elements::none(Shown::Names)));
    }
    let (range, held) = match end {
        End::Left => (0..count, list.as_ref().from(0)),
        End::Right => (len - count..len, list.as_ref().from(len - count)),
    };
    let shown = (Shown::Names, end == End::Right);
    let popped = listed(Kind::List, &mut held.take(count), shown);
    list.remove_range(range);
    Edited::new(event, popped)
}

fn pop_random(set: &mut Collection, count: Option<u64>, seed: u64) -> Edited {
    let len = set.as_ref().count();
    let wanted = count.map_or(1, |count| usize::try_from(count).unwrap_or(usize::MAX)).min(len);
    if wanted == 0 {
        return Edited::nothing(match count {
            None => Outcome::Nil,
            Some(_) => Outcome::Elements(Elements::none(Shown::Set)),
        });
    }
    let numbers = distinct(len, wanted, &mut Rng::new(seed));
    let popped = set.take_by_hash(&numbers, |names| match count {
        None => text(names[0]),
        Some(_) => {
            let mut entries = names.iter().map(|name| Entry::one(name));
            listed(Kind::Set, &mut entries, (Shown::Set, false))
        }
    });
    Edited::new("spop", popped)
}

fn pop_scored(set: &mut Collection, end: End, count: Option<u64>) -> Edited {
    let len = set.as_ref().count();
    let wanted = count.map_or(1, |count| usize::try_from(count).unwrap_or(usize::MAX)).min(len);
    let shown = if count.is_some() { Shown::Pairs } else { Shown::Flat };
    if wanted == 0 {
        return Edited::nothing(Outcome::Elements(Elements::none(shown)));
    }
    let (start, event) = match end {
        End::Left => (0, "zpopmin"),
        End::Right => (len - wanted, "zpopmax"),
    };
    let held = set.as_ref().from(start);
    let popped = listed(Kind::SortedSet, &mut held.take(wanted), (shown, end == End::Right));
    set.remove_ranks(start..start + wanted, &mut |_| {});
    Edited::new(event, popped)
}

fn set_scores(
    set: &mut Collection,
    members: &[(Score, &[u8])],
    when: ScoredWhen,
    (counts_changes, increments): (bool, bool),
) -> Result<Edited, Failure> {
    let (mut new, mut changed, mut last) = (0, 0, Outcome::Nil);
    for (score, member) in members {
        let old = set.as_ref().score(member);
        let score = match old {
            Some(old) if increments => {
                Score::new(old.get() + score.get()).ok_or(Failure::NotANumber)?
            }
            _ => *score,
        };
        let holds = match old {
            None => !when.present,
            Some(old) => {
                !when.absent
                    && (!when.greater || score.mark() > old.mark())
                    && (!when.less || score.mark() < old.mark())
            }
        };
        if holds {
            // Zero and its negative are equal: the old one stays.
            if old.is_none_or(|old| old.mark() != score.mark()) {
                set.change_score(member, old, score);
                changed += 1;
            }
            new += usize::from(old.is_none());
            last = Outcome::Score(score);
        }
    }
    let event = (changed > 0).then_some(if increments { "zincr" } else { "zadd" });
    let count = if counts_changes { changed } else { new };
    let outcome = if increments { last } else { Outcome::Integer(count as i64) };
    Ok(Edited::of(outcome, event))
}
