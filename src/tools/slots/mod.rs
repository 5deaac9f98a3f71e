//! `nodesync slots`: shows which group owns which slots, and moves slots between groups.
//!
//! The cluster does a move by itself, and the tool only watches it: `nodes` finds a node that
//! answers, and `progress` tells from its answers how far the move has come.

mod balance;
mod nodes;
mod plan;
mod progress;
mod removal;

use std::io::{IsTerminal, stderr};
use std::thread;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use nodesync_base::types::groups::{SlotRange, SlotSet};
use nodesync_node::config::{ByteSize, ConnectionArgs, NodeList};
use nodesync_node::health::GroupReport;

use super::exit::{INTERRUPTED, ToolError, USAGE, VIOLATION};
use super::status::{group_table, ranges};
use super::table::terminal_width;
use balance::PlanArgs;
use nodes::Nodes;
use plan::PlannedMove;
use progress::{Move, Progress};

/// The time between two looks at a move.
const PAUSE: Duration = Duration::from_millis(100);

/// The usual longest time from the end of a plan's move to the order of its next one.
const BETWEEN_MOVES_MAX: Duration = Duration::from_secs(1);

/// The time between two cancellations. A move of few keys takes about as long.
const CANCEL_PAUSE: Duration = Duration::from_millis(10);

/// Begins a terminal's line anew.
const CLEAR_LINE: &str = "\r\x1b[K";

/// The command line of `nodesync slots`.
#[derive(Clone, Debug, Args)]
#[command(mut_arg("node", |arg| arg.alias("at")))]
#[command(after_help = "Examples:
  nodesync slots                     asks 127.0.0.1:5000
  nodesync slots move 0-8191 --to 2 --rate 10mb
  nodesync slots balance --dry-run
  nodesync slots cancel --node 5001

Exit codes: 0 done; 1 refused by the cluster, or the move has ended early; 2 usage; 74 no node is
reachable; 130 interrupted, and the move goes on")]
pub struct SlotsArgs {
    #[command(subcommand)]
    action: Option<Action>,

    /// An older form of --node
    #[arg(value_name = "NODE", hide = true)]
    positional_node: Option<NodeList>,

    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// Lists the groups with their slots, members and moves (the default)
    List,
    /// Moves slots with their keys to a group, and waits until they are there
    Move {
        /// A slot or a range of slots within 0-16383
        slots: SlotRange,

        /// The destination group
        #[arg(long, value_name = "GROUP")]
        to: u32,

        /// Maximum bytes per second from each source group [default: no limit]
        #[arg(long, value_name = "SIZE")]
        rate: Option<ByteSize>,

        /// Return as soon as the move has begun
        #[arg(long)]
        no_wait: bool,
    },
    /// Spreads the slots so that all groups hold about the same memory; shows its plan first
    Balance(PlanArgs),
    /// Moves all slots of groups to the other ones; shows its plan first
    Drain {
        /// The groups that give their slots away
        #[arg(required = true, value_name = "GROUP")]
        groups: Vec<u32>,

        #[command(flatten)]
        plan: PlanArgs,
    },
    /// Removes a drained group for good, and waits until its nodes can be stopped
    Remove {
        /// The group, which must own no slots
        group: u32,
    },
    /// Cancels all moves; slots that have moved stay where they are
    Cancel,
    /// Clears the warning about slots that came back empty when a group was restored
    Accept,
}

/// Runs the tool. Returns the exit code of the process.
pub fn run(args: &SlotsArgs) -> Result<u8, ToolError> {
    print!("{}", act(args)?);
    Ok(0)
}

fn act(args: &SlotsArgs) -> Result<String, ToolError> {
    let info = args.connection.resolve(args.positional_node.as_slice());
    let info = info.map_err(|error| (USAGE, error))?;
    let address = info.first_reachable();
    let mut nodes = Nodes::new(address.to_owned(), info.options.clone());
    // The list comes first: it names the nodes to turn to if this one dies.
    let groups = nodes.groups()?;
    match args.action.clone().unwrap_or(Action::List) {
        Action::List => Ok(group_table(&groups, terminal_width())),
        Action::Balance(plan) => balance::run(&mut nodes, &groups, &[], &plan, &carry_out),
        Action::Drain { groups: drained, plan } => {
            balance::run(&mut nodes, &groups, &drained, &plan, &carry_out)
        }
        Action::Remove { group } => {
            let mut line = ProgressLine::default();
            removal::run(&mut nodes, group, &mut |text| line.show(text))
        }
        Action::Cancel => {
            cancel(&mut nodes, groups)?;
            Ok("no slots move any more; those that have moved stay where they are\n".into())
        }
        Action::Accept => {
            // A group that has just been restored logs its empty slots once it has a feature level,
            // and that entry may follow the first acceptance. None is proposed after it.
            nodes.call(&["SLOTS", "ACCEPT"])?;
            nodes.call(&["SLOTS", "ACCEPT"])?;
            Ok("slots that came back empty are no longer reported\n".into())
        }
        Action::Move { slots, to, rate, no_wait } => {
            let cancel = format!("`nodesync slots cancel --node {address}` ends it");
            order(&mut nodes, slots, to, rate.map_or(0, |rate| rate.0))?;
            if no_wait {
                return Ok(format!("slots {slots} move to group {to}; {cancel}\n"));
            }
            // Without the handler Ctrl-C still ends the tool, only without these words.
            let _ = ctrlc::set_handler(move || {
                eprintln!("\nnodesync slots: the move goes on; {cancel}");
                std::process::exit(INTERRUPTED.into());
            });
            watch(&mut nodes, slots, to)?;
            Ok(format!("group {to} owns slots {slots}\n"))
        }
    }
}

/// Cancels moves until the slots have come to rest. A plan ends only when one of its moves is
/// cancelled, and it may be between two of them.
fn cancel(nodes: &mut Nodes, mut groups: Vec<GroupReport>) -> Result<(), ToolError> {
    let mut moved_at = Instant::now();
    while moved_at.elapsed() < BETWEEN_MOVES_MAX {
        nodes.call(&["SLOTS", "CANCEL"])?;
        thread::sleep(CANCEL_PAUSE);
        let before = std::mem::replace(&mut groups, nodes.groups()?);
        if before.iter().map(|it| &it.slots).ne(groups.iter().map(|it| &it.slots)) {
            moved_at = Instant::now();
        }
    }
    Ok(())
}

/// Orders a move of a plan, and waits for its end.
fn carry_out(nodes: &mut Nodes, planned: PlannedMove, rate: usize) -> Result<(), ToolError> {
    order(nodes, planned.slots, planned.to, rate)?;
    watch(nodes, planned.slots, planned.to)
}

fn order(nodes: &mut Nodes, slots: SlotRange, to: u32, rate: usize) -> Result<(), ToolError> {
    let [slots, to, rate] = [slots.to_string(), to.to_string(), rate.to_string()];
    nodes.call(&["SLOTS", "MOVE", &slots, &to, "RATE", &rate]).map(drop)
}

/// Shows the progress of a move until its end.
fn watch(nodes: &mut Nodes, slots: SlotRange, to: u32) -> Result<(), ToolError> {
    let (mut watched, mut line) = (Move::new(slots, to), ProgressLine::default());
    loop {
        let unseen = |(code, text)| (code, format!("{text}; the move may go on"));
        let groups = nodes.groups().map_err(unseen)?;
        match watched.progress(&groups, Instant::now()) {
            Progress::Done if has_arrived(nodes, &groups, slots, to) => return Ok(()),
            Progress::Done => {}
            Progress::UnderWay(text) => line.show(text),
            Progress::Ended { left, reason } => {
                let text = format!("the move has ended early: {reason}. Not moved: ");
                return Err((VIOLATION, text + &ranges(&left)));
            }
        }
        thread::sleep(PAUSE);
    }
}

/// False if the destination's leader says that it lacks some of the slots. The source gives them
/// before the destination owns them, and a third group may still list the owner before last.
fn has_arrived(nodes: &mut Nodes, groups: &[GroupReport], slots: SlotRange, to: u32) -> bool {
    let destination = groups.iter().find(|group| group.number == to);
    let own = destination.and_then(|group| nodes.ask_leader(group));
    own.is_none_or(|own| SlotSet::of(slots).without(&own.slots).is_empty())
}

/// The progress on standard error: one changing line on a terminal, else a line for each change.
#[derive(Default)]
struct ProgressLine(String);

impl ProgressLine {
    fn show(&mut self, text: String) {
        if text != self.0 {
            let (begin, end) = if stderr().is_terminal() { (CLEAR_LINE, "") } else { ("", "\n") };
            eprint!("{begin}{text}{end}");
            self.0 = text;
        }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        if !self.0.is_empty() && stderr().is_terminal() {
            eprint!("{CLEAR_LINE}");
        }
    }
}
