//! Partly cold collections against the same collections in memory.

use std::sync::atomic::Ordering::Relaxed;

use crate::codec::StreamReader;
use crate::rng::Rng;
use crate::testing::PageStore;
use crate::values::cold::{self, BlockRef};
use crate::values::*;

/// Some names are long, and many begin alike for more bytes than a summary keeps.
fn name(number: u64) -> Vec<u8> {
    let len = if number.is_multiple_of(97) { 9_000 } else { number as usize % 5 * 60 };
    [vec![b'x'; len], number.to_string().into_bytes()].concat()
}

fn id(number: u64) -> StreamId {
    StreamId { ms: 1 << 40, seq: number }
}

fn add(to: &mut Collection, number: u64, value: u64) {
    let (name, count) = (name(number), to.as_ref().count());
    match to.kind {
        Kind::List => to.insert([count, 0, number as usize % (count + 1)][value as usize], &name),
        Kind::Hash => _ = to.put(Entry::two(&name, &value.to_le_bytes())),
        Kind::Set => _ = to.put(Entry::one(&name)),
        Kind::SortedSet => _ = to.set_score(&name, Score::new(value as f64).unwrap()),
        Kind::TimeSeries => {
            to.put_row(&[0], &value.to_le_bytes());
            to.put_row(&(0xf0 << 56 | number).to_be_bytes(), &name);
        }
        Kind::Stream => {
            let step = Step::Add { id: id(number), words: vec![b"field", &name] };
            to.stream_mut().take(&step, 0);
        }
    }
}

fn filled(kind: Kind, count: u64) -> Collection {
    let mut collection = Collection::new(kind);
    (0..count).for_each(|number| add(&mut collection, number, 0));
    collection
}

fn change(held: &mut Collection, mut rng: Rng) {
    let (number, count) = (rng.below(3_000), held.as_ref().count());
    let start = 2 + rng.below(count as u64 - 2) as usize;
    let range = start..count.min(start + if rng.chance(1, 30) { count / 4 } else { 2 });
    let pending = Pending { owner: Some(&[b'c'; 400]), time: 0, count: 1 };
    match (held.kind, rng.below(6)) {
        (_, value @ 0..3) => add(held, number, value),
        (Kind::List, 3) => held.replace(start, &name(number)),
        (Kind::List, 4) => held.remove_each([start / 2, start].into_iter()),
        (Kind::List, _) => held.remove_range(range),
        (Kind::Hash, 3) if held.as_ref().has(&name(number)) => {
            held.set_deadline(&name(number), Some(number));
        }
        (Kind::Set, 3) => _ = held.take_by_hash(&Vec::from_iter(range)),
        (Kind::Hash | Kind::Set, _) => _ = held.remove(&name(number)),
        (Kind::SortedSet, 3) => held.remove_ranks(range, &mut |_| {}),
        (Kind::SortedSet, _) => _ = held.remove_member(&name(number)),
        (Kind::Stream, 3) => held.stream_mut().set_pending(b"group", id(number), pending),
        (Kind::Stream, 4) | (Kind::TimeSeries, _) => held.remove_rows(range),
        (Kind::Stream, _) => _ = held.stream_mut().remove_entry(id(number)),
    }
}

fn encoded(collection: &Collection) -> Vec<u8> {
    Vec::from_iter(collection.as_ref().pieces()).concat()
}

fn patch(collection: &mut Collection, mut diff: Diff) {
    let mut is_done = false;
    while !is_done {
        let mut steps = Vec::new();
        is_done = diff.write(&mut steps, 20_000);
        collection.patch(&steps).unwrap();
    }
}

#[test]
fn lost_pages_are_found_in_a_version_whose_entries_have_moved() {
    for kind in Kind::ALL {
        let (mut storage, plain) = (PageStore::default(), filled(kind, 3_000));
        let (mut damaged, mut other) = (storage.cold_copy(&plain), filled(kind, 3_000));
        // Each kind but a table gets this entry before the end, so the later ones move.
        add(&mut other, 3_001, u64::from(kind == Kind::List));
        let (other, mut blocks) = (PageStore::default().cold_copy(&other), Vec::<BlockRef>::new());
        damaged.as_ref().cold_blocks(&mut |block| {
            if !blocks.contains(block) {
                blocks.push(block.clone());
            }
        });
        let longest = blocks.iter().max_by_key(|block| block.address.len).unwrap();
        let lost = [&blocks[1], longest, &blocks[blocks.len() - 2]];
        for block in blocks.iter().filter(|block| lost.contains(block)) {
            let (page, _) = damaged.as_ref().lost_page(&|it| it == block).unwrap();
            let (peer, mut steps) = (other.as_ref(), 1..=other.as_ref().last_search_step());
            let found = steps.find_map(|step| peer.find_page(&page, step));
            assert!(found == peer.find_page(&page, 0), "{kind:?}");
            let (_, packed) = found.unwrap();
            let mut wrong = packed.clone();
            *wrong.last_mut().unwrap() ^= 1;
            assert!(!damaged.mend_page(block, &wrong), "{kind:?}");
            assert!(damaged.mend_page(block, &packed), "{kind:?}");
            assert!(damaged.as_ref().lost_page(&|it| it == block).is_none(), "{kind:?}");
        }
        assert!(encoded(&damaged) == encoded(&plain), "{kind:?}");
    }
}

#[test]
fn no_change_depends_on_residency() {
    for kind in Kind::ALL {
        let (mut storage, mut rng, mut plain) =
            (PageStore::default(), Rng::new(1), filled(kind, 2_000));
        let mut tiered = storage.cold_copy(&plain);
        for round in 0..12 {
            let (old, mut patched) = (tiered.clone(), plain.clone());
            for _ in 0..25 {
                let seed = rng.bits();
                change(&mut plain, Rng::new(seed));
                change(&mut tiered, Rng::new(seed));
            }
            storage.demote(&mut tiered, rng.below(400_000) as usize, round % 3 == 0);
            assert!(tiered == plain && encoded(&tiered) == encoded(&plain), "{kind:?} {round}");
            if let Some(diff) = Diff::between(old.as_ref(), tiered.as_ref()) {
                patch(&mut patched, diff);
                assert!(patched == plain, "patch of {kind:?} in round {round}");
            }
        }
        assert!(tiered.as_ref().is_partly_cold(), "{kind:?}");
        tiered.promote();
        assert_eq!((tiered.as_ref().cold_bytes(), storage.loaded_bytes()), (0, 0), "{kind:?}");
        assert_eq!(cold::without_reads(|| tiered == plain), Some(true), "{kind:?}");
    }
}

#[test]
fn scans_keep_no_page_and_read_many_at_once() {
    for kind in Kind::ALL {
        let (mut storage, plain) = (PageStore::default(), filled(kind, 6_000));
        let tiered = storage.cold_copy(&plain);
        assert!(encoded(&tiered) == encoded(&plain), "{kind:?}");
        assert!(storage.reads() <= 4, "{kind:?}");
        let mut expected = plain.as_ref().back_from(5_990).take(5_980);
        for window in tiered.as_ref().windows(10..5_990, true).growing() {
            assert!(window.entries().all(|entry| expected.next() == Some(entry)), "{kind:?}");
        }
        assert_eq!((expected.next(), storage.loaded_bytes()), (None, 0), "{kind:?}");
        let (mut copy, diff) = Diff::from_first_entry(tiered.as_ref()).unwrap();
        patch(&mut copy, diff);
        assert!(copy == plain && storage.loaded_bytes() < 20_000, "{kind:?}");
        assert_eq!(cold::within(100_000, || tiered.as_ref().from(0).count()), None, "{kind:?}");
    }
}

#[test]
fn a_backlog_takes_little_memory_and_is_trimmed_unread() {
    for kind in [Kind::List, Kind::Stream] {
        let (mut storage, mut plain) = (PageStore::default(), filled(kind, 20_000));
        let mut tiered = storage.cold_copy(&plain);
        let held = tiered.as_ref();
        assert!(held.cold_bytes() > held.weight() / 100 * 99, "{kind:?}");
        assert!(held.slice(5..19_995) == plain.as_ref().slice(5..19_995), "{kind:?}");
        storage.demote(&mut tiered, usize::MAX, false);
        storage.reads();
        for queue in [&mut plain, &mut tiered] {
            match kind {
                Kind::List => queue.remove_range(0..15_000),
                _ => queue.stream_mut().take(&Step::Keep { count: 5_000 }, 0),
            }
        }
        assert!(storage.reads() <= 1 && tiered == plain, "{kind:?}");
    }
}

#[test]
fn a_consumer_finds_its_pages_read_ahead() {
    let mut storage = PageStore::default();
    let mut list = storage.cold_copy(&filled(Kind::List, 20_000));
    for number in 0..10_000 {
        if let Some(ahead) = list.as_ref().read_ahead(0, false, QueueBurst::default()) {
            ahead.run();
        }
        assert!(list.as_ref().is_loaded(0..1), "{number}");
        assert!(storage.loaded_bytes() < 500_000, "{number}");
        list.remove_range(0..1);
    }
}

#[test]
fn an_old_version_keeps_no_page_that_is_loaded_after_the_separation() {
    let mut storage = PageStore::default();
    let old = storage.cold_copy(&filled(Kind::List, 2_000));
    let mut list = old.clone();
    assert!(list.as_ref().shares_cold_pages());
    list.detach_cold();
    assert!(!list.as_ref().shares_cold_pages());
    assert!(!list.as_ref().slice(0..2_000).as_ref().is_partly_cold());
    list.remove_range(0..2_000);
    assert_eq!((storage.loaded_bytes(), old.as_ref().count()), (0, 2_000));
}

#[test]
fn a_search_finds_the_same_with_and_without_earlier_ones() {
    let (mut storage, mut rng, mut plain) =
        (PageStore::default(), Rng::new(1), filled(Kind::List, 3_000));
    (0..30).for_each(|it| plain.replace(rng.below(3_000) as usize, &[it % 4]));
    let mut tiered = storage.cold_copy(&plain);
    for round in 0..100 {
        let (element, is_reversed) = ([rng.below(5) as u8], rng.chance(1, 2));
        let [start, len, changed] = [(); 3].map(|()| rng.below(3_000) as usize);
        let all = plain.as_ref().from(start).zip(start..start + len);
        let mut expected = Vec::from_iter(all.filter(|it| it.0.first == element).map(|it| it.1));
        if is_reversed {
            expected.reverse();
        }
        let held = tiered.as_ref();
        let search = || held.cold_matches(&element, start..start + len, is_reversed).unwrap();
        assert_eq!(Vec::from_iter(search()), expected, "{round}");
        assert_eq!(search().count_up_to(9), expected.len().min(9), "{round}");
        plain.insert(changed, &element);
        tiered.insert(changed, &element);
        if round % 3 == 0 {
            storage.demote(&mut tiered, usize::MAX, false);
        }
    }
}

#[test]
fn a_page_in_use_survives_one_demotion() {
    let mut storage = PageStore::default();
    let mut hash = storage.cold_copy(&filled(Kind::Hash, 1_000));
    for _ in 0..3 {
        assert!(hash.as_ref().has(&name(1)));
        assert_eq!(storage.demote(&mut hash, usize::MAX, true), 0);
    }
    let loaded = storage.loaded_bytes() as usize;
    assert_eq!((storage.reads(), hash.as_ref().demotable_bytes(&storage)), (1, loaded));
    assert_eq!((storage.demote(&mut hash, usize::MAX, true), storage.loaded_bytes()), (loaded, 0));
}

#[test]
fn the_groups_of_a_stream_never_need_the_disk() {
    let (mut storage, mut stream) = (PageStore::default(), filled(Kind::Stream, 2_000));
    let pending = Pending { owner: Some(&[b'c'; 400]), time: 0, count: 1 };
    for round in 1..20 {
        storage.demote(&mut stream, usize::MAX, false);
        let counted = cold::without_reads(|| {
            let mut stream = stream.stream_mut();
            (0..round * 10).for_each(|it| stream.set_pending(b"group", id(it), pending));
            (0..round * 10).for_each(|it| assert!(stream.remove_pending(b"group", id(it))));
            (stream.as_ref().shapes().rows().len(), stream.as_ref().entries().len() as u64)
        });
        assert_eq!(counted, Some((1, 2_100 - round * 100)), "{round}");
        stream.stream_mut().take(&Step::Keep { count: 2_000 - round * 100 }, 0);
    }
}

#[test]
fn a_failed_read_leaves_the_collection_intact() {
    let (mut storage, plain) = (PageStore::default(), filled(Kind::SortedSet, 500));
    let tiered = storage.cold_copy(&plain);
    storage.device.is_broken.store(true, Relaxed);
    assert!(cold::catch(|| tiered.as_ref().score(&name(1))).is_err());
    assert!(cold::catch(|| tiered.clone().remove_member(&name(1))).is_err());
    storage.device.is_broken.store(false, Relaxed);
    assert!(tiered == plain);
}

#[test]
fn a_detached_copy_keeps_no_page_that_the_original_loads() {
    let (mut storage, plain) = (PageStore::default(), filled(Kind::SortedSet, 900));
    let mut tiered = storage.cold_copy(&plain);
    let mut held = tiered.clone();
    held.detach_cold();
    assert_eq!(tiered.as_ref().from(0).count(), 900);
    assert!(tiered.as_ref().has(&name(1)) && storage.loaded_bytes() > 0);
    storage.demote(&mut tiered, usize::MAX, false);
    assert_eq!(storage.loaded_bytes(), 0);
    assert!(held == plain);
}

#[test]
fn a_byte_form_is_read_straight_to_the_disk_and_checked() {
    for (kind, count) in Kind::ALL.into_iter().zip([21_000, 900, 900, 21_000, 900, 900]) {
        let (storage, mut plain) = (PageStore::default(), filled(kind, count));
        if kind == Kind::Hash {
            plain.set_deadline(&name(5), Some(1));
        }
        let read = |bytes: &[u8]| {
            let input = &mut StreamReader::new(bytes);
            Collection::read_cold(kind, input, &mut |block| Ok(storage.put(block))).unwrap()
        };
        let mut bytes = encoded(&plain);
        let tiered = read(&bytes).unwrap();
        let held = tiered.as_ref();
        assert!(tiered == plain && held.cold_bytes() > held.weight() / 4 * 3, "{kind:?}");
        assert!(kind.is_queue() || (0..900).all(|it| held.has(&name(it))), "{kind:?}");
        if count == 900 {
            // The last entry comes twice.
            let last_len = held.len_of(held.count() - 1..held.count());
            bytes.extend_from_within(bytes.len() - last_len..);
            assert!(read(&bytes).is_err(), "{kind:?}");
        }
    }
}
