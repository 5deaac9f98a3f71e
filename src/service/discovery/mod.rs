//! Lets clients that follow the primary find the new leader after a failover.
//!
//! | module | job |
//! |---|---|
//! | `sentinel` | names the master to clients of Sentinel, and decides when they must reconnect |
//! | `role_reminders` | makes StackExchange.Redis read the roles again |

pub mod role_reminders;
pub mod sentinel;
