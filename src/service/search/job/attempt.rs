//! One attempt at a search query, on a search thread.
//!
//! A query has two halves. Each Raft group computes a *partial* result for its slots, its *share*,
//! and the client's node *merges* the partials into the reply. With one group, one attempt does
//! both. Each half runs within limits of time and working memory. An attempt never waits: if its
//! index is not ready or memory is short, it stops, and the [job](super::SearchJob) tries again.
//!
//! Commands that need no index run here too: those on cursors, and those that only read the
//! *catalog*, the definitions of all indexes.

use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::Rejected;
use nodesync_base::types::groups::{Ownership, SlotSet};
use nodesync_commands::{
    CatalogReader, IndexHandler, IndexShard, SearchCaller, SearchHandler, SearchRequest,
    SearchResponse, SearchTarget, decode_query_part, search_row,
};
use nodesync_protocol::{Reply, SearchCall, SearchQuery};
use nodesync_search::aggregate::CursorOwner;
use nodesync_search::words::Words;
use nodesync_search::{Budget, Catalog, Definition, Error, KeyScope, MemoryRefusal};
use nodesync_store::{Lag, LogPosition};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    Interruption, SearchContext, SearchEnd, admit_reply, await_release, cursor_time, query_time,
    renewal_interval, slices,
};
use crate::search::key_filter::KeyFilter;
use crate::search::position::{check_by_definition, check_in_catalog, covers_any};
use crate::search::readiness::{CutCheck, Obstacle, Readiness, Share};
use crate::search::results::MERGE_COPIES;

/// A job that has found too little memory starts again with this many times as much. Otherwise many
/// jobs would each get a part of their memory again and again, and none would finish.
const RETRY_GROWTH: usize = 8;

/// Beyond the memory budget divided by this number, a retry only doubles its memory.
const RETRY_PARTS: usize = 4;

/// One attempt at a job.
pub(super) struct Attempt<'a, 'c> {
    pub cx: &'a SearchContext<'c>,
    pub readiness: &'a mut Readiness,
    pub check: Option<CutCheck>,
    pub renews: bool,
    /// Holds the working memory from the first half of a query to the end of the second.
    pub memory: Budget<'static>,
    /// The working memory that the partials of a merge hold in addition to `memory`.
    pub partial_bytes: usize,
    /// True if other work held almost no working memory when the attempt began.
    pub began_alone: bool,
    /// True if a long result waits until other clients have read their replies.
    pub awaits_readers: bool,
}

impl Attempt<'_, '_> {
    /// Admits the reply of a partial result, whose size is known only now. Half of the attempt's
    /// working memory is for that reply.
    pub fn admit_result(&mut self) -> Result<(), Interruption> {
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
    pub fn whole(&mut self, call: &SearchCall) -> Result<SearchEnd, Interruption> {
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
    ) -> Result<SearchEnd, Interruption> {
        if let Some(index) = catalog.get(call.query.index()).filter(|index| self.must_renew(index))
        {
            return Ok(SearchEnd::Renew(index.name.clone()));
        }
        let words = slices(&call.query.words[1..]);
        end(call, call.query.index(), self.limited(None, |budget| read(&words, catalog, budget))?)
    }

    /// True for a temporary index that this node has not renewed lately. Without a renewal through
    /// the log, the index would expire although it is in use.
    fn must_renew(&self, definition: &Definition) -> bool {
        let (store, Some(idle_time)) = (self.cx.store, definition.idle_time) else { return false };
        let is_old = |at| (self.cx.now)().since(at) >= renewal_interval(idle_time);
        self.renews
            && !store.following.refuses_writes()
            && store.indexes().renewed_at(&definition.name).is_none_or(is_old)
    }

    /// Runs both halves of a query in a cluster of one group.
    fn query(
        &mut self,
        call: &SearchCall,
        handler: IndexHandler,
    ) -> Result<SearchEnd, Interruption> {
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
    pub fn share(
        &mut self,
        query: &SearchQuery,
        of: &[u8],
        slots: &SlotSet,
    ) -> Result<SearchEnd, Interruption> {
        let wanted = decode_query_part::<Definition>(of)?;
        let catalog = self.cx.store.catalog();
        let Some(definition) = catalog.get(&wanted.name).filter(|own| ***own == wanted) else {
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
    pub fn merge(&mut self, call: &SearchCall, parts: &[Bytes]) -> Result<SearchEnd, Interruption> {
        if let SearchHandler::Catalog(read) = call.row.handler {
            let catalog = decode_query_part(parts.first().map_or(&[], |part| &part[..]))?;
            return self.read_catalog(call, read, &catalog);
        }
        if matches!(call.row.handler, SearchHandler::Position) {
            let found =
                parts.first().map(|part| decode_query_part::<Definition>(part)).transpose()?;
            let verdict = check_by_definition(&call.query.words, found.as_ref());
            return Ok(SearchEnd::Reply(verdict));
        }
        let definition = &Arc::new(decode_query_part(parts.first().map_or(&[], |part| &part[..]))?);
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
    ) -> Result<(T, SlotSet), Interruption> {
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
            Err(obstacle) => return Err(Interruption::Wait(obstacle)),
        };
        if needs_documents && version.position.is_copying {
            return Err(Interruption::Fail(Reply::Unserved(Rejected::Copying.into())));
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
            may_read: may_read.as_ref().map(|test| test as &dyn Fn(&[u8]) -> bool),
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

    /// The `wanted` slots that this version of the index answers for, by its layout (the map from
    /// slots to groups). The [`CutCheck`] may end the job instead. `crossed_at` is the latest entry
    /// in which a transaction across groups has changed documents: other groups' shares may lack
    /// that transaction.
    pub fn covered(
        &self,
        position: &LogPosition,
        crossed_at: u64,
        wanted: &SlotSet,
        needs_documents: bool,
    ) -> Result<SlotSet, Interruption> {
        let Some(layout) = &position.layout else { return Ok(wanted.clone()) };
        let Some(check) = self.check else { return Ok(wanted.and(&layout.served())) };
        if needs_documents && crossed_at > check.known {
            let log = layout.id_of(layout.own).unwrap_or(0);
            return Err(Interruption::Checked(Share::Crossed { log, applied: position.applied }));
        }
        // A slot that is frozen for a move counts too: at the ReadIndex no other group had written
        // to it.
        let is_valid = layout.ownership == Ownership::Valid;
        let slots = if is_valid { wanted.and(&layout.held()) } else { SlotSet::default() };
        if check.is_probe {
            return Err(Interruption::Checked(Share::Done { slots, partial: Bytes::new() }));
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
    ) -> Result<SearchEnd, Interruption> {
        // The connection has checked the user's permissions against an index of this name that may
        // have been replaced since, or against none.
        if let Some(deletable) = &call.deletable {
            definition.check_within(deletable)?;
        }
        if covers_any(definition, &call.later_keys) {
            return Err(Error::new("ERR the index has changed during the transaction").into());
        }
        let cx = self.cx;
        let response = cx.with_caller(call, |caller| {
            self.limited(Some(request), |budget| merge(caller, budget))
        })?;
        end(call, &definition.name, response)
    }

    /// Runs a part of a request within its limits. The wait for the index does not count, so that a
    /// query which has waited for a build still gets its time.
    pub fn limited<T>(
        &mut self,
        request: Option<&dyn SearchRequest>,
        run: impl FnOnce(&mut Budget<'_>) -> Result<T, Error>,
    ) -> Result<T, Interruption> {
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
            Some(MemoryRefusal::NoBlock) => Interruption::Wait(Obstacle::NoRelease),
            Some(MemoryRefusal::TooLarge(_)) | None => error.into(),
        })
    }

    /// Stops a merge that has found the memory taken. The pool counts the merge's own partials as
    /// other work, but the merge must never wait for their release.
    fn stop_merge(&self) -> Interruption {
        let (memory, own_bytes) = (self.cx.store.working_memory(), self.memory.reserved());
        if !memory.is_alone(own_bytes + self.partial_bytes) {
            // A reservation at the start might not fit beside the partials.
            await_release(0, own_bytes, memory)
        } else if self.began_alone {
            Budget::OUT_OF_MEMORY.into()
        } else {
            Interruption::Wait(Obstacle::NoRelease)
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

/// The result of a job whose command on this index has given `response`.
fn end(
    call: &SearchCall,
    index: &[u8],
    response: SearchResponse,
) -> Result<SearchEnd, Interruption> {
    let continued = |words| Arc::new(call.continued_by(words));
    match response {
        SearchResponse::Reply(reply) => Ok(SearchEnd::Reply(reply)),
        SearchResponse::Continue(words) => Ok(SearchEnd::Continue(continued(words))),
        SearchResponse::DropDocuments { keys, next } => {
            Ok(SearchEnd::Keys(keys, Bytes::copy_from_slice(index), next.map(continued)))
        }
    }
}
