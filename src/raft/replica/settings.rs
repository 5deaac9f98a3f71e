//! The fixed parameters of a replica.

use std::collections::BTreeSet;
use std::time::Duration;

use nodesync_base::types::{Level, Members, MemoryLimit, NodeId};

use super::progress::Window;

const WINDOW_BYTES: usize = 16 << 20;
const APPLY_BACKLOG_BYTES: usize = 8 << 20;

/// The [`Settings`] that follow from `maxmemory` and `maxdisk`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BufferBounds {
    /// See [`Settings::pending_bytes_max`].
    pub pending_bytes_max: usize,
    /// See [`Settings::backlog_bytes_max`].
    pub backlog_bytes_max: usize,
    /// See [`Settings::is_short_of_addresses`].
    pub is_short_of_addresses: bool,
    /// See [`Settings::scale_buffers`].
    pub is_tiered: bool,
}

/// A replica's parameters. All members must have the same timeouts, or rank does not decide who
/// campaigns first.
#[derive(Clone, Debug)]
pub struct Settings {
    /// This node.
    pub id: NodeId,
    /// The members as of the snapshot that the log builds on; before the first one, the founders.
    pub members: Members,
    /// The members that a newcomer was told of by the node that let it in.
    pub heard_members: Members,
    /// The newest feature level that this program knows.
    pub level_known: Level,
    /// The highest one that the cluster may be raised to, as far as this node is concerned.
    pub level_max: Level,
    /// The boot number of this start; larger than any earlier one of this node.
    pub boot: u64,
    /// The name under which this node takes part: the random number that its data directory was
    /// created with, or another one if the directory has lost its log.
    pub incarnation: u64,
    /// The random number that its data directory was created with.
    pub directory: u64,
    /// The boot numbers of the latest starts from that directory, ascending; the last one is
    /// `boot`.
    pub boots: Vec<u64>,
    /// The interval between two heartbeats of a node.
    pub heartbeat_interval: Duration,
    /// The least silence after which followers replace a leader, and a leader without a majority
    /// steps down.
    pub election_timeout: Duration,
    /// True if the operator has chosen that timeout. Then it does not grow.
    pub is_election_timeout_fixed: bool,
    /// A leader whose disk takes this much longer than those of a majority steps down.
    pub disk_timeout: Duration,
    /// The time that a node of higher rank must have been caught up before it gets the leadership.
    pub takeover_delay: Duration,
    /// The further delay for a node that has lost the lead twice. Each later loss doubles it.
    pub takeover_penalty: Duration,
    /// The bound on appends under way to one follower.
    pub window: Window,
    /// The bound on pending requests of this node's clients, in bytes; beyond it they are refused
    /// with `Rejected::Busy`.
    pub pending_bytes_max: usize,
    /// The bound on data and log in memory, in bytes, see `memory`; 0 for none.
    pub memory_max: u64,
    /// The least distance between that bound and the hard limit, in bytes.
    pub memory_reserve_min: u64,
    /// True if the process has no addresses for a greater distance.
    pub is_short_of_addresses: bool,
    /// The bound on entries that this node receives while its disk takes nothing, in bytes; beyond
    /// it the node follows the leader no more until there is space.
    pub unwritten_bytes_max: usize,
    /// The machine's wall clock at the start, in microseconds since 1970.
    pub wall_micros: u64,
    /// The largest tolerated difference between the clocks of two nodes.
    pub clock_offset_max: Duration,
    /// Versions may be this far ahead of both the clock and the log, see
    /// [`HybridClock`](nodesync_base::clock::HybridClock).
    pub version_lead_max: Duration,
    /// The pause in the log after which a leader sends its commit index to all followers.
    pub commit_broadcast_delay: Duration,
    /// The time after which a read round that has asked only a majority asks all peers.
    pub read_hedge_delay: Duration,
    /// The time that eventual writes gather before the leader appends them to the log.
    pub drain_interval: Duration,
    /// The age at which eventual writes that are not in the log yet are written to the disk: half
    /// of the second within which they must be durable.
    pub sync_interval: Duration,
    /// The bound on eventual writes that this node holds, in bytes; beyond it connections wait.
    pub backlog_bytes_max: usize,
    /// The interval between two checkpoints in the log, if anything has happened.
    pub checkpoint_interval: Duration,
    /// The time that a tombstone is kept while a member may hold older writes to its key.
    pub tombstone_horizon: Duration,
    /// The most tombstones that a checkpoint purges, once the feature level allows a bound.
    pub purged_tombstones_max: u32,
    /// The bytes of entries after which a snapshot is taken. It grows to a quarter of what the
    /// last snapshot wrote, up to eight times this setting. A small `memory_max` lowers it.
    pub snapshot_log_bytes: usize,
    /// The first pause after a snapshot has found no space.
    pub snapshot_retry_delay: Duration,
    /// The bytes of entries before the snapshot that stay for followers a little behind.
    pub log_retain_bytes: usize,
    /// The bytes of entries that stay in memory after they are applied and replicated.
    pub log_cache_bytes: usize,
    /// The bound on entries that the disk keeps although a snapshot covers them, in bytes. With
    /// `None` it grows with the data. A driver that cannot read entries back leaves it at 0.
    pub retained_log_max: Option<u64>,
    /// From this size of the data on, a follower beyond the log catches up by digests. With less,
    /// it gets the whole snapshot, which takes fewer round trips.
    pub fetch_bytes_min: u64,
    /// The bytes of unapplied entries beyond which a follower that catches up slows its leader's
    /// sending.
    pub apply_backlog_bytes: usize,
}

impl Settings {
    /// The default election timeout.
    pub const ELECTION_TIMEOUT: Duration = Duration::from_millis(300);

    /// The usual size of the entry cache.
    pub const LOG_CACHE_BYTES: usize = 4 << 20;

    /// The default settings for node `id` of a cluster with these founders.
    pub fn new(id: NodeId, founders: Vec<NodeId>) -> Settings {
        let election_timeout = Settings::ELECTION_TIMEOUT;
        Settings {
            id,
            members: Members::founders(&founders),
            heard_members: Members::default(),
            level_known: Level::NEWEST,
            level_max: Level::NEWEST,
            boot: 1,
            incarnation: 0,
            directory: 0,
            boots: vec![1],
            heartbeat_interval: Duration::from_millis(50),
            election_timeout,
            is_election_timeout_fixed: false,
            disk_timeout: Duration::from_secs(1),
            takeover_delay: 2 * election_timeout,
            takeover_penalty: Duration::from_secs(4),
            window: Window { messages_max: 256, bytes_max: WINDOW_BYTES },
            pending_bytes_max: 256 << 20,
            memory_max: 0,
            memory_reserve_min: MemoryLimit::RESERVE_MIN,
            is_short_of_addresses: false,
            unwritten_bytes_max: 64 << 20,
            wall_micros: 0,
            clock_offset_max: Duration::from_millis(500),
            version_lead_max: Duration::from_secs(24 * 3600),
            commit_broadcast_delay: Duration::from_millis(5),
            read_hedge_delay: Duration::from_millis(5),
            drain_interval: Duration::from_millis(10),
            sync_interval: Duration::from_millis(500),
            backlog_bytes_max: 64 << 20,
            checkpoint_interval: Duration::from_secs(5),
            tombstone_horizon: Duration::from_secs(24 * 3600),
            purged_tombstones_max: 64 << 10,
            snapshot_log_bytes: 64 << 20,
            snapshot_retry_delay: Duration::from_secs(1),
            log_retain_bytes: 16 << 20,
            log_cache_bytes: Settings::LOG_CACHE_BYTES,
            retained_log_max: Some(0),
            fetch_bytes_min: 4 << 20,
            apply_backlog_bytes: APPLY_BACKLOG_BYTES,
        }
    }

    /// Takes the bounds for the present `memory_max`.
    pub fn bound_buffers(&mut self, bounds: BufferBounds) {
        self.pending_bytes_max = bounds.pending_bytes_max;
        self.backlog_bytes_max = bounds.backlog_bytes_max;
        self.is_short_of_addresses = bounds.is_short_of_addresses;
        self.window.bytes_max = WINDOW_BYTES;
        self.apply_backlog_bytes = APPLY_BACKLOG_BYTES;
        self.log_cache_bytes = Settings::LOG_CACHE_BYTES;
        if bounds.is_tiered {
            self.scale_buffers();
        }
    }

    /// Shrinks the buffers of entries for a `maxmemory` below 256 MB. With tiering they do not
    /// count against that limit, so together they must fit into an eighth of it.
    pub fn scale_buffers(&mut self) {
        if self.memory_max == 0 {
            return;
        }
        // The window stays longer than one message.
        let max = usize::try_from(self.memory_max).unwrap_or(usize::MAX).max(32 << 20);
        self.window.bytes_max = self.window.bytes_max.min(max / 16);
        self.apply_backlog_bytes = self.apply_backlog_bytes.min(max / 32);
        self.log_cache_bytes = self.log_cache_bytes.min(max / 64);
    }

    /// The nodes that this node talks to at first: the members, and those that it was told of.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> {
        let ids = self.members.ids().chain(self.heard_members.ids());
        let peers: BTreeSet<NodeId> = ids.filter(|id| *id != self.id).collect();
        peers.into_iter()
    }
}
