//! The pages that a change needs of a partly cold stream. Only entries are ever cold.

use nodesync_base::values::{StreamId, StreamRef};

use super::outcomes::saturated;
use super::{DeleteStrategy, StreamChange, StreamEdit, StreamTrim, TrimStrategy};
use crate::prelude::*;

/// A delivery of new entries counts with at most this many bytes. Its reply has a bound of its own,
/// and a consumer that gives no COUNT must not be refused for the length of its backlog.
const DELIVERY_BYTES_MAX: usize = 1 << 20;

impl StreamEdit<'_> {
    /// True for an XADD without a trim.
    pub(crate) fn only_appends(&self) -> bool {
        matches!(&*self.change, StreamChange::XAdd(add) if add.trim.is_none())
    }

    /// True for an XACK.
    pub(crate) fn only_acknowledges(&self) -> bool {
        matches!(&*self.change, StreamChange::XAck(_))
    }

    /// The COUNT of an XREADGROUP.
    pub(crate) fn burst_count(&self) -> Option<u64> {
        if let StreamChange::XReadGroup(read) = &*self.change { Some(read.count) } else { None }
    }

    /// Its part of [`Edit::trims_to_id`].
    pub(crate) fn trims_to_id(&self) -> bool {
        let StreamChange::XTrim(it) = &*self.change else { return false };
        matches!(it.trim, StreamTrim { kept: TrimStrategy::MinId(_), step: None, limit: None, .. })
            && it.trim.references == DeleteStrategy::KeepRef
    }

    /// The number of the first row that it delivers, if it asks for new entries.
    pub(crate) fn next_delivery(&self, stream: StreamRef<'_>) -> Option<usize> {
        let StreamChange::XReadGroup(read) = &*self.change else { return None };
        let group = stream.group(read.to.group).filter(|_| read.after.is_none())?;
        Some(stream.entries_behind(group.last).start)
    }

    /// Its part of [`Edit::first_kept`].
    pub(crate) fn first_kept(&self, stream: StreamRef<'_>) -> Option<usize> {
        let StreamChange::XTrim(it) = &*self.change else { return None };
        let all = stream.entries();
        let (count, _) = it.trim.extent(stream, &all);
        Some(all.start + count)
    }

    /// Loads all pages that it reads, if it can name them. False otherwise.
    pub(crate) fn load_named_pages(&self, held: CollectionRef<'_>) -> bool {
        let Some(stream) = held.stream() else { return false };
        let load = |start: usize, count: usize| {
            held.load(start..start.saturating_add(count).min(held.count()))
        };
        // The removed entries, for an XADD that brings one more.
        let load_trimmed = |trim: StreamTrim| match (trim.kept, trim.references) {
            (TrimStrategy::MaxLen(kept), DeleteStrategy::KeepRef) => {
                let all = stream.entries();
                load(all.start, (all.len() + 1).saturating_sub(saturated(kept)))
            }
            _ => false,
        };
        match &*self.change {
            StreamChange::XAck(_) | StreamChange::TouchConsumers(_) => true,
            // Whole pages go by their summaries, so only that of the first kept entry is cut.
            StreamChange::XTrim(it) if it.trim.references == DeleteStrategy::KeepRef => {
                let all = stream.entries();
                let (count, _) = it.trim.extent(stream, &all);
                count == 0 || load(all.start + count, 1)
            }
            StreamChange::XAdd(add) => {
                load(held.count() - 1, 1) && add.trim.is_none_or(load_trimmed)
            }
            // The group counts its entries by the ids at both ends.
            StreamChange::XReadGroup(read) => self.next_delivery(stream).is_some_and(|next| {
                load(next, saturated(read.count))
                    && load(stream.entries().start, 1)
                    && load(held.count() - 1, 1)
            }),
            _ => false,
        }
    }

    /// Its part of [`Edit::loaded_bytes_max`].
    pub(crate) fn loaded_bytes_max(&self, held: CollectionRef<'_>) -> usize {
        let Some(stream) = held.stream() else { return 0 };
        let pending = |group: &[u8], owner: Option<&[u8]>, start: StreamId, count: u64| {
            let all = stream.pending_within(group, owner, start..=StreamId::MAX);
            bytes_of(held, &mut all.take(saturated(count)).map(|(id, _)| id))
        };
        let named = |ids: &[StreamId]| bytes_of(held, &mut ids.iter().copied());
        match &*self.change {
            StreamChange::XDel(it) => named(&it.ids),
            StreamChange::XDelEx(it) => named(&it.ids),
            StreamChange::XClaim(it) => named(&it.ids),
            StreamChange::XNack(it) if it.force => named(&it.ids),
            StreamChange::XAutoClaim(it) => {
                pending(it.claim.by.group, None, it.start, it.attempts())
            }
            StreamChange::XReadGroup(it) => match it.after {
                Some(after) => pending(it.to.group, Some(it.to.consumer), after, it.count),
                None => saturated(it.count).saturating_mul(held.mean_len()).min(DELIVERY_BYTES_MAX),
            },
            StreamChange::XReadIdle(it) => {
                saturated(it.count).saturating_mul(held.bytes_per_load()).min(DELIVERY_BYTES_MAX)
            }
            _ => 0,
        }
    }
}

/// The bytes of a page for each of these entries, or of all entries between them if that is less.
fn bytes_of(held: CollectionRef<'_>, ids: &mut dyn Iterator<Item = StreamId>) -> usize {
    let (mut count, mut lowest, mut highest) = (0, StreamId::MAX, StreamId::MIN);
    for id in ids {
        (count, lowest, highest) = (count + 1, lowest.min(id), highest.max(id));
    }
    let of_pages = count * held.bytes_per_load();
    let Some(stream) = held.stream().filter(|_| count > 1) else { return of_pages };
    let between = stream.entries_between(lowest, highest).len();
    of_pages.min(between * held.mean_len() + held.bytes_per_load())
}
