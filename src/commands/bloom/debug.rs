//! BF.DEBUG.

use nodesync_base::values::bloom::{Bloom, SubFilterInfo};

use super::filter::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("bf.debug", 2, READ, ACCESSED, |args| plain(BfDebug { key: args.at(1) }),
        "Returns the sizes of each sub-filter of a Bloom filter as text.")
        .syntax("key"),
];

/// BF.DEBUG → `All` with a line for the filter, and one for each sub-filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BfDebug<'a> {
    pub key: &'a [u8],
}

scope!(BfDebug<'a> = keys { key });
encoding!(BfDebug<'a> = BLOOM {} 6 { key });
bindings!(BfDebug<'_> {});

/// A rate between 0 and 1 as C prints it with `%g`: at most six digits, and an exponent below 1e-4.
fn as_in_c(rate: f64) -> String {
    let scientific = format!("{rate:.5e}");
    match scientific.split_once("e-") {
        Some((digits, exponent)) if !matches!(exponent, "1" | "2" | "3" | "4") => {
            format!("{}e-{exponent:0>2}", digits.trim_end_matches('0').trim_end_matches('.'))
        }
        _ => scientific.parse().unwrap_or(rate).to_string(),
    }
}

fn line(SubFilterInfo { len, hashes, capacity, items, error_rate }: SubFilterInfo) -> String {
    let (bits, ratio) = (8 * len as u64, as_in_c(error_rate));
    format!(
        "bytes:{len} bits:{bits} hashes:{hashes} hashwidth:64 capacity:{capacity} size:{items} \
         ratio:{ratio}"
    )
}

impl<'a> Operation<'a> for BfDebug<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        read_sketch(keys, self.key, false, |filter: &Bloom| {
            let first = format!("size:{}", filter.layout().items());
            let lines = std::iter::once(first).chain(filter.layout().sub_filters().map(line));
            Outcome::All(lines.map(|line| Outcome::string(line.as_bytes())).collect())
        })
    }
}
