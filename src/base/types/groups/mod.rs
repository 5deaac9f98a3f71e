//! Groups: several Raft groups share the slots of one keyspace. `docs/internals/groups.md` has the
//! protocol.
//!
//! | file | holds |
//! |---|---|
//! | `key_slot` | the slot and the hash tag of a key |
//! | `slots` | ranges of slots, and a value for each slot |
//! | `layout` | a group's knowledge of groups, owners and moves, and how it learns from others |
//! | `removal` | removed groups in a layout, and the group that keeps the metadata |
//! | `step` | the entries of the log that change this knowledge |
//! | `transaction` | the steps of a transaction across groups |

mod key_slot;
mod layout;
mod removal;
mod slots;
mod step;
mod transaction;

pub use key_slot::{SLOTS, hash_tag, key_slot};
pub use layout::{Arriving, GossipReport, Group, Layout, Leaving, Order, Owner, Ownership, Stage};
pub use removal::MetadataVersion;
pub use slots::{SlotMap, SlotRange, SlotSet};
pub use step::{ForeignId, GroupStep, Receipt};
pub use transaction::{
    Action, Branch, Participant, StagedId, TransactionId, TransactionStep, ValuePart,
};

use super::{Founding, GroupId, Level, NodeId, RequestId, UnixTime, Version};
use crate::codec::byte_form;

/// The most groups of a cluster. Each node asks each other group twice a second.
pub const GROUPS_MAX: usize = 64;

/// Stands for the metadata where a job reports the slot that its group does not serve.
pub const METADATA_SLOT: u16 = SLOTS;

/// Stands there for the messages that only the client's group can keep in order.
pub const MESSAGES_SLOT: u16 = SLOTS + 1;

byte_form!(GroupId(u32));
byte_form!(NodeId(u32));
byte_form!(Level(u8));
byte_form!(UnixTime(u64));
byte_form!(Version(u64));
byte_form!(struct Founding { id, at_ms });
byte_form!(struct RequestId { node, boot, seq });
