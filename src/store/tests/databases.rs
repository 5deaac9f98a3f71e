//! Databases: each has its own names, totals, floor and deadlines.

use nodesync_base::types::{
    Database, Failure, KeyState, Level, MemberChange, Members, MemoryLimit, NodeId, Value,
};
use nodesync_commands::*;
use proptest::prelude::*;

use super::*;
use crate::Snapshot;
use crate::testing::requests;

const ZERO: Database = Database::ZERO;
const ONE: Database = Database(1);
const LAST: Database = Database(255);

fn put(writer: &mut Writer, database: Database, key: &str, value: &str) {
    apply(writer, set(&database.qualify(key.as_bytes()), value.as_bytes()));
}

fn get(writer: &Writer, database: Database, key: &str) -> Outcome {
    writer.store().read(&Command::Get(Get { key: &database.qualify(key.as_bytes()) }))
}

fn count(database: Database) -> Command<'static> {
    Command::DbSize(DbSize).in_database(database)
}

fn clear(database: Database) -> Command<'static> {
    Command::FlushDb(FlushDb { database, by: None })
}

fn encoded(commands: &[Command<'_>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    commands.iter().for_each(|command| command.encode(&mut bytes));
    bytes
}

fn restored(bytes: &[u8]) -> Writer {
    let mut writer = Writer::new();
    drop(writer.restore(Snapshot::read(&mut &bytes[..]).unwrap()));
    writer
}

#[test]
fn each_database_has_its_own_names() {
    let mut writer = Writer::new();
    for (database, key) in [(ZERO, "a"), (ONE, "a"), (ONE, "b"), (LAST, "c")] {
        put(&mut writer, database, key, &database.to_string());
    }
    let store = writer.store();
    assert_eq!([get(&writer, ZERO, "a"), get(&writer, ONE, "a")], [value(b"0"), value(b"1")]);
    let counts = [ZERO, ONE, Database(2), LAST].map(|database| store.read(&count(database)));
    assert_eq!(counts, [1, 2, 0, 1].map(Outcome::Integer));
    assert_eq!(store.stats().keys, 4);
    let keys = Command::Keys(Keys { pattern: b"[bc]" }).in_database(ONE);
    assert_eq!(store.read(&keys), Outcome::Names(vec![Value::from(*b"b")]));
    let scan =
        Command::Scan(Scan { cursor: 0, pattern: None, count: 9, only: None }).in_database(LAST);
    assert_eq!(store.read(&scan), Outcome::Page(0, vec![Value::from(*b"c")]));
    assert_eq!(store.read(&Command::RandomKey(RandomKey).in_database(LAST)), value(b"c"));
    assert_eq!(store.read(&Command::RandomKey(RandomKey)), value(b"a"));
}

#[test]
fn flushdb_supersedes_the_older_writes_of_its_database_only() {
    for (cleared, other) in [(ZERO, ONE), (ONE, ZERO)] {
        let mut writer = Writer::new();
        let old = |database: Database, key| write(&database.qualify(key), Some(b"v"), 5);
        let store = writer.store();
        store.overlays().put(&[old(cleared, b"shown"), old(other, b"shown")]);
        apply(&mut writer, clear(cleared));
        let counts = [cleared, other].map(|database| store.read_newest(&count(database)));
        assert_eq!((counts, store.slots.overlaid()), ([0, 1].map(Outcome::Integer), 1));
        // Also on a node that has the state from a snapshot.
        for mut writer in [restored(&snapshot_bytes(&writer)), writer] {
            assert_eq!(merge(&mut writer, &[old(cleared, b"late")]), (0, 1));
            assert_eq!(merge(&mut writer, &[old(other, b"late")]), (1, 0));
        }
    }
}

#[test]
fn a_floor_is_a_part_of_the_digest_until_a_checkpoint_passes_it() {
    let mut writers = [ONE, LAST].map(|database| {
        let mut writer = Writer::new();
        put(&mut writer, database, "k", "v");
        apply(&mut writer, clear(database));
        writer
    });
    assert_ne!(writers[0].digest(), writers[1].digest());
    let mut plain = Writer::new();
    (0..2).for_each(|_| _ = apply(&mut plain, Command::FlushAll(FlushAll::default())));
    let floor = plain.latest().version.0;
    let digest = checkpoint(&mut plain, floor);
    for writer in &mut writers {
        assert_eq!(checkpoint(writer, floor), digest);
        assert_eq!(snapshot_bytes(writer), snapshot_bytes(&plain));
    }
}

#[test]
fn a_snapshot_empties_the_databases_that_it_lacks() {
    let mut behind = Writer::new();
    let mut ahead = Writer::new();
    put(&mut behind, ONE, "k", "old");
    put(&mut ahead, LAST, "k", "new");
    drop(behind.restore(ahead.snapshot()));
    assert_eq!([get(&behind, ONE, "k"), get(&behind, LAST, "k")], [Outcome::Nil, value(b"new")]);
    let counts = [ZERO, ONE, LAST].map(|database| behind.store().read(&count(database)));
    assert_eq!(counts, [0, 0, 1].map(Outcome::Integer));
}

#[test]
fn swapdb_moves_deadlines_and_changes_the_watched_keys_of_either_database() {
    let mut writer = Writer::new();
    let moved = ONE.qualify(b"k");
    let expiry = Expiry::At(UnixTime(7));
    apply(
        &mut writer,
        Command::Set(Set { key: b"k", value: b"v", when: When::Always, get: false, expiry }),
    );
    let store = writer.store();
    let keys = vec![&b"k"[..], &moved, b"absent"];
    let Outcome::States(states) =
        store.read(&Command::Watch(Watch { keys: keys.clone(), id: None }))
    else {
        panic!()
    };
    writer.want_changes(true);
    assert_eq!(
        apply(&mut writer, Command::SwapDb(SwapDb { databases: [ZERO, ONE] })),
        Outcome::Done
    );
    let events: Vec<_> = writer.changes().iter().map(|it| (it.event, it.key.to_vec())).collect();
    assert_eq!(events, [(Event::SwapFrom, b"k".to_vec()), (Event::SwapTo, moved.clone())]);
    assert_eq!(
        store.due.search(&store.slots, &store.groups.locks, UnixTime(8), &mut 0, (9, 9)),
        [Value::from(&moved[..])]
    );
    let runs = |watched: (&[u8], KeyState)| {
        let transaction = Command::Exec(Exec { watched: vec![watched], commands: &[] });
        apply(&mut writer, transaction) != Outcome::Nil
    };
    assert_eq!(keys.into_iter().zip(states).map(runs).collect::<Vec<_>>(), [false, false, true]);
}

#[test]
fn the_search_for_due_keys_goes_on_through_all_databases() {
    let mut writer = Writer::new();
    let value = b"v";
    let when = When::Always;
    let expiry = Expiry::At(UnixTime(7));
    apply(&mut writer, Command::Set(Set { key: b"k", value, when, get: false, expiry }));
    let names = [ZERO, ONE, LAST].map(|database| database.qualify(b"k"));
    for to in &names[1..] {
        apply(&mut writer, Command::Move(Move { from: b"k", to, replace: false, copy: true }));
    }
    let mut cursor = 0;
    for name in names {
        let due = writer.store().due.search(
            &writer.store().slots,
            &writer.store().groups.locks,
            UnixTime(8),
            &mut cursor,
            (1, 9),
        );
        assert_eq!(due, [Value::from(name)]);
    }
}

#[test]
fn swapdb_refuses_large_databases() {
    let mut writer = Writer::new();
    // Copies share their chunks, so they take no memory.
    apply(&mut writer, set(b"long", &vec![7; 1 << 20]));
    for name in 0..=u8::MAX {
        apply(
            &mut writer,
            Command::Move(Move { from: b"long", to: &[name], replace: true, copy: true }),
        );
    }
    let mut swap = |databases| apply(&mut writer, Command::SwapDb(SwapDb { databases }));
    assert_eq!(swap([ONE, ZERO]), Outcome::Failed(Failure::TooLargeToSwap));
    assert_eq!(swap([ONE, LAST]), Outcome::Done);
}

/// A store with more bytes than a write may always copy. Some names are in both databases.
fn with_long_strings(level: Level) -> Writer {
    let mut writer = Writer::new();
    requests::raise_level(&mut writer, level);
    for number in 0..10 {
        put(&mut writer, ZERO, &format!("k{number}"), &"0".repeat(1 << 20));
        put(&mut writer, ONE, &format!("k{}", 2 * number + 1), &"1".repeat(1 << 20));
    }
    requests::run(&mut writer, "HSET hash f v; PEXPIREAT hash 1800000000000; RPUSH k19 a");
    writer
}

#[test]
fn a_swap_in_place_needs_its_level_and_ends_like_any_other() {
    let swap = |writer: &mut Writer, limit| {
        let command = Command::SwapDb(SwapDb { databases: [ONE, ZERO] });
        writer.want_changes(true);
        let outcome = requests::apply(writer, command.to_vec(), limit);
        let changes = writer.changes().iter().map(|it| (it.key.to_vec(), it.event, it.is_new));
        let mut changes: Vec<_> = changes.collect();
        changes.sort_by(|one, other| one.0.cmp(&other.0));
        (outcome, changes, writer.digest(), writer.store().stats())
    };
    let tight = MemoryLimit::new(21 << 20, 22 << 20);
    let expected = swap(&mut with_long_strings(Level::NEWEST), MemoryLimit::NONE);
    assert_eq!(expected.0, Outcome::Done);
    assert_eq!(swap(&mut with_long_strings(Level::NEWEST), tight), expected);
    assert_eq!(swap(&mut with_long_strings(Level::BUDGETS), tight).0, Outcome::OUT_OF_MEMORY);
}

#[test]
fn the_copy_of_a_swap_in_a_transaction_counts_once_from_its_level_on() {
    for (level, counts_twice) in [(Level::BUDGETS, true), (Level::NEWEST, false)] {
        let commands = &Command::SwapDb(SwapDb { databases: [ZERO, ONE] }).to_vec();
        let exec = Command::Exec(Exec { watched: Vec::new(), commands }).to_vec();
        let limit = MemoryLimit::new(40 << 20, 50 << 20);
        let outcome = requests::apply(&mut with_long_strings(level), exec, limit);
        assert_eq!(outcome == Outcome::OUT_OF_MEMORY, counts_twice, "{level}");
    }
}

#[test]
fn a_swap_in_a_transaction_may_copy_half_of_what_the_process_has_left() {
    for (process, fits) in [(u64::MAX, false), (55 << 20, false), (70 << 20, true)] {
        let commands = &Command::SwapDb(SwapDb { databases: [ZERO, ONE] }).to_vec();
        let exec = Command::Exec(Exec { watched: Vec::new(), commands }).to_vec();
        let limit = MemoryLimit { process, ..MemoryLimit::new(21 << 20, 22 << 20) };
        let outcome = requests::apply(&mut with_long_strings(Level::NEWEST), exec, limit);
        assert_eq!(outcome != Outcome::OUT_OF_MEMORY, fits, "{process}");
    }
}

/// The values of two keys in three databases.
type Model = [[Option<u8>; 2]; 3];

/// Appends the command for four random numbers, and does it in the model.
fn step(model: &mut Model, (kind, one, other, key): (u8, usize, usize, usize), out: &mut Vec<u8>) {
    let databases = [one, other].map(|number| Database(number as u8));
    let [name, other_name] = databases.map(|database| database.qualify(&[key as u8]));
    // The longest is held in chunks once it is moved.
    let text = vec![kind; if kind == 0 { nodesync_base::types::CHUNKED_LEN_MIN } else { 1 }];
    let command = match kind {
        0..4 => {
            model[one][key] = Some(kind);
            set(&name, &text)
        }
        4 => {
            model[one][key] = None;
            Command::Del(Del { keys: vec![&name], by: None })
        }
        5 | 6 => {
            if model[other][key].is_none() {
                model[other][key] = model[one][key].take();
            }
            Command::Move(Move { from: &name, to: &other_name, replace: false, copy: false })
        }
        7 | 8 => {
            model[one] = Default::default();
            clear(databases[0])
        }
        9 => {
            model.swap(one, other);
            Command::SwapDb(SwapDb { databases })
        }
        _ => {
            *model = Model::default();
            Command::FlushAll(FlushAll::default())
        }
    };
    command.encode(out);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(6))]

    #[test]
    fn transactions_over_databases_agree_with_a_model_and_with_their_snapshot(
        batches in prop::collection::vec(
            prop::collection::vec((0..11_u8, 0..3_usize, 0..3_usize, 0..2_usize), 1..5),
            6,
        ),
    ) {
        let mut writer = Writer::new();
        let mut model = Model::default();
        for steps in batches {
            let mut commands = Vec::new();
            steps.iter().for_each(|numbers| step(&mut model, *numbers, &mut commands));
            let counts = model.map(|keys| Outcome::Integer(keys.iter().flatten().count() as i64));
            let reads = [0, 1, 2].map(|number| count(Database(number)));
            if steps.len() == 1 {
                apply(&mut writer, Command::decode_all(&commands).next().unwrap().unwrap());
            } else {
                let commands = &[commands, encoded(&reads)].concat();
                let watched = Vec::new();
                let all = apply(&mut writer, Command::Exec(Exec { watched, commands }));
                prop_assert!(matches!(all, Outcome::All(all) if all.ends_with(&counts)));
            }
            prop_assert_eq!(reads.map(|read| writer.store().read(&read)), counts);
            for (database, keys) in Database::all().zip(model) {
                for (key, wanted) in ["\0", "\x01"].into_iter().zip(keys) {
                    let found = match get(&writer, database, key) {
                        Outcome::Value(text) => Some(text[0]),
                        _ => None,
                    };
                    prop_assert_eq!(found, wanted);
                }
            }
        }
        // A reader computes the digest anew from the records, and compares it.
        let bytes = snapshot_bytes(&writer);
        let mut copy = restored(&bytes);
        prop_assert_eq!(snapshot_bytes(&copy), bytes);
        for writer in [&mut writer, &mut copy] {
            apply(writer, clear(ZERO));
            checkpoint(writer, writer.latest().version.0);
            prop_assert_eq!(writer.store().stats().tombstones, 0);
        }
        prop_assert_eq!(copy.digest(), writer.digest());
    }
}

#[test]
fn a_flushdb_from_before_the_databases_spares_the_others() {
    let flush = Command::from(FlushAll { by: None, is_flushdb: true });
    let commands = flush.to_vec();
    let transaction = Command::from(Exec { watched: Vec::new(), commands: &commands });
    // At a released level, older members flush all databases, and all members must agree.
    for (level, kept) in [(Level::BOUNDS, 0), (Level::MARKED_FLUSHDB, 1)] {
        let mut writer = Writer::new();
        let members = Members::founders(&[NodeId(1)]).after(&MemberChange::Raise(level)).unwrap();
        apply(&mut writer, ChangeMembers { members }.into());
        for command in [&flush, &transaction] {
            put(&mut writer, ZERO, "a", "0");
            put(&mut writer, ONE, "a", "1");
            apply(&mut writer, command.clone());
            assert_eq!(get(&writer, ZERO, "a"), Outcome::Nil);
            assert_eq!(writer.store().read(&count(ONE)), Outcome::Integer(kept), "level {level}");
        }
    }
}

#[test]
fn older_programs_read_that_flushdb_as_flushall_and_a_get() {
    let flush = Command::from(FlushAll { by: None, is_flushdb: true });
    let key = b"\xffnsdb\xc0\x00\xfe\0flushdb";
    assert!(Database::is_reserved(key) && Database::of(key) == ZERO);
    let older = encoded(&[FlushAll::default().into(), Get { key }.into()]);
    assert_eq!((flush.to_vec(), flush.level()), (older.clone(), Level::FIRST));
    assert_eq!(Command::decode_all(&older).collect::<Vec<_>>(), [Ok(flush)]);
}
