//! The commands of `options.txt`: a node must reply as Redis and Valkey have in `recorded/`.
//!
//! After a change there, record anew:
//!
//! ```sh
//! RECORD_REDIS=/path/to/redis-server RECORD_VALKEY=/path/to/valkey-server \
//!     cargo test --test processes -- redis_twin::options
//! ```

use std::fmt::Write as _;

use super::connection::Manner;
use super::language::Language;
use super::now;
use super::recorder::Recorder;
use super::recording::Recording;
use super::replay::Replay;
use crate::common::cluster::Cluster;
use crate::common::groups::Groups;
use crate::common::shared;
use crate::compatibility::real_redis::Program;

/// Each group of commands, and the variable with the program to record it from.
const GROUPS: [(&str, &str); 4] = [
    ("bitop", "RECORD_REDIS"),
    ("zset-scores", "RECORD_REDIS"),
    ("ties", "RECORD_REDIS"),
    ("polygons", "RECORD_VALKEY"),
];

#[test]
fn rare_options_and_ties_have_the_recorded_replies() {
    let _shared = shared();
    let language = Language::read(include_str!("options.txt"), "");
    let (cluster, groups) = (Cluster::start(3, &[]), Groups::halved([1, 1], &[]));
    let mut differences = String::new();
    for (group, variable) in GROUPS {
        let (path, commands) = (Recording::path(group, 2), language.all(group));
        if let Ok(program) = std::env::var(variable) {
            let program = Program::at(&program).unwrap();
            let (_server, port) = program.spawn(&[]);
            let mut server = Recorder::begin(port.number, 2);
            server.send(Manner::Pipeline, commands.clone());
            Recording { version: program.version, time: now(), exchanges: server.exchanges }
                .write(&path);
        }
        let exchange = Recording::read(&path).exchanges.remove(0);
        assert!(exchange.commands == commands, "{path} has other commands: record anew");
        for (place, node) in [("a follower", &cluster.nodes[0]), ("two groups", groups.node(1))] {
            if let Err(difference) = Replay::begin(node.port, 2, 0).compare(&exchange) {
                writeln!(differences, "{path}, {place}: {difference}").unwrap();
            }
        }
    }
    assert!(differences.is_empty(), "\n{differences}");
}
