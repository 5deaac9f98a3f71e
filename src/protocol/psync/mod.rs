//! Redis's replication protocol (PSYNC), by which data moves between NodeSync and Redis or Valkey.
//!
//! Most of this module is the replica's side, over any `Read + Write`. It calls the master the
//! *source*. `requests` is the other direction: it parses what a Redis replica sends to a node.
//!
//! ```text
//! replica                                   source (Redis or Valkey)
//!   AUTH, REPLCONF …, PSYNC id offset+1  ─▶
//!                                        ◀─ +FULLRESYNC id offset, then an RDB file
//!                                           or +CONTINUE id, if its backlog has that offset
//!                                        ◀─ the commands that it has executed, for ever
//!   REPLCONF ACK offset                  ─▶
//! ```
//!
//! | file | idea |
//! |---|---|
//! | `link` | the handshake, the full copy, and acknowledgements |
//! | `stream` | bytes to commands with their databases and offsets; an AOF file has the same form |
//! | `requests` | what a replica of this node asks for, and its acknowledgements |
//!
//! ```no_run
//! # fn follow(socket: std::net::TcpStream) -> Result<(), nodesync_protocol::psync::Error> {
//! use nodesync_protocol::psync::{Link, Resync, CommandStream};
//!
//! let mut link = Link::new(socket);
//! let Resync::Full(start) = link.handshake(None)? else { unreachable!() };
//! std::io::copy(&mut link.full_copy()?, &mut std::io::sink())?;
//! link.acknowledge(start.offset)?;
//! let mut stream = CommandStream::new(start.offset, 0);
//! loop {
//!     // Empty if the socket's time-out has passed.
//!     stream.push(link.receive()?);
//!     while let Some(unit) = stream.next_unit()? {
//!         println!("{:?}", unit.commands);
//!     }
//!     link.acknowledge(stream.offset())?;
//! }
//! # }
//! ```

mod link;
mod requests;
mod stream;

pub use link::{FullCopy, Link, Login, Position, Resync, SILENCE_MAX, without_arguments};
pub use requests::{Psync, SyncFile};
pub use requests::{ReplicationOptions, acknowledged_offset};
pub use stream::{Command, CommandStream, Malformed, Unit};

/// Why a link has ended.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection has failed or is closed.
    #[error("{0}")]
    Io(#[from] std::io::Error),
    /// The source has answered a command of the handshake with this error.
    #[error("{command} is refused: {reply}")]
    Refused {
        /// The name of the command.
        command: &'static str,
        /// The error, which begins with its code, such as `WRONGPASS`.
        reply: String,
    },
    /// The source does not know a command of the handshake.
    #[error(
        "the source has no {command}, like ElastiCache and MemoryDB: stop its writers, and copy \
         it with nodesync import --from-redis, without --follow"
    )]
    NoReplication {
        /// The name of the command.
        command: &'static str,
    },
    /// The source has only some slots of a Redis Cluster.
    #[error(
        "the source is one shard of a Redis Cluster: copy all shards with nodesync import \
         --from-redis HOST:PORT --follow"
    )]
    Shard,
    /// The source does not speak Redis's replication.
    #[error(transparent)]
    Malformed(#[from] Malformed),
}
