//! Which values a node keeps in memory. Each node decides alone, and no outcome depends on it.
//!
//! | file | holds |
//! |---|---|
//! | `state.rs` | the settings and counters that all threads share |
//! | `budget.rs` | the shares of `maxmemory` |
//! | `victims.rs` | the search for the coldest values |
//! | `promotion.rs`, `ghosts.rs` | the way back into memory, at the second read |
//! | `demotion.rs` | the exchange of a value and its stub |
//! | `policy.rs` | the steps that the apply thread takes between entries |

mod budget;
pub mod demotion;
mod ghosts;
mod policy;
mod promotion;
mod state;
mod victims;

pub use policy::{Advice, PolicyInput, ResidencyPolicy};
pub use state::{TieringState, ValueCache};
