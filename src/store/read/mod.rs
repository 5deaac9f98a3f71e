//! Runs the commands that only read, on any thread.
//!
//! Begin with `task.rs`.
//!
//! | module | holds |
//! |---|---|
//! | `records`, `in_batch` | the records as a read sees them: beside the writer, or in an entry |
//! | `dependent_reads`, `large_reads` | reads that follow values to keys, or need much memory |
//! | `task`, `deferred_reads` | slow and cold reads: beside the writer, or in an entry |
//! | `captured` | the records that such a read takes to a reader thread |
//! | `cold_strings` | cold strings, which a reply loads in windows |
//! | `prefetch` | a pass that brings many records into the processor's cache |
//! | `reader_job` | work for a reader thread |
//! | `walk`, `ranges`, `packed_names`, `census` | scans over the names of keys |

pub mod captured;
mod census;
mod cold_strings;
pub mod deferred_reads;
mod dependent_reads;
mod in_batch;
mod large_reads;
mod packed_names;
pub mod prefetch;
pub mod ranges;
pub mod reader_job;
mod records;
pub mod task;
pub mod walk;
