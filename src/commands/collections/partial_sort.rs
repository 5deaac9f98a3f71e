//! Sorts a range of ranks, and leaves equal items where Redis leaves them.
//!
//! Redis passes `SORT … LIMIT … STORE` and `GEOSEARCHSTORE … COUNT` on as commands, so a followed
//! copy must choose the same items among equal ones. For a part of the ranks Redis uses the
//! quicksort of Bentley and McIlroy, which is not stable: each choice of a pivot and each swap here
//! shows in results, and is frozen.

use std::cmp::Ordering;
use std::ops::Range;

/// Compares the items at two positions.
type Compare<'c> = &'c dyn Fn(usize, usize) -> Ordering;

/// Fewer items are sorted stably.
const PARTITIONED_MIN: usize = 7;

/// From this many items on, the pivot is the median of three medians.
const NINTHER_MIN: usize = 41;

/// The positions of those of `count` items that have these ranks.
pub fn positions_of_ranks(count: usize, ranks: Range<usize>, compare: Compare<'_>) -> Vec<usize> {
    let mut positions: Vec<usize> = (0..count).collect();
    // For all ranks Redis calls the C library, whose sort is stable in glibc. Otherwise only
    // crafted input reaches this depth, and would take quadratic time without it.
    let depth_max = if ranks.len() == count { 0 } else { 3 * count.ilog2() + 8 };
    let mut unsorted = vec![(0..count, 0)];
    while let Some((part, depth)) = unsorted.pop() {
        if part.end <= ranks.start || ranks.end <= part.start {
            continue;
        }
        let items = &mut positions[part.clone()];
        if items.len() < PARTITIONED_MIN || depth == depth_max {
            items.sort_by(|a, b| compare(*a, *b));
        } else {
            let (lower, higher) = partition(items, compare);
            unsorted.push((part.start..part.start + lower, depth + 1));
            unsorted.push((part.end - higher..part.end, depth + 1));
        }
    }
    positions.truncate(ranks.end);
    positions.drain(..ranks.start);
    positions
}

/// The index of the pivot.
fn choose_pivot(items: &[usize], compare: Compare<'_>) -> usize {
    let order = |a: usize, b: usize| compare(items[a], items[b]);
    let median = |a, b, c| match (order(a, b).is_lt(), order(b, c)) {
        (true, Ordering::Less) | (false, Ordering::Greater) => b,
        (ascends, _) if ascends == order(a, c).is_lt() => c,
        _ => a,
    };
    let (middle, last, step) = (items.len() / 2, items.len() - 1, items.len() / 8);
    let around = |at: usize| median(at - step, at, at + step);
    match items.len() {
        PARTITIONED_MIN => middle,
        NINTHER_MIN.. => median(around(step), around(middle), around(last - step)),
        _ => median(0, middle, last),
    }
}

/// Moves the items below a pivot to the front, and those above it to the back. Returns their
/// numbers.
fn partition(items: &mut [usize], compare: Compare<'_>) -> (usize, usize) {
    items.swap(0, choose_pivot(items, compare));
    let (pivot, len) = (items[0], items.len());
    // Items that equal the pivot gather outside of `unequal`.
    let (mut unseen, mut unequal) = (1..len, 1..len);
    // True while the first unseen item is higher, and waits for a lower one from the back.
    let mut scans_back = false;
    while !unseen.is_empty() {
        let (first, last) = (unseen.start, unseen.end - 1);
        match (scans_back, compare(items[if scans_back { last } else { first }], pivot)) {
            (false, Ordering::Less) => unseen.start += 1,
            (false, Ordering::Equal) => {
                items.swap(unequal.start, first);
                (unequal.start, unseen.start) = (unequal.start + 1, first + 1);
            }
            (false, Ordering::Greater) => scans_back = true,
            (true, Ordering::Greater) => unseen.end -= 1,
            (true, Ordering::Equal) => {
                items.swap(unequal.end - 1, last);
                (unequal.end, unseen.end) = (unequal.end - 1, last);
            }
            (true, Ordering::Less) => {
                items.swap(first, last);
                (unseen, scans_back) = (first + 1..last, false);
            }
        }
    }
    let (lower, higher) = (unseen.start - unequal.start, unequal.end - unseen.start);
    let (front, back) = items.split_at_mut(unseen.start);
    swap_ends(front, lower.min(unequal.start));
    swap_ends(back, higher.min(len - unequal.end));
    (lower, higher)
}

/// Exchanges the first `count` items with the last ones.
fn swap_ends(items: &mut [usize], count: usize) {
    let (front, back) = items.split_at_mut(items.len() - count);
    front[..count].swap_with_slice(back);
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use nodesync_base::rng::Rng;

    use super::*;

    #[test]
    fn any_range_has_the_values_of_a_whole_sort() {
        let mut rng = Rng::new(0);
        for count in 0..200 {
            let values: Vec<u64> = (0..count).map(|_| rng.below(1 + count % 30)).collect();
            let end = rng.below(count + 1);
            let ranks = rng.below(end + 1) as usize..end as usize;
            let compare = |a: usize, b: usize| values[a].cmp(&values[b]);
            let found = positions_of_ranks(values.len(), ranks.clone(), &compare);
            let mut sorted = values.clone();
            sorted.sort_unstable();
            assert!(found.iter().map(|at| &values[*at]).eq(&sorted[ranks]), "{count}");
        }
    }

    /// An item gets its value only when a comparison needs it, so each pivot is one of the lowest.
    #[test]
    fn bad_pivots_do_not_take_quadratic_time() {
        const COUNT: usize = 10_000;
        let (values, comparisons) = (RefCell::new(vec![usize::MAX; COUNT]), Cell::new(0));
        positions_of_ranks(COUNT, 1..COUNT, &|a, b| {
            let mut values = values.borrow_mut();
            comparisons.set(comparisons.get() + 1);
            if values[a] == usize::MAX && values[b] == usize::MAX {
                values[b] = comparisons.get();
            }
            values[a].cmp(&values[b])
        });
        assert!((30 * COUNT..100 * COUNT).contains(&comparisons.get()), "{comparisons:?}");
    }
}
