//! The [commits](crate::costs) of a pipeline whose keys lie in two groups.

use std::time::Duration;

use nodesync_base::rng::Rng;

use super::means::{A, B, set_stage};
use crate::costs::{
    MULTI_WITH_SCRIPT, Meter, REPEATS, SCRIPT, WATCHED_SCRIPT, bytes_of, idealize, repeated,
};
use crate::groups::cluster::ShardedCluster;
use crate::groups::stage::ClusterStage;
use crate::linearizability::Seen;
use crate::options::Options;
use crate::resp::take_all;
use crate::scenario::Scenario;
use crate::stage::{SERVICE_MAX, Stage};
use crate::trace::Trace;
use crate::workloads::cluster::Cluster;

/// The two keys of a pair: both in the client's group, both in another group, and one in each.
const PLACES: [[&str; 2]; 3] = [["j{a}", "k{a}"], ["j{b}", "k{b}"], ["j{a}", "k{b}"]];

/// Pairs of requests, and the most commits of their pipeline for each of the [`PLACES`]. Two logs
/// have no common order, so requests that alternate between them become a transaction.
const PAIRS: [([&str; 2], [usize; 3]); 14] = [
    (["SET $ 1", "SET $ 1"], [1, 1, 2]),
    (["SET $ 1", "GET $"], [1, 1, 2]),
    (["SET $ 1", "PING"], [1, 1, 1]),
    (["SET $ 1", "PUBLISH c m"], [1, 1, 1]),
    (["MULTI; INCR $; EXEC", "MULTI; INCR $; EXEC"], [1, 1, 2]),
    ([SCRIPT, SCRIPT], [1, 1, 2]),
    ([SCRIPT, "SET $ 1"], [1, 1, 2]),
    ([SCRIPT, "GET $"], [1, 1, 2]),
    (["SET $ 1", SCRIPT], [1, 1, 2]),
    (["GET $", SCRIPT], [1, 1, 2]),
    (["MULTI; INCR $; EXEC", SCRIPT], [1, 1, 2]),
    ([SCRIPT, "PUBLISH c m"], [1, 1, 1]),
    ([SCRIPT, "SET $ 1; PUBLISH c m"], [1, 1, 2]),
    ([SCRIPT, "MULTI; INCR $; PUBLISH c m; EXEC"], [1, 1, 2]),
];

/// Outside of the client's group, each WATCH and each MULTI with a script cuts its pipeline.
const CUTTING_PAIRS: [([&str; 2], [usize; 3]); 12] = [
    (["PING", "WATCH $; MULTI; INCR $; EXEC"], [1, 4, 4]),
    (["PING", "WATCH $; GET $; MULTI; INCR $; EXEC"], [1, 4, 4]),
    (["PING", "WATCH $; INCR $; MULTI; INCR $; EXEC"], [1, 7, 7]),
    (["PING", WATCHED_SCRIPT], [1, 4, 4]),
    (["SET $ 1", "WATCH $"], [1, 4, 4]),
    (["SET $ 1", "WATCH $; UNWATCH"], [1, 4, 4]),
    (["SET $ 1", "WATCH $; MULTI; INCR $; EXEC"], [1, 5, 8]),
    (["SET $ 1", WATCHED_SCRIPT], [1, 8, 8]),
    (["WATCH k{a}; MULTI; INCR k{a}; EXEC", SCRIPT], [1, 8, 8]),
    ([MULTI_WITH_SCRIPT, "PUBLISH c m"], [1, 4, 1]),
    (["SET $ 1", MULTI_WITH_SCRIPT], [1, 8, 8]),
    ([MULTI_WITH_SCRIPT, MULTI_WITH_SCRIPT], [1, 8, 8]),
];

/// The pause before a pipeline. It outlasts the 50 ms after which the previous pipeline's
/// transaction logs its `forget`, which would count as a commit.
const PAUSE: Duration = Duration::from_millis(80);

fn idle_cluster() -> ClusterStage {
    let options = Options { scenario: Some(Scenario::Move), ..Options::default() };
    let mut stage =
        ClusterStage { cluster: ShardedCluster::new(0, &options, &Trace::new(0, false)) };
    stage.worlds_mut().iter_mut().for_each(|world| idealize(world.plan_mut()));
    set_stage(&mut stage);
    stage
}

fn commits_of(stage: &mut ClusterStage, commands: &str) -> usize {
    measure(stage, commands).commits
}

fn measure(stage: &mut ClusterStage, commands: &str) -> Meter {
    exchange(stage, commands).0
}

/// Sends a pipeline to a follower of the first group. Returns its costs and its replies.
fn exchange(stage: &mut ClusterStage, commands: &str) -> (Meter, Vec<Seen>) {
    stage.pass(PAUSE);
    let client = stage.worlds_mut()[A].new_client(0);
    let limit = stage.now() + SERVICE_MAX;
    stage.act(A, |world| {
        let connection = world.clients().connect_client(client).unwrap();
        world.clients().send_bytes(connection, &bytes_of(commands), false);
    });
    let (mut meter, count) = (Meter::default(), commands.split("; ").count());
    loop {
        meter.observe(stage.worlds());
        if let Some(replies) = take_all(stage.worlds_mut()[A].received(client), count) {
            assert!(replies.iter().all(Result::is_ok), "{commands}: {replies:?}");
            return (meter, replies.into_iter().flatten().collect());
        }
        assert!(stage.cluster.take_step(limit), "no replies to {commands}");
        assert_eq!(stage.worlds().failure(), None);
    }
}

#[test]
fn a_pipeline_costs_one_commit_in_any_group_and_two_across_groups() {
    let mut stage = idle_cluster();
    let mut excesses = Vec::new();
    for (pair, most) in PAIRS.into_iter().chain(CUTTING_PAIRS) {
        let commits = PLACES.map(|keys| commits_of(&mut stage, &repeated(pair, keys).join("; ")));
        println!("{REPEATS} × {pair:?}: {commits:?}");
        if commits.iter().zip(most).any(|(commits, most)| !(1..=most).contains(commits)) {
            excesses.push((pair, commits));
        }
    }
    assert!(excesses.is_empty(), "{excesses:?}");

    for mode in ["READONLY", "CONSISTENCY eventual"] {
        let requests = ["INCR k{a}; GET k{a}; SET j{a} 1"; 20].join("; ");
        assert_eq!(commits_of(&mut stage, &format!("{mode}; {requests}")), 1, "{mode}");
    }

    // The hundred concurrent requests of a web server.
    let script = SCRIPT.replace('$', "limit{b}");
    let requests = format!("INCR s{{b}}; GET s{{a}}; {script}; INCR s{{a}}");
    assert_eq!(commits_of(&mut stage, &[&requests[..]; 25].join("; ")), 2);
}

/// Checks the most commits of 20 × each pair after a first request, for each of the [`PLACES`].
/// They must fit into the 4 KiB of a connection's first read, or they travel as two pipelines.
fn assert_costs(stage: &mut ClusterStage, first: &str, pairs: &[([&str; 2], [usize; 3])]) {
    let mut excesses = Vec::new();
    for &(pair, most) in pairs {
        let commits = PLACES.map(|keys| {
            let piece = repeated(pair, keys)[..2].join("; ");
            commits_of(stage, &format!("{first}; {}", [&piece[..]; 20].join("; ")))
        });
        println!("{first}, 20 × {pair:?}: {commits:?}");
        if commits.iter().zip(most).any(|(commits, most)| *commits > most) {
            excesses.push((pair, commits));
        }
    }
    assert!(excesses.is_empty(), "{first}: {excesses:?}");
}

#[test]
fn keys_after_a_transaction_that_selects_get_its_database() {
    let mut stage = idle_cluster();
    let [there, back] = [1, 0].map(|it| format!("MULTI; SELECT {it}; INCR $; EXEC; INCR $"));
    // Each of the 40 transactions ends a run.
    assert_costs(&mut stage, "PING", &[([&there[..], &back[..]], [41, 41, 80])]);

    for key in ["n{a}", "n{b}"] {
        // The third transaction fails, so database 1 gets only the first two increments.
        let requests =
            [&there[..], &back, "WATCH $; INCR $", &there, "SELECT 1; INCR $"].join("; ");
        let (_, replies) = exchange(&mut stage, &requests.replace('$', key));
        let expected = [Seen::Nil, Seen::Integer(4), Seen::Done, Seen::Integer(3)];
        assert!(replies.ends_with(&expected), "{key}: {replies:?}");
    }
}

const PUBLISHING_SCRIPT: &str = "EVAL redis.call('PUBLISH','c',redis.call('INCR',KEYS[1])) 1 $";

const READING_SCRIPT: &str = "EVAL_RO return(redis.call('GET',KEYS[1])) 1 $";

#[test]
fn messages_before_scripts_that_publish_share_their_commits() {
    // The other group first refuses the call, which takes a commit.
    let pairs = [
        ([PUBLISHING_SCRIPT, "INCR $; PUBLISH c m"], [1, 3, 2]),
        ([PUBLISHING_SCRIPT, "MULTI; INCR $; PUBLISH c m; EXEC"], [1, 3, 2]),
    ];
    assert_costs(&mut idle_cluster(), "PING", &pairs);
}

#[test]
fn messages_among_notifications_take_one_transaction() {
    let mut stage = idle_cluster();
    stage.worlds_mut()[A].plan_mut().notifying_node = Some(0);
    assert_eq!(commits_of(&mut stage, "INCR k{b}; PUBLISH c m; PUBLISH c m"), 1);
    let with_script = format!("MULTI; {SCRIPT}; PUBLISH c m; EXEC");
    let pairs = [
        (["SET $ 1", "INCR $; PUBLISH c m"], [1, 2, 2]),
        (["SET $ 1", "MULTI; INCR $; PUBLISH c m; EXEC"], [1, 2, 2]),
        ([SCRIPT, "GET $; PUBLISH c m"], [1, 2, 2]),
        ([PUBLISHING_SCRIPT, "SET $ 1; PUBLISH c m"], [1, 2, 2]),
        // These two cut their pipelines.
        (["SET $ 1", "WATCH $; MULTI; INCR $; EXEC; PUBLISH c m"], [1, 40, 59]),
        (["PING", &with_script[..]], [1, 20, 20]),
    ];
    assert_costs(&mut stage, "PING", &pairs);
}

#[test]
fn eventual_commands_share_the_commits_of_any_group() {
    let pairs = [
        (["INCR $", "GET $"], [1, 1, 2]),
        (["GET $", "INCR $"], [1, 1, 2]),
        (["INCR $", "SET $ 1"], [1, 1, 2]),
        (["INCR $", READING_SCRIPT], [1, 1, 2]),
        ([READING_SCRIPT, SCRIPT], [1, 1, 2]),
        ([SCRIPT, "GET $; SET $ 1"], [1, 1, 2]),
        // Each WATCH cuts its pipeline.
        (["INCR $", "WATCH $; GET $; MULTI; INCR $; EXEC"], [1, 21, 40]),
        (["PING", "WATCH $; MULTI; INCR $; EXEC"], [1, 20, 20]),
        // The first eventual write goes by itself.
        (["GET $", "SET $ 1"], [1, 2, 3]),
    ];
    let mut stage = idle_cluster();
    for mode in ["READONLY", "CONSISTENCY eventual"] {
        assert_costs(&mut stage, mode, &pairs);
    }
}

/// Another client may write `j{a}` and then `k{b}` between the two reads of the own group. If the
/// pipeline has seen the second write, it must see the first.
#[test]
fn a_read_index_serves_a_run_only_until_its_next_request_to_another_group() {
    let mut stage = idle_cluster();
    let script = SCRIPT.replace('$', "k{b}");
    for (between, read_rounds) in [("INCR k{a}", 1), ("INCR k{b}", 2), (&script[..], 2)] {
        // The first key is elsewhere, so the run goes on in sections, and each WATCH is a read.
        let pipeline = ["INCR j{b}; WATCH k{a}", between, "WATCH j{a}"].join("; ");
        assert_eq!(measure(&mut stage, &pipeline).read_rounds_of(A, 0), read_rounds, "{between}");
    }
}

#[test]
fn a_transaction_that_finds_another_groups_key_takes_its_watched_states_along() {
    let mut stage = idle_cluster();
    let transaction = "MULTI; EVAL return(redis.call('INCR',ARGV[1])) 0 n{b}; EXEC";
    // Only the first of the two finds its watched key unchanged.
    for between in ["GET k{a}", "INCR k{a}"] {
        measure(&mut stage, &["INCR k{a}; WATCH k{a}", between, transaction].join("; "));
    }
    measure(&mut stage, "EVAL assert(redis.call('GET',KEYS[1])=='1') 1 n{b}");
}

#[test]
fn the_same_transactions_are_discarded_wherever_their_keys_are() {
    let undeclared = "EVAL return(redis.call('INCR',ARGV[1])) 1 # $";
    let others = ["INCR $", "SETNX $ 1", "GET $", "TTL $", "COPY $ # REPLACE", SCRIPT, undeclared];
    let watches = ["WATCH $", "WATCH $", "WATCH $ #", "WATCH $; UNWATCH"];
    let transactions = ["MULTI; INCR $; GET #; EXEC", MULTI_WITH_SCRIPT];
    let kinds: [&[&str]; 4] = [&others, &watches, &others, &transactions];
    let mut stage = idle_cluster();
    let mut rng = Rng::new(0);
    for round in 0..12 {
        let mut requests = Vec::new();
        for kind in kinds.iter().cycle().take(32) {
            let [key, other] = if rng.chance(1, 2) { ["<", ">"] } else { [">", "<"] };
            let request = kind[rng.below(kind.len() as u64) as usize];
            requests.push(request.replace('$', key).replace('#', other));
        }
        let pipeline = requests.join("; ");
        let replies = [0, 1, 2].map(|place| {
            let [one, other] = PLACES[place].map(|key| format!("{key}{round}.{place}"));
            exchange(&mut stage, &pipeline.replace('<', &one).replace('>', &other)).1
        });
        assert_eq!([&replies[1], &replies[2]], [&replies[0]; 2], "{pipeline}");
    }
}

#[test]
fn a_transaction_whose_result_is_lost_is_unknown_and_done_once() {
    let mut stage = idle_cluster();
    let transaction = MULTI_WITH_SCRIPT.replace('$', "k{b}");
    measure(&mut stage, &transaction);
    let silence = stage.worlds()[A].plan().request_timeout + Duration::from_secs(1);
    stage.cut_one_way(B, A, silence);
    let pending = stage.send_together(A, &transaction);
    stage.expect_reply(&pending, "UNKNOWN");
    assert_eq!(stage.worlds().failure(), None);
    assert_eq!(stage.committed().served_value("k{b}"), Some(b"2".to_vec()));
}
