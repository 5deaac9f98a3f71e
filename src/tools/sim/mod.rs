//! `nodesync sim`: seeds on all processors, a summary, and for a violation the command to replay
//! it.
//!
//! The runs write no trace, to be fast. The lowest failing seed runs a second time with the trace
//! that the flags ask for: the same seed gives the same run. A panic inside a run is a violation
//! like any other.
//!
//! The first signal ends the command after the runs in progress, the second one at once.

mod args;
mod diagram;
mod runs;

use std::fmt::Write as _;

pub use args::SimArgs;

use nodesync_sim::{Options, Recording, Violation, name_of};

use crate::tools::exit::{INCONCLUSIVE, IO, ToolError, USAGE, VIOLATION};
use crate::tools::paint;
use args::{Drawing, ReplayCommand, SeedChoice, SimPlan, write_options};
use diagram::Part;
use runs::{RunsSummary, Signals};

/// Most seeds that a list names.
const NAMED_MAX: usize = 20;

/// Runs the tool. Returns the exit code of the process.
pub fn run(args: &SimArgs) -> Result<u8, ToolError> {
    let plan = SimPlan::new(args).map_err(|error| (USAGE, error))?;
    let signals = Signals::catch().map_err(|error| (IO, error.to_string()))?;
    match &plan.drawing {
        None => Ok(carry_out(&plan, &signals)),
        Some(drawing) => draw(drawing, &plan, &signals),
    }
}

/// Draws a run. Returns the exit code of its verdict.
fn draw(drawing: &Drawing, plan: &SimPlan, signals: &Signals) -> Result<u8, ToolError> {
    runs::silence_panics();
    let options = Options { trace: plan.trace, ..plan.options.clone() };
    let found = if plan.shrink { runs::shrink(drawing.seed, &options, signals) } else { None };
    let (options, result) = match found {
        Some((smaller, violation)) => (smaller, Err(violation)),
        None => (options.clone(), runs::run(drawing.seed, &options)),
    };
    let (recording, broken): (Recording, _) = match result {
        Ok(report) => (report.recording, None),
        Err(violation) => (violation.recording.clone(), Some(violation)),
    };
    let micros = |ms: Option<u64>| ms.map(|ms| ms.saturating_mul(1000));
    let part = Part {
        micros: micros(drawing.from_ms).unwrap_or(0)..micros(drawing.to_ms).unwrap_or(u64::MAX),
        // A broken promise is at the end of its run.
        prefer_end: broken.is_some() && drawing.from_ms.is_none(),
    };
    let title = ReplayCommand(drawing.seed, &options).to_string();
    let svg = diagram::draw(&title, &recording, part);
    match &drawing.out {
        Some(path) => std::fs::write(path, svg)
            .map_err(|error| (IO, format!("{}: {error}", path.display())))?,
        None => print_page(&svg),
    }
    let Some(violation) = broken else { return Ok(0) };
    // Standard output may be the diagram.
    eprint!("{}", page_of(&violation, &options));
    Ok(VIOLATION)
}

fn carry_out(plan: &SimPlan, signals: &Signals) -> u8 {
    runs::silence_panics();
    let (seeds, time, options) = match plan.seeds.clone() {
        // The only run is also the one that is shown.
        SeedChoice::Seed(seed) => {
            (seed..=seed, None, Options { trace: plan.trace, ..plan.options.clone() })
        }
        SeedChoice::Seeds(seeds) => (seeds, None, plan.options.clone()),
        SeedChoice::Fresh(first, time) => {
            eprintln!("nodesync sim: fresh seeds, from {first} on");
            (first..=u64::MAX, Some(time), plan.options.clone())
        }
    };
    let tally = runs::run_all(seeds, time, &options, plan.jobs, signals);
    let mut page = tally.sum.lines.join("\n");
    page += if page.is_empty() { "" } else { "\n\n" };
    let code = write_verdict(&mut page, plan, &tally);
    print_page(&page);
    if let Some(&(seed, _)) = tally.failed.first() {
        print_page(&details(seed, plan, signals));
    }
    code
}

fn print_page(page: &str) {
    print!("{}", paint::verdicts(page));
}

/// Writes the summary and the verdict. Returns the exit code.
fn write_verdict(page: &mut String, plan: &SimPlan, tally: &RunsSummary) -> u8 {
    let _ = write_summary(page, plan, tally);
    if !tally.failed.is_empty() {
        let count = tally.failed.len();
        let _ = writeln!(page, "VIOLATION: {}", counted(count, "failing seed"));
        for (seed, invariant) in tally.failed.iter().take(NAMED_MAX) {
            let _ = writeln!(page, "  seed {seed}: {invariant}");
        }
        if count > NAMED_MAX {
            let _ = writeln!(page, "  and {} more", count - NAMED_MAX);
        }
        return VIOLATION;
    }
    if !tally.undecided.is_empty() {
        let named: Vec<_> = tally.undecided.iter().take(NAMED_MAX).map(u64::to_string).collect();
        let seeds = counted(tally.undecided.len(), "seed");
        let named = named.join(", ");
        let _ = writeln!(page, "INCONCLUSIVE: histories too hard to decide in {seeds}: {named}");
    }
    if tally.cut_short {
        let _ = writeln!(page, "INCONCLUSIVE: stopped early");
    }
    if tally.cut_short || !tally.undecided.is_empty() {
        return INCONCLUSIVE;
    }
    let _ = writeln!(page, "proven: every invariant held in {}", counted(tally.runs, "run"));
    0
}

fn counted(count: impl TryInto<u64>, noun: &str) -> String {
    let count = count.try_into().unwrap_or(u64::MAX);
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn write_summary(page: &mut String, plan: &SimPlan, tally: &RunsSummary) -> std::fmt::Result {
    let (runs, sum) = (tally.runs, &tally.sum);
    let seeds = match &plan.seeds {
        SeedChoice::Seed(seed) => format!("--seed {seed}"),
        SeedChoice::Seeds(seeds) => format!("--seeds {}..{}", seeds.start(), seeds.end()),
        SeedChoice::Fresh(first, _) => {
            format!("--seeds {first}..{}", first.saturating_add(runs.saturating_sub(1)))
        }
    };
    write!(page, "nodesync sim {seeds}")?;
    write_options(page, &plan.options)?;
    let (seconds, jobs) = (tally.time.as_secs_f64(), counted(plan.jobs, "job"));
    let rate = runs as f64 / seconds.max(0.001);
    writeln!(page, "\n\nruns            {runs:>12}   {seconds:.1} s, {rate:.1} seeds/s, {jobs}")?;
    if tally.failed.len() as u64 == runs {
        return writeln!(page);
    }
    if let SeedChoice::Seed(seed) = plan.seeds {
        writeln!(page, "features        {:>12}", plan.options.features_of(seed).to_string())?;
        writeln!(page, "nodes           {:>12}", sum.nodes)?;
    }
    writeln!(page, "faults          {:>12}", sum.faults)?;
    writeln!(page, "events          {:>12}", sum.events)?;
    writeln!(page, "commits         {:>12}", sum.commits)?;
    writeln!(page, "terms led       {:>12}", sum.terms_led)?;
    writeln!(page, "snapshots       {:>12}   taken", sum.snapshots)?;
    writeln!(page, "                {:>12}   restored from a peer", sum.restored)?;
    writeln!(page, "requests        {:>12}", sum.requests)?;
    writeln!(page, "                {:>12}   answered", sum.answered)?;
    writeln!(page, "eventual writes {:>12}", sum.eventual)?;
    writeln!(page, "undecided keys  {:>12}", sum.undecided)?;
    for (nth, (feature, count)) in sum.coverage.features.iter().enumerate() {
        let label = if nth == 0 { "feature effects" } else { "" };
        writeln!(page, "{label:<16}{count:>12}   {}", name_of(*feature))?;
    }
    for (nth, (path, count)) in sum.coverage.groups.0.iter().enumerate() {
        writeln!(page, "{:<16}{count:>12}   {path}", if nth == 0 { "groups" } else { "" })?;
    }
    if let SeedChoice::Seed(_) = plan.seeds {
        writeln!(page, "trace hash  {:016x}", sum.trace_hash)?;
    }
    writeln!(page)
}

/// The trace of a failing run, or of a smaller one, and the command to replay it.
fn details(seed: u64, plan: &SimPlan, signals: &Signals) -> String {
    let options = Options { trace: plan.trace, ..plan.options.clone() };
    let found = if plan.shrink {
        runs::shrink(seed, &options, signals)
    } else {
        runs::run(seed, &options).err().map(|violation| (options, violation))
    };
    match found {
        Some((options, violation)) => page_of(&violation, &options),
        None => {
            format!("\nseed {seed} does not fail a second time: the run is not deterministic\n")
        }
    }
}

fn page_of(violation: &Violation, options: &Options) -> String {
    let mut page = String::new();
    for line in &violation.lines {
        let _ = writeln!(page, "{line}");
    }
    let at_ms = violation.at_micros as f64 / 1000.0;
    let _ = writeln!(page, "\nseed {}, after {} events:", violation.seed, violation.steps);
    let _ =
        writeln!(page, "{at_ms:>10.3} ms  BROKEN: {}\n  {}", violation.invariant, violation.how);
    let _ = writeln!(page, "\n{} struck before", counted(violation.struck.len(), "fault"));
    for struck in &violation.struck {
        let (at_ms, fault) = (struck.at_micros as f64 / 1000.0, name_of(struck.fault));
        let _ = writeln!(page, "{at_ms:>10.3} ms  {:>4} {fault}", struck.number);
    }
    let _ = writeln!(page, "\nagain: {}", ReplayCommand(violation.seed, options));
    page
}
