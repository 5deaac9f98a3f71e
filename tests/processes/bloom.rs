//! Bloom filters on real nodes: every way that a value takes must bring the same filter.

use std::process::Command;

use crate::changes::changes;
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, run_to_end};
use crate::common::groups::Groups;
use crate::common::{SOON, binary, eventually, shared};

/// `long` takes several chunks, lines of an export and replies of CHANGES.
const KEYS: [&str; 3] = ["scaled", "fixed", "long"];

#[track_caller]
fn expect(client: &mut Resp, line: &str, expected: &str) {
    assert_eq!(format!("{:?}", ask(client, line)).replace(['"', ','], ""), expected, "{line}");
}

fn bytes(reply: &Reply) -> Vec<u8> {
    let Reply::Bulk(bytes) = reply else { panic!("{reply:?}") };
    bytes.clone()
}

/// The payload and the expiry of each filter.
fn filters(client: &mut Resp) -> Vec<(Vec<u8>, Reply)> {
    let filter = |key| {
        (bytes(&ask(client, &format!("DUMP {key}"))), ask(client, &format!("PEXPIRETIME {key}")))
    };
    KEYS.map(filter).into()
}

/// Fills the filters by single commands, a transaction and a script.
fn fill(client: &mut Resp) {
    expect(client, "BF.RESERVE scaled 0.0001 4", "+OK");
    expect(client, "BF.INSERT fixed NONSCALING ITEMS a b a", "[:1 :1 :0]");
    expect(client, "BF.INSERT short CAPACITY 1000000 ITEMS a", "[:1]");
    // A filter that is new as a whole.
    expect(client, "RENAME short long", "+OK");
    expect(client, "PEXPIREAT long 4000000000000", ":1");
    expect(client, "MULTI", "+OK");
    for line in ["BF.MADD scaled a b c d e", "BF.ADD long b", "BF.MEXISTS scaled e f"] {
        expect(client, line, "+QUEUED");
    }
    expect(client, "EXEC", "[[:1 :1 :1 :1 :1] :1 [:1 :0]]");
    let script = "for item = 1, 50 do redis.call('BF.ADD', KEYS[1], item) end \
                  return redis.call('BF.CARD', KEYS[1])";
    assert_eq!(client.call(&["EVAL", script, "1", "scaled"]).unwrap(), Reply::Integer(55));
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
        assert!(copy.pipeline(&commands).unwrap().iter().all(|reply| reply.error().is_none()));
        position = reply.items()[0].text();
    }
}

fn copy_chunks(source: &mut Resp, key: &str, copy: &mut Resp) {
    let mut iterator = "0".to_owned();
    loop {
        let reply = ask(source, &format!("BF.SCANDUMP {key} {iterator}"));
        iterator = reply.items()[0].number().unwrap().to_string();
        if iterator == "0" {
            return;
        }
        let load =
            [b"BF.LOADCHUNK", key.as_bytes(), iterator.as_bytes(), &bytes(&reply.items()[1])];
        assert!(copy.call(&load).unwrap().is_ok());
    }
}

#[test]
fn a_filter_stays_the_same_on_every_way() {
    let _shared = shared();
    let flags = ["--feed-memory", "16mb", "--snapshot-log", "256kb", "--segment-size", "64kb"];
    let mut groups = Groups::start([3, 1], &flags);
    let [mut follower, mut copy] = [0, 1].map(|at| groups.first.nodes[at].resp());
    let (position, _) = changes(&mut follower, "$", &[]);
    fill(&mut follower);
    let original = filters(&mut follower);

    expect(&mut copy, "SELECT 1", "+OK");
    repeat_changes(&mut follower, position, &mut copy);
    assert!(filters(&mut copy) == original, "CHANGES");
    expect(&mut copy, "FLUSHDB", "+OK");
    for (key, (payload, _)) in KEYS.iter().zip(&original) {
        copy_chunks(&mut follower, key, &mut copy);
        assert!(bytes(&ask(&mut copy, &format!("DUMP {key}"))) == *payload, "BF.LOADCHUNK");
        assert!(
            copy.call(&[b"RESTORE", key.as_bytes(), b"0", payload, b"REPLACE"]).unwrap().is_ok()
        );
        assert!(bytes(&ask(&mut copy, &format!("DUMP {key}"))) == *payload, "RESTORE");
    }
    expect(&mut copy, "FLUSHDB", "+OK");

    // The copies have made the log long enough for a snapshot. One more item follows it in the log.
    for node in &groups.first.nodes {
        let has_one = || node.resp().info("snapshot_index").parse::<u64>().unwrap() > 0;
        eventually("a snapshot", SOON, || has_one().then_some(()));
    }
    expect(&mut follower, "BF.ADD long last", ":1");
    let original = filters(&mut follower);
    groups.first.nodes.iter_mut().for_each(|node| node.kill());
    groups.first.start_all();
    groups.wait_until_ready();
    assert!(groups.first.nodes.iter().all(|node| filters(&mut node.resp()) == original), "kill -9");

    let mut client = groups.first.nodes[0].resp();
    transfer(&groups.first.addresses()[0], &original);

    let slot = ask(&mut client, "CLUSTER KEYSLOT long").number().unwrap() as u16;
    groups.move_slots(slot..=slot, 2);
    assert!(filters(&mut client) == original, "a move");
    assert!(filters(&mut groups.node(2).resp()) == original, "a move");
    expect(&mut client, "BF.MADD long a moved", "[:0 :1]");
    expect(&mut client, "TYPE long", "+MBbloom--");
}

/// Exports and imports all filters. The target takes `long` only in parts.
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
            assert!(ask(&mut copy, "TTL long").number().is_some_and(|left| left > 0));
            expect(&mut copy, "PEXPIREAT long 4000000000000", ":1");
        } else {
            run(format!("export --from {from} --form {form} {form}"));
            run(format!("import --to {to} {form}"));
        }
        assert!(filters(&mut copy) == original, "{form}");
    }
}
