//! Commands that go on until Ctrl-C: SUBSCRIBE and its relatives, MONITOR, and `CHANGES` without an
//! index, which follows the changes of keys from now on.

use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nodesync_client::{Change, ClientError, Reply};
use nodesync_node::config::CallError;

use super::print::{Format, printed, quoted};
use super::session::Session;
use crate::tools::exit::VIOLATION;
use crate::tools::table::span;

/// The time after which it is tried again to reach a node.
const PAUSE: Duration = Duration::from_millis(500);

/// What a live command waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Live {
    /// Messages of channels, or the commands of others.
    Messages,
    /// Changes of keys.
    Changes,
}

/// The kind of a command that goes on.
pub fn kind(words: &[Vec<u8>]) -> Option<Live> {
    let name = words.first()?.to_ascii_uppercase();
    let follows = |word: &&Vec<u8>| word.eq_ignore_ascii_case(b"SINCE");
    match name.as_slice() {
        b"SUBSCRIBE" | b"PSUBSCRIBE" | b"SSUBSCRIBE" if words.len() > 1 => Some(Live::Messages),
        b"MONITOR" if words.len() == 1 => Some(Live::Messages),
        b"CHANGES" if words.get(1).filter(follows).is_none() => Some(Live::Changes),
        _ => None,
    }
}

/// Prints what comes, over the deaths of nodes, until the user interrupts it.
///
/// # Errors
/// A sentence for the user: the cluster refuses the command.
pub fn run(
    session: &mut Session,
    words: &[Vec<u8>],
    format: Format,
    mut print: impl FnMut(&[u8]),
) -> Result<(), String> {
    match kind(words) {
        Some(Live::Changes) => follow(session, &words[1..], |change| {
            print(&match format {
                Format::Typed => (change_line(change) + "\n").into_bytes(),
                _ => printed(&change_reply(change.clone()), format),
            });
        }),
        _ => loop {
            let mut refused = None;
            let heard = session.listen(words, |reply| match reply {
                Reply::Error(text) => refused = Some(text),
                // MONITOR's first answer.
                reply if reply.is_ok() => {}
                reply => print(&match message_line(&reply).filter(|_| format == Format::Typed) {
                    Some(line) => (line + "\n").into_bytes(),
                    None => printed(&reply, format),
                }),
            });
            match (heard, refused) {
                (_, Some(text)) => return Err(CallError::reply(&text).to_string()),
                (Ok(()), None) => return Ok(()),
                (Err((VIOLATION, text)), None) => return Err(text),
                (Err((_, lost)), None) => eprintln!("{lost}"),
            }
            thread::sleep(PAUSE);
            if session.is_interrupted() {
                return Ok(());
            }
        },
    }
}

/// Shows the changes from now on, at whatever node.
fn follow(
    session: &mut Session,
    filter: &[Vec<u8>],
    mut show: impl FnMut(&Change),
) -> Result<(), String> {
    // The errors of a `Client` do not say why a node denies access.
    let reply = session.call(&["PING"]).map_err(|(_, text)| text)?;
    if let Some(error) = reply.error().map(CallError::reply).filter(|it| it.denial.is_some()) {
        return Err(error.to_string());
    }
    let mut changes = session.client()?.changes(None).map_err(|error| error.to_string())?;
    match filter {
        [] => {}
        [word, pattern] if word.eq_ignore_ascii_case(b"MATCH") => {
            changes = changes.matching(pattern);
        }
        _ => return Err("expected: changes [match PATTERN], or CHANGES SINCE index".into()),
    }
    while !session.is_interrupted() {
        match changes.next_within(PAUSE) {
            Ok(change) => change.iter().for_each(&mut show),
            Err(error @ ClientError::Unavailable(_)) => {
                eprintln!("{error}");
                thread::sleep(PAUSE);
            }
            Err(error) => return Err(error.to_string()),
        }
    }
    Ok(())
}

/// A message in a line, such as `news: "hello"`.
fn message_line(reply: &Reply) -> Option<String> {
    let items = match reply {
        Reply::Array(items) => items,
        Reply::Simple(line) => return Some(line.clone()),
        _ => return None,
    };
    let text = |item: &Reply| match item {
        Reply::Bulk(bytes) => Some(String::from_utf8_lossy(bytes).into_owned()),
        _ => None,
    };
    match (text(items.first()?)?.as_str(), &items[1..]) {
        ("message" | "smessage", [channel, Reply::Bulk(payload)])
        | ("pmessage", [_, channel, Reply::Bulk(payload)]) => {
            Some(format!("{}: {}", text(channel)?, quoted(payload)))
        }
        ("subscribe" | "psubscribe" | "ssubscribe", [channel, _]) => {
            Some(format!("listening to {}; Ctrl-C ends it", text(channel)?))
        }
        _ => None,
    }
}

/// A change in a line, such as `415 set user:1 "Ann" (expires in 5s)`.
fn change_line(change: &Change) -> String {
    let mut line = format!("{} {}", change.index, change.event);
    if let Some(key) = &change.key {
        line += &format!(" {}", String::from_utf8_lossy(key));
    }
    if let Some(value) = &change.value {
        line += &format!(" {}", quoted(value));
    }
    if let Some(deadline) = change.expires_at {
        let left = deadline.duration_since(SystemTime::now()).unwrap_or_default();
        line += &format!(" (expires in {})", span(left.as_millis().try_into().unwrap_or(u64::MAX)));
    }
    line
}

/// A change as CHANGES answers it.
fn change_reply(change: Change) -> Reply {
    let number = |number: u64| Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX));
    let millis = |at: SystemTime| at.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let deadline = change.expires_at.and_then(|at| u64::try_from(millis(at)).ok());
    Reply::Array(vec![
        number(change.index),
        Reply::Bulk(change.event.into()),
        change.key.map_or(Reply::Nil, Reply::Bulk),
        change.value.map_or(Reply::Nil, Reply::Bulk),
        deadline.map_or(Reply::Nil, number),
    ])
}
