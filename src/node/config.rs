//! The configuration of a node: its command line, and the checked settings that follow from it.
//!
//! Settings come from flags, variables, a TOML file or a redis.conf. All become one command line,
//! which clap parses into [`NodeArgs`]. [`Config::new`] checks that, before the node touches its
//! data or a socket, so that a mistake cannot leave a half-started node. `table.rs` declares the
//! settings, and with them both types. This file also lists their values for CONFIG GET.

mod access;
mod address;
mod archive;
mod checks;
mod config_set;
mod connection;
mod denial;
mod directives;
mod environment;
mod explicit;
mod file;
mod foreign_variables;
mod given;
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
mod sources;
mod table;
mod table_macro;
mod tls;
mod units;
mod unix_socket;
mod users;
mod values;
mod warnings;

use std::path::PathBuf;

use nodesync_base::types::{NodeId, TieringMode};
use nodesync_client::tls::{Certificates, TlsFileError};
use nodesync_raft::replica::Settings;

pub(crate) use self::redis::password_variable;
pub use self::redis::{complete_redis, is_redis_server, translate_redis_conf};
pub use access::{AccessArgs, PeerSecretArgs, read_password, read_peer_secrets, without_secrets};
pub use address::{AdvertisedAddress, PeerAddress, PeerList, server_address};
pub use archive::{ArchiveFlags, ArchivePlan};
pub(crate) use checks::NO_PEERS;
pub(crate) use config_set::{directive_warning, parse_directive};
#[doc(hidden)]
pub use connection::{ConnectionArgs, ConnectionInfo, NodeList};
#[doc(hidden)]
pub use denial::{CallError, Denial};
#[doc(hidden)] // For the program and its tools.
pub use environment::{IS_DAEMON, MARK_ROUTINE, ROUTINE_MARK};
pub use environment::{KEPT_SETTINGS, unknown_variables, without_empty_variables};
#[doc(hidden)] // For the program and its tools.
pub use file::is_overruled;
pub use file::{Completed, complete, name as setting_name, settings};
#[doc(hidden)] // For the program and its tools.
pub use given::GivenSettings;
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
pub use table::{Config, FurtherArgs, NodeArgs};
pub use tls::{TlsArgs, TlsConfig, TlsFileArgs};
use units::{Unit, YesNo, or_empty, path};
pub use unix_socket::UnixSocketArgs;
pub use users::UserArgs;
pub(crate) use values::redis_log_level;
pub use values::{
    BackupPlan, BindAddress, ByteSize, ConsistencyArg, Http, Io, LogFormat, Span, Switch,
};
#[doc(hidden)] // For the program and its tools.
pub use {
    self::redis::standard_input,
    environment::STANDARD_INPUT,
    table_macro::Scope,
    values::{fractional_seconds, millis, seconds_up_to},
};

impl NodeArgs {
    /// True if the node has a password, which also authenticates its peers.
    fn has_password(&self) -> bool {
        self.requirepass.is_some() || self.requirepass_file.is_some()
    }
}

impl Config {
    /// True if the operator, or a program that has changed the field, has chosen the election
    /// timeout. Only the default timeout may grow.
    pub(crate) fn is_election_timeout_fixed(&self) -> bool {
        self.further.explicit.election_timeout
            || self.election_timeout != Settings::ELECTION_TIMEOUT
    }

    /// Whether the node keeps cold (rarely used) values only on its disk, given this `maxdisk`.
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

    /// Checks the command line, and adds each mistake to `problems`. After a mistake, the result is
    /// good only for further checks: it may lack its password or TLS.
    #[doc(hidden)] // For the program and its tools.
    pub fn draft(mut args: NodeArgs, problems: &mut Problems) -> Config {
        let id = NodeId(args.id.unwrap_or(args.place.port.into()));
        args.place.peers.sort_by_key(|peer| peer.id);
        checks::check_flags(&args, id, problems);
        args.disk_timeout = args.disk_timeout.max(args.election_timeout);
        Config::from_rows(args, problems)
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
    pub fn describe(&self) -> Vec<(&'static str, String)> {
        let (archive, backups) = (self.archive.as_ref(), self.backups.as_ref());
        let switch = |is_on| YesNo::text(&is_on);
        let mut all = self.describe_rows();
        all.extend([
            ("aclfile", path(&self.users.aclfile)),
            ("advertise-external", self.endpoints.listed(true)),
            ("advertise-internal", self.endpoints.listed(false)),
            ("archive", archive.map_or(String::new(), |plan| plan.location.display().to_string())),
            ("archive-keep", archive.map_or(0, |plan| plan.keep.as_secs()).to_string()),
            (
                "archive-snapshot-every",
                archive.map_or(0, |plan| plan.snapshot_every.as_secs()).to_string(),
            ),
            ("availability-zone", self.zone.clone().unwrap_or_default()),
            ("backup-dir", backups.map_or(String::new(), |plan| plan.dir.display().to_string())),
            ("backup-every", backups.map_or(0, |plan| plan.every.as_secs()).to_string()),
            ("backup-keep", backups.map_or(0, |plan| plan.keep).to_string()),
            (
                "bind",
                self.bind_also.iter().fold(self.bind.to_string(), |all, ip| format!("{all} {ip}")),
            ),
            ("daemonize", switch(self.process.daemonizes())),
            ("id", self.id.to_string()),
            ("logfile", path(&self.process.logfile().map(PathBuf::from))),
            ("masteruser", self.source_login.user.clone().unwrap_or_default()),
            ("maxmemory-clients", or_empty(&self.client_memory_max)),
            ("pidfile", path(&self.process.pidfile().map(PathBuf::from))),
            ("port", self.port.to_string()),
            ("proto-max-bulk-len", self.value_bytes_max.to_string()),
            ("save", String::new()),
            ("search-timeout", self.request_timeout.as_millis().to_string()),
            ("standby", switch(self.joins_as_standby)),
            ("tls-auth-clients", self.tls.asks.to_string()),
            ("tls-auth-clients-user", self.tls.user_field.as_str().into()),
            ("tls-ca-cert-file", path(&self.tls.files.authorities)),
            ("tls-cert-file", path(&self.tls.files.certificate)),
            ("tls-key-file", path(&self.tls.files.key)),
            ("tls-only", switch(self.tls.only)),
            ("tls-peers", self.tls.peers.to_string()),
            ("tls-replication", switch(self.tls.replication)),
            ("unixsocket", path(&self.unix_socket.unixsocket)),
            ("unixsocketperm", format!("{:o}", self.unix_socket.unixsocketperm)),
        ]);
        all.extend(config_set::DURABILITY.map(|(name, value)| (name, value.into())));
        all.extend(self.describe_dir());
        all.sort();
        all
    }

    /// `dir` and `dbfilename` for CONFIG GET. With a dump file they mean what they mean in Redis:
    /// backup jobs join the two in another working directory, or name their copy by `dbfilename`.
    fn describe_dir(&self) -> Vec<(&'static str, String)> {
        let file = self.dump_file().and_then(|file| std::path::absolute(file).ok());
        match file.as_deref().and_then(|file| file.parent().zip(file.file_name())) {
            Some((dir, name)) => {
                vec![("dir", dir.display().to_string()), ("dbfilename", name.display().to_string())]
            }
            None => vec![("dir", self.dir.display().to_string())],
        }
    }

    /// The settings in which all members must agree, with their values.
    pub(crate) fn uniform(&self) -> Vec<(&'static str, String)> {
        let mut all = self.describe();
        all.retain(|(name, _)| NodeArgs::scope(name) == Scope::Uniform);
        all
    }

    /// Reads the files of TLS.
    #[doc(hidden)] // For the program and its tools.
    pub fn certificates(&self) -> Result<Certificates, TlsFileError> {
        Certificates::load_for_node(self.tls.files.clone(), self.tls.asks, self.tls_protocols())
    }

    /// True if no other node can become a member of this node's cluster.
    pub(crate) fn stays_single(&self) -> bool {
        !self.accepts_peers() || !self.has_tcp()
    }

    /// True if the settings name no other node: no peer, no member to `--join`, and no cluster to
    /// `--extend` by a new Raft group.
    pub(crate) fn starts_alone(&self) -> bool {
        self.peers.is_empty() && self.join.is_none() && self.extend.is_none()
    }
}

/// The parent of the default data directories.
#[doc(hidden)] // For the program and its tools.
pub const DATA_DIRS: &str = "nodesync-data";

#[cfg(test)]
mod tests {
    use clap::Parser;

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
            ("5000 --snapshot-log 1xb", "unknown unit"),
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
            ("5000 --maxmemory-quota 5:much", "--maxmemory-quota"),
            ("5000 --maxmemory-quota 16:1mb", "--maxmemory-quota: there is no database 16"),
            ("5000 --max-backlog 2gb", "at most 1gb"),
            ("5000 --max-clock-offset 0", "must not be 0"),
            ("5000 --requirepass-file /etc/nowhere/at/all", "/etc/nowhere/at/all"),
            ("5000 --requirepass-file /Qx7/Tz9=", "the password file: it does not exist"),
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
