//! Commands on the consumer groups of streams.

use super::words::{Words, any_id, end_id, id, ids, name, start_id, wrong_subcommand};
use super::{ask, change, not_negative, wrong};
use crate::protocol::args::Args;
use crate::protocol::command::collections::{at_least, integer};
use crate::protocol::command::errors::syntax_error;
use crate::protocol::command::spec::Parsed;
use crate::protocol::reply::{Reply, ReplyShape};
use crate::types::{Claim, Claimant, Delivered, Recount, StreamChange, StreamQuery, parse_integer};
use crate::values::StreamId;

/// Redis's default for the entries that XAUTOCLAIM returns, and its highest COUNT.
const CLAIM_COUNT: u64 = 100;
const CLAIM_COUNT_MAX: u64 = i64::MAX as u64 / 16;

/// The group and the consumer at this word and the next one.
fn claimant(args: Args<'_>, at: usize) -> Result<Claimant<'_>, Reply> {
    Ok(Claimant { group: name(args.at(at))?, consumer: name(args.at(at + 1))? })
}

/// `XGROUP CREATE key group <id|$> [MKSTREAM] [ENTRIESREAD count]`
pub fn create(args: Args<'_>) -> Parsed<'_> {
    let (read, makes_stream) = group_options(args, true)?;
    let (group, last) = (name(args.at(3))?, (args.at(4) != b"$").then(|| id(args.at(4))));
    let last = last.transpose()?;
    change(args.at(2), StreamChange::CreateGroup { group, last, read, makes_stream })
}

/// `XGROUP SETID key group <id|$> [ENTRIESREAD count]`
pub fn setid(args: Args<'_>) -> Parsed<'_> {
    let (read, _) = group_options(args, false)?;
    let (group, last) = (name(args.at(3))?, (args.at(4) != b"$").then(|| any_id(args.at(4), 0)));
    change(args.at(2), StreamChange::MoveGroup { group, last: last.transpose()?, read })
}

/// ENTRIESREAD and MKSTREAM.
fn group_options(args: Args<'_>, is_new: bool) -> Result<(Option<u64>, bool), Reply> {
    let (mut words, mut read, mut makes_stream) = (Words::from(args, 5), None, false);
    while words.len() > 0 {
        if is_new && words.flag("mkstream") {
            makes_stream = true;
            continue;
        }
        let [count] = words.option("entriesread").ok_or_else(|| wrong_subcommand(args))?;
        read = match integer(count)? {
            ..-1 => return wrong("value for ENTRIESREAD must be positive or -1"),
            count => count.try_into().ok(),
        };
    }
    Ok((read, makes_stream))
}

/// `XGROUP DESTROY key group`
pub fn destroy(args: Args<'_>) -> Parsed<'_> {
    change(args.at(2), StreamChange::DestroyGroup { group: name(args.at(3))? })
}

/// `XGROUP CREATECONSUMER key group consumer`
pub fn createconsumer(args: Args<'_>) -> Parsed<'_> {
    change(args.at(2), StreamChange::CreateConsumer(claimant(args, 3)?))
}

/// `XGROUP DELCONSUMER key group consumer`
pub fn delconsumer(args: Args<'_>) -> Parsed<'_> {
    change(args.at(2), StreamChange::DeleteConsumer(claimant(args, 3)?))
}

/// `XINFO GROUPS key`
pub fn groups(args: Args<'_>) -> Parsed<'_> {
    ask(args.at(2), StreamQuery::Groups, ReplyShape::Described)
}

/// `XINFO CONSUMERS key group`
pub fn consumers(args: Args<'_>) -> Parsed<'_> {
    ask(args.at(2), StreamQuery::Consumers { group: name(args.at(3))? }, ReplyShape::Described)
}

/// `XACK key group id …`
pub fn xack(args: Args<'_>) -> Parsed<'_> {
    let (group, ids) = (name(args.at(2))?, ids(args.rest(3))?);
    change(args.at(1), StreamChange::Acknowledge { group, ids })
}

/// `XNACK key group <SILENT|FAIL|FATAL> IDS numids id … [RETRYCOUNT count] [FORCE]`
pub fn xnack(args: Args<'_>) -> Parsed<'_> {
    let (group, mut words) = (name(args.at(2))?, Words::from(args, 3));
    let fatal = Recount::To(i64::MAX.cast_unsigned());
    let modes = [("silent", Recount::Lower), ("fail", Recount::Keep), ("fatal", fatal)];
    let Some((_, mut recount)) = modes.into_iter().find(|(mode, _)| words.flag(mode)) else {
        return wrong("mode must be SILENT, FAIL, or FATAL");
    };
    let (mut named, mut force) = (None, false);
    while words.len() > 0 {
        if let Some([count]) = words.option("ids") {
            let count = at_least(1, count, "ERR numids must be a positive integer")?;
            named = Some(words.ids(count, "ERR number of IDs doesn't match numids")?);
        } else if let Some([count]) = words.option("retrycount") {
            recount = Recount::To(not_negative(count, "Invalid RETRYCOUNT value, must be >= 0")?);
        } else if words.flag("force") {
            force = true;
        } else {
            return Err(unrecognized("XNACK", words));
        }
    }
    let Some(ids) = named else { return wrong("syntax error, expected IDS keyword") };
    change(args.at(1), StreamChange::Release { group, ids, recount, force })
}

fn unrecognized(command: &str, mut words: Words<'_>) -> Reply {
    let word = words.next().unwrap_or_default();
    let word = String::from_utf8_lossy(&word[..word.len().min(128)]);
    Reply::error(format!("ERR Unrecognized {command} option '{word}'"))
}

/// `XPENDING key group [[IDLE milliseconds] start end count [consumer]]`
pub fn xpending(args: Args<'_>) -> Parsed<'_> {
    let (key, group, mut words) = (args.at(1), name(args.at(2))?, Words::from(args, 3));
    match words.len() {
        0 => return ask(key, StreamQuery::PendingSummary { group }, ReplyShape::PendingSummary),
        3..=6 => {}
        _ => return Err(syntax_error()),
    }
    let idle_min = words.option("idle").map_or(Ok(0), |[millis]| integer(millis))?;
    let (Some(start), Some(end), Some(count)) = (words.next(), words.next(), words.next()) else {
        return Err(syntax_error());
    };
    let [idle_min, count] = [idle_min, integer(count)?].map(|it| it.max(0).cast_unsigned());
    let (start, end, owner) = (start_id(start)?, end_id(end)?, words.next().map(name).transpose()?);
    ask(key, StreamQuery::Pending { group, owner, start, end, count, idle_min }, ReplyShape::Plain)
}

/// What XCLAIM and XAUTOCLAIM begin with: `key group consumer min-idle-time`.
fn claim<'a>(args: Args<'a>, command: &str) -> Result<Claim<'a>, Reply> {
    let idle_min = number(args.at(4), "min-idle-time", command)?.max(0).cast_unsigned();
    let (by, delivered) = (claimant(args, 2)?, Delivered::Ago(0));
    Ok(Claim { by, idle_min, only_ids: false, delivered, count: None })
}

fn number(word: &[u8], what: &str, command: &str) -> Result<i64, Reply> {
    let error = || Reply::error(format!("ERR Invalid {what} argument for {command}"));
    parse_integer(word).ok_or_else(error)
}

/// `XCLAIM key group consumer min-idle-time id … [IDLE ms] [TIME ms] [RETRYCOUNT count] [FORCE]
/// [JUSTID] [LASTID id]`
pub fn xclaim(args: Args<'_>) -> Parsed<'_> {
    let mut claim = claim(args, "XCLAIM")?;
    let ids: Vec<_> = args.rest(5).map_while(|word| StreamId::parse(word, 0)).collect();
    let (mut words, mut force, mut last) = (Words::from(args, 5 + ids.len()), false, StreamId::MIN);
    while words.len() > 0 {
        if words.flag("force") {
            force = true;
        } else if words.flag("justid") {
            claim.only_ids = true;
        } else if let Some([millis]) = words.option("idle") {
            claim.delivered = Delivered::Ago(number(millis, "IDLE option", "XCLAIM")?);
        } else if let Some([time]) = words.option("time") {
            claim.delivered = Delivered::At(number(time, "TIME option", "XCLAIM")?);
        } else if let Some([count]) = words.option("retrycount") {
            claim.count = number(count, "RETRYCOUNT option", "XCLAIM")?.try_into().ok();
        } else if let Some([word]) = words.option("lastid") {
            last = id(word)?;
        } else {
            return Err(unrecognized("XCLAIM", words));
        }
    }
    change(args.at(1), StreamChange::Claim { claim, ids, force, last })
}

/// `XAUTOCLAIM key group consumer min-idle-time start [COUNT count] [JUSTID]`
pub fn xautoclaim(args: Args<'_>) -> Parsed<'_> {
    let (mut claim, start) = (claim(args, "XAUTOCLAIM")?, start_id(args.at(5))?);
    let (mut words, mut count) = (Words::from(args, 6), CLAIM_COUNT);
    while words.len() > 0 {
        if words.flag("justid") {
            claim.only_ids = true;
            continue;
        }
        let [word] = words.option("count").ok_or_else(syntax_error)?;
        count = at_least(1, word, "ERR COUNT must be > 0")?;
        if count > CLAIM_COUNT_MAX {
            return wrong("COUNT must be > 0");
        }
    }
    change(args.at(1), StreamChange::ClaimFrom { claim, start, count })
}
