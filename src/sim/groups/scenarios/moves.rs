//! Scenarios in which a slot moves although nodes or readers are slow.

use std::sync::Arc;
use std::time::Duration;

use super::stage::{A, B, C, HOLDS, OCCURS, follower};
use crate::groups::federation::Federation;
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};

/// The follower of B whose disk is slow. It has drained only after a sync.
const SLOW_NODE: usize = 1;

/// A sync that outlasts the first attempt of a move.
const SLOW_SYNC: Duration = Duration::from_millis(1_500);

/// A sync that outlasts every attempt.
const STALLED_SYNC: Duration = Duration::from_secs(12);

const FREEZE_MAX: Duration = Duration::from_secs(9);

impl Federation {
    pub(super) fn retry_after_move(&mut self) {
        self.cut_one_way(B, A, SERVICE_MAX);
        let pending = self.send_lines(follower(A), "INCR k{b}");
        self.run_to("B commits the write", |it| it.ownership.value("k{b}").is_some());
        self.order_tag(B, B, C);
        self.wait("a slot migration completes", SERVICE_MAX, |it| it.serves_tag(C, B));
        self.demand(OCCURS, "the reply is missing", self.replies_so_far(&pending).is_none());
        self.links.cuts.clear();
        self.lose_messages(A, B);
        self.expect_reply(&pending, "1");
        self.expect(C, "GET k{b}", r#""1""#);
    }

    pub(super) fn read_after_move(&mut self) {
        self.expect(B, "SET k{b} 1", "OK");
        // A hears nothing of the move, and its call reaches B before any news of C does.
        self.cut(A, B, Duration::from_millis(400));
        self.cut(A, C, Duration::from_millis(600));
        let pending = self.send_lines(follower(A), "GET k{b}");
        self.move_tag(B, B, C);
        self.expect_reply(&pending, r#""1""#);
    }

    pub(super) fn read_feed_across_moves(&mut self) {
        self.wait("a reader gets a position", SERVICE_MAX, |it| {
            !it.listeners.position.0.is_empty()
        });
        // The reader waits while another reference to the inbox of its call exists.
        let pause = Arc::clone(self.listeners.call.get_or_insert_default());
        for (from, to) in [(B, C), (C, B)] {
            self.expect(from, "SET k{b} 1", "OK");
            self.move_tag(B, from, to);
        }
        self.expect(B, "SET k{b} 2", "OK");
        drop(pause);
        self.wait("clients learn of all changes", SERVICE_MAX, |it| it.listeners.unread.is_empty());
        self.demand_path("arrivals in the cluster's feed");
    }

    pub(super) fn move_to_slow_destination(&mut self) {
        self.cut_one_way(C, B, Duration::from_millis(2_400));
        self.order_tag(B, B, C);
        // The time of B's log passes that in each answer by more than the clocks may differ.
        self.pass(Duration::from_millis(2_300));
        self.expect(B, "SET k{b} 1 EX 100", "OK");
        self.wait("a slot migration completes", SERVICE_MAX, |it| it.serves_tag(C, B));
    }

    pub(super) fn move_beside_slow_member(&mut self) {
        let is_frozen = |it: &Self| it.ownership.layout(B).is_some_and(|it| it.frozen().is_some());
        self.expect(B, "SET k{b} 1", "OK");
        self.order_tag(B, B, C);
        // Without a bound, the fifth freeze would be too long.
        for _ in 0..5 {
            let freezes = self.run_with_slow_disk(STALLED_SYNC, RECOVERY_MAX, is_frozen);
            self.demand(OCCURS, "the slot is frozen", freezes);
            let thaws = self.run_with_slow_disk(STALLED_SYNC, FREEZE_MAX, |it| it.serves_tag(B, B));
            self.demand(HOLDS, "the source serves the slot again", thaws);
        }
        let has_moved = self.run_with_slow_disk(SLOW_SYNC, RECOVERY_MAX, |it| it.serves_tag(C, B));
        self.demand(HOLDS, "the slot moves although a member is slow", has_moved);
        self.expect(A, "GET k{b}", r#""1""#);
    }

    /// Runs until `done`, while each sync of the slow member takes `sync`. False after `limit`.
    fn run_with_slow_disk(
        &mut self,
        sync: Duration,
        limit: Duration,
        done: impl Fn(&Self) -> bool,
    ) -> bool {
        let end = self.now + limit;
        while !done(self) && self.now < end && !self.has_failed() {
            self.worlds[B].machines()[SLOW_NODE].disk_stalled_until = self.now + sync;
            self.run_turn();
        }
        done(self)
    }
}
