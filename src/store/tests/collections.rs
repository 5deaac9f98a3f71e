//! Collections in the store: what one replica changes in place, another one restores from a
//! snapshot in between, copies for readers and changes in transactions, and both must stay equal.

use nodesync_base::rng::Rng;
use nodesync_base::types::{Expiry, Outcome, ReplyFormat};
use nodesync_base::values::{Kind, Score};
use nodesync_commands::*;

use super::{Writer, apply, entry, rounds};
use crate::{Applied, Garbage, Snapshot};

const KEYS: [&[u8]; 5] = [b"a", b"b", b"c", b"{a}d", b"e"];

/// Names from a small and a large range, so that collections of both sizes come and go.
fn names(rng: &mut Rng) -> Vec<String> {
    let range = if rng.below(3) == 0 { 10 } else { 2_000 };
    (0..1 + rng.below(40)).map(|_| rng.below(range).to_string()).collect()
}

fn bytes(names: &[String]) -> Vec<&[u8]> {
    names.iter().map(|name| name.as_bytes()).collect()
}

fn end(rng: &mut Rng) -> End {
    if rng.below(2) == 0 { End::Left } else { End::Right }
}

/// Calls `run` with a random command.
pub(super) fn with_random<T>(rng: &mut Rng, run: impl FnOnce(Command<'_>) -> T) -> T {
    let mut key = || KEYS[rng.below(5) as usize];
    let (key, other) = (key(), key());
    let names = names(rng);
    let count = rng.below(60) as i64 - 10;
    let names = bytes(&names);
    let edit = match rng.below(24) {
        0..3 => Edit::Push(Push { elements: names, end: end(rng), only_existing: false }),
        3 => Edit::Pop(Pop { end: end(rng), count: Some(count.unsigned_abs()) }),
        4 => Edit::LRem(LRem { count: 2 - count.signum(), element: names[0] }),
        5 => Edit::LTrim(LTrim { start: 1, end: -2 }),
        6..9 => {
            let fields = names.iter().map(|name| (*name, &b"value"[..])).collect();
            Edit::HSet(HSet { fields, only_new: false })
        }
        9 => Edit::HIncrBy(HIncrBy { field: names[0], by: count }),
        10..13 => Edit::SAdd(SAdd { members: names }),
        13 => Edit::SPop(SPop { count: Some(3), seed: rng.bits() }),
        14..17 => {
            let score = |name: &[u8]| Score::new(f64::from(name[0]) / 8.0).unwrap();
            let members = names.iter().map(|name| (score(name), *name)).collect();
            let when = ScoredWhen::default();
            Edit::ZAdd(ZAdd { members, when, counts_changes: true, increments: false })
        }
        17 => Edit::ZPop(ZPop { end: end(rng), count: Some(2) }),
        18 => Edit::ZRemRange(ZRemRange { range: MemberRange::Ranks(count, count + 3).into() }),
        19 => {
            let kind = Kind::ALL[1 + rng.below(3) as usize];
            Edit::Remove(Remove { kind, names })
        }
        20 => {
            let how = SetOperator::Union;
            let keys = vec![key, other];
            return run(match rng.below(4) {
                0 => Command::SetAlgebra(SetAlgebra { how, keys, to: Some(b"e") }),
                1 => Command::SortedSetAlgebra(SortedSetAlgebra {
                    how,
                    keys,
                    weights: Vec::new(),
                    aggregate: Aggregate::Max,
                    adds_by_size: true,
                    to: Some(b"e"),
                    shown: ReplyFormat::Names,
                }),
                2 => Command::ZRangeStore(ZRangeStore {
                    from: key,
                    to: other,
                    selection: MemberSelection {
                        range: MemberRange::Ranks(0, 50),
                        is_reversed: true,
                        limit: Limit::default(),
                    }
                    .into(),
                }),
                _ => Command::SMove(SMove { from: key, to: other, member: names[0] }),
            });
        }
        21 => {
            let from = (key, end(rng));
            let to = (other, end(rng));
            return run(Command::LMove(LMove { from, to }));
        }
        22 => {
            let copy = rng.below(2) == 0;
            return run(Command::Move(Move { from: key, to: other, replace: true, copy }));
        }
        _ if rng.below(3) == 0 => return run(Command::Del(Del { keys: vec![key], by: None })),
        _ => return run(Command::set(key, b"text")),
    };
    run(Command::EditCollection(EditCollection { key, edit }))
}

fn image(writer: &Writer) -> Vec<u8> {
    let mut bytes = Vec::new();
    writer.snapshot().write(&mut bytes).unwrap();
    bytes
}

#[test]
fn replicas_stay_equal_whether_they_change_share_or_restore_collections() {
    for seed in 0..rounds(6) {
        let mut rng = Rng::new(seed);
        let mut one = Writer::new();
        let mut other = Writer::new();
        // Snapshots and replies that hold earlier versions.
        let mut held: Vec<(Snapshot, u64)> = Vec::new();
        let mut shares = Vec::new();
        for step in 0..1_500 {
            let entry = match rng.below(10) {
                0 => {
                    let mut commands = Vec::new();
                    for _ in 0..4 {
                        with_random(&mut rng, |command| command.encode(&mut commands));
                    }
                    let watched = Vec::new();
                    let commands = &commands[..];
                    entry(&one, &[Command::Exec(Exec { watched, commands })])
                }
                _ => with_random(&mut rng, |command| entry(&one, &[command])),
            };
            let outcomes = one.apply(&entry, true).unwrap();
            assert_eq!(other.apply(&entry, true).unwrap(), outcomes, "seed {seed}, step {step}");
            match rng.below(60) {
                0 => held.push((other.snapshot(), other.digest())),
                1 => held.truncate(1),
                2 => {
                    let shown = ReplyFormat::Names;
                    let key = KEYS[rng.below(5) as usize];
                    let query = Query::Range(Range { start: 0, end: -1, shown });
                    let kind = Kind::ALL[rng.below(4) as usize];
                    shares.push(other.store().read(&Command::QueryCollection(QueryCollection {
                        key,
                        kind,
                        query,
                    })));
                }
                3 => shares.clear(),
                4 => {
                    let snapshot = Snapshot::read(&mut &image(&one)[..]).unwrap();
                    drop(other.restore(snapshot));
                }
                _ => {}
            }
            assert_eq!(one.digest(), other.digest(), "seed {seed}, step {step}");
        }
        assert!(image(&one) == image(&other), "seed {seed}");
        for (snapshot, digest) in held {
            let mut bytes = Vec::new();
            snapshot.write(&mut bytes).unwrap();
            let mut writer = Writer::new();
            drop(writer.restore(Snapshot::read(&mut &bytes[..]).unwrap()));
            assert_eq!(writer.digest(), digest, "seed {seed}: a snapshot has changed");
        }
    }
}

#[test]
fn a_collection_longer_than_a_section_is_carried_in_parts() {
    let mut writer = Writer::new();
    let elements: Vec<String> = (0..60_000).map(|number| format!("element {number}")).collect();
    let push = |elements: &[String]| {
        let elements = bytes(elements);
        let end = End::Right;
        let edit = Edit::Push(Push { elements, end, only_existing: false });
        entry(&writer, &[Command::EditCollection(EditCollection { key: b"long", edit })])
    };
    let pushed = push(&elements);
    assert_eq!(writer.apply(&pushed, true).unwrap(), Applied::Done(vec![Outcome::Integer(60_000)]));
    let expire = Command::Expire(Expire {
        key: b"long",
        expiry: Expiry::After(1_000),
        when: nodesync_base::types::ExpireWhen::Always,
        get: false,
    });
    assert_eq!(apply(&mut writer, expire), Outcome::Integer(1));
    let bytes = image(&writer);
    assert!(bytes.len() > 600_000);
    let mut restored = Writer::new();
    drop(restored.restore(Snapshot::read(&mut &bytes[..]).unwrap()));
    assert_eq!(restored.digest(), writer.digest());
    assert!(image(&restored) == bytes);
    let last = Query::LIndex(LIndex { index: -1 });
    let last =
        Command::QueryCollection(QueryCollection { key: b"long", kind: Kind::List, query: last });
    assert_eq!(restored.store().read(&last), Outcome::Value((*b"element 59999").into()));
}

/// Adds members with these numbers to a large sorted set.
fn add_scored(writer: &mut Writer, key: &[u8], numbers: std::ops::Range<u32>) {
    let names: Vec<String> = numbers.map(|number| format!("{number:06}")).collect();
    let score = |name: &String| Score::new(name.parse().unwrap()).unwrap();
    let members = names.iter().map(|name| (score(name), name.as_bytes())).collect();
    let when = ScoredWhen::default();
    let edit = Edit::ZAdd(ZAdd { members, when, counts_changes: false, increments: false });
    apply(writer, Command::EditCollection(EditCollection { key, edit }));
}

#[test]
fn only_what_is_replaced_as_a_whole_waits_to_be_freed() {
    let mut writer = Writer::new();
    add_scored(&mut writer, b"{a}long", 0..5_000);
    add_scored(&mut writer, b"{a}other", 0..5_000);
    assert!(writer.take_garbage().is_none());
    // Such changes make a new version each. A thousand former ones would fill the memory.
    add_scored(&mut writer, b"{a}long", 5_000..10_000);
    assert!(writer.take_garbage().is_none());
    apply(&mut writer, Command::Del(Del { keys: vec![b"{a}long"], by: None }));
    assert!(writer.take_garbage().is_some());
}

#[test]
fn what_a_snapshot_has_kept_is_not_freed_by_the_writer() {
    let mut writer = Writer::new();
    add_scored(&mut writer, b"{a}long", 0..5_000);
    add_scored(&mut writer, b"{a}other", 0..5_000);
    let delete_during_a_snapshot = |writer: &mut Writer| {
        let snapshot = writer.snapshot();
        apply(writer, Command::Del(Del { keys: vec![b"{a}long"], by: None }));
        drop((snapshot, writer.take_garbage()));
    };
    delete_during_a_snapshot(&mut writer);
    add_scored(&mut writer, b"{a}other", 0..1);
    assert!(writer.take_garbage().is_some(), "the change of another key has freed it");

    add_scored(&mut writer, b"{a}long", 0..5_000);
    delete_during_a_snapshot(&mut writer);
    let next = writer.snapshot();
    assert_eq!(next.freed.len(), 1, "the next snapshot has freed it");
}

#[test]
fn a_deleted_collection_stays_until_its_readers_have_gone() {
    let mut writer = Writer::new();
    let read = |writer: &Writer| {
        let query = Query::Range(Range { start: 0, end: -1, shown: ReplyFormat::Names });
        writer.store().read(&Command::QueryCollection(QueryCollection {
            key: b"long",
            kind: Kind::SortedSet,
            query,
        }))
    };
    for deletion in [
        Command::Del(Del { keys: vec![b"long"], by: None }),
        Command::FlushAll(FlushAll::default()),
    ] {
        add_scored(&mut writer, b"long", 0..5_000);
        let reply = read(&writer);
        let snapshot =
            (deletion != Command::FlushAll(FlushAll::default())).then(|| writer.snapshot());
        apply(&mut writer, deletion);
        let mut held = Garbage::default();
        writer.take_garbage().unwrap().free(&mut held);
        assert!(!held.is_empty(), "the client would free it");
        drop(snapshot);
        // The slot lets go of the collection, too.
        add_scored(&mut writer, b"long", 0..1);
        writer.take_garbage().into_iter().for_each(|garbage| garbage.free(&mut held));
        drop(reply);
        std::mem::take(&mut held).free(&mut held);
        assert!(held.is_empty(), "nobody would free it");
        apply(&mut writer, Command::FlushAll(FlushAll::default()));
        drop(writer.take_garbage());
    }
}
