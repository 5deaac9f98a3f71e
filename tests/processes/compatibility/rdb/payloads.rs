//! DUMP, RESTORE and their relatives for functions.

use nodesync::rdb::{Family, payload};
use nodesync::types::dump::{Dumped, pack, unpack};

use super::{
    Features, LIBRARY, STRICT, assert_error, assert_same, contents, fill, keys, payload_in, run,
};
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::shared;
use crate::compatibility::real_redis::{Program, Redis};

/// How RESTORE is called.
#[derive(Clone, Copy, Debug)]
enum Way {
    Plain,
    InTransaction,
    InScript,
}

/// Copies a key with its expiry, and returns the reply to RESTORE.
fn copy(from: &mut Resp, to: &mut Resp, key: &str, way: Way) -> Reply {
    let payload = payload_in(ask(from, &format!("DUMP {key}")));
    let at = ask(from, &format!("PEXPIRETIME {key}")).number().unwrap_or(0).to_string();
    let words = [&b"RESTORE"[..], key.as_bytes(), at.as_bytes(), &payload, b"ABSTTL"];
    match way {
        Way::Plain => to.call(&words).unwrap(),
        Way::InTransaction => {
            let replies = to.pipeline(&[vec![&b"MULTI"[..]], words.into(), vec![b"EXEC"]]).unwrap();
            replies[2].items()[0].clone()
        }
        Way::InScript => {
            let script = b"return redis.pcall('RESTORE', KEYS[1], unpack(ARGV))";
            to.call(&[&[&b"EVAL"[..], script, b"1"][..], &words[1..]].concat()).unwrap()
        }
    }
}

fn copy_libraries(from: &mut Resp, to: &mut Resp) {
    let payload = payload_in(ask(from, "FUNCTION DUMP"));
    assert_eq!(to.call(&[&b"FUNCTION"[..], b"RESTORE", &payload]).unwrap(), *"OK");
    assert_eq!(ask(to, "FCALL one 0"), Reply::Integer(1));
}

#[test]
fn a_follower_restores_the_payloads_of_each_server() {
    let _shared = shared();
    let cluster = Cluster::start(2, &[]);
    let mut node = cluster.nodes[0].resp();
    for program in Program::all() {
        let (redis, features) = (program.start(&[]), Features::of(&program));
        let mut source = redis.resp();
        fill(&mut source, features);
        let expected = contents(&mut source, features);
        run(&mut node, &["FLUSHALL", "FUNCTION FLUSH"]);
        for (database, way) in [Way::Plain, Way::InTransaction, Way::InScript].iter().enumerate() {
            run(&mut node, &[format!("SELECT {database}")]);
            for key in expected.keys() {
                assert_eq!(copy(&mut source, &mut node, key, *way), *"OK", "{key} {way:?}");
            }
            assert_same(&contents(&mut node, features), &expected, &format!("{program:?} {way:?}"));
            assert_error(&copy(&mut source, &mut node, "compressed", *way), "BUSYKEY");
            assert_error(&copy(&mut source, &mut node, "hash", *way), "BUSYKEY");
        }
        assert_eq!(source.call(&["FUNCTION", "LOAD", LIBRARY]).unwrap(), *"library");
        copy_libraries(&mut source, &mut node);
    }
}

#[test]
fn each_server_restores_the_payloads_whose_values_it_can_hold() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let mut node = cluster.nodes[0].resp();
    fill(&mut node, Features::ALL);
    assert_eq!(node.call(&["FUNCTION", "LOAD", LIBRARY]).unwrap(), *"library");
    for program in Program::all() {
        let (redis, features) = (program.start(&STRICT), Features::of(&program));
        // The active times stand after the value, where only NodeSync looks.
        let features = Features { active_times: false, ..features };
        let (mut target, mut expected) = (redis.resp(), contents(&mut node, features));
        for key in keys(&mut node) {
            let reply = copy(&mut node, &mut target, &key, Way::Plain);
            let is_refused = match key.as_str() {
                "timed" | "long-timed" => !features.field_expiries || program.is_valkey,
                key => key == "newest" && !features.stream_state,
            };
            if is_refused {
                assert_error(&reply, "payload version or checksum are wrong");
                expected.remove(&key);
            }
        }
        assert_same(&contents(&mut target, features), &expected, &program.path);
        copy_libraries(&mut node, &mut target);
    }

    // Between nodes nothing is lost, and IDMP still knows its messages.
    let mut other = cluster.nodes[0].resp();
    run(&mut other, &["SELECT 1"]);
    for key in keys(&mut node) {
        assert_eq!(copy(&mut node, &mut other, &key, Way::Plain), *"OK");
    }
    assert_same(
        &contents(&mut other, Features::ALL),
        &contents(&mut node, Features::ALL),
        "a copy",
    );
    let again = "XADD newest IDMP p1 second * n 2";
    assert_eq!(ask(&mut other, again), ask(&mut node, again));
}

#[test]
fn a_payload_that_cannot_be_restored_is_refused_before_the_log() {
    let _shared = shared();
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = Cluster::start(1, &["--max-value-size", "100kb"]);
    let (mut source, mut node) = (redis.resp(), cluster.nodes[0].resp());
    run(&mut node, &["FLUSHALL"]);
    run(&mut source, &["SETRANGE zeros 1000000 x", "SETRANGE fits 90000 x"]);
    for way in [Way::Plain, Way::InTransaction, Way::InScript] {
        assert_error(&copy(&mut source, &mut node, "zeros", way), "--max-value-size allows");
    }
    assert_eq!(copy(&mut source, &mut node, "fits", Way::Plain), *"OK");

    let mut restore = |payload: &[u8]| node.call(&[&b"RESTORE"[..], b"k", b"0", payload]).unwrap();
    // Redis 8 writes no checksum into some payloads, and so these need none.
    assert_error(&restore(b"\x02\x02\x01a\x01a\x0e\0\0\0\0\0\0\0\0\0"), "ERR Bad data format");
    assert_error(&restore(b"\x1d\x0f\0\0\0\0\0\0\0\0\0"), "the type 29 of RDB version 15");
    assert_error(&restore(b"\x1c\0\0\x0e\0\0\0\0\0\0\0\0\0"), "NodeSync has no arrays");
    assert_error(&restore(b"\0\x01v\x0a\0\0\0\0\0\0\0\0\0"), "version or checksum are wrong");
    let string = payload::dump(&b"v".to_vec().into(), Family::Redis);
    let reply = node.call(&[&b"FUNCTION"[..], b"RESTORE", &string]).unwrap();
    assert_error(&reply, "given type is not a function");
    assert_eq!(keys(&mut node), ["fits"]);
}

#[test]
fn a_node_restores_its_own_dump_of_a_hash_of_20_mb() {
    let _shared = shared();
    let cluster = Cluster::start(2, &[]);
    let (mut node, value) = (cluster.nodes[0].resp(), "x".repeat(1 << 20));
    for field in 0..20 {
        run(&mut node, &[format!("HSET hash {field} {value}")]);
    }
    let payload = payload_in(ask(&mut node, "DUMP hash"));
    assert_eq!(node.call(&[&b"RESTORE"[..], b"copy", b"0", &payload]).unwrap(), *"OK");
    assert!(payload_in(ask(&mut cluster.nodes[1].resp(), "DUMP copy")) == payload);
}

#[test]
fn max_value_size_limits_the_strings_and_elements_in_a_payload_but_not_their_sum() {
    let _shared = shared();
    let (wide, narrow) = (Cluster::start(1, &[]), Cluster::start(1, &["--max-value-size", "1kb"]));
    let (mut source, mut node) = (wide.nodes[0].resp(), narrow.nodes[0].resp());
    for (len, fits) in [(1024, true), (1025, false)] {
        let [a, b] = ["a", "b"].map(|letter| letter.repeat(len));
        run(&mut source, &["FLUSHALL"]);
        run(
            &mut source,
            &[
                format!("SET string {a}"),
                format!("RPUSH list x {a} {b}"),
                format!("HSET fields {a} 1 {b} 1"),
                format!("HSET values x {a} y {b}"),
                format!("SADD set {a} {b}"),
                format!("ZADD zset 1 {a} 2 {b}"),
                format!("XADD stream * x {a} y {b}"),
            ],
        );
        for key in keys(&mut source) {
            for way in [Way::Plain, Way::InTransaction] {
                run(&mut node, &["FLUSHALL"]);
                let reply = copy(&mut source, &mut node, &key, way);
                if fits {
                    assert_eq!(reply, *"OK", "{key} {way:?}");
                } else {
                    assert_error(&reply, "longer than 1024 bytes, which --max-value-size allows");
                }
            }
        }
    }

    let text = format!("\"{}\"", "x".repeat(900));
    run(&mut node, &["BF.RESERVE filter 0.01 10000", "JSON.SET json $ []"]);
    run(&mut node, &[format!("JSON.ARRAPPEND json $ {text} {text}")]);
    let script = "redis.call('RESTORE',KEYS[2],0,redis.call('DUMP',KEYS[1]),'REPLACE')return(1)";
    for key in ["filter", "json"] {
        assert_eq!(ask(&mut node, &format!("EVAL {script} 2 {key} copy")), Reply::Integer(1));
        let payload = payload_in(ask(&mut node, "DUMP copy"));
        for head in ["RESTORE", "restore-asking", "WITH STRONG RESTORE"] {
            let mut words: Vec<&[u8]> = head.split(' ').map(str::as_bytes).collect();
            words.extend([&b"copy"[..], b"0", &payload, b"REPLACE"]);
            assert_eq!(node.call(&words).unwrap(), *"OK", "{key} {head}");
        }
    }
    let own = pack(&vec![b'x'; 1025].into());
    let reply = node.call(&[&b"RESTORE"[..], b"own", b"0", &own]).unwrap();
    assert_error(&reply, "--max-value-size allows");
    // Before a login, no command may announce a long word.
    assert!(ask(&mut source, "CONFIG SET requirepass secret").is_ok());
    let mut stranger = Resp::connect(wide.nodes[0].port).unwrap();
    stranger.send_bytes(b"*4\r\n$7\r\nRESTORE\r\n$1\r\nk\r\n$1\r\n0\r\n$100000\r\n").unwrap();
    assert_error(&stranger.receive().unwrap(), "unauthenticated bulk length");
}

#[test]
fn below_level_8_the_payloads_are_those_that_older_nodes_restore() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--feature-level=7"]);
    let mut node = cluster.nodes[0].resp();
    let of_redis = payload::dump(&b"v".to_vec().into(), Family::Redis);
    assert_eq!(node.call(&[&b"RESTORE"[..], b"k", b"0", &of_redis]).unwrap(), *"OK");
    for line in ["DUMP k", "EVAL return(redis.call('DUMP',KEYS[1])) 1 k"] {
        assert_eq!(unpack(&payload_in(ask(&mut node, line))), Some(Dumped::Text(b"v")), "{line}");
    }
    assert_eq!(node.call(&["FUNCTION", "LOAD", LIBRARY]).unwrap(), *"library");
    let libraries = payload_in(ask(&mut node, "FUNCTION DUMP"));
    assert!(nodesync::types::libraries::Libraries::codes_in(&libraries).is_some());
}
