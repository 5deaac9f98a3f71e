//! Commands on sorted sets: from arguments to a [`Command`](crate::types::Command).

mod join;
mod range;

use crate::protocol::args::Args;
use crate::protocol::command::collections::{self, across, ask, edit, integer, optional_count};
use crate::protocol::command::errors::{syntax_error, wrong_count};
use crate::protocol::command::spec::Parsed;
use crate::protocol::reply::{Reply, ReplyShape};
use crate::types::{CollectionEdit, End, Query, ScoredWhen, Shown, Span};
use crate::values::Kind::SortedSet;
use crate::values::Score;

pub use join::{zdiff, zdiffstore, zinter, zintercard, zinterstore, zunion, zunionstore};
pub use range::{
    name_bound, zrange, zrangebylex, zrangebyscore, zrangestore, zrevrange, zrevrangebylex,
    zrevrangebyscore,
};

use range::{between_names, between_scores};

fn score(word: &[u8]) -> Result<Score, Reply> {
    Score::parse(word).ok_or_else(|| Reply::error("ERR value is not a valid float"))
}

/// `ZADD key [NX|XX] [GT|LT] [CH] [INCR] score member …`
pub fn zadd(args: Args<'_>) -> Parsed<'_> {
    let (mut when, mut counts_changes, mut increments) = (ScoredWhen::default(), false, false);
    let mut first = 2;
    while first < args.count() {
        let option = ["nx", "xx", "gt", "lt", "ch", "incr"].map(|name| args.is(first, name));
        let Some(option) = option.iter().position(|is_it| *is_it) else { break };
        *[
            &mut when.absent,
            &mut when.present,
            &mut when.greater,
            &mut when.less,
            &mut counts_changes,
            &mut increments,
        ][option] = true;
        first += 1;
    }
    let words = args.count() - first;
    if words == 0 || !words.is_multiple_of(2) {
        return Err(syntax_error());
    }
    if when.absent && when.present {
        return Err(Reply::error("ERR XX and NX options at the same time are not compatible"));
    }
    if [when.absent, when.greater, when.less].into_iter().filter(|is_set| *is_set).count() > 1 {
        let text = "ERR GT, LT, and/or NX options at the same time are not compatible";
        return Err(Reply::error(text));
    }
    if increments && words > 2 {
        return Err(Reply::error("ERR INCR option supports a single increment-element pair"));
    }
    let member = |at: usize| Ok((score(args.at(at))?, args.at(at + 1)));
    let members = (first..args.count()).step_by(2).map(member).collect::<Result<_, Reply>>()?;
    edit(args, CollectionEdit::SetScores { members, when, counts_changes, increments })
}

/// `ZINCRBY key increment member`
pub fn zincrby(args: Args<'_>) -> Parsed<'_> {
    let (members, when) = (vec![(score(args.at(2))?, args.at(3))], ScoredWhen::default());
    let (counts_changes, increments) = (false, true);
    edit(args, CollectionEdit::SetScores { members, when, counts_changes, increments })
}

/// `ZREM key member …`
pub fn zrem(args: Args<'_>) -> Parsed<'_> {
    edit(args, CollectionEdit::Remove { kind: SortedSet, names: args.rest(2).collect() })
}

/// `ZREMRANGEBYRANK key start stop`
pub fn zremrangebyrank(args: Args<'_>) -> Parsed<'_> {
    let span = Span::Places(integer(args.at(2))?, integer(args.at(3))?);
    edit(args, CollectionEdit::RemoveSpan { span: span.into() })
}

/// `ZREMRANGEBYSCORE key min max`
pub fn zremrangebyscore(args: Args<'_>) -> Parsed<'_> {
    edit(args, CollectionEdit::RemoveSpan { span: between_scores(args.at(2), args.at(3))?.into() })
}

/// `ZREMRANGEBYLEX key min max`
pub fn zremrangebylex(args: Args<'_>) -> Parsed<'_> {
    edit(args, CollectionEdit::RemoveSpan { span: between_names(args.at(2), args.at(3))?.into() })
}

/// `ZPOPMIN key [count]`
pub fn zpopmin(args: Args<'_>) -> Parsed<'_> {
    pop(args, End::Left)
}

/// `ZPOPMAX key [count]`
pub fn zpopmax(args: Args<'_>) -> Parsed<'_> {
    pop(args, End::Right)
}

fn pop(args: Args<'_>, end: End) -> Parsed<'_> {
    edit(args, CollectionEdit::PopScored { end, count: optional_count(args, syntax_error)? })
}

/// `ZMPOP numkeys key … <MIN|MAX> [COUNT count]`
pub fn zmpop(args: Args<'_>) -> Parsed<'_> {
    let mut parsed = across(collections::pop_first(SortedSet, args, 1, ["min", "max"])?)?;
    parsed.shape = ReplyShape::Listed;
    Ok(parsed)
}

/// `ZCARD key`
pub fn zcard(args: Args<'_>) -> Parsed<'_> {
    ask(SortedSet, args, Query::Count)
}

/// `ZCOUNT key min max`
pub fn zcount(args: Args<'_>) -> Parsed<'_> {
    ask(SortedSet, args, Query::CountSpan { span: between_scores(args.at(2), args.at(3))?.into() })
}

/// `ZLEXCOUNT key min max`
pub fn zlexcount(args: Args<'_>) -> Parsed<'_> {
    ask(SortedSet, args, Query::CountSpan { span: between_names(args.at(2), args.at(3))?.into() })
}

/// `ZSCORE key member`
pub fn zscore(args: Args<'_>) -> Parsed<'_> {
    ask(SortedSet, args, Query::Get { name: args.at(2) })
}

/// `ZMSCORE key member …`
pub fn zmscore(args: Args<'_>) -> Parsed<'_> {
    ask(SortedSet, args, Query::GetMany { names: args.rest(2).collect() })
}

/// `ZRANK key member [WITHSCORE]`
pub fn zrank(args: Args<'_>) -> Parsed<'_> {
    rank(args, false, "zrank")
}

/// `ZREVRANK key member [WITHSCORE]`
pub fn zrevrank(args: Args<'_>) -> Parsed<'_> {
    rank(args, true, "zrevrank")
}

fn rank<'a>(args: Args<'a>, is_reversed: bool, name: &str) -> Parsed<'a> {
    let with_score = match args.count() {
        3 => false,
        4 if args.is(3, "withscore") => true,
        4 => return Err(syntax_error()),
        _ => return Err(wrong_count(name)),
    };
    let query = Query::Rank { member: args.at(2), is_reversed, with_score };
    let mut parsed = ask(SortedSet, args, query)?;
    if with_score {
        parsed.shape = ReplyShape::Listed;
    }
    Ok(parsed)
}

/// `ZRANDMEMBER key [count [WITHSCORES]]`
pub fn zrandmember(args: Args<'_>) -> Parsed<'_> {
    collections::random(SortedSet, args, "withscores")
}

/// `ZSCAN key cursor [MATCH pattern] [COUNT count]`
pub fn zscan(args: Args<'_>) -> Parsed<'_> {
    collections::scan(SortedSet, args, Shown::Texts)
}
