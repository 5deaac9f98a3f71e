//! Fields with deadlines: many that expire at once, WATCH and scripts, byte forms, and replies that
//! repeat a long value.

use nodesync_base::types::{
    ExpireWhen, Expiry, Failure, FreeMemory, Level, Outcome, Payload, ReplyFormat, UnixTime,
};
use nodesync_base::values::{Collection, Entry, Kind};
use nodesync_commands::*;

use super::{apply, entry, value};
use crate::{Applied, OptimisticTransaction, Writer};

/// Applies commands at this time of the log. Returns the last outcome.
pub fn apply_at(writer: &mut Writer, time: u64, commands: &[Command<'_>]) -> Outcome {
    let mut entry = entry(writer, commands);
    if let Payload::Batch { stamp, .. } = &mut entry.payload {
        stamp.time = UnixTime(time);
    }
    let Applied::Done(mut outcomes) = writer.apply(&entry, true).unwrap() else { panic!() };
    outcomes.pop().unwrap_or(Outcome::Done)
}

pub fn change<'a>(names: &[&'a [u8]], expiry: Expiry, action: FieldAction<'a>) -> Command<'a> {
    let edit = FieldEdit::new(names.to_vec(), expiry, action).into();
    Command::EditCollection(EditCollection { key: b"h", edit })
}

pub fn ask(query: Query<'_>) -> Command<'_> {
    Command::QueryCollection(QueryCollection { key: b"h", kind: Kind::Hash, query })
}

/// Gives each field the value 1.
fn set<'a>(names: &[&'a [u8]], expiry: Expiry) -> Command<'a> {
    let values = vec![&b"1"[..]; names.len()];
    change(names, expiry, FieldAction::Set { values, fields_exist: None, key_exists: None })
}

fn at(time: u64) -> Expiry {
    Expiry::At(UnixTime(time))
}

fn increment(field: &[u8]) -> Command<'_> {
    Command::EditCollection(EditCollection {
        key: b"h",
        edit: Edit::HIncrBy(HIncrBy { field, by: 1 }),
    })
}

fn sweep(writer: &mut Writer, time: u64) {
    apply_at(writer, time, &[Command::DeleteExpired(DeleteExpired { keys: vec![b"h"] })]);
}

/// A hash whose field `a` lasts up to 100, `b` up to 200, and `c` for ever.
fn three_fields() -> Writer {
    let mut writer = Writer::new();
    let commands = [set(&[b"a"], at(100)), set(&[b"b"], at(200)), set(&[b"c"], Expiry::Never)];
    apply_at(&mut writer, 1, &commands);
    writer
}

#[test]
fn many_fields_are_gone_at_once_and_are_removed_in_bounded_steps() {
    let names: Vec<_> = (0..9_000_u32).map(u32::to_le_bytes).collect();
    let names: Vec<&[u8]> = names.iter().map(|name| &name[..]).collect();
    let mut writer = Writer::new();
    apply_at(&mut writer, 1, &[set(&names, at(100)), set(&[b"stays"], Expiry::Never)]);
    let store = writer.store();
    let version = writer.store().version(b"h");
    assert_eq!(store.due.earliest(), Some(UnixTime(100)));
    assert_eq!(apply_at(&mut writer, 100, &[ask(Query::Len(Len))]), Outcome::Integer(9_001));
    assert_eq!(apply_at(&mut writer, 101, &[ask(Query::Len(Len))]), Outcome::Integer(1));
    writer.want_changes(true);
    for removed in [4_000, 8_000, 9_000] {
        assert_eq!(
            store
                .due
                .search(&store.slots, &store.groups.locks, UnixTime(101), &mut 0, (9, 9))
                .len(),
            1
        );
        sweep(&mut writer, 101);
        let events: Vec<_> = writer.changes().iter().map(|change| change.event).collect();
        assert_eq!(events, [Event::Collection(Kind::Hash, "hexpired")]);
        assert_eq!((store.counters.expired_fields(), store.version(b"h")), (removed, version));
    }
    assert!(
        store
            .due
            .search(&store.slots, &store.groups.locks, UnixTime(101), &mut 0, (9, 9))
            .is_empty()
    );
    assert!(store.stats().bytes < 20, "{:?}", store.stats());
    // A write removes the expired fields that it names, and only few others.
    apply_at(&mut writer, 101, &[set(&names, at(200))]);
    apply_at(&mut writer, 201, &[set(&names[..1], at(300))]);
    assert!((9_001..=9_003).contains(&store.counters.expired_fields()));
}

#[test]
fn a_hash_ends_with_its_last_field() {
    let mut writer = Writer::new();
    writer.want_changes(true);
    apply_at(&mut writer, 1, &[set(&[b"a", b"b"], at(100))]);
    let exists = || Command::Exists(Exists { keys: vec![b"h"] });
    assert_eq!(apply_at(&mut writer, 100, &[exists()]), Outcome::Integer(1));
    assert_eq!(apply_at(&mut writer, 101, &[exists()]), Outcome::Integer(0));
    sweep(&mut writer, 101);
    let events: Vec<_> = writer.changes().iter().map(|change| change.event).collect();
    assert_eq!(events, [Event::Collection(Kind::Hash, "hexpired"), Event::Delete]);
    let store = writer.store();
    assert_eq!(
        (store.stats().keys, store.counters.expired(), store.counters.expired_fields()),
        (0, 0, 2)
    );
}

#[test]
fn watch_sees_a_field_expire_whether_it_is_removed_or_not() {
    for (time, is_swept, is_done) in [(100, true, true), (101, false, false), (101, true, false)] {
        let mut writer = three_fields();
        let states = writer.store().read(&Command::Watch(Watch { keys: vec![b"h"], id: None }));
        let Outcome::States(states) = states else { panic!() };
        if is_swept {
            sweep(&mut writer, time);
        }
        let exec = Command::Exec(Exec { watched: vec![(b"h", states[0])], commands: &[] });
        assert_eq!(apply_at(&mut writer, time, &[exec]) != Outcome::Nil, is_done);
    }
}

/// Applies the effects of a transaction. True if they are done.
fn commit(writer: &mut Writer, time: u64, transaction: OptimisticTransaction) -> bool {
    let savepoint = transaction.savepoint();
    let effects = transaction.finish_at(savepoint).effects;
    let commands: Vec<_> = Command::decode_all(&effects).map(Result::unwrap).collect();
    apply_at(writer, time, &commands) == Outcome::Done
}

#[test]
fn a_script_holds_as_long_as_the_fields_that_it_has_seen() {
    let cases = [
        (ask(Query::Lookup(Lookup { name: b"a" })), 100),
        (increment(b"b"), 200),
        (ask(Query::Len(Len)), 100),
        (Command::Move(Move { from: b"h", to: b"copy", replace: true, copy: true }), 100),
        (set(&[b"new"], Expiry::After(1)), 900),
    ];
    for (command, end) in cases {
        for time in [100, 101, 200, 201, 900] {
            let mut writer = three_fields();
            // The node's clock is ahead, but only the log's time ends a field.
            let mut transaction = OptimisticTransaction::new(writer.store(), UnixTime(500), false);
            assert_ne!(transaction.run(command.clone()), Ok(Outcome::Nil));
            assert_eq!(transaction.run(increment(b"c")), Ok(Outcome::Integer(2)));
            sweep(&mut writer, time);
            assert_eq!(
                commit(&mut writer, time, transaction),
                time <= end,
                "{command:?} at {time}"
            );
        }
    }
}

#[test]
fn a_condition_of_a_script_is_logged_as_its_result() {
    let mut writer = three_fields();
    let mut transaction = OptimisticTransaction::new(writer.store(), UnixTime(10), false);
    let earlier = FieldAction::Expire(ExpireWhen::Earlier);
    let codes = transaction.run(change(&[b"a", b"b"], Expiry::After(180), earlier));
    assert_eq!(codes, Ok(Outcome::All(vec![Outcome::Integer(0), Outcome::Integer(1)])));
    assert!(commit(&mut writer, 50, transaction));
    let record = writer.store().overlays().newest(b"h").unwrap();
    let deadlines = [b"a", b"b"].map(|name| record.collection().unwrap().deadline(name));
    assert_eq!(deadlines, [Some(100), Some(230)]);
}

fn bytes_of(hash: &Collection) -> Vec<u8> {
    let mut bytes = Vec::new();
    hash.as_ref().encode(&mut |piece| bytes.extend_from_slice(piece));
    assert_eq!(bytes.len(), hash.as_ref().encoded_len());
    bytes
}

#[test]
fn only_a_hash_with_deadlines_has_a_new_form_and_needs_the_new_level() {
    let mut hash = Collection::new(Kind::Hash);
    hash.put(Entry::two(b"a", b"1"));
    let plain = bytes_of(&hash);
    let digest = hash.as_ref().digest();
    assert_eq!(plain, b"\0\x01a\x011");
    hash.set_deadline(b"a", Some(5));
    let timed = bytes_of(&hash);
    assert_eq!(timed, b"\x02\x05\0\0\0\0\0\0\0\0\x01a\x01\x0a\x01a\x011");
    assert_ne!(hash.as_ref().digest(), digest);
    let level = |value| {
        let kind = Kind::Hash.into();
        let expiry = Expiry::Never;
        Command::Restore(Restore { key: b"h", kind, value, replace: false, expiry }).level()
    };
    assert_eq!([level(&plain), level(&timed)], [Level::COLLECTIONS, Level::STREAMS]);
    hash.set_deadline(b"a", None);
    assert_eq!((bytes_of(&hash), hash.as_ref().digest()), (plain.clone(), digest));
    // The deadline of a field that is missing, one below zero, and deadlines of another type.
    for (place, byte, kind) in [(11, b'b', Kind::Hash), (13, 9, Kind::Hash), (0, 2, Kind::Set)] {
        let mut damaged = timed.clone();
        damaged[place] = byte;
        assert!(Collection::decode(kind, &damaged).is_err(), "{place}");
    }
    assert!((0..timed.len()).all(|end| Collection::decode(Kind::Hash, &timed[..end]).is_err()));
}

#[test]
fn a_long_value_that_is_named_many_times_is_copied_once() {
    let mut writer = Writer::new();
    let long = vec![7; 100_000];
    let edit = Edit::HSet(HSet { fields: vec![(b"f", &long)], only_new: false });
    apply(&mut writer, Command::EditCollection(EditCollection { key: b"h", edit }));
    let names = vec![&b"f"[..]; 100];
    let get_many = ask(Query::LookupEach(LookupEach { names: names.clone() }));
    for command in [get_many, change(&names, Expiry::After(50), FieldAction::Get)] {
        let Outcome::All(values) = apply(&mut writer, command) else { panic!() };
        let address = |outcome: &Outcome| match outcome {
            Outcome::Value(value) => value.record_address(),
            other => panic!("{other:?}"),
        };
        assert_eq!((values.len(), &values[99]), (100, &value(&long)));
        assert!(values.iter().all(|value| address(value) == address(&values[0])));
    }
}

#[test]
fn random_entries_do_not_repeat_a_long_one_without_a_bound() {
    let mut writer = Writer::new();
    let long = vec![7; 100_000];
    let edit = Edit::HSet(HSet { fields: vec![(b"f", &long)], only_new: false });
    apply(&mut writer, Command::EditCollection(EditCollection { key: b"h", edit }));
    let edit = Edit::SAdd(SAdd { members: vec![&long] });
    apply(&mut writer, Command::EditCollection(EditCollection { key: b"s", edit }));
    let draw = |key: &[u8], kind, count: i64, shown| {
        let query = Query::Random(Random { count: Some(-count), shown });
        match writer.store().read(&Command::QueryCollection(QueryCollection { key, kind, query })) {
            Outcome::Elements(drawn) => Ok(drawn.of.unwrap().record_bytes()),
            Outcome::Failed(failure) => Err(failure),
            other => panic!("{other:?}"),
        }
    };
    assert!(draw(b"h", Kind::Hash, 1_000, ReplyFormat::Names).is_ok_and(|bytes| bytes < 10_000));
    assert_eq!(
        draw(b"h", Kind::Hash, 1_000, ReplyFormat::Pairs).err(),
        Some(Failure::TooManyRepeats)
    );
    assert_eq!(
        draw(b"s", Kind::Set, 1_000, ReplyFormat::Names).err(),
        Some(Failure::TooManyRepeats)
    );
    assert!(draw(b"s", Kind::Set, 10, ReplyFormat::Names).is_ok());
}

#[test]
fn more_random_elements_than_the_limit_are_an_error() {
    let mut writer = Writer::new();
    for (fill, draw) in [("SADD", "SRANDMEMBER"), ("HSET", "HRANDFIELD"), ("ZADD", "ZRANDMEMBER")] {
        let mut run = |line: String| crate::testing::requests::run(&mut writer, &line);
        let missing = run(format!("{draw} {fill} -1048577"));
        assert!(matches!(missing, Outcome::Elements(none) if none.count == 0), "{draw}");
        run(format!("{fill} {fill} 1 one"));
        let refused = Outcome::Error(b"ERR count must not be below -1048576"[..].into());
        assert_eq!(run(format!("{draw} {fill} -1048577")), refused);
        let drawn = run(format!("{draw} {fill} -1048576"));
        assert!(matches!(drawn, Outcome::Elements(all) if all.count == 1 << 20), "{draw}");
    }
}

#[test]
fn a_read_that_must_copy_around_many_expired_fields_needs_the_memory() {
    let names: Vec<_> = (0..600_u32).map(|number| number.to_le_bytes().repeat(200)).collect();
    let names: Vec<&[u8]> = names.iter().map(|name| &name[..]).collect();
    let mut writer = Writer::new();
    writer.store().working_memory().set_gauge(Box::new(|| FreeMemory::exactly(0)));
    apply_at(&mut writer, 1, &[set(&names, at(100)), set(&[b"stays"], Expiry::Never)]);
    let draw = [ask(Query::Random(Random { count: Some(2), shown: ReplyFormat::Names }))];
    assert_eq!(apply_at(&mut writer, 101, &draw), Outcome::OUT_OF_MEMORY);
    sweep(&mut writer, 101);
    assert!(matches!(apply_at(&mut writer, 101, &draw), Outcome::Elements(_)));
}
