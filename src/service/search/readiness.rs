//! Search indexes are updated after the log is applied, so an index may lag behind the store. A
//! query must not miss a write because of that. It waits until its index has each entry that the
//! node had applied when the query began.
//!
//! A strong (linearizable) query also waits for each transaction across groups that was prepared by
//! then. If a document may have expired, it also waits for the entry that was being applied.
//!
//! The file also defines a Raft group's answer to a query that runs in several groups (its
//! *share*), the check that all shares agree, and the errors of a query that has waited in vain.

use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::byte_form;
use nodesync_base::types::groups::{SlotSet, TransactionId};
use nodesync_base::types::{Rejected, Shortage};
use nodesync_protocol::Reply;
use nodesync_search::Definition;
use nodesync_store::{IndexVersion, Lag, LogPosition, Store};

/// The turns of indexing that a query does itself, each about a millisecond. The thread `index`
/// does the rest.
const TURNS: usize = 16;

/// One group's answer to a query.
#[derive(Clone, Debug)]
pub enum Share {
    /// The encoded partial result of these slots.
    Done {
        /// The wanted slots that the group served.
        slots: SlotSet,
        /// The encoded partial.
        partial: Bytes,
    },
    /// The group has no index with the caller's definition: its copy of the catalog lags, or the
    /// definition has changed.
    OtherDefinition,
    /// The error of the query.
    Failed(Reply),
    /// The index has a *crossing* after the caller's `CutCheck::known`: an entry in which a
    /// transaction across groups has changed documents. Other groups' shares may lack that
    /// transaction. Sent only from feature level 9 on, because older releases cannot read it.
    Crossed {
        /// The id of the group's log.
        log: u64,
        /// The index of a committed entry of that log, at or after the crossing.
        applied: u64,
    },
}

/// The check that the shares of all groups form a consistent cut: no transaction is in only some of
/// them.
#[derive(Clone, Copy, Debug)]
pub struct CutCheck {
    /// The index of an entry of the group's log that was committed before any group was asked.
    pub known: u64,
    /// True if the group only checks, and returns an empty partial.
    pub is_probe: bool,
}

byte_form!(enum Share {
    0 Done { slots, partial }, 1 OtherDefinition, 2 Failed(reply), 3 Crossed { log, applied },
});
byte_form!(struct CutCheck { known, is_probe });

/// Why a query cannot run yet.
#[derive(Clone, Debug)]
pub(super) enum Obstacle {
    /// A prepared transaction holds one of the documents.
    Locked,
    /// Other work holds the working memory. The next run begins with `start_bytes` of it.
    Memory {
        start_bytes: usize,
        shortage: Shortage,
    },
    /// Memory was short, and no release will wake the query: the allocator has no long block, or
    /// the other work has ended already.
    NoRelease,
    Index(Lag),
    /// The index of time series by their labels lacks series that a snapshot or a move of slots has
    /// brought.
    UnreadLabels,
}

impl Obstacle {
    /// The reply to a query that has waited in vain.
    pub fn reply(self) -> Reply {
        match self {
            Obstacle::Locked => Reply::Unserved(Rejected::Locked.into()),
            Obstacle::Memory { .. } | Obstacle::NoRelease => Reply::Unserved(Rejected::Busy.into()),
            Obstacle::Index(Lag::Building(done)) => Reply::error(format!(
                "LOADING the index is being built, and has {:.0} % of the keys: see FT.INFO",
                done * 100.0
            )),
            Obstacle::UnreadLabels => Reply::error("LOADING the index of labels is being built"),
            Obstacle::Index(Lag::Behind) => {
                Reply::error("TRYAGAIN the index lags behind the writes: the query was not done")
            }
            Obstacle::Index(Lag::OutOfMemory) => {
                Reply::error("OOM the indexes do not fit into 'maxmemory': raise it, or drop one")
            }
            Obstacle::Index(Lag::Failed(failure)) => Reply::error(failure.error().0),
        }
    }
}

/// The point in the log that one query waits for, kept between its attempts.
#[derive(Debug, Default)]
pub(super) struct Readiness {
    /// The prepared transactions that have not ended. `None` before the first attempt.
    ahead: Option<Vec<TransactionId>>,
    wanted: Option<LogPosition>,
    /// The entry that was being applied when a strong query chose `wanted`.
    under_way: Option<u64>,
    /// True once the build of the index has outlasted the query's own turns of indexing.
    is_building: bool,
}

impl Readiness {
    /// A version of the index that the query may read.
    pub fn version(
        &mut self,
        store: &Store,
        definition: &Arc<Definition>,
        is_strong: bool,
    ) -> Result<IndexVersion, Obstacle> {
        let wanted = match self.wanted.take() {
            Some(wanted) => wanted,
            None => {
                self.under_way = store.entry_under_way().filter(|_| is_strong);
                self.position(store, &|key| definition.covers(key), is_strong)?
            }
        };
        let wanted = self.wanted.insert(wanted);
        if let Some(ended) = self.under_way.take_if(|entry| *entry <= store.applied()) {
            wanted.applied = wanted.applied.max(ended);
        }
        // The catalog changes within an entry, and the indexes follow at its end.
        let index = store.indexes().get(definition).ok_or(Obstacle::Index(Lag::Building(0.0)))?;
        // Many waiting queries must not take the processors from the build.
        let version = index.catch_up(store, wanted, if self.is_building { 0 } else { TURNS });
        self.is_building = matches!(version, Err(Lag::Building(_)));
        let version = version.map_err(Obstacle::Index)?;
        // The test for expired keys has read the records, and an entry changes the records before
        // the index. So the test may have missed an expired document that this entry removes.
        let lacks_entry = self.under_way.is_some_and(|entry| version.position.applied < entry);
        if lacks_entry && version.index.has_expiries() {
            return Err(Obstacle::Index(Lag::Behind));
        }
        Ok(version)
    }

    /// The position that the query must see, once no transaction is ahead of it.
    pub fn position(
        &mut self,
        store: &Store,
        covers: &dyn Fn(&[u8]) -> bool,
        is_strong: bool,
    ) -> Result<LogPosition, Obstacle> {
        let mut locks_revision = 0;
        if is_strong && store.has_groups() {
            // A prepared transaction may be committed, and its client may have the reply.
            let locks = store.groups.locks.read();
            let ahead = self.ahead.get_or_insert_with(|| locks.prepared_for(covers));
            ahead.retain(|id| locks.is_open(*id));
            if !ahead.is_empty() {
                return Err(Obstacle::Locked);
            }
            locks_revision = store.groups.locks.revision();
        }
        Ok(LogPosition { applied: store.applied(), locks_revision, ..LogPosition::default() })
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use nodesync_store::WaitFor;
    use nodesync_store::testing::indexes::{CREATE, writer};
    use nodesync_store::testing::requests::{encoded, entry_at};

    use super::*;

    #[test]
    fn a_strong_query_on_expiring_documents_waits_for_the_entry_under_way() {
        let expiry = "PEXPIRE doc:1 50";
        let (deletion, later_write) = (("DEL doc:1", 1_040), ("SET other 1", 2_000));
        for (last, (request, time), is_strong, waits) in [
            (expiry, deletion, true, true),
            // The document has expired at the time of this entry.
            (expiry, later_write, true, true),
            (expiry, deletion, false, false),
            ("PERSIST doc:1", deletion, true, false),
        ] {
            let mut writer = writer();
            let first =
                entry_at(&writer, encoded(&format!("{CREATE} ; HSET doc:1 n 1 ; {last}")), 1_000);
            writer.apply(&first, true).unwrap();
            let (store, readiness) = (writer.store(), RefCell::new(Readiness::default()));
            let definition = Arc::clone(store.catalog().get(b"docs").unwrap());
            let look = || {
                let version = readiness.borrow_mut().version(&store, &definition, is_strong);
                version.ok().map(|version| version.position.applied)
            };

            let (second, seen) =
                (entry_at(&writer, encoded(request), time), RefCell::new(Vec::new()));
            let midway = |_: WaitFor<'_>| seen.borrow_mut().push(look());
            writer.apply_throttled(&second, true, Some(&midway)).unwrap();
            assert_eq!(seen.borrow()[0], (!waits).then_some(first.index), "{last}, {is_strong}");
            assert!(!waits || look() == Some(second.index));
        }
    }
}
