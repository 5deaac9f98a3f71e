//! The promises for a strong read that begins after a key's expiry: it misses the key, however late
//! the sweeper is, and it is answered also while the log cannot advance.

use std::time::Duration;

use super::ending::SERVICE_MAX;
use crate::features::Feature;
use crate::linearizability::Seen;
use crate::world::World;

const SET: &str = "SET overdue v PXAT {}";

/// Writes with a place for the expiry, each with a read that finds its key.
const CASES: [(&str, &str); 5] = [
    (SET, "GET overdue"),
    (SET, "KEYS overdue"),
    (SET, "EVAL return(redis.call('GET','overdue')) 0"),
    (SET, "EVAL return(redis.call('KEYS','overdue')) 0"),
    ("HSETEX overdue-hash PXAT {} FIELDS 1 f v", "HGET overdue-hash f"),
];

/// The TTL of the keys by the fastest clock.
const TTL_MS: u64 = 40;

impl World {
    /// Reads keys after their expiries, while no sweeper runs.
    pub fn read_expired_keys(&mut self) {
        if self.has_failed() {
            return;
        }
        self.wait_for_idle_logs();
        self.stall_sweeps(true);
        for (write, read) in CASES {
            let node = self.rng.below(self.nodes.len() as u64) as usize;
            let client = self.add_reader(node);
            // The first call of a script logs its text, and so brings the time.
            let _ = self.call(client, read);
            self.write_and_outlive(client, write);
            let begun = self.scheduler.now();
            let reply = self.call(client, read);
            let is_found = matches!(&reply, Ok(Seen::Value(_)))
                || matches!(&reply, Ok(Seen::List(names)) if !names.is_empty());
            // A read does not wait for a log that has stalled.
            if is_found && self.scheduler.now().since(begun) < self.plan.settings.disk_timeout {
                self.fail("a read after an expiry misses the key", format!("#{node}: {read}"));
            }
        }
        if self.plan.has(Feature::StuckLogs) && !self.has_failed() {
            self.read_without_ticks();
        }
        self.stall_sweeps(false);
    }

    /// No log has space for a tick.
    fn read_without_ticks(&mut self) {
        let client = self.add_reader(0);
        self.write_and_outlive(client, SET);
        self.wait_for_idle_logs();
        self.stick_logs(true);
        let is_served = (0..5).any(|_| {
            self.pass(Duration::from_millis(500));
            matches!(self.call(client, "GET overdue"), Ok(Seen::Value(_) | Seen::Nil))
        });
        if !is_served {
            self.fail("full disks stop no reads", format!("of an overdue key{}", self.describe()));
        }
        self.stick_logs(false);
        self.wait_for_idle_logs();
    }

    /// Writes a key, and runs until all clocks have passed its expiry.
    fn write_and_outlive(&mut self, client: usize, write: &str) {
        let expiry = self.near_expiry();
        // After a refusal the key is absent anyway.
        let _ = self.call(client, &write.replace("{}", &expiry.to_string()));
        self.wait("all clocks pass an expiry", SERVICE_MAX, |world| world.has_passed(expiry));
    }

    /// A time shortly ahead of all clocks, in milliseconds since 1970.
    pub fn near_expiry(&self) -> u64 {
        (0..self.nodes.len()).map(|node| self.wall(node) / 1000).max().unwrap_or(0) + TTL_MS
    }

    /// True if all clocks have passed this time, and a new entry would get a later one.
    pub fn has_passed(&self, expiry: u64) -> bool {
        self.nodes.iter().enumerate().all(|(node, machine)| {
            let replica = machine.process.as_ref().map(|it| it.shell.replica());
            let logged = replica.and_then(|it| it.entry_time(self.local(node)));
            self.wall(node) / 1000 > expiry && logged.is_none_or(|time| time.0 > expiry)
        })
    }

    /// Stops the sweep threads, or lets them go on.
    pub fn stall_sweeps(&mut self, is_stalled: bool) {
        for process in self.nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
            process.is_sweep_stalled = is_stalled;
        }
    }
}
