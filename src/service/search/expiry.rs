//! A temporary search index (FT.CREATE … TEMPORARY) expires when no node has queried it for its
//! idle time. The leader of the metadata group (the Raft group that keeps the *catalog* of indexes)
//! drops such indexes, and deletes their documents.
//!
//! Queries are not in the log, so each index has a *lease* there, which querying nodes renew. No
//! wall clock takes part. A node answers a query only within the *renewal interval* after it has
//! proposed a renewal. The leader waits for the idle time plus that interval, from when it first
//! sees the lease. So no index expires early. A new leader gives each index its whole time again,
//! because no client could use it during an outage.
//!
//! The drop records *cutoffs*, a version for each group's log, so that documents written later are
//! not deleted.

use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{Outcome, Version};
use nodesync_commands::{
    CUTOFFS_ROW, ChangeCatalog, Command, DROP_DOCUMENTS_ROWS, DeleteDropped, ExpireIndex,
    FtDropIndex, cutoffs_in, cutoffs_words, drop_documents_words,
};
use nodesync_protocol::SearchCall;
use nodesync_search::{Catalog, Cutoffs, Lease};
use nodesync_store::Store;

use super::job::{SearchContext, SearchEnd, SearchJob, SearchProgress, renewal_interval};
use crate::completion::Answer;
use crate::forwarding::forwarded::{ForwardedRequest, RoutedCommand};
use crate::shell::Request;

/// The most documents that one proposal deletes.
const DELETED_MAX: usize = 1_000;

/// The state of a leader's expiry of indexes. A node that stops leading drops it.
#[derive(Debug, Default)]
pub(super) struct IndexExpiry {
    /// Each lease, sorted by the name of its index, with the time at which this leader first saw
    /// it.
    seen: Vec<(Bytes, Lease, Now)>,
    /// The idle index for which the leader has asked the groups for their cutoffs.
    expiring: Option<IdleIndex>,
    deletion: Option<Deletion>,
    /// The number of deletions so far. Indexes take turns, because one may fail again and again.
    turns: usize,
}

/// An index whose time is over, with the version in its lease.
#[derive(Debug)]
struct IdleIndex {
    name: Bytes,
    renewed: Version,
}

impl IdleIndex {
    fn cutoffs_query(&self) -> Arc<SearchCall> {
        Arc::new(SearchCall::of_node(CUTOFFS_ROW, cutoffs_words(&self.name, true)))
    }

    fn proposal(&self, cutoffs: Option<Box<Cutoffs>>) -> Request {
        let change = ChangeCatalog::new(ExpireIndex { index: &self.name, renewed: self.renewed });
        Request::Write(Command::from(ChangeCatalog { cutoffs, ..change }).to_vec().into())
    }
}

/// The deletion of a dropped index's documents.
#[derive(Debug)]
struct Deletion {
    index: Bytes,
    cutoffs: Cutoffs,
    keys: Vec<Bytes>,
    /// The query for the next page of keys.
    query: Option<Arc<SearchCall>>,
}

impl IndexExpiry {
    /// True if the leader of this store has indexes to expire. With REPLICAOF, the Redis that the
    /// cluster follows expires them.
    pub fn is_needed(store: &Store) -> bool {
        !store.catalog().leases().is_empty()
            && !store.following.refuses_writes()
            && store.layout().is_none_or(|layout| layout.keeps_metadata())
    }

    /// The next request. `answer` answers the request that the previous call has returned.
    pub fn next(&mut self, cx: &SearchContext<'_>, answer: Option<Answer>) -> Option<Request> {
        if let Some(idle) = self.expiring.take() {
            let SearchEnd::Reply(reply) = finish(cx, idle.cutoffs_query(), answer?)? else {
                return None;
            };
            return Some(idle.proposal(Some(cutoffs_in(&reply)?)));
        }
        if answer.is_some_and(|answer| !self.take(cx, answer)) {
            // The request has failed. Each step is safe to repeat, so a later deletion starts over.
            self.deletion = None;
            return None;
        }
        let (catalog, has_groups) = (cx.store.catalog(), cx.store.has_groups());
        if let Some(idle) = self.find_idle((cx.now)(), &catalog) {
            if !has_groups {
                return Some(idle.proposal(None));
            }
            let query = self.expiring.insert(idle).cutoffs_query();
            return Some(Request::Forwarded(ForwardedRequest::Search(query)));
        }
        if self.deletion.is_none() {
            self.deletion = self.next_deletion(&catalog);
        }
        let deletion = self.deletion.as_mut()?;
        if !deletion.keys.is_empty() {
            let mut commands = Vec::new();
            for key in &deletion.keys.split_off(deletion.keys.len().saturating_sub(DELETED_MAX)) {
                let cutoffs = deletion.cutoffs.clone();
                Command::from(DeleteDropped { key, cutoffs }).encode(&mut commands);
            }
            let commands = Bytes::from(commands);
            return Some(if has_groups {
                Request::Forwarded(ForwardedRequest::Write(RoutedCommand::decode_all(&commands)))
            } else {
                Request::Write(commands)
            });
        }
        Some(match deletion.query.clone() {
            Some(call) if has_groups => Request::Forwarded(ForwardedRequest::Search(call)),
            Some(_) => Request::Read,
            None => {
                let index = self.deletion.take()?.index;
                Request::Write(FtDropIndex::command(&index).to_vec().into())
            }
        })
    }

    /// Notes the changed leases, and returns an index whose time is over.
    fn find_idle(&mut self, now: Now, catalog: &Catalog) -> Option<IdleIndex> {
        let with_time = |(name, lease): &(Bytes, Lease)| {
            let known = self.seen.binary_search_by(|(seen_name, ..)| seen_name.cmp(name)).ok();
            let unchanged = known.map(|at| &self.seen[at]).filter(|(_, seen, _)| seen == lease);
            (name.clone(), lease.clone(), unchanged.map_or(now, |(.., since)| *since))
        };
        self.seen = catalog.leases().iter().map(with_time).collect();
        self.seen.iter_mut().find_map(|(index, lease, since)| {
            let Lease::Renewed(renewed) = *lease else { return None };
            let idle = catalog.get(index)?.idle_time?;
            if now.since(*since) <= idle + renewal_interval(idle) {
                return None;
            }
            // If the proposal fails, the other indexes have their turns first.
            *since += renewal_interval(idle);
            Some(IdleIndex { name: index.clone(), renewed })
        })
    }

    fn next_deletion(&mut self, catalog: &Catalog) -> Option<Deletion> {
        let mut ended = catalog.leases().iter().filter_map(|(index, lease)| match lease {
            Lease::Ended(cutoffs) => Some((index, cutoffs)),
            Lease::Renewed(_) => None,
        });
        let position = self.turns.checked_rem(ended.clone().count())?;
        let (index, cutoffs) = ended.nth(position)?;
        self.turns += 1;
        let call = SearchCall::of_node(&DROP_DOCUMENTS_ROWS[0], drop_documents_words(index));
        Some(Deletion {
            index: index.clone(),
            cutoffs: cutoffs.clone(),
            keys: Vec::new(),
            query: Some(call.into()),
        })
    }

    /// Takes an answer. False if its request has failed.
    fn take(&mut self, cx: &SearchContext<'_>, answer: Answer) -> bool {
        if let Answer::Outcomes(outcomes, _) = &answer {
            return outcomes
                .iter()
                .all(|outcome| matches!(outcome, Outcome::Done | Outcome::Integer(_)));
        }
        let Some(deletion) = &mut self.deletion else { return false };
        let end = deletion.query.clone().and_then(|call| finish(cx, call, answer));
        let Some(SearchEnd::Keys(keys, _, next)) = end else { return false };
        (deletion.keys, deletion.query) = (keys, next);
        true
    }
}

/// Runs the job of a query whose request has got this answer. `None` if the query must be submitted
/// again.
fn finish(cx: &SearchContext<'_>, call: Arc<SearchCall>, answer: Answer) -> Option<SearchEnd> {
    let mut job = match answer {
        Answer::MayRead => SearchJob::whole((cx.now)(), call),
        Answer::Shares(parts) => SearchJob::merge((cx.now)(), call, parts),
        _ => return None,
    };
    match job.run(cx, Waker::noop()) {
        SearchProgress::Done(end) => Some(end),
        SearchProgress::Later(_) => None,
    }
}
