//! The scenario of users at groups that lag behind the metadata group.

use std::time::Duration;

use nodesync_base::types::Level;

use super::stage::{A, B, C, follower};
use crate::groups::federation::Federation;
use crate::nemesis::strikes::calm_down;
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};

/// Some rounds of gossip.
const GOSSIP: Duration = Duration::from_secs(2);

impl Federation {
    /// All groups begin at level 8. A keeps the metadata, and is upgraded first.
    pub(super) fn keep_tenants_apart(&mut self) {
        self.raise_to_newest(A);
        self.expect(A, "ACL SETUSER app on nopass ~d:* +@all db=0", "OK");
        self.pass(GOSSIP);
        self.expect(C, "AUTH app any; SELECT 1", "NOPERM");
        self.raise_to_newest(B);
        self.raise_to_newest(C);
        self.expect(C, "AUTH app any; SELECT 1", "NOPERM");
        self.expect(C, "AUTH app any; FT.CREATE own PREFIX 1 d: SCHEMA n NUMERIC", "OK");

        // C admits the changes, because it has not heard of the other application's index.
        self.cut(A, C, SERVICE_MAX);
        self.expect(A, "FT.CREATE other PREFIX 1 other: SCHEMA n NUMERIC", "OK");
        self.expect(A, "FT.ALIASADD live other", "OK");
        let changes = ["FT.DROPINDEX other", "FT.DROPINDEX other DD", "FT.ALIASUPDATE live own"]
            .map(|line| self.send_lines(follower(C), &format!("AUTH app any; {line}")));
        self.pass(Duration::from_millis(100));
        self.links.cuts.clear();
        self.lose_messages(A, C);
        for change in &changes {
            self.expect_reply(change, "NOPERM");
        }

        // The user loses its keys while its deletion waits for the share of B.
        self.expect(C, "HSET d:0{a} n 1", "1");
        self.pass(GOSSIP);
        self.cut(B, C, SERVICE_MAX);
        let deletion = self.send_lines(follower(C), "AUTH app any; FT.DROPINDEX own DD");
        self.pass(Duration::from_millis(50));
        self.expect(A, "ACL SETUSER app resetkeys", "OK");
        self.pass(Duration::from_millis(200));
        self.links.cuts.clear();
        self.lose_messages(B, C);
        self.expect_reply(&deletion, "NOPERM the rights of this user have changed: ask again");
        self.expect(C, "EXISTS d:0{a}", "1");
    }

    pub(super) fn raise_to_newest(&mut self, place: usize) {
        self.act(place, calm_down);
        self.wait("all groups reach the newest level", RECOVERY_MAX, |cluster| {
            cluster.level(place) == Level::NEWEST
                && cluster.worlds[place].view().all_serve_under_the_highest()
        });
        self.pass(GOSSIP);
    }
}
