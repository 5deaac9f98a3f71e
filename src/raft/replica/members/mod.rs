//! This node as a member: whether its directory can be trusted, and what it may do.
//!
//! `raft/membership.rs` holds the lists of members, and `raft/standing.rs` this node's rights.
//! The modules here decide when they change. Begin with [`joining`].
//!
//! | module | job |
//! |---|---|
//! | [`greeting`] | finds foreign directories and older copies |
//! | [`joining`] | lets an empty directory found the cluster, or catch up |
//! | `newcomer` | decides when an empty node asks the cluster of its peers to add it |
//! | `restart` | names the entries that a started node applies before it serves clients |
//! | `member_changes` | plans and checks the changes of the list |
//! | `standby` | follows this node's demotion and promotion |
//! | `state_fetch` | lets a lagging or damaged node fetch a peer's state by digests |

pub mod greeting;
pub mod joining;
pub mod member_changes;
pub mod newcomer;
pub mod restart;
pub mod standby;
pub mod state_fetch;
