//! Loads the cold values of an entry before it is applied, so that no disk error stops it halfway.
//!
//! Begin with `preload.rs`.
//!
//! | module | holds |
//! |---|---|
//! | `preload`, `look_ahead` | the loads of the next entry, and of later ones |
//! | `load_plan`, `rehearsal` | two ways to find the values and pages that writes need |
//! | `damage` | the values that cannot be read, and the entry that waits for them |
//! | `promises` | entries that are given up because no member can read their values |

pub mod damage;
mod load_plan;
pub mod look_ahead;
pub mod preload;
pub mod promises;
pub mod rehearsal;
