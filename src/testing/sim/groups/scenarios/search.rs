//! Scenarios of queries across groups.

use std::time::Duration;

use super::stage::{A, C, follower};
use crate::testing::sim::checks::ending::{RECOVERY_MAX, SERVICE_MAX};
use crate::testing::sim::groups::federation::Federation;
use crate::testing::sim::world::World;
use crate::types::Level;

const QUERY: &str = "FT.SEARCH all * LIMIT 0 0";

impl Federation {
    /// A keeps the catalog. It is upgraded and gets an index while C cannot hear it.
    pub(super) fn search_after_upgrade(&mut self) {
        self.expect(C, "HSET d:0{a} n 1", "1");
        self.expect(C, "FT._LIST", "[]");
        self.expect(C, QUERY, "all: no such index");
        self.cut(A, C, RECOVERY_MAX + SERVICE_MAX);
        self.act(A, World::calm_down);
        self.wait("all groups reach the newest level", RECOVERY_MAX, |cluster| {
            cluster.level(A) == Level::NEWEST && cluster.worlds[A].all_serve_under_the_highest()
        });
        self.expect(A, "FT.CREATE all PREFIX 1 d: SCHEMA n NUMERIC", "OK");
        let [query, list] = [QUERY, "FT._LIST"].map(|line| self.send_lines(follower(C), line));
        self.pass(Duration::from_millis(100));
        self.links.cuts.clear();
        self.lose_messages(A, C);
        self.expect_reply(&query, "[1]");
        // A name is a simple string, which a client of the simulator sees as OK.
        self.expect_reply(&list, "[OK]");
    }
}
