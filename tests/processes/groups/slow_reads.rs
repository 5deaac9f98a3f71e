//! A slow read holds up no other client: at its own group, through another group, or in MULTI.

use std::thread;

use super::{ask, expect};
use crate::common::client::Reply;
use crate::common::cluster::Node;
use crate::common::groups::{Groups, UPPER, key_in};
use crate::common::{SOON, busy, eventually};

const MEMBERS: u64 = 20_000;

/// The number of keys in a slow ZINTERCARD.
const OPERANDS: usize = 150;

/// Writes large sorted sets into the slot of `key`. Returns the words of a ZINTERCARD on them.
fn prepare_slow_read(node: &Node, key: &str) -> Vec<String> {
    let members: String = (0..MEMBERS).map(|number| format!(" 1 {number}")).collect();
    expect(&mut node.resp(), &format!("ZADD {key}{members}"), &format!(":{MEMBERS}"));
    // The copies share their pages.
    let copies: Vec<String> = (0..OPERANDS).map(|number| format!("{{{key}}}{number}")).collect();
    let requests: Vec<_> = copies.iter().map(|copy| vec!["COPY", key, copy]).collect();
    node.resp().pipeline(&requests).unwrap();
    [vec!["ZINTERCARD".into(), OPERANDS.to_string()], copies].concat()
}

/// Sends `requests`, and counts the commands of another client that end before their last reply.
fn calls_beside(node: &Node, requests: &[Vec<&str>], other: &str) -> (usize, Reply) {
    let mut slow = node.resp();
    slow.stream().set_read_timeout(None).unwrap();
    let mut client = node.resp();
    thread::scope(|scope| {
        let replies = scope.spawn(|| slow.pipeline(requests).unwrap());
        let mut count = 0;
        while !replies.is_finished() {
            assert_eq!(ask(&mut client, other).error(), None);
            count += 1;
        }
        (count, replies.join().unwrap().pop().unwrap())
    })
}

#[test]
fn other_clients_are_served_while_a_read_computes() {
    let _busy = busy();
    let groups = Groups::halved([1, 1], &["--io-loops", "1"]);
    let [large, small] = ["large", "small"].map(|name| key_in(UPPER, name));
    let words = prepare_slow_read(groups.node(2), &large);
    let read = Vec::from_iter(words.iter().map(String::as_str));
    let transaction = [vec!["MULTI"], vec!["SET", &small, "0"], read.clone(), vec!["EXEC"]];

    // The read takes as long as thousands of short commands. If it held them up, only the few that
    // came before it would end.
    for node in [groups.node(2), groups.node(1)] {
        let (served, reply) =
            calls_beside(node, std::slice::from_ref(&read), &format!("GET {small}"));
        assert_eq!(reply.number(), Some(MEMBERS));
        assert!(served > 20, "{served}");
        let (served, reply) = calls_beside(node, &transaction, &format!("INCR {small}"));
        assert_eq!(reply.items()[1].number(), Some(MEMBERS));
        assert!(served > 20, "{served}");
    }
}

#[test]
fn a_slow_read_in_a_forwarded_transaction_may_outlast_the_request_timeout() {
    let _busy = busy();
    let mut groups = Groups::new([1, 1], &[]);
    groups.second.nodes[0].flags.push("--request-timeout=1000".into());
    groups.start_all();
    groups.wait_until_ready();
    let words = prepare_slow_read(groups.node(1), "large");
    let read = Vec::from_iter(words.iter().map(String::as_str));
    let transaction = [vec!["MULTI"], vec!["SET", "small", "0"], read, vec!["EXEC"]];

    // On a busy machine, the commit itself may miss that short time-out.
    let reply = eventually("the reply to EXEC", 4 * SOON, || {
        let mut client = groups.node(2).resp();
        client.stream().set_read_timeout(None).unwrap();
        client.pipeline(&transaction).ok()?.pop().filter(|reply| reply.error().is_none())
    });
    assert_eq!(reply.items()[1].number(), Some(MEMBERS));
}
