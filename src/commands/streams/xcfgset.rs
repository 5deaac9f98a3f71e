//! XCFGSET.

use nodesync_base::values::Step;

use super::args::{ArgReader, wrong};
use super::edit::*;
use super::outcomes::Answer;
use crate::collections::EditProperties;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("xcfgset", -2, "write fast", &[key(1, "RW update")], Store(xcfgset), "stream",
        "Sets how long and how many IDMP ids a stream remembers.")
        .syntax("key [IDMP-DURATION seconds] [IDMP-MAXSIZE count]"),
];

fn xcfgset(args: Args<'_>) -> Parsed<'_> {
    let mut words = ArgReader::new(args, 2);
    let (mut seconds, mut count) = (None, None);
    while words.len() > 0 {
        let (value, option, max, unit) = if words.is_at("idmp-duration") {
            (&mut seconds, "IDMP-DURATION", 86_400, "seconds")
        } else {
            (&mut count, "IDMP-MAXSIZE", 10_000, "entries")
        };
        let [word] = words.option(option).ok_or_else(syntax_error)?;
        let number = integer(word)?;
        if value.replace(number.cast_unsigned()).is_some() {
            return wrong(&format!("{option} specified multiple times"));
        }
        if !(1..=max).contains(&number) {
            return wrong(&format!("{option} must be between 1 and {max} {unit}"));
        }
    }
    if seconds.or(count).is_none() {
        return wrong("At least one parameter must be specified");
    }
    change(args.at(1), XCfgSet { seconds, count })
}

/// Sets how long and how many names of IDMP a stream remembers → `Done`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XCfgSet {
    pub seconds: Option<u64>,
    pub count: Option<u64>,
}

encoding!(XCfgSet = 5 { seconds, count });
bindings!(XCfgSet {});

impl<'a> ChangesStream<'a> for XCfgSet {
    fn properties(&self) -> EditProperties {
        bulk(CHEAP)
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.add(key, Kind::Stream, row_size(0))
    }

    fn apply(&self, editor: &mut Editor<'_>) -> Answer {
        let head = editor.existing_head()?;
        let seconds = self.seconds.unwrap_or(head.once_seconds);
        let count = self.count.unwrap_or(head.once_count);
        if (seconds, count) != (head.once_seconds, head.once_count) {
            editor.stream.forget_all();
            editor.take("xcfgset", Step::Configure { seconds, count });
        }
        Ok(Outcome::Done)
    }
}
