//! Starts the dedicated threads of a node.
//!
//! A node that has lost one of its threads would look alive, but no longer work. So every thread
//! runs under a [`PanicWatch`], which stops the whole node if the thread panics.

use std::sync::{Arc, Weak};
use std::thread::{Builder, JoinHandle};

use nodesync_lua::STACK_BYTES_MIN;
use nodesync_store::Store;

use super::readers::Readers;
use super::shared::Shared;
use crate::threading::stop::Fatal;

/// The stack of a dedicated thread: Rust's default, with which the simulator runs the same code.
const STACK_BYTES: usize = 2 << 20;

/// Starts a thread of the node. If it panics, the node stops.
///
/// # Errors
/// The system has no thread for it.
pub(crate) fn spawn(
    shared: &Arc<Shared>,
    name: &str,
    run: impl FnOnce(&Arc<Shared>) + Send + 'static,
) -> Result<JoinHandle<()>, Fatal> {
    let shared = Arc::clone(shared);
    let work = move || {
        let watch = PanicWatch(&shared);
        run(watch.0);
    };
    // Only the interpreter of scripts recurses deeply. `ulimit -v` counts untouched stacks too.
    let runs_lua = name.starts_with("script") || name == "follow";
    let stack_bytes = if runs_lua { STACK_BYTES_MIN } else { STACK_BYTES };
    let spawned = Builder::new().name(name.into()).stack_size(stack_bytes).spawn(work);
    spawned.map_err(|e| Fatal::Io(format!("cannot start a thread: {e}")))
}

/// The pool of threads that read values from the disk, for a node that is still being built. The
/// threads start on demand.
pub(crate) fn readers(node: Weak<Shared>, store: Arc<Store>) -> Readers {
    let start = move |number: usize| {
        let shared = node.upgrade()?;
        let thread = spawn(&shared, &format!("disk-{number}"), |shared| shared.readers.run());
        thread.inspect_err(|error| shared.log_limiter.warn(&format!("Tiering {error}"))).ok()
    };
    Readers::new(store, Box::new(start))
}

/// Stops the node when the thread that owns this value panics. Otherwise the node would look alive
/// without one of its parts. Without its wal thread, for example, it would never acknowledge a
/// write.
pub(crate) struct PanicWatch<'a>(pub &'a Arc<Shared>);

impl Drop for PanicWatch<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let thread = std::thread::current();
            let name = thread.name().unwrap_or("?");
            self.0.stop.fail(Fatal::Bug(format!("thread {name} has panicked")));
        }
    }
}
