//! `nodesync doctor`: measures what a node needs of its machine and of the network, and says what
//! needs care.
//!
//! `machine` looks at the disk, its space, and the limit on open files; `network` at the time to
//! the other members and at their clocks; `advice` makes findings of the figures. Left out: what
//! the nodes say of themselves, which `nodesync status` shows.

mod advice;
mod machine;
mod network;

use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use crate::config::{AccessArgs, PeerAddress};
use crate::tools::disk::sync_times;
use crate::tools::exit::{INCONCLUSIVE, IO, ToolError, USAGE};
use crate::tools::paint;
use crate::tools::status::addresses;
use crate::tools::table::{Column, table};
use advice::Finding;

/// Number of syncs; a slow disk needs some seconds for them.
const SYNCS: usize = 300;

/// The flags of `nodesync doctor`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Run it on each machine, best while the cluster is at its usual work.

Exit codes: 0 all is well; 3 something needs care; 2 usage; 74 the directory cannot be written")]
pub struct DoctorArgs {
    /// Members of the cluster; one is enough, because it names the others [default: 127.0.0.1:5000]
    #[arg(value_name = "HOST:PORT")]
    nodes: Vec<PeerAddress>,

    /// An existing directory on the disk of the node's data; a file of 16 MB comes and goes there
    #[arg(long, default_value = ".")]
    dir: PathBuf,

    #[command(flatten)]
    access: AccessArgs,
}

/// Runs the tool. Returns the exit code of the process.
pub fn run(args: &DoctorArgs) -> Result<u8, ToolError> {
    let findings = examine(args)?;
    print!("{}", paint::verdicts(&page(&findings)));
    Ok(if findings.iter().all(|finding| finding.is_well) { 0 } else { INCONCLUSIVE })
}

fn examine(args: &DoctorArgs) -> Result<Vec<Finding>, ToolError> {
    let options = args.access.options().map_err(|error| (USAGE, error))?;
    let clocks = || (Instant::now(), SystemTime::now());
    let begun = clocks();
    let failed = |error: std::io::Error| (IO, format!("{}: {error}", args.dir.display()));
    let mut syncs = sync_times(&args.dir, SYNCS).map_err(failed)?;
    syncs.sort();
    let space = machine::space(&args.dir).map_err(failed)?;
    let mut members = network::visit(&addresses(&args.nodes), &options);
    if args.nodes.is_empty() {
        // There need not be one yet.
        members.retain(|visit| visit.found.is_ok());
    }
    let step = clock_step(begun, clocks());
    let mut findings = vec![
        advice::disk(&syncs),
        advice::space(&space),
        advice::open_files(machine::open_files_max()),
        advice::clock_step(step),
    ];
    findings.extend(members.iter().flat_map(advice::member));
    findings.extend(advice::time_outs(&members, &syncs));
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
