//! The table of a node's settings. Each row declares a flag with its help text, its variable, its
//! default, its check and its field in [`Config`]. `table_macro.rs` describes the form of a row. A
//! row marked `Uniform` must be equal on all members, and the Raft log holds the value of a row
//! marked `Cluster`. *Eventual* writes are answered by one node, and enter the log later.
//!
//! **A new setting is one row in [`FurtherArgs`].** A further field of [`NodeArgs`] or [`Config`]
//! could break a program that uses the crate. A setting of CONFIG SET is one row in the table of
//! [`setting`] instead.

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use clap::Parser;
use nodesync_base::types::{
    Consistency, Database, Endpoints, Level, NodeId, PolicyChange, QuotaChange, RedisVersion,
};
use nodesync_client::tls::Protocols;
use nodesync_persistence::archive::Recipients;
use nodesync_protocol::setting;

use super::access::{PeerSecretArgs, read_password};
use super::address::{AdvertisedAddress, PeerAddress, PeerList, endpoints};
use super::archive::{ArchiveFlags, ArchivePlan};
use super::explicit::Explicit;
use super::given::GivenSettings;
use super::parameters::ParameterArgs;
use super::place::Place;
use super::placement::PlacementArgs;
use super::problems::Problems;
use super::process::ProcessArgs;
use super::source::{SourceArgs, SourceLogin};
use super::table_macro::{Scope, name, settings};
use super::tls::{TlsArgs, TlsConfig};
use super::units::{self, Unit};
use super::unix_socket::UnixSocketArgs;
use super::users::UserArgs;
use super::values::{
    BackupPlan, BindAddress, ByteSize, ConsistencyArg, Http, Io, LogFormat, Span, Switch,
    listen_address, log_level, master_name, millis, protocols, seconds,
};
use super::{DATA_DIRS, foreign_variables, heading};
use crate::version::full_version;

settings! {

/// The command line of a node. An environment variable `NODESYNC_<FLAG>` can stand for each flag;
/// the command line wins.
#[derive(Clone, Debug, Parser)]
#[command(name = "nodesync", version = full_version(), about, max_term_width = 100)]
// One sentence of the help covers all variables, and each text names its flag's values. With a list
// of described values, clap would spread every flag over four lines or more.
#[command(mut_args = |arg| arg.hide_env(true).hide_possible_values(true))]
pub struct NodeArgs {
    /// The node's port, and the other members
    #[command(flatten)]
    place: Place;

    /// TOML file with settings; each key is the name of a flag
    #[arg(long, env = "NODESYNC_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>;

    /// Any member of a cluster to join; needs an empty data directory
    #[arg(long, env = "NODESYNC_JOIN", value_name = "HOST:PORT")]
    #[arg(conflicts_with_all = Place::PEERS, help_heading = heading::CLUSTER)]
    join: Option<PeerAddress>;

    /// The node's zone, and its role.
    #[command(flatten)]
    placement: PlacementArgs;

    /// Any node of a cluster to which this Raft group is added as a shard without slots
    #[arg(long, env = "NODESYNC_EXTEND", value_name = "HOST:PORT", help_heading = heading::CLUSTER)]
    extend: Option<PeerAddress>;

    /// Node id; the live node with the highest id leads [default: the port]
    #[arg(long, env = "NODESYNC_ID", help_heading = heading::CLUSTER)]
    id: Option<u32>;

    /// Address to listen on
    #[arg(long, env = "NODESYNC_BIND", default_value = "127.0.0.1", value_parser = listen_address)]
    #[arg(value_name = "IP", help_heading = heading::NETWORK)]
    bind: IpAddr;

    /// More addresses to listen on; -IP is skipped if absent
    #[arg(long, env = "NODESYNC_BIND_ALSO", value_delimiter = ',', allow_hyphen_values = true)]
    #[arg(value_name = "IP,…", help_heading = heading::NETWORK)]
    bind_also: Vec<BindAddress>
        // Each address takes a thread. Redis has the same limit.
        where |ips| ips.len() < 16 => "is too long: a node listens on at most 16 addresses";

    /// The Unix socket
    #[command(flatten)]
    unix_socket: UnixSocketArgs;

    /// Address announced to clients [default: the one that peers use]
    #[arg(long, env = "NODESYNC_ADVERTISE", value_name = "HOST[:PORT]")]
    #[arg(help_heading = heading::NETWORK)]
    advertise: Option<AdvertisedAddress> => advertise: Option<AdvertisedAddress> as Optional;

    /// ID=HOST:PORT,… of all nodes, for redirecting clients in the same network before a node stops
    /// (CLIENT MAINT_NOTIFICATIONS)
    #[arg(long, env = "NODESYNC_ADVERTISE_INTERNAL", value_name = "LIST")]
    #[arg(help_heading = heading::NETWORK)]
    advertise_internal: Vec<PeerList>;

    /// As --advertise-internal, for clients in other networks
    #[arg(long, env = "NODESYNC_ADVERTISE_EXTERNAL", value_name = "LIST")]
    #[arg(help_heading = heading::NETWORK)]
    advertise_external: Vec<PeerList>;

    /// Data directory [default: ./nodesync-data/PORT]
    #[arg(long, env = "NODESYNC_DIR", help_heading = heading::STORAGE)]
    dir: Option<PathBuf>;

    /// Cluster name; all members must have the same
    #[arg(long, env = "NODESYNC_CLUSTER", default_value = "nodesync")]
    #[arg(value_name = "NAME", help_heading = heading::CLUSTER)]
    cluster: String => cluster: String as Plain;

    /// Appear as a Redis Cluster; with `no`, each node is a standalone master
    #[arg(long, env = "NODESYNC_CLUSTER_ENABLED", default_value = "yes")]
    #[arg(value_name = "yes|no", help_heading = heading::CLIENTS)]
    cluster_enabled: Switch => cluster_enabled: bool as YesNo;

    /// Accept READONLY, but keep reads strongly consistent
    #[arg(long, env = "NODESYNC_IGNORE_READONLY", default_value = "no")]
    #[arg(value_name = "yes|no", help_heading = heading::CLIENTS)]
    ignore_readonly: Switch => ignores_readonly: bool as YesNo;

    /// Version of Redis announced to clients
    #[arg(long, env = "NODESYNC_REDIS_VERSION", default_value = RedisVersion::DEFAULT)]
    #[arg(value_name = "X.Y.Z", help_heading = heading::CLIENTS)]
    redis_version: RedisVersion => redis_version: RedisVersion as Plain;

    /// Master name under which Sentinel clients find the leader
    #[arg(long, env = "NODESYNC_SENTINEL_MASTER_NAME", default_value = "mymaster")]
    #[arg(value_name = "NAME", value_parser = master_name, help_heading = heading::SENTINEL)]
    sentinel_master_name: String => master_name: String as Plain, Uniform;

    /// Let Sentinel clients discover the nodes without a password
    #[arg(long, env = "NODESYNC_SENTINEL_OPEN_DISCOVERY", default_value = "no")]
    #[arg(value_name = "yes|no", help_heading = heading::SENTINEL)]
    sentinel_open_discovery: Switch => has_open_discovery: bool as YesNo;

    /// Second port, on which this node is only a Sentinel; usually 26379
    #[arg(long, env = "NODESYNC_SENTINEL_PORT", value_name = "PORT")]
    #[arg(help_heading = heading::SENTINEL)]
    sentinel_port: Option<u16> => sentinel_port: Option<u16> as Optional;

    /// Sentinel port announced to clients, behind a proxy or NAT [default: --sentinel-port]
    #[arg(long, env = "NODESYNC_SENTINEL_ADVERTISE_PORT", value_name = "PORT")]
    #[arg(help_heading = heading::SENTINEL)]
    sentinel_advertise_port: Option<u16> => sentinel_advertise_port: Option<u16> as Optional;

    /// Answer SENTINEL on the main port
    #[arg(long, env = "NODESYNC_SENTINEL_ON_MAIN_PORT", default_value = "yes")]
    #[arg(value_name = "yes|no", help_heading = heading::SENTINEL)]
    sentinel_on_main_port: Switch => is_sentinel_on_main_port: bool as YesNo;

    /// Password of clients (other users of the machine can see it: prefer the file)
    #[arg(long, env = "NODESYNC_REQUIREPASS", hide_env_values = true)]
    #[arg(value_name = "PASSWORD", help_heading = heading::SECURITY)]
    requirepass: Option<String>, Cluster;

    /// File whose first line is the password
    #[arg(long, env = "NODESYNC_REQUIREPASS_FILE", conflicts_with = "requirepass")]
    #[arg(value_name = "FILE", help_heading = heading::SECURITY)]
    requirepass_file: Option<PathBuf>, Cluster;

    /// The declared users
    #[command(flatten)]
    users: UserArgs, Cluster["aclfile", "acl-user"];

    /// The secrets of the nodes
    #[command(flatten)]
    peer_secrets: PeerSecretArgs;

    /// The login at the source of REPLICAOF
    #[command(flatten)]
    source: SourceArgs;

    /// Certificates, and who must use TLS
    #[command(flatten)]
    tls: TlsArgs;

    /// Refuse to listen beyond loopback without a password
    #[arg(long, env = "NODESYNC_PROTECTED_MODE", default_value = "yes")]
    #[arg(value_name = "yes|no", help_heading = heading::SECURITY)]
    protected_mode: Switch;

    /// Maximum clients, within the limit on open files
    #[arg(long, env = "NODESYNC_MAXCLIENTS", default_value = setting::MAXCLIENTS.default_text())]
    #[arg(value_name = "N", help_heading = heading::LIMITS)]
    maxclients: usize => maxclients: usize as Plain
        where |count| *count > 0 => "must not be 0";

    /// For tests only: any client may cut the nodes' links
    #[arg(long, env = "NODESYNC_LAB", default_value = "no")]
    #[arg(value_name = "yes|no", help_heading = heading::SECURITY)]
    lab: Switch => is_lab: bool as YesNo;

    /// Highest feature level, to allow a downgrade [default: the newest]
    #[arg(long, env = "NODESYNC_FEATURE_LEVEL", value_name = "LEVEL")]
    #[arg(help_heading = heading::CLUSTER)]
    feature_level: Option<u8> => level_max: Level as Choice;

    /// Live page, metrics and health checks: on the clients' port, off, or at their own address
    #[arg(long, env = "NODESYNC_HTTP", value_name = "on|off|IP:PORT", default_value = "on")]
    #[arg(help_heading = heading::NETWORK)]
    http: Http => http: Http as Plain;

    /// Time between heartbeats
    #[arg(long, env = "NODESYNC_HEARTBEAT_INTERVAL", value_name = "MS", default_value_t = 50)]
    #[arg(value_parser = millis, help_heading = heading::TIMEOUTS)]
    heartbeat_interval: u64 => heartbeat_interval: Duration as Millis, Uniform;

    // Before the settings that `Explicit` asks about: reading a value removes its source.
    /// The further settings
    #[command(flatten)]
    further: FurtherArgs;

    /// Silence after which a leader is replaced; unless given, it grows on slow hosts and links
    #[arg(long, env = "NODESYNC_ELECTION_TIMEOUT", value_name = "MS", default_value_t = 300)]
    #[arg(value_parser = millis, help_heading = heading::TIMEOUTS)]
    election_timeout: u64 => election_timeout: Duration as Millis, Uniform;

    /// Time after which a waiting request fails
    #[arg(long, env = "NODESYNC_REQUEST_TIMEOUT", value_name = "MS", default_value_t = 10_000)]
    #[arg(value_parser = millis, help_heading = heading::TIMEOUTS)]
    request_timeout: u64 => request_timeout: Duration as Millis
        where |ms| *ms > 0 => "must not be 0";

    /// Disk stall after which a leader steps down
    #[arg(long, env = "NODESYNC_DISK_TIMEOUT", value_name = "MS", default_value_t = 1_000)]
    #[arg(value_parser = millis, help_heading = heading::TIMEOUTS)]
    disk_timeout: u64 => disk_timeout: Duration as Millis;

    /// Minimum growth of the log between snapshots
    #[arg(long, env = "NODESYNC_SNAPSHOT_LOG", value_name = "BYTES", default_value = "64mb")]
    #[arg(help_heading = heading::STORAGE)]
    snapshot_log: ByteSize => snapshot_log_bytes: usize as Bytes;

    /// Old log kept on disk for lagging members and the archive [default: 4 times the data,
    /// at least 1gb]
    #[arg(long, env = "NODESYNC_MAX_RETAINED_LOG", value_name = "BYTES")]
    #[arg(help_heading = heading::STORAGE)]
    max_retained_log: Option<ByteSize> => retained_log_max: Option<usize> as Bytes;

    /// Time for which a flush can be undone
    #[arg(long, env = "NODESYNC_KEEP_FLUSHED", value_name = "S", value_parser = seconds)]
    #[arg(default_value = setting::KEEP_FLUSHED.default_text(), help_heading = heading::STORAGE)]
    keep_flushed: u64 => keep_flushed: Duration as Seconds;

    /// Period of checksum scans; 0: never
    #[arg(long, env = "NODESYNC_SCRUB_EVERY", value_name = "S", default_value_t = 86_400)]
    #[arg(value_parser = seconds, help_heading = heading::STORAGE)]
    scrub_every: u64 => scrub_every: Duration as Seconds;

    /// Size of a log segment
    #[arg(long, env = "NODESYNC_SEGMENT_SIZE", value_name = "BYTES", default_value = "16mb")]
    #[arg(help_heading = heading::STORAGE)]
    segment_size: ByteSize => segment_bytes: usize as Bytes
        where |size| (64 << 10..=1 << 30).contains(&size.0) => "must lie between 64kb and 1gb";

    /// Number of databases, 1 to 256
    #[arg(long, env = "NODESYNC_DATABASES", value_name = "N", default_value_t = 16)]
    #[arg(help_heading = heading::CLIENTS)]
    databases: usize => databases: usize as Plain, Uniform
        where |count| (1..=Database::COUNT_MAX).contains(count) => "must lie between 1 and 256";

    /// Maximum size of a key
    #[arg(long, env = "NODESYNC_MAX_KEY_SIZE", value_name = "BYTES", default_value = "64kb")]
    #[arg(help_heading = heading::LIMITS)]
    max_key_size: ByteSize => key_bytes_max: usize as Bytes, Uniform
        where |size| (1..=64 << 10).contains(&size.0) => "is at most 64kb, and must not be 0";

    /// Maximum size of a value
    #[arg(long, env = "NODESYNC_MAX_VALUE_SIZE", value_name = "BYTES", default_value = "16mb")]
    #[arg(help_heading = heading::LIMITS)]
    max_value_size: ByteSize => value_bytes_max: usize as Bytes, Uniform
        // INCR writes a value of up to 20 bytes, which must always fit.
        where |size| (20..=512 << 20).contains(&size.0)
        => "is at least 20, and at most 512mb (proto-max-bulk-len)";

    /// Maximum size of writes that wait for a quorum
    #[arg(long, env = "NODESYNC_MAX_PENDING", value_name = "BYTES", default_value = "256mb")]
    #[arg(help_heading = heading::LIMITS)]
    max_pending: ByteSize => pending_bytes_max: usize as Bytes;

    /// Memory limit for data, above which writes that add data are refused; 0 for none [default:
    /// half of the available memory]
    #[arg(long, env = "NODESYNC_MAXMEMORY", value_name = "BYTES", help_heading = heading::LIMITS)]
    maxmemory: Option<ByteSize> => memory_max: Option<usize> as Bytes;

    /// Limit for all data with tiering; 0: no tiering
    #[arg(long, env = "NODESYNC_MAXDISK", value_name = "BYTES")]
    #[arg(default_value = setting::MAXDISK.default_text(), help_heading = heading::LIMITS)]
    maxdisk: ByteSize => disk_max: u64 as Bytes;

    /// Eviction policy of the cluster, such as allkeys-lru; 5:allkeys-lru for database 5
    /// [default: noeviction]
    #[arg(long, env = "NODESYNC_MAXMEMORY_POLICY", value_name = "LIST")]
    #[arg(help_heading = heading::LIMITS)]
    maxmemory_policy: Option<PolicyChange> => eviction_policy: Option<PolicyChange> as Choice,
        Cluster;

    /// Memory limit for all client buffers, above which the largest clients are disconnected; 0 for
    /// none [default: an eighth of the available memory]
    #[arg(long, env = "NODESYNC_MAX_CLIENT_MEMORY", value_name = "BYTES")]
    #[arg(help_heading = heading::LIMITS)]
    max_client_memory: Option<ByteSize> => client_memory_max: Option<usize> as Bytes;

    /// Mode of new connections: `strong` or `eventual`
    #[arg(long, env = "NODESYNC_CONSISTENCY", value_name = "MODE", default_value = "strong")]
    #[arg(help_heading = heading::CLIENTS)]
    consistency: ConsistencyArg => consistency: Consistency as Choice;

    /// Clock skew above which eventual writes are refused
    #[arg(long, env = "NODESYNC_MAX_CLOCK_OFFSET", value_name = "MS", default_value_t = 500)]
    #[arg(value_parser = millis, help_heading = heading::EVENTUAL)]
    max_clock_offset: u64 => clock_offset_max: Duration as Millis
        where |ms| *ms > 0 => "must not be 0";

    /// How far a write's timestamp may be ahead of both the clock and the log
    #[arg(long, env = "NODESYNC_MAX_VERSION_LEAD", value_name = "S", default_value_t = 86_400)]
    #[arg(value_parser = seconds, help_heading = heading::EVENTUAL)]
    max_version_lead: u64 => version_lead_max: Duration as Seconds;

    /// Size of the eventual writes not yet in the log, above which clients wait
    #[arg(long, env = "NODESYNC_MAX_BACKLOG", value_name = "BYTES", default_value = "64mb")]
    #[arg(help_heading = heading::EVENTUAL)]
    max_backlog: ByteSize => backlog_bytes_max: usize as Bytes
        where |size| size.0 <= 1 << 30 => "is at most 1gb";

    /// Memory for the change feed of CHANGES; 0 disables it
    #[arg(long, env = "NODESYNC_FEED_MEMORY", value_name = "BYTES")]
    #[arg(default_value = setting::FEED_MEMORY.default_text(), help_heading = heading::CLIENTS)]
    feed_memory: ByteSize => feed_bytes_max: usize as Bytes;

    /// Longest time to keep a tombstone for a member that may hold older writes
    #[arg(long, env = "NODESYNC_TOMBSTONE_HORIZON", value_name = "S", default_value_t = 86_400)]
    #[arg(value_parser = seconds, help_heading = heading::EVENTUAL)]
    tombstone_horizon: u64 => tombstone_horizon: Duration as Seconds
        where |seconds| *seconds > 0 => "must not be 0";

    /// Interval of scheduled backups, such as 30m, 1h or 1d
    #[arg(long, env = "NODESYNC_BACKUP_EVERY", value_name = "TIME", requires = "backup_dir")]
    #[arg(help_heading = heading::STORAGE)]
    backup_every: Option<Span>;

    /// Number of scheduled backups to keep
    #[arg(long, env = "NODESYNC_BACKUP_KEEP", value_name = "N", default_value_t = 24)]
    #[arg(help_heading = heading::STORAGE)]
    backup_keep: usize;

    /// Existing directory or `s3://BUCKET/PREFIX` for backups
    #[arg(long, env = "NODESYNC_BACKUP_DIR", value_name = "DIR", requires = "backup_every")]
    #[arg(help_heading = heading::STORAGE)]
    backup_dir: Option<PathBuf>;

    /// The archive.
    #[command(flatten)]
    archive: ArchiveFlags, Uniform;

    /// `poll` (event loops) or `threads` (one per client)
    #[arg(long, env = "NODESYNC_IO", value_enum, default_value = "poll")]
    #[arg(value_name = "MODE", help_heading = heading::CLIENTS)]
    io: Io => io: Io as Choice;

    /// Event loops; 0 for half of the cores, at most 4
    #[arg(long, env = "NODESYNC_IO_LOOPS", value_name = "N", default_value_t = 0)]
    #[arg(help_heading = heading::CLIENTS)]
    io_loops: usize => io_loops: usize as Plain
        where |count| *count <= 64 => "is at most 64 (io-threads)";

    /// The other settings of CONFIG SET
    #[command(flatten)]
    parameters: ParameterArgs;

    /// error, warn, info, debug or trace
    #[arg(long, env = "NODESYNC_LOG_LEVEL", default_value = "info", value_parser = log_level)]
    #[arg(value_name = "LEVEL", help_heading = heading::LOGGING)]
    log_level: log::LevelFilter;

    /// The process around the node
    #[command(flatten)]
    process: ProcessArgs;

    /// `tagged` lines, or `json`
    #[arg(long, env = "NODESYNC_LOG_FORMAT", value_enum, default_value = "tagged")]
    #[arg(value_name = "FORMAT", help_heading = heading::LOGGING)]
    log_format: LogFormat;

    /// File for security events; - for standard output
    #[arg(long, env = "NODESYNC_AUDIT_LOG", value_name = "FILE", help_heading = heading::LOGGING)]
    audit_log: Option<PathBuf> => audit_log: Option<PathBuf> as File;

    /// Add the date and milliseconds to tagged lines
    #[arg(long, env = "NODESYNC_LOG_DATE", default_value = "no")]
    #[arg(value_name = "yes|no", help_heading = heading::LOGGING)]
    log_date: Switch;
}

/// Further settings of a node. The list may grow in any release.
#[derive(Clone, Debug, clap::Args)]
#[non_exhaustive]
pub struct FurtherArgs {
    /// Time before a node that has lost the lead twice takes it back; doubles with each
    /// further loss
    #[arg(long, env = "NODESYNC_TAKEOVER_PENALTY", value_name = "MS", default_value_t = 4_000)]
    #[arg(value_parser = millis, help_heading = heading::TIMEOUTS)]
    takeover_penalty: u64 => takeover_penalty: Duration as Millis;

    /// Memory available to the whole process; 0: as its control group or the machine allows
    #[arg(long, env = "NODESYNC_PROCESS_MEMORY", value_name = "BYTES")]
    #[arg(default_value = setting::PROCESS_MEMORY.default_text(), help_heading = heading::LIMITS)]
    process_memory: ByteSize => process_bytes_max: u64 as Bytes;

    /// With `no`, a single node has only its Unix socket
    #[arg(long, env = "NODESYNC_TCP", value_name = "yes|no", default_value = "yes")]
    #[arg(help_heading = heading::NETWORK)]
    tcp: Switch => has_tcp: bool as YesNo;

    /// With `no`, no other node can join this one
    #[arg(long, env = "NODESYNC_ACCEPT_PEERS", value_name = "yes|no", default_value = "yes")]
    #[arg(help_heading = heading::SECURITY)]
    accept_peers: Switch => accepts_peers: bool as YesNo;

    /// "COMMAND NEW" renames a command; "COMMAND" alone disables it
    #[arg(long, env = "NODESYNC_RENAME_COMMAND", value_name = "NAMES", hide_env_values = true)]
    #[arg(help_heading = heading::SECURITY)]
    rename_command: Vec<String> => renamed_commands: Vec<String> as FirstWords, Uniform;

    /// Versions of TLS
    #[arg(long, env = "NODESYNC_TLS_PROTOCOLS", default_value = "TLSv1.2 TLSv1.3")]
    #[arg(value_name = "LIST", value_parser = protocols, help_heading = heading::TLS)]
    tls_protocols: Protocols => tls_protocols: Protocols as Plain;

    /// RDB file that SAVE and BGSAVE write
    #[arg(long, env = "NODESYNC_DUMP_FILE", value_name = "FILE", help_heading = heading::STORAGE)]
    dump_file: Option<OsString> => dump_file: Option<PathBuf> as File;

    /// Public keys (`age1…`) that encrypt the cluster's archive and backups, or `none`
    #[arg(long, env = "NODESYNC_ENCRYPT_TO", value_name = "KEYS", help_heading = heading::STORAGE)]
    encrypt_to: Option<String> => encrypt_to: Option<String> as Optional, Cluster
        where |keys| keys.iter().all(|key| key.parse::<Recipients>().is_ok())
            => "needs public keys of one kind (`age1…`), and a build with the feature `encryption`";

    /// Memory quotas of databases, such as 5:200mb
    #[arg(long, env = "NODESYNC_MAXMEMORY_QUOTA", value_name = "LIST")]
    #[arg(help_heading = heading::LIMITS)]
    maxmemory_quota: Option<QuotaChange> => quota: Option<QuotaChange> as Choice, Cluster;

    /// Preload an AOF whose end is cut off
    #[arg(long, env = "NODESYNC_AOF_LOAD_TRUNCATED", value_name = "yes|no", default_value = "no")]
    #[arg(help_heading = heading::STORAGE)]
    aof_load_truncated: Switch => loads_truncated_aof: bool as YesNo;
}

/// The checked settings of a node.
#[derive(Clone, Debug)]
pub struct Config(args, problems) {
    /// The port to listen on. Port 0 takes a free one, for tests.
    port: u16 = args.place.port;
    /// This node. 0 until its start if it [chooses an id](Config::chooses_id).
    id: NodeId = NodeId(args.id.unwrap_or(port.into()));
    /// The address to listen on.
    bind: IpAddr = args.bind;
    /// Further addresses to listen on, with the same port.
    bind_also: Vec<BindAddress> = args.bind_also;
    /// The addresses of all nodes for clients that are asked to reconnect elsewhere.
    endpoints: Endpoints =
        problems.check(endpoints(id, &args.advertise_internal, &args.advertise_external));
    /// The Unix socket to listen on as well.
    unix_socket: UnixSocketArgs = args.unix_socket;
    /// The other members, in ascending order of id.
    peers: Vec<PeerAddress> = args.place.peers;
    /// A member that adds this node to its cluster, if its directory is new.
    join: Option<PeerAddress> = args.join;
    /// True if the node joins as a standby, a member that never votes.
    joins_as_standby: bool = args.placement.standby == Switch::Yes;
    /// The node's availability zone at the start.
    zone: Option<String> = args.placement.availability_zone.filter(|zone| !zone.is_empty());
    /// A node of the cluster that this node's Raft group joins as a new shard, unless the group is
    /// a part of it already.
    extend: Option<PeerAddress> = args.extend;
    /// The data directory.
    dir: PathBuf = args.dir.unwrap_or_else(|| Path::new(DATA_DIRS).join(port.to_string()));
    /// The backups that the node writes on a schedule.
    backups: Option<BackupPlan> =
        BackupPlan::new(args.backup_every, args.backup_keep, args.backup_dir);
    /// The archive that the node writes to.
    archive: Option<ArchivePlan> = args.archive.plan();
    /// The password of clients.
    password: Option<String> =
        problems.check(read_password(args.requirepass, args.requirepass_file));
    /// The users that the node brings to its cluster.
    users: UserArgs = args.users;
    /// The peer secrets, this node's own first. Without a password there is one empty secret.
    peer_secrets: Vec<String> = problems.check(args.peer_secrets.read(password.as_deref()));
    /// The file of the peer secrets, which the node reads again while it runs.
    peer_secret_file: Option<PathBuf> = args.peer_secrets.peer_secret_file;
    /// The login at the source of REPLICAOF.
    source_login: SourceLogin = problems.check(args.source.read());
    /// Certificates, and who must use TLS.
    tls: TlsConfig = problems.check(args.tls.read());
    /// For tests: true if each value leaves the memory as soon as it can.
    #[doc(hidden)]
    forces_cold: bool = foreign_variables::forces_cold();
    /// The settings of CONFIG SET that have no field of their own.
    parameters: Vec<(&'static str, String)> = args.parameters.0;
    /// The process around the node. The node itself only reports these settings.
    process: ProcessArgs = args.process;
    /// The settings that have methods instead of fields.
    further: FurtherArgs = args.further;
}

}
