//! A Redis, a Valkey or `redis-cli` can be a replica of a node. This file parses their REPLCONF,
//! PSYNC and SYNC requests.
//!
//! A replica does not say which RDB format it reads. So the format is inferred from its REPLCONF
//! options.

use nodesync_commands::rdb::Format;
use nodesync_commands::table::{Args, Reply, excerpt, parse_u64};

use super::link::Position;

/// Valkey has expiries of fields from this major version on.
const VALKEY_FIELD_EXPIRIES: u64 = 9;

/// The options that a connection has set with REPLCONF.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplicationOptions {
    /// `rdb-only 1`: the client expects no commands after the file.
    pub is_rdb_only: bool,
    /// `rdb-filter-only functions`
    pub wants_functions_only: bool,
    /// `rdb-filter-only ""`: the client discards the file.
    wants_no_data: bool,
    /// True after CLUSTER NODES: the client takes each Raft group for a shard of a Redis Cluster.
    pub knows_shards: bool,
    port: u16,
    is_valkey: bool,
    /// The newest RDB format that the options prove the replica to read.
    format: Option<Format>,
}

/// A replica's PSYNC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Psync {
    /// The position up to which the replica has the stream. `None` if it has none.
    pub from: Option<Position>,
    /// The port on which the replica listens, or 0.
    pub port: u16,
    /// An RDB format that the replica surely reads. The replica also has the commands for all data
    /// of that format.
    pub format: Format,
    /// True if the replica has named its version, which only Valkey does.
    pub is_valkey: bool,
    /// Set if a tool has sent SYNC instead. A tool gets no replication id, and acknowledges
    /// nothing.
    pub tool: Option<SyncFile>,
}

/// The file that precedes the stream of SYNC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncFile {
    /// A file without data, for `redis-cli --replica`.
    Empty,
    /// The keys of the cluster.
    All,
    /// The keys of the node's Raft group, for `redis-cli --cluster backup`.
    Shard,
}

impl ReplicationOptions {
    /// Applies the REPLCONF option at word `at`, whose value is the next word.
    pub fn set(&mut self, args: Args<'_>, at: usize) -> Result<(), Reply> {
        let value = args.at(at + 1);
        match &args.at(at).to_ascii_lowercase()[..] {
            b"rdb-only" => self.is_rdb_only = value == b"1",
            b"rdb-filter-only" if args.is(at + 1, "functions") => self.wants_functions_only = true,
            b"rdb-filter-only" if value.is_empty() => self.wants_no_data = true,
            b"listening-port" => {
                self.port = parse_u64(value).and_then(|port| port.try_into().ok()).unwrap_or(0);
            }
            // Redis names no version, but sends this capability from 8.0 on (`syncWithMaster`).
            b"capa" if args.is(at + 1, "rdb-channel-repl") => self.format = Some(Format::Redis74),
            // Only Valkey sends this.
            b"version" => {
                let major = value.split(|byte| *byte == b'.').next().and_then(parse_u64);
                self.format = (major >= Some(VALKEY_FIELD_EXPIRIES)).then_some(Format::Valkey9);
                self.is_valkey = true;
            }
            b"capa" | b"ip-address" => {}
            _ => {
                let option = excerpt(args.at(at));
                return Err(Reply::error(format!("ERR Unrecognized REPLCONF option: {option}")));
            }
        }
        Ok(())
    }

    /// The request `PSYNC replicationid offset` of a replica with these options.
    pub fn psync(self, args: Args<'_>) -> Psync {
        // PSYNC names the first byte that the replica lacks, and counts from 1.
        let offset = parse_u64(args.at(2)).and_then(|next| next.checked_sub(1));
        let from = offset.map(|offset| Position { id: excerpt(args.at(1)).into(), offset });
        let ReplicationOptions { port, is_valkey, .. } = self;
        Psync { from, port, format: self.format.unwrap_or(Format::Redis70), is_valkey, tool: None }
    }

    /// The SYNC request of a tool with these options. `None` if the client has named a port, and so
    /// is a server.
    pub fn sync(self) -> Option<Psync> {
        let file = match self {
            ReplicationOptions { wants_no_data: true, .. } => SyncFile::Empty,
            ReplicationOptions { knows_shards: true, .. } => SyncFile::Shard,
            _ => SyncFile::All,
        };
        // A tool only prints the commands, so it can take those of the newest servers.
        let (format, is_valkey) = (Format::Valkey9, true);
        (self.port == 0).then_some(Psync {
            from: None,
            port: 0,
            format,
            is_valkey,
            tool: Some(file),
        })
    }
}

/// The offset in a request `REPLCONF ACK offset …`; `None` for any other request.
pub fn acknowledged_offset(args: Args<'_>) -> Option<u64> {
    let is_ack = args.count() >= 3 && args.is(0, "replconf") && args.is(1, "ack");
    is_ack.then(|| parse_u64(args.at(2))).flatten()
}
