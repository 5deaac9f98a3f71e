//! The thread that repairs: it runs [`Repair`] as `node/workers/repair.rs` does.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::NodeId;
use nodesync_persistence::repair::{FetchedState, Host, Repair, RepairEvent};
use nodesync_persistence::{Scrubber, Snapshots};
use nodesync_raft::replica::{Input, RepairInput, RepairStatus};
use nodesync_raft::testing::MemoryDisk;
use nodesync_raft::wal::{LogScrubber, is_full};
use nodesync_store::{GoodCopy, Snapshot, SnapshotError};

use super::handle::Node;
use super::threads::Threads;
use crate::features::Feature;
use crate::oracle::cold_values::check_failed_reads;
use crate::state::SimEvent;
use crate::state::ids::position_of;

/// The time for one pass of the scrubber: the default of `--scrub-every`.
const SCRUB_INTERVAL: Duration = Duration::from_secs(86_400);

/// That time in a run whose blocks are damaged.
pub const SHORT_SCRUB_INTERVAL: Duration = Duration::from_secs(4);

impl Node<'_> {
    /// The thread takes a peer's message, or wakes up by itself.
    pub fn run_repair(&mut self, life: u64, message: Option<(NodeId, Bytes)>) {
        self.journal.check(check_failed_reads(self.machine, self.plan));
        let Some(mut repair) = self.machine.storage().and_then(|it| it.repair.take()) else {
            return;
        };
        let is_pressed = !self.nemesis.is_calm() && self.rng.chance(1, 20);
        let log = self.machine.disk.log_scrubber();
        let mut host = SimHost { node: self, log, is_pressed, failure: None };
        let mut pause = None;
        match message {
            Some((from, message)) => repair.receive(&mut host, from, &message),
            None if repair.step(&mut host) => pause = Some(Duration::from_millis(1)),
            None => pause = Some(Repair::<MemoryDisk>::INTERVAL),
        }
        let failure = host.failure;
        let Some(storage) = self.machine.storage() else { return };
        storage.repair = Some(repair);
        if let Some(why) = failure {
            self.exit(&why);
        } else if let Some(pause) = pause {
            self.scheduler
                .after(pause, SimEvent::Repair { node: self.position, life, message: None });
        }
    }
}

impl Threads<'_> {
    /// Starts the thread of a new process.
    pub(super) fn start_repair(&mut self) {
        let salvaged = self.machine.disk.salvaged.take().map(|it| it.records).unwrap_or_default();
        let now = self.local();
        let has_damage = self.plan.has(Feature::Repair);
        let Some(process) = &mut self.machine.process else { return };
        let store = process.writer.store();
        let life = process.life;
        if process.writer.is_torn() {
            process.shell.step(now, Input::Repair(RepairInput::NeedsState(true)));
        }
        let interval = if has_damage { SHORT_SCRUB_INTERVAL } else { SCRUB_INTERVAL };
        let scrubber = Scrubber::new(interval, life);
        // With short pieces, sums and digests take several calls, and some records fit no message.
        let piece_bytes = 128 << (2 * self.rng.below(4));
        let repair = Repair::new(store, Arc::default(), scrubber, salvaged, life, piece_bytes);
        process.storage.repair = Some(Box::new(repair));
        self.scheduler.at_once(SimEvent::Repair { node: self.position, life, message: None });
    }
}

struct SimHost<'a, 'b> {
    node: &'a mut Node<'b>,
    log: LogScrubber<MemoryDisk>,
    /// True if memory is short in this turn.
    is_pressed: bool,
    /// An error of the disk, which ends the process.
    failure: Option<String>,
}

impl Host<MemoryDisk> for SimHost<'_, '_> {
    fn now(&self) -> Now {
        self.node.local()
    }

    fn snapshots(&self) -> &Snapshots<MemoryDisk> {
        self.node.machine.disk.snapshots()
    }

    fn log(&self) -> &LogScrubber<MemoryDisk> {
        &self.log
    }

    fn status(&self) -> RepairStatus {
        let process = self.node.machine.process.as_ref();
        process.map(|it| it.shell.replica().repair_status()).unwrap_or_default()
    }

    fn step(&mut self, input: RepairInput) {
        self.node.step(vec![Input::Repair(input)]);
    }

    /// Unless the world is calm, messages are lost, doubled and reordered.
    fn send(&mut self, to: NodeId, message: Bytes) {
        let sender = &mut *self.node;
        let from = sender.machine.id;
        let node = position_of(to);
        let life = sender.network.reachable_life(sender.position, node);
        let mut copies = 1;
        let travel = sender.plan.travel.clone();
        if !sender.nemesis.is_calm() && sender.rng.chance(travel.lost, 1000) {
            copies = 0;
        } else if !sender.nemesis.is_calm() && sender.rng.chance(1, 10) {
            copies *= 2;
        }
        let Some(life) = life else { return };
        for _ in 0..copies {
            let micros = travel.delay_min_micros + sender.rng.below(travel.delay_spread_micros);
            let event = SimEvent::Repair { node, life, message: Some((from, message.clone())) };
            sender.scheduler.after(Duration::from_micros(micros), event);
        }
    }

    fn take_snapshot(&mut self) -> Option<(Snapshot, Box<dyn Send>)> {
        let writer = &self.node.machine.process.as_ref()?.writer;
        if writer.is_torn() { None } else { Some((writer.snapshot(), Box::new(()))) }
    }

    fn is_short_of_memory(&self) -> bool {
        self.is_pressed
    }

    fn is_interrupted(&self) -> bool {
        false
    }

    fn difference_bytes_max(&self) -> u64 {
        if self.is_pressed { 0 } else { u64::MAX }
    }

    fn heal(&mut self, copies: Vec<GoodCopy>) {
        self.node.heal(copies);
    }

    fn install(&mut self, state: FetchedState<MemoryDisk>) -> bool {
        let node = self.node.position;
        let from = state.from;
        // One thread writes all snapshots, in order.
        while self.node.machine.storage().is_some_and(|it| !it.snapshots.is_empty()) {
            self.node.snapshot_written();
        }
        if self.node.machine.life().is_none() {
            return false;
        }
        match state.import(self.snapshots(), &|| Ok(())) {
            Ok(snapshot) => {
                if self.node.plan.has(Feature::Repair) {
                    self.node.coverage.exercise(Feature::Repair);
                }
                self.node.accept_snapshot(from, snapshot);
                return true;
            }
            Err(SnapshotError::Io(error)) if is_full(&error) => {}
            Err(SnapshotError::Io(error)) => self.failure = Some(error.to_string()),
            Err(error) => {
                let how = format!("#{node} from {from}: {error}");
                self.node.journal.fail("kept and fetched records make up the state", how);
            }
        }
        false
    }

    fn report(&mut self, event: RepairEvent<'_>) {
        self.node.note([40, 0, 0], || format!("-- {event}"));
    }
}
