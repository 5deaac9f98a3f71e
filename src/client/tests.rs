//! The client against nodes that answer as a test says. `tests/processes/connections/client.rs` has
//! real ones.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::*;

/// A node of a test, which lives until the process ends.
struct Node {
    address: String,
    /// The requests that it has received, without those of connections and strong reads.
    requests: Arc<Mutex<Vec<String>>>,
    connections: Arc<Mutex<usize>>,
}

impl Node {
    /// A node that answers each request by `answer`. `CLOSE` alone or after an answer closes the
    /// connection. `SILENCE` sends nothing.
    fn new(answer: impl Fn(&str) -> &'static str + Send + Sync + 'static) -> Node {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let node = Node { address, requests: Arc::default(), connections: Arc::default() };
        let (requests, connections) = (Arc::clone(&node.requests), Arc::clone(&node.connections));
        let answer = Arc::new(answer);
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                *connections.lock() += 1;
                let (requests, answer) = (Arc::clone(&requests), Arc::clone(&answer));
                std::thread::spawn(move || serve(&stream.unwrap(), &requests, &*answer));
            }
        });
        node
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().clone()
    }
}

fn serve(stream: &TcpStream, requests: &Mutex<Vec<String>>, answer: &dyn Fn(&str) -> &'static str) {
    let mut received = BufReader::new(stream);
    while let Some(request) = next_request(&mut received) {
        let answer = match request.split(' ').next().unwrap() {
            "PING" | "CONSISTENCY" | "MULTI" | "WATCH" | "UNWATCH" => "+OK\r\n",
            "DBSIZE" => ":0\r\n",
            _ => {
                requests.lock().push(request.clone());
                answer(&request)
            }
        };
        if answer == SILENCE {
            continue;
        }
        let bytes = answer.strip_suffix(CLOSE);
        (&mut &*stream).write_all(bytes.unwrap_or(answer).as_bytes()).unwrap();
        if bytes.is_some() {
            break;
        }
    }
}

/// The words of a request, with spaces between them.
fn next_request(received: &mut impl BufRead) -> Option<String> {
    let mut number = || {
        let mut line = String::new();
        received.read_line(&mut line).ok()?;
        line.trim_end().get(1..)?.parse::<usize>().ok()
    };
    let words = number()?;
    let mut request = Vec::new();
    for _ in 0..words {
        let mut line = String::new();
        received.read_line(&mut line).ok()?;
        let mut word = vec![0; line.trim_end()[1..].parse::<usize>().unwrap() + 2];
        received.read_exact(&mut word).ok()?;
        request.push(String::from_utf8(word).unwrap().trim_end().to_owned());
    }
    Some(request.join(" "))
}

const CLOSE: &str = "close";
const SILENCE: &str = "silence";
const OK: &str = "+OK\r\n";

fn client_of<const N: usize>(nodes: [&Node; N]) -> Client {
    let builder = Client::builder().timeout(Duration::from_secs(10));
    builder.connect(nodes.map(|node| node.address.clone())).unwrap()
}

#[test]
fn a_write_is_repeated_only_if_it_is_certainly_not_done_or_marked() {
    let cases = [
        ("-TRYAGAIN too much in flight\r\n", false, true),
        ("-CLUSTERDOWN no majority\r\n", false, true),
        ("-ERR max number of clients reached\r\n", false, true),
        ("-UNKNOWN the leader is gone\r\n", false, false),
        (CLOSE, false, false),
        ("-UNKNOWN the leader is gone\r\n", true, true),
        (CLOSE, true, true),
    ];
    for (answer, is_marked, is_repeated) in cases {
        let (first, second) = (Node::new(move |_| answer), Node::new(|_| OK));
        let client = client_of([&first, &second]);
        let client = if is_marked { client.idempotent() } else { client };
        let result = client.set("k", "v");
        assert_eq!(first.requests(), ["SET k v"]);
        if is_repeated {
            assert_eq!((result, second.requests().len()), (Ok(()), 1), "{answer}");
        } else {
            assert!(matches!(result, Err(ClientError::Unknown(_))), "{answer}: {result:?}");
            assert_eq!(second.requests(), [""; 0], "{answer}");
        }
    }
}

#[test]
fn reads_go_to_the_next_node_and_refusals_do_not() {
    let (dead, alive) = (Node::new(|_| CLOSE), Node::new(|_| "$1\r\n7\r\n"));
    assert_eq!(client_of([&dead, &alive]).get("k"), Ok(Some(7)));
    let strict = Node::new(|_| "-WRONGTYPE no\r\n");
    let refused = client_of([&strict, &alive]).get::<String>("k");
    assert_eq!(refused, Err(ClientError::Refused("WRONGTYPE no".into())));
    assert!(!refused.unwrap_err().may_be_done());
}

#[test]
fn a_silent_node_costs_a_read_a_part_of_its_time_and_a_write_all_of_it() {
    let connect = |nodes: [&Node; 2]| {
        let builder = Client::builder().timeout(Duration::from_millis(300));
        builder.connect(nodes.map(|node| node.address.clone())).unwrap()
    };
    let (silent, alive) = (Node::new(|_| SILENCE), Node::new(|_| "$-1\r\n"));
    assert_eq!(connect([&silent, &alive]).get::<String>("k"), Ok(None));
    let started = Instant::now();
    let lost = connect([&silent, &alive]).set("k", "v").unwrap_err();
    assert!(lost.may_be_done() && started.elapsed() >= Duration::from_millis(300), "{lost}");
    let lost = connect([&silent, &silent]).get::<String>("k").unwrap_err();
    assert!(!lost.may_be_done(), "{lost}");
}

#[test]
fn a_node_is_used_again_once_it_has_recovered() {
    let is_down = Arc::new(Mutex::new(true));
    let state = Arc::clone(&is_down);
    let first = Node::new(move |_| if *state.lock() { "-LOADING\r\n" } else { "$5\r\nfirst\r\n" });
    let second = Node::new(|_| "$6\r\nsecond\r\n");
    let client = client_of([&first, &second]);
    let served_by = || client.get::<String>("k").unwrap().unwrap();
    assert_eq!(served_by(), "second");
    *is_down.lock() = false;
    while served_by() != "first" {
        std::thread::sleep(Duration::from_millis(1));
    }
    assert_eq!(served_by(), "first");
}

#[test]
fn connections_are_shared_limited_and_replaced_when_the_node_has_closed_them() {
    let node = Node::new(|_| OK);
    let client = Client::builder().connections(2).connect([&*node.address]).unwrap();
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| (0..50).for_each(|_| client.set("k", "v").unwrap()));
        }
    });
    assert_eq!((node.requests().len(), *node.connections.lock() <= 2), (400, true));

    // Each connection serves one write. The next write must not use it and get lost.
    let node = Node::new(|request| if request.starts_with("SET") { OK } else { CLOSE });
    let client = client_of([&node]);
    for _ in 0..3 {
        client.set("k", "v").unwrap();
        let end = client.run::<()>(Command::new("QUIT"));
        assert!(end.unwrap_err().may_be_done());
    }
}

#[test]
fn each_call_has_its_own_consistency() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let node = std::thread::spawn(move || {
        let mut received = BufReader::new(listener.accept().unwrap().0);
        let mut requests = Vec::new();
        while let Some(request) = next_request(&mut received) {
            requests.push(request);
            received.get_mut().write_all(OK.as_bytes()).unwrap();
        }
        requests
    });
    let client = Client::connect([address]).unwrap();
    client.with(Consistency::Eventual).set("a", 1).unwrap();
    client.with(Consistency::Eventual).set("b", 2).unwrap();
    client.set("c", 3).unwrap();
    drop(client);
    let expected = "CONSISTENCY strong, PING, CONSISTENCY eventual, SET a 1, SET b 2, \
        CONSISTENCY strong, SET c 3";
    assert_eq!(node.join().unwrap().join(", "), expected);
}

#[test]
fn a_transaction_runs_again_after_a_conflict_or_a_lost_read_and_not_after_a_lost_exec() {
    let attempts = |answers: [&'static str; 3]| {
        let turn = Mutex::new(0);
        let node = Node::new(move |request| match request.split(' ').next().unwrap() {
            "GET" => {
                *turn.lock() += 1;
                if answers[*turn.lock() - 1] == "lost read" { CLOSE } else { "$1\r\n5\r\n" }
            }
            "EXEC" => answers[*turn.lock() - 1],
            _ => "+QUEUED\r\n",
        });
        let mut attempts = 0;
        let result = client_of([&node]).transaction(["k"], |tx| {
            attempts += 1;
            let value: i64 = tx.get("k")?.unwrap();
            tx.set("k", value + 1);
            Ok(value)
        });
        (result, attempts)
    };
    let done = "*1\r\n+OK\r\n";
    assert_eq!(attempts(["*-1\r\n", "lost read", done]), (Ok(5), 3));
    assert_eq!(attempts(["-CLUSTERDOWN no\r\n", done, ""]), (Ok(5), 2));
    let (lost, once) = attempts([CLOSE, done, ""]);
    assert!(matches!(lost, Err(ClientError::Unknown(_))) && once == 1, "{lost:?}");
    let (failed, once) = attempts(["*1\r\n-ERR no integer\r\n", done, ""]);
    assert!(matches!(failed, Err(ClientError::Unexpected(_))) && once == 1, "{failed:?}");
}

#[test]
fn changes_go_on_elsewhere_and_end_when_no_node_keeps_them() {
    const PAGE: &str = "*2\r\n:7\r\n*3\r\n\
        *5\r\n:5\r\n$3\r\nset\r\n$1\r\na\r\n$1\r\n1\r\n$-1\r\n\
        *5\r\n:5\r\n$3\r\ndel\r\n$1\r\nb\r\n$-1\r\n$-1\r\n\
        *5\r\n:6\r\n$8\r\nflushall\r\n$-1\r\n$-1\r\n$-1\r\n";
    let first = Node::new(|request| if request.contains("SINCE 4 ") { PAGE } else { CLOSE });
    let second = Node::new(|_| "-COMPACTED 90\r\n");
    let third = Node::new(|request| match request {
        "CHANGES SINCE 7 MATCH * BLOCK 1000" => "*2\r\n:9\r\n*0\r\n",
        _ => "-COMPACTED 80\r\n",
    });
    let client = client_of([&first, &second, &third]);
    let mut changes = client.changes(Some(4)).unwrap().matching("*");
    let mut next = || {
        let change = changes.next().unwrap().map(|change| (change.event, change.key));
        (change, changes.position())
    };
    assert_eq!(next(), (Ok(("set".into(), Some(b"a".into()))), 4));
    assert_eq!(next(), (Ok(("del".into(), Some(b"b".into()))), 5));
    assert_eq!(next(), (Ok(("flushall".into(), None)), 7));
    assert!(matches!(next(), (Err(ClientError::Compacted { .. }), 9)));
    assert!(changes.next().is_none());
}

#[test]
fn a_long_change_comes_in_parts_and_its_position_lies_before_it() {
    const FIRST: &str = "*2\r\n$6\r\n5-0-21\r\n*1\r\n\
        *4\r\n:6\r\n$4\r\nsadd\r\n$1\r\ns\r\n*1\r\n*3\r\n$4\r\nSADD\r\n$1\r\ns\r\n$1\r\na\r\n";
    const SECOND: &str = "*2\r\n$1\r\n6\r\n*1\r\n\
        *4\r\n:6\r\n$4\r\nsadd\r\n$1\r\ns\r\n*1\r\n*3\r\n$4\r\nSADD\r\n$1\r\ns\r\n$1\r\nb\r\n";
    let node = Node::new(|request| match request {
        "CHANGES SINCE 5 COMMANDS BLOCK 1000" => FIRST,
        "CHANGES SINCE 5-0-21 COMMANDS BLOCK 1000" => SECOND,
        _ => ":0\r\n",
    });
    let mut changes = client_of([&node]).changes(Some(5)).unwrap().with_commands();
    for (member, position) in [("a", 5), ("b", 6)] {
        let change = changes.next().unwrap().unwrap();
        assert_eq!((change.key, change.value), (Some(b"s".into()), None));
        assert_eq!(changes.commands(), [["SADD", "s", member].map(Vec::from)]);
        assert_eq!(changes.position(), position);
    }
}

#[test]
fn a_subscription_goes_on_elsewhere_and_says_so() {
    const SUBSCRIBED: &str = "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\nclose";
    const MESSAGE: &str = "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n\
        *3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$2\r\nhi\r\n";
    let (first, second) = (Node::new(|_| SUBSCRIBED), Node::new(|_| MESSAGE));
    let mut subscription = client_of([&first, &second]).subscribe(["c"]).unwrap();
    assert_eq!(subscription.interruptions(), 0);
    let message = Message { channel: b"c".into(), payload: b"hi".into() };
    assert_eq!(subscription.next(), Some(Ok(message)));
    assert_eq!(subscription.interruptions(), 1);
    assert_eq!(subscription.next_within(Duration::from_millis(10)), Ok(None));
}

#[test]
fn replies_become_the_types_that_the_caller_asks_for() {
    let bulk = |text: &str| Reply::Bulk(text.into());
    assert_eq!(Option::<f64>::from_reply(bulk("1.5")), Ok(Some(1.5)));
    assert_eq!(Option::<String>::from_reply(Reply::Nil), Ok(None));
    assert_eq!(
        <(i64, bool)>::from_reply(Reply::Array(vec![bulk("-3"), Reply::Nil])),
        Ok((-3, false))
    );
    assert_eq!(Vec::<Vec<u8>>::from_reply(Reply::Array(vec![bulk("x")])), Ok(vec![b"x".to_vec()]));
    let wrong = i64::from_reply(bulk("x")).unwrap_err();
    assert_eq!(wrong.to_string(), "done, but the reply is \"x\"");
    assert!(<(i64, i64)>::from_reply(Reply::Array(vec![])).is_err());
}

#[test]
fn a_frozen_node_leaves_time_for_the_next_one() {
    // The system accepts connections for this listener, but no process serves them.
    let frozen = TcpListener::bind("127.0.0.1:0").unwrap();
    let node = Node::new(|_| OK);
    let nodes = [frozen.local_addr().unwrap().to_string(), node.address.clone()];
    let client = Client::builder().timeout(Duration::from_secs(3)).connect(nodes).unwrap();
    client.set("k", "v").unwrap();
    assert_eq!(node.requests(), ["SET k v"]);
}

#[test]
fn a_command_that_changes_its_connection_changes_no_other_call() {
    let node = Node::new(|_| OK);
    let client = client_of([&node]);
    let before = *node.connections.lock();
    client.run::<()>(Command::new("multi")).unwrap();
    client.set("k", "v").unwrap();
    assert_eq!(*node.connections.lock(), before + 1);
    client.set("k", "v").unwrap();
    assert_eq!(*node.connections.lock(), before + 1);
}

#[test]
fn reads_of_a_transaction_that_belong_to_two_moments_are_repeated() {
    let turn = Mutex::new(0);
    let node = Node::new(move |request| match request {
        "EXEC" => {
            *turn.lock() += 1;
            if *turn.lock() == 1 { "*-1\r\n" } else { "*0\r\n" }
        }
        _ => "$1\r\n5\r\n",
    });
    let mut attempts = 0;
    let sum = client_of([&node]).transaction(["a", "b"], |tx| {
        attempts += 1;
        Ok(tx.get::<i64>("a")?.unwrap() + tx.get::<i64>("b")?.unwrap())
    });
    assert_eq!((sum, attempts), (Ok(10), 2));
}

#[test]
fn a_connection_by_tls_ends_with_a_word() {
    let scratch = tempfile::tempdir().unwrap();
    let (files, client) = crate::tls::testing::ends(scratch.path());
    let server = crate::tls::Certificates::load(files, crate::tls::TlsRequirement::No).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("localhost:{}", listener.local_addr().unwrap().port());
    let options = Options { tls: Some(client), ..Options::default() };
    let caller = std::thread::spawn(move || drop(Connection::connect(&address, &options).unwrap()));
    let tls = rustls::ServerConnection::new(server.server().unwrap()).unwrap();
    let mut stream = rustls::StreamOwned::new(tls, listener.accept().unwrap().0);
    // Without the word this is an error.
    assert_eq!(std::io::Read::read(&mut stream, &mut [0]).unwrap(), 0);
    caller.join().unwrap();
}

#[test]
fn options_in_a_log_show_no_password() {
    let options = Options { password: Some("hunter2".into()), ..Options::default() };
    assert!(!format!("{options:?}").contains("hunter2"));
}

#[test]
fn one_address_is_enough_and_a_url_has_the_login() {
    let node = Node::new(|_| OK);
    let address = &node.address;
    Client::connect(address.as_str()).unwrap().set("k", true).unwrap();
    Client::connect(address).unwrap().set("k", 1_u16).unwrap();
    Client::connect(format!("redis://ann:p%40ss@{address}/0")).unwrap().set("k", -1_i8).unwrap();
    let urls = [format!("redis://:secret@{address}"), address.clone()];
    Client::connect(urls).unwrap().set("k", 0.5_f32).unwrap();
    let expected = ["SET k 1", "SET k 1", "AUTH ann p@ss", "SET k -1", "AUTH secret", "SET k 0.5"];
    assert_eq!(node.requests(), expected);

    let error = |builder: Builder, nodes: &[&str]| {
        let error = builder.connect(nodes.iter().copied()).unwrap_err();
        assert!(matches!(error, ClientError::Settings(_)) && !error.to_string().contains("hidden"));
        error.to_string()
    };
    let builder = Client::builder;
    assert!(error(builder(), &["rediss://hidden@h"]).contains("Builder::tls"));
    assert!(error(builder().tls("ca.pem"), &["redis://hidden@h"]).contains("rediss://"));
    assert!(error(builder(), &["redis://hidden@h/x"]).contains("database number"));
    assert!(error(builder(), &["redis://hidden@h/7", "redis://h/0"]).contains("one database"));
    assert!(error(builder(), &["redis://a:hidden@h", "redis://b:hidden@h"]).contains("one login"));
    assert!(error(builder().password("x"), &["redis://hidden@h"]).contains("one login"));
}

#[test]
fn a_pattern_brings_the_messages_of_many_channels() {
    let node = Node::new(|_| {
        "*3\r\n$10\r\npsubscribe\r\n$3\r\nn.*\r\n:1\r\n\
         *4\r\n$8\r\npmessage\r\n$3\r\nn.*\r\n$3\r\nn.a\r\n$2\r\nhi\r\n"
    });
    let mut subscription = client_of([&node]).psubscribe(["n.*"]).unwrap();
    let message = Message { channel: b"n.a".into(), payload: b"hi".into() };
    assert_eq!(subscription.next(), Some(Ok(message)));
    assert_eq!(node.requests(), ["PSUBSCRIBE n.*"]);
}

#[test]
fn values_of_all_simple_types_are_read_as_they_were_written() {
    fn check<T: Argument + FromReply + PartialEq + std::fmt::Debug>(values: &[T]) {
        for value in values {
            let reply = Reply::Bulk(value.bytes().into_owned());
            assert_eq!(T::from_reply(reply).as_ref(), Ok(value));
        }
    }
    check(&[true, false]);
    check(&[u8::MAX]);
    check(&[i8::MIN]);
    check(&[u16::MAX]);
    check(&[i16::MIN]);
    check(&[u128::MAX]);
    check(&[i128::MIN]);
    check(&[isize::MIN]);
    check(&[0.1_f32]);
    check(&[vec![0_u8, 255]]);
    assert_eq!(bool::from_reply(Reply::Bulk(b"true".into())), Ok(true));
    assert!(bool::from_reply(Reply::Bulk(b"yes".into())).is_err());
    assert!(u8::from_reply(Reply::Integer(256)).is_err());
}
