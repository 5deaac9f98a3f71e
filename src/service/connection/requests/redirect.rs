//! A node forwards commands for slots of other Raft groups, so most clients never get MOVED. But a
//! *slot-aware* client, which opts in by a connection name that begins with `slot-aware`, caches
//! the owner of each slot. It needs MOVED to learn that its cache is stale. This file decides which
//! requests get that reply.

use nodesync_base::types::groups::key_slot;
use nodesync_commands::table::ReplyShape;
use nodesync_protocol::admission::{Call, admit};
use nodesync_protocol::command::HandlerResponse;
use nodesync_protocol::{NodeRequest, ShardQuery};

use crate::connection::Connection;

impl Connection {
    /// The response that leads to MOVED for the first request in the input, or `None` if this node
    /// serves that request.
    #[cold]
    pub(super) fn moved(&self) -> Option<HandlerResponse> {
        let watched = &self.transaction.watched;
        // A transaction and its watches belong to this connection.
        let is_bound =
            self.transaction.is_open() || !watched.is_empty() || self.runs.has_watch(watched.epoch);
        if is_bound || !self.state.profile.is_slot_aware() {
            return None;
        }
        let Call { spec, args, .. } = admit(&self.state, self.reader.request()).ok()?;
        // Every node has all shard channels.
        if spec.names_channels() || spec.name == "watch" {
            return None;
        }
        let mut slots = spec.key_words(args, args.count()).map(|(at, _)| key_slot(args.at(at)));
        let first = slots.next()?;
        // Keys of several slots have no single owner, so this node forwards the command.
        let is_foreign = self.state.node.foreign_slots.as_ref()?.get(first);
        (is_foreign && slots.all(|slot| slot == first)).then_some(HandlerResponse::Submit(
            NodeRequest::Shard(ShardQuery::Moved(first)),
            ReplyShape::Plain,
        ))
    }
}
