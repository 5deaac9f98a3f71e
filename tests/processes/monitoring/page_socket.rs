//! `/socket`, the session of the live page: who gets one, and that it is that of any client.

use std::io::{Read, Write};
use std::net::TcpStream;

use tungstenite::client::IntoClientRequest;
use tungstenite::{Error, HandshakeError, Message, WebSocket};

use crate::cluster::users::set_user;
use crate::common::client::request;
use crate::common::cluster::Cluster;
use crate::common::{Port, SOON, eventually, shared};

/// A session as the page has it.
pub struct Session<S> {
    socket: WebSocket<S>,
}

/// Asks for a session over this stream. The error is the status of the refusal.
pub fn open_over<S: Read + Write>(
    stream: S,
    headers: &[(&'static str, &str)],
) -> Result<Session<S>, u16> {
    let mut request = "ws://127.0.0.1/socket".into_client_request().unwrap();
    for (name, value) in headers {
        request.headers_mut().insert(*name, value.parse().unwrap());
    }
    match tungstenite::client(request, stream) {
        Ok((socket, _)) => Ok(Session { socket }),
        Err(HandshakeError::Failure(Error::Http(response))) => Err(response.status().as_u16()),
        Err(error) => panic!("{error}"),
    }
}

pub fn open(port: u16, headers: &[(&'static str, &str)]) -> Result<Session<TcpStream>, u16> {
    eventually("the node knows its users", SOON, || {
        let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        Some(open_over(stream, headers)).filter(|opened| !matches!(opened, Err(503)))
    })
}

pub const OWN: (&str, &str) = ("origin", "http://127.0.0.1");

impl<S: Read + Write> Session<S> {
    pub fn send(&mut self, words: &[&str]) {
        for part in request(words).chunks(300_000) {
            self.socket.send(Message::binary(part.to_vec())).unwrap();
        }
    }

    /// Reads until a text has come. Returns all that has.
    #[track_caller]
    pub fn expect(&mut self, text: &str) -> String {
        let mut all = String::new();
        while !all.contains(text) {
            match self.socket.read() {
                Ok(Message::Binary(bytes)) => all += &String::from_utf8_lossy(&bytes),
                other => panic!("{other:?} instead of {text:?}, after {all:?}"),
            }
        }
        all
    }

    /// Reads to the end. Returns the code of the last frame, if there is one.
    fn end(&mut self) -> Option<u16> {
        loop {
            match self.socket.read() {
                Ok(Message::Close(frame)) => return frame.map(|frame| frame.code.into()),
                Ok(_) => {}
                Err(Error::Io(error)) if error.kind() == std::io::ErrorKind::WouldBlock => {
                    panic!("the session goes on");
                }
                Err(_) => return None,
            }
        }
    }
}

#[test]
fn a_session_waits_listens_and_ends_as_any_client_with_both_front_ends() {
    let _shared = shared();
    let cluster = Cluster::start(2, &[]);
    for node in &cluster.nodes {
        let (mut session, mut client) = (open(node.port, &[OWN]).unwrap(), node.resp());
        session.expect("proto\r\n:3");
        let long = "v".repeat(3 << 20) + "end";
        session.send(&["SET", "long", &long]);
        session.send(&["GET", "long"]);
        assert!(session.expect("end\r\n").contains(&long));
        session.send(&["BLPOP", "jobs", "0"]);
        client.call(&["RPUSH", "jobs", "first"]).unwrap();
        session.expect("first");
        session.send(&["SUBSCRIBE", "news"]);
        session.expect("news");
        client.call(&["PUBLISH", "news", "hello"]).unwrap();
        session.expect(">3\r\n$7\r\nmessage");
        session.socket.send(Message::Ping("there?".into())).unwrap();
        assert_eq!(session.socket.read().unwrap(), Message::Pong("there?".into()));
        assert!(client.call(&["CLIENT", "LIST"]).unwrap().text().contains(" name=live-page "));
        client.call(&["CLIENT", "KILL", "TYPE", "pubsub"]).unwrap();
        assert_eq!(session.end(), Some(1000));

        // A page that is closed while it waits leaves no client behind.
        let mut session = open(node.port, &[OWN]).unwrap();
        session.send(&["BLPOP", "jobs", "0"]);
        eventually("it waits", SOON, || (client.info("blocked_clients") == "1").then_some(()));
        drop(session);
        eventually("it has left", SOON, || (client.info("blocked_clients") == "0").then_some(()));
        for (frame, code) in [(Message::text("PING"), 1003), (vec![b'*'; 2 << 20].into(), 1009)] {
            let mut session = open(node.port, &[OWN]).unwrap();
            session.socket.send(frame).unwrap();
            assert_eq!(session.end(), Some(code));
        }
    }
}

#[test]
fn other_sites_get_no_session() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let port = cluster.nodes[0].port;
    for (host, origin, is_let_in) in [
        ("127.0.0.1:80", "http://127.0.0.1:80", true),
        ("localhost:1", "https://localhost:1", true),
        ("[::1]:1", "http://[::1]:1", true),
        ("127.0.0.1:80", "http://127.0.0.1:81", false),
        ("127.0.0.1", "http://other.test", false),
        ("127.0.0.1", "http://127.0.0.1.other.test", false),
        ("127.0.0.1", "null", false),
        // The name of another site leads to this node.
        ("other.test", "http://other.test", false),
    ] {
        let refusal = open(port, &[("host", host), ("origin", origin)]).err();
        assert_eq!(refusal, (!is_let_in).then_some(403), "{host} {origin}");
    }
    assert_eq!(open(port, &[]).err(), Some(403), "without an origin");
    assert_eq!(open(port, &[OWN, ("sec-websocket-version", "8")]).err(), Some(400));
}

#[test]
fn the_address_of_the_pages_runs_commands_only_after_a_login() {
    let _shared = shared();
    let own = Port::take();
    let cluster = Cluster::start(1, &["--http", &format!("127.0.0.1:{}", own.number)]);
    assert_eq!(open(own.number, &[OWN]).err(), Some(403));
    let mut client = cluster.nodes[0].resp();
    set_user(&mut client, &["app", "on", ">scrape", "~app:*", "+@read"]);
    set_user(&mut client, &["default", ">secret"]);
    let mut silent = open(own.number, &[OWN]).unwrap();
    silent.expect("-NOAUTH");
    silent.send(&["SET", "k", "v"]);
    silent.expect("-NOAUTH");

    // With a password any name may lead to the node, but the origin must still be its own.
    let (named, basic) = (("host", "db.test"), ("authorization", "Basic YXBwOnNjcmFwZQ=="));
    assert_eq!(open(own.number, &[named, basic, OWN]).err(), Some(403));
    let mut session = open(own.number, &[named, basic, ("origin", "http://db.test")]).unwrap();
    session.expect("proto\r\n:3");
    for (words, reply) in [(["GET", "app:1"], "_\r\n"), (["GET", "other"], "-NOPERM")] {
        session.send(&words);
        session.expect(reply);
    }
    open(own.number, &[OWN, ("authorization", "Bearer guess")]).unwrap().expect("-WRONGPASS");

    // Only the session without a login ends after ten seconds.
    silent.end();
    session.send(&["EXISTS", "app:1"]);
    session.expect(":0");
    set_user(&mut client, &["app", "off"]);
    session.send(&["EXISTS", "app:1"]);
    session.end();
    assert_eq!(client.get("k"), None);
}

#[test]
fn the_node_stops_while_a_session_is_open() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let mut session = open(cluster.nodes[0].port, &[OWN]).unwrap();
    session.expect("proto");
    cluster.nodes[0].resp().send(&["SHUTDOWN"]).unwrap();
    session.end();
    let log = || cluster.nodes[0].log();
    eventually("the node has stopped", SOON, || log().contains("Stopped").then_some(()));
}
