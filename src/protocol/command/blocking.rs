//! BLPOP and its relatives: from arguments to the command that pops at once. The session lets
//! it wait, unless it is a part of a transaction.

use std::sync::Arc;
use std::time::Duration;

use crate::protocol::args::Args;
use crate::protocol::blocking_pop::BlockingPop;
use crate::protocol::command::collections::{across, pop_first};
use crate::protocol::command::spec::{Parsed, ParsedCommand};
use crate::protocol::command::{lists, streams};
use crate::protocol::reply::{Reply, ReplyShape};
use crate::protocol::work::Question;
use crate::types::{Across, Consistency, End};
use crate::values::Kind;

/// `BLPOP key … timeout`
pub fn blpop(args: Args<'_>) -> Parsed<'_> {
    pop(args, Kind::List, End::Left)
}

/// `BRPOP key … timeout`
pub fn brpop(args: Args<'_>) -> Parsed<'_> {
    pop(args, Kind::List, End::Right)
}

/// `BZPOPMIN key … timeout`
pub fn bzpopmin(args: Args<'_>) -> Parsed<'_> {
    pop(args, Kind::SortedSet, End::Left)
}

/// `BZPOPMAX key … timeout`
pub fn bzpopmax(args: Args<'_>) -> Parsed<'_> {
    pop(args, Kind::SortedSet, End::Right)
}

fn pop(args: Args<'_>, kind: Kind, end: End) -> Parsed<'_> {
    let last = args.count() - 1;
    patience(args.at(last))?;
    let keys = args.rest(1).take(last - 1).collect();
    shaped(across(Across::PopFirst { kind, keys, end, count: 1 }), ReplyShape::Popped)
}

/// `BLMPOP timeout numkeys key … <LEFT|RIGHT> [COUNT count]`
pub fn blmpop(args: Args<'_>) -> Parsed<'_> {
    many(args, Kind::List, ["left", "right"])
}

/// `BZMPOP timeout numkeys key … <MIN|MAX> [COUNT count]`
pub fn bzmpop(args: Args<'_>) -> Parsed<'_> {
    many(args, Kind::SortedSet, ["min", "max"])
}

fn many<'a>(args: Args<'a>, kind: Kind, ends: [&str; 2]) -> Parsed<'a> {
    let popped = shaped(across(pop_first(kind, args, 2, ends)?), ReplyShape::Listed)?;
    patience(args.at(1)).map(|_| popped)
}

/// `BLMOVE source destination <LEFT|RIGHT> <LEFT|RIGHT> timeout`
pub fn blmove(args: Args<'_>) -> Parsed<'_> {
    let parsed = lists::lmove(args)?;
    patience(args.at(5)).map(|_| parsed)
}

/// `BRPOPLPUSH source destination timeout`
pub fn brpoplpush(args: Args<'_>) -> Parsed<'_> {
    patience(args.at(3)).and_then(|_| lists::rpoplpush(args))
}

fn shaped(parsed: Parsed<'_>, shape: ReplyShape) -> Parsed<'_> {
    parsed.map(|parsed| ParsedCommand { shape, ..parsed })
}

/// The longest wait in seconds, fractions allowed; `None` for 0: for ever.
fn patience(word: &[u8]) -> Result<Option<Duration>, Reply> {
    let text = str::from_utf8(word).unwrap_or_default();
    let seconds = text.parse::<f64>().ok().filter(|seconds| !seconds.is_nan());
    let seconds =
        seconds.ok_or_else(|| Reply::error("ERR timeout is not a float or out of range"))?;
    let millis = (seconds * 1000.0).ceil();
    if millis < 0.0 {
        return Err(Reply::error("ERR timeout is negative"));
    }
    // Redis cannot add a longer time to its clock.
    if millis > i64::MAX as f64 / 2.0 {
        return Err(Reply::error("ERR timeout is out of range"));
    }
    Ok((millis > 0.0).then(|| Duration::from_millis(millis as u64)))
}

/// The question that lets a command wait. `timeout` is the word with its time-out.
pub fn question(
    pop: BlockingPop,
    shape: ReplyShape,
    timeout: &[u8],
    consistency: Consistency,
) -> Result<Question, Reply> {
    let patience = match shape {
        ReplyShape::Streams => streams::patience(timeout)?,
        _ => patience(timeout)?,
    };
    let pop = Arc::new(pop);
    Ok(Question::Pop { pop, patience, is_strong: consistency == Consistency::Strong })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_out_is_read_as_redis_reads_it() {
        let millis = |text: &str| patience(text.as_bytes()).map(|it| it.map(|it| it.as_millis()));
        for (text, expected) in [("0", None), ("0.0", None), ("-0.0001", None), ("1", Some(1_000))]
        {
            assert_eq!(millis(text), Ok(expected), "{text}");
        }
        assert_eq!(millis("0.0001"), Ok(Some(1)), "it is rounded up");
        assert_eq!(millis("1e3"), Ok(Some(1_000_000)));
        for (text, error) in [
            ("x", "timeout is not a float or out of range"),
            ("", "timeout is not a float or out of range"),
            ("nan", "timeout is not a float or out of range"),
            ("-1", "timeout is negative"),
            ("1e300", "timeout is out of range"),
            ("inf", "timeout is out of range"),
        ] {
            assert_eq!(millis(text), Err(Reply::error(format!("ERR {error}"))), "{text}");
        }
    }
}
