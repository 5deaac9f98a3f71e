//! The operations of the cluster itself. No row of the table parses to one: connections, scripts
//! and the leader make them, and the store runs those that write (`store/apply/batch.rs`).

mod cluster;
mod eviction;
mod follow;
mod groups;
mod ordering;
mod replication;
mod scripted;
mod settings;
mod transaction;

pub use cluster::{ChangeMembers, ChangeUser, Foreign, Group, GroupStepExt, LoadUsers};
pub(super) use eviction::EVICTION;
pub use eviction::{DeclarePolicy, Evict, EvictAtQuota, SetEvictionPolicy, SetQuotas};
pub use follow::{Follow, FollowStep, SourceBatch, SourceChange};
pub use groups::{Put, PutStaged};
pub use ordering::{After, Boundary};
pub use replication::{DeleteExpired, Merge};
pub use scripted::Scripted;
pub use settings::DeclareSetting;
pub use transaction::{Exec, Watch};

pub(super) const ROWS: &[&[super::table::Row]] = &[];
