//! Single entries: their order, their requests, and what cannot be read. And pages of SCAN.

use nodesync_base::codec::Malformed;
use nodesync_base::types::KeyType;
use nodesync_base::values::Kind;
use nodesync_commands::*;

use super::*;
use crate::records::slot::{SLOTS, slot_of};
use crate::{ApplyError, Stats};

#[test]
fn a_page_of_scan_ends_at_the_border_of_a_slot() {
    let mut writer = Writer::new();
    for key in ["{a}1", "{a}2", "{a}3", "{b}1", "{c}1"] {
        apply(&mut writer, set(key.as_bytes(), b""));
    }
    let store = writer.store();
    let mut slots = [slot_of(b"a"), slot_of(b"b"), slot_of(b"c")];
    slots.sort();
    let page = |cursor, count| match store.read(&Command::Scan(Scan {
        cursor,
        pattern: None,
        count,
        only: None,
    })) {
        Outcome::Page(cursor, names) => (cursor, names.len()),
        other => panic!("{other:?}"),
    };
    assert_eq!(page(0, 1_000), (0, 5));
    for count in [0, 1, 2, 3] {
        let found = page(slot_of(b"a") as u64, count);
        assert_eq!(found, (slot_of(b"a") as u64 + 1, 3), "a slot is neither split nor passed");
    }
    assert_eq!(page(slots[2] as u64 + 1, 1), (0, 0));
    for beyond in [SLOTS as u64, u64::MAX] {
        assert_eq!(page(beyond, 10), (0, 0));
    }
}

#[test]
fn a_scan_finds_the_keys_of_one_type() {
    let mut writer = Writer::new();
    apply(&mut writer, set(b"text", b""));
    let add = Edit::SAdd(SAdd { members: vec![b"m"] });
    apply(&mut writer, Command::EditCollection(EditCollection { key: b"set", edit: add }));
    for (only, found) in [
        (KeyType::String, &["text"][..]),
        (KeyType::Object(Kind::Set.into()), &["set"]),
        (KeyType::Object(Kind::List.into()), &[]),
    ] {
        let scan = Command::Scan(Scan { cursor: 0, pattern: None, count: 100, only: Some(only) });
        let names = found.iter().map(|name| name.as_bytes().into()).collect();
        assert_eq!(writer.store().read(&scan), Outcome::Page(0, names));
        let mut encoded = Vec::new();
        scan.encode(&mut encoded);
        assert!(Command::decode_all(&encoded).eq([Ok(scan)]));
    }
}

#[test]
fn entries_out_of_order_are_refused_and_change_nothing() {
    let mut writer = Writer::new();
    let mut entry = entry(&writer, &[set(b"k", b"v")]);
    for found in [0, 2, u64::MAX] {
        entry.index = found;
        let error = ApplyError::OutOfOrder { expected: 1, found };
        assert_eq!(writer.apply(&entry, true), Err(error));
    }
    assert_eq!(writer.store().applied(), 0);
    assert_eq!(writer.store().stats(), Stats::default());
}

#[test]
fn a_noop_moves_the_index_and_a_copy_or_a_stale_request_does_no_more() {
    let mut writer = Writer::new();
    let noop = Entry { index: 1, term: 3, payload: Payload::Noop };
    assert_eq!(writer.apply(&noop, true), Ok(Applied::Nothing));
    let mut entry = entry(&writer, &[Command::IncrBy(IncrBy { key: b"n", by: 1 })]);
    let done = Applied::Done(vec![Outcome::Integer(1)]);
    assert_eq!(writer.apply(&entry, true), Ok(done));
    entry.index = 3;
    assert_eq!(writer.apply(&entry, true), Ok(Applied::Duplicate));
    let Payload::Batch { proposal, .. } = &mut entry.payload else { panic!() };
    assert!(writer.requests().contains(proposal.id));
    (entry.index, proposal.id.boot) = (4, 0);
    assert_eq!(writer.apply(&entry, true), Ok(Applied::Stale));
    assert_eq!(writer.store().applied(), 4);
    assert_eq!(
        writer.store().read(&Command::Get(Get { key: b"n" })),
        Outcome::Value((*b"1").into())
    );
}

#[test]
fn a_batch_that_cannot_be_read_is_an_error() {
    let mut writer = Writer::new();
    let mut entry = entry(&writer, &[set(b"k", b"v")]);
    let Payload::Batch { proposal, .. } = &mut entry.payload else { panic!() };
    proposal.commands = proposal.commands.slice(..proposal.commands.len() - 1);
    let malformed = Malformed("value");
    assert_eq!(writer.apply(&entry, true), Err(ApplyError::Malformed { index: 1, malformed }));
    assert_eq!(writer.store().applied(), 0);
}

#[test]
fn a_transaction_finds_the_names_that_it_has_left_and_no_others() {
    let mut writer = Writer::new();
    apply(&mut writer, set(b"old", b"v"));
    let scan = Command::Scan(Scan { cursor: 0, pattern: None, count: u64::MAX, only: None });
    let delete = Command::Del(Del { keys: vec![b"new"], by: None });
    let clear = Command::FlushAll(FlushAll::default());
    let commands = [
        scan.clone(),
        clear,
        Command::RandomKey(RandomKey),
        set(b"new", b"v"),
        scan,
        Command::RandomKey(RandomKey),
    ]
    .into_iter()
    .chain([delete, Command::RandomKey(RandomKey)]);
    let mut encoded = Vec::new();
    commands.for_each(|command| command.encode(&mut encoded));
    let transaction = Command::Exec(Exec { watched: Vec::new(), commands: &encoded });
    let page = |name: &[u8]| Outcome::Page(0, vec![name.into()]);
    assert_eq!(
        apply(&mut writer, transaction),
        Outcome::All(vec![
            page(b"old"),
            Outcome::Done,
            Outcome::Nil,
            Outcome::Done,
            page(b"new"),
            value(b"new"),
            Outcome::Integer(1),
            Outcome::Nil,
        ])
    );
}

#[test]
fn sets_of_one_entry_reuse_no_record_that_a_reader_holds() {
    let mut writer = Writer::new();
    let keys: [&[u8]; 4] = [b"a", b"b", b"c", b"d"];
    let get = |writer: &Writer, key| writer.store().read(&Command::Get(Get { key }));
    for key in keys {
        apply(&mut writer, set(key, b"old"));
    }
    let held = get(&writer, keys[1]);
    let overwrites = entry(&writer, &keys.map(|key| set(key, b"new")));
    writer.apply(&overwrites, false).unwrap();
    assert_eq!(held, value(b"old"));
    for key in keys {
        assert_eq!(get(&writer, key), value(b"new"));
    }
}
