//! The streams of the server that `--from-redis` copies.
//!
//! Redis tells a watching client of new entries, but not of deliveries. So the groups of a stream
//! are of one moment only if their consumers rest.

use std::mem;

use nodesync_base::clock::wall_micros;
use nodesync_base::types::abridged;
use nodesync_base::values::{Group, Head, Pending, STREAM_NAME_LEN_MAX, Step, StreamId};
use nodesync_client::Reply;

use super::{Attempt, Copying, Expiry, Key};
use crate::admin::Failure;
use crate::admin::reply::{bytes, field, id, items, number};
use crate::admin::transfer::{Content, Item, Steps};

/// The entries of one reply.
const PAGE: &[u8] = b"200";

/// The items of a reply, each with its id.
type Page = Vec<(StreamId, Vec<Reply>)>;

/// A stream on its way: its key, and the steps that are not written yet.
struct Stream<'k>(&'k Key, Steps);

impl Copying<'_> {
    /// Copies a stream whose key is watched.
    pub(super) fn try_stream(&mut self, key: &Key) -> Result<Attempt, Failure> {
        let mut stream = Stream(key, Steps::default());
        let about = self.ask(&[&b"XINFO"[..], b"STREAM", key])?;
        if number(field(&about, "length")) == Some(0) {
            stream.1.push(&Step::Begin);
        }
        let mut start = Some(StreamId::MIN);
        while let Some(page) = self.page_from(&mut start, &[b"XRANGE", key], &[b"COUNT", PAGE])? {
            for (id, entry) in &page {
                let words = entry.get(1).map(items).unwrap_or_default().iter();
                let words = words.filter_map(|word| bytes(Some(word))).collect();
                self.push(&mut stream, &Step::Add { id: *id, words })?;
            }
        }
        let last = id(field(&about, "last-generated-id")).ok_or_else(|| self.strange())?;
        // Redis 6 has neither of these.
        let added = number(field(&about, "entries-added").or(field(&about, "length")));
        let deleted = id(field(&about, "max-deleted-entry-id")).unwrap_or_default();
        stream.1.push(&Step::SetHead { last, added: added.unwrap_or_default(), deleted });
        let (seconds, count) = (field(&about, "idmp-duration"), field(&about, "idmp-maxsize"));
        let usual = (Head::default().once_seconds, Head::default().once_count);
        if let Some((seconds, count)) = number(seconds).zip(number(count)).filter(|it| *it != usual)
        {
            stream.1.push(&Step::Configure { seconds, count });
        }
        for group in items(&self.ask(&[&b"XINFO"[..], b"GROUPS", key])?) {
            self.copy_group(&mut stream, group)?;
        }
        let deadline = match self.end_watch(key)? {
            None => return Ok(Attempt::Changed),
            Some(Expiry::Gone) => return Ok(Attempt::Gone),
            Some(Expiry::Live(deadline)) => deadline,
        };
        let (key, value) = (key.clone(), Content::Stream(stream.1));
        self.target.add(&Item { key, value, deadline, has_more: false })?;
        Ok(Attempt::Copied)
    }

    fn copy_group(&mut self, stream: &mut Stream<'_>, about: &Reply) -> Result<(), Failure> {
        let (key, group) = (stream.0, self.name(stream.0, about)?);
        let last = id(field(about, "last-delivered-id")).ok_or_else(|| self.strange())?;
        let place = Group { last, read: number(field(about, "entries-read")) };
        self.push(stream, &Step::SetGroup { group, place, is_new: true })?;
        for consumer in items(&self.ask(&[&b"XINFO"[..], b"CONSUMERS", key, group])?) {
            self.push(stream, &Step::AddConsumer { group, consumer: self.name(key, consumer)? })?;
        }
        let mut start = Some(StreamId::MIN);
        while let Some(page) = self.page_from(&mut start, &[b"XPENDING", key, group], &[PAGE])? {
            for (id, entry) in &page {
                // An entry that XNACK has released has no consumer, and the idle time -1.
                let idle = number(entry.get(2));
                let time = idle.map_or(0, |idle| (wall_micros() / 1000).saturating_sub(idle));
                let count = number(entry.get(3)).unwrap_or_default();
                let pending = Pending { owner: idle.and(bytes(entry.get(1))), time, count };
                self.push(stream, &Step::SetPending { group, id: *id, pending })?;
            }
        }
        Ok(())
    }

    /// The name of a group or a consumer.
    fn name<'r>(&self, key: &Key, about: &'r Reply) -> Result<&'r [u8], Failure> {
        let name = bytes(field(about, "name")).ok_or_else(|| self.strange())?;
        if name.len() > STREAM_NAME_LEN_MAX {
            let key = abridged(key);
            let text = format!("{key}: a group or a consumer has a name of {} bytes", name.len());
            return Err(Failure::refused(format!("{text}, more than {STREAM_NAME_LEN_MAX}")));
        }
        Ok(name)
    }

    /// The next items of a command that takes a range of ids between `before` and `behind`, with
    /// their ids. `None` behind the last one.
    fn page_from(
        &mut self,
        start: &mut Option<StreamId>,
        before: &[&[u8]],
        behind: &[&[u8]],
    ) -> Result<Option<Page>, Failure> {
        let Some(first) = start.map(|start| start.to_string()) else { return Ok(None) };
        let page = self.ask(&[before, &[first.as_bytes(), b"+"], behind].concat())?;
        let Reply::Array(page) = page else { return Err(self.strange()) };
        let with_id = |item| match item {
            Reply::Array(parts) => Some((id(parts.first())?, parts)),
            _ => None,
        };
        let page: Option<Page> = page.into_iter().map(with_id).collect();
        let page = page.ok_or_else(|| self.strange())?;
        *start = page.last().and_then(|(last, _)| last.next());
        Ok(Some(page))
    }

    /// Adds a step, and writes a part that is full.
    fn push(&mut self, stream: &mut Stream<'_>, step: &Step<'_>) -> Result<(), Failure> {
        if stream.1.is_full() {
            self.target.add_part(stream.0, &Content::Stream(mem::take(&mut stream.1)))?;
        }
        stream.1.push(step);
        Ok(())
    }
}
