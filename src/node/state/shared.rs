//! The state that all threads of a node share.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use crossbeam_channel::Sender;
use nodesync_base::clock::Clock;
use nodesync_base::types::{
    Date, Founding, MemberChange, NodeId, ProcessSize, Unchangeable, join_host_port,
};
use nodesync_client::tls::{Certificates, NotAfter, Tls, TlsRequirement};
use nodesync_lua::STACK_BYTES_MIN;
use nodesync_persistence::archive::flushed::KeptFlushes;
use nodesync_persistence::archive::upload::Location;
use nodesync_protocol::{ServerInfo, setting};
use nodesync_raft::replica::{Input, Status};
use nodesync_raft::wal::{DataDir, FileDisk, FileWatch, LogScrubber, StartTrace};
use nodesync_raft::wire::handshake;
use nodesync_service::{Coalescer, Feed, RedisReplicas, ValueSize};
use nodesync_store::{HeapUse, Store, StoreMemory};
use parking_lot::{Mutex, RwLock};

use super::archive::Archive;
use super::backups::BackupProgress;
use super::core::Core;
use super::defrag::DefragState;
use super::groups_thread::GroupsThread;
use super::member_changes::PendingMemberChanges;
use super::peer_secrets::PeerSecrets;
use super::queues::SnapshotWork;
use super::readers::Readers;
use super::repair_thread::RepairThread;
use super::saves::Saves;
use super::script_thread::ScriptThread;
use super::search_threads::SearchThreads;
use super::subscriptions::PubSub;
use super::sweep_alarm::SweepAlarm;
use crate::clients::descriptors::ConnectionLimits;
use crate::clients::mailbox::Loops;
use crate::clients::registry::Clients;
use crate::clients::strangers::Strangers;
use crate::config::{AdvertisedAddress, Config, PeerAddress};
use crate::links::contacts::Contacts;
use crate::links::cuts::Cuts;
use crate::links::refusals::Refusals;
use crate::monitoring::executions::Executions;
use crate::monitoring::samples::{Moment, Samples};
use crate::monitoring::statistics::Statistics;
use crate::process::files::{FileLogReader, FileSnapshots};
use crate::process::gauge::Gauge;
use crate::process::log_limiter::LogLimiter;
use crate::process::memory::{MemoryLimits, MemoryParts};
use crate::process::supervisor::Supervisor;
use crate::threading::pool::Pool;
use crate::threading::stop::{Fatal, Stop};

/// The bytes in a frame besides the longest request and the longest batch: heads, ids, lengths.
const FRAME_SLACK_BYTES: usize = 4 << 20;

/// With a longer lag, a node is not ready for clients.
const LAG_MAX: Duration = Duration::from_secs(5);

/// A node, as its threads see it.
pub(crate) struct Shared {
    pub config: Config,
    /// The certificates for TLS. Changed files are loaded while the node runs.
    pub certificates: Certificates,
    pub peer_secrets: PeerSecrets,
    /// The differences between the credentials in use and their files, by the names of settings.
    /// The thread `credentials` writes them. No other lock is taken under this one.
    pub credential_differences: Mutex<BTreeMap<String, String>>,
    pub id: NodeId,
    pub boot: u64,
    /// Holds the directory's lock.
    pub data_dir: Mutex<DataDir>,
    /// The port that the node listens on.
    pub port: u16,
    /// The address at which the latest peer has reached this node.
    pub found_at: Mutex<Option<PeerAddress>>,
    pub clock: Clock,
    pub started: Instant,
    /// The time that recovery took.
    pub recovery: Duration,
    /// Notes the work of the start, in case it crashes.
    pub start_trace: Arc<StartTrace>,
    pub core: Core,
    pub store: Arc<Store>,
    /// The sizes of its values, for all sessions.
    pub value_size: ValueSize,
    pub log_reader: FileLogReader,
    pub snapshots: FileSnapshots,
    pub kept_flushes: KeptFlushes<FileDisk>,
    /// Verifies the log, for the repair thread.
    pub log_scrubber: LogScrubber<FileDisk>,
    /// The news of the backup thread.
    pub backups: Mutex<BackupProgress>,
    pub snapshot_work: Sender<SnapshotWork>,
    pub archive: Option<Arc<Archive>>,
    /// Set by MEMBER CONFIRMMOVE, for the threads of the archive and of the backups.
    pub is_move_confirmed: AtomicBool,
    pub repair: RepairThread,
    pub sweep: SweepAlarm,
    pub contacts: Contacts,
    pub refusals: Refusals,
    pub cuts: Cuts,
    /// The threads of all links, including ended ones.
    pub link_threads: Mutex<Vec<JoinHandle<()>>>,
    /// The members that the cluster was founded with.
    pub founders: Vec<NodeId>,
    /// Why the cluster of this empty node's peers has not added it yet.
    pub join_obstacle: Mutex<Option<String>>,
    /// The other members, as named by the latest command line that has any.
    pub named_peers: Vec<PeerAddress>,
    /// Changes of the members that clients wait for.
    pub member_changes: PendingMemberChanges,
    pub clients: Clients,
    /// The subscriptions of the clients.
    pub pubsub: PubSub,
    /// The way to the thread that runs scripts.
    pub scripts: ScriptThread,
    /// The way to the threads of search.
    pub search: SearchThreads,
    /// The threads that read cold values.
    pub readers: Readers,
    /// The way to the thread that talks with other groups.
    pub groups: Arc<GroupsThread>,
    /// The latest changes of keys. The apply thread adds to them.
    pub feed: RwLock<Feed>,
    /// True once a replica of Redis has asked for changes. Only then are their deltas noted.
    pub feeds_replicas: AtomicBool,
    /// The replicas of Redis that get those changes.
    pub redis_replicas: Mutex<RedisReplicas>,
    /// The statistics of commands.
    pub statistics: Statistics,
    /// The execution times of commands, and SLOWLOG.
    pub executions: Arc<Executions>,
    /// The limit of the process, and its size.
    pub gauge: Arc<Gauge>,
    /// Held while CONFIG SET changes settings. It comes before all other locks.
    pub settings_change: Mutex<()>,
    /// No other lock is taken under this one.
    pub saves: Mutex<Saves>,
    /// The fields of INFO that the thread `settings` keeps current, because they need files. No
    /// other lock is taken under this one.
    pub settings_fields: Mutex<Vec<(String, String)>>,
    /// The incarnation of the data directory, by which the cluster knows the node's declarations.
    pub directory: u64,
    /// True if an edit of `--requirepass` changes the password of the cluster.
    pub declares_password: bool,
    pub defrag: Mutex<DefragState>,
    /// Figures of INFO that need regular samples.
    pub samples: Samples,
    /// The number of connections that the system's limits allow.
    pub connection_limits: ConnectionLimits,
    /// Connections that have not authenticated yet.
    pub strangers: Strangers,
    /// HTTP connections that wait for a request.
    pub visitors: Strangers,
    pub server_info: Arc<ServerInfo>,
    pub pool: Pool,
    /// Lets a thread that has only borrowed the node start another one.
    pub itself: Weak<Shared>,
    /// Warnings that strangers or wrong settings may repeat.
    pub log_limiter: LogLimiter,
    /// The loops that serve clients. With `--io threads`, only those that listen to channels.
    pub loops: Loops,
    /// Batches the requests of the clients of all loops.
    pub coalescer: Mutex<Coalescer>,
    pub stop: Arc<Stop>,
    pub supervisor: Arc<Supervisor>,
}

impl Shared {
    /// Stops the node if its data directory was removed or replaced. Returns true if so.
    pub fn stop_if_directory_lost(&self) -> bool {
        let Some(lost) = FileWatch::new(&self.config.dir, self.boot).lost() else { return false };
        // Writes into deleted files succeed, but the data is lost when the process ends.
        self.stop.fail(Fatal::Io(lost));
        true
    }

    /// Waits until the log has its id. `None` if the node stops first.
    pub fn await_founding(&self) -> Option<Founding> {
        loop {
            let is_stopping = self.stop.wait_for(Duration::from_millis(50));
            let founding = self.core.greeting().founding;
            if founding.is_some() || is_stopping {
                return founding;
            }
        }
    }

    /// The facts that tell this node's directory from a copy.
    pub fn location(&self) -> Location {
        let Shared { config, core, directory, id, .. } = self;
        let members = core.latest_members();
        let links = self.contacts.addresses.lock().clone();
        let mut proven: Vec<_> = links.peers.values().chain(links.own.values()).cloned().collect();
        let mut addresses = Vec::new();
        for peer in members.ids().filter(|it| it != id) {
            if let Some(reached) = links.peers.get(&peer) {
                addresses.push(reached.clone());
            } else if let Some(listed) = self.address_of(peer) {
                // After a move the log has the old address, until a link has found the new one.
                proven.extend(config.peers.contains(&listed).then(|| listed.address()));
                addresses.push(listed.address());
            }
        }
        // The machine's name would not do: a container gets a new one with each upgrade.
        let is_specific = !config.bind.is_loopback() && !config.bind.is_unspecified();
        let host = config.advertise.as_ref().map(|it| it.host.clone());
        let host = host.or(is_specific.then(|| config.bind.to_string()));
        let own = format!("{}:{}", host.as_deref().unwrap_or("*"), config.port);
        proven.push(own.clone());
        addresses.push(own);
        let (directory, boots) = (*directory, core.greeting().boots);
        let is_move_confirmed = self.is_move_confirmed.load(Ordering::Relaxed);
        Location { directory, boots, addresses, proven, is_move_confirmed }
    }

    /// A file has found no space. True if other files will give way soon.
    pub fn reclaim_space(&self) -> bool {
        self.snapshots.volume.note_full()
            && self.snapshot_work.send(SnapshotWork::TrimFlushes).is_ok()
    }

    /// The number of clients that may be connected at a time.
    pub fn maxclients(&self) -> usize {
        self.server_info.config.read(setting::MAXCLIENTS) as usize
    }

    /// The places that clients may take now. Links to other groups need descriptors too, and their
    /// number is not known at the start. Redis also counts its cluster's links as clients.
    pub fn places(&self) -> usize {
        self.maxclients().saturating_sub(self.groups.links.load(Ordering::Relaxed)).max(1)
    }

    /// True while this node's group is to extend a cluster, and has not entered it yet.
    pub fn is_outside(&self) -> bool {
        self.config.extend.is_some() && self.store.layout_revision() == 0
    }

    /// True if a client needs a password.
    pub fn needs_login(&self) -> bool {
        self.config.password.is_some() || self.store.users().get().need_login(None)
    }

    /// The time at which this node's certificate chain expires, in seconds since 1970.
    pub fn certificate_expiry(&self) -> Option<i64> {
        let NotAfter { year, month, day, second } = self.certificates.expiry()?;
        Some(Date { year, month, day }.day_number() * 86_400 + second)
    }

    /// Begins TLS on an accepted connection.
    ///
    /// # Errors
    /// This node has no certificate.
    pub fn begin_tls(&self) -> io::Result<Tls> {
        let server = self.certificates.server();
        server.ok_or_else(|| io::Error::other("TLS needs --tls-cert-file")).and_then(Tls::accept)
    }

    /// Begins TLS on a connection to a peer, if peers use it.
    ///
    /// # Errors
    /// This host cannot be in a certificate.
    pub fn call_by_tls(&self, host: &str) -> io::Result<Option<Tls>> {
        if self.config.tls.peers == TlsRequirement::No {
            return Ok(None);
        }
        let client = self.certificates.client();
        client.map(|config| Tls::dial(config, host)).transpose()
    }

    /// Begins TLS on a connection to the source of REPLICAOF, if `tls-replication` is set.
    ///
    /// # Errors
    /// This node trusts no authority, or this host cannot be in a certificate.
    pub fn call_source_by_tls(&self, host: &str) -> io::Result<Option<Tls>> {
        if !self.server_info.config.read(setting::TLS_REPLICATION) {
            return Ok(None);
        }
        let missing = || io::Error::other("tls-replication needs --tls-ca-cert-file");
        Tls::dial(self.certificates.client().ok_or_else(missing)?, host).map(Some)
    }

    /// The credentials of this node for a handshake.
    pub fn handshake_identity(&self) -> handshake::Credentials {
        if let Err(why) = self.peer_secrets.reread() {
            self.log_limiter.warn(&format!("The former peer secrets stay in use: {why}"));
        }
        handshake::Credentials {
            cluster: self.config.cluster.clone(),
            founders: self.founders.clone(),
            node: self.id,
            advertised: self.config.advertise.as_ref().map_or(String::new(), |address| {
                let port = address.port.or(Some(self.port));
                AdvertisedAddress { port, ..address.clone() }.to_string()
            }),
            greeting: self.core.greeting(),
            secrets: self.peer_secrets.list(),
        }
    }

    /// The address at which others reach this node: a host without brackets, and a port. Without
    /// `--advertise`, it is the address to which the peers connect. Before the first peer has
    /// connected, it is `--bind`.
    pub fn advertised(&self) -> (String, u16) {
        if let Some(address) = &self.config.advertise {
            return (address.host.clone(), address.port.unwrap_or(self.port));
        }
        match &*self.found_at.lock() {
            Some(address) => (address.bare_host().to_string(), address.port),
            None => (self.config.bind.to_string(), self.port),
        }
    }

    /// See [`Replica::plan_change`](nodesync_raft::replica::Replica::plan_change).
    ///
    /// # Errors
    /// The change is impossible, or would do harm.
    pub fn plan_change(&self, change: &MemberChange) -> Result<Option<Bytes>, Unchangeable> {
        self.core.plan_change(change, &|id| self.known_address(id))
    }

    /// Leaves a change of the members to the sweep thread, which proposes it.
    pub fn request_change(&self, change: &MemberChange) {
        self.member_changes.add(change, self.core.members().epoch());
        self.sweep.wake();
    }

    /// The proposal for the next requested change, unless that is made, impossible or outdated.
    pub fn take_requested_change(&self) -> Option<Bytes> {
        let (change, epoch) = self.member_changes.take()?;
        let proposal = self.plan_change(&change).ok()??;
        // Compare after planning. The proposal has the next epoch, so from here on the log decides.
        (self.core.members().epoch() == epoch).then_some(proposal)
    }

    /// The availability zone of a member, if this node knows of one.
    pub fn zone_of(&self, id: NodeId) -> Option<String> {
        let zone = if id == self.id {
            self.server_info.config.read(setting::AVAILABILITY_ZONE)
        } else {
            self.contacts.zone(id)?
        };
        Some(zone).filter(|zone| !zone.is_empty())
    }

    /// The address of a member in the list of members. If it has none there, the one on the command
    /// line.
    pub fn address_of(&self, id: NodeId) -> Option<PeerAddress> {
        let listed = self.core.address_of(id);
        let listed = listed.and_then(|at| PeerAddress::from_str(&format!("{id}={at}")).ok());
        listed.or_else(|| self.named_peer(id).cloned())
    }

    /// The address of a founder, for a list of members that lacks it.
    pub fn known_address(&self, id: NodeId) -> Option<String> {
        if id == self.id {
            let (host, port) = self.advertised();
            return Some(join_host_port(&host, port));
        }
        self.named_peer(id).map(PeerAddress::address)
    }

    /// A member, as the command line names it.
    pub fn named_peer(&self, id: NodeId) -> Option<&PeerAddress> {
        self.named_peers.iter().find(|peer| peer.id == id)
    }

    /// Records a wrong password of a peer or client at this address.
    pub fn note_wrong_password(&self, address: IpAddr) {
        self.clients.wrong_passwords.fetch_add(1, Ordering::Relaxed);
        self.log_limiter.warn(&format!("Wrong password from a client at {address}"));
    }

    /// Measures the memory of the store for the replica.
    pub fn measure_store(&self) -> Input {
        let StoreMemory { bytes, data, indexes, evictable, applied } = self.store.measure();
        let feed_bytes = self.feed.read().bytes() as u64;
        self.store.indexes().note_feed_bytes(feed_bytes);
        let bytes = bytes + feed_bytes;
        let tier = self.store.measure_tier(bytes - data);
        let tombstones = self.store.tombstone_memory();
        let copy_reserve = self.store.copy_reserve();
        Input::StoreMeasured {
            bytes,
            data,
            indexes,
            index_window: self.store.index_write_window().map(|window| window.bytes),
            tombstones,
            copy_reserve,
            tier,
            evictable,
            applied,
        }
    }

    /// The present bounds on memory.
    pub fn memory_limits(&self) -> MemoryLimits {
        let clients = self.clients.memory.max();
        MemoryLimits {
            process: self.gauge.limit(),
            data: self.store.memory.max(),
            clients: if clients == usize::MAX { 0 } else { clients as u64 },
        }
    }

    /// The present `maxmemory` and `maxdisk` in bytes, with their names.
    pub fn data_limits(&self) -> [(&'static str, u64); 2] {
        let memory = &self.store.memory;
        [(setting::MAXMEMORY.name(), memory.max()), (setting::MAXDISK.name(), memory.disk_max())]
    }

    /// The present use of memory. `status` is the replica's.
    pub fn memory_parts(&self, status: &Status) -> MemoryParts {
        let copy_reserve = self.store.copy_reserve().saturating_sub(status.log_bytes as u64);
        MemoryParts {
            dataset: self.store.memory() + copy_reserve,
            log: status.log_bytes as u64,
            pending: (status.pending.1 + status.backlog.1) as u64,
            clients: self.clients.memory.bytes() as u64,
            feed: self.feed.read().bytes() as u64,
            tracking: self.core.caches.counts().bytes as u64,
        }
    }

    /// The size of the process, as the pool of working memory measures it.
    pub fn process_size(&self) -> ProcessSize {
        self.store.working_memory().process_size()
    }

    /// The counted memory beside the resident memory and its limit.
    pub fn heap_use(&self, status: &Status) -> HeapUse {
        let parts = self.memory_parts(status);
        HeapUse {
            resident: self.process_size().resident,
            limit: self.gauge.limit(),
            used: parts.total(),
            data: parts.dataset,
        }
    }

    /// Takes samples for INFO and the live page: the use of memory, the lag, the rate of commands,
    /// and once a second the figures of the charts.
    pub fn take_samples(&self, status: &Status) {
        let now = Instant::now();
        let memory_bytes = self.memory_parts(status).total();
        self.samples.memory_peak.note(memory_bytes);
        self.lag(status);
        self.statistics.sample();
        self.samples.history.note(now, || Moment {
            at: now,
            commands: self.statistics.total().distribution(),
            sync: self.core.stages.sync.distribution(),
            quorum: self.core.stages.quorum.distribution(),
            keys: self.store.stats().keys,
            memory_bytes,
            groups_known: self.store.layout().map_or(1, |layout| layout.groups.len()),
            last: status.last,
            applied: self.store.applied(),
            term: status.term,
            leader: status.leader,
        });
    }

    /// How far the store is behind the leader's log, as a time.
    pub fn lag(&self, status: &Status) -> Duration {
        self.samples.lag.note(Instant::now(), self.store.applied(), status.lag_target)
    }

    /// True if the store has all that the cluster had when this node started, and has only a small
    /// lag since.
    pub fn has_caught_up(&self, status: &Status) -> bool {
        self.store.applied() >= status.awaited && self.lag(status) <= LAG_MAX && !self.is_outside()
    }

    /// The number of indexes that have not caught up since the start. Later builds do not count.
    pub fn loading_indexes(&self, status: &Status) -> usize {
        if self.search.has_loaded.load(Ordering::Relaxed) {
            return 0;
        }
        // Read this first: an entry that is still to be applied may create an index.
        let has_applied = self.store.applied() >= status.awaited;
        let count = self.store.indexes().count_behind(status.awaited);
        self.search.has_loaded.fetch_or(has_applied && count == 0, Ordering::Relaxed);
        count
    }

    /// True if this node has indexes, and all of them answer queries.
    pub fn serves_queries(&self, status: &Status) -> bool {
        self.loading_indexes(status) == 0
            && !self.store.catalog().is_empty()
            && self.has_caught_up(status)
            && self.store.indexes().count_building() == 0
            && self.store.indexes().failures().is_empty()
            && self.store.indexes_may_grow()
    }

    /// The time since a peer was last heard.
    pub fn silence(&self, peer: NodeId) -> Duration {
        let heard = self.contacts.heard_at(peer);
        heard.map_or(Duration::ZERO, |heard| self.clock.now().since(heard))
    }

    /// The longest valid frame of a peer: a full batch plus one proposal of the greatest length.
    pub fn frame_bytes_max(&self) -> usize {
        let limits = &self.server_info.limits;
        limits.request_bytes_max + limits.batch_bytes_max + FRAME_SLACK_BYTES
    }
}

/// The stack of a dedicated thread: Rust's default, with which the simulator runs the same code.
const STACK_BYTES: usize = 2 << 20;

/// Starts a thread of the node. If it panics, the node stops.
///
/// # Errors
/// The system has no thread for it.
pub(crate) fn spawn(
    shared: &Arc<Shared>,
    name: &str,
    run: impl FnOnce(&Arc<Shared>) + Send + 'static,
) -> Result<JoinHandle<()>, Fatal> {
    let shared = Arc::clone(shared);
    let work = move || {
        let watch = PanicWatch(&shared);
        run(watch.0);
    };
    // Only the interpreter of scripts recurses deeply. `ulimit -v` counts untouched stacks too.
    let stack_bytes =
        if matches!(name, "script" | "follow") { STACK_BYTES_MIN } else { STACK_BYTES };
    let spawned = Builder::new().name(name.into()).stack_size(stack_bytes).spawn(work);
    spawned.map_err(|e| Fatal::Io(format!("cannot start a thread: {e}")))
}

/// The readers of a node that is being built.
pub(crate) fn readers(node: Weak<Shared>, store: Arc<Store>) -> Readers {
    let start = move |number: usize| {
        let shared = node.upgrade()?;
        let thread = spawn(&shared, &format!("disk-{number}"), |shared| shared.readers.run());
        thread.inspect_err(|error| shared.log_limiter.warn(&format!("Tiering {error}"))).ok()
    };
    Readers::new(store, Box::new(start))
}

/// Stops the node when the thread that owns this value panics. Otherwise the node would look alive
/// without one of its parts. Without its wal thread, for example, it would never acknowledge a
/// write.
pub(crate) struct PanicWatch<'a>(pub &'a Arc<Shared>);

impl Drop for PanicWatch<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let thread = std::thread::current();
            let name = thread.name().unwrap_or("?");
            self.0.stop.fail(Fatal::Bug(format!("thread {name} has panicked")));
        }
    }
}
