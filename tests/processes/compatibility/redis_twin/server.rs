//! The commands of `server.txt`, which need a fresh server or one with options: a node must reply
//! as Redis and Valkey have in `recorded/`.
//!
//! After a change there, record anew:
//!
//! ```sh
//! RECORD_REDIS=/path/to/redis-server RECORD_VALKEY=/path/to/valkey-server \
//!     cargo test --test processes -- redis_twin::server
//! ```

use std::fmt::Write as _;

use super::connection::Manner;
use super::language::{Language, Words};
use super::now;
use super::recorder::{Exchange, Recorder};
use super::recording::Recording;
use super::replay::Replay;
use crate::common::client::{Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::groups::Groups;
use crate::common::{SOON, eventually, shared};
use crate::compatibility::real_redis::Program;

const COMMANDS: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/processes/compatibility/redis_twin/server.txt");

#[test]
fn commands_on_a_server_and_its_clients_have_the_recorded_replies() {
    let _shared = shared();
    let mut found = String::new();
    for (group, variable) in [("server", "RECORD_REDIS"), ("clients", "RECORD_VALKEY")] {
        for resp in [2, 3] {
            let cluster = Cluster::start(1, &[]);
            found += &differences(group, resp, variable, &[cluster.nodes[0].port]);
        }
    }
    assert!(found.is_empty(), "\n{found}");
}

#[test]
fn claims_and_notifications_are_the_recorded_ones() {
    let _shared = shared();
    let (cluster, groups) = (Cluster::start(2, &[]), Groups::halved([1, 1], &[]));
    let ports = [cluster.nodes[0].port, groups.node(1).port];
    let mut found = String::new();
    for resp in [2, 3] {
        found += &differences("claims", resp, "RECORD_REDIS", &ports);
        found += &differences("valkey-reads", resp, "RECORD_VALKEY", &ports);
    }
    // The notifications of another group may come after the reply.
    found += &differences("events", 2, "RECORD_REDIS", &ports[..1]);
    assert!(found.is_empty(), "\n{found}");
}

/// Replays a group of commands at each port. `variable` may name a program to record them from.
fn differences(group: &str, resp: u64, variable: &str, ports: &[u16]) -> String {
    let language = Language::read(std::fs::read_to_string(COMMANDS).unwrap().leak(), "");
    let (path, commands) = (Recording::path(group, resp), language.all(group));
    if let Ok(program) = std::env::var(variable) {
        record(Program::at(&program).unwrap(), group, resp, commands.clone()).write(&path);
    }
    let recorded = Recording::read(&path).exchanges.remove(0);
    assert!(recorded.commands == commands, "{path} has other commands: record anew");
    let mut found = String::new();
    for (place, port) in ports.iter().enumerate() {
        let mut node = Replay::begin(*port, resp, 0);
        for (command, reply) in commands.iter().zip(&recorded.replies) {
            let (commands, replies) = (vec![command.clone()], vec![reply.clone()]);
            if let Err(difference) = node.compare(&Exchange { commands, replies, ..recorded }) {
                writeln!(found, "{path}, node {place}: {difference}").unwrap();
            }
        }
    }
    found
}

fn record(program: Program, group: &str, resp: u64, commands: Vec<Words>) -> Recording {
    let has_slots = group == "server";
    let options = ["--cluster-enabled", "yes", "--appendonly", "yes", "--appendfsync", "always"];
    let server = program.start(if has_slots { &options[..] } else { &[] });
    if has_slots {
        let client = &mut Resp::connect(server.port.number).unwrap();
        assert!(ask(client, "CLUSTER ADDSLOTSRANGE 0 16383").is_ok());
        eventually("it serves", SOON, || ask(client, "GET k").error().is_none().then_some(()));
    }
    let mut recorder = Recorder::begin(server.port.number, resp);
    recorder.send(if group == "events" { Manner::Notified } else { Manner::Pipeline }, commands);
    Recording { version: program.version, time: now(), exchanges: recorder.exchanges }
}
