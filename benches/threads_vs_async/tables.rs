//! Results as a Markdown table and as a chart.

use nodesync::tools::chart::{Figure, Spread, grouped};

use crate::load::Figures;
use crate::server::Front;
use crate::sweep::{self, Cell, Operation};

/// One item for each front end, in the order of [`Front::ALL`].
type ByFront<T> = [T; Front::ALL.len()];

/// Load with the figures of each round, for each front end.
pub struct Measured {
    /// The load.
    pub cell: Cell,
    /// The figures of its rounds.
    pub rounds: ByFront<Vec<Figures>>,
}

impl Measured {
    /// The load in words.
    pub fn name(&self) -> String {
        let Cell { operation, clients, pipeline } = self.cell;
        let plural = if clients == 1 { "" } else { "s" };
        let name = format!("{}, {} client{plural}", operation.name(), grouped(clients as f64, 0));
        if pipeline == 1 { name } else { format!("{name}, pipeline {pipeline}") }
    }

    /// The median of each front end.
    fn medians(&self, figure: fn(&Figures) -> f64) -> ByFront<f64> {
        self.rounds.each_ref().map(|rounds| {
            let spread = Spread::of(rounds.iter().map(figure));
            spread.map_or(f64::NAN, |spread| spread.median)
        })
    }
}

/// Table with a column for each front end: throughput, the leader's work for an operation, and the
/// memory of a connection.
pub fn table(measured: &[Measured], connection_kib: ByFront<f64>) -> String {
    let (heads, rule) = (Front::ALL.map(Front::name).join(" | "), "---:|".repeat(Front::ALL.len()));
    let mut page = format!("| | {heads} |\n|---|{rule}\n");
    let mut row = |name: &str, decimals, figures: ByFront<f64>| {
        let cells = figures.map(|figure| grouped(figure, decimals));
        page += &format!("| {name} | {} |\n", cells.join(" | "));
    };
    for load in measured {
        row(&format!("{}: a second", load.name()), 0, load.medians(|it| it.seen.throughput));
        // The work of a pipeline says less: its requests share most of it.
        if load.cell.pipeline > 1 {
            continue;
        }
        row("… the leader's µs for each", 1, load.medians(|it| it.cpu_micros));
        row("… its context switches for each", 2, load.medians(|it| it.switches));
        if !load.cell.operation.get {
            row("… log entries for each", 3, load.medians(|it| it.entries));
        }
    }
    row("an idle connection: KiB of memory", 1, connection_kib);
    page
}

/// Chart of throughput by clients, with a panel for each operation and pipeline.
pub fn chart(measured: &[Measured], caption: String) -> String {
    let mut kinds: Vec<(Operation, usize)> = Vec::new();
    for Measured { cell, .. } in measured.iter().filter(|row| !row.cell.operation.eventual) {
        let kind = (cell.operation, cell.pipeline);
        if !kinds.contains(&kind) {
            kinds.push(kind);
        }
    }
    let panel = |(operation, pipeline): (Operation, usize)| {
        let rows = || {
            let wanted = move |cell: Cell| (cell.operation, cell.pipeline) == (operation, pipeline);
            measured.iter().filter(move |row| wanted(row.cell))
        };
        let rates = |rounds: &[Figures]| rounds.iter().map(|one| one.seen.throughput).collect();
        let line = |(at, front): (usize, Front)| {
            let points = rows().map(|row| (row.cell.clients, rates(&row.rounds[at])));
            (front.name(), points.collect())
        };
        let title = format!("{}, pipeline {pipeline}", operation.name());
        sweep::panel(&title, Front::ALL.into_iter().enumerate().map(line).collect())
    };
    let panels = kinds.into_iter().map(panel).collect();
    let title = "Threads, loops and async: the same node behind four front ends".into();
    Figure { title, caption, columns: 2, panels }.svg()
}
