//! What the state remembers of applied proposals.
//!
//! Begin with `requests.rs`.
//!
//! | module | holds |
//! |---|---|
//! | `requests` | their ids, so that a second copy is dropped |
//! | `completions` | how they have ended, for pipelined proposals that depend on them |

pub mod completions;
pub mod requests;
