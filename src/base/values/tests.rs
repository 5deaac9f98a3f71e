//! Collections against plain ones of the standard library, over random changes that let them grow
//! and shrink across all their forms.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::rng::Rng;

/// What must hold after any changes: the byte forms read back, and the digest is that of the
/// entries alone.
fn check(collection: &Collection) {
    let held = collection.as_ref();
    let mut bytes = Vec::new();
    held.encode(&mut |piece| bytes.extend_from_slice(piece));
    assert_eq!(bytes.len(), held.encoded_len());
    if held.is_empty() {
        assert_eq!((held.digest(), held.len()), (0, 0));
        return;
    }
    let again = Collection::decode(held.kind(), &bytes).unwrap();
    assert_eq!(again.as_ref(), held);
    if let Some(len) = collection.flat_len() {
        let mut flat = vec![0; len];
        collection.write_flat(&mut flat);
        let read = CollectionRef::from_flat(held.kind(), &flat);
        assert_eq!(read, held);
        assert_eq!(read.to_owned().as_ref(), held);
    }
}

/// A name of 1 to 60 bytes, or now and then a long one.
fn name(rng: &mut Rng, number: u64) -> Vec<u8> {
    let len = match rng.below(200) {
        0 => 3_000,
        1..4 => 9_000,
        _ => number as usize % 60,
    };
    [number.to_string().into_bytes(), vec![b'x'; len]].concat()
}

/// A number of entries that rises and falls: the chance in a hundred of an addition at a step.
fn chance(step: u64) -> u64 {
    if (step / 3_000).is_multiple_of(2) { 80 } else { 20 }
}

#[test]
fn a_list_is_a_list() {
    let mut rng = Rng::new(1);
    let (mut list, mut plain) = (Collection::new(Kind::List), Vec::<Vec<u8>>::new());
    let mut kept = Vec::new();
    for step in 0..12_000 {
        let (len, element) = (plain.len() as u64, name(&mut rng, step));
        if len == 0 || rng.below(100) < chance(step) {
            let at = [0, len, rng.below(len + 1)][rng.below(3) as usize] as usize;
            list.insert(at, &element);
            plain.insert(at, element);
        } else if rng.below(4) == 0 {
            let at = rng.below(len) as usize;
            list.replace(at, &element);
            plain[at] = element;
        } else if rng.below(8) == 0 {
            let numbers: BTreeSet<_> = (0..3).map(|_| rng.below(len) as usize).collect();
            list.remove_each(numbers.iter().copied());
            numbers.iter().rev().for_each(|number| _ = plain.remove(*number));
        } else {
            let start = [0, len - 1, rng.below(len)][rng.below(3) as usize] as usize;
            let end = (start + 1 + rng.below(4) as usize).min(plain.len());
            list.remove_range(start..end);
            plain.drain(start..end);
        }
        if step % 500 == 0 {
            check(&list);
            let forward: Vec<_> = list.as_ref().from(3).map(|entry| entry.first).collect();
            assert_eq!(forward, plain.get(3..).unwrap_or_default());
            let back: Vec<_> = list.as_ref().back_from(9).map(|entry| entry.first).collect();
            assert!(back.into_iter().eq(plain.iter().take(9).rev()));
            kept.push((list.clone(), plain.clone()));
        }
    }
    for (list, plain) in kept {
        let held = list.as_ref().from(0).map(|entry| entry.first);
        assert!(held.eq(plain.iter()), "a change reached an older version");
        check(&list);
    }
}

#[test]
fn a_hash_of_a_few_fields_with_a_long_value_is_one_page() {
    let is_one_page = |hash: &Collection| hash.entries.as_page().is_some();
    let text = [b'x'; 2_000];
    for long_at in [0, 5, 9] {
        let mut hash = Collection::new(Kind::Hash);
        for field in 0..10 {
            hash.put(Entry::two(&[field], if field == long_at { &text } else { b"short" }));
        }
        check(&hash);
        let encoded = Vec::from_iter(hash.as_ref().pieces()).concat();
        let restored = Collection::decode(Kind::Hash, &encoded).unwrap();
        assert!(hash.is_large() && is_one_page(&hash) && is_one_page(&restored));
        let counted = hash.as_ref().weight() - Kind::Hash.field_discount(hash.len, 10, true);
        assert!((hash.len..hash.len * 5 / 4).contains(&counted));

        let (mut longer, mut wider) = (hash.clone(), hash);
        longer.put(Entry::two(b"more", &[b'x'; 3_000]));
        (10..40).for_each(|field| _ = wider.put(Entry::two(&[field], b"short")));
        for hash in [longer, wider] {
            check(&hash);
            assert!(!is_one_page(&hash));
        }
    }
}

#[test]
fn a_hash_is_a_map() {
    let mut rng = Rng::new(2);
    let (mut hash, mut plain) = (Collection::new(Kind::Hash), BTreeMap::<Vec<u8>, Vec<u8>>::new());
    for step in 0..12_000 {
        let number = rng.below(1_500);
        let (field, value) = (vec![b'f'; 1 + number as usize % 50], name(&mut rng, step));
        let field = [number.to_string().into_bytes(), field].concat();
        if rng.below(100) < chance(step) {
            let is_new = plain.insert(field.clone(), value.clone()).is_none();
            assert_eq!(hash.put(Entry::two(&field, &value)), is_new);
        } else {
            assert_eq!(hash.remove(&field), plain.remove(&field).is_some());
        }
        assert_eq!(hash.as_ref().value(&field), plain.get(&field).map(Vec::as_slice));
        if step % 500 == 0 {
            check(&hash);
            let held: BTreeMap<_, _> =
                hash.as_ref().from(0).map(|it| (it.first, it.second)).collect();
            let plain = plain.iter().map(|(field, value)| (&field[..], &value[..]));
            assert!(held.into_iter().eq(plain));
        }
    }
}

#[test]
fn a_walk_sees_all_that_stays_while_others_come_and_go() {
    let mut rng = Rng::new(3);
    let mut set = Collection::new(Kind::Set);
    let staying: Vec<Vec<u8>> = (0..2_000_u64).map(|n| format!("stays {n}").into_bytes()).collect();
    staying.iter().for_each(|member| _ = set.put(Entry::one(member)));
    let (mut cursor, mut seen) = (0, BTreeMap::<Vec<u8>, usize>::new());
    loop {
        cursor = set.as_ref().scan(cursor, 10, &mut |entry| {
            *seen.entry(entry.first.to_vec()).or_default() += 1;
        });
        if cursor == 0 {
            break;
        }
        for _ in 0..20 {
            let member = rng.below(5_000).to_string();
            if !set.remove(member.as_bytes()) {
                set.put(Entry::one(member.as_bytes()));
            }
        }
    }
    assert!(staying.iter().all(|member| seen.get(member) == Some(&1)));
}

#[test]
fn a_small_set_of_integers_and_a_small_hash_hold_more_than_others() {
    let fill = |count: u64, prefix: &str| {
        let mut set = Collection::new(Kind::Set);
        (0..count).for_each(|n| _ = set.put(Entry::one(format!("{prefix}{n}").as_bytes())));
        set.is_large()
    };
    assert!(!fill(512, "") && fill(513, "") && !fill(128, "m") && fill(129, "m"));
    let mut hash = Collection::new(Kind::Hash);
    (0..512).for_each(|n| _ = hash.put(Entry::two(n.to_string().as_bytes(), b"")));
    assert!(!hash.is_large() && hash.put(Entry::two(b"512", b"")) && hash.is_large());
    let mut mixed = Collection::new(Kind::Set);
    (0..200).for_each(|n| _ = mixed.put(Entry::one(n.to_string().as_bytes())));
    assert!(!mixed.is_large());
    mixed.put(Entry::one(b"word"));
    assert!(mixed.is_large());
}

#[test]
fn a_sorted_set_is_ordered_by_score_and_member() {
    change_a_sorted_set(|number| number % 50);
}

#[test]
fn long_members_stand_in_order_among_short_ones() {
    change_a_sorted_set(|number| if number % 3 == 0 { number % 50 } else { 150 + number % 100 });
}

/// Random changes of members whose lengths follow from their numbers.
fn change_a_sorted_set(len_of: impl Fn(usize) -> usize) {
    let mut rng = Rng::new(4);
    let (mut set, mut plain) = (Collection::new(Kind::SortedSet), BTreeMap::<Vec<u8>, i64>::new());
    let score = |number: i64| Score::new(number as f64 / 4.0).unwrap();
    for step in 0..12_000 {
        let number = rng.below(1_500);
        let member =
            [number.to_string().into_bytes(), vec![b'm'; len_of(number as usize)]].concat();
        // Many equal scores.
        let new = rng.below(40) as i64 - 20;
        if rng.below(100) < chance(step) {
            let old = plain.insert(member.clone(), new);
            assert_eq!(set.set_score(&member, score(new)), old.map(score));
        } else if rng.below(10) == 0 && !plain.is_empty() {
            let start = rng.below(plain.len() as u64) as usize;
            let end = (start + 3).min(plain.len());
            set.remove_ranks(start..end, &mut |entry| assert!(plain.remove(entry.first).is_some()));
        } else {
            assert_eq!(set.remove_member(&member), plain.remove(&member).map(score));
        }
        // A tree that is read from its byte form has other pages than one that has grown.
        if step % 4_000 == 2_000 {
            let mut bytes = Vec::new();
            set.as_ref().encode(&mut |piece| bytes.extend_from_slice(piece));
            set = Collection::decode(Kind::SortedSet, &bytes).unwrap();
        }
        let held = set.as_ref();
        assert_eq!(held.score(&member), plain.get(&member).copied().map(score));
        if step % 500 == 0 {
            check(&set);
            let mut scanned = Vec::new();
            held.scan(0, usize::MAX, &mut |entry| scanned.push((hash(entry.first), entry.first)));
            assert!(scanned.len() == plain.len() && (scanned.is_sorted() || !held.is_indexed()));
            let mut sorted: Vec<_> = plain.iter().map(|(member, score)| (*score, member)).collect();
            sorted.sort_unstable();
            let entries = held.from(0).map(|entry| (Score::unpack(entry.second), entry.first));
            assert!(
                entries.eq(sorted.iter().map(|(number, member)| (score(*number), &member[..])))
            );
            for (rank, (number, member)) in sorted.iter().enumerate().step_by(37) {
                assert_eq!(held.rank(member), Some((rank, score(*number))));
                let below = |end: i64| sorted.partition_point(|(number, _)| *number < end);
                assert_eq!(held.below(score(*number), false), below(*number));
                assert_eq!(held.below(score(*number), true), below(*number + 1));
            }
        }
    }
}

#[test]
fn members_are_taken_by_their_numbers_whether_few_or_many_go() {
    // Short members, and all kinds of leaves with so many bytes that a reply keeps the pages.
    for lens in [&[8][..], &[8, 8, 8, 8, 40, 40, 200, 600, 3_000, 9_000]] {
        let name = |number: usize| format!("m{number:0len$}", len = lens[number % lens.len()]);
        let names: Vec<String> = (0..1_000).map(name).collect();
        let mut names: Vec<&[u8]> = names.iter().map(|name| name.as_bytes()).collect();
        names.sort_unstable_by_key(|name| hash(name));
        for count in [1, 125, 126, 450, 700, 999, 1_000] {
            let mut numbers: Vec<usize> = (0..count).map(|step| step * 7 % 1_000).collect();
            assert_taken(&names, &numbers);
            numbers.sort_unstable();
            assert_taken(&names, &numbers);
        }
    }
}

#[test]
fn most_members_of_a_set_are_taken_without_a_copy() {
    let names: Vec<String> = (0..5_000).map(|number| format!("{number:0100}")).collect();
    let former = Collection::of_members(&Vec::from_iter(names.iter().map(String::as_bytes)));
    let taken = former.clone().take_by_hash(&Vec::from_iter(0..3_000));
    let mut pairs = taken.as_ref().from(0).zip(former.as_ref().from(0));
    assert!(pairs.all(|(taken, held)| std::ptr::eq(taken.first, held.first)));
}

/// Takes members from a set of these names, with and without another version of it.
fn assert_taken(names: &[&[u8]], numbers: &[usize]) {
    let entries = || numbers.iter().map(|number| Entry::one(names[*number]));
    let mut expected = Collection::of_members(names);
    entries().for_each(|entry| assert!(expected.remove(entry.first)));
    for is_shared in [false, true] {
        let mut set = Collection::of_members(names);
        let former = is_shared.then(|| set.clone());
        let taken = set.take_by_hash(numbers);
        assert!(set == expected, "{}", numbers.len());
        check(&set);
        // Later changes find their pages, and leave the shared ones alone.
        let added = names.iter().filter(|name| set.put(Entry::one(name))).count();
        assert!(added == numbers.len() && former.is_none_or(|former| former == set));
        assert!(taken == Collection::listed(Kind::Set, &mut entries()));
        let backward = taken.as_ref().back_from(numbers.len()).map(|entry| entry.first);
        assert!(backward.eq(numbers.iter().rev().map(|number| names[*number])));
    }
}

#[test]
fn members_that_ascend_with_their_scores_are_found_by_their_bytes() {
    for scores in [1, 2, 2_000] {
        let mut set = Collection::new(Kind::SortedSet);
        for number in 0..2_000 {
            let score = Score::new(f64::from(number * scores / 2_000)).unwrap();
            set.set_score(format!("{number:05}").as_bytes(), score);
        }
        for number in (0..2_000usize).step_by(13) {
            let member = format!("{number:05}");
            assert_eq!(set.as_ref().before(member.as_bytes(), false), number);
            assert_eq!(set.as_ref().before(member.as_bytes(), true), number + 1);
            assert_eq!(set.as_ref().before(format!("{member}x").as_bytes(), true), number + 1);
        }
    }
}

#[test]
fn a_large_collection_that_has_shrunk_is_restored_as_a_small_one() {
    for kind in [Kind::Hash, Kind::Set, Kind::SortedSet] {
        let mut collection = Collection::new(kind);
        for number in 0..600 {
            let name = format!("n{number}");
            match kind {
                Kind::SortedSet => _ = collection.set_score(name.as_bytes(), Score::default()),
                _ => _ = collection.put(Entry::one(name.as_bytes())),
            }
        }
        for left in [600, 100] {
            while collection.as_ref().count() > left {
                let name = collection.as_ref().get(0).unwrap().first.to_vec();
                match kind {
                    Kind::SortedSet => _ = collection.remove_member(&name),
                    _ => _ = collection.remove(&name),
                }
            }
            let held = collection.as_ref();
            let mut bytes = Vec::new();
            held.encode(&mut |piece| bytes.extend_from_slice(piece));
            assert!(Collection::decode(kind, &bytes).unwrap().is_large());
            let restored = Collection::decode_anew(kind, &bytes).unwrap();
            assert_eq!(restored.is_large(), left == 600);
            assert_eq!(restored.as_ref().digest(), held.digest());
        }
    }
}

#[test]
fn damaged_collections_are_refused() {
    let mut large = Collection::new(Kind::SortedSet);
    (0..200).for_each(|n| _ = large.set_score(n.to_string().as_bytes(), Score::default()));
    let mut small = Collection::new(Kind::Hash);
    small.put(Entry::two(b"a", b"1"));
    small.put(Entry::two(b"b", b"2"));
    for collection in [large, small] {
        let held = collection.as_ref();
        let mut bytes = Vec::new();
        held.encode(&mut |piece| bytes.extend_from_slice(piece));
        for at in 0..bytes.len() {
            assert!(Collection::decode(held.kind(), &bytes[..at]).is_err() || at > 1);
            for other in Kind::ALL {
                let mut damaged = bytes.clone();
                damaged[at] ^= 1 << (at % 8);
                // Some damage leaves a sound value; none does harm.
                if let Ok(read) = Collection::decode(other, &damaged) {
                    check(&read);
                }
            }
        }
    }
    let twice = b"\0\x01a\x01b\x01a\x01c";
    assert!(Collection::decode(Kind::Hash, twice).is_err());
    assert!(Collection::decode(Kind::List, twice).is_ok());
    assert!(Collection::decode(Kind::Set, b"\0").is_err(), "no collection is empty");
}

#[test]
fn a_collection_that_is_made_at_once_equals_one_that_has_grown() {
    for count in [0, 1, 128, 129, 512, 513, 20_000_u32] {
        for prefix in ["", "member "] {
            // In no order, and with equal scores.
            let number = |step: u32| step * 7_919 % count;
            let names: Vec<String> =
                (0..count).map(|step| format!("{prefix}{}", number(step))).collect();
            let score = |name: &str| Score::new((name.len() * 1_000 / 7) as f64).unwrap();
            let (mut set, mut scored) =
                (Collection::new(Kind::Set), Collection::new(Kind::SortedSet));
            for name in &names {
                set.put(Entry::one(name.as_bytes()));
                scored.set_score(name.as_bytes(), score(name));
            }
            let twice: Vec<&[u8]> =
                names.iter().chain(&names).map(|name| name.as_bytes()).collect();
            let members = names.iter().map(|name| (score(name), name.as_bytes())).collect();
            for (grown, made) in
                [(set, Collection::of_members(&twice)), (scored, Collection::of_scores(members))]
            {
                assert_eq!(made, grown, "{count} of {prefix:?}");
                check(&made);
            }
        }
    }
}
