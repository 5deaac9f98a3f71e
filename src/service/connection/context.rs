//! What all waits of a driver share: the session, facts about its oldest run, and the result of a
//! poll.

use std::mem;
use std::ops::Range;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::groups::SlotSet;
use nodesync_base::types::{Consistency, Index, Key, Level, QueuePlace, Rejected, Unserved};
use nodesync_protocol::{JobHandle, Reply, RunKeys, Unblocked};
use nodesync_store::Store;

use super::Next;
use super::read_tasks::ReadTasks;
use crate::cold::load_wait::LoadWait;
use crate::cold::write_loads::RepairWait;
use crate::connection::session::{Session, Work};
use crate::node_view::{AwaitedEntry, NodeView, Signal};
use crate::shell::Request;
use crate::tracking::ChangeSource;

/// The reply to a command whose wait CLIENT UNBLOCK has ended with an error.
pub(super) const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

/// The reply to a command whose user has got other rights while it waited.
pub(super) const OTHER_RIGHTS: &str = "NOPERM the rights of this user have changed: ask again";

/// The entries of work that has written nothing, or at an unknown position. All changes precede it.
pub(super) const NO_OWN_ENTRIES: Range<Index> = Index::MAX..Index::MAX;

/// The result of polling a wait, or of giving it an answer.
pub(super) enum Polled {
    /// The session has the result of its work.
    Done,
    /// The work is done, and has taken so long that other clients come first.
    DoneSlowly,
    /// The wait can be polled again at once.
    Continue,
    /// This work begins anew. If there is a time, the client first sleeps until then at the latest.
    Restart(Box<Work>, Option<Now>),
    /// The wait needs the answer to this request, with this many outcomes if it is a write.
    Ask(Request, usize),
    /// The write of the wait needs values from the disk before it is proposed.
    Load,
    /// The wait needs the end of this job, which the node has.
    Submitted(JobHandle),
    /// The client gets its earlier replies, and then waits in this way.
    Sleep(Next),
    /// The front end must do this before the next poll.
    Need(Next),
    /// The connection closes without a reply to this work.
    Disconnect,
}

impl Polled {
    /// Sleeps until the node wakes the client, but at most until this time.
    pub fn sleep_until(until: Now) -> Polled {
        Polled::Sleep(Next::Wait(until))
    }

    /// Sleeps in the same way, and then begins the work anew.
    pub fn hold(work: Work, until: Now) -> Polled {
        Polled::Restart(Box::new(work), Some(until))
    }
}

/// A session, with the facts about its oldest run that outlast a single wait.
pub(super) struct RunContext {
    pub session: Session,
    pub request_timeout: Duration,
    /// The time at which the session handed out its current work.
    pub launched: Now,
    /// The log entry that the latest answered work has waited for.
    pub awaited: Option<AwaitedEntry>,
    /// With NOLOOP: the sources of changes that hold only writes of the run. `None` if its entries
    /// also bring eventual writes into the log: they may be another client's.
    pub own_changes: Option<Vec<ChangeSource>>,
    /// True if the run, or a command that waits for the feature level, has had a ReadIndex.
    pub has_read_index: bool,
    /// True once the client has sent an eventual write.
    pub has_stamped: bool,
    /// Set once a read of the run has needed the disk.
    pub read_tasks: Option<Box<ReadTasks>>,
    /// The client's place in the queue of the working memory.
    pub memory_place: QueuePlace,
    /// The wait of cold replies for memory, …
    pub load_wait: LoadWait,
    /// … and for a repair, with the time at which they have last met damage.
    pub reply_repair: (Now, RepairWait),
    /// The keys that the client would cache, although it may hear of no change to them.
    uncached: Vec<Key>,
    /// The revision of the layout by which a slot-aware client is redirected.
    redirects_revision: u64,
}

impl RunContext {
    pub fn new(session: Session, request_timeout: Duration) -> RunContext {
        RunContext {
            session,
            request_timeout,
            launched: Now::default(),
            awaited: None,
            own_changes: None,
            has_read_index: false,
            has_stamped: false,
            read_tasks: None,
            memory_place: QueuePlace::default(),
            load_wait: LoadWait::default(),
            reply_repair: Default::default(),
            uncached: Vec::new(),
            redirects_revision: 0,
        }
    }

    /// True if no run has left anything here that it still needs.
    pub fn is_between_runs(&self) -> bool {
        let is_reading = self.read_tasks.is_some() || self.memory_place.is_waiting();
        !is_reading && self.uncached.is_empty() && self.own_changes.is_none()
    }

    /// The session's next work for its oldest run.
    #[inline]
    pub fn next_work(&mut self, view: &impl NodeView) -> Work {
        let work = self.parse(view, Session::next);
        // Report now, so that INFO counts all earlier commands of this client.
        if matches!(work, Work::Ask(_)) || self.session.conn().answered().is_due() {
            self.report(view);
        }
        if !matches!(work, Work::Wait) {
            let is_asked_by_run =
                matches!(work, Work::Ask(_)) && self.session.responder().has_waiting_replies();
            if !is_asked_by_run && !self.session.run().is_rest() {
                self.launched = view.turn();
                self.awaited = None;
                self.has_read_index = false;
            } else {
                self.launched = self.launched.max(view.turn());
            }
        }
        work
    }

    /// Lets the session take requests, by the present state of the node.
    #[inline]
    pub fn parse<T>(&mut self, view: &impl NodeView, take: impl FnOnce(&mut Session) -> T) -> T {
        // As in Redis, a message that waits already precedes the replies to further requests.
        if view.pushed_bytes() > 0 && self.session.is_before_requests() {
            self.take_pushes(view, Index::MAX);
        }
        let node = &mut self.session.conn_mut().node;
        node.growth_refusal = view.growth_refusal();
        // In this order: a wait that has just ended must not be paired with the level before it.
        node.is_level_pending = is_level_awaited(view);
        node.level = view.level();
        if !node.level.rules().has_databases {
            node.has_restored_databases =
                view.store().is_some_and(|store| store.published.has_other_databases());
        }
        let has_groups = layout_revision(view) > 0;
        node.has_groups = has_groups;
        node.refuses_writes = view.store().is_some_and(|store| store.following.refuses_writes());
        node.is_at_standby = view.is_standby();
        node.clock = view.clock();
        node.is_monitored = view.is_monitored();
        self.session.conn_mut().set_counts_keys(view.counts_keys());
        let profile = self.session.profile();
        if has_groups && (profile.is_slot_aware() || profile.consistency == Consistency::Eventual) {
            self.note_foreign_slots(view);
        }
        let before = self.session.conn().refused_for_memory();
        let taken = take(&mut self.session);
        let refused = self.session.conn().refused_for_memory() - before;
        if refused > 0 {
            view.count_refused_for_memory(refused);
        }
        taken
    }

    /// Tells the session which slots other groups own.
    #[cold]
    fn note_foreign_slots(&mut self, view: &impl NodeView) {
        let Some(store) = view.store() else { return };
        let revision = store.layout_revision();
        if mem::replace(&mut self.redirects_revision, revision) != revision
            && let Some(layout) = store.layout()
        {
            // The source of arriving slots may send clients here already: they must not go back.
            let arriving = layout.arriving.map(|it| SlotSet::of(it.slots)).unwrap_or_default();
            let foreign = SlotSet::new(true).without(&layout.held().or(&arriving));
            self.session.conn_mut().node.foreign_slots = Some(foreign);
        }
    }

    /// Reports the latest commands for the node's statistics.
    pub fn report(&mut self, view: &impl NodeView) {
        view.count_answered(self.session.profile(), self.session.conn().answered(), self.awaited);
        self.session.conn_mut().forget_answered();
    }

    /// Tells the session how long its client has waited for the work.
    pub fn note_time(&mut self, view: &impl NodeView) {
        let now = view.now();
        self.session.note_time(now.since(self.launched));
        // Work may have several parts: the time of the next one begins here.
        self.launched = now;
    }

    /// Ends work whose result the session has.
    pub fn done(&mut self, view: &impl NodeView) -> Polled {
        self.note_time(view);
        Polled::Done
    }

    /// Ends a question of the session with this reply.
    pub fn reply(&mut self, view: &impl NodeView, reply: Reply) -> Polled {
        self.session.finish_ask(reply);
        self.done(view)
    }

    /// Ends the wait for an event with this reply, unless CLIENT UNBLOCK wants an error.
    pub fn end_wait(&mut self, view: &impl NodeView, reply: Reply) {
        let is_error = view.unblocked() == Some(Unblocked::WithError);
        view.end_wait();
        self.session.finish_ask(if is_error { Reply::error(UNBLOCKED) } else { reply });
    }

    /// Sleeps while another thread works for the client. That work has time-outs of its own, so the
    /// time only has to be far.
    pub fn sleep_until_woken(&self, view: &impl NodeView) -> Polled {
        Polled::sleep_until(view.now() + self.request_timeout)
    }

    /// Leaves the queue of the working memory.
    pub fn leave_memory_queue(&mut self) {
        self.memory_place.leave();
    }

    /// True if this refusal closes the connection instead. Only that makes a client of Sentinel ask
    /// for the master again, and a worker of Celery even exits after an error.
    pub fn must_rediscover(&self, view: &impl NodeView, unserved: Unserved) -> bool {
        unserved == Rejected::NoQuorum.into() && view.must_rediscover(self.session.profile())
    }

    /// Does the bookkeeping for a run that is not served.
    pub fn note_unserved(&mut self, view: &impl NodeView, unserved: Unserved) {
        if unserved.is_oom() {
            view.count_refused_for_memory(self.session.run().command_count() as u64);
        }
        self.end_tracked_writes(view);
    }

    /// Registers the keys that the client is about to read or write, if it tracks keys. Changes to
    /// the written ones are withheld from it until [`RunContext::end_tracked_writes`].
    pub fn track(&mut self, view: &impl NodeView) {
        let keys = self.session.run().keys();
        if !keys.are_none() {
            view.track(keys);
            self.forbid_caching_linked();
        }
    }

    /// True if the run writes, and the client wants no messages about its own changes.
    pub fn has_tracked_writes(&self) -> bool {
        !self.session.run().keys().written.is_empty()
    }

    /// Lets the client hear of the changes that others have made to the keys of its writes.
    pub fn end_tracked_writes(&mut self, view: &impl NodeView) {
        if self.has_tracked_writes() {
            let run = self.session.run().keys().number;
            view.end_tracked_writes(run, &self.own_changes.take().unwrap_or_default());
        }
    }

    /// Gives the waiting invalidations their places among the next replies, which may show a later
    /// state. The arguments are those of [`Session::place_invalidations`].
    pub fn invalidate_before(&mut self, view: &impl NodeView, own: Range<Index>, reads_anew: bool) {
        self.take_pushes(view, own.end);
        self.session.place_invalidations(own, reads_anew);
    }

    /// Gives the waiting messages to the session, up to the first one of the entry `end` or later.
    #[cold]
    fn take_pushes(&mut self, view: &impl NodeView, end: Index) {
        // Leave those that come meanwhile, or busy publishers could hold this thread for ever.
        let mut left = view.pushed_bytes();
        view.take_pushes(&mut |push| {
            let is_due = left > 0 && !push.is_since(end);
            left = left.saturating_sub(push.len());
            is_due && self.session.push_before_requests(push)
        });
    }

    /// Notes that the client must not cache the keys that the run reads.
    pub fn forbid_caching(&mut self) {
        self.uncached.clone_from(&self.session.run().keys().read);
    }

    /// Does that if a reply of the run may depend on keys that the client has not named.
    #[inline]
    pub fn forbid_caching_linked(&mut self) {
        if self.session.run().keys().has_linked_read {
            self.forbid_caching();
        }
    }

    /// Tells the client to forget those keys, after the replies with their values.
    pub fn invalidate_uncached(&mut self, view: &impl NodeView) {
        if !self.uncached.is_empty() {
            view.invalidate(&mem::take(&mut self.uncached));
        }
    }
}

/// Registers only the keys that a run reads, so that no change is withheld from its client.
#[inline]
pub(super) fn track_reads(view: &impl NodeView, keys: &RunKeys) {
    if keys.read.is_empty() {
        return;
    }
    if keys.written.is_empty() {
        return view.track(keys);
    }
    view.track(&RunKeys { read: keys.read.clone(), ..RunKeys::default() });
}

/// The [`Store::layout_revision`]: 0 in a cluster of one group.
pub(super) fn layout_revision(view: &impl NodeView) -> u64 {
    view.store().map_or(0, Store::layout_revision)
}

/// True if the node `lags`: then its next [`Signal::Progress`] wakes the client.
#[inline]
pub(super) fn must_await_progress(view: &impl NodeView, lags: impl Fn() -> bool) -> bool {
    if !lags() {
        return false;
    }
    view.wake_at(&Signal::Progress);
    // The event may have come just before the client has registered.
    lags()
}

/// True if the feature level may be higher in a moment: a new or restored cluster is about to raise
/// it, and a node that still loads the log may find a higher one there.
pub(super) fn is_level_awaited(view: &impl NodeView) -> bool {
    view.level() < Level::NEWEST && (view.awaited().is_some() || view.awaits_level())
}

/// The time for a client that waits. If CLIENT UNBLOCK or a stop ends its wait, its time is over.
pub(super) fn waiting_time(view: &impl NodeView) -> Now {
    if view.is_stopping() || view.unblocked().is_some() { Now(u64::MAX) } else { view.now() }
}
