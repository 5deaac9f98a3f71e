//! `nodesync status`: the state of a cluster in a table, from the address of any one node.
//!
//! `ask` puts the same question to all members at the same time, `view` makes one state of their
//! answers, `groups` describes each group, `all_groups` joins their states, `source` describes
//! the link of REPLICAOF, `databases` the sizes and quotas, `page` shows the result.

mod all_groups;
mod ask;
mod databases;
mod groups;
mod page;
mod source;
mod view;

use std::io::{IsTerminal, stdout};
use std::time::Duration;

use clap::ValueEnum;
use nodesync_node::config::{ConnectionArgs, ConnectionInfo, NodeList, seconds_up_to};

use crate::stdio;
use crate::tools::exit::{INCONCLUSIVE, IO, ToolError, USAGE, VIOLATION};
use crate::tools::keyboard::Keyboard;
use crate::tools::paint;
use crate::tools::table::terminal_width;
pub use all_groups::without_foreign_nodes;
#[cfg(feature = "tools")]
pub use ask::ping;
pub use ask::{Answer, ask, ask_all_groups, connect};
pub use groups::{group_table, ranges, speed};
pub use page::member_table;
pub use view::{ClusterView, Health, Member};

/// Clears a terminal, and begins at its top.
const CLEAR: &str = "\x1b[2J\x1b[H";

const EXIT_CODES: &str = "\
The default node is 127.0.0.1:5000. Columns: `lag` is the number of log entries that a member has
not applied yet, `behind` that lag as a time, `disk` the size of its data directory.

Exit codes: 0 healthy, also with warnings; 3 degraded: the cluster serves, but needs attention;
1 no majority: strong commands are refused; 74 no node is reachable, or access is denied; 2 usage";

/// The flags of `nodesync status`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXIT_CODES, mut_arg("node", |arg| arg.alias("peers")))]
pub struct StatusArgs {
    /// An older form of --node
    #[arg(value_name = "NODE", hide = true)]
    nodes: Vec<NodeList>,

    /// Output format: `table`, or `json` on one line
    #[arg(
        short,
        long,
        value_name = "FORMAT",
        default_value = "table",
        hide_possible_values = true
    )]
    output: Output,

    /// Refresh until `q` or Ctrl-C [default: every 2 seconds]
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "2")]
    #[arg(require_equals = true)] // an address may follow
    #[arg(value_parser = seconds_up_to(86_400))]
    watch: Option<u64>,

    #[command(flatten)]
    connection: ConnectionArgs,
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
    let ConnectionInfo { mut addresses, options, .. } =
        args.connection.resolve(&args.nodes).map_err(|error| (USAGE, error))?;
    let keyboard = args.watch.map(|_| Keyboard::new());
    loop {
        let view = ClusterView::of_all_groups(&ask_all_groups(&addresses, &options, &[]));
        let is_read = show(args, &view);
        let Some(seconds) = args.watch.filter(|_| is_read) else {
            return Ok(code(view.health));
        };
        view.complete(&mut addresses);
        if keyboard.as_ref().is_some_and(|keys| keys.wait(Duration::from_secs(seconds))) {
            return Ok(code(view.health));
        }
    }
}

/// Writes the state. False if nobody reads it any more.
fn show(args: &StatusArgs, view: &ClusterView) -> bool {
    stdio::print(match args.output {
        Output::Json => page::json(view),
        Output::Table => {
            let begin = match args.watch {
                None => "",
                Some(_) if stdout().is_terminal() => CLEAR,
                Some(_) => "\n",
            };
            format!("{begin}{}", paint::verdicts(&page::page(view, terminal_width())))
        }
    })
}

fn code(health: Health) -> u8 {
    match health {
        Health::Healthy => 0,
        Health::Degraded => INCONCLUSIVE,
        Health::NoMajority => VIOLATION,
        Health::Unreachable => IO,
    }
}
