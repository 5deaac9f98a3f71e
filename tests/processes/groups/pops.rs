//! Clients that wait for elements of another group's keys, and of keys that move.

use std::net::Shutdown;
use std::time::Duration;

use rustix::process::Signal;

use super::{Side, ask, assert_error, expect, slot_of};
use crate::common::client::Resp;
use crate::common::cluster::Node;
use crate::common::groups::Groups;
use crate::common::{SOON, eventually, shared};
use crate::data::queues::share_jobs;

#[test]
fn blocking_pops_reach_the_other_group_and_follow_their_key() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    for side in Side::both(&groups) {
        let (key, pusher) = (side.foreign("queue"), &mut side.other.resp());
        expect(&mut side.node.resp(), &format!("BLPOP {key} 0.01"), "nil");
        let mut worker = blocked(side.node, &key);
        expect(pusher, &format!("RPUSH {key} first second"), ":2");
        assert_eq!(worker.receive().unwrap().items()[1], *"first");
        expect(&mut worker, &format!("BLPOP {key} 0"), &format!(r#"["{key}", "second"]"#));
        a_client_that_hangs_up_takes_no_element(&side);
        pops_wait_for_keys_of_both_groups(&side);
        streams_of_both_groups_are_awaited(&side);
        a_later_client_does_not_overtake(&side);
    }

    // The key leaves the group of one worker, and comes to that of the other.
    let key = groups.key_of(1, "moving");
    for to in [2, 1] {
        let workers = [1, 2].map(|group| blocked(groups.node(group), &key));
        groups.move_slots(slot_of(&key), to);
        expect(&mut groups.node(1).resp(), &format!("RPUSH {key} a b c"), ":3");
        let mut popped = workers.map(|mut worker| worker.receive().unwrap().items()[1].text());
        popped.sort();
        assert_eq!(popped, ["a", "b"]);
        expect(&mut groups.node(2).resp(), &format!("LPOP {key} 5"), r#"["c"]"#);
    }
}

#[test]
fn clients_of_another_group_keep_their_order_their_share_and_their_rights() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let [side, _] = Side::both(&groups);
    let (key, pusher) = (side.foreign("queue"), &mut side.other.resp());

    let mut earlier = blocked(side.node, &key);
    let mut later = side.node.resp();
    send(&mut later, &format!("BLPOP {key} 0"));
    wait_until_blocked(side.node, "2");
    for (worker, job) in [(&mut earlier, "first"), (&mut later, "second")] {
        expect(pusher, &format!("RPUSH {key} {job}"), ":1");
        assert_eq!(worker.receive().unwrap().items()[1], *job);
    }

    let (put, wait) = (format!("RPUSH {key} job"), format!("BLPOP {key} 0"));
    let shares = share_jobs(&[side.other, side.node], (&put, &wait), 20);
    assert!(shares.iter().all(|jobs| *jobs >= 4), "{shares:?}");

    let admin = &mut side.node.resp();
    expect(admin, "ACL SETUSER worker on >secret ~* +@all", "+OK");
    expect(&mut earlier, "AUTH worker secret", "+OK");
    earlier.send(&["BLPOP", &key, "0"]).unwrap();
    wait_until_blocked(side.node, "1");
    expect(admin, "ACL SETUSER worker resetkeys", "+OK");
    expect(pusher, &put, ":1");
    assert_error(&earlier.receive().unwrap(), &["NOPERM"]);
    expect(pusher, &format!("LLEN {key}"), ":1");
}

#[test]
fn waits_outlast_a_stuck_transaction_and_a_failover() {
    let _shared = shared();
    let mut groups = Groups::halved([1, 3], &[]);
    let [locked, shared, free] = ["locked", "shared", "free"].map(|it| groups.key_of(1, it));
    let (far, admin) = (groups.key_of(2, "far"), &mut groups.node(1).resp());
    let waits = [format!("{locked} {shared}"), shared.clone(), free.clone(), far.clone()];
    let mut workers = Vec::new();
    for keys in waits {
        workers.push(blocked_by(groups.node(1), &format!("BLPOP {keys} 0")));
    }

    // Group 2 decides the transactions of its nodes, and cannot without a majority.
    let mut writer = groups.node(2).resp();
    groups.second.nodes[1..].iter().for_each(|node| node.signal(Signal::STOP));
    let lines = ["MULTI", &format!("RPUSH {locked} x"), &format!("SET {{{far}}}y 1"), "EXEC"];
    lines.iter().for_each(|line| send(&mut writer, line));
    eventually("the key is locked", SOON, || {
        let mut reader = groups.node(1).resp();
        reader.stream().set_read_timeout(Some(Duration::from_millis(200))).unwrap();
        reader.call(&["LLEN", &locked]).err()
    });
    for (key, worker) in [(&shared, 1), (&free, 2)] {
        expect(admin, &format!("RPUSH {key} job"), ":1");
        assert_eq!(workers[worker].receive().unwrap().items()[1], *"job");
    }
    groups.second.nodes[1..].iter().for_each(|node| node.signal(Signal::CONT));
    // The transaction may have committed or not.
    eventually("the lock ends", SOON, || ask(admin, &format!("RPUSH {locked} x")).number());
    assert_eq!(workers[0].receive().unwrap().items()[1], *"x");

    let leader = eventually("group 2 has a leader", SOON, || groups.node(2).leader());
    groups.second.nodes.iter_mut().find(|node| node.port == leader).unwrap().kill();
    expect(admin, &format!("RPUSH {far} job"), ":1");
    assert_eq!(workers[3].receive().unwrap().items()[1], *"job");
}

fn pops_wait_for_keys_of_both_groups(side: &Side<'_>) {
    let (near, far, pusher) = (side.own("both"), side.foreign("both"), &mut side.other.resp());
    for (keys, filled) in [([&near, &far], &far), ([&far, &near], &near), ([&near, &far], &near)] {
        let mut worker = blocked_by(side.node, &format!("BRPOP {} {} 0", keys[0], keys[1]));
        expect(pusher, &format!("RPUSH {filled} job"), ":1");
        assert_eq!(format!("{:?}", worker.receive().unwrap()), format!(r#"["{filled}", "job"]"#));
    }
    expect(&mut side.node.resp(), &format!("BRPOP {near} {far} 0.01"), "nil");
    for (from, to) in [(&near, &far), (&far, &near)] {
        let mut worker = blocked_by(side.node, &format!("BLMOVE {from} {to} LEFT LEFT 0"));
        expect(pusher, &format!("RPUSH {from} job"), ":1");
        assert_eq!(worker.receive().unwrap(), *"job");
        expect(pusher, &format!("LMPOP 2 {from} {to} LEFT"), &format!(r#"["{to}", ["job"]]"#));
    }
}

fn streams_of_both_groups_are_awaited(side: &Side<'_>) {
    let (near, far, writer) = (side.own("log"), side.foreign("log"), &mut side.other.resp());
    let consume = format!("XREADGROUP GROUP g c BLOCK 0 STREAMS {near} {far} > >");
    for key in [&near, &far] {
        expect(writer, &format!("XGROUP CREATE {key} g $ MKSTREAM"), "+OK");
    }
    for key in [&near, &far] {
        let lines = [&format!("XREAD BLOCK 0 STREAMS {near} {far} $ $"), &consume];
        let readers = lines.map(|line| blocked_by(side.node, line));
        expect(writer, &format!("XADD {key} 1-1 f v"), r#""1-1""#);
        let entries = format!(r#"[["{key}", [["1-1", ["f", "v"]]]]]"#);
        for mut reader in readers {
            assert_eq!(format!("{:?}", reader.receive().unwrap()), entries);
        }
    }
    let mut consumer =
        blocked_by(side.node, &format!("XREADGROUP GROUP g c BLOCK 0 STREAMS {far} >"));
    expect(writer, "FLUSHALL", "+OK");
    assert_error(&consumer.receive().unwrap(), &["NOGROUP"]);
}

fn a_later_client_does_not_overtake(side: &Side<'_>) {
    let (key, later) = (side.foreign("order"), &mut side.node.resp());
    let mut earlier = blocked(side.node, &key);
    let replies = later.pipeline(&[vec!["RPUSH", &key, "job"], vec!["BLPOP", &key, "0.01"]]);
    assert_eq!(format!("{:?}", replies.unwrap()), "[:1, nil]");
    assert_eq!(earlier.receive().unwrap().items()[1], *"job");
    // A client that queues behind another one still finds a key of the wrong type.
    let _earlier = blocked(side.node, &key);
    later.set(&key, "string");
    assert_error(&ask(later, &format!("BLPOP {key} 0")), &["WRONGTYPE"]);
}

fn a_client_that_hangs_up_takes_no_element(side: &Side<'_>) {
    let (key, pusher) = (side.foreign("deserted"), &mut side.other.resp());
    // A process that another test is starting would keep a dropped socket open.
    blocked(side.node, &key).stream().shutdown(Shutdown::Both).unwrap();
    // At once: the node may still watch the key for the client, and pop for it.
    expect(pusher, &format!("RPUSH {key} kept"), ":1");
    wait_until_blocked(side.node, "0");
    expect(pusher, &format!("BLPOP {key} 0"), &format!(r#"["{key}", "kept"]"#));
}

fn send(client: &mut Resp, line: &str) {
    client.send(&line.split(' ').collect::<Vec<_>>()).unwrap();
}

/// A further client of a node, which waits in this command.
fn blocked_by(node: &Node, line: &str) -> Resp {
    let (mut worker, mut admin) = (node.resp(), node.resp());
    let id = ask(&mut worker, "CLIENT ID").number().unwrap();
    send(&mut worker, line);
    let is_blocked = |about: String| about.contains("flags=b").then_some(());
    eventually(line, SOON, || is_blocked(ask(&mut admin, &format!("CLIENT LIST ID {id}")).text()));
    worker
}

/// The only client of a node that waits for an element.
fn blocked(node: &Node, key: &str) -> Resp {
    wait_until_blocked(node, "0");
    blocked_by(node, &format!("BLPOP {key} 0"))
}

#[track_caller]
fn wait_until_blocked(node: &Node, count: &str) {
    let mut client = node.resp();
    let is_reached = || (client.info("blocked_clients") == count).then_some(());
    eventually(&format!("{count} clients are blocked"), SOON, is_reached);
}
