//! Runs the commands that only read, on any thread.
//!
//! Begin with `records.rs`.
//!
//! | module | holds |
//! |---|---|
//! | `records`, `in_batch` | the records as a read sees them: beside the writer, or in an entry |
//! | `dependent_reads`, `large_reads` | reads that follow values to keys, or need much memory |
//! | `cold_reads`, `cold_strings`, `deferred_reads` | reads that need the disk |
//! | `reader_job` | work for a reader thread |
//! | `walk`, `ranges`, `packed_names`, `census` | scans over the names of keys |

mod census;
pub mod cold_reads;
mod cold_strings;
pub mod deferred_reads;
mod dependent_reads;
mod in_batch;
mod large_reads;
mod packed_names;
pub mod ranges;
pub mod reader_job;
mod records;
pub mod walk;
