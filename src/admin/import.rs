//! `nodesync import`: writes an export, or the keys of a running Redis or Valkey, into a cluster.
//!
//! | file | content |
//! |---|---|
//! | `target` | the cluster, which gets the items in parts |
//! | `long` | a value that has parts of its own |
//! | `source` | copies the keys of one running server |
//!
//! Every item is one command that replaces a whole value. If a part fails for a reason that passes,
//! such as an election, the command sends the part again: a second SET or RESTORE does no harm.

mod long;
mod source;
mod target;

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;

use super::failure::{Failure, named_nodes};
use super::output::is_stream;
use super::servers::{Servers, login};
use super::transfer::Items;
use crate::config::{ConnectionArgs, server_address};
use source::{Copying, Found};
use target::Target;

/// A part fails if the cluster has not accepted it after this time.
const PATIENCE: Duration = Duration::from_secs(60);

/// The time between two attempts.
const PAUSE: Duration = Duration::from_millis(200);

/// The command line of `nodesync import`.
#[derive(Debug, Args)]
#[command(mut_arg("node", |arg| arg.alias("to")))]
#[command(after_help = "Examples:
  nodesync import --node 5000 all.jsonl
  nodesync import --node 5000 --from-redis 10.0.0.9:6379")]
pub struct ImportArgs {
    /// An export, as JSON or RESP; `-` for standard input
    #[arg(required_unless_present = "from_redis", conflicts_with = "from_redis")]
    file: Option<PathBuf>,

    /// Copy from this running Redis or Valkey server, or its whole cluster, instead of a file
    #[arg(long, value_name = "HOST:PORT", value_parser = server_address)]
    from_redis: Option<String>,

    /// Copy only this source database, into database 0 [default: all, keeping their numbers]
    #[arg(long, value_name = "N", requires = "from_redis")]
    from_db: Option<u32>,

    /// File whose first line is the source's password
    #[arg(long, value_name = "FILE", requires = "from_redis")]
    from_password_file: Option<PathBuf>,

    /// Do not overwrite existing keys
    #[arg(long)]
    keep: bool,

    #[command(flatten)]
    connection: ConnectionArgs,
}

/// Runs the command.
pub fn run(args: &ImportArgs) -> Result<(), Failure> {
    let info = named_nodes(&args.connection)?;
    let info = info.without_database("each key is imported into the database that it comes from");
    let info = info.map_err(Failure::usage)?;
    let target = Target::connect(info.first_reachable(), info.options.clone(), args.keep);
    let mut target = target.map_err(Failure::with_remedy)?;
    let mut found = Found::default();
    let doubt = match (&args.from_redis, &args.file) {
        (Some(address), _) => {
            let copied = copy(args, address, &mut target, &mut found);
            copied.map_err(|failure| failure.with_password_flag("--from-password-file"))?
        }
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
    let servers = Servers::find(address, login(&None, &args.from_password_file, &None)?)?;
    let shards = servers.shards();
    if servers.is_cluster() {
        eprintln!("{address} is in a Redis Cluster: copying its {} masters", shards.len());
    }
    for (address, _) in &shards {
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
