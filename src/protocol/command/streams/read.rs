//! XREAD and XREADGROUP. With BLOCK the session lets them wait, unless they are a part of a
//! transaction or a script.

use std::collections::BTreeSet;
use std::time::Duration;

use super::words::{Words, id, name};
use super::wrong;
use crate::protocol::args::Args;
use crate::protocol::command::collections::integer;
use crate::protocol::command::errors::syntax_error;
use crate::protocol::command::spec::{Parsed, parsed};
use crate::protocol::reply::{Reply, ReplyShape};
use crate::types::{Across, Claimant, Command, ReadFrom, StreamRead, StreamSource, parse_integer};

/// `XREAD [COUNT count] [BLOCK milliseconds] STREAMS key … id …`
pub fn xread(args: Args<'_>) -> Parsed<'_> {
    read(args, false)
}

/// `XREADGROUP GROUP group consumer [COUNT count] [BLOCK ms] [NOACK] STREAMS key … id …`
pub fn xreadgroup(args: Args<'_>) -> Parsed<'_> {
    read(args, true)
}

fn read(args: Args<'_>, has_group: bool) -> Parsed<'_> {
    let only_with_group = |option| match has_group {
        true => Ok(()),
        false => wrong(&format!(
            "The {option} option is only supported by XREADGROUP. You called XREAD instead."
        )),
    };
    let (mut words, mut count, mut reader, mut needs_ack) = (Words::from(args, 1), 0, None, true);
    while words.len() < 2 || !words.flag("streams") {
        if let Some([millis]) = words.option("block") {
            patience(millis)?;
        } else if let Some([word]) = words.option("count") {
            count = integer(word)?.max(0).cast_unsigned();
        } else if let Some([group, consumer]) = words.option("group") {
            only_with_group("GROUP")?;
            reader = Some(Claimant { group: name(group)?, consumer: name(consumer)? });
        } else if words.flag("noack") {
            only_with_group("NOACK")?;
            needs_ack = false;
        } else {
            return Err(syntax_error());
        }
    }
    let words: Vec<&[u8]> = words.collect();
    let (keys, ids) = words.split_at(words.len() / 2);
    if keys.len() != ids.len() {
        let (command, id) =
            if has_group { ("xreadgroup", "ID or '>'") } else { ("xread", "ID, '+', or '$'") };
        return wrong(&format!(
            "Unbalanced '{command}' list of streams: for each stream key an {id} must be specified."
        ));
    }
    if has_group && reader.is_none() {
        return wrong("Missing GROUP option for XREADGROUP");
    }
    let mut sources = Vec::with_capacity(keys.len());
    for (key, id) in keys.iter().zip(ids) {
        sources.push(StreamSource { key, from: from(id, has_group)? });
    }
    if has_group && sources.len() > 1 {
        // Each would copy the same pending entries.
        let mut seen = BTreeSet::new();
        sources.retain(|source| seen.insert((source.key, source.from == ReadFrom::New)));
    }
    let count = if count == 0 { u64::MAX } else { count };
    let read = StreamRead { at: None, sources, count, reader, needs_ack };
    parsed(Command::Across(Across::Streams(read.into())), ReplyShape::Streams)
}

fn from(word: &[u8], has_group: bool) -> Result<ReadFrom, Reply> {
    match (word, has_group) {
        (b"$", false) | (b">", true) => Ok(ReadFrom::New),
        (b"+", false) => Ok(ReadFrom::Last),
        (b">", false) => wrong(
            "The > ID can be specified only when calling XREADGROUP using the GROUP <group> \
             <consumer> option.",
        ),
        (&[sign @ (b'$' | b'+')], true) => wrong(&format!(
            "The {0} ID is meaningless in the context of XREADGROUP: you want to read the history \
             of this consumer by specifying a proper ID, or use the > ID to get new messages. The \
             {0} ID would just return an empty result set.",
            char::from(sign)
        )),
        _ => id(word).map(ReadFrom::Behind),
    }
}

/// The longest wait in milliseconds; `None` for 0: for ever.
pub fn patience(word: &[u8]) -> Result<Option<Duration>, Reply> {
    match parse_integer(word) {
        None => wrong("timeout is not an integer or out of range"),
        Some(..0) => wrong("timeout is negative"),
        // Redis cannot add a longer time to its clock.
        Some(millis) if millis > i64::MAX / 2 => wrong("timeout is out of range"),
        Some(millis) => Ok((millis > 0).then(|| Duration::from_millis(millis.cast_unsigned()))),
    }
}
