//! Tools and nodes whose output has no reader any more, or no space.

use std::fs::File;
use std::io::pipe;
use std::process::Stdio;

use crate::common::cluster::{Cluster, KillOnDrop};
use crate::common::tool::{command, output_of, result_of, run, wait};
use crate::common::{Port, shared, skip};

fn closed() -> Stdio {
    pipe().unwrap().1.into()
}

/// The exit code of a tool for which both outputs are closed from the start.
fn code_unread(line: &str) -> Option<i32> {
    let child = command(line).stdout(closed()).stderr(closed()).spawn().unwrap();
    wait(&mut KillOnDrop(child).0).code()
}

#[test]
fn each_command_refuses_a_wrong_flag_and_gives_help_without_a_reader() {
    let _shared = shared();
    let help = run("--help").1;
    let list = help.split_once("Commands:\n").unwrap().1.lines().take_while(|it| !it.is_empty());
    let names =
        list.filter(|it| !it.starts_with("   ")).flat_map(|it| it.split_whitespace().next());
    let names = Vec::from_iter(names);
    assert!(names.len() > 20, "{names:?}");
    for name in names {
        assert_eq!(code_unread(&format!("help {name}")), Some(0), "{name}");
        let wrong = format!("{name} --no-such-flag");
        assert_eq!(code_unread(&wrong), run(&wrong).0, "{name}");
    }
}

#[test]
fn a_tool_without_a_reader_does_its_work_and_has_its_usual_exit_code() {
    let _shared = shared();
    let (mut cluster, other) = (Cluster::start(1, &[]), Cluster::start(1, &[]));
    let (node, scratch) = (&mut cluster.nodes[0], cluster.scratch.path().display());
    let (port, target, free) = (node.port, other.nodes[0].port, Port::take());
    node.resp().set("key", "kept");
    let compare = format!("compare --node {port} --with {target}");
    for (line, code) in [
        (format!("status --node {port}"), 0),
        (format!("status --watch 1 --node {port}"), 0),
        (format!("top --node {port}"), 0),
        (format!("member list --node {port}"), 0),
        (format!("backup --node {port} {scratch}/backup"), 0),
        (format!("backup inspect {scratch}/backup"), 0),
        (format!("export --node {port} {scratch}/export"), 0),
        (compare.clone(), 1),
        (format!("import --node {target} {scratch}/export"), 0),
        (compare, 0),
        (format!("config check {}", free.number), 0),
        (format!("config show {port}"), 0),
        ("lab --list".into(), 0),
        ("completions bash".into(), 0),
        (format!("check {scratch}/missing"), 74),
        (format!("--config {scratch}/missing"), 78),
        // The output is their work.
        (format!("export --node {port} -"), 74),
        (format!("backup --node {port} -"), 74),
        (format!("cli --node {port} GET key"), 74),
    ] {
        assert_eq!(code_unread(&line), Some(code), "{line}");
    }
    node.stop();
    let dir = node.dir.display();
    for line in [
        format!("check {dir}"),
        format!("archive log {dir}"),
        format!("restore {scratch}/backup {port} --dir {scratch}/restored"),
        format!("recover --yes {port} --dir {scratch}/restored"),
    ] {
        assert_eq!(code_unread(&line), Some(0), "{line}");
    }
    node.dir = format!("{scratch}/restored").into();
    node.start_with_log(node.command(), closed());
    node.wait_until_ready();
    assert_eq!(node.resp().get("key").as_deref(), Some("kept"));
    node.stop();
}

#[test]
fn a_report_that_finds_no_space_is_no_success() {
    let _shared = shared();
    let full = || File::options().write(true).open("/dev/full");
    if full().is_err() {
        return skip("/dev/full");
    }
    let cluster = Cluster::start(1, &[]);
    let status = format!("status -o json --node {}", cluster.nodes[0].port);
    for line in [&status, "lab --list", "completions bash"] {
        let child = command(line).stdout(full().unwrap()).spawn().unwrap();
        let (code, _, errors) = result_of(output_of(child));
        assert!(code == Some(74) && errors.contains("output is incomplete"), "{line}: {errors}");
    }
}
