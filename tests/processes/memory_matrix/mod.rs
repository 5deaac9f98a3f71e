//! Whatever a node has accepted, it can also load, replicate and hand out.
//!
//! Each type of value fills 90 % of `maxmemory`, as one huge key and as many small ones. Nodes and
//! tools run under `ulimit -d`, with too little memory to hold the data twice. The data takes one
//! path after the other, and must be the same at the end.
//!
//! A follower that has data loads a snapshot by a restart, and reads no value before that. So
//! `working_memory.rs` tests that path with one type.

mod fill;
mod paths;

use std::panic::catch_unwind;
use std::time::Instant;

use nodesync::types::KeyType;
use nodesync::values::{Kind, ObjectType};

use crate::common::client::ask;
use crate::common::cluster::Cluster;
use crate::common::{SOON, busy, eventually};
use fill::{Shape, fill};

/// Each step is a path. It prints its name first, so that a failure names it.
fn run(key_type: KeyType, shape: Shape) {
    let begun = Instant::now();
    let step =
        |path: &str| println!("{} at {:.1?}: {path}", name(key_type, shape), begun.elapsed());
    let mut cluster = Cluster::growing(2, &paths::FLAGS);
    let (node, file) = (&mut cluster.nodes[0], cluster.scratch.path().join("backup"));
    step("fill");
    paths::start(node);
    fill(&mut node.resp(), key_type, shape);
    step("backup");
    let contents = paths::back_up(node, &file);
    step("check and restart");
    paths::restart(node);
    step("SYNC and BACKUP");
    paths::download_together(node, key_type);
    step("reads");
    paths::read_together(node, node, key_type);
    step("MIGRATE, DUMP and RESTORE");
    paths::migrate_dump_and_restore(node);
    step("export");
    paths::export(&file, key_type);
    step("restore");
    paths::restore(node, &file);
    step("new follower");
    paths::add_follower(&mut cluster);
    step("move");
    let mut groups = paths::move_to_new_group(cluster);
    step("reads through another group");
    paths::read_together(groups.node(1), groups.node(2), key_type);
    step("restart after the move");
    paths::restart(&mut groups.second.nodes[0]);
    step("backup of all groups");
    // The replayed log of the move may fill the memory until the next snapshot.
    let write = || ask(&mut groups.node(1).resp(), "SET ready yes").is_ok().then_some(());
    eventually("the destination takes writes again", SOON, write);
    assert!(paths::back_up(groups.node(1), &file) == contents, "the data has changed");
}

fn name(key_type: KeyType, shape: Shape) -> String {
    format!("{}/{shape:?}", key_type.name()).to_lowercase()
}

#[test]
#[ignore = "moves gigabytes: .ci/run"]
fn sample() {
    let _busy = busy();
    run(KeyType::Object(Kind::List.into()), Shape::Huge);
}

/// `NODESYNC_MATRIX=zset/huge,/small` runs the cases with one of these texts in their names.
#[test]
#[ignore = "takes minutes: .ci/nightly"]
fn every_type() {
    let _busy = busy();
    let wanted = std::env::var("NODESYNC_MATRIX").unwrap_or_default();
    let types = ObjectType::all().map(KeyType::Object).chain([KeyType::String]);
    let mut cases: Vec<_> = types.flat_map(|it| [(it, Shape::Huge), (it, Shape::Small)]).collect();
    cases.retain(|&(it, shape)| wanted.split(',').any(|text| name(it, shape).contains(text)));
    assert!(!cases.is_empty(), "no case is named {wanted}");
    cases.retain(|&(key_type, shape)| catch_unwind(|| run(key_type, shape)).is_err());
    assert!(cases.is_empty(), "failed: {cases:?}");
}
