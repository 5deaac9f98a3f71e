//! Counts error replies by their code, such as `ERR` or `WRONGTYPE`, for `INFO errorstats`.
//!
//! The code is the first word of the error. A script chooses that word, and some other errors begin
//! with a name. Such a word is one user's data, and all users may read INFO. So an error counts as
//! `ERR` unless the server itself has its code.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use nodesync_base::allocations::Retained;

/// The codes of the server's errors that are no constant texts: those with a number or a name, and
/// those that a script or another node passes on.
const CODES: &str = "ASK BUSY BUSYGROUP BUSYKEY CLUSTERDOWN CMS: COMPACTED CROSSSLOT DENIED ERR \
    EXECABORT IDONTKNOW INVALIDOBJ IOERR LOADING MASTERDOWN MISCONF MOVED NOAUTH NOGOODSLAVE \
    NOGROUP NOMASTERLINK NOPERM NOPROTO NOQUORUM NOSCRIPT NOTBUSY OOM READONLY REDIRECT \
    STALEREVISION TESTFAILED TRYAGAIN TSDB: TopK: UNBLOCKED UNKNOWN WRONGPASS WRONGTYPE";

/// The most other first words that are remembered, so that each is reported once.
const WORDS_MAX: usize = 128;

/// The memory of a full table. No memory limit includes it.
const BYTES_MAX: usize = 48 << 10;

/// The errors of a node's clients.
#[derive(Debug, Default)]
pub struct ErrorCounts {
    counts: BTreeMap<String, u64>,
    /// The first words of the errors that were counted as `ERR`.
    words: BTreeSet<String>,
    retained: Retained,
}

impl ErrorCounts {
    /// Adds the errors of [`CommandStats`](nodesync_protocol::CommandStats). Returns the new first
    /// words that have counted as `ERR`, for the node's log.
    pub fn add<'a>(&mut self, errors: &'a [(Cow<'static, str>, u64)]) -> Vec<&'a str> {
        let mut new_words = Vec::new();
        for (word, count) in errors {
            let is_code =
                matches!(word, Cow::Borrowed(_)) || CODES.split(' ').any(|code| code == word);
            let is_new = !is_code && self.words.len() < WORDS_MAX && !self.words.contains(&**word);
            new_words.extend(is_new.then_some(&**word));
            self.retained.follow(|| {
                self.words.extend(is_new.then(|| word.to_string()));
                let code = if is_code { word } else { "ERR" };
                *self.counts.entry(code.to_owned()).or_default() += count;
            });
        }
        self.retained.check(0, BYTES_MAX, "the table of errors");
        new_words
    }

    /// The number of replies with each code.
    pub fn by_code(&self) -> &BTreeMap<String, u64> {
        &self.counts
    }
}
