//! The scenario in which clients of A read long, cold values of B.

use std::time::Duration;

use nodesync_base::types::{Consumer, Reserved, TieringMode};

use super::means::{A, B};
use crate::groups::stage::{ClusterStage, follower};
use crate::scenario::HOLDS;
use crate::stage::Stage;
use crate::state::residency::TierSettings;

const KEYS: usize = 6;

/// Four values exceed the working memory.
const VALUE_LEN: usize = 70_000;

/// Longer than the request time-out of A, and shorter than half of that of B.
const SHORTAGE: Duration = Duration::from_secs(2);

/// Enough for a read, and far less than the rest of its time-out.
const AFTER_RELEASE: Duration = Duration::from_millis(500);

pub(super) fn read_cold_values_of_other_group(stage: &mut ClusterStage) {
    let all_cold =
        TierSettings { mode: TieringMode::Always, spill_share: 4, ..TierSettings::default() };
    stage.act(B, |world| {
        // In calm no operator changes these settings again.
        world.nemesis().calm_down();
        (0..world.nodes().len()).for_each(|node| world.node(node).set_tier_settings(all_cold));
    });
    let value = "x".repeat(VALUE_LEN);
    for key in 0..KEYS {
        stage.expect(B, &format!("SET long{key}{{b}} {value}"), "OK");
    }
    stage.pass(Duration::from_secs(1));

    read_value_above_budget(stage, &value.repeat(4));

    hold_up_replies(stage);
    let read = |key| stage.send_lines(follower(A), &format!("GET long{key}{{b}}"));
    let readers: Vec<_> = (0..KEYS).map(read).collect();
    let replies: Vec<String> = readers.iter().map(|reader| stage.reply(reader)).collect();
    let whole = replies.iter().filter(|reply| reply.contains(&value)).count();
    let refused = replies.iter().filter(|reply| reply.starts_with("TRYAGAIN")).count();
    stage.demand(HOLDS, "each reply is whole, or a refusal", whole + refused == replies.len());
    stage.demand(HOLDS, "a reader gets the value", whole > 0);

    let taken = take_memory_of_b(stage);
    let reader = stage.send_lines(follower(A), "MULTI; GET long0{b}; DEL none{b}; EXEC");
    stage.pass(SHORTAGE);
    drop(taken);
    let reply = stage.reply(&reader);
    stage.demand(HOLDS, &format!("{reply:.80} has the whole value"), reply.contains(&value));

    read_after_release(stage, &value);
}

/// A client of B waits in the queue of the working memory, and a release wakes it.
fn read_after_release(stage: &mut ClusterStage, value: &str) {
    let taken = take_memory_of_b(stage);
    let reader = stage.send_lines(follower(B), "GETRANGE long1{b} 0 -1");
    stage.pass(SHORTAGE);
    stage.demand(HOLDS, "a read waits for memory", stage.replies_so_far(&reader).is_none());
    drop(taken);
    stage.pass(AFTER_RELEASE);
    stage.demand(HOLDS, "a release wakes the read", stage.replies_so_far(&reader).is_some());
    let reply = stage.reply(&reader);
    stage.demand(HOLDS, &format!("{reply:.80} has the whole value"), reply.contains(value));
}

pub(super) fn take_memory_of_b(stage: &mut ClusterStage) -> Vec<Reserved> {
    let processes = stage.worlds()[B].nodes().iter().filter_map(|node| node.process.as_ref());
    processes
        .map(|process| process.writer.store())
        .map(|store| store.working_memory().force(Consumer::Reply, store.working_memory().max()))
        .collect()
}

/// The read loads a copy. As a replaced value it would exceed the budget, and end its reply.
fn read_value_above_budget(stage: &mut ClusterStage, value: &str) {
    stage.expect(B, &format!("SET longest{{b}} {value}"), "OK");
    stage.pass(Duration::from_secs(1));
    hold_up_replies(stage);
    let reader = stage.send_lines(follower(A), "GET longest{b}");
    let reply = stage.reply(&reader);
    stage.demand(HOLDS, &format!("{reply:.80} has the whole value"), reply.contains(value));
}

/// Keeps the next replies at B until it has counted their memory.
fn hold_up_replies(stage: &mut ClusterStage) {
    stage.cut_one_way(B, A, Duration::from_millis(250));
}
