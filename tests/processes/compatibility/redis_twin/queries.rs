//! Random queries: a node must find the documents that Redis has found in `recorded/`.
//!
//! The property test of the index starts from parsed queries, so it cannot see a condition that the
//! parser loses. `queries.txt` has the grammar. After a change there, record anew with the program
//! that `modules.rs` describes:
//!
//! ```sh
//! RECORD_MODULES=/path/to/program cargo test --test processes -- redis_twin::queries
//! ```

use super::connection::Manner;
use super::language::{Language, Speaker, Words, words};
use super::now;
use super::recorder::Recorder;
use super::recording::Recording;
use super::replay::Replay;
use crate::common::cluster::Cluster;
use crate::common::shared;
use crate::compatibility::real_redis::Program;

const GRAMMAR: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/processes/compatibility/redis_twin/queries.txt");

/// The number of random queries.
const DRAWS: usize = 800;

#[test]
fn generated_queries_find_the_recorded_documents() {
    let _shared = shared();
    let (commands, path) = (commands(), Recording::path("generated-queries", 2));
    if let Ok(program) = std::env::var("RECORD_MODULES") {
        let program = Program::at(&program).unwrap();
        let (_redis, port) = program.spawn(&[]);
        let mut redis = Recorder::begin(port.number, 2);
        for pipeline in commands.chunks(20) {
            redis.send(Manner::Pipeline, pipeline.to_vec());
        }
        let version = program.version.clone();
        Recording { version, time: now(), exchanges: redis.exchanges }.write(&path);
    }
    let Recording { exchanges, .. } = Recording::read(&path);
    let recorded = exchanges.iter().flat_map(|it| &it.commands);
    assert!(recorded.eq(&commands), "{path} has other queries: record anew");
    let cluster = Cluster::start(1, &[]);
    let mut node = Replay::begin(cluster.nodes[0].port, 2, 0);
    let differences: Vec<_> = exchanges.iter().filter_map(|it| node.compare(it).err()).collect();
    assert!(differences.is_empty(), "\n{}", differences.join("\n"));
}

/// The listed commands, each empty clause under each operator, and the random queries.
fn commands() -> Vec<Words> {
    let language = Language::read(std::fs::read_to_string(GRAMMAR).unwrap().leak(), "");
    let (mut speaker, parameters) = (Speaker::new(&language, 0), language.all("parameter"));
    let mut drafts = language.all("enumerated");
    drafts.extend((0..DRAWS).map(|_| speaker.command_of("drawn")));
    let searches = drafts.iter().map(|draft| search(draft, &parameters));
    language.all("listed").into_iter().chain(searches).collect()
}

/// The command for an index, the pieces of a query, and the options from DIALECT on.
fn search(draft: &Words, parameters: &[Words]) -> Words {
    let options_start = draft.iter().position(|word| word == b"DIALECT").expect("a dialect");
    let query = String::from_utf8(draft[1..options_start].concat()).unwrap().replace('␣', " ");
    let mut command: Words = vec!["FT.SEARCH".into(), draft[0].clone(), query.clone().into()];
    command.extend(words("NOCONTENT SORTBY n"));
    command.extend_from_slice(&draft[options_start..]);
    let is_used = |pair: &&Words| query.contains(&format!("${}", pair[0].escape_ascii()));
    let used: Words = parameters.iter().filter(is_used).flatten().cloned().collect();
    if !used.is_empty() {
        command.extend(words(&format!("PARAMS {}", used.len())));
        command.extend(used);
    }
    command
}
