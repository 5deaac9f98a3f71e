//! The path of a request between a client's session and the replica.
//!
//! Begin with [`Connection`], which serves one client, and [`Shell`], which serves one node.
//!
//! The crate is pure: no thread, no lock, no socket, no clock. A node runs it behind one lock and
//! with real queues (`node/state/core.rs`, `node/frontend`). The simulator runs it under virtual
//! time (`turns.rs`, `sessions.rs` and `loops.rs` in `sim/node`), and so tests the code that
//! serves clients. The simulator does not run the wait of `--io threads`
//! (`Core::ask_and_wait` and its `Waiter`), nor the last answers of a node that ends
//! (`Shell::cancel_all`, `ParkedReads::refuse_all`). The tests of `node` cover these with real
//! threads.
//!
//! ```text
//!   client bytes
//!        │
//!   protocol::Session ◀──▶ Connection ──Request──▶ Coalescer ──ask──▶ Shell ──step──▶ Replica
//!                               ▲                       │                  │                │
//!                               └────── ClientAnswer ◀──┴────── Inbox ◀── AfterStep ◀── Effects
//!                                                                          │
//!                                                      Outside: persist, post, pull, apply, poke
//! ```
//!
//! | file | idea |
//! |---|---|
//! | `driver` | one client: its session's work becomes requests, answers become replies |
//! | `load_wait` | the wait of a write or a cold reply for the memory of its values |
//! | `node_view` | the node as the driver sees it, one trait for each job |
//! | `chunks`, `write_chunks` | long runs, a long DEL and many eventual writes, chunk by chunk |
//! | `write_loads` | loads the cold values of a write before it is proposed |
//! | `coalescer` | joins the requests of a node's clients into one, splits its answer among them |
//! | `commit_delay` | whether a small request waits for the answer to the requests under way |
//! | `gathering` | whether a loop looks for more requests before it sends them |
//! | `shell` | one node: steps the replica, keeps its waiting requests, routes effects |
//! | `classifier` | the facts about commands that the replica needs to admit a proposal |
//! | `completion` | answers and where they go; why three tables keep a waiting request |
//! | `cancellation` | the commands of a tool end with its connection, also at a frozen node |
//! | `request_tickets` | the tickets by which members take turns for long requests |
//! | `parked_reads` | reads that wait until their index is applied |
//! | `held_work` | the work that the apply thread holds back while its writer is blocked |
//! | `pops` | the clients that wait for elements of keys: BLPOP and its relatives |
//! | `wait_queues` | blocked clients by key, and the loop that hands out the elements of a key |
//! | `turns` | which node pops next when clients of several nodes wait for one key |
//! | `scripts` | the scripts of a node's clients: their runs, their entries, their conflicts |
//! | `speculation` | the runs of a transaction across groups, before it knows all outcomes |
//! | `search` | queries: their waits for an index, their limits, their shares in each group |
//! | `sentinel` | the master that a node names to clients of Sentinel, and when they must leave |
//! | `role_reminders` | when a new leader makes StackExchange.Redis read the roles again |
//! | `forwarded` | requests for other groups, decoded once to find their way |
//! | `plan` | which steps of a pipeline go to other groups together: a call or a transaction |
//! | `retry` | one table: why work has stopped, how long it waits, and its final error |
//! | `groups` | commands for the keys of other groups, and moves of slots |
//! | `follow` | REPLICAOF on the leader: the copy and the stream of a source become batches |
//! | `feed` | the latest changes, for the command CHANGES and for replicas of Redis |
//! | `notifications` | changes of keys as messages on channels |
//! | `outside` | the trait by which a node or a simulator carries out the shell's decisions |
//! | `snapshot_target` | the state that the backup of a single group must reach |
//! | `message_order` | the merge of the messages in the log with those beside it |
//! | `subscriptions` | the listeners of each channel; messages come at most once and in order |
//! | `switchover` | the order of the steps by which `nodesync migrate` switches there and back |
//! | `sweeper` | expiry on the leader: brings time into the log, and removes expired keys |
//! | `evictor` | eviction on the leader: chooses the keys that make way for new data |
//! | `declarer` | the settings of the cluster that a node has yet to declare |
//! | `tracking` | which client caches which key, and which clients to tell of a change |
//! | `wait` | the command WAIT |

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
    Coalescer, LoopClient, OverdueRequests, RequestTag, Requester, SharedAnswer, SharedInbox,
};
pub use batching::commit_delay::{CommitDelay, DELAY_MAX, DelayClass, SIBLINGS_MIN};
pub use batching::gathering::Gathering;
pub use blocking::pops::cold_counts;
pub use blocking::pops::{
    BlockedId, ElementCounts, PopState, PopWakeups, PopWork, Popped, WaitingPops, Wants,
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
pub use feed::NO_FEED;
pub use feed::{
    ChangesCursor, ChangesProgress, Compacted, Feed, FeedPage, RedisReplicas, ReplicaEvent,
    ReplicaLink, library_loss, replica_commands,
};
pub use follow::{Follower, FollowerAction};
pub use forwarding::forwarded::{
    ChangesQuery, ForwardedRequest, Forwarder, ListenRequest, RoutedCommand, SubscribersQuery,
};
pub use forwarding::forwarded::{RouteTarget, with_bytes};
pub use forwarding::rendering::Rendering;
pub use forwarding::{plan, retry};
pub use node_view::{
    Administration, AwaitedEntry, BlockingPops, KeyTracking, Monitoring, NodeCommands, NodeState,
    NodeView, Prefetching, RunKind, Signal, StoreReads, Throttling, WORK_PERMITS_MAX, WakeUps,
    WorkPermit,
};
pub use pubsub::message_order::{Marker, MessageOrder};
pub use pubsub::notifications::{keyspace_topics, notify};
pub use pubsub::subscriptions::{DuplicateFilter, Listeners, Subscriptions};
pub use search::{CutCheck, admit_partial, query_time};
pub use search::{
    IndexUpkeep, SearchContext, SearchEnd, SearchJob, SearchProgress, Share, cursor_time,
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
pub use wait::{Wait, WaitingForReplicas, held_indexes};
pub use write_chunks::{CHUNK_WORK_MAX, Withheld, work_done};
