//! A running node: the threads, channels and sockets around the pure crates.
//!
//! Begin with [`Node::start`], which takes a [`config::Config`], and with the map of threads below.
//! Besides that map, this file has the handle [`Node`] and its orderly stop.
//!
//! The *core* is the Raft replica behind one lock. Any thread *steps* it with an input, such as a
//! message or an *alarm* (a timer's expiry). A *group* is one Raft group of a sharded cluster.
//!
//! # Folders
//!
//! A folder uses only folders below it in this table. The upper ones hold the code of threads, the
//! lower ones the state that threads share. `tests/tidy.rs` refuses a circle of imports between
//! folders, and between the files of each.
//!
//! | folder | what it holds |
//! |---|---|
//! | `lifecycle` | recovery, `--join`, the start of all threads, the notice before a stop |
//! | `frontend` | the threads that accept connections and serve clients |
//! | `web` | HTTP: the live page, metrics, health checks |
//! | `workers` | the threads for the log, the store, snapshots, timers, scripts and pops |
//! | `server_commands` | INFO, CONFIG SET, CLIENT, MEMBER, BACKUP: commands about the node |
//! | `groups` | the thread that talks with other groups |
//! | `search` | the threads that run queries, and the one that builds indexes |
//! | `peers` | the threads that talk with the other members, and the failure detector |
//! | `state` | `Shared`, the core's lock, the queues to threads, publish and subscribe |
//! | `monitoring` | statistics, samples and events |
//! | `clients` | the tables of connected, blocked and caching clients, and their memory |
//! | `links` | the outbound link to each member, which any thread may write to |
//! | `threading` | the pool of threads, their mailboxes, and [`Stop`] |
//! | `process` | memory limits, files, logging, the service manager |
//! | [`config`] | command line, environment and files to the settings of a node |
//! | `health` | the conditions that `status`, `doctor`, the page, `/readyz` and metrics show |
//!
//! # Thread map
//!
//! | thread | waits for | does | file |
//! |---|---|---|---|
//! | `listener` | a connection | gives it to a front end | `frontend/listener.rs` |
//! | `http` | a connection | the same for `--http ADDRESS` | `frontend/listener.rs` |
//! | `sentinel` | a connection | the same for `--sentinel-port` | `frontend/listener.rs` |
//! | `unixsocket` | a connection | the same for `--unixsocket` | `frontend/listener.rs` |
//! | `poll-i` | clients, answers | serves many (`--io poll`), subscribers | `frontend/loops.rs` |
//! | `client-i` | its client, its answer | serves one (`--io threads`) | `frontend/threads.rs` |
//! | `reply` | answers | replies to their writes (`--io threads`) | `frontend/threads/replies.rs` |
//! | `client-i` | a browser, a scraper | speaks HTTP, or relays a session | `web/mod.rs` |
//! | `page-dial` | a member | opens its events for a browser | `web/member_events.rs` |
//! | `client-i` | another server | runs one MIGRATE | `server_commands/migrate.rs` |
//! | `client-i` | the reader of a backup | encodes it | `server_commands/backup_writer.rs` |
//! | `reader-p` | frames of peer p | decodes them, steps the core | `peers/receiver.rs` |
//! | `replicate-p` | notes of its link | owns the stream to peer p | `peers/sender.rs` |
//! | `detector` | signs, silence | says which peers are alive | `peers/detector.rs` |
//! | `heartbeat` | its deadline | raises the alarm, tells the time | `workers/timers.rs` |
//! | `housekeeping` | each heartbeat | measures, purges, checks | `workers/housekeeping.rs` |
//! | `election` | its deadline | raises the alarm | `workers/timers.rs` |
//! | `drain` | its deadline | raises the alarm | `workers/timers.rs` |
//! | `wal` | jobs | writes, syncs, releases messages | `workers/wal.rs` |
//! | `apply` | committed entries | writes the store's base, answers clients | `workers/apply.rs` |
//! | `snapshot` | jobs | snapshots, spare log segments, digests | `workers/snapshot.rs` |
//! | `repair` | damage, calls of peers | scrubs, heals, compares states | `workers/repair.rs` |
//! | `backup` | `--backup-every` | writes backups to a directory | `workers/backups.rs` |
//! | `archive-log` | each second | uploads committed entries | `workers/archive.rs` |
//! | `archive-files` | its schedule | uploads snapshots, deletes old ones | `workers/archive.rs` |
//! | `audit` | its next batch | appends to `--audit-log` | `workers/audit.rs` |
//! | `sweep` | the next deadline of a key | removes expired keys, evicts | `workers/sweep.rs` |
//! | `follow` | the source of REPLICAOF | proposes its writes | `workers/follow.rs` |
//! | `index-expiry` | an answer | notes fits, drops idle indexes | `workers/index_expiry.rs` |
//! | `pop` | elements of keys | pops for the clients that wait for them | `workers/pop.rs` |
//! | `script` | jobs, answers | runs the scripts of this node's clients | `workers/script.rs` |
//! | `groups` | requests, calls | talks with other groups, moves slots | `groups/mod.rs` |
//! | `search-i` | jobs | runs queries | `search/queries.rs` |
//! | `disk-i` | jobs, the disk | runs slow and cold reads | `state/readers.rs` |
//! | `index` | backlogs of indexes | builds indexes, and updates them | `search/indexer.rs` |
//! | `index-cache` | changes of indexes | saves them; starts with `index` | `search/cache.rs` |
//! | `load` | the disk | merges the key files at a start, ends | `lifecycle/recovery.rs` |
//! | `settings` | time | declares settings, compares files | `lifecycle/settings_watch.rs` |
//! | `credentials` | time | renews secrets and certificates | `peers/credentials.rs` |
//! | `join` | its peers' greetings | asks to add an empty node, ends | `lifecycle/join.rs` |
//! | `start` | the node to catch up | forgets earlier crashes, ends | `lifecycle/crash_loop.rs` |
//! | `watchdog` | time | feeds systemd's until `apply` does, ends | `process/supervisor.rs` |
//! | `log` | lines of the log | writes them to standard error | `process/logging.rs` |
//!
//! `client-i` and `reader-p` are threads of one pool (`threading/pool.rs`). `log` belongs to the
//! process and is never joined. `sweep` starts `index-expiry`, and `follow`, which only the leader
//! of a following cluster has. `search-i`, `index` and `disk-i` start with their first work, and
//! `replicate-p` with its peer. The start of the node (`lifecycle/startup.rs`) spawns all others.
//! The thread that calls [`Node::run_until_stopped`] waits for the end.
//!
//! ```text
//!   poll-i, client-i ──┐                    ┌──▶ wal ──────┐ released messages
//!   reader-p ──────────┤                    │              ▼
//!   heartbeat ─────────┼──▶ core (a lock) ──┼──▶ replicate-p ──▶ peer p
//!   housekeeping ──────┤                    │
//!   election, drain ───┤                    │
//!   sweep, pop, script ┤                    │
//!   groups, follow ────┤                    │
//!   detector ──────────┘                    └──▶ apply ──▶ poll-i, reply or client-i woken
//! ```
//!
//! The waits have no cycle. Clients wait for `apply`, `snapshot` waits for `wal` (by
//! `durable_snapshot` in `state/core.rs`), and `wal` and `apply` wait for no other thread. Queues
//! are unbounded, so no send blocks (`state/queues.rs`).
//!
//! # Lock order
//!
//! CONFIG SET takes its lock (`state/settings.rs`) before all other locks. So does a thread that
//! takes a client's pending reply (`state/reply_thread.rs`). The `coalescer` comes next. A thread
//! that holds one of the following takes only locks further down:
//!
//! 1. a link's output (`links/link.rs`): only the link's thread waits for it, all others try it;
//!    or the announced master (`server_commands/sentinel.rs`);
//! 2. the core's shell (`state/core.rs`);
//! 3. a link's posted messages;
//! 4. the numbers of publications, or the table of listeners or of cached keys with a client's
//!    messages and a mailbox behind it (`state/subscriptions.rs`, `clients/caches.rs`), or the
//!    clients that wait for elements (`clients/pops.rs`);
//! 5. the rest, each of them alone: inboxes, the store's slots (several in ascending order), the
//!    tables of clients, unauthenticated connections, contacts and pool threads, mailboxes,
//!    repeated warnings, lines of the log (`process/logging.rs`), the log's spare segments
//!    (`wal/spare.rs`), and the cause, the request and the sockets of [`Stop`]
//!    (`threading/stop.rs`).
//!
//! No lock is held across blocking I/O, except for a link's output. The link's thread holds that
//! while it writes to the peer, and while it reads the chunks of a snapshot from the disk. Other
//! threads only try this lock, and never wait for it.
//!
//! # How it ends
//!
//! [`Stop`] is the only way. A signal asks for a stop. A failure also asks for one, and leaves its
//! cause. [`Node::run_until_stopped`] transfers the leadership and lets current requests finish.
//! Then it shuts down the sockets and answers every request that is left. The answer frees the
//! waiting thread; the client sees the answer only if its connection is still open. Then all
//! threads end, in this order: clients and readers, the listener and the loops, the timers and the
//! detector, the links, and finally `apply`, `wal` and `snapshot`. Each is joined, except a thread
//! whose call to the archive or to the audit log hangs.

#![warn(clippy::unwrap_used)]

mod clients;
pub mod config;
mod frontend;
mod groups;
#[cfg_attr(not(house), doc(hidden))]
pub mod health;
mod lifecycle;
mod links;
mod monitoring;
mod peers;
mod process;
mod search;
mod server_commands;
mod state;
#[cfg(test)]
mod tests;
mod threading;
mod version;
mod web;
mod workers;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam_channel::Sender;
use nodesync_raft::replica::Input;
use nodesync_raft::replica::timeouts::commit_timeout;

use crate::config::{Config, Http};
#[doc(hidden)] // For front ends outside of this crate, such as the one of a benchmark.
pub use frontend::external::{
    BatcherNext, ExternalBatcher, ExternalClient, ExternalFrontEnd, ExternalNext, InboxClient,
    InboxNext,
};
#[doc(hidden)] // For the program and its tools.
pub use lifecycle::declared_users::read as read_declared_users;
#[doc(hidden)] // For the program and its tools.
pub use lifecycle::directory::{FoundData, survey};
#[doc(hidden)] // For the program and its tools.
pub use lifecycle::own_files::is_file_of_node;
#[doc(hidden)] // For the program and its tools.
pub use lifecycle::soundness::{Findings, data_dir_error, load_error, wal_error};
#[doc(hidden)] // For the program and its tools.
pub use lifecycle::startup::AccessFiles;
use lifecycle::{maintenance, recovery, startup};
use links::contacts::DetectorMessage;
#[doc(hidden)] // For the program and its tools.
pub use process::address_space::limit as address_limit;
#[doc(hidden)] // For the program and its tools.
pub use process::daemon;
#[doc(hidden)] // For the program and its tools.
pub use process::gauge::process_used_bytes;
pub use process::heap;
#[doc(hidden)] // For the program and its tools.
pub use process::interpreter::serve_if_interpreter;
use process::logging;
pub use process::logging::{Log, LogStyle};
pub use process::memory::MemoryLimits;
pub use process::memory::process_bytes;
use state::queues::SnapshotWork;
use state::shared::Shared;
pub use threading::kept_settings::KeptSettings;
pub use threading::stop::{Fatal, Stop};
#[doc(hidden)] // For the program and its tools.
pub use version::full_version;

/// The longest time that an orderly stop waits for the transfer of the leadership and for current
/// requests.
const FINISH_MAX: Duration = Duration::from_millis(600);

/// The bound on that wait if commits are slow. `docker stop` kills a process after 10 s.
const SLOW_FINISH_MAX: Duration = Duration::from_secs(5);

/// The longest time that a stop waits for the archive (the continuous backup) to get the last
/// entries, and for each of the archive's threads to end.
const ARCHIVE_WAIT_MAX: Duration = Duration::from_secs(2);

/// The longest wait for a single node to serve. It may depend on a full disk, or on another group.
const LOADING_WAIT_MAX: Duration = Duration::from_secs(60);

/// A running node. It keeps running if this handle is dropped.
pub struct Node {
    shared: Arc<Shared>,
    /// The dedicated threads, in the order in which they are joined.
    threads: Vec<JoinHandle<()>>,
    signs: Sender<DetectorMessage>,
    /// Wakes the heartbeat thread, to end it.
    heartbeat: Sender<()>,
    /// The addresses of `--bind-also` that the machine has.
    further_addresses: Vec<SocketAddr>,
    audit: Option<workers::audit::AuditThread>,
}

impl Node {
    /// Starts a node on the address in `config`. `stop` can stop it. If a service manager waits for
    /// the message that this process is ready (`NOTIFY_SOCKET`), the node sends it.
    ///
    /// # Errors
    /// [`Fatal`], and nothing has been written, if the port is taken or the directory belongs to
    /// another node or cluster, is in use, or holds data that cannot be trusted.
    pub fn start(config: Config, stop: Arc<Stop>) -> Result<Node, Fatal> {
        Node::start_on(Node::listen(&config)?, config, stop)
    }

    /// Takes the address in `config`, for [`Node::start_on`].
    ///
    /// # Errors
    /// The address is in use, or belongs to another machine.
    pub fn listen(config: &Config) -> Result<TcpListener, Fatal> {
        if !config.has_tcp() {
            return frontend::listener::unbound().map_err(|error| Fatal::Io(error.to_string()));
        }
        startup::listen_on(config, SocketAddr::new(config.bind, config.port))
    }

    /// Starts a node on a socket that is bound and listening.
    ///
    /// # Errors
    /// The same errors as for [`Node::start`].
    pub fn start_on(listener: TcpListener, config: Config, stop: Arc<Stop>) -> Result<Node, Fatal> {
        let files = AccessFiles::read(&config)?;
        Node::start_with(listener, config, files, stop)
    }

    /// Starts a node whose TLS and ACL files have been read already.
    ///
    /// # Errors
    /// The same errors as for [`Node::start`].
    #[doc(hidden)] // For the program and its tools.
    pub fn start_with(
        listener: TcpListener,
        config: Config,
        files: AccessFiles,
        stop: Arc<Stop>,
    ) -> Result<Node, Fatal> {
        let node = Node::launch(listener, config, files, stop)?;
        node.shared.supervisor.tell("READY=1");
        Ok(node)
    }

    /// Runs a node while `work` uses its port. The service manager hears of neither start nor stop.
    #[doc(hidden)] // For the program and its tools.
    pub fn run_private(
        config: Config,
        work: impl FnOnce(u16) -> Result<(), Fatal>,
    ) -> Result<(), Fatal> {
        let files = AccessFiles::read(&config)?;
        let node = Node::launch(Node::listen(&config)?, config, files, Arc::default())?;
        let done = work(node.port());
        node.shared.stop.ask();
        node.finish();
        node.end().and(done)
    }

    fn launch(
        listener: TcpListener,
        mut config: Config,
        files: AccessFiles,
        stop: Arc<Stop>,
    ) -> Result<Node, Fatal> {
        if config.chooses_id() {
            let address = listener.local_addr().map_err(|error| Fatal::Io(error.to_string()))?;
            config.id = recovery::choose_id(&config, address.port());
            logging::set_chosen_id(config.id);
        }
        startup::start_on(listener, config, files, stop)
    }

    /// The port that the node listens on.
    pub fn port(&self) -> u16 {
        self.shared.addresses.port()
    }

    /// Waits while the only member of a cluster answers `LOADING`. A node with peers does not wait,
    /// because they may be started after it. False if the node stops meanwhile.
    #[doc(hidden)] // For the program and its tools.
    pub fn wait_until_loaded(&self) -> bool {
        let Shared { id, core, store, stop, .. } = &*self.shared;
        let is_alone = core.latest_members().ids().eq([*id]);
        let is_loading = || {
            core.awaited().is_some() || !store.users().are_known() || self.shared.awaits_policy()
        };
        let deadline = Instant::now() + LOADING_WAIT_MAX;
        while is_alone && is_loading() && Instant::now() < deadline {
            if stop.wait_for(Duration::from_millis(2)) {
                return false;
            }
        }
        true
    }

    /// The node's side of a front end outside of this crate.
    pub fn external_front_end(&self) -> ExternalFrontEnd {
        ExternalFrontEnd::new(&self.shared)
    }

    /// A single client of a front end outside of this crate. `None` if there are too many clients.
    pub fn external_client(&self, address: SocketAddr) -> Option<InboxClient> {
        InboxClient::new(&self.shared, address)
    }

    /// Blocks until the node is asked to stop or fails, then ends it.
    ///
    /// # Errors
    /// The first failure, if there was one. [`Stop::wants_restart`] says if a new start removes it.
    pub fn run_until_stopped(self) -> Result<(), Fatal> {
        self.shared.stop.wait();
        self.shared.core.journal.note_stop();
        let supervisor = Arc::clone(&self.shared.supervisor);
        let wants_restart = self.shared.stop.wants_restart();
        // The service manager would wait for the end of the process, and then kill it.
        if !wants_restart {
            supervisor.tell("STOPPING=1");
        }
        self.finish();
        self.finish_archive();
        if !wants_restart {
            return self.end();
        }
        // During a restart the watchdog keeps running. The end of the threads gets one whole
        // timeout but no more, because it may hang. The time from there to the next start gets
        // another one.
        supervisor.feed();
        let ended = self.end();
        supervisor.feed();
        ended
    }

    /// Stops the node and waits for its end.
    ///
    /// # Errors
    /// The first failure, if there was one.
    pub fn stop(self) -> Result<(), Fatal> {
        self.shared.stop.ask();
        self.run_until_stopped()
    }

    /// Transfers the leadership and lets current requests finish.
    fn finish(&self) {
        let shared = &self.shared;
        // Blocked clients stop waiting, and get their replies.
        shared.clients.wake();
        if !shared.stop.has_failed() {
            maintenance::notify_clients(shared);
        }
        // A leader transfers its leadership (thesis §3.10), so that the others need no time-out.
        shared.core.step([Input::Stop]);
        let wait_max = commit_timeout(FINISH_MAX, shared.core.timeouts().commit);
        let deadline = Instant::now() + wait_max.min(SLOW_FINISH_MAX);
        let idle = || {
            let is_forwarding = !shared.groups.is_idle.load(Ordering::Relaxed);
            shared.core.is_idle()
                && shared.clients.are_idle()
                && shared.core.pops.is_idle()
                && shared.search.is_idle()
                && !is_forwarding
        };
        // A node that has failed may never become idle: its disk may be the cause.
        while !idle() && Instant::now() < deadline && !shared.stop.has_failed() {
            std::thread::sleep(Duration::from_millis(1));
        }
        if !shared.core.pops.is_idle() {
            log::warn!(target: "NodeSync", "Elements that were popped for clients may be lost");
        }
    }

    /// Lets the archive get the last entries. The whole cluster may be stopping, and for good.
    fn finish_archive(&self) {
        let Shared { archive: Some(archive), core, stop, .. } = &*self.shared else { return };
        let (commit, deadline) = (core.status().commit, Instant::now() + ARCHIVE_WAIT_MAX);
        while archive.awaits(commit) && Instant::now() < deadline && !stop.has_failed() {
            std::thread::sleep(Duration::from_millis(1));
        }
        if archive.progress.lock().lacks(commit) {
            log::warn!(target: "NodeSync", "Stopping before the archive has entry {commit}");
        }
    }

    /// Ends all threads, in an order in which none still gets work from another one.
    fn end(self) -> Result<(), Fatal> {
        let Node { shared, threads, signs, heartbeat, further_addresses, audit } = self;
        // Shut down the sockets first, so that no thread stays in a read or a write. Then answer
        // all waiting requests, so that no thread of the pool waits for an answer.
        shared.stop.set();
        shared.core.cancel_all();
        shared.scripts.close();
        let searchers = shared.search.close();
        shared.loops.wake();
        shared.replies.mailbox.close();
        shared.groups.poke();
        shared.pool.join();
        wake_listeners(&shared, further_addresses);
        let _ = signs.send(DetectorMessage::Stop);
        let _ = heartbeat.try_send(());
        shared.core.stop_links();
        shared.core.poke_alarms();
        shared.sweep.wake();
        shared.repair.wake();
        shared.core.pops.wake_thread();
        // The workers end last: no other thread gives them work any more, and they finish their
        // queues.
        shared.core.stop_workers();
        shared.files.submit(SnapshotWork::Stop);
        shared.log_limiter.finish();
        let links = shared.links.take_threads();
        for thread in
            links.into_iter().chain(searchers).chain(shared.readers.close()).chain(threads)
        {
            if is_stuck_in_archive(&thread) {
                log::warn!(target: "NodeSync", "Stopping while a call to the archive hangs");
            } else if thread.join().is_err() {
                shared.stop.fail(Fatal::Bug("a thread has panicked".into()));
            }
        }
        if let Some(audit) = audit {
            audit.finish();
        }
        match shared.stop.take_cause() {
            Some(cause) => Err(cause),
            None => {
                log::info!(target: "NodeSync", routine = true; "Stopped");
                Ok(())
            }
        }
    }
}

/// True for a thread of the archive that does not end in time. Nothing can interrupt a call to a
/// dead network mount, and such a thread writes nothing to the data directory.
fn is_stuck_in_archive(thread: &JoinHandle<()>) -> bool {
    let is_of_archive = thread.thread().name().is_some_and(|name| name.starts_with("archive-"));
    let deadline = Instant::now() + ARCHIVE_WAIT_MAX;
    while is_of_archive && !thread.is_finished() {
        if Instant::now() >= deadline {
            return true;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    false
}

/// Wakes the threads that accept connections, by connecting to them. If a socket listens on all
/// addresses, loopback reaches it.
fn wake_listeners(shared: &Shared, further: Vec<SocketAddr>) {
    let own = match shared.config.http {
        Http::At(address) => Some(address),
        Http::On | Http::Off => None,
    };
    let at = |port| SocketAddr::new(shared.config.bind, port);
    let addresses = [Some(at(shared.addresses.port())), shared.config.sentinel_port.map(at), own];
    for mut address in addresses.into_iter().flatten().chain(further) {
        match address.ip() {
            IpAddr::V4(ip) if ip.is_unspecified() => address.set_ip(Ipv4Addr::LOCALHOST.into()),
            IpAddr::V6(ip) if ip.is_unspecified() => address.set_ip(Ipv6Addr::LOCALHOST.into()),
            _ => {}
        }
        let _ = TcpStream::connect_timeout(&address, Duration::from_millis(200));
    }
}
