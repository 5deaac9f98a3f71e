//! Vectors, and the index that finds the nearest ones.
//!
//! | module | holds |
//! |---|---|
//! | `options` | the options of a VECTOR field |
//! | `kernels`, `distance` | sums in a fixed order, the three metrics |
//! | `codes` | a vector in one byte for each dimension, and lower bounds for distances |
//! | `rows`, `table` | copy-on-write pages of rows; the vectors and their documents |
//! | `links`, `walk`, `layer`, `graph` | HNSW: lists, search, choice of links, nodes |
//! | `neighbours`, `search`, `index` | the best results, one query's plan, the index of a field |
//!
//! A library such as usearch does not serve here. A query keeps reading an old version of the index
//! while writes go on, and usearch has only one version, which it changes in place. Its kernels
//! differ between instruction sets, so two nodes could report different distances.

mod codes;
mod distance;
mod graph;
mod index;
mod kernels;
mod layer;
mod links;
mod neighbours;
mod options;
mod rows;
mod search;
mod table;
#[cfg(test)]
mod tests;
mod walk;

pub use distance::Vector;
pub use index::VectorIndex;
pub use neighbours::Neighbour;
pub use options::{Algorithm, ElementType, HnswOptions, Metric, VectorOptions};
