//! Queries of search, beside the clients' loops and the apply thread.
//!
//! ```text
//!  one group:  driver ─ ReadIndex ─▶ job: run, merge ─▶ reply
//!  several:    driver ─▶ groups: definition, then a job in each group ─▶ job: merge ─▶ reply
//! ```
//!
//! | file | idea |
//! |---|---|
//! | `job` | one piece of work for a thread of search, and its result |
//! | `readiness` | waits until an index has all that a query must see |
//! | `position` | whether later commands of a transaction change the result of its query |
//! | `results` | counts partials and replies as working memory |
//! | `upkeep`, `expiry` | a leader records which indexes fit; it drops idle temporary ones |
//! | `key_filter` | the keys that a user's patterns allow |
//!
//! The driver's part is `driver/searching.rs`, that of several groups `groups/scatter_search.rs`.
//! The commands themselves are in `commands/search`.

mod expiry;
mod job;
mod key_filter;
mod position;
mod readiness;
mod results;
mod upkeep;

pub use job::query_time;
pub use job::{SearchContext, SearchEnd, SearchJob, SearchProgress, cursor_time};
pub use readiness::{CutCheck, Share};
pub use results::admit_partial;
pub use upkeep::IndexUpkeep;
