//! `nodesync member`: shows who belongs to a cluster, and changes its members and their roles. A
//! newcomer joins by itself, through its peers or through `--join`.

use std::thread;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use nodesync_client::{Connection, Options, Reply};
use nodesync_node::config::{CallError, ConnectionArgs};
use nodesync_node::health::Report;

use super::exit::{IO, ToolError, USAGE, VIOLATION};
use super::moved;
use super::status::{ClusterView, ask_all_groups};

/// The time in which a newcomer that is being started becomes a member.
const NEWCOMER_MAX: Duration = Duration::from_secs(10);

/// The time between two questions for it.
const PAUSE: Duration = Duration::from_millis(200);

/// The command line of `nodesync member`.
#[derive(Clone, Debug, Args)]
#[command(mut_arg("node", |arg| arg.alias("at")))]
#[command(after_help = "Examples:
  nodesync member list                         asks 127.0.0.1:5000
  nodesync 5003 --join 127.0.0.1:5001          starts a new member
  nodesync member promote 5003                 waits until it is a voter
  nodesync member demote 5003                  makes it a standby
  nodesync member maintenance 5002 on          lets another member lead
  nodesync member remove 5003 --node 5001

A change concerns the group of the asked node; confirm-move concerns all groups.

Exit codes: 0 done; 1 refused by the cluster; 2 usage; 74 no node is reachable")]
pub struct MemberArgs {
    #[command(subcommand)]
    action: Action,

    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// Lists id, role and address of each member, of all groups
    List,
    /// Explains how to add a member
    Add,
    /// Makes a standby or a learner a voter, and waits until it has caught up
    Promote {
        /// The member's id
        id: u32,
    },
    /// Makes a member a standby, which serves reads and does not vote
    Demote {
        /// The member's id
        id: u32,
    },
    /// Takes a member out of leadership, or lets it lead again; it keeps its vote
    Maintenance {
        /// The member's id
        id: u32,
        /// Whether the maintenance begins or ends
        #[arg(value_parser = ["on", "off"])]
        state: String,
    },
    /// Removes a member that has lost its disk, and explains how to add it again
    Replace {
        /// The member's id
        id: u32,
    },
    /// Removes a member permanently; it stops, and its data directory cannot be reused
    Remove {
        /// The member's id
        id: u32,
    },
    /// Changes the address at which the other members reach a member
    Move {
        /// The member's id
        id: u32,
        /// Its new address, as HOST:PORT
        address: String,
    },
    /// Lets a cluster whose addresses have all changed continue its archive and its backups
    ConfirmMove,
}

/// Runs the tool. Returns the exit code of the process.
pub fn run(args: &MemberArgs) -> Result<u8, ToolError> {
    print!("{}", act(args)?);
    Ok(0)
}

/// The words after MEMBER for the node at this address, if it is asked, and the text for a success.
fn request(action: &Action, address: &str) -> (Vec<String>, String) {
    let word = |id: &u32| id.to_string();
    match action {
        Action::Add => (
            Vec::new(),
            format!(
                "A new node joins by itself. Start it with an empty data directory, and with the \
                 members as its peers or with --join:\n\n  nodesync PORT --join {address}\n"
            ),
        ),
        Action::List => (vec!["LIST".into()], String::new()),
        Action::ConfirmMove => Default::default(),
        Action::Promote { id } => (vec!["PROMOTE".into(), word(id)], format!("{id} is a voter\n")),
        Action::Replace { id } => (
            vec!["REMOVE".into(), word(id)],
            format!(
                "{id} is no longer a member. To add it again, wait until its process has exited, \
                 move its data directory away, and start it as usual. Its peers then let it in. \
                 A node whose settings have no peers needs --join:\n\n  \
                 nodesync … --join {address}\n"
            ),
        ),
        Action::Remove { id } => {
            (vec!["REMOVE".into(), word(id)], format!("{id} is no longer a member\n"))
        }
        Action::Move { id, address } => {
            (vec!["MOVE".into(), word(id), address.clone()], format!("{id} is at {address} now\n"))
        }
        Action::Demote { id } => (vec!["DEMOTE".into(), word(id)], format!("{id} is a standby\n")),
        Action::Maintenance { id, state } => {
            let result = if state == "on" { "is in maintenance" } else { "is out of maintenance" };
            (vec!["MAINTENANCE".into(), word(id), state.clone()], format!("{id} {result}\n"))
        }
    }
}

fn act(args: &MemberArgs) -> Result<String, ToolError> {
    let info = args.connection.resolve(&[]).map_err(|error| (USAGE, error))?;
    let (address, options) = (info.first_reachable(), &info.options);
    if matches!(args.action, Action::ConfirmMove) {
        return moved::confirm(address, options);
    }
    let (words, mut done) = request(&args.action, address);
    if words.is_empty() {
        return Ok(done);
    }
    let failed = |error| (IO, format!("{address}: {}", CallError::from(error)));
    let mut node = Connection::connect_cancellable(address, options).map_err(failed)?;
    if let Action::Replace { id }
    | Action::Remove { id }
    | Action::Move { id, .. }
    | Action::Demote { id }
    | Action::Maintenance { id, .. } = &args.action
    {
        // The cluster takes an order that it has followed already, for clients that repeat it.
        let members = node.call(&["MEMBER", "LIST"]).map_err(failed)?;
        let own = Reply::Integer((*id).into());
        let is_it = |row: &Reply| matches!(row, Reply::Array(cells) if cells.first() == Some(&own));
        if matches!(&members, Reply::Array(rows) if !rows.iter().any(is_it)) {
            let hint = group_among_several(&mut node)
                .map(|group| format!(" of group {group}: name a node of its group with --node"));
            return Err((VIOLATION, format!("{id} is no member{}", hint.unwrap_or_default())));
        }
        // Without the flag it would return as a voter, and might lead from afar.
        if let (Action::Replace { .. }, Reply::Array(rows)) = (&args.action, &members)
            && let Some(Reply::Array(cells)) = rows.iter().find(|row| is_it(row))
            && matches!(cells.get(1), Some(Reply::Bulk(role)) if role == b"standby")
        {
            done = format!("{} --standby yes\n", done.trim_end());
        }
    }
    let words: Vec<&str> = ["MEMBER"].into_iter().chain(words.iter().map(String::as_str)).collect();
    let begun = Instant::now();
    loop {
        match node.call(&words).map_err(failed)? {
            // It may be on its way.
            Reply::Error(text)
                if matches!(args.action, Action::Promote { .. })
                    && text.ends_with("is no member")
                    && begun.elapsed() < NEWCOMER_MAX =>
            {
                thread::sleep(PAUSE);
            }
            Reply::Error(text) => {
                return Err((VIOLATION, CallError::refusal(&text).to_string()));
            }
            Reply::Array(_) if group_among_several(&mut node).is_some() => {
                return table_of_groups(address, options);
            }
            Reply::Array(rows) => return Ok(table(&rows)),
            _ => return Ok(done + &unreachable(&args.action, options)),
        }
    }
}

/// The node's group, if its cluster has several. `None` too for a user who may not call INFO.
fn group_among_several(node: &mut Connection) -> Option<u32> {
    let Reply::Bulk(text) = node.call(&["INFO", "groups"]).ok()? else { return None };
    let report = Report::parse(&String::from_utf8_lossy(&text));
    (report.groups.len() > 1).then(|| report.group())
}

/// A warning if a member was moved to an address where nobody answers.
fn unreachable(action: &Action, options: &Options) -> String {
    let Action::Move { address, .. } = action else { return String::new() };
    match Connection::connect(address, options) {
        Ok(_) => String::new(),
        Err(error) => format!("Nothing answers there yet: {error}\n"),
    }
}

/// A line for each member.
fn table(rows: &[Reply]) -> String {
    let cell = |reply: &Reply| match reply {
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(text) => String::from_utf8_lossy(text).into_owned(),
        _ => String::new(),
    };
    let mut text = format!("{:<8}{:<9}{}\n", "ID", "ROLE", "ADDRESS");
    for row in rows {
        if let Reply::Array(cells) = row
            && let [id, role, address] = &cells[..]
        {
            text.push_str(&format!("{:<8}{:<9}{}\n", cell(id), cell(role), cell(address)));
        }
    }
    text
}

/// A line for each member of each group. The group comes last, so that scripts find the other
/// columns in their places.
fn table_of_groups(address: &str, options: &Options) -> Result<String, ToolError> {
    let view = ClusterView::of_all_groups(&ask_all_groups(&[address.into()], options, &[]));
    if view.groups.is_empty() {
        return Err((IO, view.concerns().join("\n")));
    }
    let width = view.members.iter().map(|it| it.address.len()).fold("ADDRESS".len(), usize::max);
    let mut text = format!("{:<7} {:<9}{:<width$}  GROUP\n", "ID", "ROLE", "ADDRESS");
    for member in &view.members {
        let role = match member.vote() {
            None => "unknown",
            Some(true) => "voter",
            Some(false) if member.is_standby => "standby",
            Some(false) => "learner",
        };
        let (id, address, group) = (member.id, &member.address, member.group.unwrap_or_default());
        text.push_str(&format!("{id:<7} {role:<9}{address:<width$}  {group}\n"));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_stand_in_columns() {
        let row = |id, role: &str| {
            let address = Reply::Bulk(b"10.0.0.1:5000".to_vec());
            Reply::Array(vec![Reply::Integer(id), Reply::Bulk(role.into()), address])
        };
        let expected = "ID      ROLE     ADDRESS\n\
                        5000    voter    10.0.0.1:5000\n\
                        5001    learner  10.0.0.1:5000\n";
        assert_eq!(table(&[row(5000, "voter"), row(5001, "learner")]), expected);
    }
}
