//! The wait for the next window of a cold reply, which a reader thread writes.

use nodesync_base::clock::Now;
use nodesync_base::types::Reserved;
use nodesync_protocol::ColdReply;
use nodesync_store::{Pending, ReaderJob, Store};

use super::context::{Polled, RunContext};
use crate::cold::load_wait::LoadAdmission;
use crate::cold::write_loads::RepairWait;
use crate::node_view::NodeView;

/// The wait of one window.
pub(super) struct ColdWindow {
    /// The reply while it waits for memory or for a repair.
    reply: Option<Box<ColdReply>>,
    /// The end of its pause for a repair.
    retry_at: Now,
    /// The reader's job, with the memory of its values. It returns nothing after a failure.
    writing: Option<(Pending<Option<Box<ColdReply>>>, Reserved)>,
    /// The beginning of a long read, whose time counts as that of its command.
    long_since: Option<Now>,
}

impl ColdWindow {
    pub fn new(reply: Box<ColdReply>) -> ColdWindow {
        ColdWindow { reply: Some(reply), retry_at: Now(0), writing: None, long_since: None }
    }

    /// Continues until the session has the window.
    pub fn poll(&mut self, cx: &mut RunContext, view: &impl NodeView) -> Polled {
        let now = view.now();
        if now < self.retry_at {
            return Polled::sleep_until(self.retry_at);
        }
        if let Some(mut reply) = self.reply.take() {
            let Some(store) = view.store() else {
                reply.end_repair_wait();
                return self.take(cx, now, reply.write_window().then_some(reply));
            };
            let (bytes, timeout) = (reply.load_bytes(), cx.request_timeout);
            let place = &mut cx.memory_place;
            let reserved = match cx.load_wait.poll(store, bytes, now, timeout, place, &view.waker())
            {
                LoadAdmission::Granted(reserved) => reserved,
                LoadAdmission::Waiting(until) => {
                    self.reply = Some(reply);
                    return Polled::sleep_until(until);
                }
                LoadAdmission::Overdue => {
                    return self.take(cx, now, reply.give_up().then_some(reply));
                }
            };
            let is_long = reply.is_long();
            let (mut job, pending) =
                ReaderJob::new(move |_: &Store| reply.write_window().then_some(reply));
            job.is_long = is_long;
            self.writing = Some((pending, reserved));
            self.long_since = is_long.then_some(now);
            view.submit_read(job);
        }
        match self.writing.as_ref().and_then(|(pending, _)| pending.take()) {
            Some(reply) => self.take(cx, view.now(), reply),
            None => cx.sleep_until_woken(view),
        }
    }

    fn take(&mut self, cx: &mut RunContext, now: Now, reply: Option<Box<ColdReply>>) -> Polled {
        // No error can stand in the middle of a value.
        let Some(mut reply) = reply else { return Polled::Disconnect };
        if !reply.awaits_repair() {
            cx.session.finish_cold_window(reply);
            if let Some(since) = self.long_since {
                cx.session.note_time(now.since(since));
            }
            return Polled::Done;
        }
        // Damaged values that follow each other share one wait: a reply may have thousands.
        let (met_at, repair) = &mut cx.reply_repair;
        if now.since(std::mem::replace(met_at, now)) > cx.request_timeout {
            *repair = RepairWait::default();
        }
        if repair.goes_on(now) {
            return self.pause(reply, now + RepairWait::PAUSE);
        }
        reply.end_repair_wait();
        self.pause(reply, now)
    }

    fn pause(&mut self, reply: Box<ColdReply>, until: Now) -> Polled {
        self.reply = Some(reply);
        self.retry_at = until;
        self.writing = None;
        Polled::Continue
    }
}
