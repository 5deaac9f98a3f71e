//! Scenarios of power cuts, snapshots and cold values.

use std::time::Duration;

use nodesync_base::types::TieringMode;
use nodesync_raft::replica::Input;
use nodesync_raft::testing::Shortage;
use nodesync_raft::wal::{Disk, Wal, WalOptions};

use super::means::{
    ELECTIONS, FOLLOWER, LEADER, MOMENT, SUCCESSOR, demand_case, expect, expect_of, run_to,
};
use crate::checks::ending::compare_states;
use crate::linearizability::Seen;
use crate::node::repair::SHORT_SCRUB_INTERVAL;
use crate::resp::encoded;
use crate::scenario::HOLDS;
use crate::stage::{SERVICE_MAX, Stage};
use crate::state::Death;
use crate::state::residency::TierSettings;
use crate::view::View;

/// A reader's delay is random, so only some rounds have a write between two swapped loads.
const READ_ROUNDS: usize = 50;

pub(super) fn cut_power_twice(stage: &mut impl Stage) {
    expect(stage, LEADER, "XADD stream 1 f v", r#""1-0""#);
    expect(stage, LEADER, "XGROUP CREATE stream g $", "OK");
    // No later request of this process lets the nodes forget this one.
    expect(stage, FOLLOWER, "INCR counter", "1");
    stage.node(FOLLOWER).step(vec![Input::TakeSnapshot]);
    stage.pass(ELECTIONS);
    stage.node(FOLLOWER).cut_power();
    expect(stage, LEADER, "INCR counter", "2");
    stage.node(FOLLOWER).start();
    expect(stage, FOLLOWER, "WITH eventual GET counter", r#""2""#);
    stage.wait("all nodes agree", SERVICE_MAX, |view| view.all_agree());
    compare_states(stage);

    stage.node(SUCCESSOR).cut_power();
    stage.node(LEADER).cut_power();
    expect(stage, FOLLOWER, "WITH eventual SET key 1", "OK");
    stage.pass(ELECTIONS);
    stage.node(FOLLOWER).cut_power();
}

pub(super) fn refuse_overwrites(stage: &mut impl Stage) {
    // The entry gets a segment of its own, and covers many sectors.
    let write = format!("SET long {}", "x".repeat(stage.plan().segment_bytes as usize + 6_000));
    for shortage in Shortage::ALL {
        let life = stage.nodes()[FOLLOWER].life();
        let files = &stage.nodes()[FOLLOWER].disk.files;
        files.set_shortage(Some(shortage));
        // The disk fills once it has made the file of that segment.
        files.fill_after(files.changes() + 1);
        expect(stage, LEADER, &write, "OK");
        stage.wait("the node reports its full disk", SERVICE_MAX, |view| {
            let process = view.nodes[FOLLOWER].process.as_ref();
            process.is_some_and(|it| it.shell.replica().status().disk_full)
        });
        stage.nodes()[FOLLOWER].disk.files.heal();
        stage.wait_for_idle_logs();
        demand_case(stage, "the node still runs", stage.nodes()[FOLLOWER].life() == life);
        stage.node(FOLLOWER).crash(Death::PowerCut);
        stage.node(FOLLOWER).start();
        stage.pass(ELECTIONS);
    }
}

pub(super) fn damage_the_log(stage: &mut impl Stage) {
    for node in [FOLLOWER, LEADER] {
        expect(stage, node, "WITH eventual SET key 1", "OK");
        let name = newest_segment(stage, node);
        let bit = stage.below(8 * 128) as usize;
        stage.nodes()[node].disk.files.flip_bit(&name, bit);
        stage.wait("a damaged segment is replaced", SERVICE_MAX + SHORT_SCRUB_INTERVAL, |it| {
            !it.nodes[node].disk.has(&name)
        });
        stage.node(node).cut_power();
        stage.node(node).start();
        stage.pass(ELECTIONS);
    }
    expect(
        stage,
        LEADER,
        &format!("SET long {}", "x".repeat(stage.plan().segment_bytes as usize)),
        "OK",
    );
    stage.pass(MOMENT);
    let files = stage.nodes()[FOLLOWER].disk.files.fork();
    let log_id = stage.nodes()[FOLLOWER].incarnation;
    let _ = files.remove(&newest_segment(stage, FOLLOWER));
    if Wal::open(files.into(), WalOptions::new(log_id)).is_ok_and(|(log, _)| !log.is_new()) {
        stage.fail("a start notices a missing segment", newest_segment(stage, FOLLOWER));
    }
}

fn newest_segment(stage: &impl Stage, node: usize) -> String {
    let names = stage.nodes()[node].disk.files.list().into_iter().flatten().map(|(name, _)| name);
    names.filter(|name| name.starts_with("wal-")).max().unwrap_or_default()
}

pub(super) fn snapshot_during_transfer(stage: &mut impl Stage) {
    // Each of the thirty chunks takes as long as a whole snapshot.
    stage.plan_mut().snapshot_micros = 50_000;
    stage.node(FOLLOWER).kill();
    stage.pass(ELECTIONS);
    // The log is longer than the data, so it is not kept for an absent follower.
    let write = format!("SET long {}", "x".repeat(20_000));
    (0..3).for_each(|_| expect(stage, LEADER, &write, "OK"));
    snapshot_leader(stage);
    stage.node(FOLLOWER).start();
    let is_sending = |view: &View<'_>| {
        let process = view.nodes[LEADER].process.as_ref();
        process.is_some_and(|it| it.storage.outgoing.contains_key(&FOLLOWER))
    };
    run_to(stage, SERVICE_MAX, is_sending);
    expect(stage, LEADER, "SET key 1", "OK");
    snapshot_leader(stage);
    demand_case(stage, "the older snapshot is still under way", is_sending(&stage.view()));
}

fn snapshot_leader(stage: &mut impl Stage) {
    stage.node(LEADER).step(vec![Input::TakeSnapshot]);
    stage.pass(MOMENT);
}

pub(super) fn race_with_cold_values(stage: &mut impl Stage) {
    write_during_snapshot(stage);
    (0..READ_ROUNDS).for_each(|round| write_between_loads(stage, round));

    // The transaction's read is evaluated after its write.
    keep_values_cold(stage, true);
    expect(stage, LEADER, "SET key old", "OK");
    let client = stage.new_client(LEADER);
    stage.pipeline(client, &["MULTI", "GET key", "SET key new"].map(String::from));
    expect_of(stage, client, "EXEC", r#"["old", OK]"#);
}

fn write_during_snapshot(stage: &mut impl Stage) {
    stage.plan_mut().snapshot_micros = 200_000;
    keep_values_cold(stage, false);
    expect(stage, LEADER, "SET key old", "OK");
    stage.node(LEADER).step(vec![Input::TakeSnapshot]);
    expect(stage, LEADER, "SET key new", "OK");
    stage.pass(5 * MOMENT);
    expect(stage, LEADER, "GET key", r#""new""#);
}

/// Two pipelined reads load side by side. The later one must not see an older state than any read
/// before it.
fn write_between_loads(stage: &mut impl Stage, round: usize) {
    keep_values_cold(stage, true);
    expect(stage, LEADER, &format!("MSET one old{round} two old{round}"), "OK");
    let client = stage.new_client(LEADER);
    let Some(connection) = stage.clients().connect_client(client) else { return };
    // An absent key needs no load, so its read runs only in its turn, after the first load.
    let reads = ["GET one", &format!("GET absent{round}"), "GET two"];
    stage.clients().send_bytes(connection, &reads.map(encoded).concat(), false);
    stage.pass(Duration::from_millis(2));
    expect(stage, LEADER, &format!("MSET one new absent{round} new two new"), "OK");
    let new = Ok(Seen::Value(b"new".into()));
    if let [earlier @ .., two] = &stage.await_replies(client, reads.len())[..]
        && earlier.contains(&new)
        && *two != new
    {
        stage.fail(HOLDS, format!("the reply {two:?} follows {earlier:?}"));
    }
}

/// The leader's values go to the disk after each entry if it `spills`, or else with snapshots.
fn keep_values_cold(stage: &mut impl Stage, spills: bool) {
    let mode = TieringMode::Always;
    let spill_share = if spills { 4 } else { 0 };
    stage.node(LEADER).set_tier_settings(TierSettings { mode, spill_share, ..Default::default() });
}
