//! The commands with which an operator looks after the data of a cluster: `nodesync backup`,
//! `restore`, `check`, `recover`, `export`, `import` and `config`. Every build of the server has
//! them.
//!
//! | file | content |
//! |---|---|
//! | `backup` | reads a backup from a running node, and inspects one |
//! | `restore` | a directory that founds a new cluster from a backup |
//! | `check` | reads a stopped node's directory |
//! | `recover` | a directory that founds a new cluster from a survivor's |
//! | `export`, `import` | all keys as text, out of a cluster and into one |
//! | `transfer` | the forms of that text |
//! | `info` | what a node or a Redis server reports in INFO |
//! | `output` | writes a file completely or not at all |
//! | `settings` | what a node would start with, and where each setting comes from |
//! | `seed` | the directory that `restore` and `recover` make |
//! | `survivor` | the content of a stopped node's directory |
//! | `failure` | the errors, with their exit codes |
//!
//! A backup file is a snapshot of the store (`store/snapshot`). Only `backup`, `export` and
//! `import` talk to a node. The other commands work on directories that no node uses.

mod backup;
mod check;
mod export;
mod failure;
mod import;
mod info;
mod output;
mod recover;
mod restore;
mod seed;
mod settings;
mod survivor;
mod transfer;

use clap::Subcommand;

use crate::config::AccessArgs;
pub use failure::Failure;

/// The commands.
#[derive(Debug, Subcommand)]
pub enum AdminCommand {
    /// Writes the state of a running cluster to a file, or inspects such a file
    Backup(backup::BackupArgs),
    /// Makes the data directory of a node that founds a new cluster from a backup
    Restore(Box<restore::RestoreArgs>),
    /// Reads the data directories of stopped nodes and verifies every checksum
    Check(check::CheckArgs),
    /// Founds a new cluster from the data directory of a survivor, after a lost majority
    Recover(Box<recover::RecoverArgs>),
    /// Writes all keys and values as text, as JSON or for redis-cli --pipe
    Export(export::ExportArgs),
    /// Writes such a text, or the keys of a Redis server, into a cluster
    Import(import::ImportArgs),
    /// Checks or shows the settings with which a node would start
    Config {
        /// What to do.
        #[command(subcommand)]
        action: settings::Action,
    },
}

impl AdminCommand {
    /// Runs the command and returns the exit code of the process.
    pub fn run(self) -> u8 {
        let done = match self {
            AdminCommand::Backup(args) => backup::run(args),
            AdminCommand::Restore(args) => restore::run(*args),
            AdminCommand::Check(args) => check::run(&args),
            AdminCommand::Recover(args) => recover::run(*args),
            AdminCommand::Export(args) => export::run(&args),
            AdminCommand::Import(args) => import::run(&args),
            AdminCommand::Config { action } => settings::run(action),
        };
        match done {
            Ok(()) => 0,
            Err(failure) => {
                eprintln!("nodesync: {}", failure.text);
                failure.code
            }
        }
    }
}
