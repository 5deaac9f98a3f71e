//! Ranges of sorted sets: ZRANGE with all its options, and the older commands, whose names have
//! them.

use crate::protocol::args::Args;
use crate::protocol::command::collections::{across, ask, integer};
use crate::protocol::command::errors::syntax_error;
use crate::protocol::command::spec::Parsed;
use crate::protocol::reply::Reply;
use crate::types::{Across, Limit, NameBound, Query, Shown, Span};
use crate::values::Kind::SortedSet;
use crate::values::Score;

/// What the bounds of a range are.
#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Name,
}

/// A range as a command asks for it.
struct Range<'a> {
    span: Span<'a>,
    is_reversed: bool,
    limit: Limit,
    shown: Shown,
}

/// `ZRANGE key start stop [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES]`
pub fn zrange(args: Args<'_>) -> Parsed<'_> {
    show(args, None, None)
}

/// `ZREVRANGE key start stop [WITHSCORES]`
pub fn zrevrange(args: Args<'_>) -> Parsed<'_> {
    show(args, Some(By::Rank), Some(true))
}

/// `ZRANGEBYSCORE key min max [WITHSCORES] [LIMIT offset count]`
pub fn zrangebyscore(args: Args<'_>) -> Parsed<'_> {
    show(args, Some(By::Score), Some(false))
}

/// `ZREVRANGEBYSCORE key max min [WITHSCORES] [LIMIT offset count]`
pub fn zrevrangebyscore(args: Args<'_>) -> Parsed<'_> {
    show(args, Some(By::Score), Some(true))
}

/// `ZRANGEBYLEX key min max [LIMIT offset count]`
pub fn zrangebylex(args: Args<'_>) -> Parsed<'_> {
    show(args, Some(By::Name), Some(false))
}

/// `ZREVRANGEBYLEX key max min [LIMIT offset count]`
pub fn zrevrangebylex(args: Args<'_>) -> Parsed<'_> {
    show(args, Some(By::Name), Some(true))
}

fn show(args: Args<'_>, by: Option<By>, is_reversed: Option<bool>) -> Parsed<'_> {
    let Range { span, is_reversed, limit, shown } = range(args, 2, by, is_reversed)?;
    ask(SortedSet, args, Query::Span { span: span.into(), is_reversed, limit, shown })
}

/// `ZRANGESTORE dst src min max [BYSCORE|BYLEX] [REV] [LIMIT offset count]`
pub fn zrangestore(args: Args<'_>) -> Parsed<'_> {
    let Range { span, is_reversed, limit, .. } = range(args, 3, None, None)?;
    let (from, to, span) = (args.at(2), args.at(1), span.into());
    across(Across::StoreSpan { from, to, span, is_reversed, limit })
}

/// The range with its bounds at word `at`, and the options behind them. A command whose name says
/// the order or the bounds does not take the options for them.
fn range<'a>(
    args: Args<'a>,
    at: usize,
    by: Option<By>,
    is_reversed: Option<bool>,
) -> Result<Range<'a>, Reply> {
    // ZRANGESTORE has the key to store at before all others, and shows no scores.
    let stores = at > 2;
    let (mut chosen, mut order, mut limit, mut shown) = (by, is_reversed, (0, -1), Shown::Names);
    let mut index = at + 2;
    while index < args.count() {
        if !stores && args.is(index, "withscores") {
            shown = Shown::Pairs;
        } else if args.is(index, "limit") && index + 2 < args.count() {
            limit = (integer(args.at(index + 1))?, integer(args.at(index + 2))?);
            index += 2;
        } else if order.is_none() && args.is(index, "rev") {
            order = Some(true);
        } else if chosen.is_none() && args.is(index, "bylex") {
            chosen = Some(By::Name);
        } else if chosen.is_none() && args.is(index, "byscore") {
            chosen = Some(By::Score);
        } else {
            return Err(syntax_error());
        }
        index += 1;
    }
    let (by, is_reversed) = (chosen.unwrap_or(By::Rank), order.unwrap_or(false));
    if by == By::Rank && limit.1 != -1 {
        return Err(Reply::error(
            "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
        ));
    }
    if by == By::Name && shown == Shown::Pairs {
        return Err(Reply::error(
            "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
        ));
    }
    let (first, last) = (args.at(at), args.at(at + 1));
    let (min, max) = if is_reversed { (last, first) } else { (first, last) };
    let span = match by {
        By::Rank => Span::Places(integer(first)?, integer(last)?),
        By::Score => between_scores(min, max)?,
        By::Name => between_names(min, max)?,
    };
    // Behind a negative offset there is nothing, and a negative count takes everything.
    let limit = match by {
        By::Rank => Limit::default(),
        _ => Limit {
            skip: u64::try_from(limit.0).unwrap_or(u64::MAX),
            take: u64::try_from(limit.1).ok(),
        },
    };
    Ok(Range { span, is_reversed, limit, shown })
}

/// The span between two scores; `(` before one leaves it out.
pub fn between_scores<'a>(min: &[u8], max: &[u8]) -> Result<Span<'a>, Reply> {
    let bound = |word: &[u8]| {
        let (word, is_left_out) = match word.strip_prefix(b"(") {
            Some(rest) => (rest, true),
            None => (word, false),
        };
        // Redis reads an empty word as 0, and a number that is too large as infinity.
        let text = str::from_utf8(word).ok()?.trim_ascii_start();
        let number = if word.is_empty() { Some(0.0) } else { text.parse().ok() };
        Some((Score::new(number?)?, is_left_out))
    };
    match (bound(min), bound(max)) {
        (Some(min), Some(max)) => Ok(Span::Scores(min, max)),
        _ => Err(Reply::error("ERR min or max is not a float")),
    }
}

/// The span between two members: `[` before one includes it, `(` leaves it out.
pub fn between_names<'a>(min: &'a [u8], max: &'a [u8]) -> Result<Span<'a>, Reply> {
    Ok(Span::Names(name_bound(min)?, name_bound(max)?))
}

/// One bound of such a span.
pub fn name_bound(word: &[u8]) -> Result<NameBound<'_>, Reply> {
    match word {
        b"-" => Ok(NameBound::Lowest),
        b"+" => Ok(NameBound::Highest),
        [b'[', name @ ..] => Ok(NameBound::At(name, false)),
        [b'(', name @ ..] => Ok(NameBound::At(name, true)),
        _ => Err(Reply::error("ERR min or max not valid string range item")),
    }
}
