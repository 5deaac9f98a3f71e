//! Top-k against exact counts.

use super::keeper::Bucket;
use super::*;
use crate::rng::Rng;
use crate::values::sketch::Dimensions;
use crate::values::sketch::checks::*;

fn layout(k: u32, width: u64, depth: u64, decay: f64) -> Option<TopKLayout> {
    TopKLayout::new(TopKOptions {
        k,
        dimensions: Dimensions { width, depth },
        decay: decay.to_bits(),
    })
}

/// A top-k after `count` additions of some hundred items.
fn filled(k: u32, width: u64, count: usize) -> TopK {
    let (mut top, mut rng) = (TopK::new(layout(k, width, 2, 0.9).unwrap()), Rng::new(1));
    for _ in 0..count {
        let increment = if rng.chance(1, 10) { rng.below(500) as u32 } else { 1 };
        top.add(rng.below(900).to_string().as_bytes(), increment);
    }
    top
}

#[test]
fn the_leading_items_of_a_skewed_stream_are_found_with_nearly_their_counts() {
    const K: usize = 50;
    // A row has about k × ln k buckets, a hundredth of the number of items.
    let (mut top, mut rng) = (TopK::new(layout(K as u32, 200, 5, 0.9).unwrap()), Rng::new(9));
    let mut counts = vec![0_u32; 20_000];
    for _ in 0..100_000 {
        // Zipf's law: the frequency of an item is inverse to its rank.
        let item = libm::pow(counts.len() as f64, rng.below(1 << 30) as f64 / f64::from(1 << 30));
        counts[item as usize] += 1;
        top.add((item as usize).to_string().as_bytes(), 1);
    }
    let mut sorted = counts.clone();
    sorted.sort_by_key(|count| Reverse(*count));
    let (mut right, mut error) = (0, 0.0);
    for (item, estimate) in top.leading() {
        let count = counts[str::from_utf8(item).unwrap().parse::<usize>().unwrap()];
        assert!(top.is_leading(item) && top.estimate(item) <= estimate && estimate <= count);
        right += usize::from(count >= sorted[K - 1]);
        error += f64::from(count - estimate) / f64::from(count) / K as f64;
    }
    println!("{right} of {K} are right, with a mean error of {error:.4}");
    assert!(right >= K - 1 && error < 0.03);
}

#[test]
fn an_increment_decays_a_bucket_as_single_occurrences_do() {
    const RUNS: u32 = 300;
    let mut rng = Rng::new(2);
    for (count, increment, decay) in
        [(5, 1, 0.9), (20, 30, 0.9), (60, 3_000, 0.9), (900, 700, 0.999)]
    {
        let (mut drawn, mut single) = (0.0, 0.0);
        for _ in 0..RUNS {
            let draws = std::iter::repeat_with(|| rng.bits());
            let bucket = Bucket { fingerprint: 1, count }.after(2, increment, decay, draws);
            drawn += f64::from(if bucket.fingerprint == 1 { count - bucket.count } else { count });
            let mut left = count;
            for _ in 0..increment {
                let threshold = libm::pow(decay, left.into()) * f64::from(1 << 30);
                left -= u32::from(left > 0 && (rng.below(1 << 30) as f64) < threshold);
            }
            single += f64::from(count - left);
        }
        let (drawn, single) = (drawn / f64::from(RUNS), single / f64::from(RUNS));
        println!("{count} and {increment}: {drawn} decays by draws, {single} one by one");
        assert!((drawn - single).abs() < 0.15 * single);
    }
    let certain = |count, increment| {
        let bucket = Bucket { fingerprint: 1, count }.after(2, increment, 1.0, 0..);
        (bucket.fingerprint, bucket.count)
    };
    assert_eq!(
        [certain(99_999, 100_000), certain(u32::MAX, 100_000)],
        [(2, 2), (1, u32::MAX - 100_000)]
    );
}

#[test]
fn the_heap_expels_its_lowest_item_and_a_clone_keeps_its_own() {
    // The heap has several pages, and its index becomes a tree.
    let (mut top, mut rng) = (TopK::new(layout(600, 9_000, 3, 0.9).unwrap()), Rng::new(4));
    for _ in 0..1_500 {
        let (item, before) = (rng.below(1_000).to_string(), top.clone());
        let expelled = top.add(item.as_bytes(), 1 + rng.below(20) as u32);
        let Some(expelled) = expelled else { continue };
        let leading = before.leading();
        assert!(leading.contains(&(&expelled, leading[599].1)));
        assert!(top.is_leading(item.as_bytes()) && !top.is_leading(&expelled));
    }
    assert_eq!(top.leading().len(), 600);
    assert!(top.leading().iter().all(|(item, _)| top.is_leading(item)));
    assert_round_trips(&top);
}

#[test]
fn buckets_heap_and_digest_never_change() {
    assert_eq!(
        pinned(&filled(10, 30, 3_000)),
        (629, 2_657_667_374_280_621_688, 17_340_029_582_445_954_586)
    );
}

#[test]
fn a_copy_from_the_encoding_or_the_commands_goes_on_alike() {
    for mut top in [filled(1, 1, 0), filled(20, 9, 7), filled(9, 20, 900), filled(9, 20_000, 90)] {
        assert_round_trips(&top);
        let mut copy = TopK::decode(&encoded(&top)).unwrap();
        assert!((0..200_u8).all(|item| top.add(&[item % 23], 9) == copy.add(&[item % 23], 9)));
        assert_eq!((&top, top.digest()), (&copy, copy.digest()));
    }
}

#[test]
fn a_damaged_encoding_is_refused_or_is_another_top_k_that_works() {
    for top in [filled(4, 2, 2), filled(4, 2, 60)] {
        assert_survives_damage(&top, |other| {
            (0..20).for_each(|item| _ = other.add(&[item % 7], 100_000));
            other.leading().iter().all(|(item, _)| other.is_leading(item))
        });
    }
}

#[test]
fn a_wrong_chunk_of_the_heap_changes_nothing() {
    let slot = |item: &[u8]| [&[1, 0, 0, 0], &(item.len() as u32).to_le_bytes(), item].concat();
    let (mut top, free) = (filled(2, 1, 0), vec![0; 4]);
    let first = top.heap_iterator();
    top.load_chunk(first + 1, &slot(b"a")).unwrap();
    let before = top.clone();
    for (iterator, slots, error) in [
        (first, vec![slot(b"b"), slot(b"c")], BadChunk::Malformed),
        (first, vec![slot(b"a"), free.clone()], BadChunk::Malformed),
        (first, vec![slot(&vec![7; ITEM_LEN_MAX + 1]), free.clone()], BadChunk::Malformed),
        (first, vec![slot(b"b")], BadChunk::Malformed),
        (first, vec![slot(b"b"), free.clone(), free.clone()], BadChunk::Malformed),
        (first + 2, vec![slot(b"b")], BadChunk::Outside),
        (u64::MAX, vec![], BadChunk::Outside),
    ] {
        assert_eq!(top.load_chunk(iterator, &slots.concat()), Err(error));
        assert_eq!(top, before);
    }
}

#[test]
fn limits_hold_before_memory_is_taken() {
    assert!([0.0, -0.5, 1.01, f64::NAN].iter().all(|decay| layout(1, 1, 1, *decay).is_none()));
    for (k, width, depth) in
        [(0, 1, 1), (K_MAX + 1, 1, 1), (1, 0, 1), (1, 1, 1025), (1, 1 << 26, 2)]
    {
        assert_eq!(layout(k, width, depth, 0.9), None, "{k} {width} {depth}");
    }
    assert!(layout(K_MAX, 1 << 25, 2, 1.0).is_some());
}
