//! The calls of CHANGES, and their replies as a client reads them.

use nodesync_base::types::{Database, Index, UnixTime};
use nodesync_commands::Event;
use nodesync_store::Change;

/// A call of CHANGES.
#[derive(Clone, Copy, Debug)]
pub struct FeedCall {
    pub since: Index,
    /// The first letter of the keys that the client wants; `None`: all keys.
    pub letter: Option<char>,
}

/// A change as a client is told it: index, key, value, deadline.
pub type Told = (Index, String, Option<String>, Option<UnixTime>);

/// A reply to CHANGES.
#[derive(Debug, PartialEq, Eq)]
pub enum FeedReply {
    /// The index to go on from, and the changes.
    Page(Index, Vec<Told>),
    /// The changes are no longer kept. The earliest index that is.
    Compacted(Index),
}

impl FeedCall {
    /// True if the client wants to know of this change. It follows database 0.
    pub fn wants(&self, change: &Change) -> bool {
        let fits = self.letter.is_none_or(|letter| change.key.first() == Some(&(letter as u8)));
        let is_for_all = change.event.hands_over() || change.event == Event::Clear;
        let fits = fits || change.event == Event::ClearDatabase;
        is_for_all || Database::of(&change.key) == Database::ZERO && fits
    }
}

/// A change as a client should be told it.
pub fn told(change: &Change) -> Told {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let value = change.text().map(|value| text(value));
    // The words of a mark stand in the place of the key too.
    let key = value.clone().filter(|_| change.event.hands_over());
    (change.index, key.unwrap_or_else(|| text(&change.key)), value, change.deadline)
}

/// Reads a reply to CHANGES. `None` if it is none.
pub fn parse(bytes: &[u8]) -> Option<FeedReply> {
    let text = str::from_utf8(bytes).ok()?;
    if let Some(oldest) = text.strip_prefix("-COMPACTED ") {
        return Some(FeedReply::Compacted(oldest.trim_end().parse().ok()?));
    }
    // No value of a simulated client holds a line break.
    let mut lines = text.split_terminator("\r\n");
    let mut items = Vec::new();
    while let Some(line) = lines.next() {
        match line.split_at_checked(1)? {
            ("*", _) => {}
            (":", number) => items.push(Some(number)),
            ("$", "-1") => items.push(None),
            ("$", _) => items.push(Some(lines.next()?)),
            _ => return None,
        }
    }
    let (next, changes) = items.split_first()?;
    let change = |items: &[Option<&str>]| {
        let &[Some(index), Some(_event), key, value, deadline] = items else { return None };
        let deadline = deadline.map(|at| at.parse().map(UnixTime)).transpose().ok()?;
        let key = key.unwrap_or_default().to_owned();
        Some((index.parse().ok()?, key, value.map(str::to_owned), deadline))
    };
    let changes = changes.chunks(5).map(change).collect::<Option<_>>()?;
    Some(FeedReply::Page((*next)?.parse().ok()?, changes))
}
