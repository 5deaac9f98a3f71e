//! The same random commands for a node and for a real Redis, whose replies must be the same to the
//! byte: all types, keys, databases, deadlines and transactions, with odd arguments, in RESP2 and
//! RESP3, from a client and from a script.
//!
//! One test replays the conversations with Redis 8.8 in `recorded/`, and needs no Redis. The other
//! one holds new conversations with the `redis-server` on the path, of version 7.0 or newer.
//! `commands.txt` says which commands need a later one. A failure names the commands before it.
//! `modules.rs` has the test of JSON, filters and sketches, and `queries.rs` that of queries.
//! `options.rs` has rare cases, and `coverage.rs` compares the lists of commands.
//! `server.rs` has the commands on the server and its clients, and notifications.
//!
//! After a change of `commands.txt`, record anew:
//!
//! ```sh
//! RECORD_REDIS=/path/to/redis-server cargo test --test processes -- redis_twin::recorded
//! ```

pub mod connection;
mod coverage;
pub mod language;
mod modules;
mod options;
mod queries;
pub mod recorder;
mod recording;
mod replay;
mod reply;
mod server;
pub mod twins;

use std::fmt::Write as _;
use std::time::SystemTime;

use crate::common::cluster::{Cluster, KillOnDrop};
use crate::common::{Port, long, shared};
use crate::compatibility::real_redis::{Program, REDIS};
use connection::Manner;
use language::{GROUPS, Language, Speaker};
use recorder::{Recorder, without_result};
use recording::Recording;
use replay::Replay;
pub use twins::converse;

/// Conversations with a running Redis. Three have RESP2, RESP3 and calls from scripts.
const SEEDS: u64 = 3;
const SEEDS_LONG: u64 = 90;

/// Pairs of a node and a Redis that share the seeds of the long version.
const PAIRS_LONG: usize = 3;

/// The recordings must have each command that this version of Redis knows.
const RECORDED_VERSION: &str = "8.8";

/// The rounds of a recorded conversation. In every third one, scripts call the commands.
const RECORDED_ROUNDS: usize = 6;

/// Redis looks this often for clients whose wait is over.
pub const QUICK_TIMEOUTS: [&str; 2] = ["--hz", "500"];

/// Starts the Redis on the path. If there is none, says that the test is skipped.
pub fn start_redis(options: &[&str]) -> Option<(KillOnDrop, Port)> {
    Some(Program::on_path()?.spawn(options))
}

/// Seconds since 1970.
fn now() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed()
}

#[test]
fn recorded_commands_have_the_replies_of_redis() {
    let _shared = shared();
    if let Ok(program) = std::env::var("RECORD_REDIS") {
        record(&program);
    }
    let cluster = Cluster::start(1, &[]);
    let (language, mut differences) = (Language::new(RECORDED_VERSION), String::new());
    for (group, resp) in recordings() {
        let path = Recording::path(group, resp);
        let Recording { time, exchanges, .. } = Recording::read(&path);
        let mut node = Replay::begin(cluster.nodes[0].port, resp, now() - time);
        if let Err(difference) = exchanges.iter().try_for_each(|it| node.compare(it)) {
            writeln!(differences, "{path}: {difference}").unwrap();
        }
        let missing = without_result(&language.commands(group), &exchanges);
        if !missing.is_empty() {
            writeln!(differences, "{path} has no result of {missing:?}: record anew").unwrap();
        }
    }
    assert!(differences.is_empty(), "\n{differences}");
}

/// Each group of commands is the favourite of one recording in each version of RESP.
fn recordings() -> impl Iterator<Item = (&'static str, u64)> {
    GROUPS.into_iter().flat_map(|group| [(group, 2), (group, 3)])
}

/// Replaces the recordings by conversations with this `redis-server`.
fn record(program: &str) {
    let program = Program::at(program).unwrap();
    let ((_redis, port), version) = (program.spawn(&QUICK_TIMEOUTS), program.version);
    let language = Language::new(&version);
    for (seed, (group, resp)) in (SEEDS_LONG..).zip(recordings()) {
        let mut speaker = Speaker::new(&language, seed);
        speaker.favourite = group;
        let (mut redis, time) = (Recorder::begin(port.number, resp), now());
        for round in 0..RECORDED_ROUNDS {
            redis.round(
                &mut speaker,
                if round % 3 == 2 { Manner::Scripts } else { Manner::Pipeline },
            );
        }
        redis.cover(&mut speaker, &language.commands(group));
        redis.inspect_databases();
        let recording = Recording { version: version.clone(), time, exchanges: redis.exchanges };
        recording.write(&Recording::path(group, resp));
    }
}

#[test]
fn random_commands_have_the_replies_of_redis() {
    let _shared = shared();
    if Program::on_path().is_none() {
        return;
    }
    // A conversation keeps one processor busy at most, so the long version has several at once.
    let (seeds, pairs) = if long() { (SEEDS_LONG, PAIRS_LONG) } else { (SEEDS, 1) };
    let differences: String = std::thread::scope(|scope| {
        let pair = |first| scope.spawn(move || compare((first as u64..seeds).step_by(pairs)));
        let pairs: Vec<_> = (0..pairs).map(pair).collect();
        pairs.into_iter().map(|pair| pair.join().unwrap()).collect()
    });
    assert!(differences.is_empty(), "\n{differences}");
}

/// Starts a node and a Redis, and holds a conversation for each seed. Returns the differences.
fn compare(seeds: impl Iterator<Item = u64>) -> String {
    let (_redis, port) = start_redis(&QUICK_TIMEOUTS).unwrap();
    let cluster = Cluster::start(1, &[]);
    let ports = [cluster.nodes[0].port, port.number];
    let language = Language::new(&Program::at(REDIS).unwrap().version);
    let mut differences = String::new();
    for seed in seeds {
        if let Err(difference) = converse(seed, &language, ports) {
            writeln!(differences, "seed {seed}: {difference}").unwrap();
        }
    }
    differences
}
