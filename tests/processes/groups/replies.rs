//! A client cannot tell how many groups there are: by replies, or by the order of a pipeline.

use std::thread::scope;

use super::{Side, ask};
use crate::common::client::{Reply, Resp};
use crate::common::cluster::Cluster;
use crate::common::groups::{ALL, Groups, LOWER};
use crate::common::{long, shared};
use crate::compatibility::real_redis::{Program, REDIS};
use crate::compatibility::redis_twin::language::{Language, Speaker, Words};
use crate::compatibility::redis_twin::twins::Twins;
use crate::compatibility::redis_twin::{QUICK_TIMEOUTS, converse, start_redis};

/// Conversations: RESP2, RESP3, and calls from scripts.
const SEEDS: u64 = 3;
const SEEDS_LONG: u64 = 12;

/// The parts of the language with commands on the keys of each type, and on any key.
const KINDS: [&str; 6] = ["strings", "lists", "hashes", "sets", "sorted-sets", "keys"];

/// The exceptions in `docs/guides/sharding.md`: any command may come in a MULTI or a script. The
/// walks and inspections of a conversation still use SCAN and KEYS.
const ON_ALL_KEYS: [&str; 5] = ["SWAPDB", "FLUSHDB", "DBSIZE", "KEYS", "SCAN <whole-walk>"];

/// Requests of the line protocol.
const LINES: [&str; 12] = [
    "FLUSHALL",
    "GET a",
    "SET a some words",
    "GET a",
    "INCR a",
    "INCR n",
    "RPUSH l x y",
    "LRANGE l 0 -1",
    "GET l",
    "DBSIZE",
    "DEL a",
    "DEL a",
];

#[test]
fn forwarded_commands_have_the_replies_of_a_single_node() {
    let _shared = shared();
    let (groups, single) = (Groups::start([1, 1], &[]), Cluster::start(1, &[]));
    groups.move_slots(ALL, 2);
    let nodes = [groups.node(1), &single.nodes[0]];
    let language = Language::new("7.2.0");
    for seed in 0..if long() { SEEDS_LONG } else { SEEDS } {
        if let Err(difference) = converse(seed, &language, nodes.map(|node| node.port)) {
            panic!("seed {seed}, with the single node as Redis: {difference}");
        }
    }
    let mut clients = nodes.map(|node| node.line());
    for line in LINES {
        let [forwarded, plain] = clients.each_mut().map(|client| client.ask(line).unwrap());
        // A reply to a write names the leader of the client's node.
        let [own_id, plain_id] = nodes.map(|node| node.port.to_string());
        assert_eq!(forwarded.replace(&own_id, &plain_id), plain, "{line}");
    }
    assert_eq!(groups.row(1).keys, 0);
}

#[test]
fn keys_of_two_groups_and_of_the_other_one_have_the_replies_of_redis() {
    let _shared = shared();
    let Some((_redis, port)) = start_redis(&QUICK_TIMEOUTS) else { return };
    let (groups, version) = (Groups::halved([1, 1], &[]), Program::at(REDIS).unwrap().version);
    let mut differences = String::new();
    let mut compare = |placement: &str, language: Language| {
        for seed in 0..if long() { SEEDS_LONG } else { SEEDS } {
            if let Err(difference) = converse(seed, &language, [groups.node(1).port, port.number]) {
                differences += &format!("{placement}, seed {seed}: {difference}\n");
            }
        }
    };
    compare("both groups", Language::new(&version).without(&ON_ALL_KEYS));
    groups.move_slots(LOWER, 2);
    compare("the other group", Language::new(&version));
    assert!(differences.is_empty(), "\n{differences}");
}

#[test]
fn a_worker_finds_each_job_that_a_pipeline_has_written_before_its_name() {
    const JOBS: usize = 60;
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let [side, _] = Side::both(&groups);
    // Without the order, the write to the producer's own group would be the faster one.
    let (queue, tag) = (side.own("queue"), side.foreign("job"));
    let (producer, worker) = (&mut side.node.resp(), &mut side.other.resp());
    let jobs: Vec<String> = (0..JOBS).map(|number| format!("{{{tag}}}{number}")).collect();
    scope(|scope| {
        scope.spawn(|| {
            // Short pipelines go group by group, and long ones as a transaction.
            let (single, many) = jobs.split_at(JOBS / 2);
            for jobs in single.chunks(1).chain(many.chunks(10)) {
                let both = |job| [vec!["HSET", job, "state", "new"], vec!["LPUSH", &queue, job]];
                let commands: Vec<_> = jobs.iter().map(String::as_str).flat_map(both).collect();
                assert!(
                    producer.pipeline(&commands).unwrap().iter().all(|it| it.error().is_none())
                );
            }
        });
        for job in &jobs {
            assert_eq!(ask(worker, &format!("BRPOP {queue} 0")).items()[1], **job);
            assert_eq!(ask(worker, &format!("HGET {job} state")), *"new");
        }
    });
}

/// Each pipeline has commands for both groups, and for slots that are frozen. A command that
/// overtakes an earlier one on its key, or is done twice, changes some reply.
#[test]
fn pipelines_keep_their_order_while_their_keys_move() {
    let _shared = shared();
    let (groups, single) = (Groups::start([1, 1], &[]), Cluster::start(1, &[]));
    let (language, helper) = (Language::new("7.2.0"), &mut single.nodes[0].resp());
    for seed in 0..if long() { SEEDS_LONG } else { 2 } {
        let (from, to) = if seed % 2 == 0 { (1, 2) } else { (2, 1) };
        let mut speaker = Speaker::new(&language, seed);
        let mut twins = Twins::meet([groups.node(1).port, single.nodes[0].port], 3);
        groups.order(ALL, to, &[]);
        while !groups.row(from).slots.is_empty() {
            let kinds = KINDS.iter().cycle().take(30);
            let commands = kinds.map(|kind| speaker.command_of(kind));
            let commands = commands.filter(|words| has_one_key(helper, words)).collect();
            twins.compare(commands).unwrap_or_else(|difference| panic!("{difference}"));
        }
        groups.wait_until_owned(ALL, to);
        twins.compare_keys().unwrap_or_else(|difference| panic!("{difference}"));
    }
}

fn has_one_key(client: &mut Resp, command: &Words) -> bool {
    let words = [&["COMMAND", "GETKEYS"].map(Vec::from)[..], command].concat();
    matches!(client.call(&words).unwrap(), Reply::Array(keys) if keys.len() == 1)
}
