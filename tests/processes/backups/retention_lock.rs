//! Archives and scheduled backups in stores that keep their objects. The unit tests of
//! `src/persistence/archive/upload` and the simulator have a store that also refuses to replace
//! them.

use std::path::Path;
use std::process::Command;

use crate::backups::scheduled_backups::names;
use crate::backups::undo::wait_until_archived;
use crate::common::cluster::{Cluster, Node};
use crate::common::minio::Minio;
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared, skip};

/// A node whose history and backups expire within seconds.
fn start(location: &str, env: Vec<(&'static str, String)>) -> Cluster {
    let places = [format!("--archive={location}/a"), format!("--backup-dir={location}/b")];
    let times = ["--archive-keep=1s", "--archive-snapshot-every=1s", "--backup-every=1s"];
    let mut cluster =
        Cluster::new(1, &[&times[..], &["--backup-keep=1", &places[0], &places[1]]].concat());
    cluster.nodes[0].env = env;
    cluster.start_all();
    cluster.wait_until_ready();
    cluster
}

fn write_until(node: &Node, what: &str, is_done: &dyn Fn() -> bool) {
    let mut client = node.resp();
    eventually(what, 2 * SOON, || {
        client.set("key", "early");
        is_done().then_some(())
    });
}

#[track_caller]
fn assert_nothing_failed(node: &Node) {
    let (code, page, _) = run(&format!("status --node {} -o json", node.port));
    assert!(code == Some(0) && !page.contains("_failing"), "{page}");
    assert!(!node.log().contains("FAILURE"), "{}", node.log());
}

#[track_caller]
fn assert_restorable(minio: &Minio, node: &Node, location: &str) {
    node.resp().set("key", "latest");
    wait_until_archived(node);
    assert_nothing_failed(node);
    // Retention is so short that it may overtake the export.
    eventually("an export", SOON, || {
        minio.run(&format!("export --archive {location}/a -")).1.find("latest")
    });
}

#[test]
fn object_lock_takes_all_uploads_and_hides_expired_objects() {
    let _shared = shared();
    let Some(minio) = Minio::start() else { return };
    let Some(bucket) = minio.locked_bucket() else { return };
    let cluster = start(&bucket, minio.env());
    let node = &cluster.nodes[0];
    write_until(node, "a snapshot and a backup have delete markers", &|| {
        let versions = minio.locked_versions();
        let marked = || {
            versions.split("<DeleteMarker>").skip(1).map(|it| it.split_once("</Key>").unwrap().0)
        };
        ["/snapshots/", ".backup"].iter().all(|part| marked().any(|key| key.contains(part)))
    });
    assert_restorable(&minio, node, &bucket);

    // Each part of a multipart upload needs its checksum too.
    node.resp().set("long", &"seventeen letters".repeat(500_000));
    for line in [format!("backup --node {}", node.port), "backup inspect".into()] {
        let (code, _, errors) = minio.run(&format!("{line} {bucket}/long.backup"));
        assert_eq!(code, Some(0), "{errors}");
    }
}

#[test]
fn credentials_that_may_not_delete_fail_neither_the_archive_nor_the_backups() {
    let _shared = shared();
    let Some(minio) = Minio::start() else { return };
    let Some(env) = minio.env_without_delete() else { return };
    let location = minio.url("kept");
    let cluster = start(&location, env);
    let node = &cluster.nodes[0];
    let is_refused = |kind| node.resp().info(&format!("{kind}_delete_error")).contains("Denied");
    write_until(node, "backups go on, and both deletions are refused", &|| {
        assert!(!node.log().contains("FAILURE"), "{}", node.log());
        let backups = minio.store("kept/b").list("", "").unwrap().len();
        backups > 3 && is_refused("archive") && is_refused("backup")
    });
    assert_restorable(&minio, node, &location);
    assert_eq!(node.log().matches("AccessDenied").count(), 2, "{}", node.log());
    let (code, _, errors) = minio.run(&format!("archive verify {location}/a"));
    assert_eq!(code, Some(0), "{errors}");
}

/// A directory that takes new files, and gives none up until this value is dropped.
struct AppendOnly<'a>(&'a Path);

fn chattr(change: &str, dir: &Path) -> bool {
    Command::new("chattr").arg(change).arg(dir).output().is_ok_and(|it| it.status.success())
}

impl Drop for AppendOnly<'_> {
    fn drop(&mut self) {
        chattr("-a", self.0);
    }
}

#[test]
fn an_append_only_directory_gets_its_backups_and_gives_them_up_when_it_may() {
    let (_shared, dir) = (shared(), tempfile::tempdir().unwrap());
    if !chattr("+a", dir.path()) {
        return skip("append-only directories");
    }
    let lock = AppendOnly(dir.path());
    let place = format!("--backup-dir={}", dir.path().display());
    let mut cluster = Cluster::start(1, &["--backup-every=1s", "--backup-keep=1", &place]);
    let node = &mut cluster.nodes[0];
    for count in [2, 4] {
        eventually("backups", SOON, || (names(dir.path()).len() >= count).then_some(()));
        assert_nothing_failed(node);
        node.stop();
        node.start();
    }
    drop(lock);
    let files = || std::fs::read_dir(dir.path()).unwrap().count();
    eventually("one file is left", SOON, || (files() == 1).then_some(()));
}
