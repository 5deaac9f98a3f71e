//! Prepares requests for keys that another Raft group owns. The crate `groups` carries them out.
//!
//! | module | job |
//! |---|---|
//! | `forwarded` | decodes such a request once, to find the owners of its keys |
//! | `plan` | decides which commands of a pipeline travel together |
//! | `rendering` | says how the owner of a key may encode a long reply |
//! | `retry` | says why work has stopped, how long it waits, and which error ends it |

pub mod forwarded;
pub mod plan;
pub mod rendering;
pub mod retry;
