//! The clients that send [bursts](crate::state::bursts).

use std::collections::BTreeMap;

use nodesync_base::types::Level;

use super::cluster::Cluster;
use crate::features::Feature;
use crate::journal::Checked;
use crate::resp::{encoded, take_all};
use crate::state::bursts::Burst;

/// The growth of a string by one command. A burst with the longest steps never fits.
const STEP_LENS: [u64; 3] = [2_000, 5_000, 10_000];

/// The bursts of a group.
///
/// Invariant: each burst has a string of its own, which no earlier burst writes.
#[derive(Debug, Default)]
pub struct Bursts {
    /// The client at each node.
    clients: BTreeMap<usize, usize>,
    /// The burst that waits for replies, with its client.
    open: Option<(usize, Burst)>,
    /// The number of bursts so far.
    count: u64,
}

impl Bursts {
    /// True if no burst waits for replies.
    pub fn are_answered(&self) -> bool {
        self.open.is_none()
    }

    /// At a heartbeat: judges the latest burst, and now and then sends the next one to this node.
    pub fn turn(&mut self, cluster: &mut impl Cluster, node: usize, level: Level) -> Checked {
        self.judge(cluster)?;
        // A restore of another group would take the string back in time. So groups wait for calm.
        let may_begin = !cluster.is_calm()
            && cluster.group().is_none()
            && self.open.is_none()
            && level.rules().has_memory_limit;
        if may_begin && cluster.rng().chance(1, 4) {
            let step_len = STEP_LENS[cluster.rng().below(STEP_LENS.len() as u64) as usize];
            self.send(cluster, node, "", step_len);
        }
        Ok(())
    }

    /// Sends a burst whose keys have this hash tag, and whose string grows in steps of this length.
    pub fn send(&mut self, cluster: &mut impl Cluster, node: usize, tag: &str, step_len: u64) {
        let known = self.clients.get(&node).copied();
        let client = known.unwrap_or_else(|| cluster.new_client(node));
        self.clients.insert(node, client);
        if !cluster.dial(client) {
            return;
        }
        self.count += 1;
        let burst = Burst::new(self.count, tag, step_len);
        let bytes: Vec<u8> = burst.lines().flat_map(encoded).collect();
        cluster.write(client, &bytes, false);
        self.open = Some((client, burst));
    }

    /// Ends the open burst if it has all its replies, or has lost its connection.
    fn judge(&mut self, cluster: &mut impl Cluster) -> Checked {
        let Some((client, burst)) = self.open.take() else { return Ok(()) };
        let Some(replies) = take_all(cluster.received(client), burst.lines().count()) else {
            self.open = cluster.is_connected(client).then_some((client, burst));
            return Ok(());
        };
        if replies.iter().any(|it| it.as_ref().is_err_and(|text| text.starts_with("OOM"))) {
            cluster.coverage().exercise(Feature::Bursts);
        }
        if let Some(invariant) = burst.broken_by(&replies) {
            return Err((invariant, format!("{:?}", Vec::from_iter(burst.lines().zip(replies)))));
        }
        Ok(())
    }
}
