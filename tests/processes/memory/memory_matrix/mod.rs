//! Whatever a node has accepted, it can also load, replicate and hand out.
//!
//! Each type of value fills 90 % of `maxmemory`, as one huge key and as many small ones. Nodes and
//! tools have too little memory to hold the data twice. Each case runs under `ulimit -d`, and under
//! a stated limit that the peak of the resident memory must keep. The data takes one path after the
//! other, and must be the same at the end. A case goes on after a path has failed, and names all
//! such paths.
//!
//! With `NODESYNC_TIERING=always` the values take all paths cold.
//!
//! A follower that has data loads a snapshot by a restart, and reads no value before that. So
//! `working_memory.rs` tests that path with one type.

mod crowd;
mod fill;
mod paths;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

use nodesync::types::KeyType;
use nodesync::values::{Kind, ObjectType};

use crate::common::cluster::{Cluster, Node};
use crate::common::groups::{Groups, extension_of};
use crate::common::{SOON, busy, eventually, is_forced_cold};
use fill::{KEY, Shape, fill, index_definition, whole_read};
use paths::Limit;

/// True if a name has one of the texts in this variable, or if that is not set.
fn is_wanted(variable: &str, name: &str) -> bool {
    std::env::var(variable).unwrap_or_default().split(',').any(|text| name.contains(text))
}

/// One type in one shape, on its way along the paths. At first only one node runs.
struct Case {
    name: String,
    limit: Limit,
    groups: Groups,
    failed_paths: Vec<String>,
}

impl Case {
    /// Takes a path, and starts the nodes again that it has crashed.
    fn take(&mut self, name: &str, path: impl FnOnce(&mut Groups)) {
        if !is_wanted("NODESYNC_MATRIX_PATHS", name) {
            return;
        }
        let (begun, ran) = (Instant::now(), Vec::from_iter(self.nodes().map(Node::runs)));
        // It counts as failed until its nodes run again.
        self.failed_paths.push(format!("{}: {name}", self.name));
        let mut has_passed = catch_unwind(AssertUnwindSafe(|| path(&mut self.groups))).is_ok();
        let mut crashed = Vec::new();
        for (node, has_run) in self.nodes().zip(ran) {
            // Such a node restarts itself under the same process id.
            has_passed &= !node.log().contains("cannot start a thread");
            if has_run && !node.runs() {
                has_passed = false;
                println!("a node has ended with {}", node.wait(SOON));
                node.show_log();
                paths::spawn(node);
                crashed.push(node);
            } else if node.runs() && !paths::has_kept_cap(node) {
                // A container would have ended it. The next path begins with a new peak.
                has_passed = false;
                node.kill();
                paths::spawn(node);
                crashed.push(node);
            }
        }
        // One node may need the other for its quorum.
        crashed.into_iter().for_each(paths::wait_until_ready);
        let result = if has_passed { "ok" } else { "FAILED" };
        println!("{}: {name}: {result} in {:.1?}", self.name, begun.elapsed());
        self.failed_paths.pop_if(|_| has_passed);
    }

    fn nodes(&mut self) -> impl Iterator<Item = &mut Node> {
        self.groups.first.nodes.iter_mut().chain(&mut self.groups.second.nodes)
    }

    /// Panics only in the steps without which no later path can run.
    fn run(&mut self, key_type: KeyType, shape: Shape) {
        let file = self.groups.first.scratch.path().join("backup");
        paths::start_resident(&mut self.groups.first.nodes[0]);
        fill(&mut self.groups.node(1).resp(), key_type, shape);
        let digests = paths::back_up(self.groups.node(1), &file);
        assert!(paths::has_kept_cap(self.groups.node(1)));
        if is_forced_cold() {
            paths::restart_cold(&mut self.groups.first.nodes[0]);
        }
        let (read, dump) = (whole_read(key_type), format!("DUMP {KEY}"));
        self.take("check and restart", |it| paths::restart(&mut it.first.nodes[0]));
        self.take("SYNC and BACKUP", |it| paths::download_together(it.node(1), key_type));
        self.take("local reads", |it| crowd::read(it.node(1), it.node(1), &read));
        self.take("requests that fit", |it| crowd::fit(it.node(1)));
        self.take("local DUMPs", |it| crowd::read(it.node(1), it.node(1), &dump));
        self.take("MIGRATE and RESTORE", |it| paths::migrate_dump_and_restore(it.node(1)));
        self.take("local writes", |it| crowd::write(it.node(1)));
        if let Some(definition) = index_definition(key_type) {
            self.take("index", |it| crowd::search(it.node(1), &definition));
            self.take("restart with the index", |it| {
                paths::restart(&mut it.first.nodes[0]);
                let is_indexed = || crowd::is_indexed(it.node(1)).then_some(());
                eventually("the index is complete", 4 * SOON, is_indexed);
            });
        }
        let limit = self.limit;
        for form in paths::forms(key_type) {
            self.take(&format!("export and import {form}"), |_| {
                let imported = paths::export_and_import(&file, form, limit);
                assert!(imported == digests, "the data has changed");
            });
        }
        self.take("restore", |it| paths::restore(&mut it.first.nodes[0], &file));
        self.take("new follower", |it| paths::add_follower(&mut it.first));
        self.groups.first.nodes.retain_mut(Node::runs);
        paths::add_group(&mut self.groups);
        self.take("forwarded reads", |it| crowd::read(it.node(2), it.node(1), &read));
        self.take("forwarded DUMPs", |it| crowd::read(it.node(2), it.node(1), &dump));
        self.take("forwarded MIGRATE", |it| drop(paths::migrate(it.node(2))));
        self.take("forwarded writes", |it| crowd::write(it.node(2)));
        self.take("COPY and RENAME", |it| paths::copy_and_rename(it));
        self.take("move", |it| paths::move_all(it));
        self.take("restart of the destination", |it| paths::restart(&mut it.second.nodes[0]));
        self.take("backup of all groups", |it| {
            paths::insist(it.node(1), "SET ready yes");
            assert!(paths::back_up(it.node(1), &file) == digests, "the data has changed");
        });
    }
}

/// Runs a case, and returns the paths that have failed.
fn failed_paths(key_type: KeyType, shape: Shape, limit: Limit) -> Vec<String> {
    let groups = paths::with_flags(limit, |flags| {
        let first = Cluster::growing(2, flags);
        Groups { second: extension_of(&first, 1, flags), first }
    });
    let name = format!("{}/{limit:?}", name(key_type, shape)).to_lowercase();
    let mut case = Case { name, limit, groups, failed_paths: Vec::new() };
    if catch_unwind(AssertUnwindSafe(|| case.run(key_type, shape))).is_err() {
        case.failed_paths.push(format!("{}: ended early", case.name));
    }
    if !case.failed_paths.is_empty() {
        case.groups.nodes().for_each(Node::show_log);
    }
    case.failed_paths
}

fn name(key_type: KeyType, shape: Shape) -> String {
    format!("{}/{shape:?}", key_type.name()).to_lowercase()
}

fn all_cases() -> impl Iterator<Item = (KeyType, Shape)> {
    let types = ObjectType::all().map(KeyType::Object).chain([KeyType::String]);
    types.flat_map(|it| [(it, Shape::Huge), (it, Shape::Small)])
}

fn assert_pass(cases: &[(KeyType, Shape)]) {
    let _busy = busy();
    assert!(!cases.is_empty(), "no case is chosen");
    let mut failed = Vec::new();
    for limit in [Limit::Resident, Limit::Ulimit] {
        if is_wanted("NODESYNC_MATRIX_LIMIT", &format!("{limit:?}").to_lowercase()) {
            failed.extend(cases.iter().flat_map(|&(it, shape)| failed_paths(it, shape, limit)));
        }
    }
    assert!(failed.is_empty(), "failed: {failed:#?}");
}

#[test]
#[ignore = "moves gigabytes: .ci/run"]
fn sample() {
    assert_pass(&[(KeyType::Object(Kind::List.into()), Shape::Huge)]);
}

/// `NODESYNC_MATRIX_DAY` is the day of the week, from 0 to 6. A week covers all cases.
#[test]
#[ignore = "long: .ci/nightly"]
fn one_seventh() {
    let day = std::env::var("NODESYNC_MATRIX_DAY").map_or(0, |day| day.parse().unwrap());
    assert_pass(&Vec::from_iter(all_cases().skip(day).step_by(7)));
}

/// `NODESYNC_MATRIX=zset/huge,/small` runs the cases with one of these texts in their names.
/// `NODESYNC_MATRIX_PATHS=import,move` chooses paths in the same way, and
/// `NODESYNC_MATRIX_LIMIT=resident` or `ulimit` one kind of limit.
#[test]
#[ignore = "takes hours: .ci/release"]
fn every_type() {
    let cases = all_cases().filter(|&(it, shape)| is_wanted("NODESYNC_MATRIX", &name(it, shape)));
    assert_pass(&Vec::from_iter(cases));
}
