//! TS.MADD.

use std::borrow::Cow;
use std::collections::BTreeMap;

use nodesync_base::values::time_series::Sample;

use super::edit::{LATE_WORK, SeriesChange, SeriesEdit, cost_to_add, unpack_samples};
use super::family::*;
use super::pending::{Pending, RULE_WORK_MAX, TOO_MUCH_RULE_WORK};
use super::write::edit_series;
use crate::collections::BULK_MIN;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("ts.madd", -4, "write denyoom", &[range(1, -1, 3, "RW access update")], madd,
        "Atomically adds samples to one or more time series.").syntax("(key timestamp value)..."),
];

/// The samples of a shorter command take less than half a second, even if all are late.
const SHORT_LEN_MAX: usize = 16 * BULK_MIN * Sample::LEN;

fn madd(args: Args<'_>) -> Parsed<'_> {
    if args.count() % 3 != 1 {
        return Err(wrong_count("ts.madd"));
    }
    let mut runs: Vec<(&[u8], u32)> = Vec::new();
    let mut samples = Vec::with_capacity(args.count() / 3 * Sample::LEN);
    for at in (1..args.count()).step_by(3) {
        samples.extend_from_slice(&parse_sample(args.at(at + 1), args.at(at + 2)).pack());
        match runs.last_mut() {
            Some((key, count)) if *key == args.at(at) => *count += 1,
            _ => runs.push((args.at(at), 1)),
        }
    }
    plain(TsMAdd { at: None, runs, samples: samples.into() })
}

/// TS.MADD → `All` with the timestamp or the error of each sample.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TsMAdd<'a> {
    /// The time for `*`; `None` for that of the log.
    pub at: Option<UnixTime>,
    /// A key, and the number of the consecutive samples that go to it.
    pub runs: Vec<(&'a [u8], u32)>,
    /// The packed samples of all runs.
    pub samples: Cow<'a, [u8]>,
}

scope!(TsMAdd<'a> = keys { runs });
encoding!(TsMAdd<'a> = TIME_SERIES {} 1 { at, runs, samples });
bindings!(TsMAdd<'_> { at: Time });

impl<'a> TsMAdd<'a> {
    /// The key and the packed samples of each run.
    pub fn each_run(&self) -> impl Iterator<Item = (&'a [u8], &[u8])> {
        let mut rest = &self.samples[..];
        self.runs.iter().map_while(move |&(key, count)| {
            Some((key, rest.split_off(..count as usize * Sample::LEN)?))
        })
    }

    /// The edit for one run.
    pub fn edit<'e>(&self, packed: &'e [u8]) -> SeriesEdit<'e> {
        SeriesEdit { at: self.at, change: Box::new(SeriesChange::AddAll(packed)) }
    }

    /// The number of the samples that are older than a stored or an earlier one of their key.
    fn late_count(&self, stored: &dyn Sizes) -> u64 {
        let stored_newest = |held: &Record| {
            held.collection()
                .and_then(|rows| rows.series()?.last())
                .map_or(0, |last| last.timestamp)
        };
        let (mut positions, mut newest, mut count) = (BTreeMap::new(), Vec::<u64>::new(), 0);
        for (key, packed) in self.each_run() {
            let at = *positions.entry(key).or_insert(newest.len());
            newest
                .resize_with(positions.len(), || stored.measure(key, &stored_newest).unwrap_or(0));
            for sample in unpack_samples(packed).filter(|it| sample_error(*it).is_none()) {
                count += u64::from(sample.timestamp < newest[at]);
                newest[at] = newest[at].max(sample.timestamp);
            }
        }
        count
    }

    fn add_all(&self, keys: &mut impl Keyspace) -> Outcome {
        let mut outcomes = Vec::with_capacity(self.samples.len() / Sample::LEN);
        let mut rule_work = 0;
        for (key, packed) in self.each_run() {
            let outcome = match rule_work {
                RULE_WORK_MAX.. => error(TOO_MUCH_RULE_WORK),
                _ => edit_series(keys, key, self.edit(packed)).unwrap_or_else(Outcome::Failed),
            };
            rule_work += Pending::work_in(&outcome);
            push_outcomes(&mut outcomes, packed, outcome);
        }
        Outcome::All(outcomes)
    }
}

/// Appends one outcome for each sample of a run.
fn push_outcomes(outcomes: &mut Vec<Outcome>, packed: &[u8], of_run: Outcome) {
    if let Outcome::All(each) = of_run {
        return outcomes.extend(each);
    }
    // Redis checks the arguments of a sample before its key.
    let of_sample = |sample| sample_error(sample).map_or_else(|| of_run.clone(), error);
    outcomes.extend(unpack_samples(packed).map(of_sample));
}

impl<'a> Operation<'a> for TsMAdd<'a> {
    access!(Write);

    fn needs(&self, visit: Needs<'_>) {
        self.each_run().for_each(|(key, packed)| visit(key, Need::Edit(&self.edit(packed).into())));
    }

    fn properties(&self) -> Properties {
        let is_long = self.samples.len() > BULK_MIN * Sample::LEN;
        Properties::new(LEVEL, GROWS | RECOMPUTES | if is_long { LONG } else { CHEAP })
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        // Even the best case cannot avoid the chunks of late samples. The worst one has them all.
        let counts_late = estimate.is_best_case && self.samples.len() > SHORT_LEN_MAX;
        let late_count = if counts_late { self.late_count(&estimate.stored) } else { 0 };
        self.each_run().fold(Cost::of_work(late_count * LATE_WORK), |sum, (key, packed)| {
            sum + cost_to_add(key, packed.len() / Sample::LEN, 0, estimate)
        })
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        if self.runs.len() == 1 {
            return Ok(self.add_all(keys));
        }
        Ok(keys.atomically(|keys| self.add_all(keys)))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }

    fn split(&self, part: Part<'_>) -> Option<Outcome> {
        let mut outcomes = Vec::new();
        for (key, packed) in self.each_run() {
            let runs = vec![(key, (packed.len() / Sample::LEN) as u32)];
            let run = TsMAdd { at: self.at, runs, samples: packed.into() };
            push_outcomes(&mut outcomes, packed, part(run.into()));
        }
        Some(Outcome::All(outcomes))
    }
}
