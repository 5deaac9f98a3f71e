//! Jobs of search without threads, for nodes that are simulated or faked.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::clock::Now;
use crate::commands::{IndexShard, SearchCaller};
use crate::search::aggregate::CursorOwner;
use crate::search::index::{IndexLoader, LoadSource};
use crate::search::{Budget, Cursors, Definition, Error, Index, KeyScope};
use crate::service::{SearchContext, SearchEnd, SearchJob, SearchProgress};
use crate::store::Store;
use crate::types::{Record, UnixTime};

/// A client at a node without cursors. A cursor that it opens is lost.
pub fn caller(is_resp3: bool) -> SearchCaller<'static> {
    SearchCaller {
        is_resp3,
        announces_redis_8: false,
        cursor_owner: &|index| CursorOwner { user: "default".into(), index: index.to_vec().into() },
        cursors: &|| Box::new(Box::new(Cursors::new(0, usize::MAX))),
        now_ms: &|| 0,
    }
}

/// A complete index at a node without cursors.
pub fn shard<'a>(index: &'a Index, scope: &'a KeyScope<'a>) -> IndexShard<'a> {
    IndexShard {
        latest: Default::default(),
        index,
        scope,
        progress: 1.0,
        failure: None,
        cursors: &|| Box::new(Box::new(Cursors::new(0, usize::MAX))),
    }
}

/// The file of an index, with a stamp that does not depend on the compiler.
pub fn saved_index(index: &Index) -> Vec<u8> {
    let mut file = Vec::new();
    index.save(0, &mut file).expect("memory takes each write");
    file
}

/// The part of such a file that fits these records.
///
/// # Errors
/// Why the file is refused.
pub fn load_index(
    definition: &Arc<Definition>,
    file: &[u8],
    records: &BTreeMap<Vec<u8>, Record>,
    time: UnixTime,
) -> Result<Index, Error> {
    let source = LoadSource {
        read: &|offset, bytes| std::io::Read::read_exact(&mut &file[offset as usize..], bytes),
        find: &|key, _| records.get(key).cloned(),
        time,
    };
    let mut loader = IndexLoader::new(Arc::clone(definition), 0, file.len() as u64);
    while !loader.step(&source, 100, &mut Budget::unlimited())? {}
    Ok(loader.index().clone())
}

/// Brings all indexes up to date, and runs a job at the moment of its beginning.
pub fn run_at_once(mut job: SearchJob, store: &Store, now: Now) -> SearchEnd {
    while store.work_on_indexes() {}
    let cursors = RefCell::new(Cursors::new(0, usize::MAX));
    match run_once(&mut job, store, &cursors, now, Duration::ZERO, usize::MAX) {
        SearchProgress::Done(end) => end,
        SearchProgress::Later(_) => unreachable!("a job without patience does not wait"),
    }
}

/// Runs a job while time stands still.
pub fn run_once(
    job: &mut SearchJob,
    store: &Store,
    cursors: &RefCell<Cursors>,
    now: Now,
    patience: Duration,
    batch_len_max: usize,
) -> SearchProgress {
    let context = SearchContext {
        store,
        cursors: &|| Box::new(cursors.borrow_mut()),
        batch_len_max,
        now: &|| now,
        patience,
        query_time: Duration::from_secs(1),
        bytes_max: 64 << 20,
    };
    job.run(&context)
}
