//! `nodesync status`: the state of a cluster in a table, from the address of any one node.
//!
//! `ask` puts the same question to all members at the same time, `view` makes one state of their
//! answers, `groups` describes each group, `all_groups` joins their states, `page` shows the
//! result.

mod all_groups;
mod ask;
mod groups;
mod page;
mod view;

use std::io::{IsTerminal, Write, stdout};
use std::time::Duration;

use clap::ValueEnum;

use crate::config::AccessArgs;
use crate::config::PeerAddress;
use crate::tools::exit::{INCONCLUSIVE, IO, ToolError, USAGE, VIOLATION};
use crate::tools::keyboard::Keyboard;
use crate::tools::paint;
use crate::tools::table::terminal_width;
pub use ask::{Answer, Report, ask, ask_all_groups};
pub use groups::{GroupReport, group_table, ranges};
pub use page::member_table;
pub use view::{ClusterView, Health, Member};

/// The first node that `run_cluster.sh` starts.
const DEFAULT_NODE: &str = "127.0.0.1:5000";

/// Clears a terminal, and begins at its top.
const CLEAR: &str = "\x1b[2J\x1b[H";

const EXIT_CODES: &str = "\
Columns: `lag` counts the entries of the leader's log that a member has not applied, `behind` is the
time by which it is late, `disk` the size of its data directory. A narrow terminal has fewer.

Exit codes: 0 healthy; 3 degraded: the cluster serves, but something needs care; 1 no majority:
strong commands are refused; 74 unreachable: no node has answered; 2 usage";

/// The flags of `nodesync status`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXIT_CODES)]
pub struct StatusArgs {
    /// Nodes to ask; one is enough, because it names the others [default: 127.0.0.1:5000]
    #[arg(value_name = "HOST:PORT")]
    nodes: Vec<PeerAddress>,

    /// The same as a list, as the other tools take it
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT,...", conflicts_with = "nodes")]
    peers: Vec<PeerAddress>,

    /// Form of the output; JSON has one line
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,

    /// Show the state again and again, until `q` or Ctrl-C [default: every 2 seconds]
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "2")]
    #[arg(require_equals = true)] // an address may follow
    #[arg(value_parser = clap::value_parser!(u64).range(1..=86_400))]
    watch: Option<u64>,

    #[command(flatten)]
    access: AccessArgs,
}

/// A form of the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    /// For people
    Table,
    /// For programs
    Json,
}

/// Runs the command and returns its exit code.
pub fn run(args: &StatusArgs) -> Result<u8, ToolError> {
    let options = args.access.options().map_err(|error| (USAGE, error))?;
    let mut addresses = addresses(args.nodes.iter().chain(&args.peers));
    let keyboard = args.watch.map(|_| Keyboard::new());
    loop {
        let view = ClusterView::of_all_groups(&ask_all_groups(&addresses, &options, &[]));
        let shown = show(args, &view);
        let Some(seconds) = args.watch.filter(|_| shown.is_ok()) else {
            return Ok(code(view.health));
        };
        view.complete(&mut addresses);
        if keyboard.as_ref().is_some_and(|keys| keys.wait(Duration::from_secs(seconds))) {
            return Ok(code(view.health));
        }
    }
}

/// The addresses of the named nodes, or that of the first one that `run_cluster.sh` starts.
pub fn addresses<'a>(nodes: impl IntoIterator<Item = &'a PeerAddress>) -> Vec<String> {
    let named: Vec<String> = nodes.into_iter().map(PeerAddress::address).collect();
    if named.is_empty() { vec![DEFAULT_NODE.into()] } else { named }
}

/// Writes the state. An error means that nobody reads it any more.
fn show(args: &StatusArgs, view: &ClusterView) -> std::io::Result<()> {
    let mut out = stdout().lock();
    match args.output {
        Output::Json => out.write_all(page::json(view).as_bytes())?,
        Output::Table => {
            let begin = match args.watch {
                None => "",
                Some(_) if out.is_terminal() => CLEAR,
                Some(_) => "\n",
            };
            write!(out, "{begin}{}", paint::verdicts(&page::page(view, terminal_width())))?;
        }
    }
    out.flush()
}

fn code(health: Health) -> u8 {
    match health {
        Health::Healthy => 0,
        Health::Degraded => INCONCLUSIVE,
        Health::NoMajority => VIOLATION,
        Health::Unreachable => IO,
    }
}
