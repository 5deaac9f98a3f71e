//! Statistics of the transactions across Raft groups that this node has coordinated.
//!
//! They cost more than transactions within one group, so an operator needs to find them. INFO shows
//! their sums, and SLOWLOG TRANSACTIONS shows the keys of the latest ones.

use std::collections::VecDeque;

use nodesync_base::clock::wall_micros;
use nodesync_base::types::Database;
use nodesync_groups::{TransactionEnd, TransactionReport};
use nodesync_protocol::{Parameters, Reply, SlowCall};
use parking_lot::Mutex;

/// The number of fast transactions that are kept. They show which keys lack a common hash tag.
const FAST_MAX: usize = 16;

/// The most slow transactions that are kept, whatever `slowlog-max-len` is: no limit counts their
/// memory.
const SLOW_MAX: usize = 1_024;

/// The statistics of a node's transactions.
#[derive(Default)]
pub struct Transactions(Mutex<TransactionStats>);

#[derive(Default)]
struct TransactionStats {
    sums: TransactionSums,
    next_id: i64,
    /// The newest first. Fast transactions have their own list, so that they displace no slow one.
    slow: VecDeque<LoggedTransaction>,
    fast: VecDeque<LoggedTransaction>,
}

/// Sums since the start or the latest CONFIG RESETSTAT. Requests that have shared a transaction
/// count one by one, as their clients see them.
#[derive(Clone, Copy, Debug, Default)]
pub struct TransactionSums {
    /// Transactions with keys in several groups.
    pub across_groups: u64,
    /// Transactions that were aborted for good, or whose result is unknown.
    pub failed: u64,
    /// Attempts after each transaction's first.
    pub conflicts: u64,
    /// The total time of the transactions, in microseconds.
    pub micros: u64,
    /// Requests for one group that have met a key that a transaction has locked, or a slot that is
    /// frozen for its move to another group.
    pub lock_waits: u64,
}

struct LoggedTransaction {
    id: i64,
    at_seconds: u64,
    /// The transaction's keys, in place of a command's words.
    call: SlowCall,
    /// The database of the first key.
    database: Database,
    groups: usize,
    requests: usize,
    attempts: u32,
    end: TransactionEnd,
}

impl Transactions {
    /// Adds a transaction that has ended.
    pub fn record(&self, report: &TransactionReport<'_>, parameters: &Parameters) {
        let state = &mut *self.0.lock();
        let (sums, requests) = (&mut state.sums, report.requests as u64);
        if report.groups < 2 {
            sums.lock_waits += requests;
            return;
        }
        let has_failed = matches!(report.end, TransactionEnd::Aborted | TransactionEnd::Unknown);
        sums.across_groups += requests;
        sums.failed += requests * u64::from(has_failed);
        sums.conflicts += requests * u64::from(report.attempts.saturating_sub(1));
        sums.micros += requests * report.took.as_micros() as u64;
        let (list, len_max) = match parameters.keeps_slow(report.took) {
            Some(len_max) => (&mut state.slow, len_max.min(SLOW_MAX)),
            None => match parameters.keeps_slow(std::time::Duration::MAX) {
                Some(len_max) => (&mut state.fast, len_max.min(FAST_MAX)),
                // An operator who has turned SLOWLOG off expects no keys in it.
                None => return,
            },
        };
        let keys = report.keys.iter().map(|key| Database::split(key).1);
        list.push_front(LoggedTransaction {
            id: state.next_id,
            at_seconds: wall_micros() / 1_000_000,
            call: SlowCall::new(keys, report.keys.len(), report.took),
            database: report.keys.first().map_or(Database::ZERO, |key| Database::of(key)),
            groups: report.groups,
            requests: report.requests,
            attempts: report.attempts,
            end: report.end,
        });
        list.truncate(len_max);
        state.next_id += 1;
    }

    /// The sums so far.
    pub fn sums(&self) -> TransactionSums {
        self.0.lock().sums
    }

    /// CONFIG RESETSTAT
    pub fn reset_sums(&self) {
        self.0.lock().sums = TransactionSums::default();
    }

    /// SLOWLOG RESET
    pub fn reset_log(&self) {
        let mut state = self.0.lock();
        state.slow.clear();
        state.fast.clear();
    }

    /// SLOWLOG TRANSACTIONS: a map for each transaction, the newest first.
    pub fn log(&self, count: usize) -> Reply {
        let state = self.0.lock();
        let mut all: Vec<_> = state.slow.iter().take(count).chain(&state.fast).collect();
        all.sort_by_key(|logged| std::cmp::Reverse(logged.id));
        Reply::Array(all.into_iter().take(count).map(LoggedTransaction::reply).collect())
    }
}

impl LoggedTransaction {
    fn reply(&self) -> Reply {
        let result = match self.end {
            TransactionEnd::Committed => "committed",
            TransactionEnd::Validated => "read",
            TransactionEnd::Aborted => "aborted",
            TransactionEnd::Unknown => "unknown",
        };
        Reply::fields([
            ("id", Reply::Integer(self.id)),
            ("time", Reply::Integer(self.at_seconds.cast_signed())),
            ("usec", Reply::Integer(self.call.took.as_micros() as i64)),
            ("keys", Reply::Array(self.call.args.iter().map(|key| Reply::bulk(key)).collect())),
            ("db", Reply::Integer(self.database.0.into())),
            ("groups", Reply::Integer(self.groups as i64)),
            ("requests", Reply::Integer(self.requests as i64)),
            ("attempts", Reply::Integer(self.attempts.into())),
            ("result", Reply::text(result)),
        ])
    }
}
