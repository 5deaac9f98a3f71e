//! A simulated machine with its disk and its process.

use std::collections::BTreeSet;
use std::sync::Arc;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, Level, Members, NodeId, RequestId};
use nodesync_groups::GroupInput;
use nodesync_raft::testing::MemoryDisk;
use nodesync_service::{ReplyTo, RequestHandle, StampedWrites};

use super::client_loop::{ClientLoop, ClientLoops};
use super::clock::SimClock;
use super::disk::{DirectoryCopy, OwnDirectory, SimDisk};
use super::events::SimEvent;
use super::ids::position_of;
use super::log_model::LogModel;
use super::process::Process;
use super::residency::TierSettings;
use super::storage::Storage;
use super::traced_start::TracedStart;
use crate::plan::Plan;

/// A node: its machine and its disk, which stay when its process ends, and its process.
#[derive(Debug, Default)]
pub struct SimNode {
    pub id: NodeId,
    pub disk: SimDisk,
    /// The index cache. It outlives the directory, so it meets older and foreign states too.
    pub index_files: Arc<MemoryDisk>,
    /// Names the directory that the disk holds.
    pub incarnation: u64,
    /// The number of the latest start.
    pub boot: u64,
    /// The starts that the directory lists.
    pub boots: Vec<u64>,
    /// Older copies of the directory.
    pub copies: Vec<DirectoryCopy>,
    /// The node's own directory, while a foreign one is in its place.
    pub own: Option<Box<OwnDirectory>>,
    /// An older copy is in place, and no start has noticed it yet.
    pub rolled_back: bool,
    /// The log of this directory has its first record.
    pub has_log: bool,
    pub process: Option<Process>,
    /// The start of that process, while the node is in a crash loop.
    pub traced_start: Option<Arc<TracedStart>>,
    /// The process is stopped (SIGSTOP).
    pub paused: bool,
    /// Events that wait for the end of the pause.
    pub deferred: Vec<SimEvent>,
    /// The newest feature level that its program knows.
    pub program: Level,
    /// The latest start of a process.
    pub started_at: Now,
    /// No member, and without a process.
    pub is_out: bool,
    /// The members in its settings, if it was started as a founder is, after the founding.
    pub named_members: Option<Members>,
    /// It runs with such settings, and has yet to begin catching up.
    pub is_newcomer: bool,
    /// The role that operators give it in calm.
    pub duty: Duty,
    /// The members by its replica, at its latest step.
    pub members: Members,
    /// The node has been a full member.
    pub founded: bool,
    /// The durable records of the directories that it has lost since it was last a full member.
    pub ghosts: Vec<LogModel>,
    /// Files in which a bit has flipped. A start that finds all it needs clears the list.
    pub rotten: BTreeSet<String>,
    pub clock: SimClock,
    pub disk_slow_until: Now,
    pub disk_stalled_until: Now,
    pub tier: TierSettings,
    /// The bytes that the simulator has spilled for it, which a server would have kept in memory.
    pub spilled_bytes: u64,
}

/// The part that a node plays in a scene of the calm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Duty {
    #[default]
    Voter,
    Maintenance,
    Standby,
    /// A standby with a bound on memory of one byte.
    FullStandby,
}

impl std::fmt::Display for SimNode {
    /// Names the node by its position, as the trace does.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "#{}", self.position())
    }
}

impl SimNode {
    /// Its position among the nodes of its world.
    pub fn position(&self) -> usize {
        position_of(self.id)
    }

    /// The life of its running process.
    pub fn life(&self) -> Option<u64> {
        self.process.as_ref().map(|process| process.life)
    }

    /// False if damage to its files may have cost it data.
    pub fn is_sound(&self) -> bool {
        self.rotten.is_empty() && !self.disk.has_failed_reads
    }

    /// True if the disk still has a damaged file.
    pub fn is_rotten(&self) -> bool {
        self.has_flipped_bit() || !self.disk.files.damaged_files().is_empty()
    }

    /// True if the disk still has a file in which a bit has flipped.
    pub fn has_flipped_bit(&self) -> bool {
        self.rotten.iter().any(|name| self.disk.has(name))
    }

    /// A start has found all that it needs, but it has read no cold value.
    pub fn forget_damage(&mut self) {
        let SimNode { disk, rotten, .. } = self;
        disk.has_failed_reads = !disk.files.damaged_files().is_empty();
        if disk.salvaged.is_none() {
            rotten.clear();
        }
    }

    /// True if its disk was full, or a bit has flipped in a sealed segment.
    pub fn may_have_lost_entries(&self) -> bool {
        self.disk.was_full || self.rotten.iter().any(|name| name.starts_with("wal-"))
    }

    /// True if the node has another cluster's directory.
    pub fn is_foreign(&self) -> bool {
        self.own.is_some()
    }

    /// The readings of its monotonic clock and of its wall clock at the true time `now`.
    pub fn clocks(&self, now: Now) -> (Now, u64) {
        (self.clock.monotonic(now), self.clock.wall(now))
    }

    /// The files that its process has under way.
    pub fn storage(&mut self) -> Option<&mut Storage> {
        self.process.as_mut().map(|process| &mut process.storage)
    }

    /// Gives the thread of a node an input, if a process runs there.
    pub fn tell_groups(&self, input: GroupInput) {
        let thread = self.process.as_ref().and_then(|it| it.groups.as_ref());
        if let Some(thread) = thread {
            thread.inbox.push(input);
        }
    }

    /// True if its process leads.
    pub fn leads(&self) -> bool {
        self.process.as_ref().is_some_and(|it| it.shell.replica().is_leader())
    }

    /// True if a client of the node waits for this request.
    pub fn is_waited_for(&self, id: RequestId) -> bool {
        let process = self.process.as_ref();
        process.is_some_and(|process| process.shell.waits_for(RequestHandle::Write(id)))
    }

    /// Chooses the loop that serves a new connection, by its place in the process.
    pub fn loop_for(&mut self, connection: usize, plan: &Plan) -> usize {
        if plan.loops > 0 {
            return connection % plan.loops;
        }
        // A thread for each client.
        self.process.as_mut().map_or(0, |process| process.loops.add())
    }

    /// A client loop of its process.
    pub fn loop_mut(&mut self, place: usize) -> Option<&mut ClientLoop> {
        self.process.as_mut()?.loops.all.get_mut(place)
    }

    /// The loops of its process.
    pub fn loops_mut(&mut self) -> Option<&mut ClientLoops> {
        Some(&mut self.process.as_mut()?.loops)
    }

    /// Those loops, if an answer goes to them.
    fn loops_of(&mut self, reply_to: &ReplyTo) -> Option<&mut ClientLoops> {
        self.loops_mut().filter(|loops| loops.coalescer.is_addressed(reply_to))
    }

    /// Remembers the stamped writes of a client of this node until it has its answer.
    pub fn note_stamped(&mut self, taken: &StampedWrites) {
        if let Some(reply_to) = &taken.reply_to
            && let Some(loops) = self.loops_of(reply_to)
        {
            loops.stamped.insert(reply_to.ticket, taken.writes.clone());
        }
    }

    /// The commits known to any node when this read was requested.
    pub fn read_floor(&mut self, reply_to: &ReplyTo) -> Option<Index> {
        self.loops_of(reply_to)?.read_floors.get(&reply_to.ticket).copied()
    }
}
