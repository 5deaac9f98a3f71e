//! The table of connected clients, and the node's counters: statistics for INFO, and the numbers of
//! connections, backups, migrations and HTTP threads, which have limits.
//!
//! One thread serves each client, but other threads must list it (CLIENT LIST, INFO), wake it, push
//! messages to it, hand it the results of background work, or close it. So each client has a shared
//! [`ConnectedClient`], with the state that it publishes and a handle to whatever serves it: a
//! thread of its own, an event loop, or a task of a front end outside of this crate.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr, TcpStream};
use std::ops::Bound;
use std::os::fd::{AsFd, AsRawFd};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Waker;
use std::thread::{self, Thread};
use std::time::Instant;

use crossbeam_channel::Receiver;
use nodesync_base::platform::sockets;
use nodesync_base::values::steps;
use nodesync_protocol::{ClientSlots, JobEnd, Profile, Reply, UnblockMode};
use nodesync_service::{CancelToken, Inbox, SearchEnd};
use nodesync_store::Store;
use parking_lot::Mutex;

use super::backup_stream::BackupStream;
use super::cluster_backup::ClusterBackup;
use super::counted::CountGuard;
use super::mailbox::LoopMailbox;
use super::memory::ClientMemory;
use super::pause::Pause;
use super::pushes::{PushResult, Pushes, SharedPush};
use super::read_turns::ReadTurns;
use super::traffic::NodeTraffic;

/// Stands for the address of a client of `--unixsocket`. No client of TCP has port 0.
pub const UNIX_PEER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

pub(super) type SharedReadTurns = Mutex<ReadTurns<Arc<ConnectedClient>>>;

/// The clients of a node, and its counters for INFO.
pub struct Clients {
    /// The memory of the clients.
    pub memory: Arc<ClientMemory>,
    pub(super) read_turns: Arc<SharedReadTurns>,
    /// The number of open connections, including those of peers.
    connections: Arc<AtomicUsize>,
    /// The number of clients that wait for a reply.
    busy: Arc<AtomicUsize>,
    /// The number of clients that take a backup.
    backups: Arc<AtomicUsize>,
    /// The number of clients that run MIGRATE.
    migrations: Arc<AtomicUsize>,
    /// The number of threads that serve HTTP.
    web_threads: Arc<AtomicUsize>,
    next_id: AtomicU64,
    table: Mutex<BTreeMap<u64, Arc<ConnectedClient>>>,
    pub(super) tally: Arc<ClientTally>,
    /// The counts for `maxclients` and `maxclients-per-user`.
    pub slots: Arc<ClientSlots>,
    /// The bytes from and to clients.
    pub traffic: NodeTraffic,
    /// The number of clients accepted since the start.
    pub accepted: AtomicU64,
    /// The number of wrong passwords since the start.
    pub wrong_passwords: AtomicU64,
    /// The number of commands refused since the start because memory was full.
    pub refused_for_memory: AtomicU64,
    /// CLIENT PAUSE.
    pub pause: Pause,
    /// The number of batches of strong (linearizable) writes since the start.
    pub writes: AtomicU64,
    /// The number of batches of strong reads since the start.
    pub reads: AtomicU64,
    /// The number of batches of eventual writes since the start. The node stamps such a write with
    /// a version, and answers before it is in the log.
    pub stamps: AtomicU64,
    /// The number of batches of eventual reads, which need no quorum, since the start.
    pub local_reads: AtomicU64,
}

/// The clients in certain states. Each client keeps its own part up to date, so that INFO and
/// CLIENT UNPAUSE visit no other client.
#[derive(Default)]
pub(super) struct ClientTally {
    /// The number of clients that have neither left nor been evicted.
    open: AtomicUsize,
    /// The number of clients that are blocked or paused.
    pub blocked: AtomicUsize,
    /// The ids of the clients that CLIENT PAUSE holds back.
    pub paused: Mutex<BTreeSet<u64>>,
}

/// The state that a client has last published for other threads.
struct PublishedProfile {
    /// The time of the client's latest command.
    at: Instant,
    profile: Profile,
}

impl PublishedProfile {
    fn set(&mut self, at: Instant, profile: &Profile) {
        self.at = at;
        // This runs for every pipeline, so copy the names only if they have changed.
        if self.profile.revision == profile.revision {
            self.profile.last_command = profile.last_command;
            self.profile.commands = profile.commands;
            self.profile.request_bytes = profile.request_bytes;
            self.profile.queued = profile.queued;
        } else {
            self.profile = profile.clone();
        }
    }
}

/// A backup whose length a thread is still measuring. It counts as a running backup meanwhile, even
/// if its client leaves.
pub type PendingBackup = Receiver<io::Result<(BackupStream, CountGuard)>>;

/// The state of a client's backup.
#[derive(Default)]
pub enum BackupState {
    /// The client takes no backup.
    #[default]
    None,
    /// The client waits for a snapshot.
    Wanted(PendingBackup),
    /// The client waits for the snapshots of all Raft groups.
    AwaitingCluster(Box<ClusterBackup>, CountGuard),
    /// The client reads the snapshots of all Raft groups.
    ReadingCluster(Box<ClusterBackup>, CountGuard),
    /// The client reads this snapshot.
    Open(Box<BackupStream>, CountGuard),
    /// The client waits for an RDB file.
    AwaitingRdb(PendingBackup),
    /// The client reads an RDB file.
    ReadingRdb(Box<BackupStream>, CountGuard),
    /// The client has received the last piece of an RDB file.
    RdbSent,
}

/// The state of a client's MIGRATE.
#[derive(Default)]
pub enum MigrationState {
    /// The client runs no MIGRATE.
    #[default]
    None,
    /// A thread is migrating the keys.
    Running,
    /// The migration has ended, and the connection has yet to take this reply.
    Ended(Box<Reply>),
}

/// Whether a command of a client waits for an event, so that CLIENT UNBLOCK can end it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Blocked {
    /// The client does not wait, or cannot be unblocked.
    #[default]
    No,
    /// The client waits.
    Yes,
    /// CLIENT UNBLOCK has ended the wait, and the client has no reply yet.
    Ended(UnblockMode),
}

/// The part of a client's state that all threads share.
pub struct ConnectedClient {
    /// The id that CLIENT ID returns.
    pub id: u64,
    /// The client's remote address.
    pub address: SocketAddr,
    /// The time at which the client connected.
    pub since: Instant,
    latest: Mutex<PublishedProfile>,
    pub(super) tally: Arc<ClientTally>,
    /// True while the client counts in `tally` as open.
    is_open: AtomicBool,
    /// The number of bytes that the client has sent.
    received: AtomicU64,
    /// The memory of the client's requests and replies, shared values included, in bytes.
    memory: AtomicUsize,
    /// The memory of the client's subscriptions and tracking prefixes in the node's tables, as if
    /// it shared none of them with other clients.
    table_bytes: AtomicUsize,
    /// True if the client must be closed, for example because of its memory or by CLIENT KILL.
    is_evicted: AtomicBool,
    /// The client's own thread and its socket, if a thread serves the client.
    thread: OnceLock<(Thread, Weak<TcpStream>)>,
    /// The event loop that serves the client, and its key there. A client may move from a thread to
    /// a loop.
    event_loop: OnceLock<(Arc<LoopMailbox>, usize)>,
    /// The waker of the client's task, if a front end outside of this crate serves the client.
    task: OnceLock<Waker>,
    /// Messages that wait for the client.
    pub pushes: Pushes,
    /// True if the client has closed itself with CLIENT KILL. It gets its reply first.
    pub closes_itself: AtomicBool,
    /// True while CLIENT PAUSE holds the client back. It changes only under the lock of `blocked`.
    pub(super) is_paused: AtomicBool,
    /// The results of the client's Lua scripts, in order, until the connection takes them.
    pub job_ends: Mutex<VecDeque<JobEnd>>,
    /// The result of the client's search query, until the connection takes it.
    pub search_end: Mutex<Option<Box<SearchEnd>>>,
    /// Whether the client is blocked.
    pub(super) blocked: Mutex<Blocked>,
    /// True while the client is idle: the node waits for its next request.
    pub rests: AtomicBool,
    /// The state of the client's backup.
    pub backup: Mutex<BackupState>,
    /// The state of the client's MIGRATE.
    pub migration: Mutex<MigrationState>,
    /// True once the connection has ended.
    pub has_left: AtomicBool,
    /// True if the REDIRECT target of this client's invalidations has left.
    pub has_lost_redirect: AtomicBool,
    /// The local address and the file descriptor of the socket.
    local: OnceLock<(Box<str>, i32)>,
    /// If the client has asked that closing its connection cancels its commands
    /// (`cancel-on-close`): a duplicate of the socket, on which any thread can check for a hang-up.
    watched_socket: Mutex<Option<mio::net::TcpStream>>,
}

impl CancelToken for ConnectedClient {
    fn is_cancelled(&self) -> bool {
        // Lock first: `Clients::leave` sets the flag before it takes the socket.
        let socket = self.watched_socket.lock();
        self.has_left.load(Ordering::Relaxed) || socket.as_ref().is_some_and(sockets::has_hung_up)
    }
}

impl ConnectedClient {
    /// The time of the client's latest command, and its profile at that time.
    pub fn latest(&self) -> (Instant, Profile) {
        let latest = self.latest.lock();
        (latest.at, latest.profile.clone())
    }

    /// The number of bytes that the client has sent.
    pub fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    /// Counts bytes that were read from the client.
    pub fn add_received(&self, len: usize) {
        // Only the client's front end writes this counter, so it needs no atomic addition.
        self.received.store(self.received() + len as u64, Ordering::Relaxed);
    }

    /// The client's memory in bytes: its requests and replies as of its latest wait, its queued
    /// push messages, and its entries in the node's tables.
    pub fn memory(&self) -> usize {
        let table_bytes = self.table_bytes.load(Ordering::Relaxed);
        self.memory.load(Ordering::Relaxed) + self.pushes.own_bytes() + table_bytes
    }

    /// Records that some of the client's table entries take `new` bytes instead of `old`.
    pub fn exchange_table_bytes(&self, old: usize, new: usize) {
        // The sum wraps around, so this subtracts too.
        self.table_bytes.fetch_add(new.wrapping_sub(old), Ordering::Relaxed);
    }

    /// Sets the memory of the client's requests and replies.
    pub fn set_memory(&self, bytes: usize) {
        self.memory.store(bytes, Ordering::Relaxed);
    }

    /// Records that the current thread serves the client on this socket.
    pub fn set_thread(&self, socket: Weak<TcpStream>) {
        // A client has at most one thread, so this is called once.
        let _ = self.thread.set((thread::current(), socket));
    }

    /// Lets a hang-up of this socket cancel the client's commands. Further calls do nothing.
    ///
    /// # Errors
    /// The process has no free descriptor.
    pub fn watch_socket(&self, socket: impl AsFd) -> io::Result<()> {
        let mut watched = self.watched_socket.lock();
        if watched.is_none() {
            *watched = Some(socket.as_fd().try_clone_to_owned()?.into());
        }
        Ok(())
    }

    /// Records that the task of this waker serves the client.
    pub fn set_task(&self, waker: Waker) {
        // A client has at most one task, so this is called once.
        let _ = self.task.set(waker);
    }

    /// Wakes the connection to check whether the event that it waits for has come. Never blocks.
    pub fn wake(&self) {
        match (self.event_loop.get(), self.thread.get()) {
            (Some((mailbox, key)), _) => mailbox.post(|mail| mail.told.push((*key, self.id))),
            (None, Some((thread, _))) => thread.unpark(),
            (None, None) => {
                if let Some(task) = self.task.get() {
                    task.wake_by_ref();
                }
            }
        }
    }

    /// Wakes several clients, but each of their event loops only once, at the end. A loop that was
    /// woken for the first client would serve that client and fall asleep again.
    pub fn wake_all(clients: impl Iterator<Item = Arc<ConnectedClient>>) {
        let mut asleep = Vec::new();
        for client in clients {
            let Some((mailbox, key)) = client.event_loop.get() else {
                client.wake();
                continue;
            };
            if mailbox.post_quietly(|mail| mail.told.push((*key, client.id))) {
                asleep.push(Arc::clone(mailbox));
            }
        }
        asleep.iter().for_each(|mailbox| mailbox.wake());
    }

    /// True if an event loop serves the client.
    pub fn is_on_loop(&self) -> bool {
        self.event_loop.get().is_some()
    }

    /// The client's key in its event loop.
    pub fn key_in_loop(&self) -> Option<usize> {
        self.event_loop.get().map(|(_, key)| *key)
    }

    /// Sets the event loop that serves the client from here on, and the client's key in that loop.
    pub fn set_place(&self, mailbox: &Arc<LoopMailbox>, key: usize) {
        // A client never leaves its loop, so this is called once.
        let _ = self.event_loop.set((Arc::clone(mailbox), key));
        // A thread that adds a message now either finds the loop, or has added it before this line.
        self.pushes.synchronize();
    }

    /// Queues a push message for the client. Never blocks. If more than `bytes_max` would wait,
    /// closes the client instead and returns false.
    pub fn tell(&self, said: &Arc<SharedPush>, bytes_max: usize) -> bool {
        match self.pushes.add(said, bytes_max) {
            PushResult::First => {
                // Without a loop, the client is about to move to one, see `set_place`.
                if let Some((mailbox, key)) = self.event_loop.get() {
                    mailbox.post(|mail| mail.told.push((*key, self.id)));
                }
            }
            PushResult::TooMuch if !self.is_evicted() => {
                self.evict();
                return false;
            }
            PushResult::BehindOthers | PushResult::TooMuch => {}
        }
        true
    }

    /// Records the local address and the file descriptor of the client's socket.
    pub fn note_socket(&self, socket: &(impl AsFd + AsRawFd), unix_socket: Option<&Path>) {
        let local = match unix_socket.filter(|_| self.address == UNIX_PEER) {
            Some(path) => Some(format!("{}:0", path.display())),
            None => {
                let any = rustix::net::getsockname(socket).ok();
                any.and_then(|any| SocketAddr::try_from(any).ok()).map(|it| it.to_string())
            }
        };
        if let Some(local) = local {
            // A client has one socket, so a second call would set the same.
            let _ = self.local.set((local.into(), socket.as_raw_fd()));
        }
    }

    /// The local address of the connection as text. Empty if unknown.
    pub fn local_address(&self) -> String {
        self.local.get().map(|(address, _)| address.to_string()).unwrap_or_default()
    }

    /// The path of the Unix socket, if the client has connected to one.
    pub fn unix_path(&self) -> Option<&str> {
        self.local.get().filter(|_| self.address == UNIX_PEER)?.0.strip_suffix(":0")
    }

    /// The client's address as text: `IP:PORT`, or as in Redis `PATH:0`.
    pub fn peer_address(&self) -> String {
        if self.unix_path().is_some() { self.local_address() } else { self.address.to_string() }
    }

    /// The file descriptor of the socket, or -1 if unknown.
    pub fn descriptor(&self) -> i32 {
        self.local.get().map_or(-1, |(_, descriptor)| *descriptor)
    }

    /// True if the client must be closed.
    pub fn is_evicted(&self) -> bool {
        self.is_evicted.load(Ordering::Relaxed)
    }

    /// Makes the front end close the client, without further replies.
    pub fn evict(&self) {
        self.is_evicted.store(true, Ordering::Relaxed);
        self.count_as_closed();
        match (self.event_loop.get(), self.thread.get()) {
            (Some((mailbox, key)), _) => mailbox.post(|mail| mail.evicted.push((*key, self.id))),
            (None, Some((thread, socket))) => {
                // This interrupts a read, a write or a wait of the client's thread.
                let _ = socket.upgrade().map(|socket| socket.shutdown(Shutdown::Both));
                thread.unpark();
            }
            (None, None) => self.wake(),
        }
    }

    fn count_as_closed(&self) {
        if self.is_open.swap(false, Ordering::Relaxed) {
            self.tally.open.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Publishes the client's profile, and the time of its latest command.
    pub fn publish(&self, at: Instant, profile: &Profile) {
        self.latest.lock().set(at, profile);
    }
}

impl Clients {
    /// Creates an empty table. All clients together may take `memory_max` bytes.
    pub fn new(memory_max: usize, store: Arc<Store>) -> Clients {
        Clients {
            memory: Arc::new(ClientMemory::new(memory_max, store)),
            read_turns: Arc::new(Mutex::new(ReadTurns::new())),
            connections: Arc::default(),
            busy: Arc::default(),
            backups: Arc::default(),
            migrations: Arc::default(),
            web_threads: Arc::default(),
            next_id: AtomicU64::new(0),
            table: Mutex::default(),
            tally: Arc::default(),
            slots: Arc::default(),
            traffic: NodeTraffic::default(),
            accepted: AtomicU64::new(0),
            wrong_passwords: AtomicU64::new(0),
            refused_for_memory: AtomicU64::new(0),
            pause: Pause::default(),
            writes: AtomicU64::new(0),
            reads: AtomicU64::new(0),
            stamps: AtomicU64::new(0),
            local_reads: AtomicU64::new(0),
        }
    }

    /// The number of connections that are served, peers included.
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    /// Counts a connection.
    pub fn connect(&self) -> CountGuard {
        CountGuard::new(&self.connections)
    }

    /// Counts a client that waits for an answer.
    pub fn busy(&self) -> CountGuard {
        CountGuard::new(&self.busy)
    }

    /// The number of clients that take a backup or a full copy.
    pub fn backups(&self) -> usize {
        self.backups.load(Ordering::Relaxed)
    }

    /// Counts a client that takes a backup. `None` if `max` clients do so already.
    pub fn back_up(&self, max: usize) -> Option<CountGuard> {
        CountGuard::up_to(max, &self.backups)
    }

    /// Counts a client that runs MIGRATE. `None` if `max` clients do so already.
    pub fn migration(&self, max: usize) -> Option<CountGuard> {
        CountGuard::up_to(max, &self.migrations)
    }

    /// Counts a thread that serves HTTP. `None` if `max` threads do so already.
    pub fn web_thread(&self, max: usize) -> Option<CountGuard> {
        CountGuard::up_to(max, &self.web_threads)
    }

    /// True if no client waits for an answer.
    pub fn are_idle(&self) -> bool {
        self.busy.load(Ordering::Relaxed) == 0
    }

    /// All clients, by id.
    pub fn list(&self) -> Vec<Arc<ConnectedClient>> {
        self.list_after(0)
    }

    /// The clients that have connected after the one with this id, by id.
    pub fn list_after(&self, id: u64) -> Vec<Arc<ConnectedClient>> {
        let table = self.table.lock();
        let later = table.range((Bound::Excluded(id), Bound::Unbounded));
        later.map(|(_, client)| Arc::clone(client)).inspect(|_| steps::count(1)).collect()
    }

    /// The client with this id, if it is connected.
    pub fn get(&self, id: u64) -> Option<Arc<ConnectedClient>> {
        steps::count(1);
        self.table.lock().get(&id).cloned()
    }

    /// The number of clients, without those that are about to be closed.
    pub fn count(&self) -> usize {
        self.tally.open.load(Ordering::Relaxed)
    }

    /// CONFIG RESETSTAT: resets the counters of events.
    pub fn reset_counters(&self) {
        let counters = [&self.accepted, &self.wrong_passwords, &self.memory.evicted];
        let batches = [&self.writes, &self.reads, &self.stamps, &self.local_reads];
        for counter in counters.into_iter().chain(batches).chain([&self.refused_for_memory]) {
            counter.store(0, Ordering::Relaxed);
        }
        self.slots.reset_counters();
        self.traffic.reset();
    }

    /// The number of clients that wait for an event, or for the end of CLIENT PAUSE.
    pub fn blocked(&self) -> usize {
        self.tally.blocked.load(Ordering::Relaxed)
    }

    /// Wakes all clients that wait, because the node stops.
    pub fn wake(&self) {
        self.list().iter().for_each(|client| client.wake());
    }

    /// Registers a client. `None` if there are `max` already.
    pub fn enter(&self, address: SocketAddr, max: usize) -> Option<Arc<ConnectedClient>> {
        let mut table = self.table.lock();
        if table.len() >= max {
            return None;
        }
        self.accepted.fetch_add(1, Ordering::Relaxed);
        let id = self.next_id.fetch_add(1, Ordering::Relaxed) + 1;
        let since = Instant::now();
        let latest = Mutex::new(PublishedProfile { at: since, profile: Profile::default() });
        let client = Arc::new(ConnectedClient {
            id,
            address,
            since,
            latest,
            tally: Arc::clone(&self.tally),
            is_open: AtomicBool::new(true),
            received: AtomicU64::new(0),
            memory: AtomicUsize::new(0),
            table_bytes: AtomicUsize::new(0),
            is_evicted: AtomicBool::new(false),
            thread: OnceLock::new(),
            event_loop: OnceLock::new(),
            task: OnceLock::new(),
            pushes: Pushes::default(),
            closes_itself: AtomicBool::new(false),
            is_paused: AtomicBool::new(false),
            job_ends: Mutex::default(),
            search_end: Mutex::default(),
            blocked: Mutex::default(),
            rests: AtomicBool::new(false),
            backup: Mutex::default(),
            migration: Mutex::default(),
            has_left: AtomicBool::new(false),
            has_lost_redirect: AtomicBool::new(false),
            local: OnceLock::new(),
            watched_socket: Mutex::default(),
        });
        self.tally.open.fetch_add(1, Ordering::Relaxed);
        table.insert(id, Arc::clone(&client));
        Some(client)
    }

    /// Removes a client that has left.
    pub fn leave(&self, id: u64) {
        let client = self.table.lock().remove(&id);
        if let Some(client) = client {
            client.count_as_closed();
            client.end_block();
            client.set_paused(false);
            client.has_left.store(true, Ordering::Relaxed);
            // The duplicate would keep the connection open.
            *client.watched_socket.lock() = None;
        }
    }
}
