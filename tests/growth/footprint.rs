//! The memory of a sorted set with long members. Redis has each member once, and some 100 bytes
//! beside it.

use nodesync::allocations;
use nodesync::rng::Rng;
use nodesync::values::{Collection, Kind, Score};

const COUNT: usize = 3_000;

/// The bytes that a collection holds for each of its members, beside the member's own.
fn overhead(member_len: usize, make: impl FnOnce() -> Collection) -> usize {
    let mut made = None;
    let held = allocations::measure(|| made = Some(make())).retained;
    assert_eq!(made.map(|set| set.as_ref().count()), Some(COUNT));
    usize::try_from(held).unwrap() / COUNT - member_len
}

#[test]
fn a_sorted_set_holds_a_long_member_once() {
    for len in [200, 1_000] {
        let members: Vec<_> = (0..COUNT).map(|number| format!("{number:0len$}")).collect();
        let scored = |seed| {
            let mut rng = Rng::new(seed);
            let mut score = move || Score::new(rng.below(1_000) as f64).unwrap();
            members.iter().map(move |member| (score(), member.as_bytes()))
        };
        let grown = || {
            let mut set = Collection::new(Kind::SortedSet);
            // Each member changes its score once.
            scored(1).chain(scored(2)).for_each(|(score, member)| _ = set.set_score(member, score));
            set
        };
        let mut bytes = Vec::new();
        grown().as_ref().encode(&mut |piece| bytes.extend_from_slice(piece));
        let overheads = [
            overhead(len, grown),
            overhead(len, || Collection::of_scores(scored(1).collect())),
            overhead(len, || Collection::decode(Kind::SortedSet, &bytes).unwrap()),
        ];
        println!("members of {len} bytes: {overheads:?}");
        // These are requested bytes: the 8 for the block of a leaf only fill its size class.
        assert!(overheads.iter().all(|bytes| *bytes <= 138), "{len}: {overheads:?}");
    }
}
