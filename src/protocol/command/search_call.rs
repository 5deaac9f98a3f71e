//! A search command, such as FT.SEARCH, on its way from the client's connection to the indexes.
//!
//! The command travels as unparsed words, with the user's permissions. The meaning of the words
//! depends on the definition of the index, so they are parsed later, off the client's thread.
//! Queries of time series by their labels, such as TS.MRANGE, travel in the same way.

use bytes::Bytes;
use nodesync_base::codec::byte_form;
use nodesync_commands::{LabelQuery, LabelScope, SearchRow, search_row};

use crate::connection::state::AclUser;

/// The part of a search command that each Raft group gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchQuery {
    /// All words, the name of the command first.
    pub words: Vec<Bytes>,
    /// The patterns of the keys that the query may find. `None` for all keys.
    pub readable: Option<Vec<Bytes>>,
    /// False if the client has chosen eventual consistency, and so accepts stale results.
    pub is_strong: bool,
}

byte_form!(struct SearchQuery { words, readable, is_strong });

/// A client's search command, with all that is needed to run it and to shape its reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchCall {
    /// The command.
    pub query: SearchQuery,
    /// The command's row in the table of search commands.
    pub row: &'static SearchRow,
    /// The client's user, who owns its cursors.
    pub user: AclUser,
    /// The user's name, which the log records with any deletions.
    pub author: Option<String>,
    /// For a command that drops an index with its documents: the prefixes of the keys that it may
    /// delete. `None` for all keys, or if the command only reads.
    pub deletable: Option<Vec<Bytes>>,
    /// The encoded keys that later commands of the same transaction write. The index must cover
    /// none of them.
    pub later_keys: Bytes,
    /// The context of a query that selects time series by their labels.
    pub scope: LabelScope,
    /// True if the reply has the shape of RESP3.
    pub is_resp3: bool,
    /// True if the node announces Redis 8 or later to its clients.
    pub announces_redis_8: bool,
}

impl SearchCall {
    /// A strongly consistent query of the node itself, with the right to all keys.
    pub fn of_node(row: &'static SearchRow, words: Vec<Bytes>) -> SearchCall {
        SearchCall {
            query: SearchQuery { words, readable: None, is_strong: true },
            row,
            user: AclUser::default(),
            author: None,
            deletable: None,
            later_keys: Bytes::new(),
            scope: LabelScope::default(),
            is_resp3: false,
            announces_redis_8: false,
        }
    }

    /// A follow-up query with these words, and with the rights of this call.
    pub fn continued_by(&self, words: Vec<Bytes>) -> SearchCall {
        let row = search_row(&words[0]).expect("a command of this program has made the words");
        SearchCall { row, query: SearchQuery { words, ..self.query.clone() }, ..self.clone() }
    }
}

impl SearchQuery {
    /// True if the query selects time series by their labels, and so names no index.
    pub fn is_by_labels(&self) -> bool {
        self.words.first().is_some_and(|name| LabelQuery::has_name(name))
    }

    /// The name or the alias of the queried index.
    pub fn index(&self) -> &[u8] {
        self.words.get(1).map_or(&[], |word| &word[..])
    }
}
