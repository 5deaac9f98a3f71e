//! Scenarios in which a request meets a lagging, lonely or dying node.

use std::time::Duration;

use nodesync_raft::replica::Input;

use super::means::{
    ELECTIONS, FOLLOWER, LEADER, MOMENT, SUCCESSOR, demand_case, expect, expect_of, expect_reply,
    run_to, send_from_new_client,
};
use crate::linearizability::{Action, Condition, Seen};
use crate::oracle::Oracle;
use crate::scenario::HOLDS;
use crate::stage::{SERVICE_MAX, Stage};

pub(super) fn read_at_lagging_follower(stage: &mut impl Stage) {
    const READ: &str = "EVAL return(redis.call('GET',KEYS[1])) 1 key";
    // After OOM this script runs again, and then only reads.
    const TRY_WRITE: &str =
        "EVAL redis.pcall('SET',KEYS[2],1)return(redis.call('GET',KEYS[1])) 2 key other";
    for read in ["GET key", READ, TRY_WRITE] {
        expect(stage, LEADER, "SET key old", "OK");
        // The first call of a script logs its text, and that entry would end the lag.
        expect(stage, FOLLOWER, read, r#""old""#);
        stage.threads(FOLLOWER).stall_apply(true);
        expect(stage, LEADER, "DEL key", "1");
        bound_memory(stage, u64::from(read == TRY_WRITE));
        let client = send_from_new_client(stage, FOLLOWER, read);
        stage.pass(MOMENT);
        stage.threads(FOLLOWER).stall_apply(false);
        expect_reply(stage, client, "nil");
        bound_memory(stage, 0);
    }
}

/// Gives all nodes a bound on their memory; 0 for none.
pub fn bound_memory(stage: &mut impl Stage, bytes: u64) {
    (FOLLOWER..=LEADER).for_each(|node| stage.node(node).step(vec![Input::MemoryBound(bytes)]));
    stage.pass(2 * MOMENT);
}

pub(super) fn work_beside_a_replay(stage: &mut impl Stage) {
    const VALUE_LEN: u64 = 3_000;
    // The entries reach the follower's log, but neither its store nor a snapshot.
    stage.threads(FOLLOWER).stall_apply(true);
    for job in 0..4 {
        let write = format!("SETRANGE job-{job} {} x", VALUE_LEN - 1);
        expect(stage, LEADER, &write, &VALUE_LEN.to_string());
    }
    stage.node(FOLLOWER).kill();
    let former_max = std::mem::replace(&mut stage.plan_mut().settings.memory_max, VALUE_LEN);
    stage.node(FOLLOWER).start();
    stage.plan_mut().settings.memory_max = former_max;
    stage.threads(FOLLOWER).stall_apply(true);
    // The data exceed the follower's new bound, during its replay and after it.
    for job in 0..2 {
        stage.pass(ELECTIONS);
        expect(stage, LEADER, "SET new-job 1", "OOM");
        // The longer name needs memory below the hard limit.
        expect(stage, LEADER, &format!("RENAME job-{job} finished-job-{job}"), "OK");
        stage.threads(FOLLOWER).stall_apply(false);
    }
    bound_memory(stage, former_max);
}

pub(super) fn fill_a_process(stage: &mut impl Stage) {
    // The member is no small result for this budget.
    const WORKING_BYTES: usize = 64 << 10;
    expect(stage, LEADER, &format!("SADD set {}", "m".repeat(600)), "1");
    expect(stage, LEADER, "SET old 1", "OK");
    bound_memory(stage, 0);

    stage.node(FOLLOWER).limit_process(WORKING_BYTES, Some(0));
    stage.pass(5 * MOMENT);
    expect(stage, LEADER, "SET new 1", "OOM");
    expect(stage, FOLLOWER, "SUNION set set", "OOM");
    expect(stage, FOLLOWER, "SCARD set", "1");
    expect(stage, FOLLOWER, "DEL old", "1");

    // Only its length shows that this write is too much for the follower.
    stage.node(FOLLOWER).limit_process(WORKING_BYTES, Some(300));
    stage.pass(5 * MOMENT);
    expect(stage, LEADER, &format!("SET new {}", "v".repeat(600)), "OOM");

    stage.node(FOLLOWER).limit_process(WORKING_BYTES, Some(1 << 20));
    stage.pass(5 * MOMENT);
    expect(stage, LEADER, "SET new 1", "OK");
    // No member has a `maxmemory`, and only the follower's process is too small for these.
    expect(stage, LEADER, "SETRANGE huge 1100000 x", "OOM");
    expect(stage, LEADER, "EVAL redis.call('SETRANGE',KEYS[1],1100000,'x') 1 huge", "OOM");
    expect(stage, LEADER, "SETRANGE long 9999 x", "10000");
    let client = send_from_new_client(stage, FOLLOWER, "SUNION set set");
    let reply = stage.await_replies(client, 1).pop();
    if !matches!(&reply, Some(Ok(Seen::List(members))) if members.len() == 1) {
        stage.fail(HOLDS, format!("the reply is {reply:?}, not the member"));
    }
    stage.node(FOLLOWER).limit_process(usize::MAX, None);
}

pub(super) fn swap_many_keys(stage: &mut impl Stage) {
    // The lists of 12,000 keys exceed the slack of the check of allocations.
    for part in ["a", "b", "c"] {
        let pairs = Vec::from_iter((0..4_000).map(|number| format!("{part}{number} 1")));
        expect(stage, LEADER, &format!("MSET {}", pairs.join(" ")), "OK");
    }
    expect(stage, LEADER, "SWAPDB 0 1", "OK");
    expect(stage, FOLLOWER, "EXISTS a1", "0");
    expect(stage, LEADER, "SWAPDB 1 0", "OK");
    expect(stage, FOLLOWER, "GET a1", r#""1""#);
    // The final checks compare whole states many times.
    expect(stage, LEADER, "FLUSHALL", "OK");
}

pub(super) fn stamp_first_part_only(stage: &mut impl Stage) {
    stage.plan_mut().limits.stamp_writes_max = 1;
    // The first value fills the backlog, which cannot drain without a majority.
    let len = stage.plan().settings.backlog_bytes_max;
    without_majority(stage, |stage| {
        let client = stage.clients().add_client(FOLLOWER);
        let set =
            |byte| Action::Set { value: vec![byte; len], when: Condition::Always, get: false };
        let own_key = format!("own{client}").into_bytes();
        stage.clients().send_requests(
            client,
            vec![(own_key, set(b'a')), (b"e".into(), set(b'b'))],
            true,
        );
        stage.wait("fresh requests end", SERVICE_MAX, |view| view.load.all_ended());
    });
    let Oracle { eventual, log, .. } = stage.oracle();
    stage.check(eventual.check_order(stage.nodes(), stage.view().load, log));
    without_majority(stage, |stage| {
        let write = format!("WITH eventual MSET one {0} two {0}", "x".repeat(len));
        expect(stage, FOLLOWER, &write, "UNKNOWN");
        expect(stage, FOLLOWER, "WITH eventual EXISTS one two", "1");
    });
}

/// Calls `act` while only the follower runs. Afterwards its eventual writes drain.
fn without_majority<S: Stage>(stage: &mut S, act: impl FnOnce(&mut S)) {
    (SUCCESSOR..=LEADER).for_each(|node| stage.node(node).kill());
    act(stage);
    (SUCCESSOR..=LEADER).for_each(|node| stage.node(node).start());
    stage.wait("all nodes agree", SERVICE_MAX, |it| it.all_drained() && it.all_agree());
}

pub(super) fn increment_undrained_write(stage: &mut impl Stage) {
    let client = stage.new_client(FOLLOWER);
    expect_of(stage, client, "CONSISTENCY eventual", "OK");
    // The leader drains a write after some milliseconds, so the INCR is usually first.
    for key in 0..5 {
        let lines = [format!("SET key{key} 5"), format!("INCR key{key}")];
        let reply = stage.pipeline(client, &lines).pop();
        if reply != Some(Ok(Seen::Integer(6))) {
            stage.fail(HOLDS, format!("the reply is {reply:?}, not 6"));
        }
    }
}

pub(super) fn delegate_to_dying_leader(stage: &mut impl Stage) {
    let client = stage.new_client(FOLLOWER);
    let rival = stage.new_client(LEADER);
    let limit = stage.now() + SERVICE_MAX;
    while !stage.oracle().requests.has_delegated() && !stage.has_failed() && stage.now() < limit {
        stage.send_line(rival, "INCR contested");
        stage.send_line(client, "EVAL return(redis.call('INCR',KEYS[1])) 1 contested");
        run_to(stage, Duration::from_millis(2), |view| view.oracle.requests.has_delegated());
    }
    demand_case(stage, "a round is delegated", stage.oracle().requests.has_delegated());
    stage.node(LEADER).kill();
    stage.pass(ELECTIONS);
}

pub(super) fn let_script_time_out(stage: &mut impl Stage) {
    stage.threads(FOLLOWER).stall_apply(true);
    let client =
        send_from_new_client(stage, FOLLOWER, "EVAL return(redis.call('INCR',KEYS[1])) 1 key");
    stage.pass(stage.plan().request_timeout + 5 * MOMENT);
    stage.threads(FOLLOWER).stall_apply(false);
    expect_reply(stage, client, "UNKNOWN");
    expect(stage, FOLLOWER, "GET key", r#""1""#);
}

pub(super) fn invent_errors(stage: &mut impl Stage) {
    const WORD_LEN: usize = 10_000;
    for letter in 'A'..='H' {
        let line = format!("EVAL return{{err=string.rep(ARGV[1],{WORD_LEN})}} 0 {letter}");
        expect(stage, FOLLOWER, &line, &letter.to_string().repeat(WORD_LEN));
    }
}

pub(super) fn leave_during_pop(stage: &mut impl Stage) {
    let idle = send_from_new_client(stage, FOLLOWER, "BLPOP nothing 0");
    let client = send_from_new_client(stage, FOLLOWER, "BLPOP jobs 0");
    stage.pass(MOMENT);
    let before = stage.oracle().commits();
    let popped = stage.view().coverage.popped;
    send_from_new_client(stage, LEADER, "RPUSH jobs job");
    // One entry pushes, and the next one pops.
    run_to(stage, SERVICE_MAX, |view| view.oracle.commits() >= before + 2);
    demand_case(stage, "the pop has no answer yet", stage.view().coverage.popped == popped);
    stage.hang_up(client);
    stage.hang_up(idle);
    stage.wait("elements are put back", SERVICE_MAX, |view| view.pops_are_idle());
    expect(stage, LEADER, "LPOP jobs 2", r#"["job"]"#);
}
