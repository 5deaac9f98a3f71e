//! Archives and backups that are encrypted to a public key.

#![expect(deprecated, reason = "X25519 keys are the default of `age-keygen`")]

use std::fs;

use age::secrecy::ExposeSecret;
use age::x25519::Identity;
use nodesync::archive::objects;

use crate::common::cluster::Cluster;
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};
use crate::damage::value;
use crate::undo::{assert_fails, exported, wait_until_archived};

#[test]
fn no_value_leaves_as_plain_text_and_only_the_right_key_reads_it() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let (dir, [right, wrong]) = (scratch.path().display(), [(); 2].map(|()| Identity::generate()));
    for (name, key) in [("right", &right), ("wrong", &wrong)] {
        fs::write(
            format!("{dir}/{name}"),
            format!("# a key\r\n{}\r\n", key.to_string().expose_secret()),
        )
        .unwrap();
    }
    let to = format!("--encrypt-to={}", right.to_public());
    let flags = format!(
        "{to} --archive={dir} --archive-snapshot-every=1s --backup-dir={dir} --backup-every=1s"
    );
    let mut cluster = Cluster::start(1, &Vec::from_iter(flags.split(' ')));
    let (node, secret) = (&mut cluster.nodes[0], value(1, 0));
    node.resp().set("key", &secret);
    let (index, backups) =
        (node.info_number("raft_commit_index"), node.log().matches("Backup written").count());
    let scheduled = eventually("a snapshot and a backup have it", SOON, || {
        let name =
            node.log().split("Backup written: ").nth(backups + 2)?.lines().next()?.to_owned();
        (node.info_number("archive_snapshot_index") >= index).then_some(name)
    });
    wait_until_archived(node);
    assert_eq!(run(&format!("backup --node {} {to} {dir}/manual", node.port)).0, Some(0));
    node.stop();

    let store = objects::open(scratch.path(), None).unwrap();
    for object in store.list("", "").unwrap() {
        let content = store.read(&object.name).unwrap();
        assert!(!String::from_utf8_lossy(&content).contains(&secret[..16]), "{}", object.name);
    }
    for source in [
        format!("--archive {dir}"),
        format!("--backup {scheduled}"),
        format!("--backup {dir}/manual"),
    ] {
        assert!(
            exported(&format!("{source} --decrypt-with {dir}/right"))
                .iter()
                .any(|it| it.len() > secret.len())
        );
    }
    for line in [
        format!("archive verify {dir}"),
        format!("archive log {dir}"),
        format!("restore --archive {dir} 1 --dir {dir}/one"),
        format!("restore {dir}/manual 1 --dir {dir}/two"),
        format!("backup inspect {scheduled}"),
    ] {
        assert_fails(&line, 78, "--decrypt-with");
        assert_fails(&format!("{line} --decrypt-with {dir}/wrong"), 78, "wrong key");
        assert_eq!(run(&format!("{line} --decrypt-with {dir}/right")).0, Some(0), "{line}");
    }
    let file = fs::read(format!("{dir}/manual")).unwrap();
    assert!(age::decrypt(&right, &file).unwrap().starts_with(b"NSIMAGE"));
    fs::write(format!("{dir}/cut"), &file[..file.len() - 1]).unwrap();
    assert_fails(&format!("backup inspect {dir}/cut --decrypt-with {dir}/right"), 65, "damaged");
}

#[test]
fn a_secret_key_in_place_of_a_public_one_is_refused_and_not_repeated() {
    let key = Identity::generate().to_string();
    for line in ["config check 1", "backup --node 1 -"] {
        let (code, page, errors) = run(&format!("{line} --encrypt-to {}", key.expose_secret()));
        assert!(code == Some(78) && errors.contains("age1"), "{errors}");
        assert!(!(page + &errors).contains(key.expose_secret()));
    }
}
