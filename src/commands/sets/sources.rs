//! The union, the intersection and the difference of sets and sorted sets, and their cost.
//!
//! A short request can name one large set a thousand times, or a thousand small sets beside it. So
//! no operator looks every member up in every source, and none holds more than its result.
//!
//! Every replica computes the result itself, and again at each start. So the result is frozen: the
//! order of the members of a small set, and the order in which scores are added. Hash tables only
//! answer look-ups here; nothing iterates one.

use std::cmp::min_by_key;
use std::collections::BTreeSet;

use foldhash::{HashMap, HashMapExt, HashSet, HashSetExt};
use nodesync_base::values::Score;

use crate::prelude::*;

/// The way in which sets are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetOperator {
    /// The members of any set.
    Union,
    /// The members of all sets.
    Intersection,
    /// The members of the first set that are in no other one.
    Difference,
}

borrowed_form!(enum SetOperator { 0 Union, 1 Intersection, 2 Difference });

/// The sets that a request names.
pub struct Sources<'r> {
    /// Each set once, in the order in which the request first names them.
    sets: Vec<CollectionRef<'r>>,
    /// For each key of the request, the index of its set; `None` if the key is missing.
    pub named: Vec<Option<usize>>,
}

impl<'r> Sources<'r> {
    /// The sets in these records, which must be of this type. A set may stand for a sorted set.
    pub fn of(held: &'r [Option<Record>], kind: Kind) -> Result<Self, Failure> {
        let fits = |own: Kind| own == kind || kind == Kind::SortedSet && own == Kind::Set;
        let (mut sets, mut named) = (Vec::new(), Vec::with_capacity(held.len()));
        let mut indexes = HashMap::new();
        for record in held {
            let Some(record) = record else {
                named.push(None);
                continue;
            };
            let set = record.collection().filter(|set| fits(set.kind()));
            let set = set.ok_or(Failure::WrongType)?;
            named.push(Some(*indexes.entry(record.key()).or_insert_with(|| {
                sets.push(set);
                sets.len() - 1
            })));
        }
        Ok(Sources { sets, named })
    }

    /// Sorts `named` by the sizes of the sets, stably. Returns the former position of each key.
    pub fn sort_by_size(&mut self) -> Vec<usize> {
        let mut positions: Vec<usize> = (0..self.named.len()).collect();
        positions.sort_by_key(|at| self.named[*at].map(|index| self.sets[index].count()));
        self.named = positions.iter().map(|at| self.named[*at]).collect();
        positions
    }

    /// The members of any set, each where it first appears.
    pub fn union(&self, headroom: &mut Headroom) -> Result<Vec<&'r [u8]>, Failure> {
        let members = self.sets.iter().flat_map(|set| set.from(0)).map(|entry| entry.first);
        let least = self.least_union_count(*headroom)?;
        // The members of a single set all differ.
        let mut seen = (self.sets.len() > 1).then(|| HashSet::with_capacity(least));
        let new = members.filter(|member| seen.as_mut().is_none_or(|seen| seen.insert(*member)));
        new.map(|member| headroom.take_element(Kind::Set, member).map(|()| member)).collect()
    }

    /// The members of any set with their scores. `weighted` gets the position of a key in `named`
    /// and a score; `add` gets the scores of a member in that order.
    pub fn scored_union(
        &self,
        weighted: impl Fn(usize, f64) -> f64,
        add: impl Fn(f64, f64) -> f64,
        headroom: &mut Headroom,
    ) -> Result<Vec<(f64, &'r [u8])>, Failure> {
        let mut scored: Vec<(f64, &[u8])> = Vec::with_capacity(self.least_union_count(*headroom)?);
        let mut indexes = HashMap::new();
        // A repeated key counts each time, with its own weight.
        for (at, index) in self.named.iter().enumerate() {
            let Some(set) = index.map(|index| self.sets[index]) else { continue };
            for entry in set.from(0) {
                let score = weighted(at, own_score(set, entry));
                // The members of a single set all differ.
                let index = match self.named.len() {
                    1 => scored.len(),
                    _ => *indexes.entry(entry.first).or_insert(scored.len()),
                };
                match scored.get_mut(index) {
                    Some((sum, _)) => *sum = add(*sum, score),
                    None => {
                        headroom.take_element(Kind::SortedSet, entry.first)?;
                        scored.push((score, entry.first));
                    }
                }
            }
        }
        Ok(scored)
    }

    /// The size of the largest set, if there is memory to reserve that many elements.
    fn least_union_count(&self, mut headroom: Headroom) -> Result<usize, Failure> {
        let count = self.sets.iter().map(|set| set.count()).max().unwrap_or(0);
        headroom.take(count as u64 * element_bytes(Kind::Set, 0)).map(|()| count)
    }

    /// Calls `see` with each member that all sets have, and with its score in each of `sets`, until
    /// it returns false.
    pub fn intersection(&self, mut see: impl FnMut(&'r [u8], &[f64]) -> bool) {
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
    pub fn difference(&self, mut see: impl FnMut(&'r [u8], f64) -> bool) {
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
pub fn score_of(set: CollectionRef<'_>, member: &[u8]) -> Option<f64> {
    match set.kind() {
        Kind::SortedSet => set.score(member).map(Score::get),
        _ => set.has(member).then_some(1.0),
    }
}

/// The sizes of the sets that a request names.
pub struct SourceSizes {
    how: SetOperator,
    /// Each key once, in the order in which the request first names them.
    pub sets: Vec<Size>,
}

impl SourceSizes {
    /// Asks `size` once for each distinct key.
    pub fn of(how: SetOperator, keys: &[&[u8]], size: impl Fn(&[u8]) -> Size) -> SourceSizes {
        let mut seen = BTreeSet::new();
        let sets = keys.iter().copied().filter(|key| seen.insert(*key)).map(size).collect();
        SourceSizes { how, sets }
    }

    /// The work to combine the sets, without that of storing the result.
    pub fn work(&self) -> u64 {
        let smallest = self.sets.iter().min_by_key(|set| set.count);
        let visited = |set: &Size| match self.how {
            SetOperator::Union => *set,
            // Of each pair of sets the smaller one is visited.
            SetOperator::Intersection => *smallest.unwrap_or(set),
            SetOperator::Difference => min_by_key(self.sets[0], *set, |set| set.count),
        };
        let all = self.sets.iter().map(visited).fold(Size::default(), |sum, set| sum + set);
        all.work_to_visit().min(COMMAND_WORK_MAX)
    }

    /// The cost of a command that combines the sets with this much work, and may store the result.
    pub fn cost<'a>(
        self,
        work: u64,
        to: Option<&'a [u8]>,
        kind: Kind,
        estimate: &mut Estimate<'a, impl Sizes>,
    ) -> Cost {
        let Some(to) = to else { return Cost::of_work(work) };
        let mut sets = self.sets.into_iter();
        let result = match self.how {
            SetOperator::Union if estimate.is_best_case => sets.fold(Size::default(), Size::max),
            _ if estimate.is_best_case => Size::default(),
            SetOperator::Union => sets.fold(Size::default(), |sum, set| sum + set),
            SetOperator::Intersection => sets.min_by_key(|set| set.count).unwrap_or_default(),
            SetOperator::Difference => sets.next().unwrap_or_default(),
        };
        let stored = estimate.store(to, kind, result);
        // Any command may make a single pass over its keys, however large they are.
        let work = work.saturating_add(stored.work).min(work.max(COMMAND_WORK_MAX));
        Cost { work, ..stored }
    }
}
