//! Tests of new connections: each must show its kind in time, their number is limited, and a
//! refused connection gets the reason in its own protocol.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::time::Instant;

use nodesync_client::tls::testing::ends;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use tempfile::TempDir;

use super::{connect, request};
use crate::Node;
use crate::clients::silence::LOGIN_TIMEOUT;
use crate::state::shared::Shared;
use crate::tests::harness::{start, wait_until_it_serves};
use crate::tests::time::eventually;
use crate::web::WAITING_MAX;

/// The type of a record that says why TLS ends (RFC 8446 §5.1).
const ALERT: u8 = 21;

pub type TlsStream = StreamOwned<ClientConnection, TcpStream>;

/// A node with a certificate, and the settings of its clients.
pub fn with_certificate(words: &[&str]) -> (TempDir, Node, Arc<ClientConfig>) {
    let scratch = tempfile::tempdir().unwrap();
    let (files, client) = ends(scratch.path());
    let path = |file: Option<std::path::PathBuf>| file.unwrap().display().to_string();
    let (certificate, key) = (path(files.certificate), path(files.key));
    let own = ["--tls-cert-file", &certificate, "--tls-key-file", &key, "--tls-auth-clients", "no"];
    let node = start(&scratch.path().join("data"), &[&own, words].concat());
    wait_until_it_serves(&node.shared);
    (scratch, node, client)
}

/// Connects a client, and finishes its TLS handshake.
fn shaken(shared: &Shared, config: &Arc<ClientConfig>) -> TlsStream {
    let tls = ClientConnection::new(Arc::clone(config), "localhost".try_into().unwrap()).unwrap();
    let mut stream = StreamOwned::new(tls, connect(shared));
    while stream.conn.is_handshaking() {
        stream.conn.complete_io(&mut stream.sock).unwrap();
    }
    stream
}

/// All bytes until the end of the stream.
fn rest(stream: &mut impl Read) -> Vec<u8> {
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).unwrap();
    bytes
}

#[test]
fn a_client_of_tls_that_shows_no_password_gets_no_clear_text() {
    for io in ["poll", "threads"] {
        let (_scratch, node, config) = with_certificate(&["--io", io, "--requirepass", "secret"]);
        let shared = &node.shared;
        let (mut silent, mut begun) = (connect(shared), connect(shared));
        begun.write_all(&[22, 3, 1]).unwrap();
        let (mut shaken, mut speaking) = (shaken(shared, &config), shaken(shared, &config));
        speaking.write_all(&request(&["PING"])).unwrap();
        assert!(speaking.read(&mut [0; 100]).unwrap() > 0, "a refusal");
        eventually("all are unauthenticated", || shared.connections.awaiting_login() == 4);
        shared.connections.close_overdue_logins(Instant::now() + LOGIN_TIMEOUT);
        assert_eq!(rest(&mut silent), b"");
        assert!(rest(&mut begun).first().is_none_or(|first| *first == ALERT));
        for stream in [&mut shaken, &mut speaking] {
            let mut said = String::new();
            let end = stream.read_to_string(&mut said);
            // A thread that sleeps in a read holds the keys of TLS, so no reason can be sent.
            match io {
                "poll" => assert!(end.is_ok() && said.starts_with("-NOAUTH "), "{end:?} {said}"),
                _ => assert_eq!(said, ""),
            }
        }
        node.stop().unwrap();
    }
}

/// `read_to_end` fails if a connection ends without the alert `close_notify`.
#[test]
fn every_connection_by_tls_ends_with_a_word() {
    for io in ["poll", "threads"] {
        let (_scratch, node, config) = with_certificate(&["--io", io]);
        let shaken = || shaken(&node.shared, &config);
        let mut quits = shaken();
        quits.write_all(&request(&["QUIT"])).unwrap();
        assert_eq!(rest(&mut quits), b"+OK\r\n", "{io}");
        let mut leaves = shaken();
        leaves.write_all(&request(&["PING"])).unwrap();
        leaves.conn.send_close_notify();
        leaves.flush().unwrap();
        leaves.sock.shutdown(Shutdown::Write).unwrap();
        assert_eq!(rest(&mut leaves), b"+PONG\r\n", "{io}");
        for head in [
            "GET /metrics HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n",
            "GET / HTTP/1.1\r\n\r\n",
        ] {
            let mut scrapes = shaken();
            scrapes.write_all(head.as_bytes()).unwrap();
            assert!(rest(&mut scrapes).starts_with(b"HTTP/1.1 "), "{io}");
        }
        node.stop().unwrap();
    }
}

#[test]
fn a_handshake_must_end_in_time_also_without_a_password() {
    for io in ["poll", "threads"] {
        let (_scratch, node, config) = with_certificate(&["--io", io]);
        let shared = &node.shared;
        let mut begun = connect(shared);
        begun.write_all(&[22, 3, 1]).unwrap();
        eventually("the handshake is watched", || shared.connections.awaiting_login() == 1);
        let mut idle = shaken(shared, &config);
        eventually("who has finished it may rest", || shared.connections.awaiting_login() == 1);
        shared.connections.close_overdue_logins(Instant::now() + LOGIN_TIMEOUT);
        rest(&mut begun);
        idle.write_all(&request(&["PING"])).unwrap();
        assert_eq!(idle.read(&mut [0; 100]).unwrap(), 7, "+PONG");
        node.stop().unwrap();
    }
}

#[test]
fn a_request_for_no_page_is_refused_by_the_rules_of_http() {
    let scratch = tempfile::tempdir().unwrap();
    let node = start(scratch.path(), &[]);
    wait_until_it_serves(&node.shared);
    let ask = |text: &str| {
        let mut stream = connect(&node.shared);
        stream.write_all(b"GET /livez HTTP/1.1\r\nHost: h\r\n\r\n").unwrap();
        stream.write_all(text.as_bytes()).unwrap();
        let all = String::from_utf8(rest(&mut stream)).unwrap();
        all.split_once("\r\n\r\nok\n").unwrap().1.to_owned()
    };
    let post = ask("POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\n\r\nx");
    assert!(
        post.starts_with("HTTP/1.1 405 ") && post.contains("\r\nAllow: GET, HEAD\r\n"),
        "{post}"
    );
    let absolute = ask("GET http://h/livez HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n");
    assert!(absolute.starts_with("HTTP/1.1 200 "), "{absolute}");
    for (head, status) in [("HEAD /events HTTP/1.1\r\nHost: h", 200), ("HEAD / HTTP/1.1", 400)] {
        let answer = ask(&format!("{head}\r\n\r\n"));
        let is_head =
            answer.starts_with(&format!("HTTP/1.1 {status} ")) && answer.ends_with("\r\n\r\n");
        assert!(is_head && answer.matches("\r\n\r\n").count() == 1, "{answer}");
    }
    node.stop().unwrap();
}

#[test]
fn heads_that_never_end_keep_few_threads_and_nobody_out() {
    let scratch = tempfile::tempdir().unwrap();
    let node = start(scratch.path(), &[]);
    let shared = &node.shared;
    wait_until_it_serves(shared);
    let dripping: Vec<TcpStream> = (0..3 * WAITING_MAX)
        .map(|_| {
            let mut stream = connect(shared);
            stream.write_all(b"GET / HTTP/1.1\r\nHo").unwrap();
            stream
        })
        .collect();
    eventually("the first ones have given way", || {
        shared.connections.awaiting_http_request() == WAITING_MAX
            && shared.clients.connections() == WAITING_MAX
    });
    let mut asks = connect(shared);
    asks.write_all(b"GET /livez HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n").unwrap();
    assert!(rest(&mut asks).ends_with(b"\r\n\r\nok\n"));
    let mut client = connect(shared);
    client.write_all(&request(&["PING"])).unwrap();
    super::expect(&mut client, b"+PONG\r\n", "a client");
    drop(dripping);
    node.stop().unwrap();
}
