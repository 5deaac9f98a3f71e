//! Disks that are full or nearly full, and scheduled backups.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;

use rustix::process::Signal;

use super::Kind;
use super::raised::{Ended, Raised, cluster, restart_with, say, started, write_kept};
use crate::cluster::disk_full::{SMALL_DISK, fill, inside, may_mount, on_small_disks};
use crate::cluster::volume::{await_backup, mount, write};
use crate::common::client::ask;
use crate::common::cluster::{Cluster, KillOnDrop, Node};
use crate::common::{SOON, eventually, skip};

/// A cluster whose nodes are on volumes of their own.
struct OnVolumes {
    cluster: Cluster,
    /// A directory for backups on the first node's volume.
    backups: PathBuf,
    _mounts: Vec<KillOnDrop>,
}

impl OnVolumes {
    /// Starts nodes, of which the first `small` have 20 MB.
    fn start(size: usize, small: usize, flags: &[&str]) -> Option<OnVolumes> {
        let mut cluster = Cluster::new(size, flags);
        if !may_mount(cluster.scratch.path()) {
            skip(SMALL_DISK);
            return None;
        }
        let mounts = cluster.nodes[..small].iter_mut().map(|node| mount(node, 20.0));
        let (_mounts, mut backups): (Vec<_>, Vec<_>) = mounts.unzip();
        Some(OnVolumes { cluster: started(cluster), backups: backups.remove(0), _mounts })
    }

    fn node(&self) -> &Node {
        &self.cluster.nodes[0]
    }
}

/// The file of another program on the node's volume.
fn ballast(node: &Node) -> PathBuf {
    node.dir.with_file_name("ballast")
}

/// Lets the ballast leave this many kilobytes free.
fn leave_free(node: &Node, kilobytes: u64) {
    fill(&ballast(node));
    let file = fs::File::options().write(true).open(ballast(node)).unwrap();
    file.set_len(file.metadata().unwrap().len().saturating_sub(kilobytes << 10)).unwrap();
}

/// Writes the next 50 of the keys `0`, `1`, …, of 4 kB each. The node may refuse them.
fn write_more(node: &Node, count: &mut usize) {
    let _ = write(node, &Vec::from_iter(*count..*count + 50), 0);
    *count += 50;
}

fn delete(node: &Node, keys: Range<usize>) {
    for keys in Vec::from_iter(keys).chunks(500) {
        say(node, &keys.iter().fold("DEL".to_owned(), |line, key| format!("{line} {key}")));
    }
}

pub fn delete_keys_for_space(kind: Kind) -> Option<Ended> {
    let volumes = OnVolumes::start(1, 1, &[])?;
    let (node, mut count) = (volumes.node(), 0);
    let raised = Raised::by(node, kind, "delete keys, or", || write_more(node, &mut count));
    delete(node, 0..count);
    raised.ends(node)
}

pub fn add_space(kind: Kind) -> Option<Ended> {
    let volumes = OnVolumes::start(1, 1, &[])?;
    let (node, mut client) = (volumes.node(), volumes.node().resp());
    write(node, &Vec::from_iter(0..500), 0).unwrap();
    let deletion = format!("DEL {}", "x".repeat(50_000));
    let raised = Raised::by(node, kind, "add disk space", || {
        fill(&ballast(node));
        match kind {
            // Deletions may use the reserve, so they use it up.
            Kind::DiskFull => drop(ask(&mut client, &deletion)),
            Kind::SnapshotFailed => {
                drop(client.pipeline(&[vec!["DEL", "0"], vec!["BGREWRITEAOF"]]))
            }
            _ => {}
        }
    });
    fs::remove_file(ballast(node)).unwrap();
    raised.ends(node)
}

pub fn flush_most_data(kind: Kind) -> Option<Ended> {
    let volumes = OnVolumes::start(1, 1, &[])?;
    let (node, mut client) = (volumes.node(), volumes.node().resp());
    write(node, &Vec::from_iter(0..1000), 0).unwrap();
    // Each look leaves less space, until little of the data may stay.
    let mut kilobytes = 4_000_u64;
    let raised = Raised::by(node, kind, "FLUSHALL", || {
        kilobytes = kilobytes.saturating_sub(20).max(1_000);
        leave_free(node, kilobytes);
    });
    assert!(ask(&mut client, "FLUSHALL").is_ok());
    eventually("the node takes data", SOON, || ask(&mut client, "SET a b").is_ok().then_some(()));
    // The remedy gives the data up, and so does this.
    say(node, "CONFIG SET keep-flushed 0");
    write_kept(&mut client);
    raised.ends(node)
}

pub fn follow_the_remedies_of_the_members(kind: Kind) -> Option<Ended> {
    let volumes = OnVolumes::start(3, 2, &[])?;
    let [full @ .., leader] = &volumes.cluster.nodes[..] else { unreachable!() };
    write(leader, &Vec::from_iter(0..500), 0).unwrap();
    let raised = Raised::by(leader, kind, "the remedy of each member", || {
        full.iter().for_each(|node| fill(&ballast(node)));
    });
    Raised::at(leader, Kind::DiskReserveReached, "add disk space");
    full.iter().for_each(|node| fs::remove_file(ballast(node)).unwrap());
    raised.ends(leader)
}

/// The disks are too full for the first entry of a new leader.
pub fn add_space_for_a_new_leader(kind: Kind) -> Option<Ended> {
    let mut cluster = on_small_disks(3)?;
    let ballast = |node: &Node| inside(node).join("ballast");
    let client = &mut cluster.nodes[2].resp();
    write_kept(client);
    // A smaller snapshot would replace the placeholder, and free the log.
    assert_eq!(ask(client, "SETRANGE large 200000 x").error(), None);
    // These keys are longer than all spare segments.
    let deletion = format!("DEL{}", format!(" {}", "x".repeat(50_000)).repeat(10));
    eventually("deletions are refused", SOON, || {
        cluster.nodes.iter().for_each(|node| fill(&ballast(node)));
        ask(client, &deletion).error().filter(|it| it.starts_with("MISCONF")).map(drop)
    });
    let leads = |node: &Node| node.leader() == Some(node.port);
    let leader = eventually("a node leads", SOON, || cluster.nodes.iter().position(leads));
    cluster.nodes.swap(leader, 0);
    // A kill would end its volume.
    cluster.nodes[0].signal(Signal::STOP);
    let raised = Raised::at(&cluster.nodes[1], kind, "add disk space, but");
    cluster.nodes.iter().for_each(|node| fs::remove_file(ballast(node)).unwrap());
    cluster.nodes[0].signal(Signal::CONT);
    raised.ends(&cluster.nodes[1])
}

/// A node that makes a backup each second on its own volume, and has a fifth of that as data.
fn with_local_backups() -> Option<OnVolumes> {
    let mut volumes = OnVolumes::start(1, 1, &[])?;
    let node = &mut volumes.cluster.nodes[0];
    node.flags.push("--backup-every=1s".into());
    restart_with(node, &format!("--backup-dir={}", volumes.backups.display()));
    write(node, &Vec::from_iter(0..1000), 0).unwrap();
    await_backup(node);
    Some(volumes)
}

pub fn move_the_backups(kind: Kind) -> Option<Ended> {
    let mut volumes = with_local_backups()?;
    let (node, mut count) = (volumes.node(), 1000);
    let raised = Raised::by(node, kind, "another volume", || match kind {
        Kind::BackupsDropped => write_more(node, &mut 0),
        _ => write_more(node, &mut count),
    });
    let other = volumes.cluster.scratch.path().join("backups");
    fs::create_dir(&other).unwrap();
    let node = &mut volumes.cluster.nodes[0];
    restart_with(node, &format!("--backup-dir={}", other.display()));
    for file in fs::read_dir(&volumes.backups).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), other.join(file.file_name())).unwrap();
        fs::remove_file(file.path()).unwrap();
    }
    await_backup(node);
    eventually("the node takes data", SOON, || write(node, &[0], 0).ok());
    // The data that have provoked the condition may leave the volume low even so.
    delete(node, 1000..count);
    raised.ends(node)
}

pub fn keep_fewer_backups(kind: Kind) -> Option<Ended> {
    let mut volumes = with_local_backups()?;
    let node = &mut volumes.cluster.nodes[0];
    let raised = Raised::by(node, kind, "a lower --backup-keep", || write_more(node, &mut 0));
    restart_with(node, "--backup-keep=1");
    (0..3).for_each(|_| await_backup(node));
    raised.ends(node)
}

pub fn mend_the_backup_directory(kind: Kind) -> Option<Ended> {
    let scratch = tempfile::tempdir().unwrap();
    let [dir, away] = ["backups", "away"].map(|name| scratch.path().join(name));
    fs::create_dir(&dir).unwrap();
    let cluster = cluster(1, &["--backup-every=1s", &format!("--backup-dir={}", dir.display())]);
    let node = &cluster.nodes[0];
    fs::rename(&dir, &away).unwrap();
    let raised = Raised::by(node, kind, "mend --backup-dir", || drop(say(node, "INCR changes")));
    fs::rename(&away, &dir).unwrap();
    raised.ends(node)
}
