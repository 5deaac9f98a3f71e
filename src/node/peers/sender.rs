//! A slow or dead peer must not block the replica. So each peer p has a thread `replicate-p`, which
//! owns the outgoing link to p. The thread connects, backs off, and does the part of sending that
//! may block (`links/link.rs`): it waits for a slow peer, and it sends bulk data.
//!
//! Heartbeats and votes have priority: a snapshot and a long message are sent in small parts, with
//! all other messages in between.
//!
//! If the peer only answers at another address, the thread proposes that address to the cluster.
//! The *core* is the replica behind its lock. A *greeting* is what a node says about its data
//! directory and its cluster in a handshake.

use std::io::{self, ErrorKind, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError};
use nodesync_base::clock::Now;
use nodesync_base::types::{MemberChange, NodeId, SnapshotMeta};
use nodesync_client::tls::{Tls, Wire};
use nodesync_raft::replica::{Input, Pull, StoredAppend};
use nodesync_raft::wire::encode_chunk;
use nodesync_raft::wire::handshake::{self, Dialer, HandshakeError, Secret};

use super::dial::{HANDSHAKE_TIMEOUT, dial, gone, nonce, read_message, refuse};
use crate::config::PeerAddress;
use crate::links::link::{LinkNote, PeerLink};
use crate::links::output::LinkOutput;
use crate::process::files::{FileLogReader, OutgoingSnapshot};
use crate::state::pubsub::first_notes;
use crate::state::shared::Shared;

/// The first wait between attempts to connect. Each further wait is twice as long.
const BACK_OFF_MIN: Duration = Duration::from_millis(10);

/// The longest wait between attempts to connect.
const BACK_OFF_MAX: Duration = Duration::from_millis(500);

/// After this time without a link, the peer has probably got another address.
const MOVED_AFTER: Duration = Duration::from_secs(2);

/// The time between two proposals of a peer's new address.
const MOVE_INTERVAL: Duration = Duration::from_millis(500);

/// A node that waits for the answers of all members greets its peers again after this time.
const GREETING_INTERVAL: Duration = Duration::from_secs(2);

/// A link is closed when its peer has taken no byte for this long. Its messages are lost, and the
/// replica sends them again.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// The node has stopped.
struct Stopped;

/// Keeps a link to the peer until the node stops.
pub fn run(shared: &Shared, peer: &PeerAddress, link: &PeerLink, notes: &Receiver<LinkNote>) {
    let (mut back_off, mut lost_at) = (BACK_OFF_MIN, shared.clock.now());
    let mut is_second_try = false;
    while !shared.stop.is_set() {
        // Try both addresses in turn, because the peer may just be down.
        is_second_try = !is_second_try;
        let moved = new_address(shared, peer, lost_at).filter(|_| is_second_try);
        let dialled = moved.as_ref().unwrap_or(peer);
        let connected = connect(shared, dialled, handshake::VERSION);
        shared.links.note_attempt(&dialled.address(), &connected);
        match connected {
            Ok(Connected { stream, tls, secret, round_trip }) => {
                back_off = BACK_OFF_MIN;
                let address = moved.as_ref().unwrap_or(peer).address();
                shared.contacts.addresses.lock().peers.insert(peer.id, address);
                let moved_to = moved.as_ref().map(PeerAddress::address);
                if let Some(address) = &moved_to {
                    log::info!(target: "NodeSync", "{} has moved to {address}", peer.id);
                }
                log::debug!(target: "NodeSync", "Connected to {}", peer.id);
                let since = shared.clock.now();
                let serving = ServingLink {
                    shared,
                    peer: peer.id,
                    link,
                    secret,
                    since,
                    round_trip,
                    moved_to,
                };
                let served = serving.run(&stream, tls, notes);
                let snapshot_lost = link.lost();
                lost_at = shared.clock.now();
                match served {
                    Ok(Stopped) => return,
                    Err(error) => {
                        log::debug!(target: "NodeSync", "Link to {} lost: {error}", peer.id);
                    }
                }
                // The leader sends no entries until it knows how the snapshot has ended.
                if snapshot_lost {
                    shared.core.step([Input::SnapshotSent { to: peer.id, sent: false }]);
                }
            }
            // Only a refusal is a proof: the machine is up, and no process listens.
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => gone(shared, peer.id),
            // The detector logs silence. The attempt has already waited, so add no pause: it would
            // delay the connection after the network has recovered.
            Err(error) if error.kind() == ErrorKind::TimedOut => back_off = BACK_OFF_MIN,
            // Connected, but without an answer: the process is stopped, or a packet was lost.
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => {
                let (peer, address) = (peer.id, peer.address());
                shared
                    .log_limiter
                    .warn_routine(&format!("No link to {peer} at {address}: {error}"));
            }
        }
        if wait(notes, back_off).is_err() {
            return;
        }
        back_off = (back_off * 2).min(BACK_OFF_MAX);
    }
}

/// Another address to try when the peer cannot be reached, because its operator may have started it
/// elsewhere.
///
/// If the peer talks to this node, the result is the address that the peer advertises. Behind a
/// proxy that address is for clients, so it is tried only second. Otherwise the result is the
/// address on the command line, because all members may have moved at once.
fn new_address(shared: &Shared, peer: &PeerAddress, lost_at: Now) -> Option<PeerAddress> {
    if shared.clock.now().since(lost_at) < MOVED_AFTER {
        return None;
    }
    let heard_at = shared.contacts.heard_at(peer.id);
    let is_heard = heard_at.is_some_and(|heard_at| heard_at > lost_at)
        && shared.silence(peer.id) < shared.config.election_timeout;
    let advertised = shared.contacts.advertised(peer.id).filter(|_| is_heard);
    let other = advertised.or_else(|| shared.addresses.named_peer(peer.id).cloned())?;
    (other.address() != peer.address()).then_some(PeerAddress { id: peer.id, ..other })
}

/// Waits for `duration`, or until the peer has connected to this node.
fn wait(notes: &Receiver<LinkNote>, duration: Duration) -> Result<(), Stopped> {
    let deadline = Instant::now() + duration;
    loop {
        match notes.recv_deadline(deadline) {
            Ok(LinkNote::Stop) | Err(RecvTimeoutError::Disconnected) => return Err(Stopped),
            Ok(LinkNote::Reconnect) => return Ok(()),
            // Without a stream there is no work.
            Ok(LinkNote::Work) => {}
            Err(RecvTimeoutError::Timeout) => return Ok(()),
        }
    }
}

/// A stream after its handshake.
struct Connected {
    stream: Arc<TcpStream>,
    tls: Option<Tls>,
    secret: Secret,
    /// The duration of the handshake's last exchange.
    round_trip: Duration,
}

/// Connects to the peer and shakes hands, in this version of the wire format or an older one.
fn connect(shared: &Shared, peer: &PeerAddress, version: u8) -> io::Result<Connected> {
    if shared.links.is_cut(peer.id) {
        return Err(ErrorKind::TimedOut.into());
    }
    let refused = |error: HandshakeError| io::Error::new(ErrorKind::PermissionDenied, error);
    let timeout = HANDSHAKE_TIMEOUT.max(shared.config.election_timeout);
    let connected = Arc::new(dial(shared, &peer.address())?);
    // Register the socket, so that a stop need not wait for the time-out of the handshake.
    let _registered = shared.stop.register(&connected);
    connected.set_write_timeout(Some(timeout))?;
    let mut tls = shared.credentials.dial_peer_tls(peer.bare_host())?;
    let mut wire = Wire::new(&*connected, &mut tls);
    connected.set_read_timeout(Some(timeout))?;
    wire.shake()?;
    let (dialer, hello) =
        Dialer::hello(version, shared.handshake_identity(), peer.id, peer.address(), nonce()?);
    wire.write_all(&hello)?;
    let (greeting, proof) = match dialer.welcome(&read_message(&mut wire, timeout)?) {
        Err(HandshakeError::OtherVersion(_)) if version > handshake::OLDEST_VERSION => {
            return connect(shared, peer, version - 1);
        }
        // The dialer is the first to notice a wrong secret. Tell the peer, because a silent close
        // would look like a time-out.
        welcome => welcome.or_else(|error| refuse(&mut wire, error))?,
    };
    let objection = shared.core.meet(peer.id, &greeting);
    // Read the peer's verdict even if this node refuses the peer. Then the peer can report this
    // node as foreign, and of two nodes with old copies of their data, each learns that its copy is
    // old.
    wire.write_all(&proof.message)?;
    let sent_at = Instant::now();
    let finished = Dialer::finish(&read_message(&mut wire, timeout)?);
    match finished {
        Err(HandshakeError::RolledBack(_)) => shared.core.step([Input::RolledBack(peer.id)]),
        Err(HandshakeError::Removed(_)) => shared.core.step([Input::Removed(peer.id)]),
        _ => {}
    }
    if let Some(objection) = objection {
        return Err(refused(objection.into()));
    }
    finished.map_err(refused)?;
    Ok(Connected { stream: connected, tls, secret: proof.secret, round_trip: sent_at.elapsed() })
}

/// A link while it has a connected stream.
struct ServingLink<'a> {
    shared: &'a Shared,
    peer: NodeId,
    link: &'a PeerLink,
    /// The secret that both ends have proved.
    secret: Secret,
    /// The time at which the stream was connected.
    since: Now,
    /// The round trip of the handshake. Heartbeats measure no round trip until the peer has
    /// connected too.
    round_trip: Duration,
    /// The address of the stream, if the list of members has a different address.
    moved_to: Option<String>,
}

impl ServingLink<'_> {
    /// Sends to the peer until the stream fails or the node ends.
    fn run(
        &self,
        stream: &Arc<TcpStream>,
        tls: Option<Tls>,
        notes: &Receiver<LinkNote>,
    ) -> io::Result<Stopped> {
        let core = &self.shared.core;
        let _registered = self.shared.stop.register(stream);
        self.link.connected(stream, tls);
        for note in first_notes(self.shared) {
            self.link.relay(&note);
        }
        core.step([Input::LinkUp(self.peer)]);
        let mut reader = self.shared.files.new_log_reader();
        let (mut awaits_members, mut move_due_at) = (true, self.since);
        loop {
            // Repeat the request: the change may find no leader, or lose against the change for
            // another member. Once the change is made, the roster replaces this link.
            if let Some(address) = &self.moved_to
                && self.shared.clock.now() >= move_due_at
            {
                let change = MemberChange::Move { id: self.peer, address: address.clone() };
                self.shared.request_change(&change);
                move_due_at = self.shared.clock.now() + MOVE_INTERVAL;
            }
            let pull = |bytes_max| core.pull(self.peer, bytes_max);
            self.link.work(pull, |output| self.write(output, &mut reader))?;
            match notes.recv_timeout(self.shared.config.election_timeout) {
                Ok(LinkNote::Work | LinkNote::Reconnect) | Err(RecvTimeoutError::Timeout) => {}
                Ok(LinkNote::Stop) | Err(RecvTimeoutError::Disconnected) => return Ok(Stopped),
            }
            self.shared.credentials.peer_secrets().check(&self.secret)?;
            if self.is_stale() {
                return Err(io::Error::new(ErrorKind::TimedOut, "no sign of life"));
            }
            // A node with an empty or rolled-back directory waits for all members, and gets no
            // entries. Only a new greeting tells it that a silent member has been removed.
            if awaits_members && self.shared.clock.now().since(self.since) >= GREETING_INTERVAL {
                awaits_members = !core.unanswered().is_empty();
                if awaits_members && core.members().epoch() > 0 {
                    return Err(io::Error::other("a new greeting is due"));
                }
            }
        }
    }

    fn is_stale(&self) -> bool {
        let Shared { contacts, clock, config, core, links, .. } = self.shared;
        let is_stale_after = |time| contacts.is_stale(clock.now(), self.peer, self.since, time);
        let timeout = || core.timeouts().link(self.round_trip.max(core.round_trip(self.peer)));
        // The first check spares a working link the core's lock.
        links.is_cut(self.peer)
            || is_stale_after(config.election_timeout) && is_stale_after(timeout())
    }

    /// Writes the output, then the next part of a long message or a snapshot. Only one part at a
    /// time, so that the caller can gather new messages before the next one.
    fn write(&self, output: &mut LinkOutput, reader: &mut FileLogReader) -> io::Result<()> {
        if let Some(append) = output.stored.take() {
            self.read_entries(output, reader, *append);
        }
        output.put_pieces();
        if let Some(meta) = output.snapshot_wanted.take() {
            self.open_snapshot(output, meta);
        }
        // End a transfer whose file must be deleted. The peer gets the newest snapshot instead.
        if output
            .snapshot
            .take_if(|(_, snapshot)| {
                self.shared.files.snapshots().must_end_transfer(snapshot.meta())
            })
            .is_some()
        {
            let peer = self.peer;
            let warning = format!("The disk needs the space of the snapshot that {peer} receives");
            self.shared.log_limiter.warn(&warning);
            self.snapshot_ended(false);
        }
        if let Some((term, snapshot)) = &mut output.snapshot {
            match snapshot.next(*term)? {
                Some(chunk) => {
                    let sent = &self.shared.repair.counters.catch_up_sent_bytes;
                    sent.fetch_add(chunk.data.len() as u64, Ordering::Relaxed);
                    encode_chunk(&chunk, &mut output.out);
                }
                None => {
                    if let Some(error) = snapshot.failure() {
                        let warning =
                            format!("Cannot send the snapshot, and will write it anew: {error}");
                        self.shared.log_limiter.warn(&warning);
                    }
                    let is_damaged = snapshot.failure().is_some();
                    output.snapshot = None;
                    if is_damaged {
                        self.shared.core.step([Input::SnapshotUnreadable(self.peer)]);
                    } else {
                        self.snapshot_ended(true);
                    }
                }
            }
        }
        output.write(|pause| pause < WRITE_TIMEOUT && !self.is_stale())
    }

    fn read_entries(
        &self,
        output: &mut LinkOutput,
        reader: &mut FileLogReader,
        append: StoredAppend,
    ) {
        match reader.read(append.entries) {
            Ok(entries) => output.put(Pull::Message(append.complete(entries))),
            Err(error) => {
                let peer = self.peer;
                let warning =
                    format!("Cannot read the log for {peer}, which gets a snapshot: {error}");
                self.shared.log_limiter.warn(&warning);
                self.shared.core.step([Input::EntriesUnreadable(append.entries.last)]);
            }
        }
    }

    fn open_snapshot(&self, output: &mut LinkOutput, meta: SnapshotMeta) {
        match self.shared.files.snapshots().open_to_send(meta, OutgoingSnapshot::CHUNK_BYTES) {
            Ok(snapshot) => {
                let (index, peer) = (meta.index, self.peer);
                log::info!(target: "NodeSync", "Sending the snapshot at index {index} to {peer}");
                output.snapshot = Some((self.shared.core.status().term, snapshot));
            }
            Err(error) => {
                // A newer snapshot has replaced this one since it was pulled. When the replica
                // learns that the sending has failed, it asks for the newer one.
                log::debug!(target: "NodeSync", "Cannot send a snapshot: {error}");
                self.snapshot_ended(false);
            }
        }
    }

    /// Reports the end of a snapshot to the replica. Stepping the core with the output locked
    /// follows the lock order.
    fn snapshot_ended(&self, sent: bool) {
        self.shared.core.step([Input::SnapshotSent { to: self.peer, sent }]);
    }
}
