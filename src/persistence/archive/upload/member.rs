//! The contract between the uploaders and the node that drives them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Entry, Founding, GroupId, Index, Level, NodeId, UnixTime};
use nodesync_raft::replica::Status;
use nodesync_store::Store;

use crate::Pinned;
use crate::archive::encryption::Recipients;
use crate::archive::format::LogIdentity;

/// The clocks of members that trust each other differ by far less than this.
const CLOCK_LEAD_MS_MAX: u64 = 5_000;

/// The times and sizes of uploads.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    /// The time between two uploads of entries. Other waits are multiples of it.
    pub round: Duration,
    /// The time between two snapshots.
    pub snapshot_every: Duration,
    /// Each state can be restored for at least this long.
    pub keep: Duration,
    /// The length of a piece, and about that of the longest object with short entries.
    pub object_bytes: usize,
}

impl Schedule {
    /// The time between two audits, and the grace period before a deletion.
    pub(super) fn review(&self) -> Duration {
        (300 * self.round).min(self.snapshot_every)
    }
}

/// A member at one moment.
#[derive(Clone, Copy, Debug)]
pub struct MemberView {
    /// Its monotonic clock.
    pub now: Now,
    /// Its wall clock; `None` while the other members contradict that.
    pub wall: Option<UnixTime>,
    /// The time of its log. Versions do not count: they may be ahead of all clocks.
    pub written: UnixTime,
    /// The member.
    pub id: NodeId,
    /// Its log.
    pub identity: LogIdentity,
    /// Its leader, while it hears both the leader and a majority.
    pub leader: Option<NodeId>,
    /// Its committed feature level.
    pub level: Level,
    /// Its commit index.
    pub commit: Index,
    /// Its last applied entry. No later one is uploaded: it may follow a change of the keys.
    pub applied: Index,
    /// The index of its latest snapshot.
    pub snapshot: Index,
    /// True while it writes the next one.
    pub is_taking_snapshot: bool,
    /// Its latest checkpoint, and the digest there.
    pub checkpoint: Option<(Index, u64)>,
    /// True if it is about to stop, and should upload its last entries at once.
    pub is_stopping: bool,
}

impl MemberView {
    /// The view of a member that is not stopping.
    pub fn new(
        now: Now,
        wall: UnixTime,
        founding: Founding,
        status: &Status,
        store: &Store,
    ) -> MemberView {
        let (cluster, group) =
            store.layout().map_or((founding.id, GroupId::FIRST), |it| (it.cluster, it.own));
        let applied = store.applied();
        MemberView {
            now,
            wall: status.clock_trusted.then_some(wall),
            written: store.time(),
            id: status.id,
            identity: LogIdentity { founding, cluster, group },
            leader: status.live_leader,
            level: status.level,
            commit: status.commit,
            applied,
            // A snapshot from the leader is ahead of the store for a moment, and so of `written`.
            snapshot: status.snapshot.min(applied),
            is_taking_snapshot: status.is_taking_snapshot,
            checkpoint: status.checkpoint,
            is_stopping: false,
        }
    }

    /// The present, or the latest write if that claims to be later.
    pub(super) fn time(&self) -> UnixTime {
        self.wall.unwrap_or_default().max(self.written)
    }

    /// True if this time can only have come from a wrong clock, unless the member's own is wrong.
    pub(super) fn is_in_future(&self, time: UnixTime) -> bool {
        self.wall.is_some_and(|wall| time.0 > wall.0 + CLOCK_LEAD_MS_MAX)
    }

    pub(super) fn is_leader(&self) -> bool {
        self.leader == Some(self.id)
    }
}

/// A data directory, and the place at which it runs.
#[derive(Clone, Debug, Default)]
pub struct Location {
    /// Its incarnation, which a copy has too.
    pub directory: u64,
    /// Its latest starts, ascending. The last one is this process.
    pub boots: Vec<u64>,
    /// The addresses of its group. The host `*` stands for an unknown one.
    pub addresses: Vec<String>,
    /// The addresses that hold for this process: those of its settings and of its links. The others
    /// come from its log, which a copy has too.
    pub proven: Vec<String>,
    /// True once the operator has told this process that its cluster has moved.
    pub is_move_confirmed: bool,
}

impl Location {
    /// True if no further link can change the result of [`Location::has_left`].
    pub fn is_proven(&self) -> bool {
        self.addresses.iter().all(|address| self.proven.contains(address))
    }

    /// True if it has none of these `former` addresses, as a copy. Members move one at a time.
    pub fn has_left(&self, former: &[String]) -> bool {
        // A copy is likely to have the same port, so that counts only for a single node.
        let is_single = former.len() == 1 || self.addresses.len() == 1;
        let covers = |one: &String, other: &String| match one.strip_prefix('*') {
            Some(port) => is_single && other.ends_with(port),
            None => one == other,
        };
        let is_kept = |old| self.proven.iter().any(|new| covers(old, new) || covers(new, old));
        !former.is_empty() && !former.iter().any(is_kept)
    }
}

/// Whether a member uses the archive or the backups of its cluster's former addresses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MoveStatus {
    /// It does not know yet whether it has moved.
    #[default]
    Unknown,
    /// It uses them: it has not moved, or the operator has confirmed the move.
    None,
    /// It leaves them alone, because it may be a copy.
    Unconfirmed,
    /// It is a copy: the archive has entries that its cluster never committed.
    Diverged,
}

impl MoveStatus {
    /// Its name in INFO.
    pub fn as_str(self) -> &'static str {
        match self {
            MoveStatus::Unknown => "unknown",
            MoveStatus::None => "none",
            MoveStatus::Unconfirmed => "unconfirmed",
            MoveStatus::Diverged => "diverged",
        }
    }
}

/// The stored addresses of a [`Location`], from which a later start learns whether it has moved.
///
/// As text it is the number in 16 hexadecimal digits, and then one address on each line.
#[derive(Debug, Default)]
pub struct LocationRecord {
    /// A number that the writer keeps with the addresses. `None` if it is missing or damaged.
    pub number: Option<u64>,
    /// The addresses of the group.
    pub addresses: Vec<String>,
}

impl LocationRecord {
    /// The text of a record.
    pub fn format(number: u64, addresses: &[String]) -> String {
        format!("{number:016x}\n{}\n", addresses.join("\n"))
    }

    /// Reads a record. An empty text has neither a number nor addresses.
    pub fn parse(text: &[u8]) -> LocationRecord {
        let text = String::from_utf8_lossy(text);
        let mut lines = text.lines();
        let number = lines.next().and_then(Founding::parse_id);
        LocationRecord { number, addresses: lines.map(String::from).collect() }
    }
}

/// A member's own log and snapshots.
pub trait LocalData {
    /// About `bytes_max` of committed entries from `first` on: at least one, if there is any.
    /// `None` if the member has dropped that entry, or cannot read it.
    fn read_committed(&mut self, first: Index, bytes_max: usize) -> Option<Vec<Entry>>;

    /// Keeps the entries after this index, as far as the disk can afford them.
    fn hold_log(&mut self, after: Index);

    /// Asks for a snapshot of all that is committed.
    fn take_snapshot(&mut self);

    /// Pins the files of the snapshot at this index. `NotFound` if a later one has replaced it.
    fn pin(&mut self, index: Index) -> io::Result<Arc<Pinned>>;

    /// The bytes that pinned files may take after the member itself has no use for them.
    fn retention_space(&mut self) -> u64;

    /// The keys to which new objects are encrypted. `None` while the member cannot know whether
    /// its cluster encrypts: then it uploads no data.
    fn recipients(&self) -> Option<Recipients>;

    /// The facts that tell its directory from a copy.
    fn location(&self) -> Location;
}

/// The driver's part after a step. After an error it pauses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Step again at once.
    Step,
    /// Step again after a small part of a round.
    Pause,
    /// Try a linearizable read for a part of a round, report its success, and step again.
    Read,
}
