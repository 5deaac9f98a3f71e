//! The promises for a strong read that begins after a key's expiry: it misses the key, however late
//! the sweeper is, and it is answered also while the log cannot advance.

use std::time::Duration;

use super::stuck_logs::stick_logs;
use crate::features::Feature;
use crate::linearizability::Seen;
use crate::stage::{SERVICE_MAX, Stage};

const SET: &str = "SET overdue v PXAT {}";

/// Writes with a place for the expiry, each with a read that finds its key.
const CASES: [(&str, &str); 5] = [
    (SET, "GET overdue"),
    (SET, "KEYS overdue"),
    (SET, "EVAL return(redis.call('GET','overdue')) 0"),
    (SET, "EVAL return(redis.call('KEYS','overdue')) 0"),
    ("HSETEX overdue-hash PXAT {} FIELDS 1 f v", "HGET overdue-hash f"),
];

/// Reads keys after their expiries, while no sweeper runs.
pub(super) fn read_expired_keys(stage: &mut impl Stage) {
    if stage.has_failed() {
        return;
    }
    stage.wait_for_idle_logs();
    stall_sweeps(stage, true);
    for (write, read) in CASES {
        let node = stage.any_node();
        let client = stage.new_client(node);
        // The first call of a script logs its text, and so brings the time.
        let _ = stage.call(client, read);
        write_and_outlive(stage, client, write);
        let begun = stage.now();
        let reply = stage.call(client, read);
        let is_found = matches!(&reply, Ok(Seen::Value(_)))
            || matches!(&reply, Ok(Seen::List(names)) if !names.is_empty());
        // A read does not wait for a log that has stalled.
        if is_found && stage.now().since(begun) < stage.plan().settings.disk_timeout {
            stage.fail("a read after an expiry misses the key", format!("#{node}: {read}"));
        }
    }
    if stage.plan().has(Feature::StuckLogs) && !stage.has_failed() {
        read_without_ticks(stage);
    }
    stall_sweeps(stage, false);
}

/// No log has space for a tick.
fn read_without_ticks(stage: &mut impl Stage) {
    let client = stage.new_client(0);
    write_and_outlive(stage, client, SET);
    stage.wait_for_idle_logs();
    stick_logs(stage, true);
    let is_served = (0..5).any(|_| {
        stage.pass(Duration::from_millis(500));
        matches!(stage.call(client, "GET overdue"), Ok(Seen::Value(_) | Seen::Nil))
    });
    if !is_served {
        stage.fail(
            "full disks stop no reads",
            format!("of an overdue key{}", stage.view().describe()),
        );
    }
    stick_logs(stage, false);
    stage.wait_for_idle_logs();
}

/// Writes a key, and runs until all clocks have passed its expiry.
fn write_and_outlive(stage: &mut impl Stage, client: usize, write: &str) {
    let expiry = stage.view().near_expiry();
    // After a refusal the key is absent anyway.
    let _ = stage.call(client, &write.replace("{}", &expiry.to_string()));
    stage.wait("all clocks pass an expiry", SERVICE_MAX, |view| view.has_passed(expiry));
}

/// Stops the sweep threads, or lets them go on.
pub fn stall_sweeps(stage: &mut impl Stage, is_stalled: bool) {
    for process in stage.machines().iter_mut().filter_map(|node| node.process.as_mut()) {
        process.is_sweep_stalled = is_stalled;
    }
}
