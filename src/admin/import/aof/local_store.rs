//! A store in this process, without a log. A node's own session reads the commands for it, so they
//! do exactly what they would do in a cluster.

use std::io::Read;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;

use crate::admin::Failure;
use crate::admin::transfer::Item;
use crate::client::encode;
use crate::protocol::{REDIS_VERSION, ServerInfo, Session, Work};
use crate::store::{Applied, Writer};
use crate::types::{
    Database, Entry, NodeId, Outcome, Payload, Proposal, RequestId, Stamp, UnixTime, Version,
};

/// The store, with its one client.
pub struct LocalStore {
    writer: Writer,
    session: Session,
    /// The session's database; `None` after a refused SELECT.
    selected: Option<u32>,
    /// The time of all commands.
    now: UnixTime,
    /// True if the latest loaded item has further parts.
    is_in_parts: bool,
}

impl LocalStore {
    /// An empty store, whose time stands still at `now`.
    pub fn new(now: UnixTime) -> LocalStore {
        let (writer, session) = (Writer::new(), new_session(now));
        LocalStore { writer, session, selected: Some(0), now, is_in_parts: false }
    }

    /// Writes a key, or the next part of its value. An error is the reason why it cannot.
    pub fn load(&mut self, database: u32, item: &Item) -> Result<(), String> {
        if !mem::replace(&mut self.is_in_parts, item.has_more) && !item.has_more {
            self.select(database)?;
            return self.send(&item.request(false));
        }
        item.value.rewrite(&item.key, |commands| {
            commands.iter().try_for_each(|words| self.execute(database, words))
        })?;
        let Some(expiry) = item.deadline else { return Ok(()) };
        self.execute(database, &[b"PEXPIREAT", &item.key[..], expiry.0.to_string().as_bytes()])
    }

    /// Executes a command. An error is its error reply.
    pub fn execute<W: AsRef<[u8]>>(&mut self, database: u32, words: &[W]) -> Result<(), String> {
        self.select(database)?;
        let mut request = Vec::new();
        encode(words, &mut request);
        self.send(&request)
    }

    /// Calls `put` with each key, up to the first error.
    pub fn for_each_item(
        self,
        mut put: impl FnMut(u32, Item) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let snapshot = self.writer.snapshot();
        let mut items = snapshot.records().filter_map(Item::of_record);
        items.try_for_each(|(database, item)| put(database.0.into(), item))
    }

    fn select(&mut self, database: u32) -> Result<(), String> {
        if self.selected.take() != Some(database) {
            let mut request = Vec::new();
            encode(&["SELECT", &database.to_string()], &mut request);
            self.send(&request)?;
        }
        self.selected = Some(database);
        Ok(())
    }

    /// Drives the session through one request.
    fn send(&mut self, mut request: &[u8]) -> Result<(), String> {
        let mut reply = Vec::new();
        loop {
            match self.session.next() {
                Work::Wait if request.is_empty() => break,
                Work::Wait => {
                    let len = request.read(self.session.space()).expect("a slice can be read");
                    self.session.filled(len);
                }
                Work::Flush => reply.extend(self.session.output().take()),
                Work::Write { commands, .. } => {
                    let outcomes = self.apply(commands);
                    self.session.finish_write(Ok(outcomes), None);
                }
                // Redis logs PFCOUNT, because it caches its result in the value.
                Work::Read => {
                    let (store, now) = (self.writer.store(), self.now);
                    self.session.finish_read(Ok(&mut |read, _| store.applied_view(now).read(read)));
                }
                // Such as EVAL, which Redis has logged before version 7. The session cannot go on.
                _ => {
                    (self.session, self.selected) = (new_session(self.now), Some(0));
                    return Err("only commands on keys can be repeated".into());
                }
            }
        }
        self.session.forget_answered();
        reply.extend(self.session.output().take());
        let Some(error) = reply.strip_prefix(b"-") else { return Ok(()) };
        // An unknown command is quoted with its arguments, which are data.
        let error = String::from_utf8_lossy(error.trim_ascii_end());
        Err(error.split(", with args").next().unwrap_or_default().to_owned())
    }

    fn apply(&mut self, commands: Bytes) -> Vec<Outcome> {
        let index = self.writer.applied().index + 1;
        let id = RequestId { node: NodeId(1), boot: 1, seq: index };
        let stamp = Stamp::new(Version::at(self.now), self.now);
        let payload = Payload::Batch { stamp, proposal: Proposal { id, floor: index, commands } };
        let applied = self.writer.apply(&Entry { index, term: 1, payload }, true);
        drop(self.writer.take_garbage());
        match applied {
            Ok(Applied::Done(outcomes)) => outcomes,
            other => unreachable!("the next entry holds a new request of the session: {other:?}"),
        }
    }
}

fn new_session(now: UnixTime) -> Session {
    let mut info = ServerInfo::new(NodeId(1), REDIS_VERSION);
    // The cluster applies its own limits later, to the keys that are left.
    (info.limits.databases, info.limits.arguments_max) = (Database::COUNT_MAX, usize::MAX);
    let mut session = Session::new(1, Arc::new(info));
    session.set_clock(now);
    session
}
