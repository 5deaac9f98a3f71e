//! What a release offers stays in every later one: its commands, flags, variables, settings, fields
//! of INFO, metrics, pages and exit codes. `tests/released/COMMIT.txt` lists them, a line each, as
//! this test has gathered them from that commit's program. A line that begins with `corrected ` and
//! goes on with a reason behind `#` was a wrong result, and need not come back.
//!
//! A new release gets its list from its own checkout:
//!
//! ```sh
//! NODESYNC_RELEASED=tests/released/COMMIT.txt cargo test --test processes released
//! ```
//!
//! What it stored opens whole. `COMMIT.data` has a data directory and a backup of that program as
//! text: each file's name, its length, and its bytes in base64. These are compressed if the line
//! says `gzip`, and otherwise lack the zeros at their end.
//! `COMMIT.jsonl` is the export of the same keys. Since 17d770e the text also has the
//! directories of two groups after moves, and a backup of one of them. `COMMIT.replies` has
//! commands with that program's replies for these data, `DUMP` payloads among them: a JSON array
//! on each line, in which a character stands for the byte with its number.
//! Since 57783fee there are also a backup of both groups, and two groups with a transaction in
//! doubt. `tests/released/record.py` writes these three files.
//!
//! Since 63266635 `COMMIT.data` also has an archive of both groups that ends with a FLUSHALL, a
//! directory with an open `default` and a kept flush, and a tiered directory with a saved index and
//! its archive. `COMMIT.tiered` has the replies for the tiered data.
//!
//! Since d8c64a0a it also has an encrypted archive and backup with their secret key, a directory
//! with a declared eviction policy, and a fenced directory.
//!
//! Its entries keep their results. `COMMIT.results` has commands that compute, with that program's
//! replies, and `COMMIT.log` the flag of its level and the directory that they have left.
//! `record.py` writes these too.
//!
//! `tests/core/released_bytes.rs` pins the bytes of each logged operation and of each message.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Seek, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use nodesync::rdb::{Family, payload};
use nodesync::types::dump::{Dumped, unpack as unpack_payload};
use nodesync::types::libraries::Libraries;
use nodesync::types::{Level, Record, Version};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::{ALL, Groups};
use crate::common::tool::run;
use crate::common::{Port, SOON, eventually, shared};
use crate::security::rights::added_password::assert_closed;

#[path = "../../../src/command_line.rs"]
#[expect(dead_code, reason = "the binary uses all of it")]
mod command_line;

/// The files of all releases whose names end like this.
fn released(extension: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released")).unwrap();
    let mut paths: Vec<PathBuf> = files.map(|file| file.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|found| found == extension));
    assert!(!paths.is_empty(), "there is no release");
    paths
}

/// The data of each release that has recorded this file or directory: their text's path, and a
/// folder with the files.
fn data_with(name: &str) -> Vec<(PathBuf, TempDir)> {
    let unpacked = released("data").into_iter().map(|data| {
        let scratch = tempfile::tempdir().unwrap();
        unpack(&fs::read_to_string(&data).unwrap(), scratch.path());
        (data, scratch)
    });
    let found: Vec<_> = unpacked.filter(|(_, files)| files.path().join(name).exists()).collect();
    assert!(!found.is_empty(), "no release has {name}");
    found
}

/// The pages of the port that speaks HTTP.
const PAGES: [&str; 8] =
    ["/", "/index.html", "/livez", "/readyz", "/metrics", "/api/status", "/events", "/socket"];

/// The ports of the two released groups. Each group finds the other by the address in its log, so
/// no other ports will do. They lie below those that the system chooses for other tests.
const GROUP_PORTS: [u16; 2] = [22101, 22102];

/// A test listens here while it uses [`GROUP_PORTS`]; another run of the tests waits for that.
const LOCK_PORT: u16 = 22100;

/// The Unicode version of the saved indexes. A program with another one must rebuild them.
const RECORDED_UNICODE: (u8, u8, u8) = (17, 0, 0);

/// Command lines with the exit codes that scripts rely on.
const ENDINGS: [&str; 5] = [
    "--version",
    "--there-is-no-such-flag",
    "5000 --config there-is-no-such-file",
    "check there-is-no-such-directory",
    "backup inspect there-is-no-such-file",
];

type Lines = BTreeSet<String>;

#[test]
fn what_was_released_stays() {
    let _shared = shared();
    let today = interface();
    if let Some(path) = std::env::var_os("NODESYNC_RELEASED") {
        let lines: Vec<&str> = today.iter().map(String::as_str).collect();
        fs::write(path, lines.join("\n") + "\n").unwrap();
        return;
    }
    for path in released("txt") {
        let list = fs::read_to_string(&path).unwrap();
        let promised = list.lines().filter(|line| !line.starts_with("corrected "));
        let lost: Vec<&str> = promised.filter(|line| !today.contains(*line)).collect();
        assert!(lost.is_empty(), "{} has this, and it is gone: {lost:#?}", path.display());
    }
}

#[test]
fn what_was_stored_opens_whole() {
    let _shared = shared();
    for (data, scratch) in data_with("directory") {
        let export = data.with_extension("jsonl");
        let expected = sorted(&fs::read_to_string(&export).unwrap());

        // The directory knows its node.
        let mut cluster = Cluster::new(1, &["--id", "22001"]);
        cluster.nodes[0].dir = scratch.path().join("directory");
        cluster.nodes[0].start();
        wait_until_it_serves(&cluster.nodes[0]);
        assert_eq!(exported(&cluster.nodes[0]), expected, "the directory of {}", data.display());
        assert_replies(&cluster.nodes[0], &data);

        let mut cluster = Cluster::new(1, &[]);
        let node = &mut cluster.nodes[0];
        restore(node, &scratch.path().join("backup"), "");
        wait_until_it_serves(node);
        assert_eq!(exported(node), expected, "the backup of {}", data.display());
        assert_replies(node, &data);

        assert!(node.resp().call(&["FLUSHALL"]).unwrap().is_ok());
        let (code, _, lines) =
            run(&format!("import --to 127.0.0.1:{} {}", node.port, export.display()));
        assert_eq!(code, Some(0), "{lines}");
        assert_eq!(exported(node), expected, "the export of {}", data.display());
    }
}

/// A replica that computed another result from an old entry would differ from its peers.
#[test]
fn entries_of_released_levels_keep_their_results() {
    let _shared = shared();
    for log in released("log") {
        // During an upgrade, today's program writes and applies the entries of the release.
        let (text, scratch) = (fs::read_to_string(&log).unwrap(), tempfile::tempdir().unwrap());
        let (level, files) = text.split_once('\n').unwrap();
        let held = Cluster::start(1, &[level]);
        let node = &held.nodes[0];
        node.resp().call(&["DEL", "ready"]).unwrap();
        assert_replies_in(node, &log.with_extension("results"));

        // Afterwards it still replays them: the second start finds the newest level in the log.
        unpack(files, scratch.path());
        let mut cluster = Cluster::new(1, &["--id", "22001"]);
        let upgraded = &mut cluster.nodes[0];
        upgraded.dir = scratch.path().join("results");
        for _ in 0..2 {
            upgraded.start();
            wait_until_it_serves(upgraded);
            let newest = Level::NEWEST.to_string();
            let is_raised = || (upgraded.resp().info("feature_level") == newest).then_some(());
            eventually("the level rises", SOON, is_raised);
            assert_eq!(exported(upgraded), exported(node), "{}", log.display());
            upgraded.kill();
        }
    }
}

/// Waits until no other test uses [`GROUP_PORTS`], and keeps them until the result is dropped.
fn lock_group_ports() -> TcpListener {
    let lock = || TcpListener::bind(("127.0.0.1", LOCK_PORT)).ok();
    eventually("the ports of the released groups are free", 10 * SOON, lock)
}

/// Two groups with these directories at the released ports, not yet started.
fn released_groups(scratch: &TempDir, directories: [&str; 2]) -> Groups {
    let [first, second] = [0, 1].map(|at| {
        let mut cluster = Cluster::at(vec![Port::bind(GROUP_PORTS[at]).unwrap()], &[]);
        cluster.nodes[0].dir = scratch.path().join(directories[at]);
        cluster
    });
    Groups { first, second }
}

#[test]
fn released_groups_find_each_other_and_move_their_slots() {
    let (_shared, _lock) = (shared(), lock_group_ports());
    for (data, scratch) in data_with("group-1") {
        let mut groups = released_groups(&scratch, ["group-1", "group-2"]);
        groups.start_all();
        groups.wait_until_ready();
        groups.node(1).resp().call(&["DEL", "ready"]).unwrap();
        // The upper half has moved before the snapshots. The logs move one slot in each direction.
        assert_eq!(groups.row(1).slots, [0..=3_299, 3_301..=8_191, 15_495..=15_495]);
        assert_eq!(groups.row(2).slots, [3_300..=3_300, 8_192..=15_494, 15_496..=16_383]);
        groups.nodes().for_each(|node| assert_replies(node, &data));

        let mut alone = Cluster::new(1, &[]);
        restore(&mut alone.nodes[0], &scratch.path().join("group-2.backup"), "--alone");
        alone.wait_until_ready();
        let mut client = alone.nodes[0].resp();
        let key = ["DUMP", "{b}stream"];
        assert_eq!(client.call(&key).unwrap(), groups.node(2).resp().call(&key).unwrap());
        assert_eq!(client.call(&["XLEN", "{b}stream"]).unwrap(), Reply::Integer(4));

        groups.move_slots(ALL, 1);
        assert_replies(groups.node(2), &data);
    }
}

#[test]
fn a_released_backup_of_two_groups_founds_a_cluster_or_replaces_a_group() {
    let _shared = shared();
    for (data, scratch) in data_with("groups.backup") {
        let backup = scratch.path().join("groups.backup");
        let expected = sorted(&fs::read_to_string(data.with_extension("jsonl")).unwrap());
        let assert_whole = |groups: &Groups| {
            groups.wait_until_ready();
            groups.node(1).resp().call(&["DEL", "ready"]).unwrap();
            assert_eq!(exported(groups.node(1)), expected);
            assert_replies(groups.node(2), &data);
        };
        let mut groups = Groups::new([1, 1], &[]);
        restore(&mut groups.first.nodes[0], &backup, "--groups 2 --group 1");
        restore(&mut groups.second.nodes[0], &backup, "--groups 2 --group 2");
        assert_whole(&groups);

        let _lock = lock_group_ports();
        let mut groups = released_groups(&scratch, ["group-1", "restored"]);
        restore(&mut groups.second.nodes[0], &backup, "--single-group 2");
        groups.start_all();
        assert_whole(&groups);
    }
}

/// Group 1 has committed `MSET a new b new` and answered it. Group 2 has only prepared its key `a`.
#[test]
fn a_released_transaction_in_doubt_ends_as_its_decider_has_logged() {
    let (_shared, _lock) = (shared(), lock_group_ports());
    for (_, scratch) in data_with("in-doubt") {
        let mut groups = released_groups(&scratch, ["decider", "in-doubt"]);
        groups.second.start_all();

        // A separate cluster has no decider to ask.
        let mut alone = Cluster::new(1, &[]);
        restore(&mut alone.nodes[0], &scratch.path().join("in-doubt.backup"), "--alone");
        alone.wait_until_ready();
        assert_eq!(alone.nodes[0].resp().get("a").as_deref(), Some("old"));

        groups.second.wait_until_led_by(GROUP_PORTS[1]);
        let mut client = groups.node(2).resp();
        let is_in_doubt = || (client.info("transactions_in_doubt") == "1").then_some(());
        eventually("the transaction is in doubt", SOON, is_in_doubt);
        groups.start_all();
        groups.wait_until_ready();
        for key in ["a", "b"] {
            assert_eq!(client.get(key).as_deref(), Some("new"));
            client.set(key, "unlocked");
        }
    }
}

#[test]
fn released_cold_values_and_saved_indexes_are_read_from_their_files() {
    let _shared = shared();
    for (data, scratch) in data_with("tiered") {
        let mut cluster = Cluster::new(1, &["--id=22001", "--maxmemory=64mb", "--maxdisk=1gb"]);
        let node = &mut cluster.nodes[0];
        node.dir = scratch.path().join("tiered");
        succeed(&format!("check {}", node.dir.display()));
        node.env.push(("NODESYNC_TIERING", "always".into()));
        node.start();
        wait_until_it_serves(node);
        assert_replies_in(node, &data.with_extension("tiered"));
        assert!(node.info_number("cold_keys") > 0 && node.info_number("cold_reads") > 0);
        // The log has changed one of the 20 documents since the index was saved.
        let reused = if char::UNICODE_VERSION == RECORDED_UNICODE { 19 } else { 0 };
        assert_eq!(node.info_number("search_cache_reused_documents"), reused);

        // Today's snapshot shares the released files. Without tiering, a start loads all of them.
        succeed(&format!("backup --node {} {}/again", node.port, scratch.path().display()));
        node.stop();
        node.env.pop();
        node.flags.retain(|flag| !flag.starts_with("--maxdisk"));
        node.start();
        wait_until_it_serves(node);
        assert_replies_in(node, &data.with_extension("tiered"));
    }
}

#[test]
fn a_released_archive_restores_its_snapshot_and_the_later_entries() {
    let _shared = shared();
    for (data, scratch) in data_with("tiered.archive") {
        let archive = scratch.path().join("tiered.archive").display().to_string();
        succeed(&format!("archive verify {archive}"));
        let mut cluster = Cluster::new(1, &[]);
        let node = &mut cluster.nodes[0];
        succeed(&format!("restore --archive {archive} {} --dir {}", node.port, node.dir.display()));
        node.start();
        wait_until_it_serves(node);
        assert_replies_in(node, &data.with_extension("tiered"));
    }
}

#[test]
fn a_released_archive_of_two_groups_undoes_their_flush() {
    let _shared = shared();
    for (data, scratch) in data_with("groups.archive") {
        let archive = scratch.path().join("groups.archive");
        succeed(&format!("archive verify {}", archive.display()));
        let expected = sorted(&fs::read_to_string(data.with_extension("jsonl")).unwrap());
        assert_eq!(exported_before_flush(&archive), expected);
    }
}

#[test]
fn a_released_directory_keeps_the_state_before_its_flush() {
    let _shared = shared();
    for (_, scratch) in data_with("flushed") {
        let keys = exported_before_flush(&scratch.path().join("flushed"));
        assert_eq!(keys.trim_end(), r#"{"key":"plain","value":"text"}"#);
    }
}

#[test]
fn a_password_closes_a_directory_that_a_release_has_left_open() {
    let _shared = shared();
    for (_, scratch) in data_with("flushed") {
        let mut cluster = Cluster::new(1, &["--id=22001", "--requirepass=secret"]);
        let node = &mut cluster.nodes[0];
        node.dir = scratch.path().join("flushed");
        node.start();
        assert_closed(node);
    }
}

#[test]
fn a_released_archive_and_backup_open_with_their_secret_key() {
    let _shared = shared();
    for (data, scratch) in data_with("secret.key") {
        let [key, archive, backup] = ["secret.key", "encrypted.archive", "encrypted.backup"]
            .map(|name| scratch.path().join(name).display().to_string());
        succeed(&format!("archive verify {archive} --decrypt-with {key}"));
        let expected = sorted(&fs::read_to_string(data.with_extension("jsonl")).unwrap());
        for source in [format!("--archive {archive}"), backup] {
            let mut cluster = Cluster::new(1, &[]);
            let node = &mut cluster.nodes[0];
            let restore = format!("restore {source} {} --dir {}", node.port, node.dir.display());
            assert_eq!(run(&restore).0, Some(78), "{restore}");
            succeed(&format!("{restore} --decrypt-with {key}"));
            node.start();
            wait_until_it_serves(node);
            assert_eq!(exported(node), expected, "{source}");
        }
    }
}

/// The node has started with `allkeys-lru`, and CONFIG SET has then protected database 3.
#[test]
fn a_released_declaration_tells_an_edited_policy_from_an_unchanged_one() {
    let _shared = shared();
    for (flag, expected) in [("allkeys-lru", "noeviction"), ("volatile-ttl", "volatile-ttl")] {
        for (_, scratch) in data_with("declared") {
            let mut cluster = Cluster::new(1, &["--id=22001", "--maxmemory-policy", flag]);
            let node = &mut cluster.nodes[0];
            node.dir = scratch.path().join("declared");
            node.start();
            wait_until_it_serves(node);
            let mut client = node.resp();
            let has_flag = || (client.info("maxmemory_policy") == flag).then_some(());
            eventually("database 0 has the policy of the flag", SOON, has_flag);
            assert!(ask(&mut client, "SELECT 3").is_ok());
            assert_eq!(client.info("maxmemory_policy"), expected);
        }
    }
}

#[test]
fn a_released_fence_refuses_writes_until_it_is_lifted() {
    let _shared = shared();
    for (_, scratch) in data_with("fenced") {
        let mut cluster = Cluster::new(1, &["--id=22001"]);
        let node = &mut cluster.nodes[0];
        node.dir = scratch.path().join("fenced");
        node.start();
        wait_until_it_serves(node);
        let mut client = node.resp();
        let reply = ask(&mut client, "DEL plain");
        assert!(reply.error().is_some_and(|text| text.starts_with("READONLY")), "{reply:?}");
        assert!(ask(&mut client, "REPLICAOF NO ONE").is_ok());
        assert_eq!(ask(&mut client, "DEL plain"), Reply::Integer(1));
    }
}

/// The sorted export of an archive or a directory, before the FLUSHALL that its history lists.
fn exported_before_flush(archive: &Path) -> String {
    let archive = archive.display();
    let history = succeed(&format!("archive log {archive}"));
    let flush = history.lines().find(|line| line.contains("FLUSHALL")).expect(&history);
    let [_, index, "default", ..] = flush.split_whitespace().collect::<Vec<_>>()[..] else {
        panic!("{history}")
    };
    sorted(&succeed(&format!("export --archive {archive} --before {index} -")))
}

/// Runs a tool that must succeed, and returns its output.
#[track_caller]
fn succeed(line: &str) -> String {
    let (code, output, errors) = run(line);
    assert_eq!(code, Some(0), "{line}: {output}{errors}");
    output
}

/// Starts a new node from a backup.
fn restore(node: &mut Node, backup: &Path, flags: &str) {
    let (backup, dir) = (backup.display(), node.dir.display());
    succeed(&format!("restore {backup} {} --dir {dir} {flags}", node.port));
    node.start();
}

/// Requires the replies that a release has given for its data. The commands leave the data as they
/// have found them.
#[track_caller]
fn assert_replies(node: &Node, data: &Path) {
    let path = data.with_extension("replies");
    // The first release has none.
    if path.exists() {
        assert_replies_in(node, &path);
    }
}

/// Sends the commands in a file, and requires the replies beside them.
#[track_caller]
fn assert_replies_in(node: &Node, path: &Path) {
    let has_own_payloads = path.ends_with("17d770e.replies");
    let mut client = node.resp();
    for line in fs::read_to_string(path).unwrap().lines() {
        let (words, expected): (Vec<String>, Value) = serde_json::from_str(line).unwrap();
        let bytes = |word: &str| word.chars().map(|c| u8::try_from(c).unwrap()).collect::<Vec<_>>();
        let reply = client.call(&words.iter().map(|word| bytes(word)).collect::<Vec<_>>()).unwrap();
        let expected = match expected.as_str() {
            Some(released)
                if has_own_payloads && words.iter().take(2).any(|word| word == "DUMP") =>
            {
                as_json(&Reply::Bulk(as_in_redis(&bytes(released))))
            }
            _ => expected,
        };
        assert_eq!(as_json(&reply), expected, "{words:?}");
    }
}

/// Today's payload for the value or the libraries in a released one: from feature level 8 on, DUMP
/// has the format of Redis.
fn as_in_redis(released: &[u8]) -> Vec<u8> {
    let value = match unpack_payload(released) {
        Some(Dumped::Text(string)) => string.into(),
        Some(Dumped::Object(of, encoded)) => {
            let object = of.decode(encoded).unwrap();
            Record::of_object(Version::default(), &[], object, None).share_object().unwrap()
        }
        None => {
            let codes = Libraries::codes_in(released).unwrap();
            return payload::dump_libraries(codes.iter().map(|code| &code[..])).to_vec();
        }
    };
    payload::dump(&value, Family::Redis).to_vec()
}

fn as_json(reply: &Reply) -> Value {
    match reply {
        Reply::Simple(text) => json!(text),
        Reply::Error(text) => json!({ "error": text }),
        Reply::Integer(number) => json!(number),
        Reply::Bulk(bytes) => json!(bytes.iter().copied().map(char::from).collect::<String>()),
        Reply::Nil => Value::Null,
        Reply::Array(items) => items.iter().map(as_json).collect(),
    }
}

fn wait_until_it_serves(node: &Node) {
    let what = "the node has the released keys";
    eventually(what, SOON, || {
        let reply = Resp::connect(node.port).ok()?.call(&["GET", "plain"]).ok()?;
        (reply == *"text").then_some(())
    });
}

/// Writes the files of a text below `root`.
fn unpack(text: &str, root: &Path) {
    let mut lines = text.lines().peekable();
    while let Some(head) = lines.next() {
        let (name, len) = head.trim_end_matches(" gzip").split_once(' ').unwrap();
        let mut packed = String::new();
        while let Some(line) = lines.next_if(|line| line.starts_with(' ')) {
            packed += line.trim();
        }
        let mut bytes = BASE64_STANDARD.decode(packed).unwrap();
        if head.ends_with(" gzip") {
            bytes = gunzip(&bytes);
        }
        bytes.resize(len.parse().unwrap(), 0);
        let path = root.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
}

fn gunzip(compressed: &[u8]) -> Vec<u8> {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(compressed).and_then(|()| file.rewind()).unwrap();
    let output = Command::new("gzip").arg("-d").stdin(file).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// All keys of a node with their values, sorted.
fn exported(node: &Node) -> String {
    sorted(&succeed(&format!("export --from 127.0.0.1:{} -", node.port)))
}

fn sorted(export: &str) -> String {
    let mut keys: Vec<&str> = export.lines().collect();
    keys.sort_unstable();
    keys.join("\n") + "\n"
}

/// What the program under test offers.
fn interface() -> Lines {
    let mut lines = Lines::new();
    let mut whole = command_line::whole();
    whole.build();
    flags(&whole, "nodesync", &mut lines);
    for ending in ENDINGS {
        lines.insert(format!("exit {:?} {ending}", run(ending).0.unwrap()));
    }
    let (_, settings, _) = run("config show 5000");
    lines.extend(settings.lines().filter_map(|line| {
        // A setting without a value stands there as a comment.
        let name = line.trim_start_matches("# ").split_once('=')?.0.trim();
        let is_name = name.chars().all(|c| c.is_ascii_lowercase() || c == '-');
        is_name.then(|| format!("setting {name}"))
    }));
    let cluster = Cluster::start(2, &["--feed-memory", "1mb"]);
    cluster.nodes.iter().for_each(|node| served(node, &mut lines));
    // Some fields and metrics come only with a second group.
    Groups::halved([1, 1], &[]).nodes().for_each(|node| served(node, &mut lines));
    lines
}

/// The flags and variables of a command and of those below it, also those that its help hides.
fn flags(command: &clap::Command, path: &str, lines: &mut Lines) {
    for arg in command.get_arguments() {
        let longs = arg.get_long().into_iter().chain(arg.get_all_aliases().unwrap_or_default());
        lines.extend(longs.map(|long| format!("flag {path} --{long}")));
        let shorts = arg.get_short().into_iter();
        let shorts = shorts.chain(arg.get_all_short_aliases().unwrap_or_default());
        lines.extend(shorts.map(|short| format!("flag {path} -{short}")));
        lines.extend(arg.get_env().map(|name| format!("variable {path} {}", name.display())));
    }
    for below in command.get_subcommands().filter(|below| below.get_name() != "help") {
        let name = below.get_name();
        lines.insert(format!("tool {path} {name}"));
        flags(below, &format!("{path} {name}"), lines);
    }
}

/// What a node serves.
fn served(node: &Node, lines: &mut Lines) {
    node.wait_until_ready();
    let mut client = node.resp();
    commands(&client.call(&["COMMAND"]).unwrap(), lines);
    let Reply::Array(config) = client.call(&["CONFIG", "GET", "*"]).unwrap() else { panic!() };
    lines.extend(config.iter().step_by(2).map(|name| format!("config {}", text(name))));
    let info = text(&client.call(&["INFO", "everything"]).unwrap());
    for line in info.lines() {
        match line.split_once(':') {
            // These carry names of members and of what has been called.
            Some((name, _)) if name.starts_with("raft_node") => {
                lines.insert("info raft_node".into())
            }
            Some((name, _)) if name.starts_with("cmdstat_") => lines.insert("info cmdstat".into()),
            Some((name, _)) if name.starts_with("latency_") => lines.insert("info latency".into()),
            Some((name, _)) if name.starts_with("errorstat_") => continue,
            // Only an execution that has taken long has such a field.
            Some((name, _)) if name.starts_with("execstat_") => continue,
            Some((name, _)) => lines.insert(format!("info {name}")),
            None if line.starts_with('#') => lines.insert(format!("info {line}")),
            None => continue,
        };
    }
    for page in PAGES {
        let answer = page_of(node, page);
        lines.insert(format!("page {page} {}", answer.split(' ').nth(1).unwrap()));
        let types = answer.lines().filter_map(|line| line.strip_prefix("# TYPE "));
        lines.extend(types.map(|metric| format!("metric {metric}")));
    }
}

/// Each command with the number of its words, and the commands that it consists of.
fn commands(list: &Reply, lines: &mut Lines) {
    let Reply::Array(list) = list else { return };
    for command in list {
        let Reply::Array(facts) = command else { continue };
        let Some(Reply::Integer(words)) = facts.get(1) else { continue };
        lines.insert(format!("command {} {words}", text(&facts[0])));
        facts.iter().skip(7).for_each(|below| commands(below, lines));
    }
}

fn text(reply: &Reply) -> String {
    match reply {
        Reply::Simple(text) => text.clone(),
        Reply::Bulk(bytes) => String::from_utf8(bytes.clone()).unwrap(),
        other => panic!("{other:?}"),
    }
}

/// The response to a request for a page; of a stream that never ends, its beginning.
fn page_of(node: &Node, path: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", node.port)).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    let head = format!("GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    let mut answer = Vec::new();
    if path == "/events" {
        answer.resize(64, 0);
        stream.read_exact(&mut answer).unwrap();
    } else {
        stream.read_to_end(&mut answer).unwrap();
    }
    String::from_utf8_lossy(&answer).into_owned()
}
