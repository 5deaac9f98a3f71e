//! Filters in the store: memory limits, versions that others hold, and the commands of CHANGES.

use crate::commands::{Command, Estimate, Exec};
use crate::store::{Applied, AppliedSizes, Snapshot, Writer};
use crate::testing::replay::{repeat, values, with_parsed};
use crate::types::{Entry, MemoryLimit, NodeId, Outcome, Payload, Proposal, RequestId, Stamp};

/// The encoded commands of requests that `;` separates. Several are a transaction.
fn encoded(requests: &str) -> Vec<u8> {
    let encode = |request: &str| {
        let words: Vec<_> = request.split_whitespace().map(str::as_bytes).collect();
        with_parsed(&words, |command| command.to_vec()).unwrap()
    };
    let commands: Vec<u8> = requests.split(';').flat_map(encode).collect();
    if !requests.contains(';') {
        return commands;
    }
    Command::from(Exec { watched: Vec::new(), commands: &commands }).to_vec()
}

fn apply(writer: &mut Writer, commands: Vec<u8>, memory: MemoryLimit) -> Outcome {
    let index = writer.applied().index + 1;
    let id = RequestId { node: NodeId(1), boot: 1, seq: index };
    let proposal = Proposal { id, floor: index, commands: commands.into() };
    let payload = Payload::Batch { stamp: Stamp { memory, ..Stamp::default() }, proposal };
    match writer.apply(&Entry { index, term: 1, payload }, true).unwrap() {
        Applied::Done(mut outcomes) => outcomes.remove(0),
        other => panic!("{other:?}"),
    }
}

fn run(writer: &mut Writer, requests: &str) -> Outcome {
    apply(writer, encoded(requests), MemoryLimit::NONE)
}

#[test]
fn a_short_command_cannot_pass_the_memory_limit() {
    let limit = MemoryLimit { soft: 1 << 20, hard: 2 << 20 };
    let mut writer = Writer::new();
    // The next sub-filter of `full` has 4 MB, and so has the one after the next item of `nearly`.
    run(&mut writer, "BF.INSERT full CAPACITY 2 ERROR 1e-6 EXPANSION 500000 ITEMS a b");
    run(&mut writer, "BF.INSERT nearly CAPACITY 2 ERROR 1e-6 EXPANSION 500000 ITEMS a");
    let before = values(&writer);
    for requests in [
        "BF.RESERVE new 0.01 10000000",
        "BF.INSERT new CAPACITY 10000000 ITEMS a",
        "BF.INSERT new CAPACITY 1 ERROR 1e-6 EXPANSION 1000000 ITEMS a b",
        "BF.ADD full c",
        "BF.MADD nearly b c",
        "BF.ADD nearly b; BF.ADD nearly c",
        "COPY full new; BF.ADD new c",
        "DEL nearly; BF.INSERT nearly CAPACITY 10000000 ITEMS a",
    ] {
        assert_eq!(
            apply(&mut writer, encoded(requests), limit),
            Outcome::OUT_OF_MEMORY,
            "{requests}"
        );
        assert_eq!(values(&writer), before, "{requests}");
    }
    // The estimates of these are far too high, and a dry run finds that.
    for requests in ["BF.ADD new a; BF.ADD new b", "BF.INSERT nearly CAPACITY 10000000 ITEMS b"] {
        assert!(matches!(apply(&mut writer, encoded(requests), limit), Outcome::All(_)));
    }
    let full = MemoryLimit { soft: 1, ..limit };
    assert_eq!(apply(&mut writer, encoded("BF.ADD new c"), full), Outcome::OUT_OF_MEMORY);
    assert_eq!(apply(&mut writer, encoded("DEL new"), full), Outcome::Integer(1));
}

#[test]
fn a_snapshot_keeps_its_filters_and_changes_repeat_them() {
    let (mut writer, mut copy) = (Writer::new(), Writer::new());
    writer.want_changes(true);
    let many: String = (0..1_100).map(|item| format!(" {item}")).collect();
    let mut snapshots = Vec::new();
    for requests in [
        "BF.RESERVE f 0.0123 3 EXPANSION 3",
        "BF.MADD f a b a c d",
        "BF.ADD f e; BF.ADD f e; BF.ADD g a; COPY f h; BF.ADD h z",
        &format!("BF.MADD f {many}"),
        "BF.INSERT n NONSCALING CAPACITY 2 ITEMS a b c",
        "BF.LOADCHUNK g 17 12345678",
        "PEXPIREAT f 1800000000000; BF.ADD f later",
        // Longer than a section of a snapshot.
        "BF.RESERVE long 0.01 1000000; RENAME h g",
        "BF.ADD long a",
    ] {
        let (store, commands) = (writer.store(), encoded(requests));
        let stated = Estimate::new(AppliedSizes(Some(&store))).all(&commands).growth;
        let memory = store.stats().memory();
        run(&mut writer, requests);
        assert!(store.stats().memory() <= memory + stated, "{requests}");
        for change in writer.changes() {
            let mut again = |command: Command<'_>| {
                apply(&mut copy, command.to_vec(), MemoryLimit::NONE);
            };
            repeat(change, &mut again).unwrap();
            assert!(change.bytes() < 16 << 10, "a change has no bits: {requests}");
        }
        assert_eq!(values(&copy), values(&writer), "{requests}");
        snapshots.push((writer.snapshot(), writer.digest(), values(&writer)));
    }
    for (snapshot, digest, then) in snapshots {
        let (mut bytes, mut restored) = (Vec::new(), Writer::new());
        snapshot.write(&mut bytes).unwrap();
        drop(restored.restore(Snapshot::read(&mut &bytes[..]).unwrap()));
        assert_eq!((restored.digest(), values(&restored)), (digest, then));
    }
}

#[test]
fn an_item_that_is_there_changes_nothing() {
    let mut writer = Writer::new();
    writer.want_changes(true);
    run(&mut writer, "BF.ADD f a");
    let before = writer.store().base_records();
    run(&mut writer, "BF.MADD f a a");
    assert!(writer.changes().is_empty());
    assert_eq!(writer.store().base_records(), before, "WATCH finds the same version");
}
