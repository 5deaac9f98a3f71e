//! Where the records live: slots, and the tables inside them. Nothing here runs a command.
//!
//! Begin with `slot.rs`, then read `base.rs` and `overlay.rs`.
//!
//! | module | holds |
//! |---|---|
//! | `slot`, `slots`, `by_slot`, `occupied` | the slots, and the order of their locks |
//! | `base`, `map`, `entropy` | the records that the log has applied |
//! | `layers`, `expiry_bounds` | a large slot in parts: by position, and by expiry |
//! | `overlay`, `overlay_count` | eventual writes that the log has not applied yet |
//! | `stage` | the writes of a running transaction |
//! | `view` | the records as a reader finds them |
//! | `key_order` | the sorted names that KEYRANGE uses |
//! | `loaded_values`, `garbage` | values on their way into memory, and out of it |

pub mod base;
pub mod by_slot;
pub mod entropy;
pub mod expiry_bounds;
pub mod garbage;
pub mod key_order;
pub mod layers;
pub mod loaded_values;
pub mod map;
mod occupied;
mod overlay;
pub mod overlay_count;
pub mod slot;
pub mod slots;
pub mod stage;
pub mod view;
