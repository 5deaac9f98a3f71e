//! `nodesync bench`: measures the throughput and latency of a cluster.
//!
//! It measures a live cluster (`--node`) or a temporary one (`--spawn`), in strong and eventual
//! sessions one after the other with the same load (`run`, `load`). It prints averages and a table
//! of percentiles, and writes a report with charts on request (`results`, `report`, `facts`). With
//! `--kill-leader-at` it measures a failover as clients see it.
//!
//! It sends SET and GET, or any command that acts on keys alone (`command`, `request`). A live
//! cluster gets keys of the run alone (`keys`), and loses them after the load (`leftovers`).
//!
//! Rules: latency is measured outside the nodes, from the time before a request is sent, or was
//! meant to be sent, until its reply has arrived (no coordinated omission with `--rate`). An error
//! never counts as an answer. The results include the cost and the lateness of the generator
//! itself. The first signal ends the load early: the results so far are printed, and a temporary
//! cluster is removed. After the second signal the command does not wait for answers.
//!
//! Left out: several machines as the source of one load, RESP3.

mod args;
mod command;
mod connection;
mod facts;
mod keys;
mod leftovers;
mod load;
mod nodes;
mod pace;
mod report;
mod request;
mod results;
mod run;
mod scan;
mod shared;
mod tally;

use std::path::Path;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::stdio;
use crate::tools::exit::{IO, ToolError, USAGE, VIOLATION};
use crate::tools::machine::Machine;
use crate::tools::watch::Watch;
pub use args::BenchArgs;
use args::{BenchPlan, SessionMode};
use keys::Keys;
use nodes::Nodes;
use results::ResultRow;
use run::RunResult;

/// Runs the tool. Returns the exit code of the process.
pub fn run(args: &BenchArgs) -> Result<u8, ToolError> {
    measure(&BenchPlan::new(args).map_err(|error| (USAGE, error))?)
}

fn measure(plan: &BenchPlan) -> Result<u8, ToolError> {
    check_outputs(plan)?;
    let mut watch =
        Watch::new().map_err(|error| (IO, format!("cannot handle signals: {error}")))?;
    raise_open_files();
    let mut nodes = Nodes::new(plan, &watch)?;
    let outcomes = load(plan, &mut nodes, &mut watch);
    // Also after a failure: what has been written must go.
    let removed = nodes.remove_keys(plan, &mut watch);
    drop(watch);
    let outcomes = outcomes.inspect_err(|_| removed.iter().for_each(|text| complain(text)))?;
    let names = nodes.names.clone();
    let mut complaints = nodes.finish()?;
    complaints.extend(removed);
    write_results(plan, &outcomes, &names)?;
    complaints.iter().for_each(|text| complain(text));
    let failed = outcomes.iter().any(|outcome| {
        outcome.tally.errors.iter().any(|errors| !errors.killed)
            || outcome.tally.both().latencies.is_empty()
    });
    Ok(if failed || !complaints.is_empty() { VIOLATION } else { 0 })
}

fn complain(text: &str) {
    eprintln!("nodesync bench: {text}");
}

/// Checks before the load that the results can be written.
fn check_outputs(plan: &BenchPlan) -> Result<(), ToolError> {
    let failed = |path: &Path| {
        let path = path.display().to_string();
        move |error| (IO, format!("{path}: {error}"))
    };
    for path in [&plan.json, &plan.csv].into_iter().flatten().filter(|path| !is_stdout(path)) {
        report::check_writable(path).map_err(failed(path))?;
    }
    plan.report.as_ref().map_or(Ok(()), |dir| report::prepare(dir).map_err(failed(dir)))
}

/// Writes the keys that must be there before the load, and generates the load.
fn load(
    plan: &BenchPlan,
    nodes: &mut Nodes,
    watch: &mut Watch,
) -> Result<Vec<RunResult>, ToolError> {
    if let Some(command) = &plan.preload {
        nodes.preload(plan, command, watch)?;
    }
    all_runs(plan, nodes, watch)
}

/// Raises the limit on open files as far as the system allows: a connection needs one.
fn raise_open_files() {
    // macOS names no maximum, but may refuse more than its OPEN_MAX.
    const OPEN_MAX: u64 = 10_240;
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let current = maximum.or(current.map(|current| current.max(OPEN_MAX)));
    // If this fails, a run with too many connections reports the error.
    let _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
}

/// Runs all rounds of all modes. The order alternates, so that no mode is always the first.
fn all_runs(
    plan: &BenchPlan,
    nodes: &mut Nodes,
    watch: &mut Watch,
) -> Result<Vec<RunResult>, ToolError> {
    let keys = Keys::new(plan.distribution, plan.keys);
    let mut outcomes = Vec::new();
    for round in 0..plan.rounds {
        let mut modes: Vec<SessionMode> = plan.modes.clone();
        if round % 2 == 1 {
            modes.reverse();
        }
        for mode in modes {
            if watch.must_stop() {
                break;
            }
            let result = run::run(plan, &keys, mode, nodes, watch)?;
            let killed = result.kill.is_some();
            outcomes.push(result);
            if killed && !watch.must_stop() {
                nodes.heal(watch)?;
            }
        }
    }
    Ok(outcomes)
}

/// Prints the results and writes the files that the flags ask for.
fn write_results(
    plan: &BenchPlan,
    outcomes: &[RunResult],
    names: &[String],
) -> Result<(), ToolError> {
    let rows: Vec<ResultRow> = results::rows(plan, outcomes);
    let notes = results::notes(plan, outcomes, names);
    let quiet = [&plan.json, &plan.csv].iter().any(|path| path.as_deref().is_some_and(is_stdout));
    if !quiet {
        let lines: String = notes.iter().map(|note| format!("{note}\n")).collect();
        stdio::print(format!(
            "\n{}\n{}\n{lines}",
            results::block(&rows),
            results::screen(plan, &rows)
        ));
    }
    if let Some(path) = &plan.csv {
        write_page(path, &results::csv(&rows))?;
    }
    if plan.json.is_none() && plan.report.is_none() {
        return Ok(());
    }
    // The disk that the nodes have used, if they were here.
    let dir = if plan.spawn.is_some() { plan.dir.parent() } else { None };
    let machine = &Machine::with_disk_of(dir.unwrap_or(&std::env::temp_dir()));
    let facts = &facts::facts(plan, machine, outcomes, names);
    if let Some(path) = &plan.json {
        write_page(path, &results::json(facts, plan, &rows, outcomes, names))?;
    }
    if let Some(dir) = &plan.report {
        let (rows, notes, nodes) = (&rows, &notes, names.len());
        let measured = report::Measured { rows, outcomes, notes, facts, machine, nodes };
        report::write(dir, plan, measured)
            .map_err(|error| (IO, format!("{}: {error}", dir.display())))?;
        if !quiet {
            stdio::print(format!("report: {}\n", dir.join("RESULTS.md").display()));
        }
    }
    Ok(())
}

fn is_stdout(path: &Path) -> bool {
    path == Path::new("-")
}

fn write_page(path: &Path, page: &str) -> Result<(), ToolError> {
    if is_stdout(path) {
        stdio::print(page);
        return Ok(());
    }
    std::fs::write(path, page).map_err(|error| (IO, format!("{}: {error}", path.display())))
}
