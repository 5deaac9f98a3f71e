//! A member's work for the archive. It reads no clock and never sleeps, so the simulator runs it.
//!
//! **The members coordinate through the archive alone.** Each reads the newest head, and so
//! learns how much of its log it must keep. Roles only save work: committed entries are equal on
//! all members, and no name ever gets other content, so any member may upload at any time.
//!
//! | file | idea |
//! |---|---|
//! | `entries` | the leader uploads entries and the head; others step in if that stalls |
//! | `heads` | finds the newest head, and writes the next one |
//! | `copies` | refuses the archive to a cluster at other addresses, until its move is confirmed |
//! | `snapshots` | the member with the newest snapshot uploads the next one |
//! | `files` | one such upload, of the files that the archive lacks |
//! | `audit` | can the present state be restored? If not, a snapshot is due at once |
//! | `retention` | deletes the history before the newest snapshot that is old enough |
//! | `member` | the settings, and what all of them need from the node |

mod audit;
mod copies;
mod entries;
mod files;
mod heads;
mod member;
mod retention;
mod snapshots;
#[cfg(test)]
mod tests;

pub use audit::unless_lost;
pub use entries::EntryUploader;
pub use member::{LocalData, Location, LocationRecord, MemberView, MoveStatus, Next, Schedule};
pub use snapshots::{SnapshotProgress, SnapshotUploader};
