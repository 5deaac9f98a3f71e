//! Scenarios in which the first group leaves the cluster.

use std::time::Duration;

use super::stage::{A, B, C, HOLDS, MSET, OCCURS};
use crate::groups::federation::Federation;
use crate::stage::SERVICE_MAX;

const SECOND: Duration = Duration::from_secs(1);

impl Federation {
    /// Moves all slots of A to C.
    fn drain_first_group(&mut self) {
        let holds_none = |it: &Federation| {
            it.ownership.layout(A).is_some_and(|it| it.held().is_empty() && it.leaving.is_none())
        };
        let destination = self.ownership.layout(C).map(|layout| layout.own).unwrap_or_default();
        let held = self.ownership.layout(A).map(|layout| layout.held()).unwrap_or_default();
        for slots in held.ranges() {
            self.expect(A, &format!("SLOTS MOVE {slots} {destination}"), "OK");
            self.wait("a slot migration completes", SERVICE_MAX, |cluster| {
                cluster.ownership.layout(A).is_some_and(|layout| layout.order.is_none())
            });
        }
        self.wait("a slot migration completes", SERVICE_MAX, holds_none);
    }

    fn wait_for_removal(&mut self, places: &[usize]) {
        self.wait("all groups learn of a removal", SERVICE_MAX, |cluster| {
            places
                .iter()
                .all(|it| cluster.ownership.layout(*it).is_some_and(|it| it.has_removals()))
        });
    }

    pub(super) fn remove_decider(&mut self) {
        self.expect(A, "SLOTS REMOVE 1", "ERR");
        self.leave_in_doubt(MSET, "OK", 4 * SECOND);
        self.drain_first_group();
        self.demand(OCCURS, "B is still in doubt", !self.in_doubt(B).is_empty());
        self.expect(A, "SLOTS REMOVE 1", "TRYAGAIN");
        self.end_doubt();
        self.wait("all decisions are forgotten", SERVICE_MAX, Self::have_forgotten_decisions);
        // B takes over the role, and has only C to tell it of the last user.
        self.cut(A, B, 3 * SECOND);
        self.expect(A, "ACL SETUSER last on; SLOTS REMOVE 1", "OK");
        self.wait_for_removal(&[B, C]);
        self.cut(A, C, 2 * SECOND);
        self.expect(B, "ACL DELUSER last", "1");
        self.expect(C, "MSET k{b} 2 k{c} 2; MGET k{a} k{b}", r#"["1", "2"]"#);
        self.demand_path("metadata handed over");
        self.pass(3 * SECOND);
        self.expect(A, "MSET k{a} 3 k{b} 3; MGET k{a} k{b}", r#"["3", "3"]"#);
    }

    pub(super) fn restore_from_before_removal(&mut self) {
        self.expect(A, MSET, "OK");
        self.wait("all locks end", SERVICE_MAX, Federation::are_unlocked);
        [A, B].into_iter().for_each(|place| self.back_up(place));
        self.drain_first_group();
        self.expect(C, "SLOTS REMOVE 1", "OK");
        self.wait_for_removal(&[B, C]);

        // B needs no word of the removed group.
        self.restore(B);
        self.cut(A, B, 8 * SECOND);
        let serves = self.run_until(7 * SECOND, |cluster| cluster.serves_tag(B, B));
        self.demand(HOLDS, "B serves its slots again", serves);
        self.lose_messages(A, B);

        self.restore(A);
        self.wait_for_removal(&[A]);
        self.demand_path("removals that a restored group had missed");
        self.demand(HOLDS, "A stays removed", self.remaining() == [B, C]);
        self.settle();
        self.expect(C, "MGET k{a} k{b}", r#"["1", "1"]"#);
    }
}
