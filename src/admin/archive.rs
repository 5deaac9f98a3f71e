//! `nodesync archive`, and the past states that `restore` and `export` read.
//!
//! | file | content |
//! |---|---|
//! | `source` | opens the histories at a location, and chooses among their clusters |
//! | `query` | the part of an archive that a command needs |
//! | `archived` | the history of a log in an object store, read ahead on threads |
//! | `directory` | the history in a node's data directory |
//! | `log`, `events` | `nodesync archive log`; the deletions and changes that it lists |
//! | `choice` | replays a past state into the form of a backup |
//! | `verify`, `plain_text` | `nodesync archive verify`; its search for unencrypted objects |
//! | `time` | the times on the command line |

mod archived;
mod choice;
mod directory;
mod events;
mod log;
mod plain_text;
mod query;
mod source;
mod time;
mod verify;

use clap::Subcommand;

use super::Failure;
pub use query::Query;
pub use source::Source;

/// The subcommands of `nodesync archive`.
#[derive(Debug, Subcommand)]
pub enum Action {
    /// Shows the restorable range, and the flushes and other mass deletions or the changes of a key
    Log(log::LogArgs),
    /// Replays the whole history, compares digests, and rehearses a restore
    Verify(verify::VerifyArgs),
}

/// Runs the command.
pub fn run(action: &Action) -> Result<(), Failure> {
    match action {
        Action::Log(args) => log::run(args),
        Action::Verify(args) => verify::run(args),
    }
}
