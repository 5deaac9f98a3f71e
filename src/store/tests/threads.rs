//! Readers at the same time as the writer.

use std::slice;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;

use nodesync_commands::*;

use super::*;
use crate::records::slot::slot_of;

const A: &[u8] = b"a";
const B: &[u8] = b"b";

/// Runs `reader` on two threads again and again while `writer` works, and once more after it.
fn with_reader(reader: impl Fn() + Sync, writer: impl FnOnce()) {
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while !done.load(Ordering::Acquire) {
                    reader();
                }
                reader();
            });
        }
        writer();
        done.store(true, Ordering::Release);
    });
}

fn number(value: Option<&[u8]>) -> u64 {
    value.map_or(0, |value| str::from_utf8(value).unwrap().parse().unwrap())
}

#[test]
fn a_write_of_several_keys_is_never_seen_half_done() {
    // Writes name them against the order of the slots, which readers lock in: the likeliest way to
    // be seen if each key were locked by itself.
    assert!(slot_of(A) > slot_of(B));
    let mut writer = Writer::new();
    let store = writer.store();
    let read = || {
        for keys in [vec![A, B], vec![B, A, B]] {
            let Outcome::Values(values) = store.read(&Command::MGet(MGet { keys })) else {
                panic!()
            };
            assert!(values.iter().all(|value| *value == values[0]), "{values:?}");
        }
        let found = store.read(&Command::Exists(Exists { keys: vec![A, B] }));
        assert!(matches!(found, Outcome::Integer(0 | 2)), "{found:?}");
    };
    with_reader(read, || {
        for i in 0..rounds(20_000) {
            let text = i.to_string();
            let value = text.as_bytes();
            apply(
                &mut writer,
                Command::MSet(MSet { pairs: vec![(A, value), (B, value)], only_new: false }),
            );
            if i % 2 == 0 {
                apply(&mut writer, Command::Del(Del { keys: vec![A, B], by: None }));
            } else if i % 301 == 0 {
                apply(&mut writer, Command::FlushAll(FlushAll::default()));
            }
        }
    });
}

/// The commands of MULTI and EXEC, as one entry; their outcomes.
fn transact(writer: &mut Writer, commands: &[Command<'_>]) -> Vec<Outcome> {
    let mut bytes = Vec::new();
    commands.iter().for_each(|command| command.encode(&mut bytes));
    let transaction = Command::Exec(Exec { watched: Vec::new(), commands: &bytes });
    let Outcome::All(outcomes) = apply(writer, transaction) else { panic!() };
    outcomes
}

#[test]
fn a_transaction_is_one_moment_for_every_reader() {
    let accounts = [A, B, b"c", b"d", b"e"];
    let seats: [&[u8]; 3] = [b"seat 0", b"seat 1", b"seat 2"];
    let reads = [
        Command::MGet(MGet { keys: accounts.into() }),
        Command::Exists(Exists { keys: seats.into() }),
    ];
    // No transaction makes or loses money, and after each of them one seat is taken.
    let check = |outcomes: &[Outcome]| {
        let [Outcome::Values(values), taken] = outcomes else { panic!("{outcomes:?}") };
        let texts = values.iter().flatten().map(|value| str::from_utf8(value).unwrap());
        let money: i64 = texts.map(|text| text.parse::<i64>().unwrap()).sum();
        assert_eq!((money, taken), (1_000, &Outcome::Integer(1)), "{values:?}");
    };
    let begin = [Command::FlushAll(FlushAll::default()), set(A, b"1000"), set(seats[0], b"")];
    let mut writer = Writer::new();
    transact(&mut writer, &begin);
    let store = writer.store();
    with_reader(
        || check(&reads.each_ref().map(|read| store.read(read))),
        || {
            for i in 0..rounds(20_000) as usize {
                if i % 500 == 499 {
                    transact(&mut writer, &begin);
                }
                let from = accounts[i % 5];
                let to = accounts[(i + 1 + i % 4) % 5];
                let add = |key, by| Command::IncrBy(IncrBy { key, by });
                let leave = Command::Del(Del { keys: seats.into(), by: None });
                let sit = set(seats[i % 3], b"");
                transact(&mut writer, &[add(from, -1), leave, add(to, 1), sit]);
                // A transaction that only reads goes through the log too.
                check(&transact(&mut writer, &reads));
            }
        },
    );
}

#[test]
fn whoever_sees_an_index_sees_its_effects() {
    let mut writer = Writer::new();
    let store = writer.store();
    let read = || {
        let applied = store.applied();
        let keys = vec![A];
        let Outcome::Values(values) = store.read(&Command::MGet(MGet { keys })) else { panic!() };
        assert!(number(values[0].as_deref()) >= applied);
        assert!(applied == 0 || store.stats().keys == 1);
    };
    with_reader(read, || {
        for i in 1..=rounds(50_000) {
            apply(&mut writer, set(A, i.to_string().as_bytes()));
        }
    });
}

#[test]
fn a_restore_is_one_moment_and_shows_its_index_last() {
    let mut other = Writer::new();
    let mut snapshots = Vec::new();
    for i in 1..=200_u64 {
        let text = i.to_string();
        let value = text.as_bytes();
        apply(
            &mut other,
            Command::MSet(MSet { pairs: vec![(A, value), (B, value)], only_new: false }),
        );
        snapshots.push(other.snapshot());
    }
    let mut writer = Writer::new();
    let store = writer.store();
    let read = || {
        let applied = store.applied();
        let keys = vec![A, B];
        let Outcome::Values(values) = store.read(&Command::MGet(MGet { keys })) else { panic!() };
        assert_eq!(values[0], values[1]);
        assert!(number(values[0].as_deref()) >= applied);
    };
    with_reader(read, || {
        for snapshot in snapshots {
            writer.restore(snapshot);
        }
    });
    assert_eq!(store.applied(), 200);
}

#[test]
fn a_snapshot_is_one_index_however_fast_the_writer_is() {
    let mut writer = Writer::new();
    thread::scope(|scope| {
        for i in 0..2_000_u64 {
            let text = i.to_string();
            let value = text.as_bytes();
            apply(
                &mut writer,
                Command::MSet(MSet { pairs: vec![(A, value), (B, value)], only_new: false }),
            );
            if i % 100 == 0 {
                let snapshot = writer.snapshot();
                scope.spawn(move || {
                    let mut restored = Writer::new();
                    restored.restore(snapshot);
                    let keys = vec![A, B];
                    let read = restored.store().read(&Command::MGet(MGet { keys }));
                    let Outcome::Values(values) = read else { panic!() };
                    for found in values {
                        assert_eq!(number(found.as_deref()), i);
                    }
                });
            }
        }
    });
}

#[test]
fn a_thread_reads_its_own_write_while_it_moves_from_the_overlay_to_the_base() {
    let rounds = rounds(20_000);
    let mut writer = Writer::new();
    let store = writer.store();
    let clock = AtomicU64::new(1);
    let (drain, drained) = mpsc::channel();
    thread::scope(|scope| {
        // Keys of one slot, each of which one thread writes.
        for key in [b"{t}1", b"{t}2"] {
            let store = &store;
            let clock = &clock;
            let drain = drain.clone();
            scope.spawn(move || {
                for round in 1..=rounds {
                    let version = clock.fetch_add(1, Ordering::Relaxed);
                    let text = round.to_string();
                    let value = (round % 7 != 0).then_some(text.as_bytes());
                    let write = write(key, value, version);
                    let expected = store.overlays().would_delete(slice::from_ref(&write)).pop();
                    // Half of the writes may be applied before they are put into the overlay.
                    if round % 2 == 0 {
                        drain.send(write.clone()).unwrap();
                    }
                    let deletes = store.overlays().put(slice::from_ref(&write))[0];
                    assert_eq!(deletes.or(expected).unwrap(), value.is_none(), "{round}");
                    let found = store.read_newest(&Command::Get(Get { key }));
                    let expected = value.map_or(Outcome::Nil, |v| Outcome::Value(v.into()));
                    assert_eq!(found, expected, "{round}");
                    if round % 2 == 1 {
                        drain.send(write).unwrap();
                    }
                }
            });
        }
        drop(drain);
        let reader = || {
            let keys: Vec<&[u8]> = vec![b"{t}1", b"{t}2"];
            let mut before = [0; 2];
            while store.applied() < 2 * rounds {
                let read = store.read_newest(&Command::MGet(MGet { keys: keys.clone() }));
                let Outcome::Values(values) = read else { panic!() };
                for (before, value) in before.iter_mut().zip(values) {
                    if let Some(value) = value {
                        let number = number(Some(&value));
                        assert!(number >= *before, "{number} after {before}");
                        *before = number;
                    }
                }
            }
        };
        scope.spawn(reader);
        for write in drained {
            merge(&mut writer, &[write]);
        }
    });
    assert_eq!((store.slots.overlaid(), store.counters.late()), (0, 0));
    assert_eq!(
        store.read(&Command::Get(Get { key: b"{t}1" })),
        value(rounds.to_string().as_bytes())
    );
}

#[test]
fn prefetching_many_keys_changes_nothing_and_blocks_no_other_thread() {
    // Forty keys, some of them twice and most against the order of the slots, in more than one
    // command, and behind them bytes that are none.
    let names: Vec<String> = (0..40).map(|name| format!("{{{}}}{name}", name % 30)).collect();
    let mut keys: Vec<&[u8]> = names.iter().map(|name| name.as_bytes()).collect();
    keys.sort_unstable_by_key(|key| std::cmp::Reverse(slot_of(key)));
    let mut commands = Vec::new();
    Command::Exists(Exists { keys: keys.clone() }).encode(&mut commands);
    Command::Get(Get { key: keys[0] }).encode(&mut commands);
    Command::MGet(MGet { keys: keys[..3].to_vec() }).encode(&mut commands);
    commands.extend([255; 3]);
    let mut writer = Writer::new();
    let mut twin = Writer::new();
    let store = writer.store();
    let passes = AtomicU64::new(0);
    let prefetch = || {
        store.prefetcher().prefetch_commands([&commands[..]]);
        store.prefetcher().prefetch_commands([]);
        passes.fetch_add(1, Ordering::Relaxed);
    };
    with_reader(prefetch, || {
        let mut i = 0;
        let end = rounds(2_000);
        while i < end || passes.load(Ordering::Relaxed) < end {
            i += 1;
            let value = i.to_string();
            let pairs = keys.iter().map(|&key| (key, value.as_bytes())).collect();
            let command = match i % 100 {
                0 => Command::FlushAll(FlushAll::default()),
                1..90 => Command::MSet(MSet { pairs, only_new: false }),
                _ => Command::Del(Del { keys: keys.clone(), by: None }),
            };
            assert_eq!(apply(&mut writer, command.clone()), apply(&mut twin, command));
        }
    });
    assert_eq!(writer.digest(), twin.digest());
}
