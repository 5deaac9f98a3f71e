//! Parses the database numbers of SELECT, MOVE, COPY and SWAPDB, and checks them against
//! `--databases`. The handler of SELECT is here too.

use nodesync_base::types::Database;
use nodesync_commands::table::{Args, Reply, integer, no_such_database, syntax_error};

use crate::command::connection::reply_now;
use crate::command::spec::HandlerResult;
use crate::connection::state::ConnState;
use crate::server::info::Limits;

/// The database with this number, if the node offers it. An error is the reply.
pub fn existing(number: i64, limits: &Limits) -> Result<Database, Reply> {
    let number = u8::try_from(number).ok();
    let offered = number.filter(|number| usize::from(*number) < limits.databases);
    offered.map(Database).ok_or_else(no_such_database)
}

/// The database that a word names. An error is the reply.
pub fn named(word: &[u8], limits: &Limits) -> Result<Database, Reply> {
    let number = integer(word)?;
    if i32::try_from(number).is_err() {
        let (min, max) = (i32::MIN, i32::MAX);
        let text = format!("ERR value is out of range, value must between {min} and {max}");
        return Err(Reply::error(text));
    }
    existing(number, limits)
}

/// `SELECT index`
pub fn select(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    integer(args.at(1))?;
    let selected = named(args.at(1), &conn.server_info.limits);
    // ioredis ignores a failed SELECT and continues. Its keys must not end up in another database,
    // so refuse its commands (`has_lost_database`) until it selects a database that exists. A
    // successful SELECT also supersedes those of transactions in flight (`selecting`).
    conn.has_lost_database = selected.is_err();
    conn.select(selected?);
    conn.selecting = 0..0;
    reply_now(Reply::OK)
}

/// The database that MOVE or COPY writes to, if the request names one. An error is the reply.
pub fn destination(name: &str, args: Args<'_>, limits: &Limits) -> Result<Option<Database>, Reply> {
    if name == "move" {
        return named(args.at(2), limits).map(Some);
    }
    let (mut destination, mut index) = (None, 3);
    while index < args.count() {
        if args.is(index, "db") && index + 1 < args.count() {
            index += 1;
            destination = Some(named(args.at(index), limits)?);
        } else if !args.is(index, "replace") {
            return Err(syntax_error());
        }
        index += 1;
    }
    Ok(destination)
}
