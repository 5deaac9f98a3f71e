//! The scenario in which other requests hold all working memory of B.

use std::sync::Arc;
use std::time::Duration;

use nodesync_base::types::WorkingMemory;

use super::cold_replies::take_memory_of_b;
use super::means::{A, B};
use crate::groups::stage::{ClusterStage, follower};
use crate::scenario::HOLDS;
use crate::stage::Stage;

const MB: usize = 1 << 20;

/// After this time a transaction pauses for longer than [`AFTER_RELEASE`] between its attempts.
const SHORTAGE: Duration = Duration::from_millis(1_400);

/// Longer than such a pause. With [`SHORTAGE`] it is less than the request time-out.
const PAUSE_MAX: Duration = Duration::from_millis(700);

/// Enough for a request that is woken.
const AFTER_RELEASE: Duration = Duration::from_millis(400);

/// Five such names are packed in the working memory.
const NAME_LEN: usize = 60_000;

/// The payload of Redis for a string of 0x3f48 bytes. Version 12 needs no checksum.
fn payload() -> String {
    format!("\0\x7f\x48{}\x0c{}", "x".repeat(0x3f48), "\0".repeat(9))
}

pub(super) fn wait_for_working_memory(stage: &mut ClusterStage) {
    let long = "x".repeat(NAME_LEN);
    for number in 0..5 {
        stage.expect(B, &format!("SET {number}{long}{{b}} v"), "OK");
    }
    // The group A answers before B, so a listing has this name when it must begin anew.
    stage.expect(A, "SET x{a} v", "OK");
    stage.expect(B, &format!("SET word{{b}} {}", &long[..600]), "OK");
    stage.expect(B, &format!("SET long{{b}} {long}"), "OK");
    stage.expect(B, &format!("RPUSH list{{b}}{}", " x".repeat(9_000)), "9000");
    let script = "EVAL redis.call('INCR',KEYS[1])return(#string.rep('x',3e6)) 2 n{a} n{b}";
    let restore = |key| format!("RESTORE {key}{{b}} 0 {}", payload());
    let copies = "GETRANGE long{b} 0 -1; GETRANGE long{b} 1 -1";
    // The budget is such that the request is not small, and fits alone.
    let requests = [
        (4 * MB, "KEYS *x{?}".into(), &*long),
        (4 * MB, "LCS word{b} word{b} LEN".into(), "600"),
        (4 * MB, restore("first"), "OK"),
        (4 * MB, format!("MULTI; {}; EXEC", restore("second")), "[OK]"),
        (4 * MB, format!("MULTI; {copies}; INCR n{{a}}; EXEC"), &long),
        (16 * MB, "LPOS list{b} x COUNT 0".into(), "8999"),
        (16 * MB, script.into(), "3000000"),
    ];
    for (budget, lines, reply) in &requests {
        set_budget_of_b(stage, *budget);
        time_out(stage, lines);
        serve_after_release(stage, lines, reply);
    }
    // The requests that have timed out have had no effect.
    stage.expect(B, "INCR n{a}", "3");

    serve_from_spare_memory(stage, &format!("MULTI; {copies}; INCR n{{a}}; EXEC"), &long);

    // No release at B wakes a request of A, which therefore asks again.
    let taken = take_memory_of_b(stage);
    let client = stage.send_lines(follower(A), "KEYS *x{?}");
    stage.pass(SHORTAGE);
    drop(taken);
    let reply = stage.reply(&client);
    let counts = [reply.matches("x{a}").count(), reply.matches("x{b}").count()];
    stage.demand(HOLDS, &format!("{reply:.80} has each name once"), counts == [1, 5]);
}

fn set_budget_of_b(stage: &mut ClusterStage, bytes: usize) {
    stage.act(B, |world| {
        (0..world.nodes().len()).for_each(|node| world.node(node).limit_process(bytes, None));
    });
}

fn pools_of_b(stage: &ClusterStage) -> Vec<Arc<WorkingMemory>> {
    let processes = stage.worlds()[B].nodes().iter().filter_map(|node| node.process.as_ref());
    processes.map(|process| Arc::clone(process.writer.store().working_memory())).collect()
}

/// Goes on until an attempt at B has just failed, if the request makes any without a release.
fn pass_next_attempt(stage: &mut ClusterStage) {
    let pools = pools_of_b(stage);
    let shortages = || pools.iter().map(|pool| pool.shortages()).sum::<u64>();
    let before = shortages();
    stage.run_until(PAUSE_MAX, |_| shortages() > before);
    // The attempt ends, and joins the queue.
    stage.pass(Duration::from_millis(50));
}

/// The budget stays taken, so the transaction gets no turn. Yet it fits before its time-out.
fn serve_from_spare_memory(stage: &mut ClusterStage, lines: &str, expected: &str) {
    set_budget_of_b(stage, 4 * MB);
    let _taken = take_memory_of_b(stage);
    let client = stage.send_lines(follower(B), lines);
    stage.pass(SHORTAGE);
    pools_of_b(stage).iter().for_each(|pool| pool.set_spare(4 * MB));
    stage.pass(PAUSE_MAX + AFTER_RELEASE);
    let is_in_time = stage.replies_so_far(&client).is_some();
    let reply = stage.reply(&client);
    let is_served = is_in_time && reply.contains(expected);
    stage.demand(HOLDS, &format!("the spare memory serves {lines:.30}: {reply:.80}"), is_served);
    pools_of_b(stage).iter().for_each(|pool| pool.set_spare(0));
    set_budget_of_b(stage, 16 * MB);
}

fn time_out(stage: &mut ClusterStage, lines: &str) {
    let _taken = take_memory_of_b(stage);
    let client = stage.send_lines(follower(B), lines);
    let reply = stage.reply(&client);
    let is_refused = reply.starts_with("TRYAGAIN") || reply.starts_with("EXECABORT");
    stage.demand(HOLDS, &format!("{lines:.30} is refused, not {reply:.80}"), is_refused);
}

fn serve_after_release(stage: &mut ClusterStage, lines: &str, expected: &str) {
    let taken = take_memory_of_b(stage);
    let client = stage.send_lines(follower(B), lines);
    stage.pass(SHORTAGE);
    pass_next_attempt(stage);
    stage.demand(HOLDS, &format!("{lines:.30} waits"), stage.replies_so_far(&client).is_none());
    drop(taken);
    stage.pass(AFTER_RELEASE);
    let is_woken = stage.replies_so_far(&client).is_some();
    stage.demand(HOLDS, &format!("a release wakes {lines:.30}"), is_woken);
    let reply = stage.reply(&client);
    stage.demand(HOLDS, &format!("{lines:.30} is served: {reply:.80}"), reply.contains(expected));
}
