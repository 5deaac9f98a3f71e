//! `nodesync member`: shows who belongs to a cluster, and removes, replaces or moves members. A
//! newcomer joins by itself: `nodesync PORT --join HOST:PORT`.

use std::thread;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};

use super::exit::{IO, ToolError, USAGE, VIOLATION};
use crate::client::{Connection, Options, Reply};
use crate::config::{AccessArgs, PeerAddress};

/// The time in which a newcomer that is being started becomes a member.
const NEWCOMER_MAX: Duration = Duration::from_secs(10);

/// The time between two questions for it.
const PAUSE: Duration = Duration::from_millis(200);

/// The command line of `nodesync member`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:
  nodesync member list
  nodesync 5003 --join 127.0.0.1:5001          adds a member: start it like this
  nodesync member promote 5003                 waits until it has its vote
  nodesync member remove 5003 --at 127.0.0.1:5001

Exit codes: 0 done; 1 refused by the cluster; 2 usage; 74 no node has answered")]
pub struct MemberArgs {
    #[command(subcommand)]
    action: Action,

    /// A node of the cluster, any one
    #[arg(long, global = true, value_name = "HOST:PORT", default_value = "127.0.0.1:5000")]
    at: PeerAddress,

    #[command(flatten)]
    access: AccessArgs,
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// Lists id, role and address of each member
    List,
    /// Tells how to add a member
    Add,
    /// Waits until a learner has caught up and has its vote
    Promote {
        /// Its id
        id: u32,
    },
    /// Removes a member that has lost its disk, and tells how to start it anew
    Replace {
        /// Its id
        id: u32,
    },
    /// Removes a member for good: it stops, and its directory is of no use any more
    Remove {
        /// Its id
        id: u32,
    },
    /// Gives a member another address, where the others find it from now on
    Move {
        /// Its id
        id: u32,
        /// HOST:PORT
        address: String,
    },
}

/// Runs the tool. Returns the exit code of the process.
pub fn run(args: &MemberArgs) -> Result<u8, ToolError> {
    print!("{}", act(args)?);
    Ok(0)
}

fn act(args: &MemberArgs) -> Result<String, ToolError> {
    let address = args.at.address();
    let word = |id: &u32| id.to_string();
    let (words, done) = match &args.action {
        Action::Add => {
            return Ok(format!(
                "A newcomer joins by itself: start it with an empty directory:\n\n  \
                 nodesync PORT --join {address}\n"
            ));
        }
        Action::List => (vec!["LIST".into()], String::new()),
        Action::Promote { id } => {
            (vec!["PROMOTE".into(), word(id)], format!("{id} has its vote\n"))
        }
        Action::Replace { id } => (
            vec!["REMOVE".into(), word(id)],
            format!(
                "{id} is no member any more. To have it back, wait until its process has ended, \
                 move its directory away, and start it with the words that it had, but for the \
                 peers:\n\n  nodesync … --join {address}\n"
            ),
        ),
        Action::Remove { id } => {
            (vec!["REMOVE".into(), word(id)], format!("{id} is no member any more\n"))
        }
        Action::Move { id, address } => {
            (vec!["MOVE".into(), word(id), address.clone()], format!("{id} is at {address} now\n"))
        }
    };
    let options = args.access.options().map_err(|error| (USAGE, error))?;
    let failed = |error| (IO, format!("{address}: {error}"));
    let mut node = Connection::connect(&address, &options).map_err(failed)?;
    if let Action::Replace { id } | Action::Remove { id } | Action::Move { id, .. } = &args.action {
        // The cluster takes an order that it has followed already, for clients that repeat it.
        let members = node.call(&["MEMBER", "LIST"]).map_err(failed)?;
        let own = Reply::Integer((*id).into());
        let is_it = |row: &Reply| matches!(row, Reply::Array(cells) if cells.first() == Some(&own));
        if matches!(&members, Reply::Array(rows) if !rows.iter().any(is_it)) {
            return Err((VIOLATION, format!("{id} is no member")));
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
                return Err((VIOLATION, text.trim_start_matches("ERR ").to_owned()));
            }
            Reply::Array(rows) => return Ok(table(&rows)),
            _ => return Ok(done + &unreachable(&args.action, &options)),
        }
    }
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
