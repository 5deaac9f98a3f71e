//! The handlers of REPLCONF, SYNC and PSYNC, which make a node the master of a Redis or Valkey
//! replica, or of `redis-cli --rdb`. They check the request; the node sends the data.

use nodesync_commands::table::{Args, Reply, syntax_error};

use crate::command::connection::{reply_now, submit};
use crate::command::node_request::{NodeRequest, RdbContent};
use crate::command::spec::HandlerResult;
use crate::connection::state::ConnState;

/// `REPLCONF [option value ...]`
pub fn replconf(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    if args.count().is_multiple_of(2) {
        return Err(syntax_error());
    }
    (1..args.count()).step_by(2).try_for_each(|at| conn.replication.set(args, at))?;
    reply_now(Reply::OK)
}

/// `SYNC`: sends only an RDB file after REPLCONF `rdb-only` or `rdb-filter-only functions`.
/// Otherwise a tool gets the file and then the stream of writes, as with PSYNC.
pub fn sync(_: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    if !conn.replication.is_rdb_only && !conn.replication.wants_functions_only {
        // A server falls back to SYNC after a refused PSYNC. Refuse that too: the file for tools
        // may have data that the server cannot load, and it would have emptied itself for nothing.
        let refusal = || Reply::error("ERR SYNC serves only tools: a replica uses PSYNC");
        return submit(NodeRequest::Psync(Box::new(conn.replication.sync().ok_or_else(refusal)?)));
    }
    let only_functions = conn.replication.wants_functions_only;
    submit(NodeRequest::Rdb(if only_functions { RdbContent::Functions } else { RdbContent::All }))
}

/// `PSYNC replicationid offset`
pub fn psync(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    // With the option FAILOVER, a master asks its replica to take over.
    if args.count() > 3 {
        return Err(Reply::error("ERR PSYNC takes no options: use nodesync migrate to switch"));
    }
    if conn.replication.is_rdb_only || conn.replication.wants_functions_only {
        return Err(Reply::error("ERR PSYNC sends all data and all writes: use SYNC for a file"));
    }
    submit(NodeRequest::Psync(Box::new(conn.replication.psync(args))))
}
