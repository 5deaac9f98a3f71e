//! What a family of sketches states about itself, and the shared keys, measures and formats.

use nodesync_base::values::bloom::Bloom;
use nodesync_base::values::sketch::{BadChunk, COPIED_PER_WORD, DEPTH_MAX, Layout, Loadable};
use nodesync_base::values::{Listed, ValueType};

use crate::prelude::*;

pub const LEVEL: Level = Level(Bloom::LEVEL);

/// The work to read a word that is in the cache, and the further work if it is not.
pub const PROBE_WORK: u64 = 16;
const CACHE_MISS_WORK: u64 = 48;

/// The work to change a word, with the digests of the old one and of the new one.
pub const WRITE_WORK: u64 = 128;

/// A command with more items needs an estimate of its work.
const SHORT_COUNT_MAX: usize = 16;

/// The arguments of the command that creates a sketch of this type.
pub type OptionsOf<T> = <<T as Loadable>::Layout as Layout>::Options;

/// A type of sketch with the errors and events of its commands.
pub trait Family: Loadable + Listed {
    /// The error for a missing key.
    const NOT_FOUND: &'static str;

    /// The error for creating a sketch that exists.
    const EXISTS: &'static str;

    /// The error for creating one that is too large.
    const BEYOND_LIMITS: &'static str;

    /// The error for an invalid header.
    const BAD_HEADER: &'static str;

    /// The event of a loaded chunk.
    const LOAD_EVENT: &'static str;

    /// The error for a chunk that an existing sketch has refused.
    fn chunk_error(iterator: u64, bad: BadChunk) -> &'static str;

    /// Reports a new sketch. CHANGES gets the command that reserves it, not its zeros.
    fn propagate_new(options: OptionsOf<Self>, propagation: &mut Propagation<'_>);
}

/// The cost flags for a command with this many items.
pub fn flags_of(count: usize) -> CostFlags {
    if count > SHORT_COUNT_MAX { LONG } else { CHEAP }
}

/// The most work to read this many words at scattered positions.
pub fn work_to_probe(words: u64, estimate: &Estimate<'_, impl Sizes>) -> u64 {
    words * (PROBE_WORK + estimate.at_worst(CACHE_MISS_WORK))
}

/// The most bytes that a change of this many words copies: another version may share their pages.
pub fn copied_by(words: u64, size: Size) -> u64 {
    size.weight.min(words.saturating_mul(COPIED_PER_WORD as u64))
}

/// The most rows of a count-min sketch or a top-k of this size. The key may have another type.
pub fn depth_max(size: Size) -> u64 {
    size.count.min(DEPTH_MAX)
}

/// The size of a sketch; zero for one that cannot be created.
pub fn size_of_sketch(layout: Option<&impl Layout>) -> Size {
    layout.map_or(Size::default(), |it| Size {
        len: 0,
        count: it.count() as u64,
        weight: it.memory() as u64,
    })
}

/// Calls `read` with the sketch at a key, which must exist.
pub fn read_sketch<T: Family>(
    keys: &impl Records,
    key: &[u8],
    is_bulk: bool,
    read: impl FnOnce(&T) -> Outcome,
) -> Ran {
    keys.read_value(key, is_bulk, |held| held.map_or_else(|| error(T::NOT_FOUND), read))
}

/// The command for an invalid argument that Redis reads only after it has found the sketch. `info`
/// reads the key, and its error comes first.
pub fn invalid<'a>(info: impl Into<Command<'a>>, error: &'static str) -> Parsed<'a> {
    parsed(info, ReplyShape::Late(error, Keyless::Same))
}

/// A positive integer, or this error.
pub fn positive(word: &[u8], error: &'static str) -> Result<u64, Reply> {
    parse_integer(word).filter(|it| *it > 0).map(i64::cast_unsigned).ok_or(Reply::error(error))
}

/// A format for one answer for each item: 1 or 0, in RESP3 true or false.
pub fn booleans(outcome: Outcome) -> Reply {
    match outcome {
        Outcome::Integer(answer) => Reply::Boolean(answer > 0),
        outcome => Reply::of_nested(outcome, booleans),
    }
}

/// The outcome for the only item of a command.
pub fn only(outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::All(mut answers) => answers.pop().unwrap_or(Outcome::Nil),
        outcome => outcome,
    }
}

/// A format for the answer for the only item.
pub fn boolean(outcome: Outcome) -> Reply {
    booleans(only(outcome))
}

/// The reply to an INFO: a map from these names to the figures of an `All`.
pub fn figures(names: &[&'static str], outcome: Outcome) -> Reply {
    let Outcome::All(figures) = outcome else { return Reply::of(outcome) };
    let names = names.iter().copied().map(Reply::Simple);
    Reply::Map(names.zip(figures.into_iter().map(Reply::of)).collect())
}

/// The outcome with another error for a key of the wrong type.
pub fn wrong_type_as(text: &str, outcome: Outcome) -> Outcome {
    if outcome == Outcome::Failed(Failure::WrongType) { error(text) } else { outcome }
}
