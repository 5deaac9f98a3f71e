//! The nemesis: faults of nodes and links while clients work.
//!
//! The seed shuffles the kinds of faults and draws victims, shapes and times. A strike is one fault
//! or two; then everything is healed, and after a pause comes the next strike. Real processes do
//! not repeat their timing: the same seed gives the same sequence of faults, not the same run.
//!
//! A directory is wiped or damaged only while all nodes serve, one node at a time, and the next one
//! only after that node serves again: the product promises to survive no more. A node with a
//! damaged file must refuse to start with exit code 65, or serve if it does not need the damaged
//! bytes. A node with an older copy of its directory must catch up before it takes part; one with
//! the directory of another cluster must end with exit code 65. A node that ends by itself at any
//! other time is a violation.
//!
//! Among the faults are things that operators do, which must disturb nobody: a member is replaced,
//! a backup is taken and restored, and slots move. A move also begins right before each strike.

mod directories;
mod operators;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;
use nodesync_base::rng::Rng;
use nodesync_sim::name_of;
use rustix::process::Signal;

use crate::tools::verify::cluster::Cluster;
use crate::tools::verify::ending;
use crate::tools::verify::proxy::LinkMode;
use crate::tools::verify::workload::Board;
use crate::tools::watch::Watch;
pub use operators::Backup;

/// Time between two checks of the nodes.
const STEP: Duration = Duration::from_millis(20);
/// Time before the first strike.
const CALM: Duration = Duration::from_millis(800);
/// Least time before the end of the run for a strike, and for a node to rejoin.
const STRIKE_MIN: Duration = Duration::from_millis(1000);
const REJOIN_MIN: Duration = Duration::from_millis(2500);

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum FaultKind {
    /// A node is killed (SIGKILL) and restarted
    Kill,
    /// A node is stopped (SIGSTOP) and continued
    Pause,
    /// All nodes are killed at once
    All,
    /// Links are closed
    Cut,
    /// Links hold bytes back, in both directions or one, or delay them
    Stall,
    /// A node loses its directory
    Wipe,
    /// A bit flips in a sealed log segment or a snapshot
    Corrupt,
    /// A node's directory is replaced by an older copy of its own
    Rollback,
    /// A node's directory is replaced by that of the same member of another cluster
    Foreign,
    /// A member is removed, and joins again with an empty directory
    Replace,
    /// A backup is taken, and another cluster founded from it
    Backup,
    /// Slots move to another group, also while other faults strike
    Move,
    /// No faults
    None,
}

impl FaultKind {
    /// All kinds of faults that a cluster of groups of this size must survive.
    pub fn fitting(size: usize, groups: usize) -> Vec<FaultKind> {
        let all =
            FaultKind::value_variants().iter().copied().filter(|fault| *fault != FaultKind::None);
        all.filter(|fault| fault.fits(size) && fault.fits_groups(groups)).collect()
    }

    /// True if the fault can strike a cluster of this many groups.
    pub fn fits_groups(self, groups: usize) -> bool {
        match self {
            FaultKind::Move => groups > 1,
            // Both found a second cluster that must be like the whole first one.
            FaultKind::Foreign | FaultKind::Backup => groups == 1,
            _ => true,
        }
    }

    /// True if a group of this size must survive the fault.
    pub fn fits(self, size: usize) -> bool {
        match self {
            FaultKind::Kill
            | FaultKind::Pause
            | FaultKind::All
            | FaultKind::Backup
            | FaultKind::Move
            | FaultKind::None => true,
            FaultKind::Cut | FaultKind::Stall => size >= 2,
            // A lost disk needs a majority without that node: two of three.
            FaultKind::Wipe
            | FaultKind::Corrupt
            | FaultKind::Rollback
            | FaultKind::Foreign
            | FaultKind::Replace => size >= 3,
        }
    }
}

/// The cause of a run's early end.
#[derive(Debug)]
pub enum EndCause {
    /// A signal.
    Asked,
    /// A finding of a client.
    Finding,
    /// Behaviour of a node that breaks a promise.
    Violation(String),
    /// A failure of the machine.
    Io(io::Error),
}

impl From<io::Error> for EndCause {
    fn from(error: io::Error) -> EndCause {
        EndCause::Io(error)
    }
}

/// The faults of one run.
#[derive(Debug)]
pub struct Nemesis<'a> {
    cluster: &'a mut Cluster,
    board: &'a Board,
    watch: &'a Watch,
    rng: Rng,
    kinds: Vec<FaultKind>,
    /// The rest of a shuffled round of all kinds.
    deck: Vec<FaultKind>,
    time: Duration,
    activity: String,
    /// The directories of another cluster with the same members, once it was founded.
    foreign: Option<PathBuf>,
    /// The node that may end by itself, because its data is damaged or another's.
    may_end: Option<usize>,
    /// The number of backups taken, …
    backups_taken: usize,
    /// … and their contents.
    pub backups: Vec<Backup>,
    /// The number of strikes of each kind.
    pub struck: BTreeMap<FaultKind, u64>,
}

impl<'a> Nemesis<'a> {
    /// A nemesis that strikes with these kinds of faults for `time`.
    pub fn new(
        cluster: &'a mut Cluster,
        board: &'a Board,
        watch: &'a Watch,
        rng: Rng,
        kinds: Vec<FaultKind>,
        time: Duration,
    ) -> Nemesis<'a> {
        let (deck, struck) = (Vec::new(), BTreeMap::new());
        let activity = "all well".into();
        let (foreign, may_end) = (None, None);
        Nemesis {
            cluster,
            board,
            watch,
            rng,
            kinds,
            deck,
            time,
            activity,
            foreign,
            may_end,
            backups_taken: 0,
            backups: Vec::new(),
            struck,
        }
    }

    /// Strikes until the time is over, and leaves everything healed.
    pub fn run(&mut self) -> Result<(), EndCause> {
        let result = self.strikes();
        self.cluster.heal()?;
        result
    }

    fn strikes(&mut self) -> Result<(), EndCause> {
        self.wait(CALM)?;
        while let Some(fault) = self.draw() {
            self.activity = name_of(fault);
            match fault {
                FaultKind::Wipe => self.wipe()?,
                FaultKind::Corrupt => self.corrupt()?,
                FaultKind::Rollback => self.roll_back()?,
                FaultKind::Foreign => self.bring_foreign()?,
                FaultKind::Replace => self.replace()?,
                FaultKind::Backup => self.back_up()?,
                FaultKind::Move => self.move_slots()?,
                fault => self.strike(fault)?,
            }
            self.activity = "all well".into();
            let moment = self.millis(200, 1200);
            self.wait(moment.min(self.left()))?;
        }
        self.wait(self.left())
    }

    fn left(&self) -> Duration {
        self.time.saturating_sub(self.watch.elapsed())
    }

    /// The next kind of fault that fits into the remaining time, if any.
    fn draw(&mut self) -> Option<FaultKind> {
        let left = self.left();
        let fits = |fault: &FaultKind| match fault {
            FaultKind::None => false,
            FaultKind::Wipe
            | FaultKind::Corrupt
            | FaultKind::Rollback
            | FaultKind::Foreign
            | FaultKind::Replace
            | FaultKind::Backup => left > REJOIN_MIN,
            _ => left > STRIKE_MIN,
        };
        // Deal from a shuffled deck, so that a short run still sees every kind.
        if !self.deck.iter().any(fits) {
            self.deck = self.kinds.clone();
            for at in (1..self.deck.len()).rev() {
                self.deck.swap(at, self.rng.below(at as u64 + 1) as usize);
            }
        }
        let at = self.deck.iter().position(fits)?;
        Some(self.deck.remove(at))
    }

    fn millis(&mut self, least: u64, most: u64) -> Duration {
        Duration::from_millis(least + self.rng.below(most - least))
    }

    /// Waits, and checks the nodes meanwhile.
    fn wait(&mut self, time: Duration) -> Result<(), EndCause> {
        let until = self.watch.elapsed() + time;
        loop {
            self.check_nodes()?;
            let left = until.saturating_sub(self.watch.elapsed());
            if left.is_zero() {
                return Ok(());
            }
            std::thread::sleep(left.min(STEP));
        }
    }

    /// Ends the run on a signal, a finding, or a node that ended by itself.
    fn check_nodes(&mut self) -> Result<(), EndCause> {
        self.watch.show(self.board.requests(), &self.activity);
        if self.watch.must_stop() {
            return Err(EndCause::Asked);
        }
        if self.board.has_findings() {
            return Err(EndCause::Finding);
        }
        for (at, node) in self.cluster.nodes.iter_mut().enumerate() {
            if self.may_end != Some(at)
                && let Some(status) = node.take_exit_status()?
            {
                let (port, log) = (node.port, node.last_lines());
                let text = format!("node {port} ended by itself with {status}; its last lines:");
                return Err(EndCause::Violation(format!("{text}\n{log}")));
            }
        }
        Ok(())
    }

    /// Repeats the attempt until it succeeds. A violation if that takes too long.
    fn until<T>(
        &mut self,
        goal: &str,
        mut attempt: impl FnMut(&mut Self) -> Result<T, String>,
    ) -> Result<T, EndCause> {
        let started = self.watch.elapsed();
        loop {
            let error = match attempt(self) {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            if self.watch.elapsed() - started > ending::RECOVERY {
                let limit = ending::RECOVERY.as_secs();
                return Err(EndCause::Violation(format!("{goal}: not within {limit} s: {error}")));
            }
            self.wait(STEP)?;
        }
    }

    fn until_all_well(&mut self, after: &str) -> Result<(), EndCause> {
        self.until(&format!("all nodes serve {after}"), |nemesis| ending::all_well(nemesis.board))
    }

    /// Counts a strike and prints it.
    fn note(&mut self, fault: FaultKind, target: &str) {
        *self.struck.entry(fault).or_default() += 1;
        self.watch.print(&format!("{:<8} {target}", name_of(fault)));
    }

    /// A running node; in half of the draws the leader of a group, if one is known.
    fn victim(&mut self) -> usize {
        let size = self.cluster.nodes.len();
        let mut at = self.rng.below(size as u64) as usize;
        if self.rng.chance(1, 2) {
            let leader = ending::leader(self.board, self.cluster.group_of(at));
            let named = |port: u16| Some(i64::from(port)) == leader;
            at = self.cluster.nodes.iter().position(|node| named(node.port)).unwrap_or(at);
        }
        let runs = |at: &usize| self.cluster.nodes[*at].is_running();
        (at..at + size).map(|at| at % size).find(runs).unwrap_or(at)
    }

    /// Injects one fault, sometimes a second one beside it, and heals.
    fn strike(&mut self, fault: FaultKind) -> Result<(), EndCause> {
        let together = [FaultKind::Kill, FaultKind::Pause, FaultKind::Cut, FaultKind::Stall];
        let others: Vec<FaultKind> = self
            .kinds
            .iter()
            .copied()
            .filter(|other| *other != fault && together.contains(other))
            .collect();
        // The fault meets the move at some step. An earlier move may still refuse this order.
        if self.kinds.contains(&FaultKind::Move) && self.order_move().is_ok() {
            let head_start = self.millis(0, 60);
            self.wait(head_start)?;
        }
        let longest = if fault == FaultKind::All { 1000 } else { 3500 };
        let mut hold = self.millis(300, longest).min(self.left());
        self.begin(fault, hold)?;
        // Faults in combination find more: a third of the strikes overlaps with another kind.
        if !others.is_empty() && together.contains(&fault) && self.rng.chance(1, 3) {
            let delay = self.millis(0, 500).min(hold);
            self.wait(delay)?;
            hold -= delay;
            let other = others[self.rng.below(others.len() as u64) as usize];
            self.activity = format!("{} and {}", name_of(fault), name_of(other));
            self.begin(other, hold)?;
        }
        self.wait(hold)?;
        Ok(self.cluster.heal()?)
    }

    /// Injects a fault that is to last for `hold`.
    fn begin(&mut self, fault: FaultKind, hold: Duration) -> Result<(), EndCause> {
        let target = match fault {
            FaultKind::Kill => {
                let victim = self.victim();
                self.cluster.nodes[victim].kill()?;
                format!("node {}", self.cluster.nodes[victim].port)
            }
            FaultKind::Pause => {
                let victim = self.victim();
                self.cluster.nodes[victim].signal(Signal::STOP)?;
                format!("node {}", self.cluster.nodes[victim].port)
            }
            FaultKind::All => {
                for node in &mut self.cluster.nodes {
                    node.kill()?;
                }
                "all nodes".into()
            }
            FaultKind::Cut => {
                let reset = self.rng.chance(1, 2);
                self.links(LinkMode::Cut { reset })
            }
            _ => {
                let mode = match self.rng.below(4) {
                    0 => LinkMode::Stall { forth: true, back: true },
                    1 => LinkMode::Stall { forth: true, back: false },
                    2 => LinkMode::Stall { forth: false, back: true },
                    _ => LinkMode::Delay(self.millis(5, 80)),
                };
                self.links(mode)
            }
        };
        self.note(fault, &format!("{target}, for {} ms", hold.as_millis()));
        Ok(())
    }

    /// Sets some links of one group to `mode`. Returns their description.
    fn links(&mut self, mode: LinkMode) -> String {
        let victim = self.victim();
        let group = self.cluster.group_of(victim);
        let distance = 1 + self.rng.below(group.len() as u64 - 1) as usize;
        let other = self.cluster.neighbour(victim, distance);
        let mut half = self.rng.bits();
        // A split into two halves needs a node on each side.
        if (half >> victim) & 1 == (half >> other) & 1 {
            half ^= 1 << victim;
        }
        let shape = self.rng.below(5);
        for from in group.clone() {
            for to in group.clone().filter(|to| *to != from) {
                // Isolated node, broken pair, one-way pair, one-way node, split in two.
                let is_hit = match shape {
                    0 => from == victim || to == victim,
                    1 => (from, to) == (victim, other) || (from, to) == (other, victim),
                    2 => (from, to) == (victim, other),
                    3 => from == victim,
                    _ => (half >> from) & 1 != (half >> to) & 1,
                };
                if is_hit {
                    self.cluster.set_link(from, to, mode);
                }
            }
        }
        let port = |at: usize| self.cluster.nodes[at].port;
        let (victim, other) = (port(victim), port(other));
        let which = match shape {
            0 => format!("all links of node {victim}"),
            1 => format!("links between {victim} and {other}"),
            2 => format!("link from {victim} to {other}"),
            3 => format!("links from {victim}"),
            _ => {
                let side = group.filter(|at| (half >> at) & 1 == 0).map(port);
                let side: Vec<_> = side.map(|port| port.to_string()).collect();
                format!("links between {} and the others", side.join(", "))
            }
        };
        format!("{which}: {mode}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_gets_the_faults_that_it_must_survive() {
        let alone = [FaultKind::Kill, FaultKind::Pause, FaultKind::All, FaultKind::Backup];
        assert_eq!(FaultKind::fitting(1, 1), alone);
        assert!(!FaultKind::fitting(2, 1).contains(&FaultKind::Wipe));
        assert_eq!(FaultKind::fitting(3, 1).len(), 11);
        assert_eq!(FaultKind::fitting(3, 2).len(), 10);
        let names: Vec<_> = FaultKind::value_variants().iter().copied().map(name_of).collect();
        let released =
            "kill pause all cut stall wipe corrupt rollback foreign replace backup move none";
        assert_eq!(names.join(" "), released);
    }
}
