//! A client that listens at one node (`CHANGES … CLUSTER`, keyspace notifications, PUBSUB) expects
//! to hear the whole cluster. Its node therefore asks the other Raft groups (shards). This file has
//! those requests (*calls*) and their responses. A group's *feed* is its list of recent changes,
//! kept in memory, which NodeSync's command CHANGES reads page by page.

use nodesync_base::codec::byte_form;
use nodesync_base::types::{Index, Publication, Value};
use nodesync_protocol::{FeedPosition, Reply};
use nodesync_service::{ChangesQuery, SubscribersQuery};
use nodesync_store::Handover;

/// A call that a node makes for its listening clients. The variant's response follows the arrow.
#[expect(missing_docs, reason = "the fields are what their names say")]
#[derive(Clone, Debug)]
pub enum ListenCall {
    /// Reads a page of the feed after a ReadIndex → `Page`, `Compacted` or `NoFeed`. Without
    /// `since`, it asks for the current position.
    Changes { since: Option<FeedPosition>, query: ChangesQuery },
    /// Waits at most `millis` for a change after the index `since` → `Done`.
    AwaitChange { since: Index, millis: u64 },
    /// Waits at most `millis` for keyspace notifications after the log index `since` → `Events`.
    /// `classes` has a bit for each wanted class of `notify-keyspace-events`.
    Events { since: Option<Index>, classes: u16, millis: u64 },
    /// Like `Events`, with more bits: for subkey channels and for invalidations → `Events`.
    SubkeyEvents { since: Option<Index>, classes: u32, millis: u64 },
    /// Asks the called member to keep its latest events, so that it can take over from another
    /// member → `Done`.
    KeepEvents,
    /// Counts the subscribers of the called member → `Subscribers`.
    Subscribers(SubscribersQuery),
}

impl ListenCall {
    /// The time for which the called member may delay its response, in milliseconds.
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
    /// The feed has dropped the changes up to this index.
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

/// One group's part of a reply to `CHANGES … CLUSTER`.
#[derive(Clone, Debug)]
pub struct GroupPage {
    /// The position to continue from.
    pub next: FeedPosition,
    /// The log index of the first change, whether or not the query matches it. `None` if there is
    /// no change.
    pub first: Option<Index>,
    /// The changes that match the query, as the client gets them.
    pub changes: Vec<Reply>,
    /// The hash slots that move to this group with the page's first entry. No later entry of a page
    /// brings slots.
    pub arrivals: Vec<Handover>,
    /// The slots that have left the group since the requested position, even after this page.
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
