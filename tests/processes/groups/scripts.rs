//! Scripts among several groups: their caches look like one, and pipelines travel as bundles.

use nodesync::lua::sha;
use rustix::process::Signal;

use super::{Side, ask, assert_error, expect};
use crate::common::client::{Reply, Resp, request};
use crate::common::cluster::Node;
use crate::common::groups::{Groups, UPPER};
use crate::common::{SOON, eventually, shared};

/// A script that no group knows yet, and its SHA-1. It returns its key.
fn new_script(name: &str) -> (String, String) {
    let text = format!("redis.call('INCR',KEYS[1])return(KEYS[1])--{name}");
    let sha = String::from_utf8_lossy(&sha(text.as_bytes())).into_owned();
    (text, sha)
}

/// The replies to lines that are sent together.
fn pipeline(client: &mut Resp, lines: &[&str]) -> String {
    let requests: Vec<Vec<_>> = lines.iter().map(|line| line.split(' ').collect()).collect();
    format!("{:?}", client.pipeline(&requests).unwrap())
}

#[test]
fn scripts_are_known_in_all_groups_until_they_are_flushed() {
    let _shared = shared();
    let mut groups = Groups::halved([1, 1], &[]);
    for side in Side::both(&groups) {
        let (near, far) = (side.own("n"), side.foreign("n"));
        let (here, there) = (&mut side.node.resp(), &mut side.other.resp());
        // Only this group has seen each text when the other one needs it.
        let mut evaluated = |name| {
            let (text, sha) = new_script(&format!("{name}{near}"));
            expect(here, &format!("EVAL {text} 1 {near}"), &format!("{near:?}"));
            sha
        };
        let [alone, queued, crossing, second, asked] =
            ["a", "b", "c", "d", "e"].map(&mut evaluated);
        expect(there, &format!("EVALSHA {} 1 {far}", alone.to_uppercase()), &format!("{far:?}"));
        for (sha, key) in [(&queued, &far), (&crossing, &near)] {
            let lines =
                ["MULTI", &format!("EXISTS {far}"), &format!("EVALSHA {sha} 1 {key}"), "EXEC"];
            assert_eq!(pipeline(there, &lines), format!("[+OK, +QUEUED, +QUEUED, [:1, {key:?}]]"));
        }
        let lines = [&alone, &second].map(|sha| format!("EVALSHA {sha} 2 {far} {near}"));
        assert_eq!(pipeline(there, &[&lines[0], &lines[1]]), format!("[{far:?}, {far:?}]"));
        let exists = format!("SCRIPT EXISTS {asked} {}", "0".repeat(40));
        expect(there, &exists, "[:1, :0]");

        expect(there, "SCRIPT FLUSH", "+OK");
        for client in [&mut *here, &mut *there] {
            expect(client, &exists, "[:0, :0]");
            assert_error(&ask(client, &format!("EVALSHA {alone} 1 {near}")), &["NOSCRIPT"]);
        }
        let (text, sha) = new_script("flushed");
        let lines = ["MULTI", "SCRIPT FLUSH", &format!("SCRIPT LOAD {text}"), "EXEC"];
        assert_eq!(pipeline(here, &lines), format!("[+OK, +QUEUED, +QUEUED, [+OK, {sha:?}]]"));
        expect(there, &format!("SCRIPT EXISTS {sha}"), "[:1]");
        assert_error(&ask(here, "SCRIPT LOAD broken("), &["compiling"]);
    }

    // A loaded script needs no other group any more.
    let ((text, sha), key) = (new_script("loaded"), groups.key_of(1, "n"));
    expect(&mut groups.node(2).resp(), &format!("SCRIPT LOAD {text}"), &format!("{sha:?}"));
    groups.second.nodes[0].kill();
    let client = &mut groups.node(1).resp();
    expect(client, &format!("EVALSHA {sha} 1 {key}"), &format!("{key:?}"));
    assert_error(&ask(client, "SCRIPT FLUSH"), &["UNKNOWN"]);
    assert_error(&ask(client, &format!("EVALSHA {sha} 1 {key}")), &["NOSCRIPT"]);
}

#[test]
fn a_script_writes_times_random_numbers_and_addresses_to_another_group() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let [near, far] = [1, 2].map(|group| groups.key_of(group, "list"));
    let client = &mut groups.node(1).resp();
    let push = "redis.call('RPUSH', KEYS[2], value)";
    // No script can be suspended there, so each run must have the same value.
    let push_in_coroutine = format!("coroutine.wrap(function() {push} end)()");
    for (value, push) in [
        ("os.clock()", push),
        ("os.clock() while os.clock() < value + 0.01 do end", &push_in_coroutine[..]),
        ("redis.call('TIME')[2] .. math.random()", &push_in_coroutine[..]),
        ("tostring({}) .. collectgarbage('count')", push),
    ] {
        let script = format!("local value = {value} value = tostring(value) {push} return value");
        let reply = client.call(&["EVAL", &script, "2", &near, &far]).unwrap();
        assert_eq!(ask(client, &format!("LPOP {far} 2")), Reply::Array(vec![reply]), "{script}");
    }
}

#[test]
fn each_command_of_a_bundle_keeps_its_own_reply() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let [side, _] = Side::both(&groups);
    let (client, far, long) = (&mut side.node.resp(), side.foreign("far"), side.foreign("long"));
    let count = |key: &str| format!("EVAL return(redis.call('INCR',KEYS[1])) 1 {key}");
    let (get, value) = (format!("GET {far}"), "v".repeat(300_000));
    // With the first key one group gets the bundle. With the second it is a transaction.
    for key in [side.foreign("n"), side.own("n")] {
        let (count, incr) = (&count(&key)[..], format!("INCR {far}"));
        let (set, push) = (format!("SET {far} 5"), format!("LPUSH {far} e"));
        let lines = [count, &set, count, &push, "MULTI", &incr, &get, "EXEC", count, &get];
        let replies = pipeline(client, &lines);
        assert!(replies.starts_with("[:1, +OK, :2, -WRONGTYPE"), "{replies}");
        assert!(replies.ends_with(r#"+QUEUED, [:6, "6"], :3, "6"]"#), "{replies}");

        // This outcome is too long for the entry of a forwarded bundle.
        client.set(&long, &value);
        let take = format!("GETDEL {long}");
        let lines = [count, &take, count, &take].map(|it| it.split(' ').collect::<Vec<_>>());
        let replies = client.pipeline(&lines).unwrap();
        assert!(replies[1].text() == value && replies[3] != replies[1]);
        assert_eq!(replies[2], Reply::Integer(5));

        // This one is too long for a transaction too, as the first step or as a later one.
        for (start, last) in [(0, ":8]"), (1, ":10]")] {
            expect(client, &format!("SETRANGE {long} 8999999 v"), ":9000000");
            let replies = pipeline(client, &[count, &take, count, &take, count][start..]);
            assert!(replies.contains("$9000000 bytes, :"), "{replies}");
            assert!(replies.ends_with(&format!("nil, {last}")), "{replies}");
        }
    }

    expect(&mut side.other.resp(), "CONFIG SET maxmemory 1", "+OK");
    let (set, del) = (format!("SET {far} 6"), format!("DEL {far}"));
    eventually("the group is full", SOON, || ask(client, &set).error().map(drop));
    let look = format!("EVAL return(redis.call('EXISTS',KEYS[1])) 1 {far}");
    for (script, last, end) in
        [(count(&side.own("m")), &get, r#":2, "6"]"#), (look, &del, ":1, :1]")]
    {
        let replies = pipeline(client, &[&script, &set, &script, last]);
        assert!(replies.starts_with("[:1, -OOM") && replies.ends_with(end), "{replies}");
    }
    let script = count(&side.own("k"));
    let replies = pipeline(client, &[&set, &script, &get, &script]);
    assert!(replies.starts_with("[-OOM") && replies.ends_with(":1, nil, :2]"), "{replies}");
    // A script for the group with memory does not share the refusal of the one before it.
    let near = side.own("m");
    let both = format!("EVAL redis.call('MSET',KEYS[1],0,KEYS[2],0) 2 {near} {far}");
    let replies = pipeline(client, &[&both, &count(&near)]);
    assert!(replies.starts_with("[-OOM") && replies.ends_with(":3]"), "{replies}");
}

#[test]
fn a_group_that_awaits_an_upgrade_still_gets_bundles() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &["--feature-level=9"]);
    let [side, _] = Side::both(&groups);
    let count = format!("EVAL return(redis.call('INCR',KEYS[1])) 1 {}", side.foreign("n"));
    // A run that is slow on a busy machine is cut short.
    eventually("the scripts share their entries", SOON, || {
        let before = side.other.info_number("raft_commit_index");
        assert!(!pipeline(&mut side.node.resp(), &[&count[..]; 40]).contains('-'));
        (side.other.info_number("raft_commit_index") < before + 20).then_some(())
    });
}

#[test]
fn rate_limiters_on_one_key_share_the_round_trips_of_their_transaction() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let [side, _] = Side::both(&groups);
    let (client, near, far) = (&mut side.node.resp(), side.own("n"), side.foreign("n"));
    expect(client, &format!("SET {far} 5 EX 1000"), "+OK");
    expect(client, "ACL SETUSER default -echo", "+OK");
    // ACL LOG counts the refusal in each run.
    let probe = format!("EVAL redis.pcall('ECHO','x') 1 {near}");
    for condition in ["n==1", "redis.call('TTL',KEYS[1])<0"] {
        let limiter = format!(
            "EVAL local\tn=redis.call('INCR',KEYS[1])\
             if({condition})then\tredis.call('EXPIRE',KEYS[1],1000)end 1 {far}"
        );
        let lines = [&probe[..], &limiter[..]].repeat(12);
        // A run that is slow on a busy machine is cut short, and repeated.
        eventually("three runs suffice", SOON, || {
            expect(client, "ACL LOG RESET", "+OK");
            assert!(!pipeline(client, &lines).contains('-'));
            let refusals = ask(client, "ACL LOG").items()[0].items()[1].number().unwrap();
            (13..=3 * 12).contains(&refusals).then_some(())
        });
    }
}

/// Sends a pipeline of increments while a node is stopped. Each has its own key: `o` is a plain
/// command in the client's group, `f` one in the other group, `O` and `F` are scripts, and `U` is a
/// script that does not declare its key. Checks each reply against the data, and returns `?` for
/// UNKNOWN, `-` for another error, and `+` for success.
fn fates(side: &Side<'_>, stopped: &Node, steps: &str) -> String {
    let (client, mut keys, mut lines) = (&mut side.node.resp(), Vec::new(), Vec::new());
    for (at, step) in steps.chars().enumerate() {
        let name = format!("{steps}{at}");
        let key = if "oO".contains(step) { side.own(&name) } else { side.foreign(&name) };
        lines.push(match step {
            'o' | 'f' => format!("INCR {key}"),
            'U' => format!("EVAL return(redis.call('INCR',ARGV[1])) 0 {key}"),
            _ => format!("EVAL return(redis.call('INCR',KEYS[1])) 1 {key}"),
        });
        keys.push(key);
    }
    let mut served = |line: String| {
        eventually(&line, SOON, || Some(ask(client, &line)).filter(|it| it.error().is_none()))
    };
    served(format!("DEL {}", keys.join(" ")));
    // The read waits until the deletion has unlocked the keys.
    served(format!("MGET {}", keys.join(" ")));
    let requests: Vec<Vec<_>> = lines.iter().map(|line| line.split(' ').collect()).collect();
    stopped.signal(Signal::STOP);
    let replies = side.node.resp().pipeline(&requests).unwrap();
    stopped.signal(Signal::CONT);
    let values = served(format!("MGET {}", keys.join(" ")));
    let fate = |(reply, value): (&Reply, &Reply)| match (reply.error(), &format!("{value:?}")[..]) {
        (None, "\"1\"") => '+',
        (Some(error), "nil" | "\"1\"") if error.starts_with("UNKNOWN") => '?',
        (Some(_), "nil") => '-',
        _ => panic!("{steps}: {replies:?} have left {values:?}"),
    };
    replies.iter().zip(values.items()).map(fate).collect()
}

#[test]
fn exactly_the_commands_of_a_bundle_without_a_result_are_unknown() {
    let _shared = shared();
    let groups = Groups::halved([2, 1], &["--request-timeout", "1000"]);
    let [side, _] = Side::both(&groups);
    let peer = groups.first.nodes.iter().find(|node| node.port != side.node.port).unwrap();
    for (stopped, steps, expected) in [
        // The other group gets three steps.
        (side.other, "fFfOo", "???-+"),
        // The decider loses its majority. The transaction takes the script after its bundle along.
        (peer, "FoFoUf", "?????+"),
    ] {
        // On a busy machine a group may seem to be down already, and then gets no bundle.
        eventually(steps, SOON, || (fates(&side, stopped, steps) == expected).then_some(()));
    }
}

#[test]
fn long_replies_in_a_bundle_exhaust_no_memory_and_fail_no_script() {
    let _shared = shared();
    let groups = Groups::capped(300, &[]);
    groups.move_slots(UPPER, 2);
    let [side, _] = Side::both(&groups);
    let (client, far) = (&mut side.node.resp(), side.foreign("long"));
    expect(client, &format!("SETRANGE {far} 4999999 v"), ":5000000");
    let (near, count) = (side.own("n"), "return redis.call('INCR', KEYS[1])");
    let (script, get) = (request(&["EVAL", count, "1", &near]), request(&["GET", &far]));
    client.send_bytes(&[script, get.repeat(20)].concat().repeat(3)).unwrap();
    for count in 1..=3 {
        assert_eq!(client.receive().unwrap(), Reply::Integer(count));
        for _ in 0..20 {
            assert_eq!(format!("{:?}", client.receive().unwrap()), "$5000000 bytes");
        }
    }
}
