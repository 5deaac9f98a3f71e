//! In calm, a strong read at any node misses a key that has just expired, although no sweeper runs.

use super::federation::Federation;
use crate::checks::expiry::stall_sweeps;
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};
use crate::state::bursts::SELECT;
use crate::workloads::cluster::Cluster;

/// A plain read, one that is usually a transaction, and one in all groups.
const READS: [&str; 3] = ["GET overdue", "MGET overdue none{a} none{b} none{c}", "KEYS overdue"];

impl Federation {
    /// No reply has the key's name, which is also its value.
    pub fn read_expired_keys_in_calm(&mut self) {
        self.worlds.iter_mut().for_each(|world| stall_sweeps(world, true));
        for read in READS {
            let expiry =
                self.worlds.iter().map(|world| world.view().near_expiry()).max().unwrap_or(0);
            if !self.is_done(&format!("SET overdue overdue PXAT {expiry}")) {
                break;
            }
            self.wait("all clocks pass an expiry", SERVICE_MAX, |cluster| {
                cluster.worlds.iter().all(|world| world.view().has_passed(expiry))
            });
            let at = self.any_node();
            let begun = self.now;
            let client = self.send_lines(at, &format!("{SELECT}; {read}"));
            self.wait("fresh requests end", RECOVERY_MAX, |it| {
                it.replies_so_far(&client).is_some()
            });
            // A read does not wait for a log that has stalled.
            let took = self.now.since(begun);
            if self.worlds.iter().all(|world| took < world.plan().settings.disk_timeout)
                && let Some(Ok(seen)) = self.replies_so_far(&client).and_then(|mut all| all.pop())
            {
                self.coverage.count("reads after an expiry");
                if seen.to_string().contains("overdue") {
                    self.fail("a read after an expiry misses the key", format!("{read}: {seen}"));
                }
            }
        }
        self.worlds.iter_mut().for_each(|world| stall_sweeps(world, false));
        self.is_done("DEL overdue");
    }
}
