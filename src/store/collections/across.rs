//! Sets and sorted sets that are joined.
//!
//! A short request can name one large set a thousand times, or a thousand small sets beside it. So
//! no join looks every member up in every source, and none holds more than its result.
//!
//! Every replica joins for itself, and again at each start. So the result is frozen: the order of
//! the members of a small set, and the order in which scores are added. Hash tables only answer
//! look-ups here; nothing iterates one.

use foldhash::{HashMap, HashMapExt, HashSet, HashSetExt};

use super::{listed, of_kind, range_of};
use crate::store::admission::Headroom;
use crate::store::cost::element_bytes;
use crate::types::{Aggregate, Failure, Joined, Limit, Outcome, Record, Shown, Span};
use crate::values::{Collection, CollectionRef, Entry, Kind, Score};

/// The sources of a join.
struct Sources<'r> {
    /// Each set once, in the order in which the request first names them.
    sets: Vec<CollectionRef<'r>>,
    /// For each key of the request, the index of its set; `None` if the key is missing.
    named: Vec<Option<usize>>,
}

impl<'r> Sources<'r> {
    fn of(held: &'r [Option<Record>], may_be_set: impl Fn(Kind) -> bool) -> Result<Self, Failure> {
        let (mut sets, mut named) = (Vec::new(), Vec::with_capacity(held.len()));
        let mut indexes = HashMap::new();
        for record in held {
            let Some(record) = record else {
                named.push(None);
                continue;
            };
            let set = record.collection().filter(|set| may_be_set(set.kind()));
            let set = set.ok_or(Failure::WrongType)?;
            named.push(Some(*indexes.entry(record.key()).or_insert_with(|| {
                sets.push(set);
                sets.len() - 1
            })));
        }
        Ok(Sources { sets, named })
    }

    /// The members of any set, each where it first appears.
    fn union(&self, headroom: &mut Headroom) -> Result<Vec<&'r [u8]>, Failure> {
        let members = self.sets.iter().flat_map(|set| set.from(0)).map(|entry| entry.first);
        let least = self.least_union_count(*headroom)?;
        // The members of a single set all differ.
        let mut seen = (self.sets.len() > 1).then(|| HashSet::with_capacity(least));
        let new = members.filter(|member| seen.as_mut().is_none_or(|seen| seen.insert(*member)));
        new.map(|member| headroom.take_element(Kind::Set, member).map(|()| member)).collect()
    }

    /// The members of any set with their scores. `weighted` gets the position of a key in the
    /// request and a score; `add` gets the scores of a member in the order of the request.
    fn scored_union(
        &self,
        weighted: impl Fn(usize, f64) -> f64,
        add: impl Fn(f64, f64) -> f64,
        headroom: &mut Headroom,
    ) -> Result<Vec<(f64, &'r [u8])>, Failure> {
        let mut joined: Vec<(f64, &[u8])> = Vec::with_capacity(self.least_union_count(*headroom)?);
        let mut indexes = HashMap::new();
        // A repeated key counts each time, with its own weight.
        for (at, index) in self.named.iter().enumerate() {
            let Some(set) = index.map(|index| self.sets[index]) else { continue };
            for entry in set.from(0) {
                let score = weighted(at, own_score(set, entry));
                // The members of a single set all differ.
                let index = match self.named.len() {
                    1 => joined.len(),
                    _ => *indexes.entry(entry.first).or_insert(joined.len()),
                };
                match joined.get_mut(index) {
                    Some((sum, _)) => *sum = add(*sum, score),
                    None => {
                        headroom.take_element(Kind::SortedSet, entry.first)?;
                        joined.push((score, entry.first));
                    }
                }
            }
        }
        Ok(joined)
    }

    /// The size of the largest set, if there is memory to reserve that many places.
    fn least_union_count(&self, mut headroom: Headroom) -> Result<usize, Failure> {
        let count = self.sets.iter().map(|set| set.count()).max().unwrap_or(0);
        headroom.take(count as u64 * element_bytes(Kind::Set, 0)).map(|()| count)
    }

    /// Calls `see` with each member that all sets have, and with its score in each of `sets`, until
    /// it returns false.
    fn intersection(&self, mut see: impl FnMut(&'r [u8], &[f64]) -> bool) {
        if self.named.contains(&None) {
            return;
        }
        // Go through the smallest set, and look its members up in the others. The sort is stable:
        // of equal sizes the first one gives its order to the result.
        let mut by_count: Vec<usize> = (0..self.sets.len()).collect();
        by_count.sort_by_key(|index| self.sets[*index].count());
        let Some((&smallest, others)) = by_count.split_first() else { return };
        let mut scores = vec![0.0; self.sets.len()];
        for entry in self.sets[smallest].from(0) {
            scores[smallest] = own_score(self.sets[smallest], entry);
            let is_common = others.iter().all(|&index| {
                score_of(self.sets[index], entry.first).map(|score| scores[index] = score).is_some()
            });
            if is_common && !see(entry.first, &scores) {
                return;
            }
        }
    }

    /// Calls `see` with each member of the first key's set that no other set has, and its score,
    /// until it returns false.
    fn difference(&self, mut see: impl FnMut(&'r [u8], f64) -> bool) {
        let [Some(_), later @ ..] = &self.named[..] else { return };
        if later.contains(&Some(0)) {
            return;
        }
        // Of each pair of sets go through the smaller one, and look its members up in the larger.
        let first = self.sets[0];
        let (smaller, larger): (Vec<CollectionRef<'_>>, Vec<_>) =
            self.sets[1..].iter().partition(|set| set.count() < first.count());
        let members = smaller.iter().flat_map(|set| set.from(0)).map(|entry| entry.first);
        let removed: HashSet<_> = members.filter(|member| first.has(member)).collect();
        for entry in first.from(0) {
            let stays =
                !removed.contains(entry.first) && !larger.iter().any(|set| set.has(entry.first));
            if stays && !see(entry.first, own_score(first, entry)) {
                return;
            }
        }
    }
}

/// The score of an entry of a set. Members of a plain set have the score 1, as in Redis.
fn own_score(set: CollectionRef<'_>, entry: Entry<'_>) -> f64 {
    match set.kind() {
        Kind::SortedSet => Score::unpack(entry.second).get(),
        _ => 1.0,
    }
}

/// The score of a member, if the set has that member.
fn score_of(set: CollectionRef<'_>, member: &[u8]) -> Option<f64> {
    match set.kind() {
        Kind::SortedSet => set.score(member).map(Score::get),
        _ => set.has(member).then_some(1.0),
    }
}

/// Joins sets.
pub fn join_sets(
    held: &[Option<Record>],
    how: Joined,
    mut headroom: Headroom,
) -> Result<Collection, Failure> {
    let sources = Sources::of(held, |kind| kind == Kind::Set)?;
    let (mut joined, mut fits) = (Vec::new(), Ok(()));
    let mut put = |member| {
        fits = headroom.take_element(Kind::Set, member).map(|()| joined.push(member));
        fits.is_ok()
    };
    match how {
        Joined::Union => joined = sources.union(&mut headroom)?,
        Joined::Intersection => sources.intersection(|member, _| put(member)),
        Joined::Difference => sources.difference(|member, _| put(member)),
    }
    fits.map(|()| Collection::of_members(&joined))
}

/// The number of members that all sets have, up to `limit` unless that is 0. A sorted set may be
/// joined with sets.
pub fn count_common(held: &[Option<Record>], kind: Kind, limit: u64) -> Outcome {
    let may_be_set = |other| other == kind || kind == Kind::SortedSet && other == Kind::Set;
    let sources = match Sources::of(held, may_be_set) {
        Ok(sources) => sources,
        Err(failure) => return Outcome::Failed(failure),
    };
    let mut count = 0;
    sources.intersection(|_, _| {
        count += 1;
        limit == 0 || count < limit
    });
    Outcome::Integer(count.cast_signed())
}

/// Joins sorted sets and sets.
pub fn join_sorted(
    held: &[Option<Record>],
    how: Joined,
    weights: &[Score],
    aggregate: Aggregate,
    mut headroom: Headroom,
) -> Result<Collection, Failure> {
    let sources = Sources::of(held, |kind| matches!(kind, Kind::Set | Kind::SortedSet))?;
    let weight = |at: usize| weights.get(at).map_or(1.0, |weight| weight.get());
    // Infinity times zero is no number: then zero, as in Redis.
    let weighted = |at: usize, score: f64| match score * weight(at) {
        product if product.is_nan() => 0.0,
        product => product,
    };
    let add = |sum: f64, score: f64| match aggregate {
        Aggregate::Sum => match sum + score {
            sum if sum.is_nan() => 0.0,
            sum => sum,
        },
        Aggregate::Min => sum.min(score),
        Aggregate::Max => sum.max(score),
    };
    let (mut joined, mut fits) = (Vec::new(), Ok(()));
    let mut put = |member, score| {
        fits =
            headroom.take_element(Kind::SortedSet, member).map(|()| joined.push((score, member)));
        fits.is_ok()
    };
    match how {
        Joined::Union => joined = sources.scored_union(weighted, add, &mut headroom)?,
        Joined::Intersection => sources.intersection(|member, scores| {
            let named = sources.named.iter().flatten().enumerate();
            let scores = named.map(|(at, index)| weighted(at, scores[*index]));
            put(member, scores.reduce(add).unwrap_or_default())
        }),
        Joined::Difference => sources.difference(put),
    }
    fits?;
    let scored = |(score, member)| (Score::new(score).unwrap_or_default(), member);
    Ok(Collection::of_scores(joined.into_iter().map(scored).collect()))
}

/// A joined collection as a reply.
pub fn shown(joined: &Collection, shown: Shown) -> Outcome {
    let joined = joined.as_ref();
    listed(joined.kind(), &mut joined.from(0), (shown, false))
}

/// The part of a sorted set that ZRANGESTORE stores.
pub fn span(
    held: Option<&Record>,
    span: &Span<'_>,
    is_reversed: bool,
    limit: Limit,
    mut headroom: Headroom,
) -> Result<Collection, Failure> {
    let Some(set) = of_kind(held, Kind::SortedSet)? else {
        return Ok(Collection::new(Kind::SortedSet));
    };
    let range = limit.of(range_of(set, span, is_reversed), is_reversed);
    let members = set.from(range.start).take(range.len()).map(|entry| {
        headroom.take_element(Kind::SortedSet, entry.first)?;
        Ok((Score::unpack(entry.second), entry.first))
    });
    members.collect::<Result<_, _>>().map(Collection::of_scores)
}

#[cfg(test)]
mod tests;
