//! The definitions of indexes as a part of the state: in transactions, flushes, snapshots, and the
//! copies of other groups.

use std::sync::Arc;

use nodesync_base::types::groups::{GossipReport, Group, GroupStep};
use nodesync_base::types::{
    Database, Founding, Level, MemberChange, Members, NodeId, Outcome, UnixTime,
};
use nodesync_commands::*;

use super::{apply, set, snapshot_bytes};
use crate::{OptimisticTransaction, Snapshot, Writer, downgrade_metadata};

fn create(name: &str) -> Command<'_> {
    let words = [name, "SCHEMA", "f", "TAG"].map(str::as_bytes).into();
    ChangeCatalog::new(FtCreate { words }).into()
}

fn writer_with(names: &[&str]) -> Writer {
    let mut writer = Writer::new();
    names.iter().for_each(|name| assert_eq!(apply(&mut writer, create(name)), Outcome::Done));
    writer
}

fn names(writer: &Writer) -> String {
    writer.store().catalog().definitions().map(|it| it.name.escape_ascii().to_string()).collect()
}

fn exec(writer: &mut Writer, commands: &[Command<'_>]) -> Outcome {
    let commands: Vec<u8> = commands.iter().flat_map(Command::to_vec).collect();
    apply(writer, Exec { watched: Vec::new(), commands: &commands }.into())
}

pub(super) fn step(writer: &mut Writer, step: GroupStep) -> Outcome {
    apply(writer, Command::decode_all(&step.command()).next().unwrap().unwrap())
}

pub(super) fn group(id: u64) -> Group {
    Group { founding: Founding { id, at_ms: id }, members_epoch: 0, members: Vec::new() }
}

/// What the first group tells one at this level.
fn gossip_report(first: &Writer, level: Level) -> Box<GossipReport> {
    let store = first.store();
    let layout = Arc::unwrap_or_clone(store.layout().unwrap());
    let applied = store.applied();
    let metadata = Some(store.metadata().snapshot().encode_copy(level));
    Box::new(GossipReport { layout, applied, group: group(1), metadata })
}

/// Two groups. The second one has entered with the metadata for this level.
fn two_groups(names: &[&str], level: Level) -> [Writer; 2] {
    let mut first = writer_with(names);
    let mut second = Writer::new();
    step(&mut first, GroupStep::Admit { own: group(1), newcomer: group(2) });
    step(&mut second, GroupStep::Enter { id: 2, report: gossip_report(&first, level) });
    [first, second]
}

#[test]
fn only_a_change_replaces_the_catalog_and_only_a_changed_definition_is_replaced() {
    let mut writer = writer_with(&["a"]);
    let store = writer.store();
    let before = writer.store().catalog();
    assert_eq!(apply(&mut writer, create("a")), error("Index already exists"));
    apply(&mut writer, FlushDb { database: Database(1), by: None }.into());
    apply(&mut writer, SwapDb { databases: [Database(0), Database(1)] }.into());
    assert!(Arc::ptr_eq(&before, &store.catalog()));

    let snapshot = Snapshot::read(&mut &snapshot_bytes(&writer_with(&["a", "b"]))[..]).unwrap();
    drop(writer.restore(snapshot));
    assert_eq!(names(&writer), "ab");
    assert!(Arc::ptr_eq(before.get(b"a").unwrap(), store.catalog().get(b"a").unwrap()));
    drop(writer.restore(Writer::new().snapshot()));
    assert_eq!(names(&writer), "");
}

#[test]
fn snapshot_digest_and_memory_have_the_catalog_and_no_trace_of_a_dropped_one() {
    let mut with = writer_with(&["a"]);
    let mut without = Writer::new();
    apply(&mut without, FtDropIndex::command(b"a"));
    assert_ne!(with.digest(), without.digest());
    assert!(with.store().memory() > without.store().memory());
    let mut restored = Writer::new();
    drop(restored.restore(Snapshot::read(&mut &snapshot_bytes(&with)[..]).unwrap()));
    assert_eq!(
        (restored.digest(), snapshot_bytes(&restored)),
        (with.digest(), snapshot_bytes(&with))
    );

    for writer in [&mut with, &mut without] {
        apply(writer, FtDropIndex::command(b"a"));
    }
    assert_eq!(
        (with.digest(), snapshot_bytes(&with)),
        (without.digest(), snapshot_bytes(&without))
    );
}

#[test]
fn a_transaction_sees_its_own_changes_and_flushes() {
    for flush in
        [Command::from(FlushAll::default()), FlushDb { database: Database::ZERO, by: None }.into()]
    {
        let mut writer = writer_with(&["a"]);
        let commands = [create("b"), create("b"), flush.clone(), create("a"), create("c")];
        let Outcome::All(outcomes) = exec(&mut writer, &commands) else { panic!() };
        let done: Vec<_> = outcomes.iter().map(|outcome| *outcome == Outcome::Done).collect();
        assert_eq!((done, &*names(&writer)), (vec![true, false, true, true, true], "ac"));
        exec(&mut writer, &[create("d"), flush.clone(), set(b"k", b"v")]);
        assert_eq!(names(&writer), "");
        apply(&mut writer, create("e"));
        apply(&mut writer, flush);
        assert_eq!(names(&writer), "");
    }
}

#[test]
fn a_script_changes_no_index_and_its_flush_waits_for_the_log() {
    let writer = writer_with(&["a"]);
    let mut script = OptimisticTransaction::new(writer.store(), UnixTime(0), false);
    assert!(matches!(script.run(create("b")), Ok(Outcome::Error(_))));
    assert!(script.written().is_empty());
    assert_eq!(script.run(FlushAll::default().into()), Ok(Outcome::Done));
    assert_eq!(names(&writer), "a");
}

#[test]
fn only_the_metadata_group_changes_the_catalog_and_the_others_copy_it() {
    let [mut first, mut second] = two_groups(&["a"], Level::NEWEST);
    assert!(matches!(apply(&mut second, create("b")), Outcome::Elsewhere(_)));
    let clear = || GroupStep::Clear(Command::from(FlushAll::default()).to_vec().into());
    step(&mut second, clear());
    for writer in [&mut first, &mut second] {
        let Outcome::All(outcomes) = exec(writer, &[create("b")]) else { panic!() };
        assert!(matches!(outcomes[..], [Outcome::Error(_)]));
        assert_eq!(names(writer), "a");
    }

    apply(&mut first, create("b"));
    step(&mut second, GroupStep::Learn(gossip_report(&first, Level::NEWEST)));
    assert_eq!(names(&second), "ab");
    step(&mut first, clear());
    step(&mut second, GroupStep::Learn(gossip_report(&first, Level::NEWEST)));
    assert_eq!((names(&first), names(&second)), (String::new(), String::new()));
}

#[test]
fn a_copy_loses_the_records_of_fit_for_a_log_that_older_programs_read() {
    let mut writer = writer_with(&["a"]);
    let copy = |writer: &Writer| writer.store().metadata().snapshot().encode_copy(Level::NEWEST);
    let without_fit = copy(&writer);
    let digest = writer.store().catalog().get(b"a").unwrap().digest();
    let note = NoteIndexFit { index: b"a", digest, group: 1, fits: true };
    assert_eq!(apply(&mut writer, ChangeCatalog::new(note).into()), Outcome::Done);

    let with_fit = copy(&writer);
    assert_ne!(with_fit, without_fit);
    assert_eq!(downgrade_metadata(&with_fit, Level::INDEX_FITS), with_fit);
    for level in [Level(9), Level(10)] {
        assert_eq!(downgrade_metadata(&with_fit, level), without_fit);
    }
}

#[test]
fn a_group_below_the_level_gets_no_catalog_until_it_has_risen() {
    let [first, mut second] = two_groups(&["a"], Level::STREAMS);
    let digest = |writer: &Writer, level| writer.store().metadata().copy_digest(level);
    assert_eq!(names(&second), "");
    assert_eq!(digest(&first, Level::STREAMS), digest(&second, Level::STREAMS));
    assert_ne!(digest(&first, Level::NEWEST), digest(&second, Level::NEWEST));
    let whole = first.store().metadata().snapshot().encode_copy(Level::NEWEST);
    assert_eq!(downgrade_metadata(&whole, Level::STREAMS), "");

    // The first group has applied nothing since, so this copy is no newer.
    step(&mut second, GroupStep::Learn(gossip_report(&first, Level::NEWEST)));
    assert_eq!(names(&second), "a");
}

#[test]
fn a_group_that_enters_twice_keeps_its_indexes_from_that_level_on() {
    // Below it, the members of a released version apply the second copy.
    for (level, kept) in [(Level::BOUNDS, ""), (Level::WHOLE_METADATA, "a")] {
        let [mut first, mut second] = two_groups(&["a"], Level::NEWEST);
        let members = Members::founders(&[NodeId(1)]).after(&MemberChange::Raise(level)).unwrap();
        apply(&mut second, ChangeMembers { members }.into());
        apply(&mut first, create("b"));
        step(&mut second, GroupStep::Enter { id: 2, report: gossip_report(&first, Level::FIRST) });
        assert_eq!(names(&second), kept, "at level {level}");
    }
}

fn phonetic_field() -> Vec<&'static [u8]> {
    "SCHEMA ADD name TEXT PHONETIC dm:en".split(' ').map(str::as_bytes).collect()
}

#[test]
fn a_group_of_the_last_release_gets_no_newer_part_of_the_catalog() {
    let [mut first, mut second] = two_groups(&["a", "b", "c"], Level::SEARCH);
    let terms = || vec![&b"term"[..]];
    let alter = FtAlterNewer { index: b"a", words: phonetic_field() };
    apply(&mut first, ChangeCatalog::new(alter).into());
    apply(&mut first, ChangeCatalog::new(FtSynUpdate::new(b"b", b"g", terms())).into());
    let add = FtDictChange { name: b"d", adds: true, terms: terms() };
    assert_eq!(apply(&mut first, ChangeCatalog::new(add).into()), Outcome::Integer(1));
    for (level, indexes, dictionaries) in [(Level::SEARCH, "c", 0), (Level::LEXICON, "abc", 1)] {
        step(&mut second, GroupStep::Learn(gossip_report(&first, level)));
        assert_eq!(names(&second), indexes);
        assert_eq!(second.store().catalog().dictionaries().len(), dictionaries);
        let digest = second.store().metadata().copy_digest(Level::NEWEST);
        assert_eq!(first.store().metadata().copy_digest(level), digest);
    }
}

#[test]
fn a_phonetic_field_from_a_node_of_the_last_release_fails_also_in_an_upgraded_group() {
    for level in [Level::SEARCH, Level::NEWEST] {
        let mut writer = writer_with(&["a"]);
        let members = Members::founders(&[NodeId(1)]).after(&MemberChange::Raise(level));
        apply(&mut writer, ChangeMembers { members: members.unwrap() }.into());
        let alter = ChangeCatalog::new(FtAlter { index: b"a", words: phonetic_field() });
        assert!(matches!(apply(&mut writer, alter.into()), Outcome::Error(_)));
    }
}

#[test]
fn a_skipping_version_reaches_neither_an_export_nor_another_group() {
    let mut writer = Writer::new();
    let words = "a SKIPINITIALSCAN SCHEMA f TAG".split(' ').map(str::as_bytes).collect();
    apply(&mut writer, ChangeCatalog::new(FtCreate { words }).into());
    let definition = |writer: &Writer| Arc::clone(writer.store().catalog().get(b"a").unwrap());
    let plain = definition(&writer_with(&["a"]));
    assert_ne!(definition(&writer), plain);
    assert_eq!(definition(&writer).words(), plain.words());
    step(&mut writer, GroupStep::Admit { own: group(1), newcomer: group(2) });
    assert_eq!(definition(&writer), plain);
}
