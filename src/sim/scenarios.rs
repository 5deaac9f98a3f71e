//! The scripts of the scenarios of one group. Each takes the place of a run's trouble, so calm and
//! judgement follow it.

use std::time::Duration;

use nodesync_base::types::{Level, MemberChange};
use nodesync_raft::replica::{Envelope, Input, Message};

use crate::checks::ending::SERVICE_MAX;
use crate::clients::requests::take_all;
use crate::linearizability::Seen;
use crate::options::Options;
use crate::report::Report;
use crate::scenario::{HOLDS, OCCURS, Scenario};
use crate::state::Death;
use crate::world::World;

/// The places of the three founders.
const FOLLOWER: usize = 0;
const SUCCESSOR: usize = 1;
const LEADER: usize = 2;

/// Long enough for a commit, and too short for an election.
const MOMENT: Duration = Duration::from_millis(100);

/// Long enough for several elections.
const ELECTIONS: Duration = Duration::from_secs(3);

impl World {
    /// The whole run of a scenario. A broken promise is in `failure` afterwards.
    pub fn play(&mut self, scenario: Scenario, options: &Options) -> Report {
        self.await_level(self.plan.initial_level());
        match scenario {
            Scenario::LaggingReads => self.read_at_lagging_follower(),
            Scenario::StaleCandidate => self.campaign_with_stale_log(),
            Scenario::OlderCopy => self.vote_from_older_copy(),
            Scenario::ForeignDirectory => self.campaign_with_foreign_log(),
            Scenario::LateUpgrade => self.upgrade_one_node_late(),
            Scenario::PartlyStamped => self.stamp_first_part_only(),
            Scenario::DelegationFailover => self.delegate_to_dying_leader(),
            Scenario::AbandonedPop => self.leave_during_pop(),
            Scenario::PowerCuts => self.cut_power_twice(),
            Scenario::ScriptTimeOut => self.let_script_time_out(),
            Scenario::UndrainedWrite => self.increment_undrained_write(),
            Scenario::RivalChanges => self.add_two_members_at_once(),
            Scenario::SplitVote => self.split_the_vote(),
            _ => unreachable!("{scenario:?} has several groups"),
        }
        self.live(options)
    }

    fn read_at_lagging_follower(&mut self) {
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

    fn campaign_with_stale_log(&mut self) {
        self.commit_without_successor();
        self.elect_without_leader();
    }

    fn vote_from_older_copy(&mut self) {
        self.nodes[FOLLOWER].copies.clear();
        while self.nodes[FOLLOWER].copies.is_empty() {
            self.copy_directory(FOLLOWER);
        }
        let copies = std::mem::take(&mut self.nodes[FOLLOWER].copies);
        // The peers recognize the copy by this start, which it does not list.
        self.kill(FOLLOWER);
        self.start(FOLLOWER);
        self.pass(ELECTIONS);
        self.commit_without_successor();
        self.nodes[FOLLOWER].copies = copies;
        self.roll_back(FOLLOWER);
        self.demand_case("the copy is in place", self.coverage.rolled_back > 0);
        self.elect_without_leader();
    }

    /// Commits a write while the successor is down, and kills the leader.
    fn commit_without_successor(&mut self) {
        self.kill(SUCCESSOR);
        self.expect(LEADER, "SET key 1", "OK");
        self.kill(LEADER);
    }

    /// The other two nodes start together, so the successor campaigns first.
    fn elect_without_leader(&mut self) {
        self.kill(FOLLOWER);
        self.start(SUCCESSOR);
        self.start(FOLLOWER);
        self.pass(ELECTIONS);
        self.start(LEADER);
        self.wait_for_idle_logs();
        self.expect(SUCCESSOR, "GET key", r#""1""#);
    }

    fn campaign_with_foreign_log(&mut self) {
        self.expect(LEADER, "SET key 1", "OK");
        self.pass(ELECTIONS);
        self.place_foreign(LEADER);
        self.demand_case("the directory is in place", self.is_foreign(LEADER));
        (FOLLOWER..=LEADER).for_each(|node| self.start(node));
        self.pass(ELECTIONS);
        self.expect(FOLLOWER, "GET key", r#""1""#);
    }

    fn upgrade_one_node_late(&mut self) {
        // A leader may overlook an old program that has only just started.
        self.pass(ELECTIONS);
        // From now on each start brings the newest program.
        self.plan.old_releases.clear();
        for node in [SUCCESSOR, LEADER] {
            self.kill(node);
            self.start(node);
            self.wait_for_idle_logs();
        }
        self.pass(ELECTIONS);
        let client = self.send_from_new_client(LEADER, "SADD set member");
        // An entry would reach the old program in this time.
        self.pass(MOMENT);
        self.expect_reply(client, "ERR");
        let flusher = self.add_reader(LEADER);
        let queued = self.pipeline(flusher, &["MULTI".into(), "FLUSHDB".into()]);
        self.demand_case("FLUSHDB is queued", queued.iter().all(Result::is_ok));
        self.kill(FOLLOWER);
        self.start(FOLLOWER);
        self.await_level(Level::NEWEST);
        let writer = self.add_reader(LEADER);
        self.expect_of(writer, "SELECT 1", "OK");
        self.expect_of(writer, "SET key 1", "OK");
        self.expect_of(flusher, "EXEC", "[OK]");
        self.expect_of(writer, "GET key", r#""1""#);
    }

    fn stamp_first_part_only(&mut self) {
        self.plan.limits.stamp_writes_max = 1;
        self.kill(SUCCESSOR);
        self.kill(LEADER);
        // The first value fills the backlog, which cannot drain without a majority.
        let value = "x".repeat(self.plan.settings.backlog_bytes_max);
        self.expect(FOLLOWER, &format!("WITH eventual MSET one {value} two {value}"), "UNKNOWN");
        self.expect(FOLLOWER, "WITH eventual EXISTS one two", "1");
    }

    fn delegate_to_dying_leader(&mut self) {
        let (client, rival) = (self.add_reader(FOLLOWER), self.add_reader(LEADER));
        let limit = self.now + SERVICE_MAX;
        while self.delegated.is_empty() && self.failure.is_none() && self.now < limit {
            self.send_line(rival, "INCR contested");
            self.send_line(client, "EVAL return(redis.call('INCR',KEYS[1])) 1 contested");
            self.run_to(Duration::from_millis(2), |world| !world.delegated.is_empty());
        }
        self.demand_case("a round is delegated", !self.delegated.is_empty());
        self.kill(LEADER);
        self.pass(ELECTIONS);
    }

    fn leave_during_pop(&mut self) {
        let idle = self.send_from_new_client(FOLLOWER, "BLPOP nothing 0");
        let client = self.send_from_new_client(FOLLOWER, "BLPOP jobs 0");
        self.pass(MOMENT);
        let (before, popped) = (self.oracle.commits(), self.coverage.popped);
        self.send_from_new_client(LEADER, "RPUSH jobs job");
        // One entry pushes, and the next one pops.
        self.run_to(SERVICE_MAX, |world| world.oracle.commits() >= before + 2);
        self.demand_case("the pop has no answer yet", self.coverage.popped == popped);
        self.hang_up(client);
        self.hang_up(idle);
        self.wait("elements are put back", SERVICE_MAX, World::pops_are_idle);
        self.expect(LEADER, "LPOP jobs 2", r#"["job"]"#);
    }

    fn cut_power_twice(&mut self) {
        self.expect(LEADER, "XADD stream 1 f v", r#""1-0""#);
        self.expect(LEADER, "XGROUP CREATE stream g $", "OK");
        // No later request of this process lets the nodes forget this one.
        self.expect(FOLLOWER, "INCR counter", "1");
        self.step(FOLLOWER, vec![Input::TakeSnapshot]);
        self.pass(ELECTIONS);
        self.cut_power(FOLLOWER);
        self.expect(LEADER, "INCR counter", "2");
        self.start(FOLLOWER);
        self.expect(FOLLOWER, "WITH eventual GET counter", r#""2""#);
        self.wait("all nodes agree", SERVICE_MAX, World::all_agree);
        self.compare_states();

        self.cut_power(SUCCESSOR);
        self.cut_power(LEADER);
        self.expect(FOLLOWER, "WITH eventual SET key 1", "OK");
        self.pass(ELECTIONS);
        self.cut_power(FOLLOWER);
    }

    fn let_script_time_out(&mut self) {
        self.stall_apply(FOLLOWER, true);
        let client =
            self.send_from_new_client(FOLLOWER, "EVAL return(redis.call('INCR',KEYS[1])) 1 key");
        self.pass(self.plan.request_timeout + 5 * MOMENT);
        self.stall_apply(FOLLOWER, false);
        self.expect_reply(client, "UNKNOWN");
        self.expect(FOLLOWER, "GET key", r#""1""#);
    }

    fn increment_undrained_write(&mut self) {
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

    fn add_two_members_at_once(&mut self) {
        let before = self.oracle.commits();
        for (asked, newcomer) in [(LEADER, LEADER + 1), (SUCCESSOR, LEADER + 2)] {
            let (id, directory) = (self.nodes[newcomer].id, self.nodes[newcomer].incarnation);
            let change =
                MemberChange::Add { id, directory, address: String::new(), is_standby: false };
            self.ask_for_change(asked, &change);
        }
        self.demand_case("both changes are proposed", self.coverage.changes == 2);
        self.run_to(MOMENT, |world| world.oracle.commits() >= before + 2);
        // The next change shows the list that the leader goes by.
        self.ask_for_change(LEADER, &MemberChange::Remove(self.nodes[FOLLOWER].id));
        self.pass(ELECTIONS);
    }

    /// The leader hands over to both followers at once, as if an earlier attempt had been held up.
    fn split_the_vote(&mut self) {
        let (from, term) = (self.nodes[LEADER].id, self.nodes[LEADER].disk.synced.hard.term);
        let candidates = [FOLLOWER, SUCCESSOR].map(|node| self.nodes[node].id);
        for to in candidates {
            let envelope = Envelope { from, to, term, message: Message::Campaign };
            self.step(self.position(to), vec![Input::Message(envelope)]);
        }
        self.pass(ELECTIONS);
        let have_run =
            candidates.iter().all(|id| self.oracle.votes.get(&(*id, term + 1)) == Some(id));
        self.demand_case("both nodes vote for themselves", have_run);
    }

    fn cut_power(&mut self, node: usize) {
        self.die(node, Death::PowerCut);
        self.note_loss(node, false);
    }

    fn hang_up(&mut self, client: usize) {
        if let Some(connection) = self.load.clients[client].connection {
            self.close_connection(connection);
        }
    }

    /// Stops the apply thread of a node, or lets it go on.
    pub fn stall_apply(&mut self, node: usize, is_stalled: bool) {
        if let Some(process) = &mut self.nodes[node].process {
            process.cold.is_waiting = is_stalled;
        }
        self.schedule_apply(node);
    }

    /// Gives all nodes a bound on their memory; 0 for none.
    fn bound_memory(&mut self, bytes: u64) {
        (FOLLOWER..=LEADER).for_each(|node| self.step(node, vec![Input::MemoryBound(bytes)]));
        self.pass(2 * MOMENT);
    }

    fn await_level(&mut self, level: Level) {
        self.wait("the feature level rises", SERVICE_MAX, |it| it.oracle.members.level() == level);
        self.wait("the highest founder leads", SERVICE_MAX, |it| it.leader() == Some(LEADER));
        self.pass(5 * MOMENT);
    }

    fn pass(&mut self, time: Duration) {
        self.run_until(self.now + time);
    }

    /// Runs up to the very event that makes `done` true, but not much longer than `patience`.
    fn run_to(&mut self, patience: Duration, done: impl Fn(&World) -> bool) {
        let limit = self.now + patience;
        while !done(self) && self.failure.is_none() && self.now < limit {
            self.run_for(limit + SERVICE_MAX, self.steps + 1);
        }
    }

    fn demand_case(&mut self, fact: &str, is_true: bool) {
        if !is_true {
            self.fail(OCCURS, format!("not true: {fact}"));
        }
    }

    fn send_from_new_client(&mut self, node: usize, line: &str) -> usize {
        let client = self.add_reader(node);
        self.send_line(client, line);
        client
    }

    /// Sends a command on a new connection, and checks its reply.
    fn expect(&mut self, node: usize, line: &str, expected: &str) {
        let client = self.send_from_new_client(node, line);
        self.expect_reply(client, expected);
    }

    /// Sends a command on a client's connection, and checks its reply.
    fn expect_of(&mut self, client: usize, line: &str, expected: &str) {
        self.load.clients[client].replies.clear();
        self.send_line(client, line);
        self.expect_reply(client, expected);
    }

    /// Waits for a client's reply. It must be `expected`, or an error with that code.
    fn expect_reply(&mut self, client: usize, expected: &str) {
        let reply = |it: &World| take_all(&mut it.load.clients[client].replies.clone(), 1)?.pop();
        self.wait("fresh requests end", SERVICE_MAX, |world| reply(world).is_some());
        match reply(self) {
            Some(Ok(seen)) if seen.to_string() == expected => {}
            Some(Err(error)) if error.split(' ').next() == Some(expected) => {}
            other => self.fail(HOLDS, format!("the reply is {other:?}, not {expected}")),
        }
    }
}
