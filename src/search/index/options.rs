//! What a query says beside its tree.

use bytes::Bytes;
use nodesync_base::types::groups::SlotSet;

use crate::schema::Language;
use crate::words::is_keyword;

/// Says whether a user may read a key.
pub type MayRead<'a> = &'a dyn Fn(&[u8]) -> bool;

/// The keys that a query may find. It applies before counts and before KNN. The default is all.
#[derive(Clone, Copy, Default)]
pub struct KeyScope<'a> {
    /// Only the keys of these slots.
    pub slots: Option<&'a SlotSet>,
    /// Only the keys for which this is true.
    pub may_read: Option<MayRead<'a>>,
    /// The id of the log that has written the keys, for [`Cutoffs`](crate::Cutoffs).
    pub log: u64,
}

/// The options of a query that decide its matches and their scores.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Options {
    /// SCORER. `None` saves the work, and every score is 0.
    pub scorer: Option<Scorer>,
    /// The suffix of BM25STD.
    pub normalization: Normalization,
    /// True for the BM25STD of Redis 8, in which `b` is 0.75 and a tag counts nothing.
    pub scores_as_redis_8: bool,
    /// True if the matches can name their terms, and explain their scores.
    pub keeps_terms: bool,
    /// True if ties of scores and distances are in the order of the keys' lengths first.
    pub shorter_keys_first: bool,
    /// INKEYS.
    pub in_keys: Option<Vec<Bytes>>,
    /// VERBATIM: words are not stemmed.
    pub is_verbatim: bool,
    /// SLOP: the most other words between the parts of each intersection.
    pub slop: Option<u32>,
    /// INORDER: the parts of each intersection must occur in their order.
    pub in_order: bool,
    /// LANGUAGE; `None` for that of the index.
    pub language: Option<Language>,
    /// PAYLOAD, for the scorer HAMMING.
    pub payload: Option<Bytes>,
}

/// A function that maps the scores of BM25STD to the range from 0 to 1, and keeps their order.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Normalization {
    /// The scores stay as they are.
    #[default]
    None,
    /// BM25STD.TANH: `tanh(score / factor)`.
    Tanh(f64),
    /// BM25STD.NORM: a division by the highest score in all groups. So the merge does it.
    ByHighest,
}

/// A function that ranks matches. `scores.rs` has the formulas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are Redis's")]
pub enum Scorer {
    #[default]
    TfIdf,
    TfIdfDocNorm,
    Bm25,
    Bm25Std,
    DisMax,
    DocScore,
    Hamming,
}

impl Scorer {
    /// All scorers with their names.
    pub const ALL: [(Scorer, &'static str); 7] = [
        (Scorer::TfIdf, "TFIDF"),
        (Scorer::TfIdfDocNorm, "TFIDF.DOCNORM"),
        (Scorer::Bm25, "BM25"),
        (Scorer::Bm25Std, "BM25STD"),
        (Scorer::DisMax, "DISMAX"),
        (Scorer::DocScore, "DOCSCORE"),
        (Scorer::Hamming, "HAMMING"),
    ];

    /// The scorer with this name, in upper or lower case.
    pub fn named(name: &[u8]) -> Option<Scorer> {
        Scorer::ALL.iter().find(|it| is_keyword(name, it.1)).map(|it| it.0)
    }
}
