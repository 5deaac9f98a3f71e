//! Search queries (FT.SEARCH and its relatives) may take long, so they run on search threads, apart
//! from the event loops and the apply thread.
//!
//! ```text
//!  one group:  connection ─ ReadIndex ─▶ job: run, merge ─▶ reply
//!  several:    connection ─▶ groups: definition, then a job in each group ─▶ job: merge ─▶ reply
//! ```
//!
//! | file | idea |
//! |---|---|
//! | `job` | runs a query on a search thread, within limits of time and memory |
//! | `readiness` | waits until an index has all that a query must see |
//! | `position` | whether later commands of a transaction change the result of its query |
//! | `results` | counts partials and replies as working memory |
//! | `upkeep`, `expiry` | a leader records which indexes fit; it drops idle temporary ones |
//! | `key_filter` | the keys that a user's patterns allow |
//!
//! A *group* is a Raft group, and a *partial* its result for its own slots. The connection's part
//! is `connection/waits/searching.rs`, and `scatter_search.rs` in the crate `groups` asks several
//! groups. The commands themselves are in `commands/search`.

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
