//! The flushes and other mass deletions that an entry has executed.

use std::fmt;

use nodesync_base::types::Database;

/// A flush, or a DEL that names its user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MassDeletion {
    /// Its command.
    pub scope: DeletionScope,
    /// The number of keys that it has deleted: at least one.
    pub keys: u64,
    /// Its user, if the log names one.
    pub by: Option<String>,
}

/// The keys that a [`MassDeletion`] concerns. Its text names the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeletionScope {
    /// Those of one database, or of all databases.
    Flush(Option<Database>),
    /// Those that it names.
    NamedKeys,
}

impl MassDeletion {
    /// True for FLUSHALL and FLUSHDB.
    pub fn is_flush(&self) -> bool {
        self.scope != DeletionScope::NamedKeys
    }
}

impl fmt::Display for DeletionScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DeletionScope::Flush(None) => f.write_str("FLUSHALL"),
            DeletionScope::Flush(Some(database)) => write!(f, "FLUSHDB of database {database}"),
            DeletionScope::NamedKeys => f.write_str("DEL"),
        }
    }
}
