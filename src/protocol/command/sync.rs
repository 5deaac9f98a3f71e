//! REPLCONF and SYNC, as far as `redis-cli --rdb` uses them. A node feeds no replica of Redis.

use nodesync_commands::table::{Args, Reply, excerpt, syntax_error};

use crate::command::connection::{ask, now};
use crate::command::question::Question;
use crate::command::spec::Handled;
use crate::connection::state::ConnState;

/// `REPLCONF [option value ...]`
pub fn replconf(args: Args<'_>, conn: &mut ConnState) -> Handled {
    if args.count().is_multiple_of(2) {
        return Err(syntax_error());
    }
    for at in (1..args.count()).step_by(2) {
        if args.is(at, "rdb-only") {
            conn.wants_rdb_only = args.is(at + 1, "1");
        } else if args.is(at, "rdb-filter-only") && args.is(at + 1, "functions") {
            conn.wants_functions_only = true;
        } else if !args.is(at, "capa") {
            let option = excerpt(args.at(at));
            return Err(Reply::error(format!("ERR Unrecognized REPLCONF option: {option}")));
        }
    }
    now(Reply::OK)
}

/// `SYNC`
pub fn sync(_: Args<'_>, conn: &mut ConnState) -> Handled {
    // A replica would load the file, and then take the silence for a master without writes.
    if !conn.wants_rdb_only {
        return Err(Reply::error(
            "ERR NodeSync feeds no replicas: SYNC needs REPLCONF rdb-only 1, as in redis-cli --rdb",
        ));
    }
    ask(Question::Rdb { only_functions: conn.wants_functions_only })
}
