//! The thread that repairs: it runs [`Repair`] as `node/workers/repair.rs` does.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::NodeId;
use nodesync_raft::replica::{Input, RepairInput, RepairStatus};
use nodesync_raft::testing::MemoryDisk;
use nodesync_raft::wal::{LogScrubber, is_full};
use nodesync_storage::repair::{FetchedState, Host, Repair, RepairEvent};
use nodesync_storage::{Scrubber, Snapshots};
use nodesync_store::{GoodCopy, Snapshot, SnapshotError};

use crate::features::Feature;
use crate::oracle::cold_values::check_failed_reads;
use crate::state::SimEvent;
use crate::state::ids::position_of;
use crate::world::World;

/// The time for one pass of the scrubber: the default of `--scrub-every`.
const SCRUB_INTERVAL: Duration = Duration::from_secs(86_400);

/// That time in a run whose blocks are damaged.
pub const SHORT_SCRUB_INTERVAL: Duration = Duration::from_secs(4);

impl World {
    /// Starts the thread of a new process.
    pub fn start_repair(&mut self, node: usize) {
        let salvaged =
            self.nodes[node].disk.salvaged.take().map(|it| it.records).unwrap_or_default();
        let now = self.local(node);
        let has_damage = self.plan.has(Feature::Repair);
        let Some(process) = &mut self.nodes[node].process else { return };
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
        self.scheduler.at_once(SimEvent::Repair { node, life, message: None });
    }

    /// The thread takes a peer's message, or wakes up by itself.
    pub fn run_repair(&mut self, node: usize, life: u64, message: Option<(NodeId, Bytes)>) {
        self.journal.check(check_failed_reads(&self.nodes[node], &self.plan));
        let Some(mut repair) = self.storage(node).and_then(|it| it.repair.take()) else { return };
        let is_pressed = !self.nemesis.is_calm() && self.rng.chance(1, 20);
        let log = self.nodes[node].disk.log_scrubber();
        let mut host = SimHost { world: self, log, node, is_pressed, failure: None };
        let mut pause = None;
        match message {
            Some((from, message)) => repair.receive(&mut host, from, &message),
            None if repair.step(&mut host) => pause = Some(Duration::from_millis(1)),
            None => pause = Some(Repair::<MemoryDisk>::INTERVAL),
        }
        let failure = host.failure;
        let Some(storage) = self.storage(node) else { return };
        storage.repair = Some(repair);
        if let Some(why) = failure {
            self.exit(node, &why);
        } else if let Some(pause) = pause {
            self.scheduler.after(pause, SimEvent::Repair { node, life, message: None });
        }
    }
}

struct SimHost<'a> {
    world: &'a mut World,
    log: LogScrubber<MemoryDisk>,
    node: usize,
    /// True if memory is short in this turn.
    is_pressed: bool,
    /// An error of the disk, which ends the process.
    failure: Option<String>,
}

impl Host<MemoryDisk> for SimHost<'_> {
    fn now(&self) -> Now {
        self.world.local(self.node)
    }

    fn snapshots(&self) -> &Snapshots<MemoryDisk> {
        self.world.nodes[self.node].disk.snapshots()
    }

    fn log(&self) -> &LogScrubber<MemoryDisk> {
        &self.log
    }

    fn status(&self) -> RepairStatus {
        let process = self.world.nodes[self.node].process.as_ref();
        process.map(|it| it.shell.replica().repair_status()).unwrap_or_default()
    }

    fn step(&mut self, input: RepairInput) {
        self.world.step(self.node, vec![Input::Repair(input)]);
    }

    /// Unless the world is calm, messages are lost, doubled and reordered.
    fn send(&mut self, to: NodeId, message: Bytes) {
        let world = &mut *self.world;
        let from = world.nodes[self.node].id;
        let node = position_of(to);
        let life = world.network.reachable_life(self.node, node);
        let mut copies = 1;
        let travel = world.plan.travel.clone();
        if !world.nemesis.is_calm() && world.rng.chance(travel.lost, 1000) {
            copies = 0;
        } else if !world.nemesis.is_calm() && world.rng.chance(1, 10) {
            copies *= 2;
        }
        let Some(life) = life else { return };
        for _ in 0..copies {
            let micros = travel.delay_min_micros + world.rng.below(travel.delay_spread_micros);
            let event = SimEvent::Repair { node, life, message: Some((from, message.clone())) };
            world.scheduler.after(Duration::from_micros(micros), event);
        }
    }

    fn take_snapshot(&mut self) -> Option<(Snapshot, Box<dyn Send>)> {
        let writer = &self.world.nodes[self.node].process.as_ref()?.writer;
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
        self.world.heal(self.node, copies);
    }

    fn install(&mut self, state: FetchedState<MemoryDisk>) -> bool {
        let node = self.node;
        let from = state.from;
        // One thread writes all snapshots, in order.
        while self.world.storage(node).is_some_and(|it| !it.snapshots.is_empty()) {
            self.world.snapshot_written(node);
        }
        if self.world.life(node).is_none() {
            return false;
        }
        match state.import(self.snapshots(), &|| Ok(())) {
            Ok(snapshot) => {
                if self.world.plan.has(Feature::Repair) {
                    self.world.coverage.exercise(Feature::Repair);
                }
                self.world.accept_snapshot(node, from, snapshot);
                return true;
            }
            Err(SnapshotError::Io(error)) if is_full(&error) => {}
            Err(SnapshotError::Io(error)) => self.failure = Some(error.to_string()),
            Err(error) => {
                let how = format!("#{node} from {from}: {error}");
                self.world.fail("kept and fetched records make up the state", how);
            }
        }
        false
    }

    fn report(&mut self, event: RepairEvent<'_>) {
        self.world.note(self.node, [40, 0, 0], || format!("-- {event}"));
    }
}
