//! Finds out whether the node's own group serves a write. If not, it becomes a
//! [`ForwardedRequest`]. That is only a shortcut: the commands that the log finds to be elsewhere
//! are forwarded too.

use bytes::Bytes;
use nodesync_store::Store;

use crate::connection::Connection;
use crate::forwarding::forwarded::{ForwardedRequest, RoutedCommand};
use crate::shell::Request;

/// Returns the request itself, or its forwarded form. If its outcomes become the replies of the
/// run, `commands_done` is the number of outcomes before them.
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
    // This node hears of no change in another group.
    conn.forbid_caching();
    Request::Forwarded(forwarded)
}

/// Tells the fan-out of a forwarded write which of its commands are eventual.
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
