//! The scenario in which MSETs of different keys share a transaction, and meet trouble.

use std::time::Duration;

use super::keys::bound_memory;
use super::means::{A, B, C, commits, end_doubt, leave_in_doubt, order_tag, serves_tag};
use crate::groups::oracle::transactions::SETTER_PREFIX;
use crate::groups::stage::{ClusterStage, Pending, follower};
use crate::scenario::{HOLDS, OCCURS};
use crate::stage::Stage;
use crate::state::{Address, TAGS};

/// The number of clients that write at once. The first may go alone, and the others then together.
const CROWD: usize = 5;

/// Enough for two attempts, and less than a group lets a branch wait for a lock.
const PROMPTLY: Duration = Duration::from_millis(200);

/// The key of a client in a group. Its name counts as that of a setter.
fn key(client: usize, group: usize) -> String {
    format!("{SETTER_PREFIX}{client}:{}", TAGS[group])
}

pub(super) fn join_writes(stage: &mut ClusterStage) {
    stage.worlds_mut().plan.travel_micros = 100;
    for world in stage.worlds_mut().iter_mut() {
        // The requests of a crowd must arrive within one commit delay.
        world.plan_mut().client_micros = 1;
        world.plan_mut().wake_micros = 1;
    }
    let before = commits(stage);
    let crowd = send_crowd(stage, follower(A), [A, B], "first");
    expect_crowd(stage, &crowd, "OK", [A, B], "first");
    stage.demand(HOLDS, "the writes share transactions", commits(stage) <= before + 2);
    stage.demand_path("joined writes committed");

    // At the first coordinator the lock is in another group, and at the second in its own.
    write_beside_locks(stage, follower(C), "remote");
    stage.demand_path("joined writes refused");
    write_beside_locks(stage, follower(B), "local");

    let leader = Address { group: B, node: 2 };
    let crowd = send_crowd(stage, follower(A), [A, B], "failover");
    stage.run_to("B prepares", |stage| !stage.committed().in_doubt(B).is_empty());
    stage.kill(leader);
    expect_crowd(stage, &crowd, "OK", [A, B], "failover");
    stage.revive(B);

    bound_memory(stage, 1);
    let crowd = send_crowd(stage, Address { group: A, node: 1 }, [A, B], "refused");
    expect_crowd(stage, &crowd, "OOM", [A, B], "failover");
    bound_memory(stage, 0);

    write_during_move(stage);
}

/// Each client of a crowd sets its keys in these two groups.
fn send_crowd(
    stage: &mut ClusterStage,
    at: Address,
    groups: [usize; 2],
    value: &str,
) -> Vec<Pending> {
    let send = |client| {
        let [one, other] = groups.map(|group| key(client, group));
        stage.send_lines(at, &format!("MSET {one} {value} {other} {value}"))
    };
    (0..CROWD).map(send).collect()
}

/// Each client gets this reply, and both its keys then have this value.
fn expect_crowd(
    stage: &mut ClusterStage,
    crowd: &[Pending],
    reply: &str,
    groups: [usize; 2],
    value: &str,
) {
    crowd.iter().for_each(|pending| stage.expect_reply(pending, reply));
    for client in 0..CROWD {
        let [one, other] = groups.map(|group| key(client, group));
        stage.expect(C, &format!("MGET {one} {other}"), &format!(r#"["{value}", "{value}"]"#));
    }
}

/// B keeps the keys of two clients locked. The others must not wait with them.
fn write_beside_locks(stage: &mut ClusterStage, at: Address, value: &str) {
    let locked = [1, 3];
    let [one, other] = locked.map(|client| key(client, B));
    leave_in_doubt(stage, &format!("MSET k{{a}} 1 {one} 1 {other} 1"), "OK", 5 * PROMPTLY);
    // A follower of B learns of the locks later than its log.
    stage.pass(PROMPTLY);
    let crowd = send_crowd(stage, at, [B, C], value);
    stage.pass(PROMPTLY);
    for (client, pending) in crowd.iter().enumerate() {
        let waits = stage.replies_so_far(pending).is_none();
        let fact = format!("client {client} waits only for a lock on its own key");
        stage.demand(HOLDS, &fact, waits == locked.contains(&client));
    }
    end_doubt(stage);
    expect_crowd(stage, &crowd, "OK", [B, C], value);
}

/// Crowds follow each other while the slot of their second keys moves from B to C.
fn write_during_move(stage: &mut ClusterStage) {
    let at = Address { group: A, node: 2 };
    order_tag(stage, B, B, C);
    for round in 0..100 {
        let is_last = serves_tag(stage, C, B);
        let value = format!("moving-{round}");
        let crowd = send_crowd(stage, at, [A, B], &value);
        if is_last {
            return expect_crowd(stage, &crowd, "OK", [A, B], &value);
        }
        crowd.iter().for_each(|pending| stage.expect_reply(pending, "OK"));
    }
    stage.fail(OCCURS, "never: the slot moves".into());
}
