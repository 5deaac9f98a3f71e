//! A diagram as an SVG file. Colours tell terms apart, also for colour-blind readers, and words
//! repeat what colours say. The file follows the reader's light or dark theme. A mark's tooltip has
//! its whole content.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use nodesync_raft::replica::RoleName;
use nodesync_sim::{Purpose, SentMessage};

use super::{BOTTOM, Diagram, NOTE_LINE, TOP, shortened};
use crate::tools::chart::escaped;

/// Distance between two nodes, and from the left edge to the first one.
const COLUMN: f64 = 215.0;
const LEFT: f64 = 100.0;
/// From the last node to the words beside it, and their width.
const NOTES: f64 = 26.0;
const NOTES_WIDTH: f64 = 300.0;
/// The legend's width, below which no diagram goes.
const WIDTH_MIN: f64 = 780.0;
/// Distance between two time marks.
const TIME_LINE: f64 = 26.0;
/// Half of a leader's line, with a little air: arrows begin and end here.
const EDGE: f64 = 6.0;
/// Most letters of a message's content, and most requests that a tooltip names.
pub(super) const TEXT_LETTERS_MAX: usize = 160;
const REQUESTS_NAMED_MAX: usize = 8;

/// Four colours for terms, which then repeat, in a light and in a dark theme. Neighbours differ in
/// lightness, too.
const TERMS: [(&str, &str); 4] = [
    ("#0b5cad", "#6cb4ff"),
    ("#c2500a", "#ffa25c"),
    ("#12724f", "#5fd8a4"),
    ("#7b3fa0", "#d3a4f5"),
];

const STYLE: &str = "\
svg{color:#24292f}.ground{fill:#fff}text{fill:#24292f}.faint{fill:#6e7781}.bad{fill:#b3001b}\
.request{fill:#ffd33d;stroke:#57606a}.commit{stroke:#24292f;stroke-width:2.5}.line{stroke:#d0d7de}\
.lost{stroke:#b3001b}.halo{stroke:#fff}line,path{fill:none}\
@media(prefers-color-scheme:dark){svg{color:#e6edf3}.ground{fill:#0d1117}text{fill:#e6edf3}\
.faint{fill:#9198a1}.bad{fill:#ff8a8a}.commit{stroke:#e6edf3}.line{stroke:#3d444d}\
.lost{stroke:#ff8a8a}.halo{stroke:#0d1117}}";

impl Diagram<'_> {
    pub(super) fn draw(&self, title: &str) -> String {
        let last = x_of(self.recording.nodes.len().saturating_sub(1));
        let width = (last + NOTES + NOTES_WIDTH).max(WIDTH_MIN);
        let height = self.height;
        let mut svg = format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width:.0} {height:.0}\" \
             width=\"{width:.0}\" height=\"{height:.0}\" font-family=\"system-ui, sans-serif\" \
             font-size=\"11\">\n<style>{STYLE}{}</style>\n\
             <rect class=\"ground\" width=\"100%\" height=\"100%\"/>\n",
            term_styles()
        );
        self.draw_title(&mut svg, title, width - 32.0);
        self.draw_legends(&mut svg);
        self.draw_times(&mut svg, last);
        (0..self.recording.nodes.len()).for_each(|node| self.draw_node(&mut svg, node));
        self.messages.iter().for_each(|message| self.draw_message(&mut svg, message));
        self.draw_commits(&mut svg);
        // On top of all arrows, so that no later one crosses them out.
        self.draw_labels(&mut svg);
        self.draw_requests(&mut svg);
        self.draw_notes(&mut svg, last + NOTES);
        svg + "</svg>\n"
    }

    /// The title, and the part that is shown.
    fn draw_title(&self, svg: &mut String, title: &str, width: f64) {
        let (from, to) = (millis(self.micros.start), self.rows.keys().last().copied());
        let to = millis(to.unwrap_or(self.micros.start));
        let mut part = format!("{from} to {to}; time runs down, long pauses are shortened");
        let left_out = self.recording.messages.len() - self.messages.len();
        if left_out > 0 {
            let _ = write!(part, "; --from and --to show the {left_out} other messages");
        }
        // A long command is written small enough to fit.
        let size = (width / (0.62 * title.len() as f64)).min(14.0);
        let _ = writeln!(
            svg,
            "<text x=\"16\" y=\"24\" font-size=\"{size:.1}\" font-family=\"monospace\" \
             font-weight=\"600\">{}</text>\n<text x=\"16\" y=\"42\" class=\"faint\">{}</text>",
            escaped(title),
            escaped(&part)
        );
    }

    fn draw_legends(&self, svg: &mut String) {
        let roles = [
            (Some(RoleName::Leader), "leads"),
            (Some(RoleName::Follower), "follows"),
            (Some(RoleName::Candidate), "wants to lead"),
            (Some(RoleName::Joining), "joins"),
            (None, "down"),
        ];
        let roles =
            roles.map(|(role, words)| (format!("<path d=\"M0 0h22\" {}/>", line_of(role)), words));
        let marks = [
            ("<path class=\"commit\" d=\"M4 0h14\"/>", "commit"),
            ("<path class=\"lost\" d=\"M0 0h18m-4-4l8 8m0-8l-8 8\"/>", "lost message"),
            ("<circle class=\"request\" cx=\"11\" r=\"4\"/>", "client's request or answer"),
        ];
        let marks = marks.map(|(mark, words)| (mark.to_owned(), words));
        draw_legend(svg, 62.0, roles.into_iter().chain(marks));
        let terms: BTreeSet<u64> = self.messages.iter().map(|message| message.term).collect();
        let terms = terms.into_iter().take(TERMS.len()).map(|term| {
            let class = class_of(term);
            let swatch = format!(
                "<path class=\"{class}\" d=\"M0 0h22\" stroke=\"currentColor\" stroke-width=\"9\"/>"
            );
            (swatch, format!("term {term}"))
        });
        draw_legend(svg, 82.0, terms);
    }

    fn draw_times(&self, svg: &mut String, last: f64) {
        let mut free = TOP - TIME_LINE;
        for (at, y) in &self.rows {
            if *y >= free + TIME_LINE {
                free = *y;
                let _ = writeln!(
                    svg,
                    "<text class=\"faint\" x=\"{:.0}\" y=\"{:.1}\" text-anchor=\"end\">{}</text>\
                     <path class=\"line\" d=\"M{:.0} {y:.1}H{last:.0}\" stroke-dasharray=\"1 5\"/>",
                    LEFT - 22.0,
                    y + 4.0,
                    millis(*at),
                    LEFT - 18.0
                );
            }
        }
    }

    /// A node's line: its colour tells the term, its width the role.
    fn draw_node(&self, svg: &mut String, node: usize) {
        let (x, id) = (x_of(node), self.recording.nodes[node]);
        let _ = writeln!(
            svg,
            "<text x=\"{x:.0}\" y=\"{:.0}\" text-anchor=\"middle\" font-size=\"13\" \
             font-weight=\"600\">{id}</text>",
            TOP - 20.0,
        );
        let changes = self.recording.roles.iter().filter(|change| change.node == node);
        let first = changes.clone().rfind(|change| change.at_micros <= self.micros.start);
        let first = first.map_or((None, 0), |change| (change.role, change.term));
        let mut pieces = vec![(TOP - 10.0, first)];
        let within = self.roles().filter(|change| change.node == node);
        let within = within.filter(|change| change.at_micros > self.micros.start);
        pieces.extend(within.map(|change| (self.y(change.at_micros), (change.role, change.term))));
        let ends = pieces.iter().skip(1).map(|(y, _)| *y).chain([self.height - BOTTOM / 2.0]);
        for ((from, (role, term)), to) in pieces.iter().zip(ends) {
            let words = match role {
                Some(role) => format!("{}, term {term}", role.as_str()),
                None => "down".into(),
            };
            let _ = writeln!(
                svg,
                "<path class=\"{}\" d=\"M{x:.0} {from:.1}V{to:.1}\" {}><title>{id} {words}</title>\
                 </path>",
                class_of(*term),
                line_of(*role),
            );
        }
    }

    fn draw_message(&self, svg: &mut String, message: &SentMessage) {
        let nodes = &self.recording.nodes;
        let arrival = message.arrived_micros.map_or("never".into(), millis);
        let _ = write!(
            svg,
            "<g class=\"{}\"><title>{} to {}, term {}: {}&#10;sent {}, \
             arrived {arrival}</title>",
            class_of(message.term),
            nodes[message.from],
            nodes[message.to],
            message.term,
            escaped(&shortened(&message.text, TEXT_LETTERS_MAX)),
            millis(message.sent_micros),
        );
        let (from, to) = (x_of(message.from), x_of(message.to));
        let side = if to > from { 1.0 } else { -1.0 };
        let (start, sent) = (from + side * EDGE, self.y(message.sent_micros));
        let is_quiet = message.purpose == Purpose::Heartbeat;
        let width = if is_quiet { "0.8\" opacity=\"0.65" } else { "1.6" };
        let _ = match message.arrived_micros {
            Some(arrived) => {
                let (end, y) = (to - side * EDGE, self.y(arrived));
                let (back, above, below) = (end - side * 7.0, y - 4.0, y + 3.0);
                writeln!(
                    svg,
                    "<path stroke=\"currentColor\" stroke-width=\"{width}\" d=\"M{start:.0} \
                     {sent:.1}L{end:.0} {y:.1}M{back:.0} {above:.1}L{end:.0} {y:.1}L{back:.0} \
                     {below:.1}\"/></g>",
                )
            }
            None => {
                let (end, y) = (start + side * COLUMN * 0.3, sent + 4.0);
                writeln!(
                    svg,
                    "<path class=\"lost\" stroke-width=\"{width}\" stroke-dasharray=\"4 3\" \
                     d=\"M{start:.0} {sent:.1}L{end:.0} {y:.1}\"/><path class=\"lost\" \
                     stroke-width=\"1.5\" d=\"M{:.0} {:.1}l7 7m0-7l-7 7\"/></g>",
                    end - 3.5,
                    y - 3.5,
                )
            }
        };
    }

    /// A bar across a node's line for each moment at which more of its log is committed.
    fn draw_commits(&self, svg: &mut String) {
        for commit in self.commits() {
            let _ = writeln!(
                svg,
                "<path class=\"commit\" d=\"M{:.0} {:.1}h14\"><title>{} knows: committed up to {}\
                 </title></path>",
                x_of(commit.node) - 7.0,
                self.y(commit.at_micros),
                self.recording.nodes[commit.node],
                commit.index
            );
        }
    }

    /// The words of the messages, each beside the head of its arrow, and of the leaders' commits.
    /// Those that belong to one place and one moment share a line.
    fn draw_labels(&self, svg: &mut String) {
        let mut labels: BTreeMap<(u64, usize, bool), Vec<String>> = BTreeMap::new();
        for message in self.messages.iter().filter(|m| m.purpose != Purpose::Heartbeat) {
            if let Some(at) = message.arrived_micros.filter(|at| self.micros.contains(at)) {
                let place = (at, message.to, message.from < message.to);
                labels.entry(place).or_default().push(message.label.clone());
            }
        }
        for commit in self.commits().filter(|commit| commit.is_leader) {
            // Beside the acknowledgement that has completed a majority.
            let is_left = labels.contains_key(&(commit.at_micros, commit.node, true));
            let place = (commit.at_micros, commit.node, is_left);
            labels.entry(place).or_default().push(format!("commits {}", commit.index));
        }
        for ((at, node, is_left), words) in labels {
            let (side, anchor) = if is_left { (-1.0, "end") } else { (1.0, "start") };
            let _ = writeln!(
                svg,
                "<text class=\"halo\" x=\"{:.0}\" y=\"{:.1}\" text-anchor=\"{anchor}\" \
                 stroke-width=\"5\" paint-order=\"stroke\">{}</text>",
                x_of(node) + side * (EDGE + 11.0),
                self.y(at) + 3.0,
                escaped(&words.join(" · "))
            );
        }
    }

    /// The requests of clients and their ends, as marks on the lines of their nodes. Those of one
    /// row share a mark.
    fn draw_requests(&self, svg: &mut String) {
        let incidents = self.recording.incidents.iter();
        let shown = incidents
            .filter(|incident| incident.is_request && self.micros.contains(&incident.at_micros));
        let mut marks: BTreeMap<(usize, u64), Vec<&str>> = BTreeMap::new();
        for request in shown {
            let row = self.rows.range(..=request.at_micros).next_back().map_or(0, |(at, _)| *at);
            marks.entry((request.node, row)).or_default().push(&request.text);
        }
        for ((node, row), texts) in marks {
            let named: Vec<&str> = texts.iter().take(REQUESTS_NAMED_MAX).copied().collect();
            let mut title = escaped(&named.join("\n"));
            if texts.len() > named.len() {
                let _ = write!(title, "\nand {} more", texts.len() - named.len());
            }
            let _ = writeln!(
                svg,
                "<circle cx=\"{:.0}\" cy=\"{:.1}\" r=\"4\" class=\"request\"><title>{title}</title>\
                 </circle>",
                x_of(node),
                self.y(row)
            );
        }
    }

    /// The words beside the nodes.
    fn draw_notes(&self, svg: &mut String, x: f64) {
        let mut below = 0.0;
        for (at, text) in &self.notes {
            below = self.y(*at).max(below);
            let class = if is_bad(text) { " class=\"bad\"" } else { "" };
            let (y, text) = (below + 4.0, escaped(text));
            let _ = writeln!(svg, "<text{class} x=\"{x:.0}\" y=\"{y:.1}\">{text}</text>");
            below += NOTE_LINE;
        }
    }
}

/// Draws a line of the legend: marks, each with its words.
fn draw_legend<W: AsRef<str>>(svg: &mut String, y: f64, items: impl Iterator<Item = (String, W)>) {
    let mut x = 16.0;
    for (mark, words) in items {
        let words = words.as_ref();
        let _ = writeln!(
            svg,
            "<g transform=\"translate({x:.0} {y})\">{mark}<text x=\"28\" y=\"4\">{}</text></g>",
            escaped(words)
        );
        x += 44.0 + 5.8 * words.chars().count() as f64;
    }
}

fn x_of(node: usize) -> f64 {
    LEFT + node as f64 * COLUMN
}

pub(super) fn millis(micros: u64) -> String {
    format!("{:.2} ms", micros as f64 / 1000.0)
}

fn class_of(term: u64) -> String {
    format!("t{}", term % TERMS.len() as u64)
}

fn term_styles() -> String {
    let style = |dark: bool| -> String {
        let colour = |(light, night)| if dark { night } else { light };
        let classes = TERMS.iter().enumerate();
        classes.map(|(at, colours)| format!(".t{at}{{color:{}}}", colour(*colours))).collect()
    };
    format!("{}@media(prefers-color-scheme:dark){{{}}}", style(false), style(true))
}

/// The look of a node's line.
fn line_of(role: Option<RoleName>) -> &'static str {
    match role {
        Some(RoleName::Leader) => "stroke=\"currentColor\" stroke-width=\"9\"",
        Some(RoleName::Follower | RoleName::Standby) => {
            "stroke=\"currentColor\" stroke-width=\"3\""
        }
        Some(RoleName::Candidate) => {
            "stroke=\"currentColor\" stroke-width=\"7\" stroke-dasharray=\"3 2\""
        }
        Some(RoleName::Joining) => {
            "stroke=\"currentColor\" stroke-width=\"3\" stroke-dasharray=\"2 3\""
        }
        None => "stroke=\"#999\" stroke-width=\"1\" stroke-dasharray=\"2 5\"",
    }
}

/// True for the words of a fault or of its consequence.
fn is_bad(text: &str) -> bool {
    ["fault", " dies", " loses", " exits", " cannot"].iter().any(|word| text.contains(word))
}
