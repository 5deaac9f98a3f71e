//! `nodesync restore`: a directory that founds a new cluster from a backup.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::Args;

use super::{Failure, seed};
use crate::config::{Config, NodeArgs};
use crate::store::Snapshot;
use crate::types::counted_keys;

/// The command line of `nodesync restore`.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// The backup file
    file: PathBuf,

    /// Restore one group's backup as a separate cluster that owns all slots
    #[arg(long)]
    alone: bool,
    #[command(flatten)]
    node: NodeArgs,
}

/// Runs the command.
pub fn run(args: RestoreArgs) -> Result<(), Failure> {
    let config = Config::new(args.node).map_err(Failure::config)?;
    check_empty(&config.dir)?;
    let mut file = File::open(&args.file).map_err(Failure::at(&args.file))?;
    let snapshot = Snapshot::read(&mut file).map_err(Failure::snapshot(&args.file))?;
    let (index, keys) = (snapshot.meta().index, snapshot.stats().keys);
    let (snapshot, role) = seed::among_groups(&config, snapshot, args.alone);
    let founding = seed::sow(&config, snapshot)?;
    println!("Restored {} as of index {index}.", counted_keys(keys));
    println!("{}{role}", seed::next_steps(&config, founding));
    Ok(())
}

/// Refuses a directory that is not empty.
fn check_empty(dir: &Path) -> Result<(), Failure> {
    let is_empty = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => true,
        files => files.map_err(Failure::at(dir))?.next().is_none(),
    };
    if is_empty {
        return Ok(());
    }
    Err(Failure::refused(format!(
        "{}: not empty; a backup is restored into a new directory only: move this one away",
        dir.display()
    )))
}
