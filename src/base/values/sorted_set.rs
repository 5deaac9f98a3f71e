//! Sorted sets: members by their scores, and those with equal scores by their bytes.

use std::cmp::Ordering;
use std::ops::Range;

use super::names::{SMALL_COUNT_MAX, SMALL_LEN_MAX};
use super::page::Entry;
use super::pages::{Pages, Spot};
use super::score::Score;
use super::tree::{Order, Single, Tree};
use super::{Collection, CollectionRef, Kind, digest};

impl Collection {
    /// A sorted set of these members, which all differ.
    pub fn of_scores(mut members: Vec<(Score, &[u8])>) -> Collection {
        let mut set = Collection::new(Kind::SortedSet);
        if members.len() <= SMALL_COUNT_MAX {
            members.iter().for_each(|(score, member)| _ = set.set_score(member, *score));
            return set;
        }
        members.sort_unstable_by_key(|(score, member)| (score.mark(), *member));
        let scores: Vec<_> = members.iter().map(|(score, _)| score.pack()).collect();
        let entries = members.iter().zip(&scores);
        let entries = entries.map(|((_, member), score)| Entry::two(member, score));
        let mut entries = entries.inspect(|entry| {
            set.digest = set.digest.wrapping_add(digest(*entry));
            set.len += entry.packed_len(Kind::SortedSet.width());
        });
        let tree = Tree::build(&mut entries, Kind::SortedSet.width(), Order::Score);
        set.entries = tree;
        set.index();
        set
    }

    /// Gives a member this score; returns the one that it had.
    pub fn set_score(&mut self, member: &[u8], score: Score) -> Option<Score> {
        let old = self.as_ref().score(member);
        self.change_score(member, old, score);
        old
    }

    /// Gives a member this score in the place of the `old` one that it has.
    pub fn change_score(&mut self, member: &[u8], old: Option<Score>, score: Score) {
        if old == Some(score) {
            return;
        }
        if let Some(old) = old {
            self.take_out(member, old);
        }
        let packed = score.pack();
        let entry = Entry::two(member, &packed);
        self.digest = self.digest.wrapping_add(digest(entry));
        self.len += entry.packed_len(self.kind.width());
        let single = Single::of_member(entry);
        self.entries.insert_in_order(entry, single.as_ref());
        if let Some(members) = &mut self.members {
            // Most members of a large one are new, and a search waits for memory.
            match old.and_then(|_| Pages::Tree(members).find(member)) {
                Some(Spot { path, place, .. }) if single.is_some() => {
                    members.splice(&path, place, 1, None);
                    members.insert_in_order(entry, single.as_ref());
                }
                Some(Spot { path, place, .. }) => members.splice(&path, place, 1, Some(entry)),
                None => members.insert_in_order(entry, single.as_ref()),
            }
            for tree in [members, &mut self.entries] {
                tree.spread_if_long();
            }
        } else if self.entries.count() > SMALL_COUNT_MAX || member.len() > SMALL_LEN_MAX {
            self.index();
        }
    }

    /// Removes a member; returns its score.
    pub fn remove_member(&mut self, member: &[u8]) -> Option<Score> {
        let score = self.as_ref().score(member)?;
        self.take_out(member, score);
        if let Some(members) = &mut self.members
            && let Some(Spot { path, place, .. }) = Pages::Tree(members).find(member)
        {
            members.splice(&path, place, 1, None);
        }
        Some(score)
    }

    /// Removes members by their numbers in the order of scores, and shows them.
    pub fn remove_ranks(&mut self, range: Range<usize>, see: &mut dyn FnMut(Entry<'_>)) {
        let Collection { kind, digest: sum, len, entries, members, .. } = self;
        entries.remove(range.start, range.len(), &mut |entry| {
            *sum = sum.wrapping_sub(digest(entry));
            *len -= entry.packed_len(kind.width());
            if let Some(members) = members.as_mut()
                && let Some(Spot { path, place, .. }) = Pages::Tree(members).find(entry.first)
            {
                members.splice(&path, place, 1, None);
            }
            see(entry);
        });
    }

    /// Removes an entry from the order of scores.
    fn take_out(&mut self, member: &[u8], score: Score) {
        let (page, path) = self.entries.page_around(score.mark(), member);
        let (place, entry) = page
            .find_named(self.kind.width(), member)
            .expect("a member with a score is in the order of scores");
        self.digest = self.digest.wrapping_sub(digest(entry));
        self.len -= place.len();
        self.entries.splice(&path, place, 1, None);
    }

    /// Makes a small sorted set a large one.
    pub(super) fn index(&mut self) {
        self.entries.spread();
        self.index_members();
    }

    /// Builds the tree of members anew, so that both trees share each long member.
    pub(super) fn index_members(&mut self) {
        // Without a discount the weight covers a second copy.
        if self.kind.member_discount(self.len, self.entries.count()) > 0 {
            self.entries.separate_long_entries();
        }
        self.members = Some(self.entries.by_hash());
    }
}

impl<'a> CollectionRef<'a> {
    /// The score of a member.
    pub fn score(self, member: &[u8]) -> Option<Score> {
        let names = self.members.map_or(self.entries, Pages::Tree);
        names.find(member).map(|spot| Score::unpack(spot.entry.second))
    }

    /// The number of a member in the order of scores, and its score.
    pub fn rank(self, member: &[u8]) -> Option<(usize, Score)> {
        let score = self.score(member)?;
        Some((self.entries.rank(score.mark(), member), score))
    }

    /// The number of members with a lower score, or with this one too.
    pub fn below(self, score: Score, or_equal: bool) -> usize {
        match (score, or_equal) {
            (Score::MIN, false) => 0,
            (Score::MAX, true) => self.count(),
            // No score has the highest mark.
            _ => self.entries.rank(score.mark() + u64::from(or_equal), &[]),
        }
    }

    /// The number of members before this one, or also it, in a sorted set whose names ascend with
    /// their scores. All scores are equal where this is in use, as Redis's manual demands.
    pub fn before(self, member: &[u8], or_equal: bool) -> usize {
        let count = self.count();
        let (Some(first), Some(last)) = (self.get(0), self.get(count.saturating_sub(1))) else {
            return 0;
        };
        if first.second == last.second {
            let number = self.entries.rank(Score::unpack(first.second).mark(), member);
            let is_there = || self.get(number).is_some_and(|entry| entry.first == member);
            return number + usize::from(or_equal && is_there());
        }
        let (mut start, mut end) = (0, count);
        while start < end {
            let middle = start.midpoint(end);
            match self.get(middle).map(|entry| entry.first.cmp(member)) {
                Some(Ordering::Less) => start = middle + 1,
                Some(Ordering::Equal) if or_equal => start = middle + 1,
                _ => end = middle,
            }
        }
        start
    }
}
