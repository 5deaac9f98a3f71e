//! What the committed logs say about each transaction across groups. No group knows all of it.

use std::collections::BTreeMap;

use crate::types::groups::TransactionId;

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
}
