//! Clients that wait for elements of a key: BLPOP and its relatives.
//!
//! | module | job |
//! |---|---|
//! | `pops` | proposes the pops of a node's blocked clients |
//! | `wait_queues` | queues the blocked clients by key, and hands out the elements of a key |
//! | `turns` | decides which node pops next when clients of several nodes wait for one key |

pub mod pops;
pub mod turns;
pub mod wait_queues;
