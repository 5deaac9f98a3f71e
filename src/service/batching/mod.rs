//! Joins the requests of a node's clients, so that many commands share one entry and one sync.
//!
//! | module | job |
//! |---|---|
//! | `coalescer` | joins the requests into one, and splits its answer among the clients |
//! | `commit_delay` | decides whether a small request waits for the requests in flight |
//! | `gathering` | decides whether an event loop polls for more requests before it submits them |

pub mod coalescer;
pub mod commit_delay;
pub mod gathering;

/// From this length on, a copy of a write batch takes longer than an entry of its own in the log.
pub const LONG_BATCH_BYTES: usize = 16 << 10;
