//! Queries through indexes: the search of documents, and of time series by their labels.

mod labels;
pub mod search;
mod search_cache;
mod search_in_multi;
pub mod search_memory;
mod temporary_indexes;
