//! Backups, and clusters that begin from one or from the last survivor of another.

use std::collections::BTreeMap;
use std::fs;
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::UNIX_EPOCH;

use nodesync::store::Snapshot;
use nodesync::types::Level;

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, Node, contents};
use crate::common::tool::{command, output_of, result_of, run};
use crate::common::{SOON, binary, eventually, shared};

/// Runs `nodesync WORDS ARGUMENTS`, where the arguments are those with which the node starts.
pub fn for_node(words: &[&str], node: &Node) -> (Option<i32>, String, String) {
    let mut command = Command::new(binary());
    command.args(words).args(node.command().get_args()).stdin(Stdio::null());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    result_of(output_of(command.spawn().unwrap()))
}

/// Text keys with values, enough for several pieces of a backup.
fn texts() -> BTreeMap<String, String> {
    (0..400).map(|number| (format!("text-{number}"), format!("{number}-").repeat(300))).collect()
}

/// Writes them by one client, which is returned.
fn write(node: &Node, texts: &BTreeMap<String, String>) -> Resp {
    let mut client = node.resp();
    texts.iter().for_each(|(key, value)| client.set(key, value));
    client
}

/// Fails unless the node holds all of `texts`.
fn check(node: &Node, texts: &BTreeMap<String, String>) {
    let mut client = node.resp();
    for (key, value) in texts {
        assert_eq!(client.get(key).as_ref(), Some(value), "{key} on {}", node.port);
    }
}

/// Two keys are always written together, so a state in which they differ is no single moment.
#[test]
fn a_backup_under_load_is_one_moment_and_founds_a_cluster_of_another_size() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let texts = texts();
    write(&cluster.nodes[0], &texts);
    let (stop, acknowledged) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let writer = {
        let (stop, acknowledged) = (Arc::clone(&stop), Arc::clone(&acknowledged));
        let mut client = cluster.nodes[1].resp();
        std::thread::spawn(move || {
            for number in 1_u64.. {
                let text = number.to_string();
                assert!(client.call(&["MSET", "left", &text, "right", &text]).unwrap().is_ok());
                acknowledged.store(number, Ordering::SeqCst);
                if stop.load(Ordering::SeqCst) {
                    return number;
                }
            }
            0
        })
    };
    let path = cluster.scratch.path().join("backup");
    let file = path.to_str().unwrap();
    let mut least = 0;
    // The second one needs a later snapshot than the first, and takes the place of its file.
    for node in [&cluster.nodes[0], &cluster.nodes[2]] {
        least = acknowledged.load(Ordering::SeqCst);
        let (code, _, lines) = run(&format!("backup --from 127.0.0.1:{} {file}", node.port));
        assert_eq!(code, Some(0), "{lines}");
        assert!(lines.contains("keys"), "{lines}");
    }
    stop.store(true, Ordering::SeqCst);
    let most = writer.join().unwrap();
    let (code, page, lines) = run(&format!("backup inspect {file}"));
    assert_eq!(code, Some(0), "{lines}");
    assert!(page.contains(": sound\n") && page.contains("keys        403\n"), "{page}");

    let mut restored = Cluster::new(5, &[]);
    let (code, _, lines) = for_node(&["restore", file], &restored.nodes[1]);
    assert_eq!(code, Some(0), "{lines}");
    let before = contents(&restored.nodes[1].dir);
    let (code, _, lines) = for_node(&["restore", file], &restored.nodes[1]);
    assert_eq!(code, Some(1), "a directory with data was taken: {lines}");
    assert_eq!(contents(&restored.nodes[1].dir), before);
    restored.start_all();
    restored.wait_until_ready();
    for node in &restored.nodes {
        let mut client = node.resp();
        let (left, right) = (client.get("left"), client.get("right"));
        assert_eq!(left, right, "not one moment");
        let number: u64 = left.unwrap().parse().unwrap();
        assert!((least..=most).contains(&number), "{number} is not in {least}..={most}");
        check(node, &texts);
        assert_eq!(client.call(&["DBSIZE"]).unwrap(), Reply::Integer(403));
    }
}

#[test]
fn a_damaged_backup_is_refused_and_leaves_no_directory() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    write(&cluster.nodes[0], &texts());
    let port = cluster.nodes[0].port;
    let Output { status, stdout, .. } = Command::new(binary())
        .args(["backup", "--from", &format!("127.0.0.1:{port}"), "-"])
        .output()
        .unwrap();
    assert!(status.success());
    let path = cluster.scratch.path().join("backup");
    let mut bytes = stdout;
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&path, &bytes).unwrap();
    let file = path.to_str().unwrap();
    assert_eq!(run(&format!("backup inspect {file}")).0, Some(65));
    let fresh = Cluster::new(1, &[]);
    assert_eq!(for_node(&["restore", file], &fresh.nodes[0]).0, Some(65));
    assert!(!fresh.nodes[0].dir.exists());
    bytes[middle] ^= 1;
    fs::write(&path, &bytes).unwrap();
    let (code, page, _) = for_node(&["restore", file], &fresh.nodes[0]);
    assert!(code == Some(0) && page.contains("begins as the only member"), "{page}");
}

#[test]
fn one_directory_of_three_is_enough_to_go_on() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    let texts = texts();
    let mut client = write(&cluster.nodes[2], &texts);
    // The survivor's log has all of it.
    assert_eq!(client.call(&["WAIT", "2", "0"]).unwrap(), Reply::Integer(2));
    let dirs: Vec<String> =
        cluster.nodes.iter().map(|node| node.dir.display().to_string()).collect();
    let (code, page, _) = run(&format!("check {}", dirs[0]));
    assert_eq!(code, Some(78), "a running node's directory was read: {page}");
    assert_eq!(for_node(&["recover", "--yes"], &cluster.nodes[0]).0, Some(78));
    cluster.nodes.iter_mut().for_each(Node::kill);
    let before = contents(&cluster.nodes[0].dir);
    let (code, page, lines) = run(&format!("check {}", dirs.join(" ")));
    assert_eq!(code, Some(0), "{page}{lines}");
    assert!(page.contains("ost complete: "), "{page}");
    // Without an answer nothing happens.
    let (code, page, _) = for_node(&["recover"], &cluster.nodes[0]);
    assert_eq!(code, Some(2));
    assert!(page.contains("LOST"), "{page}");
    assert_eq!(contents(&cluster.nodes[0].dir), before);

    let (code, _, lines) = for_node(&["recover", "--yes"], &cluster.nodes[0]);
    assert_eq!(code, Some(0), "{lines}");
    for node in &cluster.nodes[1..] {
        fs::rename(&node.dir, node.dir.with_extension("old")).unwrap();
    }
    cluster.start_all();
    cluster.wait_until_ready();
    cluster.nodes.iter().for_each(|node| check(node, &texts));

    // A member with its former directory belongs to the former cluster.
    let lost = &mut cluster.nodes[1];
    lost.stop();
    fs::rename(&lost.dir, lost.dir.with_extension("new")).unwrap();
    fs::rename(lost.dir.with_extension("old"), &lost.dir).unwrap();
    lost.start();
    assert_eq!(lost.wait(SOON).code(), Some(65), "{}", lost.log());
}

#[test]
fn a_recovery_keeps_the_directory_of_an_earlier_one_in_the_same_second() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &[]);
    let node = &mut cluster.nodes[0];
    node.resp().set("key", "value");
    node.stop();
    let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
    let earlier = (now..now + 100)
        .map(|second| format!("{}.before-recovery-{second}/log", node.dir.display()));
    earlier.clone().for_each(|path| fs::create_dir_all(path).unwrap());

    let (code, _, lines) = for_node(&["recover", "--yes"], node);
    assert_eq!(code, Some(0), "{lines}");
    assert!(earlier.clone().all(|path| fs::exists(path).unwrap()));
    cluster.start_all();
    cluster.wait_until_ready();
    assert_eq!(cluster.nodes[0].resp().get("key").as_deref(), Some("value"));
}

#[test]
fn a_node_backs_itself_up_and_keeps_the_latest_ones() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let dir = cluster.scratch.path().join("backups");
    fs::create_dir(&dir).unwrap();
    let flags = ["--backup-every", "1s", "--backup-keep", "2", "--backup-dir"];
    let node = &mut cluster.nodes[0];
    node.flags.extend(flags.map(ToString::to_string));
    node.flags.push(dir.display().to_string());
    cluster.start_all();
    cluster.wait_until_ready();
    let mut client = cluster.nodes[0].resp();
    let names = || {
        let names = fs::read_dir(&dir).unwrap().map(|file| file.unwrap().path());
        let mut names: Vec<_> =
            names.filter(|path| path.extension().unwrap() == "backup").collect();
        names.sort();
        names
    };
    let first = eventually("there is a backup", SOON, || names().into_iter().next());
    eventually("its age is known", SOON, || {
        let age = client.info("backup_age_seconds").parse::<i64>().unwrap();
        (0..60).contains(&age).then_some(())
    });
    client.set("later", "yes");
    let kept = eventually("the first one is removed", SOON, || {
        let names = names();
        (!names.contains(&first) && names.len() == 2).then_some(names)
    });
    cluster.nodes[0].stop();
    let (code, page, lines) = run(&format!("backup inspect {}", kept[1].display()));
    assert_eq!(code, Some(0), "{lines}");
    assert!(page.contains("keys        2\n"), "{page}");
}

#[test]
fn all_keys_go_out_as_text_and_into_another_cluster() {
    let _shared = shared();
    let source = Cluster::start(3, &[]);
    let texts = texts();
    let mut client = write(&source.nodes[2], &texts);
    assert!(client.call(&[&b"SET"[..], b"\xff", b"\x00", b"EX", b"9000"]).unwrap().is_ok());
    let from = format!("127.0.0.1:{}", source.nodes[0].port);
    let path = source.scratch.path().join("keys");
    let file = path.to_str().unwrap();
    let exports = [
        format!("export --from {from} {file}"),
        format!("export --from {from} --form resp {file}"),
        format!("export --backup {file}.backup {file}"),
    ];
    assert_eq!(run(&format!("backup --from {from} {file}.backup")).0, Some(0));
    for export in exports {
        let (code, _, lines) = run(&export);
        assert_eq!((code, lines.trim_end()), (Some(0), "exported 402 keys"), "{export}");
        imported(file, &texts);
    }
    imported(&format!("--from-redis {from}"), &texts);
}

/// Imports `from` somewhere into a new cluster, which must then have the texts and a key that
/// expires.
#[track_caller]
fn imported(from: &str, texts: &BTreeMap<String, String>) {
    let target = Cluster::start(1, &[]);
    let node = &target.nodes[0];
    node.resp().set("text-7", "own");
    let line = format!("import --to 127.0.0.1:{} {from}", node.port);
    let (code, _, lines) = run(&format!("{line} --keep"));
    assert_eq!(code, Some(0), "{lines}");
    assert!(lines.contains("\nimported 400 of 402 keys\n2 keys existed already"), "{lines}");
    for key in ["text-7", "ready"] {
        assert!(lines.contains(&format!("skipped in database 0: \"{key}\"\n")), "{lines}");
    }
    assert_eq!(node.resp().get("text-7").as_deref(), Some("own"));
    let (code, _, lines) = run(&line);
    assert_eq!((code, lines.trim_end()), (Some(0), "imported 402 of 402 keys"));
    check(node, texts);
    let mut client = node.resp();
    assert_eq!(client.call(&[&b"GET"[..], b"\xff"]).unwrap(), Reply::Bulk(vec![0]));
    let left = client.call(&[&b"TTL"[..], b"\xff"]).unwrap().number().unwrap();
    assert!((8000..=9000).contains(&left), "{left}");
}

#[test]
fn an_import_names_the_line_that_it_cannot_read_and_keeps_what_stands_before() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let path = cluster.scratch.path().join("keys");
    let good = "{\"key\":\"a\",\"value\":\"1\"}\n\n{\n  \"key\": \"b\",\n  \"value\": \"2\"\n}\n";
    let line = format!("import --to 127.0.0.1:{} {}", node.port, path.display());
    fs::write(&path, good).unwrap();
    let (code, _, lines) = run(&line);
    assert_eq!((code, lines.trim_end()), (Some(0), "imported 2 of 2 keys"));
    assert!(node.resp().call(&["FLUSHALL"]).unwrap().is_ok());
    fs::write(&path, format!("{good}{{\"key\":\"c\",\"value\":12}}\n")).unwrap();
    let (code, _, lines) = run(&line);
    assert_eq!(code, Some(65), "{lines}");
    assert!(lines.contains("line 7: ") && lines.contains(r#"write "value":"12""#), "{lines}");
    assert!(lines.contains("the 2 keys before are imported"), "{lines}");
    assert_eq!(node.resp().get("b").as_deref(), Some("2"));
}

/// Whoever follows the changes of the former cluster is told to begin anew, and misses nothing in
/// silence.
#[test]
fn an_index_from_before_a_restore_or_a_recovery_is_refused() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &["--feed-memory", "1mb"]);
    let path = cluster.scratch.path().join("backup");
    let file = path.to_str().unwrap();
    let port = cluster.nodes[0].port;
    assert_eq!(run(&format!("backup --from 127.0.0.1:{port} {file}")).0, Some(0));
    let index = |client: &mut Resp| match client.call(&["CHANGES", "SINCE", "$"]).unwrap() {
        Reply::Array(items) => items[0].number().unwrap(),
        other => panic!("{other:?}"),
    };
    let mut former = 0;
    for command in ["restore", "recover"] {
        let node = &mut cluster.nodes[0];
        let mut client = node.resp();
        (0..9).for_each(|number| client.set("lost", &number.to_string()));
        assert!(index(&mut client) > former);
        former = index(&mut client);
        node.kill();
        let (code, _, lines) = if command == "restore" {
            fs::remove_dir_all(&node.dir).unwrap();
            for_node(&["restore", file], node)
        } else {
            for_node(&["recover", "--yes"], node)
        };
        assert_eq!(code, Some(0), "{lines}");
        cluster.start_all();
        cluster.wait_until_ready();
        let mut client = cluster.nodes[0].resp();
        let reply = client.call(&["CHANGES", "SINCE", &former.to_string()]).unwrap();
        let oldest = reply.error().and_then(|text| text.strip_prefix("COMPACTED "));
        let oldest = oldest.unwrap_or_else(|| panic!("{command}: {reply:?}"));
        // Some clients keep numbers as floating point.
        assert!(oldest.parse::<u64>().unwrap() < 1 << 53, "{oldest}");
        let reply = client.call(&["CHANGES", "SINCE", oldest]).unwrap();
        assert!(matches!(reply, Reply::Array(_)), "{reply:?}");
    }
}

/// `tests/upgrade/tools.rs` gives such files to the last release's tools.
#[test]
fn a_backup_has_the_version_that_its_content_needs() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let (file, version_at) = (scratch.path().join("backup"), Snapshot::MAGIC.len());
    // From level 11 on, the nodes declare this setting in a new section.
    let policy = "--maxmemory-policy=allkeys-lru";
    for (flags, version) in [(&[][..], 3), (&[policy, "--feature-level=10"], 3), (&[policy], 11)] {
        let cluster = Cluster::start(1, flags);
        let line = format!("backup --node {} {}", cluster.nodes[0].port, file.display());
        eventually(&format!("a backup of {flags:?} has version {version}"), SOON, || {
            assert_eq!(run(&line).0, Some(0));
            (fs::read(&file).unwrap()[version_at] == version).then_some(())
        });
    }
    let mut later = fs::read(&file).unwrap();
    later[version_at] = Level::NEWEST.0 + 1;
    fs::write(&file, later).unwrap();
    let (code, _, errors) = run(&format!("backup inspect {}", file.display()));
    assert!(code == Some(65) && errors.contains("is newer than this program's"), "{errors}");
}

#[test]
fn a_stale_backup_counts_the_eventual_writes_that_it_lacks() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    let (port, file) = (cluster.nodes[2].port, cluster.scratch.path().join("backup"));
    let mut client = cluster.nodes[2].resp();
    client.set("gone", "old");
    let line = format!("backup --stale --node {port} {}", file.display());
    let (code, _, said) = run(&line);
    assert!(code == Some(0) && !said.contains("warning"), "{said}");
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    for write in ["WITH eventual SET fresh 1", "WITH eventual DEL gone"] {
        eventually(write, SOON, || ask(&mut client, write).error().is_none().then_some(()));
    }
    let (code, _, said) = run(&line);
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("lacks the eventual writes to 2 keys"), "{said}");
    // An export has no stale form.
    assert_ne!(run(&format!("export --node {port} -")).0, Some(0));
}

#[test]
fn the_tools_replace_neither_a_backup_by_an_export_nor_the_files_of_a_node() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let (node, dir) = (format!("--node {}", cluster.nodes[0].port), &cluster.nodes[0].dir);
    let run_there = |line: &str| result_of(command(line).current_dir(dir).output().unwrap());
    for _ in 0..2 {
        for line in ["backup snapshot-monday", "export keys"] {
            let (code, _, said) = run_there(&format!("{line} {node}"));
            assert!(code == Some(0) && !said.contains("note"), "{line}: {said}");
        }
    }
    fs::write(dir.join("sealed"), "age-encryption.org/v1\n").unwrap();
    for (line, file) in [
        (format!("export {node}"), "snapshot-monday"),
        (format!("export {node}"), "sealed"),
        ("export --backup ./snapshot-monday".into(), "snapshot-monday"),
        (format!("backup {node}"), "identity"),
        (format!("export {node}"), "lock"),
        (format!("backup {node}"), "peer-secrets"),
    ] {
        let before = fs::read(dir.join(file)).ok();
        let (code, _, said) = run_there(&format!("{line} {file}"));
        assert_eq!(code, Some(1), "{line} {file}: {said}");
        assert_eq!(fs::read(dir.join(file)).ok(), before, "{line} {file}");
    }
    let elsewhere = cluster.scratch.path().join("identity");
    assert_eq!(run(&format!("backup {node} {}", elsewhere.display())).0, Some(0));
    let (code, _, said) = run_there(&format!("backup list {node}"));
    assert!(code == Some(0) && said.contains("`list` is no subcommand"), "{said}");
    assert!(dir.join("list").is_file());
}

#[test]
fn a_folder_of_data_directories_or_backups_is_not_taken_for_a_new_directory() {
    let _shared = shared();
    let (mut cluster, scratch) = (Cluster::new(1, &[]), tempfile::tempdir().unwrap());
    let (parent, backups) = (scratch.path().join("nodesync-data"), scratch.path().join("backups"));
    let node = &mut cluster.nodes[0];
    node.dir = parent.join(node.port.to_string());
    node.start();
    node.wait_until_ready();
    fs::create_dir(&backups).unwrap();
    let check = |dir: &std::path::Path| run(&format!("check {}", dir.display()));
    let (code, page, _) = check(&backups);
    assert!(code == Some(0) && page.contains("nothing was verified"), "{page}");
    let file = backups.join("monday");
    assert_eq!(run(&format!("backup --node {} {}", node.port, file.display())).0, Some(0));
    node.stop();
    fs::write(backups.join("notes.txt"), "no backup").unwrap();
    let (code, page, _) = check(&backups);
    assert!(code == Some(0) && page.contains("monday: sound"), "{page}");
    fs::write(backups.join("tuesday.backup"), "").unwrap();
    assert_eq!(check(&backups).0, Some(65));
    let (code, page, _) = check(&parent);
    assert!(code == Some(0) && page.contains("full member"), "{page}");
    fs::write(node.dir.join("identity"), "damaged").unwrap();
    assert_eq!([&parent, scratch.path()].map(|dir| check(dir).0), [Some(65); 2]);

    let warning = format!("although {} has the data of a node", node.dir.display());
    node.dir = parent;
    node.start();
    eventually("the start warns", SOON, || node.log().contains(&warning).then_some(()));
}

#[test]
fn an_export_writes_into_a_pipe_instead_of_replacing_it() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    cluster.nodes[0].resp().set("piped", "value");
    let pipe = cluster.scratch.path().join("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let reader = std::thread::spawn({
        let pipe = pipe.clone();
        || fs::read_to_string(pipe).unwrap()
    });
    let (code, _, said) =
        run(&format!("export --node {} {}", cluster.nodes[0].port, pipe.display()));
    assert!(code == Some(0) && !pipe.is_file(), "{said}");
    assert!(reader.join().unwrap().contains("piped"));
}

#[test]
fn an_export_to_a_link_to_standard_output_reaches_the_file_of_a_redirection() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    cluster.nodes[0].resp().set("redirected", "value");
    let [link, file] = ["stdout", "file"].map(|name| cluster.scratch.path().join(name));
    std::os::unix::fs::symlink("/dev/fd/1", &link).unwrap();
    let mut export = command(&format!("export --node {}", cluster.nodes[0].port));
    let output = export.arg(&link).stdout(fs::File::create(&file).unwrap()).output().unwrap();
    assert!(output.status.success() && link.is_symlink(), "{output:?}");
    assert!(fs::read_to_string(file).unwrap().contains("redirected"));
}
