//! Nodes with little memory: they keep their limits under any load, and return what they have
//! freed.

mod address_space;
mod budgets;
mod client_memory;
mod copying_writes;
mod defrag;
mod eviction;
mod large_edits;
mod lasting_memory;
mod long_requests;
mod maxmemory;
mod memory_matrix;
mod minority;
mod process_memory;
mod quotas;
mod script_memory;
mod streamed_replies;
mod tombstones;
mod tool_memory;
pub mod working_memory;
