//! Maps the keys of a request into the selected database.
//!
//! All databases share one keyspace. A key's *stored name* is the key behind a prefix for its
//! database; database 0 has no prefix. A command is first parsed with the client's keys, and then
//! gets their stored names. So ACL checks, limits and error texts never see a stored name, and no
//! value is copied.
//!
//! The same pass checks the database numbers of MOVE, COPY and SWAPDB, and decodes the payload of
//! RESTORE.

use nodesync_base::types::{Database, Level};
use nodesync_commands::table::{Args, Reply};
use nodesync_commands::{Command, FlushAll, FlushDb, Get, Move, Set, SwapDb};

use crate::admission::restore;
use crate::command::{self, CommandSpec};
use crate::server::info::Limits;

/// The database, limits and feature level under which a request is parsed.
#[derive(Clone, Copy)]
pub struct RequestContext<'a> {
    /// The selected database.
    pub database: Database,
    /// The node's limits on databases and lengths.
    pub limits: &'a Limits,
    /// The feature level of the log: the newest set of commands that all members understand.
    pub log: Level,
    /// True if the request may wait for memory. A script or the source of REPLICAOF may not,
    /// because its earlier writes are under way.
    pub may_wait: bool,
}

/// Gives the keys of a parsed command their stored names. An error is the reply.
///
/// `names` is an empty buffer. It receives the stored names, and the value that RESTORE decodes.
#[inline(always)]
pub fn qualify_keys<'a>(
    command: &mut Command<'a>,
    spec: &CommandSpec,
    args: Args<'_>,
    context: RequestContext<'_>,
    names: &'a mut Vec<u8>,
) -> Result<(), Reply> {
    match command {
        // The fast path: GET and SET in database 0 need no change.
        Command::Get(Get { key }) | Command::Set(Set { key, .. })
            if context.database == Database::ZERO && !Database::is_reserved(key) =>
        {
            Ok(())
        }
        _ => qualify_any(command, spec, args, context, names),
    }
}

#[inline(never)] // or GET and SET would pay for its stack frame
fn qualify_any<'a>(
    command: &mut Command<'a>,
    spec: &CommandSpec,
    args: Args<'_>,
    RequestContext { database, limits, log, may_wait }: RequestContext<'_>,
    names: &'a mut Vec<u8>,
) -> Result<(), Reply> {
    let mut target = database;
    match command {
        // At this feature level only database 0 exists, and older nodes know only FLUSHALL.
        Command::FlushDb(_) if database == Database::ZERO && !log.rules().has_databases => {
            *command = Command::FlushAll(FlushAll { by: None, is_flushdb: true });
        }
        Command::FlushDb(FlushDb { database: cleared, .. }) => *cleared = database,
        Command::SwapDb(SwapDb { databases }) => {
            for database in databases {
                command::existing(database.0.into(), limits)?;
            }
        }
        Command::ChangeCatalog(_) if database != Database::ZERO && spec.name == "ft.create" => {
            return Err(Reply::error("Cannot create index on db != 0"));
        }
        Command::Move(Move { from, to, .. }) if matches!(spec.name, "move" | "copy") => {
            target = command::destination(spec.name, args, limits)?.unwrap_or(database);
            if from == to && target == database {
                return Err(Reply::error("ERR source and destination objects are the same"));
            }
        }
        _ if database != Database::ZERO && command.reads_database() => {
            *command = command.clone().in_database(database);
        }
        _ => {}
    }
    let mut keys = 0;
    let mut is_reserved = false;
    command.for_each_key(&mut |key| {
        keys += 1;
        is_reserved |= Database::is_reserved(key);
    });
    if is_reserved {
        return Err(Reply::error(RESERVED));
    }
    if let Command::Restore(undecoded) = command
        && undecoded.value.is_empty()
    {
        *command = restore::decoded(undecoded, args, database, limits, may_wait, names)?;
        return Ok(());
    }
    // In database 0 a key is its own stored name.
    if database == Database::ZERO && target == Database::ZERO {
        return Ok(());
    }
    // A log entry has a maximum length, and stored names are longer than keys.
    if args.end() + keys * Database::PREFIX_LEN > limits.request_bytes_max {
        let bytes_max = limits.request_bytes_max;
        let text = format!("ERR the request is longer than {bytes_max} bytes: not done");
        return Err(Reply::error(text));
    }
    qualify(command, database, target, names);
    Ok(())
}

const RESERVED: &str =
    "ERR keys that begin with \\xffnsdb\\xc0\\x00\\xfe are reserved for databases: not done";

/// Puts the first key into the database `first`, and all other keys into `rest`.
fn qualify<'a>(command: &mut Command<'a>, first: Database, rest: Database, names: &'a mut Vec<u8>) {
    let mut database = first;
    command.for_each_key(&mut |key| {
        names.reserve(database.stored_len(key));
        std::mem::replace(&mut database, rest).qualify_into(key, names);
    });
    let mut database = first;
    let mut names: &'a [u8] = names;
    command.change_keys(&mut |key| {
        (*key, names) = names.split_at(std::mem::replace(&mut database, rest).stored_len(key));
    });
}
