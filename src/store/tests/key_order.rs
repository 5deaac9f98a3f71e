//! Pages of KEYRANGE that follow the order of keys, against a sorted list of all keys.

use std::sync::atomic::{AtomicBool, Ordering};

use nodesync_base::rng::Rng;
use nodesync_base::types::{Database, Outcome, Payload, UnixTime};
use nodesync_commands::{Command, KeyRange, Keys, NameBound};

use super::{apply, entry, merge, set, value, write};
use crate::testing::requests::run;
use crate::{Store, Walk, Writer};

const ALL: KeyRange<'static> = KeyRange {
    min: NameBound::Lowest,
    max: NameBound::Highest,
    prefix: b"",
    limit: 10,
    is_reversed: false,
    with_values: false,
};

/// A page, and the number of its turns. `between` runs after each turn but the last.
fn page(
    store: &Store,
    range: KeyRange<'_>,
    is_newest: bool,
    mut between: impl FnMut(),
) -> (Outcome, usize) {
    let mut walk = Walk::new(&Command::KeyRange(range), is_newest, UnixTime(0)).unwrap();
    for turns in 1.. {
        match walk.advance(store, Walk::TURN_WORK / 8) {
            Some(outcome) => return (outcome, turns),
            None => between(),
        }
    }
    unreachable!()
}

/// Asks for pages until database 0 has a complete order.
fn build(store: &Store, mut between: impl FnMut()) {
    while !store
        .slots
        .key_orders()
        .get(Database::ZERO, UnixTime(0))
        .is_some_and(|it| it.is_complete())
    {
        page(store, ALL, false, &mut between);
    }
}

/// Up to three bytes, among them the highest one.
fn name(rng: &mut Rng) -> Vec<u8> {
    (0..rng.below(4)).map(|_| [b'a', b'b', b'c', u8::MAX][rng.below(4) as usize]).collect()
}

/// Makes or deletes keys in one of the ways that reach a slot.
fn change(writer: &mut Writer, rng: &mut Rng) {
    let key = name(rng);
    let version = writer.latest().version.0 + 1 + rng.below(3);
    let eventual = [write(&key, rng.chance(2, 3).then_some(b"v"), version)];
    let requests = [
        "SET x v",
        "DEL x",
        "MSET x 1 y 2",
        "DEL x y",
        "RPUSH x v",
        "LPOP x",
        "RENAME x y",
        "DEL x;SET y v",
    ];
    match rng.below(6) {
        0 => _ = apply(writer, set(&key, b"v")),
        1 => _ = writer.store().overlays().put(&eventual),
        2 => _ = merge(writer, &eventual),
        _ => {
            let [x, y] = [(); 2].map(|()| ["a", "ab", "b", "ca"][rng.below(4) as usize]);
            _ = run(writer, &requests[rng.below(8) as usize].replace('x', x).replace('y', y));
        }
    }
}

fn check(store: &Store, rng: &mut Rng) {
    let all = Command::Keys(Keys { pattern: b"*" });
    let is_newest = rng.chance(1, 2);
    let keys = if is_newest { store.read_newest(&all) } else { store.read(&all) };
    let Outcome::Names(mut keys) = keys else { panic!("{keys:?}") };
    keys.sort();
    for _ in 0..100 {
        let [min, max, prefix] = [(); 3].map(|()| name(rng));
        let [min, max] = [&min, &max].map(|name| match rng.below(5) {
            0 => NameBound::Lowest,
            1 => NameBound::Highest,
            _ => NameBound::At(name, rng.chance(1, 2)),
        });
        let prefix = &prefix[..prefix.len() / 2];
        let is_reversed = rng.chance(1, 2);
        for range in
            [KeyRange { min, max, prefix, is_reversed, ..ALL }, KeyRange { limit: 99, ..ALL }]
        {
            let held = keys.iter().filter(|key| range.holds(key));
            let mut expected: Vec<_> = held.cloned().map(Outcome::Value).collect();
            if range.is_reversed {
                expected.reverse();
            }
            expected.truncate(range.limit as usize);
            let found = page(store, range, is_newest, || {});
            // A scan of all slots takes many turns.
            assert_eq!(found, (Outcome::All(expected), 1), "{range:?}");
        }
    }
}

#[test]
fn an_order_follows_all_writes_also_during_its_build() {
    let mut writer = Writer::new();
    let mut rng = Rng::new(1);
    let store = writer.store();
    for round in 0..12 {
        build(&store, || change(&mut writer, &mut rng));
        (0..25).for_each(|_| change(&mut writer, &mut rng));
        check(&store, &mut rng);
        if round == 4 {
            run(&mut writer, "SET ab v;FLUSHDB;SET b v");
        } else if round == 8 {
            let older = writer.snapshot();
            run(&mut writer, "DEL a ab b ca");
            drop(writer.restore(older));
        }
    }
}

/// The keys of a page that is made step by step. `between` runs after each step but the last.
fn page_in_steps(store: &Store, limit: u32, mut between: impl FnMut(usize)) -> Vec<Outcome> {
    let mut walk = Walk::new(&KeyRange { limit, ..ALL }.into(), false, UnixTime(0)).unwrap();
    for step in 0.. {
        match walk.advance(store, 1) {
            Some(Outcome::All(page)) => return page,
            _ => between(step),
        }
    }
    unreachable!()
}

#[test]
fn a_page_shows_a_slot_at_one_moment_although_its_names_change() {
    let mut writer = filled();
    let store = writer.store();
    run(&mut writer, "SET z{tag} v");
    build(&store, || {});
    // The first step passes the new name before it exists, and the last one misses the old name.
    let page = page_in_steps(&store, 5_000, |_| _ = run(&mut writer, "RENAME z{tag} a{tag}"));
    assert_eq!((page.len(), &page[0]), (2_001, &value(b"a{tag}")));
}

#[test]
fn a_page_is_full_although_its_candidates_are_deleted() {
    let mut writer = filled();
    let store = writer.store();
    build(&store, || {});
    let keys: Vec<_> = (1_000..1_500).map(|n| format!("key:{n}")).collect();
    let page = page_in_steps(&store, 900, |step| {
        if step == 4 {
            run(&mut writer, &format!("DEL {}", keys.join(" ")));
        }
    });
    assert_eq!(page.len(), 900);
}

#[test]
fn a_page_beside_the_writer_has_a_renamed_key_once_and_an_eventual_write() {
    let mut writer = Writer::new();
    let store = writer.store();
    let is_over = AtomicBool::new(false);
    run(&mut writer, "SET a{tag} v");
    build(&store, || {});
    let (writes, to_merge) = crossbeam_channel::unbounded();
    let pages = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                run(&mut writer, "RENAME a{tag} z{tag}");
                merge(&mut writer, &to_merge.try_iter().collect::<Vec<_>>());
                run(&mut writer, "RENAME z{tag} a{tag}");
            }
        });
        let count_after_write = |round: u64| {
            let eventual = write(format!("m{round}").as_bytes(), Some(b"v"), (1 << 40) + round);
            store.overlays().put(std::slice::from_ref(&eventual));
            writes.send(eventual).unwrap();
            let (page, _) = page(&store, KeyRange { limit: 1_000, ..ALL }, true, || {});
            if let Outcome::All(keys) = page { keys.len() } else { 0 }
        };
        let pages: Vec<usize> = (0..200).map(count_after_write).collect();
        is_over.store(true, Ordering::Relaxed);
        pages
    });
    assert_eq!(pages, Vec::from_iter(2..202));
}

fn filled() -> Writer {
    let mut writer = Writer::new();
    run(&mut writer, &(0..2_000).map(|n| format!("SET key:{n} v")).collect::<Vec<_>>().join(";"));
    writer
}

#[test]
fn an_order_counts_as_memory_and_ends_when_it_is_idle() {
    let mut writer = filled();
    let store = writer.store();
    let before = writer.store().memory();
    build(&store, || {});
    assert!(store.memory() > before + 2_000 * 30);
    for (time, is_kept) in [(599_000, true), (601_000, false)] {
        let mut entry = entry(&writer, &[]);
        let Payload::Batch { stamp, .. } = &mut entry.payload else { unreachable!() };
        stamp.time = UnixTime(time);
        writer.apply(&entry, false).unwrap();
        assert_eq!(
            (store.slots.key_orders().are_used(), store.memory() > before),
            (is_kept, is_kept)
        );
    }
}

#[test]
fn an_order_gives_way_to_data_near_maxmemory() {
    let mut writer = filled();
    let store = writer.store();
    build(&store, || {});
    let (ordered, _) = page(&store, ALL, false, || {});
    store.memory.set_max(store.memory());
    run(&mut writer, "SET other v");
    assert_eq!(page(&store, ALL, false, || {}).0, ordered);
    assert!(!store.slots.key_orders().are_used());
}

#[test]
fn a_build_of_long_names_stops_at_the_bound_and_does_not_begin_again() {
    let mut writer = Writer::new();
    (0..1_000).for_each(|n| _ = apply(&mut writer, set(format!("{n:01000}").as_bytes(), b"v")));
    let store = writer.store();
    let bound = 2 * store.memory();
    store.memory.set_max(bound);
    for _ in 0..10 {
        page(&store, ALL, false, || assert!(store.memory() < bound * 3 / 4));
    }
    assert_eq!(store.slots.key_orders().memory(), 0);
    page(&store, ALL, false, || assert_eq!(store.slots.key_orders().memory(), 0));
}

#[test]
fn an_eventual_deletion_hides_no_key_from_a_build() {
    let mut writer = Writer::new();
    run(&mut writer, "SET {tag}old v");
    // The new key goes into the delta of its slot.
    let _snapshot = writer.snapshot();
    run(&mut writer, "SET {tag}new v");
    let store = writer.store();
    store.overlays().put(&[write(b"{tag}new", None, u64::MAX >> 1)]);
    build(&store, || {});
    let both = vec![value(b"{tag}new"), value(b"{tag}old")];
    assert_eq!(page(&store, ALL, false, || {}).0, Outcome::All(both));
}
