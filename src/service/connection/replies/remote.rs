//! Some replies are too costly for the connection to encode itself. The group that owns the key
//! encodes a long reply, and a reader thread encodes a *cold* reply, whose values are on disk. Both
//! deliver the bytes in parts, called *windows*. This file tells another group how to encode the
//! replies, and takes the windows.

use nodesync_commands::table::{PortableShape, ReplyShape};
use nodesync_protocol::{ColdReply, Protocol};

use crate::connection::Connection;
use crate::connection::transaction::exec_reply::QueuedItem;
use crate::forwarding::rendering::Rendering;

impl Connection {
    /// For each launched command without a reply, how another group may encode that reply.
    pub(crate) fn renderings(&self) -> impl Iterator<Item = Rendering> {
        let mut transactions = self.runs.current.transactions.iter();
        let queued = |item: &QueuedItem| match item {
            QueuedItem::Store(_, shape) => Some(PortableShape::of(*shape)),
            _ => None,
        };
        self.run().unanswered_shapes().iter().map(move |shape| match *shape {
            // In the line protocol, an item of a list has other bytes than a whole reply.
            ReplyShape::Exec if self.state.profile.protocol != Protocol::Line => {
                let items = transactions.next().map_or(&[][..], |reply| reply.items());
                Rendering::Queued(items.iter().filter_map(queued).collect())
            }
            shape => PortableShape::of(shape).map_or(Rendering::AtCaller, Rendering::Whole),
        })
    }

    /// Notes that the oldest run is forwarded to another group, so that no later run is in flight.
    /// Returns the positions of its piggybacked commands: eventual commands that travel with a
    /// write. The answer may end before such a command.
    pub(crate) fn note_forwarded(&mut self) -> Vec<usize> {
        // A script in another group returns its messages to this node.
        self.state.has_direct_message |= self.run().has_scripts();
        self.runs.current.note_forwarded()
    }

    /// Takes the next window of the remote reply, or `None` after the last one.
    pub(crate) fn finish_window(&mut self, window: Option<&[u8]>) {
        self.become_idle();
        self.responder.writer.put_remote_window(window);
        self.responder.note_part(window.map_or(0, <[u8]>::len), &mut self.state);
    }

    /// Takes a cold reply back from its reader thread, with the next window.
    pub(crate) fn finish_cold_window(&mut self, mut reply: Box<ColdReply>) {
        self.become_idle();
        reply.take_errors().into_iter().for_each(|code| self.state.calls.count_error(code));
        let added = self.responder.writer.return_cold(reply);
        self.responder.note_part(added, &mut self.state);
    }
}
