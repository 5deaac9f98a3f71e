//! The life of a process: it starts from its disk, ends in several ways, and is started again.

use std::time::Duration;

use nodesync_base::types::{Index, Members};
use nodesync_persistence::read_promises;
use nodesync_raft::replica::{Input, Recovered, Settings};
use nodesync_raft::wal::{WalError, WalOptions};
use nodesync_store::{Snapshot, Writer};

use super::handle::Node;
use super::threads::Threads;
use crate::features::Feature;
use crate::mutant::Mutant;
use crate::scheduler::short_delay;
use crate::state::clock::SKEW_MICROS;
use crate::state::ids::id_of;
use crate::state::{Death, Process, SimEvent, Unfinished, Unreadable};
use crate::words;

/// The budget of a node with [`Feature::WorkingMemory`].
const WORKING_BYTES: usize = 256 << 10;

/// Its budget if scripts are suspended too, because each of them reserves a whole interpreter.
const SUSPENDING_WORKING_BYTES: usize = 16 << 20;

impl Node<'_> {
    /// A process begins, with the content of its node's disk.
    pub fn start(&mut self) {
        let node = self.position;
        if self.machine.process.is_some() || self.machine.is_out {
            return;
        }
        let id = self.machine.id;
        self.machine.disk.reset_snapshots(self.plan.snapshot_limits);
        let interrupted = self.threads().interrupt_start();
        let (mut recovered, snapshot) = match self.open_directory() {
            Ok(found) => found,
            // The power has failed once more, while the node recovered.
            Err(_) if interrupted => {
                self.die(Death::PowerCut);
                return self.threads().start_again(1_000);
            }
            Err(why) => return self.cannot_start(&why),
        };
        // The start has ended before the moment for which its interruption was planned.
        self.machine.disk.files.kill();
        self.machine.forget_damage();
        self.journal.check(self.oracle.elections.check_recovered_vote(self.machine));
        self.threads().copy_directory();
        let Some(incarnation) = self.claim() else { return };
        self.threads().spoil_recovered(&mut recovered);
        let writer = self.load_store(snapshot, &mut recovered);
        self.oracle.note_start(self.machine, &recovered);
        if !self.nemesis.is_calm() && self.rng.chance(1, 4) {
            // The machine has restarted as well, and has set its clock.
            self.threads().set_clock(SKEW_MICROS);
        }
        self.machine.boot += 1 + self.rng.below(3);
        let boot = self.machine.boot;
        self.machine.boots.push(boot);
        self.choose_program();
        let program = self.machine.program;
        let settings = Settings {
            id,
            members: self.snapshot_members(&writer),
            heard_members: self.heard_members(),
            boot,
            boots: self.machine.boots.clone(),
            directory: self.machine.incarnation,
            incarnation,
            level_known: program,
            level_max: program,
            memory_max: self.memory_max(),
            wall_micros: self.wall(),
            ..self.plan.settings.clone()
        };
        let handed = recovered.snapshot.index;
        let last = recovered.last_index();
        let what = || {
            let hard = words::hard(&recovered.hard);
            format!("STARTS boot {boot}, {hard}, snapshot {handed}, last {last}")
        };
        self.note([1, boot, handed], what);
        let now = self.local();
        let rng = self.rng.fork();
        let process = Process::new(now, settings, recovered, writer, self.plan, rng);
        self.install(process);
        self.threads().record_status();
        for peer in (0..self.peers.group_size()).filter(|&peer| peer != node) {
            let at = self.scheduler.now() + Duration::from_micros(self.rng.below(2_000));
            self.scheduler.at(at, SimEvent::Connect { from: node, to: peer, life: boot });
        }
        self.threads().want_spare();
        self.threads().schedule_sweep(Duration::from_millis(1));
        self.threads().schedule_timers();
        self.start_archiving();
        self.set_tier_settings(self.machine.tier);
    }

    /// Reads the log and its snapshot. The whole log is compared with its model first.
    fn open_directory(&mut self) -> Result<(Recovered, Option<Snapshot>), Unreadable> {
        let log_id = self.machine.incarnation;
        let segment_bytes = self.plan.segment_bytes;
        self.draw_tier_settings();
        self.machine.disk.may_salvage = self.machine.is_rotten();
        let disk = &mut self.machine.disk;
        let (_, snapshot) = disk.open(log_id, segment_bytes)?;
        let options = WalOptions { segment_bytes, ..WalOptions::new(log_id) };
        let recovered = disk.reopen_with_cache(options, self.plan.settings.log_cache_bytes)?;
        Ok((recovered, snapshot))
    }

    /// The store with which a process begins.
    fn load_store(&mut self, snapshot: Option<Snapshot>, log: &mut Recovered) -> Writer {
        let mut writer = Writer::new();
        if let Some(snapshot) = snapshot {
            writer.restore(self.threads().spoil_snapshot(snapshot));
            writer.note_changed_keys();
        }
        if let Some(start) = self.machine.traced_start.clone() {
            start.prepare(&writer.store());
        }
        self.threads().open_index_cache(&writer.store());
        self.threads().resume_promises(&writer, log.last_index());
        writer.store().overlays().put(&log.held);
        log.logged = writer.latest();
        if let Some(salvaged) = &self.machine.disk.salvaged {
            writer.block_until_restore(log.snapshot.index + 1);
            log.logged = salvaged.outline.latest();
        }
        writer
    }

    /// The members in the snapshot with which a process begins.
    fn snapshot_members(&self, writer: &Writer) -> Members {
        let salvaged = self.machine.disk.salvaged.as_ref();
        let members = salvaged.map_or(writer.members(), |it| it.outline.members());
        members.cloned().unwrap_or_else(|| self.founders())
    }

    /// Gives a node its process, and starts the threads of that process.
    fn install(&mut self, mut process: Process) {
        let node = self.position;
        if self.plan.has(Feature::WorkingMemory) {
            let suspends = self.plan.has(Feature::SuspendedScripts);
            let bytes = if suspends { SUSPENDING_WORKING_BYTES } else { WORKING_BYTES };
            process.writer.store().working_memory().set_max(bytes);
        }
        process.gauge.supply(process.writer.store().working_memory());
        process.is_hasty = self.mutant == Some(Mutant::ReadyAtOnce);
        let members = self.snapshot_members(&process.writer);
        self.machine.process = Some(process);
        let history = &self.oracle.replicas[node];
        self.journal.check(history.check_recovered_members(self.machine, members));
        self.threads().start_repair();
        self.threads().open_kept_flushes();
        // In a server's order: the kept states pin their snapshots before the others are removed.
        let disk = &self.machine.disk;
        let _ = disk.snapshots().remove_redundant(disk.synced.snapshot, disk.synced.last_index());
        self.start_groups();
        if let Some(life) = self.machine.life().filter(|_| self.plan.has(Feature::Replicaof)) {
            self.scheduler.at_once(SimEvent::Follow { node, life });
        }
    }

    /// The list that a start knows from `--join`. A node with peers learns it from their greetings.
    fn heard_members(&self) -> Members {
        match self.machine.named_members {
            Some(_) => Members::default(),
            None => self.oracle.members().clone(),
        }
    }

    fn founders(&self) -> Members {
        if let Some(named) = &self.machine.named_members {
            return named.clone();
        }
        let founders = (0..self.peers.group_size()).take(self.plan.founders).map(id_of);
        Members::founders(&founders.collect::<Vec<_>>())
    }

    /// The incarnation of the node's directory, by which its peers know it. The first record of a
    /// new log claims the directory. `None` if the disk fails, and with it the start.
    fn claim(&mut self) -> Option<u64> {
        let machine = &mut *self.machine;
        // The directory had a log and has none: to its peers it is another directory.
        if machine.has_log && machine.disk.is_new() {
            return Some(self.rng.bits());
        }
        if machine.disk.is_new() && machine.disk.begin_log().is_err() {
            self.die(Death::Killed);
            self.threads().start_again(1_000);
            return None;
        }
        machine.has_log = true;
        Some(machine.incarnation)
    }

    /// A node refuses its directory: the operator's part.
    fn cannot_start(&mut self, why: &Unreadable) {
        let id = self.machine.id;
        self.note([22, 0, 0], || format!("CANNOT START: {why}"));
        match why {
            // If a file is rotten, records may be missing: a rotten last batch looks like a torn
            // write, if no later segment has begun.
            Unreadable::Forgotten(how) if !self.machine.is_rotten() => {
                let how = format!("{id}: {how}");
                self.journal.fail("what was synced is found again, and nothing else", how);
            }
            // An I/O error passes, and so does a full disk: try again.
            Unreadable::Log(WalError::Io(_) | WalError::Full) => {
                self.die(Death::Killed);
                self.threads().start_again(1_000);
            }
            // With tiering, a start on an image needs space for its values.
            Unreadable::Snapshot(failed) if failed.lacks_space() => {
                self.die(Death::Killed);
                self.threads().start_again(1_000);
            }
            // Bits have flipped, and the node has noticed. It starts again with an empty directory.
            _ if self.machine.is_rotten() => {
                self.die(Death::Killed);
                self.wipe();
                self.threads().start_again(1_000);
            }
            _ => self.journal.fail("what was written can be read", format!("{id}: {why}")),
        }
    }

    /// The process dies, in the middle of whatever its threads are doing.
    pub fn die(&mut self, death: Death) {
        let process = self.machine.process.take();
        let (mut unfinished, rest) = match process {
            Some(mut process) => {
                self.load.lossy.insert((self.position, process.life));
                self.note([2, process.life, 0], || format!("DIES: {}", words::death(death)));
                (process.storage.unfinished(), Some(process))
            }
            None => (Unfinished::default(), None),
        };
        // After kill -9 the system may have been given none of the unfinished work.
        if death == Death::Killed && self.rng.chance(1, 2) {
            unfinished = Unfinished::default();
        }
        self.threads().record_status();
        if rest.is_some() {
            self.threads().forget_deferred();
            self.links().links_of_the_dead();
            self.connections_of_the_dead();
        }
        self.machine.disk.die(death, self.rng, unfinished, rest);
    }

    /// The process exits by itself, because of `why`.
    pub(super) fn exit(&mut self, why: &str) {
        self.note([23, 0, 0], || format!("EXITS: {why}"));
        self.kill();
        self.threads().start_again(1_000);
    }

    /// The process is asked to stop: it hands over the leadership and finishes what is under way.
    pub fn stop(&mut self) {
        let node = self.position;
        let Some(process) = &mut self.machine.process else { return };
        if std::mem::replace(&mut process.stopping, true) {
            return;
        }
        let life = process.life;
        self.scheduler.at_once(SimEvent::StopCheck { node, life, checks_left: 50 });
        self.step(vec![Input::Stop]);
        // Nobody waits for an element any more.
        for connection in 0..self.connections.len() {
            let end = &self.connections[connection];
            if end.node == node && end.life == life {
                self.threads().has_turn_soon(connection);
            }
        }
    }

    /// A stopping process checks whether it has finished. After the last check it ends anyway.
    pub fn stop_check(&mut self, checks_left: u32) {
        let node = self.position;
        let Some(process) = &self.machine.process else { return };
        let is_forwarding = process.groups.as_ref().is_some_and(|thread| !thread.groups.is_idle());
        let idle = process.shell.is_idle() && process.pops.borrow().is_idle() && !is_forwarding;
        if checks_left > 0 && !idle {
            let life = process.life;
            let checks_left = checks_left - 1;
            let at = self.scheduler.now() + Duration::from_millis(20);
            return self.scheduler.at(at, SimEvent::StopCheck { node, life, checks_left });
        }
        if !idle {
            self.load.lossy.insert((node, process.life));
        }
        let process = self.machine.process.take();
        self.threads().record_status();
        self.note([25, 0, 0], || "STOPS".to_owned());
        self.threads().forget_deferred();
        self.links().links_of_the_dead();
        self.connections_of_the_dead();
        drop(process);
        if let Err(error) = self.machine.disk.close() {
            self.note([26, 0, 0], || format!("the log was not closed cleanly: {error}"));
        }
        self.note_loss(false);
        self.threads().start_again(2_000);
    }

    /// Ends a node's process, and starts no other.
    pub fn kill(&mut self) {
        self.die(Death::Killed);
        self.note_loss(false);
    }

    /// Cuts the power of a node, and starts no process.
    pub fn cut_power(&mut self) {
        self.die(Death::PowerCut);
        self.note_loss(false);
    }

    /// The process dies, alone or with its machine.
    pub fn crash(&mut self, death: Death) {
        let ran = self.machine.process.is_some();
        // A power cut also strikes a machine without a process: its disk may have unsynced changes.
        if !ran && death == Death::Killed {
            return;
        }
        self.die(death);
        self.threads().spoil_disk();
        self.note_loss(false);
        if ran {
            // A supervisor starts it again at once, or an operator does so later.
            let delay_max_ms = if self.rng.chance(2, 3) { 50 } else { 3_000 };
            self.threads().start_again(delay_max_ms);
        }
    }
}

impl Threads<'_> {
    /// The node is started within `millis`.
    pub fn start_again(&mut self, millis: u64) {
        if self.machine.is_out {
            return;
        }
        let at = self.scheduler.now() + short_delay(self.rng, millis);
        self.scheduler.at(at, SimEvent::Start(self.position));
    }

    /// Gives a new writer the promises on the disk of a node whose log ends at `last`.
    pub fn resume_promises(&mut self, writer: &Writer, last: Index) {
        match read_promises(&*self.machine.disk.files) {
            Ok(promises) => writer.store().damage.resume(promises, last, &writer.store().published),
            Err(error) => self.journal.fail("every node recovers from its disk", error.to_string()),
        }
    }
}
