//! The scenario in which a read of a client of A computes for long in B.

use std::time::Duration;

use super::stage::{A, B, HOLDS, OCCURS, follower};
use crate::groups::federation::Federation;
use crate::stage::Stage;

/// By its estimate it may fill a million empty buckets, so a reader thread runs it.
const SLOW_READ: &str = "TS.RANGE series{b} - + AGGREGATION sum 1 EMPTY";

impl Federation {
    pub(super) fn read_slowly_through_other_group(&mut self) {
        let in_transaction = format!("MULTI; DEL none{{b}}; {SLOW_READ}; EXEC");
        for (group, lines) in
            [(A, SLOW_READ), (B, SLOW_READ), (A, &in_transaction), (B, &in_transaction)]
        {
            self.expect(B, "TS.ADD series{b} 1 777", "1");
            let before = self.long_reads();
            let reader = self.send_lines(follower(group), lines);
            self.pass(Duration::from_secs(1));

            // Other clients go on, and the read does not see their writes.
            self.expect(group, "DEL series{b}", "1");
            self.expect(group, "EXISTS series{b}", "0");
            self.demand(OCCURS, "the read is under way", self.replies_so_far(&reader).is_none());

            self.pass(Duration::from_secs(6));
            let reply = self.reply(&reader);
            self.demand(
                HOLDS,
                &format!("{reply} has the captured sample"),
                reply.contains("[[1, "),
            );
            self.demand(HOLDS, "the read has run once", self.long_reads() == before + 1);
        }
    }

    fn long_reads(&self) -> u64 {
        self.worlds[B].view().coverage.long_reads
    }
}
