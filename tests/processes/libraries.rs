//! Libraries that people use with Redis, unmodified, at their main job while the leader is killed:
//! no task may be lost or done twice, no lock may have two holders, no limit may be exceeded. The
//! programs are in `libraries/`, and check their own results; `.ci/nightly` installs the libraries.
//! Where one is missing, the test says so and leaves it out.
//!
//! All programs share one cluster and one kill. Each prints `running` after its first round, goes
//! on when a byte comes on its standard input, and ends a few rounds behind the end of that input.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek, Write};
use std::process::{Command, Stdio};

use crate::common::cluster::{Cluster, KillOnDrop};
use crate::common::{SOON, busy, cache_python_modules, eventually};
use crate::examples::can_load;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/processes/libraries");

/// Runtime, a statement that needs the library, and program.
const PROGRAMS: [(&str, &str, &str); 19] = [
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
        "require('ioredis'), require('@socket.io/redis-streams-adapter')",
        "socket_io_streams.js",
    ),
    ("node", "require('ioredis'), require('rate-limiter-flexible')", "flexible_hits.js"),
    ("node", "require('ioredis'), require('redlock')", "redlock_lock.js"),
    ("ruby", "require 'active_support'; require 'redis'", "rails_cache.rb"),
    ("ruby", "require 'sidekiq'", "sidekiq_jobs.rb"),
];

const STARTED_TOGETHER: usize = 4;

/// Commands for each program that a node serves before the kill.
const COMMANDS_BEFORE_KILL: usize = 50;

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
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log.try_clone().unwrap());
        Program { name, process: KillOnDrop(command.spawn().unwrap()), log }
    }

    fn await_first_round(&mut self) {
        let mut line = String::new();
        BufReader::new(self.process.0.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line, "running\n", "{}", self.report());
    }

    fn await_success(&mut self) {
        let what = format!("{} ends", self.name);
        let status = eventually(&what, SOON, || self.process.0.try_wait().unwrap());
        assert!(status.success(), "{}", self.report());
    }

    fn report(&mut self) -> String {
        let mut text = format!("{}: ", self.name);
        self.log.rewind().unwrap();
        self.log.read_to_string(&mut text).unwrap();
        text
    }
}

#[test]
#[ignore = "long: .ci/nightly"]
fn queues_locks_and_rate_limiters_survive_the_leader() {
    let _busy = busy();
    let present =
        PROGRAMS.iter().filter(|(runtime, library, name)| can_load(runtime, library, name));
    let mut cluster = Cluster::start(3, &[]);
    let nodes = &cluster.addresses()[..2];
    // A few at a time: on a busy machine, all together take longer to start than a library waits.
    let mut programs = Vec::new();
    for some in present.collect::<Vec<_>>().chunks(STARTED_TOGETHER) {
        let first = programs.len();
        programs.extend(some.iter().map(|(runtime, _, name)| Program::start(runtime, name, nodes)));
        programs[first..].iter_mut().for_each(Program::await_first_round);
    }

    let mut client = cluster.nodes[0].resp();
    let mut served = || client.info("total_commands_processed").parse::<usize>().unwrap();
    let enough = served() + COMMANDS_BEFORE_KILL * programs.len();
    for program in &mut programs {
        program.process.0.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
    }
    eventually("the programs work", SOON, || (served() >= enough).then_some(()));
    cluster.nodes[2].kill();
    let next = cluster.nodes[1].port;
    eventually("the next node leads", SOON, || {
        (cluster.nodes[0].leader() == Some(next)).then_some(())
    });
    programs.iter_mut().for_each(|program| drop(program.process.0.stdin.take()));
    programs.iter_mut().for_each(Program::await_success);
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
    program.await_success();
    let evicted: u64 = cluster.nodes[0].resp().info("evicted_keys").parse().unwrap();
    assert!(evicted > 300, "{evicted}");
}
