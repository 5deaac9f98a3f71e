//! MOVED, by which a slot-aware client learns that slots have moved. No other client gets it.

use nodesync_base::types::groups::key_slot;
use nodesync_commands::table::ReplyShape;

use super::{Session, Taken};
use crate::admission::{Call, admit};
use crate::command::{Question, Response};
use crate::server::shard::ShardQuestion;

impl Session {
    /// The slot of the keys of the request in `words`, if the client should ask another group.
    #[cold]
    pub(super) fn moved_slot(&self) -> Option<u16> {
        // A transaction and its watches belong to this connection.
        let is_bound = self.transaction.is_open()
            || self.transaction.watches()
            || self.runs.has_watch(self.transaction.epoch());
        if is_bound || !self.conn.profile.is_slot_aware() {
            return None;
        }
        let Call { spec, args, .. } = admit(&self.conn, self.reader.request()).ok()?;
        // Every node has all shard channels.
        if spec.names_channels() || spec.name == "watch" {
            return None;
        }
        let mut slots = spec.key_words(args, args.count()).map(|(at, _)| key_slot(args.at(at)));
        let first = slots.next()?;
        // Keys of several slots have no single owner, so this node forwards the command.
        let is_foreign = self.conn.foreign_slots.as_ref()?.get(first);
        (is_foreign && slots.all(|slot| slot == first)).then_some(first)
    }

    /// Answers the first request in the input with MOVED.
    pub(super) fn redirect(&mut self, len: usize, slot: u16) -> Taken {
        let moved = Response::Ask(Question::Shard(ShardQuestion::Moved(slot)), ReplyShape::Plain);
        self.reply_now(len, None, Ok(moved))
    }
}
