//! In a cluster of several Raft groups, the keys of a write may belong to another group. This file
//! checks that before the write is proposed, and turns the write into a [`ForwardedRequest`]. The
//! check is only a shortcut: the log sends back the commands whose slots have moved, and those are
//! forwarded too.

use bytes::Bytes;
use nodesync_store::Store;

use crate::connection::Connection;
use crate::forwarding::forwarded::{ForwardedRequest, RoutedCommand};
use crate::shell::Request;

/// Returns the request itself, or its forwarded form. `commands_done` is set if the request's
/// outcomes become the replies of the oldest run: it is the number of the run's outcomes before
/// them.
pub(crate) fn route(
    conn: &mut Connection,
    store: &Store,
    request: Request,
    commands_done: Option<usize>,
) -> Request {
    let forwarded = match request {
        Request::Write(batch) => {
            let Some(mut commands) = unless_served(store, &batch) else {
                return Request::Write(batch);
            };
            if let Some(done) = commands_done {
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
    Request::Forwarded(forwarded)
}

/// Marks the *piggybacked* commands of a forwarded write: eventual commands that go through the log
/// only because they follow a logged write.
pub(crate) fn with_piggybacked(conn: &mut Connection, request: Request) -> Request {
    let Request::Forwarded(mut request) = request else { return request };
    let positions = conn.note_forwarded();
    if !positions.is_empty() {
        request = ForwardedRequest::Piggybacked(Box::new(request), positions);
    }
    Request::Forwarded(request)
}

/// Decodes a batch that must be forwarded. `None` if this group serves all of its commands.
pub(crate) fn unless_served(store: &Store, batch: &Bytes) -> Option<Vec<RoutedCommand>> {
    store.groups.hold_layout().and_then(|layout| RoutedCommand::unless_served(&layout, batch))
}
