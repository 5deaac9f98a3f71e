//! The pauses that queries ask of a node, because transactions or moves keep spoiling their cuts
//! (`query_cut.rs`). A pause is a hint with a lease: a lost one costs time, and changes no answer.
//!
//! Work waits only for the pauses that it finds at its arrival. So a stream of queries starves no
//! transaction, and a query competes only with the work that was there before its pause.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::groups::TransactionId;

/// Work waits for at most the time-out of a request divided by this.
const WAIT_PART: u32 = 4;

/// The pauses of a node.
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

    /// The wait of work that arrives now, and may write keys with some prefixes.
    pub fn wait(
        &self,
        now: Now,
        request_timeout: Duration,
        may_write: &dyn Fn(&[Bytes]) -> bool,
    ) -> PauseWait {
        let ahead = self.0.iter().filter(|(_, it)| it.until > now && may_write(&it.prefixes));
        let deadline = now + request_timeout / WAIT_PART;
        PauseWait { ahead: ahead.map(|(id, _)| *id).collect(), deadline }
    }
}

impl PauseWait {
    /// The time at which the wait may end by itself. `None` once it is over.
    pub fn next_at(&mut self, now: Now, pauses: &Pauses) -> Option<Now> {
        loop {
            let until = pauses.0.get(self.ahead.last()?).map(|it| it.until.min(self.deadline));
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
