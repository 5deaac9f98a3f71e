//! Faults strike, go on and end.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Member, Members};

use crate::faults::{Fault, FaultStep, Slowness, Struck};
use crate::features::Feature;
use crate::name_of;
use crate::state::clock::SKEW_MICROS;
use crate::state::ids::position_of;
use crate::state::nemesis::Strike;
use crate::state::node::SimNode;
use crate::state::{Death, SimDisk, SimEvent};
use crate::world::World;

impl World {
    /// One fault strikes, and the next one is scheduled.
    pub fn fault(&mut self) {
        let age_micros = self.scheduler.age_micros();
        let drawn = self.nemesis.draw(&self.plan.faults, self.plan.fault_every_micros, age_micros);
        let Some(Strike { struck, rng, pause }) = drawn else { return };
        self.scheduler.after(pause, SimEvent::Fault);
        if let Some(Struck { number, fault, .. }) = struck {
            // The fault draws from its own generator, so it uses up no number of the world's.
            let usual = std::mem::replace(&mut self.rng, rng);
            self.strike(number, fault);
            self.rng = usual;
        }
    }

    fn strike(&mut self, number: u64, fault: Fault) {
        let size = self.nodes.len() as u64;
        let node = self.rng.below(size) as usize;
        let other = (node + 1 + self.rng.below(size.max(2) - 1) as usize) % self.nodes.len();
        let what = || format!("FAULT {number}: {} (other: #{other})", name_of(fault));
        self.note(node, [20, fault as u64, other as u64], what);
        match fault {
            Fault::Partition => self.partition(),
            Fault::OneWay => self.block_for_a_while(&[(node, other)]),
            Fault::IsolateLeader => self.isolate_leader(),
            Fault::Flap => self.flap(node, other),
            Fault::BreakLink => self.break_link(node, other),
            Fault::Crash => self.crash(node, Death::PowerCut),
            Fault::Kill => self.crash(node, Death::Killed),
            // These strike at their own moments: `after_vote`, `after_leading`.
            Fault::CrashVoters | Fault::CrashLeaders => {}
            Fault::CrashAll => {
                (0..self.nodes.len()).for_each(|node| self.crash(node, Death::PowerCut));
            }
            Fault::StopLeader => self.stop(self.leader().unwrap_or(node)),
            Fault::Pause => self.pause(node),
            Fault::SlowDisk => self.nodes[node].disk_slow_until = self.soon(1_000),
            Fault::StallDisk => self.nodes[node].disk_stalled_until = self.soon(3_000),
            Fault::Wipe => self.lose_directory(node),
            Fault::RollBack => self.roll_back(node),
            Fault::Foreign => self.place_foreign(node),
            Fault::DiskFull => self.fill_disk(node),
            Fault::ClockJump => self.jump_clock(node),
            Fault::ClocksAhead => self.advance_clocks(),
            Fault::SyncFails => self.nodes[node].disk.files.fail_next_sync(),
            Fault::WriteFails => self.nodes[node].disk.files.fail_next_write(),
            Fault::Rot => self.rot(node),
            Fault::LoseClient => self.lose_client(),
        }
    }

    /// A moment within the next `millis`. Short spans are more likely.
    pub fn soon(&mut self, millis: u64) -> Now {
        let bound = 1 + self.rng.below(millis * 1_000);
        self.scheduler.now() + Duration::from_micros(1 + self.rng.below(bound))
    }

    /// The node that leads. If several believe so, the one of the latest term.
    pub fn leader(&self) -> Option<usize> {
        let leaders = self.running().into_iter().filter_map(|node| {
            let process = self.nodes[node].process.as_ref()?;
            process.shell.replica().is_leader().then_some((self.oracle.replicas[node].term(), node))
        });
        leaders.max().map(|(_, node)| node)
    }

    /// Blocks links for some time.
    fn block_for_a_while(&mut self, links: &[(usize, usize)]) {
        let end = self.soon(4_000);
        for &(from, to) in links.iter().filter(|(from, to)| from != to) {
            self.network.block(from, to);
            self.scheduler.at(end, SimEvent::FaultStep(FaultStep::Unblock(from, to)));
        }
    }

    fn partition(&mut self) {
        let size = self.nodes.len();
        // Each bit puts one node on one of two sides.
        let side = self.rng.below(1 << size);
        let apart = |from: usize, to: usize| (side >> from & 1) != (side >> to & 1);
        let pairs = (0..size).flat_map(|from| (0..size).map(move |to| (from, to)));
        let links: Vec<_> = pairs.filter(|&(from, to)| apart(from, to)).collect();
        self.block_for_a_while(&links);
    }

    fn isolate_leader(&mut self) {
        let Some(leader) = self.leader() else { return };
        let (deaf, mute) = [(true, true), (true, false), (false, true)][self.rng.below(3) as usize];
        let mut links = Vec::new();
        for peer in (0..self.nodes.len()).filter(|&peer| peer != leader) {
            links.extend(deaf.then_some((peer, leader)));
            links.extend(mute.then_some((leader, peer)));
        }
        self.block_for_a_while(&links);
    }

    fn flap(&mut self, from: usize, to: usize) {
        if from == to {
            return;
        }
        let mut at = self.scheduler.now();
        for _ in 0..=self.rng.below(10) {
            at += Duration::from_micros(self.rng.below(100_000));
            self.scheduler.at(at, SimEvent::FaultStep(FaultStep::Block(from, to)));
            at += Duration::from_micros(self.rng.below(100_000));
            self.scheduler.at(at, SimEvent::FaultStep(FaultStep::Unblock(from, to)));
        }
    }

    /// A vote has left its node. A crash now shows whether the vote is durable (§5.2).
    pub fn after_vote(&mut self, node: usize) {
        let strikes = !self.nemesis.is_calm() && self.plan.faults.contains(&Fault::CrashVoters);
        if strikes && self.rng.chance(1, 5) {
            self.scheduler.at_once(SimEvent::FaultStep(FaultStep::Crash(node)));
        }
    }

    /// A node has begun to lead, or has learnt of its first commits. A leader that dies at these
    /// moments leaves the most unfinished work behind.
    pub fn after_leading(&mut self, node: usize) {
        let strikes = !self.nemesis.is_calm() && self.plan.faults.contains(&Fault::CrashLeaders);
        if strikes && self.rng.chance(2, 5) {
            let now = self.rng.chance(2, 3);
            let micros = if now { 0 } else { self.rng.below(4 * self.plan.sync_micros) };
            let at = self.scheduler.now() + Duration::from_micros(micros);
            self.scheduler.at(at, SimEvent::FaultStep(FaultStep::Crash(node)));
        }
    }

    /// Plans a power cut while a node recovers, by chance. True if it has planned one.
    pub fn interrupt_start(&mut self, node: usize) -> bool {
        let strikes = !self.nemesis.is_calm() && self.plan.faults.contains(&Fault::Crash);
        let interrupted = strikes && self.rng.chance(1, 6);
        if interrupted {
            let files = &self.nodes[node].disk.files;
            files.stop_after(files.changes() + self.rng.below(4));
        }
        interrupted
    }

    /// The process dies, alone or with its machine.
    pub fn crash(&mut self, node: usize, death: Death) {
        let ran = self.nodes[node].process.is_some();
        // A power cut also strikes a machine without a process: its disk may have unsynced changes.
        if !ran && death == Death::Killed {
            return;
        }
        self.die(node, death);
        self.spoil_disk(node);
        self.note_loss(node, false);
        if ran {
            // A supervisor starts it again at once, or an operator does so later.
            let delay_max_ms = if self.rng.chance(2, 3) { 50 } else { 3_000 };
            self.start_again(node, delay_max_ms);
        }
    }

    /// True if this node may lose its directory. Raft survives the loss of a minority's disks, so
    /// all nodes must have been full members, and only a minority may have lost or damaged
    /// something and not caught up since.
    pub fn may_lose_directory(&self, node: usize) -> bool {
        let loses = |(at, other): &(usize, &SimNode)| {
            *at == node || !other.ghosts.is_empty() || !other.is_sound()
        };
        let may_lose = |list: &Members| {
            // A learner may get its vote at any moment, before anybody knows of its loss.
            let votes = |member: &&Member| member.is_voter() || member.id == self.nodes[node].id;
            let voters = || list.iter().filter(votes).map(|member| position_of(member.id));
            let losing = voters().map(|at| (at, &self.nodes[at])).filter(loses).count();
            voters().all(|at| self.nodes[at].founded) && losing <= (voters().count() - 1) / 2
        };
        !self.nodes[node].is_out
            && self.oracle.log.seed_has_spread()
            && self.lists().into_iter().all(may_lose)
    }

    /// Power fails, and the directory is lost.
    fn lose_directory(&mut self, node: usize) {
        if self.may_lose_directory(node) {
            self.crash(node, Death::PowerCut);
            self.wipe(node);
        }
    }

    fn rot(&mut self, node: usize) {
        if self.may_lose_directory(node) {
            let rotten = self.nodes[node].disk.rot(&mut self.rng, self.plan.has(Feature::Tiering));
            self.note(node, [24, 0, 0], || {
                format!("ROT in {}", rotten.as_deref().unwrap_or("no file"))
            });
            self.nodes[node].rotten.extend(rotten);
        }
    }

    /// Gives a node an empty directory.
    pub fn wipe(&mut self, node: usize) {
        let incarnation = self.rng.bits();
        self.note(node, [21, incarnation, 0], || "LOSES ITS DIRECTORY".to_owned());
        self.nodes[node].incarnation = incarnation;
        self.replace_directory(node, SimDisk::default(), Vec::new(), false);
    }

    fn pause(&mut self, node: usize) {
        if self.nodes[node].process.is_some() && !self.nodes[node].paused {
            self.nodes[node].paused = true;
            let end = self.soon(3_000);
            self.scheduler.at(end, SimEvent::FaultStep(FaultStep::Resume(node)));
        }
    }

    /// The disk has space for a little more, or for nothing.
    fn fill_disk(&mut self, node: usize) {
        let end = self.soon(3_000);
        self.scheduler.at(end, SimEvent::FaultStep(FaultStep::FreeDisk(node)));
        let files = &self.nodes[node].disk.files;
        let space = self.rng.below(2 * self.plan.segment_bytes);
        files.set_capacity(Some(files.used_bytes() + space));
    }

    fn jump_clock(&mut self, node: usize) {
        const JUMP_MICROS: i64 = 3_000_000;
        self.set_clock(node, JUMP_MICROS);
        let end = self.soon(3_000);
        self.scheduler.at(end, SimEvent::FaultStep(FaultStep::Clock(node)));
    }

    /// All clocks are ahead together, so the nodes confirm each other's time.
    fn advance_clocks(&mut self) {
        const AHEAD_S: [i64; 4] = [10, 20, 3_600, 8 * 3_600];
        let ahead = AHEAD_S[self.rng.below(AHEAD_S.len() as u64) as usize] * 1_000_000;
        for node in 0..self.nodes.len() {
            self.set_clock(node, SKEW_MICROS);
            self.nodes[node].clock.jump(ahead);
        }
        let end = self.soon(3_000);
        self.scheduler.at(end, SimEvent::FaultStep(FaultStep::AllClocks));
    }

    /// A fault goes on, or ends.
    pub fn fault_step(&mut self, step: FaultStep) {
        match step {
            // The calm has freed all links, and spares all nodes.
            FaultStep::Unblock(..) | FaultStep::Block(..) | FaultStep::Crash(_)
                if self.nemesis.is_calm() => {}
            FaultStep::Crash(node) if self.nodes[node].process.is_some() => {
                self.crash(node, Death::PowerCut);
            }
            FaultStep::Crash(_) => {}
            FaultStep::Unblock(from, to) => self.unblock(from, to),
            FaultStep::Block(from, to) => self.network.block(from, to),
            FaultStep::Resume(node) if self.nodes[node].paused => self.resume(node),
            FaultStep::Resume(_) => {}
            FaultStep::SlowDown if self.nemesis.is_calm() => {}
            FaultStep::SlowDown => {
                self.nemesis.set_slowness(Slowness::draw(&mut self.rng));
                self.coverage.exercise(Feature::Slowness);
            }
            FaultStep::Clock(node) => self.set_clock(node, SKEW_MICROS),
            FaultStep::AllClocks => {
                (0..self.nodes.len()).for_each(|node| self.set_clock(node, SKEW_MICROS));
            }
            // It has freed all disks too, and its checks fill them again.
            FaultStep::FreeDisk(_) if self.nemesis.is_calm() => {}
            FaultStep::FreeDisk(node) => self.nodes[node].disk.files.set_capacity(None),
        }
    }
}
