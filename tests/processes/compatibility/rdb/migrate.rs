//! MIGRATE from real servers, and to them. A scripted target holds a transfer at a known point.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};

use super::{DISPUTED_LEN, Features, STRICT, assert_error, assert_same, contents, fill, keys, run};
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::groups::Groups;
use crate::common::{Port, SOON, eventually, shared};
use crate::compatibility::real_redis::{Program, Redis};

/// MIGRATE to a port of this machine. Two blanks in `rest` are an empty key.
fn line(port: u16, rest: &str) -> Vec<String> {
    format!("MIGRATE 127.0.0.1 {port} {rest}").split(' ').map(String::from).collect()
}

fn migrate(client: &mut Resp, port: u16, rest: &str) -> Reply {
    client.call(&line(port, rest)).unwrap()
}

/// All keys without their expiries, which MIGRATE sends as times to live.
fn values(client: &mut Resp, features: Features) -> BTreeMap<String, Vec<String>> {
    let mut contents = contents(client, Features { active_times: false, ..features });
    for facts in contents.values_mut() {
        let expires = facts.pop().is_some_and(|expiry| expiry != ":-1");
        facts.push(expires.to_string());
    }
    contents
}

#[test]
fn keys_of_all_types_migrate_from_each_server_and_back() {
    let _shared = shared();
    let cluster = Cluster::start(2, &[]);
    let (mut node, node_port) = (cluster.nodes[0].resp(), cluster.nodes[0].port);
    run(&mut node, &["SELECT 3"]);
    for program in Program::all() {
        let (redis, features) = (program.start(&STRICT), Features::of(&program));
        let mut server = redis.resp();
        fill(&mut server, features);
        let (expected, all) = (values(&mut server, features), keys(&mut server).join(" "));
        assert_eq!(migrate(&mut server, node_port, &format!(" 3 60000 KEYS {all}")), *"OK");
        assert_same(&values(&mut node, features), &expected, &format!("from {}", program.path));
        assert!(keys(&mut server).is_empty());

        assert_eq!(migrate(&mut node, redis.port.number, &format!(" 0 60000 KEYS {all}")), *"OK");
        assert_same(&values(&mut server, features), &expected, &format!("to {}", program.path));
        assert!(keys(&mut node).is_empty());
        let left = ask(&mut server, "TTL long-list").number().unwrap();
        assert!(left > 50 * 365 * 86_400, "{left}");
    }
}

#[test]
fn a_stream_with_a_string_of_the_disputed_length_arrives_whole_or_stays() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let node = &mut cluster.nodes[0].resp();
    for program in Program::all() {
        // With its default settings a server does not check the listpacks of a payload.
        let redis = program.start(&[]);
        let server = &mut redis.resp();
        let add = format!("XADD s 1-1 f {} g after", "x".repeat(DISPUTED_LEN));
        run(server, &[add.as_str(), "XADD s 2-1 f v"]);
        let expected = ask(server, "XRANGE s - +");
        assert_eq!(migrate(server, cluster.nodes[0].port, "s 0 60000 REPLACE"), *"OK");
        assert_eq!(ask(node, "XRANGE s - +"), expected, "from {}", program.path);
        let reply = migrate(node, redis.port.number, "s 0 60000");
        assert_eq!(reply.is_ok(), program.is_at_least(8, 8), "{}: {reply:?}", program.path);
        let holder = if reply.is_ok() { server } else { &mut *node };
        assert_eq!(ask(holder, "XRANGE s - +"), expected, "to {}", program.path);
    }
}

#[test]
fn a_node_of_a_redis_cluster_migrates_a_key() {
    let _shared = shared();
    let Some(redis) = Redis::start(&["--cluster-enabled", "yes"]) else { return };
    let cluster = Cluster::start(1, &[]);
    redis.call("CLUSTER ADDSLOTSRANGE 0 16383");
    redis.wait_for("CLUSTER INFO", "cluster_state:ok");
    redis.call("SET k 7");
    assert_eq!(migrate(&mut redis.resp(), cluster.nodes[0].port, "k 0 60000"), *"OK");
    assert_eq!(ask(&mut cluster.nodes[0].resp(), "GET k"), *"7");
}

#[test]
fn the_options_and_errors_are_those_of_redis() {
    let _shared = shared();
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = Cluster::start(1, &[]);
    let (node, port) = (&mut cluster.nodes[0].resp(), redis.port.number);
    let mut target = redis.resp();
    run(&mut target, &["ACL SETUSER mover on >other ~* +@all", "CONFIG SET requirepass secret"]);
    run(node, &["FLUSHALL", "MSET a 1 b 2 c 3", "CONFIG SET slowlog-log-slower-than 0"]);
    for (rest, error) in [
        ("a 0 60000", "ERR Target instance replied with error: NOAUTH"),
        ("a 0 60000 AUTH wrong", "ERR Target instance replied with error: WRONGPASS"),
        ("a 99 60000 AUTH secret", "ERR Target instance replied with error: ERR DB index"),
        ("a 0 60000 KEYS b", "the key argument must be set to the empty string"),
        ("a 0 60000 AUTH2 mover", "ERR syntax error"),
        ("a 0 soon", "ERR value is not an integer"),
    ] {
        assert_error(&migrate(node, port, rest), error);
    }
    assert!(keys(&mut target).is_empty());
    assert_eq!(migrate(node, port, "missing 0 60000"), *"NOKEY");
    assert_eq!(migrate(node, port, "a 0 60000 COPY AUTH secret"), *"OK");
    run(node, &["SET a new"]);
    assert_error(&migrate(node, port, " 0 60000 AUTH2 mover other KEYS a b missing"), "BUSYKEY");
    assert_eq!(keys(node), ["a", "c"]);
    assert_eq!(migrate(node, port, " 0 60000 REPLACE AUTH secret KEYS a c a"), *"OK");
    assert_eq!(format!("{:?}", ask(&mut target, "MGET a b c")), r#"["new", "2", "3"]"#);
    assert!(keys(node).is_empty());
    let slow = format!("{:?}", ask(node, "SLOWLOG GET 100"));
    assert!(slow.contains("MIGRATE") && !slow.contains("secret"), "{slow}");

    // An eventual write that is not in the log yet goes along.
    let eventual = "WITH eventual SET a eventual".split(' ').map(String::from).collect();
    let replies = node.pipeline(&[eventual, line(port, "a 0 60000 REPLACE AUTH secret")]).unwrap();
    assert!(replies.iter().all(Reply::is_ok), "{replies:?}");
    assert_eq!(ask(&mut target, "GET a"), *"eventual");

    // Sent to itself, a key has changed by its own RESTORE, and is not lost.
    run(node, &["SET a 1"]);
    assert_error(&migrate(node, cluster.nodes[0].port, "a 0 60000 REPLACE"), "has changed");
    let closed = Port::take();
    assert_error(&migrate(node, closed.number, "a 0 100"), "IOERR");
    assert_eq!(keys(node), ["a"]);
    run(node, &["MULTI"]);
    assert_error(&migrate(node, port, "a 0 60000"), "not allowed inside a transaction");
    run(node, &["DISCARD"]);
    let script = format!("return redis.call('MIGRATE', '127.0.0.1', {port}, 'a', 0, 100)");
    assert_error(&node.call(&["EVAL", &script, "0"]).unwrap(), "not allowed from script");
}

#[test]
fn a_user_needs_the_command_and_each_key() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let (node, port) = (&mut cluster.nodes[0].resp(), cluster.nodes[0].port);
    run(
        node,
        &[
            "FLUSHALL",
            "MSET app:1 v private v keys v",
            "ACL SETUSER careful on nopass ~* +@all -@dangerous",
            "ACL SETUSER app on nopass ~app:* ~keys %R~private +@all",
            "AUTH careful any",
        ],
    );
    assert_error(&migrate(node, port, "app:1 1 60000"), "NOPERM");
    run(node, &["AUTH app any"]);
    for rest in ["private 1 60000", " 1 60000 KEYS private keys app:1", "private 1 60000 AUTH keys"]
    {
        assert_error(&migrate(node, port, rest), "NOPERM");
    }
    assert_eq!(migrate(node, port, " 1 60000 KEYS app:1 keys"), *"OK");
    assert_eq!(keys(node), ["private"]);
}

#[test]
fn many_keys_of_two_groups_migrate_through_one_node() {
    let _shared = shared();
    let Some(redis) = Redis::start(&[]) else { return };
    let groups = Groups::halved([1, 1], &[]);
    let node = &mut groups.node(1).resp();
    run(node, &["FLUSHALL"]);
    let names: Vec<String> = (0..300).map(|number| format!("key{number}")).collect();
    run(node, &names.iter().map(|name| format!("RPUSH {name} {name}")).collect::<Vec<_>>());
    let ranges: Vec<_> =
        names.iter().map(|name| vec!["LRANGE", name.as_str(), "0", "-1"]).collect();
    let expected = node.pipeline(&ranges).unwrap();
    let rest = format!(" 0 60000 KEYS missing {}", names.join(" "));
    assert_eq!(migrate(node, redis.port.number, &rest), *"OK");
    assert_eq!(redis.resp().pipeline(&ranges).unwrap(), expected);
    assert!(keys(node).is_empty());

    assert_eq!(migrate(&mut redis.resp(), groups.node(2).port, &rest), *"OK");
    assert_eq!(node.pipeline(&ranges).unwrap(), expected);
}

/// Accepts a connection, and returns it once this many RESTOREs have begun.
fn await_restores(listener: &TcpListener, count: usize) -> TcpStream {
    let (stream, _) = listener.accept().unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    let lines = BufReader::new(&stream).split(b'\n').map(Result::unwrap);
    assert_eq!(lines.filter(|line| line == b"RESTORE\r").take(count).count(), count);
    stream
}

#[test]
fn a_key_is_deleted_only_if_the_target_has_confirmed_its_present_value() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &[]);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let (mut mover, mut other) = (cluster.nodes[0].resp(), cluster.nodes[0].resp());
    run(&mut other, &["FLUSHALL", "MSET a 1 b 2 c 3 d 4"]);

    // Other clients are served while the target is silent.
    mover.send(&line(port, " 0 600000 KEYS a b")).unwrap();
    let mut target = await_restores(&listener, 2);
    run(&mut other, &["SET a changed"]);
    target.write_all(b"+OK\r\n+OK\r\n").unwrap();
    assert_error(&mover.receive().unwrap(), "ERR 'a' has changed since it was sent");
    assert_eq!(keys(&mut other), ["a", "c", "d"]);

    // The second answer is no confirmation.
    mover.send(&line(port, " 0 600000 KEYS c d")).unwrap();
    let mut target = await_restores(&listener, 2);
    target.write_all(b"+OK\r\n+QUEUED\r\n").unwrap();
    assert_error(&mover.receive().unwrap(), "IOERR");
    assert_eq!(keys(&mut other), ["a", "d"]);

    mover.send(&line(port, "d 0 50")).unwrap();
    let _silent = await_restores(&listener, 1);
    assert_error(&mover.receive().unwrap(), "IOERR error or timeout reading");

    // Transfers have a bound. Closing their clients ends them, and so does a stop of the node.
    let hold = |_| {
        let mut client = cluster.nodes[0].resp();
        client.send(&line(port, "d 0 600000")).unwrap();
        (client, await_restores(&listener, 1))
    };
    let _held: Vec<_> = (0..16).map(hold).collect();
    assert_error(&migrate(&mut other, port, "d 0 600000"), "TRYAGAIN");
    run(&mut other, &["CLIENT KILL TYPE normal"]);
    let is_free = || (migrate(&mut other, port, "missing 0 1") == *"NOKEY").then_some(());
    eventually("a transfer has ended", SOON, is_free);
    assert_eq!(keys(&mut other), ["a", "d"]);
    other.send(&line(port, "d 0 600000")).unwrap();
    let _silent = await_restores(&listener, 1);
    cluster.nodes[0].stop();
}
