//! `ending` leads a run through calm and judgement. Each other file is a script for the calm: it
//! provokes one case on a [`Stage`](crate::stage::Stage), and demands its promises.

pub mod bulk_load;
mod crash_loops;
pub mod ending;
mod endless_scripts;
mod eviction;
pub mod expiry;
mod fairness;
mod fatal_scripts;
pub mod following;
mod fresh;
mod full_disks;
mod kept_flushes;
mod long_requests;
mod lost_values;
pub mod minority;
pub mod quotas;
mod roles;
pub mod slowness;
mod stuck_logs;
mod tombstones;
