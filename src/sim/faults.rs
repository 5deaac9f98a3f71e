//! The kinds of faults, and the swarm: the kinds that a seed turns on.
//!
//! Each kind is on or off for a whole run, and has its own weight. A run with few kinds reaches
//! states that a run with all kinds hardly ever reaches, because every fault also destroys the
//! work of the others (Groce et al., *Swarm Testing*, 2012).

use std::time::Duration;

use clap::ValueEnum;
use nodesync_base::rng::Rng;

/// A kind of fault. Faults of single messages are not among them: see `plan::Travel`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Fault {
    /// Two groups of nodes do not hear each other.
    Partition,
    /// One direction between two nodes is blocked.
    OneWay,
    /// The leader hears no node, or no node hears it, or both.
    IsolateLeader,
    /// A link is blocked and free in quick succession.
    Flap,
    /// A connection breaks.
    BreakLink,
    /// Power loss of one node, also while it starts.
    Crash,
    /// The process ends, as by kill -9; the system goes on.
    Kill,
    /// Power loss of a node that has just voted, again and again.
    CrashVoters,
    /// Power loss of a node that has just begun to lead, or to commit, again and again.
    CrashLeaders,
    /// Power loss of all nodes at one moment.
    CrashAll,
    /// The leader is asked to stop, and starts again later.
    StopLeader,
    /// SIGSTOP and SIGCONT.
    Pause,
    /// Each sync takes much longer.
    SlowDisk,
    /// Syncs do not return for a while.
    StallDisk,
    /// Power loss of one node, whose directory is lost.
    Wipe,
    /// Power loss of one node, whose directory comes back as an older copy.
    RollBack,
    /// Power loss of one node or of all; then one has the directory of another cluster.
    Foreign,
    /// The disk is full, or nearly so. If it copies on write, overwrites fail too.
    DiskFull,
    /// The wall clock jumps.
    ClockJump,
    /// All wall clocks run ahead by the same time, and are set back.
    ClocksAhead,
    /// A sync fails, and the node stops.
    SyncFails,
    /// A write fails, and the node stops.
    WriteFails,
    /// A bit flips in a sealed log segment or in a snapshot.
    Rot,
    /// A client loses its connection.
    LoseClient,
}

/// A fault that has struck.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Struck {
    /// Its number within the run.
    pub number: u64,
    /// Its kind.
    pub fault: Fault,
    /// The virtual time since the run began, in microseconds.
    pub at_micros: u64,
}

/// A later part of a fault, or its end.
#[derive(Clone, Copy, Debug)]
pub enum FaultStep {
    Crash(usize),
    Unblock(usize, usize),
    Block(usize, usize),
    Resume(usize),
    FreeDisk(usize),
    Clock(usize),
    AllClocks,
    SlowDown,
}

/// Delays that all nodes of a group have, on top of those of the plan.
#[derive(Clone, Copy, Debug)]
pub struct Slowness {
    pub sync: Duration,
    pub round_trip: Duration,
}

impl Slowness {
    pub const NONE: Slowness = Slowness { sync: Duration::ZERO, round_trip: Duration::ZERO };

    /// The longest delays with which a group must serve without tuning.
    pub const MAX: Slowness =
        Slowness { sync: Duration::from_secs(2), round_trip: Duration::from_millis(500) };

    /// Draws delays up to the longest ones.
    pub fn draw(rng: &mut Rng) -> Slowness {
        let mut part_of = |max: Duration| max * [0, 5, 20, 50, 100][rng.below(5) as usize] / 100;
        Slowness {
            sync: part_of(Slowness::MAX.sync),
            round_trip: part_of(Slowness::MAX.round_trip),
        }
    }
}

/// Draws the kinds that are on, each as often as its weight says.
pub fn draw(rng: &mut Rng) -> Vec<Fault> {
    let density = 1 + rng.below(4);
    let mut faults = Vec::new();
    for &fault in Fault::value_variants() {
        if rng.chance(density, 5) {
            let weight = 1 + rng.below(4);
            faults.extend((0..weight).map(|_| fault));
        }
    }
    faults
}
