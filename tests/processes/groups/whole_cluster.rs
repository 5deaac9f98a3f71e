//! A listener at any node hears the whole cluster: notifications, PUBSUB and `CHANGES … CLUSTER`.

use super::{Side, ask, assert_error, expect, slot_of};
use crate::common::client::{Reply, Resp};
use crate::common::cluster::Cluster;
use crate::common::groups::Groups;
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};

#[test]
fn notifications_and_pubsub_cover_all_groups_also_after_a_failover() {
    let _shared = shared();
    // Without `--feed-memory`: notifications do not need it.
    let mut groups = Groups::halved([1, 3], &[]);
    subscribers_of_all_nodes_count(&groups);
    assert_error(&ask(&mut groups.node(1).resp(), "CHANGES SINCE $ CLUSTER"), &["--feed-memory"]);
    Side::both(&groups).iter().for_each(the_first_event_after_a_reply_is_heard);

    let (mut client, mut listener) = (groups.node(1).resp(), groups.node(1).resp());
    expect(&mut client, "CONFIG SET notify-keyspace-events E$", "+OK");
    ask(&mut listener, "SUBSCRIBE __keyevent@0__:set");
    let keys: Vec<String> = (0..20).map(|it| groups.key_of(2, &format!("k{it}:"))).collect();
    for (number, key) in keys.iter().enumerate() {
        if number == keys.len() / 2 {
            // The leader has served the listener's node so far.
            groups.second.nodes[2].kill();
        }
        // A second attempt writes nothing if the first one has.
        let mut set = || ask(&mut client, &format!("SET {key} 1 NX")).error().is_none();
        eventually("a write", SOON, || set().then_some(()));
    }
    keys.iter().for_each(|key| assert_eq!(message(&mut listener), *key));
}

fn message(listener: &mut Resp) -> String {
    listener.receive().unwrap().items().last().unwrap().text()
}

fn subscribers_of_all_nodes_count(groups: &Groups) {
    let mut listeners: Vec<Resp> = groups.nodes().map(|node| node.resp()).collect();
    for (number, listener) in listeners.iter_mut().enumerate() {
        ask(listener, "SUBSCRIBE news");
        ask(listener, &format!("SSUBSCRIBE shard{number}"));
        ask(listener, &format!("PSUBSCRIBE pattern{}", number % 2));
    }
    for group in [1, 2] {
        let client = &mut groups.node(group).resp();
        // A node counts the members of which it has heard.
        let has_all =
            |reply: Reply| (format!("{reply:?}") == r#"["news", :4, "x", :0]"#).then_some(());
        eventually("four subscribers", SOON, || has_all(ask(client, "PUBSUB NUMSUB news x")));
        expect(client, "PUBSUB CHANNELS", r#"["news"]"#);
        expect(client, "PUBSUB SHARDCHANNELS *[03]", r#"["shard0", "shard3"]"#);
        expect(client, "PUBSUB NUMPAT", ":2");
        expect(client, "CLIENT SETNAME slot-aware", "+OK");
        expect(client, "PUBSUB NUMSUB news", r#"["news", :1]"#);
    }
}

fn the_first_event_after_a_reply_is_heard(side: &Side<'_>) {
    let [client, listener, slot_aware] = &mut [(); 3].map(|()| side.node.resp());
    let (own, foreign, writer) = (side.own("n"), side.foreign("n"), &mut side.other.resp());
    expect(client, "CONFIG SET notify-keyspace-events K$", "+OK");
    expect(slot_aware, "CLIENT SETNAME slot-aware", "+OK");
    ask(slot_aware, "PSUBSCRIBE __keyspace@*");
    writer.set(&foreign, "unheard");
    ask(listener, "PSUBSCRIBE *");
    expect(writer, &format!("APPEND {foreign} x"), ":8");
    assert_eq!(message(listener), "append");
    // The class of this event is not wanted yet.
    expect(writer, &format!("EXPIRE {foreign} 1000"), ":1");
    expect(client, "CONFIG SET notify-keyspace-events KA", "+OK");
    expect(writer, &format!("DEL {foreign}"), ":1");
    assert_eq!(message(listener), "del");
    writer.set(&own, "1");
    assert_eq!([message(listener), message(slot_aware)], ["set", "set"]);
    expect(client, "CONFIG SET notify-keyspace-events K", "+OK");
}

/// The position after a reply of `CHANGES … CLUSTER`, and its changes.
#[track_caller]
fn changes(client: &mut Resp, since: &str, options: &str) -> (String, Vec<Reply>) {
    let reply = ask(client, format!("CHANGES SINCE {since} CLUSTER {options}").trim());
    assert!(reply.error().is_none(), "{reply:?}");
    (reply.items()[0].text(), reply.items()[1].items().to_vec())
}

#[test]
fn the_feed_of_a_cluster_keeps_the_order_of_a_key_that_moves() {
    let _shared = shared();
    let flags = ["--feed-memory", "1mb"];
    let groups = Groups::halved([1, 1], &flags);
    let mut clients = [1, 2].map(|group| groups.node(group).resp());
    let (mut position, _) = changes(&mut clients[0], "$", "");
    let key = groups.key_of(2, "counter");
    for to in [1, 2, 1] {
        (0..3)
            .for_each(|_| assert!(ask(&mut clients[0], &format!("INCR {key}")).error().is_none()));
        groups.move_slots(slot_of(&key), to);
    }
    expect(&mut clients[1], &format!("INCR {key}"), ":10");
    let mut seen = Vec::new();
    for turn in 0.. {
        let (next, found) = changes(&mut clients[turn % 2], &position, "COUNT 2 MATCH counter*");
        if std::mem::replace(&mut position, next.clone()) == next {
            break;
        }
        let word = |it: &Reply| it.items()[if it.items()[1] == *"incrby" { 3 } else { 1 }].text();
        seen.extend(found.iter().map(word));
    }
    let moved = "slots_out slots_in";
    assert_eq!(seen.join(" "), format!("1 2 3 {moved} 4 5 6 {moved} 7 8 9 {moved} 10"));

    // A blocked reader wakes for the other group.
    let far = groups.key_of(2, "far");
    clients[0]
        .send(&["CHANGES", "SINCE", &position, "CLUSTER", "COMMANDS", "BLOCK", "5000"])
        .unwrap();
    expect(&mut clients[1], &format!("SADD {far} a"), ":1");
    let reply = clients[0].receive().unwrap();
    let change = reply.items()[1].items()[0].items();
    assert!(change[0].text().starts_with("2:"), "{change:?}");
    assert_eq!(format!("{:?}", change[3]), format!(r#"[["SADD", "{far}", "a"]]"#));
    a_flush_names_its_slots(&mut clients[0], &reply.items()[0].text());
    for wrong in ["7", "1:", "1:2,1:3", "1:2-3-4", "4294967296:1"] {
        let reply = ask(&mut clients[0], &format!("CHANGES SINCE {wrong} CLUSTER"));
        assert_error(&reply, &["invalid position"]);
    }

    // A program needs no other command while its cluster has one group.
    let single = Cluster::start(1, &flags);
    let client = &mut single.nodes[0].resp();
    let (position, _) = changes(client, "$", "BLOCK 1");
    client.set("key", "value");
    assert_eq!(changes(client, &position, "").1[0].items()[3], *"value");
}

#[test]
fn only_a_reader_that_lags_behind_the_drain_of_a_removed_group_has_a_gap() {
    let _shared = shared();
    let mut groups = Groups::halved([1, 1], &["--feed-memory", "1mb"]);
    let client = &mut groups.node(1).resp();
    let (early, _) = changes(client, "$", "");
    let key = groups.key_of(2, "counter");
    expect(client, &format!("INCR {key}"), ":1");
    groups.move_slots(8_192..=16_383, 1);
    let (late, _) = changes(client, "$", "");
    let (code, _, said) = run(&format!("slots remove 2 --node {}", groups.node(1).port));
    assert_eq!(code, Some(0), "{said}");
    groups.second.nodes[0].kill();
    expect(client, &format!("INCR {key}"), ":2");
    assert_eq!(changes(client, &late, "MATCH counter*").1[0].items()[3], *"2");
    // The pages before the first arrival are whole.
    let mut position = early;
    eventually("the reader is told of its gap", SOON, || {
        let reply = ask(client, &format!("CHANGES SINCE {position} CLUSTER MATCH counter*"));
        if reply.error().is_some() {
            assert_error(&reply, &["COMPACTED 1:"]);
            return Some(());
        }
        assert!(reply.items()[1].items().is_empty(), "{reply:?}");
        position = reply.items()[0].text();
        None
    });
}

fn a_flush_names_its_slots(client: &mut Resp, position: &str) {
    expect(client, "FLUSHALL", "+OK");
    let (_, flushes) = changes(client, position, "");
    let slots: Vec<String> = flushes.iter().map(|flush| flush.items()[2].text()).collect();
    assert!(slots.len() == 2 && slots[0].starts_with("0-8191,"), "{flushes:?}");
    let reply = ask(client, &format!("CHANGES SINCE {position} CLUSTER COMMANDS"));
    assert_error(&reply, &["COMPACTED 1:"]);
}
