//! The scenario in which a read of a client of A computes for long in B.

use std::time::Duration;

use super::means::{A, B};
use crate::groups::stage::{ClusterStage, follower};
use crate::scenario::{HOLDS, OCCURS};
use crate::stage::Stage;

/// By its estimate it may fill a million empty buckets, so a reader thread runs it.
const SLOW_READ: &str = "TS.RANGE series{b} - + AGGREGATION sum 1 EMPTY";

pub(super) fn read_slowly_through_other_group(stage: &mut ClusterStage) {
    let in_transaction = format!("MULTI; DEL none{{b}}; {SLOW_READ}; EXEC");
    for (group, lines) in
        [(A, SLOW_READ), (B, SLOW_READ), (A, &in_transaction), (B, &in_transaction)]
    {
        stage.expect(B, "TS.ADD series{b} 1 777", "1");
        let before = long_reads(stage);
        let reader = stage.send_lines(follower(group), lines);
        stage.pass(Duration::from_secs(1));

        // Other clients go on, and the read does not see their writes.
        stage.expect(group, "DEL series{b}", "1");
        stage.expect(group, "EXISTS series{b}", "0");
        stage.demand(OCCURS, "the read is under way", stage.replies_so_far(&reader).is_none());

        stage.pass(Duration::from_secs(6));
        let reply = stage.reply(&reader);
        stage.demand(HOLDS, &format!("{reply} has the captured sample"), reply.contains("[[1, "));
        stage.demand(HOLDS, "the read has run once", long_reads(stage) == before + 1);
    }
}

fn long_reads(stage: &ClusterStage) -> u64 {
    stage.worlds()[B].view().coverage.long_reads
}
