//! The figures of all runs, as a block of averages, a table, CSV and JSON.
//!
//! With several rounds, throughput, average and percentiles are medians over the rounds; requests
//! and errors are sums; the maximum and the longest gap are maxima.

use std::fmt::Write;

use crate::tools::bench::args::{BenchPlan, SessionMode};
use crate::tools::bench::command::CommandTemplate;
use crate::tools::bench::run::{Kill, RunResult};
use crate::tools::bench::tally::{POINT_NS, Side};
use crate::tools::chart::Spread;
use crate::tools::json::quoted;

/// The kind of operations in a row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationKind {
    /// The command of the plan, usually SET.
    Command,
    /// GET.
    Get,
    /// Both together.
    All,
}

impl OperationKind {
    fn name(self, plan: &BenchPlan) -> String {
        match self {
            OperationKind::Command => plan.command.name(),
            OperationKind::Get => "GET".into(),
            OperationKind::All => "all".into(),
        }
    }

    /// The kinds that a run with this plan distinguishes.
    fn of(plan: &BenchPlan) -> &'static [OperationKind] {
        if plan.is_mixed() {
            &[OperationKind::Command, OperationKind::Get, OperationKind::All]
        } else if plan.ratio > 0.0 {
            &[OperationKind::Get]
        } else {
            &[OperationKind::Command]
        }
    }

    fn side(self, outcome: &RunResult) -> Side {
        match self {
            OperationKind::Command => outcome.tally.writes.clone(),
            OperationKind::Get => outcome.tally.reads.clone(),
            OperationKind::All => outcome.tally.both(),
        }
    }
}

/// A row of the table. Times are in milliseconds.
#[derive(Clone, Debug)]
pub struct ResultRow {
    /// The mode of the sessions.
    pub mode: SessionMode,
    /// The name of the operation, or `all`.
    pub operation: String,
    /// Number of answers without an error.
    pub requests: u64,
    /// Throughput, in answers a second.
    pub per_second: f64,
    /// Average latency.
    pub mean: f64,
    /// p50, p90, p99 and p99.9.
    pub percentiles: [f64; 4],
    /// Longest latency.
    pub max: f64,
    /// The longest time without any answer.
    pub gap: f64,
    /// Operations that failed at nodes that were not killed.
    pub errors: u64,
    /// Operations that failed at the killed node.
    pub lost: u64,
}

const QUANTILES: [f64; 4] = [0.5, 0.9, 0.99, 0.999];

fn ms(nanos: u64) -> f64 {
    nanos as f64 / 1e6
}

/// All rows of the table.
pub fn rows(plan: &BenchPlan, outcomes: &[RunResult]) -> Vec<ResultRow> {
    let modes = plan.modes.iter();
    let kinds =
        modes.flat_map(|mode| OperationKind::of(plan).iter().map(move |kind| (*mode, *kind)));
    kinds.filter_map(|(mode, kind)| row(mode, (kind, kind.name(plan)), outcomes)).collect()
}

fn row(
    mode: SessionMode,
    (kind, operation): (OperationKind, String),
    outcomes: &[RunResult],
) -> Option<ResultRow> {
    let rounds: Vec<(&RunResult, Side)> = outcomes
        .iter()
        .filter(|outcome| outcome.mode == mode)
        .map(|outcome| (outcome, kind.side(outcome)))
        .collect();
    let over = |figure: &dyn Fn(&RunResult, &Side) -> f64| {
        let values = rounds.iter().map(|(outcome, side)| figure(outcome, side));
        Spread::of(values).map_or(0.0, |spread| spread.median)
    };
    let most = |figure: &dyn Fn(&RunResult, &Side) -> f64| {
        rounds.iter().map(|(outcome, side)| figure(outcome, side)).fold(0.0, f64::max)
    };
    (!rounds.is_empty()).then(|| ResultRow {
        mode,
        operation,
        requests: rounds.iter().map(|(_, side)| side.latencies.len()).sum(),
        per_second: over(&|run, side| side.latencies.len() as f64 / run.seconds.max(1e-9)),
        mean: over(&|_, side| side.latencies.mean() / 1e6),
        percentiles: QUANTILES
            .map(|quantile| over(&|_, side| ms(side.latencies.value_at_quantile(quantile)))),
        max: most(&|_, side| ms(side.latencies.max())),
        gap: most(&|run, _| run.gap_ms),
        errors: rounds.iter().map(|(_, side)| side.errors).sum(),
        lost: rounds.iter().map(|(_, side)| side.lost).sum(),
    })
}

/// The block of averages, in the format of the first NodeSync.
pub fn block(rows: &[ResultRow]) -> String {
    let mut page = String::from("======== RESULTS ========\n");
    for mode in [SessionMode::Eventual, SessionMode::Strong, SessionMode::Default] {
        // In a mix the row for all operations comes last.
        let Some(row) = rows.iter().rfind(|row| row.mode == mode) else { continue };
        let name = match mode {
            SessionMode::Eventual => "Eventual",
            SessionMode::Strong => "Strong",
            SessionMode::Default => "Default",
        };
        let _ = writeln!(page, "{name} consistency average latency: {:.3} ms", row.mean);
        let _ = writeln!(page, "{name} consistency max latency: {:.3} ms", row.max);
    }
    page + "=========================\n"
}

/// The table for a terminal: 80 columns, with times in milliseconds.
pub fn screen(plan: &BenchPlan, rows: &[ResultRow]) -> String {
    let mut page = String::new();
    if plan.command != CommandTemplate::set() {
        let _ = writeln!(page, "{}", plan.command.text);
    }
    page += "latencies, and the longest gap between two answers, in ms\n";
    let _ = writeln!(
        page,
        "{:<8} {:<3} {:>9} {:>8} {:>6} {:>6} {:>6} {:>6} {:>6} {:>6} {:>6}",
        "mode", "", "requests", "a second", "p50", "p90", "p99", "p99.9", "max", "gap", "errors"
    );
    for row in rows {
        // A longer name does not fit, so it stands above the table.
        let operation = if row.operation.len() > 3 { "" } else { &row.operation };
        let _ = write!(page, "{:<8} {operation:<3} {:>9}", row.mode.name(), row.requests);
        let _ = write!(page, " {:>8.0}", row.per_second);
        for time in row.percentiles.iter().chain([&row.max, &row.gap]) {
            let _ = write!(page, " {:>6}", short(*time));
        }
        let _ = writeln!(page, " {:>6}", row.errors);
    }
    page
}

/// A number of milliseconds in at most six characters.
fn short(ms: f64) -> String {
    match ms {
        ..9.9995 => format!("{ms:.3}"),
        ..99.995 => format!("{ms:.2}"),
        ..9999.95 => format!("{ms:.1}"),
        _ => format!("{ms:.0}"),
    }
}

/// The table as Markdown.
pub fn table(rows: &[ResultRow]) -> String {
    let mut page = String::from(
        "| mode     | operation |   requests | per second |   p50 ms |   p90 ms |   p99 ms | \
         p99.9 ms |   max ms | longest gap ms | errors |\n\
         |----------|-----------|-----------:|-----------:|---------:|---------:|---------:|\
         ---------:|---------:|---------------:|-------:|\n",
    );
    for row in rows {
        let (mode, operation) = (row.mode.name(), &row.operation);
        let _ = write!(page, "| {mode:<8} | {operation:<9} | {:>10} |", row.requests);
        let _ = write!(page, " {:>10.0} |", row.per_second);
        for time in row.percentiles.iter().chain([&row.max]) {
            let _ = write!(page, " {time:>8.3} |");
        }
        let _ = writeln!(page, " {:>14.1} | {:>6} |", row.gap, row.errors);
    }
    page
}

/// The table as comma-separated values.
pub fn csv(rows: &[ResultRow]) -> String {
    let mut page = String::from(
        "mode,operation,requests,per_second,mean_ms,p50_ms,p90_ms,p99_ms,p999_ms,max_ms,\
         longest_gap_ms,errors,lost_with_killed_node\n",
    );
    for row in rows {
        let [p50, p90, p99, p999] = row.percentiles;
        let _ = write!(page, "{},{},{},", row.mode.name(), row.operation, row.requests);
        let _ = write!(page, "{:.1},{:.4},", row.per_second, row.mean);
        let _ = write!(page, "{p50:.4},{p90:.4},{p99:.4},{p999:.4},{:.4},", row.max);
        let _ = writeln!(page, "{:.1},{},{}", row.gap, row.errors, row.lost);
    }
    page
}

/// Remarks on the runs, a line each.
pub fn notes(plan: &BenchPlan, outcomes: &[RunResult], names: &[String]) -> Vec<String> {
    let mut notes = Vec::new();
    if plan.modes.contains(&SessionMode::Eventual) && plan.command.is_always_strong() {
        let name = plan.command.name();
        notes.push(format!("eventual: this {name} always goes through the log, like a strong one"));
    }
    for (at, outcome) in outcomes.iter().enumerate() {
        let mut name = outcome.mode.name().to_string();
        if plan.rounds > 1 {
            name += &format!(", round {}", at / plan.modes.len() + 1);
        }
        notes.extend(
            notes_of(plan, outcome, names).into_iter().map(|note| format!("{name}: {note}")),
        );
    }
    notes
}

fn notes_of(plan: &BenchPlan, outcome: &RunResult, names: &[String]) -> Vec<String> {
    let (tally, mut notes) = (&outcome.tally, Vec::new());
    if let Some(kill) = &outcome.kill {
        let both = tally.both();
        let errors = if both.errors == 0 { "none".into() } else { both.errors.to_string() };
        notes.push(format!(
            "leader {} killed at {:.2} s: no answer for {:.1} ms, from {:.2} s on; errors on \
             survivors: {errors}; {} operations lost with the leader's connections",
            names[kill.node], kill.at, kill.gap_ms, kill.gap_at, both.lost
        ));
        // Another moment was worse than the kill: the table's gap is that one.
        if outcome.gap_ms > kill.gap_ms {
            let (length, at) = (outcome.gap_ms, outcome.gap_at);
            notes.push(format!("longest gap of the run: {length:.1} ms, from {at:.2} s on"));
        }
    } else if plan.kill_at.is_some() {
        notes.push("ended before the leader was killed".into());
    }
    for errors in &tally.errors {
        let (node, count, first) = (&names[errors.node], errors.count, &errors.first);
        let killed = if errors.killed { ", the killed one" } else { "" };
        notes.push(format!("{count} times at {node}{killed}: {first}"));
    }
    if plan.rate.is_some() {
        let (late, own) = (ms(tally.late), ms(tally.late_by_generator));
        let unsent = tally.unsent;
        notes.push(format!(
            "operations were sent up to {late:.1} ms late, by the generator's fault up to \
             {own:.1} ms; due and never sent: {unsent}"
        ));
    }
    if tally.reconnects > 0 {
        notes.push(format!("{} connections were made again", tally.reconnects));
    }
    notes.push(format!("the load generator took {:.2} µs of CPU an answer", outcome.cpu_micros));
    if outcome.cut_short {
        notes.push("asked to stop early".into());
    }
    notes
}

/// All results as JSON.
pub fn json(
    facts: &[(&str, String)],
    plan: &BenchPlan,
    rows: &[ResultRow],
    outcomes: &[RunResult],
    names: &[String],
) -> String {
    let mut page = String::from("{\n");
    for (name, fact) in facts {
        let _ = writeln!(page, "  {}: {},", quoted(name), quoted(fact));
    }
    let _ = writeln!(page, "  \"rounds\": {},\n  \"seed\": {},", plan.rounds, plan.seed);
    let rows: Vec<String> = rows.iter().map(json_row).collect();
    let _ = writeln!(page, "  \"results\": [\n{}\n  ],", rows.join(",\n"));
    let runs: Vec<String> = outcomes.iter().map(|outcome| json_run(outcome, names)).collect();
    let _ = writeln!(page, "  \"runs\": [\n{}\n  ]\n}}", runs.join(",\n"));
    page
}

fn json_row(row: &ResultRow) -> String {
    let [p50, p90, p99, p999] = row.percentiles;
    format!(
        "    {{\"mode\": \"{}\", \"operation\": \"{}\", \"requests\": {}, \"per_second\": {:.1}, \
         \"mean_ms\": {:.4}, \"p50_ms\": {p50:.4}, \"p90_ms\": {p90:.4}, \"p99_ms\": {p99:.4}, \
         \"p999_ms\": {p999:.4}, \"max_ms\": {:.4}, \"longest_gap_ms\": {:.1}, \"errors\": {}, \
         \"lost_with_killed_node\": {}}}",
        row.mode.name(),
        row.operation,
        row.requests,
        row.per_second,
        row.mean,
        row.max,
        row.gap,
        row.errors,
        row.lost
    )
}

fn json_run(outcome: &RunResult, names: &[String]) -> String {
    let tally = &outcome.tally;
    let killed = outcome.kill.as_ref().map_or("null".to_string(), |kill| {
        let (node, Kill { at, gap_ms, gap_at, .. }) = (quoted(&names[kill.node]), kill);
        let back = kill.back_at.map_or("null".into(), |at| format!("{at:.3}"));
        format!(
            "{{\"node\": {node}, \"at_s\": {at:.3}, \"kill_gap_ms\": {gap_ms:.1}, \
             \"kill_gap_at_s\": {gap_at:.3}, \"back_at_s\": {back}}}"
        )
    });
    let errors = tally.errors.iter().map(|errors| {
        let (node, killed, count) = (quoted(&names[errors.node]), errors.killed, errors.count);
        let (kind, first) = (quoted(&errors.kind), quoted(&errors.first));
        format!(
            "{{\"node\": {node}, \"killed\": {killed}, \"kind\": {kind}, \"count\": {count}, \
             \"first\": {first}}}"
        )
    });
    let list = |counts: &[u64]| counts.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
    format!(
        "    {{\"mode\": \"{}\", \"seconds\": {:.3}, \"longest_gap_ms\": {:.1}, \
         \"longest_gap_at_s\": {:.3}, \"killed\": {killed}, \"late_ms\": {:.3}, \
         \"late_by_generator_ms\": {:.3}, \"unsent\": {}, \"reconnects\": {}, \
         \"generator_cpu_us\": {:.3}, \"cut_short\": {}, \"errors\": [{}], \
         \"interval_ms\": {}, \"answers\": [{}], \"failures\": [{}]}}",
        outcome.mode.name(),
        outcome.seconds,
        outcome.gap_ms,
        outcome.gap_at,
        ms(tally.late),
        ms(tally.late_by_generator),
        tally.unsent,
        tally.reconnects,
        outcome.cpu_micros,
        outcome.cut_short,
        errors.collect::<Vec<_>>().join(", "),
        POINT_NS / 1_000_000,
        list(&tally.points),
        list(&tally.failures)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::bench::args::tests::plan;

    #[test]
    fn an_eventual_figure_of_a_strong_write_gets_a_note() {
        let notes = |flags: &str| notes(&plan(&format!("--spawn 1 {flags}")).unwrap(), &[], &[]);
        let note = "eventual: this INCR always goes through the log, like a strong one";
        assert_eq!(notes("--command 'INCR {key}'"), [note]);
        assert!(notes("").is_empty());
        assert!(notes("--command 'INCR {key}' --consistency strong").is_empty());
    }

    #[test]
    fn the_table_for_a_terminal_has_eighty_columns() {
        let row = ResultRow {
            mode: SessionMode::Eventual,
            operation: "SET".into(),
            requests: 999_999_999,
            per_second: 12_345_678.4,
            mean: 1.0,
            percentiles: [0.0214, 9.9996, 99.996, 9_999.96],
            max: 600_000.0,
            gap: 33.14,
            errors: 999_999,
            lost: 0,
        };
        let snapshot = "\
latencies, and the longest gap between two answers, in ms
mode          requests a second    p50    p90    p99  p99.9    max    gap errors
eventual SET 999999999 12345678  0.021  10.00  100.0  10000 600000  33.14 999999
";
        let page = screen(&plan("--spawn 1").unwrap(), std::slice::from_ref(&row));
        assert_eq!(page, snapshot);
        assert!(page.lines().all(|line| line.len() <= 80), "{page}");
        let row = ResultRow { operation: "LPUSH".into(), ..row };
        let page = screen(&plan("--spawn 1 --command 'LPUSH {key} a'").unwrap(), &[row]);
        let named = format!("LPUSH {{key}} a\n{snapshot}").replace("SET", "   ");
        assert_eq!(page, named);
    }
}
