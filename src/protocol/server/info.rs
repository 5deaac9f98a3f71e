//! Every command may need the node's identity, password, limits or settings. [`ServerInfo`] bundles
//! them, and all connections of a node share one.
//!
//! [`Limits`] bounds the memory that one client can make the node use. Two small cells carry news
//! between the node and its connections: [`PurgeRequest`] and [`AwaitedFounders`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use nodesync_base::types::{
    Consistency, Endpoints, NodeId, Outcome, RedisVersion, VALUE_LEN_MAX, WorkingMemory,
};
use nodesync_commands::table::{REPLY_LEN_MAX, Reply, ReplyShape};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use crate::server::access::AccessControl;
use crate::server::long_requests::LongRequests;
use crate::server::parameters::Parameters;
use crate::server::sentinel::SentinelSettings;

/// The version of Redis that a node announces by default.
pub const REDIS_VERSION: &str = RedisVersion::DEFAULT;

/// The node as its connections know it. They share this value through an `Arc`.
#[derive(Clone, Debug)]
pub struct ServerInfo {
    /// This node.
    pub node: NodeId,
    /// The version in HELLO's reply, such as [`REDIS_VERSION`].
    pub version: String,
    /// The password of the user `default`, until the cluster sets another one. With `None`, every
    /// client is authenticated from the start.
    pub password: Option<Password>,
    /// The limits on each connection.
    pub limits: Limits,
    /// The consistency mode of a new connection, and after RESET.
    pub consistency: Consistency,
    /// The settings of CONFIG.
    pub config: Parameters,
    /// The founding members that this node still waits for.
    pub awaited: AwaitedFounders,
    /// The ACL users and ACL LOG.
    pub access: AccessControl,
    /// The addresses of all nodes for clients.
    pub endpoints: Endpoints,
    /// The settings for clients of Redis Sentinel.
    pub sentinel: SentinelSettings,
    /// The flag by which MEMORY PURGE requests a defragmentation.
    pub purge_request: PurgeRequest,
}

/// Set by MEMORY PURGE, until the node begins a cycle of defragmentation.
#[derive(Clone, Debug, Default)]
pub struct PurgeRequest(Arc<AtomicBool>);

impl PurgeRequest {
    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Clears the flag, and returns whether it was set.
    pub fn take(&self) -> bool {
        self.0.swap(false, Ordering::Relaxed)
    }
}

/// The founding members that a node with an empty data directory has not heard from yet.
///
/// The node sets the list, and its connections report it to clients.
#[derive(Clone, Debug, Default)]
pub struct AwaitedFounders(Arc<Mutex<Vec<NodeId>>>);

impl AwaitedFounders {
    /// Replaces the list of awaited members.
    pub fn set(&self, members: Vec<NodeId>) {
        *self.0.lock() = members;
    }

    /// The ids, separated by commas. `None` if the node waits for no member.
    pub fn ids(&self) -> Option<String> {
        let ids: Vec<String> = self.0.lock().iter().map(ToString::to_string).collect();
        (!ids.is_empty()).then(|| ids.join(", "))
    }

    /// Names the members and says why the node waits. `None` if it waits for no member.
    pub fn text(&self) -> Option<String> {
        Some(format!("waiting for {}: the first start needs all members", self.ids()?))
    }
}

/// The limits of one connection.
///
/// Announced lengths are checked against the limits before any allocation, so a client costs no
/// more memory than the bytes that it has sent. Each limit must be at least 1, and
/// `request_bytes_max` below 4 GiB.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The number of databases that a client may select, at most 256. Default 16, as in Redis.
    pub databases: usize,
    /// Longest key, in bytes; a longer one is answered with an error. Default 64 KiB.
    pub key_bytes_max: usize,
    /// The longest value, and so the longest argument, in bytes (Redis: proto-max-bulk-len).
    /// Default 512 MiB.
    ///
    /// The limit also holds for a value that a command computes. A RESP request with a longer
    /// argument is read to its end and answered with an error. But if no node could store a value
    /// of that length, the connection closes.
    pub value_bytes_max: usize,
    /// The longest pattern of KEYS and SCAN, in bytes. A longer one is answered with an error.
    /// Default 64 KiB, the length of the longest key.
    pub pattern_bytes_max: usize,
    /// The most arguments of one RESP request, including its name. More close the connection.
    /// Default 1,048,576, as in Redis up to version 6.
    pub arguments_max: usize,
    /// Longest line of the line protocol, in bytes; more closes the connection. Default 64 KiB,
    /// Redis's limit for inline commands.
    pub line_bytes_max: usize,
    /// The longest RESP request as a whole, in bytes. A longer one is refused like a value that is
    /// too long (Redis: client-query-buffer-limit). Default 513 MiB: one largest value with its key
    /// and framing.
    pub request_bytes_max: usize,
    /// A command with a longer reply gets an error instead, because MGET can name one large value a
    /// million times. Default 513 MiB.
    pub reply_bytes_max: usize,
    /// The node's memory budget for requests and replies. Default: no bound.
    pub working_memory: Arc<WorkingMemory>,
    /// The queue in which long requests wait for working memory.
    pub long_requests: Arc<LongRequests>,
    /// From this many unwritten bytes on, including shared values, the connection writes its output
    /// before it makes more replies. Default 1 MiB.
    pub output_bytes_max: usize,
    /// The most bytes of push messages that may wait for a slow client before it is closed. Default
    /// 32 MiB, as for subscribers in Redis.
    pub push_bytes_max: usize,
    /// The approximate limit on the encoded commands of one proposal, or of one batch of eventual
    /// writes (acknowledged before the log has them), in bytes. A single command may be longer.
    /// Default 1 MiB.
    pub batch_bytes_max: usize,
    /// The most pipelined commands that are executed as one batch, a *run*. Default 4096.
    pub batch_commands_max: usize,
    /// The most eventual writes that get their timestamps in one request to the node's Raft
    /// replica. A longer run gets them in parts. Default 1024.
    pub stamp_writes_max: usize,
    /// Wrong passwords in a row before the connection is closed. Default 8.
    pub wrong_passwords_max: u32,
    /// Before authentication: most arguments of a RESP request. Default 10, as in Redis.
    pub unauthenticated_arguments_max: usize,
    /// Before authentication: longest argument of a RESP request, in bytes. Default 16 KiB, as in
    /// Redis.
    pub unauthenticated_value_bytes_max: usize,
}

impl Limits {
    /// The reply of this shape for an outcome, or an error if it would exceed the limits.
    #[inline]
    pub fn reply(&self, shape: ReplyShape, outcome: Outcome) -> Reply {
        shape.reply(outcome, self.reply_bytes_max)
    }

    /// `output_bytes_max`, lowered to suit a limit on the memory of all clients.
    ///
    /// An output buffer may take twice the result, and some dozen such buffers must fit into
    /// `client_bytes_max`.
    pub fn output_bytes_within(&self, client_bytes_max: usize) -> usize {
        match client_bytes_max {
            usize::MAX => self.output_bytes_max,
            clients => self.output_bytes_max.min((clients / 256).max(128 << 10)),
        }
    }
}

impl Default for Limits {
    fn default() -> Limits {
        const KIB: usize = 1 << 10;
        const MIB: usize = 1 << 20;
        Limits {
            databases: 16,
            key_bytes_max: 64 * KIB,
            value_bytes_max: VALUE_LEN_MAX,
            pattern_bytes_max: 64 * KIB,
            arguments_max: 1_048_576,
            line_bytes_max: 64 * KIB,
            request_bytes_max: 513 * MIB,
            reply_bytes_max: REPLY_LEN_MAX,
            working_memory: Arc::default(),
            long_requests: Arc::default(),
            output_bytes_max: MIB,
            push_bytes_max: 32 * MIB,
            batch_bytes_max: MIB,
            batch_commands_max: 4096,
            stamp_writes_max: 1024,
            wrong_passwords_max: 8,
            unauthenticated_arguments_max: 10,
            unauthenticated_value_bytes_max: 16 * KIB,
        }
    }
}

impl ServerInfo {
    /// A node with default settings and without a password.
    pub fn new(node: NodeId, version: &str) -> ServerInfo {
        ServerInfo {
            node,
            version: version.into(),
            password: None,
            limits: Limits::default(),
            consistency: Consistency::Strong,
            config: Parameters::default(),
            awaited: AwaitedFounders::default(),
            access: AccessControl::default(),
            endpoints: Endpoints::default(),
            sentinel: SentinelSettings::default(),
            purge_request: PurgeRequest::default(),
        }
    }

    /// The most bytes of replies that a new connection buffers before its client reads them.
    pub fn output_bytes_max(&self) -> usize {
        self.limits.output_bytes_within(self.config.client_bytes_max())
    }

    /// The digest of the node's own password.
    pub fn password_digest(&self) -> Option<[u8; 32]> {
        self.password.as_ref().map(Password::digest)
    }
}

/// A password, kept only as its SHA-256 digest, so that no log line and no core dump shows it.
#[derive(Clone)]
pub struct Password {
    digest: [u8; 32],
}

impl Password {
    /// Keeps the digest of `password`.
    pub fn new(password: &[u8]) -> Password {
        Password { digest: Sha256::digest(password).into() }
    }

    /// The SHA-256 digest of the password.
    pub fn digest(&self) -> [u8; 32] {
        self.digest
    }
}

impl std::fmt::Debug for Password {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Password(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_matches_itself_only_and_is_never_shown() {
        let password = Password::new(b"secret");
        assert!(password.digest() == Password::new(b"secret").digest());
        for guess in ["", "secre", "secret ", "Secret"] {
            assert!(password.digest() != Password::new(guess.as_bytes()).digest(), "{guess:?}");
        }
        assert_eq!(format!("{password:?}"), "Password(…)");
    }
}
