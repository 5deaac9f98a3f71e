//! Replies that others write for this session: the owner of a key if they are long, and a reader
//! thread if they are cold.

use nodesync_base::codec::byte_form;
use nodesync_base::types::ReplyId;
use nodesync_commands::table::{PortableShape, ReplyShape};

use super::exec_reply::Item;
use super::{InProgress, Session};
use crate::framing::Protocol;
use crate::framing::parts::ColdReply;

/// How the owner may turn the long outcome of a forwarded command into its reply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Rendering {
    /// It may not: the caller needs the outcome itself.
    #[default]
    AtCaller,
    /// As one reply of this shape.
    Whole(PortableShape),
    /// EXEC: each queued command that has a shape here, as a reply of its own.
    Queued(Vec<Option<PortableShape>>),
}

byte_form!(enum Rendering { 0 AtCaller, 1 Whole(shape), 2 Queued(shapes) });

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
    /// [`Work::Flush`](crate::Work::Flush). It then waits for [`Session::finish_window`].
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
    /// [`Work::Flush`](crate::Work::Flush). It then waits for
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
