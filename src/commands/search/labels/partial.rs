//! One group's share of a query by labels.

use bytes::Bytes;
use nodesync_base::codec::{byte_form, put_bytes};
use nodesync_base::types::{Database, Record};
use nodesync_base::values::CollectionRef;
use nodesync_base::values::time_series::{Links, Sample, SeriesRef, open_bucket};
use nodesync_search::{Budget, Error};

use super::query::{LabelQuery, WantedLabels, WantedSamples};
use super::scope::{LabelScope, RemoteLink};
use crate::operation::may_have_links;
use crate::time_series::replies::check_empty_rows;

/// A sum over the readable series alone would look like the whole sum, so Redis refuses too.
const NOT_READABLE: &str = "ERR TSDB: current user doesn't have read permission to one or more \
    keys that match the specified filter";

/// The work for one series beside its samples, and for one that needs the disk.
const SERIES_WORK: u64 = 100;
const COLD_WORK: u64 = 10_000;

/// The series of one group, all after the same entry.
pub struct SeriesShard<'a> {
    pub scope: &'a LabelScope,
    /// True if this share answers for a stored name.
    pub covers: &'a dyn Fn(&[u8]) -> bool,
    /// With LATEST: the record of such a name.
    pub get: &'a dyn Fn(&[u8]) -> Option<Record>,
    /// True if the user may read a key.
    pub may_read: &'a dyn Fn(&[u8]) -> bool,
}

/// One group's share of the result.
#[derive(Debug, Default)]
pub struct LabelPartial {
    pub(super) series: Vec<SeriesResult>,
    /// The links whose buckets it lacks, or has read. `series` does not count if there are any.
    pub(super) links: Vec<RemoteLink>,
}

#[derive(Debug, Default)]
pub(super) struct SeriesResult {
    pub key: Bytes,
    /// The result of `WantedLabels::pack`. With GROUPBY, the value of that label.
    pub labels: Bytes,
    /// The packed rows.
    pub rows: Bytes,
}

byte_form!(struct LabelPartial { series, links });
byte_form!(struct SeriesResult { key, labels, rows });

impl LabelPartial {
    /// About its memory, which exceeds the length of its byte form.
    pub fn memory(&self) -> usize {
        let of_series = |it: &SeriesResult| it.key.len() + it.labels.len() + it.rows.len();
        size_of_val(self)
            + size_of_val(&self.series[..])
            + self.series.iter().map(of_series).sum::<usize>()
            + self.links.iter().map(RemoteLink::memory).sum::<usize>()
    }

    fn add_link(&mut self, link: RemoteLink, budget: &mut Budget<'_>) -> Result<(), Error> {
        budget.hold(link.memory())?;
        budget.push(&mut self.links, link)
    }
}

impl SeriesShard<'_> {
    /// The rule between two keys with its bucket, if this share has the source.
    fn read_link(
        &self,
        link: &RemoteLink,
        budget: &mut Budget<'_>,
    ) -> Result<Option<RemoteLink>, Error> {
        let stored = self.scope.database.qualify(&link.source);
        if !(self.covers)(&stored) {
            return Ok(None);
        }
        let source = (self.get)(&stored).filter(may_have_links);
        let source = source.map(|record| load(record, budget)).transpose()?;
        let source = source.as_ref().and_then(Record::collection);
        let open_bucket = source.and_then(|source| open_bucket(source, &link.destination));
        Ok(Some(RemoteLink { open_bucket, ..link.clone() }))
    }
}

impl LabelQuery<'_> {
    /// Computes a share from the records that the filter has found. A failed read of the disk is
    /// [raised](nodesync_base::values::cold::raise).
    pub fn run(
        &self,
        matches: Vec<Record>,
        shard: &SeriesShard<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<LabelPartial, Error> {
        let mut partial = LabelPartial::default();
        if shard.scope.reads_buckets {
            for link in &shard.scope.links {
                if let Some(link) = shard.read_link(link, budget)? {
                    partial.add_link(link, budget)?;
                }
            }
            return Ok(partial);
        }
        // Each record is dropped after its turn, so that appends need not copy it any more.
        for record in matches {
            let key = budget.copy(Database::split(record.key()).1)?;
            budget.spend(SERIES_WORK)?;
            let result = match ((shard.may_read)(&key), &self.samples) {
                (false, WantedSamples::None) => None,
                (false, _) => return Err(Error::new(NOT_READABLE)),
                (true, WantedSamples::None) => Some(SeriesResult { key, ..Default::default() }),
                (true, _) => self.read(key, &load(record, budget)?, shard, &mut partial, budget)?,
            };
            if let Some(result) = result {
                budget.hold(size_of_val(&result) + result.key.len())?;
                budget.push(&mut partial.series, result)?;
            }
        }
        if !partial.links.is_empty() {
            partial.series.clear();
        }
        Ok(partial)
    }

    /// The result for one series. `None` if it belongs to no group, or this round answers nothing.
    fn read(
        &self,
        key: Bytes,
        record: &Record,
        shard: &SeriesShard<'_>,
        partial: &mut LabelPartial,
        budget: &mut Budget<'_>,
    ) -> Result<Option<SeriesResult>, Error> {
        let series = record.collection().and_then(CollectionRef::series);
        let series = series.expect("the index and the records are of the same entry");
        let mut latest = None;
        if self.is_latest()
            && let Some(source) = Links::of(series.collection()).source
        {
            let known = shard.scope.link(&key, &source).cloned();
            let link =
                RemoteLink { destination: key.clone(), source: source.into(), open_bucket: None };
            match shard.read_link(&link, budget)?.or(known) {
                Some(link) => latest = link.open_bucket,
                None => partial.add_link(link, budget)?,
            }
        }
        budget.spend(series.packed_labels().len() as u64 / 8)?;
        let labels = match self.group_by {
            _ if !partial.links.is_empty() => return Ok(None),
            None => self.labels.pack(&mut series.labels(), budget)?,
            Some(group_by) => {
                let found = series.labels().find(|(name, _)| *name == group_by.label);
                let Some((_, value)) = found else { return Ok(None) };
                budget.hold(value.len())?;
                budget.copy_reserved(value)?
            }
        };
        let rows = self.rows(series, latest, budget)?;
        Ok(Some(SeriesResult { key, labels: labels.into(), rows: rows.into() }))
    }

    fn rows(
        &self,
        series: SeriesRef<'_>,
        latest: Option<Sample>,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<u8>, Error> {
        let WantedSamples::Range(range) = &self.samples else {
            // Of two samples with one timestamp this takes the stored one.
            let newest = latest.into_iter().chain(series.last()).max_by_key(|it| it.timestamp);
            return Ok(newest.map(|sample| sample.pack().to_vec()).unwrap_or_default());
        };
        let (mut rows, mut packed, mut work) = (series.range(range, latest), Vec::new(), 0);
        check_empty_rows(&rows).map_err(Error::new)?;
        while let Some(row) = rows.next_row() {
            budget.hold(row.0.len())?;
            budget.allocate(&mut packed, row.0.len())?;
            packed.extend_from_slice(row.0);
            budget.spend(1 + rows.work() - work)?;
            work = rows.work();
        }
        budget.spend(rows.work() - work)?;
        Budget::shrink(&mut packed);
        Ok(packed)
    }
}

impl<'a> WantedLabels<'a> {
    /// Encodes the wanted names and their values in turn. A missing label has the empty value.
    pub(super) fn pack(
        self,
        labels: &mut dyn Iterator<Item = (&'a [u8], &'a [u8])>,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<u8>, Error> {
        let (mut packed, mut shown) = (Vec::new(), Vec::new());
        match self {
            WantedLabels::None => {}
            WantedLabels::All => shown.extend(labels),
            WantedLabels::Selected(names) => {
                let all = Vec::from_iter(labels);
                for &name in names {
                    budget.spend(1 + all.len() as u64)?;
                    let exact = all.iter().find(|it| it.0 == name);
                    // Here, and only here, Redis ignores the case of a name.
                    let found =
                        exact.or_else(|| all.iter().find(|it| it.0.eq_ignore_ascii_case(name)));
                    budget.push(&mut shown, found.copied().unwrap_or((name, b"")))?;
                }
            }
        }
        let len = shown.iter().map(|it| 2 * size_of::<u32>() + it.0.len() + it.1.len()).sum();
        budget.hold(len)?;
        budget.allocate(&mut packed, len)?;
        for (name, value) in shown {
            put_bytes(&mut packed, name);
            put_bytes(&mut packed, value);
        }
        Ok(packed)
    }
}

fn load(record: Record, budget: &mut Budget<'_>) -> Result<Record, Error> {
    budget.spend(if record.is_cold() { COLD_WORK } else { SERIES_WORK })?;
    if record.is_stub() {
        budget.reserve(record.value_weight())?;
    }
    Ok(record.loaded())
}
