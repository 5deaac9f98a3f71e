//! One piece of work for a thread of search. If its index is not ready, it gives the thread back
//! and says when to run it again.

use std::ops::DerefMut;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::cursors::{self, cursor_time};
use super::key_filter::KeyFilter;
use super::readiness::{Obstacle, Readiness, Share};
use crate::clock::Now;
use crate::codec::ByteForm;
use crate::protocol::{Reply, SearchCall, SearchKind, SearchQuery, search_reply};
use crate::search::{
    Budget, Cursors, Definition, Error, KeyScope, Partial, SearchRequest, SearchResponse,
};
use crate::store::{Lag, Store};
use crate::types::Rejected;
use crate::types::groups::SlotSet;

/// The longest time that TIMEOUT gives a query, and the meaning of `TIMEOUT 0`.
const TIME_MAX: Duration = Duration::from_secs(60);

/// The pauses of a job that waits grow from the first of these to the second.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(32);

/// The node as a job uses it.
pub struct SearchContext<'a> {
    /// The store.
    pub store: &'a Store,
    /// Lends the cursors of this node, to one job at a time.
    pub cursors: &'a dyn Fn() -> Box<dyn DerefMut<Target = Cursors> + 'a>,
    /// The present moment. `Now(u64::MAX)` ends all jobs.
    pub now: &'a dyn Fn() -> Now,
    /// The longest wait for an index.
    pub patience: Duration,
    /// The time of a query without TIMEOUT.
    pub query_time: Duration,
    /// The most memory of one query.
    pub bytes_max: usize,
}

/// A piece of work for a thread of search.
#[derive(Debug)]
pub struct SearchJob {
    task: Task,
    began: Now,
    readiness: Readiness,
    pause: Duration,
}

#[derive(Debug)]
enum Task {
    /// A client's command in a cluster of one group, or on a cursor.
    Whole(Arc<SearchCall>),
    /// This group's share of a query, by an encoded definition.
    Share { query: SearchQuery, definition: Bytes, slots: SlotSet },
    /// The end of a client's command: the encoded definition, then the partials of all groups.
    Merge(Arc<SearchCall>, Vec<Bytes>),
}

/// The result of [`SearchJob::run`].
#[derive(Debug)]
pub enum SearchProgress {
    /// The job has ended.
    Done(SearchEnd),
    /// Run it again at this time.
    Later(Now),
}

/// The end of a job.
#[derive(Debug)]
pub enum SearchEnd {
    /// The client's reply, or the error of a share.
    Reply(Reply),
    /// The keys that the client's command deletes, and the name of their index.
    Keys(Vec<Bytes>, Bytes),
    /// The cluster has got a second group meanwhile.
    Elsewhere,
    /// This group's share.
    Share(Share),
}

/// Why a job has no result now.
enum Stop {
    Wait(Obstacle),
    Fail(Reply),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Stop {
        Stop::Fail(Reply::error(error.0))
    }
}

impl SearchJob {
    /// A client's command in a cluster of one group. A strong one must have had its ReadIndex.
    pub fn whole(now: Now, call: Arc<SearchCall>) -> SearchJob {
        SearchJob::new(now, Task::Whole(call))
    }

    /// This group's share of a query, after a ReadIndex.
    pub fn share(now: Now, query: SearchQuery, definition: Bytes, slots: SlotSet) -> SearchJob {
        SearchJob::new(now, Task::Share { query, definition, slots })
    }

    /// The end of a client's command. `parts` are the encoded definition and the partials.
    pub fn merge(now: Now, call: Arc<SearchCall>, parts: Vec<Bytes>) -> SearchJob {
        SearchJob::new(now, Task::Merge(call, parts))
    }

    fn new(began: Now, task: Task) -> SearchJob {
        SearchJob { task, began, readiness: Readiness::default(), pause: PAUSE_MIN }
    }

    /// Does the job, unless its index is not ready.
    pub fn run(&mut self, cx: &SearchContext<'_>) -> SearchProgress {
        // Slow queries have had all threads. A backlog of them would keep these busy for minutes.
        let is_first_run = self.pause == PAUSE_MIN;
        if is_first_run && (cx.now)() > self.began + cx.patience {
            return SearchProgress::Done(SearchEnd::Reply(Reply::Unserved(Rejected::Busy.into())));
        }
        let mut run = Run { cx, readiness: &mut self.readiness };
        let result = match &self.task {
            Task::Whole(call) => run.whole(call),
            Task::Share { query, definition, slots } => run.share(query, definition, slots),
            Task::Merge(call, parts) => run.merge(call, parts),
        };
        let reply = match result {
            Ok(end) => return SearchProgress::Done(end),
            Err(Stop::Fail(reply)) => reply,
            // Waiting frees no memory.
            Err(Stop::Wait(full @ Obstacle::Index(Lag::OutOfMemory))) => full.reply(),
            Err(Stop::Wait(obstacle)) if (cx.now)() >= self.began + cx.patience => obstacle.reply(),
            Err(Stop::Wait(_)) => {
                let at = (cx.now)() + self.pause;
                self.pause = (self.pause * 2).min(PAUSE_MAX);
                return SearchProgress::Later(at);
            }
        };
        SearchProgress::Done(SearchEnd::Reply(reply))
    }
}

/// One run of a job.
struct Run<'a, 'c> {
    cx: &'a SearchContext<'c>,
    readiness: &'a mut Readiness,
}

impl Run<'_, '_> {
    fn whole(&mut self, call: &SearchCall) -> Result<SearchEnd, Stop> {
        if call.kind == SearchKind::Cursor {
            return self.cursor(call);
        }
        let catalog = self.cx.store.catalog();
        if call.kind == SearchKind::List {
            let names = SearchResponse::Names(catalog.names());
            return Ok(SearchEnd::Reply(search_reply(names, call.is_resp3)));
        }
        let definition = catalog.get(call.query.index());
        let definition = definition.ok_or_else(|| Stop::Fail(unknown_index(&call.query)))?;
        let request = parse(&call.query, definition)?.alone();
        let all = SlotSet::new(true);
        let (partial, slots) = self.partial(&call.query, (&request, definition), &all)?;
        if slots != all {
            return Ok(SearchEnd::Elsewhere);
        }
        self.respond(call, (&request, definition), vec![partial])
    }

    fn share(
        &mut self,
        query: &SearchQuery,
        of: &[u8],
        slots: &SlotSet,
    ) -> Result<SearchEnd, Stop> {
        let (wanted, catalog) = (decode::<Definition>(of)?, self.cx.store.catalog());
        let Some(definition) = catalog.get(&wanted.name).filter(|it| ***it == wanted) else {
            return Ok(SearchEnd::Share(Share::OtherDefinition));
        };
        let request = parse(query, definition)?;
        let (partial, slots) = self.partial(query, (&request, definition), slots)?;
        Ok(SearchEnd::Share(Share::Done { slots, partial: partial.to_bytes() }))
    }

    fn merge(&mut self, call: &SearchCall, parts: &[Bytes]) -> Result<SearchEnd, Stop> {
        let definition = Arc::new(decode(parts.first().map_or(&[], |first| &first[..]))?);
        let partials = parts.iter().skip(1).map(|part| decode(part)).collect::<Result<_, _>>()?;
        self.respond(call, (&parse(&call.query, &definition)?, &definition), partials)
    }

    /// Runs a request on the `wanted` slots that this group serves. Returns these too.
    fn partial(
        &mut self,
        query: &SearchQuery,
        (request, definition): (&SearchRequest, &Arc<Definition>),
        wanted: &SlotSet,
    ) -> Result<(Partial, SlotSet), Stop> {
        let (store, needs_documents) = (self.cx.store, request.needs_documents());
        let awaits_locks = query.is_strong && needs_documents;
        let (version, progress) = match self.readiness.version(store, definition, awaits_locks) {
            Ok(version) => (version, 1.0),
            Err(Obstacle::Index(lag @ (Lag::Building(_) | Lag::OutOfMemory)))
                if !needs_documents && let Some(index) = store.indexes().get(definition) =>
            {
                (index.unfinished(), if let Lag::Building(done) = lag { done } else { 0.0 })
            }
            Err(obstacle) => return Err(Stop::Wait(obstacle)),
        };
        if needs_documents && version.position.is_copying {
            return Err(Stop::Fail(Reply::Unserved(Rejected::Copying.into())));
        }
        let layout = version.position.layout.as_ref();
        let slots = layout.map_or_else(|| wanted.clone(), |layout| wanted.and(&layout.served()));
        // Mostly these are all slots of the index, and no document needs a look.
        let is_part = layout.map_or_else(|| SlotSet::new(true), |layout| layout.held()) != slots;
        let filter = query.readable.as_deref().map(KeyFilter::new);
        let may_read = filter.as_ref().map(|filter| |key: &[u8]| filter.allows(key));
        let scope = KeyScope {
            slots: is_part.then_some(&slots),
            may_read: may_read.as_ref().map(|it| it as &dyn Fn(&[u8]) -> bool),
        };
        let partial = self.limited(request, |it| request.run(&version.index, &scope, progress, it));
        Ok((partial?, slots))
    }

    /// Merges partials into the end of a client's command.
    fn respond(
        &self,
        call: &SearchCall,
        (request, definition): (&SearchRequest, &Definition),
        partials: Vec<Partial>,
    ) -> Result<SearchEnd, Stop> {
        let response = match self.limited(request, |budget| request.merge(partials, budget))? {
            SearchResponse::Keys(keys) => {
                let filter = call.deletable.as_deref().map(KeyFilter::new);
                if filter.is_some_and(|filter| !keys.iter().all(|key| filter.allows(key))) {
                    return Err(Stop::Fail(Reply::error("NOPERM No permissions to access a key")));
                }
                return Ok(SearchEnd::Keys(keys, definition.name.clone()));
            }
            SearchResponse::Aggregate(rows) if let Some(options) = request.cursor() => {
                let (owner, now) = (cursors::owner(call, &definition.name), (self.cx.now)());
                SearchResponse::Cursor((self.cx.cursors)().open(
                    rows,
                    options,
                    owner,
                    cursor_time(now),
                )?)
            }
            SearchResponse::Info(definition, mut figures) => {
                let cursors = (self.cx.cursors)();
                figures.all_cursors = cursors.owners().len() as u64;
                let own = cursors.owners().filter(|owner| owner.index == definition.name);
                figures.cursors = own.count() as u64;
                SearchResponse::Info(definition, figures)
            }
            response => response,
        };
        Ok(SearchEnd::Reply(search_reply(response, call.is_resp3)))
    }

    fn cursor(&self, call: &SearchCall) -> Result<SearchEnd, Stop> {
        let words = slices(&call.query.words[1..]);
        let catalog = self.cx.store.catalog();
        // This group's copy of the catalog may lack the index, and then a name is no alias.
        let index = catalog.get(words[1]).map_or(words[1], |definition| &definition.name);
        let (owner, mut open) = (cursors::owner(call, index), (self.cx.cursors)());
        Ok(SearchEnd::Reply(cursors::serve(&mut open, call, (&words, owner), (self.cx.now)())?))
    }

    /// Runs a part of a request within its limits. The wait for the index does not count, so that a
    /// query which has waited for a build still gets its time.
    fn limited<T>(&self, request: &SearchRequest, run: impl FnOnce(&mut Budget<'_>) -> T) -> T {
        let time = request.timeout_ms().map_or(self.cx.query_time, query_time);
        let deadline = Now((self.cx.now)().0.saturating_add(time.as_micros() as u64));
        run(&mut Budget::new(&|| (self.cx.now)() >= deadline, self.cx.bytes_max))
    }
}

/// The time that a query gets for this argument of TIMEOUT.
pub fn query_time(millis: u64) -> Duration {
    if millis == 0 { TIME_MAX } else { Duration::from_millis(millis).min(TIME_MAX) }
}

fn parse(query: &SearchQuery, definition: &Arc<Definition>) -> Result<SearchRequest, Error> {
    SearchRequest::parse(&slices(&query.words), definition)
}

fn slices(words: &[Bytes]) -> Vec<&[u8]> {
    words.iter().map(|word| &word[..]).collect()
}

/// Reads what another group has sent.
fn decode<T: ByteForm>(bytes: &[u8]) -> Result<T, Error> {
    T::from_bytes(bytes).map_err(|_| Error::new("ERR another group's part of the query is damaged"))
}

/// The error of a command whose index does not exist. Libraries compare these texts of Redis.
pub fn unknown_index(query: &SearchQuery) -> Reply {
    let is = |name: &str| query.words[0].eq_ignore_ascii_case(name.as_bytes());
    if is("ft.info") {
        Reply::error("Unknown index name")
    } else if is("ft.tagvals") || is("ft.dropindex") || is("ft.drop") {
        Reply::error("Unknown Index name")
    } else {
        let name = String::from_utf8_lossy(&query.index()[..query.index().len().min(1 << 10)]);
        Reply::error(Error::new(format!("{name}: no such index")).0)
    }
}
