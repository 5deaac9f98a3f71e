//! The commands on data, through failovers and restarts: types, expiry, databases, scripts and the
//! feed of changes.

pub mod changes;
mod databases;
mod expiry;
mod fields;
mod functions;
mod json;
pub mod queues;
mod scripts;
mod shared_scripts;
mod sketches;
mod streams;
mod time_series;
