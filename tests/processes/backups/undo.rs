//! `restore` and `export` of past states, and `archive verify`. The manual's way to undo a flush
//! runs in `tests/documents/recipes/undo.sh`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::thread;

use nodesync::archive::{Catalog, Head, LogFolder, Preamble, StoredHead, objects};
use nodesync::clock::wall_micros;
use nodesync::commands::Command;
use nodesync::persistence::{self, Snapshots};
use nodesync::rng::Rng;
use nodesync::types::groups::{Action, GroupStep};
use nodesync::types::{Entry, Index, Payload, Purge, UnixTime};
use nodesync::wal::FileDisk;

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::Groups;
use crate::common::minio::Minio;
use crate::common::tool::{command, output_of, result_of, run};
use crate::common::{SOON, busy, eventually, shared};

const ACCOUNTS: u64 = 20;

pub fn now_ms() -> u64 {
    wall_micros() / 1000
}

pub fn rfc_3339(ms: u64) -> String {
    UnixTime(ms).to_string().replace(" UTC", &format!(".{:03}Z", ms % 1000)).replace(' ', "T")
}

fn wait_for_field(node: &Node, field: &str, least: u64) {
    eventually(&format!("{field} reaches {least}"), 2 * SOON, || {
        (node.info_number(field) >= least).then_some(())
    });
}

/// Waits until the archive is complete up to the present.
pub fn wait_until_archived(node: &Node) {
    let (time, mut client) = (now_ms() + 1, node.resp());
    // Without an entry, an idle group says so only after a minute. Each group gets a share of this.
    let mut deletions = (0..).map(|number| format!("DEL nothing{number}"));
    eventually("the archive has all writes", 2 * SOON, || {
        let until = node.info_number("archive_complete_until_ms");
        if until < time
            && node.info_number("archive_last_index") >= node.info_number("raft_commit_index")
        {
            ask(&mut client, &deletions.next()?);
        }
        (until >= time).then_some(())
    });
}

/// The catalogs of an archive, by group.
pub fn catalogs(dir: &Path) -> Vec<Catalog> {
    let folders = LogFolder::all(&objects::open(dir, None).unwrap()).unwrap();
    let mut all: Vec<_> = folders.into_iter().map(|it| Catalog::read(it).unwrap()).collect();
    all.sort_by_key(|catalog| catalog.head.identity.group);
    all
}

/// The entries of a log with a step for which `is_wanted` is true.
fn indexes_of(catalog: &Catalog, is_wanted: fn(&GroupStep) -> bool) -> Vec<Index> {
    fn has_step(commands: &[u8], is_wanted: fn(&GroupStep) -> bool) -> bool {
        Command::decode_all(commands).flatten().any(|command| match command {
            Command::Foreign(request) => has_step(request.commands, is_wanted),
            Command::Group(group) => is_wanted(&group.step),
            _ => false,
        })
    }
    let entries = catalog.entries.iter().flat_map(|name| catalog.folder.entries(name).unwrap().1);
    let index = |entry: Entry| match entry.payload {
        Payload::Batch { proposal, .. } if has_step(&proposal.commands, is_wanted) => {
            Some(entry.index)
        }
        _ => None,
    };
    entries.filter_map(index).collect()
}

/// The lines of an export.
#[track_caller]
pub fn exported(flags: &str) -> BTreeSet<String> {
    let (code, lines, errors) = run(&format!("export {flags} -"));
    assert_eq!(code, Some(0), "{flags}: {errors}");
    lines.lines().map(str::to_owned).collect()
}

#[track_caller]
pub fn assert_fails(line: &str, code: i32, text: &str) {
    let (found, _, errors) = run(line);
    assert!(
        found == Some(code) && errors.contains(text),
        "{line}: {found:?}, not {text}: {errors}"
    );
}

/// Moves money between random accounts, and counts that in the same transaction. Returns a time
/// during each attempt.
fn make_transfers(mut client: Resp, teller: u64, count: usize) -> Vec<u64> {
    let mut rng = Rng::new(teller);
    let transfer = |_| {
        let (from, to, amount) = (rng.below(ACCOUNTS), rng.below(ACCOUNTS), 1 + rng.below(1_000));
        let lines = format!(
            "MULTI,DECRBY account{from} {amount},INCRBY account{to} {amount},INCR done{teller},EXEC"
        );
        let requests: Vec<Vec<&str>> = lines.split(',').map(|it| it.split(' ').collect()).collect();
        let begun = now_ms();
        // Any result will do: a leader may just have died.
        client.pipeline(&requests).unwrap();
        begun + rng.below(now_ms() - begun + 1)
    };
    (0..count).map(transfer).collect()
}

/// The numbers in the directory that `restore` has made.
fn numbers_in(dir: &Path) -> BTreeMap<String, i64> {
    let disk = Arc::new(FileDisk::new(dir));
    let meta = Snapshots::new(Arc::clone(&disk)).list().unwrap()[0];
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let snapshot = persistence::load(disk, meta).unwrap();
    snapshot
        .records()
        .filter_map(|it| Some((text(it.key()), text(it.value()?).parse().ok()?)))
        .collect()
}

fn sum(numbers: &BTreeMap<String, i64>, prefix: &str) -> i64 {
    numbers.iter().filter(|(key, _)| key.starts_with(prefix)).map(|(_, number)| number).sum()
}

/// Runs a bank on two groups while slots move and a leader dies, and then destroys all nodes.
/// Returns archived times at which transfers were under way.
fn run_and_destroy_bank(minio: &Minio, archive: &str) -> Vec<u64> {
    let mut groups = Groups::new([3, 1], &[archive]);
    for node in groups.first.nodes.iter_mut().chain(&mut groups.second.nodes) {
        node.env = minio.env();
    }
    groups.start_all();
    groups.wait_until_ready();
    groups.move_slots(12_000..=16_383, 2);
    let start_tellers = |groups: &Groups, count| {
        [1, 2, 3, 4].map(|teller: u32| {
            let client = groups.node(1 + teller % 2).resp();
            thread::spawn(move || make_transfers(client, teller.into(), count))
        })
    };
    let mut times = Vec::new();
    let tellers = start_tellers(&groups, 40);
    groups.move_slots(7_000..=11_999, 2);
    times.extend(tellers.into_iter().flat_map(|teller| teller.join().unwrap()));
    let tellers = start_tellers(&groups, 20);
    groups.first.nodes[2].kill();
    times.extend(tellers.into_iter().flat_map(|teller| teller.join().unwrap()));
    [1, 2].into_iter().for_each(|group| wait_until_archived(groups.node(group)));
    // Only the first group gets the time to archive these.
    make_transfers(groups.node(1).resp(), 5, 10);
    groups.second.nodes[0].kill();
    wait_until_archived(groups.node(1));
    times
}

#[test]
fn the_bank_balances_at_100_random_times_after_the_loss_of_all_nodes() {
    let (_busy, scratch) = (busy(), tempfile::tempdir().unwrap());
    let Some(minio) = Minio::start() else { return };
    let archive = format!("--archive={}", minio.url("bank"));
    let (all_times, mut rng) = (run_and_destroy_bank(&minio, &archive), Rng::new(0));
    let mut times = [(); 100].map(|()| all_times[rng.below(all_times.len() as u64) as usize]);
    times.sort_unstable();

    let (dir, mut counts, mut numbers) = (scratch.path().join("node"), Vec::new(), BTreeMap::new());
    let points = times.map(|time| format!("--at {}", rfc_3339(time)));
    for point in points.iter().map(String::as_str).chain([""]) {
        let node = format!("1 --segment-size 64kb --dir {}", dir.display());
        let (code, _, errors) = minio.run(&format!("restore {archive} {point} --groups 1 {node}"));
        assert_eq!(code, Some(0), "{point}: {errors}");
        numbers = numbers_in(&dir);
        assert_eq!(sum(&numbers, "account"), 0, "{errors}{numbers:?}");
        counts.push(sum(&numbers, "done"));
        fs::remove_dir_all(&dir).unwrap();
    }
    counts.dedup();
    assert!(counts.is_sorted() && counts.len() > 10, "{counts:?}");
    let (code, _, errors) = minio.run(&format!("archive verify {}", minio.url("bank")));
    assert_eq!(code, Some(0), "{errors}");

    // Each machine finds the same cut by itself.
    let mut groups = Groups::new([1, 1], &[]);
    for group in [1, 2] {
        let Node { port, dir, .. } = groups.node(group);
        let node = format!("--group {group} {port} --dir {}", dir.display());
        let (code, _, errors) = minio.run(&format!("restore {archive} --groups 2 {node}"));
        assert_eq!(code, Some(0), "{errors}");
    }
    groups.start_all();
    groups.wait_until_ready();
    let mut client = groups.node(2).resp();
    for (key, number) in numbers.iter().filter(|(key, _)| *key != "ready") {
        assert_eq!(client.get(key), Some(number.to_string()), "{key}");
    }
}

#[test]
fn a_flush_or_a_transaction_is_undone_in_all_groups_whichever_part_is_named() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let archive = format!("--archive={}", scratch.path().display());
    let groups = Groups::halved([1, 1], &[&archive]);
    let ([a, b], mut client) = ([1, 2].map(|it| groups.key_of(it, "key")), groups.node(1).resp());
    let fill = |client: &mut Resp, value: &str| {
        client.set(&a, value);
        client.set(&b, value);
        exported(&format!("--node {}", groups.node(1).port))
    };
    let before_flush = fill(&mut client, "flushed");
    assert!(ask(&mut client, "FLUSHALL").is_ok());
    let before_deletion = fill(&mut client, "deleted");
    // The other group is cut by time, so its write must be clearly earlier.
    groups.nodes().for_each(wait_until_archived);
    assert_eq!(ask(&mut client, &format!("DEL {a} {b}")), Reply::Integer(2));
    let latest = fill(&mut client, "latest");
    groups.nodes().for_each(wait_until_archived);
    drop(groups);

    let catalogs = catalogs(scratch.path());
    for (group, catalog) in (1..).zip(&catalogs) {
        let flush = indexes_of(catalog, |step| matches!(step, GroupStep::Clear(_)))[0];
        assert_eq!(exported(&format!("{archive} --before {group}:{flush}")), before_flush);
        let deletion = indexes_of(catalog, |step| {
            let GroupStep::Transaction(step) = step else { return false };
            matches!(step.action, Action::Commit { .. } | Action::Finish { is_committed: true })
        })[0];
        assert_eq!(exported(&format!("{archive} --before {group}:{deletion}")), before_deletion);
    }
    let (_, log, _) = run(&format!("archive log {}", scratch.path().display()));
    let flushes = log.lines().filter(|line| line.contains("FLUSHALL"));
    let times: Vec<&str> = flushes.filter_map(|line| line.split_whitespace().next()).collect();
    assert_eq!(times.len(), 2, "{log}");
    for time in times {
        assert_eq!(exported(&format!("{archive} --at {time}")), before_flush, "{time}: {log}");
    }
    assert_eq!(exported(&archive), latest);
    for id in catalogs.iter().map(|catalog| catalog.folder.log) {
        assert_eq!(exported(&format!("{archive} --from-cluster {id:016x}")), latest);
    }
    assert_fails(&format!("export {archive} --before 9 -"), 2, "GROUP:9");
    let restore = format!("restore {archive} 1 --dir {}/new", scratch.path().display());
    assert_fails(&restore, 2, "--groups");
    let mut relative = command(&format!("{restore} --groups 2 --group 1"));
    let (code, _, errors) =
        result_of(output_of(relative.args(["--at", "1s ago"]).spawn().unwrap()));
    assert!(code == Some(2) && errors.contains("absolute"), "{errors}");

    let folder = format!("{:016x}", catalogs[1].folder.log);
    fs::remove_dir_all(scratch.path().join(&folder)).unwrap();
    assert_fails(&format!("export {archive} -"), 65, &folder);
    assert_fails(&format!("archive log {}", scratch.path().display()), 65, &folder);
    let (code, page, errors) = run(&format!("{restore} --single-group 1"));
    assert!(code == Some(0) && page.contains("takes the place of group 1"), "{page}{errors}");
}

#[test]
fn several_groups_are_restored_to_the_last_time_before_a_lost_object() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let archive = format!("--archive={}", scratch.path().display());
    let groups = Groups::halved([1, 1], &[&archive]);
    let (key, mut client) = (groups.key_of(1, "key"), groups.node(1).resp());
    client.set(&key, "early");
    groups.nodes().for_each(wait_until_archived);
    let early = groups.node(1).info_number("archive_last_index");
    client.set(&key, "late");
    groups.nodes().for_each(wait_until_archived);
    drop(groups);

    let catalog = catalogs(scratch.path()).remove(0);
    let kept = catalog.object_with(early).unwrap();
    let lost = catalog.object_with(kept.last + 1).unwrap();
    let flags = format!("{archive} --at {}", rfc_3339(kept.time.0));
    let before_loss = exported(&flags);
    fs::remove_file(scratch.path().join(lost.path(catalog.folder.log))).unwrap();
    assert_eq!(exported(&flags), before_loss);
}

/// Runs a node until its archive has a snapshot, and two objects with later entries. The key
/// `brief` has expired by then.
fn archive_a_node(dir: &Path) -> Catalog {
    let cluster = Cluster::start(1, &[&format!("--archive={}", dir.display())]);
    let node = &cluster.nodes[0];
    wait_for_field(node, "archive_snapshot_index", 1);
    for line in ["SET lasting 1", "SET brief 1 PX 800"] {
        assert!(ask(&mut node.resp(), line).is_ok());
        thread::sleep(std::time::Duration::from_millis(900));
        wait_until_archived(node);
    }
    drop(cluster);
    catalogs(dir).remove(0)
}

#[test]
fn a_missing_cut_or_damaged_object_gives_an_error_that_names_it() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let (catalog, archive) = (archive_a_node(scratch.path()), scratch.path().display());
    let (folder, snapshot) = (&catalog.folder, catalog.snapshots[0]);
    let next = catalog.object_with(snapshot.index + 1).unwrap();
    let piece = *folder.file_list(&snapshot).unwrap().pieces().next().unwrap();
    let (log, newest) = (folder.log, catalog.head.newest.unwrap());
    let head = format!("{log:016x}/heads/{:020}", folder.head().unwrap().number);
    let lines = [
        format!("archive verify {archive}"),
        format!("restore --archive {archive} 1 --dir {archive}/new"),
        format!("export --archive {archive} {archive}/new"),
    ];
    for name in
        [next.path(log), newest.path(log), piece.path(log), snapshot.path(log), head.clone()]
    {
        let path = scratch.path().join(&name);
        let sound = fs::read(&path).unwrap();
        let mut flipped = sound.clone();
        flipped[sound.len() / 2] ^= 1;
        for content in [&sound[..sound.len() - 1], &flipped[..]] {
            fs::write(&path, content).unwrap();
            lines.iter().for_each(|line| assert_fails(line, 65, &name));
        }
        fs::remove_file(&path).unwrap();
        if name == snapshot.path(log) || name == head {
            // The objects before it give the same state.
            assert!(
                exported(&format!("--archive {archive}")).iter().any(|it| it.contains("lasting"))
            );
        } else {
            lines.iter().for_each(|line| assert_fails(line, 65, &name));
        }
        assert!(!scratch.path().join("new").exists(), "{name}");
        fs::write(&path, sound).unwrap();
    }
    let (code, page, errors) = run(&lines[0]);
    assert!(code == Some(0) && page.ends_with("sound\n"), "{page}{errors}");

    // Sound objects whose entries lead to another state than the cluster had.
    let (index, term) = (catalog.last() + 1, folder.entries(&newest).unwrap().1[0].term);
    let payload = Payload::Checkpoint { floor: Default::default(), purge: Purge::Unbounded };
    let preamble = Preamble { previous: Some(newest), checkpoint: Some((index, 7)) };
    folder.put_entries(&preamble, &[Entry { index, term, payload }]).unwrap();
    lines.iter().for_each(|line| assert_fails(line, 65, "another digest"));
}

#[test]
fn a_lost_head_blocks_no_named_point_and_an_outdated_one_hides_no_loss() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let catalog = archive_a_node(scratch.path());
    let (archive, log) = (format!("--archive {}", scratch.path().display()), catalog.folder.log);
    let (latest, end) = (exported(&archive), format!("{archive} --before {}", catalog.last() + 1));
    for head in catalog.folder.store.list(&format!("{log:016x}/head"), "").unwrap() {
        catalog.folder.store.delete(&head.name).unwrap();
    }
    assert_eq!(exported(&end), latest);

    let remains = scratch.path().join("00000000000000ab");
    fs::create_dir(&remains).unwrap();
    assert_fails(&format!("export {end} -"), 65, "00000000000000ab/head");
    assert_eq!(exported(&format!("{end} --from-cluster {log:016x}")), latest);
    fs::remove_dir(remains).unwrap();

    let lost = catalog.object_with(catalog.snapshots[0].index + 1).unwrap();
    let head = Head { last: lost.first - 1, newest: None, ..catalog.head };
    catalog.folder.put_head(&StoredHead { head, number: 1, is_idle: false }).unwrap();
    fs::remove_file(scratch.path().join(lost.path(log))).unwrap();
    assert_fails(&format!("export {archive} -"), 65, &lost.path(log));
}

#[test]
fn a_point_outside_the_history_or_in_two_clusters_is_refused_and_expired_keys_are_counted() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let (catalog, archive) = (archive_a_node(scratch.path()), scratch.path().display());
    let export = format!("export --archive {archive} -");
    assert_fails(&format!("{export} --at 2001-01-01T00:00:00Z"), 1, "founded later");
    assert_fails(&format!("{export} --at {}", rfc_3339(now_ms() + 60_000)), 1, "history ends");
    assert_fails(&format!("{export} --before {}", catalog.last() + 2), 1, "history ends");
    assert_fails(&format!("{export} --at yesterday"), 2, "10m ago");
    assert_fails("export --backup monday --before 5 -", 2, "--archive");
    assert_fails(
        &format!("restore monday --archive {archive} --before 5 1 --dir {archive}/new"),
        2,
        "omit",
    );

    let mut reports = (2..=catalog.last() + 1).map(|it| run(&format!("{export} --before {it}")));
    let (_, _, report) = reports.find(|(_, keys, _)| keys.contains("brief")).unwrap();
    assert!(report.contains("1 key of that state will expire at once"), "{report}");

    let mut restored = Cluster::new(1, &[&format!("--archive={archive}")]);
    let Node { port, dir, .. } = &restored.nodes[0];
    let (code, _, errors) =
        run(&format!("restore {port} --dir {} --archive {archive}", dir.display()));
    assert_eq!(code, Some(0), "{errors}");
    restored.start_all();
    restored.wait_until_ready();
    assert_eq!(restored.nodes[0].resp().get("lasting").as_deref(), Some("1"));
    wait_for_field(&restored.nodes[0], "archive_snapshot_index", 1);
    let first = format!("--from-cluster {:016x}", catalog.folder.log);
    assert_fails(&export, 2, &first);
    let by_time = exported(&format!("--archive {archive} --at {}", rfc_3339(catalog.head.time.0)));
    for lines in [by_time, exported(&format!("--archive {archive} {first}"))] {
        assert!(lines.iter().any(|line| line.contains("lasting")), "{lines:?}");
    }
}
