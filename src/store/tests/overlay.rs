//! Newest reads against plain maps, and the removal of superseded records from the overlay.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::slice;

use nodesync_base::types::{Database, Key, Level, MemoryLimit, Rejected};
use nodesync_commands::*;
use proptest::prelude::*;

use super::*;
use crate::testing::requests;
use crate::{OptimisticTransaction, Store, WaitFor};

fn newest(store: &Store, key: &[u8]) -> Outcome {
    store.read_newest(&Command::Get(Get { key }))
}

/// The commands after the merges that they need.
fn with_merges(store: &Store, commands: &[u8]) -> Vec<u8> {
    let merges = store.overlays().undrained(commands);
    merges.encode_before(commands, store.working_memory()).unwrap().0.into()
}

#[test]
fn a_put_write_is_seen_by_eventual_readers_alone_until_it_is_drained() {
    let mut writer = Writer::new();
    let store = writer.store();
    apply(&mut writer, set(b"b", b"base"));
    let at = writer.latest().version.0;
    let writes = [
        write(b"a", Some(b"1"), at + 1),
        write(b"b", None, at + 2),
        write(b"a", Some(b"2"), at + 3),
        write(b"c", None, at + 4),
    ];
    assert_eq!(store.overlays().would_delete(&writes), [false, true, false, false]);
    assert_eq!(store.overlays().put(&writes), [false, true, false, false].map(Some));
    assert_eq!(store.slots.overlaid(), 3);
    assert_eq!(newest(&store, b"a"), value(b"2"));
    assert_eq!(newest(&store, b"b"), Outcome::Nil);
    assert_eq!(store.read(&Command::Get(Get { key: b"a" })), Outcome::Nil);
    assert_eq!(store.read(&Command::Get(Get { key: b"b" })), value(b"base"));
    assert_eq!(store.read(&Command::DbSize(DbSize)), Outcome::Integer(1));
    assert_eq!(store.read_newest(&Command::DbSize(DbSize)), Outcome::Integer(1));

    merge(&mut writer, &writes[..2]);
    assert_eq!(store.slots.overlaid(), 2, "the second write to a is newer than the first");
    merge(&mut writer, &writes);
    assert_eq!(store.slots.overlaid(), 0);
    assert_eq!(store.read(&Command::Get(Get { key: b"a" })), value(b"2"));
}

/// The eventual DBSIZE before each SET of an entry. `late` comes to the overlay just before each.
fn sizes_within(writer: &mut Writer, commands: &[Command<'_>], late: &[Write]) -> Vec<Outcome> {
    let store = writer.store();
    let sizes = RefCell::new(Vec::new());
    let entry = entry(writer, commands);
    let count = |_: WaitFor<'_>| {
        store.overlays().put(late);
        sizes.borrow_mut().push(store.read_newest(&Command::DbSize(DbSize)));
    };
    writer.apply_throttled(&entry, false, Some(&count)).unwrap();
    sizes.into_inner()
}

#[test]
fn an_eventual_dbsize_is_exact_in_the_middle_of_a_drain() {
    let mut writer = Writer::new();
    apply(&mut writer, set(b"kept", b""));
    apply(&mut writer, set(b"gone", b""));
    let at = writer.latest().version.0 + 1;
    let writes = [write(b"gone", None, at), write(b"a", Some(b""), at), write(b"b", Some(b""), at)];
    writer.store().overlays().put(&writes);
    let drain = |write: &Write| [Command::Merge(Merge { write: write.clone() }), set(b"kept", b"")];
    let commands: Vec<_> = writes.iter().flat_map(drain).collect();
    assert_eq!(sizes_within(&mut writer, &commands, &[]), [3; 3].map(Outcome::Integer));

    // The log has this write before its connection gets the answer.
    let late = [write(b"c", Some(b""), at)];
    assert_eq!(sizes_within(&mut writer, &drain(&late[0]), &late), [Outcome::Integer(4)]);

    // A strong write supersedes this one.
    writer.store().overlays().put(&[write(b"d", Some(b""), at)]);
    let commands = [set(b"d", b""), set(b"kept", b"")];
    assert_eq!(sizes_within(&mut writer, &commands, &[]), [5; 2].map(Outcome::Integer));
}

#[test]
fn a_write_that_is_superseded_already_leaves_nothing_in_the_overlay() {
    let mut writer = Writer::new();
    let store = writer.store();
    let drained = [write(b"a", Some(b"1"), 100), write(b"b", None, 100)];
    merge(&mut writer, &drained);
    assert_eq!(store.overlays().put(&drained), [Some(false), None]);
    assert_eq!(store.slots.overlaid(), 0);
    store.overlays().put(&[write(b"a", Some(b"3"), 300)]);
    assert_eq!(store.overlays().put(&[write(b"a", None, 200)]), [Some(true)]);
    assert_eq!(newest(&store, b"a"), value(b"3"));
    checkpoint(&mut writer, 500);
    assert_eq!(store.overlays().put(&[write(b"none", Some(b""), 500)]), [Some(false)]);
    assert_eq!(newest(&store, b"none"), Outcome::Nil);
    assert_eq!(store.slots.overlaid(), 1);
}

#[test]
fn a_strong_write_removes_what_is_older_and_leaves_what_is_newer() {
    let mut writer = Writer::new();
    let store = writer.store();
    let far = 900 << 8;
    let both = |key: &[u8]| [write(key, Some(b"old"), 1), write(&[key, b"+"].concat(), None, far)];
    for key in [b"a", b"b", b"c"] {
        store.overlays().put(&both(key));
    }
    for command in [
        Command::MSet(MSet { pairs: vec![(b"a", b"1"), (b"a+", b"1")], only_new: false }),
        Command::Del(Del { keys: vec![b"b", b"b+"], by: None }),
        set(b"c", b"1"),
        set(b"c+", b"1"),
    ] {
        apply(&mut writer, command);
    }
    assert_eq!(store.slots.overlaid(), 3);
    assert_eq!((newest(&store, b"a"), newest(&store, b"b")), (value(b"1"), Outcome::Nil));
    assert_eq!((newest(&store, b"a+"), newest(&store, b"c+")), (Outcome::Nil, Outcome::Nil));
}

#[test]
fn a_refused_late_write_leaves_the_overlay_and_so_does_what_a_snapshot_or_a_clear_supersedes() {
    let mut writer = Writer::new();
    let store = writer.store();
    let late = write(b"late", Some(b""), 10);
    store.overlays().put(slice::from_ref(&late));
    checkpoint(&mut writer, 20);
    assert_eq!(newest(&store, b"late"), Outcome::Nil);
    assert_eq!(merge(&mut writer, &[late]), (0, 1));
    assert_eq!(store.slots.overlaid(), 0);

    let old = write(b"old", Some(b""), 50);
    let new = write(b"new", Some(b"n"), 900 << 8);
    store.overlays().put(&[old.clone(), new.clone(), write(b"other", Some(b""), 60)]);
    let mut ahead = Writer::new();
    merge(&mut ahead, &[old]);
    checkpoint(&mut ahead, 70);
    writer.restore(ahead.snapshot());
    assert_eq!(store.slots.overlaid(), 1);
    assert_eq!(newest(&store, b"new"), value(b"n"));

    apply(&mut writer, Command::FlushAll(FlushAll::default()));
    assert_eq!((store.slots.overlaid(), newest(&store, b"new")), (1, value(b"n")));
    merge(&mut writer, &[write(b"x", None, 950 << 8)]);
    apply(&mut writer, Command::FlushAll(FlushAll::default()));
    assert_eq!((store.slots.overlaid(), newest(&store, b"new")), (0, Outcome::Nil));
}

#[test]
fn what_is_undrained_stands_in_front_of_the_commands_that_need_it() {
    let mut writer = Writer::new();
    let store = writer.store();
    let encoded = |commands: &[Command<'_>]| {
        let mut bytes = Vec::new();
        commands.iter().for_each(|command| command.encode(&mut bytes));
        bytes
    };
    let commands = [
        Command::IncrBy(IncrBy { key: b"n", by: 1 }),
        Command::MGet(MGet { keys: vec![b"n", b"gone", b"none"] }),
        Command::MSet(MSet { pairs: vec![(b"gone", b"x"), (b"done", b"x")], only_new: false }),
    ];
    let bytes = encoded(&commands);
    assert!(store.overlays().undrained(&bytes).is_empty());
    let done = write(b"done", Some(b"d"), 10);
    let more = [write(b"n", Some(b"7"), 30), write(b"gone", None, 40), write(b"else", None, 50)];
    store.overlays().put(slice::from_ref(&done));
    store.overlays().put(&more);
    merge(&mut writer, &[done]);

    let front = [
        Command::Merge(Merge { write: write(b"n", Some(b"7"), 30) }),
        Command::Merge(Merge { write: write(b"gone", None, 40) }),
    ];
    let merges = store.overlays().undrained(&bytes);
    assert_eq!((merges.encoded_len(), merges.newest()), (encoded(&front).len(), Version(40)));
    assert_eq!(with_merges(&store, &bytes), [encoded(&front), bytes.clone()].concat());
    let entry = entry(&writer, &[&front[..], &commands[..1]].concat());
    let done = Applied::Done(vec![Outcome::Integer(8)]);
    assert_eq!(writer.apply(&entry, true), Ok(done));
    assert_eq!(store.slots.overlaid(), 1);
    assert!(store.overlays().undrained(&bytes).is_empty());
    assert!(store.overlays().undrained(&bytes[..3]).is_empty(), "half a command names no key");
}

#[test]
fn merges_share_the_working_memory() {
    let store = Writer::new().store();
    store.working_memory().set_max(8 << 20);
    store.overlays().put(&[write(b"long", Some(&vec![0; 1_000_000]), 1)]);
    let expire = requests::encoded("EXPIRE long 9");
    let propose =
        || store.overlays().undrained(&expire).encode_before(&expire, store.working_memory());
    let mut in_flight: Vec<_> = (0..100).map_while(|_| propose().ok()).collect();
    assert_eq!((in_flight.len(), propose().err()), (4, Some(Rejected::Busy)));
    in_flight.pop();
    assert!(propose().is_ok());
}

#[test]
fn listings_in_scripts_and_transactions_see_undrained_writes() {
    let mut writer = Writer::new();
    let store = writer.store();
    apply(&mut writer, set(b"gone", b"base"));
    let at = writer.latest().version.0 + 1;
    store.overlays().put(&[write(b"a", Some(b"1"), at), write(b"b", Some(b"1"), at)]);
    store.overlays().put(&[write(b"gone", None, at)]);
    for (is_newest, request, expected) in [
        (false, "GET a", "gone"),
        (true, "GET a", "a b"),
        (true, "DEL a", "b"),
        (true, "MSET a 2 c 2 gone 2", "a b c gone"),
        (true, "FLUSHALL", ""),
    ] {
        let mut script = OptimisticTransaction::new(writer.store(), UnixTime(0), is_newest);
        let [_, keys, size] = [request, "KEYS *", "DBSIZE"].map(|request| {
            let encoded = requests::encoded(request);
            let command = Command::decode_all(&encoded).next().unwrap().unwrap();
            script.run(command).unwrap()
        });
        let Outcome::Names(names) = keys else { panic!("{keys:?}") };
        let mut names: Vec<_> = names.iter().map(|it| it.escape_ascii().to_string()).collect();
        names.sort();
        assert_eq!(names.join(" "), expected, "{request}");
        assert_eq!(size, Outcome::Integer(names.len() as i64), "{request}");
    }
    let multi = requests::encoded("INCR n; DBSIZE");
    let commands = with_merges(&store, &multi);
    let outcome = requests::apply(&mut writer, commands, MemoryLimit::NONE);
    assert_eq!(outcome, Outcome::All(vec![Outcome::Integer(1), Outcome::Integer(3)]));
}

#[test]
fn only_an_eventual_write_after_an_eventual_watch_is_a_change() {
    let values = [Some(&b"1"[..]), None];
    for (value, is_changed) in values.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut writer = Writer::new();
        let store = writer.store();
        apply(&mut writer, set(b"k", b"base"));
        let at = writer.latest().version.0 + 1;
        store.overlays().put(&[write(b"k", value, at)]);
        let watch = Command::Watch(Watch { keys: vec![&b"k"[..]], id: None });
        let Outcome::States(states) = store.read_newest(&watch) else { panic!("no states") };
        if is_changed {
            store.overlays().put(&[write(b"k", value, at + 1)]);
        }
        let mut script = OptimisticTransaction::new(writer.store(), UnixTime(0), true);
        assert_eq!(script.watch(&Key::from(&b"k"[..]), states[0], Level::NEWEST), !is_changed);
        let exec = Command::Exec(Exec { watched: vec![(b"k", states[0])], commands: &[] }).to_vec();
        let commands = with_merges(&store, &exec);
        let outcome = requests::apply(&mut writer, commands, MemoryLimit::NONE);
        assert_eq!(outcome == Outcome::Nil, is_changed, "{value:?}");
    }
}

#[test]
fn a_logged_eventual_dbsize_counts_the_overlay_and_the_writes_before_it() {
    let mut writer = Writer::new();
    let store = writer.store();
    store.overlays().put(&[write(b"a", Some(b"1"), 1), write(b"b", Some(b"1"), 1)]);
    let size = || Command::from(InDatabase::eventual_size(Database::ZERO));
    assert!(store.overlays().undrained(&size().to_vec()).is_empty());
    let flush = Command::FlushAll(FlushAll::default());
    let commands = [size(), set(b"a", b""), size(), set(b"c", b""), size(), flush, size()];
    let entry = entry(&writer, &commands);
    let Ok(Applied::Done(outcomes)) = writer.apply(&entry, true) else { panic!("not applied") };
    let sizes: Vec<_> = outcomes.into_iter().step_by(2).collect();
    assert_eq!(sizes, [2, 2, 3, 0].map(Outcome::Integer));
}

#[derive(Clone, Debug)]
enum Action {
    PutOverlay(Vec<(u8, Option<u8>, u64)>),
    /// The writes to keys below, oldest first or last.
    Drain(u8, bool),
    Strong(Vec<(u8, Option<u8>)>),
    Clear,
    Checkpoint(u64),
    Restore,
}

/// Key → value or deletion, and its version.
type Plain = BTreeMap<u8, (Option<u8>, Version)>;

fn action() -> impl Strategy<Value = Action> {
    let change = || (0..6_u8, prop::option::of(any::<u8>()));
    let put = (change(), 0..50_u64).prop_map(|((key, value), tick)| (key, value, tick << 8));
    prop_oneof![
        6 => prop::collection::vec(put, 1..6).prop_map(Action::PutOverlay),
        3 => (0..8_u8, any::<bool>()).prop_map(|(below, first)| Action::Drain(below, first)),
        3 => prop::collection::vec(change(), 1..3).prop_map(Action::Strong),
        1 => Just(Action::Clear),
        1 => (0..50_u64).prop_map(|tick| Action::Checkpoint(tick << 8)),
        1 => Just(Action::Restore),
    ]
}

/// Keys of several slots, two of which share one.
fn name(key: u8) -> Vec<u8> {
    if key < 2 { vec![b'{', b't', b'}', key] } else { vec![key] }
}

/// Base and overlay, as the rules have it.
#[derive(Default)]
struct Model {
    base: Plain,
    over: Plain,
    floor: Version,
}

impl Model {
    fn known(&self, key: u8) -> Version {
        self.base.get(&key).map_or(self.floor, |(_, version)| *version)
    }

    fn newest(&self, key: u8) -> Option<u8> {
        self.over.get(&key).or(self.base.get(&key))?.0
    }

    fn forget(&mut self) {
        let over = std::mem::take(&mut self.over);
        let counts = |(key, (_, version)): &(u8, (_, Version))| *version > self.known(*key);
        self.over = over.into_iter().filter(counts).collect();
    }

    fn run(&mut self, writer: &mut Writer, action: &Action) {
        let writes = |plain: &Plain| -> Vec<Write> {
            let write = |(key, (value, version)): (&u8, &(Option<u8>, Version))| {
                write(&name(*key), value.as_ref().map(slice::from_ref), version.0)
            };
            plain.iter().map(write).collect()
        };
        match action {
            Action::PutOverlay(changes) => {
                for (key, value, version) in changes {
                    let put = (*value, Version(*version));
                    let one = writes(&[(*key, put)].into());
                    let deletes = value.is_none() && self.newest(*key).is_some();
                    let came_before = put.1 <= self.known(*key)
                        || self.over.get(key).is_some_and(|(_, at)| *at == put.1);
                    let expected = (value.is_some() || !came_before).then_some(deletes);
                    assert_eq!(writer.store().overlays().put(&one), [expected]);
                    let known = self.over.get(key).map_or(self.known(*key), |(_, at)| *at);
                    if put.1 > known {
                        self.over.insert(*key, put);
                    }
                }
            }
            Action::Drain(below, first) => {
                let drained: Plain = self.over.range(..below).map(|(k, v)| (*k, *v)).collect();
                let mut list = writes(&drained);
                if !first {
                    list.reverse();
                }
                merge(writer, &list);
                self.base.extend(drained);
            }
            Action::Strong(changes) => {
                for (key, value) in changes {
                    let key_name = name(*key);
                    let byte = value.unwrap_or_default();
                    apply(
                        writer,
                        match value {
                            Some(_) => set(&key_name, slice::from_ref(&byte)),
                            None => Command::Del(Del { keys: vec![&key_name], by: None }),
                        },
                    );
                    self.base.insert(*key, (*value, writer.latest().version));
                }
            }
            Action::Clear => {
                apply(writer, Command::FlushAll(FlushAll::default()));
                self.base.clear();
                self.floor = writer.latest().version;
            }
            Action::Checkpoint(floor) => {
                checkpoint(writer, *floor);
                self.floor = self.floor.max(Version(*floor));
                self.base.retain(|_, (value, version)| value.is_some() || *version > self.floor);
            }
            Action::Restore => drop(writer.restore(writer.snapshot())),
        }
        self.forget();
    }
}

proptest! {
    // Each case walks the slots again and again, which takes a debug build a while.
    #[test]
    fn eventual_readers_see_the_newer_of_overlay_and_base(
        actions in prop::collection::vec(action(), 0..24),
    ) {
        let mut writer = Writer::new();
        let mut model = Model::default();
        let store = writer.store();
        for action in &actions {
            model.run(&mut writer, action);
            prop_assert!(store.slots.overlaid() >= model.over.len() as u64);
            let names: Vec<_> = (0..6).map(name).collect();
            let keys: Vec<&[u8]> = names.iter().map(Vec::as_slice).collect();
            let expected: Vec<_> = (0..6).map(|key| model.newest(key)).collect();
            let values = expected.iter().map(|v| v.map(|value| [value].as_slice().into()));
            let live = expected.iter().flatten().count() as i64;
            let found = store.read_newest(&Command::MGet(MGet { keys: keys.clone() }));
            prop_assert_eq!(found, Outcome::Values(values.collect()));
            let exists = store.read_newest(&Command::Exists(Exists { keys }));
            prop_assert_eq!(exists, Outcome::Integer(live));
            prop_assert_eq!(store.read_newest(&Command::DbSize(DbSize)), Outcome::Integer(live));
        }
        let alive = |key: &u8| model.newest(*key).is_some();
        let mut expected: Vec<Vec<u8>> = (0..6).filter(alive).map(name).collect();
        expected.sort_by_key(|name| (crate::records::slot::slot_of(name), name.clone()));
        let expected: Vec<_> = expected.iter().map(|name| name.as_slice().into()).collect();
        let names = store.read_newest(&Command::Keys(Keys { pattern: b"*" }));
        prop_assert_eq!(names, Outcome::Names(expected.clone()));
        let scan = Command::Scan(Scan { cursor: 0, pattern: None, count: u64::MAX, only: None });
        prop_assert_eq!(store.read_newest(&scan), Outcome::Page(0, expected));
    }
}
