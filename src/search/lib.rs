//! Search: the definitions of indexes, indexes as data structures, and the queries that read them.
//! All of it is pure. The store feeds the indexes (`store/indexes`), and the node's threads run the
//! queries. The FT commands are in `commands/search`.
//!
//! Begin with [`Definition`], then follow a document into [`Index::put`] and a [`Query`] into
//! [`Index::find`].
//!
//! | module | holds |
//! |---|---|
//! | `error` | the text of a refusal, and the failure of an index |
//! | `budget` | the limits of time and memory of one query, or of indexing one document |
//! | `profile` | the counts and times of FT.PROFILE |
//! | `expression` | the language of APPLY and FILTER |
//! | `aggregate` | the pipeline of FT.AGGREGATE and FT.HYBRID, and cursors |
//! | `shared` | copy-on-write containers |
//! | `cache_file` | the checksummed frames in which an index is saved |
//! | `text`, `phonetic` | the tokenizer; the sound of a word |
//! | `word_pairs` | the synonyms of an index, or a dictionary |
//! | `cutoffs` | the versions that tell older documents from newer ones in each group |
//! | `document` | the values of a hash or a JSON document |
//! | `index` | the index, the evaluation of a query, and scores |
//! | `labels` | the index of the labels of time series, and its filters |
//! | `vector` | vectors, their distances, and the FLAT and HNSW indexes |
//! | `shape` | points and polygons, and their relations |
//! | `words` | the reader of a command's arguments |
//! | `schema` | the definition of an index, and the words of FT.CREATE |
//! | `query` | the query language: its tree, its parser, FT.EXPLAIN |
//! | `catalog` | all definitions, their aliases, and the dictionaries |

#![warn(clippy::unwrap_used)]

pub mod aggregate;
mod budget;
mod cache_file;
mod catalog;
mod cutoffs;
pub mod document;
mod error;
pub mod expression;
pub mod index;
pub mod labels;
mod phonetic;
mod profile;
pub mod query;
pub mod schema;
pub mod shape;
pub mod shared;
#[cfg(any(test, feature = "test-support"))]
pub mod testing;
pub mod text;
pub mod vector;
mod word_pairs;
pub mod words;

pub use aggregate::Cursors;
pub use budget::{Budget, MemoryRefusal};
pub use catalog::{Catalog, Lease};
pub use cutoffs::Cutoffs;
pub use error::{Error, IndexFailure};
pub use index::{Index, KeyScope};
pub use profile::{Profile, ProfileEntry, ProfileMark};
pub use query::Query;
pub use schema::Definition;
pub use word_pairs::WordPairs;
