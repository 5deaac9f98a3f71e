//! A slow read holds up no other client: at its own group, through another group, or in MULTI.

use std::thread;

use super::{ask, expect};
use crate::common::busy;
use crate::common::client::Reply;
use crate::common::cluster::Node;
use crate::common::groups::{Groups, UPPER, key_in};

const MEMBERS: u64 = 20_000;

/// The number of keys in a slow ZINTERCARD.
const OPERANDS: usize = 150;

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
    let members: String = (0..MEMBERS).map(|number| format!(" 1 {number}")).collect();
    expect(&mut groups.node(2).resp(), &format!("ZADD {large}{members}"), &format!(":{MEMBERS}"));
    // The copies share their pages.
    let copies: Vec<String> = (0..OPERANDS).map(|number| format!("{{{large}}}{number}")).collect();
    let requests: Vec<_> = copies.iter().map(|copy| vec!["COPY", &large, copy]).collect();
    groups.node(2).resp().pipeline(&requests).unwrap();
    let count = OPERANDS.to_string();
    let mut read = vec!["ZINTERCARD", &count];
    read.extend(copies.iter().map(String::as_str));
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
