//! JSON, search and sketches: a node must reply as the modules of Redis have in `recorded/`.
//!
//! `modules.txt` has the commands. After a change there, record anew. The program is a
//! `redis-server` with ReJSON, bf and search, or a script that starts one with `--loadmodule`:
//!
//! ```sh
//! RECORD_MODULES=/path/to/program cargo test --test processes -- redis_twin::modules
//! ```

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::connection::{Connection, Manner};
use super::language::{Language, about, name, shown, words};
use super::now;
use super::recorder::{Recorder, without_result};
use super::recording::Recording;
use super::replay::Replay;
use crate::common::cluster::Cluster;
use crate::common::shared;
use crate::compatibility::real_redis::Program;

const GROUPS: [&str; 18] = [
    "json",
    "json-edits",
    "json-paths",
    "bloom",
    "cuckoo",
    "count-min",
    "top-k",
    "labels",
    "t-digest",
    "time-series",
    "compactions",
    "queries",
    "scores",
    "shapes",
    "index-definitions",
    "suggestions",
    "words",
    "old-documents",
];

/// The commands whose results are not compared: their chunks hold NodeSync's own encodings, and the
/// ids of cursors are random.
const OWN: [&str; 9] = [
    "BF.LOADCHUNK",
    "CF.LOADCHUNK",
    "CMS.LOADCHUNK",
    "TOPK.LOADCHUNK",
    "TS.LOADCHUNK",
    "TDIGEST.LOAD",
    "FT.CURSOR",
    // The recorded module is older.
    "FT.HYBRID",
    // It returns only an error.
    "FT.SYNADD",
];

#[test]
fn commands_of_modules_have_the_recorded_replies() {
    let _shared = shared();
    let language = Language::of_modules();
    if let Ok(program) = std::env::var("RECORD_MODULES") {
        record(&language, &Program::at(&program).unwrap());
    }
    let cluster = Cluster::start(1, &[]);
    let (port, mut differences) = (cluster.nodes[0].port, String::new());
    // Only the commands of modules have a dot in their names.
    let listed = Connection::begin(port, 2).ask(&words("COMMAND LIST FILTERBY PATTERN *.*"));
    let names: Vec<_> = listed.texts().iter().map(|it| name(&vec![it.to_vec()])).collect();
    assert!(names.contains(&"BF.ADD".into()), "{names:?}");
    let is_compared = |name: &&str| !OWN.contains(name) && !name.contains('|');
    for resp in [2, 3] {
        let mut missing: BTreeSet<_> =
            names.iter().map(String::as_str).filter(is_compared).collect();
        for group in GROUPS {
            let path = Recording::path(group, resp);
            let Recording { time, exchanges, .. } = Recording::read(&path);
            let mut node = Replay::begin(port, resp, now() - time);
            // Each command finds the same keys, so the test goes on after a difference.
            for difference in exchanges.iter().filter_map(|it| node.compare(it).err()) {
                writeln!(differences, "{path}: {difference}").unwrap();
            }
            let recorded: BTreeSet<_> = exchanges.iter().flat_map(|it| &it.commands).collect();
            if let Some(new) = language.all(group).iter().find(|it| !recorded.contains(it)) {
                writeln!(differences, "{path} lacks {}: record anew", shown(new)).unwrap();
            }
            missing = without_result(&missing, &exchanges);
        }
        if !missing.is_empty() {
            writeln!(differences, "RESP{resp} has no result of {missing:?}").unwrap();
        }
    }
    assert!(differences.is_empty(), "\n{differences}");
}

/// Replaces the recordings by conversations with this program.
fn record(language: &Language, program: &Program) {
    let (_redis, port) = program.spawn(&[]);
    for (group, resp) in GROUPS.into_iter().flat_map(|group| [(group, 2), (group, 3)]) {
        let [start, state] = ["start", "state"].map(|it| language.all(&format!("{group}-{it}")));
        let (mut catalog, time) = (Connection::to(port.number).unwrap(), now());
        let mut redis = Recorder::begin(port.number, resp);
        redis.send(Manner::Pipeline, start.clone());
        let unchanged = redis.send(Manner::Inspection, state.clone());
        for command in language.all(group) {
            let info = catalog.ask(&about("COMMAND", b"INFO", &name(&command)));
            redis.send(Manner::Pipeline, vec![command]);
            let is_write = info.texts().contains(&&b"write"[..]);
            if is_write && redis.send(Manner::Inspection, state.clone()) != unchanged {
                redis.send(Manner::Pipeline, start.clone());
            }
        }
        let (version, exchanges) = (program.version.clone(), redis.exchanges);
        Recording { version, time, exchanges }.write(&Recording::path(group, resp));
    }
}
