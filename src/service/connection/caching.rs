//! A client that caches values (CLIENT TRACKING) must hear of every later change to them. So the
//! connection registers a run's keys with the node before the run executes, and places the waiting
//! invalidations before it writes the run's replies.
//!
//! Some replies depend on keys whose changes this node cannot report, such as the keys of another
//! group. The client gets an invalidation for those *uncached* keys right after the reply.

use std::mem;
use std::ops::Range;

use nodesync_base::types::Index;
use nodesync_protocol::RunKeys;

use super::Connection;
use crate::node_view::NodeView;

/// The entries of a run that has written nothing, or at an unknown position. All changes precede
/// such a run.
pub(super) const NO_OWN_ENTRIES: Range<Index> = Index::MAX..Index::MAX;

impl Connection {
    /// Registers the keys that the client is about to read or write, if it tracks keys. The node
    /// withholds the changes to the written keys until [`Connection::end_tracked_writes`].
    pub(super) fn track(&mut self, view: &impl NodeView) {
        if !self.run().keys.are_none() {
            view.track(&self.run().keys);
            self.forbid_caching_linked();
        }
    }

    /// True if the run writes, and the client wants no messages about its own changes.
    pub(super) fn has_tracked_writes(&self) -> bool {
        !self.run().keys.written.is_empty()
    }

    /// Lets the client hear of the changes that others have made to the keys of its writes.
    pub(super) fn end_tracked_writes(&mut self, view: &impl NodeView) {
        if self.has_tracked_writes() {
            let run = self.run().keys.number;
            view.end_tracked_writes(run, &self.own_changes.take().unwrap_or_default());
        }
    }

    /// Gives the waiting invalidations their places among the next replies, which may show a later
    /// state. The arguments are those of [`Connection::place_invalidations`].
    pub(super) fn invalidate_before(
        &mut self,
        view: &impl NodeView,
        own: Range<Index>,
        reads_anew: bool,
    ) {
        self.take_pushes(view, own.end);
        self.place_invalidations(own, reads_anew);
    }

    /// Takes the waiting messages from the node, up to the first one of the entry `end` or later.
    #[cold]
    pub(super) fn take_pushes(&mut self, view: &impl NodeView, end: Index) {
        // Leave the messages that come meanwhile, or busy publishers could hold this thread for
        // ever.
        let mut left = view.pushed_bytes();
        view.take_pushes(&mut |push| {
            let is_due = left > 0 && !push.is_since(end);
            left = left.saturating_sub(push.len());
            is_due && self.push_before_requests(push)
        });
    }

    /// Notes that the client must not cache the keys that the run reads.
    pub(super) fn forbid_caching(&mut self) {
        self.uncached.clone_from(&self.runs.current.keys.read);
    }

    /// Forbids caching if a reply of the run may depend on keys that the client has not named.
    #[inline]
    pub(super) fn forbid_caching_linked(&mut self) {
        if self.run().keys.has_linked_read {
            self.forbid_caching();
        }
    }

    /// Tells the client to forget the uncached keys, once it has the replies with their values.
    #[inline]
    pub(super) fn invalidate_uncached(&mut self, view: &impl NodeView) {
        if !self.uncached.is_empty() && self.is_idle() {
            view.invalidate(&mem::take(&mut self.uncached));
        }
    }
}

/// Registers only the keys that a run reads, so that no change is withheld from its client.
#[inline]
pub(super) fn track_reads(view: &impl NodeView, keys: &RunKeys) {
    if keys.read.is_empty() {
        return;
    }
    if keys.written.is_empty() {
        return view.track(keys);
    }
    view.track(&RunKeys { read: keys.read.clone(), ..RunKeys::default() });
}
