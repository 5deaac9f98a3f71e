//! Which deletions count as a change of a key that WATCH or a script has found absent.

use nodesync_base::types::groups::SlotRange;
use nodesync_base::types::{KeyState, Level, Outcome, Payload, Purge, UnixTime};
use nodesync_commands::{Del, Exec, Scripted};

use super::{apply, apply_payload, merge, set, snapshot_bytes, write};
use crate::slot::slot_number;
use crate::testing::requests::{raise_level, run};
use crate::{CopyStream, OptimisticTransaction, Snapshot, Writer};

fn writer_at(level: Level) -> Writer {
    let mut writer = Writer::new();
    raise_level(&mut writer, level);
    run(&mut writer, "SET other 1");
    writer
}

fn step(writer: &mut Writer, step: &str) {
    match step {
        "purge" => {
            let floor = writer.latest().version;
            apply_payload(writer, Payload::Checkpoint { floor, purge: Purge::Bounded(9) });
            assert_eq!(writer.store().stats().tombstones, 0);
        }
        "restart" => {
            let digest = writer.digest();
            let bytes = snapshot_bytes(writer);
            *writer = Writer::new();
            drop(writer.restore(Snapshot::read(&mut &bytes[..]).unwrap()));
            assert_eq!(writer.digest(), digest);
        }
        requests => _ = run(writer, requests),
    }
}

/// Takes the steps that commas separate. True if `k` is then as the step `watch` has found it.
fn is_unchanged(level: Level, steps: &str) -> bool {
    let mut writer = writer_at(level);
    let mut watched = Vec::new();
    for name in steps.split(", ") {
        if name == "watch" {
            watched.push((&b"k"[..], KeyState::Absent(writer.latest().version)));
        } else {
            step(&mut writer, name);
        }
    }
    let exec = Exec { watched: watched.clone(), commands: &[] };
    let has_run = apply(&mut writer, exec.into()) != Outcome::Nil;
    let effects = Scripted::Effects { watched, commands: &[], libraries: None };
    assert_eq!(apply(&mut writer, effects.into()) != Outcome::Nil, has_run, "{steps}");
    has_run
}

#[test]
fn only_a_del_that_finds_its_key_is_a_change() {
    let cases = [
        ("watch, DEL k", true),
        ("watch, DEL k other k, DEL k", true),
        ("watch, DEL k; DEL k", true),
        ("watch, DEL k; FLUSHALL", true),
        ("watch, DEL k; FLUSHDB", true),
        ("watch, BITOP OR k missing", true),
        ("SET k 1, DEL k, watch, DEL k", true),
        ("watch, SET k 1, DEL k", false),
        ("watch, SET k 1, DEL k k", false),
        ("watch, SET k 1; DEL k; DEL k", false),
        ("watch, SET k 1; DEL k; DEL k; FLUSHALL", false),
        // This FT.CREATE raises the version within the transaction, so the second DEL has a mark.
        ("watch, SET k 1; DEL k; FT.CREATE i SKIPINITIALSCAN SCHEMA f TAG; DEL k; FLUSHALL", false),
        ("watch, SET k 1; DEL k; FT.CREATE i SKIPINITIALSCAN SCHEMA f TAG; DEL k; FLUSHDB", false),
        ("SET k 1, DEL k, watch, DEL k; FLUSHALL", true),
        ("watch, SADD k 1, SREM k 1", false),
        ("watch, SET k 1, FLUSHALL", false),
    ];
    let further = ["DEL k", "purge", "restart", "FLUSHALL", "DEL k; FLUSHDB"];
    for (start, expected) in cases {
        assert_eq!(is_unchanged(Level::NEWEST, start), expected, "{start}");
        for next in further {
            for steps in [format!("{start}, DEL k, {next}"), format!("{start}, {next}, DEL k")] {
                assert_eq!(is_unchanged(Level::NEWEST, &steps), expected, "{steps}");
            }
        }
    }
}

#[test]
fn at_level_9_each_del_is_a_change() {
    assert!(!is_unchanged(Level(9), "watch, DEL k"));
    assert!(!is_unchanged(Level(9), "watch, DEL k, purge"));
}

#[test]
fn a_del_that_finds_nothing_still_refuses_an_older_eventual_write() {
    let mut writer = writer_at(Level::NEWEST);
    run(&mut writer, "DEL k");
    let older = writer.latest().version.0 - 1;
    assert_eq!(merge(&mut writer, &[write(b"k", Some(b"v"), older)]), (0, 0));
}

#[test]
fn an_earlier_script_of_the_round_changes_a_key_only_if_it_has_set_it() {
    let writer = writer_at(Level::NEWEST);
    let state = KeyState::Absent(writer.latest().version);
    for is_set in [false, true] {
        let mut round = OptimisticTransaction::new(writer.store(), UnixTime(1), false);
        if is_set {
            round.run(set(b"k", b"v")).unwrap();
        }
        round.run(Del { keys: vec![b"k", b"k"], by: None }.into()).unwrap();
        assert_eq!(round.watch(&b"k"[..].into(), state, Level::NEWEST), !is_set);
    }
}

#[test]
fn a_tombstone_moves_to_another_group_once_its_key_has_changed() {
    let mut writer = writer_at(Level::NEWEST);
    let slots = SlotRange { first: slot_number(b"k"), last: slot_number(b"k") };
    let mut stream = CopyStream::default();
    let mut next_pass = |requests: &[&str]| {
        for request in requests {
            run(&mut writer, request);
        }
        stream.renew(writer.store().slots.copy_slots(slots), UnixTime(0), Level(9));
        stream.take(1 << 10).unwrap()
    };
    assert!(next_pass(&["DEL k"]).is_empty());
    let sent = next_pass(&["SET k 1", "DEL k", "DEL k"]);
    let mut unmarked = Vec::new();
    write(b"k", None, writer.latest().version.0).encode(&mut unmarked);
    assert!(sent.ends_with(&unmarked), "an older group knows no mark");
}
