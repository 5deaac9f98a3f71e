//! In a cluster of several Raft groups, the keys of a write may belong to another group. This file
//! checks that before the write is proposed, and turns the write into a [`ForwardedRequest`]. The
//! check is only a shortcut: the log sends back the commands whose slots have moved, and those are
//! forwarded too.

use bytes::Bytes;
use nodesync_store::Store;

use super::writing::WriteWait;
use crate::connection::Connection;
use crate::forwarding::forwarded::{ForwardedRequest, RoutedCommand};
use crate::shell::Request;

/// Returns the request itself, or its forwarded form.
pub(crate) fn route(conn: &mut Connection, store: &Store, request: Request) -> Request {
    let mut forwarded = match request {
        Request::Write(batch) => {
            let Some(mut commands) = unless_served(store, &batch) else {
                return Request::Write(batch);
            };
            // The outcomes of a first attempt become replies, which the other group may encode.
            if let Some(done) = conn.first_attempt().map(WriteWait::commands_done) {
                RoutedCommand::set_renderings(&mut commands, conn.renderings().skip(done));
            }
            ForwardedRequest::Write(commands)
        }
        Request::Stamp(writes) if !store.groups.serves_writes(&writes) => {
            ForwardedRequest::Stamp(writes)
        }
        Request::Forwarded(forwarded) => forwarded,
        request => return request,
    };
    // This node hears of no change in another group, so it could not invalidate the keys.
    conn.forbid_caching();
    // The run's later reads must be newer than its effects in another group.
    conn.has_read_index = false;
    // *Piggybacked* commands are eventual, and go through the log only because they follow a write.
    if matches!(conn.first_attempt(), Some(WriteWait::Whole(_))) {
        let positions = conn.note_forwarded();
        if !positions.is_empty() {
            forwarded = ForwardedRequest::Piggybacked(Box::new(forwarded), positions);
        }
    }
    Request::Forwarded(forwarded)
}

/// Decodes a batch that must be forwarded. `None` if this group serves all of its commands.
pub(crate) fn unless_served(store: &Store, batch: &Bytes) -> Option<Vec<RoutedCommand>> {
    store.groups.hold_layout().and_then(|layout| RoutedCommand::unless_served(&layout, batch))
}
