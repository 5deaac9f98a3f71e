//! A store in this process, without a log. It does the commands of an AOF as a cluster does those
//! of its source (REPLICAOF): at time 0, so that nothing expires before the last command.

use std::mem;
use std::sync::Arc;

use nodesync_base::types::{
    Database, Entry, Level, NodeId, Outcome, Payload, Proposal, RequestId, Stamp, UnixTime, Version,
};
use nodesync_commands::table::Reply;
use nodesync_protocol::psync::{Command, CommandStream};
use nodesync_protocol::{REDIS_VERSION, ReplicationTranslator, ServerInfo};
use nodesync_search::Catalog;
use nodesync_store::{Applied, Writer};

use crate::admin::Failure;
use crate::admin::transfer::Item;

/// The store, and the translator of its commands.
pub struct LocalStore {
    writer: Writer,
    translator: ReplicationTranslator,
    /// The time from which a TTL counts.
    now: UnixTime,
    /// True if the latest loaded item has further parts.
    is_in_parts: bool,
}

impl LocalStore {
    /// An empty store, in which each TTL counts from `now`.
    pub fn new(now: UnixTime) -> LocalStore {
        let mut info = ServerInfo::new(NodeId(1), REDIS_VERSION);
        // The cluster applies its own limit later, to the keys that are left.
        info.limits.databases = Database::COUNT_MAX;
        let translator = ReplicationTranslator::new(Arc::new(info), Level::NEWEST);
        LocalStore { writer: Writer::new(), translator, now, is_in_parts: false }
    }

    /// Writes a key, or the next part of its value. An error is the reason why it cannot.
    pub fn load(&mut self, database: u32, item: &Item) -> Result<(), String> {
        if !mem::replace(&mut self.is_in_parts, item.has_more) && !item.has_more {
            let unit = CommandStream::new(0, database).read_unit(&mut &item.request(false)[..]);
            let unit = unit.map_err(|error| error.to_string())?.expect("the request is whole");
            return unit.commands.iter().try_for_each(|command| self.execute(command));
        }
        let mut execute = |words| self.execute(&Command::new(database, words));
        item.value
            .rewrite(&item.key, |commands| commands.into_iter().try_for_each(&mut execute))?;
        let Some(expiry) = item.deadline else { return Ok(()) };
        execute(vec![b"PEXPIREAT".to_vec(), item.key.to_vec(), expiry.0.to_string().into_bytes()])
    }

    /// Executes a command on keys. An error is the reason why it has failed.
    pub fn execute(&mut self, command: &Command) -> Result<(), String> {
        let mut encoded = Vec::new();
        self.translator.translate(command, self.now, &mut encoded)?;
        // Redis logs PFCOUNT, which changes nothing here.
        if encoded.is_empty() {
            return Ok(());
        }
        let outcome = match self.apply(encoded).pop() {
            // It reports a refused sample among the others.
            Some(Outcome::All(each)) if command.is(0, "ts.madd") => {
                each.into_iter().find(|it| !matches!(it, Outcome::Integer(_)))
            }
            outcome => outcome,
        };
        match outcome.map(Reply::of) {
            Some(Reply::Error(text)) => Err(text.into_owned()),
            Some(Reply::Unserved(unserved)) => Err(unserved.to_string()),
            _ => Ok(()),
        }
    }

    /// The indexes that the commands have made.
    pub fn catalog(&self) -> Catalog {
        Catalog::clone(&self.writer.store().catalog())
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

    fn apply(&mut self, commands: Vec<u8>) -> Vec<Outcome> {
        let index = self.writer.applied().index + 1;
        let id = RequestId { node: NodeId(1), boot: 1, seq: index };
        let stamp = Stamp::new(Version::at(self.now), UnixTime(0));
        let proposal = Proposal { id, floor: index, commands: commands.into() };
        let entry = Entry { index, term: 1, payload: Payload::Batch { stamp, proposal } };
        let applied = self.writer.apply(&entry, true);
        drop(self.writer.take_garbage());
        match applied {
            Ok(Applied::Done(outcomes)) => outcomes,
            other => unreachable!("the next entry holds a new request: {other:?}"),
        }
    }
}
