//! A *call* is a request from another node, which arrives on a connection between nodes (a *link*).
//! Many long calls at once could exhaust the receiver's memory. So a link reads a long call only
//! after the call has reserved working memory, the node's budget for requests under way. Until then
//! the bytes wait at the caller, which has already reserved memory for its client's request.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::Waker;

use nodesync_base::types::{Consumer, QueuePlace, REQUEST_COPIES, Reserved, WorkingMemory};

use crate::node::LinkId;

/// A long call whose first bytes have arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LongCall {
    /// The link that carries the call.
    pub link_id: LinkId,
    /// The caller's number for the call.
    pub number: u64,
    /// The length of the call's whole frame.
    pub len: usize,
}

/// The long calls to this node, from their first bytes to their responses.
#[derive(Debug, Default)]
pub struct LongCalls {
    /// The calls without memory, in order of arrival. Each link has at most one.
    waiting: VecDeque<LongCall>,
    /// The first waiting call's place in the queue for working memory.
    place: QueuePlace,
    admitted: BTreeMap<(LinkId, u64), Reserved>,
}

impl LongCalls {
    /// Notes the long call that a link has begun to read.
    pub fn announce(&mut self, call: LongCall) {
        if !self.admitted.contains_key(&(call.link_id, call.number)) {
            self.waiting.push_back(call);
        }
    }

    /// True while this link must not be read.
    pub fn holds_up(&self, link_id: LinkId) -> bool {
        self.waiting.iter().any(|call| call.link_id == link_id)
    }

    /// Admits the first waiting call if there is memory for it. Call this again after every other
    /// method, and when `waker` is woken.
    pub fn admit(&mut self, memory: &Arc<WorkingMemory>, waker: &Waker) -> Option<LongCall> {
        let &LongCall { link_id, number, len } = self.waiting.front()?;
        let bytes = len * REQUEST_COPIES;
        // One call always passes, because the calls that would free the memory may be queued behind
        // it on its link.
        let mut reserved = if self.admitted.is_empty() {
            self.place.leave();
            memory.force(Consumer::Call, bytes)
        } else {
            memory.acquire(Consumer::Call, bytes, &mut self.place, waker).ok()?
        };
        // The link allocates the frame at once.
        reserved.set_unallocated(bytes - len);
        self.admitted.insert((link_id, number), reserved);
        self.waiting.pop_front()
    }

    /// Frees the memory of a call that has its response.
    pub fn end(&mut self, link_id: LinkId, number: u64) {
        self.admitted.remove(&(link_id, number));
    }

    /// Forgets the calls of a closed link.
    pub fn close(&mut self, link_id: LinkId) {
        if self.waiting.front().is_some_and(|call| call.link_id == link_id) {
            self.place.leave();
        }
        self.waiting.retain(|call| call.link_id != link_id);
        self.admitted.retain(|(other, _), _| *other != link_id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_beyond_the_budget_pass_one_after_the_other() {
        let (mut calls, memory) = (LongCalls::default(), Arc::<WorkingMemory>::default());
        memory.set_max(8 << 20);
        let call = |link_id| LongCall { link_id, number: 7, len: 4 << 20 };
        let admit = |calls: &mut LongCalls| calls.admit(&memory, Waker::noop());
        (1..=3).for_each(|link_id| calls.announce(call(link_id)));
        assert_eq!((admit(&mut calls), admit(&mut calls)), (Some(call(1)), None));
        calls.announce(call(1));
        assert!(!calls.holds_up(1) && calls.holds_up(2));
        calls.end(1, 7);
        assert_eq!((admit(&mut calls), admit(&mut calls)), (Some(call(2)), None));
        calls.close(2);
        assert_eq!((memory.used(), admit(&mut calls)), (0, Some(call(3))));
    }
}
