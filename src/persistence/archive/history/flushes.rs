//! Finds the parts of one flush in the logs of several groups.
//!
//! A flush visits one group after the other, and its parts share no id. The nearest part in time
//! may belong to the next flush of a series. So the whole series are aligned.

use nodesync_base::types::UnixTime;

/// The place among `theirs` of the flush `ours[named]`, if that has reached the other group. Both
/// lists have the times of equal commands. Parts of one flush are at most `skew_ms` apart.
pub(super) fn matching_part(
    ours: &[UnixTime],
    named: usize,
    theirs: &[UnixTime],
    skew_ms: u64,
) -> Option<usize> {
    let distance = |one: UnixTime, other: UnixTime| one.0.abs_diff(other.0);
    let is_near = |time: UnixTime| distance(time, ours[named]) <= skew_ms;
    // The sum of the distances within all pairs, if `named` and `part` are a pair.
    let misfit = |part: &usize| -> u64 {
        let of_pair = |at: usize| {
            let partner = (at + part).checked_sub(named).and_then(|place| theirs.get(place));
            partner.map_or(skew_ms, |time| distance(*time, ours[at]).min(skew_ms))
        };
        (0..ours.len()).filter(|at| is_near(ours[*at])).map(of_pair).sum()
    };
    let best = (0..theirs.len()).filter(|part| is_near(theirs[*part])).min_by_key(misfit)?;
    // The series may fit better if the named flush has not reached the other group.
    (misfit(&best) <= misfit(&theirs.len())).then_some(best)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(ours: &[u64], theirs: &[u64]) -> Vec<Option<usize>> {
        let [ours, theirs] =
            [ours, theirs].map(|times| times.iter().copied().map(UnixTime).collect::<Vec<_>>());
        (0..ours.len()).map(|named| matching_part(&ours, named, &theirs, 1_000)).collect()
    }

    #[test]
    fn the_parts_of_a_flush_are_found_in_a_quick_series_and_despite_clock_skew() {
        assert_eq!(parts(&[500], &[0]), [Some(0)]);
        assert_eq!(parts(&[5, 11], &[0, 6]), [Some(0), Some(1)]);
        assert_eq!(parts(&[0, 6], &[5, 11]), [Some(0), Some(1)]);
        assert_eq!(parts(&[0, 10, 20], &[300, 310, 320]), [Some(0), Some(1), Some(2)]);
    }

    #[test]
    fn a_flush_that_has_missed_a_group_has_no_part_there() {
        assert_eq!(parts(&[5_000], &[0]), [None]);
        assert_eq!(parts(&[0, 700], &[3]), [Some(0), None]);
    }
}
