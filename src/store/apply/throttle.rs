//! Waits within an entry. Snapshots and unread replies keep old values, which no limit of the log
//! counts. Only the node can wait for them, and its waits change no result.

/// Blocks the writer. It is called while no slot is locked.
pub type Throttle<'a> = &'a dyn Fn(WaitFor<'_>);

/// The reason for a call of a [`Throttle`].
pub enum WaitFor<'a> {
    /// The data is about to grow.
    Memory,
    /// A write may copy more pages of a value than the process has memory for.
    Snapshots,
    /// Such a write needs no copies once the readers of its value have gone.
    Readers {
        /// The size of the value.
        bytes: usize,
        /// True while a reply holds its present version.
        is_read: &'a dyn Fn() -> bool,
    },
}
