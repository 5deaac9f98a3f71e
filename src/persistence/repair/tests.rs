//! The timeouts of a catch-up. The simulator checks its results.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::NodeId;
use nodesync_raft::replica::{RepairInput, RepairStatus};
use nodesync_raft::testing::MemoryDisk;
use nodesync_raft::wal::{LogScrubber, Wal, WalOptions};
use nodesync_store::{GoodCopy, Snapshot, Writer};

use super::host::{FetchedState, Host, RepairEvent};
use super::message::{RepairMessage, Response};
use super::worker::Repair;
use crate::{Scrubber, Snapshots};

const LEADER: NodeId = NodeId(2);

/// An empty follower that lags beyond the log of its leader.
struct Follower {
    now: Now,
    snapshots: Snapshots<MemoryDisk>,
    log: LogScrubber<MemoryDisk>,
    live_peers: Vec<NodeId>,
    has_given_up: bool,
}

impl Follower {
    fn run(&mut self, repair: &mut Repair<MemoryDisk>, seconds: u64, live_peers: &[NodeId]) {
        self.live_peers = live_peers.to_vec();
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            repair.step(self);
            self.now += Repair::<MemoryDisk>::INTERVAL;
        }
    }
}

impl Host<MemoryDisk> for Follower {
    fn now(&self) -> Now {
        self.now
    }

    fn snapshots(&self) -> &Snapshots<MemoryDisk> {
        &self.snapshots
    }

    fn log(&self) -> &LogScrubber<MemoryDisk> {
        &self.log
    }

    fn status(&self) -> RepairStatus {
        let (peers, lags_behind) = (self.live_peers.clone(), Some((LEADER, 1)));
        RepairStatus { peers, lags_behind, ..RepairStatus::default() }
    }

    fn step(&mut self, _: RepairInput) {}

    fn send(&mut self, _: NodeId, _: Bytes) {}

    fn take_snapshot(&mut self) -> Option<(Snapshot, Box<dyn Send>)> {
        None
    }

    fn is_short_of_memory(&self) -> bool {
        false
    }

    fn is_interrupted(&self) -> bool {
        false
    }

    fn difference_bytes_max(&self) -> u64 {
        u64::MAX
    }

    fn heal(&mut self, _: Vec<GoodCopy>) {}

    fn install(&mut self, _: FetchedState<MemoryDisk>) -> bool {
        false
    }

    fn report(&mut self, event: RepairEvent<'_>) {
        self.has_given_up |= matches!(event, RepairEvent::FetchFailed(..));
    }
}

#[test]
fn a_catch_up_outlasts_short_suspicions_of_its_peer_but_no_long_one() {
    let snapshots = Snapshots::new(Arc::new(MemoryDisk::new()));
    let log = Wal::open(Arc::default(), WalOptions::new(1)).unwrap().0.scrubber();
    let mut node =
        Follower { log, now: Now(0), snapshots, live_peers: Vec::new(), has_given_up: false };
    let (writer, scrubber) = (Writer::new(), Scrubber::new(Duration::ZERO, 0));
    let repair = &mut Repair::new(writer.store(), Arc::default(), scrubber, Vec::new(), 0, 1_024);
    node.run(repair, 1, &[LEADER]);
    let opened = RepairMessage::Response(1, Response::Opened { index: 1, term: 1, bytes: 1_000 });
    repair.receive(&mut node, LEADER, &opened.to_bytes());
    for _ in 0..3 {
        node.run(repair, 2, &[]);
        node.run(repair, 1, &[LEADER]);
    }
    assert!(!node.has_given_up);
    node.run(repair, 5, &[]);
    assert!(node.has_given_up);
}
