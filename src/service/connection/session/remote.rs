//! Replies that others write for this session: the owner of a key if they are long, and a reader
//! thread if they are cold.

use nodesync_base::types::ReplyId;
use nodesync_commands::table::{PortableShape, ReplyShape};
use nodesync_protocol::framing::Protocol;
use nodesync_protocol::framing::parts::ColdReply;

use super::exec_reply::Item;
use super::{InProgress, Session};
use crate::forwarding::rendering::Rendering;

impl Session {
    /// The renderings of the commands under way that have no reply yet.
    pub fn renderings(&self) -> impl Iterator<Item = Rendering> {
        let mut transactions = self.runs.current().transactions.iter();
        let queued = |item: &Item| match item {
            Item::Store(_, shape) => Some(PortableShape::of(*shape)),
            _ => None,
        };
        self.runs.current().unanswered_shapes().iter().map(move |shape| match *shape {
            // On a line, the item of a list has other bytes than a whole reply.
            ReplyShape::Exec if self.conn.profile.protocol != Protocol::Line => {
                let items = transactions.next().map_or(&[][..], |reply| reply.items());
                Rendering::Queued(items.iter().filter_map(queued).collect())
            }
            shape => PortableShape::of(shape).map_or(Rendering::AtCaller, Rendering::Whole),
        })
    }

    /// Notes that the current work is forwarded, so that no later run is under way. Returns the
    /// positions of its piggybacked commands. If there are any, a write may end before one of them.
    pub fn note_forwarded(&mut self) -> Vec<usize> {
        // A script in another group returns its messages to this node.
        self.conn.has_direct_message |= self.runs.current().has_scripts();
        self.runs.current_mut().note_forwarded()
    }

    /// The remote reply whose next window the session needs after a
    /// [`Work::Flush`](super::Work::Flush). It then waits for [`Session::finish_window`].
    pub fn await_window(&mut self) -> Option<ReplyId> {
        let id = self.responder.writer().awaited_remote()?;
        self.in_progress = InProgress::Ask(ReplyShape::Plain);
        Some(id)
    }

    /// Takes the next window of the remote reply, or `None` after the last one.
    pub fn finish_window(&mut self, window: Option<&[u8]>) {
        self.in_progress = InProgress::Nothing;
        self.responder.put_remote_window(window, &mut self.conn);
    }

    /// The cold reply whose next window the session needs after a
    /// [`Work::Flush`](super::Work::Flush). It then waits for
    /// [`Session::finish_cold_window`].
    pub fn await_cold_window(&mut self) -> Option<Box<ColdReply>> {
        let reply = self.responder.take_cold()?;
        self.in_progress = InProgress::Ask(ReplyShape::Plain);
        Some(reply)
    }

    /// Takes that reply back with its window.
    pub fn finish_cold_window(&mut self, reply: Box<ColdReply>) {
        self.in_progress = InProgress::Nothing;
        self.responder.return_cold(reply, &mut self.conn);
    }
}
