//! Publish and subscribe on real clusters, by the `redis` crate and by clients that behave badly.

use std::io::{BufRead, BufReader, Read};
use std::time::Duration;

use crate::common::client::{Reply, Resp, ask, request};
use crate::common::cluster::{Cluster, Node, patient_client};
use crate::common::groups::{Groups, UPPER};
use crate::common::{SOON, eventually, shared};

/// Messages that each publisher sends.
const MESSAGES: usize = 200;

fn listener(node: &Node, topics: &[&str]) -> Resp {
    let mut client = node.resp();
    client.stream().set_read_timeout(Some(SOON)).unwrap();
    client.send(topics).unwrap();
    for _ in 1..topics.len() {
        assert!(matches!(client.receive().unwrap(), Reply::Array(_)));
    }
    client
}

/// The texts of a message, its kind first.
fn words(reply: Reply) -> Vec<String> {
    let Reply::Array(items) = reply else { panic!("no message: {reply:?}") };
    let text = |item| match item {
        Reply::Bulk(bytes) => String::from_utf8(bytes).unwrap(),
        other => panic!("no text: {other:?}"),
    };
    items.into_iter().map(text).collect()
}

/// Waits until what is published at each node is heard at every other one: the links are up.
fn wait_until_connected(cluster: &Cluster) {
    wait_until_heard(&Vec::from_iter(&cluster.nodes));
}

fn wait_until_heard(nodes: &[&Node]) {
    for (from, to) in nodes.iter().flat_map(|from| nodes.iter().map(move |to| (from, to))) {
        let mut client = listener(to, &["SUBSCRIBE", "ready"]);
        client.stream().set_read_timeout(Some(Duration::from_millis(50))).unwrap();
        let mut publisher = from.resp();
        eventually("a message from node to node", SOON, || {
            publisher.call(&["PUBLISH", "ready", "?"]).unwrap();
            client.receive().ok()
        });
    }
}

#[test]
fn the_messages_of_scripts_and_transactions_keep_their_order_with_publish() {
    let _shared = shared();
    let groups = Groups::start([3, 1], &[]);
    // A group without slots takes part in no transaction, so its log cannot order messages.
    check_order_of_messages(&groups, &["1 n".into()]);

    groups.move_slots(UPPER, 2);
    let [near, far] = [1, 2].map(|group| groups.key_of(group, "n"));
    let key_lists = [format!("1 {near}"), format!("1 {far}"), format!("2 {near} {far}")];
    check_order_of_messages(&groups, &key_lists);
}

/// Mixes PUBLISH at each node with a script that publishes, on each of these lists of keys.
fn check_order_of_messages(groups: &Groups, key_lists: &[String]) {
    const SCRIPT: &str = "EVAL redis.call('INCR',KEYS[1])redis.call('PUBLISH','c',ARGV[1])";
    wait_until_heard(&Vec::from_iter(groups.nodes()));
    let mut listeners = Vec::from_iter(groups.nodes().map(|it| listener(it, &["SUBSCRIBE", "c"])));
    for keys in key_lists {
        for requests in [
            "$ 0; PUBLISH c 1; $ 2",
            "PUBLISH c 0; $ 1; PUBLISH c 2",
            "MULTI; PUBLISH c 0; $ 1; PUBLISH c 2; EXEC",
            "MULTI; $ 0; PUBLISH c 1; INFO server; $ 2; EXEC",
        ] {
            let requests = requests.replace('$', &format!("{SCRIPT} {keys}"));
            let lines =
                Vec::from_iter(requests.split("; ").map(|it| Vec::from_iter(it.split(' '))));
            for (node, together) in groups.nodes().flat_map(|it| [(it, 1), (it, lines.len())]) {
                let mut client = node.resp();
                for pipeline in lines.chunks(together) {
                    let replies = client.pipeline(pipeline).unwrap();
                    assert!(replies.iter().all(|it| it.error().is_none()), "{replies:?}");
                }
                for listener in &mut listeners {
                    let heard = [(); 3].map(|()| words(listener.receive().unwrap()).remove(2));
                    assert_eq!(heard, ["0", "1", "2"], "{together} at a time of {requests}");
                }
            }
        }
    }
}

#[test]
fn publish_beside_a_forwarded_script_counts_the_subscribers_of_the_asked_node() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let _listener = listener(groups.node(1), &["SUBSCRIBE", "heard"]);
    let far = groups.key_of(2, "n");
    let script = "redis.call('INCR', KEYS[1]) redis.call('PUBLISH', 'other', 'm') return 7";
    let requests = [
        vec!["MULTI"],
        vec!["PUBLISH", "heard", "m"],
        vec!["EVAL", script, "1", &far],
        vec!["PUBLISH", "other", "m"],
        vec!["EXEC"],
    ];
    let replies = groups.node(1).resp().pipeline(&requests).unwrap();
    let numbers = Vec::from_iter(replies[4].items().iter().map(|it| it.number()));
    assert_eq!(numbers, [Some(1), Some(7), Some(0)]);
}

#[test]
fn scripts_at_all_nodes_publish_in_the_order_of_their_writes() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let listeners =
        Vec::from_iter(cluster.nodes.iter().map(|it| listener(it, &["SUBSCRIBE", "c"])));
    let script = "redis.call('PUBLISH', 'c', redis.call('INCR', KEYS[1]))";
    let requests = [vec!["EVAL", script, "1", "n"], vec!["PUBLISH", "other", "m"]];
    std::thread::scope(|scope| {
        for mut client in cluster.nodes.iter().map(Node::resp) {
            let requests = &requests;
            scope.spawn(move || (0..50).for_each(|_| _ = client.pipeline(requests).unwrap()));
        }
    });
    for mut listener in listeners {
        for number in 1..=150 {
            assert_eq!(words(listener.receive().unwrap())[2], number.to_string());
        }
    }
}

/// Published anywhere, heard everywhere, once and in order, with each front end.
#[test]
fn messages_reach_the_listeners_of_all_nodes_in_order() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let cluster = Cluster::start(3, &["--io", io]);
        wait_until_connected(&cluster);
        let clients: Vec<redis::Client> = (cluster.nodes.iter())
            .map(|node| redis::Client::open(format!("redis://127.0.0.1:{}", node.port)).unwrap())
            .collect();
        let mut connections: Vec<_> =
            clients.iter().map(|client| client.get_connection().unwrap()).collect();
        let mut listeners: Vec<_> =
            connections.iter_mut().map(redis::Connection::as_pubsub).collect();
        for listener in &mut listeners {
            listener.set_read_timeout(Some(SOON)).unwrap();
            listener.subscribe("news").unwrap();
            listener.psubscribe("other*").unwrap();
        }
        std::thread::scope(|scope| {
            for (number, client) in clients.iter().enumerate() {
                scope.spawn(move || {
                    let mut publisher = client.get_connection().unwrap();
                    for message in 0..MESSAGES {
                        let channel = if message % 2 == 0 { "news" } else { "otherwise" };
                        let text = format!("{number} {message}");
                        let heard: usize =
                            redis::Commands::publish(&mut publisher, channel, text).unwrap();
                        assert_eq!(heard, 1, "the listeners of the publisher's node are counted");
                    }
                });
            }
            for listener in &mut listeners {
                let mut next = [0; 3];
                for _ in 0..3 * MESSAGES {
                    let text: String = listener.get_message().unwrap().get_payload().unwrap();
                    let (from, message) = text.split_once(' ').unwrap();
                    let next = &mut next[from.parse::<usize>().unwrap()];
                    assert_eq!(message.parse::<usize>().unwrap(), *next, "{io}: {text}");
                    *next += 1;
                }
            }
        });
    }
}

#[test]
fn a_long_message_reaches_each_protocol_whole_and_before_the_next_one() {
    let _shared = shared();
    let cluster = Cluster::start(2, &[]);
    wait_until_connected(&cluster);
    let mut resp = listener(&cluster.nodes[1], &["PSUBSCRIBE", "n*"]);
    let mut line = cluster.nodes[1].resp();
    line.send_bytes(b"SUBSCRIBE news\n").unwrap();
    let mut lines = BufReader::new(line.stream()).lines();
    assert!(lines.next().unwrap().unwrap().starts_with("SUBSCRIBE"));

    let long = "a\n".repeat(2 << 20);
    let publications = [&long, "next"].map(|message| request(&["PUBLISH", "news", message]));
    let mut publisher = cluster.nodes[0].resp();
    publisher.send_bytes(&publications.concat()).unwrap();
    let quoted = format!("\"{}\"", long.replace('\n', "\\n"));
    for (message, on_line) in [(&*long, &*quoted), ("next", "next")] {
        assert!(words(resp.receive().unwrap()) == ["pmessage", "n*", "news", message]);
        assert!(lines.next().unwrap().unwrap() == format!("MESSAGE: news {on_line}"));
    }
}

#[test]
fn a_node_that_comes_back_is_heard_again() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    wait_until_connected(&cluster);
    cluster.nodes[1].kill();
    let mut survivor = listener(&cluster.nodes[0], &["SUBSCRIBE", "c"]);
    assert_eq!(cluster.nodes[2].resp().call(&["PUBLISH", "c", "1"]).unwrap(), Reply::Integer(0));
    assert_eq!(words(survivor.receive().unwrap()), ["message", "c", "1"]);
    cluster.nodes[1].start();
    cluster.wait_until_ready();
    wait_until_connected(&cluster);
}

/// A client that does not read is closed at its bound. The others hear everything.
#[test]
fn a_listener_that_does_not_read_is_closed_and_delays_no_other() {
    const BYTES: usize = 100 << 10;
    let _shared = shared();
    for io in ["poll", "threads"] {
        let cluster = Cluster::start(1, &["--io", io]);
        let node = &cluster.nodes[0];
        let mut silent = listener(node, &["SUBSCRIBE", "c"]);
        let mut eager = listener(node, &["SUBSCRIBE", "c"]);
        let mut publisher = node.resp();
        let message = "x".repeat(BYTES);
        // Far more than the bound of 32 MB and the buffers of the system.
        for _ in 0..500 {
            publisher.call(&["PUBLISH", "c", &message]).unwrap();
            assert_eq!(words(eager.receive().unwrap())[2].len(), BYTES);
        }
        assert_eq!(publisher.info("client_output_buffer_limit_disconnections"), "1");
        let count = publisher.call(&["PUBSUB", "NUMSUB", "c"]).unwrap();
        assert_eq!(count, Reply::Array(vec![Reply::Bulk(b"c".to_vec()), Reply::Integer(1)]));
        let read = std::iter::from_fn(|| silent.receive().ok()).count();
        assert!(read < 400, "{read} messages waited for a client that did not read");
        eventually("its memory is given back", SOON, || {
            let bytes: usize = publisher.info("mem_clients_normal").parse().unwrap();
            (bytes < 1 << 20).then_some(())
        });
    }
}

#[test]
fn a_thousand_listeners_hear_one_message_and_leave_nothing_behind() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let cluster = Cluster::start(1, &["--io", io]);
        let node = &cluster.nodes[0];
        let mut listeners: Vec<Resp> =
            (0..1000).map(|_| listener(node, &["SUBSCRIBE", "c"])).collect();
        let mut publisher = node.resp();
        let heard = publisher.call(&["PUBLISH", "c", "hello"]).unwrap();
        assert_eq!(heard, Reply::Integer(1000));
        for listener in &mut listeners {
            assert_eq!(words(listener.receive().unwrap()), ["message", "c", "hello"]);
        }
        drop(listeners);
        eventually("the node forgets them", SOON, || {
            (publisher.info("pubsub_channels") == "0").then_some(())
        });
    }
}

/// MONITOR shows the requests of the other clients in their order, with each front end.
#[test]
fn a_monitor_sees_the_commands_of_others_until_reset() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let cluster = Cluster::start(1, &["--io", io]);
        let node = &cluster.nodes[0];
        let (mut monitor, mut client) = (node.resp(), node.resp());
        monitor.stream().set_read_timeout(Some(SOON)).unwrap();
        assert_eq!(monitor.call(&["MONITOR"]).unwrap(), Reply::Simple("OK".into()));
        let requests =
            [&["set", "k", "a b"][..], &["MULTI"], &["GET", "k"], &["EXEC"], &["AUTH", "x"]];
        for words in requests {
            client.call(words).unwrap();
        }
        let address = client.stream().local_addr().unwrap();
        let shown = ["\"set\" \"k\" \"a b\"", "\"MULTI\"", "\"GET\" \"k\"", "\"EXEC\""];
        for request in shown.into_iter().chain(["\"AUTH\" \"(redacted)\""]) {
            let Reply::Simple(line) = monitor.receive().unwrap() else { panic!("{io}: {request}") };
            let (time, rest) = line.split_once(' ').unwrap();
            assert!(time.parse::<f64>().unwrap() > 1e9, "{line}");
            assert_eq!(rest, format!("[0 {address}] {request}"), "{io}");
        }
        assert_eq!(monitor.call(&["RESET"]).unwrap(), Reply::Simple("RESET".into()));
        client.call(&["GET", "k"]).unwrap();
        assert_eq!(monitor.call(&["GET", "k"]).unwrap(), Reply::Bulk(b"a b".to_vec()), "{io}");
    }
}

/// SHUTDOWN has no reply but the end of the connection, and the node ends as it does by a signal.
#[test]
fn a_client_can_stop_a_node() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let mut client = cluster.nodes[0].resp();
    client.send(&["SHUTDOWN", "NOSAVE"]).unwrap();
    let mut rest = Vec::new();
    client.stream().read_to_end(&mut rest).unwrap();
    assert_eq!(rest, b"");
    eventually("nobody listens at the port", SOON, || {
        std::net::TcpStream::connect(("127.0.0.1", cluster.nodes[0].port)).is_err().then_some(())
    });
}

/// Whatever is said before UNSUBSCRIBE comes before its reply, and nothing comes behind it. No
/// message comes before the reply to SUBSCRIBE.
#[test]
fn a_subscription_is_heard_between_its_confirmations() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    std::thread::scope(|scope| {
        let publisher = scope.spawn(|| {
            let mut publisher = node.resp();
            (0..5_000).for_each(|_| _ = publisher.call(&["PUBLISH", "c", "?"]).unwrap());
        });
        let mut client = node.resp();
        while !publisher.is_finished() {
            let bytes = [request(&["SUBSCRIBE", "c"]), request(&["UNSUBSCRIBE"])];
            client.send_bytes(&bytes.concat()).unwrap();
            client.send(&["ECHO", "end"]).unwrap();
            let mut kinds = Vec::new();
            let last = loop {
                match client.receive().unwrap() {
                    Reply::Array(items) => kinds.push(items[0].clone()),
                    other => break other,
                }
            };
            assert_eq!(last, Reply::Bulk(b"end".to_vec()));
            let ends = |kind: &Reply| *kind == Reply::Bulk(b"unsubscribe".to_vec());
            assert_eq!(kinds.iter().position(ends), Some(kinds.len() - 1), "{kinds:?}");
            assert_eq!(kinds[0], Reply::Bulk(b"subscribe".to_vec()));
        }
    });
    // The connection is in order: no byte is left.
    let mut client = node.resp();
    client.send(&["QUIT"]).unwrap();
    let mut rest = Vec::new();
    client.stream().read_to_end(&mut rest).unwrap();
    assert_eq!(rest, b"+OK\r\n");
}

#[test]
fn the_message_of_a_script_keeps_its_place_among_notifications() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let mut client = cluster.nodes[0].resp();
    client.call(&["CONFIG", "SET", "notify-keyspace-events", "K$"]).unwrap();
    let mut listener = listener(&cluster.nodes[0], &["SUBSCRIBE", "c", "__keyspace@0__:w"]);
    // One entry holds all three, as it does for a pipeline.
    let script =
        "redis.call('SET', 'w', 1) redis.call('PUBLISH', 'c', 'm') redis.call('INCR', 'w')";
    client.call(&["EVAL", script, "0"]).unwrap();
    for expected in ["set", "m", "incrby"] {
        assert_eq!(words(listener.receive().unwrap())[2], expected);
    }
}

#[test]
fn a_node_without_memory_for_notifications_closes_only_their_listeners() {
    let _shared = shared();
    // On a busy machine, a debug build needs longer than the default for 40,000 deletions.
    let cluster = Cluster::start(3, &["--request-timeout=120000"]);
    let (short, mut client) = (&cluster.nodes[0], patient_client(&cluster.nodes[2]));
    let keys = Vec::from_iter((0..40_000).map(|number| number.to_string()));
    let value = "v".repeat(1_000);
    for part in keys.chunks(5_000) {
        let pairs = part.iter().flat_map(|key| [&key[..], &value[..]]);
        assert!(client.call(&Vec::from_iter(["MSET"].into_iter().chain(pairs))).unwrap().is_ok());
    }
    for setting in ["notify-keyspace-events Kg", "process-memory 64mb"] {
        assert!(ask(&mut short.resp(), &format!("CONFIG SET {setting}")).is_ok());
    }
    let mut of_keys = listener(short, &["SUBSCRIBE", "__keyspace@0__:other"]);
    let mut of_news = listener(short, &["SUBSCRIBE", "news"]);
    let del = ["DEL"].into_iter().chain(keys.iter().map(String::as_str));
    // Outside a transaction, a long DEL may become many short entries.
    let replies = client.pipeline(&[vec!["MULTI"], Vec::from_iter(del), vec!["EXEC"]]).unwrap();
    assert_eq!(replies[2].items()[0].number(), Some(40_000));
    eventually("the node closes the listener", SOON, || {
        short.log().contains("no memory for its keyspace notifications").then_some(())
    });
    assert!(of_keys.receive().is_err());
    ask(&mut client, "PUBLISH news still");
    assert_eq!(words(of_news.receive().unwrap())[2], "still");
}

/// Every node tells its own clients of all changes, in the order of the log, each one once.
#[test]
fn each_node_notifies_its_clients_of_every_change() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let mut listeners: Vec<Resp> = (cluster.nodes.iter())
        .map(|node| {
            let set = ["CONFIG", "SET", "notify-keyspace-events", "EA"];
            assert_eq!(node.resp().call(&set).unwrap(), Reply::Simple("OK".into()));
            listener(node, &["PSUBSCRIBE", "__key*"])
        })
        .collect();
    let mut client = cluster.nodes[0].resp();
    for command in [
        &["SET", "a", "1", "EX", "100"][..],
        &["INCR", "a"],
        &["RENAME", "a", "b"],
        &["MSET", "c", "1", "d", "2"],
        &["DEL", "b", "none"],
        &["WITH", "eventual", "SET", "e", "1"],
    ] {
        client.call(command).unwrap();
    }
    eventually("the log brings the eventual write", SOON, || {
        (client.call(&["GET", "e"]).unwrap() != Reply::Nil).then_some(())
    });
    client.call(&["PEXPIRE", "e", "20"]).unwrap();
    let expected = [
        "set a",
        "expire a",
        "incrby a",
        "rename_from a",
        "rename_to b",
        "set c",
        "set d",
        "del b",
        "set e",
        "expire e",
        "expired e",
    ];
    for listener in &mut listeners {
        let mut next = || {
            let words = words(listener.receive().unwrap());
            format!("{} {}", words[2].strip_prefix("__keyevent@0__:").unwrap(), words[3])
        };
        // A node may still have to apply what was written while the cluster started.
        let mut first = next();
        while first.ends_with(" ready") {
            first = next();
        }
        let mut first = Some(first);
        let heard = expected.map(|_| first.take().unwrap_or_else(&mut next));
        assert_eq!(heard, expected);
    }
    // Nothing is told twice: the next message is that of the next change.
    client.call(&["DEL", "c"]).unwrap();
    for listener in &mut listeners {
        assert_eq!(words(listener.receive().unwrap())[2..], ["__keyevent@0__:del", "c"]);
    }
}
