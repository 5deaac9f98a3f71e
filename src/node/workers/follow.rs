//! The follow thread (REPLICAOF): waits on the socket to the source, and does what the [`Follower`]
//! needs. It exists only on the leader, and only while the cluster follows a source.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nodesync_base::types::{Consumer, Index, LinkStatus, Progress, Reserved, Source};
use nodesync_client::dial;
use nodesync_client::tls::{Tls, Wire};
use nodesync_commands::rdb::{self, Decoder, Item};
use nodesync_protocol::psync::{self, Link, Login, Position, SILENCE_MAX};
use nodesync_protocol::{Translator, setting};
use nodesync_service::{Follower, Need, Request};

use crate::state::shared::Shared;
use crate::state::threads::spawn;
use crate::threading::waiter::Waiter;

/// The longest wait for a connection, and for each step of its TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The interval at which a thread that waits for the source looks whether it should go on.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// The longest time between two acknowledgements, as in Redis.
const ACK_INTERVAL: Duration = Duration::from_secs(1);

/// A longer collection of a full copy enters the log in parts.
const PART_BYTES_MAX: u64 = 4 << 20;

/// A part needs twice its length free, so it is at most `maxmemory` divided by this, …
const PARTS_PER_MEMORY: u64 = 64;

/// … but no shorter than this.
const PART_BYTES_MIN: u64 = 64 << 10;

/// The follow thread of a node, if it has one. It is joined when this is dropped.
#[derive(Default)]
pub struct FollowThread(Option<JoinHandle<()>>);

impl FollowThread {
    /// Starts the thread, if this node should have one and has none.
    pub fn start_if_needed(&mut self, shared: &Arc<Shared>) {
        let is_needed = shared.store.following.is_following()
            && leads(shared)
            && shared.store.following.source().is_some_and(|source| source.needs_link());
        if is_needed && self.0.as_ref().is_none_or(JoinHandle::is_finished) {
            let started = spawn(shared, "follow", |shared| run(shared));
            let warn = |error| shared.log_limiter.warn(&format!("No link to the source: {error}"));
            *self = FollowThread(started.map_err(warn).ok());
        }
    }
}

impl Drop for FollowThread {
    fn drop(&mut self) {
        // A panic of the thread has stopped the node already.
        let _ = self.0.take().map(JoinHandle::join);
    }
}

fn leads(shared: &Shared) -> bool {
    shared.core.leader() == Some(shared.id) && !shared.stop.is_set()
}

/// Follows until this node no longer leads, or the link ends.
fn run(shared: &Shared) {
    let translator = Translator::new(Arc::clone(&shared.server_info), shared.core.level());
    let follower = Follower::new(translator);
    let reserved = shared.store.working_memory().empty(Consumer::Request);
    let mut thread = Thread { shared, follower, waiter: Arc::default(), reserved };
    while let Need::Connect { from } = thread.next() {
        let Some(source) = shared.store.following.source() else { return };
        match thread.connect(&source, from.as_ref()) {
            Ok(()) => {}
            Err(psync::Error::Refused { reply, .. }) if needs_login(&reply) => {
                thread.follower.lost(&format!("{reply} Check masterauth and masteruser"));
            }
            Err(error) => thread.follower.lost(&error.to_string()),
        }
    }
}

fn needs_login(reply: &str) -> bool {
    ["NOAUTH", "WRONGPASS", "NOPERM"].iter().any(|code| reply.starts_with(code))
}

struct Thread<'a> {
    shared: &'a Shared,
    follower: Follower,
    waiter: Arc<Waiter>,
    /// The working memory of `follower`.
    reserved: Reserved,
}

impl Thread<'_> {
    /// The next need that concerns the source.
    fn next(&mut self) -> Need {
        let Shared { core, store, clock, config, stop, .. } = self.shared;
        while leads(self.shared) {
            // Readers wait for the link, and never the link for readers: the source drops a replica
            // that stops reading or acknowledging, and that may cost a full copy.
            self.reserved.resize(self.follower.working_bytes());
            match self.follower.next(store, core.time()) {
                Need::Propose(commands) => {
                    let (before, deadline) =
                        (store.following.source(), clock.now() + config.request_timeout);
                    let answer =
                        core.ask_and_wait(Request::Write(commands), &self.waiter, deadline);
                    self.follower.answered(&answer);
                    if let (Some(before), Some(after)) = (before, store.following.source()) {
                        log_change(&before, &after);
                    }
                }
                Need::Pause(time) if stop.wait_for(time) => break,
                Need::Pause(_) => {}
                need => return need,
            }
        }
        Need::End
    }

    /// Makes a connection, and uses it until the follower needs none or another one.
    fn connect(&mut self, source: &Source, from: Option<&Position>) -> Result<(), psync::Error> {
        let parameters = &self.shared.server_info.config;
        let given = |it| Some(parameters.read(it)).filter(|value: &String| !value.is_empty());
        let login =
            Login { user: given(setting::MASTERUSER), password: given(setting::MASTERAUTH) };
        let mut link = Link::new(Socket::connect(self.shared, source)?);
        link.log_in(&login)?;
        link.refuse_shard()?;
        self.follower.connected(link.handshake(from)?);
        if self.next() == Need::Item {
            match self.copy(&mut link) {
                Ok(()) => {}
                Err(rdb::Error::Io(error)) => return Err(error.into()),
                Err(error) => self.follower.stop(&error.to_string()),
            }
        }
        Ok(self.stream(&mut link)?)
    }

    fn copy(&mut self, link: &mut Link<Socket<'_>>) -> Result<(), rdb::Error> {
        let copy = link.full_copy().map_err(|error| rdb::Error::Io(io::Error::other(error)))?;
        let part_bytes = match self.shared.store.memory.max() {
            0 => PART_BYTES_MAX,
            max => (max / PARTS_PER_MEMORY).clamp(PART_BYTES_MIN, PART_BYTES_MAX),
        };
        let mut items = Decoder::new(copy)?.in_parts(part_bytes as usize);
        while let Some(item) = items.next().transpose()? {
            if let Item::LeftOut(left_out @ rdb::LeftOut { key: None, .. }) = &item {
                log::warn!(target: "NodeSync", "Not copied from the source: {left_out}");
            }
            self.follower.take_item(Some(item), self.shared.core.time());
            if self.next() != Need::Item {
                return Ok(());
            }
        }
        // The mark of a diskless copy follows the RDB data.
        io::copy(&mut items.into_inner(), &mut io::sink()).map_err(rdb::Error::Io)?;
        self.follower.take_item(None, self.shared.core.time());
        Ok(())
    }

    fn stream(&mut self, link: &mut Link<Socket<'_>>) -> io::Result<()> {
        let mut acknowledged: Option<(u64, Instant)> = None;
        while let Need::Bytes { applied, may_wait } = self.next() {
            if acknowledged.is_none_or(|(at, time)| at != applied || time.elapsed() >= ACK_INTERVAL)
            {
                link.socket_mut().set_timeout(ReadTimeout::OneLook)?;
                link.acknowledge(applied)?;
                acknowledged = Some((applied, Instant::now()));
            }
            let timeout = if may_wait { ReadTimeout::OneLook } else { ReadTimeout::None };
            link.socket_mut().set_timeout(timeout)?;
            self.follower.take_bytes(link.receive()?);
        }
        Ok(())
    }
}

/// Logs what a step has changed.
fn log_change(before: &Source, after: &Source) {
    let address = after.address();
    let reason = after.status.reason().unwrap_or_default();
    let is_status_new = before.status != after.status && after.status != LinkStatus::connecting();
    match (&before.progress, &after.progress) {
        _ if is_status_new && after.is_stopped() => {
            log::error!(target: "FAILURE", "The link to the source {address} stopped: {reason}");
        }
        _ if is_status_new && after.status != LinkStatus::Up => {
            log::warn!(target: "FAILURE", "The link to the source {address} is down: {reason}");
        }
        (Progress::Streaming { offset, .. }, Progress::Copying { .. }) => log::warn!(
            target: "FAILURE",
            "The source {address} cannot continue from offset {offset}: copying anew, and reads \
             get LOADING meanwhile. Is its repl-backlog-size too small?"
        ),
        _ if before.full_copies != after.full_copies => {
            log::info!(target: "NodeSync", "Copying all data of the source {address}");
            log::info!(
                target: "NodeSync",
                "Its ACL users, settings and cached scripts stay behind: see nodesync migrate"
            );
        }
        (former, Progress::Streaming { offset, .. }) if is_status_new || !former.is_whole() => {
            log::info!(target: "NodeSync", "Following the source {address} from offset {offset}");
        }
        _ => {}
    }
}

/// How long a read waits for the source.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadTimeout {
    None,
    /// For [`LOOK_INTERVAL`].
    OneLook,
    /// Until bytes come: the handshake and the decoder of the copy cannot be interrupted.
    Full,
}

/// The connection to the source. A read fails once this node has no use for it.
struct Socket<'a> {
    shared: &'a Shared,
    /// The number of the link that it belongs to.
    link: Index,
    stream: TcpStream,
    tls: Option<Tls>,
    timeout: ReadTimeout,
    heard_at: Instant,
}

impl<'a> Socket<'a> {
    fn connect(shared: &'a Shared, source: &Source) -> io::Result<Socket<'a>> {
        let uses_tls = shared.server_info.config.read(setting::TLS_REPLICATION);
        let mut tls =
            uses_tls.then(|| shared.credentials.dial_source_tls(&source.host)).transpose()?;
        let stream = dial(&source.address(), CONNECT_TIMEOUT)?;
        stream.set_write_timeout(Some(CONNECT_TIMEOUT))?;
        stream.set_read_timeout(Some(CONNECT_TIMEOUT))?;
        let failed = |error| io::Error::other(format!("TLS handshake failed: {error}"));
        Wire::new(&stream, &mut tls).shake().map_err(failed)?;
        stream.set_read_timeout(Some(LOOK_INTERVAL))?;
        let heard_at = Instant::now();
        Ok(Socket { shared, link: source.link, stream, tls, timeout: ReadTimeout::Full, heard_at })
    }

    fn set_timeout(&mut self, timeout: ReadTimeout) -> io::Result<()> {
        match std::mem::replace(&mut self.timeout, timeout) == timeout {
            true => Ok(()),
            false => self.stream.set_nonblocking(timeout == ReadTimeout::None),
        }
    }
}

impl Read for Socket<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        loop {
            let error = match Wire::new(&self.stream, &mut self.tls).read(bytes) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => error,
                result => return result.inspect(|_| self.heard_at = Instant::now()),
            };
            let link = self.shared.store.following.source().map(|source| source.link);
            if !leads(self.shared) || link != Some(self.link) {
                return Err(io::Error::other("this node has given up the link"));
            }
            if self.heard_at.elapsed() > SILENCE_MAX {
                let seconds = SILENCE_MAX.as_secs();
                return Err(io::Error::other(format!("the source is silent for {seconds} s")));
            }
            if self.timeout != ReadTimeout::Full {
                return Err(error);
            }
        }
    }
}

impl Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Wire::new(&self.stream, &mut self.tls).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Wire::new(&self.stream, &mut self.tls).flush()
    }
}
