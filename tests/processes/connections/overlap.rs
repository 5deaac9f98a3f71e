//! A connection's later requests reach the log while its earlier ones cannot commit. The simulator
//! counts the commits of all kinds of pipelines; here sockets and both front ends take part.

use rustix::process::Signal;

use super::frozen_majority::{InLease, await_admission, within_a_lease};
use crate::common::client::{Reply, Resp, ask, request};
use crate::common::cluster::Cluster;
use crate::common::shared;

/// Pieces of a pipeline with one write each, and the last reply to each.
const PIECES: [(&str, i64); 8] = [
    ("INCR $", 1),
    ("PING; INCR $", 2),
    ("PUBLISH $ message; INCR $", 3),
    ("MULTI; INCR $; EXEC", 4),
    ("EVAL return(redis.call('INCR',KEYS[1])) 1 $:script", 1),
    ("EVAL return(redis.call('INCR',KEYS[1])) 1 $:script", 2),
    ("GET $; INCR $:script", 3),
    ("MULTI; EVAL return(redis.call('INCR',KEYS[1])) 1 $:script; EXEC", 4),
];

fn index(leader: &mut Resp, name: &str) -> u64 {
    leader.info(&format!("raft_{name}_index")).parse().unwrap()
}

/// Sends each piece once the leader has appended the one before.
fn send_pieces(client: &mut Resp, key: &str, leader: &mut Resp) -> InLease {
    for (piece, _) in PIECES {
        let (piece, before) = (piece.replace('$', key), index(leader, "last"));
        let encode = |command: &str| request(&command.split(' ').collect::<Vec<_>>());
        client.send_bytes(&piece.split("; ").flat_map(encode).collect::<Vec<_>>()).unwrap();
        await_admission(&piece, || index(leader, "last") > before)?;
    }
    Ok(())
}

fn expect_replies(client: &mut Resp) {
    for (piece, count) in PIECES {
        let mut replies: Vec<Reply> =
            piece.split("; ").map(|_| client.receive().unwrap()).collect();
        assert!(replies.iter().all(|reply| reply.error().is_none()), "{piece}: {replies:?}");
        let sum = Reply::Integer(count);
        let expected = if piece.ends_with("EXEC") { Reply::Array(vec![sum]) } else { sum };
        assert_eq!(replies.pop(), Some(expected), "{piece}");
    }
}

fn later_requests_are_proposed_before_earlier_ones_commit(io: &str) -> InLease {
    let _shared = shared();
    // Two of four members are no majority, but no time-out tells them so.
    let mut cluster = Cluster::new(4, &["--io", io, "--request-timeout", "60000"]);
    cluster.nodes[3].flags.push("--election-timeout=30000".into());
    cluster.start_all();
    cluster.wait_until_ready();
    // Only now: as an interim leader with this timeout, it would hand over after a minute.
    cluster.nodes[2].stop();
    cluster.nodes[2].flags.push("--election-timeout=30000".into());
    cluster.nodes[2].start();
    cluster.wait_until_ready();
    let (stopped, running) = cluster.nodes.split_at(2);
    let (mut leader, mut clients) = (running[1].resp(), Vec::new());
    stopped.iter().for_each(|node| node.signal(Signal::STOP));
    let last = index(&mut leader, "last");
    for (node, key) in running.iter().zip(["at-follower", "at-leader"]) {
        let (mut client, mut subscriber) = (node.resp(), node.resp());
        subscriber.call(&["SUBSCRIBE", key]).unwrap();
        send_pieces(&mut client, key, &mut leader)?;
        assert_eq!(ask(&mut subscriber, "PING").items()[0], *"pong", "no message before its write");
        clients.push((client, subscriber));
    }
    assert!(index(&mut leader, "commit") <= last);
    stopped.iter().for_each(|node| node.signal(Signal::CONT));
    for (client, subscriber) in &mut clients {
        expect_replies(client);
        assert_eq!(subscriber.receive().unwrap().items()[2], *"message");
    }
    Ok(())
}

#[test]
fn a_loop_proposes_later_requests_before_earlier_ones_commit() {
    within_a_lease(|| later_requests_are_proposed_before_earlier_ones_commit("poll"));
}

#[test]
fn a_thread_proposes_later_requests_before_earlier_ones_commit() {
    within_a_lease(|| later_requests_are_proposed_before_earlier_ones_commit("threads"));
}

/// Sends the commands that semicolons separate at once, and returns their replies.
fn pipeline(client: &mut Resp, commands: &str) -> Vec<Reply> {
    let encode = |command: &str| request(&command.split(' ').collect::<Vec<_>>());
    client.send_bytes(&commands.split("; ").flat_map(encode).collect::<Vec<_>>()).unwrap();
    commands.split("; ").map(|_| client.receive().unwrap()).collect()
}

#[test]
fn messages_share_the_entry_of_their_pipeline_and_keep_their_order() {
    const REPEATS: usize = 30;
    let _shared = shared();
    let mut cluster = Cluster::new(3, &[]);
    cluster.start_all();
    cluster.wait_until_ready();
    let mut subscribers: Vec<Resp> = cluster.nodes.iter().map(|node| node.resp()).collect();
    for subscriber in &mut subscribers {
        ask(subscriber, "SUBSCRIBE c");
    }
    let mut client = cluster.nodes[0].resp();
    ask(&mut client, "CONFIG SET notify-keyspace-events E$");
    ask(&mut client, "INCR warm");
    ask(&mut subscribers[0], "SUBSCRIBE __keyevent@0__:set");
    let before = index(&mut client, "applied");
    let piece = "SET a 1; PUBLISH c b; MULTI; SET c 1; PUBLISH c d; EXEC";
    let replies = pipeline(&mut client, &[piece; REPEATS].join("; "));
    assert!(replies.chunks(6).all(|it| it[1] == Reply::Integer(1) && it[5].items()[1] == it[1]));
    assert!(index(&mut client, "applied") - before < REPEATS as u64);
    let piece = "EVAL return(redis.call('PUBLISH','c','e')) 0; PUBLISH c f";
    pipeline(&mut client, &[piece; REPEATS].join("; "));
    ask(&mut client, "PUBLISH c g");
    for (subscriber, first) in subscribers.iter_mut().zip(["a b c d ", "b d ", "b d "]) {
        for message in format!("{}{}g", first.repeat(REPEATS), "e f ".repeat(REPEATS)).split(' ') {
            assert_eq!(subscriber.receive().unwrap().items()[2], *message);
        }
    }
}
