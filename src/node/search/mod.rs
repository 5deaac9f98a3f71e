//! The threads of search. They start with the first index or query, so a node without one has none.
//!
//! | file | idea |
//! |---|---|
//! | `queries` | the threads `search-i` run the jobs of clients and of other groups |
//! | `indexer` | the thread `index` builds indexes, and keeps them up to date |
//! | `cache` | the thread `index-cache` saves indexes for the next start |

pub mod cache;
pub mod indexer;
pub mod queries;
