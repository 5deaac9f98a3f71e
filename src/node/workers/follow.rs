//! The thread `follow`, which makes the cluster a replica of a Redis server (REPLICAOF), the
//! *source*.
//!
//! The [`Follower`] turns the source's full copy and its stream of commands into proposals, but
//! does no I/O. This thread does the I/O that it asks for: it connects, reads, acknowledges and
//! proposes. The thread exists only on the leader, and only while the cluster follows a source.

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
use nodesync_protocol::{ReplicationTranslator, setting};
use nodesync_service::{Follower, FollowerAction, Request};

use crate::state::shared::Shared;
use crate::state::threads::spawn;
use crate::threading::waiter::Waiter;

/// The longest wait for a connection, and for each step of its TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The interval at which the thread, while it waits for the source, checks whether it should go on.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The longest time between two acknowledgements, as in Redis.
const ACK_INTERVAL: Duration = Duration::from_secs(1);

/// A collection in a full copy that is longer than this enters the log in parts.
const PART_BYTES_MAX: u64 = 4 << 20;

/// A part needs twice its length in free memory, so it is at most `maxmemory` divided by this.
const PARTS_PER_MEMORY: u64 = 64;

/// The lower bound of that limit on a part.
const PART_BYTES_MIN: u64 = 64 << 10;

/// The handle of the thread, if the node has started it. Dropping the handle joins the thread.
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
    let translator =
        ReplicationTranslator::new(Arc::clone(&shared.server_info), shared.core.level());
    let follower = Follower::new(translator);
    let reserved = shared.store.working_memory().empty(Consumer::Request);
    let mut thread = FollowerIo { shared, follower, waiter: Arc::default(), reserved };
    while let FollowerAction::Connect { from } = thread.next() {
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

/// Does the I/O for a [`Follower`].
struct FollowerIo<'a> {
    shared: &'a Shared,
    follower: Follower,
    waiter: Arc<Waiter>,
    /// The working memory of `follower`.
    reserved: Reserved,
}

impl FollowerIo<'_> {
    /// Carries out the follower's proposals and pauses, until it needs something from the source.
    fn next(&mut self) -> FollowerAction {
        let Shared { core, store, clock, config, stop, .. } = self.shared;
        while leads(self.shared) {
            // Take the memory without waiting, even if clients' reads must then wait. The source
            // drops a replica that stops reading or acknowledging, and that may cost a full copy.
            self.reserved.resize(self.follower.working_bytes());
            match self.follower.next(store, core.time()) {
                FollowerAction::Propose(commands) => {
                    let (before, deadline) =
                        (store.following.source(), clock.now() + config.request_timeout);
                    let answer =
                        core.ask_and_wait(Request::Write(commands), &self.waiter, deadline);
                    self.follower.answered(&answer);
                    if let (Some(before), Some(after)) = (before, store.following.source()) {
                        log_change(&before, &after);
                    }
                }
                FollowerAction::Pause(time) if stop.wait_for(time) => break,
                FollowerAction::Pause(_) => {}
                need => return need,
            }
        }
        FollowerAction::End
    }

    /// Connects to the source, and uses the connection until the follower no longer wants it.
    fn connect(&mut self, source: &Source, from: Option<&Position>) -> Result<(), psync::Error> {
        let parameters = &self.shared.server_info.config;
        let given = |name| Some(parameters.read(name)).filter(|value: &String| !value.is_empty());
        let login =
            Login { user: given(setting::MASTERUSER), password: given(setting::MASTERAUTH) };
        let mut link = Link::new(SourceSocket::connect(self.shared, source)?);
        link.log_in(&login)?;
        link.refuse_shard()?;
        self.follower.connected(link.handshake(from)?);
        if self.next() == FollowerAction::Item {
            match self.copy(&mut link) {
                Ok(()) => {}
                Err(rdb::Error::Io(error)) => return Err(error.into()),
                Err(error) => self.follower.stop(&error.to_string()),
            }
        }
        Ok(self.stream(&mut link)?)
    }

    /// Passes the items of the source's RDB file to the follower.
    fn copy(&mut self, link: &mut Link<SourceSocket<'_>>) -> Result<(), rdb::Error> {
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
            if self.next() != FollowerAction::Item {
                return Ok(());
            }
        }
        // The mark of a diskless copy follows the RDB data.
        io::copy(&mut items.into_inner(), &mut io::sink()).map_err(rdb::Error::Io)?;
        self.follower.take_item(None, self.shared.core.time());
        Ok(())
    }

    /// Passes the source's stream of commands to the follower, and acknowledges the applied offset.
    fn stream(&mut self, link: &mut Link<SourceSocket<'_>>) -> io::Result<()> {
        let mut acknowledged: Option<(u64, Instant)> = None;
        while let FollowerAction::Bytes { applied, may_wait } = self.next() {
            if acknowledged.is_none_or(|(at, time)| at != applied || time.elapsed() >= ACK_INTERVAL)
            {
                link.socket_mut().set_timeout(ReadTimeout::Short)?;
                link.acknowledge(applied)?;
                acknowledged = Some((applied, Instant::now()));
            }
            let timeout = if may_wait { ReadTimeout::Short } else { ReadTimeout::None };
            link.socket_mut().set_timeout(timeout)?;
            self.follower.take_bytes(link.receive()?);
        }
        Ok(())
    }
}

/// Logs how a proposal has changed the state of the link.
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
    /// The read does not wait.
    None,
    /// The read waits for [`CHECK_INTERVAL`].
    Short,
    /// The read waits until bytes come: the handshake and the decoder of the copy cannot be
    /// interrupted.
    UntilData,
}

/// The connection to the source. A read fails once this node no longer leads or follows that
/// source.
struct SourceSocket<'a> {
    shared: &'a Shared,
    /// The number of the link to the source for which this socket was opened.
    link: Index,
    stream: TcpStream,
    tls: Option<Tls>,
    timeout: ReadTimeout,
    heard_at: Instant,
}

impl<'a> SourceSocket<'a> {
    fn connect(shared: &'a Shared, source: &Source) -> io::Result<SourceSocket<'a>> {
        let uses_tls = shared.server_info.config.read(setting::TLS_REPLICATION);
        let mut tls =
            uses_tls.then(|| shared.credentials.dial_source_tls(&source.host)).transpose()?;
        let stream = dial(&source.address(), CONNECT_TIMEOUT)?;
        stream.set_write_timeout(Some(CONNECT_TIMEOUT))?;
        stream.set_read_timeout(Some(CONNECT_TIMEOUT))?;
        let failed = |error| io::Error::other(format!("TLS handshake failed: {error}"));
        Wire::new(&stream, &mut tls).shake().map_err(failed)?;
        stream.set_read_timeout(Some(CHECK_INTERVAL))?;
        let heard_at = Instant::now();
        Ok(SourceSocket {
            shared,
            link: source.link,
            stream,
            tls,
            timeout: ReadTimeout::UntilData,
            heard_at,
        })
    }

    fn set_timeout(&mut self, timeout: ReadTimeout) -> io::Result<()> {
        match std::mem::replace(&mut self.timeout, timeout) == timeout {
            true => Ok(()),
            false => self.stream.set_nonblocking(timeout == ReadTimeout::None),
        }
    }
}

impl Read for SourceSocket<'_> {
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
            if self.timeout != ReadTimeout::UntilData {
                return Err(error);
            }
        }
    }
}

impl Write for SourceSocket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Wire::new(&self.stream, &mut self.tls).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Wire::new(&self.stream, &mut self.tls).flush()
    }
}
