//! The results of the commands of search, as plain data. `protocol::search` gives them their shape.

use std::sync::Arc;

use bytes::Bytes;

use crate::codec::{ByteForm, Malformed, Reader, byte_form};
use crate::search::Error;
use crate::search::aggregate::{Aggregate, CursorRead, NamedRow};
use crate::search::expression::Datum;
use crate::search::index::{Misfits, Statistics};
use crate::search::schema::Definition;

/// The result of a command of search.
#[derive(Debug, PartialEq)]
pub enum SearchResponse {
    /// FT.SEARCH.
    Results(Results),
    /// FT.AGGREGATE.
    Aggregate(Aggregate),
    /// FT.AGGREGATE with WITHCURSOR, and FT.CURSOR READ.
    Cursor(CursorRead),
    /// FT.INFO.
    Info(Arc<Definition>, Figures),
    /// FT.TAGVALS, in ascending order.
    Tags(Vec<Bytes>),
    /// FT.EXPLAIN.
    Explanation(String),
    /// FT.EXPLAINCLI, which sends the same text line by line.
    ExplanationLines(String),
    /// FT._LIST.
    Names(Vec<Bytes>),
    /// The keys of an index's documents in ascending order, for FT.DROPINDEX with DD.
    Keys(Vec<Bytes>),
}

/// One page of the results of FT.SEARCH.
#[derive(Debug, PartialEq)]
pub struct Results {
    /// The number of matches on all pages.
    pub total: u64,
    /// The parts of each hit that the client has asked for.
    pub shown: Shown,
    /// The page.
    pub hits: Vec<Hit>,
}

/// The parts of a [`Hit`] that a reply has beside the key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Shown {
    /// WITHSCORES.
    pub score: bool,
    /// WITHPAYLOADS.
    pub payload: bool,
    /// WITHSORTKEYS.
    pub sort_key: bool,
    /// False after NOCONTENT or RETURN 0.
    pub fields: bool,
}

/// One document in the results of FT.SEARCH.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Hit {
    /// Its key.
    pub key: Bytes,
    /// Its score.
    pub score: f64,
    /// Its distance in a KNN query; 0 in any other.
    pub distance: f64,
    /// The value of PAYLOAD_FIELD.
    pub payload: Option<Bytes>,
    /// The value by which SORTBY orders it.
    pub sort_key: Option<Datum>,
    /// The fields that it has of those that the client has asked for.
    pub fields: NamedRow,
}

byte_form!(struct Hit { key, score, distance, payload, sort_key, fields });

/// The figures of FT.INFO. With several groups, the counts are sums over the groups.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Figures {
    /// The documents in the index.
    pub documents: u64,
    /// The different words of the TEXT fields.
    pub terms: u64,
    /// The words, stems, tags, numbers and vectors, each counted once for each document.
    pub postings: u64,
    /// The bytes of the words, tags, numbers and places.
    pub inverted_bytes: u64,
    /// The bytes of the vectors and their graphs.
    pub vector_bytes: u64,
    /// The bytes of the table of documents, without the documents.
    pub table_bytes: u64,
    /// For each field, the documents that are left out because of their value in it.
    pub misfits: Vec<Misfits>,
    /// The progress of the build, from 0 to 1.
    pub progress: f64,
    /// The open cursors on this index. The asked node puts in its own.
    pub cursors: u64,
    /// All open cursors of the asked node.
    pub all_cursors: u64,
}

byte_form!(struct Figures {
    documents, terms, postings, inverted_bytes, vector_bytes, table_bytes, misfits,
    progress, cursors, all_cursors
});

impl Figures {
    /// The figures of one group's index.
    pub(super) fn of(statistics: Statistics, progress: f64) -> Figures {
        Figures {
            documents: statistics.documents as u64,
            terms: statistics.terms as u64,
            postings: statistics.records as u64,
            inverted_bytes: statistics.inverted_bytes as u64,
            vector_bytes: statistics.vector_bytes as u64,
            table_bytes: statistics.table_bytes as u64,
            misfits: statistics.misfits,
            progress,
            ..Figures::default()
        }
    }

    /// Adds the figures of another group. The slowest group decides the progress.
    pub(super) fn add(&mut self, other: Figures) {
        for (sum, more) in [
            (&mut self.documents, other.documents),
            (&mut self.terms, other.terms),
            (&mut self.postings, other.postings),
            (&mut self.inverted_bytes, other.inverted_bytes),
            (&mut self.vector_bytes, other.vector_bytes),
            (&mut self.table_bytes, other.table_bytes),
        ] {
            *sum = sum.saturating_add(more);
        }
        self.misfits.iter_mut().zip(&other.misfits).for_each(|(sum, more)| sum.add(more));
        self.progress = self.progress.min(other.progress);
    }
}

impl Misfits {
    /// Adds those of another field or group. The lowest key stays, so the order does not matter.
    pub fn add(&mut self, other: &Misfits) {
        self.count = self.count.saturating_add(other.count);
        let firsts = [self.first.take(), other.first.clone()].into_iter().flatten();
        self.first = firsts.min_by(|a, b| a.0.cmp(&b.0));
    }
}

impl ByteForm for Misfits {
    fn put(&self, out: &mut Vec<u8>) {
        let first = self.first.as_ref().map(|(key, reason)| (key.clone(), reason.to_string()));
        (self.count as u64, first).put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Misfits, Malformed> {
        let (count, first) = <(u64, Option<(Bytes, String)>)>::take(reader)?;
        let first = first.map(|(key, reason)| (key, Error::new(reason)));
        Ok(Misfits { count: usize::try_from(count).unwrap_or(usize::MAX), first })
    }
}
