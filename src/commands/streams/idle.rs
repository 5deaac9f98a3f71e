//! The option CLAIM of XREADGROUP: a consumer takes idle pending entries before new ones.
//!
//! Pending entries are ordered by id, so each call scans those of its group. An index by time would
//! cost every delivery and every XACK a further row, also in groups that never claim.

use std::collections::BinaryHeap;

use nodesync_base::values::{Pending, StreamId, StreamRef};

use super::edit::*;
use super::groups::*;
use super::outcomes::{Answer, number, saturated};
use super::xreadgroup::IN_XREADGROUP;
use crate::collections::EditProperties;
use crate::prelude::*;

/// The most entries that one call claims from a stream. Each may lie in a cold page of its own.
const CLAIMED_MAX: usize = 4096;

/// The scan of this many pending entries is as much work as the change of one.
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
        editor.visited += editor.held().pending_count(to.group, None) / SCANS_PER_VISIT;
        let is_idle = |time: u64| now.saturating_sub(time) >= idle_min;
        let mut entries = Vec::new();
        for (time, id) in longest_idle(editor.held(), to.group, &is_idle, count.min(CLAIMED_MAX)) {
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

/// The cost of the search for idle entries.
pub(super) fn scan_cost(key: &[u8], estimate: &Estimate<'_, impl Sizes>) -> Cost {
    Cost::of_work(if_repeated(key, estimate.work_to_scan(key, u64::MAX), estimate))
}

fn with_history(mut entry: Outcome, idle_ms: u64, deliveries: u64) -> Outcome {
    if let Outcome::All(parts) = &mut entry {
        parts.extend([number(idle_ms), number(deliveries)]);
    }
    entry
}

/// The first `count` pending entries by the time of their delivery, among those whose time
/// `is_wanted`. As in Redis, a deleted entry is left out, and stays pending.
pub(super) fn longest_idle(
    stream: StreamRef<'_>,
    group: &[u8],
    is_wanted: &dyn Fn(u64) -> bool,
    count: usize,
) -> Vec<(u64, StreamId)> {
    // The pending entries before the first entry were trimmed.
    let Some(first) = stream.ids(stream.entries()).next() else { return Vec::new() };
    let select = |exists: &dyn Fn(StreamId) -> bool| {
        let mut best = BinaryHeap::new();
        for (id, Pending { time, .. }) in stream.pending_within(group, None, first..=StreamId::MAX)
        {
            let is_better = best.len() < count || best.peek() > Some(&(time, id));
            if is_better && is_wanted(time) && exists(id) {
                best.push((time, id));
            }
            if best.len() > count {
                best.pop();
            }
        }
        best.into_sorted_vec()
    };
    // A look-up may read the disk, so first try whether those of the result are enough.
    let found = select(&|_| true);
    if found.iter().all(|(_, id)| stream.has(*id)) { found } else { select(&|id| stream.has(id)) }
}
