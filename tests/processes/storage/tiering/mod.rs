//! Nodes with more data than memory. [`helpers`] starts them, and makes their values cold.

mod collections;
mod features;
pub mod helpers;
mod known_failures;
mod limits;
mod members;
mod monitoring;
mod offline_tools;
mod reads;
pub mod repair;
mod time_series;
