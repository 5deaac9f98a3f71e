//! The reply to a query by labels. GROUPBY reduces here, in the order of the keys, so that a sum
//! has the same bits whichever groups hold its series.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use nodesync_base::codec::Reader;
use nodesync_base::values::time_series::{
    Accumulator, Aggregator, Neighbours, RangeQuery, RangeRow, Sample,
};
use nodesync_search::{Budget, Error};

use super::partial::{LabelPartial, SeriesResult};
use super::query::{GroupBy, LabelQuery, WantedLabels, WantedSamples};
use super::scope::LabelScope;
use crate::search::replies::bulk;
use crate::table::Reply;
use crate::time_series::replies::{SampleRows, sample_reply};

/// About the memory of a string in a reply, beside its bytes.
const STRING_BYTES: usize = size_of::<Reply>() + 48;

/// About the memory of the arrays and maps around the samples of one series.
const SERIES_BYTES: usize = 8 * size_of::<Reply>();

/// The result of one round of a query.
#[derive(Debug)]
pub enum LabelResponse {
    /// The client's reply.
    Reply(Reply),
    /// The query runs again with this scope.
    Repeat(LabelScope),
}

impl LabelQuery<'_> {
    /// Makes the result from the shares of all groups. The budget holds the memory of the reply.
    pub fn merge(
        &self,
        partials: Vec<LabelPartial>,
        scope: &LabelScope,
        is_resp3: bool,
        budget: &mut Budget<'_>,
    ) -> Result<LabelResponse, Error> {
        let (series, links) = partials.into_iter().map(|it| (it.series, it.links)).unzip();
        let (mut all, links) = (budget.concat::<SeriesResult>(series)?, budget.concat(links)?);
        if scope.reads_buckets || !links.is_empty() {
            return scope.next(links, budget).map(LabelResponse::Repeat);
        }
        budget.sort(&mut all, &|one, other| match self.group_by {
            Some(_) => (&one.labels, &one.key).cmp(&(&other.labels, &other.key)),
            None => one.key.cmp(&other.key),
        })?;
        let mut builder = ReplyBuilder { query: self, is_resp3, budget, entries: Vec::new() };
        match (&self.samples, self.group_by) {
            (WantedSamples::None, _) => {
                return Ok(LabelResponse::Reply(Reply::Set(builder.keys(&all)?)));
            }
            (WantedSamples::Range(range), Some(group_by)) => {
                for group in all.chunk_by(|one, other| one.labels == other.labels) {
                    builder.add_group(group, range, group_by)?;
                }
            }
            _ => all.into_iter().try_for_each(|series| builder.add_series(&series))?,
        }
        let entries = builder.entries;
        Ok(LabelResponse::Reply(if is_resp3 {
            Reply::Keyed(entries)
        } else {
            Reply::Array(entries)
        }))
    }
}

struct ReplyBuilder<'a, 'b> {
    query: &'a LabelQuery<'a>,
    is_resp3: bool,
    budget: &'a mut Budget<'b>,
    /// In RESP2 one array for each series. In RESP3 names and arrays in turn.
    entries: Vec<Reply>,
}

impl ReplyBuilder<'_, '_> {
    fn add_series(&mut self, series: &SeriesResult) -> Result<(), Error> {
        let mut parts = vec![self.labels(&series.labels)?];
        if matches!(self.query.samples, WantedSamples::Newest { .. }) {
            parts.push(sample_reply(series.rows.first_chunk().map(Sample::unpack)));
            return self.add(&series.key, parts);
        }
        let (aggregators, mut rows) = (self.query.aggregators(), SampleRows::default());
        if self.is_resp3 {
            parts.push(names("aggregators", aggregators));
        }
        for row in series.rows.chunks_exact(size_of::<u64>() * (1 + aggregators.len().max(1))) {
            self.budget.hold(rows.push(RangeRow(row)) as usize)?;
            self.budget.spend(2)?;
        }
        parts.push(Reply::Elements(rows.finish()));
        self.add(&series.key, parts)
    }

    fn add_group(
        &mut self,
        group: &[SeriesResult],
        range: &RangeQuery,
        GroupBy { label, reducer }: GroupBy<'_>,
    ) -> Result<(), Error> {
        let value = &group[0].labels[..];
        let sources = self.budget.collect(group.iter().map(|it| &it.key[..]))?.join(&b',');
        let labels: [(&[u8], &[u8]); 3] = [
            (label, value),
            (b"__reducer__", reducer.name().as_bytes()),
            (b"__source__", &sources),
        ];
        // RESP3 has places of its own for the last two.
        let is_short = self.is_resp3 && matches!(self.query.labels, WantedLabels::All);
        let labels = &mut labels.into_iter().take(if is_short { 1 } else { 3 });
        let labels = self.query.labels.pack(labels, self.budget)?;
        let mut parts = vec![self.labels(&labels)?];
        if self.is_resp3 {
            parts.push(names("reducers", &[reducer]));
            parts.push(Reply::fields([("sources", Reply::Array(self.keys(group)?))]));
        }
        parts.push(reduce(group, range, reducer, self.budget)?);
        self.add(&[label, value].join(&b'='), parts)
    }

    fn add(&mut self, name: &[u8], mut parts: Vec<Reply>) -> Result<(), Error> {
        self.budget.hold(SERIES_BYTES)?;
        let name = self.string(name)?;
        if self.is_resp3 {
            self.budget.push(&mut self.entries, name)?;
        } else {
            parts.insert(0, name);
        }
        self.budget.push(&mut self.entries, Reply::Array(parts))
    }

    fn keys(&mut self, all: &[SeriesResult]) -> Result<Vec<Reply>, Error> {
        let mut keys = self.budget.list(all.len())?;
        for series in all {
            keys.push(self.string(&series.key)?);
        }
        Ok(keys)
    }

    fn labels(&mut self, packed: &[u8]) -> Result<Reply, Error> {
        let (mut reader, mut items) = (Reader::new(packed), Vec::new());
        while let (Ok(name), Ok(value)) = (reader.bytes("label"), reader.bytes("value")) {
            let (name, string) = (self.string(name)?, self.string(value)?);
            self.budget.allocate(&mut items, 2)?;
            items.extend([name, if value.is_empty() { Reply::Null } else { string }]);
        }
        Ok(Reply::Keyed(items))
    }

    fn string(&mut self, bytes: &[u8]) -> Result<Reply, Error> {
        self.budget.spend(10)?;
        self.budget.hold(STRING_BYTES + bytes.len()).map(|()| bulk(bytes))
    }
}

fn names(title: &'static str, aggregators: &[Aggregator]) -> Reply {
    let names = aggregators.iter().map(|it| Reply::text(it.name())).collect();
    Reply::fields([(title, Reply::Array(names))])
}

/// One sample for each timestamp that a series of the group has.
fn reduce(
    group: &[SeriesResult],
    range: &RangeQuery,
    reducer: Aggregator,
    budget: &mut Budget<'_>,
) -> Result<Reply, Error> {
    let mut rests: Vec<&[[u8; Sample::LEN]]> =
        budget.collect(group.iter().map(|series| series.rows.as_chunks().0))?;
    let rank = |rest: &[[u8; Sample::LEN]], at: usize| {
        let timestamp = Sample::unpack(rest.first()?).timestamp;
        Some(Reverse((if range.is_reversed { !timestamp } else { timestamp }, at)))
    };
    let firsts = rests.iter().enumerate().filter_map(|(at, rest)| rank(rest, at));
    let mut heap = BinaryHeap::from(budget.collect(firsts)?);
    let (mut rows, mut accumulator) = (SampleRows::default(), Accumulator::default());
    let mut count_left = range.count.unwrap_or(u64::MAX);
    while count_left > 0
        && let Some(Reverse((own, at))) = heap.pop()
    {
        budget.spend(5)?;
        let sample = Sample::unpack(&rests[at][0]);
        rests[at] = &rests[at][1..];
        heap.extend(rank(rests[at], at));
        accumulator.add(sample);
        if heap.peek().is_none_or(|Reverse((next, _))| *next != own) {
            let value = match reducer {
                // The sum of an empty bucket is 0, but not that of a group.
                Aggregator::Sum if accumulator.is_empty_for(reducer) => f64::NAN,
                _ => accumulator.value(reducer, &Neighbours::default()),
            };
            budget.hold(rows.push(RangeRow(&Sample { value, ..sample }.pack())) as usize)?;
            (accumulator, count_left) = (Accumulator::default(), count_left - 1);
        }
    }
    Ok(Reply::Elements(rows.finish()))
}
