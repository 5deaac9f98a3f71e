//! `nodesync export`: all keys and values as text, from a running cluster or from a backup.
//!
//! A running node sends its state as for a backup (`backup.rs`). So an export shows one moment,
//! includes every strong write that was acknowledged before the command began, and needs little
//! memory.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::Args;

use super::backup::SnapshotStream;
use super::output::write_whole;
use super::transfer::{self, Form};
use super::{AccessArgs, Failure};
use crate::config::server_address;
use crate::store::Snapshot;
use crate::types::{Database, Record};

/// The command line of `nodesync export`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  nodesync export --from 127.0.0.1:5000 all.jsonl
  nodesync export --from 127.0.0.1:5000 --form resp - | redis-cli --pipe
  nodesync export --backup monday.backup -")]
pub struct ExportArgs {
    /// A node of the cluster, as HOST:PORT; any one will do
    #[arg(long, value_name = "HOST:PORT", required_unless_present = "backup")]
    #[arg(value_parser = server_address)]
    from: Option<String>,

    /// A backup to read instead
    #[arg(long, value_name = "FILE", conflicts_with = "from")]
    backup: Option<PathBuf>,

    /// The form of the text
    #[arg(long, value_enum, default_value = "json")]
    form: Form,

    /// The file to write; `-` for standard output
    file: PathBuf,

    #[command(flatten)]
    access: AccessArgs,
}

/// Runs the command.
pub fn run(args: &ExportArgs) -> Result<(), Failure> {
    let (keys, libraries) = match (&args.backup, &args.from) {
        (Some(path), _) => write(args, &mut File::open(path).map_err(Failure::at(path))?, path)?,
        (None, from) => {
            let from = from.as_deref().unwrap_or_default();
            let mut stream = SnapshotStream::open(from, &args.access, false)?;
            write(args, &mut stream, Path::new(from))?
        }
    };
    eprintln!("exported {keys} keys");
    if libraries > 0 {
        eprintln!("exported {libraries} libraries of functions");
    }
    Ok(())
}

/// Writes the items of a snapshot that comes from `source`; the numbers of keys and libraries.
fn write(
    args: &ExportArgs,
    snapshot: &mut dyn Read,
    source: &Path,
) -> Result<(u64, usize), Failure> {
    write_whole(&args.file, |out| {
        let (mut keys, mut failed, mut selected) = (0, None, Database::ZERO);
        let mut see = |record: &Record| {
            match transfer::write(record, args.form, &mut selected, out) {
                // A tombstone is a deleted key.
                Ok(has_value) => keys += u64::from(has_value),
                Err(error) => failed = Some(error),
            }
            failed.is_none()
        };
        let seen = Snapshot::visit(snapshot, &mut see);
        let libraries = match failed {
            Some(error) => return Err(Failure::from(error)),
            None => seen.map_err(Failure::snapshot(source))?.libraries,
        };
        libraries.iter().try_for_each(|it| transfer::write_library(&it.code, args.form, out))?;
        Ok((keys, libraries.iter().len()))
    })
}
