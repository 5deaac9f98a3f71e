//! A queue with numbered members, in rising order, that leave from any place but mostly from the
//! front. Finding a member by its number is cheap: its distance from the front is at most its
//! number less the first one.

use std::collections::VecDeque;

/// The number of empty places up to which the queue is not compacted.
const GONE_MIN: usize = 64;

/// The capacity, in members, that an empty queue keeps.
pub const KEEP: usize = 1 << 16;

/// Members with rising numbers.
#[derive(Clone, Debug)]
pub struct SeqQueue<T> {
    /// Numbers and members; `None` if the member has left. The first and the last place are taken.
    places: VecDeque<(u64, Option<T>)>,
    len: usize,
}

impl<T> Default for SeqQueue<T> {
    fn default() -> SeqQueue<T> {
        SeqQueue { places: VecDeque::new(), len: 0 }
    }
}

impl<T> SeqQueue<T> {
    /// Adds a member at the end. Its number is higher than all others.
    pub fn push(&mut self, number: u64, member: T) {
        debug_assert!(self.places.back().is_none_or(|(last, _)| *last < number));
        self.places.push_back((number, Some(member)));
        self.len += 1;
    }

    /// The member with this number.
    pub fn get(&self, number: u64) -> Option<&T> {
        self.places[self.place(number)?].1.as_ref()
    }

    /// The member with this number, mutably.
    pub fn get_mut(&mut self, number: u64) -> Option<&mut T> {
        let place = self.place(number)?;
        self.places[place].1.as_mut()
    }

    /// Removes the member with this number.
    pub fn remove(&mut self, number: u64) -> Option<T> {
        let place = self.place(number)?;
        let removed = self.places[place].1.take()?;
        self.len -= 1;
        while self.places.pop_front_if(|(_, member)| member.is_none()).is_some() {}
        while self.places.pop_back_if(|(_, member)| member.is_none()).is_some() {}
        if self.places.len() > 2 * self.len + GONE_MIN {
            self.places.retain(|(_, member)| member.is_some());
        }
        if self.len == 0 {
            self.places.shrink_to(KEEP);
        }
        Some(removed)
    }

    /// The lowest number.
    pub fn first(&self) -> Option<u64> {
        self.places.front().map(|(number, _)| *number)
    }

    /// The members with numbers from `start` on, in order.
    pub fn from(&self, start: u64) -> impl Iterator<Item = (u64, &T)> {
        let place = self.places.partition_point(|(number, _)| *number < start);
        self.places.range(place..).filter_map(|(number, member)| Some((*number, member.as_ref()?)))
    }

    /// The members with numbers from `start` on, in order and mutably.
    pub fn iter_mut_from(&mut self, start: u64) -> impl Iterator<Item = &mut T> {
        let place = self.places.partition_point(|(number, _)| *number < start);
        self.places.range_mut(place..).filter_map(|(_, member)| member.as_mut())
    }

    /// The number of members.
    pub fn len(&self) -> usize {
        self.len
    }

    /// True if there are no members.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The place of the member with this number, even if it has left.
    fn place(&self, number: u64) -> Option<usize> {
        let (first, _) = self.places.front()?;
        // Numbers rise by at least one with each place, so the member lies at or before this place.
        // It lies exactly there if no place before it was compacted away.
        let furthest = usize::try_from(number.checked_sub(*first)?).ok()?;
        if self.places.get(furthest).is_some_and(|(found, _)| *found == number) {
            return Some(furthest);
        }
        self.places.binary_search_by_key(&number, |(number, _)| *number).ok()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use nodesync_base::rng::Rng;

    use super::*;

    #[test]
    fn it_holds_what_an_ordered_map_would_and_little_more() {
        let mut rng = Rng::new(7);
        let mut queue = SeqQueue::default();
        let mut map = BTreeMap::new();
        let mut next = 5;
        for _ in 0..20_000 {
            // Long stretches in which it grows, and others in which it empties.
            let grows = rng.below(3) < 1 + next / 3_000 % 2;
            if grows {
                next += 1 + rng.below(2) * rng.below(3);
                queue.push(next, next);
                map.insert(next, next);
            } else {
                let number = next.saturating_sub(rng.below(300));
                assert_eq!(queue.remove(number), map.remove(&number));
                if let Some(first) = queue.first().filter(|first| *first < number / 2) {
                    assert_eq!(queue.remove(first), map.pop_first().map(|(_, member)| member));
                }
            }
            let number = next.saturating_sub(rng.below(100));
            assert_eq!(queue.get(number), map.get(&number));
            assert_eq!(queue.get_mut(number).copied(), map.get(&number).copied());
            assert_eq!((queue.len(), queue.first()), (map.len(), map.keys().next().copied()));
            assert!(queue.places.len() <= 2 * map.len() + GONE_MIN);
            assert_eq!(queue.iter_mut_from(number).count(), map.range(number..).count());
            let both = queue.from(number).zip(map.range(number..));
            assert_eq!(queue.from(number).count(), map.range(number..).count());
            assert!(
                both.into_iter()
                    .all(|((number, member), (key, value))| { (number, member) == (*key, value) })
            );
        }
        assert!(next > 9_000 && !queue.is_empty());
    }
}
