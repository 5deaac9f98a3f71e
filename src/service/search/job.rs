//! Runs a search query on a search thread, within limits of time and memory. There are few such
//! threads, so a job never blocks one: if its index is not ready or memory is short, the job
//! returns and says when to run it again.
//!
//! A query has two halves. Each Raft group computes a *partial* result for its slots, its *share*,
//! and the client's node *merges* the partials into the reply. With one group, one job does both.
//! This file schedules the attempts of a job, and `attempt` runs one.

mod labels;

use std::mem;
use std::ops::DerefMut;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::groups::{Ownership, SlotSet};
use nodesync_base::types::{
    Consumer, NoMemory, QueuePlace, Rejected, Reserved, Shortage, WorkingMemory,
};
use nodesync_commands::{
    CatalogReader, IndexHandler, IndexShard, SearchCaller, SearchHandler, SearchRequest,
    SearchResponse, SearchTarget, decode_query_part, search_row,
};
use nodesync_protocol::{Reply, SearchCall, SearchQuery};
use nodesync_search::aggregate::CursorOwner;
use nodesync_search::words::Words;
use nodesync_search::{Budget, Catalog, Cursors, Definition, Error, KeyScope, MemoryRefusal};
use nodesync_store::{Lag, LogPosition, Store};
use xxhash_rust::xxh3::xxh3_64;

use super::key_filter::KeyFilter;
use super::position::{check_by_definition, check_in_catalog, covers_any};
use super::readiness::{CutCheck, Obstacle, Readiness, Share};
use super::results::{MERGE_COPIES, counted_bytes};

/// The longest time that TIMEOUT gives a query, and the meaning of `TIMEOUT 0`.
const TIME_MAX: Duration = Duration::from_secs(60);

/// The first pause of a job that waits for anything but working memory. It doubles up to
/// `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(32);

/// A job that has found too little memory starts again with this many times as much. Otherwise many
/// jobs would each get a part of their memory again and again, and none would finish.
const RETRY_GROWTH: usize = 8;

/// Beyond the memory budget divided by this number, a retry only doubles its memory.
const RETRY_PARTS: usize = 4;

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
    task: Task,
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
enum Task {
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
enum Stop {
    Wait(Obstacle),
    Fail(Reply),
    /// A share has failed its check, or was only a probe.
    Checked(Share),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Stop {
        Stop::Fail(Reply::error(error.0))
    }
}

impl SearchJob {
    /// The job for a client's command in a cluster of one group. A strong query must have had its
    /// ReadIndex.
    pub fn whole(now: Now, call: Arc<SearchCall>) -> SearchJob {
        SearchJob::new(now, Task::Whole(call))
    }

    /// This group's share of a query, after a ReadIndex.
    pub fn share(now: Now, query: SearchQuery, definition: Bytes, slots: SlotSet) -> SearchJob {
        SearchJob::new(now, Task::Share { query, definition, slots })
    }

    /// The job that merges the partials of a client's command. `parts` are the encoded definition
    /// and the partials.
    pub fn merge(now: Now, call: Arc<SearchCall>, parts: Vec<Bytes>) -> SearchJob {
        SearchJob::new(now, Task::Merge(call, parts))
    }

    /// Adds the check that a share is consistent with those of the other groups.
    pub fn with_check(self, check: Option<CutCheck>) -> SearchJob {
        SearchJob { check, ..self }
    }

    /// Sets whether the job may end with [`SearchEnd::Renew`].
    pub(crate) fn with_renewal(self, renews: bool) -> SearchJob {
        SearchJob { renews, ..self }
    }

    fn new(began: Now, task: Task) -> SearchJob {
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
            Task::Whole(call) | Task::Merge(call, _) => &call.query,
            Task::Share { query, .. } => query,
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
            .filter(|until| !matches!(self.task, Task::Merge(..)) && (cx.now)() < *until);
        let reply = match self.attempt(cx, awaits_readers_until.is_some()) {
            Ok(end) => return SearchProgress::Done(end),
            Err(Stop::Checked(share)) => return SearchProgress::Done(SearchEnd::Share(share)),
            Err(Stop::Fail(reply)) => reply,
            // Waiting would not help: it neither makes the index fit nor repairs it.
            Err(Stop::Wait(lasting @ Obstacle::Index(Lag::OutOfMemory | Lag::Failed(_)))) => {
                lasting.reply()
            }
            Err(Stop::Wait(obstacle)) if (cx.now)() >= deadline => obstacle.reply(),
            // The attempt has given all its memory back, so jobs never wait for each other.
            Err(Stop::Wait(Obstacle::Memory { start_bytes, shortage })) => {
                self.start_bytes = start_bytes;
                memory.wait(shortage, &mut self.place, waker);
                return SearchProgress::Later(
                    awaits_readers_until.unwrap_or(deadline).min(deadline),
                );
            }
            Err(Stop::Wait(_)) => {
                let at = (cx.now)() + self.pause;
                self.pause = (self.pause * 2).min(PAUSE_MAX);
                return SearchProgress::Later(at);
            }
        };
        SearchProgress::Done(SearchEnd::Reply(reply))
    }

    /// Runs the task once. Afterwards only a long reply holds working memory.
    fn attempt(&mut self, cx: &SearchContext<'_>, awaits_readers: bool) -> Result<SearchEnd, Stop> {
        let memory = cx.store.working_memory();
        let reserved = reserve_for_start(self.start_bytes, awaits_readers, memory)?;
        // Leave the queue for memory now, so that a long query does not hold it up.
        self.place.leave();
        let partial_bytes = match &self.task {
            Task::Merge(_, parts) => counted_bytes(parts),
            Task::Whole(_) | Task::Share { .. } => 0,
        };
        let mut run = Run {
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
            Task::Whole(call) => run.whole(call),
            Task::Share { query, definition, slots } if query.is_by_labels() => {
                run.label_share(query, definition, slots)
            }
            Task::Share { query, definition, slots } => run.share(query, definition, slots),
            Task::Merge(call, parts) if call.query.is_by_labels() => run.label_merge(call, parts),
            Task::Merge(call, parts) => run.merge(call, parts),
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
) -> Result<Reserved, Stop> {
    let mut reserved = memory.empty(Consumer::Query);
    match memory.admit(Consumer::Query, bytes / 2, awaits_readers) {
        Ok(admitted) => reserved.merge(admitted),
        Err(shortage) => return Err(Stop::Wait(Obstacle::Memory { start_bytes: bytes, shortage })),
    }
    Ok(reserved)
}

/// Reserves the bytes with which a job starts again.
fn reserve_for_start(
    bytes: usize,
    awaits_readers: bool,
    memory: &Arc<WorkingMemory>,
) -> Result<Reserved, Stop> {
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
fn await_release(start_bytes: usize, own_bytes: usize, memory: &WorkingMemory) -> Stop {
    // The process may lack the memory although the budget has it. So always wait for more than is
    // free, or the job would wake itself at once.
    let free = memory.max().saturating_sub(memory.used().saturating_sub(own_bytes));
    let wanted = start_bytes.min(memory.nearly_all()).max(free.saturating_add(1));
    Stop::Wait(Obstacle::Memory { start_bytes, shortage: Shortage(wanted) })
}

/// One attempt at a job.
struct Run<'a, 'c> {
    cx: &'a SearchContext<'c>,
    readiness: &'a mut Readiness,
    check: Option<CutCheck>,
    renews: bool,
    /// Holds the working memory from the first half of a query to the end of the second.
    memory: Budget<'static>,
    /// The working memory that the partials of a merge hold in addition to `memory`.
    partial_bytes: usize,
    /// True if other work held almost no working memory when the attempt began.
    began_alone: bool,
    /// True if a long result waits until other clients have read their replies.
    awaits_readers: bool,
}

impl Run<'_, '_> {
    /// Admits the reply of a partial result, whose size is known only now. Half of the attempt's
    /// working memory is for that reply.
    fn admit_result(&mut self) -> Result<(), Stop> {
        let (memory, bytes) = (self.cx.store.working_memory(), self.memory.reserved());
        if bytes <= memory.small_bytes() {
            return Ok(());
        }
        // Release the attempt's own reservation first: it must not count among the unread replies.
        self.memory = Budget::unlimited();
        self.memory =
            Budget::unlimited().backed_by(admit_reply(bytes, self.awaits_readers, memory)?);
        self.memory.force(bytes / 2);
        Ok(())
    }

    /// Runs a client's command in a cluster of one group, or a command on a cursor.
    fn whole(&mut self, call: &SearchCall) -> Result<SearchEnd, Stop> {
        let response = match call.row.handler {
            SearchHandler::Index(handler) => return self.query(call, handler),
            SearchHandler::Labels => return self.label_query(call),
            SearchHandler::Names(list) => {
                SearchResponse::Reply(list(&self.cx.store.catalog().names()))
            }
            SearchHandler::Position => {
                let verdict = check_in_catalog(&call.query.words, &self.cx.store.catalog());
                SearchResponse::Reply(verdict)
            }
            SearchHandler::Catalog(read) => {
                return self.read_catalog(call, read, &self.cx.store.catalog());
            }
            SearchHandler::Local(serve) => {
                let words = slices(&call.query.words[1..]);
                let catalog = self.cx.store.catalog();
                self.cx.with_caller(call, |caller| serve(Words::new(&words), &catalog, caller))?
            }
        };
        end(call, call.query.index(), response)
    }

    fn read_catalog(
        &mut self,
        call: &SearchCall,
        read: CatalogReader,
        catalog: &Catalog,
    ) -> Result<SearchEnd, Stop> {
        if let Some(index) = catalog.get(call.query.index()).filter(|it| self.must_renew(it)) {
            return Ok(SearchEnd::Renew(index.name.clone()));
        }
        let words = slices(&call.query.words[1..]);
        end(call, call.query.index(), self.limited(None, |budget| read(&words, catalog, budget))?)
    }

    /// True for a temporary index that this node has not renewed lately.
    fn must_renew(&self, definition: &Definition) -> bool {
        let (store, Some(idle_time)) = (self.cx.store, definition.idle_time) else { return false };
        let is_old = |at| (self.cx.now)().since(at) >= renewal_interval(idle_time);
        self.renews
            && !store.following.refuses_writes()
            && store.indexes().renewed_at(&definition.name).is_none_or(is_old)
    }

    /// Runs both halves of a query in a cluster of one group.
    fn query(&mut self, call: &SearchCall, handler: IndexHandler) -> Result<SearchEnd, Stop> {
        let query = &call.query;
        let catalog = self.cx.store.catalog();
        let definition = catalog.get(query.index());
        let definition = definition.ok_or_else(|| (handler.unknown_index)(query.index()))?;
        if self.must_renew(definition) {
            return Ok(SearchEnd::Renew(definition.name.clone()));
        }
        let target = SearchTarget { definition, is_single_shard: true };
        let request = &*call.row.parse(&slices(&query.words), target)?;
        let all = SlotSet::new(true);
        let (merge, slots) = self.partial(query, request, definition, &all, |shard, budget| {
            request.run_local(shard, budget)
        })?;
        if slots != all {
            // The cluster has got a second group meanwhile.
            return Ok(SearchEnd::Continue(Arc::new(call.clone())));
        }
        self.respond(call, request, definition, merge)
    }

    /// Computes this group's partial. `of` is the encoded definition that the caller has.
    fn share(
        &mut self,
        query: &SearchQuery,
        of: &[u8],
        slots: &SlotSet,
    ) -> Result<SearchEnd, Stop> {
        let wanted = decode_query_part::<Definition>(of)?;
        let catalog = self.cx.store.catalog();
        let Some(definition) = catalog.get(&wanted.name).filter(|it| ***it == wanted) else {
            return Ok(SearchEnd::Share(Share::OtherDefinition));
        };
        let words = slices(&query.words);
        let target = SearchTarget { definition, is_single_shard: false };
        let request =
            &*search_row(words.first().copied().unwrap_or_default())?.parse(&words, target)?;
        let (partial, slots) =
            self.partial(query, request, definition, slots, |shard, budget| {
                request.run_encoded(shard, budget)
            })?;
        Ok(SearchEnd::Share(Share::Done { slots, partial }))
    }

    /// Merges the `parts` (the definition, then the partials) into the client's reply.
    fn merge(&mut self, call: &SearchCall, parts: &[Bytes]) -> Result<SearchEnd, Stop> {
        if let SearchHandler::Catalog(read) = call.row.handler {
            let catalog = decode_query_part(parts.first().map_or(&[], |it| &it[..]))?;
            return self.read_catalog(call, read, &catalog);
        }
        if matches!(call.row.handler, SearchHandler::Position) {
            let found = parts.first().map(|it| decode_query_part::<Definition>(it)).transpose()?;
            let verdict = check_by_definition(&call.query.words, found.as_ref());
            return Ok(SearchEnd::Reply(verdict));
        }
        let definition = &Arc::new(decode_query_part(parts.first().map_or(&[], |it| &it[..]))?);
        if self.must_renew(definition) {
            return Ok(SearchEnd::Renew(definition.name.clone()));
        }
        let target = SearchTarget { definition, is_single_shard: false };
        let request = &*call.row.parse(&slices(&call.query.words), target)?;
        self.respond(call, request, definition, |caller, budget| {
            budget.reserve(MERGE_COPIES * parts.iter().map(Bytes::len).sum::<usize>())?;
            request.merge_encoded(&parts[1..], caller, budget)
        })
    }

    /// Calls `run` on those `wanted` slots that this group serves. Returns its result and those
    /// slots.
    fn partial<T>(
        &mut self,
        query: &SearchQuery,
        request: &dyn SearchRequest,
        definition: &Arc<Definition>,
        wanted: &SlotSet,
        run: impl FnOnce(&IndexShard<'_>, &mut Budget<'_>) -> Result<T, Error>,
    ) -> Result<(T, SlotSet), Stop> {
        let store = self.cx.store;
        let needs_documents = request.needs_documents();
        let is_strong = query.is_strong && needs_documents;
        let (version, lag) = match self.readiness.version(store, definition, is_strong) {
            Ok(version) => (version, None),
            Err(Obstacle::Index(lag))
                if lag != Lag::Behind
                    && !needs_documents
                    && let Some(index) = store.indexes().get(definition) =>
            {
                (index.unfinished(), Some(lag))
            }
            Err(obstacle) => return Err(Stop::Wait(obstacle)),
        };
        if needs_documents && version.position.is_copying {
            return Err(Stop::Fail(Reply::Unserved(Rejected::Copying.into())));
        }
        let layout = version.position.layout.as_ref();
        let slots = self.covered(&version.position, version.crossed_at, wanted, needs_documents)?;
        // Mostly these are all slots of the index, and then no document's slot needs a check.
        let is_part = layout.map_or_else(|| SlotSet::new(true), |layout| layout.held()) != slots;
        let filter = query.readable.as_deref().map(KeyFilter::new);
        let may_read = filter.as_ref().map(|filter| |key: &[u8]| filter.allows(key));
        let scope = KeyScope {
            slots: is_part.then_some(&slots),
            log: store.groups.log_id(),
            may_read: may_read.as_ref().map(|it| it as &dyn Fn(&[u8]) -> bool),
        };
        let (progress, failure) = match &lag {
            None => (1.0, None),
            Some(Lag::Building(done)) => (*done, None),
            Some(Lag::Failed(failure)) => (0.0, Some(failure)),
            Some(Lag::Behind | Lag::OutOfMemory) => (0.0, None),
        };
        let cx = self.cx;
        let index = &*version.index;
        let shard = IndexShard {
            index,
            scope: &scope,
            latest: store.latest(),
            progress,
            failure,
            cursors: &|| (cx.cursors)(),
        };
        let partial = self.limited(Some(request), |budget| run(&shard, budget))?;
        self.admit_result()?;
        Ok((partial, slots))
    }

    /// The `wanted` slots that this version of the index answers for. The [`CutCheck`] may end the
    /// job instead.
    fn covered(
        &self,
        position: &LogPosition,
        crossed_at: u64,
        wanted: &SlotSet,
        needs_documents: bool,
    ) -> Result<SlotSet, Stop> {
        let Some(layout) = &position.layout else { return Ok(wanted.clone()) };
        let Some(check) = self.check else { return Ok(wanted.and(&layout.served())) };
        if needs_documents && crossed_at > check.known {
            let log = layout.id_of(layout.own).unwrap_or(0);
            return Err(Stop::Checked(Share::Crossed { log, applied: position.applied }));
        }
        // A frozen slot counts too: at the ReadIndex no other group had written to it.
        let is_valid = layout.ownership == Ownership::Valid;
        let slots = if is_valid { wanted.and(&layout.held()) } else { SlotSet::default() };
        if check.is_probe {
            return Err(Stop::Checked(Share::Done { slots, partial: Bytes::new() }));
        }
        Ok(slots)
    }

    /// Ends a client's command with the result of `merge`.
    fn respond(
        &mut self,
        call: &SearchCall,
        request: &dyn SearchRequest,
        definition: &Definition,
        merge: impl FnOnce(&SearchCaller<'_>, &mut Budget<'_>) -> Result<SearchResponse, Error>,
    ) -> Result<SearchEnd, Stop> {
        // The connection has checked the user's permissions against an index of this name that may
        // have been replaced since, or against none.
        if let Some(deletable) = &call.deletable {
            definition.check_within(deletable)?;
        }
        if covers_any(definition, &call.later_keys) {
            return Err(Error::new("ERR the index has changed during the transaction").into());
        }
        let cx = self.cx;
        let response =
            cx.with_caller(call, |caller| self.limited(Some(request), |it| merge(caller, it)))?;
        end(call, &definition.name, response)
    }

    /// Runs a part of a request within its limits. The wait for the index does not count, so that a
    /// query which has waited for a build still gets its time.
    fn limited<T>(
        &mut self,
        request: Option<&dyn SearchRequest>,
        run: impl FnOnce(&mut Budget<'_>) -> Result<T, Error>,
    ) -> Result<T, Stop> {
        let time_limit_ms = request.and_then(SearchRequest::time_limit_ms);
        let time = time_limit_ms.map_or(self.cx.query_time, query_time);
        let deadline = Now((self.cx.now)().0.saturating_add(time.as_micros() as u64));
        let is_over = || (self.cx.now)() >= deadline;
        let clock = || (self.cx.now)().0;
        // A cursor keeps its rows after the query. Beyond this limit the rows are computed in
        // batches.
        let has_cursor = request.is_some_and(SearchRequest::has_cursor);
        let bytes_max = if has_cursor { (self.cx.cursor_bytes_max)() } else { usize::MAX };
        let budget = Budget::new(&is_over, bytes_max).with_reply().with_clock(&clock);
        let budget = &mut budget.with_batches_of(self.cx.batch_len_max);
        self.memory.lend(budget, run).map_err(|error| match self.memory.refusal() {
            Some(MemoryRefusal::Busy(_)) if self.partial_bytes > 0 => self.stop_merge(),
            Some(MemoryRefusal::Busy(bytes)) => {
                let memory = self.cx.store.working_memory();
                let grown = bytes.saturating_mul(RETRY_GROWTH).min(memory.max() / RETRY_PARTS);
                await_release(grown.max(bytes.saturating_mul(2)), self.memory.reserved(), memory)
            }
            Some(MemoryRefusal::NoBlock) => Stop::Wait(Obstacle::NoRelease),
            Some(MemoryRefusal::TooLarge(_)) | None => error.into(),
        })
    }

    /// Stops a merge that has found the memory taken. The pool counts the merge's own partials as
    /// other work, but the merge must never wait for their release.
    fn stop_merge(&self) -> Stop {
        let (memory, own_bytes) = (self.cx.store.working_memory(), self.memory.reserved());
        if !memory.is_alone(own_bytes + self.partial_bytes) {
            // A reservation at the start might not fit beside the partials.
            await_release(0, own_bytes, memory)
        } else if self.began_alone {
            Budget::OUT_OF_MEMORY.into()
        } else {
            Stop::Wait(Obstacle::NoRelease)
        }
    }
}

impl SearchContext<'_> {
    fn with_caller<T>(&self, call: &SearchCall, run: impl FnOnce(&SearchCaller<'_>) -> T) -> T {
        run(&SearchCaller {
            is_resp3: call.is_resp3,
            announces_redis_8: call.announces_redis_8,
            cursor_owner: &|index| {
                // A user who was deleted or disabled in between counts as another user.
                let mut user = format!("{} {} ", call.user.name(), call.user.rights().life);
                // So does a user whose readable keys have changed: a cursor's rows no longer name
                // their keys.
                user += &xxh3_64(&call.query.readable.to_bytes()).to_string();
                CursorOwner { user: user.into(), index: Bytes::copy_from_slice(index) }
            },
            cursors: &|| (self.cursors)(),
            now_ms: &|| cursor_time((self.now)()),
        })
    }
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

/// The result of a job whose command on this index has given `response`.
fn end(call: &SearchCall, index: &[u8], response: SearchResponse) -> Result<SearchEnd, Stop> {
    let continued = |words| Arc::new(call.continued_by(words));
    match response {
        SearchResponse::Reply(reply) => Ok(SearchEnd::Reply(reply)),
        SearchResponse::Continue(words) => Ok(SearchEnd::Continue(continued(words))),
        SearchResponse::DropDocuments { keys, next } => {
            Ok(SearchEnd::Keys(keys, Bytes::copy_from_slice(index), next.map(continued)))
        }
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
