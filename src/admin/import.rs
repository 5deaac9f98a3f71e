//! `nodesync import`: writes an export, the files of a Redis or Valkey, or the keys of a running
//! one into a cluster.
//!
//! | file | content |
//! |---|---|
//! | `file`, `input` | imports a file or a directory; recognises its kind |
//! | `rdb_keys`, `aof` | the keys of RDB data; the state that an AOF makes |
//! | `documents` | ordinary JSON objects as documents |
//! | `source` | copies the keys of one running server |
//! | `follow` | copies running servers as their replica, and repeats their writes |
//! | `expiries` | holds expiries back while commands are repeated |
//! | `indexes` | creates the indexes of the source |
//! | `found` | what the source has held |
//! | `seen_keys` | a set of keys in bounded memory |
//! | `evictions` | counts the keys that the cluster evicts meanwhile |
//! | `target`, `lane` | the cluster, which gets the items in batches; one connection to it |
//! | `long` | a value that goes in parts |
//! | `destination` | connects to the cluster, and outlasts its elections |
//!
//! Every item is one command that replaces a whole value. If a batch fails for a reason that
//! passes, such as an election, it is sent again: a second SET or RESTORE does no harm. A late one
//! would overwrite newer data, so the node cancels the writes of a connection that is closed.

mod aof;
mod destination;
mod documents;
mod evictions;
mod expiries;
mod file;
mod follow;
mod found;
mod indexes;
mod input;
mod lane;
mod long;
mod rdb_keys;
mod seen_keys;
mod source;
mod target;

use std::path::{Path, PathBuf};

use clap::Args;
use nodesync_base::types::{counted, counted_keys};
use nodesync_client::Options;
use nodesync_node::config::{ConnectionArgs, ConnectionInfo, server_address};

use super::failure::{Failure, named_nodes};
use super::progress::Progress;
use super::servers::{Servers, SourceLoginArgs};
use destination::Destination;
use documents::KeyRule;
use evictions::Evictions;
pub use expiries::is_held;
use found::Found;
use source::Copying;
use target::Target;

/// The command line of `nodesync import`.
#[derive(Debug, Args)]
#[command(mut_arg("node", |arg| arg.alias("to")))]
#[command(after_help = "Examples:
  nodesync import --node 5000 all.jsonl
  nodesync import --node 5000 --key-prefix book: --key-field id books.jsonl
  nodesync import --node 5000 /var/lib/redis/dump.rdb
  nodesync import --node 5000 /var/lib/redis/appendonlydir
  nodesync import --node 5000 --from-redis 10.0.0.9:6379 --follow")]
pub struct ImportArgs {
    /// An export, JSON lines, an RDB file, or an AOF file or directory; `-` for standard input
    #[arg(required_unless_present_any = ["from_redis", "release_ttls"])]
    #[arg(conflicts_with = "from_redis")]
    file: Option<PathBuf>,

    /// Store each JSON object of the file as a document, named by this field: `id`, `user.id`
    #[arg(long, value_name = "FIELD", conflicts_with_all = ["from_redis", "release_ttls"])]
    key_field: Option<String>,

    /// Put this text before the key of each document, such as `book:`
    #[arg(long, value_name = "TEXT", requires = "key_field")]
    #[arg(conflicts_with_all = ["from_redis", "release_ttls"])]
    key_prefix: Option<String>,

    /// Copy from this running Redis or Valkey server, or its whole cluster, instead of a file
    #[arg(long, value_name = "HOST:PORT", value_parser = server_address)]
    from_redis: Option<String>,

    /// Copy only this source database, into database 0 [default: all, keeping their numbers]
    #[arg(long, value_name = "N", requires = "from_redis")]
    from_db: Option<u32>,

    #[command(flatten)]
    login: SourceLoginArgs,

    /// After the copy, repeat the source's writes until Ctrl-C or SIGTERM
    #[arg(long, requires = "from_redis", conflicts_with_all = ["from_db", "keep", "file"])]
    follow: bool,

    /// Import nothing, but let keys expire again after --follow was killed
    #[arg(long, conflicts_with_all = ["from_redis", "keep", "file"])]
    release_ttls: bool,

    /// Do not overwrite existing keys, and name them
    #[arg(long)]
    keep: bool,

    #[command(flatten)]
    connection: ConnectionArgs,
}

/// Runs the command.
pub fn run(args: &ImportArgs) -> Result<(), Failure> {
    let mut info = named_nodes(&args.connection)?;
    let prefix = args.key_prefix.as_deref().unwrap_or_default();
    let rule = args.key_field.as_deref().map(|field| KeyRule { prefix, field });
    // Only documents have no database of their own.
    let database = if rule.is_some() { std::mem::take(&mut info.database) } else { 0 };
    let info = info.without_database("each key is imported into the database that it comes from");
    let destination = Destination::new(info.map_err(Failure::usage)?);
    let mut target =
        Target::connect(destination.clone(), args.keep).map_err(Failure::with_remedy)?;
    target.select(database)?;
    let (mut found, mut doubt) = (Found::new(), None);
    let evictions = Evictions::begin(&destination);
    match (&args.from_redis, &args.file) {
        (Some(address), _) => {
            let login = args.login.options()?;
            let with_remedy = |failure: Failure| failure.with_password_flag("--from-password-file");
            if args.follow {
                return follow::run(address, &login, &destination, &evictions).map_err(with_remedy);
            }
            target.progress = Progress::new();
            doubt =
                copy(address, login, args.from_db, &mut target, &mut found).map_err(with_remedy)?;
        }
        (None, Some(path)) => file::import(path, rule, &mut target, &mut found)?,
        (None, None) => return follow::release::run_after_kill(&destination),
    }
    finish(target, found, &destination, Some(&evictions), doubt)
}

/// Imports a file into a node that has no other client. With `flushes`, it first deletes all data.
pub fn fill(
    node: ConnectionInfo,
    path: &Path,
    flushes: bool,
    may_be_truncated: bool,
) -> Result<(), Failure> {
    let destination = Destination::new(node);
    if flushes {
        let request = |line: &str| line.split(' ').map(Vec::from).collect::<Vec<Vec<u8>>>();
        destination.ask_all(&mut None, 0, &["FLUSHALL", "FUNCTION FLUSH"].map(request))?;
    }
    let (mut target, mut found) = (Target::connect(destination.clone(), false)?, Found::new());
    found.may_be_truncated = may_be_truncated;
    file::import(path, None, &mut target, &mut found)?;
    // Such a node evicts nothing.
    finish(target, found, &destination, None, None)
}

/// Copies the server at `address`, or all masters of its cluster. Returns the reason why keys may
/// be missing, if there is one.
fn copy(
    address: &str,
    login: Options,
    database: Option<u32>,
    target: &mut Target,
    found: &mut Found,
) -> Result<Option<String>, Failure> {
    let servers = Servers::find(address, login)?;
    servers.warn_of_users();
    let shards = servers.shards();
    if servers.is_cluster() {
        eprintln!("{address} is in a Redis Cluster: copying its {} masters", shards.len());
    }
    for (address, _) in &shards {
        let mut copying = Copying::new(address, servers.connect(address)?, target, found);
        // Only database 0 has indexes, and the connection is still there.
        if database.is_none_or(|database| database == 0) {
            copying.read_indexes()?;
        }
        match database {
            Some(database) => copying.run(database)?,
            None => copying.run_all()?,
        }
        copying.read_libraries()?;
    }
    target.finish()?;
    Ok(servers.doubt())
}

/// Writes the last keys, indexes and libraries, and reports. Fails if anything is missing.
fn finish(
    mut target: Target,
    mut found: Found,
    destination: &Destination,
    evictions: Option<&Evictions>,
    doubt: Option<String>,
) -> Result<(), Failure> {
    target.finish()?;
    target.progress = None;
    let caveat = evictions.map(Evictions::caveat).unwrap_or_default();
    eprintln!("imported {} of {}{caveat}", target.written, counted_keys(found.keys));
    if let kept @ 1.. = found.keys - target.written - target.refused {
        let kept = counted(kept, "key existed already, and was", "keys existed already, and were");
        eprintln!("{kept} left alone");
    }
    if found.expired > 0 {
        eprintln!("{} had expired", counted(found.expired, "more key", "more keys"));
    }
    indexes::create(destination, &mut found)?;
    let (loaded, unloaded) = target.load_libraries(&found.libraries)?;
    if !found.libraries.is_empty() {
        let libraries = counted(found.libraries.len(), "library", "libraries");
        eprintln!("imported {loaded} of {libraries} of functions");
    }
    let refused = |count: u64, singular, plural| {
        (count > 0).then(|| format!("{} refused: not imported", counted(count, singular, plural)))
    };
    let reasons = [
        refused(target.refused, "key was", "keys were"),
        (found.left_out > 0).then(|| describe_left_out(found.left_out)),
        (!found.skipped.is_empty()).then(|| found.skipped.to_string()),
        refused(unloaded, "library was", "libraries were"),
        doubt,
    ];
    let reasons: Vec<String> = reasons.into_iter().flatten().collect();
    if reasons.is_empty() { Ok(()) } else { Err(Failure::refused(reasons.join("; "))) }
}

fn describe_left_out(parts: u64) -> String {
    format!("{} left out", counted(parts, "part of the source was", "parts of the source were"))
}
