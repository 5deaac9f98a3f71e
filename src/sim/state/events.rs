//! The events of a world.

use bytes::Bytes;
use nodesync_base::types::{Key, NodeId};
use nodesync_raft::replica::Alarm;
use nodesync_service::AfterStep;
use nodesync_store::ReaderJob;

use super::audience::RelayPacket;
use super::network::{ChunkPacket, Packet};
use crate::faults::FaultStep;

/// A deadline that a thread of a process waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timer {
    Alarm(Alarm),
    Detector,
}

impl Timer {
    /// The timer's place in `Process::timers`.
    pub fn place(self) -> usize {
        match self {
            Timer::Alarm(Alarm::Heartbeat) => 0,
            Timer::Alarm(Alarm::Election) => 1,
            Timer::Alarm(Alarm::Drain) => 2,
            Timer::Detector => 3,
        }
    }
}

/// The one who waits for the job of a reader thread.
#[derive(Debug)]
pub enum ReadOwner {
    /// The apply thread, which loads a value itself rather than wait.
    Apply,
    Connection(usize),
    /// The clients that are blocked on this key.
    Pops(Option<Key>),
    /// The thread for other groups.
    Groups,
}

/// Something that happens at a moment of virtual time. A `life` names the process that it happens
/// to.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most events are packets, the largest variant")]
pub enum SimEvent {
    /// A node starts, unless it runs.
    Start(usize),
    /// A deadline has passed.
    Timer { node: usize, life: u64, timer: Timer },
    /// A message comes to the end of its link.
    Arrive(Packet),
    /// The detector thread learns that a peer is heard again, or that its port refuses.
    DetectorNews { node: usize, life: u64, peer: usize, refused: bool },
    /// A node tries to connect to a peer.
    Connect { from: usize, to: usize, life: u64 },
    /// A connection is found dead.
    LinkBroken { from: usize, to: usize, generation: u64 },
    /// The thread of a link asks the replica for more messages.
    Pull { from: usize, to: usize, life: u64 },
    /// A write of the log is synced.
    Synced { node: usize, life: u64 },
    /// The log found no space, and tries again.
    SyncAgain { node: usize, life: u64 },
    /// A spare segment is made.
    MakeSpare { node: usize, life: u64 },
    /// A thread does the rest of its turn at the shell.
    Complete { node: usize, life: u64, after: Box<AfterStep> },
    /// The apply thread takes the next work from its queue.
    Apply { node: usize, life: u64 },
    /// A snapshot of the node's own state is durable.
    SnapshotWritten { node: usize, life: u64 },
    /// The thread of a link sends the next chunk of a snapshot.
    SendChunk { from: usize, to: usize, life: u64, generation: u64 },
    /// A chunk of a snapshot comes to the end of its link.
    ChunkArrives(ChunkPacket),
    /// A snapshot from a peer is verified.
    SnapshotVerified { node: usize, life: u64 },
    /// The thread that repairs wakes up, or gets the message of a peer.
    Repair { node: usize, life: u64, message: Option<(NodeId, Bytes)> },
    /// A stopping process checks whether it has finished. It ends anyway after the last check.
    StopCheck { node: usize, life: u64, checks_left: u32 },
    /// Bytes of a client come to its node.
    ClientBytes { node: usize, life: u64, connection: usize, bytes: Vec<u8> },
    /// The sweep thread wakes up.
    Sweep { node: usize, life: u64 },
    /// The thread that follows a source begins, or wakes up.
    Follow { node: usize, life: u64 },
    /// The threads of the archive wake up.
    Archive { node: usize, life: u64 },
    /// The source executes a command.
    Source,
    /// The thread that runs scripts wakes up.
    Script { node: usize, life: u64 },
    /// The thread that pops for waiting clients wakes up.
    Pop { node: usize, life: u64 },
    /// The thread that works for groups wakes up.
    Groups { node: usize, life: u64 },
    /// A thread that runs queries wakes up.
    Search { node: usize, life: u64 },
    /// The thread that builds indexes has a turn.
    Index { node: usize, life: u64 },
    /// A reader thread runs a job.
    ColdRead { node: usize, life: u64, job: ReaderJob, owner: ReadOwner },
    /// A client loop wakes up.
    LoopTurn { node: usize, life: u64, client_loop: usize },
    /// A slow client has taken its replies.
    RepliesTaken { node: usize, life: u64, connection: usize },
    /// Bytes of a node come to its client.
    Replies { connection: usize, bytes: Vec<u8> },
    /// A client may send its next requests.
    ClientTurn(usize),
    /// A client that publishes and listens has its turn.
    Talk,
    /// A client that follows the changes of keys has its turn.
    ReadFeed,
    /// A client that searches has its turn.
    SearcherTurn,
    /// The client of temporary indexes has its turn.
    TemporaryTurn,
    /// A client with mixed pipelines has its turn.
    PipelinerTurn,
    /// A client of time series has its turn.
    SamplerTurn,
    /// A publication comes to the end of its link.
    Relayed(RelayPacket),
    /// A client has waited long enough: it hangs up if `request` has no reply.
    HangUp { connection: usize, request: usize },
    /// The operators look at the cluster.
    Operate,
    /// The next fault strikes.
    Fault,
    /// A fault goes on, or ends.
    FaultStep(FaultStep),
}

impl SimEvent {
    /// The process that the event happens to: its node and its life. `None` for an event of the
    /// network, of a client or of a fault.
    pub fn owner(&self) -> Option<(usize, u64)> {
        match self {
            SimEvent::Timer { node, life, .. }
            | SimEvent::Synced { node, life }
            | SimEvent::DetectorNews { node, life, .. }
            | SimEvent::SyncAgain { node, life }
            | SimEvent::MakeSpare { node, life }
            | SimEvent::Complete { node, life, .. }
            | SimEvent::Apply { node, life }
            | SimEvent::SnapshotWritten { node, life }
            | SimEvent::SnapshotVerified { node, life }
            | SimEvent::Repair { node, life, .. }
            | SimEvent::StopCheck { node, life, .. }
            | SimEvent::ClientBytes { node, life, .. }
            | SimEvent::Sweep { node, life }
            | SimEvent::Follow { node, life }
            | SimEvent::Archive { node, life }
            | SimEvent::Groups { node, life }
            | SimEvent::Pop { node, life }
            | SimEvent::Script { node, life }
            | SimEvent::Search { node, life }
            | SimEvent::Index { node, life }
            | SimEvent::ColdRead { node, life, .. }
            | SimEvent::LoopTurn { node, life, .. }
            | SimEvent::RepliesTaken { node, life, .. }
            | SimEvent::ChunkArrives(ChunkPacket { to: node, life, .. })
            | SimEvent::Relayed(RelayPacket { to: node, life, .. })
            | SimEvent::Connect { from: node, life, .. }
            | SimEvent::Pull { from: node, life, .. }
            | SimEvent::SendChunk { from: node, life, .. } => Some((*node, *life)),
            _ => None,
        }
    }
}
