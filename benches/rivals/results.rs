//! Results of all rounds: the medians of each case, and everything that went wrong.

use std::collections::BTreeMap;
use std::fmt::Write;

use nodesync::tools::chart::{Spread, grouped};

use crate::cost::Cost;
use crate::load::{Case, Sample};
use crate::systems::Contestant;

/// Samples of all rounds.
#[derive(Debug, Default)]
pub struct Results {
    samples: BTreeMap<(Case, Contestant), Vec<Sample>>,
    problems: Vec<String>,
    notes: Vec<String>,
}

/// The figures of a contestant in a case, over all rounds.
#[derive(Clone, Copy, Debug)]
pub struct Score<'a> {
    pub contestant: &'a Contestant,
    pub case: Case,
    /// Operations a second.
    pub per_second: Spread,
    /// Medians, like the rest.
    pub cost: Cost,
    /// Latencies in milliseconds.
    pub p50: f64,
    pub p99: f64,
}

impl Results {
    /// Adds the sample of a case.
    pub fn add(&mut self, contestant: &Contestant, case: Case, sample: Sample) {
        let (per_second, micros) = (sample.per_second, sample.cost.leader());
        eprintln!("  {case}: {contestant}: {per_second:.0}/s, {micros:.2} µs of the leader");
        self.samples.entry((case, contestant.clone())).or_default().push(sample);
    }

    /// Records a failure: the run as a whole has failed.
    pub fn problem(&mut self, contestant: &Contestant, text: &str) {
        eprintln!("  {contestant}: PROBLEM: {text}");
        self.problems.push(format!("{contestant}: {text}"));
    }

    /// Records an observation for the reader.
    pub fn note(&mut self, contestant: &Contestant, text: &str) {
        eprintln!("  {contestant}: {text}");
        self.notes.push(format!("{contestant}: {text}"));
    }

    /// True if nothing failed.
    pub fn is_clean(&self) -> bool {
        self.problems.is_empty()
    }

    /// Every case with its medians; then problems and notes.
    pub fn page(&self) -> String {
        let mut page = self.table();
        for (title, lines) in [("Problems", &self.problems), ("Reported by the nodes", &self.notes)]
        {
            if !lines.is_empty() {
                let _ = writeln!(page, "\n{title}:\n");
                lines.iter().for_each(|line| page += &format!("- {line}\n"));
            }
        }
        page
    }

    fn table(&self) -> String {
        let mut page = "| work | system | a second | from, to | p50, p99 ms | \
                        leader, µs: user + kernel | followers, load, µs |\n\
                        |---|---|---:|---:|---:|---:|---:|\n"
            .to_owned();
        for Score { contestant, case, per_second, cost, p50, p99 } in self.scores() {
            let Spread { low, median, high } = per_second;
            let [low, median, high] = [low, median, high].map(|number| grouped(number, 0));
            let Cost { user, kernel, followers, load, .. } = cost;
            let _ = writeln!(
                page,
                "| {case} | {contestant} | {median} | {low}, {high} | {p50:.3}, {p99:.3} | \
                 {user:.2} + {kernel:.2} | {followers:.2}, {load:.2} |"
            );
        }
        page
    }

    /// The score of each contestant in each of its cases.
    pub fn scores(&self) -> impl Iterator<Item = Score<'_>> {
        self.samples.iter().filter_map(|((case, contestant), samples)| {
            let spread = |figure: fn(&Sample) -> f64| Spread::of(samples.iter().map(figure));
            let median = |figure| spread(figure).map(|spread| spread.median);
            let cost = Cost {
                user: median(|it| it.cost.user)?,
                kernel: median(|it| it.cost.kernel)?,
                followers: median(|it| it.cost.followers)?,
                load: median(|it| it.cost.load)?,
                parts: std::array::from_fn(|at| {
                    let times = samples.iter().map(|it| it.cost.parts[at]);
                    Spread::of(times).map_or(0.0, |it| it.median)
                }),
            };
            let (p50, p99) = (median(|it| it.p50)?, median(|it| it.p99)?);
            let per_second = spread(|it| it.per_second)?;
            Some(Score { contestant, case: *case, per_second, cost, p50, p99 })
        })
    }
}
