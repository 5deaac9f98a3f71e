//! The thread `pop`, which serves the clients that are blocked in BLPOP and similar commands.
//!
//! A pop is a write, so it must go through the log, but a blocked client has no thread that could
//! propose it. When a key gets elements, this thread proposes the pops for its waiting clients.
//! `clients/pops.rs` has the table of those clients, and takes the answers.

use std::sync::Arc;

use nodesync_base::clock::Now;
use nodesync_groups::GroupInput;
use nodesync_service::{Inbox, PopWork, ReplyTo};

use crate::state::shared::Shared;

/// Pops for waiting clients until the node ends.
pub fn run(shared: &Shared) {
    let pops = &shared.core.pops;
    while !shared.stop.is_set() {
        let now = shared.clock.now();
        // CLIENT PAUSE holds back the writes of blocked clients, too.
        if let Some(until) = shared.clients.pause.until(now) {
            pops.sleep(Some(until));
            continue;
        }
        let (work, next_at) = pops.next_work(now, &shared.store, shared.core.time());
        // `requests` are the pops to propose. `wants` tell other Raft groups which of their keys to
        // watch. `reads` load values from the disk.
        let PopWork { requests, wants, reads } = work;
        for (key, job) in reads {
            let pops = Arc::clone(pops);
            shared.readers.submit(job, Box::new(move || pops.loaded(key.as_ref())));
        }
        if !wants.is_empty() {
            shared.groups.give(GroupInput::Wants(wants));
        }
        if !requests.is_empty() {
            let addressed = |(ticket, request)| {
                let inbox = Arc::clone(pops) as Arc<dyn Inbox>;
                // The request waits for a new leader as long as its clients do.
                (request, ReplyTo { inbox, ticket, deadline: Now(u64::MAX) })
            };
            shared.core.ask(requests.into_iter().map(addressed).collect());
        }
        pops.sleep(next_at);
    }
}
