//! Why a batch runs, and where its current commands come from.

use crate::changes::hook::Changes;

/// Why a batch runs. Only [`Purpose::Apply`] may change the store: all others write to a stage.
pub(crate) enum Purpose<'a> {
    /// Applies a committed entry, and reports each modification.
    Apply(&'a mut Changes),
    /// Tries writes of an entry, to learn their memory or the pages that they load.
    DryRun,
    /// Computes outcomes outside the log: for a script, a coordinator, or a captured read. The
    /// caller checks which group owns each key, and follows the links of time series itself.
    Evaluate {
        /// True for an eventual session, whose KEYS and SCAN see the overlay too.
        lists_overlay: bool,
    },
}

impl Purpose<'_> {
    /// True if the writes take effect.
    #[inline]
    pub fn is_apply(&self) -> bool {
        matches!(self, Purpose::Apply(_))
    }

    #[inline]
    pub fn changes(&self) -> Option<&Changes> {
        if let Purpose::Apply(changes) = self { Some(changes) } else { None }
    }

    #[inline]
    pub fn changes_mut(&mut self) -> Option<&mut Changes> {
        if let Purpose::Apply(changes) = self { Some(changes) } else { None }
    }

    /// The buffer for the edits of the next write, if CHANGES may need them.
    pub fn propagated(&mut self) -> Option<&mut Vec<u8>> {
        self.changes_mut().and_then(Changes::propagated)
    }
}

/// Where the current commands come from. It changes within an entry, because commands nest.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A client of this group.
    Client,
    /// A request that another group has forwarded.
    OtherGroup,
    /// A script, a branch of a transaction across groups, or any other evaluation. Its writes to
    /// linked time series are commands of their own, so the batch must not derive them again.
    Effects,
}
