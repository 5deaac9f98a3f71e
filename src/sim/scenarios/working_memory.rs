//! The scenario in which the working memory refuses and delays requests in each of its ways.

use std::sync::Arc;
use std::task::Waker;

use nodesync_base::types::{Consumer, NoMemory, QueuePlace, WorkingMemory};

use super::means::{FOLLOWER, LEADER, MOMENT, demand_case, expect, send_from_new_client};
use crate::scenario::HOLDS;
use crate::stage::Stage;

const WORKING_BYTES: usize = 1 << 20;

/// The length of a member and of each key's name. Neither is small for that budget.
const LONG_LEN: usize = 10_000;

/// A listing of fewer names would reserve no memory.
const LONG_KEYS: usize = 30;

const COMPUTATION: &str = "SUNION set set";

pub(super) fn run_short_of_working_memory(stage: &mut impl Stage) {
    let long = "x".repeat(LONG_LEN);
    expect(stage, LEADER, &format!("SADD set {long}"), "1");
    for key in 0..LONG_KEYS {
        expect(stage, LEADER, &format!("SET {long}{key} 1"), "OK");
    }
    let Some(process) = &stage.nodes()[FOLLOWER].process else { return };
    let pool = Arc::clone(process.writer.store().working_memory());

    refuse_running_work(stage, &pool);
    regain_memory_without_release(stage, &pool);
    pass_a_missed_turn(stage, &pool);

    stage.node(FOLLOWER).limit_process(usize::MAX, None);
    // The names would slow down the checks that follow.
    expect(stage, LEADER, "FLUSHALL", "OK");
}

/// A listing grows its reservation, and meets both variants of [`NoMemory`].
fn refuse_running_work(stage: &mut impl Stage, pool: &Arc<WorkingMemory>) {
    stage.node(FOLLOWER).limit_process(WORKING_BYTES, Some(0));
    expect(stage, FOLLOWER, "KEYS *", "OOM");

    stage.node(FOLLOWER).limit_process(WORKING_BYTES, None);
    let _held = pool.force(Consumer::Reply, WORKING_BYTES);
    expect(stage, FOLLOWER, "KEYS *", "TRYAGAIN");
    expect(stage, FOLLOWER, COMPUTATION, "TRYAGAIN");
}

/// Only the pool's tick tells a waiting read that the process has shrunk.
fn regain_memory_without_release(stage: &mut impl Stage, pool: &Arc<WorkingMemory>) {
    stage.node(FOLLOWER).limit_process(WORKING_BYTES, Some(0));
    // Alone, the read would get OOM instead of waiting.
    let _held = pool.force(Consumer::Reply, WORKING_BYTES / 8);
    let client = send_from_new_client(stage, FOLLOWER, COMPUTATION);
    stage.pass(5 * MOMENT);
    demand_case(stage, "the read waits for the process", pool.waiting() == 1);
    stage.node(FOLLOWER).limit_process(WORKING_BYTES, None);
    expect_result_soon(stage, pool, client, 0);
}

/// The first request of the queue never comes back, as if its thread ran a long script.
fn pass_a_missed_turn(stage: &mut impl Stage, pool: &Arc<WorkingMemory>) {
    let held = pool.force(Consumer::Reply, WORKING_BYTES);
    let mut absent = QueuePlace::default();
    let refusal = pool.acquire(Consumer::Request, WORKING_BYTES, &mut absent, Waker::noop()).err();
    demand_case(stage, "the pool is busy", refusal == Some(NoMemory::Busy(Consumer::Reply)));
    let client = send_from_new_client(stage, FOLLOWER, COMPUTATION);
    stage.pass(5 * MOMENT);
    drop(held);
    demand_case(stage, "the absent request is first", absent.has_turn());
    stage.pass(stage.plan().settings.heartbeat_interval);
    demand_case(stage, "the read waits for its turn", pool.waiting() == 2);
    expect_result_soon(stage, pool, client, 1);
}

/// The read must leave the queue long before its time-out, at which it would try again anyway.
fn expect_result_soon(stage: &mut impl Stage, pool: &WorkingMemory, client: usize, others: usize) {
    stage.pass(5 * MOMENT);
    if pool.waiting() != others {
        stage.fail(HOLDS, "the read still waits for memory that is free".into());
    }
    let reply = stage.await_replies(client, 1).pop();
    if !matches!(reply, Some(Ok(_))) {
        stage.fail(HOLDS, format!("the reply is {reply:?}, not the member"));
    }
}
