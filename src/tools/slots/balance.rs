//! `nodesync slots balance` and `drain`: measure the slots, show a plan, and order one move of it
//! after the other. The cluster knows only the current move, so the plan ends with the tool.

use std::io::{IsTerminal, stdin, stdout};

use clap::Args;
use nodesync_base::types::groups::{SLOTS, SlotRange};
use nodesync_base::types::size;
use nodesync_client::Reply;
use nodesync_node::config::ByteSize;
use nodesync_node::health::GroupReport;

use super::nodes::Nodes;
use super::plan::{Distribution, PlannedMove};
use crate::tools::exit::{INTERRUPTED, IO, ToolError, VIOLATION};
use crate::tools::table::{Column, table};

const MOVE_COLUMNS: [Column; 4] =
    [Column::Left("slots"), Column::Right("from"), Column::Right("to"), Column::Right("memory")];

const GROUP_COLUMNS: [Column; 5] = [
    Column::Right("group"),
    Column::Right("slots"),
    Column::Right("memory"),
    Column::Right("slots after"),
    Column::Right("memory after"),
];

/// The flags of the subcommands that follow a plan.
#[derive(Clone, Debug, Args)]
pub struct PlanArgs {
    /// Show the plan, and move nothing
    #[arg(long)]
    dry_run: bool,

    /// Do not ask for confirmation on a terminal
    #[arg(long, short)]
    yes: bool,

    /// Maximum bytes per second [default: no limit]
    #[arg(long, value_name = "SIZE")]
    rate: Option<ByteSize>,
}

/// Orders a move at a rate, and waits for its end.
pub type Mover<'a> = &'a dyn Fn(&mut Nodes, PlannedMove, usize) -> Result<(), ToolError>;

/// Spreads the slots over all groups, or those of the `drained` groups over the others.
pub fn run(
    nodes: &mut Nodes,
    groups: &[GroupReport],
    drained: &[u32],
    args: &PlanArgs,
    mover: Mover<'_>,
) -> Result<String, ToolError> {
    check(groups, drained).map_err(|reason| (VIOLATION, reason))?;
    let before = measure(nodes, groups)?;
    let after = if drained.is_empty() { before.balanced() } else { before.drained(drained) };
    let moves = before.moves_to(&after);
    if !moves.is_empty() {
        print!("{}", plan(&before, &after, &moves));
        if args.dry_run {
            return Ok(String::new());
        }
        if !args.yes && !is_confirmed()? {
            return Err((VIOLATION, "nothing was moved".into()));
        }
    }
    // Without the handler Ctrl-C still ends the tool, only without these words.
    let _ = ctrlc::set_handler(|| {
        eprintln!(
            "\nnodesync slots: no further move begins; `nodesync slots cancel` ends this one"
        );
        std::process::exit(INTERRUPTED.into());
    });
    for (done, planned) in moves.iter().enumerate() {
        let progress =
            |(code, text)| (code, format!("{text}; {done} of {} moves done", moves.len()));
        mover(nodes, *planned, args.rate.map_or(0, |rate| rate.0)).map_err(progress)?;
        println!("group {} owns slots {}", planned.to, planned.slots);
    }
    let is_drained = |group| {
        format!("group {group} owns no slots; `nodesync slots remove {group}` removes it\n")
    };
    Ok(match drained {
        [] => "the groups are as balanced as their slots allow\n".into(),
        _ => drained.iter().map(is_drained).collect(),
    })
}

/// An error says why no plan can be made now.
fn check(groups: &[GroupReport], drained: &[u32]) -> Result<(), String> {
    if let Some(unknown) = drained.iter().find(|it| groups.iter().all(|own| own.number != **it)) {
        return Err(format!("there is no group {unknown}: see `nodesync slots`"));
    }
    if groups.iter().all(|group| drained.contains(&group.number)) {
        return Err("no group would be left to take the slots".into());
    }
    for group in groups {
        let number = group.number;
        if !group.is_serving() {
            return Err(format!("group {number} is {}: see `nodesync status`", group.state));
        }
        if group.to.is_some() {
            return Err(format!("group {number} is moving slots: wait, or cancel the move"));
        }
    }
    Ok(())
}

/// Asks the leader of each group for the memory of its slots.
fn measure(nodes: &mut Nodes, groups: &[GroupReport]) -> Result<Distribution, ToolError> {
    let mut distribution = Distribution {
        groups: groups.iter().map(|group| group.number).collect(),
        owners: vec![0; SLOTS.into()],
        memory: vec![0; SLOTS.into()],
    };
    for group in groups {
        distribution.assign(&group.slots, group.number);
        for range in group.slots.ranges() {
            let mut next = usize::from(range.first);
            while next <= usize::from(range.last) {
                let rest = SlotRange { first: next as u16, ..range };
                for bytes in memory_of(nodes, group, rest)? {
                    distribution.memory[next] = bytes;
                    next += 1;
                }
            }
        }
    }
    Ok(distribution)
}

/// The memory of the first of these slots, at least of one.
fn memory_of(
    nodes: &mut Nodes,
    group: &GroupReport,
    slots: SlotRange,
) -> Result<Vec<u64>, ToolError> {
    let failed = |code, why: &str| (code, format!("cannot measure group {}: {why}", group.number));
    match nodes.call_leader(group, &["SLOTS", "MEMORY", &slots.to_string()]) {
        Some(Reply::Array(items)) if (1..=slots.slots().len()).contains(&items.len()) => {
            let bytes = |item: &Reply| match item {
                Reply::Integer(bytes) => bytes.unsigned_abs(),
                _ => 0,
            };
            Ok(items.iter().map(bytes).collect())
        }
        Some(Reply::Error(text)) if !text.starts_with("ERR") => Err(failed(VIOLATION, &text)),
        Some(_) => Err(failed(VIOLATION, "its leader lacks SLOTS MEMORY, so upgrade it first")),
        None => Err(failed(IO, "its leader does not answer")),
    }
}

/// The moves, and each group before and after them.
fn plan(before: &Distribution, after: &Distribution, moves: &[PlannedMove]) -> String {
    let move_row = |PlannedMove { slots, from, to }: &PlannedMove| {
        let memory = slots.slots().map(|slot| before.memory[usize::from(slot)]).sum();
        vec![slots.to_string(), from.to_string(), to.to_string(), size(memory)]
    };
    let group_row = |group: &u32| {
        let cells = |it: &Distribution| {
            let memory = it.slots_of(*group).map(|slot| it.memory[slot]).sum();
            [it.slots_of(*group).count().to_string(), size(memory)]
        };
        [group.to_string()].into_iter().chain(cells(before)).chain(cells(after)).collect()
    };
    let moves = table(&MOVE_COLUMNS, &moves.iter().map(move_row).collect::<Vec<_>>());
    let groups = table(&GROUP_COLUMNS, &before.groups.iter().map(group_row).collect::<Vec<_>>());
    format!("{moves}\n{groups}\n")
}

/// Asks the user, if there is one. A move loses nothing, so a script need not confirm it.
fn is_confirmed() -> Result<bool, ToolError> {
    if !stdin().is_terminal() || !stdout().is_terminal() {
        return Ok(true);
    }
    print!("Move these slots? [y/N] ");
    let mut answer = String::new();
    stdin().read_line(&mut answer).map_err(|error| (IO, error.to_string()))?;
    Ok(["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str()))
}
