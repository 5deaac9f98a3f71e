//! Groups at different feature levels, as in a rolling upgrade.

use nodesync::rdb::{Family, payload};
use nodesync::types::Value;
use nodesync::types::dump::pack;

use super::{ask, assert_error, expect, slot_of};
use crate::common::client::{Reply, Resp};
use crate::common::cluster::{Node, contents};
use crate::common::groups::{Groups, LOWER, UPPER, key_in};
use crate::common::{SOON, eventually, shared};

const HELD: &str = "--feature-level=6";

const LIBRARY: &str = "#!lua name=library\nredis.register_function('one', function() return 1 end)";

const REFUSAL: &[&str] = &["ERR Command not allowed until all nodes are upgraded"];

/// Restarts a node without its limit, and waits until its group has a higher level.
fn upgrade(node: &mut Node) {
    node.stop();
    node.flags.retain(|flag| flag != HELD);
    node.start();
    node.wait_until_ready();
    let is_raised = || (node.resp().info("feature_level") != "6").then_some(());
    eventually("the level rises", SOON, is_raised);
}

/// Sends the lines in a transaction, and fails unless all of it is refused.
#[track_caller]
fn assert_exec_is_refused(client: &mut Resp, lines: &[&str]) {
    expect(client, "MULTI", "+OK");
    lines.iter().for_each(|line| expect(client, line, "+QUEUED"));
    assert_error(&ask(client, "EXEC"), REFUSAL);
}

#[test]
fn a_group_gets_no_command_and_no_library_above_its_level_from_another_group() {
    let _shared = shared();
    let mut groups = Groups::new([1, 1], &[]);
    // Both groups begin at level 6, because no slot moves down to a lower level.
    groups.first.nodes[0].flags.push(HELD.into());
    groups.second.nodes[0].flags.push(HELD.into());
    groups.start_all();
    groups.wait_until_ready();
    groups.move_slots(UPPER, 2);
    upgrade(&mut groups.first.nodes[0]);

    let (key, client) = (key_in(UPPER, "far"), &mut groups.node(1).resp());
    let (add, count) = (format!("XADD {key} 1-1 f v"), format!("INCR {key}"));
    for line in [&add, &format!("PFADD {key} a"), &format!("XREAD BLOCK 0 STREAMS {key} 0")] {
        assert_error(&ask(client, line), REFUSAL);
    }
    assert_error(&ask(client, "KEYRANGE - +"), REFUSAL);
    assert_error(&client.call(&["FUNCTION", "LOAD", LIBRARY]).unwrap(), REFUSAL);
    assert_exec_is_refused(client, &[&count, &add]);
    assert_exec_is_refused(client, &[&format!("EVAL return(1) 1 {key}"), &count, &add]);
    let script = "return redis.call('XADD', KEYS[1], '*', 'f', 'v')";
    assert_error(&client.call(&["EVAL", script, "1", &key]).unwrap(), REFUSAL);
    expect(client, &format!("EXISTS {key}"), ":0");

    // The neighbours of a refused command are done, and DUMP takes its older form.
    let lines = [&count, &add, &count].map(|line| line.split(' ').collect::<Vec<_>>());
    let replies = client.pipeline(&lines).unwrap();
    assert_eq!(replies.iter().map(|it| it.number()).collect::<Vec<_>>(), [Some(1), None, Some(2)]);
    // The level of the asked node chooses the format of the payload.
    let dumped = [1, 2].map(|group| ask(&mut groups.node(group).resp(), &format!("DUMP {key}")));
    let two = Value::from(*b"2");
    let payloads = [payload::dump(&two, Family::Redis), pack(&two)];
    assert_eq!(dumped, payloads.map(|payload| Reply::Bulk(payload.to_vec())));
    expect(client, &format!("DEL {key}"), ":1");

    upgrade(&mut groups.second.nodes[0]);
    eventually("XADD is allowed", SOON, || (ask(client, &add) == *"1-1").then_some(()));
}

#[test]
fn a_transaction_gives_an_older_group_the_older_form_of_a_command_or_nothing() {
    let _shared = shared();
    let mut groups = Groups::halved([1, 1], &["--feature-level=8"]);
    let node = &mut groups.first.nodes[0];
    node.stop();
    node.flags.retain(|flag| flag != "--feature-level=8");
    node.start();
    node.wait_until_ready();
    let client = &mut node.resp();
    eventually("the level rises", SOON, || (client.info("feature_level") != "8").then_some(()));

    let (near, far) = (key_in(LOWER, "near"), key_in(UPPER, "far"));
    let add = format!("ZADD {far} inf m");
    eventually("the other group serves", SOON, || ask(client, &add).number());
    let newer = format!("ZUNIONSTORE {far} 1 {far} AGGREGATE COUNT");
    assert_error(&ask(client, &newer), REFUSAL);
    assert_exec_is_refused(client, &[&format!("INCR {near}"), &newer]);
    let script = "redis.call('INCR', KEYS[1]) redis.pcall('BITOP', 'ONE', KEYS[2], KEYS[2])";
    assert_error(&client.call(&["EVAL", script, "2", &near, &far]).unwrap(), REFUSAL);
    expect(client, &format!("EXISTS {near}"), ":0");

    // Only the older form of this command fails.
    let corrected = format!("ZADD {far} NX INCR -inf m");
    assert_error(&ask(client, &corrected), &["NaN"]);
    for neighbour in [format!("INCR {near}"), format!("EVAL return(1) 1 {far}")] {
        expect(client, "MULTI", "+OK");
        expect(client, &neighbour, "+QUEUED");
        expect(client, &corrected, "+QUEUED");
        expect(client, "EXEC", "[:1, -ERR resulting score is not a number (NaN)]");
    }
}

#[test]
fn a_group_below_the_level_of_functions_gets_the_users_without_the_libraries() {
    let _shared = shared();
    let mut groups = Groups::new([1, 1], &[]);
    groups.first.start_all();
    groups.first.wait_until_ready();
    let first = &mut groups.node(1).resp();
    assert_eq!(first.call(&["FUNCTION", "LOAD", LIBRARY]).unwrap(), *"library");
    groups.second.nodes[0].flags.push(HELD.into());
    groups.start_all();
    groups.wait_until_ready();

    expect(first, "ACL SETUSER worker on", "+OK");
    let second = &mut groups.node(2).resp();
    eventually("the user comes", SOON, || {
        (ask(second, "ACL USERS").items().len() == 2).then_some(())
    });
    let name = b"register_function";
    let has_library = |(_, bytes): &(_, Vec<u8>)| bytes.windows(name.len()).any(|it| it == name);
    let files = contents(&groups.node(2).dir);
    assert!(!files.iter().any(has_library), "an older program could not read the log");

    upgrade(&mut groups.second.nodes[0]);
    let second = &mut groups.node(2).resp();
    eventually("the library comes", SOON, || ask(second, "FCALL one 0").number());
}

#[test]
fn a_move_ends_when_its_source_rises_above_the_level_of_its_destination() {
    let _shared = shared();
    let mut groups = Groups::new([3, 1], &[]);
    // The leader of the source stays, and with it the attempt.
    groups.first.nodes[0].flags.push(HELD.into());
    groups.second.nodes[0].flags.push(HELD.into());
    groups.start_all();
    groups.wait_until_ready();
    let leader = &mut groups.first.nodes[2].resp();
    leader.set("{slot}ballast", &"x".repeat(100_000));
    let before: u64 = groups.node(2).resp().info("raft_commit_index").parse().unwrap();
    groups.order(slot_of("{slot}"), 2, &["RATE", "1"]);
    // `offer` and `arrive`; the pause after them lasts for a day.
    eventually("the copy has begun", SOON, || {
        let index: u64 = groups.node(2).resp().info("raft_commit_index").parse().unwrap();
        (index >= before + 2).then_some(())
    });
    upgrade(&mut groups.first.nodes[0]);
    eventually("XADD is allowed", SOON, || {
        (ask(leader, "XADD {slot}stream 1-1 f v") == *"1-1").then_some(())
    });

    groups.order(slot_of("{slot}"), 2, &[]);
    eventually("the order ends", SOON, || groups.row(1).moving.is_empty().then_some(()));
    assert!(groups.row(2).slots.is_empty());
    assert!(groups.row(1).note.contains("lower feature level"), "{:?}", groups.row(1));
}
