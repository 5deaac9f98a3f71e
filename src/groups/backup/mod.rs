//! Separate backups of the groups could hold half of a transaction, or a moved slot twice. This
//! module backs up all groups at one instant: each group briefly *holds* back its writes, and one
//! member takes a snapshot. `docs/internals/groups.md` has the protocol.
//!
//! ```text
//!  probe ─▶ hold ─▶ release ─▶ write ─▶ read one snapshot after the other ─▶ end
//!            └────────┴──────────┴─▶ end, and again after a pause
//! ```
//!
//! The hold is a [long claim](nodesync_raft::replica::claims) of all keys, and the release ends
//! that claim. No group is released before all are held. So if each release is the very next log
//! entry after its hold, all groups were in their held states at one instant. That proof needs no
//! clock: the claim's lease only bounds the wait of clients if the coordinator dies.
//!
//! A standby (a member that never votes) may be far away, so its leader does the hold and the
//! release. The standby does the remaining steps.
//!
//! | file | idea |
//! |---|---|
//! | `coordinator` | the node that was asked for the backup |
//! | `cut` | whether the held states fit together, and how each is resolved |
//! | `member` | the member of each group that holds it, and keeps its snapshot |

mod coordinator;
mod cut;
mod member;

pub(super) use coordinator::BackupCoordinator;
pub use coordinator::{BackupDelivery, BackupReader};
pub(super) use member::BackupMember;
pub use member::SnapshotBytes;
