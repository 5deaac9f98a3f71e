//! The threads of a node that send to its peers, and the thread of its failure detector.

use std::time::Duration;

use nodesync_raft::replica::detector::Liveness;
use nodesync_raft::replica::{Input, Pull};

use super::handle::Node;
use super::threads::Threads;
use crate::state::SimEvent;
use crate::state::ids::id_of;

impl Node<'_> {
    /// The detector thread takes news from its queue.
    pub fn detector_news(&mut self, peer: usize, refused: bool) {
        let now = self.local();
        let peer = id_of(peer);
        let Some(process) = &mut self.machine.process else { return };
        if refused {
            process.detector.refused(peer);
            self.step(vec![Input::PeerGone(peer)]);
        } else if process.detector.heard(now, peer) {
            let liveness = Liveness::Alive;
            self.step(vec![Input::Peer { peer, liveness }]);
        }
    }

    /// The thread of a link pulls messages until the replica has none left for the peer, or the
    /// link is full.
    pub fn pull(&mut self, to: usize) {
        let from = self.position;
        // From now on another pull may be scheduled.
        if let Some(process) = &mut self.machine.process {
            process.pulls.remove(&to);
        }
        let now = self.local();
        let peer = id_of(to);
        let bytes_max = self.plan.append_bytes_max;
        loop {
            if self.network.peer_life(from, to).is_none() {
                return;
            }
            let generation = self.network.generation(from, to);
            if self.network.is_full(from, to) {
                return self.threads().schedule_pull(to, Duration::from_millis(1));
            }
            let Some(process) = &mut self.machine.process else { return };
            match process.shell.pull(now, peer, bytes_max) {
                Some(Pull::Message(envelope)) => self.post(envelope),
                Some(Pull::Stored(append)) => self.send_stored(*append),
                Some(Pull::Snapshot(meta)) => self.send_snapshot(to, generation, meta),
                None => return,
            }
        }
    }
}

impl Threads<'_> {
    /// Sends news to the detector thread, behind the earlier ones.
    pub fn send_to_detector(&mut self, peer: usize, refused: bool) {
        let late = Duration::from_micros(self.rng.below(self.plan.wake_micros));
        let now = self.scheduler.now();
        let Some(process) = &mut self.machine.process else { return };
        process.detector_news_at = process.detector_news_at.max(now + late);
        let at = process.detector_news_at;
        let life = process.life;
        self.scheduler.at(at, SimEvent::DetectorNews { node: self.position, life, peer, refused });
    }

    /// Lets the thread of a link pull messages after `delay`.
    pub(super) fn schedule_pull(&mut self, to: usize, delay: Duration) {
        let Some(life) = self.machine.life() else { return };
        self.scheduler.after(delay, SimEvent::Pull { from: self.position, to, life });
    }
}
