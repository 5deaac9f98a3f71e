//! `--backup-every` beside other clusters, and across restarts.

use std::fs;
use std::path::Path;

use crate::common::cluster::Cluster;
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};

pub fn names(dir: &Path) -> Vec<String> {
    let all = fs::read_dir(dir).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
    all.filter(|name| name.ends_with(".backup")).collect()
}

#[test]
fn a_node_deletes_only_the_backups_of_its_own_cluster() {
    let (_shared, dir) = (shared(), tempfile::tempdir().unwrap());
    let flag = format!("--backup-dir={}", dir.path().display());
    let mut ids = Vec::new();
    for year in [2001, 2002] {
        let mut cluster =
            Cluster::new(1, &["--id=1", "--backup-every=1s", "--backup-keep=1", &flag]);
        let node = &mut cluster.nodes[0];
        node.start();
        node.wait_until_ready();
        ids.push(node.resp().info("cluster_id"));
        // Earlier releases gave such names.
        let (copy, old) = (
            dir.path().join("copy"),
            dir.path().join(format!("{year}-01-01-00-00-00-UTC-1.backup")),
        );
        assert_eq!(run(&format!("backup --node {} {}", node.port, copy.display())).0, Some(0));
        fs::hard_link(&copy, &old).unwrap();
        eventually("its own old file goes", SOON, || (!old.exists()).then_some(()));
        node.stop();
        fs::hard_link(&copy, &old).unwrap();
    }
    let names = names(dir.path());
    for part in ids.iter().map(String::as_str).chain(["2001-01"]) {
        assert!(names.iter().any(|name| name.contains(part)), "{part}: {names:?}");
    }
}

#[test]
fn the_schedule_outlasts_a_restart() {
    let (_shared, dir) = (shared(), tempfile::tempdir().unwrap());
    let mut cluster = Cluster::start(
        1,
        &[&format!("--backup-dir={}", dir.path().display()), "--backup-every=1s"],
    );
    let node = &mut cluster.nodes[0];
    let first = eventually("a backup", SOON, || names(dir.path()).pop());
    node.kill();
    let (before, unfinished) = (names(dir.path()), dir.path().join(first + ".1.part"));
    fs::write(&unfinished, "").unwrap();
    for name in &before {
        let file = fs::File::open(dir.path().join(name)).unwrap();
        file.set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
    }
    *node.flags.iter_mut().find(|it| it.contains("every")).unwrap() = "--backup-every=1h".into();
    node.start();
    node.wait_until_ready();
    eventually("the overdue backup", SOON, || {
        (node.info_number("backup_last_time") > 0).then_some(())
    });
    assert!(!unfinished.exists());
}

#[test]
fn a_copy_at_another_address_leaves_the_backups_of_the_original() {
    let (_shared, dir) = (shared(), tempfile::tempdir().unwrap());
    let flags = [
        "--id=1",
        "--backup-every=1s",
        "--backup-keep=1",
        &format!("--backup-dir={}", dir.path().display()),
    ];
    let mut clusters = [(); 2].map(|()| Cluster::new(1, &flags));
    clusters[1].nodes[0].dir = clusters[0].nodes[0].dir.clone();
    for node in clusters.iter_mut().flat_map(|it| &mut it.nodes) {
        node.start();
        eventually("a backup", SOON, || node.log().find("Backup written"));
        node.stop();
    }
    assert_eq!(names(dir.path()).len(), 2);
}
