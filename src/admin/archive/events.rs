//! Finds the lines of `nodesync archive log` during a replay. The entries alone would not do: a
//! logged command may be a second copy, be refused, or belong to a transaction that aborts.

use nodesync_base::types::{Database, Index, UnixTime, counted_keys};
use nodesync_commands::{Del, Event};
use nodesync_store::{Change, DeletionScope, MassDeletion, Writer};

use super::time;

/// Deletions are counted in intervals of this length.
const INTERVAL_MS: u64 = 1_000;

/// A line shows this many bytes of a string.
const VALUE_BYTES_MAX: usize = 40;

/// An entry of the log.
#[derive(Clone, Copy, Debug)]
pub struct LogPoint {
    pub index: Index,
    pub time: UnixTime,
}

/// One line. `--before` with its index gives the state before it.
#[derive(Debug)]
pub struct Line {
    pub at: LogPoint,
    pub user: Option<String>,
    pub text: String,
}

/// Watches a replay that notes its changes.
pub trait Finder {
    /// Looks at the entry that `writer` has just applied.
    fn see(&mut self, at: LogPoint, writer: &Writer, lines: &mut Vec<Line>);

    /// Adds the lines that are still open.
    fn finish(&mut self, _lines: &mut Vec<Line>) {}
}

/// Finds the changes of one key.
pub struct KeyHistory<'a> {
    key: &'a [u8],
    exists: bool,
}

impl KeyHistory<'_> {
    /// For the key with this stored name, from the state of `writer` on.
    pub fn new<'a>(key: &'a [u8], writer: &Writer) -> KeyHistory<'a> {
        KeyHistory { key, exists: has_key(writer, key) }
    }
}

impl Finder for KeyHistory<'_> {
    fn see(&mut self, at: LogPoint, writer: &Writer, lines: &mut Vec<Line>) {
        let database = Database::of(self.key);
        for change in writer.changes() {
            let flush = match change.event {
                Event::Clear => DeletionScope::Flush(None),
                Event::ClearDatabase if Database::of(&change.key) == database => {
                    DeletionScope::Flush(Some(database))
                }
                event if event.clears() => continue,
                event if event.hands_over() => {
                    if self.exists != has_key(writer, self.key) {
                        self.exists = !self.exists;
                        lines.push(Line { at, user: None, text: event.name().into() });
                    }
                    continue;
                }
                event => {
                    if change.key[..] == *self.key {
                        self.exists = !removes_key(event);
                        let user = only_deleter(writer).filter(|_| event == Event::Delete);
                        lines.push(Line { at, user, text: describe(change) });
                    }
                    continue;
                }
            };
            if std::mem::take(&mut self.exists) {
                let deletion = writer.mass_deletions().iter().find(|it| it.scope == flush);
                let user = deletion.and_then(|it| it.by.clone());
                lines.push(Line { at, user, text: flush.to_string() });
            }
        }
    }
}

fn has_key(writer: &Writer, key: &[u8]) -> bool {
    writer.store().overlays().newest(key).is_some_and(|record| record.has_value())
}

fn removes_key(event: Event) -> bool {
    use Event::{Delete, Evicted, Expired, MoveFrom, RenameFrom, SwapFrom};
    matches!(event, Delete | Evicted | Expired | MoveFrom | RenameFrom | SwapFrom)
}

fn count_changes(writer: &Writer, is_counted: fn(&Change) -> bool) -> u64 {
    writer.changes().iter().filter(|change| is_counted(change)).count() as u64
}

/// The user of all deletions in the latest entry. An entry may hold commands of several clients.
fn only_deleter(writer: &Writer) -> Option<String> {
    let first = writer.mass_deletions().iter().find(|it| !it.is_flush())?;
    first.by.clone().filter(|_| first.keys == count_changes(writer, |it| it.event == Event::Delete))
}

fn describe(change: &Change) -> String {
    let mut text = change.event.name().to_owned();
    if let Some(value) = change.text() {
        text += &format!(" \"{}\"", value[..value.len().min(VALUE_BYTES_MAX)].escape_ascii());
        if value.len() > VALUE_BYTES_MAX {
            text += &format!("... ({} bytes)", value.len());
        }
    }
    if let Some(expiry) = change.deadline {
        text += &format!(", expires {}", time::exact(expiry));
    }
    text
}

/// Finds flushes, and series of other deletions.
#[derive(Default)]
pub struct MassDeletions {
    /// The series that may still grow: one for each user, and one without.
    open: Vec<Series>,
    /// The latest deletions without a user, which are not judged yet, …
    interval: Option<Series>,
    /// … and the number of keys that were created beside them.
    created: u64,
}

/// Deletions that follow each other closely.
struct Series {
    first: LogPoint,
    last: LogPoint,
    keys: u64,
    user: Option<String>,
}

impl Series {
    fn is_continued_by(&self, next: &Series) -> bool {
        self.user == next.user && next.first.time.0 <= self.last.time.0 + INTERVAL_MS
    }

    fn into_line(self) -> Line {
        let mut text = format!("DEL: {}", counted_keys(self.keys));
        if self.last.index > self.first.index {
            text += &format!(", up to entry {}", self.last.index);
        }
        Line { at: self.first, user: self.user, text }
    }
}

impl MassDeletions {
    fn add(&mut self, next: Series, lines: &mut Vec<Line>) {
        match self.open.iter_mut().find(|open| open.user == next.user) {
            Some(open) if open.is_continued_by(&next) => {
                (open.last, open.keys) = (next.last, open.keys + next.keys);
            }
            Some(open) => lines.push(std::mem::replace(open, next).into_line()),
            None => self.open.push(next),
        }
    }

    /// Counts the deletions without a user, and the new keys, of one entry.
    fn count(&mut self, at: LogPoint, deleted: u64, created: u64, lines: &mut Vec<Line>) {
        if self.interval.as_ref().is_some_and(|it| at.time.0 >= it.first.time.0 + INTERVAL_MS) {
            self.end_interval(lines);
        }
        if deleted > 0 {
            let series =
                self.interval.get_or_insert(Series { first: at, last: at, keys: 0, user: None });
            (series.last, series.keys) = (at, series.keys + deleted);
        }
        let Some(interval) = &self.interval else { return };
        self.created += created;
        // Locks and jobs come and go all the time. Only a net loss of keys is an event.
        match interval.keys.saturating_sub(self.created) as usize {
            0 => (self.interval, self.created) = (None, 0),
            Del::MASS_KEYS_MIN.. => self.end_interval(lines),
            _ => {}
        }
    }

    fn end_interval(&mut self, lines: &mut Vec<Line>) {
        let Some(interval) = self.interval.take() else { return };
        let lost = interval.keys.saturating_sub(std::mem::take(&mut self.created));
        if lost >= Del::MASS_KEYS_MIN as u64 {
            self.add(interval, lines);
        } else if let Some(at) = self.open.iter().position(|it| it.is_continued_by(&interval)) {
            // The rest of a series ends it.
            self.add(interval, lines);
            lines.push(self.open.swap_remove(at).into_line());
        }
    }
}

impl Finder for MassDeletions {
    fn see(&mut self, at: LogPoint, writer: &Writer, lines: &mut Vec<Line>) {
        let mut deleted = count_changes(writer, |it| it.event == Event::Delete);
        for MassDeletion { scope, keys, by: user } in writer.mass_deletions().iter().cloned() {
            if scope == DeletionScope::NamedKeys {
                deleted = deleted.saturating_sub(keys);
                self.add(Series { first: at, last: at, keys, user }, lines);
            } else {
                self.finish(lines);
                lines.push(Line { at, user, text: format!("{scope}: {}", counted_keys(keys)) });
            }
        }
        if count_changes(writer, |it| it.event == Event::SwapTo) > 0 {
            lines.push(Line { at, user: None, text: "SWAPDB".into() });
        }
        self.count(at, deleted, count_changes(writer, |it| it.is_new), lines);
    }

    fn finish(&mut self, lines: &mut Vec<Line>) {
        self.end_interval(lines);
        lines.extend(self.open.drain(..).map(Series::into_line));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_deletions_are_listed_only_if_they_outnumber_the_new_keys() {
        let (mut finder, mut lines) = (MassDeletions::default(), Vec::new());
        for index in 0..9_000 {
            let (deleted, created) = match index {
                // A lock is taken and released.
                ..3_001 => (index % 2, 1 - index % 2),
                3_001..5_551 => (1, 0),
                7_000.. => (u64::from(index % 20 == 0), 0),
                _ => (0, 0),
            };
            finder.count(LogPoint { index, time: UnixTime(index) }, deleted, created, &mut lines);
        }
        finder.finish(&mut lines);
        let found: Vec<_> = lines.iter().map(|line| (line.at.index, &*line.text)).collect();
        assert_eq!(found, [(3_001, "DEL: 2550 keys, up to entry 5550")]);
    }
}
