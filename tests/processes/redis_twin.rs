//! The same random commands for a node and for a real Redis, whose replies must be the same to the
//! byte: all types, keys, databases, deadlines and transactions, with odd arguments, in RESP2 and
//! RESP3, from a client and from a script.
//!
//! It needs a `redis-server` on the path, of version 7.0 or newer. NodeSync replies as Redis 7.2
//! does, and `commands.txt` says what 7.0 does otherwise. A failure names its seed and the commands
//! before it.

pub mod language;
pub mod reply;
pub mod twins;

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::process::{Command, Stdio};

use crate::common::cluster::{Cluster, KillOnDrop};
use crate::common::{Port, SOON, eventually, long, shared};
use language::{Language, Speaker};
use twins::{Connection, Difference, Twins};

/// Conversations, each with a seed of its own, and the rounds of each.
const SEEDS: u64 = 12;
const SEEDS_LONG: u64 = 90;
const ROUNDS: usize = 8;

/// Pairs of a node and a Redis that share the seeds of the long version.
const PAIRS_LONG: usize = 3;

/// Commands that are sent together in a round.
const PIPELINE: usize = 50;

/// Commands with chance in them, in a round.
const DRAWS: usize = 3;

/// The version of the `redis-server` on the path, or the reason why it is not used.
fn redis_version() -> Result<String, String> {
    let said = Command::new("redis-server").arg("--version").output();
    let said = said.map_err(|error| format!("redis-server: {error}"))?;
    let said = String::from_utf8_lossy(&said.stdout).trim().to_owned();
    let version = said.split("v=").nth(1).and_then(|rest| rest.split(' ').next());
    let is_known = |version: &&str| !version.starts_with(|digit| digit < '7');
    version
        .filter(is_known)
        .map(str::to_owned)
        .ok_or_else(|| format!("it takes a redis-server 7.0 or newer, and here is: {said}"))
}

/// A Redis of its own, or the reason why there is none.
pub fn start_redis(options: &[&str]) -> Result<(KillOnDrop, Port), String> {
    redis_version()?;
    let port = Port::take();
    let mut command = Command::new("redis-server");
    command.args(["--port", &port.number.to_string(), "--bind", "127.0.0.1"]);
    command.args(["--save", "", "--appendonly", "no"]).args(options).stdout(Stdio::null());
    // SORT … ALPHA follows the locale there.
    command.env("LC_ALL", "C");
    let redis = KillOnDrop(command.spawn().unwrap());
    eventually("redis-server answers", SOON, || Connection::to(port.number).ok());
    Ok((redis, port))
}

#[test]
fn random_commands_have_the_replies_of_redis() {
    let _shared = shared();
    if let Err(reason) = redis_version() {
        // Past the capture of the test's output.
        writeln!(io::stderr(), "SKIPPED: no comparison with Redis: {reason}").unwrap();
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
    // Redis looks this often for clients whose wait is over.
    let (_redis, port) = start_redis(&["--hz", "500"]).unwrap();
    let cluster = Cluster::start(1, &[]);
    let ports = [cluster.nodes[0].port, port.number];
    let language = Language::new(&redis_version().unwrap());
    let mut differences = String::new();
    for seed in seeds {
        if let Err(difference) = converse(seed, &language, ports) {
            writeln!(differences, "seed {seed}: {difference}").unwrap();
        }
    }
    differences
}

/// Holds a conversation up to the first difference.
pub fn converse(seed: u64, language: &Language, ports: [u16; 2]) -> Result<(), Difference> {
    let mut speaker = Speaker::new(language, seed);
    let mut twins = Twins::meet(ports, if seed.is_multiple_of(2) { 2 } else { 3 });
    for _ in 0..ROUNDS {
        let mut commands: Vec<_> = (0..PIPELINE).map(|_| speaker.command()).collect();
        commands.push(vec![b"DISCARD".into()]);
        twins.by_scripts = seed % 3 == 2;
        twins.compare(commands)?;
        twins.by_scripts = false;
        for _ in 0..DRAWS {
            twins.draw(speaker.command_of("draws"))?;
        }
        twins.walk(speaker.command_of("walks"))?;
        twins.copy(speaker.command_of("copies"))?;
        twins.compare_keys()?;
    }
    for database in ["0", "1", "15"] {
        twins.compare(vec![vec![b"SELECT".into(), database.into()]])?;
        twins.compare_keys()?;
    }
    Ok(())
}
