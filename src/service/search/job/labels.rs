//! Runs the queries that select time series by their labels, such as TS.MRANGE. Like a search, such
//! a query has two halves: each Raft group computes a *partial* result for its slots, and the
//! client's node merges the partials. A [`LabelScope`] takes the place of the definition of an
//! index. It names the database, and what a further round must read if a compaction rule links
//! series of different groups.

use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::groups::SlotSet;
use nodesync_base::types::{Consumer, Database, Failure, Rejected};
use nodesync_base::values::cold;
use nodesync_commands::{
    LabelPartial, LabelQuery, LabelResponse, LabelScope, SeriesShard, decode_query_part,
};
use nodesync_protocol::{Reply, SearchCall, SearchQuery};
use nodesync_store::slot::slot_number;
use nodesync_store::{Lag, SeriesSnapshot};

use super::attempt::Attempt;
use super::{Interruption, SearchEnd, slices};
use crate::search::key_filter::KeyFilter;
use crate::search::readiness::{Obstacle, Share};
use crate::search::results::MERGE_COPIES;

impl Attempt<'_, '_> {
    /// Runs both halves of a query in a cluster of one group.
    pub(super) fn label_query(&mut self, call: &SearchCall) -> Result<SearchEnd, Interruption> {
        let (words, all) = (slices(&call.query.words), SlotSet::new(true));
        let request = LabelQuery::parse(&words).map_err(Interruption::Fail)?;
        let (partial, slots) = self.label_partial(&call.query, &request, &call.scope, &all)?;
        if slots != all {
            // The cluster has got a second group meanwhile.
            return Ok(SearchEnd::Continue(Arc::new(call.clone())));
        }
        self.label_response(call, &request, vec![partial])
    }

    /// Computes this group's encoded partial.
    pub(super) fn label_share(
        &mut self,
        query: &SearchQuery,
        scope: &[u8],
        wanted: &SlotSet,
    ) -> Result<SearchEnd, Interruption> {
        let (words, scope) = (slices(&query.words), decode_query_part::<LabelScope>(scope)?);
        let request = LabelQuery::parse(&words).map_err(Interruption::Fail)?;
        let (partial, slots) = self.label_partial(query, &request, &scope, wanted)?;
        let mut encoded = self.limited(None, |budget| budget.list(partial.memory()))?;
        partial.put(&mut encoded);
        Ok(SearchEnd::Share(Share::Done { slots, partial: encoded.into() }))
    }

    /// Merges the `parts` (the scope, then the partials) into the client's reply.
    pub(super) fn label_merge(
        &mut self,
        call: &SearchCall,
        parts: &[Bytes],
    ) -> Result<SearchEnd, Interruption> {
        let partials = self.limited(None, |budget| {
            budget.reserve(MERGE_COPIES * parts.iter().map(Bytes::len).sum::<usize>())?;
            parts.iter().skip(1).map(|part| decode_query_part::<LabelPartial>(part)).collect()
        })?;
        let words = slices(&call.query.words);
        self.label_response(call, &LabelQuery::parse(&words).map_err(Interruption::Fail)?, partials)
    }

    /// Runs a query on those `wanted` slots that this group serves. Returns the partial and those
    /// slots.
    fn label_partial(
        &mut self,
        query: &SearchQuery,
        request: &LabelQuery<'_>,
        scope: &LabelScope,
        wanted: &SlotSet,
    ) -> Result<(LabelPartial, SlotSet), Interruption> {
        let (store, database) = (self.cx.store, scope.database);
        // A prepared transaction across groups may create a series at any key of the database.
        let covers = |key: &[u8]| Database::of(key) == database;
        self.readiness.position(store, &covers, query.is_strong).map_err(Interruption::Wait)?;
        let snapshot = SeriesSnapshot::new(store, database, &request.filter, request.is_latest());
        let mut snapshot = snapshot.map_err(|lag| match lag {
            Lag::Building(_) => Interruption::Wait(Obstacle::UnreadLabels),
            Lag::Failed(_) => unreadable(),
            Lag::Behind | Lag::OutOfMemory => Interruption::Wait(Obstacle::Index(lag)),
        })?;
        if snapshot.position.is_copying {
            return Err(Interruption::Fail(Reply::Unserved(Rejected::Copying.into())));
        }
        let slots = self.covered(&snapshot.position, snapshot.crossed_at, wanted, true)?;
        let filter = query.readable.as_deref().map(KeyFilter::new);
        let partial = self.limited(None, |budget| {
            let mut matches = snapshot.take_matches(&request.filter, budget)?;
            matches.retain(|record| slots.get(slot_number(record.key())));
            let shard = SeriesShard {
                scope,
                covers: &|key| slots.get(slot_number(key)),
                get: &|key| snapshot.get(key).cloned(),
                may_read: &|key| filter.as_ref().is_none_or(|filter| filter.allows(key)),
            };
            cold::catch(|| request.run(matches, &shard, budget)).ok().transpose()
        })?;
        self.admit_result()?;
        Ok((partial.ok_or_else(unreadable)?, slots))
    }

    fn label_response(
        &mut self,
        call: &SearchCall,
        request: &LabelQuery<'_>,
        partials: Vec<LabelPartial>,
    ) -> Result<SearchEnd, Interruption> {
        let (response, bytes) = self.limited(None, |budget| {
            Ok((request.merge(partials, &call.scope, call.is_resp3, budget)?, budget.held()))
        })?;
        let memory = self.cx.store.working_memory();
        Ok(match response {
            LabelResponse::Reply(reply) if bytes > memory.small_bytes() => {
                SearchEnd::LongReply(reply, memory.force(Consumer::Reply, bytes))
            }
            LabelResponse::Reply(reply) => SearchEnd::Reply(reply),
            LabelResponse::Repeat(scope) => {
                SearchEnd::Continue(Arc::new(SearchCall { scope, ..call.clone() }))
            }
        })
    }
}

fn unreadable() -> Interruption {
    Interruption::Fail(Reply::of_failure(Failure::Unreadable))
}
