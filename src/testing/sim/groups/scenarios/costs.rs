//! The [commits](crate::testing::sim::costs) of a pipeline whose keys lie in two groups.

use std::time::Duration;

use super::stage::A;
use crate::testing::sim::checks::ending::SERVICE_MAX;
use crate::testing::sim::clients::requests::take_all;
use crate::testing::sim::costs::{Meter, REPEATS, SCRIPT, bytes_of, idealize, repeated};
use crate::testing::sim::groups::federation::Federation;
use crate::testing::sim::options::Options;
use crate::testing::sim::scenario::Scenario;
use crate::testing::sim::trace::Trace;

/// The two keys of a pair: both in the client's group, both in another group, and one in each.
const PLACES: [[&str; 2]; 3] = [["j{a}", "k{a}"], ["j{b}", "k{b}"], ["j{a}", "k{b}"]];

/// Pairs of requests, and the most commits of their pipeline for each of the [`PLACES`]. Two logs
/// have no common order, so requests that alternate between them become a transaction.
const PAIRS: [([&str; 2], [usize; 3]); 16] = [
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
    // Only the own group's log takes a WATCH.
    (["PING", "WATCH $; MULTI; INCR $; EXEC"], [1, REPEATS, REPEATS]),
    (["PING", "WATCH $; GET $; MULTI; INCR $; EXEC"], [1, REPEATS, REPEATS]),
];

/// The pause before a pipeline. It outlasts the 50 ms after which the previous pipeline's
/// transaction logs its `forget`, which would count as a commit.
const PAUSE: Duration = Duration::from_millis(80);

/// The commits of a pipeline at a follower of the first group.
fn commits_of(cluster: &mut Federation, commands: &str) -> usize {
    cluster.pass(PAUSE);
    let (client, limit) = (cluster.worlds[A].add_reader(0), cluster.now + SERVICE_MAX);
    cluster.act(A, |world| {
        let connection = world.connect_client(client).unwrap();
        world.send_bytes(connection, &bytes_of(commands), false);
    });
    let (mut meter, count) = (Meter::default(), commands.split("; ").count());
    loop {
        meter.observe(&cluster.worlds);
        if let Some(replies) = take_all(&mut cluster.worlds[A].load.clients[client].replies, count)
        {
            assert!(replies.iter().all(Result::is_ok), "{commands}: {replies:?}");
            return meter.commits;
        }
        assert!(cluster.take_step(limit), "no replies to {commands}");
        assert_eq!(cluster.worlds.iter().find_map(|world| world.failure.as_ref()), None);
    }
}

#[test]
fn a_pipeline_costs_one_commit_in_any_group_and_two_across_groups() {
    let options = Options { scenario: Some(Scenario::Move), ..Options::default() };
    let mut cluster = Federation::new(0, &options, &Trace::new(0, false));
    cluster.worlds.iter_mut().for_each(|world| idealize(&mut world.plan));
    cluster.set_stage();
    let mut excesses = Vec::new();
    for (pair, most) in PAIRS {
        let commits = PLACES.map(|keys| commits_of(&mut cluster, &repeated(pair, keys).join("; ")));
        println!("{REPEATS} × {pair:?}: {commits:?}");
        if commits.iter().zip(most).any(|(commits, most)| !(1..=most).contains(commits)) {
            excesses.push((pair, commits));
        }
    }
    assert!(excesses.is_empty(), "{excesses:?}");

    for mode in ["READONLY", "CONSISTENCY eventual"] {
        let requests = ["INCR k{a}; GET k{a}; SET j{a} 1"; 20].join("; ");
        assert_eq!(commits_of(&mut cluster, &format!("{mode}; {requests}")), 1, "{mode}");
    }

    // The hundred concurrent requests of a web server.
    let script = SCRIPT.replace('$', "limit{b}");
    let requests = format!("INCR s{{b}}; GET s{{a}}; {script}; INCR s{{a}}");
    assert_eq!(commits_of(&mut cluster, &[&requests[..]; 25].join("; ")), 2);
}
