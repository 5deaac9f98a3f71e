//! Clusters of real processes, with the real ways in which processes end and stall.
//! `NODESYNC_LONG=1` makes the loads as long and heavy as the project promises to bear: 30 seconds,
//! 64 clients.

mod addresses;
mod directories;
mod disk_full;
mod doors;
mod eventual;
mod failover;
mod links;
mod long_values;
mod maintenance;
mod members;
mod outage;
mod password;
mod ready;
mod refusals;
mod rejoin;
mod standby;
mod stopping;
mod unread_log;
pub mod users;
mod zones;
