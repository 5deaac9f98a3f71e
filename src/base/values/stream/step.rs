//! Plain changes of a stream: without a clock, a condition or a choice. The store tells them to
//! those who follow changes, and they build a stream elsewhere. Each is one command of Redis.
//!
//! No command sets the times of a consumer or the names of messages that are added once, so steps
//! do not carry these.

use std::borrow::Cow;

use super::rows::{CONSUMER, ENTRY, GROUP, PENDING, RowReader};
use super::{Consumer, Group, Head, Pending, STREAM_NAME_LEN_MAX, StreamId, StreamMut, StreamRef};
use crate::codec::borrowed_form;

/// A plain change of a stream.
#[expect(missing_docs, reason = "the fields are what their names say")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<'a> {
    /// The stream exists.
    Begin,
    /// A new entry, with names and values in turn.
    Add { id: StreamId, words: Vec<&'a [u8]> },
    /// Only this many of the newest entries stay.
    Keep { count: u64 },
    /// An entry is deleted.
    Delete { id: StreamId },
    /// The ids and the count of the head.
    SetHead { last: StreamId, added: u64, deleted: StreamId },
    /// The bounds for messages that are added once.
    Configure { seconds: u64, count: u64 },
    /// A group is made or moved.
    SetGroup { group: &'a [u8], place: Group, is_new: bool },
    /// A group goes.
    RemoveGroup { group: &'a [u8] },
    /// A consumer exists.
    AddConsumer { group: &'a [u8], consumer: &'a [u8] },
    /// A consumer goes.
    RemoveConsumer { group: &'a [u8], consumer: &'a [u8] },
    /// An entry is pending.
    SetPending { group: &'a [u8], id: StreamId, pending: Pending<'a> },
    /// An entry is pending no more.
    RemovePending { group: &'a [u8], id: StreamId },
}

borrowed_form!(enum Step<'a> {
    0 Begin,
    1 Add { id, words },
    2 Keep { count },
    3 Delete { id },
    4 SetHead { last, added, deleted },
    5 Configure { seconds, count },
    6 SetGroup { group, place, is_new },
    7 RemoveGroup { group },
    8 AddConsumer { group, consumer },
    9 RemoveConsumer { group, consumer },
    10 SetPending { group, id, pending },
    11 RemovePending { group, id },
});

/// A word of a command.
trait Word<'a> {
    fn word(self) -> Cow<'a, [u8]>;
}

impl<'a> Word<'a> for &'a [u8] {
    fn word(self) -> Cow<'a, [u8]> {
        self.into()
    }
}

impl<'a, T: ToString> Word<'a> for (T,) {
    fn word(self) -> Cow<'a, [u8]> {
        self.0.to_string().into_bytes().into()
    }
}

/// The words of a command: literals, names, and in parentheses values that are printed.
macro_rules! words {
    (@ $word:literal) => { $word.as_bytes().word() };
    (@ ($value:expr)) => { ($value,).word() };
    (@ $name:ident) => { $name.word() };
    ($($word:tt)*) => { vec![$(words!(@ $word)),*] };
}

impl<'a> Step<'a> {
    /// The command of Redis that does it to a key.
    pub fn command(&self, key: &'a [u8]) -> Vec<Cow<'a, [u8]>> {
        match *self {
            Step::Begin => words!("XADD" key "MAXLEN" "0" "0-1" "" ""),
            Step::Add { id, ref words } => {
                let mut command = words!("XADD" key (id));
                command.extend(words.iter().copied().map(Cow::from));
                command
            }
            Step::Keep { count } => words!("XTRIM" key "MAXLEN" (count)),
            Step::Delete { id } => words!("XDEL" key (id)),
            Step::SetHead { last, added, deleted } => {
                words!("XSETID" key (last) "ENTRIESADDED" (added) "MAXDELETEDID" (deleted))
            }
            Step::Configure { seconds, count } => {
                words!("XCFGSET" key "IDMP-DURATION" (seconds) "IDMP-MAXSIZE" (count))
            }
            Step::SetGroup { group, place: Group { last, read }, is_new } => {
                let read = read.map_or(-1, i128::from);
                match is_new {
                    true => {
                        words!("XGROUP" "CREATE" key group (last) "ENTRIESREAD" (read) "MKSTREAM")
                    }
                    false => words!("XGROUP" "SETID" key group (last) "ENTRIESREAD" (read)),
                }
            }
            Step::RemoveGroup { group } => words!("XGROUP" "DESTROY" key group),
            Step::AddConsumer { group, consumer } => {
                words!("XGROUP" "CREATECONSUMER" key group consumer)
            }
            Step::RemoveConsumer { group, consumer } => {
                words!("XGROUP" "DELCONSUMER" key group consumer)
            }
            Step::SetPending { group, id, pending: Pending { owner, time, count } } => {
                match owner {
                    Some(owner) => words!(
                        "XCLAIM" key group owner "0" (id)
                        "TIME" (time) "RETRYCOUNT" (count) "FORCE" "JUSTID"
                    ),
                    None => {
                        words!("XNACK" key group "FAIL" "IDS" "1" (id) "RETRYCOUNT" (count) "FORCE")
                    }
                }
            }
            Step::RemovePending { group, id } => words!("XACK" key group (id)),
        }
    }

    /// The key and the step of a command that an export may use to build a stream.
    pub fn of_command(command: &[&'a [u8]]) -> Option<(&'a [u8], Step<'a>)> {
        let id = |word: &[u8]| StreamId::parse(word, 0);
        let number = |word: &[u8]| str::from_utf8(word).ok()?.parse::<i64>().ok()?.try_into().ok();
        let name = |word: &'a [u8]| (word.len() <= STREAM_NAME_LEN_MAX).then_some(word);
        Some(match *command {
            [b"XADD", key, b"MAXLEN", b"0", b"0-1", _, _] => (key, Step::Begin),
            [b"XADD", key, new, ref words @ ..] if words.len() % 2 == 0 && !words.is_empty() => {
                (key, Step::Add { id: id(new)?, words: words.to_vec() })
            }
            [b"XTRIM", key, b"MAXLEN", count] => (key, Step::Keep { count: number(count)? }),
            [b"XDEL", key, of] => (key, Step::Delete { id: id(of)? }),
            [b"XSETID", key, last, b"ENTRIESADDED", added, b"MAXDELETEDID", deleted] => (
                key,
                Step::SetHead { last: id(last)?, added: number(added)?, deleted: id(deleted)? },
            ),
            [b"XCFGSET", key, b"IDMP-DURATION", seconds, b"IDMP-MAXSIZE", count] => {
                (key, Step::Configure { seconds: number(seconds)?, count: number(count)? })
            }
            [b"XGROUP", b"CREATE", key, group, last, b"ENTRIESREAD", read, b"MKSTREAM"] => {
                let place = Group { last: id(last)?, read: number(read) };
                (key, Step::SetGroup { group: name(group)?, place, is_new: true })
            }
            [b"XGROUP", b"CREATECONSUMER", key, group, consumer] => {
                (key, Step::AddConsumer { group: name(group)?, consumer: name(consumer)? })
            }
            [b"XCLAIM", key, group, owner, _, of, b"TIME", time, b"RETRYCOUNT", count, _, _] => {
                let (owner, time, count) = (Some(name(owner)?), number(time)?, number(count)?);
                let pending = Pending { owner, time, count };
                (key, Step::SetPending { group: name(group)?, id: id(of)?, pending })
            }
            [b"XNACK", key, group, b"FAIL", b"IDS", b"1", of, b"RETRYCOUNT", count, b"FORCE"] => {
                let pending = Pending { owner: None, time: 0, count: number(count)? };
                (key, Step::SetPending { group: name(group)?, id: id(of)?, pending })
            }
            _ => return None,
        })
    }

    /// The step that gives a stream this head.
    pub fn of_head(head: &Head) -> Step<'a> {
        Step::SetHead { last: head.last, added: head.added, deleted: head.deleted }
    }
}

impl<'a> StreamRef<'a> {
    /// The steps that build the stream from nothing, from the one with this number on.
    pub fn steps(self, from: usize) -> impl Iterator<Item = Step<'a>> + use<'a> {
        let (entries, shapes, head) = (self.entries(), self.shapes(), self.head());
        let (seconds, count, usual) = (head.once_seconds, head.once_count, Head::default());
        // XCLAIM needs the entries, so they come first.
        let added = self.rows(entries.start.saturating_add(from)..entries.end).map(move |row| {
            let (id, fields) = shapes.read(row);
            Step::Add { id, words: fields.flatten().collect() }
        });
        let is_usual = (seconds, count) == (usual.once_seconds, usual.once_count);
        let of_head = [
            entries.is_empty().then_some(Step::Begin),
            Some(Step::of_head(&head)),
            (!is_usual).then_some(Step::Configure { seconds, count }),
        ];
        let of_head: Vec<Step<'a>> = of_head.into_iter().flatten().collect();
        let from = from.saturating_sub(entries.len());
        let first = self.rank(&[GROUP]).saturating_add(from.saturating_sub(of_head.len()));
        let of_groups = self.rows(first..self.rank(&[PENDING + 1])).map(|row| {
            let mut key = RowReader::of_key(row, 1);
            match row.first.first().copied().unwrap_or(ENTRY) {
                GROUP => {
                    Step::SetGroup { group: key.0, place: Group::read(row.second), is_new: true }
                }
                CONSUMER => Step::AddConsumer { group: key.name(), consumer: key.0 },
                _ => Step::SetPending {
                    group: key.name(),
                    id: key.id(),
                    pending: Pending::read(row.second),
                },
            }
        });
        added.chain(of_head.into_iter().skip(from)).chain(of_groups)
    }
}

impl StreamMut<'_> {
    /// Takes a step. A new consumer is seen at `now`.
    pub fn take(&mut self, step: &Step<'_>, now: u64) {
        let mut head = self.as_ref().head();
        self.set_head(head);
        match *step {
            Step::Begin => {}
            Step::Add { id, ref words } => {
                (head.last, head.added) = (head.last.max(id), head.added.saturating_add(1));
                self.add(id, words);
            }
            Step::Keep { count } => {
                let all = self.as_ref().entries();
                let kept = usize::try_from(count).unwrap_or(usize::MAX).min(all.len());
                self.remove_rows(all.start..all.end - kept);
            }
            Step::Delete { id } => {
                self.remove_entry(id);
                head.deleted = head.deleted.max(id);
            }
            Step::SetHead { last, added, deleted } => head = Head { last, added, deleted, ..head },
            Step::Configure { seconds, count } => {
                (head.once_seconds, head.once_count) = (seconds, count);
            }
            Step::SetGroup { group, place, .. } => self.set_group(group, place),
            Step::RemoveGroup { group } => _ = self.remove_group(group),
            Step::AddConsumer { group, consumer } => {
                if self.as_ref().consumer(group, consumer).is_none() {
                    self.set_consumer(group, consumer, Consumer { seen: now, active: None });
                }
            }
            Step::RemoveConsumer { group, consumer } => _ = self.remove_consumer(group, consumer),
            Step::SetPending { group, id, pending } => self.set_pending(group, id, pending),
            Step::RemovePending { group, id } => _ = self.remove_pending(group, id),
        }
        self.set_head(head);
    }
}
