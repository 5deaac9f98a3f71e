//! The list of what an entry has changed.

use nodesync_base::types::{ExpireWhen, Expiry, Key, KeyState, Payload, UnixTime, Version, Write};
use nodesync_commands::{
    Command, Del, DeleteExpired, Event, Exec, FlushAll, Get, IncrBy, MSet, Move, When,
};

use super::{Writer, apply, apply_payload, checkpoint, entry, merge, set, stamped, write};
use crate::Change;

use Event::*;

/// The changes of the latest entry, as events, keys and values (`-` for none).
fn told(writer: &Writer) -> Vec<(Event, String)> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let tell = |change: &Change| {
        assert_eq!(change.index, writer.applied().index);
        let value = change.value.as_ref().map_or("-".into(), |value| text(value));
        (change.event, format!("{} {value}", text(&change.key)))
    };
    writer.changes().iter().map(tell).collect()
}

fn listening() -> Writer {
    let mut writer = Writer::new();
    writer.want_changes(true);
    writer
}

fn expire(key: &[u8], expiry: Expiry) -> Command<'_> {
    Command::Expire(nodesync_commands::Expire { key, expiry, when: ExpireWhen::Always, get: false })
}

fn rename<'a>(from: &'a [u8], to: &'a [u8], copy: bool) -> Command<'a> {
    Command::Move(Move { from, to, replace: true, copy })
}

#[track_caller]
fn check(writer: &mut Writer, command: Command<'_>, expected: &[(Event, &str)]) {
    apply(writer, command);
    let expected: Vec<_> = expected.iter().map(|(event, key)| (*event, key.to_string())).collect();
    assert_eq!(told(writer), expected);
}

#[test]
fn a_snapshot_is_one_bulk_change_for_every_subscriber() {
    let mut ahead = Writer::new();
    apply(&mut ahead, set(b"a", b"1"));
    let mut writer = listening();
    writer.want_filled(true);
    apply(&mut writer, set(b"b", b"1"));
    writer.restore(ahead.snapshot());
    assert_eq!(told(&writer), [(Load, " -".into())]);
    assert!(Load.clears() && writer.changes_are_bare() && writer.has_cleared());
    check(&mut writer, set(b"a", b"2"), &[(Set, "a 2")]);
    assert!(!writer.changes_are_bare() && !writer.has_cleared());
}

#[test]
fn each_command_tells_what_it_has_changed_and_nothing_else() {
    let mut writer = listening();
    let writer = &mut writer;
    check(writer, set(b"a", b"1"), &[(Set, "a 1")]);
    assert!(writer.changes()[0].is_new);
    check(writer, IncrBy { key: b"a", by: 1 }.into(), &[(Increment, "a 2")]);
    assert!(!writer.changes()[0].is_new);
    let absent = Command::Set(nodesync_commands::Set {
        key: b"a",
        value: b"9",
        when: When::Absent,
        get: false,
        expiry: Expiry::Never,
    });
    check(writer, absent, &[]);
    check(writer, expire(b"a", Expiry::At(UnixTime(50))), &[(Expire, "a 2")]);
    assert_eq!(writer.changes()[0].deadline, Some(UnixTime(50)));
    check(writer, expire(b"a", Expiry::Never), &[(Persist, "a 2")]);
    check(writer, expire(b"a", Expiry::Never), &[]);
    check(writer, rename(b"a", b"b", false), &[(RenameFrom, "a -"), (RenameTo, "b 2")]);
    check(writer, rename(b"b", b"c", true), &[(CopyTo, "c 2")]);
    check(writer, Command::Del(Del { keys: vec![b"a", b"b", b"b"], by: None }), &[(Delete, "b -")]);
    check(writer, Command::Get(Get { key: b"c" }), &[]);
    check(writer, expire(b"c", Expiry::At(UnixTime(0))), &[(Delete, "c -")]);
    check(writer, Command::FlushAll(FlushAll::default()), &[(Clear, " -")]);
    writer.want_changes(false);
    check(writer, set(b"a", b"1"), &[]);
}

#[test]
fn changes_that_take_too_much_memory_lose_their_values() {
    let mut writer = listening();
    let long = vec![b'x'; 23 << 20];
    let pairs = [&b"a"[..], b"b", b"c"].map(|key| (key, &long[..])).to_vec();
    apply(&mut writer, Command::MSet(MSet { pairs, only_new: false }));
    assert!(writer.changes_are_bare());
    assert_eq!(told(&writer), [(Set, "a -".into()), (Set, "b -".into()), (Set, "c -".into())]);
    check(&mut writer, set(b"a", b"1"), &[(Set, "a 1")]);
    assert!(!writer.changes_are_bare());
}

#[test]
fn a_key_expires_once_whether_it_is_swept_or_written_over() {
    let mut writer = listening();
    let due = |key| {
        Command::Set(nodesync_commands::Set {
            key,
            value: b"1",
            when: When::Always,
            get: false,
            expiry: Expiry::At(UnixTime(10)),
        })
    };
    apply(&mut writer, due(b"swept"));
    assert_eq!(told(&writer), [(SetWithExpiry, "swept 1".into())]);
    apply(&mut writer, due(b"over"));
    let mut late = entry(
        &writer,
        &[Command::DeleteExpired(DeleteExpired { keys: vec![b"swept"] }), set(b"over", b"2")],
    );
    let Payload::Batch { stamp, .. } = &mut late.payload else { unreachable!() };
    stamp.time = UnixTime(11);
    writer.apply(&late, false).unwrap();
    let expected = [(Expired, "swept -"), (Expired, "over -"), (Set, "over 2")];
    assert_eq!(told(&writer), expected.map(|(event, key)| (event, key.into())));
    apply(&mut writer, Command::DeleteExpired(DeleteExpired { keys: vec![b"swept", b"over"] }));
    assert_eq!(told(&writer), []);
}

#[test]
fn merges_tell_the_writes_that_were_the_newest() {
    let mut writer = listening();
    let timed = Write::expiring(Version(7), b"t", Some(b"1"), Some(UnixTime(99)));
    let writes =
        [write(b"a", Some(b"2"), 5), write(b"a", Some(b"1"), 4), write(b"b", None, 6), timed];
    merge(&mut writer, &writes);
    assert_eq!(told(&writer), [(Set, "a 2".into()), (SetWithExpiry, "t 1".into())]);
    merge(&mut writer, &[write(b"a", None, 8), write(b"a", Some(b"2"), 5)]);
    assert_eq!(told(&writer), [(Delete, "a -".into())]);
    checkpoint(&mut writer, 9);
    assert_eq!(told(&writer), []);
}

#[test]
fn a_transaction_tells_its_changes_in_order_unless_it_is_refused() {
    let mut writer = listening();
    apply(&mut writer, set(b"old", b"1"));
    let mut commands = Vec::new();
    for command in [
        set(b"a", b"1"),
        Command::FlushAll(FlushAll::default()),
        set(b"a", b"2"),
        rename(b"a", b"b", false),
    ] {
        command.encode(&mut commands);
    }
    let transaction = |watched| Command::Exec(Exec { watched, commands: commands.as_slice() });
    let stale = KeyState::Absent(Version(0));
    check(&mut writer, transaction(vec![(b"old", stale)]), &[]);
    let expected =
        [(Set, "a 1"), (Clear, " -"), (Set, "a 2"), (RenameFrom, "a -"), (RenameTo, "b 2")];
    check(&mut writer, transaction(Vec::new()), &expected);
}

#[test]
fn a_second_copy_of_a_request_tells_nothing() {
    let mut writer = listening();
    let first = stamped(&writer, Version(1), &[set(b"a", b"1")]);
    writer.apply(&first, false).unwrap();
    assert_eq!(writer.changes().len(), 1);
    apply_payload(&mut writer, first.payload);
    assert_eq!(told(&writer), []);
}

/// Other nodes have no such writes, so they are in no list of changes.
#[test]
fn an_eventual_write_that_a_deletion_hides_before_the_log_has_it_is_told_apart() {
    let mut writer = listening();
    let store = writer.store();
    let eventual = |key: &[u8]| write(key, Some(b"1"), 1);
    store.overlays().put(&[b"a", b"b", b"c", b"d"].map(|key| eventual(key)));
    let delete = Command::Del(Del { keys: vec![b"a", b"none"], by: None });
    check(&mut writer, delete, &[]);
    assert_eq!(writer.hidden(), [Key::from(*b"a")]);
    check(&mut writer, set(b"b", b"2"), &[(Set, "b 2")]);
    assert_eq!(writer.hidden(), []);
    let mut commands = Vec::new();
    Command::Del(Del { keys: vec![b"c"], by: None }).encode(&mut commands);
    check(&mut writer, Command::Exec(Exec { watched: Vec::new(), commands: &commands }), &[]);
    assert_eq!(writer.hidden(), [Key::from(*b"c")]);
    // The floor has hidden it already; this is the moment at which the node notices.
    checkpoint(&mut writer, 900 << 8);
    merge(&mut writer, &[eventual(b"d")]);
    assert_eq!(writer.hidden(), [Key::from(*b"d")]);
    writer.want_changes(false);
    store.overlays().put(&[write(b"e", Some(b"1"), 901 << 8)]);
    checkpoint(&mut writer, 902 << 8);
    apply(&mut writer, Command::Del(Del { keys: vec![b"e"], by: None }));
    assert_eq!(writer.hidden(), []);
}
