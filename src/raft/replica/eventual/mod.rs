//! # The eventual mode
//!
//! Eventual sessions share keys and log with strong ones, but get their answers before the log has
//! their writes. One node *stamps* a blind write with a version and answers it; then the write
//! enters the log. Until it is there, the nodes that know it hold it in their outbox (`outbox.rs`)
//! and show it in their store's overlay. Applying its entry merges it: the base takes the write if
//! it is the newest of its key. So all replicas agree at every index, and neither the order nor the
//! number of a write's arrivals matters.
//!
//! **The stamper** (`stamp.rs`). The leader stamps. Without a leader, the highest voter that is
//! alive does, which may be a last survivor alone; a partition has one stamper on each side. Every
//! other node forwards its clients' writes to the stamper
//! ([`Message::Stamp`](super::Message::Stamp)) and holds a copy of the stamped writes. A node
//! stamps the requests that peers forward to it even if it believes that another node is the
//! stamper: versions from two nodes never collide.
//!
//! **Versions** come from a hybrid clock (Kulkarni and others, *Logical Physical Clocks*, 2014) and
//! carry the stamping member's own mark ([`Member::origin`](nodesync_base::types::Member)), so no
//! two are equal. A node's versions never fall, not even over a restart: before a version leaves
//! for a peer or the log, the disk holds a bound at or above it (`reservation.rs`, raised ahead
//! of need). A node that cannot trust its clock stamps nothing (`clocks.rs`).
//!
//! **The way into the log** (`drain.rs`). The leader gathers writes for a moment and appends all
//! that it holds, in large entries; every other node spreads its writes to the leader. Without a
//! leader every node spreads them to every peer alive, so that a write survives on as many nodes as
//! possible. A write leaves the outbox when an entry commits that holds it or a newer write to its
//! key.
//!
//! **Durability.** In health a write is in the log, and on a majority of disks, some milliseconds
//! after its answer. A write that is not in the log after half a second goes to the node's own
//! disk.
//!
//! **Back-pressure.** An outbox is bounded in bytes. A connection whose write finds no space waits.
//!
//! **Checkpoints** (`checkpoints.rs`). From time to time the leader appends a checkpoint. There,
//! the replicas drop the tombstones up to a floor (`floor.rs`), and compare the digests of their
//! states.

mod checkpoints;
mod clocks;
mod disk_copy;
mod drain;
mod floor;
mod forwarded_writes;
mod messages;
mod outbox;
mod reservation;
mod seq_queue;
mod stamp;
mod stamp_requests;

use std::collections::BTreeMap;
use std::slice;
use std::time::Duration;

use nodesync_base::clock::{HybridClock, LogClock, Now};
use nodesync_base::types::{LoggedWrites, NodeId, Payload, Stamp, Version, Write};

use super::Settings;
pub(super) use checkpoints::{CheckpointFacts, Checkpoints};
use disk_copy::DiskCopy;
pub(super) use floor::Floor;
use forwarded_writes::ForwardedWrites;
pub(super) use messages::Recipient;
pub(super) use outbox::size_of;
use outbox::{Cursor, Outbox};
use reservation::Reservation;
pub(super) use stamp::{REQUEST_BYTES_MAX, stamper};
use stamp_requests::StampRequests;

/// This node's part in the eventual mode: its clocks, its outbox, and the unstamped requests.
///
/// Invariants: the versions that it stamps only rise. A stamped write stays in the outbox until a
/// committed entry holds it, or a newer write to its key.
#[derive(Debug)]
pub(super) struct Eventual {
    id: NodeId,
    boot: u64,
    drain_interval: Duration,
    clock_offset_max: Duration,
    clock: HybridClock,
    log_clock: LogClock,
    /// The moment and the value, in microseconds, of the latest reading of the wall clock.
    shown: (Now, u64),
    /// The origin of this node's versions; `None` while it is no member by its own log.
    origin: Option<u8>,
    outbox: Outbox,
    /// Unstamped requests of this node's clients.
    requests: StampRequests,
    /// Requests of peers' clients.
    forwarded: ForwardedWrites,
    /// The peer whose request was stamped last.
    last_served: NodeId,
    /// True if the peers' requests had the first turn last time.
    forwarded_first: bool,
    /// The leader and the term at the latest step.
    known_leader: (Option<NodeId>, u64),
    /// This leader has appended the outbox up to here.
    logged: Cursor,
    /// The outbox was spread to each peer up to here, on its present link.
    spread: BTreeMap<NodeId, Cursor>,
    /// The moment at which the leader appends new writes.
    drain_at: Now,
    longest_held: LongestHeld,
    disk: DiskCopy,
    reservation: Reservation,
    skew: clocks::Skew,
}

/// The oldest write of the outbox, whose age decides when the outbox is spread again.
#[derive(Clone, Copy, Debug)]
struct LongestHeld {
    cursor: Option<Cursor>,
    /// The moment at which it became the oldest, or was last spread again.
    since: Now,
    /// The number of times in a row that it was spread again while this node lagged.
    doublings: u32,
}

impl Eventual {
    /// The eventual mode's state, with the writes and the version bound that the disk held.
    pub fn new(
        now: Now,
        settings: &Settings,
        held: &[Write],
        clock: Version,
        logged: Stamp,
        seed: u64,
    ) -> Eventual {
        let mut log_clock = LogClock::default();
        log_clock.observe(logged.time.0);
        let mut outbox = Outbox::new(seed);
        for write in held {
            outbox.insert(write);
        }
        outbox.take_all();
        let last = clock.max(newest(held)).tick();
        Eventual {
            id: settings.id,
            boot: settings.boot,
            drain_interval: settings.drain_interval,
            clock_offset_max: settings.clock_offset_max,
            log_clock,
            clock: HybridClock::new(
                now,
                settings.wall_micros,
                (settings.clock_offset_max, settings.version_lead_max),
                (last, logged.version.tick()),
            ),
            shown: (now, settings.wall_micros),
            origin: settings.members.get(settings.id).map(|member| member.origin),
            outbox,
            requests: StampRequests::new(stamp::VALID + settings.clock_offset_max),
            forwarded: ForwardedWrites::default(),
            last_served: NodeId(0),
            forwarded_first: false,
            known_leader: (None, 0),
            logged: 0,
            spread: BTreeMap::new(),
            drain_at: Now(u64::MAX),
            longest_held: LongestHeld { cursor: None, since: now, doublings: 0 },
            disk: DiskCopy::new(now, settings.sync_interval, held),
            reservation: Reservation::new(clock.tick(), settings.clock_offset_max),
            skew: clocks::Skew::default(),
        }
    }

    /// The list of members gives this node another origin, or none.
    pub fn set_origin(&mut self, origin: Option<u8>) {
        self.origin = origin;
    }

    /// The moment at which the leader appends new writes to the log.
    pub fn drain_at(&self) -> Now {
        self.drain_at
    }

    /// The number of writes held, and their size in bytes.
    pub fn backlog(&self) -> (usize, usize) {
        (self.outbox.len(), self.outbox.bytes())
    }

    /// Two versions between which those of all held writes lie.
    pub fn undrained(&self) -> Option<(Version, Version)> {
        self.outbox.bounds()
    }

    /// The number of writes held that are not durable on this node's own disk.
    pub fn unsynced(&self) -> usize {
        self.outbox.unwritten() + self.disk.under_way()
    }

    /// Lets the time of the log pass at this node, which leads.
    pub fn pass_time(&mut self, now: Now) {
        self.log_clock.run(now);
    }

    /// True if the log has brought a time: before that no key can have an expiry.
    pub fn log_has_time(&self) -> bool {
        self.log_clock.has_begun()
    }

    /// True if the doubt about this node's clock has lasted.
    pub fn doubts_clock(&self) -> bool {
        self.skew.is_certain()
    }

    /// How far versions are ahead of the wall clock, as of its latest reading.
    pub fn version_lead(&self) -> Duration {
        Duration::from_micros(self.clock.micros_ahead(self.shown.0))
    }

    /// True if no write is held and no request waits.
    pub fn is_idle(&self) -> bool {
        self.outbox.is_empty() && self.requests.is_empty() && self.forwarded.is_empty()
    }

    /// True if it is idle, and a restart would find no write either.
    pub fn holds_nothing(&self) -> bool {
        self.is_idle() && self.disk.is_empty()
    }

    /// Raises the clock above the versions of an entry of the log.
    pub fn observe(&mut self, payload: &Payload) {
        self.restored(payload.latest());
    }

    /// Removes committed writes, and older ones to their keys, from the outbox.
    pub fn settle(&mut self, writes: &LoggedWrites) {
        self.outbox.settle(writes);
    }

    /// Treats all writes as not sent to `peer`, because messages on its old link may be lost.
    pub fn link_is_new(&mut self, peer: NodeId) {
        self.spread.remove(&peer);
        self.requests.link_is_new(peer);
    }

    /// Notes that the process of `peer` is gone.
    pub fn peer_gone(&mut self, peer: NodeId) {
        self.requests.node_gone(peer);
    }

    /// Raises the clocks above the latest version and time of a snapshot that the store has
    /// restored.
    pub fn restored(&mut self, latest: Stamp) {
        self.clock.observe_logged(latest.version.tick());
        self.log_clock.observe(latest.time.0);
    }

    /// True if the outbox has space for `bytes` more. An empty outbox has space for any write.
    pub fn has_space(&self, bytes: usize, bytes_max: usize) -> bool {
        self.outbox.is_empty() || self.outbox.bytes() + bytes <= bytes_max
    }

    /// The first of these writes, up to the space in the outbox.
    fn fitting<'a>(&self, writes: &'a [Write], bytes_max: usize) -> &'a [Write] {
        let mut bytes = 0;
        let fits = |write: &&Write| {
            bytes += outbox::size_of(slice::from_ref(*write));
            self.has_space(bytes, bytes_max)
        };
        &writes[..writes.iter().take_while(fits).count()]
    }

    /// Adds writes to the outbox. `from` is the peer that holds them too, if there is one.
    fn hold(&mut self, from: Option<NodeId>, writes: &[Write]) {
        let first = self.outbox.end();
        writes.iter().for_each(|write| self.outbox.insert(write));
        // A peer that was up to date stays so: its own writes need not go back to it.
        if let Some(from) = from
            && let Some(spread) = self.spread.get_mut(&from).filter(|spread| **spread == first)
        {
            *spread = self.outbox.end();
        }
    }
}

/// The highest version among writes.
fn newest(writes: &[Write]) -> Version {
    writes.iter().map(|write| write.version()).max().unwrap_or_default()
}
