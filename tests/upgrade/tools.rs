//! The tools of the last release against a cluster of this program, and against its files. An
//! operator's machine is often upgraded later than the nodes.
//!
//! A tool must do its job, or say that the file is newer. It must never call a sound file damaged.

#![expect(deprecated, reason = "X25519 keys are the default of `age-keygen`")]

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use age::secrecy::ExposeSecret;
use age::x25519::Identity;
use nodesync::types::Level;
use tempfile::TempDir;

use crate::common::client::{Reply, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::{Groups, LOWER, UPPER, key_in};
use crate::common::tool::{output_of, result_of};
use crate::common::{SOON, binary, eventually, shared};
use crate::{LAST_RELEASE, start, wait_for_level};

/// A setting for which a cluster at the newest level keeps metadata that the last release lacks.
const NEW_METADATA: &str = "--maxmemory-policy=allkeys-lru";

const SCHEDULE: &str = "--backup-every=1s";

/// Restores all keys of any backup into one group.
const ONE_GROUP: &str = "--groups 1 --group 1";

/// The last release's program, and a folder in which both programs run their tools.
struct Tools {
    old: PathBuf,
    folder: TempDir,
    /// The flag that encrypts to the secret key that all tools have.
    encrypt: String,
}

impl Tools {
    fn new() -> Option<Tools> {
        let (old, folder) = (LAST_RELEASE.program()?, tempfile::tempdir().unwrap());
        let key = Identity::generate();
        fs::write(folder.path().join("secret.key"), key.to_string().expose_secret()).unwrap();
        Some(Tools { old, folder, encrypt: format!("--encrypt-to={}", key.to_public()) })
    }

    /// The flag of a node that names a new folder beside the tools' files.
    fn flag_for(&self, flag: &str, name: &str) -> String {
        let path = self.folder.path().join(name);
        fs::create_dir(&path).unwrap();
        format!("--{flag}={}", path.display())
    }

    /// The exit code of a tool, and all that it has printed.
    fn run(&self, mut program: Command, line: &str) -> (Option<i32>, String) {
        program.args(line.split_whitespace()).current_dir(self.folder.path());
        program.env("NODESYNC_DECRYPT_WITH", "secret.key");
        program.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let (code, output, errors) = result_of(output_of(program.spawn().unwrap()));
        (code, output + &errors)
    }

    #[track_caller]
    fn today(&self, line: &str) -> String {
        let (code, said) = self.run(Command::new(binary()), line);
        assert_eq!(code, Some(0), "today's {line}: {said}");
        said
    }

    /// Requires that the old tool succeeds, and prints `expected`.
    #[track_caller]
    fn assert_works(&self, line: &str, expected: &str) {
        let (code, said) = self.run(Command::new(&self.old), line);
        assert!(code == Some(0) && said.contains(expected), "{line}: {code:?}: {said}");
    }

    /// Requires that the old tool refuses a file for its version.
    #[track_caller]
    fn assert_too_old(&self, line: &str) {
        let (code, said) = self.run(Command::new(&self.old), line);
        let phrases = ["is newer than", "a later version", "upgrade it"];
        let says_why = phrases.iter().any(|phrase| said.contains(phrase));
        assert!(code == Some(65) && says_why && !said.contains("damaged"), "{line}: {said}");
    }

    /// Has today's program back up the node's cluster in each way. Returns the files.
    fn backups(&self, node: &Node) -> Vec<&'static str> {
        self.today(&format!("backup --node {} plain", node.port));
        self.today(&format!("backup --node {} encrypted {}", node.port, self.encrypt));
        if !node.flags.iter().any(|flag| flag == SCHEDULE) {
            return vec!["plain", "encrypted"];
        }
        // The next scheduled backup may have begun before the keys were written.
        let next_but_one = node.log().matches("Backup written: ").count() + 2;
        eventually("a scheduled backup has the keys", SOON, || {
            let log = node.log();
            let name =
                log.split("Backup written: ").nth(next_but_one)?.split([',', '\n']).next()?;
            fs::copy(name, self.folder.path().join("scheduled")).ok()
        });
        vec!["plain", "encrypted", "scheduled"]
    }
}

/// The tools that read a backup, each with a part of its output.
fn readers_of(file: &str) -> [(String, &'static str); 4] {
    [
        (format!("backup inspect {file}"), "sound"),
        (format!("check {file}"), "sound"),
        (format!("export --backup {file} -"), "lower"),
        (format!("restore {file} 1 --dir {file}.restored {ONE_GROUP}"), "Restored 2 keys"),
    ]
}

/// The tools that read all entries of the archive, each with a part of its output.
const ARCHIVE_READERS: [(&str, &str); 4] = [
    ("archive verify archive", "sound"),
    ("archive log archive", "FLUSHALL"),
    ("export --archive archive -", "lower"),
    ("restore --archive archive 1 --dir archive.restored", "Restored 2 keys"),
];

/// Leaves a key in each half of the slots, and no other.
fn fill(node: &Node) {
    let mut client = node.resp();
    assert!(ask(&mut client, "FLUSHALL").is_ok());
    client.set(&key_in(LOWER, "key"), "lower");
    client.set(&key_in(UPPER, "key"), "upper");
    assert_eq!(ask(&mut client, "DEL absent"), Reply::Integer(0));
}

fn wait_until_archived(node: &Node) {
    let index = node.info_number("raft_commit_index");
    let is_archived = || (node.info_number("archive_last_index") >= index).then_some(());
    eventually("the archive has the writes", SOON, is_archived);
}

/// Calls `test` with a node of a filled cluster at the newest level, which has one group or two.
fn with_cluster(groups: usize, flags: &[&str], test: fn(&Tools, &Node)) {
    let Some(tools) = Tools::new() else { return };
    let _shared = shared();
    let folder = flags.contains(&SCHEDULE).then(|| tools.flag_for("backup-dir", "backups"));
    let flags: Vec<&str> = flags.iter().copied().chain(folder.as_deref()).collect();
    let run = |cluster: &Cluster| {
        wait_for_level(cluster, Level::NEWEST);
        fill(&cluster.nodes[0]);
        test(&tools, &cluster.nodes[0]);
    };
    if groups == 1 {
        run(&Cluster::start(1, &flags));
    } else {
        run(&Groups::halved([1, 1], &flags).first);
    }
}

#[test]
#[ignore = "long: .ci/release"]
fn they_operate_a_cluster() {
    let Some(tools) = Tools::new() else { return };
    let _shared = shared();
    let groups = Groups::halved([3, 3], &[NEW_METADATA]);
    wait_for_level(&groups.first, Level::NEWEST);
    fill(groups.node(1));
    let (port, member) = (groups.node(2).port, groups.first.nodes[0].port);
    let at = format!("--node {port}");
    eventually("the old tool finds the cluster healthy", SOON, || {
        let (code, said) = tools.run(Command::new(&tools.old), &format!("status {at}"));
        (code == Some(0) && said.starts_with("healthy")).then_some(())
    });
    let key = key_in(LOWER, "key");
    tools.today(&format!("export {at} keys.jsonl"));
    for (line, expected) in [
        (format!("member list --node {member}"), member.to_string()),
        (format!("slots list {at}"), "8192-16383".into()),
        (format!("cli {at} DEL {key}"), "1".into()),
        (format!("import --to {port} keys.jsonl"), "2 keys".into()),
        (format!("slots move 0-4095 --to 2 {at}"), "4096".into()),
        (format!("cli {at} GET {key}"), "lower".into()),
        (format!("compare {at} --with {member}"), "equal".into()),
        (format!("member maintenance {member} on --node {member}"), "is in maintenance".into()),
        (format!("member maintenance {member} off --node {member}"), "is out of".into()),
        (format!("member demote {member} --node {member}"), "is a standby".into()),
        (format!("member promote {member} --node {member}"), "voter".into()),
    ] {
        tools.assert_works(&line, &expected);
    }
    groups.wait_until_owned(0..=4095, 2);
}

#[test]
#[ignore = "long: .ci/release"]
fn they_read_each_backup_that_holds_nothing_new() {
    with_cluster(1, &[SCHEDULE], assert_readable_backups);
    // With a schedule, several groups would declare that they have no public key.
    with_cluster(2, &[], assert_readable_backups);
}

fn assert_readable_backups(tools: &Tools, node: &Node) {
    tools.assert_works(&format!("export --node {} -", node.port), "lower");
    tools.assert_works(&format!("backup --node {} own", node.port), "2 keys");
    for file in tools.backups(node).into_iter().chain(["own"]) {
        readers_of(file).iter().for_each(|(line, expected)| tools.assert_works(line, expected));
    }
    // So the backup is also a way back to the old program.
    let mut cluster = Cluster::new(1, &[]);
    let (port, dir) = (cluster.nodes[0].port, cluster.nodes[0].dir.display());
    tools.assert_works(&format!("restore plain {port} --dir {dir} {ONE_GROUP}"), "2 keys");
    start(&mut cluster.nodes[0], &tools.old, &[]);
    cluster.wait_until_ready();
    assert_eq!(cluster.nodes[0].resp().get(&key_in(UPPER, "key")).as_deref(), Some("upper"));
}

#[test]
#[ignore = "long: .ci/release"]
fn they_call_each_other_backup_newer() {
    with_cluster(1, &[NEW_METADATA, SCHEDULE], assert_newer_backups);
    with_cluster(2, &[NEW_METADATA, SCHEDULE], assert_newer_backups);
}

fn assert_newer_backups(tools: &Tools, node: &Node) {
    for (line, expected) in tools.backups(node).into_iter().flat_map(readers_of) {
        tools.assert_too_old(&line);
        assert!(tools.today(&line).contains(expected), "{line}");
    }
    tools.assert_too_old(&format!("export --node {} -", node.port));
    tools.assert_too_old(&format!("backup --node {} own", node.port));
    assert!(!tools.folder.path().join("own").exists());
}

#[test]
#[ignore = "long: .ci/release"]
fn they_read_the_archive_and_the_directory_until_the_level_rises() {
    let Some(tools) = Tools::new() else { return };
    let _shared = shared();
    let archive = tools.flag_for("archive", "archive");
    let flags = [NEW_METADATA, &archive, &tools.encrypt, "--archive-snapshot-every=1s"];
    let mut cluster = Cluster::new(1, &flags);
    start(&mut cluster.nodes[0], binary(), &[&LAST_RELEASE.hold()]);
    cluster.wait_until_ready();
    wait_for_level(&cluster, LAST_RELEASE.level);
    let node = &mut cluster.nodes[0];
    fill(node);
    let held = node.info_number("raft_commit_index");
    tools.assert_works(&format!("backup --node {} held", node.port), "2 keys");
    wait_until_archived(node);
    node.stop();
    let dir = node.dir.display().to_string();
    tools.assert_works(&format!("check {dir}"), "can start");
    ARCHIVE_READERS.iter().for_each(|(line, expected)| tools.assert_works(line, expected));
    fs::remove_dir_all(tools.folder.path().join("archive.restored")).unwrap();

    node.start();
    cluster.wait_until_ready();
    wait_for_level(&cluster, Level::NEWEST);
    let node = &mut cluster.nodes[0];
    fill(node);
    let index = node.info_number("raft_commit_index");
    let has_snapshot = || (node.info_number("archive_snapshot_index") >= index).then_some(());
    eventually("the archive has a snapshot of the new level", SOON, has_snapshot);
    wait_until_archived(node);
    node.stop();
    for (line, expected) in ARCHIVE_READERS {
        tools.assert_too_old(line);
        assert!(tools.today(line).contains(expected), "{line}");
    }
    tools.assert_too_old(&format!("check {dir}"));
    tools.assert_too_old(&format!("export --archive {dir} -"));
    // The times before the upgrade stay readable.
    tools.assert_works(&format!("export --archive archive --before {held} -"), "lower");
}
