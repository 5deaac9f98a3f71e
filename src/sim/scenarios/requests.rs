//! Scenarios in which a request meets a lagging, lonely or dying node.

use std::time::Duration;

use nodesync_raft::replica::Input;

use super::stage::{ELECTIONS, FOLLOWER, LEADER, MOMENT, SUCCESSOR};
use crate::checks::ending::SERVICE_MAX;
use crate::linearizability::{Action, Condition, Seen};
use crate::oracle::Oracle;
use crate::scenario::HOLDS;
use crate::workloads::cluster::Cluster;
use crate::world::World;

impl World {
    pub(super) fn read_at_lagging_follower(&mut self) {
        const READ: &str = "EVAL return(redis.call('GET',KEYS[1])) 1 key";
        // After OOM this script runs again, and then only reads.
        const TRY_WRITE: &str =
            "EVAL redis.pcall('SET',KEYS[2],1)return(redis.call('GET',KEYS[1])) 2 key other";
        for read in ["GET key", READ, TRY_WRITE] {
            self.expect(LEADER, "SET key old", "OK");
            // The first call of a script logs its text, and that entry would end the lag.
            self.expect(FOLLOWER, read, r#""old""#);
            self.stall_apply(FOLLOWER, true);
            self.expect(LEADER, "DEL key", "1");
            self.bound_memory(u64::from(read == TRY_WRITE));
            let client = self.send_from_new_client(FOLLOWER, read);
            self.pass(MOMENT);
            self.stall_apply(FOLLOWER, false);
            self.expect_reply(client, "nil");
            self.bound_memory(0);
        }
    }

    /// Gives all nodes a bound on their memory; 0 for none.
    fn bound_memory(&mut self, bytes: u64) {
        (FOLLOWER..=LEADER).for_each(|node| self.step(node, vec![Input::MemoryBound(bytes)]));
        self.pass(2 * MOMENT);
    }

    pub(super) fn stamp_first_part_only(&mut self) {
        self.plan.limits.stamp_writes_max = 1;
        // The first value fills the backlog, which cannot drain without a majority.
        let len = self.plan.settings.backlog_bytes_max;
        self.without_majority(|world| {
            let client = world.add_client(FOLLOWER);
            let set =
                |byte| Action::Set { value: vec![byte; len], when: Condition::Always, get: false };
            let own_key = format!("own{client}").into_bytes();
            world.send_requests(client, vec![(own_key, set(b'a')), (b"e".into(), set(b'b'))], true);
            world.wait("fresh requests end", SERVICE_MAX, |world| world.load.all_ended());
        });
        let Oracle { eventual, log, .. } = &self.oracle;
        self.journal.check(eventual.check_order(&self.nodes, &self.load, log));
        self.without_majority(|world| {
            let write = format!("WITH eventual MSET one {0} two {0}", "x".repeat(len));
            world.expect(FOLLOWER, &write, "UNKNOWN");
            world.expect(FOLLOWER, "WITH eventual EXISTS one two", "1");
        });
    }

    /// Calls `act` while only the follower runs. Afterwards its eventual writes drain.
    fn without_majority(&mut self, act: impl FnOnce(&mut World)) {
        (SUCCESSOR..=LEADER).for_each(|node| self.kill(node));
        act(self);
        (SUCCESSOR..=LEADER).for_each(|node| self.start(node));
        self.wait("all nodes agree", SERVICE_MAX, |it| it.all_drained() && it.all_agree());
    }

    pub(super) fn increment_undrained_write(&mut self) {
        let client = self.add_reader(FOLLOWER);
        self.expect_of(client, "CONSISTENCY eventual", "OK");
        // The leader drains a write after some milliseconds, so the INCR is usually first.
        for key in 0..5 {
            let lines = [format!("SET key{key} 5"), format!("INCR key{key}")];
            let reply = self.pipeline(client, &lines).pop();
            if reply != Some(Ok(Seen::Integer(6))) {
                self.fail(HOLDS, format!("the reply is {reply:?}, not 6"));
            }
        }
    }

    pub(super) fn delegate_to_dying_leader(&mut self) {
        let client = self.add_reader(FOLLOWER);
        let rival = self.add_reader(LEADER);
        let limit = self.scheduler.now() + SERVICE_MAX;
        while !self.oracle.requests.has_delegated()
            && !self.has_failed()
            && self.scheduler.now() < limit
        {
            self.send_line(rival, "INCR contested");
            self.send_line(client, "EVAL return(redis.call('INCR',KEYS[1])) 1 contested");
            self.run_to(Duration::from_millis(2), |world| world.oracle.requests.has_delegated());
        }
        self.demand_case("a round is delegated", self.oracle.requests.has_delegated());
        self.kill(LEADER);
        self.pass(ELECTIONS);
    }

    pub(super) fn let_script_time_out(&mut self) {
        self.stall_apply(FOLLOWER, true);
        let client =
            self.send_from_new_client(FOLLOWER, "EVAL return(redis.call('INCR',KEYS[1])) 1 key");
        self.pass(self.plan.request_timeout + 5 * MOMENT);
        self.stall_apply(FOLLOWER, false);
        self.expect_reply(client, "UNKNOWN");
        self.expect(FOLLOWER, "GET key", r#""1""#);
    }

    pub(super) fn leave_during_pop(&mut self) {
        let idle = self.send_from_new_client(FOLLOWER, "BLPOP nothing 0");
        let client = self.send_from_new_client(FOLLOWER, "BLPOP jobs 0");
        self.pass(MOMENT);
        let before = self.oracle.commits();
        let popped = self.coverage.popped;
        self.send_from_new_client(LEADER, "RPUSH jobs job");
        // One entry pushes, and the next one pops.
        self.run_to(SERVICE_MAX, |world| world.oracle.commits() >= before + 2);
        self.demand_case("the pop has no answer yet", self.coverage.popped == popped);
        self.hang_up(client);
        self.hang_up(idle);
        self.wait("elements are put back", SERVICE_MAX, World::pops_are_idle);
        self.expect(LEADER, "LPOP jobs 2", r#"["job"]"#);
    }
}
