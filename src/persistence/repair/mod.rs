//! Self-repair, and catch-up by digests. `docs/internals/repair.md` explains the design.
//!
//! Files differ between nodes, so peers exchange records. The node that lacks something makes
//! calls, one at a time, and repeats a call until it has the response. Repair has no thread: a
//! [`Host`] gives it the time, the links, the replica and the store's writer.
//!
//! | file | holds |
//! |---|---|
//! | `worker` | [`Repair`]: which task comes next, and the calls |
//! | `survey` | from damaged blocks to their keys |
//! | `heal` | good copies of single keys, at both ends |
//! | `mend` | good copies of single pages, at both ends |
//! | `fetch`, `source` | the two ends of a catch-up by digests |
//! | `ballot` | the agreement to give up an entry that no member can apply |
//! | `message` | requests and responses |
//! | `host` | the interface to the node, and the counters |

mod ballot;
mod fetch;
mod heal;
mod host;
mod mend;
mod message;
mod source;
mod survey;
#[cfg(test)]
mod tests;
mod worker;

pub use host::{FetchedState, Host, RepairCounters, RepairEvent};
pub use message::RepairMessage;
pub use worker::Repair;
