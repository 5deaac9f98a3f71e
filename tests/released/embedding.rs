//! A program that embeds a node, as the releases up to d8c64a0a have allowed it. **Lines are added
//! here and never changed.** `tests/core/client_api.rs` does the same for the client.

use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use clap::{CommandFactory, Parser};
use nodesync::client::{Client, encode};
use nodesync::config::{
    self, AccessArgs, AdvertisedAddress, ArchiveFlags, ArchivePlan, BackupPlan, BindAddress,
    ByteSize, Completed, Config, ConsistencyArg, FurtherArgs, Http, Io, LogFormat, NodeArgs,
    ParameterArgs, PeerAddress, PeerList, PeerSecretArgs, Place, PlacementArgs, ProcessArgs,
    SourceArgs, SourceLogin, Span, Switch, TlsArgs, TlsConfig, TlsFileArgs, UnixSocketArgs,
    UserArgs,
};
use nodesync::node::{
    self, Fatal, InboxNext, KeptSettings, Log, LogStyle, MemoryLimits, Node, Stop, heap,
};
use nodesync::service::{Answer, Inbox, Ticket};

use crate::common::{SOON, alone, eventually};

/// Compiles if a struct has exactly these fields. A further one would break each program that
/// writes a literal of it. `_` stands for a type of a hidden module.
macro_rules! fields {
    ($name:ident { $($field:ident: $type:ty,)* }) => {
        const _: fn($name) = |$name { $($field),* }| {
            $(let _: $type = $field;)*
        };
    };
}

fields!(NodeArgs {
    place: Place, config: Option<PathBuf>, join: Option<PeerAddress>, placement: PlacementArgs,
    extend: Option<PeerAddress>, id: Option<u32>, bind: IpAddr, bind_also: Vec<BindAddress>,
    unix_socket: UnixSocketArgs, advertise: Option<AdvertisedAddress>,
    advertise_internal: Vec<PeerList>, advertise_external: Vec<PeerList>, dir: Option<PathBuf>,
    cluster: String, cluster_enabled: Switch, ignore_readonly: Switch, redis_version: _,
    sentinel_master_name: String, sentinel_open_discovery: Switch, sentinel_port: Option<u16>,
    sentinel_advertise_port: Option<u16>, sentinel_on_main_port: Switch,
    requirepass: Option<String>, requirepass_file: Option<PathBuf>, users: UserArgs,
    peer_secrets: PeerSecretArgs, source: SourceArgs, tls: TlsArgs, protected_mode: Switch,
    maxclients: usize, lab: Switch, feature_level: Option<u8>, http: Http, heartbeat_interval: u64,
    election_timeout: u64, request_timeout: u64, disk_timeout: u64, snapshot_log: ByteSize,
    max_retained_log: Option<ByteSize>, keep_flushed: u64, scrub_every: u64, segment_size: ByteSize,
    databases: usize, max_key_size: ByteSize, max_value_size: ByteSize, max_pending: ByteSize,
    maxmemory: Option<ByteSize>, maxdisk: ByteSize, maxmemory_policy: Option<_>,
    max_client_memory: Option<ByteSize>, consistency: ConsistencyArg, max_clock_offset: u64,
    max_version_lead: u64, max_backlog: ByteSize, feed_memory: ByteSize, tombstone_horizon: u64,
    backup_every: Option<Span>, backup_keep: usize, backup_dir: Option<PathBuf>,
    archive: ArchiveFlags, io: Io, io_loops: usize, parameters: ParameterArgs,
    log_level: log::LevelFilter, process: ProcessArgs, log_format: LogFormat,
    audit_log: Option<PathBuf>, log_date: Switch, further: FurtherArgs,
});

fields!(Config {
    id: _, bind: IpAddr, bind_also: Vec<BindAddress>, advertise: Option<AdvertisedAddress>,
    endpoints: _, port: u16, unix_socket: UnixSocketArgs, peers: Vec<PeerAddress>,
    join: Option<PeerAddress>, joins_as_standby: bool, zone: Option<String>,
    extend: Option<PeerAddress>, cluster: String, cluster_enabled: bool, ignores_readonly: bool,
    redis_version: _, master_name: String, has_open_discovery: bool, sentinel_port: Option<u16>,
    sentinel_advertise_port: Option<u16>, is_sentinel_on_main_port: bool, dir: PathBuf,
    backups: Option<BackupPlan>, archive: Option<ArchivePlan>, password: Option<String>,
    users: UserArgs, peer_secrets: Vec<String>, peer_secret_file: Option<PathBuf>,
    source_login: SourceLogin, tls: TlsConfig, audit_log: Option<PathBuf>, maxclients: usize,
    is_lab: bool, http: Http, level_max: _, heartbeat_interval: Duration,
    election_timeout: Duration, request_timeout: Duration, disk_timeout: Duration,
    snapshot_log_bytes: usize, retained_log_max: Option<usize>, keep_flushed: Duration,
    scrub_every: Duration, segment_bytes: usize, databases: usize, key_bytes_max: usize,
    value_bytes_max: usize, pending_bytes_max: usize, memory_max: Option<usize>, disk_max: u64,
    forces_cold: bool, eviction_policy: Option<_>, client_memory_max: Option<usize>, consistency: _,
    clock_offset_max: Duration, version_lead_max: Duration, backlog_bytes_max: usize,
    feed_bytes_max: usize, tombstone_horizon: Duration, parameters: Vec<(&'static str, String)>,
    process: ProcessArgs, io: Io, io_loops: usize, further: FurtherArgs,
});

fn single_node(dir: &Path) -> Config {
    let words = ["nodesync".into(), "5000".into(), "--dir".into(), OsString::from(dir)];
    let Completed { words, .. } = config::complete(&NodeArgs::command(), &words).unwrap();
    let mut config = Config::new(NodeArgs::try_parse_from(words).unwrap()).unwrap();
    config.port = 0;
    config.memory_max = Some(64 << 20);
    config
}

/// A client of a node that has taken its first write.
fn connect(node: &Node) -> Client {
    eventually("the node serves", SOON, || {
        let client = Client::connect([format!("127.0.0.1:{}", node.port())]).ok()?;
        client.set("ready", "yes").ok().map(|()| client)
    })
}

#[test]
fn a_program_starts_uses_stops_and_restarts_a_node() {
    let (_alone, dir) = (alone(), tempfile::tempdir().unwrap());
    let (config, stop) = (single_node(dir.path()), Arc::new(Stop::default()));
    let node = Node::start(config.clone(), Arc::clone(&stop)).unwrap();
    connect(&node).set("key", "kept").unwrap();

    // The directory is in use.
    let refusal = Node::start(config.clone(), Arc::default()).err().unwrap();
    assert_ne!(refusal.exit_code(), 0);
    assert!(refusal.to_string().contains(reason(&refusal)));

    let running = std::thread::spawn(|| node.run_until_stopped());
    stop.ask();
    running.join().unwrap().unwrap();
    assert!(stop.is_set() && !stop.has_failed() && !stop.wants_restart());

    let listener: TcpListener = Node::listen(&config).unwrap();
    let node = Node::start_on(listener, config, Arc::new(Stop::restartable())).unwrap();
    assert_eq!(connect(&node).get::<String>("key").unwrap().as_deref(), Some("kept"));
    node.stop().unwrap();
}

/// A further variant would break this match.
fn reason(fatal: &Fatal) -> &str {
    match fatal {
        Fatal::Data(text)
        | Fatal::Io(text)
        | Fatal::Removed(text)
        | Fatal::Config(text)
        | Fatal::Bug(text) => text,
    }
}

struct ChannelInbox(Sender<(Ticket, Answer)>);

impl Inbox for ChannelInbox {
    fn put(&self, ticket: Ticket, answer: Answer) -> bool {
        // The channel wakes its receiver by itself.
        let _ = self.0.send((ticket, answer));
        false
    }

    fn wake(&self) {}
}

#[test]
fn a_program_serves_a_client_of_its_own_front_end() {
    let (_alone, dir) = (alone(), tempfile::tempdir().unwrap());
    let node = Node::start(single_node(dir.path()), Arc::default()).unwrap();
    let usual_client = connect(&node);
    let mut client = node.external_client(SocketAddr::from(([127, 0, 0, 1], 1))).unwrap();
    let (sender, answers) = channel();
    let inbox: Arc<dyn Inbox> = Arc::new(ChannelInbox(sender));

    let mut requests = Vec::new();
    for words in [&["INCRBY", "count", "5"][..], &["GET", "ready"], &["QUIT"]] {
        encode(words, &mut requests);
    }
    client.space()[..requests.len()].copy_from_slice(&requests);
    client.filled(requests.len());
    let mut replies = Vec::new();
    loop {
        let next = client.step(&inbox);
        replies.extend(client.take_output());
        match next {
            InboxNext::Flush => {}
            InboxNext::Answer(_) => {
                let (ticket, answer) = answers.recv_timeout(SOON).unwrap();
                client.answered(ticket, answer);
            }
            InboxNext::Read => panic!("it has not seen QUIT"),
            InboxNext::Close => break,
        }
    }
    assert_eq!(replies, b":5\r\n$3\r\nyes\r\n+OK\r\n");
    assert!(client.cancel(), "no request is open");
    assert_eq!(usual_client.get::<u64>("count").unwrap(), Some(5));
    drop(client);
    node.stop().unwrap();
}

/// Sends a command, and steps the client until it wants more input or closes.
fn serve(client: &mut node::InboxClient, words: &[&str]) -> (InboxNext, Vec<u8>) {
    let (sender, answers) = channel();
    let inbox: Arc<dyn Inbox> = Arc::new(ChannelInbox(sender));
    let mut request = Vec::new();
    encode(words, &mut request);
    client.space()[..request.len()].copy_from_slice(&request);
    client.filled(request.len());
    loop {
        match client.step(&inbox) {
            InboxNext::Flush => {}
            InboxNext::Answer(_) => {
                let (ticket, answer) = answers.recv_timeout(SOON).unwrap();
                client.answered(ticket, answer);
            }
            next => return (next, client.take_output()),
        }
    }
}

#[test]
fn a_blocked_client_of_another_front_end_times_out_and_can_be_killed() {
    let (_alone, dir) = (alone(), tempfile::tempdir().unwrap());
    let node = Node::start(single_node(dir.path()), Arc::default()).unwrap();
    connect(&node);
    let [mut client, mut admin] =
        [1, 2].map(|port| node.external_client(SocketAddr::from(([127, 0, 0, 1], port))).unwrap());
    let timed_out = serve(&mut client, &["BLPOP", "list", "0.01"]);
    assert_eq!(timed_out, (InboxNext::Read, b"*-1\r\n".to_vec()));

    let (sender, ended) = channel();
    std::thread::spawn(move || sender.send(serve(&mut client, &["BLPOP", "list", "0"])));
    assert_eq!(serve(&mut admin, &["CLIENT", "KILL", "127.0.0.1:1"]).1, b"+OK\r\n");
    assert_eq!(ended.recv_timeout(SOON).unwrap(), (InboxNext::Close, Vec::new()));
    drop(admin);
    node.stop().unwrap();
}

/// The other documented items. Nothing calls them: they only have to compile.
const _: fn() = || {
    let _ = (Node::external_front_end, node::process_bytes, heap::prepare, heap::arena_reserve);
    let _ = (heap::is_exact, heap::purge, Log::start, Log::redirect, Log::end);
    let _ = LogStyle { format: LogFormat::Json, has_date: true, has_colours: false, node: 1 };
    let _: fn(&Stop) -> &KeptSettings = |stop| &stop.settings;
    let _ = (KeptSettings::encode, KeptSettings::inherit, config::KEPT_SETTINGS);
    let _: fn(&Stop, Fatal) = Stop::fail;
    let _: fn(&Stop) -> Option<Fatal> = Stop::take_cause;
    let _: fn(&Stop, Duration) -> bool = Stop::wait_for;
    let _ = (Stop::wait, Stop::set, Stop::register);

    let _: fn(&Config) -> Result<MemoryLimits, String> = MemoryLimits::new;
    let _ = MemoryLimits { process: 4, data: 2, clients: 1 }.is_short_of_addresses();
    let _: fn(&MemoryLimits) -> u64 = MemoryLimits::result_bytes;
    let _ = (MemoryLimits::in_flight_bytes, MemoryLimits::working_bytes, MemoryLimits::spare_bytes);
    let _ = (MemoryLimits::query_bytes, MemoryLimits::output_bytes, MemoryLimits::clients_max);

    let _: fn(&Config) -> Vec<(&'static str, String)> = Config::describe;
    let _ = (Config::members, Config::chooses_id, Config::takeover_penalty, Config::has_tcp);
    let _ = (Config::process_bytes_max, Config::accepts_peers, Config::renamed_commands);
    let _ = (Config::tls_protocols, Config::dump_file, Config::encrypt_to);
    let _ = (Config::loads_truncated_aof, BackupPlan::new, PeerAddress::address);
    let _ = (AccessArgs::options, PeerSecretArgs::read, SourceArgs::read, ParameterArgs::log_level);
    let _ = (TlsArgs::read, TlsConfig::load, TlsFileArgs::files, ProcessArgs::logfile);
    let _ = (config::read_password, config::read_peer_secrets, config::without_secrets);
    let _ = (config::complete_redis::<()>, config::is_redis_server, config::translate_redis_conf);
    let _ = (config::settings, config::setting_name, config::setting_values, config::is_list);
    let _ = (config::explained, config::server_address, config::without_empty_variables);
    let _ = config::unknown_variables(Vec::new());
};
