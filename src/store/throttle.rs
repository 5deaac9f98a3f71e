//! Waits within an entry. Snapshots and unread replies keep old values, which no limit of the log
//! counts. Only the node can wait for them, and its waits change no result.

/// Blocks the writer. It is called while no slot is locked.
pub type Throttle<'a> = &'a dyn Fn(WaitFor<'_>);

/// The reason for a call of a [`Throttle`].
pub enum WaitFor<'a> {
    /// The data is about to grow.
    Memory,
    /// A value is about to change in all its pages, and there is no memory for a second version.
    Readers {
        /// The size of the value.
        bytes: usize,
        /// True while a reply holds its present version.
        is_read: &'a dyn Fn() -> bool,
    },
}
