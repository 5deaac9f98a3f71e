//! The pages that a stage has copied, and may still copy. `apply/copy_limit.rs` has the rules.

/// The bound on the pages that the writes of a batch copy.
#[derive(Clone, Copy, Default)]
pub(crate) enum CopyLimit {
    /// The writes are admitted, or their values are small.
    #[default]
    None,
    /// In a dry run: the bytes that the current write may copy.
    Bytes(u64),
    /// That bound below feature level 9. Older programs judge a write after it has run, so only
    /// one that they certainly refuse is refused earlier.
    Compatible(u64),
    /// In an optimistic transaction that has touched values of this weight.
    Measured(u64),
}

/// The copies of a stage.
#[derive(Default)]
pub(crate) struct CopyAccount {
    pub limit: CopyLimit,
    /// True if the current write has got less memory than it might need.
    pub is_short: bool,
    /// An upper bound of the bytes that were copied so far, …
    pub estimate: u64,
    /// … and its value at the latest measurement.
    pub measured_estimate: u64,
    /// The most free memory that a measurement has found.
    pub free_max: u64,
}
