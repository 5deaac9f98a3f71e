//! Scenarios of clients that wait for the elements of other groups' keys.

use std::time::Duration;

use super::means::{A, B, C, end_doubt, leave_in_doubt, move_tag};
use crate::groups::stage::{ClusterStage, Pending, follower};
use crate::scenario::{HOLDS, OCCURS};
use crate::stage::Stage;
use crate::state::Address;

const SECOND: Duration = Duration::from_secs(1);

/// Enough for a client to have had its first pop.
const QUEUED: Duration = Duration::from_millis(200);

/// The promise that no element stays behind while a client waits for it.
const SERVED: &str = "a waiting client gets the element of another group";

/// The promise that time alone ends the wait of XREADGROUP CLAIM.
const CLAIMED: &str = "a waiting consumer claims an idle entry";

/// A new client waits in a command.
fn block(stage: &mut ClusterStage, at: Address, line: &str) -> Pending {
    let pending = stage.send_lines(at, line);
    stage.pass(QUEUED);
    stage.demand(OCCURS, "the client waits", stage.replies_so_far(&pending).is_none());
    pending
}

/// Pushes a job at a node of C. The worker must get it within this time.
fn hand_over(stage: &mut ClusterStage, key: &str, worker: &Pending, limit: Duration) {
    stage.expect(C, &format!("RPUSH {key} job"), "1");
    stage.wait(SERVED, limit, |it| it.replies_so_far(worker).is_some());
    stage.expect_reply(worker, &format!(r#"["{key}", "job"]"#));
}

fn calls_for_elements(stage: &ClusterStage) -> u64 {
    stage.worlds().coverage.0.get("calls that wait for an element").copied().unwrap_or(0)
}

pub(super) fn wait_in_order(stage: &mut ClusterStage) {
    let nodes = [follower(A), follower(C), follower(A), Address { group: A, node: 1 }];
    // Now and then a node asks again while another one pops, and must keep its place.
    for _ in 0..8 {
        let workers = nodes.map(|at| block(stage, at, "BLPOP q{b} 0"));
        workers.iter().for_each(|worker| hand_over(stage, "q{b}", worker, QUEUED));
    }

    let keys: Vec<String> = (0..40).map(|number| format!("idle{number}{{b}}")).collect();
    let block = |key| stage.send_lines(follower(A), &format!("BLPOP {key} 0"));
    let idle: Vec<Pending> = keys.iter().map(block).collect();
    stage.pass(SECOND);
    let before = calls_for_elements(stage);
    stage.pass(2 * SECOND);
    let calls = calls_for_elements(stage) - before;
    stage.demand(HOLDS, &format!("{calls} calls are two a second"), (3..=5).contains(&calls));
    keys.iter().zip(&idle).for_each(|(key, worker)| hand_over(stage, key, worker, QUEUED));
}

pub(super) fn wait_through_failures(stage: &mut ClusterStage) {
    let keys = ["q{a}", "q{b}", "q{c}", "q{b}", "q{b}", "q{b}"];
    let workers = keys.map(|_| block(stage, follower(A), "BRPOP q{a} q{b} q{c} 0"));
    let mover = block(stage, follower(C), "BLMOVE from{b} to{a} LEFT LEFT 0");
    for (step, (key, worker)) in keys.iter().zip(&workers).enumerate() {
        match step {
            1 => stage.cluster.groups.break_links_to(B),
            3 => stage.kill(Address { group: B, node: 2 }),
            // The key comes to the workers' own group, and leaves it.
            4 => move_tag(stage, B, B, A),
            5 => move_tag(stage, B, A, C),
            _ => {}
        }
        hand_over(stage, key, worker, 2 * SECOND);
        if step == 3 {
            stage.revive(B);
        }
    }
    stage.expect(B, "RPUSH from{b} job", "1");
    stage.expect_reply(&mover, r#""job""#);
    stage.expect(B, "EXISTS q{a} q{b} q{c} from{b} to{a}", "1");
}

pub(super) fn claim_idle_entries(stage: &mut ClusterStage) {
    stage.expect(B, "XGROUP CREATE s{b} g 0 MKSTREAM; XADD s{b} 1 job a", r#""1-0""#);
    stage.expect(B, "XREADGROUP GROUP g dead STREAMS s{b} >; XLEN s{b}", "1");
    let claim = "XREADGROUP GROUP g heir BLOCK 0 CLAIM 2000 STREAMS s{b} >";
    for (deliveries, group) in (1..).zip([B, A, A, B, C]) {
        let worker = block(stage, follower(group), claim);
        match deliveries {
            3 => stage.kill(Address { group: B, node: 2 }),
            4 => move_tag(stage, B, B, A),
            5 => stage.expect(B, "XNACK s{b} g FAIL IDS 1 1", "1"),
            _ => {}
        }
        let limit = if deliveries == 5 { QUEUED } else { 3 * SECOND };
        stage.wait(CLAIMED, limit, |it| it.replies_so_far(&worker).is_some());
        let reply = stage.reply(&worker);
        let mut numbers = reply.trim_end_matches(']').rsplit(", ").map(str::parse::<u64>);
        let is_next = numbers.next() == Some(Ok(deliveries));
        let was_idle = matches!(numbers.next(), Some(Ok(2000..)));
        stage.demand(HOLDS, &format!("{reply} is idle, and counted"), is_next && was_idle);
        if deliveries == 3 {
            stage.revive(B);
            stage.expect(B, "XCLAIM s{b} g dead 0 1 JUSTID", r#"["1-0"]"#);
        }
    }
}

/// The index of the latest committed entry of group B.
fn entries_of_b(stage: &ClusterStage) -> u64 {
    stage.worlds()[B].view().oracle.commits()
}

pub(super) fn poll_in_vain(stage: &mut ClusterStage) {
    const POLLS: u64 = 30;
    stage.expect(B, "XGROUP CREATE s{b} g 0 MKSTREAM", "OK");
    for at in [follower(B), follower(A)] {
        for poll in [
            "XREADGROUP GROUP g c BLOCK 20 STREAMS s{b} >",
            "XREADGROUP GROUP g c CLAIM 60000 STREAMS s{b} >",
            "XAUTOCLAIM s{b} g c 60000 0",
            "BLPOP q{b} 0.02",
            "RPOPLPUSH q{b} r{b}",
        ] {
            let mut worker = stage.send_lines(at, poll);
            let empty = stage.reply(&worker);
            let before = entries_of_b(stage);
            for _ in 0..POLLS {
                stage.pass(SECOND / 10);
                worker = stage.send_more(&worker, poll);
                stage.expect_reply(&worker, &empty);
            }
            let entries = entries_of_b(stage) - before;
            stage.demand(HOLDS, &format!("{entries} entries for {poll}"), entries < POLLS * 2 / 3);
            let info = stage.send_lines(follower(C), "XINFO CONSUMERS s{b} g");
            let info = stage.reply(&info);
            let idle = info.split(r#""idle", "#).nth(1).and_then(|rest| rest.split(',').next());
            let is_seen = matches!(idle.map(str::parse::<u64>), Some(Ok(..2_000)));
            stage.demand(HOLDS, &format!("{info} shows {poll}"), is_seen || !poll.starts_with('X'));
        }
    }
    poll_at_lagging_follower(stage);

    // The time of a poll does not bring back a consumer that was deleted after it.
    let poll = "XREADGROUP GROUP g c BLOCK 20 STREAMS s{b} >";
    stage.expect(B, &format!("{poll}; {poll}; XGROUP DELCONSUMER s{{b}} g c"), "1");
    stage.pass(2 * SECOND);
    stage.expect(B, "XINFO CONSUMERS s{b} g", "[]");
    stage.expect(B, &format!("{poll}; XGROUP CREATECONSUMER s{{b}} g c"), "0");
}

/// A follower whose store lacks an acknowledged job must not report an empty queue.
fn poll_at_lagging_follower(stage: &mut ClusterStage) {
    for (poll, push) in [
        ("LPOP q{b}", "RPUSH q{b} job"),
        ("XREADGROUP GROUP g c STREAMS s{b} >", "XADD s{b} * name job"),
    ] {
        let worker = stage.send_lines(follower(B), poll);
        stage.reply(&worker);
        stage.act(B, |world| world.threads(follower(B).node).stall_apply(true));
        let producer = stage.send_lines(Address { group: B, node: 2 }, push);
        stage.reply(&producer);
        let worker = stage.send_more(&worker, poll);
        stage.pass(QUEUED);
        stage.act(B, |world| world.threads(follower(B).node).stall_apply(false));
        let reply = stage.reply(&worker);
        stage.demand(HOLDS, &format!("{reply} is the job"), reply.contains("job"));
    }
}

pub(super) fn wait_beside_stuck_lock(stage: &mut ClusterStage) {
    for at in [follower(B), follower(C)] {
        let stuck = block(stage, at, "BLPOP k{b} shared{b} 0");
        let others = ["shared{b}", "free{b}"];
        let workers = others.map(|key| block(stage, at, &format!("BLPOP {key} 0")));
        leave_in_doubt(stage, "MULTI; DEL k{a}; RPUSH k{b} late; EXEC", "[0, 1]", 3 * SECOND);
        others.iter().zip(&workers).for_each(|(key, it)| hand_over(stage, key, it, SECOND));
        end_doubt(stage);
        stage.expect_reply(&stuck, r#"["k{b}", "late"]"#);
    }
}
