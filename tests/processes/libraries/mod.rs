//! Libraries that people use with Redis, unmodified, at their main job while the leader is killed:
//! no task may be lost or done twice, no lock may have two holders, no limit may be exceeded, no
//! query may miss an acknowledged write. The programs are in this folder, and check their own
//! results; `.ci/nightly` installs the libraries. Where one is missing, the test says so and leaves
//! it out.
//!
//! The programs of a list share one cluster and its faults: first one group, then two whose slots
//! move. Each prints `running` after its first round, goes on when a byte comes on its standard
//! input, and ends a few rounds after the end of that input. `NODESYNC_LIBRARY=celery` runs only
//! the programs with that word in their names.

mod greedy;
mod sharing;

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek, Write};
use std::process::{Command, Stdio};

use crate::common::cluster::{Cluster, KillOnDrop, Node};
use crate::common::groups::{Groups, UPPER};
use crate::common::{SOON, busy, cache_python_modules, eventually};
use crate::connections::examples::can_load;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/processes/libraries");

/// Runtime, a statement that needs the library, and program.
type Listed = (&'static str, &'static str, &'static str);

const QUEUES_AND_LOCKS: [Listed; 19] = [
    ("python3", "import arq", "arq_jobs.py"),
    ("python3", "import celery, redis", "celery_tasks.py"),
    ("python3", "import channels_redis", "channels_messages.py"),
    ("python3", "import django, redis", "django_cache.py"),
    ("python3", "import dramatiq, redis", "dramatiq_tasks.py"),
    ("python3", "import huey, redis", "huey_tasks.py"),
    ("python3", "import kombu, redis", "kombu_messages.py"),
    ("python3", "import limits, redis", "limits_hits.py"),
    ("python3", "import redis", "redis_py_lock.py"),
    ("python3", "import redis", "redis_py_streams.py"),
    ("python3", "import rq", "rq_jobs.py"),
    ("python3", "import walrus", "walrus_streams.py"),
    ("node", "require('ioredis'), require('bullmq')", "bullmq_jobs.js"),
    ("node", "require('ioredis')", "ioredis_streams.js"),
    (
        "node",
        "require('socket.io-client'), require('@socket.io/redis-streams-adapter')",
        "socket_io_streams.js",
    ),
    ("node", "require('ioredis'), require('rate-limiter-flexible')", "flexible_hits.js"),
    ("node", "require('ioredis'), require('redlock')", "redlock_lock.js"),
    ("ruby", "require 'active_support'; require 'redis'", "rails_cache.rb"),
    ("ruby", "require 'sidekiq'", "sidekiq_jobs.rb"),
];

// `.ci/install` makes these environments, because the libraries' dependencies conflict.
const SEARCH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/target/python-search/bin/python3");
const MEM0: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/target/python-mem0/bin/python3");
const LLAMA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/target/python-llama-index/bin/python3");

const SEARCHERS: [Listed; 10] = [
    (SEARCH, "import langchain_redis", "langchain_vectors.py"),
    (SEARCH, "import langgraph.checkpoint.redis", "langgraph_checkpoints.py"),
    (SEARCH, "import langgraph.store.redis", "langgraph_store.py"),
    (SEARCH, "import redis_om", "redis_om_models.py"),
    (SEARCH, "import redisvl", "redisvl_extensions.py"),
    (SEARCH, "import redisvl", "redisvl_index.py"),
    // An import would start its telemetry, which only the program switches off.
    (MEM0, "import importlib.metadata as m; m.version('mem0ai')", "mem0_memories.py"),
    (LLAMA, "import llama_index.vector_stores.redis", "llama_index_vectors.py"),
    ("node", "require('@langchain/langgraph-checkpoint-redis')", "langgraph_agent.js"),
    ("node", "require('redis-om')", "redis_om_entities.js"),
];

const STARTED_TOGETHER: usize = 4;

/// Commands for each program that a node serves before the kill.
const COMMANDS_BEFORE_KILL: usize = 50;

/// Keys beside those of the programs, so that the leaders die in the middle of a move.
const BALLAST_KEYS: usize = 1_000;

/// Bytes a second: a move of a quarter of the ballast takes about a second.
const RATE: &str = "30000";

struct Program {
    name: &'static str,
    process: KillOnDrop,
    /// Its standard error. A pipe would stall a worker that logs much.
    log: File,
}

impl Program {
    fn start(runtime: &str, name: &'static str, nodes: &[String]) -> Program {
        let log = tempfile::tempfile().unwrap();
        let mut command = Command::new(runtime);
        command.arg(name).args(nodes).current_dir(FOLDER);
        cache_python_modules(&mut command);
        // A developer's own variables could make LangChain send traces to its makers.
        let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
        for name in names.filter(|it| it.starts_with("LANGCHAIN_") || it.starts_with("LANGSMITH_"))
        {
            command.env_remove(name);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log.try_clone().unwrap());
        Program { name, process: KillOnDrop(command.spawn().unwrap()), log }
    }

    fn await_first_round(&mut self) {
        let mut line = String::new();
        BufReader::new(self.process.0.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line, "running\n", "{}", self.report());
    }

    /// Waits for its end. Returns its report if it has failed.
    fn await_failure(&mut self) -> Option<String> {
        let what = format!("{} ends", self.name);
        let status = eventually(&what, SOON, || self.process.0.try_wait().unwrap());
        (!status.success()).then(|| self.report())
    }

    fn report(&mut self) -> String {
        let mut text = format!("{}: ", self.name);
        self.log.rewind().unwrap();
        self.log.read_to_string(&mut text).unwrap();
        text
    }
}

/// Starts the programs with two nodes, and returns when they all work.
fn start_programs(list: &[Listed], nodes: [&Node; 2]) -> Vec<Program> {
    let wanted = std::env::var("NODESYNC_LIBRARY").unwrap_or_default();
    let is_wanted = |(.., name): &&Listed| name.contains(&wanted);
    let is_known = QUEUES_AND_LOCKS.iter().chain(&SEARCHERS).any(|listed| is_wanted(&listed));
    assert!(is_known, "no program has {wanted:?} in its name");
    let chosen = list.iter().filter(is_wanted);
    let present = chosen.filter(|(runtime, library, name)| can_load(runtime, library, name));
    let addresses = &nodes.map(|node| format!("127.0.0.1:{}", node.port));
    // A few at a time: on a busy machine, all together take longer to start than a library waits.
    let mut programs = Vec::new();
    for some in present.collect::<Vec<_>>().chunks(STARTED_TOGETHER) {
        let first = programs.len();
        programs
            .extend(some.iter().map(|(runtime, _, name)| Program::start(runtime, name, addresses)));
        programs[first..].iter_mut().for_each(Program::await_first_round);
    }

    let mut client = nodes[0].resp();
    let mut served = || client.info("total_commands_processed").parse::<usize>().unwrap();
    let enough = served() + COMMANDS_BEFORE_KILL * programs.len();
    for program in &mut programs {
        program.process.0.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
    }
    eventually("the programs work", SOON, || (served() >= enough).then_some(()));
    programs
}

/// Has the programs do their last rounds, and fails with the reports of all that fail.
fn finish_programs(mut programs: Vec<Program>) {
    programs.iter_mut().for_each(|program| drop(program.process.0.stdin.take()));
    let failures: Vec<String> = programs.iter_mut().filter_map(Program::await_failure).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn survive_the_leader(list: &[Listed]) {
    let _busy = busy();
    let mut cluster = Cluster::start(3, &[]);
    let programs = start_programs(list, [&cluster.nodes[0], &cluster.nodes[1]]);
    cluster.nodes[2].kill();
    cluster.wait_until_led_by(cluster.nodes[1].port);
    finish_programs(programs);
}

fn survive_moves_and_the_leaders_of_two_groups(list: &[Listed]) {
    let _busy = busy();
    let mut groups = Groups::halved([3, 3], &[]);
    let value = "v".repeat(100);
    let set = |number| vec!["SET".into(), format!("ballast:{number}"), value.clone()];
    groups.node(1).resp().pipeline(&(0..BALLAST_KEYS).map(set).collect::<Vec<_>>()).unwrap();
    let programs = start_programs(list, [groups.node(1), groups.node(2)]);

    // The groups swap their halves, so every key moves, and each group has keys all the time.
    for (slots, from, to) in [(4_096..=8_191, 1, 2), (UPPER, 2, 1), (0..=4_095, 1, 2)] {
        groups.order(slots.clone(), to, &["RATE", RATE]);
        eventually("a portion has moved", SOON, || (!groups.row(from).owns(&slots)).then_some(()));
        groups.first.nodes[2].kill();
        groups.second.nodes[2].kill();
        for group in [&groups.first, &groups.second] {
            group.wait_until_led_by(group.nodes[1].port);
        }
        // Nothing moves while a member of the source is away: it may hold eventual writes.
        groups.start_all();
        groups.wait_until_ready();
        groups.wait_until_owned(slots, to);
    }
    finish_programs(programs);
}

#[test]
#[ignore = "long: .ci/nightly"]
fn queues_locks_and_rate_limiters_survive_the_leader() {
    survive_the_leader(&QUEUES_AND_LOCKS);
}

#[test]
#[ignore = "long: .ci/nightly"]
fn queues_locks_and_rate_limiters_survive_moves_and_the_leaders_of_two_groups() {
    survive_moves_and_the_leaders_of_two_groups(&QUEUES_AND_LOCKS);
}

#[test]
#[ignore = "long: .ci/nightly"]
fn search_libraries_survive_the_leader() {
    survive_the_leader(&SEARCHERS);
}

#[test]
#[ignore = "long: .ci/nightly"]
fn search_libraries_survive_moves_and_the_leaders_of_two_groups() {
    survive_moves_and_the_leaders_of_two_groups(&SEARCHERS);
}

#[test]
#[ignore = "long: .ci/nightly"]
fn a_rails_cache_evicts_beside_the_jobs_of_sidekiq() {
    let _busy = busy();
    let name = "rails_cache_beside_sidekiq.rb";
    if !can_load("ruby", "require 'active_support'; require 'sidekiq'", name) {
        return;
    }
    let mut cluster = Cluster::start(3, &["--maxmemory=2mb", "--maxmemory-policy=5:allkeys-lru"]);
    let mut program = Program::start("ruby", name, &cluster.addresses()[..2]);
    program.await_first_round();
    cluster.nodes[2].kill();
    finish_programs(vec![program]);
    let evicted: u64 = cluster.nodes[0].resp().info("evicted_keys").parse().unwrap();
    assert!(evicted > 300, "{evicted}");
}
