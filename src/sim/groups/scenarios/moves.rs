//! Scenarios in which a slot moves although nodes or readers are slow.

use std::time::Duration;

use super::means::{A, B, C, move_tag, order_tag, serves_tag};
use crate::groups::stage::{ClusterStage, follower};
use crate::scenario::{HOLDS, OCCURS};
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};

/// The follower of B whose disk is slow. It has drained only after a sync.
const SLOW_NODE: usize = 1;

/// A sync that outlasts the first attempt of a move.
const SLOW_SYNC: Duration = Duration::from_millis(1_500);

/// A sync that outlasts every attempt.
const STALLED_SYNC: Duration = Duration::from_secs(12);

const FREEZE_MAX: Duration = Duration::from_secs(9);

pub(super) fn retry_after_move(stage: &mut ClusterStage) {
    stage.cut_one_way(B, A, SERVICE_MAX);
    let pending = stage.send_lines(follower(A), "INCR k{b}");
    stage.run_to("B commits the write", |it| it.committed().value("k{b}").is_some());
    order_tag(stage, B, B, C);
    stage.wait("a slot migration completes", SERVICE_MAX, |it| serves_tag(it, C, B));
    stage.demand(OCCURS, "the reply is missing", stage.replies_so_far(&pending).is_none());
    stage.cluster.groups.network.end_cuts();
    stage.lose_messages(A, B);
    stage.expect_reply(&pending, "1");
    stage.expect(C, "GET k{b}", r#""1""#);
}

pub(super) fn read_after_move(stage: &mut ClusterStage) {
    stage.expect(B, "SET k{b} 1", "OK");
    // A hears nothing of the move, and its call reaches B before any news of C does.
    stage.cut(A, B, Duration::from_millis(400));
    stage.cut(A, C, Duration::from_millis(600));
    let pending = stage.send_lines(follower(A), "GET k{b}");
    move_tag(stage, B, B, C);
    stage.expect_reply(&pending, r#""1""#);
}

pub(super) fn read_feed_across_moves(stage: &mut ClusterStage) {
    stage.wait("a reader gets a position", SERVICE_MAX, |it| {
        !it.oracle().feed.position().0.is_empty()
    });
    let pause = stage.cluster.listeners.pause();
    for (from, to) in [(B, C), (C, B)] {
        stage.expect(from, "SET k{b} 1", "OK");
        move_tag(stage, B, from, to);
    }
    stage.expect(B, "SET k{b} 2", "OK");
    drop(pause);
    stage.wait("clients learn of all changes", SERVICE_MAX, |it| it.oracle().feed.is_all_read());
    stage.wait("caches learn of all changes", SERVICE_MAX, |it| it.oracle().feed.is_cache_fresh());
    stage.demand_path("arrivals in the cluster's feed");
}

pub(super) fn move_to_slow_destination(stage: &mut ClusterStage) {
    stage.cut_one_way(C, B, Duration::from_millis(2_400));
    order_tag(stage, B, B, C);
    // The time of B's log passes that in each answer by more than the clocks may differ.
    stage.pass(Duration::from_millis(2_300));
    stage.expect(B, "SET k{b} 1 EX 100", "OK");
    stage.wait("a slot migration completes", SERVICE_MAX, |it| serves_tag(it, C, B));
}

pub(super) fn move_beside_slow_member(stage: &mut ClusterStage) {
    let is_frozen =
        |it: &ClusterStage| it.committed().layout(B).is_some_and(|it| it.frozen().is_some());
    stage.expect(B, "SET k{b} 1", "OK");
    order_tag(stage, B, B, C);
    // Without a bound, the fifth freeze would be too long.
    for _ in 0..5 {
        let freezes = run_with_slow_disk(stage, STALLED_SYNC, RECOVERY_MAX, is_frozen);
        stage.demand(OCCURS, "the slot is frozen", freezes);
        let thaws = run_with_slow_disk(stage, STALLED_SYNC, FREEZE_MAX, |it| serves_tag(it, B, B));
        stage.demand(HOLDS, "the source serves the slot again", thaws);
    }
    let has_moved = run_with_slow_disk(stage, SLOW_SYNC, RECOVERY_MAX, |it| serves_tag(it, C, B));
    stage.demand(HOLDS, "the slot moves although a member is slow", has_moved);
    stage.expect(A, "GET k{b}", r#""1""#);
}

/// Runs until `done`, while each sync of the slow member takes `sync`. False after `limit`.
fn run_with_slow_disk(
    stage: &mut ClusterStage,
    sync: Duration,
    limit: Duration,
    done: impl Fn(&ClusterStage) -> bool,
) -> bool {
    let end = stage.now() + limit;
    while !done(stage) && stage.now() < end && !stage.has_failed() {
        stage.worlds_mut()[B].machines()[SLOW_NODE].disk_stalled_until = stage.now() + sync;
        stage.cluster.run_turn();
    }
    done(stage)
}
