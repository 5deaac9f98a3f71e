//! Whoever repeats the changes in an empty store gets equal values.

use nodesync_base::rng::Rng;
use nodesync_base::types::{ExpireWhen, Expiry, Outcome, ReplyFormat, UnixTime};
use nodesync_base::values::{Kind, Score};
use nodesync_commands::*;

use super::{Writer, apply, rounds, set};
use crate::testing::replay::{self, repeat};

/// Three keys for each type, some of which get values of another type.
const KEYS: [&[u8]; 12] =
    [b"l1", b"l2", b"l3", b"h1", b"h2", b"h3", b"s1", b"s2", b"s3", b"z1", b"z2", b"z3"];

/// Random words, of which the commands borrow theirs.
fn words(rng: &mut Rng) -> Vec<Vec<u8>> {
    // Many numbers, so that collections grow large, and a long word now and then.
    let len = if rng.chance(1, 30) { 70 } else { 0 };
    let word = |rng: &mut Rng| format!("{}{}", rng.below(700), "x".repeat(len)).into_bytes();
    (0..1 + rng.below(12)).map(|_| word(rng)).collect()
}

fn score(rng: &mut Rng) -> Score {
    let number = [rng.below(20) as f64, -0.0, 0.1 * rng.below(99) as f64, f64::INFINITY];
    Score::new(number[rng.below(40).min(3) as usize]).unwrap()
}

fn edit<'w>(rng: &mut Rng, kind: Kind, words: &'w [Vec<u8>]) -> Edit<'w> {
    let names: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    let name = names[0];
    let place = rng.below(9) as i64 - 4;
    let end = if rng.chance(1, 2) { End::Left } else { End::Right };
    let count = (rng.below(2) > 0).then(|| rng.below(4));
    match (kind, rng.below(9)) {
        (Kind::List, 0) => Edit::Pop(Pop { end, count }),
        (Kind::List, 1) => Edit::LSet(LSet { index: place, element: name }),
        (Kind::List, 2) => {
            Edit::LInsert(LInsert { pivot: name, element: b"new", is_after: place > 0 })
        }
        (Kind::List, 3) => Edit::LRem(LRem { count: place, element: name }),
        (Kind::List, 4) if rng.chance(1, 20) => Edit::LTrim(LTrim { start: place, end: -2 }),
        (Kind::List, _) => Edit::Push(Push { elements: names, end, only_existing: place > 3 }),
        (Kind::Hash, 0) => Edit::HIncrBy(HIncrBy { field: name, by: place }),
        (Kind::Hash, 1) => Edit::HIncrByFloat(HIncrByFloat { field: name, by: b"1.5" }),
        (Kind::Hash, 2..5) => {
            let fields = names.iter().map(|name| (*name, &b"7"[..])).collect();
            Edit::HSet(HSet { fields, only_new: place > 3 })
        }
        (Kind::Set, 0) => Edit::SPop(SPop { count, seed: rng.bits() }),
        (Kind::Set, 1..6) => Edit::SAdd(SAdd { members: names }),
        (Kind::SortedSet, 0) => Edit::ZPop(ZPop { end, count }),
        (Kind::SortedSet, 1) if rng.chance(1, 5) => {
            let at = NameBound::At(name, place > 0);
            let spans = [
                MemberRange::Ranks(place, place + 2),
                MemberRange::Scores((Score::MIN, false), (score(rng), true)),
                MemberRange::Names(NameBound::Lowest, at),
            ];
            Edit::ZRemRange(ZRemRange { range: spans[rng.below(3) as usize].into() })
        }
        (Kind::SortedSet, 2..7) => {
            let increments = rng.chance(1, 3);
            let members = names.iter().take(if increments { 1 } else { 12 });
            let members = members.map(|name| (score(rng), *name)).collect();
            let [absent, greater, less] = [0, 1, 2].map(|which| place == which);
            let when =
                ScoredWhen { absent, present: rng.chance(1, 9), greater, less, skips_sum: absent };
            Edit::ZAdd(ZAdd { members, when, counts_changes: false, increments })
        }
        _ => Edit::Remove(Remove { kind, names }),
    }
}

fn command<'w>(rng: &mut Rng, words: &'w [Vec<u8>]) -> Command<'w> {
    let number = rng.below(KEYS.len() as u64) as usize;
    let kind = Kind::ALL[number / 3];
    let key = KEYS[number];
    let to = KEYS[number / 3 * 3 + rng.below(3) as usize];
    let of_any_type = KEYS[rng.below(KEYS.len() as u64) as usize];
    let how = [SetOperator::Union, SetOperator::Intersection, SetOperator::Difference]
        [rng.below(3) as usize];
    let keys = vec![KEYS[number / 3 * 3], KEYS[number / 3 * 3 + 1]];
    match (rng.below(60), kind) {
        (0, _) => set(key, &words[0]),
        (1 | 2, _) => {
            Command::Move(Move { from: key, to: of_any_type, replace: true, copy: false })
        }
        (3, _) => Command::Move(Move { from: key, to: of_any_type, replace: true, copy: true }),
        (4, _) => Command::Del(Del { keys, by: None }),
        (5..8, _) => {
            let expiry =
                if words.len() > 4 { Expiry::At(UnixTime(1 << 40)) } else { Expiry::Never };
            Command::Expire(Expire { key, expiry, when: ExpireWhen::Always, get: false })
        }
        (8..12, Kind::List) => {
            let from = (key, End::Left);
            Command::LMove(LMove { from, to: (to, End::Right) })
        }
        (8..12, Kind::Set) => Command::SMove(SMove { from: key, to, member: &words[0] }),
        (12, Kind::Set) => Command::SetAlgebra(SetAlgebra { how, keys, to: Some(to) }),
        (12, Kind::SortedSet) => {
            let weights = Vec::new();
            let aggregate = Aggregate::Sum;
            let shown = ReplyFormat::Pairs;
            let to = Some(to);
            Command::SortedSetAlgebra(SortedSetAlgebra {
                how,
                keys,
                weights,
                aggregate,
                adds_by_size: true,
                to,
                shown,
            })
        }
        (13, Kind::SortedSet) => {
            let range = MemberRange::Ranks(0, 200);
            let limit = Limit::default();
            Command::ZRangeStore(ZRangeStore {
                from: key,
                to,
                selection: MemberSelection { range, is_reversed: false, limit }.into(),
            })
        }
        _ => Command::EditCollection(EditCollection { key, edit: edit(rng, kind, words) }),
    }
}

#[test]
fn changes_that_are_repeated_make_equal_values() {
    let mut writer = Writer::new();
    let mut copy = Writer::new();
    let mut rng = Rng::new(7);
    writer.want_changes(true);
    let mut largest = 0;
    let mut bytes_max = 0;
    let steps = rounds(20_000);
    for step in 0..steps {
        let words = words(&mut rng);
        apply(&mut writer, command(&mut rng, &words));
        for change in writer.changes() {
            let mut again = |command: Command<'_>| {
                let outcome = apply(&mut copy, command);
                assert!(!matches!(outcome, Outcome::Failed(_)), "{change:?}: {outcome:?}");
            };
            repeat(change, &mut again).unwrap();
            if change.edits.is_some() {
                bytes_max = bytes_max.max(change.bytes());
            }
        }
        if step % 100 == 0 || step > steps - 100 {
            let values = replay::values(&writer);
            largest = largest.max(values.values().map(|(_, count)| *count).max().unwrap_or(0));
            assert_eq!(replay::values(&copy), values, "step {step}");
        }
    }
    assert!(largest > 128, "collections have become large: {largest}");
    assert!(bytes_max < 4_000, "an edit keeps its own elements alone: {bytes_max}");
}
