//! TS.CREATERULE and TS.DELETERULE. Both consist only of steps.

use nodesync_base::values::time_series::{Aggregator, RULES_MAX};

use super::steps::*;
use crate::prelude::*;
use crate::time_series::family::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("ts.createrule", -6, "write denyoom", &[range(1, 1, 1, "RW access update")], create_rule,
        "Makes one time series the compaction of another.")
        .syntax("source destination AGGREGATION aggregator duration [alignment]"),
    row("ts.deleterule", 3, "write", &[range(1, 1, 1, "RW access update")], delete_rule,
        "Deletes a compaction rule, and keeps its destination.").syntax("source destination"),
];

fn create_rule(args: Args<'_>) -> Parsed<'_> {
    if args.count() > 7 || !args.is(3, "aggregation") {
        return Err(wrong_count("ts.createrule"));
    }
    let buckets = parse_buckets(args).map_err(Reply::error)?;
    let (source, destination) = (args.at(1), args.at(2));
    if source == destination {
        return Err(Reply::error(
            "ERR TSDB: the source key and destination key should be different",
        ));
    }
    plain(TsCreateRule { source, destination, buckets })
}

fn parse_buckets(args: Args<'_>) -> Result<Buckets, &'static str> {
    let duration = parse_integer(args.at(5)).ok_or("ERR TSDB: Couldn't parse AGGREGATION")?;
    let aggregator = Aggregator::named(args.at(4)).ok_or("ERR TSDB: Unknown aggregation type")?;
    if duration <= 0 {
        return Err("ERR TSDB: bucketDuration must be greater than zero");
    }
    let alignment = if args.count() == 7 { parse_millis(args.at(6)) } else { Some(0) };
    let alignment = alignment.ok_or("ERR TSDB: Couldn't parse alignTimestamp")?;
    Ok(Buckets { aggregator, duration: duration.cast_unsigned(), alignment })
}

fn delete_rule(args: Args<'_>) -> Parsed<'_> {
    plain(TsDeleteRule { source: args.at(1), destination: args.at(2) })
}

/// TS.CREATERULE → `Done`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TsCreateRule<'a> {
    pub source: &'a [u8],
    pub destination: &'a [u8],
    buckets: Buckets,
}

scope!(TsCreateRule<'a> = keys { source, destination });
encoding!(TsCreateRule<'a> = TIME_SERIES {} 20 { source, destination, buckets });
bindings!(TsCreateRule<'_> {});

impl TsCreateRule<'_> {
    pub(super) fn take_steps(&self, step: Step<'_>) -> Ran {
        let TsCreateRule { source, destination, buckets } = *self;
        // Both reads share a round trip between groups.
        let at_source = take_step(step, &LinkRead { key: source }.into())?;
        let at_destination = take_step(step, &LinkRead { key: destination }.into())?;
        let Some(stored) = LinkedSeries::of(&at_source) else { return Ok(at_source) };
        let live = live_links(step, source, &stored.links)?;
        if live.source.is_some() {
            return Ok(error("ERR TSDB: the source key already has a source rule"));
        }
        let Some(other) = LinkedSeries::of(&at_destination) else { return Ok(at_destination) };
        let other = live_links(step, destination, &other.links)?;
        if !other.rules.is_empty() {
            return Ok(error("ERR TSDB: the destination key already has a dst rule"));
        }
        if other.source.is_some() {
            return Ok(error("ERR TSDB: the destination key already has a src rule"));
        }
        if live.rules.len() >= RULES_MAX {
            return Ok(error(&format!("ERR TSDB: a series has at most {RULES_MAX} rules")));
        }
        for dead in stored.links.rules.iter().filter(|it| live.rule_to(&it.destination).is_none()) {
            LinkChange::PruneRule.make(step, source, &dead.destination)?;
        }
        LinkChange::AddRule(buckets).make(step, source, destination)?;
        LinkChange::SetSource.make(step, destination, source)?;
        Ok(Outcome::Done)
    }
}

impl<'a> Operation<'a> for TsCreateRule<'a> {
    access!(Write);
    needs!(Root);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, GROWS)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        cost_to_link(self.source, self.destination, estimate)
            + cost_to_link(self.destination, self.source, estimate)
    }

    /// Only a prediction runs it without its steps, and the log then refutes that.
    fn write(&self, _: &mut impl Keyspace) -> Ran {
        Ok(Outcome::Nil)
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}

/// TS.DELETERULE → `Done`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TsDeleteRule<'a> {
    pub source: &'a [u8],
    pub destination: &'a [u8],
}

scope!(TsDeleteRule<'a> = keys { source, destination });
encoding!(TsDeleteRule<'a> = TIME_SERIES {} 21 { source, destination });
bindings!(TsDeleteRule<'_> {});

impl TsDeleteRule<'_> {
    pub(super) fn take_steps(&self, step: Step<'_>) -> Ran {
        let TsDeleteRule { source, destination } = *self;
        let at_source = take_step(step, &LinkRead { key: source }.into())?;
        let other = LinkedSeries::read(step, destination)?.links;
        let Some(stored) = LinkedSeries::of(&at_source) else { return Ok(at_source) };
        if stored.links.rule_to(name_of(destination)).is_none()
            || other.source.as_deref() != Some(name_of(source))
        {
            return Ok(error("ERR TSDB: compaction rule does not exist"));
        }
        LinkChange::RemoveRule.make(step, source, destination)?;
        LinkChange::RemoveSource.make(step, destination, source)?;
        Ok(Outcome::Done)
    }
}

impl<'a> Operation<'a> for TsDeleteRule<'a> {
    access!(Write);
    needs!(Root);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    /// Only a prediction runs it without its steps, and the log then refutes that.
    fn write(&self, _: &mut impl Keyspace) -> Ran {
        Ok(Outcome::Nil)
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}
