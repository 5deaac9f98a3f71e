//! The configuration of a node: its command line, and the checked settings that follow from it.
//!
//! All checks happen here, before the node touches a file or a socket. Every limit and time-out of
//! a node is a field of [`Config`].

mod access;
mod address;
mod archive;
mod checks;
mod connection;
mod denial;
mod directives;
mod environment;
mod explicit;
mod file;
mod heading;
mod mistakes;
mod names;
mod parameters;
mod place;
mod placement;
mod problems;
mod process;
mod redis;
mod source;
mod tls;
mod unix_socket;
mod users;
mod values;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use nodesync_base::types::{
    Consistency, Endpoints, Level, NodeId, PolicyChange, RedisVersion, TieringMode,
};
use nodesync_raft::replica::Settings;

pub use self::redis::{complete_redis, is_redis_server, translate_redis_conf};
pub use access::{AccessArgs, PeerSecretArgs, read_password, read_peer_secrets, without_secrets};
use address::endpoints;
pub use address::{AdvertisedAddress, PeerAddress, PeerList, server_address};
pub use archive::{ArchiveFlags, ArchivePlan};
#[doc(hidden)]
pub use connection::{ConnectionArgs, ConnectionInfo, NodeList};
#[doc(hidden)]
pub use denial::{CallError, Denial};
#[doc(hidden)] // For the program and its tools.
pub use environment::{IS_DAEMON, MARK_ROUTINE, ROUTINE_MARK};
pub use environment::{KEPT_SETTINGS, unknown_variables, without_empty_variables};
#[doc(hidden)]
pub use explicit::Explicit;
#[doc(hidden)] // For the program and its tools.
pub use file::is_overruled;
pub use file::{Completed, complete, name as setting_name, settings};
pub use mistakes::explained;
pub use parameters::ParameterArgs;
pub use place::{Place, is_list, values as setting_values};
pub use placement::PlacementArgs;
#[doc(hidden)]
pub use problems::Problems;
#[doc(hidden)] // For the program and its tools.
pub use process::PreloadPhase;
pub use process::ProcessArgs;
pub use source::{SourceArgs, SourceLogin};
pub use tls::{TlsArgs, TlsConfig, TlsFileArgs};
pub use unix_socket::UnixSocketArgs;
pub use users::UserArgs;
pub(crate) use values::redis_log_level;
pub use values::{
    BackupPlan, BindAddress, ByteSize, ConsistencyArg, Http, Io, LogFormat, Span, Switch,
};
use values::{listen_address, log_level, master_name, millis, seconds};

use crate::version::full_version;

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
    pub place: Place,

    /// TOML file with settings; each key is the name of a flag
    #[arg(long, env = "NODESYNC_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,

    /// Join the cluster of this node; needs an empty data directory
    #[arg(long, env = "NODESYNC_JOIN", value_name = "HOST:PORT")]
    #[arg(conflicts_with_all = Place::PEERS, help_heading = heading::CLUSTER)]
    pub join: Option<PeerAddress>,

    /// The node's zone, and its role.
    #[command(flatten)]
    pub placement: PlacementArgs,

    /// Add a new Raft group (shard), without slots, to this node's cluster, or find that cluster
    #[arg(long, env = "NODESYNC_EXTEND", value_name = "HOST:PORT", help_heading = heading::CLUSTER)]
    pub extend: Option<PeerAddress>,

    /// Node id; the live node with the highest id leads [default: the port]
    #[arg(long, env = "NODESYNC_ID", help_heading = heading::CLUSTER)]
    pub id: Option<u32>,

    /// Address to listen on
    #[arg(long, env = "NODESYNC_BIND", default_value = "127.0.0.1", value_parser = listen_address)]
    #[arg(value_name = "IP", help_heading = heading::NETWORK)]
    pub bind: IpAddr,

    /// Further addresses; -IP may be missing
    #[arg(long, env = "NODESYNC_BIND_ALSO", value_delimiter = ',', allow_hyphen_values = true)]
    #[arg(value_name = "IP,…", help_heading = heading::NETWORK)]
    pub bind_also: Vec<BindAddress>,

    /// The Unix socket
    #[command(flatten)]
    pub unix_socket: UnixSocketArgs,

    /// Address announced to clients [default: the one that peers use]
    #[arg(long, env = "NODESYNC_ADVERTISE", value_name = "HOST[:PORT]")]
    #[arg(help_heading = heading::NETWORK)]
    pub advertise: Option<AdvertisedAddress>,

    /// ID=HOST:PORT,… of all nodes, for redirecting clients in the same network before a node stops
    /// (CLIENT MAINT_NOTIFICATIONS)
    #[arg(long, env = "NODESYNC_ADVERTISE_INTERNAL", value_name = "LIST")]
    #[arg(help_heading = heading::NETWORK)]
    pub advertise_internal: Vec<PeerList>,

    /// As --advertise-internal, for clients in other networks
    #[arg(long, env = "NODESYNC_ADVERTISE_EXTERNAL", value_name = "LIST")]
    #[arg(help_heading = heading::NETWORK)]
    pub advertise_external: Vec<PeerList>,

    /// Data directory [default: ./nodesync-data/PORT]
    #[arg(long, env = "NODESYNC_DIR", help_heading = heading::STORAGE)]
    pub dir: Option<PathBuf>,

    /// Cluster name; all members must have the same
    #[arg(long, env = "NODESYNC_CLUSTER", default_value = "nodesync")]
    #[arg(value_name = "NAME", help_heading = heading::CLUSTER)]
    pub cluster: String,

    /// Appear as a Redis Cluster; with `no`, each node is a standalone master
    #[arg(long, env = "NODESYNC_CLUSTER_ENABLED", default_value = "yes")]
    #[arg(value_name = "yes|no", help_heading = heading::CLIENTS)]
    pub cluster_enabled: Switch,

    /// Accept READONLY, but keep reads strongly consistent
    #[arg(long, env = "NODESYNC_IGNORE_READONLY", default_value = "no")]
    #[arg(value_name = "yes|no", help_heading = heading::CLIENTS)]
    pub ignore_readonly: Switch,

    /// Version of Redis announced to clients
    #[arg(long, env = "NODESYNC_REDIS_VERSION", default_value = RedisVersion::DEFAULT)]
    #[arg(value_name = "X.Y.Z", help_heading = heading::CLIENTS)]
    pub redis_version: RedisVersion,

    /// Name by which they ask for the leader
    #[arg(long, env = "NODESYNC_SENTINEL_MASTER_NAME", default_value = "mymaster")]
    #[arg(value_name = "NAME", value_parser = master_name, help_heading = heading::SENTINEL)]
    pub sentinel_master_name: String,

    /// Let them find the nodes without a password
    #[arg(long, env = "NODESYNC_SENTINEL_OPEN_DISCOVERY", default_value = "no")]
    #[arg(value_name = "yes|no", help_heading = heading::SENTINEL)]
    pub sentinel_open_discovery: Switch,

    /// Second port, on which this node is only a Sentinel; usually 26379
    #[arg(long, env = "NODESYNC_SENTINEL_PORT", value_name = "PORT")]
    #[arg(help_heading = heading::SENTINEL)]
    pub sentinel_port: Option<u16>,

    /// Port at which they reach it through a proxy or NAT [default: the same]
    #[arg(long, env = "NODESYNC_SENTINEL_ADVERTISE_PORT", value_name = "PORT")]
    #[arg(help_heading = heading::SENTINEL)]
    pub sentinel_advertise_port: Option<u16>,

    /// Answer SENTINEL on the main port
    #[arg(long, env = "NODESYNC_SENTINEL_ON_MAIN_PORT", default_value = "yes")]
    #[arg(value_name = "yes|no", help_heading = heading::SENTINEL)]
    pub sentinel_on_main_port: Switch,

    /// Password of clients and peers (other users of the machine can see it: prefer the file)
    #[arg(long, env = "NODESYNC_REQUIREPASS", hide_env_values = true)]
    #[arg(value_name = "PASSWORD", help_heading = heading::SECURITY)]
    pub requirepass: Option<String>,

    /// File whose first line is the password
    #[arg(long, env = "NODESYNC_REQUIREPASS_FILE", conflicts_with = "requirepass")]
    #[arg(value_name = "FILE", help_heading = heading::SECURITY)]
    pub requirepass_file: Option<PathBuf>,

    /// The declared users
    #[command(flatten)]
    pub users: UserArgs,

    /// The secrets of the nodes
    #[command(flatten)]
    pub peer_secrets: PeerSecretArgs,

    /// The login at the source of REPLICAOF
    #[command(flatten)]
    pub source: SourceArgs,

    /// Certificates, and who must use TLS
    #[command(flatten)]
    pub tls: TlsArgs,

    /// Refuse to listen beyond loopback without a password
    #[arg(long, env = "NODESYNC_PROTECTED_MODE", default_value = "yes")]
    #[arg(value_name = "yes|no", help_heading = heading::SECURITY)]
    pub protected_mode: Switch,

    /// Maximum clients, within the limit on open files
    #[arg(long, env = "NODESYNC_MAXCLIENTS", default_value_t = 10_000)]
    #[arg(value_name = "N", help_heading = heading::LIMITS)]
    pub maxclients: usize,

    /// For tests only: any client may cut the nodes' links
    #[arg(long, env = "NODESYNC_LAB", default_value = "no")]
    #[arg(value_name = "yes|no", help_heading = heading::SECURITY)]
    pub lab: Switch,

    /// Highest feature level, to allow a downgrade [default: the newest]
    #[arg(long, env = "NODESYNC_FEATURE_LEVEL", value_name = "LEVEL")]
    #[arg(help_heading = heading::CLUSTER)]
    pub feature_level: Option<u8>,

    /// Live page, metrics and health checks: on the clients' port, off, or at their own address
    #[arg(long, env = "NODESYNC_HTTP", value_name = "on|off|IP:PORT", default_value = "on")]
    #[arg(help_heading = heading::NETWORK)]
    pub http: Http,

    /// Time between heartbeats
    #[arg(long, env = "NODESYNC_HEARTBEAT_INTERVAL", value_name = "MS", default_value_t = 50)]
    #[arg(value_parser = millis, help_heading = heading::TIMEOUTS)]
    pub heartbeat_interval: u64,

    // Before the settings that it asks about: reading a value removes its source.
    #[doc(hidden)]
    #[command(flatten)]
    pub explicit: Explicit,

    /// Silence after which a leader is replaced; unless given, it grows on slow hosts and links
    #[arg(long, env = "NODESYNC_ELECTION_TIMEOUT", value_name = "MS", default_value_t = 300)]
    #[arg(value_parser = millis, help_heading = heading::TIMEOUTS)]
    pub election_timeout: u64,

    /// Wait after which a request fails
    #[arg(long, env = "NODESYNC_REQUEST_TIMEOUT", value_name = "MS", default_value_t = 10_000)]
    #[arg(value_parser = millis, help_heading = heading::TIMEOUTS)]
    pub request_timeout: u64,

    /// Disk stall after which a leader steps down
    #[arg(long, env = "NODESYNC_DISK_TIMEOUT", value_name = "MS", default_value_t = 1_000)]
    #[arg(value_parser = millis, help_heading = heading::TIMEOUTS)]
    pub disk_timeout: u64,

    /// Wait for the lead after losing it twice; doubles with each further loss
    #[arg(long, env = "NODESYNC_TAKEOVER_PENALTY", value_name = "MS", default_value_t = 4_000)]
    #[arg(value_parser = millis, help_heading = heading::TIMEOUTS)]
    pub takeover_penalty: u64,

    /// Least log between two snapshots
    #[arg(long, env = "NODESYNC_SNAPSHOT_LOG", value_name = "BYTES", default_value = "64mb")]
    #[arg(help_heading = heading::STORAGE)]
    pub snapshot_log: ByteSize,

    /// Old log kept on disk for lagging members and the archive; default: 4 times the data,
    /// at least 1gb
    #[arg(long, env = "NODESYNC_MAX_RETAINED_LOG", value_name = "BYTES")]
    #[arg(help_heading = heading::STORAGE)]
    pub max_retained_log: Option<ByteSize>,

    /// Time to undo a flush; 0: none
    #[arg(long, env = "NODESYNC_KEEP_FLUSHED", value_name = "S", default_value_t = 3600)]
    #[arg(value_parser = seconds, help_heading = heading::STORAGE)]
    pub keep_flushed: u64,

    /// Time to check all files once; 0: never
    #[arg(long, env = "NODESYNC_SCRUB_EVERY", value_name = "S", default_value_t = 86_400)]
    #[arg(value_parser = seconds, help_heading = heading::STORAGE)]
    pub scrub_every: u64,

    /// Size of a log segment
    #[arg(long, env = "NODESYNC_SEGMENT_SIZE", value_name = "BYTES", default_value = "16mb")]
    #[arg(help_heading = heading::STORAGE)]
    pub segment_size: ByteSize,

    /// Number of databases, 1 to 256
    #[arg(long, env = "NODESYNC_DATABASES", value_name = "N", default_value_t = 16)]
    #[arg(help_heading = heading::CLIENTS)]
    pub databases: usize,

    /// Maximum size of a key
    #[arg(long, env = "NODESYNC_MAX_KEY_SIZE", value_name = "BYTES", default_value = "64kb")]
    #[arg(help_heading = heading::LIMITS)]
    pub max_key_size: ByteSize,

    /// Maximum size of a value
    #[arg(long, env = "NODESYNC_MAX_VALUE_SIZE", value_name = "BYTES", default_value = "16mb")]
    #[arg(help_heading = heading::LIMITS)]
    pub max_value_size: ByteSize,

    /// Maximum size of writes that wait for a quorum
    #[arg(long, env = "NODESYNC_MAX_PENDING", value_name = "BYTES", default_value = "256mb")]
    #[arg(help_heading = heading::LIMITS)]
    pub max_pending: ByteSize,

    /// Memory limit for data, above which writes that add data are refused; 0 for none [default:
    /// half of the available memory]
    #[arg(long, env = "NODESYNC_MAXMEMORY", value_name = "BYTES", help_heading = heading::LIMITS)]
    pub maxmemory: Option<ByteSize>,

    /// Limit for all data, cold on disk; 0: no tiering
    #[arg(long, env = "NODESYNC_MAXDISK", value_name = "BYTES", default_value = "0")]
    #[arg(help_heading = heading::LIMITS)]
    pub maxdisk: ByteSize,

    /// Eviction policy of a cluster that has none yet, such as allkeys-lru; 5:allkeys-lru for
    /// database 5 [default: noeviction]
    #[arg(long, env = "NODESYNC_MAXMEMORY_POLICY", value_name = "LIST")]
    #[arg(help_heading = heading::LIMITS)]
    pub maxmemory_policy: Option<PolicyChange>,

    /// Memory limit for all client buffers, above which the largest clients are disconnected; 0 for
    /// none [default: an eighth of the available memory]
    #[arg(long, env = "NODESYNC_MAX_CLIENT_MEMORY", value_name = "BYTES")]
    #[arg(help_heading = heading::LIMITS)]
    pub max_client_memory: Option<ByteSize>,

    /// Mode of new connections: `strong` or `eventual`
    #[arg(long, env = "NODESYNC_CONSISTENCY", value_name = "MODE", default_value = "strong")]
    #[arg(help_heading = heading::CLIENTS)]
    pub consistency: ConsistencyArg,

    /// Clock skew above which eventual writes are refused
    #[arg(long, env = "NODESYNC_MAX_CLOCK_OFFSET", value_name = "MS", default_value_t = 500)]
    #[arg(value_parser = millis, help_heading = heading::EVENTUAL)]
    pub max_clock_offset: u64,

    /// How far a write's timestamp may be ahead of both the clock and the log
    #[arg(long, env = "NODESYNC_MAX_VERSION_LEAD", value_name = "S", default_value_t = 86_400)]
    #[arg(value_parser = seconds, help_heading = heading::EVENTUAL)]
    pub max_version_lead: u64,

    /// Size of the eventual writes not yet in the log, above which clients wait
    #[arg(long, env = "NODESYNC_MAX_BACKLOG", value_name = "BYTES", default_value = "64mb")]
    #[arg(help_heading = heading::EVENTUAL)]
    pub max_backlog: ByteSize,

    /// Memory for the change feed of CHANGES; 0 disables it
    #[arg(long, env = "NODESYNC_FEED_MEMORY", value_name = "BYTES", default_value = "0")]
    #[arg(help_heading = heading::CLIENTS)]
    pub feed_memory: ByteSize,

    /// Longest time to keep a tombstone for a member that may hold older writes
    #[arg(long, env = "NODESYNC_TOMBSTONE_HORIZON", value_name = "S", default_value_t = 86_400)]
    #[arg(value_parser = seconds, help_heading = heading::EVENTUAL)]
    pub tombstone_horizon: u64,

    /// Interval of scheduled backups, such as 30m, 1h or 1d
    #[arg(long, env = "NODESYNC_BACKUP_EVERY", value_name = "TIME", requires = "backup_dir")]
    #[arg(help_heading = heading::STORAGE)]
    pub backup_every: Option<Span>,

    /// Number of scheduled backups to keep
    #[arg(long, env = "NODESYNC_BACKUP_KEEP", value_name = "N", default_value_t = 24)]
    #[arg(help_heading = heading::STORAGE)]
    pub backup_keep: usize,

    /// Existing directory or `s3://BUCKET/PREFIX` for them
    #[arg(long, env = "NODESYNC_BACKUP_DIR", value_name = "DIR", requires = "backup_every")]
    #[arg(help_heading = heading::STORAGE)]
    pub backup_dir: Option<PathBuf>,

    /// The archive.
    #[command(flatten)]
    pub archive: ArchiveFlags,

    /// `poll` (event loops) or `threads` (one per client)
    #[arg(long, env = "NODESYNC_IO", value_enum, default_value = "poll")]
    #[arg(value_name = "MODE", help_heading = heading::CLIENTS)]
    pub io: Io,

    /// Event loops; 0 for half of the cores, at most 4
    #[arg(long, env = "NODESYNC_IO_LOOPS", value_name = "N", default_value_t = 0)]
    #[arg(help_heading = heading::CLIENTS)]
    pub io_loops: usize,

    /// The other settings of CONFIG SET
    #[command(flatten)]
    pub parameters: ParameterArgs,

    /// error, warn, info, debug or trace
    #[arg(long, env = "NODESYNC_LOG_LEVEL", default_value = "info", value_parser = log_level)]
    #[arg(value_name = "LEVEL", help_heading = heading::LOGGING)]
    pub log_level: log::LevelFilter,

    /// The process around the node
    #[command(flatten)]
    pub process: ProcessArgs,

    /// `tagged` lines, or `json`
    #[arg(long, env = "NODESYNC_LOG_FORMAT", value_enum, default_value = "tagged")]
    #[arg(value_name = "FORMAT", help_heading = heading::LOGGING)]
    pub log_format: LogFormat,

    /// File for security events; - for standard output
    #[arg(long, env = "NODESYNC_AUDIT_LOG", value_name = "FILE", help_heading = heading::LOGGING)]
    pub audit_log: Option<PathBuf>,

    /// Add the date and milliseconds to tagged lines
    #[arg(long, env = "NODESYNC_LOG_DATE", default_value = "no")]
    #[arg(value_name = "yes|no", help_heading = heading::LOGGING)]
    pub log_date: Switch,
}

impl NodeArgs {
    /// True if the node has a password, which also authenticates its peers.
    fn has_password(&self) -> bool {
        self.requirepass.is_some() || self.requirepass_file.is_some()
    }
}

/// The checked settings of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node. 0 until its start if it [chooses an id](Config::chooses_id).
    pub id: NodeId,
    /// The address to listen on.
    pub bind: IpAddr,
    /// Further addresses to listen on, with the same port.
    pub bind_also: Vec<BindAddress>,
    /// The address that other nodes and clients are told, if it differs from `bind` and `port`.
    pub advertise: Option<AdvertisedAddress>,
    /// The addresses of all nodes for clients that are asked to reconnect elsewhere.
    pub endpoints: Endpoints,
    /// The port to listen on. Port 0 takes a free one, for tests.
    pub port: u16,
    /// The Unix socket to listen on as well.
    pub unix_socket: UnixSocketArgs,
    /// The other members, in ascending order of id.
    pub peers: Vec<PeerAddress>,
    /// A member that adds this node to its cluster, if its directory is new.
    pub join: Option<PeerAddress>,
    /// True if it joins as a standby.
    pub joins_as_standby: bool,
    /// Its availability zone at the start.
    pub zone: Option<String>,
    /// A node of the cluster that this node's group becomes a part of, unless it is one.
    pub extend: Option<PeerAddress>,
    /// The cluster's name.
    pub cluster: String,
    /// True to show clients one shard of Redis Cluster, false for a Redis at each node.
    pub cluster_enabled: bool,
    /// True if READONLY leaves the reads of a session as they are.
    pub ignores_readonly: bool,
    /// The version of Redis that the node announces. The scripts of all nodes in one process see
    /// that of the node which started last.
    pub redis_version: RedisVersion,
    /// The name by which clients of Redis Sentinel ask for the leader.
    pub master_name: String,
    /// True if these clients need no password for that.
    pub has_open_discovery: bool,
    /// A second port, on which the node is only a Sentinel.
    pub sentinel_port: Option<u16>,
    /// The port that clients are told, if it differs from `sentinel_port`.
    pub sentinel_advertise_port: Option<u16>,
    /// True if the node is a Sentinel on `port`.
    pub is_sentinel_on_main_port: bool,
    /// The data directory.
    pub dir: PathBuf,
    /// The backups that the node writes on a schedule.
    pub backups: Option<BackupPlan>,
    /// The archive that it writes to.
    pub archive: Option<ArchivePlan>,
    /// The password of clients.
    pub password: Option<String>,
    /// The users that the node brings to its cluster.
    pub users: UserArgs,
    /// The secrets of the nodes, this node's own first. An empty one if there is no password.
    pub peer_secrets: Vec<String>,
    /// The file of these secrets, which the node reads again while it runs.
    pub peer_secret_file: Option<PathBuf>,
    /// The login at the source of REPLICAOF.
    pub source_login: SourceLogin,
    /// Certificates, and who must use TLS.
    pub tls: TlsConfig,
    /// The file of the audit log; `-` for standard output.
    pub audit_log: Option<PathBuf>,
    /// Most client connections.
    pub maxclients: usize,
    /// True if clients may cut links between nodes.
    pub is_lab: bool,
    /// The place of the live page, the metrics and the health checks.
    pub http: Http,
    /// The highest feature level that the cluster may reach.
    pub level_max: Level,
    /// Time between heartbeats.
    pub heartbeat_interval: Duration,
    /// Time of silence before a node is suspected and a leader replaced.
    pub election_timeout: Duration,
    /// True if the operator has given that time.
    #[doc(hidden)]
    pub is_election_timeout_explicit: bool,
    /// Time before a waiting request of a client gets an error.
    pub request_timeout: Duration,
    /// Time before a leader steps down whose disk does not answer.
    pub disk_timeout: Duration,
    /// Further time before a node takes over that has lost the lead twice.
    pub takeover_penalty: Duration,
    /// Bytes of log before a snapshot.
    pub snapshot_log_bytes: usize,
    /// Bytes of log that may stay although a snapshot covers them; `None` to go by the data.
    pub retained_log_max: Option<usize>,
    /// The time for which the state before a flush is kept.
    pub keep_flushed: Duration,
    /// The time for one pass of the scrubber; zero for none.
    pub scrub_every: Duration,
    /// Size of a log segment, in bytes.
    pub segment_bytes: usize,
    /// The number of databases that clients may select.
    pub databases: usize,
    /// Longest key, in bytes.
    pub key_bytes_max: usize,
    /// Longest value, in bytes.
    pub value_bytes_max: usize,
    /// Most bytes of writes from this node's clients that wait for a quorum.
    pub pending_bytes_max: usize,
    /// Most bytes of memory for data, 0 for no bound; `None` for a share of the process's memory.
    pub memory_max: Option<usize>,
    /// Most bytes of all data, in memory or on disk; 0 for no tiering.
    pub disk_max: u64,
    /// For tests: true if each value leaves the memory as soon as it can.
    #[doc(hidden)]
    pub forces_cold: bool,
    /// The eviction policies for a cluster that has none yet.
    pub eviction_policy: Option<PolicyChange>,
    /// Most bytes of memory for all clients, 0 for no bound; `None` for a share of the process's
    /// memory.
    pub client_memory_max: Option<usize>,
    /// The consistency of new sessions.
    pub consistency: Consistency,
    /// Largest difference between two nodes' clocks before eventual writes are refused.
    pub clock_offset_max: Duration,
    /// Longest time by which versions may run ahead of both the clock and the log.
    pub version_lead_max: Duration,
    /// Most bytes of eventual writes that are not in the log yet.
    pub backlog_bytes_max: usize,
    /// Bytes of changes that are kept for CHANGES.
    pub feed_bytes_max: usize,
    /// Longest time to remember a deletion while a member may hold older eventual writes.
    pub tombstone_horizon: Duration,
    /// The settings of CONFIG SET that have no field of their own.
    pub parameters: Vec<(&'static str, String)>,
    /// The process around the node. The node itself only reports these settings.
    pub process: ProcessArgs,
    /// The front end that serves clients.
    pub io: Io,
    /// Number of loops of the front end `poll`; 0 for one for every two cores, at most 4.
    pub io_loops: usize,
}

impl Config {
    /// True if the operator, or a program that has changed the field, has chosen the timeout.
    pub(crate) fn is_election_timeout_fixed(&self) -> bool {
        self.is_election_timeout_explicit || self.election_timeout != Settings::ELECTION_TIMEOUT
    }

    /// Whether the node moves values to its disk, if it has this `maxdisk`.
    #[doc(hidden)]
    pub fn tiering(&self, disk_max: u64) -> TieringMode {
        match disk_max {
            _ if self.forces_cold => TieringMode::Always,
            0 => TieringMode::Off,
            _ => TieringMode::On,
        }
    }

    /// Checks the command line.
    ///
    /// # Errors
    /// A message for the operator, with all problems.
    pub fn new(args: NodeArgs) -> Result<Config, String> {
        let mut problems = Problems::default();
        let config = Config::draft(args, &mut problems);
        problems.into_result(config)
    }

    /// Checks the command line. After a problem, the result is good only for further checks: it may
    /// lack its password or TLS.
    #[doc(hidden)] // For the program and its tools.
    pub fn draft(mut args: NodeArgs, problems: &mut Problems) -> Config {
        let id = NodeId(args.id.unwrap_or(args.place.port.into()));
        args.place.peers.sort_by_key(|peer| peer.id);
        checks::check_flags(&args, id, problems);
        Config::from_flags(args, id, problems)
    }

    fn from_flags(args: NodeArgs, id: NodeId, problems: &mut Problems) -> Config {
        let Place { port, peers } = args.place;
        let password = problems.check(read_password(args.requirepass, args.requirepass_file));
        let endpoints = endpoints(id, &args.advertise_internal, &args.advertise_external);
        Config {
            peer_secrets: problems.check(args.peer_secrets.read(password.as_deref())),
            peer_secret_file: args.peer_secrets.peer_secret_file,
            source_login: problems.check(args.source.read()),
            tls: problems.check(args.tls.read()),
            audit_log: args.audit_log,
            users: args.users,
            id,
            bind: args.bind,
            bind_also: args.bind_also,
            unix_socket: args.unix_socket,
            advertise: args.advertise,
            port,
            endpoints: problems.check(endpoints),
            peers,
            join: args.join,
            joins_as_standby: args.placement.standby == Switch::Yes,
            zone: args.placement.availability_zone.filter(|zone| !zone.is_empty()),
            extend: args.extend,
            cluster: args.cluster,
            cluster_enabled: args.cluster_enabled == Switch::Yes,
            ignores_readonly: args.ignore_readonly == Switch::Yes,
            redis_version: args.redis_version,
            master_name: args.sentinel_master_name,
            has_open_discovery: args.sentinel_open_discovery == Switch::Yes,
            sentinel_port: args.sentinel_port,
            sentinel_advertise_port: args.sentinel_advertise_port,
            is_sentinel_on_main_port: args.sentinel_on_main_port == Switch::Yes,
            dir: args.dir.unwrap_or_else(|| PathBuf::from(DATA_DIRS).join(port.to_string())),
            password,
            backups: BackupPlan::new(args.backup_every, args.backup_keep, args.backup_dir),
            archive: args.archive.plan(),
            maxclients: args.maxclients,
            is_lab: args.lab == Switch::Yes,
            http: args.http,
            level_max: args.feature_level.map_or(Level::NEWEST, Level),
            heartbeat_interval: Duration::from_millis(args.heartbeat_interval),
            election_timeout: Duration::from_millis(args.election_timeout),
            is_election_timeout_explicit: args.explicit.election_timeout,
            request_timeout: Duration::from_millis(args.request_timeout),
            disk_timeout: Duration::from_millis(args.disk_timeout.max(args.election_timeout)),
            takeover_penalty: Duration::from_millis(args.takeover_penalty),
            snapshot_log_bytes: args.snapshot_log.0,
            retained_log_max: args.max_retained_log.map(|bytes| bytes.0),
            keep_flushed: Duration::from_secs(args.keep_flushed),
            scrub_every: Duration::from_secs(args.scrub_every),
            segment_bytes: args.segment_size.0,
            databases: args.databases,
            key_bytes_max: args.max_key_size.0,
            value_bytes_max: args.max_value_size.0,
            pending_bytes_max: args.max_pending.0,
            memory_max: args.maxmemory.map(|bytes| bytes.0),
            disk_max: args.maxdisk.0 as u64,
            forces_cold: environment::forces_cold(),
            eviction_policy: args.maxmemory_policy,
            client_memory_max: args.max_client_memory.map(|bytes| bytes.0),
            consistency: args.consistency.into(),
            clock_offset_max: Duration::from_millis(args.max_clock_offset),
            version_lead_max: Duration::from_secs(args.max_version_lead),
            backlog_bytes_max: args.max_backlog.0,
            feed_bytes_max: args.feed_memory.0,
            tombstone_horizon: Duration::from_secs(args.tombstone_horizon),
            parameters: args.parameters.0,
            process: args.process,
            io: args.io,
            io_loops: args.io_loops,
        }
    }

    /// True if the node has neither a fixed port nor an id. Then it takes the id of its directory,
    /// or in a new directory the port that it gets.
    pub fn chooses_id(&self) -> bool {
        self.port == 0 && self.id == NodeId(0)
    }

    /// All members in ascending order of id.
    pub fn members(&self) -> Vec<NodeId> {
        let mut members: Vec<NodeId> = self.peers.iter().map(|peer| peer.id).collect();
        members.push(self.id);
        members.sort_unstable();
        members
    }

    /// The settings of CONFIG GET, under Redis's names where there are any.
    #[expect(clippy::too_many_lines, reason = "a flat list of settings")]
    pub fn describe(&self) -> Vec<(&'static str, String)> {
        let millis = |duration: Duration| duration.as_millis().to_string();
        let (archive, backups) = (self.archive.as_ref(), self.backups.as_ref());
        let path = |path: &Option<PathBuf>| {
            path.as_ref().map_or(String::new(), |path| path.display().to_string())
        };
        let switch = |is_on: bool| String::from(if is_on { "yes" } else { "no" });
        // For memory limits that are not set, the node itself adds the shares that it has computed.
        let number = |it: Option<usize>| it.map(|it| it.to_string()).unwrap_or_default();
        vec![
            ("aclfile", path(&self.users.aclfile)),
            ("advertise", self.advertise.as_ref().map_or(String::new(), ToString::to_string)),
            ("advertise-external", self.endpoints.listed(true)),
            ("advertise-internal", self.endpoints.listed(false)),
            ("appendfsync", "always".into()),
            ("appendonly", "yes".into()),
            ("archive", archive.map_or(String::new(), |it| it.location.display().to_string())),
            ("archive-keep", archive.map_or(0, |plan| plan.keep.as_secs()).to_string()),
            (
                "archive-snapshot-every",
                archive.map_or(0, |it| it.snapshot_every.as_secs()).to_string(),
            ),
            ("availability-zone", self.zone.clone().unwrap_or_default()),
            ("audit-log", path(&self.audit_log)),
            ("backup-dir", backups.map_or(String::new(), |plan| plan.dir.display().to_string())),
            ("backup-every", backups.map_or(0, |plan| plan.every.as_secs()).to_string()),
            ("backup-keep", backups.map_or(0, |plan| plan.keep).to_string()),
            (
                "bind",
                self.bind_also.iter().fold(self.bind.to_string(), |all, it| format!("{all} {it}")),
            ),
            ("cluster", self.cluster.clone()),
            ("cluster-enabled", switch(self.cluster_enabled)),
            ("consistency", self.consistency.as_str().into()),
            ("daemonize", switch(self.process.daemonizes())),
            ("databases", self.databases.to_string()),
            ("dir", self.dir.display().to_string()),
            ("disk-timeout", millis(self.disk_timeout)),
            ("election-timeout", millis(self.election_timeout)),
            ("feature-level", self.level_max.to_string()),
            ("feed-memory", self.feed_bytes_max.to_string()),
            ("heartbeat-interval", millis(self.heartbeat_interval)),
            ("http", self.http.to_string()),
            ("id", self.id.to_string()),
            ("ignore-readonly", switch(self.ignores_readonly)),
            ("io", self.io.as_str().into()),
            ("io-loops", self.io_loops.to_string()),
            ("keep-flushed", self.keep_flushed.as_secs().to_string()),
            ("lab", switch(self.is_lab)),
            ("logfile", path(&self.process.logfile().map(PathBuf::from))),
            ("masteruser", self.source_login.user.clone().unwrap_or_default()),
            ("max-backlog", self.backlog_bytes_max.to_string()),
            ("max-client-memory", number(self.client_memory_max)),
            ("max-clock-offset", millis(self.clock_offset_max)),
            ("max-key-size", self.key_bytes_max.to_string()),
            ("max-pending", self.pending_bytes_max.to_string()),
            ("max-retained-log", number(self.retained_log_max)),
            ("max-value-size", self.value_bytes_max.to_string()),
            ("max-version-lead", self.version_lead_max.as_secs().to_string()),
            ("maxclients", self.maxclients.to_string()),
            ("maxdisk", self.disk_max.to_string()),
            ("maxmemory", number(self.memory_max)),
            ("maxmemory-clients", number(self.client_memory_max)),
            // CONFIG GET puts in the policy of its client's database.
            ("maxmemory-policy", "noeviction".into()),
            ("pidfile", path(&self.process.pidfile().map(PathBuf::from))),
            ("port", self.port.to_string()),
            ("proto-max-bulk-len", self.value_bytes_max.to_string()),
            ("redis-version", self.redis_version.to_string()),
            ("request-timeout", millis(self.request_timeout)),
            ("save", String::new()),
            ("scrub-every", self.scrub_every.as_secs().to_string()),
            ("search-timeout", millis(self.request_timeout)),
            ("segment-size", self.segment_bytes.to_string()),
            ("sentinel-advertise-port", number(self.sentinel_advertise_port.map(usize::from))),
            ("sentinel-master-name", self.master_name.clone()),
            ("sentinel-on-main-port", switch(self.is_sentinel_on_main_port)),
            ("sentinel-open-discovery", switch(self.has_open_discovery)),
            ("sentinel-port", number(self.sentinel_port.map(usize::from))),
            ("snapshot-log", self.snapshot_log_bytes.to_string()),
            ("standby", switch(self.joins_as_standby)),
            ("takeover-penalty", millis(self.takeover_penalty)),
            ("tls-auth-clients", self.tls.asks.to_string()),
            ("tls-auth-clients-user", self.tls.user_field.as_str().into()),
            ("tls-ca-cert-file", path(&self.tls.files.authorities)),
            ("tls-cert-file", path(&self.tls.files.certificate)),
            ("tls-key-file", path(&self.tls.files.key)),
            ("tls-only", switch(self.tls.only)),
            ("tls-peers", self.tls.peers.to_string()),
            ("tls-replication", switch(self.tls.replication)),
            ("tombstone-horizon", self.tombstone_horizon.as_secs().to_string()),
            ("unixsocket", path(&self.unix_socket.unixsocket)),
            ("unixsocketperm", format!("{:o}", self.unix_socket.unixsocketperm)),
        ]
    }
}

/// The parent of the default data directories.
#[doc(hidden)] // For the program and its tools.
pub const DATA_DIRS: &str = "nodesync-data";

#[cfg(test)]
mod tests {
    use super::*;

    fn config(line: &str) -> Result<Config, String> {
        let args = std::iter::once("nodesync").chain(line.split_whitespace());
        NodeArgs::try_parse_from(args).map_err(|error| error.to_string()).and_then(Config::new)
    }

    #[test]
    fn a_port_and_two_peers_make_a_cluster_of_three() {
        let config = config("5000 127.0.0.1:5001 127.0.0.1:5002").unwrap();
        assert_eq!(config.id, NodeId(5000));
        assert_eq!(config.members(), [NodeId(5000), NodeId(5001), NodeId(5002)]);
        assert_eq!(config.dir, PathBuf::from("nodesync-data/5000"));
        assert_eq!(config.bind.to_string(), "127.0.0.1");
    }

    #[test]
    fn mistakes_are_named() {
        let cases = [
            ("", "PORT"),
            ("70000", "70000"),
            ("5000 somewhere", "HOST:PORT"),
            ("5000 h:0", "HOST:PORT"),
            ("5000 ::1:5001", "HOST:PORT"),
            ("5000 127.0.0.1:5000", "own address"),
            ("5000 localhost:5000", "own address"),
            ("5000 7=127.0.0.1:5000 5001=h:1", "own address"),
            ("5000 7=localhost:5000 --bind 0.0.0.0 --requirepass x", "own address"),
            ("5000 7=[::1]:5000 --bind :: --requirepass x", "own address"),
            ("5000 7=10.0.0.9:5000 --bind 10.0.0.9 --requirepass x", "own address"),
            ("5000 7=127.0.0.1:5001 127.0.0.1:5001", "7=127.0.0.1:5001 and 5001=127.0.0.1:5001"),
            ("5000 7=LocalHost:5001 127.0.0.1:5001", "are one address"),
            ("5000 7=localhost:5001 [::1]:5001", "are one address"),
            ("5000 7=[::1]:5001 [0:0:0:0:0:0:0:1]:5001", "are one address"),
            ("5000 7=db.example:5001 DB.example:5001", "are one address"),
            ("5000 --advertise 0.0.0.0", "that others can reach"),
            ("5000 --advertise host:0", "HOST:PORT"),
            ("5000 --advertise host:port", "HOST:PORT"),
            ("5000 --advertise [::1", "HOST:PORT"),
            ("5000 --advertise-internal [::1]:5000", "--advertise-internal: clients misread"),
            ("5000 --advertise-external h:5001,h:5002", "--advertise-external: h:5001 is listed"),
            ("5000 10.0.0.2:5000", "this node's id, 5000"),
            ("5000 a:5001 b:5001", "same id, 5001"),
            ("5000 --daemonize yes --audit-log -", "no standard output"),
            ("5000 --bind 0.0.0.0", "without a password"),
            ("5000 --bind-also ::1,-10.0.0.9", "10.0.0.9 without a password"),
            ("5000 --election-timeout 100", "three --heartbeat-interval"),
            ("5000 --snapshot-log 1tb", "unknown unit"),
            ("5000 --http 9100", "on, off or IP:PORT"),
            ("5000 --http 0.0.0.0:9100", "without a password"),
            ("5000 --feature-level 99", "knows levels 1 to"),
            ("5000 --sentinel-master-name=", "without blanks"),
            ("5000 --sentinel-port 0", "must not be 0"),
            ("5000 --sentinel-port 5000", "must differ"),
            ("5000 --sentinel-port 9100 --http 127.0.0.2:9100", "must differ"),
            ("5000 --sentinel-advertise-port 26379", "needs --sentinel-port"),
            ("5000 --consistency weak", "weak"),
            ("5000 --maxmemory-policy lru", "allkeys-lru"),
            ("5000 --maxmemory-policy 16:allkeys-lru", "no database 16"),
            ("5000 --max-backlog 2gb", "at most 1gb"),
            ("5000 --max-clock-offset 0", "must not be 0"),
            ("5000 --requirepass-file /nowhere/at/all", "/nowhere/at/all"),
        ];
        for (line, wanted) in cases {
            let error = config(line).unwrap_err();
            assert!(error.contains(wanted), "{line:?}: {error}");
        }
    }

    #[test]
    fn ids_and_addresses_have_many_forms() {
        let config =
            config("5000 --id 1 2=10.0.0.2:5000 3=[::1]:5000 --bind 0.0.0.0 --requirepass x");
        let config = config.unwrap();
        assert_eq!(config.members(), [NodeId(1), NodeId(2), NodeId(3)]);
        assert_eq!(config.peers[1].address(), "[::1]:5000");
        assert_eq!("64kb".parse::<ByteSize>(), Ok(ByteSize(65536)));
        assert!(self::config("5000 --bind 0.0.0.0 --protected-mode no").is_ok());
        // The same host with two ports, and the same port on two hosts.
        assert!(self::config("5000 localhost:5001 127.0.0.1:5002").is_ok());
        assert!(self::config("5000 --id 1 2=127.0.0.2:5000 3=node3:5000").is_ok());
    }
}
