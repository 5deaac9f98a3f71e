//! A node in Redis's place: started by its flags, its files and its name.
//!
//! Each start names a port. `src/node/config/redis/tests.rs` checks the default without a node.

mod beside_data;
mod config_set;
mod data;
mod directives;
mod edits;
mod every_setting;
mod image;
mod password_variables;
mod renames;
mod save;
mod stock;
mod way_back;

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use nodesync::health::{Report, conditions};
use rustix::process::{Pid, Signal, kill_process};

use crate::common::client::{Resp, ask};
use crate::common::cluster::{Cluster, KillOnDrop, Node, run_to_end};
use crate::common::tool::{command, output_of, result_of};
use crate::common::{SOON, eventually, shared};

/// The command `nodesync redis.conf` for the first node, in the cluster's scratch directory.
fn by_file(cluster: &Cluster, text: impl AsRef<[u8]>) -> Command {
    fs::write(cluster.scratch.path().join("redis.conf"), text).unwrap();
    let mut command = command(&format!("redis.conf --port {}", cluster.nodes[0].port));
    command.current_dir(cluster.scratch.path());
    command
}

fn start(cluster: &mut Cluster, text: &str) -> Resp {
    let command = by_file(cluster, text);
    cluster.nodes[0].start_by(command);
    cluster.nodes[0].wait_until_ready();
    cluster.nodes[0].resp()
}

fn restart(cluster: &mut Cluster, text: &str) -> Resp {
    cluster.nodes[0].kill();
    start(cluster, text)
}

/// An RDB file in which `counter` is 100.
pub const DUMP: &[u8] = b"REDIS0009\xfe\0\0\x07counter\x03100\xff\0\0\0\0\0\0\0\0";

/// The health conditions of a node, one on each line and after its kind.
fn health(client: &mut Resp) -> String {
    let all = conditions(&Report::parse(&ask(client, "INFO").text()));
    all.iter().map(|it| format!("{}: {it}\n", it.kind.as_str())).collect()
}

/// Waits for a condition with all these parts.
#[track_caller]
fn await_condition(node: &Node, parts: &[&str]) {
    let has_all = |line: &str| parts.iter().all(|part| line.contains(part));
    eventually(&parts.join(" "), SOON, || {
        health(&mut node.resp()).lines().any(has_all).then_some(())
    });
}

#[track_caller]
fn await_end_of(node: &Node, kind: &str) {
    eventually(kind, SOON, || (!health(&mut node.resp()).contains(kind)).then_some(()));
}

/// The exit code and the standard error of a command.
fn outcome(mut command: Command) -> (Option<i32>, String) {
    let (code, _, said) = result_of(output_of(command.spawn().unwrap()));
    (code, said)
}

#[test]
fn the_flags_of_a_compose_file_start_a_cluster_and_are_reported_once() {
    let _shared = shared();
    let flags = ["--appendonly", "yes", "--save", "", "--save", "60", "1", "--loglevel", "warning"];
    let cluster = Cluster::start(2, &flags);
    let log = cluster.nodes[0].log();
    assert_eq!(log.matches("Unnecessary").count(), 1, "{log}");
    assert!(log.contains(": appendonly, save\n") && !log.contains("listening on"), "{log}");
}

#[test]
fn by_the_name_of_redis_it_says_what_test_fixtures_wait_for() {
    let _shared = shared();
    let cluster = Cluster::new(1, &[]);
    let spawn = |words: &str| {
        let mut command = command(words);
        command.arg0("/usr/bin/redis-server").current_dir(cluster.scratch.path()).spawn().unwrap()
    };
    assert!(result_of(output_of(spawn("--version"))).1.starts_with("Redis server v=7."));
    let mut node = KillOnDrop(spawn(&format!("--port {} --save", cluster.nodes[0].port)));
    let line = BufReader::new(node.0.stdout.take().unwrap()).lines().next();
    assert_eq!(line.unwrap().unwrap(), "Ready to accept connections");
    let mut client = cluster.nodes[0].resp();
    client.set("key", "value");
    assert_eq!(client.info("cluster_enabled"), "0");
}

#[test]
fn a_node_listens_on_each_address_of_bind_and_on_no_other() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let port = cluster.nodes[0].port;
    start(&mut cluster, "bind 127.0.0.1 127.0.0.2 -::1");
    let mut second = TcpStream::connect(("127.0.0.2", port)).unwrap();
    second.write_all(b"*1\r\n$4\r\nPING\r\n").unwrap();
    assert_eq!(BufReader::new(second).lines().next().unwrap().unwrap(), "+PONG");
    assert!(TcpStream::connect(("127.0.0.3", port)).is_err());
    let (code, said) = outcome(by_file(&cluster, "bind 127.0.0.3 -127.0.0.2"));
    assert!(code == Some(74) && said.contains("cannot listen on 127.0.0.2"), "{said}");
    cluster.nodes[0].stop();
}

#[test]
fn the_users_of_the_file_restrict_clients() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let users = "user default off\nuser app on \">two words\" ~app:* +set (~* +get)";
    let mut client = start(&mut cluster, users);
    assert!(ask(&mut client, "GET other").error().unwrap().starts_with("NOAUTH"));
    assert!(client.call(&["AUTH", "app", "two words"]).unwrap().is_ok());
    client.set("app:1", "x");
    assert_eq!(client.get("other"), None);
    assert!(ask(&mut client, "SET other x").error().unwrap().starts_with("NOPERM"));
}

/// A node in the background, which is asked to stop when this value ends.
struct Daemon(Pid);

impl Daemon {
    fn of(pidfile: &Path) -> Daemon {
        let pid = fs::read_to_string(pidfile).unwrap();
        Daemon(Pid::from_raw(pid.trim().parse().unwrap()).unwrap())
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = kill_process(self.0, Signal::TERM);
    }
}

#[test]
fn a_daemon_serves_once_its_command_has_returned_and_follows_a_rotated_log() {
    let _shared = shared();
    let cluster = Cluster::new(1, &[]);
    let [pidfile, log, rotated] = ["pid", "log", "old"].map(|it| cluster.scratch.path().join(it));
    let run = || outcome(by_file(&cluster, "daemonize yes\npidfile pid\nlogfile log"));
    assert_eq!(run(), (Some(0), String::new()));
    let pid = fs::read_to_string(&pidfile).unwrap();
    let daemon = Daemon::of(&pidfile);
    assert_eq!(cluster.nodes[0].resp().info("process_id"), pid.trim());

    let (code, said) = run();
    assert!(code == Some(74) && said.contains("cannot listen"), "{said}");
    assert_eq!(fs::read_to_string(&pidfile).unwrap(), pid);

    fs::rename(&log, &rotated).unwrap();
    drop(daemon);
    let has_stopped = || fs::read_to_string(&log).is_ok_and(|log| log.contains("Stopped"));
    eventually("the daemon stops", SOON, || (has_stopped() && !pidfile.exists()).then_some(()));
    assert!(fs::read_to_string(&rotated).unwrap().contains("listening on"));
}

#[test]
fn one_attempt_names_the_problems_of_lines_flags_and_files() {
    let _shared = shared();
    let cluster = Cluster::new(1, &[]);
    let cases = [
        ("maxmemroy 1gb", "there is no such directive"),
        ("user app on +nosuch", "user: rule 2: Unknown command"),
        ("loglevel warning\nlog-level info", "--log-level"),
        ("backup-every 1h", "--backup-dir"),
        ("databases 1000", "--databases must"),
        ("io-threads 100", "io-threads"),
        ("requirepass-file /etc/no/password", "/etc/no/password"),
        ("aclfile none.acl", "none.acl"),
        ("tls-cert-file no.pem\ntls-key-file no.pem\ntls-auth-clients no", "no.pem"),
        ("preload none.rdb", "none.rdb"),
    ];
    // Whichever kind of problem comes first, it hides none of the others.
    for cases in (0..cases.len() - 1).map(|first| &cases[first..]) {
        let lines: Vec<&str> = cases.iter().map(|(line, _)| *line).collect();
        let (code, said) = outcome(by_file(&cluster, lines.join("\n")));
        assert!(code == Some(78) && said.contains(&format!("{} problems", cases.len())), "{said}");
        assert!(cases.iter().all(|(_, problem)| said.contains(problem)), "{said}");
    }
    let mut by_flags = cluster.nodes[0].command();
    by_flags.args("--save 1 1 --loglevel loud --maxclients=x --nosuch --databases 0".split(' '));
    let (code, said) = run_to_end(by_flags, SOON);
    assert!(code == Some(78) && said.contains("4 problems"), "{said}");
}

#[test]
fn a_wrong_variable_is_named_and_hides_no_other_problem() {
    let _shared = shared();
    let cluster = Cluster::new(1, &[]);
    let mut command = by_file(&cluster, "databases 0\naclfile none.acl");
    command.envs([("NODESYNC_MAXCLIENTS", "many"), ("NODESYNC_LAB", "maybe")]);
    let (code, said) = outcome(command);
    let parts = ["4 problems", "NODESYNC_MAXCLIENTS: ", "NODESYNC_LAB: ", "databases", "none.acl"];
    assert!(code == Some(78) && parts.iter().all(|part| said.contains(part)), "{said}");
}
