//! Tests of idle clients: `timeout` closes them, and CLIENT LIST shows their state.

use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use nodesync_base::values::steps;

use super::{connect, expect, expect_end, reply, request};
use crate::Node;
use crate::clients::idle::IdleWatch;
use crate::server_commands::users::UserWatch;
use crate::tests::harness::{start, wait_until_it_serves};
use crate::tests::time::eventually;

/// Starts a node for each front end.
fn with_each_front_end(test: impl Fn(&Node)) {
    for io in ["poll", "threads"] {
        let scratch = tempfile::tempdir().unwrap();
        let node = start(scratch.path(), &["--io", io, "--feed-memory", "1mb"]);
        wait_until_it_serves(&node.shared);
        test(&node);
        node.stop().unwrap();
    }
}

fn ask(stream: &mut TcpStream, words: &[&str], right: &[u8]) {
    stream.write_all(&request(words)).unwrap();
    expect(stream, right, words[0]);
}

#[test]
fn idle_clients_are_closed_but_for_those_that_wait_for_something() {
    with_each_front_end(|node| {
        let [mut idle, mut listener, mut follower, mut busy] =
            [(); 4].map(|()| connect(&node.shared));
        // The idle time counts from this request, not from the change of the limit.
        let began = Instant::now();
        ask(&mut idle, &["PING"], b"+PONG\r\n");
        let subscribed = b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n";
        ask(&mut listener, &["SUBSCRIBE", "news"], subscribed);
        let follow = ["CHANGES", "SINCE", "$", "MATCH", "new", "BLOCK", "9000"];
        follower.write_all(&request(&follow)).unwrap();
        eventually("the follower is served", || node.shared.clients.count() == 3);
        let limited = Instant::now();
        ask(&mut busy, &["CONFIG", "SET", "timeout", "1"], b"+OK\r\n");
        while node.shared.clients.count() > 3 {
            ask(&mut busy, &["PING"], b"+PONG\r\n");
            std::thread::sleep(Duration::from_millis(50));
        }
        assert!(began.elapsed() > Duration::from_secs(1), "{:?}", began.elapsed());
        expect_end(&mut idle, "the idle client");
        // Long enough for another check of the remaining clients.
        while limited.elapsed() < Duration::from_secs(4) {
            ask(&mut busy, &["PING"], b"+PONG\r\n");
            std::thread::sleep(Duration::from_millis(50));
        }
        assert_eq!(node.shared.clients.count(), 3);
        ask(&mut busy, &["PUBLISH", "news", "hi"], b":1\r\n");
        expect(&mut listener, b"*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$2\r\nhi\r\n", "the listener");
        ask(&mut busy, &["SET", "new", "v"], b"+OK\r\n");
        expect(&mut follower, b"*2\r\n:", "the follower of changes");
    });
}

#[test]
#[cfg(debug_assertions)]
fn the_regular_jobs_visit_no_client_that_they_do_not_concern() {
    with_each_front_end(|node| {
        let shared = &node.shared;
        let mut clients = Vec::from_iter((0..50).map(|_| connect(shared)));
        clients.iter_mut().for_each(|client| ask(client, &["PING"], b"+PONG\r\n"));
        let (mut idle, mut users) = (IdleWatch::default(), UserWatch::default());
        let mut visits = || {
            let before = steps::counted();
            idle.close_idle(&shared.clients, Instant::now(), Duration::from_secs(3_600));
            users.look(shared);
            users.look(shared);
            steps::counted() - before
        };
        assert!(visits() >= 50);
        ask(&mut clients[0], &["ACL", "SETUSER", "absent", "on"], b"+OK\r\n");
        assert_eq!(visits(), 0);
        ask(&mut clients[0], &["ACL", "SETUSER", "default", "-monitor"], b"+OK\r\n");
        assert!(visits() >= 50);
    });
}

#[test]
fn client_list_counts_the_commands_since_multi() {
    with_each_front_end(|node| {
        let (mut one, mut other) = (connect(&node.shared), BufReader::new(connect(&node.shared)));
        let mut check = |words: &[&str], answer: &[u8], shown: &str| {
            ask(&mut one, words, answer);
            // The front end publishes the profile only after the client has its reply.
            eventually(shown, || {
                other.get_mut().write_all(&request(&["CLIENT", "LIST", "ID", "1"])).unwrap();
                let line = reply(&mut other);
                // The text is followed by a line feed and the end of the reply.
                other.read_exact(&mut [0; 2]).unwrap();
                line.contains(shown)
            });
        };
        check(&["PING"], b"+PONG\r\n", " flags=N db=0 sub=0 psub=0 ssub=0 multi=-1 ");
        check(&["MULTI"], b"+OK\r\n", " flags=x db=0 sub=0 psub=0 ssub=0 multi=0 ");
        check(&["SET", "k", "v"], b"+QUEUED\r\n", " multi=1 ");
        check(&["PING"], b"+QUEUED\r\n", " multi=2 ");
        check(&["EXEC"], b"*2\r\n+OK\r\n+PONG\r\n", " flags=N db=0 sub=0 psub=0 ssub=0 multi=-1 ");
    });
}
