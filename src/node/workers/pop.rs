//! The pop thread: proposes pops for the clients that wait for elements (`clients/pops.rs`).

use std::sync::Arc;

use crate::clock::Now;
use crate::commands::Command;
use crate::node::state::shared::Shared;
use crate::service::{Inbox, ReplyTo, Request};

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
        let clock = shared.core.time();
        let read = |command: &Command<'_>| shared.store.applied_view(clock).read(command);
        let (request, next_at) = pops.next_request(now, read);
        if let Some(commands) = request {
            let inbox = Arc::clone(pops) as Arc<dyn Inbox>;
            // The request waits for a new leader as long as its clients do.
            let reply_to = ReplyTo { inbox, ticket: 0, deadline: Now(u64::MAX) };
            shared.core.ask(vec![(Request::Write(commands), reply_to)]);
        }
        pops.sleep(next_at);
    }
}
