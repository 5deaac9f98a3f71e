//! Volumes of the sizes that the manual advises, with all their users at once.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::process::Command;

use nodesync::rng::Rng;

use super::disk_full::{SMALL_DISK, may_mount, with_disk_of};
use crate::backups::undo::exported;
use crate::common::client::{Resp, ask};
use crate::common::cluster::{Cluster, KillOnDrop, Node, patient_client};
use crate::common::tool::run;
use crate::common::{SOON, busy, eventually, skip};
use crate::monitoring::health::condition;
use crate::storage::damage::{VALUE_LEN, value};

const MAXDISK_MB: usize = 64;

/// The keys that take 90 % of it. The manual counts 115 bytes and the name for each.
const KEYS: usize = (MAXDISK_MB << 20) / 10 * 9 / (VALUE_LEN + 120);

/// The factor before ` × ` in the row of a table that begins so.
fn factor(page: &str, row: &str) -> f64 {
    page.split_once(row).unwrap().1.split_once(" × ").unwrap().0.parse().unwrap()
}

/// Moves a node's directory to a volume that outlasts its restarts. Returns the process that holds
/// the mount, and a directory for backups there.
pub fn mount(node: &mut Node, mb: f64) -> (KillOnDrop, PathBuf) {
    fs::create_dir(&node.dir).unwrap();
    let mut command = Command::new("unshare");
    command.args(["-m", "sh", "-c", &with_disk_of(mb as u32)]).arg(&node.dir);
    command.args(["sh", "-c", r#"mkdir "$0/backups" && exec sleep 3600"#]).arg(&node.dir);
    let holder = KillOnDrop(command.spawn().unwrap());
    let root = PathBuf::from(format!("/proc/{}/root{}", holder.0.id(), node.dir.display()));
    eventually("the mount", SOON, || root.join("backups").exists().then_some(()));
    node.dir = root.join("data");
    (holder, root.join("backups"))
}

/// Writes the keys. An error is the first refusal.
pub fn write(node: &Node, keys: &[usize], round: u64) -> Result<(), String> {
    let mut client = patient_client(node);
    keys.chunks(50).try_for_each(|keys| {
        let pairs = Vec::from_iter(keys.iter().map(|key| (key.to_string(), value(*key, round))));
        let sets = Vec::from_iter(pairs.iter().map(|(key, value)| vec!["SET", key, value]));
        let replies = client.pipeline(&sets).unwrap();
        replies.iter().find_map(|it| it.error()).map_or(Ok(()), |error| Err(error.into()))
    })
}

fn shuffled(keys: Range<usize>, seed: u64) -> Vec<usize> {
    let (mut keys, mut rng) = (Vec::from_iter(keys), Rng::new(seed));
    keys.sort_by_cached_key(|_| rng.bits());
    keys
}

pub fn await_backup(node: &Node) {
    let count = || node.log().matches("Backup written").count();
    let before = count();
    eventually("another backup", 2 * SOON, || (count() > before).then_some(()));
}

#[test]
fn churn_catch_up_backups_and_undo_fit_at_90_percent_of_maxdisk() {
    let _busy = busy();
    let mut cluster = Cluster::new(3, &["--maxmemory=16mb", &format!("--maxdisk={MAXDISK_MB}mb")]);
    if !may_mount(cluster.scratch.path()) {
        return skip(SMALL_DISK);
    }
    let manual = include_str!("../../../docs/guides/tiering.md");
    let [plain, more] =
        ["| volume | ", "| more, if backups share it | "].map(|it| factor(manual, it));
    let sizes = [plain, plain + more, plain].map(|factor| factor * MAXDISK_MB as f64);
    let mounts = Vec::from_iter(cluster.nodes.iter_mut().zip(sizes).map(|(it, mb)| mount(it, mb)));
    let backups = ["--backup-every=3s".into(), format!("--backup-dir={}", mounts[1].1.display())];
    cluster.nodes[1].flags.extend(backups);
    cluster.start_all();
    cluster.wait_until_ready();
    let [late, backing_up, leader] = &mut cluster.nodes[..] else { unreachable!() };
    write(leader, &shuffled(0..KEYS, 0), 0).unwrap();
    write(leader, &shuffled(0..KEYS, 1)[..KEYS / 2], 1).unwrap();
    ask(&mut patient_client(late), "DBSIZE");
    late.stop();
    write(leader, &shuffled(0..KEYS, 2), 2).unwrap();

    let mut client = patient_client(leader);
    for line in ["SELECT 1", "SET flushed 1", "FLUSHDB"] {
        assert!(ask(&mut client, line).is_ok());
    }
    late.start();
    write(leader, &shuffled(0..KEYS, 3)[..KEYS / 10], 2).unwrap();
    eventually("the catch-up", 4 * SOON, || {
        let reply = Resp::connect(late.port).ok()?.call(&["GET", "1"]).ok()?;
        reply.error().is_none().then(|| assert!(reply.text() == value(1, 2)))
    });
    await_backup(backing_up);
    eventually("the state before the flush is set aside", SOON, || {
        ask(&mut client, "BGREWRITEAOF");
        (leader.info_number("kept_flushes_bytes") > 0).then_some(())
    });
    let (dir, history) =
        (leader.dir.display(), run(&format!("archive log {}", leader.dir.display())).1);
    let flush = history.lines().find(|line| line.contains("FLUSHDB")).expect(&history);
    let index = flush.split_whitespace().nth(1).unwrap();
    assert_eq!(exported(&format!("--archive {dir} --before {index} --database 1")).len(), 1);
    assert!(run(&format!("status --node {}", leader.port)).1.contains("and maxdisk is"));
}

#[test]
fn old_backups_give_way_to_writes_and_health_names_what_fills_the_volume() {
    let _busy = busy();
    let mut cluster = Cluster::new(1, &["--backup-every=1s"]);
    if !may_mount(cluster.scratch.path()) {
        return skip(SMALL_DISK);
    }
    let node = &mut cluster.nodes[0];
    let (_holder, backups) = mount(node, 20.0);
    node.flags.push(format!("--backup-dir={}", backups.display()));
    node.start();
    node.wait_until_ready();
    // The volume has five times the data.
    for round in 0..7 {
        write(node, &shuffled(0..1000, round)[..if round == 0 { 1000 } else { 50 }], round)
            .unwrap();
        await_backup(node);
    }
    condition(node, "backups_dropped", 0);

    let mut keys = (1000..).step_by(100);
    let page = eventually("the volume is full", SOON, || {
        let first = keys.next()?;
        write(node, &Vec::from_iter(first..first + 100), 0).err()?;
        let page = run(&format!("status -o json --node {}", node.port)).1;
        ["no_disk_space", "backup_failing"].iter().all(|it| page.contains(it)).then_some(page)
    });
    assert!(
        page.contains(", backups ")
            && page.contains("move the backups")
            && !page.contains("delete keys"),
        "{page}"
    );
    assert!(fs::read_dir(backups).unwrap().count() > 0, "the newest backup stays");
}

#[test]
fn keys_that_are_deleted_at_random_free_their_space_on_a_full_tiered_disk() {
    let _busy = busy();
    let mut cluster = Cluster::new(1, &["--maxmemory=8mb", "--maxdisk=1gb"]);
    if !may_mount(cluster.scratch.path()) {
        return skip(SMALL_DISK);
    }
    let node = &mut cluster.nodes[0];
    let _mount = mount(node, 48.0);
    node.start();
    node.wait_until_ready();
    assert!(write(node, &Vec::from_iter(0..20_000), 0).unwrap_err().starts_with("MISCONF"));
    let mut client = patient_client(node);
    let count = ask(&mut client, "DBSIZE").number().unwrap() as usize;
    let gone = &shuffled(0..count, 0)[..count * 2 / 5];
    for keys in gone.chunks(500) {
        let line = keys.iter().fold("DEL".to_owned(), |line, key| format!("{line} {key}"));
        assert_eq!(ask(&mut client, &line).error(), None);
    }
    for keys in gone[..gone.len() * 3 / 4].chunks(50) {
        eventually("there is space", SOON, || write(node, keys, 1).ok());
    }
}
