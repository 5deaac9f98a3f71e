//! Trials beside the writer: what they see, and that their entries do what they have seen.

use nodesync_base::types::{ExpireWhen, Expiry, Outcome, Payload, UnixTime};
use nodesync_commands::*;

use super::{apply, entry, set, snapshot_bytes, value, write};
use crate::{Abort, Applied, OptimisticTransaction, Snapshot, Writer};

fn transaction(writer: &Writer, clock: u64) -> OptimisticTransaction {
    OptimisticTransaction::new(writer.store(), UnixTime(clock), false)
}

/// Applies commands at this time of the log. Returns the last outcome.
fn apply_at(writer: &mut Writer, time: u64, commands: &[Command<'_>]) -> Option<Outcome> {
    let mut entry = entry(writer, commands);
    if let Payload::Batch { stamp, .. } = &mut entry.payload {
        stamp.time = UnixTime(time);
    }
    let Applied::Done(mut outcomes) = writer.apply(&entry, true).unwrap() else { panic!() };
    outcomes.pop()
}

/// Applies the effects of a transaction. True if they are done.
fn commit(writer: &mut Writer, time: u64, transaction: OptimisticTransaction) -> bool {
    let savepoint = transaction.savepoint();
    let effects = transaction.finish_at(savepoint).effects;
    let commands: Vec<_> = Command::decode_all(&effects).map(Result::unwrap).collect();
    apply_at(writer, time, &commands) == Some(Outcome::Done)
}

fn get(key: &[u8]) -> Command<'_> {
    Command::Get(Get { key })
}

fn increment(key: &[u8]) -> Command<'_> {
    Command::IncrBy(IncrBy { key, by: 1 })
}

fn expiring(key: &[u8], expiry: Expiry) -> Command<'_> {
    Command::Set(Set { key, value: b"5", when: When::Always, get: false, expiry })
}

#[test]
fn a_transaction_changes_nothing_until_its_entry_is_applied() {
    let mut writer = Writer::new();
    apply(&mut writer, set(b"a", b"1"));
    apply(&mut writer, set(b"b", b"1"));
    let store = writer.store();
    let before = snapshot_bytes(&writer);
    let mut transaction = transaction(&writer, 0);
    assert_eq!(transaction.run(increment(b"a")), Ok(Outcome::Integer(2)));
    assert_eq!(transaction.run(increment(b"new")), Ok(Outcome::Integer(1)));
    assert_eq!(transaction.run(Command::DbSize(DbSize)), Ok(Outcome::Integer(3)));
    assert_eq!((snapshot_bytes(&writer), store.counters.changes()), (before, 2));
    assert!(commit(&mut writer, 0, transaction));
    assert_eq!([get(b"a"), get(b"new")].map(|it| store.read(&it)), [value(b"2"), value(b"1")]);
}

#[test]
fn the_entry_does_nothing_after_a_change_of_a_key_that_was_only_read() {
    for (change, is_done) in [(b"read", false), (b"none", false), (b"else", true)] {
        let mut writer = Writer::new();
        apply(&mut writer, set(b"read", b"1"));
        let mut transaction = transaction(&writer, 0);
        [get(b"read"), get(b"none"), set(b"k", b"v")]
            .into_iter()
            .for_each(|it| _ = transaction.run(it));
        apply(&mut writer, set(change, b"2"));
        assert_eq!(
            (transaction.is_current(), commit(&mut writer, 0, transaction)),
            (is_done, is_done)
        );
        assert_eq!(writer.store().read(&get(b"k")) != Outcome::Nil, is_done);
    }
}

#[test]
fn a_transaction_sees_one_moment_or_is_outdated() {
    let mut writer = Writer::new();
    let mut transaction = transaction(&writer, 0);
    assert_eq!(transaction.run(get(b"a")), Ok(Outcome::Nil));
    apply(&mut writer, set(b"b", b"1"));
    assert_eq!(transaction.run(get(b"b")), Ok(value(b"1")), "the first key is as it was");
    apply_at(&mut writer, 0, &[set(b"a", b"2"), set(b"c", b"2")]);
    assert_eq!(transaction.run(get(b"a")), Ok(Outcome::Nil));
    assert_eq!(transaction.run(get(b"c")), Err(Abort::Conflict));
}

#[test]
fn the_clock_of_the_transaction_decides_nothing() {
    // The transaction's clock is behind the entry's time, then ahead of it.
    for (clock, time) in [(1_000, 1_400), (1_400, 1_000)] {
        let mut writer = Writer::new();
        apply_at(&mut writer, 900, &[expiring(b"long", Expiry::At(UnixTime(2_200)))]);
        let mut transaction = transaction(&writer, clock);
        transaction.run(expiring(b"k", Expiry::At(UnixTime(1_200)))).unwrap();
        let Ok(Outcome::Integer(sum)) = transaction.run(increment(b"k")) else { panic!() };
        assert_eq!(sum, if clock < 1_200 { 6 } else { 1 });
        let expiry = Expiry::After(1_000);
        let when = ExpireWhen::Later;
        let prolonged =
            transaction.run(Command::Expire(Expire { key: b"long", expiry, when, get: false }));
        assert!(commit(&mut writer, time, transaction));
        let store = writer.store();
        assert_eq!(store.read(&get(b"k")), value(sum.to_string().as_bytes()));
        let Outcome::Lifetime(long) = store.read(&Command::Ttl(Ttl { key: b"long" })) else {
            panic!()
        };
        let deadline = if prolonged == Ok(Outcome::Integer(1)) { time + 1_000 } else { 2_200 };
        assert_eq!(long.deadline, Some(UnixTime(deadline)));
    }
}

#[test]
fn only_the_time_of_the_log_ends_a_key() {
    for (time, is_done) in [(1_000, true), (1_001, false)] {
        let mut writer = Writer::new();
        apply_at(&mut writer, 900, &[expiring(b"lock", Expiry::After(100))]);
        let mut transaction = transaction(&writer, 5_000);
        assert_eq!(transaction.run(increment(b"lock")), Ok(Outcome::Integer(6)));
        assert_eq!(commit(&mut writer, time, transaction), is_done);
    }
}

#[test]
fn a_transaction_of_an_eventual_session_takes_the_writes_that_it_sees_into_the_log() {
    let mut writer = Writer::new();
    apply(&mut writer, set(b"gone", b"1"));
    let store = writer.store();
    store.overlays().put(&[write(b"n", Some(b"7"), 1 << 20), write(b"gone", None, 1 << 20)]);
    let mut transaction = OptimisticTransaction::new(writer.store(), UnixTime(0), true);
    assert_eq!(transaction.run(increment(b"n")), Ok(Outcome::Integer(8)));
    assert_eq!(transaction.run(increment(b"gone")), Ok(Outcome::Integer(1)));
    assert!(commit(&mut writer, 0, transaction));
    assert_eq!([get(b"n"), get(b"gone")].map(|it| store.read(&it)), [value(b"8"), value(b"1")]);
    assert_eq!(store.slots.overlaid(), 0);
}

#[test]
fn the_texts_of_scripts_are_a_part_of_the_state() {
    let mut writer = Writer::new();
    let mut other = Writer::new();
    let load = Scripted::Load { sha: b"name", text: b"return 1", is_kept: true };
    apply(&mut writer, Command::Scripted(load));
    apply(&mut other, Command::Scripted(Scripted::Flush));
    assert_ne!(writer.digest(), other.digest());
    let _ = other.restore(Snapshot::read(&mut &snapshot_bytes(&writer)[..]).unwrap());
    assert_eq!(writer.digest(), other.digest());
    assert_eq!(transaction(&other, 0).script(b"name").as_deref(), Some(&b"return 1"[..]));
}
