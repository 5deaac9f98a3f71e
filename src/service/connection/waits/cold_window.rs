//! A *cold* reply holds values that are still on disk, and may be too long for memory. So a reader
//! thread loads and writes it in parts, called *windows*. This file waits for one window: first for
//! working memory, then for the reader thread, and for a repair if a value is damaged.

use nodesync_base::clock::Now;
use nodesync_base::types::Reserved;
use nodesync_protocol::ColdReply;
use nodesync_store::{Pending, ReaderJob, Store};

use crate::cold::load_wait::{LoadAdmission, LoadWait};
use crate::cold::write_loads::RepairWait;
use crate::connection::{Connection, Next};
use crate::node_view::NodeView;

/// The waits that the successive windows of a connection's cold replies share.
#[derive(Default)]
pub(crate) struct ColdReplyWaits {
    memory: LoadWait,
    repair: RepairWait,
    /// The time at which a reply last met a damaged value.
    met_damage_at: Now,
}

/// The wait for one window.
pub(crate) struct ColdWindow {
    /// The reply while it waits for memory or for a repair.
    reply: Option<Box<ColdReply>>,
    /// The end of the pause for a repair.
    retry_at: Now,
    /// The reader thread's job, with the memory of its values. The job returns `None` after a
    /// failure.
    writing: Option<(Pending<Option<Box<ColdReply>>>, Reserved)>,
    /// The start of a long read, whose time counts as time of its command.
    long_since: Option<Now>,
}

impl ColdWindow {
    pub fn new(reply: Box<ColdReply>) -> ColdWindow {
        ColdWindow { reply: Some(reply), retry_at: Now(0), writing: None, long_since: None }
    }

    /// Continues until the window is in the connection's output.
    pub fn poll(&mut self, conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
        let now = view.now();
        if now < self.retry_at {
            return conn.sleep_until(self.retry_at);
        }
        if let Some(mut reply) = self.reply.take() {
            let store = view.store();
            let (bytes, timeout) = (reply.load_bytes(), conn.request_timeout);
            let (memory, place) = (&mut conn.cold_replies.memory, &mut conn.memory_place);
            let reserved = match memory.poll(store, bytes, now, timeout, place, &view.waker()) {
                LoadAdmission::Granted(reserved) => reserved,
                LoadAdmission::Waiting(until) => {
                    self.reply = Some(reply);
                    return conn.sleep_until(until);
                }
                LoadAdmission::Overdue => {
                    return self.take(conn, now, reply.give_up().then_some(reply));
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
            Some(reply) => self.take(conn, view.now(), reply),
            None => conn.sleep_until_woken(view),
        }
    }

    /// Takes the reply back from the reader thread. `None` if the reply cannot be completed.
    fn take(
        &mut self,
        conn: &mut Connection,
        now: Now,
        reply: Option<Box<ColdReply>>,
    ) -> Option<Next> {
        // The protocol has no way to send an error in the middle of a value.
        let Some(mut reply) = reply else { return conn.disconnect() };
        if !reply.awaits_repair() {
            conn.finish_cold_window(reply);
            if let Some(since) = self.long_since {
                conn.add_time(now.since(since));
            }
            return None;
        }
        // Damaged values that follow each other share one wait: a reply may have thousands.
        let ColdReplyWaits { met_damage_at, repair, .. } = &mut conn.cold_replies;
        if now.since(std::mem::replace(met_damage_at, now)) > conn.request_timeout {
            *repair = RepairWait::default();
        }
        if repair.goes_on(now) {
            self.retry_at = now + RepairWait::PAUSE;
        } else {
            reply.end_repair_wait();
            self.retry_at = now;
        }
        self.reply = Some(reply);
        self.writing = None;
        None
    }
}
