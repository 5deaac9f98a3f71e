//! The steps of each command that follows links, and the keys that they may reach.

use nodesync_base::types::{Database, Version};
use nodesync_base::values::time_series::{Links, Options, Rule, Sample, SeriesRef};

use super::steps::*;
use crate::keys::Move;
use crate::prelude::*;
use crate::time_series::pending::Pending;
use crate::time_series::{SeriesChange, TsGet, TsInfo, TsRange, TsWrite, family};

/// Finds the loaded record of a key, if that holds a series.
type FindSeries<'f> = &'f mut dyn FnMut(&[u8]) -> Option<Record>;

impl Command<'_> {
    /// True if it may touch the keys that the values of its own keys name.
    #[inline]
    pub fn follows_links(&self) -> bool {
        match self {
            Command::TsWrite(_) | Command::TsMAdd(_) | Command::Move(_) => true,
            Command::TsCreateRule(_) | Command::TsDeleteRule(_) => true,
            Command::TsGet(get) => get.wants_latest,
            Command::TsRange(range) => range.query.wants_latest,
            Command::TsInfo(info) => info.wants_links,
            _ => false,
        }
    }

    /// Runs it by steps, which `step` runs without following links. No step follows a `Failed` one.
    /// A command without links is its only step.
    pub fn follow_links(&self, step: &mut dyn FnMut(&Command<'_>) -> Outcome) -> Outcome {
        self.take_steps(step).unwrap_or_else(Outcome::Failed)
    }

    fn take_steps(&self, step: Step<'_>) -> Ran {
        match self {
            Command::TsWrite(write) => {
                let mut outcome = step(self);
                if outcome == Pending::BEYOND_RETENTION {
                    outcome = delete_without_dead_rules(step, write)?;
                }
                compact(step, write.key, &mut outcome).map(|()| outcome)
            }
            Command::TsMAdd(madd) => {
                let mut outcome = step(self);
                let Outcome::All(each) = &mut outcome else { return Ok(outcome) };
                let mut each = each.iter_mut();
                for &(key, count) in &madd.runs {
                    each.by_ref().take(count as usize).try_for_each(|it| compact(step, key, it))?;
                }
                Ok(outcome)
            }
            Command::Move(it) => match step(self) {
                outcome if outcome == Move::OF_SERIES => relink(step, it),
                outcome => Ok(outcome),
            },
            Command::TsCreateRule(it) => it.take_steps(step),
            Command::TsDeleteRule(it) => it.take_steps(step),
            &Command::TsGet(TsGet { key, wants_latest: true }) => {
                let stored = take_step(step, &TsGet { key, wants_latest: false }.into())?;
                Ok(open_bucket(step, key)?.map_or(stored, |open| Outcome::string(&open.pack())))
            }
            Command::TsRange(range) if range.query.wants_latest => {
                let mut range = TsRange { open: open_bucket(step, range.key)?, ..range.clone() };
                range.query.wants_latest = false;
                Ok(step(&range.into()))
            }
            Command::TsInfo(info) if info.wants_links => {
                let stored = LinkedSeries::read(step, info.key)?.links;
                let live = live_links(step, info.key, &stored)?;
                Ok(TsInfo::with_links(step(&TsInfo { wants_links: false, ..*info }.into()), &live))
            }
            _ => Ok(step(self)),
        }
    }

    /// The keys that its steps may reach at the time `now`, beyond those that it names. A source is
    /// among them itself if a rule may read its older samples.
    ///
    /// Asked on the same records, the commands of a transaction tell all keys that they reach
    /// together, unless one [imports links](Command::imports_links).
    pub fn linked_keys(&self, now: UnixTime, find: FindSeries<'_>) -> Vec<Vec<u8>> {
        let mut reach = Reach { find, keys: Vec::new() };
        match self {
            Command::TsWrite(TsWrite { key, edit }) => {
                reach.add_change(key, &edit.change, edit.at.unwrap_or(now));
            }
            Command::TsMAdd(madd) => {
                for (key, packed) in madd.each_run() {
                    reach.add_change(key, &SeriesChange::AddAll(packed), madd.at.unwrap_or(now));
                }
            }
            Command::Move(it) if is_rename(it) => reach.add_links(it.from, true),
            Command::TsCreateRule(_) | Command::TsInfo(TsInfo { wants_links: true, .. }) => {
                self.for_each_key(&mut |key| reach.add_links(key, true));
            }
            Command::TsGet(_) | Command::TsRange(_) if self.follows_links() => {
                self.for_each_key(&mut |key| reach.add_links(key, false));
            }
            _ => {}
        }
        reach.remove_duplicates();
        reach.keys
    }

    /// True if it may bring links into a database from a payload, or (with `may_be_series`) from
    /// another database.
    pub fn imports_links(&self, may_be_series: bool) -> bool {
        match self {
            Command::TsWrite(it) => matches!(*it.edit.change, SeriesChange::LoadChunk(_)),
            Command::Restore(it) => it.kind == Kind::TimeSeries.into(),
            Command::Move(it) => may_be_series && !it.copy && !is_rename(it),
            _ => false,
        }
    }

    /// True if it changes the store by one step, as long as it reaches no linked key.
    pub fn may_be_one_step(&self) -> bool {
        match self {
            Command::TsMAdd(madd) => madd.runs.len() == 1,
            command => matches!(command, Command::TsWrite(_)),
        }
    }

    /// Visits the command if it follows links, or those in an EXEC that do.
    pub fn for_each_linking(&self, visit: &mut dyn FnMut(&Command<'_>)) {
        match self {
            Command::Exec(exec) => {
                let all = Command::decode_all(exec.commands).flatten();
                all.filter(Command::follows_links).for_each(|command| visit(&command));
            }
            command if command.follows_links() => visit(command),
            _ => {}
        }
    }

    /// True if it follows links and passes a test, or is an EXEC with such a command.
    pub fn any_linking(&self, test: fn(&Command<'_>) -> bool) -> bool {
        let mut is_found = false;
        self.for_each_linking(&mut |command| is_found |= test(command));
        is_found
    }
}

/// The keys that a command may reach.
struct Reach<'f> {
    find: FindSeries<'f>,
    keys: Vec<Vec<u8>>,
}

impl Reach<'_> {
    /// Adds the source of a key, and with `wants_rules` its destinations.
    fn add_links(&mut self, key: &[u8], wants_rules: bool) {
        let record = (self.find)(key);
        let mut links =
            series_of(record.as_ref()).map(|it| Links::of(it.collection())).unwrap_or_default();
        links.rules.retain(|_| wants_rules);
        self.keys.extend(links.names().map(|name| linked_key(key, name)));
    }

    fn add_change(&mut self, key: &[u8], change: &SeriesChange<'_>, now: UnixTime) {
        let record = (self.find)(key);
        let Some(series) = series_of(record.as_ref()) else { return };
        let rules = series.rules();
        if rules.is_empty() {
            return;
        }
        let timestamps = || {
            change
                .samples()
                .map(|it| if it.timestamp == family::NOW { now.0 } else { it.timestamp })
        };
        let (newest, is_deletion) = (series.last(), matches!(change, SeriesChange::Delete { .. }));
        let compacts =
            |rule: &&Rule| is_deletion || timestamps().any(|it| rule.may_compact(newest, it));
        let recomputes = |rule: &Rule| {
            newest.is_some_and(|newest| timestamps().any(|it| rule.may_recompute(newest, it)))
        };
        // A TS.MADD may name a few sources many times.
        if self.keys.capacity() - self.keys.len() <= rules.len() {
            self.remove_duplicates();
            self.keys.reserve(self.keys.len());
        }
        self.keys.extend(rules.iter().filter(compacts).map(|it| linked_key(key, &it.destination)));
        let are_appends = timestamps().is_sorted_by(|one, next| one < next)
            && change.samples().all(|sample| !sample.value.is_nan());
        if is_deletion || !are_appends || rules.iter().any(recomputes) {
            self.keys.push(key.to_vec());
        }
    }

    fn remove_duplicates(&mut self) {
        self.keys.sort_unstable();
        self.keys.dedup();
    }
}

fn series_of(record: Option<&Record>) -> Option<SeriesRef<'_>> {
    record?.collection()?.series()
}

fn is_rename(it: &Move<'_>) -> bool {
    !it.copy && Database::of(it.from) == Database::of(it.to)
}

/// Brings the compactions in an outcome to their destinations, and leaves the client's outcome.
#[inline]
fn compact(step: Step<'_>, source: &[u8], outcome: &mut Outcome) -> Result<(), Failure> {
    let Some(pending) = Pending::take_from(outcome) else { return Ok(()) };
    for (name, compaction) in pending.compactions {
        if !LinkChange::Compact(compaction).make(step, &linked_key(source, &name), source)? {
            LinkChange::PruneRule.make(step, source, &name)?;
        }
    }
    Ok(())
}

/// Repeats a TS.DEL that rules have refused, because their destinations may be gone.
fn delete_without_dead_rules(step: Step<'_>, delete: &TsWrite<'_>) -> Ran {
    let stored = LinkedSeries::read(step, delete.key)?.links;
    let live = live_links(step, delete.key, &stored)?;
    for dead in stored.rules.iter().filter(|it| live.rule_to(&it.destination).is_none()) {
        LinkChange::PruneRule.make(step, delete.key, &dead.destination)?;
    }
    Ok(match step(&delete.clone().into()) {
        outcome if outcome == Pending::BEYOND_RETENTION => error(
            "ERR TSDB: When a series has compactions, deleting samples or compaction buckets \
             beyond the series retention period is not possible",
        ),
        outcome => outcome,
    })
}

/// Mends the links after a series has got another key. As in Redis, those of a MOVE lead to the
/// same names in the new database.
fn relink(step: Step<'_>, moved: &Move<'_>) -> Ran {
    let Move { from, to, copy, .. } = *moved;
    if copy {
        LinkChange::Clear.make(step, to, from)?;
    } else if is_rename(moved) {
        // It may have overwritten its own other end.
        for name in LinkedSeries::read(step, to)?.links.names().filter(|it| *it != name_of(to)) {
            LinkChange::Rename(name_of(to)).make(step, &linked_key(to, name), from)?;
        }
    }
    Ok(Outcome::Integer(1))
}

/// The sample that LATEST adds after those of a destination.
fn open_bucket(step: Step<'_>, key: &[u8]) -> Result<Option<Sample>, Failure> {
    let LinkedSeries { links, newest } = LinkedSeries::read(step, key)?;
    let Some(source) = links.source else { return Ok(None) };
    let open = LinkedSeries::read(step, &linked_key(key, &source))?.open_bucket(name_of(key));
    Ok(open.filter(|open| newest.is_none_or(|newest| newest.timestamp < open.timestamp)))
}

/// Stands for a long series while COPY or RENAME runs at the coordinator of a transaction.
pub fn placeholder_series() -> Value {
    let mut rows = Collection::new(Kind::TimeSeries);
    rows.series_mut().set_options(Options::default());
    let record = Record::of_collection(Version::default(), &[], rows, None);
    record.share_object().expect("a series with options exists")
}
