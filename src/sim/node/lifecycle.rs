//! The life of a process: it starts from its disk, ends in several ways, and is started again.

use std::time::Duration;

use nodesync_base::types::Members;
use nodesync_raft::replica::{Input, Recovered, Settings};
use nodesync_raft::wal::{WalError, WalOptions};
use nodesync_store::{Snapshot, Writer};

use crate::features::Feature;
use crate::mutant::Mutant;
use crate::state::clock::SKEW_MICROS;
use crate::state::{Death, Process, SimConnection, SimEvent, Unfinished, Unreadable};
use crate::words;
use crate::world::World;

/// The budget of a node with [`Feature::WorkingMemory`].
const WORKING_BYTES: usize = 256 << 10;

/// Its budget if scripts are suspended too, because each of them reserves a whole interpreter.
const SUSPENDING_WORKING_BYTES: usize = 16 << 20;

impl World {
    /// A process begins, with the content of its node's disk.
    pub fn start(&mut self, node: usize) {
        if self.nodes[node].process.is_some() || self.nodes[node].is_out {
            return;
        }
        let id = self.nodes[node].id;
        self.nodes[node].disk.reset_snapshots(self.plan.snapshot_limits);
        let interrupted = self.interrupt_start(node);
        let (mut recovered, snapshot) = match self.open_directory(node) {
            Ok(found) => found,
            // The power has failed once more, while the node recovered.
            Err(_) if interrupted => {
                self.die(node, Death::PowerCut);
                return self.start_again(node, 1_000);
            }
            Err(why) => return self.cannot_start(node, &why),
        };
        // The start has ended before the moment for which its interruption was planned.
        self.nodes[node].disk.files.kill();
        self.nodes[node].forget_damage();
        self.journal.check(self.oracle.elections.check_recovered_vote(&self.nodes[node]));
        self.copy_directory(node);
        let Some(incarnation) = self.claim(node) else { return };
        self.spoil_recovered(node, &mut recovered);
        let writer = self.load_store(node, snapshot, &mut recovered);
        self.oracle.note_start(&self.nodes[node], &recovered);
        if !self.nemesis.is_calm() && self.rng.chance(1, 4) {
            // The machine has restarted as well, and has set its clock.
            self.set_clock(node, SKEW_MICROS);
        }
        self.nodes[node].boot += 1 + self.rng.below(3);
        let boot = self.nodes[node].boot;
        self.nodes[node].boots.push(boot);
        self.choose_program(node);
        let program = self.nodes[node].program;
        let settings = Settings {
            id,
            members: self.snapshot_members(node, &writer),
            heard_members: self.oracle.members().clone(),
            boot,
            boots: self.nodes[node].boots.clone(),
            directory: self.nodes[node].incarnation,
            incarnation,
            level_known: program,
            level_max: program,
            memory_max: self.memory_max(node),
            wall_micros: self.wall(node),
            ..self.plan.settings.clone()
        };
        let handed = recovered.snapshot.index;
        let last = recovered.last_index();
        let what = || {
            let hard = words::hard(&recovered.hard);
            format!("STARTS boot {boot}, {hard}, snapshot {handed}, last {last}")
        };
        self.note(node, [1, boot, handed], what);
        let now = self.local(node);
        let rng = self.rng.fork();
        let process = Process::new(now, settings, recovered, writer, &self.plan, rng);
        self.install(node, process);
        self.record_status(node);
        for peer in (0..self.nodes.len()).filter(|&peer| peer != node) {
            let at = self.scheduler.now() + Duration::from_micros(self.rng.below(2_000));
            self.scheduler.at(at, SimEvent::Connect { from: node, to: peer, life: boot });
        }
        self.want_spare(node);
        self.schedule_sweep(node, Duration::from_millis(1));
        self.schedule_timers(node);
        self.start_archiving(node);
        self.set_tier_settings(node, self.nodes[node].tier);
    }

    /// Reads the log and its snapshot. The whole log is compared with its model first.
    fn open_directory(&mut self, node: usize) -> Result<(Recovered, Option<Snapshot>), Unreadable> {
        let log_id = self.nodes[node].incarnation;
        let segment_bytes = self.plan.segment_bytes;
        self.draw_tier_settings(node);
        self.nodes[node].disk.may_salvage = self.nodes[node].is_rotten();
        let disk = &mut self.nodes[node].disk;
        let (_, snapshot) = disk.open(log_id, segment_bytes)?;
        let options = WalOptions { segment_bytes, ..WalOptions::new(log_id) };
        let recovered = disk.reopen_with_cache(options, self.plan.settings.log_cache_bytes)?;
        Ok((recovered, snapshot))
    }

    /// The store with which a process begins.
    fn load_store(
        &mut self,
        node: usize,
        snapshot: Option<Snapshot>,
        log: &mut Recovered,
    ) -> Writer {
        let mut writer = Writer::new();
        if let Some(snapshot) = snapshot {
            writer.restore(self.spoil_snapshot(snapshot));
            writer.note_changed_keys();
        }
        if let Some(start) = self.nodes[node].traced_start.clone() {
            start.prepare(&writer.store());
        }
        self.open_index_cache(node, &writer.store());
        self.resume_promises(node, &writer, log.last_index());
        writer.store().overlays().put(&log.held);
        log.logged = writer.latest();
        if let Some(salvaged) = &self.nodes[node].disk.salvaged {
            writer.block_until_restore(log.snapshot.index + 1);
            log.logged = salvaged.outline.latest();
        }
        writer
    }

    /// The members in the snapshot with which a process begins.
    pub fn snapshot_members(&self, node: usize, writer: &Writer) -> Members {
        let salvaged = self.nodes[node].disk.salvaged.as_ref();
        let members = salvaged.map_or(writer.members(), |it| it.outline.members());
        members.cloned().unwrap_or_else(|| self.founders())
    }

    /// Gives a node its process, and starts the threads of that process.
    fn install(&mut self, node: usize, mut process: Process) {
        if self.plan.has(Feature::WorkingMemory) {
            let suspends = self.plan.has(Feature::SuspendedScripts);
            let bytes = if suspends { SUSPENDING_WORKING_BYTES } else { WORKING_BYTES };
            process.writer.store().working_memory().set_max(bytes);
        }
        process.is_hasty = self.mutant == Some(Mutant::ReadyAtOnce);
        let members = self.snapshot_members(node, &process.writer);
        self.nodes[node].process = Some(process);
        let history = &self.oracle.replicas[node];
        self.journal.check(history.check_recovered_members(&self.nodes[node], members));
        self.start_repair(node);
        self.open_kept_flushes(node);
        // In a server's order: the kept states pin their snapshots before the others are removed.
        let disk = &self.nodes[node].disk;
        let _ = disk.snapshots().remove_redundant(disk.synced.snapshot, disk.synced.last_index());
        self.start_groups(node);
        if let Some(life) = self.life(node).filter(|_| self.plan.has(Feature::Replicaof)) {
            self.scheduler.at_once(SimEvent::Follow { node, life });
        }
    }

    pub fn founders(&self) -> Members {
        let founders = self.nodes.iter().take(self.plan.founders).map(|node| node.id);
        Members::founders(&founders.collect::<Vec<_>>())
    }

    /// The incarnation of the node's directory, by which its peers know it. The first record of a
    /// new log claims the directory. `None` if the disk fails, and with it the start.
    fn claim(&mut self, node: usize) -> Option<u64> {
        let machine = &mut self.nodes[node];
        // The directory had a log and has none: to its peers it is another directory.
        if machine.has_log && machine.disk.is_new() {
            return Some(self.rng.bits());
        }
        if machine.disk.is_new() && machine.disk.begin_log().is_err() {
            self.die(node, Death::Killed);
            self.start_again(node, 1_000);
            return None;
        }
        machine.has_log = true;
        Some(machine.incarnation)
    }

    /// A node refuses its directory: the operator's part.
    fn cannot_start(&mut self, node: usize, why: &Unreadable) {
        let id = self.nodes[node].id;
        self.note(node, [22, 0, 0], || format!("CANNOT START: {why}"));
        match why {
            // If a file is rotten, records may be missing: a rotten last batch looks like a torn
            // write, if no later segment has begun.
            Unreadable::Forgotten(how) if !self.nodes[node].is_rotten() => {
                let how = format!("{id}: {how}");
                self.fail("what was synced is found again, and nothing else", how);
            }
            // An I/O error passes: try again.
            Unreadable::Log(WalError::Io(_)) => {
                self.die(node, Death::Killed);
                self.start_again(node, 1_000);
            }
            // With tiering, a start on an image needs space for its values.
            Unreadable::Snapshot(failed) if failed.lacks_space() => {
                self.die(node, Death::Killed);
                self.start_again(node, 1_000);
            }
            // Bits have flipped, and the node has noticed. It starts again with an empty directory.
            _ if self.nodes[node].is_rotten() => {
                self.die(node, Death::Killed);
                self.wipe(node);
                self.start_again(node, 1_000);
            }
            _ => self.fail("what was written can be read", format!("{id}: {why}")),
        }
    }

    /// The process dies, in the middle of whatever its threads are doing.
    pub fn die(&mut self, node: usize, death: Death) {
        let process = self.nodes[node].process.take();
        let (mut unfinished, rest) = match process {
            Some(mut process) => {
                self.load.lossy.insert((node, process.life));
                self.note(node, [2, process.life, 0], || format!("DIES: {}", words::death(death)));
                (process.storage.unfinished(), Some(process))
            }
            None => (Unfinished::default(), None),
        };
        // After kill -9 the system may have been given none of the unfinished work.
        if death == Death::Killed && self.rng.chance(1, 2) {
            unfinished = Unfinished::default();
        }
        self.record_status(node);
        if rest.is_some() {
            self.forget_deferred(node);
            self.links_of_the_dead(node);
            self.connections_of_the_dead(node);
        }
        self.nodes[node].disk.die(death, &mut self.rng, unfinished, rest);
    }

    /// The process exits by itself, because of `why`.
    pub fn exit(&mut self, node: usize, why: &str) {
        self.note(node, [23, 0, 0], || format!("EXITS: {why}"));
        self.die(node, Death::Killed);
        self.note_loss(node, false);
        self.start_again(node, 1_000);
    }

    /// The node is started within `millis`.
    pub fn start_again(&mut self, node: usize, millis: u64) {
        if self.nodes[node].is_out {
            return;
        }
        let at = self.soon(millis);
        self.scheduler.at(at, SimEvent::Start(node));
    }

    /// The process is asked to stop: it hands over the leadership and finishes what is under way.
    pub fn stop(&mut self, node: usize) {
        let Some(process) = &mut self.nodes[node].process else { return };
        if std::mem::replace(&mut process.stopping, true) {
            return;
        }
        let life = process.life;
        self.scheduler.at_once(SimEvent::StopCheck { node, life, checks_left: 50 });
        self.step(node, vec![Input::Stop]);
        // Nobody waits for an element any more.
        for connection in 0..self.connections.len() {
            let SimConnection { node: own, life: own_life, .. } = self.connections[connection];
            if (own, own_life) == (node, life) {
                self.has_turn_soon(connection);
            }
        }
    }

    /// A stopping process checks whether it has finished. After the last check it ends anyway.
    pub fn stop_check(&mut self, node: usize, checks_left: u32) {
        let Some(process) = &self.nodes[node].process else { return };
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
        let process = self.nodes[node].process.take();
        self.record_status(node);
        self.note(node, [25, 0, 0], || "STOPS".to_owned());
        self.forget_deferred(node);
        self.links_of_the_dead(node);
        self.connections_of_the_dead(node);
        drop(process);
        if let Err(error) = self.nodes[node].disk.close() {
            self.note(node, [26, 0, 0], || format!("the log was not closed cleanly: {error}"));
        }
        self.note_loss(node, false);
        self.start_again(node, 2_000);
    }
}
