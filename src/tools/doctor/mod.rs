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
mod zones;

use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use nodesync_node::config::{ConnectionArgs, NodeList};
use nodesync_node::health::merged;
use nodesync_raft::wal::is_full;

use crate::tools::disk::sync_times;
use crate::tools::exit::{INCONCLUSIVE, IO, ToolError, USAGE};
use crate::tools::paint;
use crate::tools::status::{ClusterView, ask_all_groups, without_foreign_nodes};
use crate::tools::table::{Column, table};
use advice::Finding;
use network::Visit;

/// Number of syncs; a slow disk needs some seconds for them.
const SYNCS: usize = 300;

/// The flags of `nodesync doctor`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Run it on each machine, ideally under the usual load. The default node is 127.0.0.1:5000.

Exit codes: 0 no problem, or only warnings; 3 something needs attention; 2 usage;
74 the directory is not writable")]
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
    let info = args.connection.resolve(&args.nodes).map_err(|error| (USAGE, error))?;
    let clocks = || (Instant::now(), SystemTime::now());
    let begun = clocks();
    let failed = |error: std::io::Error| (IO, format!("{}: {error}", args.dir.display()));
    // A full disk fails the run only after the findings, which name the remedy.
    let (mut syncs, written) = match sync_times(&args.dir, SYNCS) {
        Err(error) if is_full(&error) => (Vec::new(), Err(failed(error))),
        syncs => (syncs.map_err(failed)?, Ok(())),
    };
    syncs.sort();
    let space = machine::space(&args.dir).map_err(failed)?;
    let answers = ask_all_groups(&info.addresses, &info.options, &[]);
    let view = ClusterView::of_all_groups(&answers);
    let mut members = network::visit(without_foreign_nodes(&answers), &info.options);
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
    // Nor does the way to a standby, which takes no part in them.
    members.retain(|visit| !visit.found.as_ref().is_ok_and(|(report, _)| report.is_standby()));
    findings.extend(advice::time_outs(&members, &syncs));
    findings.extend(groups::findings(&view));
    findings.extend(zones::findings(&view));
    findings.extend(merged(&view.conditions).iter().filter_map(advice::condition));
    print!("{}", paint::verdicts(&page(&findings)));
    written.map(|()| exit_code(&findings))
}

fn exit_code(findings: &[Finding]) -> u8 {
    if findings.iter().all(|it| it.is_well || it.is_warning) { 0 } else { INCONCLUSIVE }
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
            let mark = match finding {
                Finding { is_well: true, .. } => "well",
                Finding { is_warning: true, .. } => "warn",
                _ => "care",
            };
            vec![mark.into(), finding.subject.clone(), finding.text.clone()]
        })
        .collect();
    table(&[Column::Left(""), Column::Left("subject"), Column::Left("found")], &rows)
}

#[cfg(test)]
mod tests {
    use nodesync_node::health::{Condition, ConditionKind};

    use super::*;

    #[test]
    fn a_warning_is_shown_and_leaves_the_exit_code_at_0() {
        for (kind, mark, code) in
            [(ConditionKind::DiskLow, "warn ", 0), (ConditionKind::DiskFull, "care ", 3)]
        {
            let findings =
                Vec::from_iter(advice::condition(&Condition::new(kind, "cause", "remedy")));
            assert!(page(&findings).contains(mark), "{kind:?}");
            assert_eq!(exit_code(&findings), code);
        }
    }
}
