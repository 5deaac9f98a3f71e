//! PSYNC: real servers of Redis and Valkey as replicas of a cluster.

use std::io::{BufRead, BufReader, Read};
use std::sync::atomic::{AtomicU64, Ordering};

use super::failovers::start_sentinel;
use super::{assert_equal, assert_refused, empty_cluster, field, follow, wait_for};
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Node;
use crate::common::groups::Groups;
use crate::common::{SOON, eventually, long, shared};
use crate::compatibility::real_redis::{Program, Redis};
use crate::compatibility::redis_twin::connection::Manner;
use crate::compatibility::redis_twin::language::{GROUPS, Language, Speaker};
use crate::compatibility::redis_twin::recorder::Recorder;
use crate::compatibility::transfer::sample::say;

pub const FEED: [&str; 2] = ["--feed-memory", "64mb"];

fn point_at(replica: &Redis, node: &Node) {
    replica.call(&format!("REPLICAOF 127.0.0.1 {}", node.port));
}

pub fn start_replica(program: &Program, node: &Node) -> Redis {
    let replica = program.start(&[]);
    point_at(&replica, node);
    replica
}

/// Waits until a replica has all writes so far, and compares it with the cluster.
#[track_caller]
pub fn assert_follows(replica: &Redis, node: &Node) {
    // A counter in the cluster would repeat its values after a flush.
    static MARKS: AtomicU64 = AtomicU64::new(0);
    let mark = MARKS.fetch_add(1, Ordering::Relaxed).to_string();
    node.resp().set("mark", &mark);
    eventually("the replica has the latest write", SOON, || {
        (ask(&mut replica.resp(), "GET mark") == *mark.as_str()).then_some(())
    });
    assert_equal(node, replica);
    // A replica counts the commands of its master that fail, and goes on.
    assert_eq!(replica.resp().info("unexpected_error_replies"), "0");
}

/// The full copies and the resumptions that a node has served.
pub fn syncs(node: &Node) -> [u64; 2] {
    ["full", "partial"].map(|kind| node.info_number(&format!("redis_replica_{kind}_syncs")))
}

#[test]
fn random_commands_and_scripts_reach_each_server_across_breaks_and_failovers() {
    let _shared = shared();
    std::thread::scope(|scope| {
        for (seed, program) in (0..).zip(Program::all()) {
            scope.spawn(move || follow_random_commands(&program, seed));
        }
    });
}

fn follow_random_commands(program: &Program, seed: u64) {
    let mut language = Language::new("8.8").without(&["XNACK"]);
    if !program.has_field_expiries() {
        language = language.without(&["HEXPIRE", "HPEXPIRE", "HGETEX", "HSETEX"]);
    }
    let mut cluster = empty_cluster(3, &FEED);
    let replica = start_replica(program, &cluster.nodes[1]);
    let mut client = Recorder::begin(cluster.nodes[0].port, 2);
    let mut speaker = Speaker::new(&language, seed);
    let steps = if long() { 10 * GROUPS.len() } else { GROUPS.len() };
    for step in 0..steps {
        speaker.favourite = GROUPS[step % GROUPS.len()];
        for manner in [Manner::Pipeline, Manner::Scripts, Manner::Pipeline] {
            client.round(&mut speaker, manner);
            // This fails while there is no link.
            ask(&mut replica.resp(), "CLIENT KILL TYPE master");
        }
        client.exchanges.clear();
        assert_follows(&replica, &cluster.nodes[0]);
        // The replica's node sees two failovers. A restart of that node costs a full copy.
        if let Some(&lost) = [2, 1].get(step % 4) {
            cluster.nodes[lost].kill();
            eventually("the cluster serves", SOON, || {
                ask(&mut cluster.nodes[0].resp(), "INCR kills").number()
            });
            cluster.nodes[lost].start();
            cluster.wait_until_ready();
        }
    }
    assert!(syncs(&cluster.nodes[1])[1] > 0, "no break has resumed");
}

#[test]
fn a_replica_gets_all_databases_functions_and_long_values_and_resumes_after_a_break() {
    let _shared = shared();
    let library = |name: &str, function: &str| {
        format!("#!lua name={name}\nredis.register_function('{function}', function() return 1 end)")
    };
    for program in Program::all() {
        let cluster = empty_cluster(3, &FEED);
        let (node, leader) = (&cluster.nodes[0], &mut cluster.nodes[2].resp());
        let load = |name: &str, function: &str| {
            let words = ["FUNCTION", "LOAD", "REPLACE", &library(name, function)];
            assert_eq!(node.resp().call(&words).unwrap().text(), name);
        };
        load("first", "one");
        say(leader, "SELECT 15, SET early 1 EX 900, SELECT 0");
        // The followers have different front ends.
        let replicas = [0, 1].map(|at| start_replica(&program, &cluster.nodes[at]));
        replicas.iter().for_each(|replica| assert_follows(replica, node));
        assert!(ask(&mut node.resp(), "CLIENT LIST TYPE replica").text().contains(" flags=S "));

        for node in &cluster.nodes[..2] {
            assert_eq!(ask(&mut node.resp(), "CLIENT KILL TYPE replica"), Reply::Integer(1));
        }
        load("first", "other");
        load("second", "one");
        say(leader, "FUNCTION DELETE first, SETRANGE long 3000000 x, PEXPIRE long 900000");
        say(leader, "BITOP NOT whole long");
        let fill = "for i = 1, 30000 do redis.call('SADD', 'set', string.rep('x', 99) .. i) end";
        leader.call(&["EVAL", fill, "0"]).unwrap();
        // XCLAIM cannot make a pending entry that is deleted.
        say(leader, "XADD s 1 f v, XADD s 2 f v, XGROUP CREATE s g 0");
        say(leader, "XREADGROUP GROUP g c STREAMS s >, XDEL s 1");
        let Reply::Bulk(dump) = ask(leader, "DUMP s") else { panic!("DUMP") };
        assert!(leader.call(&[&b"RESTORE"[..], b"stream", b"0", &dump]).unwrap().is_ok());
        say(
            leader,
            "COPY set copy DB 3, SWAPDB 15 4, FT.CREATE docs SCHEMA n TAG, FT.DROPINDEX docs",
        );
        say(leader, "SPOP set 29000");
        // This trim leaves a gap, but no highest deleted id.
        say(leader, "XADD t 1 f v, XADD t 2 f v, XGROUP CREATE t g 0");
        say(leader, "XREADGROUP GROUP g c STREAMS t >, XACK t g 2, XTRIM t MAXLEN 0 ACKED");
        for (replica, node) in replicas.iter().zip(&cluster.nodes) {
            assert_follows(replica, node);
            assert_eq!(syncs(node), [1, 1]);
        }
        say(leader, "SELECT 3, FLUSHDB, FUNCTION FLUSH");
        assert_follows(&replicas[0], node);
        say(leader, "FLUSHALL");
        assert_follows(&replicas[0], node);
    }
}

#[test]
fn only_the_stream_removes_a_key_that_has_expired_at_the_copy() {
    let _shared = shared();
    let cluster = empty_cluster(1, &FEED);
    // Under a fence no key is swept. After it, the copy must come before the sweeper wakes up.
    eventually("a copy has the expired key", SOON, || {
        let client = &mut cluster.nodes[0].resp();
        say(client, "SET lease 1 PX 300, REPLICAOF redis 1 FENCE");
        eventually("the key expires", SOON, || client.get("lease").is_none().then_some(()));
        client.send_bytes(b"REPLICAOF NO ONE\r\nPSYNC ? -1\r\n").unwrap();
        let mut replies = BufReader::new(client.stream());
        let mut lines = (&mut replies).lines().map(Result::unwrap);
        let len = lines.find_map(|line| line.strip_prefix('$')?.parse().ok()).unwrap();
        let mut copy = vec![0; len];
        replies.read_exact(&mut copy).unwrap();
        copy.windows(5).any(|bytes| bytes == b"lease").then_some(())
    });
}

#[test]
fn data_that_a_replica_may_lack_stops_its_link_by_name_until_it_is_deleted() {
    let _shared = shared();
    for program in Program::all() {
        let cluster = empty_cluster(1, &FEED);
        let (node, client) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
        let replica = start_replica(&program, node);
        let mut cases = vec![
            ("JSON.SET odd $ 1", "'...' in database 2: its type ReJSON-RL is outside Redis's core"),
            ("TS.ADD odd 1 1", "its type TSDB-TYPE"),
            ("XADD odd 1 f v, XGROUP CREATE odd g 0, XNACK odd g FAIL IDS 1 1 FORCE", "XNACK"),
        ];
        if !program.has_field_expiries() {
            cases.push(("HSET odd f v, HEXPIRE odd 900 FIELDS 1 f", "a replica needs Valkey 9"));
        }
        say(client, "SELECT 2");
        for (commands, reason) in cases {
            assert_follows(&replica, node);
            say(client, &format!("MULTI, INCR before, {commands}, EXEC"));
            wait_for(node, "redis_replica_error", reason);
            replica.wait_for("INFO replication", "master_link_status:down");
            // The replica keeps its data, and has no part of the transaction.
            let (mut reader, count) = (replica.resp(), client.get("before").unwrap());
            assert!(reader.get("mark").is_some());
            say(&mut reader, "SELECT 2");
            assert!(reader.get("before") != Some(count));
            assert!(node.log().contains("'odd' in database 2"));
            say(client, "DEL odd");
        }
        assert_follows(&replica, node);
        // The state of IDMP stays behind, in the stream and in the next full copy.
        say(client, "XADD once IDMP me 1 * f v, XCFGSET once IDMP-MAXSIZE 7");
        assert_follows(&replica, node);
        let library = "#!lua name=luau\nredis.register_function('f', function(k) k[1] += 1 end)";
        client.call(&["FUNCTION", "LOAD", library]).unwrap();
        wait_for(node, "redis_replica_error", "luau has syntax of Luau in line 2");
        replica.wait_for("INFO replication", "master_link_status:down");
        say(client, "FUNCTION DELETE luau");
        assert_follows(&replica, node);
        assert_eq!(field(client, "redis_replica_error"), "");
    }
}

#[test]
fn a_replica_that_does_not_read_holds_up_no_write_and_is_dropped() {
    let _shared = shared();
    let cluster = empty_cluster(1, &["--feed-memory", "1mb"]);
    let (node, mut replica) = (&cluster.nodes[0], cluster.nodes[0].resp());
    replica.send(&["PSYNC", "?", "-1"]).unwrap();
    wait_for(node, "redis_replicas", "1");
    // More than the feed and the buffers of a socket hold.
    let (mut writer, value) = (node.resp(), "x".repeat(100_000));
    (0..300).for_each(|_| writer.set("key", &value));
    let mut received = Vec::new();
    replica.stream().read_to_end(&mut received).unwrap();
    assert!(received.len() < 300 * value.len());
    assert!(field(&mut writer, "redis_replica_error").contains("--feed-memory"));
    assert_eq!(field(&mut writer, "redis_replicas"), "0");
}

#[test]
fn psync_needs_a_feed_one_group_own_data_and_the_rights_of_sync() {
    let _shared = shared();
    let psync = "PSYNC ? -1";
    assert_refused(&mut empty_cluster(1, &[]).nodes[0].resp(), psync, "--feed-memory");
    let groups = Groups::halved([1, 1], &FEED);
    assert_refused(&mut groups.node(2).resp(), psync, "all slots in one group");
    assert_refused(&mut groups.node(2).resp(), "REPLICAOF redis 1 FENCE", "several groups");

    let cluster = empty_cluster(1, &FEED);
    let (node, admin) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
    assert_refused(admin, "PSYNC ? -1 FAILOVER", "no options");
    let log_in = |rules: &str| {
        say(&mut node.resp(), &format!("ACL SETUSER copier reset on >secret {rules}"));
        let mut client = node.resp();
        say(&mut client, "AUTH copier secret");
        client
    };
    for rules in ["+@all ~own", "+@all -sync ~*", "+sync ~*"] {
        assert_refused(&mut log_in(rules), psync, "NOPERM");
    }
    let link = || {
        let mut replica = log_in("+psync +sync %R~*");
        replica.send(&["PSYNC", "?", "-1"]).unwrap();
        wait_for(node, "redis_replicas", "1");
        replica
    };
    let received = |replica: &Resp| {
        let mut bytes = Vec::new();
        replica.stream().read_to_end(&mut bytes).unwrap();
        bytes.escape_ascii().to_string()
    };
    let replica = link();
    say(admin, "ACL SETUSER copier resetkeys, SET hidden 1, DEL hidden");
    assert!(!received(&replica).contains("hidden"));
    // A reply would damage the stream.
    let mut replica = link();
    replica.send(&["ECHO", "hello"]).unwrap();
    assert!(!received(&replica).contains("hello"));

    let replica = link();
    follow(node, node.port);
    received(&replica);
    assert_refused(admin, psync, "follows a source");
}

#[test]
fn a_node_names_no_replica_to_sentinels_and_is_silent_without_a_leader() {
    let _shared = shared();
    let Some(program) = Program::on_path() else { return };
    let mut cluster = empty_cluster(3, &FEED);
    let replica = start_replica(&program, &cluster.nodes[2]);
    let (sentinel, leader) = (start_sentinel(&program, &replica, ""), &mut cluster.nodes[2].resp());
    eventually("the Sentinel sees a replica", SOON, || {
        let fields = sentinel.call("SENTINEL MASTER main");
        fields.items().iter().any(|it| it.text() == "slave").then_some(())
    });
    assert_refused(&mut sentinel.resp(), "SENTINEL FAILOVER main", "NOGOODSLAVE");
    assert_follows(&replica, &cluster.nodes[2]);
    assert_eq!(field(leader, "connected_slaves"), "2");
    let line = field(leader, "redis_replica0");
    assert!(line.contains(&format!("port={},", replica.port.number)), "{line}");
    assert!(!ask(leader, "CLIENT LIST").text().contains("name=sentinel"));

    // An idle link gets PINGs, which the replica counts in its offset.
    let offset = || field(&mut replica.resp(), "slave_repl_offset");
    let before = offset();
    eventually("a PING comes", SOON, || (offset() != before).then_some(()));
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    replica.call("CONFIG SET repl-timeout 3");
    replica.wait_for("INFO replication", "master_link_status:down");
}
