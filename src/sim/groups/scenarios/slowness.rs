//! The scenario in which groups work together although their disks are slow and their links long.

use std::time::Duration;

use super::means::{A, B, C, MSET, order_tag, serves_tag};
use crate::faults::Slowness;
use crate::groups::stage::{ClusterStage, follower};
use crate::scenario::HOLDS;
use crate::stage::{RECOVERY_MAX, Stage};

/// A transaction has several steps, and all must fit into the timeout of its request.
const SLOWNESS: Slowness =
    Slowness { sync: Duration::from_millis(500), round_trip: Duration::from_millis(200) };

pub(super) fn work_across_slow_groups(stage: &mut ClusterStage) {
    // C stays fast, so it knows of the slowness only from the others.
    slow_down(stage, &[A, B], SLOWNESS);
    stage.expect(A, MSET, "OK");
    stage.expect(C, "MULTI; INCR k{b}; INCR k{c}; EXEC; GET k{b}", r#""2""#);
    slow_down(stage, &[A, B], Slowness::MAX);
    let waiting = stage.send_lines(follower(C), "BLMOVE list{b} other{b} LEFT LEFT 0");
    stage.expect(B, "LPUSH list{b} x", "1");
    stage.expect_reply(&waiting, r#""x""#);
    back_up_amid_writes(stage);
    order_tag(stage, B, B, A);
    stage.wait("a slot migration completes", RECOVERY_MAX, |it| serves_tag(it, A, B));
}

fn slow_down(stage: &mut ClusterStage, places: &[usize], slowness: Slowness) {
    places.iter().for_each(|place| stage.worlds_mut()[*place].nemesis().set_slowness(slowness));
    stage.expect(A, "SET measured{a} 1", "OK");
    stage.expect(B, "SET measured{b} 1", "OK");
    stage.pass(Duration::from_secs(2));
}

fn back_up_amid_writes(stage: &mut ClusterStage) {
    let before = stage.cluster.backups.completed();
    let limit = stage.now() + RECOVERY_MAX;
    stage.cluster.backups.begin_backup_at(&mut stage.cluster.groups, follower(C));
    while stage.cluster.backups.completed() == before && stage.now() < limit && !stage.has_failed()
    {
        stage.send_lines(follower(C), "INCR busy{c}");
        stage.pass(Duration::from_secs(1));
    }
    stage.demand(HOLDS, "the backup completes", stage.cluster.backups.completed() > before);
}
