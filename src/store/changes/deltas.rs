//! Gives each change of a command its [`Delta`], on a node that feeds replicas of Redis.

use std::sync::{Arc, LazyLock};

use nodesync_base::allocations;
use nodesync_commands::{Delta, Event};

static IMPLIED: LazyLock<Arc<Delta>> = LazyLock::new(|| Arc::new(Delta::Implied));

/// The delta of the command that is writing.
#[derive(Debug, Default)]
pub(crate) struct Deltas {
    pub are_wanted: bool,
    pending: Option<Arc<Delta>>,
}

impl Deltas {
    /// The following changes are those of this delta.
    pub fn begin(&mut self, delta: Delta) {
        allocations::admit(delta.bytes() as u64);
        self.pending = Some(Arc::new(delta));
    }

    pub fn end(&mut self) {
        self.pending = None;
    }

    /// True between [`Deltas::begin`] and [`Deltas::end`].
    pub fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    /// The delta of the next change, which leaves a string of this length, or none.
    pub fn next(&mut self, event: Event, string_len: usize) -> Option<Arc<Delta>> {
        match (self.pending.as_deref(), event) {
            (None, Event::Expire | Event::Persist) if string_len >= Delta::SAVING_MIN => {
                Some(Arc::new(Delta::Expiry))
            }
            (None, _) => None,
            // The first change of a swap stands for all.
            (Some(Delta::Swap { .. }), _) => self.pending.replace(Arc::clone(&IMPLIED)),
            (Some(Delta::Implied), _) | (_, Event::RenameFrom | Event::MoveFrom) => {
                Some(Arc::clone(&IMPLIED))
            }
            // The key had an expired value, which the replica must delete first.
            (_, Event::Expired | Event::Collection(..) | Event::Delete) => None,
            _ => self.pending.clone(),
        }
    }
}
