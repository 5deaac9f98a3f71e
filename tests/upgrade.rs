//! Rolling upgrades between real programs: nodes of the last release, built from the history of
//! this repository, are replaced one by one under load. Takes a minute or two for the build:
//!
//! ```sh
//! cargo test --test upgrade -- --ignored
//! ```

mod common;
#[path = "common/other_build.rs"]
mod other_build;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use common::client::Resp;
use common::cluster::{Cluster, run_to_end};
use common::counting::Counting;
use common::{SOON, alone, binary, eventually};
use nodesync::types::Level;

/// The commit of the last release.
const LAST_RELEASE: &str = "d5cb4c7";

/// Its newest feature level.
const LAST_LEVEL: Level = Level::USERS;

/// Builds the program of the last release. `None` if the history is not there.
fn last_release() -> Option<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let work = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let program = work.join(format!("nodesync-{LAST_RELEASE}"));
    if program.exists() {
        return Some(program);
    }
    let source = work.join("last-release");
    let _ = std::fs::remove_dir_all(&source);
    std::fs::create_dir_all(&source).unwrap();
    let mut archive = Command::new("git")
        .args(["archive", LAST_RELEASE])
        .current_dir(root)
        .stdout(Stdio::piped())
        .spawn()
        .ok()?;
    let unpacked = Command::new("tar")
        .args(["-x", "-C"])
        .arg(&source)
        .stdin(archive.stdout.take().unwrap())
        .status()
        .unwrap();
    if !archive.wait().unwrap().success() || !unpacked.success() {
        return None;
    }
    // With today's settings of the profile, the libraries of `cargo test` serve for this build too.
    let settings = ["opt-level=0", "lto='off'", "debug=false"];
    let settings = settings.map(|setting| format!("--config=profile.dev.{setting}"));
    let arguments = settings.each_ref().map(String::as_str);
    let target = other_build::build(&source, &format!("commit-{LAST_RELEASE}"), &arguments);
    std::fs::rename(target.join("debug/nodesync"), &program).unwrap();
    Some(program)
}

/// Replaces the program of one node after the other. The clients of all other nodes see no error.
fn replace_all(cluster: &mut Cluster, program: &Path, flags: &[&str]) {
    let highest = cluster.nodes.last().unwrap().port;
    for at in 0..cluster.nodes.len() {
        let others = cluster.nodes.iter().filter(|node| node.port != cluster.nodes[at].port);
        let load: Vec<(u16, Counting)> =
            others.map(|node| (node.port, Counting::start(node, 4))).collect();
        cluster.nodes[at].stop();
        let mut command = Command::new(program);
        command.args(cluster.nodes[at].command().get_args()).args(flags);
        cluster.nodes[at].start_by(command);
        cluster.wait_until_led_by(highest);
        cluster.wait_until_ready();
        for (port, counting) in load {
            counting.finish(cluster.nodes.iter().find(|node| node.port == port).unwrap());
        }
    }
}

#[test]
#[ignore = "long: .ci/run"]
fn a_cluster_is_upgraded_node_by_node_and_back_until_its_level_is_raised() {
    let Some(old) = last_release() else {
        eprintln!("SKIPPED: the history of this repository does not hold {LAST_RELEASE}");
        return;
    };
    let _alone = alone();
    let mut cluster = Cluster::new(3, &[]);
    for node in &mut cluster.nodes {
        let mut command = Command::new(&old);
        command.args(node.command().get_args());
        node.start_by(command);
    }
    cluster.wait_until_ready();

    // Held at the level of the last release, so that there is a way back. What a later level
    // changes still has the old result: each node must compute the same.
    replace_all(&mut cluster, binary(), &["--feature-level", &LAST_LEVEL.to_string()]);
    let mut client = cluster.nodes[1].resp();
    assert_eq!(
        (client.info("feature_level"), client.info("feature_level_known")),
        (LAST_LEVEL.to_string(), Level::NEWEST.to_string())
    );
    let double = |client: &mut Resp| {
        assert!(client.call(&["SET", "float", "1e308"]).unwrap().is_ok());
        client.call(&["INCRBYFLOAT", "float", "1e308"]).unwrap()
    };
    let reply = double(&mut client);
    assert!(reply.error().is_some_and(|text| text.contains("Infinity")), "{reply:?}");
    replace_all(&mut cluster, &old, &[]);

    replace_all(&mut cluster, binary(), &[]);
    let mut client = cluster.nodes[0].resp();
    eventually("the level is raised", SOON, || {
        (client.info("feature_level") == Level::NEWEST.to_string()).then_some(())
    });
    let reply = double(&mut client);
    assert!(reply.error().is_none(), "{reply:?}");
    let marked = || {
        let identity = std::fs::read_to_string(cluster.nodes[0].dir.join("identity")).unwrap();
        identity.starts_with(&format!("format = {}\n", Level::NEWEST.0 + 1)).then_some(())
    };
    eventually("the directory says so", SOON, marked);
    cluster.nodes[0].stop();
    let mut command = Command::new(&old);
    command.args(cluster.nodes[0].command().get_args());
    let (code, errors) = run_to_end(command, SOON);
    assert_eq!(code, Some(65), "{errors}");
    assert!(errors.contains("upgrade it"), "{errors}");
}
