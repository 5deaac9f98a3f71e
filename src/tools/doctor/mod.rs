//! `nodesync doctor`: measures what a node needs of its machine and of the network, and says what
//! needs care.
//!
//! `machine` looks at the disk, its space, and the limit on open files; `network` at the time to
//! the other members and at their clocks; `advice` makes findings of the figures, and `groups`
//! of the differences between groups. Each condition that `nodesync status` shows is a finding too.

mod advice;
mod groups;
mod machine;
mod network;

use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use crate::config::{ConnectionArgs, NodeList};
use crate::tools::disk::sync_times;
use crate::tools::exit::{INCONCLUSIVE, IO, ToolError, USAGE};
use crate::tools::paint;
use crate::tools::status::{ClusterView, ask_all_groups};
use crate::tools::table::{Column, table};
use crate::wal::is_full;
use advice::Finding;
use network::Visit;

/// Number of syncs; a slow disk needs some seconds for them.
const SYNCS: usize = 300;

/// The flags of `nodesync doctor`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Run it on each machine, ideally under the usual load. The default node is 127.0.0.1:5000.

Exit codes: 0 no problem; 3 something needs attention; 2 usage; 74 the directory is not writable")]
pub struct DoctorArgs {
    /// An older form of --node
    #[arg(value_name = "NODE", hide = true)]
    nodes: Vec<NodeList>,

    /// Existing directory on the node's data disk, for a temporary file of 16 MB
    #[arg(long, default_value = ".")]
    dir: PathBuf,

    #[command(flatten)]
    connection: ConnectionArgs,
}

/// Runs the tool. Returns the exit code of the process.
pub fn run(args: &DoctorArgs) -> Result<u8, ToolError> {
    let findings = examine(args)?;
    print!("{}", paint::verdicts(&page(&findings)));
    Ok(if findings.iter().all(|finding| finding.is_well) { 0 } else { INCONCLUSIVE })
}

fn examine(args: &DoctorArgs) -> Result<Vec<Finding>, ToolError> {
    let info = args.connection.resolve(&args.nodes).map_err(|error| (USAGE, error))?;
    let clocks = || (Instant::now(), SystemTime::now());
    let begun = clocks();
    let failed = |error: std::io::Error| (IO, format!("{}: {error}", args.dir.display()));
    let mut syncs = match sync_times(&args.dir, SYNCS) {
        Err(error) if is_full(&error) => Vec::new(),
        syncs => syncs.map_err(failed)?,
    };
    syncs.sort();
    let space = machine::space(&args.dir).map_err(failed)?;
    let answers = ask_all_groups(&info.addresses, &info.options, &[]);
    let view = ClusterView::of_all_groups(&answers);
    let mut members = network::visit(answers, &info.options);
    if info.is_default {
        // The machine may have no node yet. One that denies access is there, and is reported.
        members.retain(|visit| visit.found.as_ref().err().is_none_or(|it| it.denial.is_some()));
    }
    let step = clock_step(begun, clocks());
    let mut findings = vec![
        advice::disk(&syncs),
        advice::space(&space),
        advice::open_files(machine::open_files_max()),
        advice::clock_step(step),
    ];
    findings.extend(members.iter().flat_map(advice::member));
    // Elections stay within a group, so the way to other groups needs no longer time-outs.
    let group_of = |visit: &Visit| visit.found.as_ref().ok().map(|(report, _)| report.group());
    let asked_group = members.iter().find_map(group_of);
    members.retain(|visit| group_of(visit) == asked_group);
    findings.extend(advice::time_outs(&members, &syncs));
    findings.extend(groups::findings(&view));
    findings.extend(view.conditions.iter().filter_map(advice::condition));
    Ok(findings)
}

/// By how much the wall clock has run differently from the one that only counts.
fn clock_step(begun: (Instant, SystemTime), ended: (Instant, SystemTime)) -> Duration {
    let counted = ended.0.duration_since(begun.0);
    let shown = ended.1.duration_since(begun.1).unwrap_or_default();
    shown.abs_diff(counted)
}

/// The findings, those that need care marked in front.
fn page(findings: &[Finding]) -> String {
    let rows: Vec<Vec<String>> = findings
        .iter()
        .map(|finding| {
            let mark = if finding.is_well { "well" } else { "care" };
            vec![mark.into(), finding.subject.clone(), finding.text.clone()]
        })
        .collect();
    table(&[Column::Left(""), Column::Left("subject"), Column::Left("found")], &rows)
}
