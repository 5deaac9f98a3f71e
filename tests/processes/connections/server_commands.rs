//! Commands on the node and its clients that newer versions of Redis and Valkey have brought.

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::groups::Groups;
use crate::common::{SOON, eventually, shared};

/// A reply in one line.
fn shown(reply: &Reply) -> String {
    match reply {
        Reply::Array(items) => {
            format!("[{}]", items.iter().map(shown).collect::<Vec<_>>().join(" "))
        }
        Reply::Integer(number) => number.to_string(),
        Reply::Nil => "nil".into(),
        other => other.error().map_or_else(|| other.text(), str::to_owned),
    }
}

/// Sends each line. None may fail, unless it names its reply after `=>`; `…` stands for any text.
fn check(client: &mut Resp, lines: &str) {
    for line in lines.lines().map(str::trim) {
        let (request, expected) = line.split_once(" => ").unwrap_or((line, "…"));
        let reply = ask(client, request);
        assert!(request != line || reply.error().is_none(), "{line}: {reply:?}");
        let (reply, expected) = (format!("^{}$", shown(&reply)), format!("^{expected}$"));
        let rest =
            expected.split('…').try_fold(&reply[..], |rest, part| Some(rest.split_once(part)?.1));
        assert!(rest.is_some(), "{line}: {reply}");
    }
}

#[test]
fn the_announced_version_is_a_setting() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--redis-version", "8.4.1"]);
    let client = &mut cluster.nodes[0].resp();
    assert_eq!(client.info("redis_version"), "8.4.1");
    assert_eq!(ask(client, "HELLO").items()[3].text(), "8.4.1");
    assert_eq!(ask(client, "MODULE LIST").items()[0].items()[3].number(), Some(80401));
    assert!(ask(client, "INFO modules").text().contains("name=search,ver=80401"));
    let seen = ask(client, "EVAL return{redis.REDIS_VERSION,redis.REDIS_VERSION_NUM} 0");
    assert_eq!(seen.items()[0].text(), "8.4.1");
    assert_eq!(seen.items()[1].number(), Some(0x08_04_01));
}

#[test]
fn a_consumer_claims_idle_entries_before_new_ones_in_any_group() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let client = &mut groups.node(1).resp();
    for key in [1, 2].map(|group| groups.key_of(group, "jobs")) {
        let lines = "XGROUP CREATE KEY g 0 MKSTREAM
            XADD KEY 1 f a
            XADD KEY 2 f b
            XADD KEY 3 f c
            READ ann CLAIM 3600000 STREAMS KEY > => [[KEY [[1-0 [f a] 0 0] … [3-0 [f c] 0 0]]]]
            READ ann CLAIM 3600000 BLOCK 1 STREAMS KEY > => nil
            XCLAIM KEY g ann 0 2 3 TIME 5 JUSTID
            XCLAIM KEY g ann 0 1 TIME 6 JUSTID
            XDEL KEY 2
            XADD KEY 4 f d
            READ bob CLAIM 3600000 COUNT 1 STREAMS KEY > => [[KEY [[3-0 [f c] … 1]]]]
            READ bob CLAIM 3600000 NOACK STREAMS KEY > => [[KEY [[1-0 [f a] … 1] [4-0 [f d] 0 0]]]]
            XPENDING KEY g => [3 1-0 3-0 [[ann 1] [bob 2]]]
            XACK KEY g 1
            READ bob CLAIM 0 STREAMS KEY 0 => [[KEY [[3-0 [f c]]]]]
            READ eve CLAIM 100 BLOCK 0 STREAMS KEY > => [[KEY [[3-0 [f c] … 3]]]]
            READ eve CLAIM -1 STREAMS KEY > => ERR min-idle-time must be a positive integer";
        check(client, &lines.replace("KEY", &key).replace("READ", "XREADGROUP GROUP g"));
    }
}

#[test]
fn newer_logged_commands_are_refused_at_a_released_level() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--feature-level", "8"]);
    check(
        &mut cluster.nodes[0].resp(),
        "XGROUP CREATE s g 0 MKSTREAM
        XREADGROUP GROUP g c CLAIM 0 BLOCK 0 STREAMS s > => ERR …upgraded…
        SCRIPT SHOW 0 => ERR …upgraded…",
    );
}

#[test]
fn waitaof_counts_the_disks_that_have_the_writes() {
    let _shared = shared();
    let mut cluster = Cluster::start(2, &["--request-timeout", "60s"]);
    for node in &cluster.nodes {
        check(
            &mut node.resp(),
            "SET k 1
            WAITAOF 1 1 0 => [1 1]
            WITH eventual SET k 2
            WAITAOF 1 1 0 => [1 1]
            WAITAOF 2 0 0 => ERR value is out of range, value must between 0 and 1",
        );
    }
    cluster.nodes[0].kill();
    let survivor = &mut cluster.nodes[1];
    check(&mut survivor.resp(), "WITH eventual SET k 3\nWAITAOF 1 0 0 => [1 0]");
    survivor.kill();
    cluster.start_all();
    cluster.wait_until_ready();
    check(&mut cluster.nodes[1].resp(), "WITH eventual GET k => 3");
}

#[test]
fn notifications_name_overwritten_keys_and_fields_in_any_group() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let (client, listener) = (&mut groups.node(1).resp(), &mut groups.node(1).resp());
    check(listener, "PSUBSCRIBE __subkeyspace@* __keyevent@0__:[ot]*");
    listener.receive().unwrap();
    check(client, "CONFIG SET notify-keyspace-events EhocS");
    // That reply does not wait for a slow group.
    eventually("the other group is heard", SOON, || {
        client.set(&groups.key_of(2, "probe"), "v");
        shown(&ask(listener, "PING probe")).contains("overwritten").then_some(())
    });
    let messages = std::iter::repeat_with(|| shown(&listener.receive().unwrap()));
    let mut messages = messages.filter(|message| !message.contains("probe"));
    for key in [1, 2].map(|group| groups.key_of(group, "hash")) {
        // The events are those of Redis 8.8.
        for (request, events) in [
            ("HSET KEY a 1 b 2 cc 3 a 4", "hset|1:a,1:b,2:cc,1:a"),
            ("HDEL KEY x cc cc", "hdel|2:cc"),
            ("EVAL redis.call('hincrby',KEYS[1],'a',1) 1 KEY", "hincrby|1:a"),
            ("HEXPIRE KEY 1000 FIELDS 2 x a", "hexpire|1:a"),
            ("HGETEX KEY PERSIST FIELDS 2 a b", "hpersist|1:a"),
            ("HSETEX KEY PX 1 FIELDS 1 a 1", "hset|1:a hexpire|1:a hexpired|1:a"),
            ("HPEXPIRE KEY 1 FIELDS 1 b", "hexpire|1:b hexpired|1:b"),
            ("HSET KEY a 1\nHGETDEL KEY FIELDS 2 a x", "hset|1:a hdel|1:a"),
            ("SADD KEY 1\nSADD KEY 2\nSUNIONSTORE KEY KEY", "overwritten"),
            ("SET KEY 1\nINCR KEY", "overwritten type_changed"),
        ] {
            check(client, &request.replace(" KEY", &format!(" {key}")));
            for event in events.split(' ') {
                let heard = messages.next().unwrap();
                let endings = [format!(":{key} {event}]"), format!(":{event} {key}]")];
                assert!(endings.iter().any(|it| heard.ends_with(it)), "{request}: {heard}");
            }
        }
    }
}

#[test]
fn keys_are_counted_by_size_and_by_slot() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].resp();
    check(
        client,
        "FLUSHALL
        MSET a 1 {a}gone 1 b 1234
        DEL {a}gone
        SETRANGE c 3000000 x
        SELECT 2
        ZADD {a}z 1 x 2 y 3 z
        ZSCAN {a}z 0 NOSCORES MATCH y => [0 [y]]
        CLUSTER COUNTKEYSINSLOT 15495 => 1
        CLUSTER GETKEYSINSLOT 15495 9 => [{a}z]
        CLUSTER GETKEYSINSLOT 15495 0 => []
        CLUSTER GETKEYSINSLOT 15495 -1 => ERR Invalid slot or number of keys
        ASKING => OK
        SCRIPT LOAD return
        SCRIPT SHOW 63143B6F8007B98C53CA2149822777B3566F9241 => return
        SCRIPT SHOW 0 => NOSCRIPT No matching script.",
    );
    let sizes = "db0_distrib_strings_sizes:1=1,4=1,2M=1\r\ndb2_distrib_zsets_items:2=1\r\n";
    assert_eq!(ask(client, "INFO keysizes").text(), format!("# Keysizes\r\n{sizes}"));
    let applied = cluster.nodes[0].info_number("raft_applied_index");
    eventually("a rewrite begins", SOON, || {
        ask(client, "BGREWRITEAOF").error().is_none().then_some(())
    });
    let has_snapshot = || (cluster.nodes[0].info_number("snapshot_index") >= applied).then_some(());
    eventually("the snapshot is written", SOON, has_snapshot);
}

#[test]
fn clients_are_chosen_by_filters() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let (client, other) = (&mut cluster.nodes[0].resp(), &mut cluster.nodes[0].resp());
    check(other, "SELECT 3\nCLIENT SETNAME ann\nCLIENT CAPA redirect\nCLIENT INFO => … capa=r…");
    check(
        client,
        "CLIENT LIST CAPA r IP 127.0.0.1 FLAGS N => id=… name=ann …
        CLIENT KILL NAME ann NOT-DB 3 NOT-DB 4 => 0
        CLIENT KILL NAME ann IDLE 3600 => 0
        CLIENT KILL ID 1000000 1000001 NAME ann => 0
        CLIENT KILL DB 16 => ERR DB number should be between 0 and 15
        CLIENT KILL NOT-FLAGS Q => ERR Unknown flags found in the NOT-FLAGS filter: Q
        CLIENT KILL DB 3 NOT-TYPE pubsub USER default => 1",
    );
}

#[test]
fn large_requests_and_replies_are_logged_with_their_lengths() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].resp();
    check(
        client,
        "CONFIG SET commandlog-request-larger-than 1000 commandlog-reply-larger-than 1000",
    );
    client.set("k", &"v".repeat(5_000_000));
    check(
        client,
        "STRLEN k
        MGET k k
        COMMANDLOG GET -1 large-request => [[0 … 5000032 [SET k v…(4999872 more bytes)] …]]
        COMMANDLOG GET -1 large-reply => [[0 … 10000028 [MGET k k] …]]
        COMMANDLOG RESET large-reply
        COMMANDLOG LEN large-reply => 0
        COMMANDLOG LEN large-request => 1
        CONFIG SET commandlog-execution-slower-than 0
        CONFIG GET *slower-than => [commandlog-execution-slower-than 0 slowlog-log-slower-than 0]
        ECHO a
        COMMANDLOG GET -1 slow => […[ECHO a]…]",
    );
}

#[test]
fn a_setting_of_search_works_or_is_refused() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let lines = "FT.CREATE i SCHEMA n NUMERIC SORTABLE INDEXMISSING
        HSET KEY m 1
        FT.CONFIG SET DEFAULT_DIALECT 2
        FT.CONFIG SET TIMEOUT 59000
        FT.SEARCH i ismissing(@n) NOCONTENT => [1 KEY]
        FT.SEARCH i ismissing(@n) NOCONTENT DIALECT 1 => Syntax error…
        FT.SEARCH i * NOCONTENT wrong => Unknown argument `wrong` at position 2 for <main>
        CONFIG GET search-default-* => [search-default-dialect 2]
        FT.CONFIG GET timeout => [[TIMEOUT 59000]]
        FT.CONFIG SET DEFAULT_DIALECT 5 => ERR …between 1 and 4…
        FT.CONFIG SET ON_TIMEOUT FAIL => OK
        FT.CONFIG SET ON_TIMEOUT RETURN => ERR …immutable…
        FT.CONFIG SET NOTHING 1 => Invalid option
        INFO search => # Search…indexes:1…numeric:Numeric=1,Sortable=1…timeout_ms:59000…";
    check(&mut groups.node(1).resp(), &lines.replace("KEY", &groups.key_of(2, "doc")));
}
