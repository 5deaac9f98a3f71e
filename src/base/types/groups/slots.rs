//! The slots of Redis Cluster, as groups own them: ranges, and a value for each slot. A slot is the
//! same one in all databases.

use std::fmt;
use std::str::FromStr;

use crate::codec::{ByteForm, Malformed, Reader};

/// The slots from `first` to `last`, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotRange {
    /// The lowest slot.
    pub first: u16,
    /// The highest slot.
    pub last: u16,
}

impl SlotRange {
    /// All 16,384 slots.
    pub const ALL: SlotRange = SlotRange { first: 0, last: 16_383 };

    /// The range, if it has a slot and ends within [`SlotRange::ALL`].
    pub fn new(first: u16, last: u16) -> Option<SlotRange> {
        (first <= last && last <= SlotRange::ALL.last).then_some(SlotRange { first, last })
    }

    /// True if the slot is one of them.
    pub fn contains(self, slot: u16) -> bool {
        (self.first..=self.last).contains(&slot)
    }

    /// The slots, ascending.
    pub fn slots(self) -> impl ExactSizeIterator<Item = u16> {
        self.first..=self.last
    }
}

impl fmt::Display for SlotRange {
    /// `0-8191`, or `7` for a single slot, as in CLUSTER NODES.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.first == self.last {
            true => f.pad(&self.first.to_string()),
            false => f.pad(&format!("{}-{}", self.first, self.last)),
        }
    }
}

impl FromStr for SlotRange {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<SlotRange, &'static str> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let ends = first.parse().ok().zip(last.parse().ok());
        let range = ends.and_then(|(first, last)| SlotRange::new(first, last));
        range.ok_or("expected a slot or a range of slots within 0-16383")
    }
}

impl ByteForm for SlotRange {
    fn put(&self, out: &mut Vec<u8>) {
        (self.first, self.last).put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<SlotRange, Malformed> {
        let (first, last) = ByteForm::take(reader)?;
        SlotRange::new(first, last).ok_or(Malformed("range of slots"))
    }
}

/// A value for each slot. It holds the first slot of each run of equal values, so its size grows
/// with the number of ranges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotMap<T>(Vec<(u16, T)>);

/// Some of the slots.
pub type SlotSet = SlotMap<bool>;

impl<T: Copy + Eq> SlotMap<T> {
    /// The same value for all slots.
    pub fn new(value: T) -> SlotMap<T> {
        SlotMap(vec![(0, value)])
    }

    /// The value of a slot.
    pub fn get(&self, slot: u16) -> T {
        self.0[self.0.partition_point(|(first, _)| *first <= slot) - 1].1
    }

    /// Gives these slots a value.
    pub fn set(&mut self, slots: SlotRange, value: T) {
        *self = self.zip(&SlotSet::of(slots), |old, is_set| if is_set { value } else { old });
    }

    /// The longest ranges of equal values, ascending.
    pub fn runs(&self) -> impl Iterator<Item = (SlotRange, T)> {
        let ends = self.0.iter().skip(1).map(|(next, _)| next - 1).chain([SlotRange::ALL.last]);
        self.0.iter().zip(ends).map(|(&(first, value), last)| (SlotRange { first, last }, value))
    }

    /// A value for each slot that follows from its value here.
    pub fn map<U: Copy + Eq>(&self, map: impl Fn(T) -> U) -> SlotMap<U> {
        self.zip(self, |value, _| map(value))
    }

    /// A value for each slot that follows from its values here and in `other`.
    pub fn zip<O: Copy + Eq, U: Copy + Eq>(
        &self,
        other: &SlotMap<O>,
        join: impl Fn(T, O) -> U,
    ) -> SlotMap<U> {
        let own = self.0.iter().map(|(first, _)| *first);
        let mut firsts: Vec<u16> = own.chain(other.0.iter().map(|(first, _)| *first)).collect();
        firsts.sort_unstable();
        let run = |first| (first, join(self.get(first), other.get(first)));
        let mut runs: Vec<(u16, U)> = firsts.into_iter().map(run).collect();
        runs.dedup_by_key(|(_, value)| *value);
        SlotMap(runs)
    }
}

impl SlotSet {
    /// The slots of a range.
    pub fn of(slots: SlotRange) -> SlotSet {
        let before = (slots.first > 0).then_some((0, false));
        let behind = (slots.last < SlotRange::ALL.last).then_some((slots.last + 1, false));
        SlotMap(before.into_iter().chain([(slots.first, true)]).chain(behind).collect())
    }

    /// The slots, as the longest ranges, ascending.
    pub fn ranges(&self) -> impl Iterator<Item = SlotRange> {
        self.runs().filter_map(|(slots, is_in)| is_in.then_some(slots))
    }

    /// The slots, ascending.
    pub fn slots(&self) -> impl Iterator<Item = u16> {
        self.ranges().flat_map(SlotRange::slots)
    }

    /// The number of slots.
    pub fn len(&self) -> usize {
        self.ranges().map(|range| range.slots().len()).sum()
    }

    /// True if there is no slot.
    pub fn is_empty(&self) -> bool {
        self.ranges().next().is_none()
    }

    /// The slots that are also in `other`.
    pub fn and(&self, other: &SlotSet) -> SlotSet {
        self.zip(other, |own, other| own && other)
    }

    /// These slots and those in `other`.
    pub fn or(&self, other: &SlotSet) -> SlotSet {
        self.zip(other, |own, other| own || other)
    }

    /// The slots that are not in `other`.
    pub fn without(&self, other: &SlotSet) -> SlotSet {
        self.zip(other, |own, other| own && !other)
    }
}

impl fmt::Display for SlotSet {
    /// `0-99,512`, or `none`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ranges: Vec<String> = self.ranges().map(|range| range.to_string()).collect();
        f.pad(&if ranges.is_empty() { "none".into() } else { ranges.join(",") })
    }
}

impl<T: Copy + Eq + Default> Default for SlotMap<T> {
    fn default() -> SlotMap<T> {
        SlotMap::new(T::default())
    }
}

impl<T: ByteForm + Eq> ByteForm for SlotMap<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<SlotMap<T>, Malformed> {
        let runs = Vec::<(u16, T)>::take(reader)?;
        let is_sound = matches!(runs.first(), Some((0, _)))
            && runs.is_sorted_by(|a, b| a.0 < b.0 && a.1 != b.1)
            && runs.iter().all(|(first, _)| SlotRange::ALL.contains(*first));
        is_sound.then_some(SlotMap(runs)).ok_or(Malformed("map of slots"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    #[test]
    fn a_map_of_runs_equals_an_array() {
        let (mut rng, mut map, mut array) = (Rng::new(1), SlotMap::new(0), vec![0; 16_384]);
        for _ in 0..100 {
            let mut end = || [0, 16_383, rng.below(16_384) as u16][rng.below(3) as usize];
            let (one, other) = (end(), end());
            let slots = SlotRange::new(one.min(other), one.max(other)).unwrap();
            let value = rng.below(3) as u8;
            map.set(slots, value);
            array[usize::from(slots.first)..=usize::from(slots.last)].fill(value);
            let runs = map.runs().flat_map(|(slots, value)| slots.slots().map(move |_| value));
            assert!(runs.eq(array.iter().copied()));
            assert_eq!((map.get(one), map.get(other)), (value, value));
            assert_eq!(SlotMap::from_bytes(&map.to_bytes()), Ok(map.clone()));
        }
    }

    #[test]
    fn a_range_reads_as_it_is_written() {
        for text in ["0-16383", "7", "1-2"] {
            assert_eq!(text.parse::<SlotRange>().unwrap().to_string(), text);
        }
        for wrong in ["", "-", "2-1", "0-16384", "1-2-3", "a"] {
            assert!(wrong.parse::<SlotRange>().is_err(), "{wrong}");
        }
    }
}
