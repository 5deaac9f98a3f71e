//! Loads values that tiering has moved to the disk, before a command needs them.
//!
//! | module | job |
//! |---|---|
//! | `load_wait` | lets a write or a reply wait for the memory of its values |
//! | `write_loads` | loads the cold values of a write before it is proposed |

pub mod load_wait;
pub mod write_loads;
