//! Filters, sketches and JSON documents on real nodes: every way that a value takes must bring the
//! same one.

use std::process::Command;

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, run_to_end};
use crate::common::groups::Groups;
use crate::common::{SOON, binary, eventually, shared};
use crate::data::changes::changes;
use crate::data::json::{DOCUMENTS, change_documents, create_documents};

/// These take several chunks, lines of an export and replies of CHANGES.
const LONG_KEYS: [&str; 4] = ["bf:long", "cf:long", "cms:long", "topk:long"];
const SHORT_KEYS: [&str; 7] =
    ["bf:scaled", "bf:fixed", "cf:scaled", "cms:short", "topk:short", "td:narrow", "td:wide"];

fn keys() -> impl Iterator<Item = &'static str> {
    LONG_KEYS.into_iter().chain(SHORT_KEYS).chain(DOCUMENTS)
}

#[track_caller]
fn expect(client: &mut Resp, line: &str, expected: &str) {
    assert_eq!(format!("{:?}", ask(client, line)).replace(['"', ','], ""), expected, "{line}");
}

fn bytes(reply: &Reply) -> Vec<u8> {
    let Reply::Bulk(bytes) = reply else { panic!("{reply:?}") };
    bytes.clone()
}

/// The payload and the expiry of each sketch.
fn sketches(client: &mut Resp) -> Vec<(Vec<u8>, Reply)> {
    let sketch = |key| {
        (bytes(&ask(client, &format!("DUMP {key}"))), ask(client, &format!("PEXPIRETIME {key}")))
    };
    keys().map(sketch).collect()
}

/// Fills the sketches by single commands, a transaction and a script.
fn fill(client: &mut Resp) {
    for line in [
        "BF.RESERVE bf:scaled 0.0001 4",
        "CF.RESERVE cf:scaled 4 EXPANSION 2",
        "CMS.INITBYPROB cms:short 0.01 0.01",
        "CMS.INITBYDIM cms:long 40000 5",
        "TOPK.RESERVE topk:short 10",
        "TDIGEST.CREATE td:narrow COMPRESSION 5",
        "TDIGEST.ADD td:narrow -0.1 1e300",
        "TDIGEST.MERGE td:wide 1 td:narrow COMPRESSION 1000",
    ] {
        expect(client, line, "+OK");
    }
    expect(client, "BF.INSERT bf:fixed NONSCALING ITEMS a b a", "[:1 :1 :0]");
    // Values that are new as a whole.
    expect(client, "BF.INSERT new CAPACITY 1000000 ITEMS a", "[:1]");
    expect(client, "RENAME new bf:long", "+OK");
    expect(client, "CF.INSERT new CAPACITY 1000000 ITEMS a", "[:1]");
    expect(client, "RENAME new cf:long", "+OK");
    expect(client, "TOPK.RESERVE new 20 20000 5 0.9", "+OK");
    expect(client, "TOPK.INCRBY new a 5 b 7", "[nil nil]");
    expect(client, "RENAME new topk:long", "+OK");
    expire(client);
    expect(client, "MULTI", "+OK");
    for line in [
        "BF.MADD bf:scaled a b c d e",
        "BF.ADD bf:long b",
        "BF.MEXISTS bf:scaled e f",
        "CF.INSERTNX cf:long ITEMS a b",
        "CMS.INCRBY cms:long a 2",
        "CMS.MERGE cms:long 1 cms:long WEIGHTS 3",
        "TOPK.ADD topk:long c",
    ] {
        expect(client, line, "+QUEUED");
    }
    expect(client, "EXEC", "[[:1 :1 :1 :1 :1] :1 [:1 :0] [:0 :1] [:2] +OK [nil]]");
    let script = "for item = 1, 50 do \
                    redis.call('BF.ADD', KEYS[1], item) \
                    redis.call('CF.ADD', KEYS[3], item) \
                    redis.call('CMS.INCRBY', KEYS[4], item, 2) \
                    redis.call('TOPK.INCRBY', KEYS[5], item, item) \
                    redis.call('TDIGEST.ADD', KEYS[6], item / 7) \
                  end \
                  return redis.call('BF.CARD', KEYS[1]) + redis.call('CF.DEL', KEYS[3], 7)";
    let eval = [&["EVAL", script, "7"][..], &SHORT_KEYS].concat();
    assert_eq!(client.call(&eval).unwrap(), Reply::Integer(56));
    expect(client, "CF.COMPACT cf:scaled", "+OK");
}

fn expire(client: &mut Resp) {
    for key in LONG_KEYS {
        expect(client, &format!("PEXPIREAT {key} 4000000000000"), ":1");
    }
}

fn repeat_changes(source: &mut Resp, mut position: String, copy: &mut Resp) {
    loop {
        let reply = ask(source, &format!("CHANGES SINCE {position} COMMANDS"));
        let commands = reply.items()[1].items().iter().flat_map(|it| it.items()[3].items());
        let commands: Vec<Vec<_>> =
            commands.map(|it| it.items().iter().map(bytes).collect()).collect();
        if commands.is_empty() {
            return;
        }
        assert_eq!(copy.pipeline(&commands).unwrap().iter().find_map(Reply::error), None);
        position = reply.items()[0].text();
    }
}

/// Copies a filter by the SCANDUMP and LOADCHUNK of its family.
fn copy_chunks(source: &mut Resp, family: &str, key: &str, copy: &mut Resp) {
    let mut iterator = "0".to_owned();
    loop {
        let reply = ask(source, &format!("{family}.SCANDUMP {key} {iterator}"));
        iterator = reply.items()[0].number().unwrap().to_string();
        if iterator == "0" {
            return;
        }
        let name = format!("{family}.LOADCHUNK");
        let load =
            [name.as_bytes(), key.as_bytes(), iterator.as_bytes(), &bytes(&reply.items()[1])];
        assert!(copy.call(&load).unwrap().is_ok());
    }
}

#[test]
fn a_sketch_stays_the_same_on_every_way() {
    let _shared = shared();
    let flags = ["--feed-memory", "16mb", "--snapshot-log", "256kb", "--segment-size", "64kb"];
    let mut groups = Groups::start([3, 1], &flags);
    let [mut follower, mut copy] = [0, 1].map(|at| groups.first.nodes[at].resp());
    let (position, _) = changes(&mut follower, "$", &[]);
    fill(&mut follower);
    create_documents(&mut follower);
    change_documents(&mut follower);
    let original = sketches(&mut follower);

    expect(&mut copy, "SELECT 1", "+OK");
    repeat_changes(&mut follower, position, &mut copy);
    assert!(sketches(&mut copy) == original, "CHANGES");
    expect(&mut copy, "FLUSHDB", "+OK");
    for (key, (payload, _)) in keys().zip(&original) {
        if let Some((family @ ("bf" | "cf"), _)) = key.split_once(':') {
            copy_chunks(&mut follower, family, key, &mut copy);
            assert!(bytes(&ask(&mut copy, &format!("DUMP {key}"))) == *payload, "LOADCHUNK");
        }
        assert!(
            copy.call(&[b"RESTORE", key.as_bytes(), b"0", payload, b"REPLACE"]).unwrap().is_ok()
        );
        assert!(bytes(&ask(&mut copy, &format!("DUMP {key}"))) == *payload, "RESTORE");
    }
    expect(&mut copy, "FLUSHDB", "+OK");

    // The copies have made the log long enough for a snapshot. More items follow it in the log.
    for node in &groups.first.nodes {
        let has_one = || node.resp().info("snapshot_index").parse::<u64>().unwrap() > 0;
        eventually("a snapshot", SOON, || has_one().then_some(()));
    }
    change_documents(&mut follower);
    expect(&mut follower, "BF.ADD bf:long last", ":1");
    expect(&mut follower, "CF.ADD cf:scaled last", ":1");
    expect(&mut follower, "CMS.INCRBY cms:long last 1", "[:1]");
    expect(&mut follower, "TDIGEST.ADD td:wide 5", "+OK");
    assert!(ask(&mut follower, "TOPK.INCRBY topk:short last 900").error().is_none());
    let original = sketches(&mut follower);
    groups.first.nodes.iter_mut().for_each(|node| node.kill());
    groups.first.start_all();
    groups.wait_until_ready();
    assert!(
        groups.first.nodes.iter().all(|node| sketches(&mut node.resp()) == original),
        "kill -9"
    );

    let mut client = groups.first.nodes[0].resp();
    transfer(&groups.first.addresses()[0], &original);

    for key in LONG_KEYS.into_iter().chain(["td:wide"]).chain(DOCUMENTS) {
        let slot = ask(&mut client, &format!("CLUSTER KEYSLOT {key}")).number().unwrap() as u16;
        groups.move_slots(slot..=slot, 2);
    }
    assert!(sketches(&mut client) == original, "a move");
    assert!(sketches(&mut groups.node(2).resp()) == original, "a move");
    use_other_group(&mut client, &mut groups.node(2).resp());
    change_documents(&mut client);
}

/// Uses the sketches that another group has. `owner` is a connection to that group.
fn use_other_group(client: &mut Resp, owner: &mut Resp) {
    let (position, _) = changes(owner, "$", &[]);
    expect(client, "BF.MADD bf:long a moved", "[:0 :1]");
    expect(client, "CF.INSERTNX cf:long ITEMS a moved", "[:0 :1]");
    expect(client, "TOPK.QUERY topk:long a moved", "[:1 :0]");
    expect(client, "TYPE bf:long", "+MBbloom--");
    // A merge across groups needs the dimensions and the expiry of its destination.
    expect(client, "CMS.MERGE cms:long 1 cms:short", "-CMS: width/depth is not equal");
    expect(client, "COPY cms:long new", ":1");
    expect(client, "CMS.MERGE cms:long 1 new WEIGHTS 2", "+OK");
    expect(client, "CMS.QUERY cms:long a last", "[:12 :2]");
    expect(client, "PEXPIRETIME cms:long", ":4000000000000");
    // The destination keeps its three values, and gets 52 more.
    expect(client, "TDIGEST.MERGE td:wide 1 td:narrow", "+OK");
    expect(client, "TDIGEST.RANK td:wide 1e301", "[:55]");
    eventually("the events of both merges", SOON, || {
        let events = format!("{:?}", changes(owner, &position, &[]));
        (events.contains("cms.merge") && events.contains("tdigest.merge")).then_some(())
    });
}

/// Exports and imports all sketches. The target takes the long ones only in parts.
fn transfer(from: &str, original: &[(Vec<u8>, Reply)]) {
    let target = Cluster::start(1, &["--max-value-size", "512kb"]);
    let (dir, to) = (tempfile::tempdir().unwrap(), &target.addresses()[0]);
    let run = |line: String| {
        let mut command = Command::new(binary());
        command.args(line.split(' ')).current_dir(dir.path());
        let (code, said) = run_to_end(command, SOON);
        assert_eq!(code, Some(0), "{line}: {said}");
    };
    let mut copy = target.nodes[0].resp();
    for form in ["json", "resp", "server"] {
        expect(&mut copy, "FLUSHALL", "+OK");
        if form == "server" {
            run(format!("import --to {to} --from-redis {from}"));
            // A server tells only the time that is left, so the expiry is not exact.
            assert!(ask(&mut copy, "TTL bf:long").number().is_some_and(|left| left > 0));
            expire(&mut copy);
        } else {
            run(format!("export --from {from} --form {form} {form}"));
            run(format!("import --to {to} {form}"));
        }
        assert!(sketches(&mut copy) == original, "{form}");
    }
}
