//! The calls by which a node's listeners hear the other groups, and their responses.

use nodesync_base::codec::byte_form;
use nodesync_base::types::{Index, Publication, Value};
use nodesync_protocol::{Position, Reply};
use nodesync_service::{ChangesQuery, SubscribersQuery};
use nodesync_store::Handover;

/// A call for a listener.
#[expect(missing_docs, reason = "the fields are what their names say")]
#[derive(Clone, Debug)]
pub enum ListenCall {
    /// → `Page`, `Compacted` or `NoFeed`, after a ReadIndex. Without `since`, the present position
    Changes { since: Option<Position>, query: ChangesQuery },
    /// → `Done`, once the feed has a change after this index, or after this time
    AwaitChange { since: Index, millis: u64 },
    /// → `Events`, once there are notifications of these classes, or after this time
    Events { since: Option<Index>, classes: u16, millis: u64 },
    /// → `Events`, for classes with the channels of subkeys, which need more bits
    SubkeyEvents { since: Option<Index>, classes: u32, millis: u64 },
    /// → `Done`. This very member keeps its latest events, so that it can take over from another
    KeepEvents,
    /// → `Subscribers` of this very member
    Subscribers(SubscribersQuery),
}

impl ListenCall {
    /// The time for which the called member may hold it back, in milliseconds.
    pub(crate) fn wait_ms(&self) -> u64 {
        match *self {
            ListenCall::AwaitChange { millis, .. }
            | ListenCall::Events { millis, .. }
            | ListenCall::SubkeyEvents { millis, .. } => millis,
            _ => 0,
        }
    }
}

/// The response to a [`ListenCall`].
#[expect(missing_docs, reason = "the calls describe them")]
#[derive(Clone, Debug)]
pub enum ListenReply {
    Page(GroupPage),
    /// The changes up to this index are gone.
    Compacted(Index),
    /// The member runs without `--feed-memory`.
    NoFeed,
    Events {
        next: Index,
        publications: Vec<Publication>,
        /// True if the member has not kept all events since the wanted index.
        has_gap: bool,
    },
    Subscribers(Vec<(Value, u64)>),
}

/// One group's share of a reply to `CHANGES … CLUSTER`.
#[derive(Clone, Debug)]
pub struct GroupPage {
    /// The position to continue from.
    pub next: Position,
    /// The entry of the first change, wanted or not. `None` if there is no change.
    pub first: Option<Index>,
    /// The wanted changes, as the client gets them.
    pub changes: Vec<Reply>,
    /// The slots that the first entry brings. No later entry of a page brings any.
    pub arrivals: Vec<Handover>,
    /// The slots that have left since the wanted position, also after this page.
    pub departures: Vec<Handover>,
}

byte_form!(enum ListenCall {
    0 Changes { since, query },
    1 AwaitChange { since, millis },
    2 Events { since, classes, millis },
    3 KeepEvents,
    4 Subscribers(query),
    5 SubkeyEvents { since, classes, millis },
});
byte_form!(enum ListenReply {
    0 Page(page),
    1 Compacted(oldest),
    2 NoFeed,
    3 Events { next, publications, has_gap },
    4 Subscribers(counts),
});
byte_form!(struct GroupPage { next, first, changes, arrivals, departures });
