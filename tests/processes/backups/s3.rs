//! The object stores against one contract, and backups in a real MinIO.

use std::fs;
use std::io::{ErrorKind, Read, Write};

use nodesync::archive::objects::{self, ObjectStore};
use nodesync::testing::SimObjects;
use nodesync::types::UnixTime;

use crate::common::cluster::Cluster;
use crate::common::minio::Minio;
use crate::common::tool::{command, output_of, result_of};
use crate::common::{SOON, eventually, shared};

fn names(store: &dyn ObjectStore, prefix: &str, after: &str) -> Vec<String> {
    store.list(prefix, after).unwrap().into_iter().map(|object| object.name).collect()
}

/// The simulator proves something only if its store behaves like the real ones.
fn check_contract(store: &dyn ObjectStore) {
    let all = ["a-1", "a/1", "a/2", "a/b/3", "a0", "odd +%41&=<ü>?#"];
    assert!(names(store, "", "").is_empty());
    for name in all.iter().rev() {
        store.put(name, &mut name.as_bytes()).unwrap();
        assert_eq!(store.read(name).unwrap(), name.as_bytes());
    }
    for prefix in ["", "a", "a/", "a/b", "none/", "odd +"] {
        for after in ["", "a-1", "a/1", "a/11", "a/b/3", "b"] {
            let wanted = all.into_iter().filter(|name| name.starts_with(prefix) && *name > after);
            assert_eq!(names(store, prefix, after), wanted.collect::<Vec<_>>(), "{prefix} {after}");
            assert_eq!(store.first_names(prefix, after).unwrap(), names(store, prefix, after));
        }
    }
    assert_eq!(store.list_between("a", "a/1", "a/b/3").unwrap(), store.list("a/2", "").unwrap());
    assert_eq!(store.children("a/").unwrap(), ["1", "2", "b/"]);
    for (offset, wanted) in [(2, "b/3"), (5, ""), (6, "")] {
        let mut rest = String::new();
        store.get("a/b/3", offset).unwrap().read_to_string(&mut rest).unwrap();
        assert_eq!(rest, wanted);
    }

    // Long enough for a multipart upload.
    let long = b"seventeen letters".repeat(500_000);
    let mut unfinished = store.create("a0").unwrap();
    unfinished.write_all(&long).unwrap();
    assert_eq!(names(store, "", ""), all);
    drop(unfinished);
    assert_eq!(store.read("a0").unwrap(), b"a0");
    for content in [&long[..], &[]] {
        store.put("a0", &mut &*content).unwrap();
        assert!(store.read("a0").unwrap() == content);
        assert_eq!(store.list("a0", "").unwrap()[0].len, content.len() as u64);
    }

    store.delete("a0").unwrap();
    store.delete("a0").unwrap();
    let error = store.read("a0").unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
    assert!(error.to_string().starts_with(&store.locate("a0")), "{error}");
}

#[test]
fn all_stores_keep_the_same_contract() {
    let _shared = shared();
    check_contract(&SimObjects::default());
    let dir = tempfile::tempdir().unwrap();
    check_contract(&*objects::open(dir.path(), None).unwrap());
    let Some(minio) = Minio::start() else { return };
    minio.store("").put("my prefix2/neighbour", &mut &b""[..]).unwrap();
    check_contract(&*minio.store("my prefix"));
}

#[test]
#[ignore = "writes a thousand objects; .ci/release runs it"]
fn a_listing_of_minio_goes_beyond_one_page() {
    let _shared = shared();
    let Some(minio) = Minio::start() else { return };
    let store = minio.store("many");
    let all: Vec<_> = (0..1_010).map(|number| format!("{number:04}")).collect();
    all.iter().for_each(|name| store.put(name, &mut &b""[..]).unwrap());
    assert_eq!(names(&*store, "", "0002"), all[3..]);
    assert_eq!(store.first_names("", "0002").unwrap(), all[3..1_003]);
    assert_eq!(store.children("").unwrap(), all);
}

#[test]
fn a_missing_directory_is_no_empty_store_and_a_crashed_upload_is_removed() {
    let _shared = shared();
    let scratch = tempfile::tempdir().unwrap();
    let root = scratch.path().join("root");
    let store = objects::open(&root, None).unwrap();
    assert!(store.create("a/b").is_err() && store.list("a/", "").is_err());
    assert_ne!(store.read("a/b").unwrap_err().kind(), ErrorKind::NotFound);
    fs::create_dir(&root).unwrap();
    assert!(store.create("../beside").is_err());
    store.put("whole", &mut &b""[..]).unwrap();
    std::mem::forget(store.create("crashed").unwrap());
    for (before, files) in [(1, 2), (u64::MAX, 1)] {
        store.delete_unfinished("", UnixTime(before)).unwrap();
        assert_eq!(fs::read_dir(&root).unwrap().count(), files);
    }
    assert_eq!(names(&*store, "", ""), ["whole"]);
}

#[test]
fn backups_go_to_minio_and_come_back() {
    let _shared = shared();
    let Some(minio) = Minio::start() else { return };
    let succeed = |line: String| {
        let (code, _, errors) = minio.run(&line);
        assert_eq!(code, Some(0), "{line}: {errors}");
    };
    let dir = format!("--backup-dir={}", minio.url("scheduled"));
    let flags = ["--backup-every=1s", "--backup-keep=1", "--log-level=trace", &dir];
    let mut old = Cluster::new(1, &flags);
    old.nodes[0].env = minio.env();
    old.start_all();
    old.wait_until_ready();
    old.nodes[0].resp().set("key", "value");
    let (backup, export) = (minio.url("monday.backup"), minio.url("exports/monday.json"));
    succeed(format!("backup --node {} {backup}", old.nodes[0].port));
    succeed(format!("backup inspect {backup}"));
    succeed(format!("export --backup {backup} {export}"));

    let store = minio.store("");
    let scheduled = || names(&*store, "scheduled/", "");
    let first = eventually("there is a backup", SOON, || scheduled().pop());
    eventually("it is removed", SOON, || (!scheduled().contains(&first)).then_some(()));
    old.nodes[0].stop();
    succeed(format!("check {}", minio.url(&scheduled().pop().unwrap())));
    assert!(!old.nodes[0].log().contains("X-Amz"), "the log has a signed URL");

    let mut new = Cluster::new(1, &[]);
    let (port, dir) = (new.nodes[0].port, new.nodes[0].dir.display().to_string());
    let whole = store.read("monday.backup").unwrap();
    store.put("cut", &mut &whole[..whole.len() - 1]).unwrap();
    for (url, wanted, reason) in [
        (minio.url("cut"), 65, ""),
        (minio.url("missing"), 74, "NoSuchKey"),
        ("s3://other/monday.backup".into(), 74, "NoSuchBucket"),
        (minio.url(""), 78, "s3://BUCKET/NAME"),
    ] {
        let (code, _, errors) = minio.run(&format!("restore {url} {port} --dir {dir}"));
        assert_eq!(code, Some(wanted), "{errors}");
        assert!(errors.contains(&url) && errors.contains(reason), "{errors}");
    }
    let mut mistyped = command(&format!("backup inspect {backup}"));
    mistyped.envs(minio.env()).env("AWS_SECRET_ACCESS_KEY", "mistyped");
    let (code, _, errors) = result_of(output_of(mistyped.spawn().unwrap()));
    assert!(code == Some(74) && errors.contains("SignatureDoesNotMatch"), "{errors}");

    succeed(format!("restore {backup} {port} --dir {dir}"));
    new.start_all();
    new.wait_until_ready();
    let mut client = new.nodes[0].resp();
    assert_eq!(client.get("key").as_deref(), Some("value"));
    client.call(&["FLUSHALL"]).unwrap();
    succeed(format!("import --node {port} {export}"));
    assert_eq!(client.get("key").as_deref(), Some("value"));
}
