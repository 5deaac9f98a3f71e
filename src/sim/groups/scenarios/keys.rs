//! Scenarios in which something else wants the keys of a transaction.

use std::time::Duration;

use nodesync_base::types::{Index, Level};
use nodesync_store::{Snapshot, Writer};

use super::means::{
    A, B, C, MSET, commits, end_doubt, leave_in_doubt, move_tag, order_tag, prepare, serves_tag,
};
use crate::features::Feature;
use crate::groups::calm::hold_contest;
use crate::groups::stage::{ClusterStage, follower};
use crate::nemesis::strikes::calm_down;
use crate::oracle::evictions::CACHES;
use crate::scenario::{HOLDS, OCCURS};
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};
use crate::state::Death;
use crate::workloads::cluster::Cluster;

/// The time for which B stays in doubt.
const DOUBT: Duration = Duration::from_secs(2);

/// A part of that time, in which the leader of B does all its regular work.
const WHILE: Duration = Duration::from_millis(700);

pub(super) const HOUR_MS: i64 = 3_600_000;

pub(super) fn move_in_doubt(stage: &mut ClusterStage) {
    leave_in_doubt(stage, MSET, "OK", DOUBT);
    order_tag(stage, B, B, C);
    stage.pass(2 * WHILE);
    stage.demand_path("portions frozen with a locked key");
    end_doubt(stage);
    stage.wait("a slot migration completes", SERVICE_MAX, |it| serves_tag(it, C, B));
    stage.expect(C, "MGET k{a} k{b}", r#"["1", "1"]"#);
}

pub(super) fn watch_across_moves(stage: &mut ClusterStage) {
    // One entry of a log, a script's run, and a transaction across groups each check a WATCH.
    let bodies = ["SET k{b} 1", "EVAL return(redis.call('SET',KEYS[1],1)) 1 k{b}", MSET];
    let cases = [
        ("absent", "[OK]"),
        ("missed", "[OK]"),
        ("early", "nil"),
        ("late", "nil"),
        ("expired", "nil"),
    ];
    for (from, to) in [(B, C), (C, B)] {
        let key = |name: &str| format!("{name}{to}{{b}}");
        let mut watchers = Vec::new();
        for (name, reply) in cases {
            for (body, place) in bodies.into_iter().flat_map(|it| [(it, from), (it, to)]) {
                let watcher = stage.send_lines(follower(place), &format!("WATCH {}", key(name)));
                stage.expect_reply(&watcher, "OK");
                watchers.push((watcher, body, reply));
            }
        }
        let come_and_go = |name| format!("SET {0} 1; DEL {0}", key(name));
        stage.expect(A, &format!("SET {} 1 PX 1", key("expired")), "OK");
        stage.expect(A, &come_and_go("early"), "1");
        // A DEL that finds nothing is no change, and must not hide an earlier change either.
        let delete_all = format!("DEL {}", ["missed", "early", "late"].map(key).join(" "));
        stage.expect(A, &delete_all, "0");
        move_tag(stage, B, from, to);
        stage.expect(A, &come_and_go("late"), "1");
        stage.expect(A, &delete_all, "0");
        for (watcher, body, reply) in watchers {
            let pending = stage.send_more(&watcher, &format!("MULTI; {body}; EXEC"));
            stage.expect_reply(&pending, reply);
        }
    }
}

pub(super) fn expire_in_doubt(stage: &mut ClusterStage) {
    stage.expect(B, "SET appended{b} old PX 400; SET kept{b} old PX 400", "OK");
    let lines = "MULTI; SET k{a} 1; APPEND appended{b} +; PERSIST kept{b}; EXEC";
    leave_in_doubt(stage, lines, "[OK, 4, 1]", DOUBT);
    stage.expect(B, "SET witness{b} 1 PX 400", "OK");
    stage.pass(2 * WHILE);
    stage.expect(B, "GET witness{b}", "nil");
    end_doubt(stage);
    // An APPEND at the time of `finish` would have made a new key without a TTL.
    stage.expect(B, "MGET appended{b} kept{b}", r#"[nil, "old"]"#);
    let is_swept = |it: &ClusterStage| it.committed()[B].store().stats().expires == 0;
    stage.wait("expired keys are deleted", SERVICE_MAX, is_swept);
}

/// Sets all clocks of B ahead, or back.
pub(super) fn shift_clocks(stage: &mut ClusterStage, millis: i64) {
    stage.worlds_mut()[B].machines().iter_mut().for_each(|node| node.clock.jump(millis * 1_000));
    stage.pass(WHILE / 2);
}

pub(super) fn set_ttls_at_different_log_times(stage: &mut ClusterStage) {
    shift_clocks(stage, HOUR_MS);
    stage.expect(B, "SET now{a} 1; SET now{b} 1", "OK");
    let [early, late] = [A, B].map(|place| stage.committed()[place].store().time().0);
    stage.demand(OCCURS, "the log of B is ahead", late > early + HOUR_MS.unsigned_abs() / 2);
    for coordinator in [A, B, C] {
        let lines = "MULTI; SET k{a} 1 EX 100; SET k{b} 1 EX 100; EXEC";
        stage.expect(coordinator, lines, "[OK, OK]");
        for (place, key) in [(A, "k{a}"), (B, "k{b}")] {
            let pending = stage.send_lines(follower(place), &format!("TTL {key}"));
            let ttl = stage.reply(&pending);
            let is_right = ttl.parse().is_ok_and(|ttl| (98..=101).contains(&ttl));
            stage.demand(HOLDS, &format!("{key} has 100 s, and not {ttl}"), is_right);
        }
    }
    read_own_expiries(stage);
}

/// A script sets a TTL and reads its end, within one group and across two.
fn read_own_expiries(stage: &mut ClusterStage) {
    const SCRIPT: &str = "redis.call('SET',KEYS[2],1)redis.call('SETEX',KEYS[1],100,1)\
        return(redis.call('PEXPIRETIME',KEYS[1]))";
    for (key, other) in [("k{a}", "now{a}"), ("k{a}", "now{b}"), ("k{b}", "now{a}")] {
        let pending = stage.send_lines(follower(A), &format!("EVAL {SCRIPT} 2 {key} {other}"));
        let seen = stage.reply(&pending);
        stage.expect(A, &format!("PEXPIRETIME {key}"), &seen);
    }
}

/// Gives the nodes of B a bound on their memory; 0 for none.
pub(super) fn bound_memory(stage: &mut ClusterStage, bytes: u64) {
    let world = &mut stage.worlds_mut()[B];
    // In calm, each heartbeat tells the replica of this bound, and no greedy client works.
    world.nemesis().calm_down();
    world.plan_mut().settings.memory_max = 1;
    world.plan_mut().calm_memory_max = bytes;
    stage.pass(WHILE / 2);
}

pub(super) fn reach_maxmemory_in_doubt(stage: &mut ClusterStage) {
    leave_in_doubt(stage, MSET, "OK", DOUBT);
    bound_memory(stage, 1);
    stage.expect(B, "SET other{b} 1", "OOM");
    end_doubt(stage);
    stage.expect(A, "MSET k{a} 2 k{b} 2", "OOM");
    stage.expect(C, "MGET k{a} k{b}", r#"["1", "1"]"#);
    // A deletion frees memory, so it is allowed.
    let deletion = stage.send_lines(follower(A), "DEL k{a} k{b}");
    stage.run_to("A replies", |it| it.replies_so_far(&deletion).is_some());
    // Its `finish` waits for this entry, which B refuses.
    stage.expect(A, "MSET other{a} 2 other{b} 2", "OOM");
    stage.expect_reply(&deletion, "2");
    stage.wait("a lock ends without a recovery", WHILE / 4, |it| it.committed().are_unlocked());
    reserve_in_doubt(stage);
    bound_memory(stage, 0);
}

fn reserve_in_doubt(stage: &mut ClusterStage) {
    bound_memory(stage, 1_000_000);
    let lines = "MULTI; SET k{a} 1; SETRANGE k{b} 699999 x; EXEC";
    leave_in_doubt(stage, lines, "[OK, 700000]", DOUBT);
    stage.expect(B, "SETRANGE other{b} 699999 x", "OOM");
    let mut bytes = Vec::new();
    let mut restored = Writer::new();
    stage.committed()[B].snapshot().write(&mut bytes).expect("a list takes all bytes");
    drop(restored.restore(Snapshot::read(&mut &bytes[..]).expect("it was just written")));
    let is_kept = restored.store().groups.locks.reserved_bytes() >= 700_000;
    stage.demand(HOLDS, "a snapshot keeps the reservation", is_kept);
    end_doubt(stage);
    stage.expect(B, "DEL k{b}; SETRANGE other{b} 699999 x; DEL other{b}", "1");
}

pub(super) fn evict_in_doubt(stage: &mut ClusterStage) {
    let select = format!("SELECT {}", CACHES[0]);
    stage.expect(A, &format!("CONFIG SET maxmemory-policy {}:allkeys-lru", CACHES[0]), "OK");
    stage.run_to("B evicts", |it| it.committed()[B].store().policies().any_evicts());
    stage.expect(B, &format!("{select}; MSET k{{b}} old other{{b}} old"), "OK");
    let lines = format!("{select}; MULTI; SET k{{a}} 1; APPEND k{{b}} +; EXEC");
    leave_in_doubt(stage, &lines, "[OK, 4]", DOUBT);
    stage.worlds_mut()[B].plan_mut().features =
        stage.worlds()[B].plan().features.with(Feature::Eviction);
    bound_memory(stage, 1);
    stage.pass(WHILE);
    stage.expect(B, &format!("{select}; WITH eventual MGET k{{b}} other{{b}}"), r#"["old", nil]"#);
    bound_memory(stage, 0);
    end_doubt(stage);
    stage.expect(B, &format!("{select}; GET k{{b}}"), r#""old+""#);
}

pub(super) fn write_eventually_in_doubt(stage: &mut ClusterStage) {
    leave_in_doubt(stage, "MULTI; INCR k{a}; INCR k{b}; INCR other{b}; EXEC", "[1, 1, 1]", DOUBT);
    stage.expect(B, "WITH eventual SET k{b} 7; WITH eventual MGET k{b} other{b}", r#"["7", nil]"#);
    stage.pass(WHILE);
    stage.demand_path("eventual writes to a locked key");
    stage.demand(HOLDS, "the write is held back", stage.committed().value("k{b}").is_none());
    stage.expect(B, "WITH eventual GET k{b}", r#""7""#);
    let strong = stage.send_lines(follower(C), "KEYS other{b}");
    stage.expect(C, "WITH eventual KEYS other{b}", "[]");
    end_doubt(stage);
    stage.expect_reply(&strong, r#"["other{b}"]"#);
    stage.expect(C, "MGET k{a} k{b} other{b}", r#"["1", "7", "1"]"#);
}

pub(super) fn purge_in_doubt(stage: &mut ClusterStage) {
    leave_in_doubt(
        stage,
        "MULTI; INCR k{a}; INCR k{b}; GET read{b}; EXEC",
        "[1, 1, nil]",
        2 * DOUBT,
    );
    stage.expect(B, "WITH eventual SET read{b} 7", "OK");
    stage.pass(WHILE);
    stage.demand_path("eventual writes to a locked key");
    stage.expect(B, "DEL one{b} two{b} three{b}", "0");
    // One tombstone stays, and shields the eventual write.
    purge_tombstones(stage, B, "busy{b}", 1);
    stage.expect(B, "WITH eventual GET read{b}", r#""7""#);
    end_doubt(stage);
    stage.expect(C, "MGET k{a} k{b} read{b}", r#"["1", "1", "7"]"#);

    let early = stage.send_lines(follower(A), "WATCH visitor{b}");
    stage.expect_reply(&early, "OK");
    stage.expect(B, "SET visitor{b} 1; DEL visitor{b}", "1");
    stage.expect(B, "DEL visitor{b}", "0");
    purge_tombstones(stage, B, "busy{b}", 0);
    let late = stage.send_lines(follower(A), "WATCH visitor{b}");
    stage.expect_reply(&late, "OK");
    move_tag(stage, B, B, C);
    for (watcher, reply) in [(early, "nil"), (late, "[OK]")] {
        let pending = stage.send_more(&watcher, "MULTI; SET k{b} 1; EXEC");
        stage.expect_reply(&pending, reply);
    }
}

/// Keeps a group's log busy with writes to a key, after which `left` tombstones must remain.
fn purge_tombstones(stage: &mut ClusterStage, group: usize, key: &str, left: u64) {
    for _ in 0..8 {
        stage.expect(group, &format!("SET {key} 1"), "OK");
        stage.pass(Duration::from_millis(200));
    }
    let mut processes = stage.worlds()[group].nodes().iter().flat_map(|node| &node.process);
    let are_gone = processes.all(|process| process.writer.store().stats().tombstones == left);
    stage.demand(HOLDS, "tombstones go", are_gone);
}

pub(super) fn flush_in_doubt(stage: &mut ClusterStage) {
    leave_in_doubt(stage, MSET, "OK", DOUBT);
    let flush = stage.send_lines(follower(C), "FLUSHDB");
    stage.pass(WHILE);
    stage.demand(HOLDS, "the flush waits", stage.replies_so_far(&flush).is_none());
    end_doubt(stage);
    stage.expect_reply(&flush, "OK");
    stage.expect(C, "EXISTS k{a} k{b}", "0");

    // A flush that is given up keeps no transaction out, even if the time of the log stands.
    shift_clocks(stage, HOUR_MS);
    leave_in_doubt(stage, MSET, "OK", DOUBT);
    shift_clocks(stage, -HOUR_MS);
    stage.send_lines(follower(C), "FLUSHDB");
    stage.pass(WHILE);
    stage.act(C, |world| world.node(0).crash(Death::Killed));
    end_doubt(stage);
    stage.settle();
    stage.expect(A, MSET, "OK");
}

/// The number of changes of a key that the nodes of B have noted. CHANGES, keyspace
/// notifications and the invalidations of caches are all made of these.
fn changes_of(stage: &ClusterStage, key: &str) -> usize {
    let changes = stage.worlds()[B].oracle().changes.between(0, Index::MAX);
    changes.filter(|change| change.key[..] == *key.as_bytes()).count()
}

pub(super) fn follow_changes_in_doubt(stage: &mut ClusterStage) {
    prepare(stage, follower(A), MSET);
    stage.act(A, |world| world.node(0).crash(Death::Killed));
    end_doubt(stage);
    stage.settle();
    stage.demand_path("transactions aborted after prepare");
    stage.demand(HOLDS, "an abort changes nothing", changes_of(stage, "k{b}") == 0);
    leave_in_doubt(stage, MSET, "OK", DOUBT);
    stage.pass(WHILE);
    stage.demand(HOLDS, "`prepare` changes nothing", changes_of(stage, "k{b}") == 0);
    end_doubt(stage);
    stage.pass(WHILE);
    stage.demand(HOLDS, "`finish` makes one change", changes_of(stage, "k{b}") == 1);
}

pub(super) fn call_older_group(stage: &mut ClusterStage) {
    stage.demand(OCCURS, "A is below the level", stage.committed().level(A) < Level::NEWER_OPTIONS);
    let corrected = "MULTI; SET k{b} 1; ZUNIONSTORE u{a} 2 z{a} z{a}; EVAL return(7) 0; EXEC";
    let newer = "MULTI; INCR k{b}; ZUNIONSTORE count{a} 1 z{a} AGGREGATE COUNT; EXEC";
    stage.expect(A, "ZADD z{a} 5 m", "1");
    for coordinator in [B, C] {
        stage.expect(coordinator, corrected, "[OK, 1, 7]");
        stage.expect(coordinator, newer, "ERR");
    }
    // A knows these commands, but not the type of their value.
    stage.expect(B, "TS.ADD series{b} 1 1", "1");
    for coordinator in [A, B, C] {
        for command in ["RENAME", "COPY", "EVAL return(redis.call('COPY',unpack(KEYS))) 2"] {
            stage.expect(coordinator, &format!("{command} series{{b}} series{{a}}"), "ERR");
        }
    }
    stage.expect(A, "COPY k{b} copy{a}", "1");
    stage.act(A, calm_down);
    stage.wait("all groups reach the newest level", RECOVERY_MAX, |it| {
        it.committed().level(A) == Level::NEWEST
    });
    stage.pass(3 * WHILE);
    stage.expect(C, newer, "[2, 1]");
    stage.expect(A, "RENAME series{b} series{a}", "OK");
}

pub(super) fn upgrade_one_group(stage: &mut ClusterStage) {
    stage.demand(
        OCCURS,
        "A is below the level",
        !stage.committed().level(A).rules().has_transactions,
    );
    for coordinator in [A, B, C] {
        stage.expect(coordinator, MSET, "CROSSSLOT");
        stage.expect(coordinator, "MGET k{a} k{b}", "[nil, nil]");
    }
    stage.expect(B, "JSON.SET document{a} $ 1", "ERR");
    stage.expect(B, "MSET k{b} 0 k{c} 0", "OK");
    // A client of the older group waits for a lock as any other does.
    let pending = stage.send_lines(follower(C), "MSET k{b} 2 k{c} 2");
    stage.run_to("C commits", |stage| commits(stage) == 2);
    stage.cut(B, C, 10 * WHILE);
    stage.expect_reply(&pending, "OK");
    stage.demand(OCCURS, "B is in doubt", !stage.committed().in_doubt(B).is_empty());
    let pending = stage.send_lines(follower(A), "KEYS k*");
    let reply = stage.reply(&pending);
    stage.demand(HOLDS, &format!("{reply} is a refusal"), reply.ends_with("was not done"));
    stage.pass(WHILE);
    stage.demand_path("calls of an older group that were put off");
    // The lock makes this script a transaction, in which the log of A must take no part.
    stage.demand(OCCURS, "B is still in doubt", !stage.committed().in_doubt(B).is_empty());
    let script =
        stage.send_lines(follower(A), "EVAL return(redis.call('APPEND',KEYS[1],'')) 1 k{b}");
    stage.expect(A, "GET k{b}", r#""2""#);
    stage.expect_reply(&script, "1");
    stage.cut(A, C, RECOVERY_MAX + SERVICE_MAX);
    stage.act(A, calm_down);
    stage.wait("all groups reach the newest level", RECOVERY_MAX, |it| {
        it.committed().level(A) == Level::NEWEST
    });
    follow_key_to_group_that_seems_old(stage);
    stage.pass(WHILE);
    [A, B, C].into_iter().for_each(|coordinator| stage.expect(coordinator, MSET, "OK"));
}

/// C has not heard of the upgrade of A. A frozen slot makes a script of C a transaction, and
/// then goes to A.
fn follow_key_to_group_that_seems_old(stage: &mut ClusterStage) {
    stage.pass(2 * WHILE);
    order_tag(stage, B, B, A);
    stage.run_to("B freezes", |it| it.committed().layout(B).is_some_and(|b| b.frozen().is_some()));
    stage.cut(A, B, WHILE / 4);
    let script = stage.send_lines(follower(C), "EVAL return(redis.call('GET',KEYS[1])) 1 k{b}");
    stage.wait("a slot migration completes", SERVICE_MAX, |it| serves_tag(it, A, B));
    stage.pass(WHILE / 4);
    stage.cluster.groups.network.end_cuts();
    stage.lose_messages(A, C);
    stage.expect_reply(&script, r#""2""#);
    stage.settle();
    move_tag(stage, B, A, B);
}

pub(super) fn compete_for_hot_key(stage: &mut ClusterStage) {
    hold_contest(stage);
    stage.demand_path("transactions that locked first");
    let have_failed =
        stage.worlds().coverage.0.contains_key("requests to the bank without a result");
    stage.demand(HOLDS, "each request succeeds at once", !have_failed);
}
