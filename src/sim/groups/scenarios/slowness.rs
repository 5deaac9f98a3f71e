//! The scenario in which groups work together although their disks are slow and their links long.

use std::time::Duration;

use super::stage::{A, B, C, HOLDS, MSET, follower};
use crate::faults::Slowness;
use crate::groups::federation::Federation;
use crate::stage::{RECOVERY_MAX, Stage};

/// A transaction has several steps, and all must fit into the timeout of its request.
const SLOWNESS: Slowness =
    Slowness { sync: Duration::from_millis(500), round_trip: Duration::from_millis(200) };

impl Federation {
    pub(super) fn work_across_slow_groups(&mut self) {
        // C stays fast, so it knows of the slowness only from the others.
        self.slow_down(&[A, B], SLOWNESS);
        self.expect(A, MSET, "OK");
        self.expect(C, "MULTI; INCR k{b}; INCR k{c}; EXEC; GET k{b}", r#""2""#);
        self.slow_down(&[A, B], Slowness::MAX);
        let waiting = self.send_lines(follower(C), "BLMOVE list{b} other{b} LEFT LEFT 0");
        self.expect(B, "LPUSH list{b} x", "1");
        self.expect_reply(&waiting, r#""x""#);
        self.back_up_amid_writes();
        self.order_tag(B, B, A);
        self.wait("a slot migration completes", RECOVERY_MAX, |it| it.serves_tag(A, B));
    }

    fn slow_down(&mut self, places: &[usize], slowness: Slowness) {
        places.iter().for_each(|place| self.worlds[*place].nemesis().set_slowness(slowness));
        self.expect(A, "SET measured{a} 1", "OK");
        self.expect(B, "SET measured{b} 1", "OK");
        self.pass(Duration::from_secs(2));
    }

    fn back_up_amid_writes(&mut self) {
        let before = self.backups.completed;
        let limit = self.now + RECOVERY_MAX;
        self.begin_backup_at(follower(C));
        while self.backups.completed == before && self.now < limit && !self.has_failed() {
            self.send_lines(follower(C), "INCR busy{c}");
            self.pass(Duration::from_secs(1));
        }
        self.demand(HOLDS, "the backup completes", self.backups.completed > before);
    }
}
