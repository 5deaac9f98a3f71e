//! Archives and backups that are encrypted to a public key.

#![expect(deprecated, reason = "X25519 keys are the default of `age-keygen`")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use age::secrecy::ExposeSecret;
use age::x25519::Identity;
use nodesync::archive::{Catalog, Identities, Preamble, objects};
use tempfile::TempDir;

use crate::backups::undo::{assert_fails, catalogs, exported, wait_until_archived};
use crate::common::cluster::{Cluster, Node, patient_client};
use crate::common::groups::{Groups, UPPER};
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};
use crate::storage::damage::value;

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

/// Two pairs of keys, and a directory for an archive and backups.
struct Vault {
    scratch: TempDir,
    /// The public keys. Their secret ones are in the files `0` and `1`, and both in `all`.
    keys: [String; 2],
}

impl Vault {
    fn new() -> Vault {
        let (scratch, pairs) =
            (tempfile::tempdir().unwrap(), [(); 2].map(|()| Identity::generate()));
        let secrets = pairs.each_ref().map(|it| format!("{}\n", it.to_string().expose_secret()));
        for (name, text) in [("0", &secrets[0]), ("1", &secrets[1]), ("all", &secrets.concat())] {
            fs::write(scratch.path().join(name), text).unwrap();
        }
        fs::create_dir(scratch.path().join("store")).unwrap();
        Vault { scratch, keys: pairs.map(|it| it.to_public().to_string()) }
    }

    fn path(&self, name: &str) -> String {
        self.scratch.path().join(name).display().to_string()
    }

    fn archive_flag(&self) -> String {
        format!("--archive={}", self.path("store"))
    }

    fn verify_line(&self) -> String {
        format!("archive verify {} --decrypt-with {}", self.path("store"), self.path("all"))
    }

    /// The names of the stored objects with data that the secret key in this file does not open.
    fn unopened_by(&self, file: &str) -> BTreeSet<String> {
        let text = fs::read_to_string(self.path(file)).unwrap();
        let keys: Vec<Identity> = text.lines().map(|it| it.parse().unwrap()).collect();
        let is_data =
            |name: &str| ["/entries/", "/pieces/", ".backup"].iter().any(|it| name.contains(it));
        let store = objects::open(&self.scratch.path().join("store"), None).unwrap();
        let names = store.list("", "").unwrap().into_iter().map(|it| it.name);
        let is_unopened = |name: &String| {
            store.read(name).is_ok_and(|it| keys.iter().all(|key| age::decrypt(key, &it).is_err()))
        };
        names.filter(|name| is_data(name) && is_unopened(name)).collect()
    }
}

/// Sets the node's `--encrypt-to`, or removes it for an empty value.
fn give_key(node: &mut Node, value: &str) {
    node.flags.retain(|flag| !flag.starts_with("--encrypt-to"));
    node.flags.extend((!value.is_empty()).then(|| format!("--encrypt-to={value}")));
}

fn restart_with_key(node: &mut Node, value: &str) {
    node.stop();
    give_key(node, value);
    node.start();
    node.wait_until_ready();
}

/// Writes through the node, and waits until its group's archive has that.
fn archive_a_write(node: &Node) {
    patient_client(node).set("key", "value");
    wait_until_archived(node);
}

#[track_caller]
fn await_key(node: &Node, value: &str) {
    eventually(value, SOON, || (node.resp().info("encrypt_to") == value).then_some(()));
}

#[track_caller]
fn await_status(node: &Node, is_wanted: impl Fn(&str) -> bool) {
    let status = || run(&format!("status --node {}", node.port)).1;
    eventually("the status", SOON, || is_wanted(&status()).then_some(()));
}

#[test]
fn a_new_member_without_the_key_leads_and_writes_no_plain_text() {
    for level in ["--feature-level=10", "--archive-snapshot-every=1s"] {
        let (_shared, vault) = (shared(), Vault::new());
        let mut cluster = Cluster::growing(2, &[&vault.archive_flag(), level]);
        give_key(&mut cluster.nodes[0], &vault.keys[0]);
        let backups = [format!("--backup-dir={}", vault.path("store")), "--backup-every=1s".into()];
        cluster.nodes[1].flags.extend(backups);
        cluster.start_all();
        cluster.wait_until_ready();
        let newcomer = &cluster.nodes[1];
        cluster.wait_until_led_by(newcomer.port);
        archive_a_write(newcomer);
        eventually("a backup", SOON, || newcomer.log().contains("Backup written").then_some(()));
        assert_eq!(vault.unopened_by("0"), BTreeSet::new(), "{level}");
        await_status(newcomer, |it| it.contains("encrypt-to") && it.contains(&vault.keys[0]));
    }
}

#[test]
fn an_edit_rotates_the_key_and_only_the_value_none_removes_it() {
    let (_shared, vault) = (shared(), Vault::new());
    let [old, new] = &vault.keys;
    // The cluster takes the key from the files when it reaches the level.
    let flags = [&vault.archive_flag(), &format!("--encrypt-to={old}"), "--feature-level=10"];
    let mut cluster = Cluster::start(3, &flags);
    for node in &mut cluster.nodes {
        node.flags.retain(|flag| flag != "--feature-level=10");
        restart_with_key(node, old);
    }
    // A key that leaves all files before the cluster has taken it is gone. At the level, a node
    // archives only once its declaration is in the log.
    for node in &cluster.nodes {
        eventually("the level rises", SOON, || {
            (node.info_number("feature_level") > 10).then_some(())
        });
    }
    archive_a_write(&cluster.nodes[2]);
    let restart_all = |cluster: &mut Cluster, value: &str| {
        cluster.nodes.iter_mut().for_each(|node| restart_with_key(node, value));
        cluster.wait_until_ready();
        archive_a_write(&cluster.nodes[2]);
    };
    restart_all(&mut cluster, "");
    assert_eq!(vault.unopened_by("0"), BTreeSet::new());

    restart_with_key(&mut cluster.nodes[0], new);
    cluster.nodes.iter().for_each(|node| await_key(node, new));
    restart_with_key(&mut cluster.nodes[1], new);
    archive_a_write(&cluster.nodes[2]);
    let before = vault.unopened_by("1");
    restart_with_key(&mut cluster.nodes[2], old);
    await_status(&cluster.nodes[2], |it| it.contains(old) && it.contains(new));
    archive_a_write(&cluster.nodes[2]);
    assert_eq!(vault.unopened_by("1"), before);
    let is_calm = |status: &str| status.starts_with("healthy") && !status.contains("encrypt-to");
    restart_all(&mut cluster, new);
    await_status(&cluster.nodes[0], is_calm);
    assert_eq!(vault.unopened_by("all"), BTreeSet::new());

    restart_all(&mut cluster, "none");
    await_status(&cluster.nodes[0], is_calm);
    assert!(!vault.unopened_by("all").is_empty());
    assert!(run(&vault.verify_line()).1.ends_with(": sound\n"));
}

#[test]
fn a_new_group_without_the_key_writes_no_plain_text() {
    let (_shared, vault) = (shared(), Vault::new());
    let mut groups = Groups::new([1, 1], &[&vault.archive_flag()]);
    give_key(&mut groups.first.nodes[0], &vault.keys[0]);
    groups.start_all();
    groups.wait_until_ready();
    groups.move_slots(UPPER, 2);
    groups.nodes().for_each(archive_a_write);
    assert_eq!(vault.unopened_by("0"), BTreeSet::new());
    restart_with_key(&mut groups.second.nodes[0], &vault.keys[1]);
    groups.nodes().for_each(|node| await_key(node, &vault.keys[1]));
}

#[test]
fn a_restored_cluster_keeps_the_key_unless_its_files_have_a_newer_one() {
    let (_shared, vault) = (shared(), Vault::new());
    let source =
        Cluster::start(1, &[&vault.archive_flag(), &format!("--encrypt-to={}", vault.keys[0])]);
    let (port, backup) = (source.nodes[0].port, vault.path("backup"));
    // A node uploads only after the cluster has taken its key.
    archive_a_write(&source.nodes[0]);
    assert_eq!(run(&format!("backup --node {port} {backup}")).0, Some(0));
    drop(source);
    for (given, file) in [("", "0"), (&vault.keys[1], "1")] {
        let before = vault.unopened_by(file);
        let mut restored = Cluster::new(1, &[&vault.archive_flag()]);
        let node = &mut restored.nodes[0];
        let line = format!("restore {backup} {} --dir {}", node.port, node.dir.display());
        assert_eq!(run(&line).0, Some(0));
        give_key(node, given);
        node.start();
        node.wait_until_ready();
        archive_a_write(node);
        eventually("a snapshot", SOON, || {
            (node.info_number("archive_snapshot_index") > 0).then_some(())
        });
        node.stop();
        assert_eq!(vault.unopened_by(file), before, "{given}");
    }
}

#[test]
fn a_clear_backup_of_an_encrypting_cluster_warns_and_an_empty_key_is_refused() {
    let (_shared, vault) = (shared(), Vault::new());
    let mut cluster = Cluster::start(1, &[]);
    let (line, file) = (format!("backup --node {}", cluster.nodes[0].port), vault.path("backup"));
    let back_up = |flag: &str| {
        let _ = fs::remove_file(&file);
        let (code, _, errors) = run(format!("{line} {file} {flag}").trim_end());
        (code.unwrap(), errors.contains("warning: "), fs::exists(&file).unwrap())
    };
    assert_eq!(back_up(""), (0, false, true));
    assert_eq!(back_up("--encrypt-to="), (0, true, true));
    restart_with_key(&mut cluster.nodes[0], &vault.keys[0]);
    await_status(&cluster.nodes[0], |it| it.starts_with("healthy"));
    assert_eq!(back_up(""), (0, true, true));
    assert_eq!(back_up("--encrypt-to=none"), (0, true, true));
    assert_eq!(back_up("--encrypt-to="), (78, false, false));
    assert_eq!(back_up(&format!("--encrypt-to={}", vault.keys[1])), (0, false, true));
}

#[test]
fn verify_finds_a_plain_object_that_no_restore_would_read() {
    let (_shared, vault) = (shared(), Vault::new());
    let mut cluster = Cluster::start(1, &[&vault.archive_flag()]);
    let node = &mut cluster.nodes[0];
    archive_a_write(node);
    restart_with_key(node, &vault.keys[0]);
    (0..2).for_each(|_| archive_a_write(node));
    node.stop();
    assert!(run(&vault.verify_line()).1.ends_with(": sound\n"), "older objects may be plain");

    let Catalog { mut folder, entries, .. } = catalogs(Path::new(&vault.path("store"))).remove(0);
    let secret = fs::read(vault.path("0")).unwrap();
    folder.identities = Identities::parse(Path::new("0"), &secret).unwrap();
    let (preamble, entries) = folder.entries(entries.last().unwrap()).unwrap();
    let copy = Preamble { previous: None, ..preamble };
    let name = folder.put_entries(&copy, &entries).unwrap().path(folder.log);
    assert_fails(&vault.verify_line(), 65, &name);
}

#[test]
fn verify_finds_plain_objects_from_before_the_key_was_replicated() {
    let (_shared, vault) = (shared(), Vault::new());
    let key = format!("--encrypt-to={}", vault.keys[0]);
    let mut cluster = Cluster::start(1, &[&vault.archive_flag(), &key, "--feature-level=10"]);
    let node = &mut cluster.nodes[0];
    archive_a_write(node);
    restart_with_key(node, "");
    archive_a_write(node);
    // At that level this was also the way to remove the key.
    let (code, page, errors) = run(&vault.verify_line());
    assert!(code == Some(0) && !page.contains("sound") && errors.contains("plain text"), "{page}");
    restart_with_key(node, &vault.keys[0]);
    archive_a_write(node);
    assert_fails(&vault.verify_line(), 65, "although the cluster encrypted");
}
