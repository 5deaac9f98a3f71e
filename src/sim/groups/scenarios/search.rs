//! Scenarios of queries across groups.

use std::time::Duration;

use nodesync_base::types::Level;

use super::stage::{A, B, C, HOLDS, Pending, follower};
use crate::groups::federation::Federation;
use crate::nemesis::strikes::calm_down;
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

impl Federation {
    /// No client pauses, and none may get an error.
    pub(super) fn search_amid_renames(&mut self) {
        self.expect(A, "FT.CREATE all PREFIX 1 d: SCHEMA n NUMERIC", "OK");
        for client in 0..DOCUMENTS {
            self.expect(A, &format!("HSET {} n 1", renamed(client, 0)), "1");
        }
        // C may not have its copy of the catalog yet.
        self.expect(C, &format!("MULTI; {QUERY}; DEL {}; EXEC", renamed(0, 0)), "EXECABORT");
        let mut turns = [0; DOCUMENTS + READERS];
        let mut pending: Vec<_> = (0..turns.len()).map(|it| self.rename_or_query(it, 0)).collect();
        let count = format!("[{DOCUMENTS}]");
        let limit = self.now + RECOVERY_MAX + SERVICE_MAX;
        while turns.iter().any(|turn| *turn < TURNS) || !self.serves_tag(B, C) {
            let answered =
                |it: &Federation| pending.iter().position(|one| it.replies_so_far(one).is_some());
            self.run_to("a reply", |cluster| answered(cluster).is_some());
            self.demand(HOLDS, "all clients and the move make progress", self.now < limit);
            let Some(client) = answered(self).filter(|_| !self.has_failed()) else { return };
            self.expect_reply(&pending[client], if client < DOCUMENTS { "OK" } else { &count });
            self.hang_up(&pending[client]);
            turns[client] += 1;
            pending[client] = self.rename_or_query(client, turns[client]);
            if client == DOCUMENTS && turns[client] == TURNS / 2 {
                self.order_tag(C, C, B);
            }
        }
    }

    fn rename_or_query(&mut self, client: usize, turn: usize) -> Pending {
        let rename = format!("RENAME {} {}", renamed(client, turn), renamed(client, turn + 1));
        let node = Address { group: client % 3, node: client / 3 % 3 };
        self.send_lines(node, if client < DOCUMENTS { &rename } else { QUERY })
    }

    /// A keeps the catalog. It is upgraded and gets an index while C cannot hear it.
    pub(super) fn search_after_upgrade(&mut self) {
        self.expect(C, "HSET d:0{a} n 1", "1");
        self.expect(C, "FT._LIST", "[]");
        self.expect(C, QUERY, "all: no such index");
        self.cut(A, C, RECOVERY_MAX + SERVICE_MAX);
        self.act(A, calm_down);
        self.wait("all groups reach the newest level", RECOVERY_MAX, |cluster| {
            cluster.level(A) == Level::NEWEST
                && cluster.worlds[A].view().all_serve_under_the_highest()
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

/// The key of a client's document after this many renames.
fn renamed(client: usize, turn: usize) -> String {
    key(client * TAGS.len() + (client + turn) % 3)
}
