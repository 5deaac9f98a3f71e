//! What operators see of a running cluster: `status` and its remedies, INFO, the slow log, the
//! metrics and the live page.

pub mod browser;
pub mod health;
mod page_charts;
mod page_data;
mod page_memory;
mod page_nodes;
pub mod page_socket;
mod remedies;
mod slow_log;
mod statistics;
mod status;
mod tools;
pub mod web;
