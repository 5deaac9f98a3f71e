//! `invariants` and `eventual` check each step. `ending` leads a run through calm and judgement,
//! and uses `fresh` and `fairness` in calm.

mod archive;
mod bulk_load;
pub mod cold_values;
mod crash_loops;
pub mod ending;
mod eventual;
mod eviction;
mod expiry;
mod fairness;
mod fatal_scripts;
mod following;
mod fresh;
mod full_disks;
mod invariants;
mod kept_flushes;
mod key_files;
mod long_requests;
mod lost_values;
mod overlap;
mod retention;
mod roles;
pub mod search;
pub mod slowness;
mod stuck_logs;
mod tombstones;
