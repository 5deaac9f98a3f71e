//! The indexes of search. The log holds only their definitions. Each node derives the indexes from
//! its records, so they are in no snapshot and no digest, and no entry reads them.
//!
//! ```text
//!  hook ─▶ Feeder ─ after each entry ─▶ Backlog ─▶ Builder ─▶ IndexVersion ─▶ query
//!          └─────── the writer ────────┘          └ the thread `index`, or a query ┘
//! ```
//!
//! | file | idea |
//! |---|---|
//! | `feeder` | the writer's side: collects the records of an entry |
//! | `backlog` | the changes that an index does not have yet |
//! | `activity` | which indexes have work; the sums of all others |
//! | `builder` | brings these changes into an index, turn by turn |
//! | `documents` | loads cold documents, and keeps them resident |
//! | `survey` | adds up the cold documents of a build before it loads any |
//! | `build_limit` | decides whether a build with cold documents fits |
//! | `fit_report`, `retry` | what a leader records of that; when a failed build is repeated |
//! | `growth` | predicts the memory for the documents that an index does not have yet |
//! | `relocation` | lets defragmentation move the documents and the indexes |
//! | `stack` | the records that wait for a builder |
//! | `shared` | the indexes as all threads see them |
//! | `cache`, `cache_load`, `saver` | the files of indexes; their use; when they are written |
//! | `labels`, `series_snapshot` | the labels of time series; the rules below do not apply |
//!
//! **The writer never waits for an index.** It only adds records to backlogs, of each key the
//! latest one. A query first brings the backlog into its index, so it misses no applied write
//! however far the background thread lags. Then it takes a share of the index, which is copied on
//! write, and runs without any lock.
//!
//! **A query sees whole entries.** A backlog always ends with an entry, and a version is handed out
//! only once it has all of a backlog. The index shares the records of its documents, so their
//! content is of the same entry.
//!
//! **One mechanism reads existing keys.** A new definition, a snapshot, a flush and a move of slots
//! all *reload* slots: the index drops their documents, and reads shares of the slots as they were
//! after that entry.
//!
//! **The cache never changes an answer.** A build of all slots first loads the index's file, and
//! keeps the documents whose digests equal those of the records. Then it reads the slots as always,
//! and skips the records that the index has.
//!
//! **Memory never changes an answer.** A document reserves working memory before it goes in. If it
//! gets none, the index waits at that document, and hands out no later version.
//!
//! **Writes do not outrun the memory.** The documents in a backlog count with the memory that their
//! index is expected to need. A leader holds back writes while twice that may not fit into the
//! member with the least memory.
//!
//! **An index fails alone.** After a panic, or if its cold documents do not fit into the memory,
//! the node discards its copy of that index, and its queries get an error. The records, the other
//! indexes and the other nodes are not affected. An index that has lacked memory is built again
//! once there is more.

mod activity;
mod backlog;
mod build_limit;
mod builder;
mod cache;
mod cache_load;
mod documents;
mod feeder;
mod fit_report;
mod growth;
mod labels;
mod relocation;
mod retry;
mod saver;
mod series_snapshot;
mod shared;
mod stack;
mod survey;
#[cfg(test)]
mod tests;

pub use backlog::LogPosition;
pub(super) use build_limit::BuildLimits;
pub use builder::{IndexVersion, Lag};
pub use cache::{CacheFiles, CacheStats, FillFile};
pub use documents::ResidentDocuments;
pub(super) use feeder::Feeder;
pub use fit_report::FitReport;
pub(super) use labels::LabelFeeder;
pub(super) use relocation::DocumentMoves;
pub use saver::{CacheSaver, SaveContext};
pub use series_snapshot::SeriesSnapshot;
pub use shared::{DerivedIndex, Indexes, WriteWindow};
