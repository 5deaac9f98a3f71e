//! Changes of a stream's entries and of its head.

use std::ops::Range;

use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use super::{Answer, Editor, error, id_text};
use crate::types::{Failure, Kept, NewId, Once, Outcome, References, Trim};
use crate::values::{Head, Step, StreamId};

/// The most pending entries that one trim looks up in the groups: about half a second.
pub const TRIM_LOOKUPS_MAX: usize = 1_000_000;

impl Editor<'_> {
    pub(super) fn add(
        &mut self,
        id: NewId,
        words: &[&[u8]],
        trim: Option<Trim>,
        once: Option<Once<'_>>,
    ) -> Answer {
        let mut head = self.held().head();
        let digest = once.filter(|once| once.message.is_none()).map(|_| digest_of(words));
        let digest = digest.as_ref().map_or(&[][..], |digest| digest);
        let name = once.map(|once| (once.producer, once.message.unwrap_or(digest)));
        if let Some((producer, message)) = name
            && let Some(known) = self.held().known(producer, message, self.now)
        {
            head.duplicates = head.duplicates.saturating_add(1);
            self.stream.set_head(head);
            self.event = Some("xadd-duplicate");
            return Ok(id_text(known));
        }
        let id = new_id(id, head.last, self.now)?;
        (head.last, head.added) = (id, head.added.saturating_add(1));
        head.once_added = head.once_added.saturating_add(name.is_some().into());
        self.stream.set_head(head);
        self.stream.add(id, words);
        if head.once_added > 0 {
            self.stream.forget_old(&head, self.now);
        }
        name.into_iter().for_each(|name| self.stream.remember(&head, name, id));
        self.event = Some("xadd");
        self.tell(|| Step::Add { id, words: words.to_vec() });
        trim.into_iter().for_each(|trim| _ = self.trim(trim, "xadd-xtrim"));
        Ok(id_text(id))
    }

    /// Removes the oldest entries; returns their number.
    pub(super) fn trim(&mut self, trim: Trim, event: &'static str) -> usize {
        let size = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let all = self.held().entries();
        let (excess, end) = match trim.kept {
            Kept::Newest(count) => (all.len().saturating_sub(size(count)), all.end),
            Kept::From(id) => {
                let end = self.held().entries_between(id, StreamId::MAX).start.max(all.start);
                (end - all.start, end)
            }
        };
        let mut count = excess.min(size(trim.count_max()));
        // The last step may be a short one.
        if count < all.len() {
            count -= count % size(trim.step.unwrap_or(1).max(1));
        }
        let groups =
            if trim.references == References::Keep { 0 } else { self.held().group_count() };
        if count == 0 {
            return 0;
        }
        if groups > 0 && trim.references == References::Acknowledged {
            return self.trim_acknowledged(all.start..end, count, event);
        }
        if groups > 0 {
            self.acknowledge_through(all.start + count - 1);
        }
        self.take(event, Step::Keep { count: (all.len() - count) as u64 });
        count
    }

    /// Removes up to `count` entries of these rows that no group needs; returns their number.
    fn trim_acknowledged(
        &mut self,
        rows: Range<usize>,
        count: usize,
        event: &'static str,
    ) -> usize {
        let held = self.held();
        let delivered = held.groups().map(|(_, group)| group.last).min().unwrap_or_default();
        let (mut ids, mut looks) = (Vec::new(), 0);
        for id in held.ids(rows.clone()).take_while(|id| *id <= delivered) {
            let waiting = held.groups().position(|(name, _)| held.pending(name, id).is_some());
            looks += waiting.map_or(held.group_count(), |place| place + 1);
            ids.extend(waiting.is_none().then_some(id));
            if ids.len() == count || looks >= TRIM_LOOKUPS_MAX {
                break;
            }
        }
        // Usually these are the oldest ones, which go in one step.
        let oldest = held.ids(rows).zip(&ids).take_while(|(held, id)| held == *id).count();
        let (head, kept) = (held.head(), held.entries().len() - oldest);
        self.visited += looks + held.group_count();
        if oldest > 0 {
            self.take(event, Step::Keep { count: kept as u64 });
        }
        ids[oldest..].iter().for_each(|id| self.take(event, Step::Delete { id: *id }));
        if oldest < ids.len() {
            // A trim leaves the highest deleted id alone.
            self.take(event, Step::of_head(&head));
        }
        ids.len()
    }

    /// Acknowledges, for all groups, the entries up to the one in this row.
    fn acknowledge_through(&mut self, row: usize) {
        let held = self.held();
        let (Some((first, _)), Some(last)) = (held.ends(), held.ids(row..row + 1).next()) else {
            return;
        };
        for group in self.group_names() {
            self.visited += 1;
            let pending = self.held().pending_within(&group, None, first..=last);
            let ids: Vec<_> = pending.map(|(id, _)| id).collect();
            ids.into_iter().for_each(|id| _ = self.acknowledge(&group, id));
        }
    }

    fn group_names(&self) -> Vec<Vec<u8>> {
        self.held().groups().map(|(name, _)| name.to_vec()).collect()
    }

    /// True if a group has not delivered the entry yet, or waits for its acknowledgement.
    fn is_needed(&self, id: StreamId) -> bool {
        let held = self.held();
        held.groups().any(|(name, group)| group.last < id || held.pending(name, id).is_some())
    }

    /// XDEL of one entry; true if there was one.
    pub(super) fn delete(&mut self, id: StreamId) -> bool {
        let exists = self.held().has(id);
        if exists {
            self.take("xdel", Step::Delete { id });
        }
        exists
    }

    /// XDELEX of one entry, or with a group XACKDEL; returns Redis's code.
    pub(super) fn delete_with(
        &mut self,
        id: StreamId,
        references: References,
        group: Option<&[u8]>,
    ) -> i64 {
        if group.is_some_and(|group| !self.acknowledge(group, id)) {
            return -1;
        }
        if references != References::Keep {
            self.visited += self.held().group_count();
        }
        match references {
            References::Acknowledged if self.is_needed(id) => return 2,
            References::Delete => {
                let held = self.held();
                let waiting = held.groups().filter(|(name, _)| held.pending(name, id).is_some());
                let waiting: Vec<_> = waiting.map(|(name, _)| name.to_vec()).collect();
                waiting.iter().for_each(|group| _ = self.acknowledge(group, id));
            }
            References::Acknowledged | References::Keep => {}
        }
        if self.delete(id) || group.is_some() { 1 } else { -1 }
    }

    pub(super) fn set_head(
        &mut self,
        last: StreamId,
        added: Option<u64>,
        deleted: StreamId,
    ) -> Answer {
        let (held, head) = (self.held(), self.existing_head()?);
        let wrong =
            |what, than| Err(error(&format!("ERR The {what} in XSETID is smaller than {than}")));
        if last < head.deleted {
            return wrong("ID specified", "current max_deleted_entry_id");
        }
        if held.ends().is_some_and(|(_, top)| last < top) {
            return wrong("ID specified", "the target stream top item");
        }
        if added.is_some_and(|added| added < held.entries().len() as u64) {
            return wrong("entries_added specified", "the target stream length");
        }
        let deleted = if deleted == StreamId::MIN { head.deleted } else { deleted };
        self.take("xsetid", Step::SetHead { last, added: added.unwrap_or(head.added), deleted });
        Ok(Outcome::Done)
    }

    pub(super) fn configure(&mut self, seconds: Option<u64>, count: Option<u64>) -> Answer {
        let head = self.existing_head()?;
        let seconds = seconds.unwrap_or(head.once_seconds);
        let count = count.unwrap_or(head.once_count);
        if (seconds, count) != (head.once_seconds, head.once_count) {
            self.stream.forget_all();
            self.take("xcfgset", Step::Configure { seconds, count });
        }
        Ok(Outcome::Done)
    }

    fn existing_head(&self) -> Result<Head, Outcome> {
        let held = self.held();
        held.exists().then(|| held.head()).ok_or(Outcome::Failed(Failure::NoSuchKey))
    }
}

/// The id of a new entry behind `last`. It grows whatever the clock does.
fn new_id(wanted: NewId, last: StreamId, now: u64) -> Result<StreamId, Outcome> {
    const EXHAUSTED: &str =
        "ERR The stream has exhausted the last possible ID, unable to add more items";
    const TOO_LOW: &str =
        "ERR The ID specified in XADD is equal or smaller than the target stream top item";
    let next = last.next().ok_or_else(|| error(EXHAUSTED))?;
    let id = match wanted {
        NewId::Any => next.max(StreamId { ms: now, seq: 0 }),
        NewId::Within(ms) if ms == next.ms => next,
        NewId::Within(ms) => StreamId { ms, seq: 0 },
        NewId::Exact(id) => id,
    };
    if id > last { Ok(id) } else { Err(error(TOO_LOW)) }
}

/// The name of a message that IDMPAUTO adds: a digest of its fields in any order.
fn digest_of(words: &[&[u8]]) -> [u8; 16] {
    let pairs = words.chunks_exact(2).map(|pair| xxh3_128_with_seed(pair[1], xxh3_64(pair[0])));
    pairs.fold(0, u128::wrapping_add).to_le_bytes()
}
