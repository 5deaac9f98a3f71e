//! A long reply from another Raft group must not be held whole at the client's node. So that node,
//! the caller, tells the key's owner the *shape* of the reply (how the command's outcome becomes
//! RESP), and the owner encodes and streams it.

use nodesync_base::codec::byte_form;
use nodesync_commands::table::PortableShape;

/// How the owner may turn the long outcome of a forwarded command into its reply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Rendering {
    /// The owner must not encode the reply: the caller needs the outcome itself.
    #[default]
    AtCaller,
    /// As one reply of this shape.
    Whole(PortableShape),
    /// EXEC: each queued command that has a shape here, as a reply of its own.
    Queued(Vec<Option<PortableShape>>),
}

byte_form!(enum Rendering { 0 AtCaller, 1 Whole(shape), 2 Queued(shapes) });
