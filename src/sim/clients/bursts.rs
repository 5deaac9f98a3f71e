//! The clients that send [bursts](crate::state::bursts).

use crate::features::Feature;
use crate::resp::{encoded, take_all};
use crate::state::bursts::Burst;
use crate::world::World;

/// The growth of a string by one command. A burst with the longest steps never fits.
const STEP_LENS: [u64; 3] = [2_000, 5_000, 10_000];

impl World {
    /// At a heartbeat: judges the latest burst, and now and then sends the next one to this node.
    pub fn tend_bursts(&mut self, node: usize) {
        self.judge_burst();
        // A restore of another group would take the string back in time. So groups wait for calm.
        let may_begin = !self.nemesis.is_calm()
            && self.membership.is_none()
            && self.bursts.open.is_none()
            && self.oracle.members.level().rules().has_memory_limit;
        if may_begin && self.rng.chance(1, 4) {
            let step_len = STEP_LENS[self.rng.below(STEP_LENS.len() as u64) as usize];
            self.send_burst(node, "", step_len);
        }
    }

    /// Sends a burst whose keys have this hash tag, and whose string grows in steps of this length.
    pub fn send_burst(&mut self, node: usize, tag: &str, step_len: u64) {
        let known = self.bursts.clients.get(&node).copied();
        let client = known.unwrap_or_else(|| self.add_reader(node));
        self.bursts.clients.insert(node, client);
        let Some(connection) = self.connect_client(client) else { return };
        self.bursts.count += 1;
        let burst = Burst::new(self.bursts.count, tag, step_len);
        let bytes: Vec<u8> = burst.lines().flat_map(encoded).collect();
        self.send_bytes(connection, &bytes, false);
        self.bursts.open = Some((client, burst));
    }

    /// Ends the open burst if it has all its replies, or has lost its connection.
    fn judge_burst(&mut self) {
        let Some((number, burst)) = self.bursts.open.take() else { return };
        let client = &mut self.load.clients[number];
        let Some(replies) = take_all(&mut client.replies, burst.lines().count()) else {
            self.bursts.open = client.connection.is_some().then_some((number, burst));
            return;
        };
        if replies.iter().any(|it| it.as_ref().is_err_and(|text| text.starts_with("OOM"))) {
            self.coverage.exercise(Feature::Bursts);
        }
        if let Some(invariant) = burst.broken_by(&replies) {
            self.fail(invariant, format!("{:?}", Vec::from_iter(burst.lines().zip(replies))));
        }
    }
}
