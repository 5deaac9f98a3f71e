//! Every node asks all groups how long their commits take. The timeouts of transactions, moves and
//! backups follow the slowest one, because each of their steps may wait for any group.

use std::time::Duration;

use nodesync_base::clock::Now;

use super::calls::{Context, Ended, Purpose};
use super::message::{Body, Call};

/// The time between two questions to a group, and for its answer.
const INTERVAL: Duration = Duration::from_secs(1);

/// This node's questions. Gossip's timer brings the node here often enough.
#[derive(Debug, Default)]
pub(super) struct LatencyPoll {
    ask_at: Now,
}

impl LatencyPoll {
    /// Asks each group, if that is due.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let now = cx.node.now();
        if now < self.ask_at {
            return;
        }
        let Some(layout) = cx.hints.layout().cloned() else { return };
        self.ask_at = now + INTERVAL;
        let logs = || layout.remaining().filter_map(|group| Some((group, layout.id_of(group)?)));
        for (group, log) in logs() {
            if cx.hints.rules(group).has_timings {
                cx.call(group, Call::CommitTime, Purpose::Latency(log, now), self.ask_at);
            }
        }
        cx.calls.latencies.retain(|known, _| logs().any(|(_, log)| log == *known));
    }
}

/// Takes the end of a call.
pub(super) fn ended(cx: &mut Context<'_>, log: u64, asked_at: Now, ended: Ended) {
    if let Ok(Body::CommitTime { micros }) = ended {
        let (now, latency) = (cx.node.now(), cx.calls.latencies.entry(log).or_default());
        latency.round_trip.note(now, now.since(asked_at));
        latency.commit = Duration::from_micros(micros.into());
    } else {
        // Waiting longer for a group that is down would only hold up the keys of the others.
        cx.calls.latencies.remove(&log);
    }
}
