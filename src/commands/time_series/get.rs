//! TS.GET.

use nodesync_base::codec::ByteForm;
use nodesync_base::values::time_series::Sample;

use super::family::*;
use super::replies::sample_reply;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("ts.get", -2, READ, ACCESSED, get, "Returns the newest sample of a time series.")
        .syntax("key [LATEST]"),
];

fn get(args: Args<'_>) -> Parsed<'_> {
    let wants_latest = match args.count() {
        2 => false,
        3 if args.is(2, "latest") => true,
        3 => return Err(Reply::error("ERR TSDB: wrong 3rd argument")),
        _ => return Err(wrong_count("ts.get")),
    };
    formatted(TsGet { key: args.at(1), wants_latest }, |outcome| match outcome {
        Outcome::Nil => sample_reply(None),
        Outcome::Value(packed) => sample_reply(Sample::from_bytes(&packed).ok()),
        outcome => Reply::of(outcome),
    })
}

/// TS.GET → `Value` with the packed sample, or `Nil` for an empty series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TsGet<'a> {
    pub key: &'a [u8],
    pub wants_latest: bool,
}

scope!(TsGet<'a> = keys { key });
encoding!(TsGet<'a> = TIME_SERIES {} 2 { key, wants_latest });
bindings!(TsGet<'_> {});

impl<'a> Operation<'a> for TsGet<'a> {
    access!(Read);
    needs!(Root);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        if self.wants_latest {
            return keys.read_linked(&self.clone().into());
        }
        keys.see(self.key, |held| read_series(held, |series| Ok(outcome_of(series.last()))))
    }
}

fn outcome_of(sample: Option<Sample>) -> Outcome {
    sample.map_or(Outcome::Nil, |sample| Outcome::string(&sample.pack()))
}
