//! Divides the memory of the process between data, clients and commands, so that the system never
//! has to kill the node.
//!
//! | bound | holds | above it |
//! |---|---|---|
//! | `--maxmemory` | data, latest changes, log, eventual writes | `-OOM` for writes that add |
//! | `--max-client-memory` | requests and replies of clients | the greediest client is closed |
//! | half of that | the table of the keys that clients cache | keys leave the table |
//! | a quarter of the process | working memory: results, copies, queries | requests wait or fail |
//!
//! Each bound has its own memory, so that clients that do not read cannot cause writes to be
//! refused. The rest of the process's memory is for uses that no bound counts: frames on their way
//! to peers, snapshots that are written or installed, and the allocator's gaps.
//!
//! The *change feed* keeps the latest changes of keys, for CHANGES. *Eventual* writes are
//! acknowledged without Raft, and wait in memory until the log has them. *Cursors* are those of
//! search queries.

use nodesync_base::platform::machine;
use nodesync_protocol::Limits;
use nodesync_raft::replica::BufferBounds;

use super::address_space;
use crate::config::Config;

/// By default, data may take the process's memory divided by this.
const DATA_SHARE: u64 = 2;

/// By default, clients may take the process's memory divided by this.
const CLIENT_SHARE: u64 = 8;

/// The working memory is the process's memory divided by this.
const WORKING_SHARE: u64 = 4;

/// A change feed that does not fit into `maxmemory` gets `maxmemory` divided by this.
const SHRUNK_FEED_PARTS: usize = 4;

/// Cursors may take the working memory divided by this, because they keep their rows for minutes.
const CURSOR_PARTS: usize = 8;

/// About the memory of a node without data.
const EMPTY_BYTES: u64 = 64 << 20;

/// Writes in flight may take the memory for data divided by this.
const IN_FLIGHT_PARTS: usize = 8;

/// The least memory for writes in flight. Operators stop new data by `maxmemory 1`, and must then
/// be able to delete keys.
const IN_FLIGHT_BYTES_MIN: usize = 256 << 10;

/// The bounds on the memory of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimits {
    /// The memory that the process may use, in bytes.
    pub process: u64,
    /// `--maxmemory`, in bytes; 0 for no bound.
    pub data: u64,
    /// `--max-client-memory`, in bytes; 0 for no bound.
    pub clients: u64,
}

impl MemoryLimits {
    /// The configured bounds. A bound that is not configured is a share of the process's memory.
    ///
    /// # Errors
    /// The change feed alone would fill the memory for data, so the node would end up refusing all
    /// writes, whatever its clients delete. Or `--process-memory` is too low for any data.
    pub fn new(config: &Config) -> Result<MemoryLimits, String> {
        check_process_memory(config.process_bytes_max())?;
        MemoryLimits::within(process_limit(process_bytes(), config.process_bytes_max()), config)
    }

    fn within(process: u64, config: &Config) -> Result<MemoryLimits, String> {
        let shares = MemoryLimits::shares_of(process);
        let limits = MemoryLimits {
            process,
            data: config.memory_max.map_or(shares.data, |max| max as u64),
            clients: config.client_memory_max.map_or(shares.clients, |max| max as u64),
        };
        if config.feed_bytes_max >= bound(limits.data) {
            let (feed, data) = (config.feed_bytes_max, limits.data);
            return Err(format!("--feed-memory {feed} leaves no memory within --maxmemory {data}"));
        }
        Ok(limits)
    }

    /// The default bounds of a process that may use this many bytes.
    pub(crate) fn shares_of(process: u64) -> MemoryLimits {
        MemoryLimits { process, data: process / DATA_SHARE, clients: process / CLIENT_SHARE }
    }

    /// True if `ulimit` could not hold the stacks beside data up to the usual hard limit. The
    /// allocator takes up to two fifths more addresses than the data has bytes.
    pub fn is_short_of_addresses(&self) -> bool {
        let usable = self.process.saturating_sub(EMPTY_BYTES).saturating_mul(5) / 7;
        address_space::is_limited() && self.data.saturating_add(self.data / 4) > usable
    }

    /// The bound on writes that wait for a quorum, or for the log.
    pub fn in_flight_bytes(&self, wanted: usize) -> usize {
        wanted.min((bound(self.data) / IN_FLIGHT_PARTS).max(IN_FLIGHT_BYTES_MIN))
    }

    /// The bound on the change feed. A start refuses one that does not fit, but CONFIG SET and a
    /// resized container may lower `maxmemory` later.
    pub(crate) fn feed_bytes(&self, wanted: u64) -> usize {
        let (wanted, data) = (usize::try_from(wanted).unwrap_or(usize::MAX), bound(self.data));
        // If the feed could fill `maxmemory`, deleting keys would free no memory for writes.
        if wanted < data { wanted } else { data.div_ceil(SHRUNK_FEED_PARTS) }
    }

    /// The replica's bounds with this `maxdisk`, at a start and after CONFIG SET.
    pub(crate) fn buffers(&self, config: &Config, disk_max: u64) -> BufferBounds {
        BufferBounds {
            pending_bytes_max: self.in_flight_bytes(config.pending_bytes_max),
            backlog_bytes_max: self.in_flight_bytes(config.backlog_bytes_max),
            is_short_of_addresses: self.is_short_of_addresses(),
            is_tiered: disk_max > 0,
        }
    }

    /// The bound on the [`WorkingMemory`](nodesync_base::types::WorkingMemory).
    pub fn working_bytes(&self) -> usize {
        bound(self.process / WORKING_SHARE)
    }

    /// The bound on the result of one read, such as ZUNION or SORT: all working memory.
    pub fn result_bytes(&self) -> u64 {
        self.working_bytes() as u64
    }

    /// The part of the process's share for data that a store of this size leaves unused.
    pub fn spare_bytes(&self, store_bytes: u64) -> usize {
        (self.process / DATA_SHARE).saturating_sub(store_bytes + EMPTY_BYTES) as usize
    }

    /// The bound on the memory of all cursors, and so on that of one query with a cursor.
    pub fn query_bytes(&self) -> usize {
        self.working_bytes() / CURSOR_PARTS
    }

    /// The bytes of a reply that the node prepares before the client reads them, by the limits at
    /// the start.
    pub fn output_bytes(&self) -> usize {
        Limits::default().output_bytes_within(self.clients_max())
    }

    /// The bound on the clients' memory at the start, `usize::MAX` for none.
    pub fn clients_max(&self) -> usize {
        bound(self.clients)
    }
}

/// A limit in bytes, as `usize`. 0 means no limit.
fn bound(bytes: u64) -> usize {
    if bytes == 0 { usize::MAX } else { usize::try_from(bytes).unwrap_or(usize::MAX) }
}

/// The lower of the system's limit and `--process-memory`. A `stated` limit of 0 means none.
pub fn process_limit(system: u64, stated: u64) -> u64 {
    if stated == 0 { system } else { system.min(stated) }
}

/// Checks a value of `--process-memory`.
///
/// # Errors
/// The program alone would fill that memory, so the node would refuse every write.
pub fn check_process_memory(bytes: u64) -> Result<(), String> {
    if (1..EMPTY_BYTES).contains(&bytes) {
        return Err(format!("--process-memory must be 0, or at least {}mb", EMPTY_BYTES >> 20));
    }
    Ok(())
}

/// The memory that this process may use: that of the machine, or less if a control group or a
/// process limit says so.
pub fn process_bytes() -> u64 {
    within_ulimit(machine::memory_bytes().unwrap_or(u64::MAX))
}

/// The result of [`process_bytes`], or `None` if the system's limits cannot be read now.
pub fn readable_process_bytes() -> Option<u64> {
    machine::memory_bytes().map(within_ulimit)
}

fn within_ulimit(bytes: u64) -> u64 {
    let limits = [address_space::limit(), address_space::usable_bytes()];
    limits.into_iter().flatten().fold(bytes, u64::min)
}

/// The memory of a node by its use, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryParts {
    /// Keys, values and their records.
    pub dataset: u64,
    /// Log entries in memory.
    pub log: u64,
    /// Writes of this node's clients that wait for a quorum, and eventual writes that are not in
    /// the log yet.
    pub pending: u64,
    /// Requests and replies of clients.
    pub clients: u64,
    /// The latest changes of keys, for CHANGES.
    pub feed: u64,
    /// The table of the keys that clients cache.
    pub tracking: u64,
}

impl MemoryParts {
    /// The sum of all parts.
    pub fn total(&self) -> u64 {
        self.dataset + self.log + self.pending + self.clients + self.feed + self.tracking
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use nodesync_base::types::Rejected;
    use nodesync_commands::Command;
    use nodesync_service::Request;

    use super::*;
    use crate::tests::harness::{ask, start, wait_until_it_serves};
    use crate::tests::time::{SOON, eventually};

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_latest_changes_count_as_data() {
        let scratch = tempfile::tempdir().unwrap();
        let node = start(scratch.path(), &["--maxmemory", "4mb", "--feed-memory", "4000kb"]);
        let shared = &node.shared;
        wait_until_it_serves(shared);
        // A single key never fills the memory, but all values of its waiting writes together do.
        let (value, waiter, mut commands) = (vec![b'v'; 100_000], Arc::default(), Vec::new());
        Command::set(b"key", &value).encode(&mut commands);
        let request = || Request::Write(commands.clone().into());
        let full = Some(Rejected::OutOfMemory.into());
        eventually("it is full", || ask(&shared.core, request(), &waiter, SOON).err() == full);
        let parts = shared.memory_parts(&shared.core.status());
        // Until a snapshot is written, the log holds the same values as the feed.
        let is_full_by_feed = parts.feed > MIB && parts.dataset + parts.log < 3 * MIB;
        assert!(is_full_by_feed && parts.dataset < MIB, "{parts:?}");
        assert!(parts.total() >= parts.feed + parts.dataset, "{parts:?}");
        node.stop().unwrap();
    }

    #[test]
    fn a_bound_of_zero_is_none_and_a_missing_one_a_share() {
        use clap::Parser;
        let try_limits = |flags: &str| {
            let line = format!("nodesync 5000 {flags}");
            let args = crate::config::NodeArgs::parse_from(line.split_whitespace());
            MemoryLimits::within(800 * MIB, &Config::new(args).unwrap())
        };
        let limits = |flags: &str| try_limits(flags).unwrap();
        let shares = MemoryLimits { process: 800 * MIB, data: 400 * MIB, clients: 100 * MIB };
        assert_eq!(limits(""), shares);
        assert_eq!(shares.clients_max(), 100 << 20);
        let none = limits("--maxmemory 0 --max-client-memory 0");
        assert_eq!((none.data, none.clients, none.clients_max()), (0, 0, usize::MAX));
        let own = limits("--maxmemory 1gb --max-client-memory 3mb");
        assert_eq!((own.data, own.clients), (1 << 30, 3 * MIB));
        assert_eq!(own.in_flight_bytes(256 << 20), 128 << 20);
        assert_eq!(none.in_flight_bytes(1 << 30), 1 << 30);
        let error = try_limits("--maxmemory 1mb --feed-memory 1mb").unwrap_err();
        assert_eq!(error, "--feed-memory 1048576 leaves no memory within --maxmemory 1048576");
        assert!(try_limits("--maxmemory 0 --feed-memory 1gb").is_ok());
    }
}
