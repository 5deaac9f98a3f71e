//! A strongly consistent search query over several Raft groups must see all of a transaction or
//! nothing, and is repeated otherwise (`search/query_cut.rs`). If transactions across groups or
//! slot moves (here: *work*) keep spoiling it, the query asks every node to begin no such work on
//! its key prefixes. This file keeps those pauses. Each has a lease: a lost pause costs time, but
//! changes no answer.
//!
//! Work waits only for the pauses that exist at its arrival. So a stream of queries starves no
//! transaction, and a query competes only with work that began before its pause.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::groups::TransactionId;

/// Work waits for at most the request time-out divided by this number.
const WAIT_PART: u32 = 4;

/// The pauses in force at this node, by the id of each query.
#[derive(Debug, Default)]
pub(crate) struct Pauses(BTreeMap<TransactionId, Pause>);

#[derive(Debug)]
struct Pause {
    prefixes: Vec<Bytes>,
    until: Now,
}

/// The pauses that a transaction or a move waits for.
#[derive(Debug)]
pub(crate) struct PauseWait {
    ahead: Vec<TransactionId>,
    deadline: Now,
}

impl Pauses {
    /// Begins or renews a pause. A lease of 0 ends it.
    pub fn set(&mut self, now: Now, id: TransactionId, prefixes: Vec<Bytes>, lease: Duration) {
        self.0.insert(id, Pause { prefixes, until: now + lease });
        self.0.retain(|_, pause| pause.until > now);
    }

    /// Begins the wait of work that arrives now. `may_write` tells whether the work may write keys
    /// with a pause's prefixes.
    pub fn wait(
        &self,
        now: Now,
        request_timeout: Duration,
        may_write: &dyn Fn(&[Bytes]) -> bool,
    ) -> PauseWait {
        let ahead =
            self.0.iter().filter(|(_, pause)| pause.until > now && may_write(&pause.prefixes));
        let deadline = now + request_timeout / WAIT_PART;
        PauseWait { ahead: ahead.map(|(id, _)| *id).collect(), deadline }
    }
}

impl PauseWait {
    /// The time at which the wait may end by itself. `None` once it is over.
    pub fn next_at(&mut self, now: Now, pauses: &Pauses) -> Option<Now> {
        loop {
            let until =
                pauses.0.get(self.ahead.last()?).map(|pause| pause.until.min(self.deadline));
            if until > Some(now) {
                return until;
            }
            self.ahead.pop();
        }
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::{NodeId, RequestId};

    use super::*;

    fn set(pauses: &mut Pauses, seq: u64, lease_micros: u64) {
        let id = TransactionId { log: 1, request: RequestId { node: NodeId(1), boot: 1, seq } };
        pauses.set(Now(0), id, Vec::new(), Duration::from_micros(lease_micros));
    }

    #[test]
    fn work_waits_for_a_bounded_time_and_only_for_earlier_pauses_of_its_keys() {
        let (pauses, timeout) = (&mut Pauses::default(), Duration::from_micros(400));
        set(pauses, 1, 10);
        assert_eq!(pauses.wait(Now(0), timeout, &|_| false).next_at(Now(0), pauses), None);
        let mut wait = pauses.wait(Now(0), timeout, &|_| true);
        set(pauses, 2, 50);
        assert_eq!(wait.next_at(Now(0), pauses), Some(Now(10)));
        set(pauses, 1, 1_000);
        assert_eq!(wait.next_at(Now(0), pauses), Some(Now(100)));
        set(pauses, 1, 0);
        assert_eq!(wait.next_at(Now(0), pauses), None);
        assert_eq!(pauses.wait(Now(0), timeout, &|_| true).next_at(Now(50), pauses), None);
    }
}
