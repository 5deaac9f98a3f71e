//! Starts a node.
//!
//! [`start_on`] first does the steps that can fail for a wrong setting, such as opening ports and
//! files. Then it recovers the store and the log from the data directory, builds the [`Shared`]
//! state, and spawns the threads.
//!
//! The *shell* wraps the Raft replica with the requests that wait for it, and the *core* is the
//! shell behind its lock. `lib.rs` has the map of all threads.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::thread::{JoinHandle, available_parallelism};
use std::time::Instant;

use crossbeam_channel::{Receiver, bounded, unbounded};
use mio::Poll;
use nodesync_base::clock::Clock;
use nodesync_base::rng::Rng;
use nodesync_base::types::{AclFile, Index, Members};
use nodesync_client::tls::Certificates;
use nodesync_commands::Sizes;
use nodesync_protocol::{
    AccessControl, AuditLog, AwaitedFounders, Limits, Parameters, Password, PurgeRequest,
    SentinelSettings, ServerInfo, parse_renames,
};
use nodesync_raft::replica::detector::FailureDetector;
use nodesync_raft::replica::{Alarm, Input, RepairInput, Replica, RoleName, Settings};
use nodesync_raft::wal::PreloadMark;
use nodesync_service::{Coalescer, CommandClassifier, Feed, RedisReplicas, Shell};
use nodesync_store::{ServedSizes, Writer};
use parking_lot::{Mutex, RwLock};

use super::join::JoinOutcome;
use super::recovery::Recovery;
use super::{crash_loop, declared_users, directory, join, settings_watch};
use crate::clients::caches::ClientTracking;
use crate::clients::descriptors::ConnectionLimits;
use crate::clients::mailbox::Loops;
use crate::clients::registry::Clients;
use crate::config::{Config, Http, Io, NO_PEERS, PeerAddress, PreloadPhase, parse_directive};
use crate::frontend::listener::{self, hand_over, hand_to_web};
use crate::frontend::loops::PollLoop;
use crate::frontend::threads::replies;
use crate::frontend::unix_socket::UnixSocket;
use crate::links::contacts::{Contacts, DetectorMessage};
use crate::monitoring::executions::Executions;
use crate::monitoring::samples::Samples;
use crate::monitoring::statistics::Statistics;
use crate::peers::roster::{self, LinkedPeers};
use crate::peers::{credentials, detector};
use crate::process::files::FileWal;
use crate::process::gauge::Gauge;
use crate::process::log_limiter::LogLimiter;
use crate::process::memory::MemoryLimits;
use crate::process::supervisor::{Supervisor, WatchdogThread};
use crate::server_commands::config_set::{kept_maxdisk, level_name, restore_settings};
use crate::server_commands::members::differing_peers;
use crate::state::addresses::AddressBook;
use crate::state::archive::Archive;
use crate::state::backups::ScheduledBackups;
use crate::state::boot::Boot;
use crate::state::change_feed::ChangeFeed;
use crate::state::connection_slots::ConnectionSlots;
use crate::state::core::Core;
use crate::state::credentials::NodeCredentials;
use crate::state::data_files::DataFiles;
use crate::state::groups_thread::GroupsThread;
use crate::state::links::LinkRecords;
use crate::state::membership::Membership;
use crate::state::queues::{ApplyJob, Queues, SnapshotWork, WalWork};
use crate::state::repair_thread::RepairThread;
use crate::state::reply_thread::ReplyThread;
use crate::state::saves::Saves;
use crate::state::script_thread::ScriptThread;
use crate::state::search_threads::SearchThreads;
use crate::state::settings::SettingsState;
use crate::state::shared::Shared;
use crate::state::subscriptions::PubSub;
use crate::state::sweep_alarm::SweepAlarm;
use crate::state::threads::{readers, spawn};
use crate::threading::pool::Pool;
use crate::threading::stop::{Fatal, Stop};
use crate::web::WAITING_MAX;
use crate::workers::{
    apply, archive, audit, backups, housekeeping, pop, repair, script, snapshot, sweep, timers, wal,
};
use crate::{Node, groups};

/// The content of a node's TLS and ACL files. A start reads them once: a key may come from a pipe.
pub struct AccessFiles {
    #[doc(hidden)] // For the program and its tools.
    pub certificates: Certificates,
    #[doc(hidden)] // For the program and its tools.
    pub acl_file: Option<AclFile>,
}

impl AccessFiles {
    #[doc(hidden)] // For the program and its tools.
    pub fn read(config: &Config) -> Result<AccessFiles, Fatal> {
        let certificates = config.certificates()?;
        let acl_file = declared_users::read(config).map_err(Fatal::Config)?;
        Ok(AccessFiles { certificates, acl_file })
    }
}

/// Starts a node on a socket that is bound and listening.
///
/// # Errors
/// The port is taken, or the directory or a setting is unusable: see [`Node::start`].
#[expect(clippy::too_many_lines, reason = "two flat lists of fields")]
pub fn start_on(
    listener: TcpListener,
    mut config: Config,
    files: AccessFiles,
    stop: Arc<Stop>,
) -> Result<Node, Fatal> {
    let started = Instant::now();
    // A start may take any time. But systemd does not notice that a node has restarted itself, and
    // its watchdog keeps running.
    let supervisor = Arc::new(Supervisor::of_environment());
    let feeder = supervisor.feed_in_background();
    let feeder = feeder.map_err(|e| Fatal::Io(format!("cannot start the thread watchdog: {e}")))?;
    config.disk_max = kept_maxdisk(&stop).unwrap_or(config.disk_max);
    let StartLimits { port, connection_limits, maxclients_asked, memory } =
        find_limits(&mut config, &listener)?;
    let AccessFiles { certificates, acl_file } = files;
    let audit_file = audit::AuditFile::open(&config)?;
    let archive = Archive::open(&config, &stop)?;
    let sentinel_address = config.sentinel_port.map(|port| SocketAddr::new(config.bind, port));
    let sentinel_listener =
        sentinel_address.map(|address| listen_on(&config, address)).transpose()?;
    let further_listeners = further_listeners(&config, port)?;
    let further_addresses = further_listeners.iter().flat_map(TcpListener::local_addr).collect();
    let unix_socket = UnixSocket::open(&config.unix_socket)?;
    let renames = parse_renames(&config.renamed_commands()).map_err(Fatal::Config)?;
    // The program has refused a directory with unloaded data already. A program that embeds a node
    // chooses its directory itself.
    let unloaded = directory::survey(&config).unwrap_or_default().unloaded;
    // Clients that connect from now on wait in the listener's backlog until the recovery is done.
    let mut recovery = Recovery::open(&config, &certificates, memory.data)?;
    if let Some(path) = unloaded {
        directory::note_unloaded(&config, &path);
    }
    let ((queues, queue_ends), (loops, idle_loops)) = (queues(), loops(&config)?);
    let heard_members = prepare_membership(&config, &certificates, &mut recovery)?;
    let empty_directory = recovery.is_empty().then_some(recovery.incarnation);
    let clock = Clock::start();
    let (mut shell, groups_poll, groups) =
        shell(&config, heard_members, &memory, clock, &mut recovery)?;
    if config.stays_single() && !shell.replica().status().peers.is_empty() {
        return Err(Fatal::Config(format!("its cluster has other members, but {NO_PEERS}")));
    }
    let scripts = ScriptThread::default();
    shell.set_delegate(Arc::clone(&scripts.mailbox) as _);
    let Recovery { founders, data_dir, log, snapshots, writer, last, took, trace, .. } = recovery;
    let ((signs, sign_queue), (snapshot_work, snapshot_queue)) = (unbounded(), unbounded());
    let ((sweep, sweep_sooner), (heartbeat, heartbeat_stop)) = (bounded(1), bounded(1));
    let gauge = Gauge::new(memory.process);
    gauge.supply(writer.store().working_memory());
    let mut server_info = server_info(&config, port, &memory, &writer);
    server_info.access.audit = audit_file.is_some().then(|| Arc::new(AuditLog::new(config.id)));
    renames.register();
    server_info.access.renames = renames;
    if acl_file.is_some() {
        declared_users::hold_back_clients(&mut server_info.access);
    }
    let clients = Clients::new(memory.clients_max(), writer.store());
    let caches =
        ClientTracking::new(Arc::clone(&clients.memory), server_info.limits.push_bytes_max);
    let (parameters, store) = (server_info.config.clone(), writer.store());
    let executions = Executions::new(config.id, clock, parameters, Arc::clone(&clients.memory));
    let (cursor_seed, replication_seed) = (random()?.bits(), random()?.bits());
    let named_peers = data_dir.peers().iter().filter_map(|peer| peer.parse().ok()).collect();
    let mut coalescer = Coalescer::new(config.request_timeout, &server_info.limits);
    let shared = Arc::new_cyclic(|itself| Shared {
        id: config.id,
        credentials: NodeCredentials::open(&config, certificates),
        boot: Boot::new(data_dir, started, took, trace),
        addresses: AddressBook::new(&config, port, named_peers),
        clock,
        core: Core::new(shell, queues, clock, writer.store(), caches, Arc::clone(&stop)),
        feed: ChangeFeed::new(
            Feed::of(config.feed_bytes_max, &writer),
            RedisReplicas::new(replication_seed),
        ),
        store: writer.store(),
        value_size: Arc::new(move |key: &[u8]| ServedSizes(Some(&store)).size(key)),
        files: DataFiles::new(&log, snapshots, recovery.kept_flushes, snapshot_work),
        backups: ScheduledBackups::default(),
        archive,
        repair: RepairThread::new(recovery.salvaged),
        sweep: SweepAlarm::new(sweep),
        contacts: Contacts::new(signs.clone()),
        links: LinkRecords::default(),
        membership: Membership::new(founders),
        clients,
        scripts,
        readers: readers(itself.clone(), writer.store()),
        search: SearchThreads::new(cursor_seed, memory.query_bytes()),
        groups,
        pubsub: PubSub::default(),
        statistics: Statistics::default(),
        executions: Arc::new(executions),
        connections: ConnectionSlots::new(
            connection_limits,
            WAITING_MAX,
            config.has_open_discovery,
        ),
        gauge,
        settings: SettingsState::new(declared_users::leaves_password(&config, acl_file.as_ref())),
        saves: Saves::new(),
        defrag: Mutex::default(),
        samples: Samples::new(started),
        replies: ReplyThread::new(&mut coalescer),
        coalescer: Mutex::new(coalescer),
        server_info: Arc::new(server_info),
        pool: Pool::default(),
        itself: itself.clone(),
        log_limiter: LogLimiter::new(),
        loops,
        stop,
        supervisor,
        config,
    });
    let web_listener = web_listener(&shared.config)?;
    end_preload(&shared.config)?;
    announce(&shared, last, maxclients_asked);
    restore_settings(&shared);
    crash_loop::prepare(&shared);
    let owned = ThreadResources {
        listener,
        sentinel_listener,
        web_listener,
        unix_socket,
        acl_file,
        empty_directory,
        idle_loops,
        further_listeners,
        groups_poll,
        heartbeat_stop,
        sign_queue,
        snapshot_queue,
        sweep_sooner,
        queue_ends,
        log,
        writer,
        feeder,
    };
    let threads = spawn_all(&shared, owned, last)?;
    let audit = audit::AuditThread::start(&shared, audit_file)?;
    Ok(Node { threads, shared, signs, heartbeat, further_addresses, audit })
}

/// Removes the mark of an unfinished `--preload`, with which the next start would flush the writes
/// of clients. Call it under the directory's lock, when no wrong setting can fail the start any
/// more.
fn end_preload(config: &Config) -> Result<(), Fatal> {
    let mark = PreloadMark(&config.dir);
    let failed = |error| Fatal::Io(format!("{}: {error}", mark.path().display()));
    if !mark.path().try_exists().map_err(failed)? {
        return Ok(());
    }
    match config.process.preload_phase {
        Some(PreloadPhase::Loading) => Ok(()),
        Some(PreloadPhase::Loaded) => mark.remove().map_err(failed),
        None => Err(Fatal::Config(mark.refusal())),
    }
}

/// The port and the limits that the settings and the system give a node.
struct StartLimits {
    /// The port that the node listens on.
    port: u16,
    /// The number of connections that the system allows.
    connection_limits: ConnectionLimits,
    /// `--maxclients`, which may be more than the system allows.
    maxclients_asked: usize,
    memory: MemoryLimits,
}

/// Finds the limits, and lowers `config.maxclients` to the number that is possible.
fn find_limits(config: &mut Config, listener: &TcpListener) -> Result<StartLimits, Fatal> {
    // The system always gives the lowest free number, so this is about the number of open
    // descriptors.
    let taken = listener.as_raw_fd() as u64 + 1;
    let connection_limits =
        ConnectionLimits::make(config, io_loops(config), taken).map_err(Fatal::Config)?;
    let maxclients_asked = std::mem::replace(&mut config.maxclients, connection_limits.clients);
    let memory = MemoryLimits::new(config).map_err(Fatal::Config)?;
    let port = listener.local_addr().map_err(|e| Fatal::Io(e.to_string()))?.port();
    Ok(StartLimits { port, connection_limits, maxclients_asked, memory })
}

/// Builds the shell around the replica, and the poller and the handle of the thread `groups`.
fn shell(
    config: &Config,
    heard_members: Members,
    memory: &MemoryLimits,
    clock: Clock,
    recovery: &mut Recovery,
) -> Result<(Shell, Poll, Arc<GroupsThread>), Fatal> {
    let replica = replica(config, heard_members, memory, clock, recovery)?;
    let (poll, thread) =
        groups::prepare().map_err(|e| Fatal::Io(format!("cannot wait for other groups: {e}")))?;
    let mut shell = Shell::new(replica, recovery.writer.store());
    shell.set_forwarder(Arc::clone(&thread) as _);
    // Report the incomplete state before the replica's first step, in which the node might find
    // that it has caught up.
    if recovery.writer.is_torn() {
        shell.step(clock.now(), Input::Repair(RepairInput::NeedsState(true)));
    }
    Ok((shell, poll, thread))
}

fn random() -> Result<Rng, Fatal> {
    let seed = getrandom::u64().map_err(|e| Fatal::Io(format!("no random numbers: {e}")))?;
    Ok(Rng::new(seed))
}

/// The receiving ends of [`Queues`].
struct QueueEnds {
    wal: Receiver<WalWork>,
    apply: Receiver<ApplyJob>,
    election: Receiver<()>,
    drain: Receiver<()>,
}

/// Values that will each belong to one thread, until that thread is spawned.
struct ThreadResources {
    listener: TcpListener,
    sentinel_listener: Option<TcpListener>,
    web_listener: Option<TcpListener>,
    unix_socket: Option<UnixSocket>,
    acl_file: Option<AclFile>,
    /// The incarnation (the identifying number) of the directory, if it is empty.
    empty_directory: Option<u64>,
    idle_loops: Vec<PollLoop>,
    further_listeners: Vec<TcpListener>,
    groups_poll: Poll,
    heartbeat_stop: Receiver<()>,
    sign_queue: Receiver<DetectorMessage>,
    snapshot_queue: Receiver<SnapshotWork>,
    sweep_sooner: Receiver<()>,
    queue_ends: QueueEnds,
    log: FileWal,
    writer: Writer,
    feeder: Option<WatchdogThread>,
}

/// The queues and their receiving ends.
fn queues() -> (Queues, QueueEnds) {
    let (wal_sender, wal) = unbounded();
    let (apply_sender, apply) = unbounded();
    // A queued wake-up need not be repeated (`Queues::poke`).
    let (election_sender, election) = bounded(1);
    let (drain_sender, drain) = bounded(1);
    let queues = Queues {
        wal: wal_sender,
        apply: apply_sender,
        links: RwLock::default(),
        election: election_sender,
        drain: drain_sender,
    };
    (queues, QueueEnds { wal, apply, election, drain })
}

/// The loops that serve clients.
fn loops(config: &Config) -> Result<(Loops, Vec<PollLoop>), Fatal> {
    let (mut idle, mut mailboxes) = (Vec::new(), Vec::new());
    for _ in 0..io_loops(config) {
        let made = PollLoop::new();
        let (poll_loop, mailbox) =
            made.map_err(|e| Fatal::Io(format!("cannot wait for clients: {e}")))?;
        idle.push(poll_loop);
        mailboxes.push(mailbox);
    }
    Ok((Loops::new(mailboxes), idle))
}

/// Spawns the dedicated threads. At the end they are joined in this order, each after the threads
/// that give it work. `last` is the end of the recovered log.
fn spawn_all(
    shared: &Arc<Shared>,
    owned: ThreadResources,
    last: Index,
) -> Result<Vec<JoinHandle<()>>, Fatal> {
    let ThreadResources {
        listener, idle_loops, heartbeat_stop, sign_queue, snapshot_queue, ..
    } = owned;
    let ThreadResources { groups_poll, sweep_sooner, queue_ends, log, writer, feeder, .. } = owned;
    let mut threads = Spawner { shared, handles: Vec::new() };
    // Measure first, or the first heartbeat would advertise the limit of a node without tiering.
    if shared.store.memory.disk_max() > 0 {
        shared.core.step([shared.measure_store()]);
    }
    if let Some(one) = shared.archive.clone() {
        // Until the archive (the continuous backup) has answered, it may lack any entry. So keep
        // the whole log.
        shared.core.step([Input::HoldLog(0)]);
        let other = Arc::clone(&one);
        threads.spawn("archive-log", move |shared| archive::run_entries(shared, &one))?;
        threads.spawn("archive-files", move |shared| archive::run_snapshots(shared, &other))?;
    }
    // A single new node founds its cluster at its first heartbeat. Before that it would refuse its
    // first client's commands.
    if shared.core.latest_members().ids().eq([shared.id]) {
        shared.core.step_with_clock([Input::Alarm(Alarm::Heartbeat)]);
    }
    let listener = shared.config.has_tcp().then_some(listener);
    for listener in listener.into_iter().chain(owned.further_listeners) {
        threads.spawn("listener", move |shared| listener::run(shared, &listener, hand_over))?;
    }
    if let Some(sentinel) = owned.sentinel_listener {
        threads.spawn("sentinel", move |shared| listener::run(shared, &sentinel, hand_over))?;
    }
    if let Some(socket) = owned.unix_socket {
        threads.spawn("unixsocket", move |shared| listener::run(shared, &socket, hand_over))?;
    }
    if let Some(web) = owned.web_listener {
        threads.spawn("http", move |shared| listener::run(shared, &web, hand_to_web))?;
    }
    for (number, poll_loop) in idle_loops.into_iter().enumerate() {
        threads.spawn(&format!("poll-{number}"), move |shared| poll_loop.run(shared))?;
    }
    if shared.config.io == Io::Threads {
        threads.spawn("reply", |shared| replies::run(shared))?;
    }
    let mut roster = LinkedPeers::default();
    roster::follow(shared, &mut roster)?;
    let (beat, beats) = bounded(0);
    threads
        .spawn("heartbeat", move |shared| timers::run_heartbeat(shared, &heartbeat_stop, &beat))?;
    threads.spawn("housekeeping", move |shared| housekeeping::run(shared, roster, &beats))?;
    for (name, alarm, sooner) in [
        ("election", Alarm::Election, queue_ends.election),
        ("drain", Alarm::Drain, queue_ends.drain),
    ] {
        threads.spawn(name, move |shared| timers::run(shared, alarm, &sooner))?;
    }
    threads.spawn("sweep", move |shared| sweep::run(shared, &sweep_sooner))?;
    threads.spawn("pop", move |shared| pop::run(shared))?;
    threads.spawn("repair", |shared| repair::run(shared))?;
    threads.spawn("script", script::run)?;
    threads.spawn("groups", move |shared| groups::run(shared, groups_poll))?;
    spawn_background(&mut threads, owned.acl_file, owned.empty_directory, last)?;
    let timeout = shared.config.election_timeout;
    let failures = FailureDetector::new(shared.clock.now(), timeout, []);
    threads.spawn("detector", move |shared| detector::run(shared, failures, &sign_queue))?;
    threads.spawn("apply", move |shared| apply::run(shared, writer, &queue_ends.apply, feeder))?;
    threads.spawn("wal", move |shared| wal::run(shared, log, &queue_ends.wal))?;
    threads.spawn("snapshot", move |shared| snapshot::run(shared, &snapshot_queue))?;
    shared.core.check_space();
    Ok(threads.handles)
}

/// Spawns the threads that serve no request. Most nodes need only some of them.
fn spawn_background(
    threads: &mut Spawner<'_>,
    acl_file: Option<AclFile>,
    empty_directory: Option<u64>,
    last: Index,
) -> Result<(), Fatal> {
    let shared = threads.shared;
    if let Some(plan) = shared.config.backups.clone() {
        threads.spawn("backup", move |shared| backups::run(shared, &plan))?;
    }
    threads.spawn("settings", move |shared| settings_watch::run(shared, acl_file))?;
    if credentials::are_watched(shared) {
        threads.spawn("credentials", |shared| credentials::run(shared))?;
    }
    if let Some(directory) = empty_directory {
        threads.spawn("join", move |shared| join::run(shared, directory))?;
    }
    if shared.boot.trace().is_active() {
        threads.spawn("start", move |shared| crash_loop::run(shared, last))?;
    }
    Ok(())
}

/// The socket of `--http`, if it has an address of its own.
fn web_listener(config: &Config) -> Result<Option<TcpListener>, Fatal> {
    let Http::At(address) = config.http else { return Ok(None) };
    listen_on(config, address).map(Some)
}

/// Binds and listens.
///
/// # Errors
/// The address is in use, or belongs to another machine.
pub fn listen_on(config: &Config, address: SocketAddr) -> Result<TcpListener, Fatal> {
    listener::bind(address, !config.bind_also.is_empty())
        .map_err(|error| cannot_listen(address, &error))
}

fn cannot_listen(address: SocketAddr, error: &io::Error) -> Fatal {
    Fatal::Io(format!("cannot listen on {address}: {error}"))
}

/// The sockets of `--bind-also`.
fn further_listeners(config: &Config, port: u16) -> Result<Vec<TcpListener>, Fatal> {
    let mut listeners = Vec::new();
    for also in config.bind_also.iter().filter(|_| config.has_tcp()) {
        let address = SocketAddr::new(also.ip, port);
        match listener::bind(address, true) {
            Ok(listener) => listeners.push(listener),
            // If the address is in use, its clients would reach another server.
            Err(error) if also.is_optional && error.kind() != io::ErrorKind::AddrInUse => {
                log::info!(target: "NodeSync", "Not listening on {address}: {error}");
            }
            Err(error) => return Err(cannot_listen(address, &error)),
        }
    }
    Ok(listeners)
}

/// Spawns threads and collects their handles. A thread that panics stops the node.
struct Spawner<'a> {
    shared: &'a Arc<Shared>,
    handles: Vec<JoinHandle<()>>,
}

impl Spawner<'_> {
    fn spawn(
        &mut self,
        name: &str,
        run: impl FnOnce(&Arc<Shared>) + Send + 'static,
    ) -> Result<(), Fatal> {
        self.handles.push(spawn(self.shared, name, run)?);
        Ok(())
    }
}

/// The replica's settings.
fn settings(config: &Config, memory: &MemoryLimits, recovery: &Recovery) -> Settings {
    let Recovery { data_dir, incarnation, .. } = recovery;
    let mut settings = Settings {
        boot: data_dir.boot(),
        boots: data_dir.boots(),
        directory: data_dir.incarnation(),
        incarnation: *incarnation,
        level_max: config.level_max,
        heartbeat_interval: config.heartbeat_interval,
        election_timeout: config.election_timeout,
        is_election_timeout_fixed: config.is_election_timeout_fixed(),
        disk_timeout: config.disk_timeout,
        // A follower with a higher id gets the leadership only after it has kept up for this long.
        takeover_delay: 2 * config.election_timeout,
        takeover_penalty: config.takeover_penalty(),
        memory_max: memory.data,
        clock_offset_max: config.clock_offset_max,
        version_lead_max: config.version_lead_max,
        tombstone_horizon: config.tombstone_horizon,
        snapshot_log_bytes: config.snapshot_log_bytes,
        // Entries before the snapshot that stay, for peers that lag only a little.
        log_retain_bytes: config.snapshot_log_bytes / 4,
        retained_log_max: config.retained_log_max.map(|bytes| bytes as u64),
        ..Settings::new(config.id, recovery.founders.clone())
    };
    settings.bound_buffers(memory.buffers(config, config.disk_max));
    match &recovery.members {
        Some(members) => Settings { members: members.clone(), ..settings },
        None => settings,
    }
}

/// The replica, which continues from the recovered state.
fn replica(
    config: &Config,
    heard_members: Members,
    memory: &MemoryLimits,
    clock: Clock,
    recovery: &mut Recovery,
) -> Result<Replica, Fatal> {
    // Both readings must be of the same instant: the replica counts the time from there.
    let now = clock.now();
    let wall_micros = clock.wall_at(now);
    let settings = Settings { heard_members, wall_micros, ..settings(config, memory, recovery) };
    let joins = config.join.is_some() || recovery.recovered.hard.founding.is_some();
    let recovered = std::mem::take(&mut recovery.recovered);
    let replica = Replica::new(now, settings, recovered, random()?, &CommandClassifier);
    // The cluster has users that this node does not know yet, or no longer knows.
    if joins && replica.status().role == RoleName::Joining {
        recovery.writer.store().users().wait_for(Index::MAX);
    }
    Ok(replica)
}

/// Prepares an empty directory: records its peers, or with `--join` asks the cluster to add the
/// node. Returns the members if the cluster has added it.
fn prepare_membership(
    config: &Config,
    certificates: &Certificates,
    recovery: &mut Recovery,
) -> Result<Members, Fatal> {
    match &config.join {
        Some(_) if recovery.is_seed() => log::warn!(
            target: "NodeSync",
            "Ignoring --join: this directory was recovered or restored, and founds a cluster"
        ),
        _ if !recovery.is_empty() => {}
        Some(at) => match join::enter(config, certificates, at, recovery.incarnation)? {
            JoinOutcome::Added(members) => return Ok(members),
            JoinOutcome::Listed(peers) => recovery.found_with(config.id, &peers)?,
        },
        // Without peers, an earlier start's list keeps the node from founding a cluster alone.
        None if config.peers.is_empty() => {}
        None => recovery.found_with(config.id, &config.peers)?,
    }
    Ok(Members::default())
}

/// The number of loops that serve clients. The default is one for two cores, because the log, the
/// store and the links need the others. (On two cores, one loop served 20 to 30 % more small
/// requests than two.) With `--io threads`, one loop serves the clients that listen to channels.
fn io_loops(config: &Config) -> usize {
    match (config.io, config.io_loops) {
        (Io::Threads, _) => 1,
        (Io::Poll, 0) => available_parallelism().map_or(1, |cores| (cores.get() / 2).clamp(1, 4)),
        (Io::Poll, loops) => loops,
    }
}

/// The identity, limits and settings that all connections of this node share.
fn server_info(config: &Config, port: u16, memory: &MemoryLimits, writer: &Writer) -> ServerInfo {
    let working_memory = Arc::clone(writer.store().working_memory());
    working_memory.set_max(memory.working_bytes());
    let limits = Limits {
        databases: config.databases,
        key_bytes_max: config.key_bytes_max,
        value_bytes_max: config.value_bytes_max,
        working_memory,
        ..Limits::default()
    };
    // With port 0, the system has chosen the port. The limits may be shares of this process's
    // memory.
    let mut described = config.describe();
    for (name, value) in &mut described {
        match Parameters::of_flag(name) {
            "port" => *value = port.to_string(),
            "maxmemory" => *value = memory.data.to_string(),
            "maxmemory-clients" => *value = memory.clients.to_string(),
            _ => {}
        }
    }
    described.extend(config.source_login.password.clone().map(|password| ("masterauth", password)));
    described.extend(level_name(log::max_level()).map(|name| ("loglevel", name.into())));
    nodesync_lua::set_redis_version(config.redis_version.0);
    ServerInfo {
        node: config.id,
        version: config.redis_version.to_string(),
        password: config.password.as_ref().map(|password| Password::new(password.as_bytes())),
        limits,
        consistency: config.consistency,
        config: Parameters::new(described)
            .with_policies(writer.store().policies())
            .with_quotas(writer.store().quotas())
            .with_directives(parse_directive),
        awaited: AwaitedFounders::default(),
        purge_request: PurgeRequest::default(),
        access: AccessControl::new(
            writer.store().users().clone(),
            writer.store().metadata().shared_catalog(),
        ),
        endpoints: config.endpoints.clone(),
        sentinel: SentinelSettings {
            master_name: config.master_name.clone(),
            has_open_discovery: config.has_open_discovery,
            is_on_main_port: config.is_sentinel_on_main_port,
        },
    }
}

/// Logs that the node is ready. Call it after the recovery.
fn announce(shared: &Shared, last: Index, maxclients_asked: usize) {
    let config = &shared.config;
    let peers: Vec<String> = config.peers.iter().map(PeerAddress::address).collect();
    let peers = if peers.is_empty() { "none".into() } else { peers.join(", ") };
    let address = SocketAddr::new(config.bind, shared.addresses.port()).to_string();
    let address = if config.has_tcp() { &address } else { "no TCP port" };
    log::info!(
        target: "NodeSync",
        routine = true;
        "Node {} listening on {address}, peers: {peers}", shared.id
    );
    log::info!(
        target: "NodeSync",
        routine = true;
        "Recovered up to index {last} from {} in {} ms",
        config.dir.display(),
        shared.boot.recovery_time().as_millis()
    );
    if let Some(port) = config.sentinel_port {
        let address = SocketAddr::new(config.bind, port);
        log::info!(target: "NodeSync", routine = true; "Sentinel listening on {address}");
    }
    if let Some(path) = &config.unix_socket.unixsocket {
        log::info!(target: "NodeSync", routine = true; "Listening on {}", path.display());
    }
    if let Some(differing) = differing_peers(shared) {
        log::warn!(target: "NodeSync", "{differing}");
    }
    let level = shared.core.latest_members().level();
    if config.level_max < level {
        log::warn!(
            target: "NodeSync",
            "--feature-level {} comes too late: the cluster is at level {level}, and stays there",
            config.level_max
        );
    }
    match shared.connections.limits().limit {
        None => log::info!(
            target: "NodeSync",
            routine = true;
            "Up to {} clients", shared.connections.limits().clients
        ),
        Some(limit) => log::warn!(
            target: "NodeSync",
            routine = true;
            "Up to {} clients instead of --maxclients {maxclients_asked}: the limit on open files \
             is {limit} (ulimit -n)",
            shared.connections.limits().clients
        ),
    }
}
