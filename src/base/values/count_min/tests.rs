//! Count-min sketches against their promise.

use super::*;
use crate::rng::Rng;
use crate::values::sketch::checks::*;

fn layout(width: u64, depth: u64) -> Option<CountMinLayout> {
    CountMinLayout::new(Dimensions { width, depth })
}

/// A sketch in which each of these numbers has occurred as often as it says.
fn filled(width: u64, depth: u64, items: impl Iterator<Item = u64>) -> CountMin {
    let mut sketch = CountMin::new(layout(width, depth).unwrap());
    items.for_each(|item| _ = sketch.increase(&item.to_le_bytes(), item));
    sketch
}

#[test]
fn no_estimate_is_too_low_and_few_exceed_the_error() {
    const ITEMS: u64 = 20_000;
    let mut rng = Rng::new(5);
    for (error, probability) in [(0.002, 0.5), (0.002, 0.125), (0.001, 0.01)] {
        let mut sketch =
            CountMin::new(CountMinLayout::new(dimensions_for(error, probability)).unwrap());
        // The worst stream has as many items as possible that each exceed the error alone.
        let heavy = (0.95 / error) as u64;
        let count_of = |item| if item < heavy { 1_000_000 } else { 1 };
        let items: Vec<_> = (0..ITEMS).map(|it| (rng.bits().to_le_bytes(), count_of(it))).collect();
        items.iter().for_each(|(item, count)| _ = sketch.increase(item, *count));
        let allowed = (error * sketch.layout.total as f64) as u64;
        let excess = |(item, count): &([u8; 8], u64)| {
            u64::from(sketch.estimate(item)).checked_sub(*count).unwrap()
        };
        let rate = items.iter().filter(|it| excess(it) > allowed).count() as f64 / ITEMS as f64;
        println!("error {error}, probability {probability}: exceeded by {rate:.4}");
        // If no estimate exceeded it, the stream would prove nothing.
        assert!(rate < probability && rate > probability / 25.0);
    }
}

#[test]
fn a_merge_is_the_sketch_of_all_streams() {
    let [low, high, all] = [0..50, 50..90, 0..90].map(|items| filled(333, 3, items));
    let merged = |sources: &[_]| CountMin::merged(all.layout.dimensions, sources);
    assert_eq!(merged(&[(&low, 1), (&high, 1)]).as_ref(), Some(&all));
    assert_eq!(merged(&[(&high, -2), (&all, 2), (&low, -1)]).as_ref(), Some(&low));
    assert_round_trips(&merged(&[(&low, 7)]).unwrap());
    // The total of the first is positive, but some counters are not.
    assert_eq!(merged(&[(&high, 1), (&low, -1)]), None);
    assert_eq!(merged(&[(&low, 1 << 31)]), None);
    let full = filled(333, 3, [u64::MAX].into_iter());
    assert_eq!(merged(&[(&full, i64::MIN); 5]), None);
}

#[test]
fn counters_and_the_total_stop_at_their_limits() {
    let mut sketch = filled(50, 2, 0..0);
    let increments = [u64::from(u32::MAX) - 1, 5, u64::MAX, u64::MAX];
    assert_eq!(increments.map(|by| u32::MAX - sketch.increase(b"a", by)), [1, 0, 0, 0]);
    assert_eq!(sketch.layout.total, TOTAL_MAX);
    assert_round_trips(&sketch);
}

#[test]
fn dimensions_counters_and_digest_never_change() {
    let sizes = [(0.001, 0.01), (0.3, 0.5), (0.9, 0.125), (0.007, 0.99), (0.5, 1e-30)];
    let sizes = sizes.map(|(error, probability)| dimensions_for(error, probability));
    assert_eq!(
        sizes.map(|it| (it.width, it.depth)),
        [(2000, 7), (7, 1), (3, 3), (286, 1), (4, 100)]
    );
    assert_eq!(
        pinned(&filled(7, 3, 0..100)),
        (116, 17_638_719_440_318_198_954, 10_555_021_981_339_588_315)
    );
}

#[test]
fn a_sketch_comes_back_from_its_encoding_and_from_its_commands() {
    for sketch in [filled(1, 1, 0..0), filled(7, 3, 0..50), filled(30_000, 5, 0..50)] {
        assert_round_trips(&sketch);
    }
}

#[test]
fn a_damaged_encoding_is_refused_or_is_another_sketch_that_works() {
    assert_survives_damage(&filled(3, 3, 0..9), |other| {
        let copy = CountMin::merged(other.layout.dimensions, &[(other, 1)]);
        copy.as_ref() == Some(other) && other.increase(b"new", 5) >= 5
    });
}

#[test]
fn limits_hold_before_memory_is_taken() {
    for (width, depth) in [(0, 1), (1, 0), (1, 1025), ((64 << 20) + 1, 2), (1 << 63, 2)] {
        assert_eq!(layout(width, depth), None, "{width} {depth}");
    }
    assert!(layout(64 << 20, 2).is_some() && layout(1, 1024).is_some());
    assert_eq!(CountMinLayout::new(dimensions_for(1e-300, 0.5)), None);
}
