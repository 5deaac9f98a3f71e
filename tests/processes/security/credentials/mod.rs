//! Passwords, peer secrets and certificates that change while a cluster runs.

mod certificates;
mod password;
mod peer_secret;

use std::fs;
use std::path::Path;

use crate::common::cluster::Node;
use crate::common::tool::run;
use crate::common::{SOON, eventually};

/// Replaces a file as an operator should: no reader finds a part of it.
pub fn install(path: &Path, content: impl AsRef<[u8]>) {
    let new = path.with_added_extension("new");
    fs::write(&new, content).unwrap();
    fs::rename(new, path).unwrap();
}

fn restart(node: &mut Node) {
    node.stop();
    node.start();
}

/// Waits until the page of `nodesync status`, asked at this node, passes the check.
#[track_caller]
fn await_status(node: &Node, what: &str, check: impl Fn(&str) -> bool) {
    let login = node.password.as_ref().map_or(String::new(), |it| format!("--requirepass {it}"));
    eventually(what, 2 * SOON, || {
        let (_, page, _) = run(&format!("status --node {} {login}", node.port));
        // The test shows its output only if it fails.
        println!("{page}");
        check(&page).then_some(())
    });
}

/// Waits until the cluster is healthy, without a warning.
#[track_caller]
fn await_sound(node: &Node) {
    await_status(node, "the cluster is sound", |page| {
        page.starts_with("healthy") && !page.contains("\n- ")
    });
}

/// Waits until `status` has exactly one line about this node's credentials, and no advice about the
/// network.
#[track_caller]
fn await_blamed(asked: &Node, culprit: u16, words: &str) {
    let start = format!("- {culprit} {words} the other members;");
    await_status(asked, words, |page| {
        let lines = Vec::from_iter(page.lines().filter(|line| line.contains(words)));
        matches!(lines[..], [line] if line.starts_with(&start))
            && !page.contains("process and the network")
    });
}
