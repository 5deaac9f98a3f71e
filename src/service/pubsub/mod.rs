//! Pub/Sub within one node: subscribers receive each message at most once, and in order.
//!
//! | module | job |
//! |---|---|
//! | `subscriptions` | knows the subscribers of each channel and pattern |
//! | `notifications` | turns changes of keys into keyspace notifications |
//! | `message_order` | merges the messages in the log with the messages that bypass it |

pub mod message_order;
pub mod notifications;
pub mod subscriptions;
