//! The scenario in which MSETs of different keys share a transaction, and meet trouble.

use std::time::Duration;

use super::stage::{A, B, C, HOLDS, OCCURS, Pending, follower};
use crate::groups::federation::Federation;
use crate::groups::state::setters::PREFIX;
use crate::stage::Stage;
use crate::state::{Address, TAGS};

/// The number of clients that write at once. The first may go alone, and the others then together.
const CROWD: usize = 5;

/// Enough for two attempts, and less than a group lets a branch wait for a lock.
const PROMPTLY: Duration = Duration::from_millis(200);

/// The key of a client in a group. Its name counts as that of a setter.
fn key(client: usize, group: usize) -> String {
    format!("{PREFIX}{client}:{}", TAGS[group])
}

impl Federation {
    pub(super) fn join_writes(&mut self) {
        self.plan.travel_micros = 100;
        for world in &mut self.worlds {
            // The requests of a crowd must arrive within one commit delay.
            world.plan_mut().client_micros = 1;
            world.plan_mut().wake_micros = 1;
        }
        let before = self.commits();
        let crowd = self.send_crowd(follower(A), [A, B], "first");
        self.expect_crowd(&crowd, "OK", [A, B], "first");
        self.demand(HOLDS, "the writes share transactions", self.commits() <= before + 2);
        self.demand_path("joined writes committed");

        // At the first coordinator the lock is in another group, and at the second in its own.
        self.write_beside_locks(follower(C), "remote");
        self.demand_path("joined writes refused");
        self.write_beside_locks(follower(B), "local");

        let leader = Address { group: B, node: 2 };
        let crowd = self.send_crowd(follower(A), [A, B], "failover");
        self.run_to("B prepares", |cluster| !cluster.in_doubt(B).is_empty());
        self.kill(leader);
        self.expect_crowd(&crowd, "OK", [A, B], "failover");
        self.revive(B);

        self.bound_memory(1);
        let crowd = self.send_crowd(Address { group: A, node: 1 }, [A, B], "refused");
        self.expect_crowd(&crowd, "OOM", [A, B], "failover");
        self.bound_memory(0);

        self.write_during_move();
    }

    /// Each client of a crowd sets its keys in these two groups.
    fn send_crowd(&mut self, at: Address, groups: [usize; 2], value: &str) -> Vec<Pending> {
        let send = |client| {
            let [one, other] = groups.map(|group| key(client, group));
            self.send_lines(at, &format!("MSET {one} {value} {other} {value}"))
        };
        (0..CROWD).map(send).collect()
    }

    /// Each client gets this reply, and both its keys then have this value.
    fn expect_crowd(&mut self, crowd: &[Pending], reply: &str, groups: [usize; 2], value: &str) {
        crowd.iter().for_each(|pending| self.expect_reply(pending, reply));
        for client in 0..CROWD {
            let [one, other] = groups.map(|group| key(client, group));
            self.expect(C, &format!("MGET {one} {other}"), &format!(r#"["{value}", "{value}"]"#));
        }
    }

    /// B keeps the keys of two clients locked. The others must not wait with them.
    fn write_beside_locks(&mut self, at: Address, value: &str) {
        let locked = [1, 3];
        let [one, other] = locked.map(|client| key(client, B));
        self.leave_in_doubt(&format!("MSET k{{a}} 1 {one} 1 {other} 1"), "OK", 5 * PROMPTLY);
        // A follower of B learns of the locks later than its log.
        self.pass(PROMPTLY);
        let crowd = self.send_crowd(at, [B, C], value);
        self.pass(PROMPTLY);
        for (client, pending) in crowd.iter().enumerate() {
            let waits = self.replies_so_far(pending).is_none();
            let fact = format!("client {client} waits only for a lock on its own key");
            self.demand(HOLDS, &fact, waits == locked.contains(&client));
        }
        self.end_doubt();
        self.expect_crowd(&crowd, "OK", [B, C], value);
    }

    /// Crowds follow each other while the slot of their second keys moves from B to C.
    fn write_during_move(&mut self) {
        let at = Address { group: A, node: 2 };
        self.order_tag(B, B, C);
        for round in 0..100 {
            let is_last = self.serves_tag(C, B);
            let value = format!("moving-{round}");
            let crowd = self.send_crowd(at, [A, B], &value);
            if is_last {
                return self.expect_crowd(&crowd, "OK", [A, B], &value);
            }
            crowd.iter().for_each(|pending| self.expect_reply(pending, "OK"));
        }
        self.fail(OCCURS, "never: the slot moves".into());
    }
}
