//! An index: a pure function of its definition, the records and the time.
//!
//! It holds a share of each document's record, so a query reads index and documents at one point in
//! time. It keeps no list of a document's terms: a change derives the old values from the old
//! record again, and touches only those that differ. A removal frees its memory at once.
//!
//! The numbers of documents depend on a node's history, and no answer depends on them: ties are
//! broken by key, and a score is summed in the order of the query and of the dictionary.
//!
//! | file | holds |
//! |---|---|
//! | `contents` | the whole, and how a record enters and leaves |
//! | `table` | the records by number, key, slot and expiry |
//! | `fields`, `numbers` | the tags, numbers, places and vectors of one field |
//! | `words`, `postings` | the inverted index of all TEXT fields; the list of one word |
//! | `options`, `reads` | the arguments of a query; the questions that an index answers |
//! | `evaluation`, `patterns` | from a query to a set; from a pattern to words |
//! | `literals` | the phrases that only the text of a document can confirm |
//! | `shapes` | the conditions on points and polygons |
//! | `cursor`, `scores` | the terms and positions in one document; the scorers |
//! | `explanation`, `profiling` | the text of EXPLAINSCORE; the parts of a query in FT.PROFILE |
//! | `spelling` | the words that are spelled like a given one |
//! | `matches` | the result, and its first documents in an order |
//! | `save`, `load` | the index in a file, and the part of it that still fits the records |

mod contents;
mod cursor;
mod evaluation;
mod explanation;
mod fields;
mod literals;
mod load;
mod matches;
mod numbers;
mod options;
mod patterns;
mod postings;
mod profiling;
mod reads;
mod save;
mod scores;
mod shapes;
mod spelling;
mod table;
#[cfg(test)]
mod tests;
mod words;

pub use contents::{Index, Numbering};
pub use load::{IndexLoader, LoadSource};
pub use matches::{Match, Matches, Order};
pub use options::{KeyScope, MayRead, Normalization, Options, Scorer};
pub use patterns::Matcher;
pub(super) use postings::{put_varint, take_varint};
pub use reads::{Misfits, Statistics};
pub use spelling::SimilarWord;
