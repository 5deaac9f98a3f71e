//! A full disk: a small file system of the node's own, in a mount namespace of its own. The system
//! allows that to root only; for other users the test is skipped, and says so.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use nodesync::store::slot::slot_number;

use crate::backups::flushes::outrun_log;
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, Node, run_to_end};
use crate::common::groups::{Groups, UPPER, key_in};
use crate::common::{SOON, eventually, shared, skip, tool};
use crate::monitoring::browser::Browser;
use crate::monitoring::health::{condition, wait_until_healthy};
use crate::monitoring::web::get;
use crate::storage::key_files::await_level;

/// Shell command that mounts a file system of so many megabytes on the directory `$0`, and becomes
/// the command behind it.
pub fn with_disk_of(mb: u32) -> String {
    format!(r#"mount -t tmpfs -o size={mb}m none "$0" && exec "$@""#)
}

const FLAGS: [&str; 6] =
    ["--segment-size", "64kb", "--snapshot-log", "256kb", "--request-timeout", "1000"];

/// True if this user may mount file systems.
pub fn may_mount(scratch: &Path) -> bool {
    let mut command = Command::new("unshare");
    command.args(["-m", "sh", "-c", &with_disk_of(1)]).arg(scratch).arg("true");
    command.output().is_ok_and(|output| output.status.success())
}

/// What it takes to make a small disk.
pub const SMALL_DISK: &str = "root, unshare and mount";

/// Starts a node whose directory is a file system of its own.
fn start_on_disk_of(mb: u32, node: &mut Node) {
    fs::create_dir(&node.dir).unwrap();
    let plain = node.command();
    let mut command = Command::new("unshare");
    command.args(["-m", "sh", "-c", &with_disk_of(mb)]).arg(&node.dir);
    command.arg(plain.get_program()).args(plain.get_args());
    node.start_by(command);
}

/// Fills the disk of a node until its log finds no room, while `client` writes to another node.
fn fill_until_the_log_stops(node: &Node, client: &mut Resp, value: &str) {
    let mut number = 0;
    eventually("the log has no room", SOON, || {
        fill(&inside(node).join("ballast"));
        for _ in 0..50 {
            number += 1;
            client.set(&format!("filling {number}"), value);
        }
        node.log().contains("no space for another log segment").then_some(())
    });
}

/// Directory of a node as the node itself sees it.
pub fn inside(node: &Node) -> PathBuf {
    format!("/proc/{}/root{}", node.pid(), node.dir.display()).into()
}

/// Fills a file until the disk has no room for another byte.
pub fn fill(path: &Path) {
    let mut file = File::options().create(true).append(true).open(path).unwrap();
    for len in [1 << 16, 1 << 12, 1] {
        let error = loop {
            if let Err(error) = file.write_all(&vec![1; len]) {
                break error;
            }
        };
        assert_eq!(error.kind(), ErrorKind::StorageFull, "{error}");
    }
}

/// Writes 300 keys, fills the disks, and requires a backup and an export of all keys.
fn back_up_from_full_disks(nodes: &[&Node], scratch: &Path) {
    let (mut client, value) = (nodes[0].resp(), "x".repeat(2000));
    (0..300).for_each(|number| client.set(&number.to_string(), &value));
    nodes.iter().for_each(|node| fill(&inside(node).join("ballast")));
    for name in ["backup", "export"] {
        let line = format!("{name} --node {} {}/{name}", nodes[0].port, scratch.display());
        let (code, said) = run_to_end(tool::command(&line), SOON);
        // The cluster has the key `ready` too.
        assert!(code == Some(0) && said.contains(" 301 keys"), "{name}: {said}");
    }
}

#[test]
fn backup_and_export_need_no_room_on_the_disk() {
    let _shared = shared();
    let flags = ["--segment-size", "1mb"];
    let (mut cluster, mut groups) = (Cluster::new(1, &flags), Groups::new([1, 1], &flags));
    if !may_mount(cluster.scratch.path()) {
        return skip(SMALL_DISK);
    }
    for cluster in [&mut cluster, &mut groups.first, &mut groups.second] {
        start_on_disk_of(16, &mut cluster.nodes[0]);
    }
    cluster.wait_until_ready();
    back_up_from_full_disks(&[&cluster.nodes[0]], cluster.scratch.path());
    groups.wait_until_ready();
    groups.move_slots(UPPER, 2);
    back_up_from_full_disks(&[groups.node(1), groups.node(2)], cluster.scratch.path());
}

#[test]
fn on_a_full_disk_writes_are_refused_and_reads_served_until_there_is_room() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &FLAGS);
    if !may_mount(cluster.scratch.path()) {
        return skip(SMALL_DISK);
    }
    start_on_disk_of(4, &mut cluster.nodes[0]);
    cluster.wait_until_ready();
    let node = &mut cluster.nodes[0];
    let ballast = inside(node).join("ballast");
    let mut client = node.resp();
    client.set("before", "kept");
    let value = "x".repeat(2000);
    let (mut acknowledged, mut number) = (0, 0);
    for round in 1..=3 {
        let refusal = eventually("a write is refused", SOON, || {
            // Fill before each write: an older snapshot that is removed makes room.
            fill(&ballast);
            number += 1;
            let reply = client.call(&["SET", &format!("k{number}"), &value]).unwrap();
            acknowledged += usize::from(reply.is_ok());
            let error = reply.error()?.to_string();
            // A write in progress when the disk filled up may still be done.
            (!error.starts_with("UNKNOWN ")).then_some(error)
        });
        println!("round {round}: {acknowledged} of {number} writes acknowledged, then: {refusal}");
        assert!(refusal.starts_with("MISCONF "), "{refusal}");
        assert!(refusal.contains("disk full"), "{refusal}");
        let log = node.log();
        assert!(log.contains("Disk full"), "the log does not report it: {log}");
        for _ in 0..50 {
            assert_eq!(client.get("before").as_deref(), Some("kept"));
            let reply = client.call(&["SET", "before", "lost"]).unwrap();
            assert_eq!(reply.error(), Some(&*refusal));
        }
        assert_eq!(node.resp().get("before").as_deref(), Some("kept"));
        let answer = node.line().ask("SET before lost").unwrap();
        assert_eq!(answer, "FAIL: disk full");

        fs::remove_file(&ballast).unwrap();
        eventually("writes are taken again", SOON, || {
            let reply = client.call(&["SET", "again", &round.to_string()]).unwrap();
            reply.is_ok().then_some(())
        });
        // Enough writes that the log needs further segments.
        for key in 0..100 {
            client.set(&format!("round {round} {key}"), &value);
        }
        assert_eq!(client.get("before").as_deref(), Some("kept"));
        assert_eq!(client.get("again"), Some(round.to_string()));
        let back = node.log().matches("The disk has space again").count();
        assert!(back >= round, "{back} messages that the disk has room");
    }
    assert!(acknowledged > 0);
    node.stop();
}

#[test]
fn a_follower_with_a_full_disk_delays_no_client_and_catches_up_when_there_is_room() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &FLAGS);
    if !may_mount(cluster.scratch.path()) {
        return skip(SMALL_DISK);
    }
    start_on_disk_of(4, &mut cluster.nodes[0]);
    cluster.start_all();
    cluster.wait_until_ready();
    let [full, other, _] = &cluster.nodes[..] else { unreachable!() };
    let ballast = inside(full).join("ballast");
    let mut client = other.resp();
    let value = "x".repeat(2000);
    for round in 0..3 {
        fill(&ballast);
        for key in 0..150 {
            client.set(&format!("k{key}"), &format!("{round} {value}"));
        }
        let log = full.log();
        assert!(log.matches("Disk full").count() > round, "the follower has not noticed: {log}");
        fs::remove_file(&ballast).unwrap();
        let mut behind = full.resp();
        eventually("the follower has caught up", SOON, || {
            match behind.call(&["GET", "k149"]).unwrap() {
                Reply::Bulk(bytes) => {
                    bytes.starts_with(format!("{round} ").as_bytes()).then_some(())
                }
                _ => None,
            }
        });
        behind.set("back", "again");
    }
}

#[test]
fn a_node_with_a_full_disk_serves_its_clients() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &["--segment-size", "64kb", "--snapshot-log", "256kb"]);
    if !may_mount(cluster.scratch.path()) {
        return skip(SMALL_DISK);
    }
    // The highest: it leads until its disk is full.
    start_on_disk_of(4, &mut cluster.nodes[2]);
    cluster.start_all();
    cluster.wait_until_ready();
    let [other, _, full] = &cluster.nodes[..] else { unreachable!() };
    let (mut client, mut beside) = (full.resp(), other.resp());
    let value = "x".repeat(2000);
    fill_until_the_log_stops(full, &mut beside, &value);
    let mut slowest = Duration::ZERO;
    for round in 0..200 {
        beside.set("k", &format!("{round} {value}"));
        let asked = Instant::now();
        let seen = client.get("k");
        assert!(seen.is_some_and(|seen| seen.starts_with(&format!("{round} "))));
        client.set("own", &round.to_string());
        slowest = slowest.max(asked.elapsed());
        assert_eq!(beside.get("own"), Some(round.to_string()));
    }
    // The request time-out is 10 s: nothing has waited for it.
    assert!(slowest < Duration::from_secs(5), "{slowest:?}");
    assert_eq!(client.info("aof_last_write_status"), "err");
    assert_eq!(condition(full, "disk_full", 3)["node"], full.port);
    assert_eq!(get(full.port, "/readyz", "").0, 503);
    let (code, page, _) =
        tool::run(&format!("doctor --dir {} --node {}", inside(full).display(), full.port));
    assert!(code == Some(74) && page.contains("has a full disk"), "{code:?}: {page}");
    fs::remove_file(inside(full).join("ballast")).unwrap();
    eventually("the disk has room", SOON, || {
        (client.info("aof_last_write_status") == "ok").then_some(())
    });
    cluster.wait_until_led_by(cluster.nodes[2].port);
}

#[test]
fn a_node_whose_memory_is_full_as_well_refuses_at_once() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &["--segment-size=1mb", "--snapshot-log=4mb"]);
    if !may_mount(cluster.scratch.path()) {
        return skip(SMALL_DISK);
    }
    start_on_disk_of(128, &mut cluster.nodes[0]);
    cluster.start_all();
    cluster.wait_until_ready();
    let [full, other, _] = &cluster.nodes[..] else { unreachable!() };
    let (mut client, mut beside) = (full.resp(), other.resp());
    client.set("before", "kept");
    let value = "x".repeat(1 << 20);
    fill_until_the_log_stops(full, &mut beside, &value[..10_000]);
    for _ in 0..80 {
        beside.set("large", &value);
    }
    eventually("the node follows no more", SOON, || {
        full.log().contains("does not follow the log any more").then_some(())
    });
    let asked = Instant::now();
    for command in [vec!["GET", "before"], vec!["SET", "before", "lost"]] {
        let reply = client.call(&command).unwrap();
        assert!(reply.error().is_some_and(|error| error.starts_with("MISCONF ")), "{reply:?}");
    }
    assert_eq!(client.call(&["WITH", "eventual", "GET", "before"]).unwrap(), *"kept");
    let took = asked.elapsed();
    assert!(took < Duration::from_secs(5), "{took:?}");
    assert_eq!(beside.get("before").as_deref(), Some("kept"));
    fs::remove_file(inside(full).join("ballast")).unwrap();
    eventually("the node serves again", SOON, || {
        client.call(&["SET", "back", "again"]).unwrap().is_ok().then_some(())
    });
    assert_eq!(client.get("large").map(|value| value.len()), Some(1 << 20));
}

/// A cluster whose nodes have 2 MB of disk each. Their logs alone would never reach a snapshot.
pub fn on_small_disks(size: usize) -> Option<Cluster> {
    let mut cluster = Cluster::new(size, &[]);
    if !may_mount(cluster.scratch.path()) {
        skip(SMALL_DISK);
        return None;
    }
    cluster.nodes.iter_mut().for_each(|node| start_on_disk_of(2, node));
    cluster.start_all();
    cluster.wait_until_ready();
    Some(cluster)
}

/// Waits until each member has all entries on its disk, and a spare segment beside them.
fn wait_for_spare_segments(cluster: &Cluster) {
    let last = cluster.nodes.iter().map(|node| node.info_number("raft_last_index")).max().unwrap();
    let is_spare = |name: &str| name.starts_with("spare-") && name.ends_with(".log");
    for node in &cluster.nodes {
        eventually("the member has a spare segment", SOON, || {
            let is_durable = node.info_number("durable_index") >= last;
            let mut names = fs::read_dir(inside(node)).unwrap().map(|it| it.unwrap().file_name());
            (is_durable && names.any(|name| is_spare(&name.to_string_lossy()))).then_some(())
        });
    }
}

pub fn is_refused(reply: &Reply) -> bool {
    reply.error().is_some_and(|error| error.starts_with("MISCONF "))
}

/// Writes the keys `k0`, `k1`, …, until over 700 kB are stored and a write is refused. Returns
/// their number.
fn fill_with_keys(client: &mut Resp) -> usize {
    let (value, mut count) = ("x".repeat(4000), 0);
    eventually("the disks are full of data", SOON, || {
        loop {
            let reply = client.call(&["SET", &format!("k{count}"), &value]).unwrap();
            if is_refused(&reply) {
                return (count > 175).then_some(count);
            }
            assert!(reply.is_ok(), "{reply:?}");
            count += 1;
        }
    })
}

#[test]
fn a_leader_whose_log_is_stuck_serves_reads_if_no_other_can_be_elected() {
    let _shared = shared();
    for size in [1, 3] {
        let mut cluster = Cluster::new(size, &["--request-timeout", "3000"]);
        if !may_mount(cluster.scratch.path()) {
            return skip(SMALL_DISK);
        }
        cluster.nodes.iter_mut().for_each(|node| start_on_disk_of(2, node));
        cluster.wait_until_ready();
        let node = &cluster.nodes[0];
        node.resp().set("before", "kept");
        cluster.nodes.iter().for_each(|node| fill(&inside(node).join("ballast")));
        // It is longer than all spare segments, and waits for longer than the disk timeout.
        let keys: String = (0..10).map(|number| format!(" {number:050000}")).collect();
        let reply = ask(&mut node.resp(), &format!("DEL{keys}"));
        assert!(reply.error().is_some_and(|error| error.starts_with("UNKNOWN")), "{reply:?}");
        assert_eq!(node.resp().get("before").as_deref(), Some("kept"));
        if size > 1 {
            // A lag would make every node unready, although each serves reads.
            assert_eq!(node.resp().info("raft_lag_ms"), "0");
            cluster.nodes.iter().for_each(Node::wait_until_ready);
        }

        for node in &cluster.nodes {
            fs::remove_file(inside(node).join("ballast")).unwrap();
        }
        let write = || ask(&mut node.resp(), "SET after 1").is_ok().then_some(());
        eventually("writes are taken again", SOON, write);
    }
}

#[test]
fn deleting_keys_recovers_from_disks_that_are_all_full_of_data() {
    let _shared = shared();
    let Some(mut cluster) = on_small_disks(3) else { return };
    let client = &mut cluster.nodes[0].resp();
    // Accepted, it would block the log for ever.
    assert!(is_refused(&client.call(&["SET", "huge", &"x".repeat(3 << 20)]).unwrap()));
    for key in 0..fill_with_keys(client) {
        assert_eq!(ask(client, &format!("DEL k{key}")).number(), Some(1));
    }
    fill_with_keys(client);
    cluster.nodes[1].kill();
    assert!(ask(client, "FLUSHALL").is_ok());
    fill_with_keys(client);
}

#[test]
fn deletions_give_space_back_after_another_program_has_filled_the_disks() {
    let _shared = shared();
    let keys: Vec<String> = (0..140).map(|key| format!("k{key}")).collect();
    let most_keys = format!("DEL {}", keys[1..].join(" "));
    let cases = [(1, "FLUSHALL", false), (2, most_keys.as_str(), false), (3, "FLUSHALL", true)];
    for (size, deletion, is_log_used_up) in cases {
        let Some(cluster) = on_small_disks(size) else { return };
        let (node, value) = (&cluster.nodes[0], "x".repeat(4000));
        let client = &mut node.resp();
        keys.iter().for_each(|key| insist(client, key, &value));
        wait_for_spare_segments(&cluster);
        cluster.nodes.iter().for_each(|node| fill(&inside(node).join("ballast")));
        // These writes may take the log into its last spare segment, but not past its first half.
        let mut write = || client.call(&["SET", "k0", &value[..1000]]).unwrap();
        (0..20).for_each(|_| drop(write()));
        // A member that has not noticed would accept new data before it frees its space.
        for member in &cluster.nodes {
            eventually("the remedy is to delete most data", SOON, || {
                fill(&inside(member).join("ballast"));
                let has_noticed = member.resp().info("disk_headroom_bytes") == "0"
                    && member.resp().info("disks_refuse_data") == "yes";
                let page = get(member.port, "/api/status", "").1;
                (has_noticed && page.contains("delete most data")).then_some(())
            });
        }
        assert!(is_refused(&write()));
        if is_log_used_up {
            eventually("DEL is refused", SOON, || {
                is_refused(&client.call(&["DEL", &value]).unwrap()).then_some(())
            });
        }
        eventually("the keys are deleted", SOON, || {
            ask(client, deletion).error().is_none().then_some(())
        });
        // Deletions go on while a majority has space, so they may use up all of one member's log.
        // As the manual says, only more space helps that member.
        let is_stuck = |node: &&Node| {
            let log = node.log();
            log.rfind("no space for another log segment") > log.rfind("The disk has space again")
        };
        let has_space = |node: &&Node| node.resp().info("disk_headroom_bytes") != "0";
        let stuck = eventually("the members have freed their space", SOON, || {
            match cluster.nodes.iter().filter(|node| !has_space(node)).collect::<Vec<_>>()[..] {
                [] => Some(None),
                [member] if is_log_used_up && is_stuck(&member) => Some(Some(member)),
                _ => None,
            }
        });
        keys[..10].iter().for_each(|key| insist(client, key, &value));
        if let Some(stuck) = stuck {
            fs::remove_file(inside(stuck).join("ballast")).unwrap();
        }
        wait_until_healthy(node);
    }
}

#[test]
fn without_space_for_a_snapshot_only_commands_that_add_data_are_refused() {
    let _shared = shared();
    let Some(cluster) = on_small_disks(2) else { return };
    let node = &cluster.nodes[0];
    let client = &mut node.resp();
    assert!(ask(client, "MSET a 1 b 2 c 3 d 4").is_ok());
    // A short entry, whose data no disk can hold.
    assert!(ask(client, "SETRANGE large 3000000 x").error().is_none());
    condition(node, "no_disk_space", 3);
    if let Some(mut browser) = Browser::start() {
        let mut page = browser.open(&format!("http://127.0.0.1:{}/", node.port));
        page.shows("#health[data-level=bad]", "few disks have space");
    }
    cluster.nodes.iter().for_each(Node::wait_until_ready);
    let lines = [
        ("SET x 1", "DEL a"),
        ("WITH eventual SET x 1", "WITH eventual DEL b"),
        ("EVAL return(redis.call('SET','x',1)) 0", "EVAL return(redis.call('DEL','c')) 0"),
    ];
    for (adding, deleting) in lines {
        assert!(is_refused(&ask(client, adding)), "{adding}");
        assert_eq!(ask(client, deleting).number(), Some(1), "{deleting}");
    }
    let replies = client.pipeline(&[vec!["SET", "x", "1"], vec!["DEL", "d"]]).unwrap();
    assert!(is_refused(&replies[0]) && replies[1].number() == Some(1), "{replies:?}");
    let replies = client.pipeline(&[vec!["MULTI"], vec!["DEL", "large"], vec!["EXEC"]]).unwrap();
    assert_eq!(replies[2].items()[0].number(), Some(1));
    wait_until_healthy(node);
    eventually("data is accepted", SOON, || ask(client, "SET x 1").is_ok().then_some(()));
}

#[test]
fn nodes_whose_disks_are_all_full_stay_ready_for_reads() {
    let _shared = shared();
    let Some(cluster) = on_small_disks(2) else { return };
    let client = &mut cluster.nodes[0].resp();
    client.set("before", "kept");
    // A smaller snapshot would replace the placeholder, and free the log.
    assert!(ask(client, "SETRANGE large 200000 x").error().is_none());
    cluster.nodes.iter().for_each(|node| fill(&inside(node).join("ballast")));
    // Deletions may use the reserve, so they use it up.
    let key = "x".repeat(4000);
    eventually("deletions are refused", SOON, || {
        is_refused(&client.call(&["DEL", &key]).unwrap()).then_some(())
    });
    for node in &cluster.nodes {
        eventually("it is ready with a full disk", SOON, || {
            let (code, checks) = get(node.port, "/readyz?verbose", "");
            (code == 200 && checks.contains("[~] its disk")).then_some(())
        });
        assert_eq!(node.resp().get("before").as_deref(), Some("kept"));
    }
}

#[test]
fn reads_survive_a_failover_on_full_disks_or_health_says_that_they_fail() {
    let _shared = shared();
    for is_log_stuck in [false, true] {
        let Some(mut cluster) = on_small_disks(3) else { return };
        let client = &mut cluster.nodes[2].resp();
        client.set("before", "kept");
        // A smaller snapshot would replace the placeholder, and free the log.
        assert!(ask(client, "SETRANGE large 200000 x").error().is_none());
        // Ten such keys are longer than all spare segments.
        let (count, len) = if is_log_stuck { (10, 50_000) } else { (1, 4000) };
        let deletion = format!("DEL{}", format!(" {}", "x".repeat(len)).repeat(count));
        eventually("deletions are refused", SOON, || {
            cluster.nodes.iter().for_each(|node| fill(&inside(node).join("ballast")));
            is_refused(&ask(client, &deletion)).then_some(())
        });
        let leads = |node: &Node| node.leader() == Some(node.port);
        let leader = eventually("a node leads", SOON, || cluster.nodes.iter().position(leads));
        cluster.nodes.swap(leader, 0);
        cluster.nodes[0].kill();
        let others = &cluster.nodes[1..];
        if is_log_stuck {
            eventually("health names the cause", SOON, || {
                let page = get(others[0].port, "/api/status", "").1;
                page.contains("strong reads and writes fail").then_some(())
            });
            assert!(ask(&mut others[0].resp(), "WITH eventual GET before") == *"kept");
            others.iter().for_each(|node| fs::remove_file(inside(node).join("ballast")).unwrap());
        }
        for node in others {
            let read = || (ask(&mut node.resp(), "GET before") == *"kept").then_some(());
            eventually("the node serves reads", SOON, read);
        }
    }
}

/// The second group has this many members, with 2 MB of disk each.
fn groups_on_small_disks(size: usize) -> Option<Groups> {
    let mut groups = Groups::new([1, size], &["--request-timeout", "2000"]);
    if !may_mount(groups.first.scratch.path()) {
        skip(SMALL_DISK);
        return None;
    }
    groups.first.start_all();
    groups.second.nodes.iter_mut().for_each(|node| start_on_disk_of(2, node));
    groups.wait_until_ready();
    Some(groups)
}

#[test]
fn a_full_group_with_a_dead_member_takes_the_deletions_of_a_pipeline_from_any_node() {
    let _shared = shared();
    let Some(mut groups) = groups_on_small_disks(3) else { return };
    let key = key_in(UPPER, "large");
    let slot = slot_number(key.as_bytes());
    groups.move_slots(slot..=slot, 2);
    groups.second.nodes[0].kill();
    let [here, there] = [groups.node(1), &groups.second.nodes[2]];
    let small = |node: &Node| format!("{{{key}}}{}", node.port);
    [here, there].iter().for_each(|node| there.resp().set(&small(node), "1"));
    assert!(ask(&mut there.resp(), &format!("SETRANGE {key} 3000000 x")).error().is_none());
    condition(there, "no_disk_space", 3);
    for node in [here, there] {
        let (client, small) = (&mut node.resp(), small(node));
        let replies = client.pipeline(&[vec!["SET", &small, "2"], vec!["DEL", &small]]).unwrap();
        assert!(is_refused(&replies[0]) && replies[1].number() == Some(1), "{replies:?}");
    }
}

#[test]
fn a_flush_from_another_group_frees_a_log_that_takes_no_other_write() {
    let _shared = shared();
    let Some(groups) = groups_on_small_disks(1) else { return };
    let (key, value) = (key_in(UPPER, "large"), "x".repeat(4000));
    let slot = slot_number(key.as_bytes());
    groups.move_slots(slot..=slot, 2);
    let client = &mut groups.node(1).resp();
    (0..140).for_each(|number| insist(client, &format!("{{{key}}}{number}"), &value));
    eventually("DEL is refused", SOON, || {
        fill(&inside(groups.node(2)).join("ballast"));
        is_refused(&ask(client, &format!("DEL {{{key}}}{value}"))).then_some(())
    });
    eventually("the keys are deleted", SOON, || ask(client, "FLUSHALL").is_ok().then_some(()));
    insist(client, &key, &value);
}

#[test]
fn a_node_that_starts_on_a_full_volume_keeps_most_of_its_placeholder() {
    let _shared = shared();
    // The first node only keeps the volume mounted.
    let Some(keeper) = on_small_disks(1) else { return };
    let (mut cluster, volume) = (Cluster::new(1, &[]), inside(&keeper.nodes[0]));
    cluster.nodes[0].dir = volume.join("node");
    cluster.start_all();
    cluster.wait_until_ready();
    let (node, value) = (&mut cluster.nodes[0], "x".repeat(4000));
    (0..140).for_each(|key| insist(&mut node.resp(), &key.to_string(), &value));
    node.stop();
    fill(&volume.join("ballast"));
    node.start();
    node.wait_until_ready();
    condition(node, "no_disk_space", 3);
    fill(&volume.join("ballast"));
    assert!(ask(&mut node.resp(), "FLUSHALL").is_ok());
    insist(&mut node.resp(), "k", &value);
}

#[test]
fn a_move_that_fills_its_destination_ends_and_leaves_it_healthy() {
    let _shared = shared();
    let Some(groups) = groups_on_small_disks(1) else { return };
    let (client, key) = (&mut groups.node(1).resp(), key_in(UPPER, "large"));
    client.set(&key, &"x".repeat(3 << 20));
    let slot = slot_number(key.as_bytes());
    groups.order(slot..=slot, 2, &[]);
    eventually("the move ends", SOON, || groups.row(1).note.contains("disk space").then_some(()));
    groups.wait_until_owned(UPPER, 1);
    wait_until_healthy(groups.node(2));
    assert_eq!(ask(client, &format!("STRLEN {key}")).number(), Some(3 << 20));
}

/// Writes a key. The snapshots that make space for it may take a while.
pub fn insist(client: &mut Resp, key: &str, value: &str) {
    eventually("a write is accepted", SOON, || {
        client.call(&["SET", key, value]).unwrap().is_ok().then_some(())
    });
}

#[test]
fn a_leader_without_space_for_snapshots_causes_no_lasting_oom() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &["--maxmemory", "6mb"]);
    if !may_mount(cluster.scratch.path()) {
        return skip(SMALL_DISK);
    }
    start_on_disk_of(16, &mut cluster.nodes[2]);
    cluster.start_all();
    cluster.wait_until_ready();
    let [other, _, full] = &cluster.nodes[..] else { unreachable!() };
    // The rest has space for some log, but not for a snapshot.
    let ballast = inside(full).join("ballast");
    fs::write(&ballast, vec![1; 12 << 20]).unwrap();
    let client = &mut other.resp();
    assert!(ask(client, "SETRANGE large 4500000 x").error().is_none());
    // The member follows until its log has taken the rest. These writes would fill its memory too.
    (0..500).for_each(|_| insist(client, "k", &"x".repeat(20_000)));
    insist(client, "k", "last");
    let read = || ask(&mut full.resp(), "GET k");
    eventually("the member refuses", SOON, || is_refused(&read()).then_some(()));
    fs::remove_file(ballast).unwrap();
    eventually("the member follows again", SOON, || (read() == *"last").then_some(()));
}

#[test]
fn a_member_without_space_for_the_snapshot_of_its_leader_says_so_and_gets_a_smaller_one() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &["--maxmemory", "16mb"]);
    if !may_mount(cluster.scratch.path()) {
        return skip(SMALL_DISK);
    }
    let [small, _, leader] = &mut cluster.nodes[..] else { unreachable!() };
    small.kill();
    fs::remove_dir_all(&small.dir).unwrap();
    let client = &mut leader.resp();
    assert!(ask(client, "SETRANGE large 3000000 x").error().is_none());
    eventually("the leader has dropped its first entries", SOON, || {
        insist(client, "k", &"x".repeat(100_000));
        (leader.log().matches("Snapshot at index").count() >= 4).then_some(())
    });
    start_on_disk_of(2, small);
    assert_eq!(condition(small, "disk_full", 3)["node"], small.port);
    assert!(ask(client, "FLUSHALL").is_ok());
    wait_until_healthy(leader);
}

#[test]
fn the_tombstones_for_a_dead_member_do_not_fill_the_disks() {
    let _shared = shared();
    let Some(mut cluster) = on_small_disks(3) else { return };
    cluster.nodes[0].kill();
    let client = &mut cluster.nodes[2].resp();
    for job in 0..400 {
        let key = format!("{job:04000}");
        insist(client, &key, "1");
        assert_eq!(client.call(&["DEL", &key]).unwrap().number(), Some(1), "job {job}");
    }
}

#[test]
fn the_metrics_follow_the_free_space_and_warn_before_data_is_refused() {
    let _shared = shared();
    let Some(cluster) = on_small_disks(1) else { return };
    let node = &cluster.nodes[0];
    let shows = |name: &str, kilobytes: Range<u64>| {
        eventually(&format!("{name} is {kilobytes:?} kB"), SOON, || {
            let metrics = get(node.port, "/metrics", "").1;
            let bytes: u64 =
                metrics.lines().find_map(|it| it.strip_prefix(name))?.trim().parse().ok()?;
            kilobytes.contains(&(bytes >> 10)).then_some(())
        });
    };
    // A segment and a spare take 128 kB. The reserve is as large, with a placeholder of 32 kB.
    shows("nodesync_disk_free_bytes", 1868..1888);
    fs::write(inside(node).join("ballast"), vec![1; 1750 << 10]).unwrap();
    shows("nodesync_disk_free_bytes", 118..138);
    shows("nodesync_disk_headroom_bytes", 20..40);
    condition(node, "disk_low", 0);
    node.resp().set("still", "accepted");
}

#[test]
fn the_state_before_a_flush_gives_way_before_a_write_is_refused() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &FLAGS[..4]);
    if !may_mount(cluster.scratch.path()) {
        return skip(SMALL_DISK);
    }
    start_on_disk_of(64, &mut cluster.nodes[0]);
    cluster.wait_until_ready();
    let node = &cluster.nodes[0];
    await_level(node, 9);
    let kept = || node.resp().info("kept_flushes_bytes").parse::<u64>().unwrap();
    let client = &mut node.resp();
    client.set("flushed", &"x".repeat(3 << 20));
    outrun_log(node);
    assert!(ask(client, "FLUSHALL").is_ok());
    outrun_log(node);
    eventually("the state is kept", SOON, || (kept() >= 3 << 20).then_some(()));
    // One call takes the space. A growing file would also take the space that the node frees.
    let ballast = File::create(inside(node).join("ballast")).unwrap();
    eventually("the volume is full", SOON, || {
        let volume = rustix::fs::fstatvfs(&ballast).unwrap();
        nodesync::platform::files::allocate(&ballast, volume.f_bavail * volume.f_frsize).ok()
    });
    (0..3).for_each(|_| client.set("k", &"x".repeat(100_000)));
    eventually("the state has gone", SOON, || (kept() == 0).then_some(()));
}
