//! The first lines of a connection: they mean the same however many follow, unless the end mark of
//! `redis-cli --pipe` comes. Each test tries both front ends.

use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpStream};
use std::thread;
use std::time::Duration;

use crate::common::cluster::{Cluster, Node};
use crate::common::{SOON, eventually, shared};
use crate::redis_client::cli;

fn with_each_front_end(flags: &[&str], test: impl Fn(&Node)) {
    let _shared = shared();
    for io in ["poll", "threads"] {
        test(&Cluster::start(1, &[flags, &["--io", io]].concat()).nodes[0]);
    }
}

/// `count` lines that Redis would take too, each with a quoted value of `len` letters.
fn writes(count: usize, len: usize) -> String {
    let value = "v".repeat(len);
    (0..count).map(|number| format!("SET key{number} \"{value}\"\n")).collect()
}

/// Sends these writes as netcat does, and requires the replies of the line protocol. A client that
/// `waits` leaves its side of the connection open.
fn pipe_as_netcat(node: &Node, count: usize, len: usize, waits: bool) {
    let stream = TcpStream::connect(("127.0.0.1", node.port)).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    thread::scope(|scope| {
        scope.spawn(|| {
            (&stream).write_all(writes(count, len).as_bytes()).unwrap();
            if !waits {
                stream.shutdown(Shutdown::Write).unwrap();
            }
        });
        let mut replies = BufReader::new(&stream).lines();
        for number in 0..count {
            let expected = format!("OK: key{number} set by leader {}", node.port);
            assert_eq!(replies.next().unwrap().unwrap(), expected, "{count} lines");
        }
    });
    assert_eq!(node.resp().get("key0"), Some(format!("\"{}\"", "v".repeat(len))));
}

#[test]
fn lines_mean_the_same_however_many_come() {
    with_each_front_end(&[], |node| {
        for (count, len) in [(1, 9_000), (50, 5), (500, 5), (500, 2_000)] {
            pipe_as_netcat(node, count, len, false);
        }
    });
}

#[test]
fn a_client_that_waits_gets_its_replies() {
    with_each_front_end(&[], |node| {
        for count in [1, 500] {
            pipe_as_netcat(node, count, 5, true);
        }
    });
}

#[test]
fn reading_ahead_does_not_cost_a_client_its_connection() {
    with_each_front_end(&["--max-client-memory", "2mb"], |node| {
        pipe_as_netcat(node, 150, 20_000, false);
        let peak: usize = node.resp().info("mem_clients_peak").parse().unwrap();
        assert!(peak > 512 << 10 && peak <= 2 << 20, "{peak}");
    });
}

#[test]
fn redis_cli_pipes_a_long_file_of_plain_commands() {
    with_each_front_end(&[], |node| {
        let Some(printed) = cli(node, &["--pipe"], writes(500, 2_000).as_bytes()) else { return };
        assert!(printed.contains("errors: 0, replies: 500"), "{printed}");
        assert_eq!(node.resp().get("key499"), Some("v".repeat(2_000)));
    });
}

#[test]
fn the_session_of_the_manual_has_these_replies() {
    let page = include_str!("../../docs/guides/by-hand.md");
    let session = page.split("```console\n").nth(1).unwrap().split("```").next().unwrap();
    let lines: Vec<&str> = session.lines().collect();
    assert!(lines.len() > 10, "{session}");
    with_each_front_end(&[], |node| {
        let mut stream = TcpStream::connect(("127.0.0.1", node.port)).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        let mut replies = BufReader::new(stream.try_clone().unwrap()).lines().map(Result::unwrap);
        for pair in lines.chunks(2) {
            writeln!(stream, "{}", pair[0].strip_prefix("> ").unwrap()).unwrap();
            assert_eq!(replies.next(), Some(pair[1].replace("5002", &node.port.to_string())));
        }
        node.resp().call(&["PUBLISH", "news", "hello world"]).unwrap();
        assert!(page.contains(&format!("`{}`", replies.next().unwrap())));
    });
}

#[test]
fn the_slow_log_shows_quoted_arguments_as_the_command_got_them() {
    with_each_front_end(&[], |node| {
        let mut other = node.resp();
        assert!(other.call(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]).unwrap().is_ok());
        // A line after RESP is an inline command. An escaped line feed must not end either line.
        for (start, replies) in [("", 2), ("*1\r\n$4\r\nPING\r\n", 3)] {
            assert!(other.call(&["SLOWLOG", "RESET"]).unwrap().is_ok());
            let mut stream = TcpStream::connect(("127.0.0.1", node.port)).unwrap();
            write!(stream, "{start}SADD s 'a b' \"c\\nflushall\"\nSCARD s\n").unwrap();
            assert_eq!(BufReader::new(&stream).lines().take(replies).count(), replies);
            let log = eventually("both commands are in the slow log", SOON, || {
                let log = format!("{:?}", other.call(&["SLOWLOG", "GET", "-1"]).unwrap());
                log.contains("SCARD").then_some(log)
            });
            assert!(log.contains("\"a b\"") && log.contains("\"c\\nflushall\""), "{log}");
        }
    });
}

#[test]
fn a_load_with_options_may_pause() {
    with_each_front_end(&[], |node| {
        let mut client = node.resp();
        client.send_bytes("SET key \"a b\" EX 100\n".repeat(300).as_bytes()).unwrap();
        // Longer than the node waits for a client of the line protocol.
        thread::sleep(Duration::from_millis(700));
        client.send_bytes(b"\r\n").unwrap();
        client.send(&["ECHO", "the mark of 20 bytes"]).unwrap();
        (0..300).for_each(|_| assert!(client.receive().unwrap().is_ok()));
        assert_eq!(node.resp().get("key").as_deref(), Some("a b"));
    });
}
