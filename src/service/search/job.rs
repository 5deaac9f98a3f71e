//! Runs a search query on a search thread, within limits of time and memory. There are few such
//! threads, so a job never blocks one: if its index is not ready or memory is short, the job
//! returns and says when to run it again.
//!
//! A query has two halves. Each Raft group computes a *partial* result for its slots, its *share*,
//! and the client's node *merges* the partials into the reply. With one group, one job does both.
//! This file schedules the attempts of a job, and `attempt` runs one.
//!
//! *Working memory* is the node's bounded pool for requests and replies. A *temporary* index
//! (FT.CREATE … TEMPORARY) expires unless the nodes that query it *renew* it through the log.

mod attempt;
mod labels;

use std::mem;
use std::ops::DerefMut;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::groups::SlotSet;
use nodesync_base::types::{
    Consumer, NoMemory, QueuePlace, Rejected, Reserved, Shortage, WorkingMemory,
};
use nodesync_protocol::{Reply, SearchCall, SearchQuery};
use nodesync_search::{Budget, Cursors, Error};
use nodesync_store::{Lag, Store};

use self::attempt::Attempt;
use super::readiness::{CutCheck, Obstacle, Readiness, Share};
use super::results::counted_bytes;

/// The longest time that TIMEOUT gives a query, and the meaning of `TIMEOUT 0`.
const TIME_MAX: Duration = Duration::from_secs(60);

/// The first pause of a job that waits for anything but working memory. It doubles up to
/// `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(32);

/// A node renews a temporary index at most this often.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_millis(250);

/// The parts of the node that a job uses.
pub struct SearchContext<'a> {
    /// The store.
    pub store: &'a Store,
    /// Lends the cursors of this node, to one job at a time.
    pub cursors: &'a dyn Fn() -> Box<dyn DerefMut<Target = Cursors> + 'a>,
    /// The present time. `Now(u64::MAX)` ends all jobs.
    pub now: &'a dyn Fn() -> Now,
    /// The longest wait for an index.
    pub wait_max: Duration,
    /// The time of a query without TIMEOUT.
    pub query_time: Duration,
    /// The most memory of a query with a cursor. Other queries may take all that the pool gives.
    pub cursor_bytes_max: &'a dyn Fn() -> usize,
    /// The longest reply for which the node would not close its client.
    pub reply_bytes_max: &'a dyn Fn() -> usize,
    /// The most rows or keys of a batch, the same at all nodes. Only the simulator sets a limit.
    pub batch_len_max: usize,
}

/// A query, or one half of it, for a search thread.
#[derive(Debug)]
pub struct SearchJob {
    task: SearchTask,
    check: Option<CutCheck>,
    /// True if the job ends early when its temporary index needs a renewal.
    renews: bool,
    began: Now,
    readiness: Readiness,
    has_run: bool,
    pause: Duration,
    place: QueuePlace,
    /// The working memory that the next attempt reserves at its start.
    start_bytes: usize,
    /// The node's used working memory at the latest attempt. `unchanged_since` is when that figure
    /// last changed.
    used_bytes: usize,
    unchanged_since: Now,
}

#[derive(Debug)]
enum SearchTask {
    /// A client's command in a cluster of one group, or on a cursor.
    Whole(Arc<SearchCall>),
    /// This group's share of a query, for the index with this encoded definition.
    Share { query: SearchQuery, definition: Bytes, slots: SlotSet },
    /// The merge for a client's command: the encoded definition, then the partials of all groups.
    Merge(Arc<SearchCall>, Vec<Bytes>),
}

/// The result of [`SearchJob::run`].
#[derive(Debug)]
pub enum SearchProgress {
    /// The job has ended.
    Done(SearchEnd),
    /// Run the job again at this time, or once its waker is woken.
    Later(Now),
}

/// The result of a job.
#[derive(Debug)]
pub enum SearchEnd {
    /// The client's reply, or the error of a share.
    Reply(Reply),
    /// The client's reply, and the working memory that it takes until it is written.
    LongReply(Reply, Reserved),
    /// The keys that the client's command deletes, the name of their index, and the query for more
    /// keys.
    Keys(Vec<Bytes>, Bytes, Option<Arc<SearchCall>>),
    /// The client's command goes on with this query.
    Continue(Arc<SearchCall>),
    /// The client's command renews this temporary index, and then begins again.
    Renew(Bytes),
    /// This group's share.
    Share(Share),
}

/// Why a job has no result now.
enum Interruption {
    Wait(Obstacle),
    Fail(Reply),
    /// A share has failed its check for a consistent cut across the groups, or was only a probe:
    /// that check without the query.
    Checked(Share),
}

impl From<Error> for Interruption {
    fn from(error: Error) -> Interruption {
        Interruption::Fail(Reply::error(error.0))
    }
}

impl SearchJob {
    /// The job for a client's command in a cluster of one group. A strong (linearizable) query must
    /// have had its ReadIndex.
    pub fn whole(now: Now, call: Arc<SearchCall>) -> SearchJob {
        SearchJob::new(now, SearchTask::Whole(call))
    }

    /// This group's share of a query, after a ReadIndex.
    pub fn share(now: Now, query: SearchQuery, definition: Bytes, slots: SlotSet) -> SearchJob {
        SearchJob::new(now, SearchTask::Share { query, definition, slots })
    }

    /// The job that merges the partials of a client's command. `parts` are the encoded definition
    /// and the partials.
    pub fn merge(now: Now, call: Arc<SearchCall>, parts: Vec<Bytes>) -> SearchJob {
        SearchJob::new(now, SearchTask::Merge(call, parts))
    }

    /// Adds the check that a share is consistent with those of the other groups.
    pub fn with_check(self, check: Option<CutCheck>) -> SearchJob {
        SearchJob { check, ..self }
    }

    /// Sets whether the job may end with [`SearchEnd::Renew`].
    pub(crate) fn with_renewal(self, renews: bool) -> SearchJob {
        SearchJob { renews, ..self }
    }

    fn new(began: Now, task: SearchTask) -> SearchJob {
        SearchJob {
            task,
            check: None,
            renews: false,
            began,
            readiness: Readiness::default(),
            has_run: false,
            pause: PAUSE_MIN,
            place: QueuePlace::default(),
            start_bytes: 0,
            used_bytes: 0,
            unchanged_since: began,
        }
    }

    /// Reports a run for SLOWLOG.
    fn report_time(&self, store: &Store, began: Now) {
        let query = match &self.task {
            SearchTask::Whole(call) | SearchTask::Merge(call, _) => &call.query,
            SearchTask::Share { query, .. } => query,
        };
        store.timer.report_words(&mut query.words.iter().map(|word| &word[..]), began);
    }

    /// Runs the job, unless its index is not ready or other work holds the memory. A release of
    /// that memory wakes `waker`, as for [`WorkingMemory::wait`].
    pub fn run(&mut self, cx: &SearchContext<'_>, waker: &Waker) -> SearchProgress {
        // Shed a job that has waited too long for a thread. A backlog of slow queries would keep
        // the threads busy for minutes.
        let is_first_run = !mem::replace(&mut self.has_run, true);
        let deadline = self.began + cx.wait_max;
        if is_first_run && (cx.now)() > deadline {
            return SearchProgress::Done(SearchEnd::Reply(Reply::Unserved(Rejected::Busy.into())));
        }
        let memory = cx.store.working_memory();
        if mem::replace(&mut self.used_bytes, memory.used()) != self.used_bytes {
            self.unchanged_since = (cx.now)();
        }
        // Clients that do not read their replies hold a query up for only half of its timeout.
        // While replies come and go, the query keeps waiting: otherwise its reply would get a
        // reading client closed. A merge does not wait, because its partials have waited already.
        let awaits_readers_until = Some(self.unchanged_since + cx.wait_max / 2)
            .filter(|until| !matches!(self.task, SearchTask::Merge(..)) && (cx.now)() < *until);
        let reply = match self.attempt(cx, awaits_readers_until.is_some()) {
            Ok(end) => return SearchProgress::Done(end),
            Err(Interruption::Checked(share)) => {
                return SearchProgress::Done(SearchEnd::Share(share));
            }
            Err(Interruption::Fail(reply)) => reply,
            // Waiting would not help: it neither makes the index fit nor repairs it.
            Err(Interruption::Wait(
                lasting @ Obstacle::Index(Lag::OutOfMemory | Lag::Failed(_)),
            )) => lasting.reply(),
            Err(Interruption::Wait(obstacle)) if (cx.now)() >= deadline => obstacle.reply(),
            // The attempt has given all its memory back, so jobs never wait for each other.
            Err(Interruption::Wait(Obstacle::Memory { start_bytes, shortage })) => {
                self.start_bytes = start_bytes;
                memory.wait(shortage, &mut self.place, waker);
                return SearchProgress::Later(
                    awaits_readers_until.unwrap_or(deadline).min(deadline),
                );
            }
            Err(Interruption::Wait(_)) => {
                let at = (cx.now)() + self.pause;
                self.pause = (self.pause * 2).min(PAUSE_MAX);
                return SearchProgress::Later(at);
            }
        };
        SearchProgress::Done(SearchEnd::Reply(reply))
    }

    /// Runs the task once. Afterwards only a long reply holds working memory.
    fn attempt(
        &mut self,
        cx: &SearchContext<'_>,
        awaits_readers: bool,
    ) -> Result<SearchEnd, Interruption> {
        let memory = cx.store.working_memory();
        let reserved = reserve_for_start(self.start_bytes, awaits_readers, memory)?;
        // Leave the queue for memory now, so that a long query does not hold it up.
        self.place.leave();
        let partial_bytes = match &self.task {
            SearchTask::Merge(_, parts) => counted_bytes(parts),
            SearchTask::Whole(_) | SearchTask::Share { .. } => 0,
        };
        let mut run = Attempt {
            cx,
            readiness: &mut self.readiness,
            check: self.check,
            renews: self.renews,
            began_alone: memory.is_alone(partial_bytes + reserved.bytes()),
            memory: Budget::unlimited().backed_by(reserved),
            partial_bytes,
            awaits_readers,
        };
        let began = cx.store.timer.now();
        let result = match &self.task {
            SearchTask::Whole(call) => run.whole(call),
            SearchTask::Share { query, definition, slots } if query.is_by_labels() => {
                run.label_share(query, definition, slots)
            }
            SearchTask::Share { query, definition, slots } => run.share(query, definition, slots),
            SearchTask::Merge(call, parts) if call.query.is_by_labels() => {
                run.label_merge(call, parts)
            }
            SearchTask::Merge(call, parts) => run.merge(call, parts),
        };
        let result = result.map(|end| match end {
            SearchEnd::Reply(reply) => counted(reply, memory),
            end => end,
        });
        drop(run);
        self.report_time(cx.store, began);
        match result? {
            // Fail rather than have the client closed: an error tells the client what to change.
            SearchEnd::LongReply(_, reserved) if reserved.bytes() > (cx.reply_bytes_max)() => {
                Err(Budget::OUT_OF_MEMORY.into())
            }
            end => Ok(end),
        }
    }
}

/// Reserves the memory for a reply: half of the `bytes` that the query takes together with its
/// reply.
fn admit_reply(
    bytes: usize,
    awaits_readers: bool,
    memory: &Arc<WorkingMemory>,
) -> Result<Reserved, Interruption> {
    let mut reserved = memory.empty(Consumer::Query);
    match memory.admit(Consumer::Query, bytes / 2, awaits_readers) {
        Ok(admitted) => reserved.merge(admitted),
        Err(shortage) => {
            return Err(Interruption::Wait(Obstacle::Memory { start_bytes: bytes, shortage }));
        }
    }
    Ok(reserved)
}

/// Reserves the bytes with which a job starts again.
fn reserve_for_start(
    bytes: usize,
    awaits_readers: bool,
    memory: &Arc<WorkingMemory>,
) -> Result<Reserved, Interruption> {
    if bytes <= memory.small_bytes() {
        return Ok(memory.empty(Consumer::Query));
    }
    let mut reserved = admit_reply(bytes, awaits_readers, memory)?;
    match reserved.try_grow(bytes - reserved.bytes()) {
        Err(NoMemory::Busy(_)) => Err(await_release(bytes, reserved.bytes(), memory)),
        // These bytes are a guess. Only the run shows whether the query itself is too large.
        Ok(()) | Err(NoMemory::TooLarge) => Ok(reserved),
    }
}

/// The wait of a job that holds `own_bytes` now, and will start again with `start_bytes`.
fn await_release(start_bytes: usize, own_bytes: usize, memory: &WorkingMemory) -> Interruption {
    // The process may lack the memory although the budget has it. So always wait for more than is
    // free, or the job would wake itself at once.
    let free = memory.max().saturating_sub(memory.used().saturating_sub(own_bytes));
    let wanted = start_bytes.min(memory.nearly_all()).max(free.saturating_add(1));
    Interruption::Wait(Obstacle::Memory { start_bytes, shortage: Shortage(wanted) })
}

/// The result of a job with this reply. A long reply reserves its memory, so call this before the
/// job frees its own.
fn counted(reply: Reply, memory: &Arc<WorkingMemory>) -> SearchEnd {
    let mut bytes = 0;
    reply.for_each_share(&mut |value| bytes += size_of::<Reply>() + value.len());
    if bytes > memory.small_bytes() {
        SearchEnd::LongReply(reply, memory.force(Consumer::Reply, bytes))
    } else {
        SearchEnd::Reply(reply)
    }
}

/// The time that a query gets for this argument of TIMEOUT.
pub fn query_time(millis: u64) -> Duration {
    if millis == 0 { TIME_MAX } else { Duration::from_millis(millis).min(TIME_MAX) }
}

/// The time for which one renewal covers the queries of a node.
pub(super) fn renewal_interval(idle_time: Duration) -> Duration {
    (idle_time / 8).max(RENEWAL_INTERVAL_MIN)
}

/// The time in milliseconds, as cursors count it.
pub fn cursor_time(now: Now) -> u64 {
    now.0 / 1_000
}

fn slices(words: &[Bytes]) -> Vec<&[u8]> {
    words.iter().map(|word| &word[..]).collect()
}
