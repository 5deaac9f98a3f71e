//! Clusters of real processes: their members, addresses, users and disks.

mod addresses;
mod copy_on_write;
mod directories;
pub mod disk_full;
mod doors;
mod empty_nodes;
pub mod links;
mod long_values;
mod maintenance;
mod members;
mod password;
pub mod preload;
mod ready;
mod refusals;
mod slowness;
mod soak;
pub mod standby;
mod unread_log;
pub mod users;
pub mod volume;
mod zones;
