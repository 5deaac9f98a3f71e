//! Each request takes effect at most once (thesis §6.3).

use std::collections::{BTreeMap, BTreeSet, HashMap};

use nodesync_base::types::{Index, NodeId, RequestId};

use crate::journal::Checked;

/// The requests that any node has executed or taken over.
///
/// Invariant: a request belongs to one index, and a delegated one to one leader.
#[derive(Debug, Default)]
pub struct RequestHistory {
    executed: HashMap<RequestId, Index>,
    /// For each node: its latest life of which a request was executed, and the index of the first
    /// one.
    boots: BTreeMap<NodeId, (u64, Index)>,
    /// The proposals that the scripts of a leader have got from followers.
    delegated: BTreeSet<RequestId>,
}

impl RequestHistory {
    /// No request is executed twice, nor after a request of a later process of its node.
    pub fn check_executed(&mut self, id: RequestId, index: Index) -> Checked {
        let (boot, since) = *self.boots.entry(id.node).or_default();
        if id.boot > boot {
            self.boots.insert(id.node, (id.boot, index));
        } else if id.boot < boot && index > since {
            let how = format!("{id:?} at {index}, after one of boot {boot} at {since}");
            return Err(("no request of an earlier boot runs after a later one", how));
        }
        let first = *self.executed.entry(id).or_insert(index);
        if first != index {
            let how = format!("{id:?} at {first} and at {index}");
            return Err(("a request is executed once", how));
        }
        Ok(())
    }

    /// A leader has got a follower's round of scripts.
    pub fn check_delegated(&mut self, node: usize, id: RequestId) -> Checked {
        if !self.delegated.insert(id) {
            return Err(("delegated scripts reach one leader, once", format!("#{node}: {id:?}")));
        }
        Ok(())
    }

    /// True once any leader has got such a round.
    pub fn has_delegated(&self) -> bool {
        !self.delegated.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_replay_executes_a_request_again() {
        let id = |boot, seq| RequestId { node: NodeId(1), boot, seq };
        let mut requests = RequestHistory::default();
        requests.check_executed(id(1, 1), 5).unwrap();
        requests.check_executed(id(2, 1), 6).unwrap();
        assert!(requests.check_executed(id(1, 1), 5).is_ok());
        assert!(requests.check_executed(id(2, 1), 7).is_err());
        assert!(requests.check_executed(id(1, 2), 7).is_err());
    }
}
