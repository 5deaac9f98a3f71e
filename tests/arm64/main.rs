//! The program for arm64, under QEMU, beside this machine's: in one cluster, and on each other's
//! files. All replicas must compute the same bits, whatever their processor and their C library.
//!
//! ```sh
//! rustup target add aarch64-unknown-linux-gnu
//! .ci/install-arm64
//! .ci/release arm64
//! ```
//!
//! QEMU emulates the instructions, but not the weaker order of memory accesses on arm64.

#[path = "../common/mod.rs"]
mod common;
#[allow(dead_code, reason = "the tests against Redis use the rest")]
#[path = "../processes/compatibility/redis_twin/language.rs"]
mod language;
mod workload;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use common::client::{Reply, ask};
use common::cluster::{Cluster, Node, run_to_end};
use common::{SOON, binary, busy, eventually};

const EMULATE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/emulate.sh");
const ARM64_PROGRAM: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/target/portable/aarch64-unknown-linux-gnu/release/nodesync"
);
const DEBIAN_LIBRARIES: &str = "/usr/aarch64-linux-gnu";

/// An emulated node is many times slower, most of all while QEMU translates new code.
const PATIENT: [&str; 3] =
    ["--election-timeout=5000", "--disk-timeout=30000", "--request-timeout=60000"];
const EMULATED_SOON: Duration = SOON.saturating_mul(6);

#[derive(Clone, Copy, Debug)]
enum Program {
    Native,
    /// With the oldest glibc that the packages support, and pages of 4 KB.
    Arm64,
    /// With Debian's glibc, and pages of this many KB, as some kernels have them. QEMU cannot run
    /// the old glibc with such pages.
    Arm64WithPages(u32),
}

impl Program {
    fn command(self) -> Command {
        let mut command;
        match self {
            Program::Native => return Command::new(binary()),
            Program::Arm64 => {
                command = Command::new(EMULATE);
                command.arg("aarch64");
            }
            Program::Arm64WithPages(kb) => {
                command = Command::new("qemu-aarch64");
                command.args(["-L", DEBIAN_LIBRARIES, "-p", &(kb << 10).to_string()]);
            }
        }
        command.arg(ARM64_PROGRAM);
        command
    }

    fn start(self, node: &mut Node) {
        let mut command = self.command();
        command.args(node.command().get_args()).envs(node.env.clone());
        node.start_by(command);
    }

    /// Runs a tool with these blank-separated words, which must succeed.
    #[track_caller]
    fn run(self, line: &str) {
        let mut command = self.command();
        command.args(line.split(' '));
        let (code, errors) = run_to_end(command, EMULATED_SOON);
        assert_eq!(code, Some(0), "{self:?}: {line}: {errors}");
    }
}

/// False if the program or its libraries are missing, after saying that the test is skipped.
fn has_arm64_program() -> bool {
    let libgcc = format!("{DEBIAN_LIBRARIES}/lib/libgcc_s.so.1");
    let missing = [ARM64_PROGRAM, &libgcc].into_iter().find(|path| !Path::new(path).exists());
    missing.inspect(|path| common::skip(path)).is_none()
}

#[track_caller]
fn wait_for_figure(node: &Node, field: &str, is_reached: impl Fn(u64) -> bool) {
    eventually(field, EMULATED_SOON, || is_reached(node.info_number(field)).then_some(()));
}

fn take_snapshot(node: &Node) {
    let mut client = node.resp();
    let is_written = || matches!(ask(&mut client, "BACKUP"), Reply::Array(_)).then_some(());
    eventually("the snapshot is written", EMULATED_SOON, is_written);
}

/// Requires equal digests at a checkpoint that covers all writes so far.
fn check_digests(nodes: &[Node], leader: &Node) {
    let written = leader.info_number("raft_commit_index");
    let checkpoint = |node: &Node| {
        let info = ask(&mut node.resp(), "INFO").text();
        let field = |name| info.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        (field("mark_index:").parse::<u64>().unwrap(), field("mark_digest:").to_owned())
    };
    let checkpoints = eventually("all nodes are at one new checkpoint", EMULATED_SOON, || {
        // Only a cluster with writes makes checkpoints.
        leader.resp().set("ready", "yes");
        let all = Vec::from_iter(nodes.iter().map(checkpoint));
        all.iter().all(|(index, _)| *index > written && *index == all[0].0).then_some(all)
    });
    assert!(checkpoints.iter().all(|it| *it == checkpoints[0]), "{checkpoints:?}");
}

#[track_caller]
fn check_replies(node: &Node, expected: &[(String, Reply)]) {
    wait_for_figure(node, "search_indexes_loading", |count| count == 0);
    let pairs = workload::replies(node).into_iter().zip(expected);
    let differing = Vec::from_iter(pairs.filter(|(found, expected)| found != *expected));
    assert!(differing.is_empty(), "found and expected at {}: {differing:#?}", node.port);
}

/// Writes at the leader, and requires the same state and the same replies of all nodes.
fn write_and_compare(cluster: &Cluster, leader: &Node) {
    cluster.wait_until_led_by(leader.port);
    let term = leader.info_number("raft_current_term");
    workload::write_first_part(leader);
    workload::write_second_part(leader);
    let expected = workload::replies(&cluster.nodes[0]);
    cluster.nodes[1..].iter().for_each(|node| check_replies(node, &expected));
    check_digests(&cluster.nodes, leader);
    workload::write_randomly(leader, term);
    check_digests(&cluster.nodes, leader);
    assert_eq!(leader.info_number("raft_current_term"), term, "another node has led meanwhile");
}

#[test]
#[ignore = "long: .ci/release"]
fn an_arm64_node_agrees_with_two_native_ones_as_leader_and_as_follower() {
    if !has_arm64_program() {
        return;
    }
    let _busy = busy();
    let mut cluster = Cluster::new(3, &PATIENT);
    Program::Arm64.start(&mut cluster.nodes[2]);
    cluster.start_all();
    cluster.wait_until_ready();
    let [_, native, arm64] = &cluster.nodes[..] else { unreachable!() };
    write_and_compare(&cluster, arm64);

    let handover = format!("MEMBER MAINTENANCE {} ON", arm64.port);
    for command in ["FLUSHALL", "FUNCTION FLUSH", &handover] {
        assert_eq!(ask(&mut native.resp(), command), *"OK", "{command}");
    }
    write_and_compare(&cluster, native);
}

/// Lets one program write all kinds of files, and the other one read them. The nodes are single,
/// because a member of a cluster would get from its peers what it cannot read.
fn check_files(writer: Program, reader: Program) {
    if !has_arm64_program() {
        return;
    }
    let _busy = busy();
    let flags = [&PATIENT[..], &["--maxmemory=256mb", "--maxdisk=1gb"]].concat();
    let mut cluster = Cluster::new(1, &flags);
    let [archive, backup] = ["archive", "backup"].map(|name| cluster.scratch.path().join(name));
    std::fs::create_dir(&archive).unwrap();
    let (archive, backup) = (archive.display(), backup.display());
    let node = &mut cluster.nodes[0];
    node.flags.push(format!("--archive={archive}"));
    node.env.push(("NODESYNC_TIERING", "always".into()));

    writer.start(node);
    node.wait_until_ready();
    workload::write_first_part(node);
    take_snapshot(node);
    wait_for_figure(node, "cold_keys", |count| count > 0);
    wait_for_figure(node, "search_cache_saves", |count| count > 0);
    // These writes are only in the log.
    workload::write_second_part(node);
    // `archive verify` compares the digest of this checkpoint with its own.
    check_digests(std::slice::from_ref(node), node);
    let expected = workload::replies(node);
    let written = node.info_number("raft_commit_index");
    wait_for_figure(node, "archive_last_index", |index| index >= written);
    node.kill();

    reader.run(&format!("check {}", node.dir.display()));
    reader.run(&format!("archive verify {archive}"));
    node.flags.pop();
    reader.start(node);
    node.wait_until_ready();
    check_replies(node, &expected);
    assert!(node.info_number("search_cache_reused_documents") > 0);
    assert_eq!(node.info_number("search_cache_rejections"), 0);
    // This snapshot builds on the other program's files, and goes back to that program.
    reader.run(&format!("backup --node {} {backup}", node.port));
    node.stop();

    for (program, source) in
        [(writer, backup.to_string()), (reader, format!("--archive={archive}"))]
    {
        let mut restored = Cluster::new(1, &flags);
        let node = &mut restored.nodes[0];
        program.run(&format!("restore {source} {} --dir {}", node.port, node.dir.display()));
        program.start(node);
        node.wait_until_ready();
        check_replies(node, &expected);
    }
}

#[test]
#[ignore = "long: .ci/release"]
fn the_native_program_opens_the_files_of_arm64() {
    check_files(Program::Arm64WithPages(64), Program::Native);
}

#[test]
#[ignore = "long: .ci/release"]
fn arm64_opens_the_files_of_the_native_program() {
    check_files(Program::Native, Program::Arm64WithPages(16));
}
