//! The programs in `examples/`, each with the client library that it is written for. The leader is
//! killed while they work, most with the two other nodes, `tickets` with all of them. No request
//! may fail, and each program checks its own results. Where a runtime or a library is missing, the
//! test says so and passes.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::common::client::Resp;
use crate::common::cluster::{Cluster, KillOnDrop};
use crate::common::{SOON, binary, cache_python_modules, eventually, shared, skip};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples");

/// Seconds for which each program works.
const SECONDS: &str = "4";

/// Runs an example if `runtime` can load `library`. The leader is killed while it works with the
/// others.
fn run(runtime: &str, library: &str, program: &str) {
    let _shared = shared();
    if can_load(runtime, library, program) {
        let cluster = Cluster::start(3, &[]);
        let served = |client: &mut Resp| client.info("total_commands_processed").parse().unwrap();
        survive(&[runtime, program], &cluster.addresses()[..2], cluster, served);
    }
}

/// Runs one of the programs that hand out tickets. Its client knows all nodes, the leader first.
fn run_tickets(probe: &[&str], command: &[&str]) {
    let _shared = shared();
    if is_there(&command.join(" "), probe) {
        let cluster = Cluster::start(3, &[]);
        let nodes: Vec<String> = cluster.addresses().into_iter().rev().collect();
        let taken = |client: &mut Resp| client.get("tickets").map_or(0, |n| n.parse().unwrap());
        survive(command, &nodes, cluster, taken);
    }
}

/// True if `runtime` can run the statement `library`, which loads what `program` needs.
pub fn can_load(runtime: &str, library: &str, program: &str) -> bool {
    let evaluate = match runtime {
        "php" => "-r",
        _ if runtime.ends_with("python3") => "-c",
        _ => "-e",
    };
    is_there(program, &[runtime, evaluate, library])
}

/// True if a command succeeds that needs the runtime and the library of a program.
fn is_there(program: &str, probe: &[&str]) -> bool {
    let mut command = Command::new(probe[0]);
    cache_python_modules(&mut command);
    command.args(&probe[1..]).current_dir(EXAMPLES).stdout(Stdio::null()).stderr(Stdio::null());
    let is_there = command.status().is_ok_and(|status| status.success());
    if !is_there {
        skip(&format!("the runtime and the libraries of {program}"));
    }
    is_there
}

/// Runs a program with these nodes, and kills the leader when `progress` has grown by 100.
fn survive(
    command: &[&str],
    nodes: &[String],
    mut cluster: Cluster,
    progress: impl Fn(&mut Resp) -> u64,
) {
    let mut program = Command::new(command[0]);
    program.args(&command[1..]).arg(SECONDS).args(nodes).current_dir(EXAMPLES);
    cache_python_modules(&mut program);
    program.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut program = KillOnDrop(program.spawn().unwrap());
    let mut said = BufReader::new(program.0.stdout.take().unwrap());
    let mut line = String::new();
    said.read_line(&mut line).unwrap();

    if line == "running\n" {
        let mut client = cluster.nodes[0].resp();
        let before = progress(&mut client);
        eventually("the program works", SOON, || {
            (progress(&mut client) > before + 100).then_some(())
        });
        assert!(program.0.try_wait().unwrap().is_none(), "{command:?} ends before the leader does");
        cluster.nodes[2].kill();
    }
    let status = eventually("the program ends", SOON, || program.0.try_wait().unwrap());
    said.read_to_string(&mut line).unwrap();
    program.0.stderr.take().unwrap().read_to_string(&mut line).unwrap();
    assert!(status.success(), "{command:?}: {line}");
}

#[test]
fn tickets_of_the_client_library_survive_its_node() {
    // `cargo test` has built it, unless only some test binaries were asked for.
    let program = binary().with_file_name("examples").join("tickets");
    let changed = |path: &Path| fs::metadata(path).and_then(|file| file.modified()).ok();
    if changed(&program) > changed(&Path::new(EXAMPLES).join("tickets.rs")) {
        run_tickets(&["true"], &[program.to_str().unwrap()]);
    } else {
        // In any other directory, all crates would be built a second time.
        let target = format!("--target-dir={}", binary().ancestors().nth(2).unwrap().display());
        let example = [env!("CARGO"), "run", "--quiet", &target, "--example", "tickets", "--"];
        run_tickets(&[example[0], "--version"], &example);
    }
}

#[test]
fn tickets_of_redis_py_survive_its_node() {
    run_tickets(&["python3", "-c", "import redis.cluster"], &["python3", "tickets.py"]);
}

#[test]
fn tickets_of_ioredis_survive_its_node() {
    run_tickets(&["node", "-e", "require('ioredis')"], &["node", "tickets.js"]);
}

/// There is no `go.mod` in `examples`: GOWORK may name a workspace with go-redis.
#[test]
fn tickets_of_go_redis_survive_its_node() {
    run_tickets(&["go", "vet", "tickets.go"], &["go", "run", "tickets.go"]);
}

#[test]
fn transactions_of_redis_py_survive_the_leader() {
    run("python3", "import redis", "transactions.py");
}

#[test]
fn a_rate_limiter_survives_the_leader() {
    run("python3", "import redis", "rate_limiter.py");
}

#[test]
fn a_queue_survives_the_leader() {
    run("python3", "import redis", "job_queue.py");
}

#[test]
fn sessions_survive_the_leader() {
    run("python3", "import redis", "sessions.py");
}

#[test]
fn the_memory_of_an_agent_survives_the_leader() {
    run("python3", "import redis", "agent_memory.py");
}

#[test]
fn a_lock_survives_the_leader() {
    run("python3", "import redis", "lock.py");
}

#[test]
fn fencing_numbers_survive_the_leader() {
    run("python3", "import redis", "fencing.py");
}

#[test]
fn cached_reads_of_redis_py_survive_the_leader() {
    run("python3", "import redis.cache", "cached_reads.py");
}

#[test]
fn a_client_of_redis_cluster_finds_the_next_leader() {
    run("python3", "import redis.cluster", "cluster_client.py");
}

#[test]
fn transactions_of_node_redis_survive_the_leader() {
    run("node", "require('redis')", "node_redis.js");
}

#[test]
fn transactions_of_ioredis_survive_the_leader() {
    run("node", "require('ioredis')", "ioredis.js");
}
