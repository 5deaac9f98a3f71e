//! The reading end of a node's links from other groups. It uses the real [`LongCalls`] as
//! `node/groups/links.rs` does: a long call holds up its link until it has memory.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::Waker;

use nodesync_base::types::{REQUEST_COPIES, WorkingMemory};
use nodesync_groups::{GroupInput, LinkId, LongCall, LongCalls};

/// The budget of a node for long calls.
const BUDGET_BYTES: usize = 8 << 20;

/// The lengths that long calls pretend to have. The budget holds two of the first length, and
/// none of the second.
pub const LONG_CALL_LENS: [usize; 2] = [1 << 20, 4 << 20];

/// The calls to one node that are unread, or hold memory.
#[derive(Debug)]
pub struct CallReader {
    pub long_calls: LongCalls,
    memory: Arc<WorkingMemory>,
    unread: BTreeMap<LinkId, VecDeque<UnreadCall>>,
}

/// A call that waits in its socket.
#[derive(Debug)]
struct UnreadCall {
    input: GroupInput,
    /// The head of a long call, until the node has read it.
    head: Option<LongCall>,
}

impl Default for CallReader {
    fn default() -> CallReader {
        let memory = Arc::<WorkingMemory>::default();
        memory.set_max(BUDGET_BYTES);
        CallReader { long_calls: LongCalls::default(), memory, unread: BTreeMap::new() }
    }
}

impl CallReader {
    /// A call reaches its socket. Only a long one has a `head`.
    pub fn receive(&mut self, way: LinkId, input: GroupInput, head: Option<LongCall>) {
        self.unread.entry(way).or_default().push_back(UnreadCall { input, head });
    }

    /// A link closes, and its unread calls are lost.
    pub fn close(&mut self, way: LinkId) {
        self.unread.remove(&way);
        self.long_calls.close(way);
    }

    /// Reads each link until it is empty or held up.
    pub fn read(&mut self) -> Vec<GroupInput> {
        let mut inputs = Vec::new();
        loop {
            for (way, calls) in &mut self.unread {
                while !self.long_calls.holds_up(*way)
                    && let Some(first) = calls.front_mut()
                {
                    match first.head.take() {
                        Some(head) => self.long_calls.announce(head),
                        None => inputs.extend(calls.pop_front().map(|call| call.input)),
                    }
                }
            }
            self.unread.retain(|_, calls| !calls.is_empty());
            // Only calls use this memory, and each end of one is followed by a read.
            if self.long_calls.admit(&self.memory, Waker::noop()).is_none() {
                return inputs;
            }
        }
    }

    /// True while a link is held up.
    pub fn has_unread_calls(&self) -> bool {
        !self.unread.is_empty()
    }

    /// True if the admitted calls fit the budget, or a single call exceeds it.
    pub fn is_within_budget(&self) -> bool {
        let used = self.memory.used();
        used <= BUDGET_BYTES || used == REQUEST_COPIES * LONG_CALL_LENS[1]
    }

    /// True if no call waits or holds memory.
    pub fn is_idle(&self) -> bool {
        !self.has_unread_calls() && self.memory.used() == 0
    }
}
