//! `nodesync sim --trace=svg`: a run as a diagram of messages over time (Lamport, *Time, Clocks,
//! and the Ordering of Events in a Distributed System*, 1978).
//!
//! Each node is a line from top to bottom, each message an arrow from its sender to its receiver.
//! The order of events is exact. Their distances are not: a row takes the space that its words
//! need, and a long pause takes little more than a short one.
//!
//! This file chooses what a diagram shows and gives each moment its row; `draw` writes the file.

mod draw;

use std::collections::BTreeMap;
use std::ops::Range;

use nodesync_raft::replica::RoleName;
use nodesync_sim::{Commit, Purpose, Recording, RoleChange, SentMessage};

/// Most messages, commits and headlines of a diagram. They make up to 80 kB.
const EVENTS_MAX: usize = 150;

/// From the top to the first row, and from the last one to the bottom.
const TOP: f64 = 134.0;
const BOTTOM: f64 = 24.0;
/// Height of a line of words beside the nodes.
const NOTE_LINE: f64 = 14.0;
/// Most letters of such a line.
const NOTE_LETTERS_MAX: usize = 48;

/// The part of a run that a diagram shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// Microseconds since the run began.
    pub micros: Range<u64>,
    /// If that is too much for one diagram, show its end and not its beginning.
    pub prefer_end: bool,
}

impl Part {
    /// The moments that fit into one diagram.
    fn fitting(self, recording: &Recording) -> Range<u64> {
        let Part { mut micros, prefer_end } = self;
        let messages = recording.messages.iter().map(|message| message.sent_micros);
        let commits = recording.commits.iter().map(|commit| commit.at_micros);
        let headlines = recording.incidents.iter().filter(|incident| !incident.is_request);
        let headlines = headlines.map(|incident| incident.at_micros);
        let moments = messages.chain(commits).chain(headlines);
        let mut moments: Vec<u64> = moments.filter(|at| micros.contains(at)).collect();
        moments.sort_unstable();
        match moments.len().checked_sub(EVENTS_MAX) {
            None | Some(0) => {}
            // A moment is shown as a whole or not at all.
            Some(excess) if prefer_end => micros.start = moments[excess - 1] + 1,
            Some(_) => micros.end = moments[EVENTS_MAX],
        }
        micros
    }
}

/// Draws a part of a run as an SVG file.
pub fn draw(title: &str, recording: &Recording, part: Part) -> String {
    Diagram::new(recording, part).draw(title)
}

/// A diagram, and the places of everything on it.
struct Diagram<'a> {
    recording: &'a Recording,
    micros: Range<u64>,
    messages: Vec<&'a SentMessage>,
    /// The notes beside the nodes: time and words.
    notes: Vec<(u64, String)>,
    /// The vertical place of each moment at which something happens.
    rows: BTreeMap<u64, f64>,
    height: f64,
}

impl<'a> Diagram<'a> {
    fn new(recording: &'a Recording, part: Part) -> Diagram<'a> {
        let micros = part.fitting(recording);
        let messages = recording.messages.iter();
        let messages = messages.filter(|message| micros.contains(&message.sent_micros)).collect();
        let mut diagram = Diagram {
            recording,
            notes: Vec::new(),
            messages,
            micros,
            rows: BTreeMap::new(),
            height: 0.0,
        };
        diagram.notes = diagram.notes();
        diagram.place_rows();
        diagram
    }

    /// The headlines of the trace, without the words that only an expert needs.
    fn notes(&self) -> Vec<(u64, String)> {
        let leaders = self.roles().filter(|change| change.role == Some(RoleName::Leader));
        let leaders = leaders.map(|change| {
            let id = self.recording.nodes[change.node];
            (change.at_micros, format!("{id} leads term {}", change.term))
        });
        let incidents = self.recording.incidents.iter();
        let headlines = incidents
            .filter(|incident| self.micros.contains(&incident.at_micros) && !incident.is_request);
        let headlines = headlines.filter_map(|incident| {
            let id = self.recording.nodes[incident.node];
            let text = incident.text.trim_matches(['-', ' ']);
            if text == "calm" {
                return Some((incident.at_micros, "no more faults".into()));
            }
            // The lines of the nodes show whom they follow.
            if ["follows", "knows its cluster"].iter().any(|word| text.starts_with(word)) {
                return None;
            }
            let text = text.split([',', ';', '(']).next().unwrap_or_default();
            let text = format!("{id} {}", text.trim_end().to_lowercase());
            Some((incident.at_micros, shortened(&text, NOTE_LETTERS_MAX)))
        });
        let mut notes: Vec<_> = leaders.chain(headlines).collect();
        notes.sort_by_key(|(at, _)| *at);
        notes
    }

    /// Gives each moment its place, as low as the words before it need.
    fn place_rows(&mut self) {
        let mut needs: BTreeMap<u64, f64> = BTreeMap::new();
        let mut need = |at: u64, height: f64| {
            let row = needs.entry(at).or_default();
            *row = row.max(height);
        };
        need(self.micros.start, 0.0);
        for message in &self.messages {
            need(message.sent_micros, 4.0);
            if let Some(at) = message.arrived_micros.filter(|at| self.micros.contains(at)) {
                need(at, if message.purpose == Purpose::Heartbeat { 5.0 } else { 12.0 });
            }
        }
        self.roles().for_each(|change| need(change.at_micros, 8.0));
        self.commits().for_each(|commit| need(commit.at_micros, 12.0));
        self.notes.iter().for_each(|(at, _)| need(*at, 4.0));
        let (mut y, mut notes_end, mut last) = (TOP, TOP, self.micros.start);
        for (at, height) in needs {
            let pause_ms = (at - last) as f64 / 1000.0;
            y += height + (4.0 * (1.0 + pause_ms).log2()).min(20.0);
            let notes = self.notes.iter().filter(|(noted, _)| *noted == at).count();
            if notes > 0 {
                y = y.max(notes_end);
                notes_end = y + notes as f64 * NOTE_LINE;
            }
            self.rows.insert(at, y);
            last = at;
        }
        self.height = y.max(notes_end) + BOTTOM;
    }

    fn roles(&self) -> impl Iterator<Item = &RoleChange> {
        self.recording.roles.iter().filter(|change| self.micros.contains(&change.at_micros))
    }

    fn commits(&self) -> impl Iterator<Item = &Commit> {
        self.recording.commits.iter().filter(|commit| self.micros.contains(&commit.at_micros))
    }

    /// The place of a moment: its row, or the last one before it. All that comes later than the
    /// part that is shown is at its lower end.
    fn y(&self, micros: u64) -> f64 {
        let row = self.rows.range(..=micros).next_back().map(|(_, y)| *y);
        let is_later = micros >= self.micros.end;
        row.filter(|_| !is_later).unwrap_or(self.height - BOTTOM / 2.0)
    }
}

fn shortened(text: &str, letters_max: usize) -> String {
    if text.chars().count() <= letters_max {
        return text.into();
    }
    text.chars().take(letters_max).chain(['…']).collect()
}

#[cfg(test)]
mod tests {
    use nodesync_sim::{Features, Options, TraceDetail, run};

    use super::draw::{TEXT_LETTERS_MAX, millis};
    use super::*;

    /// The titles of all messages that a diagram shows. It must be well-formed XML.
    fn messages(svg: &str) -> Vec<String> {
        let document = roxmltree::Document::parse(svg).unwrap();
        let titles = document.descendants().filter(|node| node.has_tag_name("title"));
        let titles = titles.filter_map(|title| title.text()).map(String::from);
        titles.filter(|title| title.contains("\nsent ")).collect()
    }

    #[test]
    #[ignore = "long: .ci/nightly"]
    fn a_diagram_shows_each_message_of_its_part_once() {
        let (trace, mut count) = (TraceDetail::Recording, 0);
        for seed in [3, 4] {
            let options = Options {
                trace,
                nodes: Some(3),
                features: Some(Features::NONE),
                ..Options::default()
            };
            let recording = run(seed, &options).unwrap().recording;
            let part = Part { micros: 0..u64::MAX, prefer_end: false };
            let micros = part.clone().fitting(&recording);
            let mut shown = messages(&draw("a <title> & \"more\"", &recording, part));
            let sent = recording.messages.iter().filter(|m| micros.contains(&m.sent_micros));
            let titles = sent.map(|message| {
                let [from, to] = [message.from, message.to].map(|node| recording.nodes[node]);
                let text = shortened(&message.text, TEXT_LETTERS_MAX);
                let (sent, arrived) = (millis(message.sent_micros), message.arrived_micros);
                let arrived = arrived.map_or("never".into(), millis);
                let term = message.term;
                format!("{from} to {to}, term {term}: {text}\nsent {sent}, arrived {arrived}")
            });
            let mut expected: Vec<String> = titles.collect();
            expected.sort();
            shown.sort();
            count += expected.len();
            assert_eq!(shown, expected, "seed {seed}");
        }
        assert!(count > 100, "{count} messages are too few to prove anything");
    }

    #[test]
    #[ignore = "long: .ci/nightly"]
    fn a_long_run_is_cut_at_the_end_that_matters_less() {
        let options = Options {
            trace: TraceDetail::Recording,
            features: Some(Features::NONE),
            ..Options::default()
        };
        let recording = run(3, &options).unwrap().recording;
        let draw = |prefer_end| {
            let svg = draw("", &recording, Part { micros: 0..u64::MAX, prefer_end });
            assert!(svg.len() < 120_000, "{}", svg.len());
            messages(&svg)
        };
        let (first, last) = (&recording.messages[0], &recording.messages.last().unwrap());
        let has = |shown: &[String], message: &SentMessage| {
            let sent = format!("\nsent {},", millis(message.sent_micros));
            shown.iter().any(|title| title.contains(&sent))
        };
        let [begin, end] = [draw(false), draw(true)];
        assert!(begin.len() <= EVENTS_MAX && end.len() <= EVENTS_MAX);
        assert!(has(&begin, first) && !has(&begin, last));
        assert!(!has(&end, first) && has(&end, last));
    }
}
