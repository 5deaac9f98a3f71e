//! The commands with which an operator looks after the data of a cluster: `nodesync backup`,
//! `restore`, `check`, `recover`, `export`, `import`, `compare` and `config`. Every build of the
//! server has them. The feature `tools` adds `migrate`, and all that reads an archive.
//!
//! | file | content |
//! |---|---|
//! | `backup` | reads a backup from a running node, and inspects one |
//! | `restore` | a directory that founds a new cluster from a backup |
//! | `archive`, `past` | the history of a cluster; the flags that choose a state of it |
//! | `check` | reads a stopped node's directory |
//! | `recover` | a directory that founds a new cluster from a survivor's |
//! | `export`, `import` | all keys out of a cluster and into one, as text or in Redis's files |
//! | `preload` | the files of a Redis as the first data of a new node |
//! | `migrate` | follows a Redis, fences it and takes over |
//! | `transfer` | the forms of the text |
//! | `compare` | whether two running servers hold equal data |
//! | `carry` | copies the users and indexes of a Redis, and names all that stays behind |
//! | `servers`, `contents` | the masters of a running server; its databases and libraries |
//! | `indexes` | the definitions of its indexes |
//! | `reconnect` | replaces a connection that it has closed |
//! | `reply` | the parts of a server's reply |
//! | `info` | what a node or a Redis server reports in INFO |
//! | `input`, `output` | reads a file or an object in S3; writes one completely or not at all |
//! | `settings` | what a node would start with, and where each setting comes from |
//! | `seed` | the directory that `restore` and `recover` make |
//! | `owner` | gives that directory to the user of its node, if root has made it |
//! | `survivor` | the content of a stopped node's directory |
//! | `spill`, `scratch` | temporary files for data that exceeds the memory |
//! | `log_listing` | the writes in log entries, as text |
//! | `progress` | a line of progress on a terminal |
//! | `failure` | the errors, with their exit codes |
//!
//! A backup file has a snapshot of each group (`store/snapshot/backup_file.rs`). Only `backup`,
//! `export`, `import`, `migrate` and `compare` talk to a node. The other commands work on
//! directories that no node uses.

mod archive;
mod backup;
mod carry;
mod check;
mod compare;
mod contents;
mod export;
mod failure;
mod import;
mod indexes;
mod info;
mod input;
mod log_listing;
mod migrate;
mod output;
mod owner;
mod past;
mod preload;
mod progress;
mod reconnect;
mod recover;
mod reply;
mod restore;
mod scratch;
mod secret_keys;
mod seed;
mod servers;
mod settings;
mod spill;
mod survivor;
mod transfer;

use clap::Subcommand;

pub use failure::Failure;
pub use preload::preload;
pub use restore::fill_omitted_file;
pub use settings::{check_all, checked_config};

/// The commands.
#[derive(Debug, Subcommand)]
pub enum AdminCommand {
    /// Backs up a running cluster to a file, or inspects a backup
    Backup(backup::BackupArgs),
    /// Restores a backup or a past state as the first node of a new cluster or group
    Restore(Box<restore::RestoreArgs>),
    /// Shows or verifies the history in an archive
    Archive {
        /// What to do.
        #[command(subcommand)]
        action: archive::Action,
    },
    /// Verifies the checksums in the data directories of stopped nodes, or in backups
    Check(check::CheckArgs),
    /// Founds a new cluster from a surviving node, after a lost quorum or a fatal entry
    Recover(Box<recover::RecoverArgs>),
    /// Exports all keys as JSON, as RESP for redis-cli --pipe, or as an RDB file
    Export(export::ExportArgs),
    /// Imports keys from an export, from Redis's RDB or AOF files, or from a running Redis
    Import(import::ImportArgs),
    /// Follows a running Redis, and takes over from it without losing a write
    Migrate(migrate::MigrateArgs),
    /// Says whether two running servers hold equal data
    Compare(compare::CompareArgs),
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
            AdminCommand::Backup(args) => backup::run(args).map_err(Failure::with_remedy),
            AdminCommand::Restore(args) => restore::run(*args),
            AdminCommand::Archive { action } => archive::run(&action),
            AdminCommand::Check(args) => check::run(&args),
            AdminCommand::Recover(args) => recover::run(*args),
            AdminCommand::Export(args) => export::run(&args).map_err(Failure::with_remedy),
            AdminCommand::Import(args) => import::run(&args),
            AdminCommand::Migrate(args) => migrate::run(&args),
            AdminCommand::Compare(args) => compare::run(&args),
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
