//! The commands of Redis that repeat a change, for `CHANGES … COMMANDS`.
//!
//! They tell what was done, not what was asked for: the members that SPOP has drawn, the sum of
//! HINCRBY. A value that is new as a whole is built anew, and gets its deadline last: it must not
//! end halfway. What is long is told in parts.

use std::borrow::Cow;

use crate::codec::Reader;
use crate::protocol::Reply;
use crate::store::{Change, Event};
use crate::types::{
    CollectionEdit, Database, End, Expiry, FieldAction, FieldEdit, Key, NameBound, SharedBytes,
    Span, StreamChange,
};
use crate::values::{CollectionRef, Kind, Score, Step};

/// A part of a reply ends behind the command or the entry that brings it to this many bytes.
pub const PART_BYTES: usize = 1 << 20;

/// The memory of a word in a reply, beside its bytes.
const WORD_BYTES: usize = 64;

/// Commands on their way into a reply.
#[derive(Debug, Default)]
pub struct Commands {
    list: Vec<Reply>,
    bytes: usize,
}

impl Commands {
    /// True if no other command should follow in this part.
    pub fn is_full(&self) -> bool {
        self.bytes >= PART_BYTES
    }

    /// The commands since the last call.
    pub fn take(&mut self) -> Reply {
        Reply::Array(std::mem::take(&mut self.list))
    }

    /// Adds the commands that repeat a change, from the place `at` on: 0, or what an earlier call
    /// has returned. Returns the place of the next part, if there is one.
    pub fn repeat(&mut self, change: &Change, at: u64) -> Option<u64> {
        let key = &Database::client_key(change.key.clone());
        let from = usize::try_from(at).unwrap_or(usize::MAX);
        if let Some(edits) = &change.edits {
            return self.edit(key, edits, from);
        }
        let deadline =
            change.deadline.map(|deadline| Cow::from(deadline.0.to_string().into_bytes()));
        let next = match (change.event, &change.value) {
            // A client follows one database: it must not clear the copies of the others.
            (Event::Clear | Event::ClearDatabase, _) => {
                self.list.push(Reply::Array(vec![Reply::text("FLUSHDB")]));
                None
            }
            (Event::SlotsOut | Event::SlotsIn, _) => None,
            (Event::Persist, _) => self.add("PERSIST", key, []),
            (Event::Expire, _) => None,
            (_, Some(value)) => match value.collection() {
                Some(collection) => self.build(key, collection, from),
                None if value.len() <= PART_BYTES => {
                    let expiry = deadline.into_iter().flat_map(|at| [b"PXAT"[..].into(), at]);
                    return self.add(
                        "SET",
                        key,
                        [value.content().join()].into_iter().chain(expiry),
                    );
                }
                None => self.write(key, value, from),
            },
            // It was the last element: the deletion of the key follows.
            (Event::Collection(..), None) => None,
            (_, None) => self.add("DEL", key, []),
        };
        match deadline {
            Some(deadline) if next.is_none() => self.add("PEXPIREAT", key, [deadline]),
            _ => next,
        }
    }

    /// Adds one command. There is no next part.
    fn add<'w>(
        &mut self,
        name: &'static str,
        key: &Key,
        words: impl IntoIterator<Item = Cow<'w, [u8]>>,
    ) -> Option<u64> {
        let mut command = vec![Reply::text(name), Reply::Bulk(key.clone())];
        self.bytes += name.len() + key.len() + 2 * WORD_BYTES;
        for word in words {
            self.bytes += word.len() + WORD_BYTES;
            command.push(Reply::bulk(&word));
        }
        self.list.push(Reply::Array(command));
        None
    }

    /// Adds the command that takes a step in a stream.
    fn take_step(&mut self, key: &Key, step: &Step<'_>) {
        let words = step.command(key);
        self.bytes += words.iter().map(|word| word.len() + WORD_BYTES).sum::<usize>();
        self.list.push(Reply::Array(words.iter().map(|word| Reply::bulk(word)).collect()));
    }

    /// A long text: the first part writes it, the others append to it.
    fn write(&mut self, key: &Key, value: &SharedBytes, from: usize) -> Option<u64> {
        let name = if from == 0 { "SET" } else { "APPEND" };
        let mut part = vec![0; value.len().saturating_sub(from).min(PART_BYTES)];
        value.content().read(from, &mut part);
        let end = from + part.len();
        self.add(name, key, [part.into()]);
        (end < value.len()).then_some(end as u64)
    }

    /// A collection: the first part removes what there was.
    fn build(&mut self, key: &Key, collection: CollectionRef<'_>, from: usize) -> Option<u64> {
        if from == 0 {
            self.add("DEL", key, []);
        }
        if let Some(stream) = collection.stream() {
            for (next, step) in (from..).zip(stream.steps(from)) {
                if self.is_full() && next > from {
                    return Some(next as u64);
                }
                self.take_step(key, &step);
            }
            return None;
        }
        let (arguments, end) = collection.arguments(from, PART_BYTES);
        if !arguments.is_empty() {
            self.add(collection.kind().adding_command(), key, arguments);
        }
        if end < collection.count() {
            return Some(end as u64);
        }
        // The deadlines of fields follow the entries, and their places count on.
        let mut next = end.max(from);
        while let Some((words, count)) =
            collection.expiring_arguments(next - collection.count(), PART_BYTES)
        {
            if self.is_full() && next > from {
                return Some(next as u64);
            }
            self.add("HPEXPIREAT", key, words);
            next += count;
        }
        None
    }

    /// Changes of elements, from a byte of their form on.
    fn edit(&mut self, key: &Key, edits: &SharedBytes, from: usize) -> Option<u64> {
        let mut reader = Reader::new(edits.get(from..).unwrap_or_default());
        while !reader.is_empty() {
            // Only a position that no node has returned can lie within an edit.
            let edit = CollectionEdit::decode(&mut reader).ok()?;
            if let CollectionEdit::Stream(edit) = &edit
                && let StreamChange::Step(step) = &edit.change
            {
                self.take_step(key, step);
            } else {
                let (name, words) = words(&edit)?;
                self.add(name, key, words);
            }
            if self.is_full() && !reader.is_empty() {
                return Some((edits.len() - reader.rest().len()) as u64);
            }
        }
        None
    }
}

/// The name of the command for a change of elements, and its words behind the key. `None` for one
/// that depends on more than the elements: the store tells what it did instead.
fn words<'w>(edit: &CollectionEdit<'w>) -> Option<(&'static str, Vec<Cow<'w, [u8]>>)> {
    let text = |number: &dyn ToString| Cow::from(number.to_string().into_bytes());
    let names = |names: &[&'w [u8]]| names.iter().copied().map(Cow::from).collect();
    Some(match edit {
        CollectionEdit::Push { elements, end: End::Left, .. } => ("LPUSH", names(elements)),
        CollectionEdit::Push { elements, end: End::Right, .. } => ("RPUSH", names(elements)),
        CollectionEdit::Pop { end, count } => {
            let name = if *end == End::Left { "LPOP" } else { "RPOP" };
            (name, count.iter().filter(|count| **count != 1).map(|count| text(count)).collect())
        }
        CollectionEdit::SetElement { index, element } => {
            ("LSET", vec![text(index), (*element).into()])
        }
        CollectionEdit::InsertBeside { pivot, element, is_after } => {
            let side = if *is_after { &b"AFTER"[..] } else { b"BEFORE" };
            ("LINSERT", vec![side.into(), (*pivot).into(), (*element).into()])
        }
        CollectionEdit::RemoveEqual { count, element } => {
            ("LREM", vec![text(count), (*element).into()])
        }
        CollectionEdit::Trim { start, end } => ("LTRIM", vec![text(start), text(end)]),
        CollectionEdit::SetFields { fields, .. } => {
            let words = fields.iter().flat_map(|(field, value)| [*field, *value]);
            ("HSET", words.map(Cow::from).collect())
        }
        CollectionEdit::Fields(edit) => deadline_words(edit)?,
        CollectionEdit::Add { members } => ("SADD", names(members)),
        CollectionEdit::Remove { kind: Kind::Hash, names: fields } => ("HDEL", names(fields)),
        CollectionEdit::Remove { kind: Kind::SortedSet, names: members } => {
            ("ZREM", names(members))
        }
        CollectionEdit::Remove { names: members, .. } => ("SREM", names(members)),
        CollectionEdit::SetScores { members, .. } => {
            let words = members.iter().flat_map(|(score, member)| [text(score), (*member).into()]);
            ("ZADD", words.collect())
        }
        CollectionEdit::RemoveSpan { span } => span_words(span),
        CollectionEdit::Increment { .. }
        | CollectionEdit::IncrementFloat { .. }
        | CollectionEdit::PopRandom { .. }
        | CollectionEdit::PopScored { .. }
        | CollectionEdit::Stream(_) => return None,
    })
}

fn deadline_words<'w>(edit: &FieldEdit<'w>) -> Option<(&'static str, Vec<Cow<'w, [u8]>>)> {
    let number = |number: u64| Cow::from(number.to_string().into_bytes());
    let (name, deadline) = match (&edit.action, edit.expiry) {
        (FieldAction::Expire(_), Expiry::At(deadline)) => ("HPEXPIREAT", Some(number(deadline.0))),
        (FieldAction::Expire(_), Expiry::Never) => ("HPERSIST", None),
        _ => return None,
    };
    let head = deadline.into_iter().chain([b"FIELDS"[..].into(), number(edit.names.len() as u64)]);
    Some((name, head.chain(edit.names.iter().copied().map(Cow::from)).collect()))
}

fn span_words<'w>(span: &Span<'w>) -> (&'static str, Vec<Cow<'w, [u8]>>) {
    let score = |(score, is_exclusive): (Score, bool)| {
        let mark = if is_exclusive { "(" } else { "" };
        Cow::from(format!("{mark}{score}").into_bytes())
    };
    let name = |bound: NameBound<'w>| match bound {
        NameBound::Lowest => Cow::from(&b"-"[..]),
        NameBound::Highest => Cow::from(&b"+"[..]),
        NameBound::At(name, is_exclusive) => {
            [if is_exclusive { &b"("[..] } else { b"[" }, name].concat().into()
        }
    };
    match *span {
        Span::Places(start, end) => {
            let words = [start, end].map(|place| place.to_string().into_bytes().into());
            ("ZREMRANGEBYRANK", words.into())
        }
        Span::Scores(min, max) => ("ZREMRANGEBYSCORE", vec![score(min), score(max)]),
        Span::Names(min, max) => ("ZREMRANGEBYLEX", vec![name(min), name(max)]),
    }
}
