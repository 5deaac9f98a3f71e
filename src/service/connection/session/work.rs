//! The work that a session hands to its driver.

use std::time::Duration;

use bytes::Bytes;
use nodesync_base::types::Write;
use nodesync_protocol::command::NodeRequest;

/// The next step of the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Work {
    /// Write the output, then read more bytes. If earlier work is not finished, finish that
    /// instead.
    Wait,
    /// Read more bytes, but wait no longer than this for them, then call `next` again.
    WaitFor(Duration),
    /// Write the output, then call `next` again. Until then the session makes no more output.
    Flush,
    /// Propose a run that has a write, then call `finish_write`.
    Write {
        /// Encoded [`Command`](nodesync_commands::Command)s, one after the other, none of them a
        /// read of the whole store. The batch limits bound their number and size; a single longer
        /// command is a batch of its own.
        commands: Bytes,
        /// True if one of them is eventual: a write that depends on the stored value (INCR, SET NX,
        /// GETSET, FLUSHALL, …), or a command after such a write. Then the driver puts the node's
        /// undrained writes to the same keys in front of them, because the log may not hold these
        /// yet.
        eventual: bool,
        /// True if one of them may have to read a long value, which takes long.
        may_take_long: bool,
    },
    /// Serve a run of strong reads: wait until the store may be read (ReadIndex, thesis §6.4), then
    /// call `finish_read`.
    Read,
    /// Let a node stamp a run of eventual blind writes (SET without options, MSET, DEL, UNLINK),
    /// then call `finish_stamp`.
    Stamp {
        /// One write for each key of the commands, in order, without a version yet. If a key comes
        /// more than once, its last write is the newest. The batch limits apply.
        writes: Vec<Write>,
    },
    /// Serve a run of eventual reads from the state of this node, without waiting, then call
    /// `finish_read`, as for `Read`.
    ReadLocal,
    /// Take the job by `take_job`, let the node run it, then call `finish_job`.
    Script {
        /// False if none of its steps can write.
        may_write: bool,
    },
    /// The oldest run is now one that `next_ahead` has launched. Finish it as the read, the write
    /// or the job that it has become.
    Resume,
    /// Answer the question with `finish_ask`.
    Ask(NodeRequest),
    /// A long request needs working memory before more of it is read. Wait until `reserve_request`
    /// succeeds, or call `give_up_request`.
    AwaitMemory,
    /// The client has sent a wrong password: delay it before the next call.
    Delay {
        /// The number of wrong passwords in a row on this connection.
        wrong_passwords: u32,
    },
    /// Delay the client for this time before the next call (DEBUG SLEEP).
    Pause(Duration),
    /// Write the output and close the connection.
    Close,
}
