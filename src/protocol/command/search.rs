//! The handler of FT.SEARCH and the other commands that query indexes. It also serves the queries
//! that select time series by their labels, such as TS.MRANGE, and the drop of an index together
//! with its documents, which must first find them.
//!
//! A query may run on every Raft group, far from the client's connection. So the handler packs the
//! words, the user's key permissions and this node's defaults into a [`SearchCall`], and submits it
//! to the node.

use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::types::{Consistency, Database, RedisVersion};
use nodesync_commands::table::{Args, Reply};
use nodesync_commands::{
    DROP_DOCUMENTS_ROWS, LabelScope, NodeSettings, SearchHandler, SearchRow, drop_documents_row,
    drop_documents_words, search_row,
};

use crate::command::connection::submit;
use crate::command::node_request::NodeRequest;
use crate::command::rights::{changeable_prefixes, readable_patterns};
use crate::command::search_call::{SearchCall, SearchQuery};
use crate::command::search_config::add_defaults;
use crate::command::spec::{CommandSpec, Handler, HandlerResult};
use crate::connection::state::ConnState;
use crate::framing::Protocol;

/// The longest search command. Each Raft group gets a copy of it.
const REQUEST_BYTES_MAX: usize = 16 << 20;

static DROP_DOCUMENTS: [CommandSpec; 2] =
    [table_row(&DROP_DOCUMENTS_ROWS[0]), table_row(&DROP_DOCUMENTS_ROWS[1])];

/// Converts a row of the search commands to a row of the command table.
pub const fn table_row(row: &SearchRow) -> CommandSpec {
    row.served_by(Handler::Access(call))
}

/// The row that serves a request: `spec`, or a separate row if the request drops an index together
/// with its documents.
#[inline]
pub fn variant(spec: &'static CommandSpec, args: Args<'_>) -> &'static CommandSpec {
    // Testing one flag spares most commands the comparison of names.
    if !spec.is_noscript {
        return spec;
    }
    drop_documents_row(spec.name, args).map_or(spec, |position| &DROP_DOCUMENTS[position])
}

fn call(args: Args<'_>, conn: &mut ConnState, table: &'static [CommandSpec]) -> HandlerResult {
    if args.end() > REQUEST_BYTES_MAX {
        let text = format!("ERR a command of search may have at most {REQUEST_BYTES_MAX} bytes");
        return Err(Reply::error(text));
    }
    let row = search_row(args.at(0)).map_err(|error| Reply::error(error.0))?;
    let deletes = row.is_write();
    // Indexes cover database 0. A client in another database would not expect to lose keys there.
    if deletes && conn.profile.database != Database::ZERO {
        return Err(Reply::error("ERR the documents of an index are in database 0: select it"));
    }
    let user = conn.profile.user.clone();
    let is_by_labels = matches!(row.handler, SearchHandler::Labels);
    let database = if is_by_labels { conn.profile.database } else { Database::ZERO };
    let (mut readable, mut deletable) = (None, None);
    if conn.is_limited {
        // The rows of a cursor come from its FT.AGGREGATE, so the rights to that command count.
        let name = if row.name == "ft.cursor" { "ft.aggregate" } else { row.name };
        let spec = table.iter().find(|spec| spec.name == name);
        let spec = spec.expect("the table has named this function");
        if deletes {
            deletable = changeable_prefixes(user.rights(), spec);
        } else {
            readable = readable_patterns(user.rights(), spec, database);
        }
    }
    let is_eventual = conn.profile.is_readonly || conn.profile.consistency == Consistency::Eventual;
    let mut words = if deletes {
        drop_documents_words(args.at(1))
    } else {
        args.rest(0).map(Bytes::copy_from_slice).collect()
    };
    add_defaults(row.name, &mut words, &conn.server_info.config);
    let query = SearchQuery { words, readable, is_strong: deletes || !is_eventual };
    let is_resp3 = conn.profile.protocol == Protocol::Resp3;
    let announces_redis_8 =
        conn.server_info.version.parse().ok().and_then(RedisVersion::of_modules).is_some();
    let author = if deletes { conn.author() } else { None };
    let call = SearchCall {
        query,
        row,
        user,
        author,
        deletable,
        later_keys: Bytes::new(),
        scope: LabelScope::new(database),
        is_resp3,
        announces_redis_8,
    };
    submit(NodeRequest::Search(Arc::new(call)))
}
