//! Scenarios of queries across groups.

use std::time::Duration;

use nodesync_base::types::Level;

use super::means::{A, B, C, order_tag, serves_tag};
use crate::groups::stage::{ClusterStage, Pending, follower};
use crate::nemesis::strikes::calm_down;
use crate::scenario::HOLDS;
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};
use crate::state::search::{KEYS, key};
use crate::state::{Address, TAGS};

const QUERY: &str = "FT.SEARCH all * LIMIT 0 0";

/// The number of documents that are renamed, each by a client of another node.
const DOCUMENTS: usize = KEYS / TAGS.len();

/// The number of clients that query them.
const READERS: usize = 3;

/// The least number of replies for each of these clients.
const TURNS: usize = 8;

/// No client pauses, and none may get an error.
pub(super) fn search_amid_renames(stage: &mut ClusterStage) {
    stage.expect(A, "FT.CREATE all PREFIX 1 d: SCHEMA n NUMERIC", "OK");
    for client in 0..DOCUMENTS {
        stage.expect(A, &format!("HSET {} n 1", renamed(client, 0)), "1");
    }
    // C may not have its copy of the catalog yet.
    stage.expect(C, &format!("MULTI; {QUERY}; DEL {}; EXEC", renamed(0, 0)), "EXECABORT");
    let mut turns = [0; DOCUMENTS + READERS];
    let mut pending: Vec<_> = (0..turns.len()).map(|it| rename_or_query(stage, it, 0)).collect();
    let count = format!("[{DOCUMENTS}]");
    let limit = stage.now() + RECOVERY_MAX + SERVICE_MAX;
    while turns.iter().any(|turn| *turn < TURNS) || !serves_tag(stage, B, C) {
        let answered =
            |it: &ClusterStage| pending.iter().position(|one| it.replies_so_far(one).is_some());
        stage.run_to("a reply", |stage| answered(stage).is_some());
        stage.demand(HOLDS, "all clients and the move make progress", stage.now() < limit);
        let Some(client) = answered(stage).filter(|_| !stage.has_failed()) else { return };
        stage.expect_reply(&pending[client], if client < DOCUMENTS { "OK" } else { &count });
        stage.hang_up(&pending[client]);
        turns[client] += 1;
        pending[client] = rename_or_query(stage, client, turns[client]);
        if client == DOCUMENTS && turns[client] == TURNS / 2 {
            order_tag(stage, C, C, B);
        }
    }
}

fn rename_or_query(stage: &mut ClusterStage, client: usize, turn: usize) -> Pending {
    let rename = format!("RENAME {} {}", renamed(client, turn), renamed(client, turn + 1));
    let node = Address { group: client % 3, node: client / 3 % 3 };
    stage.send_lines(node, if client < DOCUMENTS { &rename } else { QUERY })
}

/// A keeps the catalog. It is upgraded and gets an index while C cannot hear it.
pub(super) fn search_after_upgrade(stage: &mut ClusterStage) {
    stage.expect(C, "HSET d:0{a} n 1", "1");
    stage.expect(C, "FT._LIST", "[]");
    stage.expect(C, QUERY, "all: no such index");
    stage.cut(A, C, RECOVERY_MAX + SERVICE_MAX);
    stage.act(A, calm_down);
    stage.wait("all groups reach the newest level", RECOVERY_MAX, |stage| {
        stage.committed().level(A) == Level::NEWEST
            && stage.worlds()[A].view().all_serve_under_the_highest()
    });
    stage.expect(A, "FT.CREATE all PREFIX 1 d: SCHEMA n NUMERIC", "OK");
    let [query, list] = [QUERY, "FT._LIST"].map(|line| stage.send_lines(follower(C), line));
    stage.pass(Duration::from_millis(100));
    stage.cluster.groups.network.end_cuts();
    stage.lose_messages(A, C);
    stage.expect_reply(&query, "[1]");
    // A name is a simple string, which a client of the simulator sees as OK.
    stage.expect_reply(&list, "[OK]");
}

/// The key of a client's document after this many renames.
fn renamed(client: usize, turn: usize) -> String {
    key(client * TAGS.len() + (client + turn) % 3)
}
