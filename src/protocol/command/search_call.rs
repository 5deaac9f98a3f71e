//! The commands of search that read indexes, as their handlers return them. Their words are parsed
//! beside the client's thread, because their meaning depends on the definition of the index.

use bytes::Bytes;
use nodesync_base::codec::byte_form;
use nodesync_commands::{LabelQuery, LabelScope, SearchRow, search_row};

use crate::connection::state::Account;

/// A command of search, as each group gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchQuery {
    /// All words, the name of the command first.
    pub words: Vec<Bytes>,
    /// The patterns of the keys that it may find. `None` for all keys.
    pub readable: Option<Vec<Bytes>>,
    /// False in an eventual session.
    pub is_strong: bool,
}

byte_form!(struct SearchQuery { words, readable, is_strong });

/// A client's command of search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchCall {
    /// The command.
    pub query: SearchQuery,
    /// Its row.
    pub row: &'static SearchRow,
    /// The client's user, who owns its cursors.
    pub user: Account,
    /// The name that the log gets with its deletions.
    pub author: Option<String>,
    /// The prefixes of the keys that it may delete. `None` for all keys, or if it only reads.
    pub deletable: Option<Vec<Bytes>>,
    /// The encoded keys that its transaction writes after it. Its index must cover none of them.
    pub later_keys: Bytes,
    /// The context of a query by labels.
    pub scope: LabelScope,
    /// True if the reply has the shape of RESP3.
    pub is_resp3: bool,
    /// True if the node tells its clients a version of Redis from 8 on.
    pub announces_redis_8: bool,
}

impl SearchCall {
    /// A strong query that a node makes by itself, with the right to all keys.
    pub fn of_node(row: &'static SearchRow, words: Vec<Bytes>) -> SearchCall {
        SearchCall {
            query: SearchQuery { words, readable: None, is_strong: true },
            row,
            user: Account::default(),
            author: None,
            deletable: None,
            later_keys: Bytes::new(),
            scope: LabelScope::default(),
            is_resp3: false,
            announces_redis_8: false,
        }
    }

    /// The query with which the client's command goes on. It has the same rights.
    pub fn continued_by(&self, words: Vec<Bytes>) -> SearchCall {
        let row = search_row(&words[0]).expect("a command of this program has made the words");
        SearchCall { row, query: SearchQuery { words, ..self.query.clone() }, ..self.clone() }
    }
}

impl SearchQuery {
    /// True if it selects time series by their labels, and so names no index.
    pub fn is_by_labels(&self) -> bool {
        self.words.first().is_some_and(|name| LabelQuery::has_name(name))
    }

    /// The name or the alias of its index.
    pub fn index(&self) -> &[u8] {
        self.words.get(1).map_or(&[], |word| &word[..])
    }
}
