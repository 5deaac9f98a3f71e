//! The part of a driver that lets a read wait for the node's working memory.

use super::waiting::waiting_time;
use super::{Activity, Next, SessionDriver};
use crate::clock::Now;
use crate::protocol::Work;
use crate::service::node_view::NodeView;
use crate::types::{Reserved, Shortage, WorkingMemory};

/// The first read of a run waits until other requests have freed memory.
pub(super) struct MemoryWait {
    pub shortage: Shortage,
    /// True for an eventual read.
    pub is_local: bool,
    /// The time of its last attempt.
    pub until: Now,
}

impl SessionDriver {
    /// Gives the memory of a large read to its reply, or begins to wait for memory.
    #[cold]
    pub(super) fn end_large_read(
        &mut self,
        view: &impl NodeView,
        admitted: Result<Reserved, Shortage>,
        is_local: bool,
    ) {
        match admitted {
            Ok(reserved) => self.session.hold(reserved),
            Err(shortage) => {
                let until = view.now() + self.request_timeout;
                self.activity = Activity::AwaitMemory(MemoryWait { shortage, is_local, until });
            }
        }
    }

    /// Hands the working memory of the unwritten replies to the front end.
    pub fn take_reply_memory(&mut self) -> Reserved {
        self.session.take_reply_memory()
    }

    /// True if replies wait for room in the output.
    pub fn has_waiting_replies(&self) -> bool {
        self.session.has_waiting_replies()
    }

    /// Reads again once there is room. The ReadIndex of a strong read stays valid.
    #[cold]
    pub(super) fn await_memory(&mut self, view: &impl NodeView, wait: MemoryWait) -> Option<Next> {
        // The last attempt may use the whole budget. If clients that do not read hold the rest,
        // that takes them above `--max-client-memory`.
        let may_wait = waiting_time(view) < wait.until;
        if may_wait && view.store().is_some_and(|it| it.working_memory().free() < wait.shortage.0) {
            let next = Next::Wait(view.now() + WorkingMemory::PAUSE);
            return self.sleep(Activity::AwaitMemory(wait), next);
        }
        view.end_wait();
        let unanswered = self.session.reads_under_way().len();
        if self.read(view, wait.is_local, may_wait).is_none() {
            // A slot has gone meanwhile, or a key is locked.
            let work = if wait.is_local { Work::ReadLocal } else { Work::Read };
            self.activity = Activity::Held(Box::new(work));
        }
        // Another request was faster.
        if let Activity::AwaitMemory(next) = &mut self.activity
            && self.session.reads_under_way().len() == unanswered
        {
            next.until = wait.until;
        }
        self.note_time(view);
        Some(Next::Yield)
    }
}
