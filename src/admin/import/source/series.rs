//! The time series of the server that `--from-redis` copies.
//!
//! No command shows the totals of a rule's open bucket. So they are computed from the samples, and
//! checked against `TS.GET … LATEST`: the rule may be younger than the bucket, or the retention
//! shorter.

use nodesync_base::types::abridged;
use nodesync_base::values::time_series::{
    Aggregator, BucketTotals, DuplicatePolicy, Float, Links, OpenBucket, Options, PART_SAMPLES,
    Rule, Sample,
};
use nodesync_base::values::{Collection, CollectionRef};
use nodesync_client::Reply;

use super::{Attempt, Copying, Expiry, Key, words};
use crate::admin::Failure;
use crate::admin::reply::{self, bytes, field, items, number, word};
use crate::admin::transfer::{Content, Item};

/// Two servers round a variance differently, by up to this part of it.
const ROUNDING_MAX: f64 = 1e-6;

impl Copying<'_> {
    /// Copies a series whose key is watched.
    pub(super) fn try_series(&mut self, key: &Key) -> Result<Attempt, Failure> {
        // In Redis, TS.INFO counts as a change for WATCH. So only the samples are read under the
        // watch, and two equal descriptions vouch for the rest.
        let describe = words("TS.INFO", key);
        let first =
            self.ask_all(&[describe.clone(), vec!["UNWATCH".into()], words("WATCH", key)])?;
        let info = first.first().ok_or_else(|| self.strange())?;
        let read = self.read_series(key, info);
        // A command also fails if the key has gone meanwhile.
        let deadline = match self.end_watch(key)? {
            None => return Ok(Attempt::Changed),
            Some(Expiry::Gone) => return Ok(Attempt::Gone),
            Some(Expiry::Live(deadline)) => deadline,
        };
        let (mut part, recent, mut links) = read?;
        let latest = |rule: &Rule| vec!["TS.GET".into(), rule.destination.clone(), "LATEST".into()];
        let last =
            self.ask_all(&Vec::from_iter(links.rules.iter().map(latest).chain([describe])))?;
        if last.last() != Some(info) {
            return Ok(Attempt::Changed);
        }
        for (rule, latest) in links.rules.iter_mut().zip(&last) {
            if let Some(text) = latest.error() {
                return Err(self.refused(text));
            }
            if resume(rule, recent.as_ref(), sample_of(latest)) {
                continue;
            }
            let (key, destination) = (abridged(key), abridged(&rule.destination));
            self.found.leave_out(format_args!(
                "the open bucket of the rule from {key} to {destination}, which will summarize the \
                 retained samples instead: an RDB file or --follow brings it exactly"
            ));
        }
        links.store(&mut part);
        let (key, value) = (key.clone(), Content::Elements(part));
        self.target.add(&Item { key, value, deadline, has_more: false })?;
        Ok(Attempt::Copied)
    }

    /// Writes all parts but the last. Returns that, the recent samples, and the links.
    fn read_series(
        &mut self,
        key: &Key,
        info: &Reply,
    ) -> Result<(Collection, Collection, Links), Failure> {
        if let Some(text) = info.error() {
            return Err(self.refused(text));
        }
        let (empty, links) = series_of(info).zip(links_of(info)).ok_or_else(|| self.strange())?;
        let newest = number(field(info, "lastTimestamp")).ok_or_else(|| self.strange())?;
        let longest = links.rules.iter().map(|rule| rule.duration).max();
        let recent_from = newest.saturating_sub(longest.unwrap_or(0));
        // The samples of the open buckets, and one before them for `twa`.
        let (mut recent, mut from) = (empty.clone(), 0);
        loop {
            let (mut part, samples) = (empty.clone(), self.samples(key, from, newest)?);
            let older = samples.partition_point(|sample| sample.timestamp < recent_from);
            recent.series_mut().extend(&samples[older.saturating_sub(1)..]);
            if !part.series_mut().extend(&samples) {
                return Err(self.strange());
            }
            match samples.last() {
                Some(last) if (from..newest).contains(&last.timestamp) => from = last.timestamp + 1,
                _ => return Ok((part, recent, links)),
            }
            self.target.add_part(key, &Content::Elements(part))?;
        }
    }

    /// The samples of one part.
    fn samples(&mut self, key: &Key, from: u64, to: u64) -> Result<Vec<Sample>, Failure> {
        let [from, to, count] =
            [from, to, PART_SAMPLES as u64].map(|it| it.to_string().into_bytes());
        let page = self.ask(&[&b"TS.RANGE"[..], key, &from, &to, b"COUNT", &count])?;
        items(&page).iter().map(|item| sample_of(item).ok_or_else(|| self.strange())).collect()
    }
}

/// Gives a rule its open bucket, whose value at the source is `latest`. False if that is not exact.
fn resume(rule: &mut Rule, recent: CollectionRef<'_>, latest: Option<Sample>) -> bool {
    let series = recent.series().expect("the caller has made one");
    let Some((newest, latest)) = series.last().zip(latest) else { return true };
    let (start, mut cursor) = (*rule.bucket(newest.timestamp).start(), series.cursor());
    // Then the rule has seen no sample yet.
    if latest.timestamp != start {
        return true;
    }
    let before = start.checked_sub(1).and_then(|end| cursor.find_number(0..=end, true));
    let earlier = newest.timestamp.checked_sub(1).map(|end| cursor.accumulate(start..=end));
    rule.open =
        Some(OpenBucket { earlier: earlier.unwrap_or_default(), has_newest: false, before });
    let own = rule.open_sample(newest).unwrap_or_default();
    if own == latest {
        return true;
    }
    let mut totals = BucketTotals { count: 1, ..BucketTotals::default() };
    match rule.aggregator {
        Aggregator::Min => totals.min = latest.value,
        Aggregator::Max => totals.max = latest.value,
        Aggregator::Sum => totals.sum = latest.value,
        Aggregator::First => totals.first = latest,
        Aggregator::Count | Aggregator::CountAll => totals.count = latest.value as u64,
        _ => return (own.value - latest.value).abs() <= ROUNDING_MAX * latest.value.abs(),
    }
    rule.set_totals(&totals);
    true
}

fn sample_of(pair: &Reply) -> Option<Sample> {
    reply::sample(pair).map(|(timestamp, value)| Sample { timestamp, value })
}

/// A series with the options and the labels in a reply to TS.INFO.
fn series_of(info: &Reply) -> Option<Collection> {
    let text = |name: &str| field(info, name).map(word).filter(|text| !text.is_empty());
    // Versions before 1.12 have no IGNORE.
    let difference = text("ignoreMaxValDiff").unwrap_or_else(|| "0".into());
    let options = Options {
        retention_ms: number(field(info, "retentionTime"))?,
        chunk_size: number(field(info, "chunkSize"))?.try_into().ok()?,
        is_compressed: text("chunkType")? != b"uncompressed",
        duplicate_policy: match text("duplicatePolicy") {
            Some(name) => Some(DuplicatePolicy::named(&name)?),
            None => None,
        },
        ignore: (
            number(field(info, "ignoreMaxTimeDiff")).unwrap_or(0),
            Float(str::from_utf8(&difference).ok()?.parse().ok()?),
        ),
    };
    let label = |pair: &Reply| Some([word(items(pair).first()?), word(items(pair).get(1)?)]);
    let labels: Option<Vec<_>> = items(field(info, "labels")?).iter().map(label).collect();
    Collection::new_series(options, &labels?)
}

fn links_of(info: &Reply) -> Option<Links> {
    let rule_of = |rule: &Reply| {
        let [destination, duration, aggregator, alignment @ ..] = items(rule) else { return None };
        let (aggregator, alignment) =
            (Aggregator::named(&word(aggregator))?, number(alignment.first()));
        Rule::checked(
            word(destination),
            aggregator,
            number(Some(duration))?,
            alignment.unwrap_or(0),
        )
    };
    let rules = items(field(info, "rules")?).iter().map(rule_of).collect::<Option<_>>()?;
    Some(Links { source: bytes(field(info, "sourceKey")).map(Vec::from), rules })
}
