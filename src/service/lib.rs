//! Many clients share one replica. This crate takes each client's requests to the replica, joins
//! them into few proposals, and brings each answer back to the client that waits for it.
//!
//! Begin with [`Connection`], which serves one client, and [`Shell`], which serves one node. A
//! *run* is a batch of a client's consecutive commands. A *group* is a Raft group: a cluster may
//! have several, each with some of the hash slots. `Outside` is the shell's way to the disk, the
//! network and the apply thread.
//!
//! The crate is pure: no thread, no lock, no socket, no clock. A node runs it behind one lock and
//! with real queues (`node/state/core.rs`, `node/frontend`). The simulator runs it under virtual
//! time (`turns.rs`, `connections.rs` and `loops.rs` in `sim/node`), and so tests the code that
//! serves clients. The simulator does not run the wait of `--io threads`
//! (`Core::ask_and_wait` and its `Waiter`), nor the last answers of a node that ends
//! (`Shell::cancel_all`, `ParkedReads::refuse_all`). The tests of `node` cover these with real
//! threads.
//!
//! ```text
//!  client bytes ◀──▶ Connection ──Request──▶ Coalescer ──ask──▶ Shell ──step──▶ Replica
//!                        ▲                       │                  │                │
//!                        └────── ClientAnswer ◀──┴────── Inbox ◀── AfterStep ◀── Effects
//!                                                                   │
//!                                               Outside: persist, post, pull, apply, poke
//! ```
//!
//! Every request takes this path:
//!
//! | module | job |
//! |---|---|
//! | `connection` | turns one client's bytes into requests, and answers into replies |
//! | `node_view` | the traits by which a connection sees its node |
//! | `batching` | joins the requests of a node's clients, and splits the answer among them |
//! | `shell` | steps the replica, keeps the waiting requests, and routes the replica's effects |
//! | `completion` | the answers, and the inboxes that they go to |
//!
//! Some requests need more:
//!
//! | module | job |
//! |---|---|
//! | `chunks`, `write_chunks` | cut long runs into several entries |
//! | `cold` | loads values from the disk before a write or a reply needs them |
//! | `forwarding` | prepares requests for the keys of other groups |
//! | `blocking` | serves BLPOP and its relatives |
//! | `pubsub` | delivers messages and keyspace notifications |
//! | `tracking` | knows which client caches which key |
//! | `search` | runs queries on the indexes |
//! | `feed` | keeps the latest changes, for CHANGES and for replicas of Redis |
//! | `wait` | serves WAIT and WAITAOF |
//! | `lease` | keeps a lagging node from admitting commands by revoked rights |
//! | `discovery` | leads the clients of Sentinel to the leader |
//! | `error_counts` | counts the error replies for INFO |
//!
//! A node also acts without a client's request:
//!
//! | module | job |
//! |---|---|
//! | `background` | proposes expiry, eviction and the cluster's settings |
//! | `follow` | applies the replication stream of a Redis, after REPLICAOF |
//! | `switchover` | orders the steps by which `nodesync migrate` switches there and back |

#![warn(clippy::unwrap_used)]

mod background;
mod batching;
mod blocking;
mod chunks;
mod cold;
mod completion;
mod connection;
mod discovery;
mod error_counts;
mod feed;
mod follow;
mod forwarding;
mod lease;
mod node_view;
mod pubsub;
mod search;
mod shell;
pub mod switchover;
mod tracking;
mod wait;
mod write_chunks;

pub use background::declarer::{ClusterView, Declarer, PendingDeclaration};
pub use background::evictor::Evictor;
pub use background::sweeper::{BackgroundStep, SWEEP_TIMEOUT, Sweeper};
pub use batching::LONG_BATCH_BYTES;
pub use batching::coalescer::{
    Coalescer, LoopClient, LoopTask, OverdueRequests, RequestTag, Requester, SharedAnswer,
    SharedInbox,
};
pub use batching::commit_delay::{CommitDelay, DELAY_MAX, DelayClass, SIBLINGS_MIN};
pub use batching::gathering::Gathering;
pub use blocking::pops::{
    BlockedId, ElementCounts, PopState, PopWakeups, PopWork, Popped, WaitingPops, Wants,
    cold_counts,
};
pub use blocking::turns::{YIELD_MAX, other_proposer};
pub use blocking::wait_queues::{Availability, OfferResponse, WaitQueues, available};
pub use cold::load_wait::{LoadAdmission, LoadWait};
pub use cold::write_loads::{RepairWait, with_damage};
pub use completion::{
    Answer, Answers, AppliedEffect, CancelToken, ClientAnswer, Inbox, ReplyTo, Superseded, Ticket,
    consequence, own_request,
};
#[cfg(feature = "test-support")]
pub use connection::testing;
pub use connection::{
    Connection, InFlight, Next, ParkedConnection, Upload, ValueSize, wrong_password_delay,
};
pub use discovery::role_reminders::RoleReminders;
pub use discovery::sentinel::{MasterChange, MasterWatch, SentinelHosts, SentinelPorts};
pub use error_counts::ErrorCounts;
pub use feed::{
    ChangesCursor, ChangesProgress, Compacted, Feed, FeedPage, NO_FEED, RedisReplicas,
    ReplicaEvent, ReplicaLink, library_loss, replica_commands,
};
pub use follow::{Follower, FollowerAction};
pub use forwarding::forwarded::{
    ChangesQuery, ForwardedRequest, Forwarder, ListenRequest, RouteTarget, RoutedCommand,
    SubscribersQuery, with_bytes,
};
pub use forwarding::rendering::Rendering;
pub use forwarding::{plan, retry};
pub use lease::LEASE;
pub use node_view::{
    Administration, AwaitedEntry, BlockingPops, KeyTracking, Monitoring, NodeCommands, NodeState,
    NodeView, RunKind, Signal, StoreReads, Throttling, WORK_PERMITS_MAX, WakeUps, WorkPermit,
};
pub use pubsub::message_order::{Marker, MessageOrder};
pub use pubsub::notifications::{keyspace_topics, notify};
pub use pubsub::subscriptions::{DuplicateFilter, Listeners, Subscriptions};
pub use search::{
    CutCheck, IndexUpkeep, SearchContext, SearchEnd, SearchJob, SearchProgress, Share,
    admit_partial, cursor_time, query_time,
};
pub use shell::cancellation::CancellableInbox;
pub use shell::classifier::CommandClassifier;
pub use shell::held_work::BlockedApplyQueue;
pub use shell::outside::{ApplyWork, Delegate, Outside};
pub use shell::parked_reads::ParkedReads;
pub use shell::request_tickets::exchange_request_tickets;
pub use shell::snapshot_target::SnapshotTarget;
pub use shell::{AfterStep, FatalError, Request, RequestHandle, Shell, StampedWrites};
pub use tracking::{
    ChangeSource, InvalidatedKeys, TrackedKeys, TrackingCounts, TrackingLimits, stale_after,
};
pub use wait::{HeldIndexes, Holding, ReplicaWait, WaitingForReplicas};
pub use write_chunks::{CHUNK_WORK_MAX, Withheld, work_done};
