//! Users take turns, and a slow script leaves the interpreter to the others.

use std::rc::Rc;
use std::time::Duration;

use nodesync_base::types::Level;

use super::bench::Bench;
use crate::{LONG_RUNNERS, LongRunEnd, LongRunner, ScriptNode};

/// A script of this time outlasts its turn.
const SLOW: Duration = Duration::from_millis(50);

/// Submits the requests of a new client of a user, and runs all rounds with scripts of this time.
fn send(bench: &mut Bench, user: &'static str, time: Duration, requests: &str) {
    bench.user = user;
    bench.node.script_time.set(time);
    bench.send(requests);
    bench.node.script_time.set(Duration::ZERO);
}

/// A node at which another user has just run a script.
fn shared_bench() -> Bench {
    let mut bench = Bench::new(Level::NEWEST);
    send(&mut bench, "earlier", Duration::ZERO, "!SET a 0");
    bench.finish();
    bench
}

/// Does the long runs that have begun, and keeps their results from the scheduler.
fn run_long(bench: &mut Bench) -> Vec<LongRunEnd> {
    let node = Rc::clone(&bench.node) as Rc<dyn ScriptNode>;
    bench.node.script_time.set(SLOW);
    let runs = bench.scripts.take_long_runs().into_iter();
    let ends = runs.filter_map(|run| LongRunner::default().run(&node, run)).collect();
    bench.node.script_time.set(Duration::ZERO);
    ends
}

fn end_long(bench: &mut Bench, ends: Vec<LongRunEnd>) -> String {
    ends.into_iter().for_each(|end| bench.scripts.long_run_ended(end));
    bench.finish().1
}

#[test]
fn a_lone_user_keeps_the_interpreter_until_another_one_arrives() {
    for (has_rival, long_runs, replies) in [(false, 0, "1"), (true, 1, "")] {
        let mut bench = Bench::new(Level::NEWEST);
        bench.node.has_rival.set(has_rival);
        send(&mut bench, "hog", SLOW, "!INCR a");
        assert_eq!(bench.finish().1, replies);
        assert_eq!(run_long(&mut bench).len(), long_runs);
    }
}

#[test]
fn only_its_own_user_waits_for_a_long_run() {
    let mut bench = shared_bench();
    send(&mut bench, "hog", SLOW, "!INCR a");
    send(&mut bench, "hog", Duration::ZERO, "!INCR a");
    send(&mut bench, "app", Duration::ZERO, "!INCRBY b 7");
    let ends = run_long(&mut bench);
    assert_eq!(bench.finish().1, "7");
    assert_eq!(end_long(&mut bench, ends), "1 | 2");
}

#[test]
fn a_long_run_that_has_lost_claims_its_keys_and_leaves_the_other_keys_free() {
    let mut bench = shared_bench();
    send(&mut bench, "hog", SLOW, "!INCR a");
    let ends = run_long(&mut bench);
    send(&mut bench, "app", Duration::ZERO, "!INCRBY a 10");
    assert_eq!(bench.finish().1, "10");
    assert_eq!(end_long(&mut bench, ends), "");

    let ends = run_long(&mut bench);
    send(&mut bench, "app", Duration::ZERO, "!INCRBY a 10");
    send(&mut bench, "app", Duration::ZERO, "!INCRBY b 7");
    assert_eq!(bench.finish().1, "7");
    assert_eq!(end_long(&mut bench, ends), "11 | 21");
}

#[test]
fn further_long_runs_wait_for_a_runner_and_a_stop_answers_all() {
    let mut bench = shared_bench();
    for user in ["a", "b", "c", "d", "e", "f"] {
        send(&mut bench, user, SLOW, &format!("!INCR {user}"));
    }
    let mut ends = run_long(&mut bench);
    assert_eq!(ends.len(), LONG_RUNNERS);
    assert_eq!(end_long(&mut bench, ends.split_off(LONG_RUNNERS - 1)), "1");
    ends.extend(run_long(&mut bench));
    assert_eq!(ends.len(), LONG_RUNNERS);
    ends.into_iter().for_each(|end| bench.scripts.long_run_ended(end));
    bench.scripts.refuse_all();
    assert_eq!(bench.finish().1, ["-TRYAGAIN"; 5].join(" | "));
}

#[test]
fn a_flood_of_short_scripts_does_not_go_before_another_user() {
    let mut bench = shared_bench();
    bench.node.script_time.set(Duration::from_millis(5));
    for (user, request) in [("hog", "!INCR a"); 6].into_iter().chain([("app", "!INCRBY b 70")]) {
        bench.user = user;
        bench.submit_with(request, &|_| {});
    }
    assert_eq!(bench.finish().1, "1 | 70 | 2 | 3 | 4 | 5 | 6");
}
