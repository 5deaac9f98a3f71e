//! The thread `index-expiry`, which does the leader's upkeep of search indexes, such as dropping
//! idle temporary ones. [`IndexUpkeep`] makes the decisions.
//!
//! That work may wait long for another Raft group. The thread `sweep`, which removes expired keys,
//! must not wait. So `sweep` starts this thread, which runs only while the node leads and has such
//! work.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_commands::{CatalogChange, Command};
use nodesync_service::{IndexUpkeep, Request, SearchContext};

use crate::state::shared::Shared;
use crate::state::threads::spawn;

/// The pause between two checks whether the thread is needed. With `maxdisk` a check visits every
/// index, so it must not come with each sweep.
const CHECK_PAUSE: Duration = Duration::from_millis(100);

/// The handle of the thread, if the node has started it. Dropping the handle joins the thread.
#[derive(Default)]
pub struct IndexUpkeepThread {
    handle: Option<JoinHandle<()>>,
    next_check: Now,
}

impl IndexUpkeepThread {
    /// Starts the thread, if this node should have one and has none.
    pub fn start_if_needed(&mut self, shared: &Arc<Shared>) {
        let now = shared.clock.now();
        if now < self.next_check {
            return;
        }
        self.next_check = now + CHECK_PAUSE;
        if self.handle.as_ref().is_none_or(JoinHandle::is_finished) && is_needed(shared) {
            let started = spawn(shared, "index-expiry", |shared| run(shared));
            let warn =
                |error| shared.log_limiter.warn(&format!("The indexes get no upkeep: {error}"));
            self.handle = started.map_err(warn).ok();
        }
    }
}

impl Drop for IndexUpkeepThread {
    fn drop(&mut self) {
        // A panic of the thread has stopped the node already.
        let _ = self.handle.take().map(JoinHandle::join);
    }
}

fn is_needed(shared: &Shared) -> bool {
    IndexUpkeep::is_needed(&shared.store, shared.core.level())
        && shared.core.leader() == Some(shared.id)
        && !shared.stop.is_set()
}

fn run(shared: &Shared) {
    let timeout = shared.config.request_timeout;
    let context = SearchContext {
        store: &shared.store,
        cursors: &|| Box::new(shared.search.cursors.lock()),
        now: &|| shared.clock.now(),
        wait_max: timeout,
        query_time: timeout,
        cursor_bytes_max: &|| shared.memory_limits().query_bytes(),
        reply_bytes_max: &|| usize::MAX,
        batch_len_max: usize::MAX,
    };
    let (mut upkeep, waiter, mut answer) = (IndexUpkeep::default(), Arc::default(), None);
    while is_needed(shared) {
        match upkeep.next(&context, shared.core.level(), answer.take()) {
            Some(request) => {
                log_expiry(&request);
                let deadline = shared.clock.now() + timeout;
                answer = Some(shared.core.ask_and_wait(request, &waiter, deadline));
            }
            None => std::thread::sleep(IndexUpkeep::PAUSE),
        }
    }
}

/// Logs that an idle index is dropped. No client has asked for this deletion, so only the log can
/// tell why documents are gone.
fn log_expiry(request: &Request) {
    if let Request::Write(commands) = request
        && let Some(Ok(Command::ChangeCatalog(command))) = Command::decode_all(commands).next()
        && let CatalogChange::ExpireIndex(expire) = &command.change
    {
        let name = expire.index.escape_ascii();
        log::info!(target: "NodeSync", "Dropping the idle index {name} with its documents");
    }
}
