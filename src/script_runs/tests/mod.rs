//! Rounds in flight and mixed pipelines: their replies, and the round trips that they cost.

mod bench;
mod delegation;
mod loading;
mod turns;

use std::time::Duration;

use nodesync_base::rng::Rng;
use nodesync_base::types::{
    KeyState, Level, Predecessor, Rejected, UnixTime, Unknown, Version, Write,
};
use nodesync_protocol::{JobPredecessor, ReadConsistency};

use self::bench::Bench;
use crate::ScriptNode;

/// A script of this time fills its round.
const WHOLE_ROUND: Duration = Duration::from_millis(9);

fn bench() -> Bench {
    Bench::new(Level::NEWEST)
}

#[track_caller]
fn expect(bench: &mut Bench, round_trips: usize, ends: &str) {
    assert_eq!(bench.finish(), (round_trips, ends.to_string()));
}

#[test]
fn scripts_on_one_key_share_a_commit_from_level_9_on() {
    for (level, round_trips) in [(Level::BOUNDS, 2), (Level::PIPELINES, 1)] {
        let mut bench = Bench::new(level);
        for request in ["!INCR a", "!INCR a", "!GET a", "!DEL a", "!INCR a"] {
            bench.send(request);
        }
        expect(&mut bench, round_trips, "1 | 2 | 2 | 1 | 1");
        assert_eq!(bench.scripts.conflicts(), 0);
    }
}

#[test]
fn a_mixed_pipeline_costs_one_commit_in_one_round_or_in_many() {
    let cases = [
        ("!INCR a; GET a; !INCR a; GET a", "1 1 2 2"),
        ("SET a 5; !INCR a; SET a 7; !INCR a", "OK 6 OK 8"),
        ("!GET a; SET a 1; !GET a; DEL a; !GET a", "$-1 OK 1 1 $-1"),
        ("!INCR a; INCR b; !INCR a; INCR b; GET b", "1 1 2 2 2"),
        ("!INCR a; MULTI; INCR a; GET a; EXEC; !INCR a", "1 OK QUEUED QUEUED 2 2 3"),
        ("!INCR a; WATCH a; MULTI; INCR a; EXEC; !INCR a; !INCR a", "1 OK OK QUEUED 2 3 4"),
        ("!SET a 1; !COPY a b; !INCR a; !INCR b", "OK 1 2 2"),
        ("!SET a x; INCR a; !APPEND a y", "OK -ERR 2"),
    ];
    for (requests, replies) in cases {
        for time in [Duration::ZERO, WHOLE_ROUND] {
            let mut bench = bench();
            bench.node.script_time.set(time);
            bench.send(requests);
            expect(&mut bench, 1, replies);
        }
    }
}

#[test]
fn a_round_waits_for_more_jobs_only_after_many_long_scripts() {
    for (scripts, micros, is_delayed) in [(16, 100, true), (15, 100, false), (16, 1, false)] {
        let mut bench = bench();
        bench.node.script_time.set(Duration::from_micros(micros));
        bench.send(&vec!["!INCR a"; scripts].join("; "));
        let end = bench.node.now() + Duration::from_millis(2);
        bench.send("!INCR b");
        assert_eq!(bench.log.asked.len(), if is_delayed { 1 } else { 2 });
        if is_delayed {
            // The delay ends without an answer.
            assert_eq!(bench.scripts.deadline(), Some(end));
            bench.node.now.set(end);
            bench.scripts.work(&(bench.node.clone() as _), &mut bench.log);
        }
        assert_eq!(bench.finish().0, 1);
    }
}

/// A bench that has answered one round of 24 scripts, which came in this many jobs.
fn after_round(jobs: usize, script_micros: u64) -> Bench {
    let mut bench = bench();
    bench.node.script_time.set(Duration::from_micros(script_micros));
    for _ in 0..jobs {
        bench.submit_with(&vec!["!INCR a"; 24 / jobs].join("; "), &|_| {});
    }
    assert_eq!((bench.finish().0, bench.log.proposals), (1, 1));
    bench
}

#[test]
fn a_round_lingers_until_half_of_a_crowd_is_back() {
    let mut bench = after_round(8, 100);
    for missing in (1..=12).rev() {
        assert_eq!((bench.scripts.missing_steps(), bench.log.asked.len()), (Some(missing), 0));
        bench.send("!INCR b");
    }
    assert_eq!((bench.finish().0, bench.log.proposals), (1, 2));
}

#[test]
fn only_the_leader_lingers_on_contended_keys_and_holds_no_claim_meanwhile() {
    for (is_leader, missing, requests) in [(true, 3, 0), (false, 0, 1)] {
        let mut bench = bench();
        bench.node.is_leader.set(is_leader);
        bench.node.script_time.set(Duration::from_micros(100));
        let changed = [(b"a"[..].into(), KeyState::Present(Version::default()))];
        bench.scripts.contention.note(bench.node.now(), &bench.node.store(), &changed, 3);
        for _ in 0..8 {
            bench.submit_with("!INCR a", &|_| {});
        }
        bench.finish();
        bench.send("!INCR a");
        assert_eq!(bench.scripts.missing_steps(), Some(missing));
        assert_eq!(bench.log.asked.len(), requests);
        assert!(bench.scripts.claim.is_none());
        assert_eq!(bench.finish().1, "9");
    }
}

#[test]
fn no_round_lingers_after_few_jobs_or_short_scripts() {
    for (jobs, script_micros) in [(1, 100), (6, 100), (24, 2)] {
        let mut bench = after_round(jobs, script_micros);
        bench.send("!INCR b");
        expect(&mut bench, 1, "1");
    }
}

#[test]
fn rounds_soon_stop_lingering_for_a_crowd_that_has_left() {
    let mut bench = after_round(8, 100);
    bench.node.script_time.set(Duration::from_micros(10));
    for micros in [4_000, 2_000, 1_000, 500] {
        bench.send("!INCR b");
        let end = bench.node.now() + Duration::from_micros(micros);
        assert_eq!((bench.scripts.deadline(), bench.log.asked.len()), (Some(end), 0));
        bench.node.now.set(end);
        bench.scripts.work(&(bench.node.clone() as _), &mut bench.log);
        assert_eq!(bench.finish().0, 1);
    }
    bench.send("!INCR b");
    expect(&mut bench, 1, "5");
}

#[test]
fn plain_commands_add_no_conflicts() {
    let mut bench = bench();
    bench.send("!INCR a; INCR b; GET c; !INCR a");
    bench.write("MSET b 5 c 7");
    expect(&mut bench, 1, "1 6 7 2");
}

#[test]
fn a_conflict_repeats_only_the_steps_from_its_script_on() {
    let mut bench = bench();
    let first = bench.send("!INCR a; INCR n; !INCR b; INCR n");
    bench.send_after(&first, "INCR n");
    bench.write("SET b 5");
    expect(&mut bench, 2, "1 1 6 2 | 3");
    assert_eq!(bench.scripts.conflicts(), 1);
}

#[test]
fn reads_and_errors_count_only_if_the_round_before_them_does() {
    for (request, reply) in [("!GET a", "$-1"), ("!LLEN a", "0"), ("!APPEND a y", "1")] {
        let mut bench = bench();
        bench.send("!SET a x");
        bench.send(request);
        bench.refuse(Rejected::NoLeader.into());
        expect(&mut bench, 2, &format!("-CLUSTERDOWN | {reply}"));
    }
}

#[test]
fn a_write_between_two_rounds_fails_the_second() {
    for first in ["!INCR a", "!DEL a"] {
        let mut bench = bench();
        bench.write("SET a 0");
        bench.send(first);
        bench.send("!INCR a");
        bench.serve(0);
        bench.write("SET a 7");
        expect(&mut bench, 2, "1 | 8");
    }
}

#[test]
fn no_round_builds_on_an_aborted_one() {
    let mut bench = bench();
    bench.send("!INCR a");
    bench.send("!INCR a");
    bench.write("SET a 7");
    bench.serve(0);
    expect(&mut bench, 2, "8 | 9");
    assert_eq!(bench.scripts.conflicts(), 1);
}

#[test]
fn a_round_that_overtakes_its_predecessor_runs_again() {
    let mut bench = bench();
    let first = bench.send("!INCR a; INCR n");
    bench.send_after(&first, "!INCR b; INCR n");
    bench.serve(1);
    expect(&mut bench, 2, "1 1 | 1 2");
}

#[test]
fn the_successors_of_an_incomplete_request_come_back_untouched() {
    let mut bench = bench();
    let lost = JobPredecessor::Write(Predecessor { seq: 99, part: 0 });
    let first = bench.send_after(&lost, "!INCR a; INCR a");
    let second = bench.send_after(&first, "!INCR a");
    expect(&mut bench, 1, "? ? | ?");
    bench.send_after(&second, "!INCR a");
    expect(&mut bench, 0, "?");
    let done = bench.write("INCR a");
    let third = bench.send_after(&done, "!INCR a");
    expect(&mut bench, 1, "2");
    bench.send_after(&third, "!INCR a");
    expect(&mut bench, 1, "3");
}

#[test]
fn a_job_comes_back_if_the_write_before_it_has_filled_the_queue() {
    let mut bench = bench();
    let write = JobPredecessor::Write(Predecessor { seq: 99, part: 0 });
    bench.send_after(&write, "SET b 1; !INCR a");
    bench.refuse(Rejected::Busy.into());
    assert_eq!(bench.finish().1, "? ?");
    // Without a write of its own client in flight, the refusal is final.
    bench.send("!INCR a");
    bench.refuse(Rejected::Busy.into());
    assert_eq!(bench.finish().1, "-TRYAGAIN");
}

#[test]
fn conflicts_with_the_write_before_a_job_cause_no_claim() {
    let mut bench = bench();
    for _ in 0..4 {
        // The job's entry takes the next number.
        let write = Predecessor { seq: bench.log.proposals + 2, part: 0 };
        bench.send_after(&JobPredecessor::Write(write), "!INCR a");
        bench.write("SET a 5");
        expect(&mut bench, 2, "6");
    }
    assert_eq!(bench.log.proposals, 4 * 3);
}

#[test]
fn only_the_steps_in_flight_are_unknown() {
    let mut bench = bench();
    bench.node.script_time.set(WHOLE_ROUND);
    let first = bench.send("!INCR a; !INCR a; INCR b; !DBSIZE");
    bench.send_after(&first, "!INCR a");
    bench.serve(0);
    bench.refuse(Unknown::TimedOut.into());
    expect(&mut bench, 1, "1 -UNKNOWN -UNKNOWN ? | ?");
}

#[test]
fn reads_alone_need_no_entry() {
    let mut bench = bench();
    bench.send("!SET a 1");
    bench.finish();
    bench.send("!GET a; GET b; !GET a");
    bench.write("SET b 2");
    expect(&mut bench, 1, "1 2 1");
    bench.send("GET b; !GET a");
    bench.write("MSET a 3 b 3");
    expect(&mut bench, 1, "3 3");
    assert_eq!(bench.log.proposals, 3);
}

#[test]
fn a_script_waits_for_a_write_that_no_stage_shows() {
    let cases = [
        ("SET b 1; !MGET a b", "OK | $-1 1"),
        ("SET b 1; !DBSIZE", "OK | 1"),
        ("!INCR a; FLUSHALL; !INCR a", "1 | OK | 1"),
    ];
    for (requests, replies) in cases {
        let mut bench = bench();
        let before = bench.write("DEL a");
        bench.send_apart(before, requests);
        assert_eq!((&bench.finish().1[..], bench.scripts.conflicts()), (replies, 0));
    }
}

#[test]
fn scripts_on_undeclared_keys_wait_only_for_the_first_plain_write() {
    let mut bench = bench();
    bench.send("INCR b; !EXISTS a b; INCR c; !EXISTS a c; INCR d; !EXISTS a d");
    expect(&mut bench, 2, "1 1 1 1 1 1");
}

#[test]
fn a_later_round_sees_the_expiry_that_the_log_has_computed() {
    let cases = [
        ("!SET a 1 PX 9000", "!PEXPIRETIME a", "OK | 1009500"),
        ("!SET a 1 PX 9000", "!PEXPIREAT a 1009200 GT", "OK | 0"),
        ("!SET a 1 PX 9000", "!RENAME a b; !PEXPIRETIME b", "OK | OK 1009500"),
        ("!HSETEX a PX 9000 FIELDS 1 f v", "!HPEXPIRETIME a FIELDS 1 f", "1 | 1009500"),
    ];
    for (first, second, replies) in cases {
        let mut bench = bench();
        bench.send(first);
        bench.send(second);
        assert_eq!(bench.finish().1, replies);
    }
}

#[test]
fn the_log_stores_the_expiry_that_a_script_has_seen() {
    const OF_KEY: &str = "!PEXPIRETIME a";
    const OF_FIELD: &str = "!HPEXPIRETIME a FIELDS 1 f";
    const BOTH: &str =
        "EVAL redis.call('PSETEX','a',9000,1)return(redis.call('PEXPIRETIME','a')) 0";
    // The leader's clock is 500 ms ahead of the node's.
    let cases: [(&[&str], _, _, _); 6] = [
        (&[BOTH], "1009000", OF_KEY, "1009000"),
        (&["!SET b 1 EX 9", "!RENAME b a", OF_KEY], "OK OK 1009000", OF_KEY, "1009000"),
        (&["!HSETEX a EX 9 FIELDS 1 f v", OF_FIELD], "1 1009000", OF_FIELD, "1009000"),
        // The plain command seals the TTL, so the script waits for the log.
        (&["!SET a 1 EX 9", "SET b 1", OF_KEY], "OK OK 1009500", OF_KEY, "1009500"),
        // A TTL whose end no script has seen still counts from the time of its entry.
        (&["!SET a 1 EX 9", "!PTTL a"], "OK 9000", OF_KEY, "1009500"),
        (&["!SET a 1 EX 9", "!SET b 1 EX 8", "!EXPIRETIME b"], "OK OK 1008", OF_KEY, "1009500"),
    ];
    for (requests, replies, read, stored) in cases {
        let mut bench = bench();
        bench.send(&requests.join("; "));
        assert_eq!(bench.finish().1, replies, "{requests:?}");
        bench.send(read);
        assert_eq!(bench.finish().1, stored, "{requests:?}");
    }
}

#[test]
fn an_expiry_from_the_store_is_inherited_without_a_wait() {
    let mut bench = bench();
    bench.write("SET a 1 PX 9000");
    bench.send("!INCR a");
    bench.send("!INCR a; !PEXPIRETIME a");
    expect(&mut bench, 1, "2 | 3 1009500");
}

#[test]
fn a_script_follows_the_changes_of_the_cache_before_it() {
    let mut bench = bench();
    let call = format!("EVALSHA {} 0", nodesync_lua::sha(b"return(1)").escape_ascii());
    let load = bench.send("SCRIPT LOAD return(1)");
    bench.send_after(&load, &call);
    assert!(bench.finish().1.ends_with("| 1"));
    let flush = bench.send("SCRIPT FLUSH");
    bench.send_after(&flush, &call);
    assert_eq!(bench.finish().1, "OK | -NOSCRIPT");
}

#[test]
fn a_script_does_not_publish_beyond_the_barrier() {
    let mut bench = bench();
    let requests = "!PUBLISH c m; !INCR a; !PUBLISH c m; !INCR a";
    bench.submit_with(requests, &|job| job.publish_barrier = Some(1));
    expect(&mut bench, 1, "0 1 ? ?");
}

#[test]
fn a_plain_write_without_memory_goes_back_and_takes_no_other_client_along() {
    let mut bench = bench();
    bench.submit_with("!DEL a; SET b 1", &|_| {});
    bench.send("!DEL c");
    for _ in 0..2 {
        bench.refuse(Rejected::OutOfMemory.into());
        bench.work();
    }
    assert_eq!(bench.finish().1, "0 ? | 0");
}

#[test]
fn large_replies_send_the_later_jobs_back() {
    let mut bench = bench();
    let first = bench.send("EVAL return(string.rep('x',2e6)) 0");
    bench.send_after(&first, "!INCR a");
    assert!(bench.finish().1.ends_with("x | ?"));
}

#[test]
fn the_plain_commands_of_an_eventual_client_see_its_undrained_writes() {
    let mut bench = bench();
    let version = Version::new(Version::at(UnixTime(1_000_100)).tick(), 1);
    let writes = [b"a", b"b"].map(|key| Write::new(version, key, Some(b"5")));
    bench.node.store().overlays().put(&writes);
    let requests = "!INCR a; INCR b; GET a; !INCR a";
    bench.submit_with(requests, &|job| job.consistency = ReadConsistency::Update);
    expect(&mut bench, 1, "6 6 6 7");
}

#[test]
fn random_pipelines_reply_as_if_each_request_came_alone() {
    const REQUESTS: [&str; 11] = [
        "INCR $",
        "GET $",
        "DEL $ #",
        "SET $ 3",
        "MGET $ #",
        "COPY $ # REPLACE",
        "RENAME $ #",
        "RPUSH $ x",
        "RPOPLPUSH $ #",
        "PEXPIRE $ 90000",
        "PERSIST $",
    ];
    for seed in 0..60 {
        let mut rng = Rng::new(seed);
        let mut alone = bench();
        let mut piped = bench();
        let mut after = piped.write("SET a 1");
        let mut expected = Vec::new();
        alone.write("SET a 1");
        for _ in 0..10 {
            let mut job = Vec::new();
            for _ in 0..=rng.below(4) {
                let mut pick = |all: &[&'static str]| all[rng.below(all.len() as u64) as usize];
                let request = [pick(&["", "!"]), pick(&REQUESTS)].concat();
                let request =
                    request.replace('$', pick(&["a", "b", "c"])).replace('#', pick(&["d", "e"]));
                alone.send(&request);
                expected.push(alone.finish().1);
                job.push(request);
            }
            piped.node.script_time.set(WHOLE_ROUND * rng.below(2) as u32);
            after = piped.send_apart(after, &job.join("; "));
            if !piped.log.asked.is_empty() && rng.chance(1, 2) {
                piped.serve(0);
            }
        }
        assert_eq!(piped.finish().1.replace(" | ", " "), expected.join(" "), "seed {seed}");
        assert_eq!(piped.scripts.conflicts(), 0, "seed {seed}");
    }
}
