//! The requests of other groups. A node sends its request to any member, and to another one if no
//! answer comes. So the log may hold it twice, proposed by two members, and the member that answers
//! need not be the one whose copy was done. Every member therefore keeps the outcome.
//!
//! Which requests are done is replicated state. Their outcomes are not: a member that has dropped
//! one, or has started from a snapshot, says so, and the request is still never done twice.

use std::collections::{BTreeMap, VecDeque};

use nodesync_base::codec::{ByteForm, Malformed, Reader, byte_form};
use nodesync_base::types::groups::ForeignId;
use nodesync_base::types::{Failure, NodeId, Outcome, RequestId, Unknown};

use crate::proposals::requests::{Admission, AppliedRequests};

/// The kept outcomes before the latest one take at most this many bytes, …
const KEPT_BYTES_MAX: u64 = 32 << 20;

/// … and at most `maxmemory` divided by this. A caller's floor stands still while it waits for a
/// dead group, or is dead itself. Its outcomes must not cause OOM here meanwhile.
const KEPT_PART: u64 = 16;

/// The requests that are done, by the id of their group's log.
#[derive(Clone, Debug, Default)]
pub(super) struct ForeignRequests(BTreeMap<u64, AppliedRequests>);

byte_form!(ForeignRequests(BTreeMap<u64, AppliedRequests>));

impl ByteForm for AppliedRequests {
    fn put(&self, out: &mut Vec<u8>) {
        self.encode(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<AppliedRequests, Malformed> {
        AppliedRequests::decode(reader)
    }
}

impl ForeignRequests {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// True for the first copy of a request, which counts as done from now on.
    pub fn admit(&mut self, id: ForeignId) -> bool {
        self.0.entry(id.group).or_default().admit(id.request, id.floor) == Admission::Fresh
    }

    /// True if a copy of the request must not be done any more.
    pub fn contains(&self, id: ForeignId) -> bool {
        self.0.get(&id.group).is_some_and(|requests| requests.is_settled(id.request))
    }
}

/// The outcome of one request.
#[derive(Debug)]
struct KeptOutcome {
    request: RequestId,
    outcome: Outcome,
    weight: usize,
    /// True once [`KeptOutcomes::forget_cold`] has seen it.
    is_old: bool,
}

/// The outcomes that nodes may still ask for.
#[derive(Debug, Default)]
pub(super) struct KeptOutcomes {
    /// The oldest come first.
    by_node: BTreeMap<(u64, NodeId), VecDeque<KeptOutcome>>,
    bytes: usize,
}

impl KeptOutcomes {
    /// Keeps an outcome, and drops those of the same node that it no longer waits for.
    pub fn keep(&mut self, id: ForeignId, outcome: Outcome, memory_max: u64) {
        let ForeignId { group, request, floor } = id;
        let kept = self.by_node.entry((group, request.node)).or_default();
        while let Some(KeptOutcome { weight, .. }) =
            kept.pop_front_if(|old| (old.request.boot, old.request.seq) < (request.boot, floor))
        {
            self.bytes -= weight;
        }
        // The node with the most outcomes gives way: it is the one whose floor does not rise.
        while self.bytes as u64 > kept_bytes_max(memory_max)
            && let Some(longest) = self.by_node.values_mut().max_by_key(|kept| kept.len())
            && let Some(KeptOutcome { weight, .. }) = longest.pop_front()
        {
            self.bytes -= weight;
        }
        let weight = outcome.weight();
        self.bytes += weight;
        let kept = self.by_node.entry((group, request.node)).or_default();
        kept.push_back(KeptOutcome { request, outcome, weight, is_old: false });
    }

    /// Drops the deferred and the cold outcomes that were here at the previous call.
    pub fn forget_cold(&mut self) {
        for of_node in self.by_node.values_mut() {
            of_node.retain_mut(|kept| {
                let mut is_dropped = false;
                if std::mem::replace(&mut kept.is_old, true) {
                    is_dropped = is_deferred(&kept.outcome);
                    kept.outcome.for_each_value(&mut |it| is_dropped |= it.record().is_cold());
                }
                self.bytes -= if is_dropped { kept.weight } else { 0 };
                !is_dropped
            });
        }
    }

    /// The outcome of a request that is done.
    pub fn get(&self, id: ForeignId) -> Outcome {
        let mut kept = self.by_node.get(&(id.group, id.request.node)).into_iter().flatten();
        match kept.rfind(|kept| kept.request == id.request) {
            Some(kept) => kept.outcome.clone(),
            None => Outcome::Failed(Failure::Unserved(Unknown::Forgotten.into())),
        }
    }

    /// The bytes that count against `maxmemory`.
    pub fn memory(&self, memory_max: u64) -> u64 {
        // The latest outcome may be of any size. Only a further request drops it, which a full
        // group would refuse. So its excess counts as a reply, and not as data.
        (self.bytes as u64).min(kept_bytes_max(memory_max))
    }
}

/// The bound on kept outcomes at this `maxmemory`, which is 0 if there is none.
fn kept_bytes_max(memory_max: u64) -> u64 {
    if memory_max == 0 { KEPT_BYTES_MAX } else { KEPT_BYTES_MAX.min(memory_max / KEPT_PART) }
}

/// True if an outcome keeps records that its weight does not count.
fn is_deferred(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::All(inner) => inner.iter().any(is_deferred),
        _ => matches!(outcome, Outcome::Deferred(_)),
    }
}
