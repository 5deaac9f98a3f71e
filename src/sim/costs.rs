//! The cost of a pipeline in commits and read rounds, for every pair of kinds of command.
//!
//! The cluster is sound and idle, and only its links take time. So a node has done all that it can
//! before the next message comes, and the counts are exact.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nodesync_base::rng::Rng;
use nodesync_base::types::{Index, Level, NodeId};
use nodesync_protocol::Limits;
use nodesync_raft::replica::{Message, Settings};

use crate::options::Options;
use crate::plan::{Plan, Travel};
use crate::resp::{encode, encoded, take_all};
use crate::stage::{SERVICE_MAX, Stage};
use crate::state::SimEvent;
use crate::trace::Trace;
use crate::workloads::cluster::Cluster;
use crate::world::World;

/// The time that a message takes from node to node, in microseconds.
const HOP_MICROS: u64 = 500;

/// After 16 writes in flight, any further one meets the commit delay. With this time for a message
/// that delay ends before the first commit, so it does not count as a wait for one.
const SLOW_HOP_MICROS: u64 = 4_000;

/// A pipeline repeats its pair of requests this often.
pub const REPEATS: usize = 4;

const FOLLOWER: usize = 0;
const LEADER: usize = 2;

/// The service that a request needs from a majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    Nothing,
    ReadRound,
    Commit,
}

const LIBRARY: &str = "#!lua name=costs\n\
    redis.register_function('count', function(keys) return redis.call('INCR', keys[1]) end)";

pub const SCRIPT: &str = "EVAL return(redis.call('INCR',KEYS[1])) 1 $";
const SCRIPT_THAT_PUBLISHES: &str = "EVAL return(redis.call('PUBLISH','c','m')) 0";
const PUBLISH: &str = "PUBLISH c m";
const READ: &str = "GET $";
const READING_MULTI: &str = "MULTI; GET $; EXEC";
const READING_SCRIPT: &str = "EVAL return(redis.call('GET',KEYS[1])) 1 $";
pub const MULTI_WITH_SCRIPT: &str = "MULTI; EVAL return(redis.call('INCR',KEYS[1])) 1 $; EXEC";
pub const WATCHED_SCRIPT: &str =
    "WATCH $; MULTI; EVAL return(redis.call('INCR',KEYS[1])) 1 $; EXEC";
const TRACKED_WRITE: &str = "CLIENT TRACKING ON NOLOOP; INCR $; CLIENT TRACKING OFF";
const SELECTING: &str = "MULTI; SELECT 1; INCR $; EXEC; SELECT 0";
const MALFORMED: &str = "GET";

/// One request of each kind. `$` stands for its key.
const KINDS: [(&str, Need); 20] = [
    ("PING", Need::Nothing),
    ("SELECT 0", Need::Nothing),
    ("CLIENT SETNAME name", Need::Nothing),
    (MALFORMED, Need::Nothing),
    (PUBLISH, Need::Nothing),
    (READ, Need::ReadRound),
    (READING_MULTI, Need::Commit),
    (READING_SCRIPT, Need::ReadRound),
    ("SET $ 1", Need::Commit),
    (SCRIPT, Need::Commit),
    ("FCALL count 1 $", Need::Commit),
    (SCRIPT_THAT_PUBLISHES, Need::Commit),
    ("MULTI; INCR $; EXEC", Need::Commit),
    (MULTI_WITH_SCRIPT, Need::Commit),
    ("MULTI; INCR $; PUBLISH c m; EXEC", Need::Commit),
    ("WATCH $; MULTI; INCR $; EXEC", Need::Commit),
    ("WATCH $; GET $; MULTI; INCR $; EXEC", Need::Commit),
    (WATCHED_SCRIPT, Need::Commit),
    (SELECTING, Need::Commit),
    (TRACKED_WRITE, Need::Commit),
];

/// Counts the commits and read rounds of some groups, event by event.
#[derive(Debug, Default)]
pub struct Meter {
    /// The longest sequence of entries in which each was appended after the commit of the one
    /// before it. Entries that are in flight together count once.
    pub commits: usize,
    /// The length of the sequence that each entry ends, by its group and its index.
    depths: BTreeMap<(usize, Index), usize>,
    /// The rounds of leaders and the requests of followers: group, node and number.
    rounds: BTreeSet<(usize, usize, u64)>,
}

impl Meter {
    /// Looks at the logs, and at the message that arrives next in each group.
    pub fn observe(&mut self, worlds: &[World]) {
        for (group, world) in worlds.iter().enumerate() {
            let log = world.oracle().replicas[LEADER].log();
            let committed = world.oracle().commits();
            let last = log.last_index();
            let depth = self.depths.get(&(group, committed)).copied().unwrap_or(0);
            self.commits = self.commits.max(depth);
            for index in committed + 1..=last {
                self.depths.entry((group, index)).or_insert(self.commits + 1);
            }
            let Some((_, SimEvent::Arrive(packet))) = world.view().scheduler.peek() else {
                continue;
            };
            let number = match &packet.envelope.message {
                Message::Heartbeat(heartbeat) if heartbeat.read_round > 0 => heartbeat.read_round,
                Message::ReadIndex { position } => *position,
                _ => continue,
            };
            self.rounds.insert((group, packet.from, number));
        }
    }

    /// The read rounds so far.
    pub fn read_rounds(&self) -> usize {
        self.rounds.len()
    }

    /// The read rounds that one node has begun or asked for.
    pub fn read_rounds_of(&self, group: usize, node: usize) -> usize {
        self.rounds.range((group, node, 0)..(group, node + 1, 0)).count()
    }
}

/// Lets only the links of a group take time, and stops the entries that no client asks for.
pub fn idealize(plan: &mut Plan) {
    plan.travel = Travel {
        delay_min_micros: HOP_MICROS,
        delay_spread_micros: 1,
        spikes: 0,
        spike_micros: 1,
        lost: 0,
        doubled: 0,
        reorder: false,
    };
    plan.client_micros = 1;
    plan.wake_micros = 1;
    plan.sync_micros = 1;
    plan.apply_micros = 1;
    plan.append_bytes_max = 1 << 20;
    plan.segment_bytes = 1 << 20;
    plan.settings.checkpoint_interval = Duration::from_secs(3_600);
}

/// The requests of a pipeline that repeats a pair of kinds, each with its key.
pub fn repeated(kinds: [&str; 2], keys: [&str; 2]) -> Vec<String> {
    (0..2 * REPEATS).map(|nth| kinds[nth % 2].replace('$', keys[nth % 2])).collect()
}

/// The bytes of commands that semicolons separate.
pub fn bytes_of(commands: &str) -> Vec<u8> {
    commands.split("; ").flat_map(encoded).collect()
}

#[derive(Clone, Copy, Debug)]
struct Cost {
    commits: usize,
    read_rounds: usize,
    /// The messages between nodes that the last reply has waited for, one after the other.
    hops: u64,
}

/// A group of three nodes, and one client.
struct Bench {
    world: World,
    client: usize,
    meter: Meter,
}

impl Bench {
    fn new(node: usize) -> Bench {
        let mut rng = Rng::new(0);
        let options = Options { gentle: true, ..Options::default() };
        let mut plan = Plan {
            nodes: 3,
            founders: 3,
            old_programs: false,
            change_every: 0,
            clients: 0,
            loops: 1,
            faults: Vec::new(),
            limits: Limits::default(),
            settings: Settings { retained_log_max: None, ..Settings::new(NodeId(0), Vec::new()) },
            ..Plan::draw(&mut rng, &options)
        };
        idealize(&mut plan);
        let mut world = World::new(rng, plan, Trace::new(0, false), &options, None);
        world.nemesis().calm_down();
        world.wait("the cluster serves", SERVICE_MAX, |view| {
            view.all_serve_under_the_highest() && view.oracle.members().level() == Level::NEWEST
        });
        let loader = world.new_client(node);
        let mut load = Vec::new();
        encode(["FUNCTION", "LOAD", LIBRARY].map(Vec::from).into_iter(), &mut load);
        let connection = world.clients().connect_client(loader).unwrap();
        world.clients().send_bytes(connection, &load, false);
        world.pass(Duration::from_secs(1));
        let client = world.new_client(node);
        let mut bench = Bench { world, client, meter: Meter::default() };
        // The first read of a term may need an entry, and the first EVAL stores its script.
        bench.cost(&[READ.into()]);
        bench.cost(&[READING_SCRIPT.into()]);
        bench
    }

    fn step(&mut self) {
        self.meter.observe(std::slice::from_ref(&self.world));
        self.world.run_for(self.world.now() + SERVICE_MAX, self.world.view().scheduler.steps() + 1);
        assert_eq!(self.world.journal().failure(), None);
    }

    fn pass(&mut self, micros: u64) {
        let until = self.world.now() + Duration::from_micros(micros);
        while self.world.view().scheduler.peek().is_some_and(|(at, _)| at <= until) {
            self.step();
        }
        self.world.set_time(until);
    }

    /// Sends each piece when the node has dealt with the one before, and long before a commit.
    fn cost(&mut self, pieces: &[String]) -> Cost {
        let begun = self.world.now();
        let commits = self.meter.commits;
        let rounds = self.meter.read_rounds();
        let connection = self.world.clients().connect_client(self.client).unwrap();
        for piece in pieces {
            self.world.clients().send_bytes(connection, &bytes_of(piece), false);
            self.pass(HOP_MICROS / pieces.len().max(50) as u64);
        }
        let commands: Vec<&str> = pieces.iter().flat_map(|piece| piece.split("; ")).collect();
        let replies = loop {
            match take_all(self.world.received(self.client), commands.len()) {
                Some(replies) => break replies,
                None => self.step(),
            }
            assert!(self.world.now() < begun + SERVICE_MAX, "no replies to {pieces:?}");
        };
        for (command, reply) in commands.into_iter().zip(replies) {
            assert_eq!(reply.is_err(), command == MALFORMED, "{reply:?} in {pieces:?}");
        }
        let hops = (self.world.now().0 - begun.0) / HOP_MICROS;
        // The round of a read that has gone through the log may still be under way.
        self.pass(4 * HOP_MICROS);
        let read_rounds = self.meter.read_rounds() - rounds;
        Cost { commits: self.meter.commits - commits, read_rounds, hops }
    }
}

/// A pipeline that repeats two kinds of request.
struct Case {
    kinds: [&'static str; 2],
    needs: [Need; 2],
    is_staggered: bool,
}

impl Case {
    /// Its highest cost, from that of a single write and a single read. Each exception to the rule
    /// of one commit or one read round stands here.
    fn most(&self, write: Cost, read: Cost) -> Cost {
        let Case { kinds, needs, is_staggered } = *self;
        let [first, second] = kinds;
        let ends_run = |kind: &&str| {
            [MULTI_WITH_SCRIPT, WATCHED_SCRIPT, TRACKED_WRITE, SELECTING].contains(kind)
        };
        let has_several_runs = is_staggered || kinds.iter().any(ends_run);
        let has_reads = needs.contains(&Need::ReadRound) || kinds.contains(&WATCHED_SCRIPT);
        // Thesis §6.4: a read cannot join a round that has begun before it came.
        let read_rounds = usize::from(has_reads) * (1 + usize::from(has_several_runs));
        // The thread for scripts takes a client's next request after the round of its reading one.
        let script_rounds = usize::from(
            is_staggered && (first == READING_SCRIPT || kinds == [PUBLISH, READING_SCRIPT]),
        );
        // Any script may publish, so a message between scripts keeps its place by an entry.
        let carries_message = kinds.contains(&READING_SCRIPT) && kinds.contains(&PUBLISH);
        if !needs.contains(&Need::Commit) && !carries_message {
            // A plain read between two scripts in flight keeps its place by an entry.
            let commits = usize::from(is_staggered && kinds == [READ, READING_SCRIPT]);
            let read_rounds = read_rounds + script_rounds;
            return Cost { commits, read_rounds, hops: read_rounds as u64 * read.hops };
        }
        let hops = write.hops + script_rounds as u64 * read.hops;
        // Reads that end the pipeline wait for their rounds, which run beside the commit.
        let last_read_hops = if second == READ { read_rounds as u64 * read.hops } else { 0 };
        Cost { commits: 1, read_rounds, hops: hops.max(last_read_hops) }
    }
}

/// Checks the pipelines of all pairs, on one key and on two. A staggered pipeline comes request by
/// request, so a node must propose the later ones while the earlier ones are in flight.
fn check_all_pairs(node: usize, is_staggered: bool) {
    let mut bench = Bench::new(node);
    let write = bench.cost(&["SET k 1".into()]);
    let read = bench.cost(&["GET k".into()]);
    assert_eq!([write.commits, write.read_rounds, read.commits, read.read_rounds], [1, 0, 0, 1]);
    let pairs = KINDS.iter().flat_map(|first| KINDS.iter().map(move |second| (*first, *second)));
    let mut excesses = Vec::new();
    for ((first, first_need), (second, second_need)) in pairs {
        let has_two_keys = first.contains('$') && second.contains('$');
        for keys in [["a", "a"], ["a", "b"]].into_iter().take(1 + usize::from(has_two_keys)) {
            let needs = [first_need, second_need];
            let most = Case { kinds: [first, second], needs, is_staggered }.most(write, read);
            let requests = repeated([first, second], keys);
            let cost = bench.cost(&if is_staggered { requests } else { vec![requests.join("; ")] });
            if cost.commits > most.commits
                || cost.read_rounds > most.read_rounds
                || cost.hops > most.hops
            {
                excesses.push(format!("{first} | {second} | {keys:?}: {cost:?}"));
            }
        }
    }
    assert!(excesses.is_empty(), "one SET has {write:?}, but:\n{}", excesses.join("\n"));
}

#[test]
fn a_pipeline_costs_one_commit_at_the_leader() {
    check_all_pairs(LEADER, false);
}

#[test]
fn a_pipeline_costs_one_commit_at_a_follower() {
    check_all_pairs(FOLLOWER, false);
}

#[test]
fn a_later_request_waits_for_no_commit_at_the_leader() {
    check_all_pairs(LEADER, true);
}

#[test]
fn a_later_request_waits_for_no_commit_at_a_follower() {
    check_all_pairs(FOLLOWER, true);
}

#[test]
fn an_exec_waits_for_no_watch_that_is_proposed_or_reading() {
    let mut bench = Bench::new(FOLLOWER);
    let write = bench.cost(&["SET k 1".into()]);
    for watch in ["WATCH k", "INCR k; WATCH k"] {
        let cost = bench.cost(&[watch, "GET k", "MULTI; INCR k; EXEC"].map(String::from));
        assert_eq!((cost.commits, cost.hops), (1, write.hops), "{watch}");
    }
}

/// The most commits of repeated requests after a first command: if they arrive together, and if
/// they arrive one by one. Each repetition has a key of its own.
fn commits_of(first: &str, requests: &str, repeats: usize, hop_micros: u64) -> [usize; 2] {
    let all: Vec<_> = (0..repeats).map(|nth| requests.replace('$', &format!("k{nth}"))).collect();
    let all = all.join("; ");
    let staggered: Vec<String> = all.split("; ").map(String::from).collect();
    [vec![all], staggered].map(|pieces| {
        let commits_at = |node| {
            let mut bench = Bench::new(node);
            bench.cost(&[first.into()]);
            bench.world.plan_mut().travel.delay_min_micros = hop_micros;
            bench.cost(&pieces).commits
        };
        commits_at(LEADER).max(commits_at(FOLLOWER))
    })
}

#[test]
fn eventual_scripts_share_the_commit_of_the_writes_around_them() {
    let read = READING_SCRIPT.replace("EVAL", "EVAL_RO");
    for mode in ["READONLY", "CONSISTENCY eventual"] {
        assert_eq!(commits_of(mode, &format!("{read}; DBSIZE"), 20, HOP_MICROS), [0, 0], "{mode}");
        for requests in [format!("INCR $; {read}").replace('$', "k"), format!("{SCRIPT}; {read}")] {
            assert_eq!(commits_of(mode, &requests, 8, HOP_MICROS), [1, 1], "{mode}: {requests}");
            // Each write that arrives alone makes a round, and a node has eight in flight.
            assert_eq!(commits_of(mode, &requests, 20, HOP_MICROS), [1, 2], "{mode}: {requests}");
        }
    }
}

#[test]
fn the_commits_for_an_unpredicted_result_do_not_grow_with_the_pipeline() {
    for requests in [
        "JSON.SET $ . 1; EVAL return(redis.call('JSON.GET',KEYS[1])) 1 $",
        "INCR $; EVAL return(redis.call('INCR',ARGV[1])) 0 $",
        &format!("{SCRIPT}other; INCR $; {SCRIPT}"),
        &format!("INCR $; {PUBLISH}; {SCRIPT_THAT_PUBLISHES}"),
    ] {
        let commits = commits_of("PING", requests, 20, HOP_MICROS);
        assert!(commits.iter().all(|commits| *commits <= 3), "{requests}: {commits:?}");
    }
}

#[test]
fn a_change_of_tracking_waits_for_no_commit() {
    let tracked = |options| format!("CLIENT TRACKING ON {options}; INCR $; CLIENT TRACKING OFF");
    for options in [["BCAST PREFIX $", "BCAST"], ["BCAST", "OPTIN"], ["REDIRECT 1", "REDIRECT 2"]] {
        let requests = options.map(tracked).join("; ");
        assert_eq!(commits_of("PING", &requests, 8, HOP_MICROS), [1, 1], "{requests}");
        assert_eq!(commits_of("PING", &requests, 20, SLOW_HOP_MICROS), [1, 1], "{requests}");
    }
}

#[test]
fn no_key_waits_for_the_database_of_a_transaction_without_keys() {
    let requests = "MULTI; SELECT 1; EXEC; INCR $; MULTI; SELECT 0; EXEC; INCR $";
    assert_eq!(commits_of("PING", requests, 8, HOP_MICROS), [1, 1]);
}

#[test]
fn an_eventual_dbsize_shares_the_commit_of_the_writes_around_it() {
    for mode in ["READONLY", "CONSISTENCY eventual; SELECT 1"] {
        for write in ["INCR $", SCRIPT] {
            let commits = commits_of(mode, &format!("{write}; DBSIZE"), 8, HOP_MICROS);
            assert_eq!(commits, [1, 1], "{mode}: {write}");
        }
    }
}

#[test]
fn a_logged_transaction_that_changes_the_database_costs_one_commit() {
    for queued in ["INCR $", SCRIPT] {
        let requests = [1, 0].map(|it| format!("MULTI; SELECT {it}; {queued}; EXEC; INCR n"));
        let commits = commits_of("PING", &requests.join("; "), 4, SLOW_HOP_MICROS);
        assert!(commits.iter().all(|commits| *commits <= 8 + 1), "{queued}: {commits:?}");
    }
}
