//! What the committed logs say about each transaction across groups. No group knows all of it.

use std::collections::BTreeMap;

use nodesync_base::types::groups::{Branch, TransactionId};
use nodesync_commands::Command;

use crate::state::search::{INDEXES, KEYS, key};

/// The transactions that a group has prepared or committed.
pub type Transactions = BTreeMap<TransactionId, Progress>;

/// How far a transaction has come.
#[derive(Debug, Default)]
pub struct Progress {
    /// The ids of the logs that have prepared it. A restored group has another one.
    pub prepared_in: Vec<u64>,
    /// True once the decider's log has committed it.
    pub is_committed: bool,
    /// Each of these logs that has finished it, with true if it has done the writes.
    pub finishes: Vec<(u64, bool)>,
    /// Its writes to the keys of searchers.
    pub documents: Vec<DocumentWrite>,
}

/// A transaction's write to a key of the searchers.
#[derive(Debug)]
pub struct DocumentWrite {
    /// The id of the log.
    pub log: u64,
    /// The number of the key.
    pub number: usize,
    /// The entry that has ended the transaction in that log.
    pub entry: Option<u64>,
}

impl Progress {
    /// Notes the writes of a branch.
    pub fn note_branch(&mut self, log: u64, branch: &Branch) {
        for command in Command::decode_all(&branch.effects).flatten() {
            command.for_each_key(&mut |name| {
                if name.starts_with(INDEXES[0].1.as_bytes())
                    && let Some(number) = (0..KEYS).find(|it| key(*it).as_bytes() == name)
                {
                    self.documents.push(DocumentWrite { log, number, entry: None });
                }
            });
        }
    }

    /// Notes the entry that has ended the transaction in a log.
    pub fn note_end(&mut self, log: u64, entry: u64) {
        for write in self.documents.iter_mut().filter(|write| write.log == log) {
            write.entry = Some(entry);
        }
    }
}
