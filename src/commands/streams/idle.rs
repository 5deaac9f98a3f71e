//! The option CLAIM of XREADGROUP: a consumer takes idle pending entries before new ones.
//!
//! The search skips the entries that are not idle (`values/tree/minima.rs`). It must look at each
//! idle one that has been deleted from the stream, as in Redis.

use nodesync_base::values::{Pending, PendingOrder, StreamId, StreamRef};

use super::edit::*;
use super::groups::*;
use super::outcomes::{Answer, number, saturated};
use super::xreadgroup::IN_XREADGROUP;
use crate::collections::EditProperties;
use crate::prelude::*;

/// The most entries that one call claims from a stream. Each may lie in a cold page of its own.
const CLAIMED_MAX: usize = 4096;

/// Below level 11 a claim counts a scan of its group: this many entries as the change of one.
const SCANS_PER_VISIT: usize = (ELEMENT_WORK / (4 * SCAN_WORK)) as usize;

/// Delivers idle entries, then new ones → `All` entries, each with its idle time and its number of
/// earlier deliveries. `Nil` if there is none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XReadIdle<'a> {
    pub to: GroupConsumer<'a>,
    pub idle_min: u64,
    pub count: u64,
    /// False with NOACK, which concerns only the new entries.
    pub needs_ack: bool,
}

encoding!(XReadIdle<'a> = 17 { to, idle_min, count, needs_ack });
bindings!(XReadIdle<'_> {});

impl<'a> ChangesStream<'a> for XReadIdle<'a> {
    fn properties(&self) -> EditProperties {
        EditProperties { level: Level::IDLE_CLAIMS, ..bulk(AMPLIFIES | LONG) }
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        scan_cost(key, estimate) + self.to.delivery_cost(key, self.count, estimate)
    }

    fn apply(&self, editor: &mut Editor<'_>) -> Answer {
        let XReadIdle { to, idle_min, count, needs_ack } = *self;
        let group = editor.group(to.group, IN_XREADGROUP)?;
        let (now, count) = (editor.now, saturated(count.min(DELIVERED_MAX)));
        let (held, mut deleted) = (editor.held(), 0);
        let idle = longest_idle(held, to.group, now, idle_min).filter(|(_, id)| {
            let exists = held.has(*id);
            deleted += usize::from(!exists);
            exists
        });
        let idle: Vec<_> = idle.take(count.min(CLAIMED_MAX)).collect();
        editor.visited += if editor.context.level.rules().counts_met_pending {
            deleted
        } else {
            held.pending_count(to.group, None) / SCANS_PER_VISIT
        };
        let mut entries = Vec::new();
        for (time, id) in idle {
            let deliveries = editor.held().pending(to.group, id).map_or(0, |it| it.count);
            entries.push(with_history(editor.entry(id), now.saturating_sub(time), deliveries));
            let count = deliveries.saturating_add(1).min(DELIVERY_COUNT_MAX);
            editor.set_pending(
                to.group,
                id,
                Pending { owner: Some(to.consumer), time: now, count },
            );
            if editor.budget == 0 {
                break;
            }
        }
        let claimed = entries.len();
        // New entries must not overtake the idle ones that a limit has left for the next call.
        if editor.budget > 0 && claimed < count.min(CLAIMED_MAX) {
            let new = editor.deliver_new(to, group, count - claimed, needs_ack);
            entries.extend(new.into_iter().map(|entry| with_history(entry, 0, 0)));
        }
        editor.visited += entries.len().saturating_sub(1);
        editor.touch_consumer(to, claimed > 0 || needs_ack && !entries.is_empty(), "(xreadgroup)");
        Ok(if entries.is_empty() { Outcome::Nil } else { Outcome::All(entries) })
    }
}

/// The cost of the search for idle entries, if all of them have been deleted.
pub(super) fn scan_cost(key: &[u8], estimate: &Estimate<'_, impl Sizes>) -> Cost {
    Cost::of_work(if_repeated(key, estimate.work_to_scan(key, u64::MAX), estimate))
}

fn with_history(mut entry: Outcome, idle_ms: u64, deliveries: u64) -> Outcome {
    if let Outcome::All(parts) = &mut entry {
        parts.extend([number(idle_ms), number(deliveries)]);
    }
    entry
}

/// The pending entries that have been idle for `idle_min`, with the times of their deliveries, the
/// oldest first. A claim must leave out the deleted ones among them, which stay pending.
pub(super) fn longest_idle<'a>(
    stream: StreamRef<'a>,
    group: &[u8],
    now: u64,
    idle_min: u64,
) -> impl Iterator<Item = (u64, StreamId)> + use<'a> {
    // The pending entries before the first entry were trimmed.
    let ids = stream.ids(stream.entries()).next().map(|first| first..=StreamId::MAX);
    let idle = ids.map(|ids| stream.idle_pending(group, ids, now, idle_min, PendingOrder::Time));
    idle.into_iter().flatten().map(|(id, pending)| (pending.time, id))
}
