//! The recipes of each released manual, run against today's program: operators have copied them
//! into their scripts.
//!
//! The manuals come from the history of this repository. Since 57783fee a release brings its own
//! scenarios. For the pages on operating in earlier ones, they are in `released_recipes/COMMIT`.

use std::fs;
use std::panic::catch_unwind;

use crate::assert_none;
use crate::page::root;
use crate::recipes::{Manual, SCENARIOS, scripts_in};
use crate::released_program::history;

/// The files beside the scenarios that these include.
const INCLUDED: [&str; 4] = ["common.sh", "early.sh", "machines.sh", "namespaces.sh"];

/// The blocks of the early manuals that no scenario runs: page, first words and reason.
const NOT_RUN: &[(&str, &str, &str)] =
    &[("security", "nodesync 5000 10", "its peers have one id, which these releases refuse too")];

/// Settings that the releases' scenarios use as examples of a refusal, and that a node now accepts.
/// Each is paired with a setting that still gets the expected error.
const ACCEPTED: [(&str, &str); 2] = [
    ("slowlog-max-len 8 appendonly no", "slowlog-max-len 8 databases 2"),
    ("slowlog-max-len 8 repl-timeout 60", "slowlog-max-len 8 nosuch 60"),
];

/// A step that the releases' scenarios take at a restored node before it serves, and its
/// replacement, which waits for that node first.
const AWAITED: (&str, &str) = (
    "\nrecipe three-machines 'certificate prometheus'",
    "\nhas greeting hello\nrecipe three-machines 'certificate prometheus'",
);

/// Calls `test` with the manual of a release, unless this clone lacks it.
fn with_manual(commit: &str, test: impl FnOnce(&Manual)) {
    let source = tempfile::tempdir().unwrap();
    let early = root().join("tests/documents/released_recipes");
    if early.join(commit).exists() {
        let mut scripts = scripts_in(&early.join(commit));
        scripts.extend([early.join("early.sh"), root().join(SCENARIOS).join("common.sh")]);
        if history::unpack(commit, &["docs"], source.path()) {
            test(&Manual { root: source.path().into(), scripts });
        }
    } else if history::unpack(commit, &["README.md", "docs", "packaging", SCENARIOS], source.path())
    {
        let manual = Manual::at(source.path());
        for path in &manual.scripts {
            let text = fs::read_to_string(path).unwrap();
            let changes = ACCEPTED.iter().chain([&AWAITED]);
            let text = changes.fold(text, |text, (from, to)| text.replace(from, to));
            fs::write(path, text).unwrap();
        }
        test(&manual);
    }
}

fn run_all_scenarios(manual: &Manual) {
    let names = manual.scripts.iter().map(|path| path.file_name().unwrap().to_str().unwrap());
    // One run takes minutes, so it goes on after a failure.
    let fails = |name: &&str| catch_unwind(|| manual.run_on_loopback(name)).is_err();
    let failed = names.filter(|name| !INCLUDED.contains(name)).filter(fails);
    assert_none("a scenario has failed", &Vec::from_iter(failed.map(String::from)));
}

#[test]
#[ignore = "long: .ci/release"]
fn the_manual_of_d5cb4c7() {
    with_manual("d5cb4c7", run_all_scenarios);
}

#[test]
#[ignore = "long: .ci/release"]
fn the_manual_of_17d770e() {
    with_manual("17d770e", run_all_scenarios);
}

#[test]
#[ignore = "long: .ci/release"]
fn the_manual_of_57783fee() {
    with_manual("57783fee", run_all_scenarios);
}

#[test]
#[ignore = "long: .ci/release"]
fn the_manual_of_63266635() {
    with_manual("63266635", run_all_scenarios);
}

#[test]
#[ignore = "long: .ci/release"]
fn the_manual_of_d8c64a0a() {
    with_manual("d8c64a0a", run_all_scenarios);
}

#[test]
fn every_block_for_operators_in_the_early_manuals_is_run_or_has_a_reason() {
    for (commit, pages) in [
        ("d5cb4c7", "operations security observability"),
        ("17d770e", "operations security monitoring configuration recovery sharding"),
    ] {
        with_manual(commit, |manual| {
            let pages: Vec<_> = pages.split(' ').map(|name| manual.page(name)).collect();
            manual.assert_covers(&pages, NOT_RUN);
        });
    }
}
