//! The arguments of commands on streams: options, ids and names.

use nodesync_base::values::{STREAM_NAME_LEN_MAX, StreamId};

use crate::prelude::*;

/// The words of a request that have not been read yet.
pub struct ArgReader<'a> {
    args: Args<'a>,
    at: usize,
}

impl<'a> ArgReader<'a> {
    /// The words from this one on.
    pub fn new(args: Args<'a>, at: usize) -> ArgReader<'a> {
        ArgReader { args, at }
    }

    /// True if the next word is this one, in upper or lower case.
    pub fn is_at(&self, name: &str) -> bool {
        self.len() > 0 && self.args.is(self.at, name)
    }

    /// Reads the next word if it is this one.
    pub fn flag(&mut self, name: &str) -> bool {
        self.option::<0>(name).is_some()
    }

    /// Reads the next word and its values, if it is this one and has them.
    pub fn option<const N: usize>(&mut self, name: &str) -> Option<[&'a [u8]; N]> {
        let first = (self.is_at(name) && self.len() > N).then_some(self.at + 1)?;
        self.at = first + N;
        Some(std::array::from_fn(|value| self.args.at(first + value)))
    }

    /// Reads this many ids. `error` is the reply if there are fewer words.
    pub fn ids(&mut self, count: u64, error: &'static str) -> Result<Vec<StreamId>, Reply> {
        let count = usize::try_from(count).ok().filter(|count| *count <= self.len());
        ids(self.take(count.ok_or_else(|| Reply::error(error))?))
    }

    /// A syntax error unless all words have been read.
    pub fn finish(&self) -> Result<(), Reply> {
        if self.len() == 0 { Ok(()) } else { Err(syntax_error()) }
    }
}

impl<'a> Iterator for ArgReader<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let word = self.args.rest(self.at).next()?;
        self.at += 1;
        Some(word)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.args.rest(self.at).size_hint()
    }
}

impl ExactSizeIterator for ArgReader<'_> {}

/// An error with the code `ERR`.
pub fn wrong<T>(text: &str) -> Result<T, Reply> {
    Err(Reply::error(format!("ERR {text}")))
}

/// The error for the next word, which is no option of this command.
pub fn unrecognized(command: &str, mut words: ArgReader<'_>) -> Reply {
    let word = excerpt(words.next().unwrap_or_default());
    Reply::error(format!("ERR Unrecognized {command} option '{word}'"))
}

/// An integer. A negative one is this error.
pub fn not_negative(word: &[u8], error: &str) -> Result<u64, Reply> {
    u64::try_from(integer(word)?).or_else(|_| wrong(error))
}

fn invalid() -> Reply {
    Reply::error("ERR Invalid stream ID specified as stream command argument")
}

/// An id, whose number is 0 if it has none.
pub fn id(word: &[u8]) -> Result<StreamId, Reply> {
    StreamId::parse(word, 0).ok_or_else(invalid)
}

/// Ids.
pub fn ids<'a>(words: impl Iterator<Item = &'a [u8]>) -> Result<Vec<StreamId>, Reply> {
    words.map(id).collect()
}

/// An id, `-` or `+`. `seq` is its number if it has none.
pub fn any_id(word: &[u8], seq: u64) -> Result<StreamId, Reply> {
    match word {
        b"-" => Ok(StreamId::MIN),
        b"+" => Ok(StreamId::MAX),
        _ => StreamId::parse(word, seq).ok_or_else(invalid),
    }
}

/// The first id of a range. `(` excludes the id after it.
pub fn start_id(word: &[u8]) -> Result<StreamId, Reply> {
    let Some(excluded) = word.strip_prefix(b"(") else { return any_id(word, 0) };
    id(excluded)?.next().ok_or_else(|| Reply::error("ERR invalid start ID for the interval"))
}

/// The last id of a range.
pub fn end_id(word: &[u8]) -> Result<StreamId, Reply> {
    let Some(excluded) = word.strip_prefix(b"(") else { return any_id(word, u64::MAX) };
    let excluded = StreamId::parse(excluded, u64::MAX).ok_or_else(invalid)?;
    excluded.previous().ok_or_else(|| Reply::error("ERR invalid end ID for the interval"))
}

/// The name of a group, a consumer, a producer or a message.
pub fn name(word: &[u8]) -> Result<&[u8], Reply> {
    match word.len() {
        ..=STREAM_NAME_LEN_MAX => Ok(word),
        len => Err(Reply::error(format!(
            "ERR name of {len} bytes is longer than {STREAM_NAME_LEN_MAX}"
        ))),
    }
}
