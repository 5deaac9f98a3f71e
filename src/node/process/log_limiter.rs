//! Rate-limits repeated warnings: the log gets the first, and later only the number of repetitions.
//! An unauthenticated client, or a member with a wrong setting, can cause the same line thousands
//! of times a second, or five times a second for ever.
//!
//! Two warnings are the same if their text is. So a text names the address of the other end, but
//! not what differs each time, such as its port.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The time until the first report of repetitions. While they continue, each interval is twice as
/// long as the one before.
const INTERVAL_MIN: Duration = Duration::from_secs(10);

/// The longest interval between two reports of the same line.
const INTERVAL_MAX: Duration = Duration::from_secs(640);

/// The number of different lines that are counted one by one. All further lines are counted
/// together, so that a client that causes a new text each time fills neither the log nor the
/// memory.
const LINES_MAX: usize = 64;

/// The text for all lines beyond [`LINES_MAX`].
const OTHERS: &str = "Warnings of many kinds";

/// The warnings of a node that may repeat.
pub struct LogLimiter {
    counter: Mutex<RepeatCounter>,
}

impl LogLimiter {
    /// Creates a limiter that has seen no warning.
    pub fn new() -> LogLimiter {
        LogLimiter { counter: Mutex::new(RepeatCounter::default()) }
    }

    /// Logs a warning. If the same one was logged shortly before, only counts it.
    pub fn warn(&self, text: &str) {
        self.note(text, false);
    }

    /// Logs or counts a warning that every start or stop of a whole cluster may cause.
    pub fn warn_routine(&self, text: &str) {
        self.note(text, true);
    }

    fn note(&self, text: &str, routine: bool) {
        let said = self.counter.lock().note(Instant::now(), text);
        if let Some(text) = said {
            log::warn!(target: "NodeSync", routine; "{text}");
        }
    }

    /// Logs the counts of repetitions that are due. Call this periodically.
    pub fn report(&self) {
        self.log(|counter| counter.take_due(Instant::now()));
    }

    /// Logs all remaining counts, because the node ends.
    pub fn finish(&self) {
        self.log(|counter| counter.take_all(Instant::now()));
    }

    fn log(&self, take: impl FnOnce(&mut RepeatCounter) -> Vec<String>) {
        let lines = take(&mut self.counter.lock());
        // The warning itself has been logged, so its count is no news.
        lines.iter().for_each(|line| log::warn!(target: "NodeSync", routine = true; "{line}"));
    }
}

/// The lines that were written recently.
#[derive(Default)]
struct RepeatCounter {
    lines: HashMap<String, RepeatedLine>,
    /// No report is due before this time.
    due: Option<Instant>,
}

/// A line, and the number of repetitions since it was last written or reported.
struct RepeatedLine {
    reported: Instant,
    interval: Duration,
    more: u64,
}

impl RepeatedLine {
    fn due(&self) -> Instant {
        self.reported + self.interval
    }

    fn report(&self, text: &str, now: Instant) -> String {
        let seconds = now.saturating_duration_since(self.reported).as_secs().max(1);
        format!("… {} more of this in the last {seconds} s: {text}", with_commas(self.more))
    }
}

impl RepeatCounter {
    /// Counts a line. Returns the text to write, if any.
    fn note<'a>(&mut self, now: Instant, text: &'a str) -> Option<&'a str> {
        let text = if self.lines.contains_key(text) || self.lines.len() < LINES_MAX {
            text
        } else {
            OTHERS
        };
        if let Some(line) = self.lines.get_mut(text) {
            line.more += 1;
            return None;
        }
        let line = RepeatedLine { reported: now, interval: INTERVAL_MIN, more: 0 };
        self.due = Some(self.due.map_or(line.due(), |due| due.min(line.due())));
        self.lines.insert(text.to_owned(), line);
        Some(text)
    }

    /// The reports that are due. A line without repetitions is forgotten, so it will be written the
    /// next time.
    fn take_due(&mut self, now: Instant) -> Vec<String> {
        if self.due.is_none_or(|due| now < due) {
            return Vec::new();
        }
        let mut reports = Vec::new();
        self.lines.retain(|text, line| {
            if now < line.due() {
                return true;
            }
            if line.more == 0 {
                return false;
            }
            reports.push(line.report(text, now));
            let interval = (line.interval * 2).min(INTERVAL_MAX);
            *line = RepeatedLine { reported: now, interval, more: 0 };
            true
        });
        self.due = self.lines.values().map(RepeatedLine::due).min();
        reports.sort();
        reports
    }

    /// The reports of all lines, due or not. Forgets all lines.
    fn take_all(&mut self, now: Instant) -> Vec<String> {
        let lines = std::mem::take(&mut self.lines);
        self.due = None;
        let again = lines.iter().filter(|(_, line)| line.more > 0);
        let mut reports: Vec<String> = again.map(|(text, line)| line.report(text, now)).collect();
        reports.sort();
        reports
    }
}

/// A number with a comma between thousands.
fn with_commas(number: u64) -> String {
    let digits = number.to_string();
    let groups: Vec<&str> = digits
        .as_bytes()
        .rchunks(3)
        .rev()
        .map(|group| std::str::from_utf8(group).expect("digits are ASCII"))
        .collect();
    groups.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    #[test]
    fn a_repeated_line_is_written_once_and_then_counted_ever_more_rarely() {
        let (mut counter, start) = (RepeatCounter::default(), Instant::now());
        assert_eq!(counter.note(start, "refused"), Some("refused"));
        for _ in 0..5_310 {
            assert_eq!(counter.note(start + seconds(1), "refused"), None);
        }
        assert!(counter.take_due(start + seconds(9)).is_empty());
        let reports = counter.take_due(start + seconds(10));
        assert_eq!(reports, ["… 5,310 more of this in the last 10 s: refused"]);
        // Five times a second for a day.
        let mut written = 0;
        for second in 11..86_400 {
            let now = start + seconds(second);
            assert!((0..5).all(|_| counter.note(now, "refused").is_none()));
            written += counter.take_due(now).len();
        }
        assert!((130..150).contains(&written), "{written} lines");
    }

    #[test]
    fn a_line_that_has_not_come_for_a_while_is_written_again() {
        let (mut counter, start) = (RepeatCounter::default(), Instant::now());
        counter.note(start, "refused");
        counter.note(start + seconds(2), "refused");
        assert_eq!(counter.note(start + seconds(2), "another"), Some("another"));
        assert_eq!(counter.take_due(start + seconds(12)).len(), 1);
        // Reported at 12, then silent for twice ten seconds.
        assert!(counter.take_due(start + seconds(31)).is_empty());
        assert_eq!(counter.note(start + seconds(31), "another"), Some("another"));
        assert!(counter.take_due(start + seconds(32)).is_empty());
        assert_eq!(counter.note(start + seconds(32), "refused"), Some("refused"));
    }

    #[test]
    fn lines_that_differ_each_time_are_counted_together() {
        let (mut counter, start) = (RepeatCounter::default(), Instant::now());
        let written: Vec<String> = (0..100_000)
            .filter_map(|n| counter.note(start, &format!("line {n}")).map(str::to_owned))
            .collect();
        assert_eq!(written.len(), LINES_MAX + 1);
        assert_eq!(written.last().map(String::as_str), Some(OTHERS));
        assert_eq!(counter.lines.len(), LINES_MAX + 1);
        let reports = counter.take_due(start + seconds(10));
        assert_eq!(reports, ["… 99,935 more of this in the last 10 s: Warnings of many kinds"]);
    }

    #[test]
    fn the_end_tells_what_is_counted() {
        let (mut counter, start) = (RepeatCounter::default(), Instant::now());
        counter.note(start, "once");
        (0..3).for_each(|_| _ = counter.note(start, "thrice"));
        let reports = counter.take_all(start + seconds(2));
        assert_eq!(reports, ["… 2 more of this in the last 2 s: thrice"]);
        assert!(counter.take_all(start).is_empty());
    }
}
