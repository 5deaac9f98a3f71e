//! The scenario of users at groups that lag behind the metadata group.

use std::time::Duration;

use nodesync_base::types::Level;

use super::means::{A, B, C};
use crate::groups::stage::{ClusterStage, follower};
use crate::nemesis::strikes::calm_down;
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};

/// Some rounds of gossip.
const GOSSIP: Duration = Duration::from_secs(2);

/// All groups begin at level 8. A keeps the metadata, and is upgraded first.
pub(super) fn keep_tenants_apart(stage: &mut ClusterStage) {
    raise_to_newest(stage, A);
    stage.expect(A, "ACL SETUSER app on nopass ~d:* +@all db=0", "OK");
    stage.pass(GOSSIP);
    stage.expect(C, "AUTH app any; SELECT 1", "NOPERM");
    raise_to_newest(stage, B);
    raise_to_newest(stage, C);
    stage.expect(C, "AUTH app any; SELECT 1", "NOPERM");
    stage.expect(C, "AUTH app any; FT.CREATE own PREFIX 1 d: SCHEMA n NUMERIC", "OK");

    // C admits the changes, because it has not heard of the other application's index.
    stage.cut(A, C, SERVICE_MAX);
    stage.expect(A, "FT.CREATE other PREFIX 1 other: SCHEMA n NUMERIC", "OK");
    stage.expect(A, "FT.ALIASADD live other", "OK");
    let changes = ["FT.DROPINDEX other", "FT.DROPINDEX other DD", "FT.ALIASUPDATE live own"]
        .map(|line| stage.send_lines(follower(C), &format!("AUTH app any; {line}")));
    stage.pass(Duration::from_millis(100));
    stage.cluster.groups.network.end_cuts();
    stage.lose_messages(A, C);
    for change in &changes {
        stage.expect_reply(change, "NOPERM");
    }

    // The user loses its keys while its deletion waits for the share of B.
    stage.expect(C, "HSET d:0{a} n 1", "1");
    stage.pass(GOSSIP);
    stage.cut(B, C, SERVICE_MAX);
    let deletion = stage.send_lines(follower(C), "AUTH app any; FT.DROPINDEX own DD");
    stage.pass(Duration::from_millis(50));
    stage.expect(A, "ACL SETUSER app resetkeys", "OK");
    stage.pass(Duration::from_millis(200));
    stage.cluster.groups.network.end_cuts();
    stage.lose_messages(B, C);
    stage.expect_reply(&deletion, "NOPERM the rights of this user have changed: ask again");
    stage.expect(C, "EXISTS d:0{a}", "1");
}

pub(super) fn raise_to_newest(stage: &mut ClusterStage, place: usize) {
    stage.act(place, calm_down);
    stage.wait("all groups reach the newest level", RECOVERY_MAX, |stage| {
        stage.committed().level(place) == Level::NEWEST
            && stage.worlds()[place].view().all_serve_under_the_highest()
    });
    stage.pass(GOSSIP);
}
