//! LCS: the longest common subsequence of two strings, by the usual table of prefixes.

use nodesync_base::types::Content;
use nodesync_base::values::steps;

use crate::prelude::*;

/// The most cells of a table: 32 MB, and some 20 ms on the thread of the client.
const CELLS_MAX: usize = 8 << 20;

/// The work of one comparison. LCS compares each byte with each byte of the other string.
const COMPARISON_WORK: u64 = 8;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("lcs", -3, "readonly", &[range(1, 1, 1, "RO access")], Store(lcs), "string",
        "Finds the longest common substring.")
        .syntax("key1 key2 [LEN] [IDX] [MINMATCHLEN min-match-len] [WITHMATCHLEN]"),
];

fn lcs(args: Args<'_>) -> Parsed<'_> {
    let keys = [args.at(1), args.at(2)];
    match lcs_form(args) {
        Ok(form @ LcsForm::Matches { .. }) => formatted(Lcs { keys, form }, reply_with_matches),
        Ok(form) => plain(Lcs { keys, form }),
        // Redis looks at the types of both keys before it reads the options.
        Err(error) => {
            parsed(Lcs { keys, form: LcsForm::Length }, ReplyShape::Late(error, Keyless::Same))
        }
    }
}

fn lcs_form(args: Args<'_>) -> Result<LcsForm, &'static str> {
    let (mut is_len, mut is_idx, mut len_min, mut with_len) = (false, false, 0, false);
    let mut index = 3;
    while index < args.count() {
        if args.is(index, "len") {
            is_len = true;
        } else if args.is(index, "idx") {
            is_idx = true;
        } else if args.is(index, "withmatchlen") {
            with_len = true;
        } else if args.is(index, "minmatchlen") && index + 1 < args.count() {
            index += 1;
            let len = parse_integer(args.at(index)).ok_or(NOT_AN_INTEGER)?;
            len_min = u64::try_from(len).unwrap_or(0);
        } else {
            return Err(SYNTAX_ERROR);
        }
        index += 1;
    }
    match (is_len, is_idx) {
        (true, true) => Err("ERR If you want both the length and indexes, please just use IDX."),
        (true, false) => Ok(LcsForm::Length),
        (false, true) => Ok(LcsForm::Matches { len_min, with_len }),
        (false, false) => Ok(LcsForm::Text),
    }
}

/// The reply with IDX: a map of the matches and the length.
fn reply_with_matches(outcome: Outcome) -> Reply {
    let Outcome::All(parts) = outcome else { return Reply::of(outcome) };
    let names = [Reply::text("matches"), Reply::text("len")];
    Reply::Map(names.into_iter().zip(parts.into_iter().map(Reply::of)).collect())
}

/// LCS → what its form says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lcs<'a> {
    pub keys: [&'a [u8]; 2],
    pub form: LcsForm,
}

/// The form in which LCS tells a common subsequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LcsForm {
    /// → `Value`, the bytes
    Text,
    /// → `Integer`
    Length,
    /// → `All`: its ranges, then its length. A range is `All`: the first and the last place in each
    /// value, and its length if `with_len`
    Matches {
        /// Shorter ranges are left out.
        len_min: u64,
        /// Tells the length of each range.
        with_len: bool,
    },
}

scope!(Lcs<'a> = keys { keys });
encoding!(Lcs<'a> = 8 { keys, form });
bindings!(Lcs<'_> {});

impl BorrowedForm<'_> for LcsForm {
    fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            LcsForm::Text => out.push(0),
            LcsForm::Length => out.push(1),
            LcsForm::Matches { len_min, with_len } => (2 + u8::from(with_len), len_min).encode(out),
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<LcsForm, Malformed> {
        Ok(match reader.u8("form of LCS")? {
            0 => LcsForm::Text,
            1 => LcsForm::Length,
            code @ (2 | 3) => {
                LcsForm::Matches { len_min: reader.u64("length")?, with_len: code == 3 }
            }
            _ => return Err(Malformed("form of LCS")),
        })
    }
}

impl<'a> Operation<'a> for Lcs<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(Level::FIRST, LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let [a, b] = self.keys.map(|key| estimate.size(key).len);
        // Longer strings are refused before they are compared.
        Cost::of_work(a.saturating_mul(b).saturating_mul(COMPARISON_WORK).min(SEARCH_WORK_MAX))
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let held = keys.find_all(&self.keys);
        if held.iter().flatten().any(|held| !held.is_text()) {
            return Err(Failure::NoTextsForLcs);
        }
        let value = |at: usize| held[at].as_ref().and_then(Record::content).unwrap_or_default();
        let cells = (value(0).len() + 1).saturating_mul(value(1).len() + 1);
        if cells <= CELLS_MAX {
            ReplyOverdraft::of_read(keys.node_memory(), keys.reserved())
                .take(cells * size_of::<u32>())?;
        }
        subsequence(value(0), value(1), self.form)
    }
}

/// The outcome of LCS for two values.
fn subsequence(a: Content<'_>, b: Content<'_>, form: LcsForm) -> Result<Outcome, Failure> {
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
        let lcs = |form| subsequence(a, b, form);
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
        assert_eq!(subsequence(long, long, LcsForm::Length), Err(Failure::TooLongForLcs));
        assert_eq!(subsequence(Content::default(), long, LcsForm::Length), Ok(Outcome::Integer(0)));
    }
}
