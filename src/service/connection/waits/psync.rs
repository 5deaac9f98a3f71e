//! Serves a Redis replica that has sent PSYNC. This wait lasts as long as its connection: a
//! ReadIndex, a full copy as an RDB file unless the replica can resume, and then the replication
//! stream. The stream comes from the *feed*, the node's buffer of recent changes that CHANGES
//! reads.
//!
//! The next part is written only when the socket has taken the previous one. So a slow replica
//! holds up no write: the feed forgets the replica's next changes, and the replica is dropped.
//!
//! A *tool* is a client that sends SYNC instead. It gets a file and a stream too, but no
//! `+FULLRESYNC` line, renamed commands or deltas. At a node without a feed, its connection ends
//! after the file.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::UnixTime;
use nodesync_commands::rdb::Encoder;
use nodesync_protocol::psync::{Psync, SyncFile, acknowledged_offset};
use nodesync_protocol::{NodeRequest, RdbContent, Renames, Reply};

use super::Wait;
use super::rdb::{LOOK_INTERVAL, must_end};
use crate::connection::{Connection, Next};
use crate::feed::{Checkpoint, HistoryId, RedisReplicas, ReplicaStream};
use crate::node_view::{NodeView, Signal};

/// A replica gets a keep-alive after this much silence. By default it gives up after a minute.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The most changes that one read of the feed takes, besides the rest of their last entry.
const PAGE_CHANGES: usize = 1_000;

/// An acknowledgement has about 60 bytes, so a longer incomplete request is something else.
const REQUEST_BYTES_MAX: usize = 1 << 10;

const NO_FEED: &str = "this node keeps no changes: it needs --feed-memory, also by CONFIG SET";

/// If cluster and Redis followed each other, each would empty itself for a copy of the other.
const IS_FOLLOWING: &str = "this cluster follows a source, so it feeds no replicas";

/// After a switch back to Redis, that Redis may restart with `replicaof` still in its
/// configuration.
const IS_FENCED: &str = "this cluster is fenced, so a full copy could replace newer data";

const IS_FOREIGN: &str = "the replica is the way back of another cluster, and may have the only \
    copy of its data. To keep that data, send it REPLICAOF NO ONE. To replace it, then send \
    REPLICAOF again";

const IS_BEHIND: &str = "the feed no longer has its next changes: is --feed-memory too small?";

/// A replica of Redis, from its PSYNC on.
pub(crate) struct PsyncWait {
    asked: Psync,
    handshake: Handshake,
    /// The time at which the latest bytes were sent to the replica.
    sent_at: Now,
}

/// The progress of the reply to PSYNC.
enum Handshake {
    /// Nothing is decided yet.
    New,
    /// The node has been preparing a full copy since this time.
    Preparing(Now),
    /// The replica gets `copy_len` further bytes of its copy, and then the stream.
    Done { history: HistoryId, copy_len: u64, stream: ReplicaStream },
}

impl PsyncWait {
    pub fn new(asked: Psync) -> Box<PsyncWait> {
        Box::new(PsyncWait { asked, handshake: Handshake::New, sent_at: Now::default() })
    }

    /// Sends the next part of the handshake, the copy or the stream.
    pub fn poll(&mut self, conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
        let is_following = view.store().following.is_following();
        match self.handshake {
            _ if must_end(conn, view) => self.close(conn, view),
            Handshake::New if self.asked.tool.is_some() => self.begin_sync(conn, view),
            Handshake::New | Handshake::Done { .. }
                if is_following && self.asked.tool.is_none() =>
            {
                self.fail(conn, view, IS_FOLLOWING)
            }
            Handshake::New => self.begin(conn, view),
            Handshake::Preparing(since) => self.await_copy(conn, view, since),
            Handshake::Done { copy_len: 1.., .. } => self.send_copy(conn, view),
            Handshake::Done { .. } => self.send_stream(conn, view),
        }
    }

    /// Keeps the replica's position after its connection ends, so that the replica may resume.
    pub fn leave(&self, view: &impl NodeView) {
        if let Handshake::Done { history, .. } = self.handshake {
            view.redis_replicas(|replicas| replicas.end(history, view.now()));
        }
    }

    fn close(&self, conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
        self.leave(view);
        conn.disconnect()
    }

    /// Refuses the replica with an error, or closes its connection if the handshake is done.
    fn fail(&self, conn: &mut Connection, view: &impl NodeView, reason: &str) -> Option<Next> {
        let history = match self.handshake {
            Handshake::Done { .. } if self.asked.tool.is_some() => {
                return self.close(conn, view);
            }
            Handshake::Done { history, .. } => Some(history),
            Handshake::New | Handshake::Preparing(_) => None,
        };
        view.redis_replicas(|replicas| replicas.fail(history, view.now(), reason));
        if history.is_some() { conn.disconnect() } else { self.refuse(conn, view, reason) }
    }

    /// Answers the replica with an error.
    pub fn refuse(
        &self,
        conn: &mut Connection,
        view: &impl NodeView,
        reason: &str,
    ) -> Option<Next> {
        // After NOMASTERLINK a replica logs the text, and tries again a second later. After any
        // other code it falls back to SYNC, and then connects again at once (`syncWithMaster` in
        // Redis).
        let code = if self.asked.tool.is_some() { "" } else { "NOMASTERLINK " };
        conn.reply(view, Reply::error(format!("{code}{reason}")))
    }

    /// Begins the RDB file for a tool.
    fn begin_sync(&mut self, conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
        if self.asked.tool != Some(SyncFile::Empty) {
            (self.handshake, self.sent_at) = (Handshake::Preparing(view.now()), view.now());
            return None;
        }
        let Some(Ok(page)) = view.changes(None, 1) else {
            return self.refuse(conn, view, &format!("ERR {NO_FEED}"));
        };
        let file = Encoder::new(Vec::new(), self.asked.format, UnixTime::default());
        let file = file.and_then(Encoder::finish).expect("a vector takes all bytes");
        self.link(conn, view, Checkpoint { index: page.next, offset: 0 }, None, 0);
        self.send_bytes(conn, view, &[format!("${}\r\n", file.len()).into_bytes(), file].concat())
    }

    /// Continues the replica's stream if the feed still has it, or else prepares a full copy.
    fn begin(&mut self, conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
        if RedisReplicas::is_kept_by_other(&self.asked, view.cluster_id()) {
            return self.fail(conn, view, IS_FOREIGN);
        }
        let start = view.redis_replicas(|replicas| replicas.checkpoint(&self.asked));
        let Some(page) = view.replica_changes(start.map(|it| it.index), 1) else {
            return self.fail(conn, view, NO_FEED);
        };
        if let (Some(start), Some(from), Ok(_)) = (start, &self.asked.from, page) {
            let id = self.link(conn, view, start, Some(from.offset), 0);
            return self.send_bytes(conn, view, format!("+CONTINUE {id}\r\n").as_bytes());
        }
        if view.store().following.refuses_writes() {
            return self.fail(conn, view, IS_FENCED);
        }
        let now = view.now();
        if let Some(reason) =
            view.redis_replicas(|replicas| replicas.recent_failure(&self.asked, now))
        {
            return self.fail(conn, view, &reason);
        }
        (self.handshake, self.sent_at) = (Handshake::Preparing(now), now);
        None
    }

    /// Ends the handshake: registers the replica with the node, and returns its replication id.
    fn link(
        &mut self,
        conn: &mut Connection,
        view: &impl NodeView,
        start: Checkpoint,
        resumes: Option<u64>,
        copy_len: u64,
    ) -> String {
        let kept = view.store().following.switchover().kept_replica;
        let is_kept =
            kept.is_some_and(|address| address.ends_with(&format!(":{}", self.asked.port)));
        let keeper = view.cluster_id().filter(|_| is_kept);
        let (history, id) = view.redis_replicas(|replicas| {
            let client = conn.state.id();
            let history = replicas.begin(client, &self.asked, start, resumes, view.now());
            replicas.keep(history, keeper);
            (history, replicas.replication_id(history))
        });
        // The names of `rename-command` serve as passwords, and a tool needs none of them.
        let renames = if self.asked.tool.is_some() {
            Renames::default()
        } else {
            conn.state.server_info.access.renames.clone()
        };
        let stream = ReplicaStream::new(self.asked.format, start, resumes.unwrap_or(0))
            .for_valkey(self.asked.is_valkey)
            .with_renames(renames);
        self.handshake = Handshake::Done { history, copy_len, stream };
        conn.become_replica(view);
        id
    }

    fn ask_for_copy(&self, conn: &Connection, view: &impl NodeView) -> Reply {
        let Psync { format, is_valkey, tool, .. } = self.asked;
        let content = match tool {
            None => RdbContent::FullCopy { format, is_valkey },
            Some(file) => RdbContent::BeforeStream { is_shard: file == SyncFile::Shard },
        };
        view.answer(conn.profile(), &NodeRequest::Rdb(content))
    }

    /// Waits until the node knows that the whole copy can be written. Until then the replica keeps
    /// its data.
    fn await_copy(
        &mut self,
        conn: &mut Connection,
        view: &impl NodeView,
        since: Now,
    ) -> Option<Next> {
        let now = view.now();
        match self.ask_for_copy(conn, view) {
            Reply::Null if now >= self.sent_at + SILENCE_MAX => self.send_bytes(conn, view, b"\n"),
            Reply::Null => conn.sleep_until(now + LOOK_INTERVAL),
            Reply::Array(head) if let [Reply::Integer(index), Reply::Integer(len)] = head[..] => {
                let start = Checkpoint { index: index.cast_unsigned(), offset: 0 };
                let id = self.link(conn, view, start, None, len.cast_unsigned());
                let line = self.asked.tool.map_or(format!("+FULLRESYNC {id} 0\r\n"), |_| "".into());
                self.send_bytes(conn, view, format!("{line}${len}\r\n").as_bytes())
            }
            refusal if self.asked.tool.is_some() => conn.reply(view, refusal),
            Reply::Unserved(unserved) => self.refuse(conn, view, &unserved.to_string()),
            Reply::Error(text) => {
                let reason = text.strip_prefix("ERR ").unwrap_or(&text);
                let (format, took) = (self.asked.format, now.since(since));
                view.redis_replicas(|replicas| replicas.back_off(format, now, took, reason));
                self.fail(conn, view, reason)
            }
            refusal => conn.reply(view, refusal),
        }
    }

    fn send_copy(&mut self, conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
        match (self.ask_for_copy(conn, view), &mut self.handshake) {
            (Reply::Null, _) => conn.sleep_until(view.now() + LOOK_INTERVAL),
            (Reply::Bulk(piece), Handshake::Done { history, copy_len, .. }) => {
                *copy_len -= piece.len() as u64;
                view.redis_replicas(|replicas| replicas.note_copied(*history, view.now()));
                self.send_bytes(conn, view, &piece)
            }
            (Reply::Error(text), _) => self.fail(conn, view, &text),
            _ => self.close(conn, view),
        }
    }

    fn send_bytes(
        &mut self,
        conn: &mut Connection,
        view: &impl NodeView,
        bytes: &[u8],
    ) -> Option<Next> {
        conn.output().extend_from_slice(bytes);
        self.sent_at = view.now();
        Some(Next::Flush)
    }

    /// Sends one part of the stream. The front end then reads acknowledgements, and calls again
    /// when the node wakes the client.
    fn send_stream(&mut self, conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
        let Handshake::Done { history, stream, .. } = &mut self.handshake else {
            unreachable!("the caller has matched it");
        };
        let (history, mut acknowledged) = (*history, None);
        if !conn.take_acknowledgements(|offset| acknowledged = Some(offset)) {
            return self.close(conn, view);
        }
        view.wake_at(&Signal::Progress);
        if stream.needs_page() {
            let since = Some(stream.written().index);
            // A tool must not make the feed record deltas: they may take half of its memory from
            // CHANGES.
            let page = match self.asked.tool {
                Some(_) => view.changes(since, PAGE_CHANGES),
                None => view.replica_changes(since, PAGE_CHANGES),
            };
            let Some(Ok(page)) = page else {
                return self.fail(conn, view, IS_BEHIND);
            };
            stream.take_page(page);
        }
        // Check the rights after the page is read, so that no page holds changes from after their
        // loss.
        if conn.state.has_other_rights() {
            return self.close(conn, view);
        }
        let (mut part, has_changes) = (Vec::new(), !stream.needs_page());
        let result = stream.write_part(&mut part);
        // A replica hears nothing from a node without a leader, and so notices that its data may be
        // stale.
        let now = view.now();
        let is_ping = !has_changes && now >= self.sent_at + SILENCE_MAX && view.leader().is_some();
        if is_ping {
            stream.write_ping(&mut part);
        }
        view.redis_replicas(|replicas| {
            replicas.advance(history, stream.offset(), stream.written(), is_ping);
            replicas.note_look(history, has_changes, now);
            if let Some(offset) = acknowledged {
                replicas.acknowledge(history, offset, now);
            }
        });
        if !part.is_empty() {
            self.send_bytes(conn, view, &part);
        }
        if let Err(reason) = result {
            return self.fail(conn, view, &reason);
        }
        if has_changes {
            view.waker().wake();
        }
        Some(Next::Read)
    }
}

impl Connection {
    /// Ends the PSYNC without a reply. The wait goes on, so no further request is executed.
    fn become_replica(&mut self, view: &impl NodeView) {
        self.finish_ask(Reply::Several(Vec::new()));
        self.state.profile.is_replica = true;
        self.state.profile.revision += 1;
        self.note_time(view);
        // `finish_ask` has made the connection idle. This makes `step` put the wait back.
        self.wait = Wait::Stepping;
    }

    /// Passes each offset that the replica has acknowledged to `take`. False if the replica has
    /// sent anything else: a reply would damage its stream, so the connection must end, as in
    /// Redis.
    fn take_acknowledgements(&mut self, mut take: impl FnMut(u64)) -> bool {
        loop {
            let len = match self.reader.frame(&mut self.state) {
                Ok(Some(len)) => len,
                Ok(None) => return self.reader.len() <= REQUEST_BYTES_MAX,
                Err(_) => return false,
            };
            // A replica sends empty lines while it loads its copy.
            if self.reader.word_count() > 0 {
                let Some(offset) = acknowledged_offset(self.reader.request()) else { return false };
                take(offset);
            }
            self.consume(len);
        }
    }
}
