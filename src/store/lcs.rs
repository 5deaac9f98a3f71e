//! LCS: the longest common subsequence of two values, by the usual table of prefixes.

use crate::types::{Content, Failure, LcsForm, Outcome, Value};
use crate::values::steps;

/// The most cells of a table: 32 MB, and some 20 ms on the thread of the client.
const CELLS_MAX: usize = 8 << 20;

/// The outcome of LCS for two values.
pub(super) fn lcs(a: Content<'_>, b: Content<'_>, form: LcsForm) -> Result<Outcome, Failure> {
    let width = b.len() + 1;
    let cells = (a.len() + 1).checked_mul(width).filter(|&cells| cells <= CELLS_MAX);
    // The cell (i, j) is the length for the first i bytes of `a` and the first j of `b`.
    let mut table = vec![0_u32; cells.ok_or(Failure::TooLongForLcs)?];
    let (a, b) = (&*a.join(), &*b.join());
    for (i, byte) in a.iter().enumerate() {
        steps::count(b.len());
        for (j, other) in b.iter().enumerate() {
            table[(i + 1) * width + j + 1] = match byte == other {
                true => table[i * width + j] + 1,
                false => table[i * width + j + 1].max(table[(i + 1) * width + j]),
            };
        }
    }
    let len = i64::from(table[a.len() * width + b.len()]);
    if form == LcsForm::Length {
        return Ok(Outcome::Integer(len));
    }
    let matches = matches(a, b, &table);
    let LcsForm::Matches { len_min, with_len } = form else {
        let text: Vec<u8> = matches.iter().rev().map(|(i, _)| a[*i]).collect();
        return Ok(Outcome::Value(Value::from(text)));
    };
    let ranges = ranges(&matches).into_iter().filter(|range| range.2 as u64 >= len_min);
    let ranges = ranges.map(|(i, j, len)| {
        let place = |at: usize| Outcome::Integer(at as i64);
        let range = |from: usize| Outcome::All(vec![place(from), place(from + len - 1)]);
        let with_len = with_len.then(|| place(len));
        Outcome::All([range(i), range(j)].into_iter().chain(with_len).collect())
    });
    Ok(Outcome::All(vec![Outcome::All(ranges.collect()), Outcome::Integer(len)]))
}

/// The places of the common bytes in both values, from the last to the first. Of several longest
/// sequences it is the one that Redis finds.
fn matches(a: &[u8], b: &[u8], table: &[u32]) -> Vec<(usize, usize)> {
    let (mut i, mut j, mut matches) = (a.len(), b.len(), Vec::new());
    let cell = |i: usize, j: usize| table[i * (b.len() + 1) + j];
    while i > 0 && j > 0 {
        if a[i - 1] == b[j - 1] {
            (i, j) = (i - 1, j - 1);
            matches.push((i, j));
        } else if cell(i - 1, j) > cell(i, j - 1) {
            i -= 1;
        } else {
            j -= 1;
        }
    }
    matches
}

/// Joins neighbouring matches: the first places in both values, and the length.
fn ranges(matches: &[(usize, usize)]) -> Vec<(usize, usize, usize)> {
    let mut ranges: Vec<(usize, usize, usize)> = Vec::new();
    for &(i, j) in matches {
        match ranges.last_mut() {
            Some(range) if (range.0, range.1) == (i + 1, j + 1) => *range = (i, j, range.2 + 1),
            _ => ranges.push((i, j, 1)),
        }
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_redis_documentation() {
        let (a, b) = (Content::Whole(b"ohmytext"), Content::Whole(b"mynewtext"));
        let lcs = |form| lcs(a, b, form);
        assert_eq!(lcs(LcsForm::Text), Ok(Outcome::Value((*b"mytext").into())));
        assert_eq!(lcs(LcsForm::Length), Ok(Outcome::Integer(6)));
        let range = |from, to| Outcome::All(vec![Outcome::Integer(from), Outcome::Integer(to)]);
        let text = Outcome::All(vec![range(4, 7), range(5, 8), Outcome::Integer(4)]);
        let my = Outcome::All(vec![range(2, 3), range(0, 1), Outcome::Integer(2)]);
        let all = |ranges| Ok(Outcome::All(vec![Outcome::All(ranges), Outcome::Integer(6)]));
        let matches = |len_min| LcsForm::Matches { len_min, with_len: true };
        assert_eq!(lcs(matches(0)), all(vec![text.clone(), my]));
        assert_eq!(lcs(matches(4)), all(vec![text]));
    }

    #[test]
    fn a_table_has_a_largest_size() {
        let long = vec![b'a'; 4_000];
        let long = Content::Whole(&long);
        assert_eq!(lcs(long, long, LcsForm::Length), Err(Failure::TooLongForLcs));
        assert_eq!(lcs(Content::default(), long, LcsForm::Length), Ok(Outcome::Integer(0)));
    }
}
