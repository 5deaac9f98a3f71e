//! What XREADGROUP does to one stream. Its row and its parser are in `xread`.

use nodesync_base::values::{Group, Pending, Step, StreamId};

use super::edit::*;
use super::groups::*;
use super::outcomes::{Answer, saturated};
use crate::collections::{BULK_MIN, EditProperties};
use crate::prelude::*;

/// The end of XREADGROUP's error for a missing group.
pub const IN_XREADGROUP: &str = " in XREADGROUP with GROUP option";

/// Delivers entries to a consumer → `All` entries, or `Nil` if there is no new one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XReadGroup<'a> {
    pub to: GroupConsumer<'a>,
    /// With an id, the consumer's pending entries after it are delivered instead of new ones.
    pub after: Option<StreamId>,
    pub count: u64,
    /// False with NOACK.
    pub needs_ack: bool,
}

encoding!(XReadGroup<'a> = 11 { to, after, count, needs_ack });
bindings!(XReadGroup<'_> {});

impl<'a> ChangesStream<'a> for XReadGroup<'a> {
    fn properties(&self) -> EditProperties {
        bulk_if(self.count > BULK_MIN as u64, AMPLIFIES | LONG)
    }

    fn scattered_rows(&self) -> Option<usize> {
        // New deliveries go to the end of the pending entries.
        (self.after.is_none() || !self.properties().is_bulk).then_some(1)
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        self.to.delivery_cost(key, self.count, estimate)
    }

    fn apply(&self, editor: &mut Editor<'_>) -> Answer {
        let XReadGroup { to, after, count, needs_ack } = *self;
        let group = editor.group(to.group, IN_XREADGROUP)?;
        let count = saturated(count.min(DELIVERED_MAX));
        let entries = match after {
            Some(after) => editor.deliver_again(to, after, count),
            None => editor.deliver_new(to, group, count, needs_ack),
        };
        editor.visited += entries.len().saturating_sub(1);
        let has_got = needs_ack && after.is_none() && !entries.is_empty();
        editor.touch_consumer(to, has_got, "(xreadgroup)");
        Ok(if after.is_none() && entries.is_empty() { Outcome::Nil } else { Outcome::All(entries) })
    }
}

impl Editor<'_> {
    /// Returns the entries after the group's position, and moves the group on.
    pub(super) fn deliver_new(
        &mut self,
        to: GroupConsumer<'_>,
        mut place: Group,
        count: usize,
        needs_ack: bool,
    ) -> Vec<Outcome> {
        let (held, mut ids, mut entries) = (self.stream.as_ref(), Vec::new(), Vec::new());
        let (head, shapes) = (held.head(), held.shapes());
        let first = held.ids(held.entries()).next().unwrap_or_default();
        for row in held.rows(held.entries_behind(place.last)).take(count) {
            let (id, fields) = shapes.read(row);
            place.read = match place.read {
                // Otherwise a trim or XDEL may have taken entries that the group has not counted.
                Some(read) if place.last >= first && !has_gap_from(&head, place.last) => {
                    Some(read.saturating_add(1))
                }
                _ => read_through(held, id),
            };
            place.last = id;
            ids.push(id);
            entries.push(charged_entry(id, Some(fields), self.meter.as_mut(), &mut self.budget));
            if self.budget == 0 {
                break;
            }
        }
        if !ids.is_empty() {
            self.stream.set_group(to.group, place);
            self.propagate(|| Step::SetGroup { group: to.group, place, is_new: false });
        }
        let pending = Pending { owner: Some(to.consumer), time: self.now, count: 1 };
        ids.iter().filter(|_| needs_ack).for_each(|id| self.set_pending(to.group, *id, pending));
        entries
    }

    /// Returns a consumer's own pending entries.
    fn deliver_again(
        &mut self,
        to: GroupConsumer<'_>,
        after: StreamId,
        count: usize,
    ) -> Vec<Outcome> {
        let Some(start) = after.next() else { return Vec::new() };
        let owned = self.held().pending_within(to.group, Some(to.consumer), start..=StreamId::MAX);
        let owned: Vec<_> = owned.take(count).map(|(id, pending)| (id, pending.count)).collect();
        let mut entries = Vec::new();
        for (id, count) in owned {
            entries.push(self.entry(id));
            if self.held().has(id) {
                let count = count.saturating_add(1).min(DELIVERY_COUNT_MAX);
                let again = Pending { owner: Some(to.consumer), time: self.now, count };
                self.set_pending(to.group, id, again);
            }
            if self.budget == 0 {
                break;
            }
        }
        entries
    }
}
