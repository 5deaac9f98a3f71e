//! The pages that an edit needs of a partly cold collection.
//!
//! Any edit can be *rehearsed* on a clone. That loads exactly its pages, but copies the branches
//! above them. So the frequent edits of queues and of single fields name their pages instead, and
//! only those are made in place.

use std::ops::Range;

use nodesync_base::types::WorkingMemory;
use nodesync_base::values::{QueueBurst, ReadAhead, cold};

use super::edit::{EditContext, Removal};
use super::elements::{End, count_to_pop};
use crate::prelude::*;

/// An estimate of fewer bytes is not worth a search that would make it exact.
const ROUGH_BYTES_MAX: usize = 1 << 20;

/// The numbers of this many elements at an end.
fn at_end(held: CollectionRef<'_>, end: End, count: usize) -> Range<usize> {
    if end == End::Left { 0..count } else { held.count() - count..held.count() }
}

impl Edit<'_> {
    /// True if it is known to read no disk, so that it may run under the lock of a slot.
    pub fn stays_in_memory(&self, held: CollectionRef<'_>, now: UnixTime) -> bool {
        cold::without_reads(|| self.load_named_pages(held, now)) == Some(true)
    }

    /// True for a push or a single pop whose page is not cold. It is cheaper than the check above.
    pub fn is_at_resident_end(&self, held: CollectionRef<'_>) -> bool {
        let end = match self {
            Edit::Pop(pop) if pop.count.is_none() => Some(pop.end),
            _ => self.growing_end().map(|(_, end)| end),
        };
        end.is_some_and(|end| held.has_resident_end(end == End::Right))
    }

    /// True if [`Edit::load`] has nothing to do. It reads no disk, and does no long work.
    pub fn is_loaded(
        &self,
        held: CollectionRef<'_>,
        now: UnixTime,
        memory: &WorkingMemory,
    ) -> bool {
        match cold::without_reads(|| self.load_named_pages(held, now)) {
            Some(false) if !self.properties().is_bulk => {
                cold::without_reads(|| self.rehearse(held, now, memory)).is_some()
            }
            are_loaded => are_loaded == Some(true),
        }
    }

    /// Loads the pages that it needs at this time. They stay in all versions of the collection.
    pub fn load(&self, held: CollectionRef<'_>, now: UnixTime, memory: &WorkingMemory) {
        if !self.load_named_pages(held, now) {
            self.rehearse(held, now, memory);
        }
    }

    /// The type and the end of a queue, if it only adds elements there. All such edits need the
    /// same page.
    pub fn growing_end(&self) -> Option<(Kind, End)> {
        match self {
            Edit::Push(push) => Some((Kind::List, push.end)),
            Edit::StreamEdit(edit) if edit.only_appends() => Some((Kind::Stream, End::Right)),
            _ => None,
        }
    }

    /// True for an XACK, which needs no page.
    pub fn only_acknowledges(&self) -> bool {
        matches!(self, Edit::StreamEdit(edit) if edit.only_acknowledges())
    }

    /// The first row that it keeps, if it is an XTRIM. It may read a page to tell.
    pub fn first_kept(&self, held: CollectionRef<'_>) -> Option<usize> {
        if let Edit::StreamEdit(edit) = self { edit.first_kept(held.stream()?) } else { None }
    }

    /// The most elements that it takes, if it consumes a queue.
    pub fn burst_count(&self) -> Option<u64> {
        match self {
            Edit::Pop(pop) => Some(pop.count.unwrap_or(1)),
            Edit::StreamEdit(edit) => edit.burst_count(),
            _ => None,
        }
    }

    /// True for an exact XTRIM by MINID. Earlier edits do not change the pages that it needs.
    pub fn trims_to_id(&self) -> bool {
        matches!(self, Edit::StreamEdit(edit) if edit.trims_to_id())
    }

    /// The pages that further edits like this one will need, if it consumes a queue.
    pub fn read_ahead(&self, held: CollectionRef<'_>, burst: QueueBurst) -> Option<ReadAhead> {
        match self {
            Edit::Pop(pop) => {
                held.read_ahead(at_end(held, pop.end, 0).start, pop.end == End::Right, burst)
            }
            Edit::StreamEdit(edit) => {
                held.read_ahead(edit.next_delivery(held.stream()?)?, false, burst)
            }
            _ => None,
        }
    }

    /// True if other writes in flight cannot lead it to distant pages.
    pub fn has_predictable_pages(&self, held: CollectionRef<'_>, now: UnixTime) -> bool {
        match self {
            Edit::Push(_) | Edit::SAdd(_) | Edit::Remove(_) => true,
            Edit::StreamEdit(edit) if edit.only_appends() || edit.only_acknowledges() => true,
            Edit::SeriesEdit(_) => self.load_named_pages(held, now),
            _ => held.kind() == Kind::Hash || self.next_consumed(held, 1).is_some(),
        }
    }

    /// The numbers of the next `count` elements that edits like this one consume, if it is a pop or
    /// a delivery.
    pub fn next_consumed(&self, held: CollectionRef<'_>, count: usize) -> Option<Range<usize>> {
        match self {
            Edit::Pop(pop) => Some(at_end(held, pop.end, count.min(held.count()))),
            Edit::StreamEdit(edit) => {
                let next = edit.next_delivery(held.stream()?)?;
                Some(next..held.count().min(next + count))
            }
            _ => None,
        }
    }

    /// About the bytes that it brings into memory if all pages are cold. It may read pages to tell.
    /// The log refuses writes by this figure, so a change needs a new feature level.
    ///
    /// Edits at an end of a queue share their page, so they count only with their elements.
    pub fn loaded_bytes_max(&self, held: CollectionRef<'_>) -> u64 {
        let of_pages =
            |count: usize| count.saturating_mul(held.bytes_per_load()).min(held.weight());
        let scattered = || of_pages(self.scattered_elements(held).unwrap_or(usize::MAX));
        let bytes = match self {
            _ if self.properties().kind != held.kind() => 0,
            Edit::Push(_) | Edit::LTrim(_) => 0,
            Edit::Pop(pop) => count_to_pop(pop.count, held.count()) * held.mean_len(),
            Edit::StreamEdit(edit) => edit.loaded_bytes_max(held),
            Edit::SeriesEdit(edit) => edit.loaded_bytes_max(held).min(held.weight()),
            Edit::LRem(_) if scattered() > ROUGH_BYTES_MAX => of_pages(self.removal(held).count),
            // The set is dropped unread.
            Edit::ZRemRange(_) if self.scattered_elements(held) == Some(held.count()) => 0,
            Edit::ZRemRange(_) | Edit::ZPop(_) if scattered() > ROUGH_BYTES_MAX => {
                // The members are neighbours by score, and scattered only in the tree of names.
                let Removal { count, len } = self.removal(held);
                let of_names = (of_pages(count) / 2).max(len);
                (len + held.bytes_per_load() + of_names).min(held.weight())
            }
            _ => scattered(),
        };
        bytes as u64
    }

    /// Loads all pages that it reads, if it can name them. False otherwise.
    fn load_named_pages(&self, held: CollectionRef<'_>, now: UnixTime) -> bool {
        match self {
            Edit::Push(push) => held.load(at_end(held, push.end, 1)),
            Edit::Pop(pop) => {
                held.load(at_end(held, pop.end, count_to_pop(pop.count, held.count())))
            }
            Edit::LTrim(trim) => {
                let Range { start, end } = held.range(trim.start, trim.end);
                held.load(start.saturating_sub(1)..start) && held.load(end..end + 1)
            }
            Edit::StreamEdit(edit) => edit.load_named_pages(held),
            Edit::SeriesEdit(edit) => {
                edit.appends(held, now, Default::default()).is_some_and(|it| it.load_pages(held))
            }
            // After the change of one name, the search for another may end in a neighbouring page.
            Edit::HSet(_) | Edit::HIncrBy(_) | Edit::SAdd(_) | Edit::Remove(_)
                if held.kind() != Kind::SortedSet && self.named_elements() == 1 =>
            {
                let PrefetchHint::Name(name) = self.prefetch_hint() else { return false };
                held.has(name);
                true
            }
            _ => false,
        }
    }

    fn rehearse(&self, held: CollectionRef<'_>, now: UnixTime, memory: &WorkingMemory) {
        let context = EditContext {
            key: &[],
            now,
            time_of_fields: now,
            // The level changes only the work that an edit counts.
            level: Level::NEWEST,
            wants_outcome: false,
            memory,
            moved: None,
            propagated: None,
        };
        // A failure is an outcome, which the real edit reports.
        _ = self.apply(&mut held.to_owned(), context);
    }
}
