//! Damaged files heal from peers, and a follower beyond the log fetches only what differs.

use std::ops::Range;
use std::{fs, thread};

use rustix::process::Signal;

use super::helpers::{
    VALUE_LEN, assert_filled, await_cold, await_info, cold_cluster, files, fill, force_cold, key,
    send_all, value,
};
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::{Groups, UPPER};
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};
use crate::groups::{assert_error, transaction};
use crate::storage::key_files::{await_level, back_up};

/// Stops the nodes once their logs rely on snapshots of all that was written.
pub fn stop_with_snapshots(nodes: &mut [Node]) {
    for node in nodes.iter() {
        insist(&mut node.resp(), "GET any");
        back_up(node);
    }
    nodes.iter_mut().for_each(Node::stop);
}

/// Flips a bit in each copy of these values that a stopped node has in files with this extension.
pub fn damage(node: &Node, extension: &str, numbers: Range<usize>) {
    let mut found = vec![false; numbers.len()];
    for path in files(node, extension) {
        let mut bytes = fs::read(&path).unwrap();
        let text: String = bytes.iter().map(|byte| char::from(byte & 0x7f)).collect();
        for (number, is_found) in numbers.clone().zip(&mut found) {
            // A checksum may stand in the middle of one part.
            for part in [100..120, 500..520] {
                for (at, _) in text.match_indices(&value(number)[part]) {
                    (bytes[at], *is_found) = (bytes[at] ^ 1, true);
                }
            }
        }
        fs::write(path, bytes).unwrap();
    }
    assert!(!found.contains(&false), "some of {numbers:?} are in no file: {found:?}");
}

/// Repeats a command until its reply is no error, and returns that reply.
#[track_caller]
pub fn insist(client: &mut Resp, line: &str) -> Reply {
    eventually(&format!("{line:.40} succeeds"), SOON, || {
        Some(ask(client, line)).filter(|reply| reply.error().is_none())
    })
}

#[track_caller]
fn await_no_damaged_keys(node: &Node) {
    let is_sound = || node.info_number("damaged_keys") + node.info_number("blocked_entry") == 0;
    eventually("no key is damaged", SOON, || is_sound().then_some(()));
}

#[test]
fn a_hundred_damaged_blocks_heal_under_load_without_a_wrong_reply() {
    const KEYS: usize = 150;
    let _shared = shared();
    let mut cluster = cold_cluster(3, &[]);
    fill(&cluster.nodes[2], 0..KEYS);
    cluster.nodes.iter().for_each(|node| await_cold(node, KEYS));
    stop_with_snapshots(&mut cluster.nodes);
    for (node, numbers) in cluster.nodes.iter().zip([0..33, 33..66, 66..100]) {
        damage(node, "values", numbers);
    }
    cluster.start_all();
    cluster.wait_until_ready();
    // Each node edits keys whose blocks the other nodes need in order to apply the edit.
    let is_edited = |number: usize| number.is_multiple_of(5);
    let edited = |number: usize| format!("#{}", &value(number)[1..]);
    thread::scope(|scope| {
        for (place, node) in cluster.nodes.iter().enumerate() {
            let mut client = node.resp();
            scope.spawn(move || {
                for number in (0..KEYS).map(|it| (it + 35 * (place + 1)) % KEYS) {
                    let mut expected = value(number);
                    if is_edited(number) {
                        insist(&mut client, &format!("SETRANGE {} 0 #", key(number)));
                        expected = edited(number);
                    }
                    let reply = insist(&mut client, &format!("GET {}", key(number)));
                    assert_eq!(reply.text(), expected);
                }
            });
        }
    });
    cluster.nodes.iter().for_each(await_no_damaged_keys);
    assert!(cluster.nodes.iter().any(|node| node.info_number("repaired_keys") > 0));
}

#[test]
fn scrubbing_heals_a_page_of_a_list_that_fits_no_message() {
    const ELEMENTS: usize = 3_500;
    let _shared = shared();
    let mut cluster = cold_cluster(2, &["--scrub-every", "1"]);
    let push = |first| Vec::from_iter((first..first + 500).map(value)).join(" ");
    let pushes = (0..ELEMENTS).step_by(500).map(|first| format!("RPUSH list {}", push(first)));
    send_all(&cluster.nodes[1], pushes);
    let node = &mut cluster.nodes[1];
    await_cold(node, 1);
    stop_with_snapshots(std::slice::from_mut(node));
    damage(node, "values", 2_000..2_001);
    node.start();
    node.wait_until_ready();
    await_info(node, "repaired_keys", 1);
    assert_eq!(insist(&mut node.resp(), "LINDEX list 2000").text(), value(2_000));
    await_no_damaged_keys(node);
}

#[test]
fn without_a_good_copy_a_key_gives_errors_until_it_is_replaced() {
    let _shared = shared();
    let mut cluster = cold_cluster(1, &[]);
    fill(&cluster.nodes[0], 0..10);
    await_cold(&cluster.nodes[0], 10);
    stop_with_snapshots(&mut cluster.nodes);
    let node = &mut cluster.nodes[0];
    damage(node, "values", 0..2);
    node.start();
    node.wait_until_ready();
    for line in ["GET key:0", "APPEND key:1 x"] {
        let reply = ask(&mut node.resp(), line);
        assert!(reply.error().is_some_and(|it| it.starts_with("IOERR")), "{line}: {reply:?}");
    }
    await_info(node, "damaged_keys", 2);
    let (_, page, _) = run(&format!("status --node {}", node.port));
    assert!(page.contains("cannot read 2 keys"), "{page}");
    eventually("the log names the keys", SOON, || node.log().contains("\"key:1\"").then_some(()));
    send_all(node, ["DEL key:0".into()]);
    fill(node, 1..2);
    await_no_damaged_keys(node);
    assert_filled(node, 1..10);
}

#[test]
fn a_damaged_key_fails_only_its_own_commands_in_a_call_of_another_group() {
    let _shared = shared();
    let mut groups = Groups::new([1, 1], &["--request-timeout", "60000"]);
    force_cold(&mut groups.first.nodes[0]);
    groups.start_all();
    groups.wait_until_ready();
    groups.nodes().for_each(|node| await_level(node, 9));
    fill(groups.node(1), 0..2);
    await_cold(groups.node(1), 2);
    stop_with_snapshots(&mut groups.first.nodes);
    damage(groups.node(1), "values", 0..1);
    groups.start_all();
    let mut client = groups.node(2).resp();
    insist(&mut client, "SET n 0");
    // Until the owner has heard the caller's level, it sends an older error.
    let is_refused = |reply: &Reply| reply.error().is_some_and(|it| it.starts_with("IOERR"));
    eventually("the key fails", SOON, || Some(ask(&mut client, "GET key:0")).filter(is_refused));
    let lines =
        ["INCR n", "INCR n", "APPEND key:0 x", "APPEND key:1 x", "APPEND key:0 y", "INCR n"];
    let replies = client.pipeline(&lines.map(|line| Vec::from_iter(line.split(' ')))).unwrap();
    assert!(is_refused(&replies[2]) && is_refused(&replies[4]), "{replies:?}");
    for (at, number) in [(0, 1), (1, 2), (3, VALUE_LEN as i64 + 1), (5, 3)] {
        assert_eq!(replies[at], Reply::Integer(number));
    }
}

#[test]
fn a_blocked_move_into_a_damaged_list_fails_and_the_log_goes_on() {
    let _shared = shared();
    let mut cluster = cold_cluster(1, &[]);
    send_all(&cluster.nodes[0], [0, 1].map(|it| format!("RPUSH {} {}", key(it), value(it))));
    await_cold(&cluster.nodes[0], 2);
    stop_with_snapshots(&mut cluster.nodes);
    let node = &mut cluster.nodes[0];
    damage(node, "values", 0..1);
    node.start();
    node.wait_until_ready();
    let mut clients = [(1, "key:0"), (2, "key:1")].map(|(blocked, destination)| {
        let mut client = node.resp();
        client.send(&["BLMOVE", "jobs", destination, "LEFT", "RIGHT", "0"]).unwrap();
        await_info(node, "blocked_clients", blocked);
        client
    });
    send_all(node, ["RPUSH jobs job other".into()]);
    let reply = clients[0].receive().unwrap();
    assert!(reply.error().is_some_and(|it| it.starts_with("IOERR")), "{reply:?}");
    assert_eq!(clients[1].receive().unwrap().text(), "job");
}

/// A running cluster with the lists `a` and `b`. They hold the values from 0 and from 100 on. Each
/// node has lost the one that `lost` names for its place, and has not noticed that.
fn with_damaged_lists(size: usize, lost: fn(usize) -> usize) -> Cluster {
    let mut cluster = cold_cluster(size, &["--scrub-every", "0", "--request-timeout", "60000"]);
    let elements = |first: usize| Vec::from_iter((first..first + 100).map(value)).join(" ");
    let pushes = [format!("RPUSH a {}", elements(0)), format!("RPUSH b {}", elements(100))];
    send_all(&cluster.nodes[size - 1], pushes);
    cluster.nodes.iter().for_each(|node| await_cold(node, 2));
    stop_with_snapshots(&mut cluster.nodes);
    for (place, node) in cluster.nodes.iter().enumerate() {
        damage(node, "values", lost(place)..lost(place) + 1);
    }
    cluster.start_all();
    cluster.wait_until_ready();
    cluster
}

#[test]
fn only_the_log_names_the_key_that_has_failed_a_save() {
    let _shared = shared();
    let dir = tempfile::tempdir().unwrap();
    let dump = dir.path().join("dump.rdb");
    let mut cluster = cold_cluster(1, &["--dump-file", dump.to_str().unwrap()]);
    cluster.nodes[0].resp().set("secret", &value(0));
    await_cold(&cluster.nodes[0], 1);
    stop_with_snapshots(&mut cluster.nodes);
    let node = &mut cluster.nodes[0];
    damage(node, "values", 0..1);
    node.start();
    node.wait_until_ready();
    let client = &mut node.resp();
    assert!(ask(client, "SAVE").error().is_some());
    assert!(client.info("dump_error").contains("'...' in database 0 is damaged"));
    assert!(!ask(client, "INFO everything").text().contains("'secret'"));
    let is_logged = || node.log().contains("'secret' in database 0 is damaged").then_some(());
    eventually("the log names the key", SOON, is_logged);
}

#[test]
fn errors_that_come_up_while_a_reply_is_written_are_counted() {
    let _shared = shared();
    let cluster = with_damaged_lists(1, |_| 50);
    let client = &mut cluster.nodes[0].resp();
    let replies = transaction(client, &["INCR n", "LINDEX a 50"]);
    assert_error(&replies.items()[1], &["IOERR"]);
    assert_error(&ask(client, "DUMP a"), &["IOERR"]);
    assert_eq!(client.info("errorstat_IOERR"), "count=2");
}

/// The reply to a transaction that repeats these commands 80 times.
fn repeat_atomically(node: &Node, lines: &[&str]) -> Reply {
    let lines = [&["MULTI"][..], &lines.repeat(80), &["EXEC"]].concat();
    let requests: Vec<Vec<&str>> = lines.iter().map(|line| line.split(' ').collect()).collect();
    node.resp().pipeline(&requests).unwrap().pop().unwrap()
}

#[test]
fn edits_that_reach_unknown_damage_without_a_good_copy_fail_and_all_nodes_go_on() {
    let _shared = shared();
    // A plan foresees the pages of pops. The trims meet the damage only in the log.
    for (size, edit) in [(1, "LPOP a"), (1, "LTRIM a 1 -1"), (3, "LTRIM a 1 -1")] {
        let mut cluster = with_damaged_lists(size, |_| 50);
        let reply = repeat_atomically(&cluster.nodes[0], &["INCR n", edit]);
        // A member of a group may answer LOADING or UNKNOWN while it waits for the others.
        assert!(reply.error().is_some_and(|it| size > 1 || it.starts_with("IOERR")), "{reply:?}");
        for node in &cluster.nodes {
            insist(&mut node.resp(), "SET other 1");
        }
        cluster.nodes[0].kill();
        cluster.nodes[0].start();
        // Any leader will do. Blocked members refuse handovers, and each refusal delays the next.
        cluster.nodes[0].wait_until_ready();
        for node in &cluster.nodes {
            assert_eq!(insist(&mut node.resp(), "EXISTS n other"), Reply::Integer(1));
            assert_eq!(insist(&mut node.resp(), "LLEN a"), Reply::Integer(100));
        }
    }
}

#[test]
fn a_void_call_and_a_transaction_across_groups_fail_whole_and_leave_no_lock() {
    let _shared = shared();
    let mut groups = Groups::new([1, 1], &["--scrub-every", "0", "--request-timeout", "60000"]);
    force_cold(&mut groups.first.nodes[0]);
    groups.start_all();
    groups.wait_until_ready();
    groups.nodes().for_each(|node| await_level(node, 9));
    // The tag `a` goes to group 2, and `b` stays.
    groups.move_slots(UPPER, 2);
    let elements = Vec::from_iter((0..100).map(value)).join(" ");
    send_all(groups.node(1), ["DEL ready".into(), format!("RPUSH b {elements}")]);
    await_cold(groups.node(1), 1);
    stop_with_snapshots(&mut groups.first.nodes);
    damage(groups.node(1), "values", 50..51);
    groups.start_all();
    groups.wait_until_ready();
    groups.nodes().for_each(|node| drop(insist(&mut node.resp(), "MSET {a}x 1 {b}x 1")));
    // The forwarded transaction meets the damage in the log. The others meet it in their branch.
    for (group, increment) in [(2, "INCR {b}n"), (2, "INCR {a}n"), (1, "INCR {a}n")] {
        let reply = repeat_atomically(groups.node(group), &[increment, "LTRIM b 1 -1"]);
        assert_error(&reply, &["IOERR"]);
    }
    groups.first.nodes[0].kill();
    groups.start_all();
    let client = &mut groups.node(2).resp();
    for (line, number) in [("LLEN b", 100), ("EXISTS {a}n {b}n", 0), ("DEL b {a}n", 1)] {
        assert_eq!(insist(client, line), Reply::Integer(number), "{line}");
    }
}

/// Two groups, of which the second has committed a transaction. The first is down, and has only
/// prepared these writes. `None` if a time-out has aborted the transaction.
fn with_unfinished_writes(fill: &[String], writes: &[&str]) -> Option<Groups> {
    let mut groups = Groups::new([1, 2], &["--scrub-every", "0"]);
    force_cold(&mut groups.first.nodes[0]);
    groups.start_all();
    groups.wait_until_ready();
    groups.nodes().for_each(|node| await_level(node, 9));
    // The tag `a` goes to group 2, and `b` stays.
    groups.move_slots(UPPER, 2);
    send_all(groups.node(1), ["DEL ready".into()].into_iter().chain(fill.to_vec()));
    await_cold(groups.node(1), fill.len());
    let [follower, leader] = &groups.second.nodes[..] else { panic!("two nodes") };
    let mut client = leader.resp();
    insist(&mut client, "MSET a old {b}x 1");
    insist(&mut client, "GET {b}x");
    follower.signal(Signal::STOP);
    for line in [&["MULTI", "SET a new"][..], writes, &["EXEC"]].concat() {
        client.send(&Vec::from_iter(line.split(' '))).unwrap();
    }
    await_info(groups.node(1), "locked_keys", 1);
    // A replay of `prepare` would need the values. The first write brings a snapshot, and the
    // second one follows its record in the log.
    let prepared = groups.node(1).info_number("raft_commit_index");
    send_all(groups.node(1), [format!("SET {{b}}x {}", value(2))]);
    await_info(groups.node(1), "snapshot_index", prepared);
    send_all(groups.node(1), ["DEL {b}x".into()]);
    groups.first.nodes[0].kill();
    follower.signal(Signal::CONT);
    // This write follows `commit` in the log.
    insist(&mut leader.resp(), "SET {a}later 1");
    let is_committed = insist(&mut leader.resp(), "GET a") == *"new";
    is_committed.then_some(groups)
}

#[test]
fn a_committed_transaction_finishes_once_its_damaged_keys_are_deleted() {
    let _shared = shared();
    let fill = [format!("SET b {}", value(0)), format!("RPUSH {{b}}from {}", value(1))];
    let writes = [
        "INCR {b}n",
        "APPEND b !",
        "LMOVE {b}from {b}to LEFT LEFT",
        "RPUSH {b}to x",
        "COPY b b DB 1",
    ];
    let mut groups = (0..5).find_map(|_| with_unfinished_writes(&fill, &writes)).expect("a commit");
    damage(groups.node(1), "values", 0..2);
    groups.first.nodes[0].flags.push("--request-timeout=3000".into());
    groups.start_all();
    let advice = "'b' in database 0, '{b}from' in database 0, '{b}to' in database 0";
    eventually("the log names the keys", SOON, || {
        let log = groups.node(1).log();
        (log.contains(advice) && log.contains("'b' in database 1")).then_some(())
    });
    assert!(!groups.node(1).log().contains("'{b}n'"));
    assert_eq!(insist(&mut groups.node(2).resp(), "DEL b"), Reply::Integer(1));
    let client = &mut groups.node(1).resp();
    assert_eq!(insist(client, "DEL {b}from {b}to"), Reply::Integer(1));
    // The copy in database 1 still needs the damaged value, so all locks stay.
    let waiting = [["DEL", "{b}n"], ["GET", "b"]].map(|words| {
        let mut client = groups.node(1).resp();
        client.send(&words).unwrap();
        client
    });
    for mut client in waiting {
        assert_error(&client.receive().unwrap(), &["TRYAGAIN"]);
    }
    let other_database = &mut groups.node(2).resp();
    insist(other_database, "SELECT 1");
    assert_eq!(insist(other_database, "DEL b"), Reply::Integer(0));
    assert_eq!(insist(other_database, "EXISTS b"), Reply::Integer(0));
    assert_eq!(insist(client, "GET {b}n"), *"1");
    assert_eq!(insist(client, "EXISTS b {b}from {b}to"), Reply::Integer(0));
    assert_eq!(groups.node(1).info_number("locked_keys"), 0);
    await_no_damaged_keys(groups.node(1));
    groups.first.nodes[0].kill();
    groups.start_all();
    assert_eq!(insist(&mut groups.node(2).resp(), "EXISTS b {b}to {b}n"), Reply::Integer(1));
}

/// Leaves a stopped node whose log has a void increment of `n` by 10, between two by 1. After real
/// damage a snapshot soon covers such an entry, so this function writes the decision itself.
/// Returns the index after the first increment.
fn log_a_void_entry(node: &mut Node) -> u64 {
    // In a suite that is forced cold, a snapshot would cover the entry too.
    node.env.push(("NODESYNC_TIERING", String::new()));
    node.start();
    node.wait_until_ready();
    await_level(node, 9);
    back_up(node);
    let [before, void, _] = ["INCR n", "INCRBY n 10", "INCR n"].map(|line| {
        send_all(node, [line.into()]);
        node.info_number("raft_commit_index")
    });
    node.kill();
    let mut file = ((void - before) as u32).to_le_bytes().to_vec();
    for index in before + 1..=void {
        let (epoch, is_void) = (0_u64, 1);
        file.extend([index, epoch].into_iter().flat_map(u64::to_le_bytes).chain([is_void]));
    }
    file.extend(crc32fast::hash(&file).to_le_bytes());
    fs::write(node.dir.join("void-entries"), file).unwrap();
    before + 1
}

#[test]
fn recover_lists_no_void_write_as_dropped() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let node = &mut cluster.nodes[0];
    let first = log_a_void_entry(node);
    let (port, dir) = (node.port, node.dir.display());
    let (code, output, errors) = run(&format!("recover --yes --before {first} {port} --dir {dir}"));
    assert_eq!(code, Some(0), "{errors}");
    let writes = output.lines().skip(1).take_while(|line| line.starts_with("  "));
    assert_eq!(writes.count(), 1, "{output}");
}

#[test]
fn neither_recover_nor_a_new_member_runs_a_void_entry() {
    let _shared = shared();
    for (size, recovers) in [(1, true), (2, false)] {
        let mut cluster = Cluster::growing(size, &["--request-timeout", "60000"]);
        let node = &mut cluster.nodes[0];
        log_a_void_entry(node);
        if recovers {
            let line = format!("recover --yes {} --dir {}", node.port, node.dir.display());
            let (code, _, errors) = run(&line);
            assert_eq!(code, Some(0), "{errors}");
        }
        for node in &mut cluster.nodes {
            node.start();
            node.wait_until_ready();
            assert_eq!(insist(&mut node.resp(), "GET n").text(), "2");
        }
    }
}

#[test]
fn check_and_recover_refuse_a_damaged_file_of_void_entries() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &[]);
    let node = &mut cluster.nodes[0];
    node.stop();
    fs::write(node.dir.join("void-entries"), "nonsense").unwrap();
    let (port, dir) = (node.port, node.dir.display());
    for line in [format!("check {dir}"), format!("recover --yes {port} --dir {dir}")] {
        let (code, output, errors) = run(&line);
        assert_eq!(code, Some(65), "{line}");
        assert!(format!("{output}{errors}").contains("void-entries is damaged"), "{line}");
    }
}

#[test]
fn members_that_one_entry_blocks_at_different_keys_go_on() {
    let _shared = shared();
    let cluster = with_damaged_lists(2, |place| 100 * place + 50);
    repeat_atomically(&cluster.nodes[0], &["LTRIM a 1 -1", "LTRIM b 1 -1"]);
    for node in &cluster.nodes {
        assert_eq!(insist(&mut node.resp(), "LINDEX a -1").text(), value(99));
        await_no_damaged_keys(node);
    }
}

#[test]
fn members_that_have_lost_different_pages_of_one_list_heal_each_other() {
    let _shared = shared();
    let mut cluster = with_damaged_lists(3, |place| 20 + 25 * place);
    // Only the leader can apply this. Then it lacks the pages that block the others.
    send_all(&cluster.nodes[2], ["LPOP a 50".into(), format!("RPUSH a {}", value(100))]);
    let assert_whole = |node: &Node| {
        let mut client = node.resp();
        for (at, number) in (50..=100).enumerate() {
            assert_eq!(insist(&mut client, &format!("LINDEX a {at}")).text(), value(number));
        }
        await_no_damaged_keys(node);
    };
    cluster.nodes.iter().for_each(assert_whole);
    let furthest = &mut cluster.nodes[2];
    stop_with_snapshots(std::slice::from_mut(furthest));
    let (code, output, errors) = run(&format!("check {}", furthest.dir.display()));
    assert_eq!(code, Some(0), "{output}{errors}");
}

#[test]
fn a_follower_fetches_only_what_differs_after_an_absence_and_after_damage_to_a_key_file() {
    const KEYS: usize = 5_000;
    const DATA_BYTES: u64 = (KEYS * VALUE_LEN) as u64;
    let _shared = shared();
    let flags = ["--snapshot-log", "1mb", "--max-retained-log", "0"];
    let mut cluster = Cluster::start(3, &flags);
    await_level(&cluster.nodes[2], 9);
    fill(&cluster.nodes[2], 0..KEYS);
    let (absent, others) = cluster.nodes.split_first_mut().unwrap();
    let sent = |node: &Node| node.info_number("catch_up_sent_bytes");
    stop_with_snapshots(std::slice::from_mut(absent));
    // The repetitions push the follower's position out of the log.
    let changes = (0..600).map(|it| format!("SET {} {}", key(it % 40), value(KEYS + it % 40)));
    send_all(&others[1], changes.chain((40..50).map(|it| format!("DEL {}", key(it)))));
    others.iter().for_each(|node| drop(back_up(node)));
    let before: u64 = others.iter().map(sent).sum();
    let assert_current = |node: &Node| {
        eventually("it catches up", SOON, || node.log().contains("bytes differed").then_some(()));
        node.wait_until_ready();
        assert_eq!(node.resp().get("key:39"), Some(value(KEYS + 39)));
        assert_eq!(node.resp().get("key:40"), None);
        assert_filled(node, 50..KEYS);
    };
    absent.start();
    assert_current(absent);
    let after: u64 = others.iter().map(sent).sum();
    let bytes = after - before + sent(absent);
    assert!(bytes < DATA_BYTES * 3 / 100, "{bytes} bytes were sent");

    stop_with_snapshots(std::slice::from_mut(absent));
    damage(absent, "keys", 100..101);
    absent.start();
    assert_current(absent);
    let bytes = others.iter().map(sent).sum::<u64>() - after;
    assert!((1..DATA_BYTES / 2).contains(&bytes), "{bytes} bytes were sent");
}
