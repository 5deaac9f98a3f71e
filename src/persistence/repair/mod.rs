//! Self-repair, and catch-up by digests. `docs/internals/storage.md` has an overview.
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
//!
//! # Catch-up by digests
//!
//! A record's digest covers key, version, expiry and value. So two nodes can find the records that
//! differ between them, and neither reads a cold value that the other has.
//!
//! 1. The node hashes its keys into buckets of about eight, and sends the sum of each bucket.
//! 2. The peer takes a snapshot in memory, and names the buckets that differ.
//! 3. The node sends the digests of its records in those buckets. The peer names those that it
//!    lacks.
//! 4. The peer writes an image without the shared records into a temporary file.
//! 5. The node reads that file in pieces, and merges it with the shared records.
//! 6. It verifies the counts and the digest of the whole state, and installs it like any snapshot.
//!
//! The new state shares memory and blocks with the old one, so the node needs no restart. The
//! comparison takes one byte for each key, and about 70 for each differing key. A collection that
//! differs travels whole.
//!
//! # A damaged state
//!
//! Apply stops at an entry that needs an unreadable block. The node first asks for the keys of that
//! entry. But its peers may have applied the entry already, and then only a later state helps:
//!
//! 1. The node hands the leadership over, and answers strong commands with `LOADING`.
//! 2. It holds its commit index. Term, vote and log stay, and it acknowledges entries until they
//!    fill their share of its memory. So it still counts for the majority.
//! 3. It fetches a state of at least that index from any peer, so its store never goes back.
//!
//! A node that cannot load its snapshot starts in this condition. It keeps the intact records, and
//! fetches the others.
//!
//! # Void entries
//!
//! If damage blocks all members, no later state exists, and they agree to skip the entry
//! (`ballot`). A member promises that only for an entry that was appended after its start and after
//! the latest change of the members. A promise is never taken back: if another member runs the
//! entry after all, the node fetches that member's state.
//!
//! The proposing node tries each client's commands of a void entry once more. It knows the damage
//! by then, so only the commands that need the damaged value fail.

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
