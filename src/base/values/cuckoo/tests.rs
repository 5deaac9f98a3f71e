//! Cuckoo filters against their promises, and against a model.

use super::*;
use crate::rng::Rng;
use crate::values::sketch::Loadable;
use crate::values::sketch::checks::*;

fn layout(capacity: u64, bucket_size: u8, expansion: u16) -> Option<CuckooLayout> {
    CuckooLayout::new(CuckooOptions { capacity, bucket_size, expansion, ..CuckooOptions::DEFAULT })
}

fn filled(capacity: u64, bucket_size: u8, expansion: u16, count: u64) -> Cuckoo {
    let mut filter = Cuckoo::new(layout(capacity, bucket_size, expansion).unwrap());
    assert!((0..count).all(|item| filter.add(&item.to_le_bytes())));
    filter
}

fn taken_slots(filter: &Cuckoo) -> usize {
    filter.table.pages().flatten().filter(|byte| **byte != FREE).count()
}

#[test]
fn a_filter_fills_well_and_false_positives_keep_to_the_error_rate() {
    const TRIED: u64 = 60_000;
    // Random evictions reach loads of about 50, 84 and 95 % with 1, 2 and 4 slots in a bucket.
    for (bucket_size, load_min) in [(1, 0.4), (2, 0.84), (3, 0.92), (4, 0.95)] {
        let mut filter = filled(u64::from(bucket_size) << 12, bucket_size, 0, 0);
        let count = (0_u64..).take_while(|item| filter.add(&item.to_le_bytes())).count() as u64;
        assert!((0..count).all(|item| filter.contains(&item.to_le_bytes())));
        let load = count as f64 / filter.layout.slots() as f64;
        let found = (count + 1..count + TRIED).filter(|item| filter.contains(&item.to_le_bytes()));
        let rate = found.count() as f64 / TRIED as f64;
        println!("bucket size {bucket_size}: load {load:.3}, error rate {rate:.4}");
        let promised = 2.0 * f64::from(bucket_size) / 255.0;
        assert!(load > load_min && rate < promised && rate > 0.8 * load * promised);
    }
}

#[test]
fn no_addition_deletion_or_compaction_loses_an_item() {
    let mut rng = Rng::new(3);
    // The filters are tiny, so that many items have the same fingerprint and buckets.
    for (capacity, bucket_size, expansion) in [(2, 1, 2), (6, 3, 4), (64, 2, 1), (32, 4, 0)] {
        let (mut filter, mut held) = (filled(capacity, bucket_size, expansion, 0), Vec::new());
        for round in 0..6 {
            for _ in 0..600 {
                let is_growing = rng.chance(if round % 2 == 0 { 4 } else { 1 }, 5);
                if is_growing || held.is_empty() {
                    let (item, before) = (rng.below(3_000).to_le_bytes(), filter.clone());
                    if filter.add(&item) { held.push(item) } else { assert_eq!(filter, before) }
                } else {
                    let item = held.swap_remove(rng.below(held.len() as u64) as usize);
                    assert!(filter.delete(&item));
                }
            }
            filter.compact();
            let copies = |item| held.iter().filter(|other| *other == item).count();
            assert!(held.iter().all(|item| filter.occurrences(item) >= copies(item)));
            assert_eq!([taken_slots(&filter), filter.layout.items as usize], [held.len(); 2]);
            assert_round_trips(&filter);
        }
        assert!(held.iter().all(|item| filter.delete(item)));
        filter.compact();
        assert_eq!(filter, filled(capacity, bucket_size, expansion, 0));
    }
}

#[test]
fn a_compaction_moves_a_bounded_number_of_fingerprints() {
    let layout = layout(1 << 18, 4, 1).unwrap().after(1);
    let (mut filter, count) = (Cuckoo::new(layout), COMPACTED_MAX as u64 + 10);
    // All but five of the items find a slot in the last sub-filter.
    assert!((0..count).all(|item| filter.add(&item.to_le_bytes())));
    assert_eq!((filter.compact(), filter.layout.filter_count()), (COMPACTED_MAX, 2));
    assert_eq!((filter.compact(), filter.layout.filter_count()), (5, 1));
    assert!((0..count).all(|item| filter.contains(&item.to_le_bytes())));
}

#[test]
fn max_iterations_bounds_the_moves_of_an_item() {
    let options = CuckooOptions { max_iterations: 2, expansion: 0, ..CuckooOptions::DEFAULT };
    let mut filter = Cuckoo::new(CuckooLayout::new(options).unwrap());
    let changed_slots = (0..1_000_u64).map(|item| {
        let before = filter.clone();
        filter.add(&item.to_le_bytes());
        let slots = before.table.pages().flatten().zip(filter.table.pages().flatten());
        slots.filter(|(old, new)| old != new).count()
    });
    assert_eq!(changed_slots.max(), Some(3));
}

#[test]
fn slots_and_digest_never_change() {
    let mut filter = filled(20, 3, 2, 300);
    assert!((0..100_u64).all(|item| filter.delete(&item.to_le_bytes())));
    assert_eq!(pinned(&filter), (394, 15_814_081_046_845_691_968, 10_967_791_091_689_640_989));
    filter.compact();
    assert_eq!(pinned(&filter), (394, 12_144_937_353_084_883_751, 11_787_403_607_539_074_056));
}

#[test]
fn a_filter_comes_back_from_its_encoding_and_from_its_commands() {
    // The buckets of the last one lie across pages.
    for filter in [filled(2, 1, 1, 0), filled(700_000, 2, 1, 9), filled(4_000, 255, 1, 5_000)] {
        assert_round_trips(&filter);
    }
}

#[test]
fn a_damaged_encoding_is_refused_or_is_another_filter_that_works() {
    assert_survives_damage(&filled(6, 3, 2, 14), |other| {
        let is_kept = !other.add(b"new") || other.contains(b"new") && other.delete(b"new");
        other.compact();
        is_kept
    });
}

#[test]
fn limits_hold_before_memory_is_taken() {
    assert!([0, 3, (512 << 20) + 2, u64::MAX].iter().all(|it| layout(*it, 2, 1).is_none()));
    assert_eq!(
        [layout(u64::MAX, 1, 1), layout(9, 0, 1), layout(9, 1, u16::MAX)],
        [None, None, None]
    );
    assert_eq!(layout(512 << 20, 2, 1).unwrap().growth(9), 0);
    let last = |expansion| layout(4, 2, expansion).unwrap().after(usize::MAX).filter_count();
    assert_eq!([0, 1, 2, EXPANSION_MAX].map(last), [1, 32, 27, 2]);
    let mut filter = filled(4, 2, 1, 0);
    assert_eq!((0..200).filter(|_| filter.add(b"same")).count(), 32 * 4);
}

#[test]
#[cfg(debug_assertions)]
fn a_refused_item_scans_a_small_filter_about_once() {
    let mut filter = filled(4_096, 255, 0, 0);
    (0..4_200_u64).for_each(|item| _ = filter.add(&item.to_le_bytes()));
    let before = steps::counted();
    assert!(!filter.add(b"one more"));
    let scanned = (steps::counted() - before) as usize * steps::STEP_BYTES;
    assert!(scanned < 2 * filter.table.len(), "{scanned}");
}
