//! Commands on the entries of streams: from arguments to a [`Command`]. `groups` has those on
//! consumer groups, `read` XREAD and XREADGROUP. The texts of the errors are Redis's.

pub mod groups;
pub mod read;
mod words;

pub use read::patience;

use crate::protocol::args::Args;
use crate::protocol::command::collections::{at_least, integer};
use crate::protocol::command::errors::{syntax_error, wrong_count};
use crate::protocol::command::spec::{Parsed, parsed};
use crate::protocol::reply::{Reply, ReplyShape};
use crate::types::{
    CollectionEdit, Command, Kept, NewId, Once, Query, References, StreamChange, StreamEdit,
    StreamQuery, Trim,
};
use crate::values::{Kind, StreamId};
use words::{Words, end_id, id, ids, name, start_id, wrong_subcommand};

fn change<'a>(key: &'a [u8], change: StreamChange<'a>) -> Parsed<'a> {
    let edit = CollectionEdit::Stream(StreamEdit { at: None, change }.into());
    parsed(Command::EditCollection { key, edit }, ReplyShape::Plain)
}

fn ask<'a>(key: &'a [u8], query: StreamQuery<'a>, shape: ReplyShape) -> Parsed<'a> {
    parsed(Command::Query { key, kind: Kind::Stream, query: Query::Stream(query.into()) }, shape)
}

fn wrong<T>(text: &str) -> Result<T, Reply> {
    Err(Reply::error(format!("ERR {text}")))
}

/// `XADD key [NOMKSTREAM] [IDMP …] [trim] id field value …`
pub fn xadd(args: Args<'_>) -> Parsed<'_> {
    let (mut words, mut trim) = (Words::from(args, 2), TrimOptions::default());
    let (mut only_existing, mut once) = (false, None);
    loop {
        if words.flag("nomkstream") {
            only_existing = true;
        } else if let Some(named) = once_option(&mut words)? {
            if once.replace(named).is_some() {
                return wrong("syntax error, IDMP/IDMPAUTO specified multiple times");
            }
        } else if !trim.take(&mut words)? {
            break;
        }
    }
    let id = match words.next().unwrap_or(b"*") {
        b"*" => NewId::Any,
        [ms @ .., b'-', b'*'] if !ms.contains(&b'-') => NewId::Within(id(ms)?.ms),
        word => NewId::Exact(id(word)?),
    };
    if once.is_some() && id != NewId::Any {
        return wrong("syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs");
    }
    let (trim, words) = (trim.finish()?, words.collect::<Vec<_>>());
    if words.is_empty() || words.len() % 2 == 1 {
        return Err(wrong_count("xadd"));
    }
    if id == NewId::Exact(StreamId::MIN) {
        return wrong("The ID specified in XADD must be greater than 0-0");
    }
    change(args.at(1), StreamChange::Add { id, words, only_existing, trim, once })
}

fn once_option<'a>(words: &mut Words<'a>) -> Result<Option<Once<'a>>, Reply> {
    let named = |word: &'a [u8], option, what| match word {
        [] => wrong(&format!("syntax error, {option} requires a non-empty {what} ID")),
        _ => name(word),
    };
    Ok(if let Some([producer]) = words.option("idmpauto") {
        Some(Once { producer: named(producer, "IDMPAUTO", "producer")?, message: None })
    } else if let Some([producer, message]) = words.option("idmp") {
        let producer = named(producer, "IDMP", "producer")?;
        Some(Once { producer, message: Some(named(message, "IDMP", "idempotent")?) })
    } else {
        None
    })
}

/// The options of XADD and XTRIM that remove entries.
#[derive(Default)]
struct TrimOptions {
    kept: Option<Kept>,
    is_rough: bool,
    limit: Option<u64>,
    references: Option<References>,
}

impl TrimOptions {
    /// Reads the next option; false if the next word is none.
    fn take(&mut self, words: &mut Words<'_>) -> Result<bool, Reply> {
        let is_by_length = words.is_at("maxlen");
        if let Some([first]) = words.option(if is_by_length { "maxlen" } else { "minid" }) {
            if self.kept.is_some() {
                let text =
                    "syntax error, MAXLEN and MINID options at the same time are not compatible";
                return wrong(text);
            }
            let bound = if matches!(first, b"~" | b"=") { words.next() } else { None };
            self.is_rough = bound.is_some() && first == b"~";
            let bound = bound.unwrap_or(first);
            self.kept = Some(match is_by_length {
                true => Kept::Newest(not_negative(bound, "The MAXLEN argument must be >= 0.")?),
                false => Kept::From(id(bound)?),
            });
        } else if let Some([limit]) = words.option("limit") {
            self.limit = Some(not_negative(limit, "The LIMIT argument must be >= 0.")?);
        } else {
            return Ok(self.references.is_none() && {
                self.references = references(words);
                self.references.is_some()
            });
        }
        Ok(true)
    }

    fn finish(self) -> Result<Option<Trim>, Reply> {
        if self.kept.is_none() && self.limit > Some(0) {
            return wrong(
                "syntax error, LIMIT cannot be used without specifying a trimming strategy",
            );
        }
        if !self.is_rough && self.limit.is_some() {
            return wrong("syntax error, LIMIT cannot be used without the special ~ option");
        }
        let (step, limit) = (self.is_rough.then_some(Trim::ROUGH_STEP), self.limit);
        let references = self.references.unwrap_or(References::Keep);
        Ok(self.kept.map(|kept| Trim { kept, step, limit, references }))
    }
}

fn not_negative(word: &[u8], error: &str) -> Result<u64, Reply> {
    u64::try_from(integer(word)?).or_else(|_| wrong(error))
}

fn references(words: &mut Words<'_>) -> Option<References> {
    use References::*;
    let all = [("keepref", Keep), ("delref", Delete), ("acked", Acknowledged)];
    all.into_iter().find(|(name, _)| words.flag(name)).map(|(_, references)| references)
}

/// `XTRIM key <MAXLEN|MINID> [=|~] threshold [LIMIT count]`
pub fn xtrim(args: Args<'_>) -> Parsed<'_> {
    let (mut words, mut trim) = (Words::from(args, 2), TrimOptions::default());
    while trim.take(&mut words)? {}
    words.finish()?;
    match trim.finish()? {
        Some(trim) => change(args.at(1), StreamChange::Trim(trim)),
        None => wrong("syntax error, XTRIM must be called with a trimming strategy"),
    }
}

/// `XLEN key`
pub fn xlen(args: Args<'_>) -> Parsed<'_> {
    ask(args.at(1), StreamQuery::Length, ReplyShape::Plain)
}

/// `XRANGE key start end [COUNT count]`
pub fn xrange(args: Args<'_>) -> Parsed<'_> {
    range(args, false)
}

/// `XREVRANGE key end start [COUNT count]`
pub fn xrevrange(args: Args<'_>) -> Parsed<'_> {
    range(args, true)
}

fn range(args: Args<'_>, is_reversed: bool) -> Parsed<'_> {
    let (start, end) = if is_reversed { (3, 2) } else { (2, 3) };
    let (start, end) = (start_id(args.at(start))?, end_id(args.at(end))?);
    let (mut words, mut count) = (Words::from(args, 4), u64::MAX);
    while let Some([word]) = words.option("count") {
        count = integer(word)?.max(0).cast_unsigned();
    }
    words.finish()?;
    ask(args.at(1), StreamQuery::Range { start, end, is_reversed, count }, ReplyShape::Listed)
}

/// `XDEL key id …`
pub fn xdel(args: Args<'_>) -> Parsed<'_> {
    change(args.at(1), StreamChange::Delete { ids: ids(args.rest(2))? })
}

/// `XDELEX key [KEEPREF|DELREF|ACKED] IDS numids id …`
pub fn xdelex(args: Args<'_>) -> Parsed<'_> {
    delete_each(args, None)
}

/// `XACKDEL key group [KEEPREF|DELREF|ACKED] IDS numids id …`
pub fn xackdel(args: Args<'_>) -> Parsed<'_> {
    delete_each(args, Some(args.at(2)))
}

fn delete_each<'a>(args: Args<'a>, group: Option<&'a [u8]>) -> Parsed<'a> {
    let mut words = Words::from(args, 2 + usize::from(group.is_some()));
    let (mut how, mut named) = (None, None);
    while words.len() > 0 {
        if let Some([count]) = words.option("ids") {
            let count = at_least(1, count, "ERR Number of IDs must be a positive integer")?;
            let error = "ERR The `numids` parameter must match the number of arguments";
            named = Some(words.ids(count, error)?);
        } else if how.replace(references(&mut words).ok_or_else(syntax_error)?).is_some() {
            return Err(syntax_error());
        }
    }
    let Some(ids) = named else { return wrong("IDS option is required") };
    let references = how.unwrap_or(References::Keep);
    change(args.at(1), StreamChange::DeleteEach { ids, references, group })
}

/// `XSETID key last-id [ENTRIESADDED count] [MAXDELETEDID id]`
pub fn xsetid(args: Args<'_>) -> Parsed<'_> {
    let (last, mut words) = (id(args.at(2))?, Words::from(args, 3));
    let (mut added, mut deleted) = (None, StreamId::MIN);
    while words.len() > 0 {
        if let Some([count]) = words.option("entriesadded") {
            added = Some(not_negative(count, "entries_added must be positive")?);
            continue;
        }
        let [word] = words.option("maxdeletedid").ok_or_else(syntax_error)?;
        deleted = id(word)?;
        if last < deleted {
            return wrong(
                "The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
            );
        }
    }
    change(args.at(1), StreamChange::SetHead { last, added, deleted })
}

/// `XCFGSET key [IDMP-DURATION seconds] [IDMP-MAXSIZE count]`
pub fn xcfgset(args: Args<'_>) -> Parsed<'_> {
    let mut words = Words::from(args, 2);
    let (mut seconds, mut count) = (None, None);
    while words.len() > 0 {
        let (value, option, max, unit) = match words.is_at("idmp-duration") {
            true => (&mut seconds, "IDMP-DURATION", 86_400, "seconds"),
            false => (&mut count, "IDMP-MAXSIZE", 10_000, "entries"),
        };
        let [word] = words.option(option).ok_or_else(syntax_error)?;
        let number = integer(word)?;
        if value.replace(number.cast_unsigned()).is_some() {
            return wrong(&format!("{option} specified multiple times"));
        }
        if !(1..=max).contains(&number) {
            return wrong(&format!("{option} must be between 1 and {max} {unit}"));
        }
    }
    if seconds.or(count).is_none() {
        return wrong("At least one parameter must be specified");
    }
    change(args.at(1), StreamChange::Configure { seconds, count })
}

/// `XINFO STREAM key [FULL [COUNT count]]`
pub fn describe(args: Args<'_>) -> Parsed<'_> {
    /// Redis's default for the length of each list.
    const COUNT: u64 = 10;
    let mut words = Words::from(args, 3);
    let mut full = words.flag("full").then_some(COUNT);
    if let Some([count]) = full.and_then(|_| words.option("count")) {
        full = Some(match integer(count)? {
            ..0 => COUNT,
            0 => u64::MAX,
            count => count.cast_unsigned(),
        });
    }
    words.finish().map_err(|_| wrong_subcommand(args))?;
    ask(args.at(2), StreamQuery::Describe { full }, ReplyShape::Described)
}
