//! The part of a driver that lets a long request wait before its bytes are read.

use super::waiting::waiting_time;
use super::{Activity, Next, SessionDriver};
use crate::protocol::Work;
use crate::service::node_view::NodeView;
use crate::types::WorkingMemory;

/// The backlog of eventual writes is long above the working memory divided by this.
const BACKLOG_PARTS: usize = 16;

impl SessionDriver {
    /// Serves a [`Work::AwaitMemory`]. Returns the client's next need until the wait is over.
    #[cold]
    pub(super) fn admit_request(&mut self, view: &impl NodeView) -> Option<Next> {
        let is_reserved = self.session.reserve_request();
        let must_wait = !is_reserved || self.is_log_behind(view);
        if must_wait && waiting_time(view) < self.launched + self.request_timeout {
            let held = Activity::Held(Box::new(Work::AwaitMemory));
            return self.sleep(held, Next::Wait(view.now() + WorkingMemory::PAUSE));
        }
        view.end_wait();
        if !is_reserved {
            self.session.give_up_request();
        }
        None
    }

    /// True if a snapshot or the drain is about to free much memory. A write outlives its answer,
    /// so long writes that outrun these would fill `--maxmemory`, and short writes would get OOM.
    fn is_log_behind(&self, view: &impl NodeView) -> bool {
        let (status, budget) = (view.status(), self.session.limits().working_memory.max());
        status.is_freeing_log(budget)
            || status.live_leader.is_some() && status.backlog.1 > budget / BACKLOG_PARTS
    }
}
