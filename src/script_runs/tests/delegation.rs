//! A follower and its leader on a busy key. They share a store, which has the committed entries.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::mem;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{
    Level, NodeId, Predecessor, Proposal, Rejected, RequestId, UnixTime, Unknown, Version, control,
};
use nodesync_protocol::{JobPredecessor, NodeRequest, ReadConsistency, Reply, ServerInfo};
use nodesync_raft::replica::ReadId;
use nodesync_service::{Answer, Request, RequestHandle, Ticket};
use nodesync_store::Store;

use super::bench::{Bench, id};
use crate::{ScriptNode, ScriptShell, Scripts};

struct LeaderNode {
    store: Arc<Store>,
    now: Cell<Now>,
    /// The time that passes with each look at the clock.
    pace: Cell<Duration>,
}

impl ScriptNode for LeaderNode {
    fn store(&self) -> Arc<Store> {
        Arc::clone(&self.store)
    }

    fn now(&self) -> Now {
        self.now.replace(self.now.get() + self.pace.get())
    }

    fn clock(&self) -> UnixTime {
        self.store.time()
    }

    fn time_limit(&self) -> Duration {
        Duration::from_secs(5)
    }

    fn is_leader(&self) -> bool {
        true
    }

    fn answer(&self, _: &NodeRequest) -> Option<Reply> {
        panic!("in these tests TIME is fatal at the leader")
    }
}

#[derive(Default)]
struct LeaderShell {
    /// The claims and their ends that have no answer yet.
    asked: Vec<Ticket>,
    claims: usize,
    /// The entries that are not applied, with the numbers of their proposals.
    finished: Vec<(u64, Bytes, Ticket)>,
}

impl ScriptShell for LeaderShell {
    fn ask(&mut self, request: Request, ticket: Ticket, _: Now) -> RequestHandle {
        let Request::Write(commands) = request else { panic!("{request:?}") };
        self.claims += usize::from(!control::claim_in(&commands).unwrap().is_empty());
        self.asked.push(ticket);
        RequestHandle::Read(ReadId(ticket))
    }

    fn finish_delegated(
        &mut self,
        id: RequestId,
        entry: Bytes,
        ticket: Ticket,
        _: Now,
    ) -> RequestHandle {
        self.finished.push((id.seq, entry, ticket));
        RequestHandle::Read(ReadId(ticket))
    }

    fn cancel(&mut self, _: RequestHandle) -> Option<Answer> {
        None
    }

    fn admit_merges(&self, _: Version, _: usize) -> Result<(), Rejected> {
        Ok(())
    }
}

struct Pair {
    follower: Bench,
    leader: Scripts<()>,
    node: Rc<LeaderNode>,
    shell: LeaderShell,
    /// The delegated proposals that the leader has got.
    sent: BTreeSet<u64>,
}

impl Pair {
    /// The follower has lost two entries to writes of the key `a`, which now holds 0.
    fn at(level: Level) -> Pair {
        let mut follower = Bench::new(level);
        follower.node.is_follower.set(true);
        let (now, pace, shell, sent) = Default::default();
        let node = Rc::new(LeaderNode { store: follower.node.store(), now, pace });
        follower.send("!INCR a");
        for _ in 0..2 {
            follower.work();
            follower.write("SET a -1");
            follower.serve(0);
        }
        let leader = Scripts::new(Duration::from_secs(60));
        let mut pair = Pair { follower, leader, node, shell, sent };
        assert_eq!(pair.finish().1, "0");
        pair.sent.clear();
        pair
    }

    fn new() -> Pair {
        Pair::at(Level::NEWEST)
    }

    /// Lets both nodes run all rounds that can run.
    fn work(&mut self) {
        self.follower.work();
        let server_info = Arc::new(ServerInfo::new(NodeId(3), ""));
        for (_, seq, request) in &self.follower.log.asked {
            if let Request::Write(commands) = request
                && control::delegated_in(commands).is_some()
                && self.sent.insert(*seq)
            {
                let proposal = Proposal { id: id(*seq), floor: 1, commands: commands.clone() };
                self.leader.accept(self.node.now(), &proposal, &server_info, self.node.clock());
            }
        }
        let node = Rc::clone(&self.node) as Rc<dyn ScriptNode>;
        while self.leader.has_round() {
            self.leader.work(&node, &mut self.shell);
            for ticket in mem::take(&mut self.shell.asked) {
                self.leader.answered(node.now(), &self.node.store, ticket, Answer::MayRead);
            }
        }
    }

    /// Applies all proposals, except those that wait at the leader.
    fn commit(&mut self) {
        let mut at = 0;
        while let Some((_, seq, request)) = self.follower.log.asked.get_mut(at) {
            if let Some(found) = self.shell.finished.iter().position(|entry| entry.0 == *seq) {
                let (_, entry, ticket) = self.shell.finished.remove(found);
                *request = Request::Write(entry);
                self.follower.serve(at);
                self.leader.answered(self.node.now(), &self.node.store, ticket, Answer::MayRead);
            } else if matches!(request, Request::Write(it) if it.starts_with(&control::DELEGATED)) {
                at += 1;
            } else {
                self.follower.serve(at);
            }
        }
    }

    /// Serves all requests. Returns the number of round trips, and the ends of the jobs.
    fn finish(&mut self) -> (usize, String) {
        for round_trips in 0..100 {
            self.work();
            if self.follower.log.asked.is_empty() {
                return (round_trips, self.follower.finish().1);
            }
            self.commit();
        }
        panic!("no progress: {:?}, {:?}", self.follower.scripts, self.leader)
    }

    #[track_caller]
    fn expect(&mut self, round_trips: usize, ends: &str) {
        assert_eq!(self.finish(), (round_trips, ends.to_string()));
    }
}

#[test]
fn a_script_on_a_busy_key_takes_one_commit_from_level_9_on() {
    for (level, round_trips, sent) in [(Level::BOUNDS, 2, 0), (Level::PIPELINES, 1, 3)] {
        let mut pair = Pair::at(level);
        for request in ["!INCR a", "!GET a", "!INCR a"] {
            pair.follower.send(request);
        }
        pair.follower.write("SET a 5");
        pair.expect(round_trips, "6 | 6 | 7");
        assert_eq!(pair.sent.len(), sent);
    }
}

#[test]
fn only_a_standby_delegates_the_script_of_an_eventual_session() {
    for is_standby in [false, true] {
        let mut pair = Pair::new();
        pair.follower.node.is_standby.set(is_standby);
        pair.follower.submit_with("!INCR a", &|job| job.consistency = ReadConsistency::Update);
        assert_eq!(pair.finish().1, "1");
        assert_eq!(pair.sent.len(), usize::from(is_standby));
    }
}

#[test]
fn a_standby_keeps_delegating_a_script_that_keeps_losing() {
    let mut pair = Pair::new();
    pair.follower.node.is_standby.set(true);
    pair.follower.send("!INCR a");
    for attempt in 1..=8 {
        pair.work();
        assert_eq!(pair.sent.len(), attempt);
        pair.follower.write("SET a 5");
        pair.commit();
    }
    pair.expect(1, "6");
}

#[test]
fn the_rest_of_a_pipeline_follows_its_script_to_the_leader() {
    let mut pair = Pair::new();
    let write = pair.follower.write("SET b 1");
    let first =
        pair.follower.send_after(&write, "!INCR c; !INCR a; GET a; INCR a; INCR b; !INCR a");
    let second = pair.follower.send_after(&first, "MULTI; !INCR a; TYPE a; GET a; EXEC");
    pair.follower.send_after(&second, &["!INCR d"; 40].join("; "));
    let sums: Vec<String> = (1..=40).map(|sum| sum.to_string()).collect();
    let ends = "1 1 1 2 2 3 | OK QUEUED QUEUED QUEUED 4 string 4";
    pair.expect(1, &format!("{ends} | {}", sums.join(" ")));
}

#[test]
fn delegated_successors_of_an_incomplete_write_do_nothing() {
    let mut pair = Pair::new();
    let lost = JobPredecessor::Write(Predecessor { seq: 99, part: 0 });
    let first = pair.follower.send_after(&lost, "!INCR a; INCR a");
    pair.follower.send_after(&first, "!INCR a");
    pair.expect(1, "? ? | ?");
    pair.follower.send("!GET a");
    pair.expect(1, "0");
}

#[test]
fn the_leader_claims_a_key_that_plain_writes_keep_changing() {
    let mut pair = Pair::new();
    for claims in 0..2 {
        pair.follower.send("!INCR a");
        pair.follower.send("!GET a");
        pair.work();
        pair.follower.write("SET a 5");
        let (round_trips, ends) = pair.finish();
        assert!(["6 | 6", "5 | 6"].contains(&&ends[..]), "{ends}");
        assert_eq!((round_trips, pair.shell.claims), (2, claims));
    }
}

#[test]
fn a_script_leaves_its_node_only_after_a_run_with_arguments_of_that_size() {
    let long = format!("!SET a {}", "x".repeat(2_000));
    for request in ["EVAL return(redis.call('set',KEYS[1],1)) 1 a", &long] {
        let mut pair = Pair::new();
        for sent in 0..2 {
            pair.follower.send(request);
            pair.expect(2 - sent, "OK");
            assert_eq!(pair.sent.len(), sent);
        }
    }
}

#[test]
fn the_follower_runs_what_the_leader_declines_or_panics_at() {
    let cases = [
        ("!PUBLISH a m", "0"),
        ("!TIME", "0"),
        ("!DBSIZE", "1"),
        ("!SETRANGE b 3000000 x", "3000001"),
    ];
    for (request, reply) in cases {
        let mut pair = Pair::new();
        let first = pair.follower.send(&format!("!INCR a; {request}"));
        pair.follower.send_after(&first, "!INCR a");
        pair.work();
        assert!(pair.shell.finished[0].1.ends_with(&control::RETURNED), "{request}");
        assert_eq!(pair.finish().1, format!("1 {reply} | 2"));
    }
}

#[test]
fn a_script_that_is_slow_at_the_leader_runs_at_its_own_node() {
    let mut pair = Pair::new();
    pair.node.pace.set(Duration::from_millis(11));
    pair.follower.send("!INCR a");
    pair.expect(3, "1");
    assert_eq!(pair.follower.scripts.delegated(), 1);
}

#[test]
fn returned_scripts_run_at_their_own_node_and_timed_out_ones_are_unknown() {
    let mut pair = Pair::new();
    pair.follower.send("!INCR a");
    pair.follower.refuse(Unknown::TimedOut.into());
    pair.expect(0, "-UNKNOWN");
    let first = pair.follower.send("!INCR a");
    pair.follower.send_after(&first, "!INCRBY a 10");
    pair.follower.log.asked[0].2 = Request::Write(control::RETURNED.to_vec().into());
    pair.expect(3, "1 | 11");
    assert_eq!(pair.follower.scripts.delegated(), 1);
}

#[test]
fn calls_without_a_report_run_isolated_and_only_a_fatal_one_fails() {
    let mut pair = Pair::new();
    pair.follower.send("!INCR a; !SET a fatal; !INCR a");
    pair.follower.log.asked[0].2 = Request::Write(control::RETURNED.to_vec().into());
    assert_eq!(pair.finish().1, "1 -ERR 2");
    assert!(pair.follower.node.isolated.0.take() >= 3);
    pair.follower.send("!INCR a");
    assert_eq!((&pair.finish().1[..], pair.follower.node.isolated.0.get()), ("3", 0));
}

#[test]
fn a_call_that_an_earlier_conflict_takes_back_waits_for_its_own_report() {
    for (has_leader_died, ends) in [(false, "6 | OK"), (true, "6 | -ERR")] {
        let mut pair = Pair::new();
        let first = pair.follower.send("!INCR a");
        pair.follower.send_after(&first, "!SET a fatal");
        pair.work();
        pair.follower.write("SET a 5");
        let mut second = pair.shell.finished.remove(1);
        pair.commit();
        pair.work();
        assert_eq!((pair.sent.len(), pair.follower.log.asked.len()), (2, 1));
        if has_leader_died {
            second.1 = control::RETURNED.to_vec().into();
        }
        pair.shell.finished.push(second);
        assert_eq!(pair.finish().1, ends);
    }
}

#[test]
fn a_round_waits_at_the_leader_for_writes_that_it_cannot_inherit() {
    let mut pair = Pair::new();
    pair.follower.send("!DEL a; !HSETEX a PX 9000 FIELDS 1 f v");
    pair.follower.send("!HLEN a");
    pair.expect(2, "1 1 | 1");
    assert_eq!(pair.sent.len(), 2);
}

#[test]
fn the_scripts_of_a_tracking_client_stay_at_its_node() {
    let mut pair = Pair::new();
    pair.follower.submit_with("!INCR a", &|job| job.tracks_keys = true);
    pair.expect(2, "1");
    assert!(pair.sent.is_empty());
}

#[test]
fn scripts_on_other_keys_are_delegated_only_beside_many_busy_keys() {
    let mut pair = Pair::new();
    pair.follower.send("!INCR z");
    pair.expect(1, "1");
    assert!(pair.sent.is_empty());
    pair.follower.send("!MSET b 1 c 1 d 1 e 1 f 1 g 1 h 1");
    for _ in 0..2 {
        pair.follower.work();
        pair.follower.write("MSET b 2 c 2 d 2 e 2 f 2 g 2 h 2");
        pair.follower.serve(0);
    }
    pair.expect(1, "OK");
    pair.follower.send("!INCR z");
    pair.expect(1, "2");
    assert_eq!(pair.sent.len(), 2);
}

#[test]
fn delegated_rounds_grow_with_the_load() {
    let mut pair = Pair::new();
    for _ in 0..10 {
        pair.follower.send("!INCR a; !INCR a; !INCR a");
    }
    assert_eq!((pair.finish().0, pair.sent.len()), (2, 4));
}

#[test]
fn a_busy_leader_gets_one_round_at_a_time_unless_the_network_takes_far_longer() {
    for (network_millis, rounds) in [(0, 1), (500, 2)] {
        let mut pair = Pair::new();
        pair.node.pace.set(Duration::from_micros(100));
        pair.follower.send("!INCR a");
        pair.work();
        let clock = &pair.follower.node.now;
        clock.set(pair.node.now() + Duration::from_millis(network_millis));
        pair.finish();
        pair.follower.send(&["!INCR a"; 8].join("; "));
        pair.follower.send("!INCR a");
        assert_eq!(pair.follower.log.asked.len(), rounds);
        assert_eq!(pair.finish().1, "2 3 4 5 6 7 8 9 | 10");
    }
}
