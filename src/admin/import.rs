//! `nodesync import`: writes an export, or the keys of a running Redis or Valkey, into a cluster.
//!
//! | file | content |
//! |---|---|
//! | `target` | the cluster, which gets the items in parts |
//! | `long` | a value that has parts of its own |
//! | `servers` | finds the servers that hold the keys of `--from-redis` |
//! | `source` | copies the keys of one of them |
//!
//! Every item is one command that replaces a whole value. If a part fails for a reason that passes,
//! such as an election, the command sends the part again: a second SET or RESTORE does no harm.

mod long;
mod servers;
mod source;
mod target;

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;

use super::output::is_stream;
use super::transfer::Items;
use super::{AccessArgs, Failure};
use crate::config::{read_password, server_address};
use servers::Servers;
use source::{Copying, Found};
use target::Target;

/// A part fails if the cluster has not accepted it after this time.
const PATIENCE: Duration = Duration::from_secs(60);

/// The time between two attempts.
const PAUSE: Duration = Duration::from_millis(200);

/// The command line of `nodesync import`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  nodesync import --to 127.0.0.1:5000 all.jsonl
  nodesync import --to 127.0.0.1:5000 --from-redis 10.0.0.9:6379")]
pub struct ImportArgs {
    /// A node of the cluster, as HOST:PORT; any one will do
    #[arg(long, value_name = "HOST:PORT", value_parser = server_address)]
    to: String,

    /// An export in either form; `-` for standard input
    #[arg(required_unless_present = "from_redis", conflicts_with = "from_redis")]
    file: Option<PathBuf>,

    /// Copy the keys of this Redis or Valkey server instead, or of its whole cluster, while it runs
    #[arg(long, value_name = "HOST:PORT", value_parser = server_address)]
    from_redis: Option<String>,

    /// Copy only this database of that server, into database 0 [default: each into the one with its
    /// number]
    #[arg(long, value_name = "N", requires = "from_redis")]
    from_db: Option<u32>,

    /// File whose first line is that server's password
    #[arg(long, value_name = "FILE", requires = "from_redis")]
    from_password_file: Option<PathBuf>,

    /// Leave keys alone that exist in the cluster
    #[arg(long)]
    keep: bool,

    #[command(flatten)]
    access: AccessArgs,
}

/// Runs the command.
pub fn run(args: &ImportArgs) -> Result<(), Failure> {
    let options = args.access.options().map_err(Failure::config)?;
    let mut target = Target::connect(&args.to, options, args.keep)?;
    let mut found = Found::default();
    let doubt = match (&args.from_redis, &args.file) {
        (Some(address), _) => copy(args, address, &mut target, &mut found)?,
        (None, file) => {
            let path = file.as_deref().unwrap_or(Path::new("-"));
            (found.keys, found.libraries) = read(path, &mut target)?;
            None
        }
    };
    let Found { keys: found, skipped, libraries } = found;
    target.finish()?;
    let kept = found - target.written - target.refused;
    eprintln!("imported {} of {found} keys", target.written);
    if kept > 0 {
        eprintln!("{kept} keys existed already, and were left alone");
    }
    let refused = target.refused;
    let refused = (refused > 0).then(|| format!("{refused} keys were refused: not imported"));
    let skipped = (!skipped.is_empty()).then(|| skipped.to_string());
    let unloaded = load(&libraries, &mut target)?;
    let reasons: Vec<String> = [refused, skipped, unloaded, doubt].into_iter().flatten().collect();
    if reasons.is_empty() { Ok(()) } else { Err(Failure::refused(reasons.join("; "))) }
}

/// Copies the server at `address`, or all masters of its cluster. Returns the reason why keys may
/// be missing, if there is one.
fn copy(
    args: &ImportArgs,
    address: &str,
    target: &mut Target,
    found: &mut Found,
) -> Result<Option<String>, Failure> {
    let password = read_password(None, args.from_password_file.clone()).map_err(Failure::config)?;
    let servers = Servers::find(address, password)?;
    for address in servers.addresses() {
        let mut copying = Copying::new(address, servers.connect(address)?, target, found);
        match args.from_db {
            Some(database) => copying.run(database)?,
            None => copying.run_all()?,
        }
        copying.read_libraries()?;
    }
    target.finish()?;
    Ok(servers.doubt())
}

/// Loads libraries of functions. Returns the complaint if the cluster has refused any.
fn load(libraries: &[Vec<u8>], target: &mut Target) -> Result<Option<String>, Failure> {
    if libraries.is_empty() {
        return Ok(None);
    }
    (target.written, target.refused) = (0, 0);
    libraries.iter().try_for_each(|code| target.add_library(code))?;
    eprintln!("imported {} of {} libraries of functions", target.written, libraries.len());
    let refused = target.refused;
    Ok((refused > 0).then(|| format!("{refused} libraries were refused: not imported")))
}

/// Imports the keys of a file. Returns their number, and the code of its libraries.
fn read(path: &Path, target: &mut Target) -> Result<(u64, Vec<Vec<u8>>), Failure> {
    let input: Box<dyn Read> = match is_stream(path) {
        true => Box::new(io::stdin().lock()),
        false => Box::new(File::open(path).map_err(Failure::at(path))?),
    };
    let (mut items, mut found) = (Items::new(BufReader::with_capacity(1 << 20, input)), 0);
    loop {
        match items.next() {
            Ok(Some(item)) => {
                target.select(items.database())?;
                target.add(&item)?;
                found += u64::from(!item.has_more);
            }
            Ok(None) => return Ok((found, items.libraries)),
            Err(error) => {
                // The items before the mistake are valid. Write them, so that the user can continue
                // after them.
                target.abandon_parts()?;
                target.finish()?;
                let text =
                    format!("{}: {error}; the {found} keys before are imported", path.display());
                return Err(Failure::data(text));
            }
        }
    }
}
