//! The operator who takes groups out of the cluster.

/// What that operator works on.
#[derive(Debug, Default)]
pub struct Removals {
    /// True if the run has this operator.
    pub are_wanted: bool,
    /// The place of the group that is to leave.
    pub leaver: Option<usize>,
    /// True once that group has been found without slots.
    pub is_drained: bool,
    /// The digest of the metadata with which the latest metadata group has left.
    pub last_metadata: Option<u64>,
}
