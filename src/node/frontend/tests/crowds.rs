//! Tests of crowds: clients that log in all get in, and silent connections keep nobody out.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Instant;

use rustls::{ClientConfig, ClientConnection, StreamOwned};

use super::doors::{TlsStream, with_certificate};
use super::{connect, expect, request};
use crate::clients::descriptors::RESERVED;
use crate::clients::silence::LOGIN_TIMEOUT;
use crate::state::shared::Shared;
use crate::tests::time::eventually;

/// Connects a client, and sends only its TLS hello.
fn greeting(shared: &Shared, config: &Arc<ClientConfig>) -> TlsStream {
    let tls = ClientConnection::new(Arc::clone(config), "localhost".try_into().unwrap()).unwrap();
    let mut stream = StreamOwned::new(tls, connect(shared));
    stream.conn.write_tls(&mut stream.sock).unwrap();
    stream
}

fn log_in(stream: &mut (impl Read + Write)) {
    stream.write_all(&request(&["AUTH", "secret"])).unwrap();
    let mut reply = [0; 5];
    stream.read_exact(&mut reply).unwrap();
    assert_eq!(&reply, b"+OK\r\n");
}

#[test]
fn a_crowd_beyond_the_share_is_not_closed_within_its_handshakes() {
    for io in ["poll", "threads"] {
        let flags = ["--io", io, "--requirepass", "secret", "--maxclients", "60"];
        let (_scratch, node, config) = with_certificate(&flags);
        let shared = &node.shared;
        let began = Instant::now();
        let mut crowd = Vec::from_iter((0..60).map(|_| greeting(shared, &config)));
        crowd.iter().for_each(|client| assert_eq!(client.sock.peek(&mut [0]).unwrap(), 1));
        assert!(shared.connections.awaiting_login() > shared.connections.limits().unauthenticated);
        shared.connections.close_overdue_logins(began + LOGIN_TIMEOUT * 9 / 10);
        crowd.iter_mut().for_each(log_in);
        assert_eq!(shared.connections.closed_unauthenticated(), 0, "{io}");
        node.stop().unwrap();
    }
}

#[test]
fn silent_and_trickling_connections_give_way_before_a_handshake() {
    const MAX: usize = 8;
    for io in ["poll", "threads"] {
        let flags = ["--io", io, "--requirepass", "secret", "--maxclients", &MAX.to_string()];
        let (_scratch, node, config) = with_certificate(&flags);
        let shared = &node.shared;
        let mut early = greeting(shared, &config);
        early.sock.peek(&mut [0]).unwrap();
        let mut strangers: Vec<TcpStream> = Vec::new();
        for number in 0..3 * (MAX + RESERVED) {
            // A record of 16 KB, a command, or nothing.
            let beginning =
                [&[22, 3, 1, 63, 0, 1, 0, 62, 0][..], b"*2\r\n$999\r\n", b""][number % 3];
            let mut stranger = connect(shared);
            stranger.write_all(beginning).unwrap();
            strangers.push(stranger);
            strangers.iter_mut().step_by(3).for_each(|it| _ = it.write(b"x"));
            assert!(shared.clients.connections() <= MAX + RESERVED);
        }
        let mut late = greeting(shared, &config);
        log_in(&mut late);
        log_in(&mut early);
        // None has reached its time-out, and no connection was refused.
        assert!(shared.connections.closed_unauthenticated() as usize >= 2 * (MAX + RESERVED));
        assert_eq!(shared.clients.slots.usage().refused_at_maxclients, 0, "{io}");
        node.stop().unwrap();
    }
}

#[test]
fn silent_connections_beyond_the_share_are_closed_before_their_time() {
    for io in ["poll", "threads"] {
        let flags = ["--io", io, "--requirepass", "secret", "--maxclients", "64"];
        let (_scratch, node, _) = with_certificate(&flags);
        let (shared, share) = (&node.shared, node.shared.connections.limits().unauthenticated);
        let mut silent = Vec::from_iter((0..2 * share).map(|_| connect(shared)));
        eventually("the excess is closed", || {
            shared.connections.closed_unauthenticated() as usize >= share
        });
        let youngest = silent.last_mut().unwrap();
        youngest.write_all(&request(&["AUTH", "secret"])).unwrap();
        expect(youngest, b"+OK\r\n", io);
        node.stop().unwrap();
    }
}
