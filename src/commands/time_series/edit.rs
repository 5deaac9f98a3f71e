//! A change of one series.

use nodesync_base::values::time_series::{
    Added, CHUNK_LEN_MAX, Compactions, DuplicatePolicy, Float, PART_SAMPLES, REWRITTEN_SAMPLES_MAX,
    Refused, Rule, Sample, SeriesMut, SeriesRef, TIMESTAMP_MAX,
};

use super::family::*;
use super::pending::{COMPACTION_WORK, Pending, RULE_WORK_MAX, TOO_MUCH_RULE_WORK};
use super::settings::SeriesSettings;
use crate::collections::{BULK_MIN, CollectionEdit, EditContext, EditProperties, Edited, Words};
use crate::prelude::*;

/// The work to append a sample.
const APPEND_WORK: u64 = 512;

/// The work of a sample that decompresses an older chunk, and compresses it again.
pub const LATE_WORK: u64 = 2 * REWRITTEN_SAMPLES_MAX as u64 * SAMPLE_WORK;

/// The most bytes by which an appended sample lengthens a series, with its part of a new chunk.
const SAMPLE_BYTES: u64 = 24;

/// The most bytes of a head without samples, and of the start of a chunk.
const HEAD_BYTES: u64 = 160;

/// A change of a series at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeriesEdit<'a> {
    /// The time for `*`; `None` for that of the log. A script keeps the time that it has seen.
    pub at: Option<UnixTime>,
    pub change: Box<SeriesChange<'a>>,
}

/// The command in a [`SeriesEdit`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SeriesChange<'a> {
    /// TS.CREATE → `Done`.
    Create(SeriesSettings<'a>),
    /// TS.ALTER → `Done`.
    Alter(SeriesSettings<'a>),
    /// TS.ADD → `Integer`, the timestamp. The settings serve only to create the series.
    Add { sample: Sample, policy: Option<DuplicatePolicy>, settings: SeriesSettings<'a> },
    /// Packed samples of TS.MADD → the outcome of the only one, or `All` with one for each.
    AddAll(&'a [u8]),
    /// TS.INCRBY and TS.DECRBY → `Integer`, the timestamp.
    IncrBy { sample: Sample, is_decrement: bool, settings: SeriesSettings<'a> },
    /// TS.DEL → `Integer`, the number of the deleted samples.
    Delete { from: u64, to: u64 },
    /// TS.LOADCHUNK → `Done`. The words together encode a part of a series.
    LoadChunk(Vec<&'a [u8]>),
}

encoding!(SeriesEdit<'a> = 33 { at, change });
bindings!(SeriesEdit<'_> { at: Time });
borrowed_form!(enum SeriesChange<'a> {
    0 Create(settings), 1 Alter(settings), 2 Add { sample, policy, settings }, 3 AddAll(samples),
    4 IncrBy { sample, is_decrement, settings }, 5 Delete { from, to }, 40 LoadChunk(words),
});

/// The samples of an `AddAll`.
pub fn unpack_samples(packed: &[u8]) -> impl Iterator<Item = Sample> {
    packed.as_chunks().0.iter().map(Sample::unpack)
}

impl<'a> SeriesChange<'a> {
    /// The name of its command, which is also its keyspace event.
    pub fn name(&self) -> &'static str {
        match self {
            SeriesChange::Create(_) => "ts.create",
            SeriesChange::Alter(_) => "ts.alter",
            SeriesChange::Add { .. } | SeriesChange::AddAll(_) => "ts.add",
            SeriesChange::IncrBy { is_decrement: false, .. } => "ts.incrby",
            SeriesChange::IncrBy { is_decrement: true, .. } => "ts.decrby",
            SeriesChange::Delete { .. } => "ts.del",
            SeriesChange::LoadChunk(_) => "ts.loadchunk",
        }
    }

    /// The samples in its arguments.
    pub fn samples(&self) -> impl Iterator<Item = Sample> + use<'a> {
        let (one, packed): (_, &'a [u8]) = match *self {
            SeriesChange::Add { sample, .. } | SeriesChange::IncrBy { sample, .. } => {
                (Some(sample), &[])
            }
            SeriesChange::AddAll(packed) => (None, packed),
            _ => (None, &[]),
        };
        unpack_samples(packed).chain(one)
    }

    fn settings(&self) -> Option<&SeriesSettings<'a>> {
        match self {
            SeriesChange::Create(settings)
            | SeriesChange::Alter(settings)
            | SeriesChange::Add { settings, .. }
            | SeriesChange::IncrBy { settings, .. } => Some(settings),
            _ => None,
        }
    }

    /// True if it may remove any number of chunks by its arguments.
    pub(super) fn removes_range(&self) -> bool {
        match self {
            SeriesChange::Alter(settings) => settings.retention_ms.is_some(),
            change => matches!(change, SeriesChange::Delete { .. }),
        }
    }

    /// The number of its samples that are older than the newest one of a series.
    fn late_count(&self, series: SeriesRef<'_>) -> usize {
        let newest = series.last().map_or(0, |last| last.timestamp);
        self.samples().filter(|sample| sample.timestamp < newest).count()
    }
}

impl<'a> SeriesEdit<'a> {
    /// This change at the time of the log.
    pub fn new(change: SeriesChange<'a>) -> SeriesEdit<'a> {
        SeriesEdit { at: None, change: Box::new(change) }
    }
}

impl<'a> CollectionEdit<'a> for SeriesEdit<'a> {
    fn properties(&self) -> EditProperties {
        let (flags, is_bulk) = match &*self.change {
            SeriesChange::Delete { .. } => (LONG, true),
            SeriesChange::LoadChunk(_) => (GROWS | LONG, true),
            SeriesChange::AddAll(packed) => (GROWS, packed.len() > BULK_MIN * Sample::LEN),
            change if change.removes_range() => (GROWS | LONG, true),
            _ => (GROWS, false),
        };
        EditProperties { kind: Kind::TimeSeries, level: LEVEL, flags, is_bulk }
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        if let SeriesChange::LoadChunk(words) = &*self.change {
            let (len, count) =
                (words.iter().map(|word| word.len() as u64).sum::<u64>(), PART_SAMPLES as u64);
            let added = Size::of_elements(
                Kind::TimeSeries,
                count / 16,
                HEAD_BYTES + len + count * SAMPLE_BYTES,
            );
            return Cost {
                work: count * SAMPLE_WORK,
                ..estimate.add(key, Kind::TimeSeries, added)
            };
        }
        let labels_len = self.change.settings().map_or(0, SeriesSettings::labels_len);
        if !self.change.removes_range() {
            return cost_to_add(key, self.change.samples().count(), labels_len, estimate);
        }
        // It rewrites the chunks at the ends of its range, and the first and the last one.
        Cost::of_work(estimate.at_worst(estimate.size(key).len))
            + cost_to_add(key, 4, labels_len, estimate)
    }

    fn apply(&self, rows: &mut Collection, context: EditContext<'_>) -> Result<Edited, Failure> {
        let mut editor = Editor {
            rules: rows.as_ref().series().map(SeriesRef::rules).unwrap_or_default(),
            rule_work: 0,
            series: rows.series_mut(),
            now: self.at.unwrap_or(context.now).0.min(TIMESTAMP_MAX),
            propagated: context.propagated,
            changes: 0,
        };
        let outcome = editor.run(&self.change).unwrap_or_else(error);
        if editor.changes > 0 && !editor.rules.is_empty() {
            editor.series.set_rules(&editor.rules);
        }
        let (changes, samples) = (editor.changes, editor.series.rewritten_samples());
        Ok(Edited {
            outcome,
            event: (changes > 0).then(|| self.change.name()),
            work: changes.saturating_sub(1) * APPEND_WORK + samples * SAMPLE_WORK,
            rewritten: changes.min(samples),
        })
    }

    /// The `Editor` has propagated each change while it made it.
    fn propagate(&self, _: CollectionRef<'_>, _: &Outcome, _: &mut Vec<u8>) {}

    fn rewrite(&self, key: &'a [u8]) -> Option<Words<'a>> {
        Some(match &*self.change {
            SeriesChange::Create(settings) => settings.append_to(Words::new("TS.CREATE", key)),
            SeriesChange::Alter(settings) => settings.append_to(Words::new("TS.ALTER", key)),
            SeriesChange::Add { sample, policy, .. } => {
                let add = Words::new("TS.ADD", key).text(sample.timestamp);
                add.text(Float(sample.value)).text("ON_DUPLICATE").text((*policy)?.name())
            }
            SeriesChange::Delete { from, to } => Words::new("TS.DEL", key).text(*from).text(*to),
            SeriesChange::LoadChunk(words) => {
                Words::new("TS.LOADCHUNK", key).all(words.iter().copied())
            }
            SeriesChange::AddAll(_) | SeriesChange::IncrBy { .. } => return None,
        })
    }

    /// Also for many samples: appends share their rows, and `apply` counts the others.
    fn named_elements(&self) -> usize {
        1
    }

    fn scattered_elements(&self, held: CollectionRef<'_>) -> Option<usize> {
        Some(1 + held.series().map_or(0, |series| self.change.late_count(series)))
    }

    fn fields(&self) -> Vec<&'a [u8]> {
        Vec::new()
    }

    fn prefetch_hint(&self) -> PrefetchHint<'a> {
        PrefetchHint::Front
    }
}

/// The cost of this many samples, each of which may be late.
pub fn cost_to_add<'a>(
    key: &'a [u8],
    count: usize,
    labels_len: usize,
    estimate: &mut Estimate<'a, impl Sizes>,
) -> Cost {
    let count = count as u64;
    // A late sample shifts the borders of blocks, and the new blocks may compress less.
    let recompressed = estimate.size(key).len.min(count * CHUNK_LEN_MAX as u64);
    let len = HEAD_BYTES + labels_len as u64 + count * SAMPLE_BYTES + recompressed;
    let added = Size::of_elements(Kind::TimeSeries, 3 + count / 16, len);
    let work = count * (APPEND_WORK + estimate.at_worst(LATE_WORK));
    Cost { work, ..estimate.add(key, Kind::TimeSeries, added) }
}

/// An outcome, or the text of an error.
type Answer = Result<Outcome, &'static str>;

/// A series while a command changes it. It has no rows if its key does not exist.
struct Editor<'e> {
    series: SeriesMut<'e>,
    /// Its rules, which are stored once at the end, …
    rules: Vec<Rule>,
    /// … and their work so far.
    rule_work: u64,
    /// The timestamp for `*`.
    now: u64,
    propagated: Option<&'e mut Vec<u8>>,
    /// The number of its changes so far.
    changes: u64,
}

impl Editor<'_> {
    fn run(&mut self, change: &SeriesChange<'_>) -> Answer {
        let exists = self.series.as_ref().exists();
        if !exists && !matches!(change, SeriesChange::LoadChunk(_)) {
            let settings = match change {
                SeriesChange::AddAll(_) => return Err(NOT_A_SERIES),
                SeriesChange::Alter(_) => return Err(NOT_FOUND),
                _ => change.settings().ok_or(NOT_FOUND)?,
            };
            settings.apply(&mut self.series);
            self.note(|| SeriesChange::Create(settings.clone()));
        }
        match *change {
            SeriesChange::Create(_) if exists => Err(KEY_EXISTS),
            SeriesChange::Create(_) => Ok(Outcome::Done),
            SeriesChange::LoadChunk(ref words) => {
                self.series
                    .join_part(&words.concat())
                    .ok_or("ERR TSDB: the data is no part that continues this series")?;
                self.rules = self.series.as_ref().rules();
                self.note(|| change.clone());
                Ok(Outcome::Done)
            }
            SeriesChange::Alter(ref settings) => {
                settings.apply(&mut self.series);
                self.note(|| change.clone());
                Ok(Outcome::Done)
            }
            SeriesChange::Add { sample, policy, .. } => self.add(sample, policy),
            SeriesChange::AddAll(packed) if let Ok(only) = packed.try_into() => {
                self.add(Sample::unpack(only), None)
            }
            SeriesChange::AddAll(packed) => {
                let add = |sample| self.add(sample, None).unwrap_or_else(error);
                Ok(Outcome::All(unpack_samples(packed).map(add).collect()))
            }
            SeriesChange::IncrBy { sample, is_decrement, .. } => {
                self.increment(sample, is_decrement)
            }
            SeriesChange::Delete { from, to } => Ok(self.delete(from, to)),
        }
    }

    fn delete(&mut self, from: u64, to: u64) -> Outcome {
        let (previous, retained_from) =
            (self.series.as_ref().last(), self.series.as_ref().retained_from());
        if self.rules.iter().any(|rule| *rule.bucket(from).start() < retained_from) {
            return Pending::BEYOND_RETENTION;
        }
        let count = self.series.delete(from..=to);
        let Some(previous) = previous.filter(|_| count > 0) else { return Outcome::Integer(0) };
        self.note(|| SeriesChange::Delete { from, to });
        self.compact(count, &|series, rules| series.compact_deleted(rules, previous, from..=to))
    }

    /// Lets the rules follow a change, and returns the outcome with this number for the client.
    fn compact(
        &mut self,
        number: u64,
        follow: &dyn Fn(&mut SeriesMut<'_>, &mut [Rule]) -> Compactions,
    ) -> Outcome {
        let before = self.series.rewritten_samples();
        let compactions = follow(&mut self.series, &mut self.rules);
        let recomputed = self.series.rewritten_samples() - before;
        let work = compactions.len() as u64 * COMPACTION_WORK + recomputed * SAMPLE_WORK;
        self.rule_work += work;
        Pending { work, compactions }.with(number)
    }

    /// Counts a change, and propagates it if CHANGES has a reader.
    fn note<'c>(&mut self, change: impl FnOnce() -> SeriesChange<'c>) {
        self.changes += 1;
        if let Some(out) = &mut self.propagated {
            SeriesEdit::new(change()).encode(out);
        }
    }

    fn timestamp_of(&self, sample: Sample) -> Result<u64, &'static str> {
        let timestamp = if sample.timestamp == NOW { self.now } else { sample.timestamp };
        sample_error(sample).map_or(Ok(timestamp), Err)
    }

    fn increment(&mut self, by: Sample, is_decrement: bool) -> Answer {
        let (timestamp, last) = (self.timestamp_of(by)?, self.series.as_ref().last());
        let last = last.unwrap_or_default();
        if timestamp < last.timestamp {
            return Err(
                "TSDB: timestamp must be equal to or higher than the maximum existing timestamp",
            );
        }
        if last.value.is_nan() {
            return Err("ERR TSDB: cannot increment/decrement NaN value");
        }
        let value = if is_decrement { last.value - by.value } else { last.value + by.value };
        self.add(Sample { timestamp, value }, Some(DuplicatePolicy::Last))
    }

    /// The sample and the policy for CHANGES: as a rule the stored result, with LAST. But under
    /// that policy IGNORE may drop a sample that another one has stored.
    fn repetition(
        &self,
        sample: Sample,
        policy: Option<DuplicatePolicy>,
        stored: Sample,
    ) -> (Sample, DuplicatePolicy) {
        match self.propagated.is_some().then(|| self.series.as_ref().options()) {
            Some(options) if options.ignore != (0, Float(0.0)) => {
                (sample, policy.or(options.duplicate_policy).unwrap_or(DuplicatePolicy::Block))
            }
            _ => (stored, DuplicatePolicy::Last),
        }
    }

    /// Adds a sample of a client. Only `store/apply/series_appends.rs` has a shorter way, without
    /// rules.
    fn add(&mut self, sample: Sample, policy: Option<DuplicatePolicy>) -> Answer {
        let sample = Sample { timestamp: self.timestamp_of(sample)?, ..sample };
        if self.rule_work >= RULE_WORK_MAX {
            return Err(TOO_MUCH_RULE_WORK);
        }
        let previous = self.rules.first().and_then(|_| self.series.as_ref().last());
        let added = self.series.add(sample, policy).map_err(refusal)?;
        let stored = match added {
            Added::Ignored(newest) => return Ok(Outcome::Integer(newest.cast_signed())),
            Added::Updated(Float(value)) => Sample { value, ..sample },
            Added::Appended | Added::Inserted => sample,
        };
        let (repeated, policy) = self.repetition(sample, policy, stored);
        let (policy, settings) = (Some(policy), SeriesSettings::default());
        self.note(|| SeriesChange::Add { sample: repeated, policy, settings });
        if self.rules.is_empty() {
            return Ok(Outcome::Integer(sample.timestamp.cast_signed()));
        }
        Ok(self.compact(sample.timestamp, &|series, rules| {
            series.compact_added(rules, previous, stored, added)
        }))
    }
}

fn refusal(refused: Refused) -> &'static str {
    match refused {
        Refused::Expired => "ERR TSDB: Timestamp is older than retention",
        Refused::Duplicate => {
            "ERR TSDB: Error at upsert, update is not supported when DUPLICATE_POLICY is set to \
             BLOCK mode"
        }
        Refused::MixedNan => {
            "ERR TSDB: Error at upsert, MIN, MAX and SUM cannot combine NaN with a number"
        }
    }
}
