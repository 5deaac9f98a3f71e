//! Nodes of different Raft groups talk by *calls*: numbered requests, each with one response. This
//! file keeps the TCP streams, or *links*, that carry them. A node has one link to each node that
//! it calls, made at the first call, and one from each node that calls it.
//!
//! One thread serves all links, so no link ever blocks. In each *turn* of its event loop the thread
//! reads a bounded amount from each link, and turns whole frames into [`GroupInput`]s.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind, Read, Write};
use std::mem;
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use mio::event::Event;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use nodesync_base::types::Consumer;
use nodesync_client::tls::{Tls, Wire};
use nodesync_groups::{Addressed, GroupInput, LinkId, LongCall, LongCalls};
use nodesync_raft::wire::calls::{FrameHead, put_frame, put_head, take_frame};
use nodesync_raft::wire::handshake::Secret;

use crate::peers::group_handshake;
use crate::state::groups_thread::{LinkNews, Linked};
use crate::state::shared::Shared;

/// With this many bytes waiting, a link takes no further call, and reads none either.
const BACKLOG_BYTES_MAX: usize = 64 << 20;

/// Frames are copied into a link's output only up to this length. So the links to the members of a
/// stalled group share the bytes of their calls, and many responses need no long block, which a
/// node with full memory lacks.
const COPIED_BYTES: usize = 1 << 20;

/// A link is closed if its other end owes a response, or takes no byte, for this long.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The most bytes that are read from one link in a turn. A longer incoming call is *long*: its link
/// is not read until the call is admitted to the node's budget of working memory.
const TURN_BYTES: usize = 1 << 20;

/// Buffers of this length are kept while they are empty.
const BUFFER_BYTES: usize = 64 << 10;

/// The links of a node.
pub struct GroupLinks {
    registry: Registry,
    /// The open links. No link number is used twice, so a late response cannot reach another
    /// caller.
    open: BTreeMap<LinkId, Link>,
    last_way: LinkId,
    /// The links that this node has dialled.
    dialled: BTreeMap<String, LinkId>,
    /// The addresses that are being dialled, and the calls that wait for them.
    dialling: BTreeMap<String, Vec<(u64, Bytes)>>,
    readable: BTreeSet<LinkId>,
    /// The links with new output, or whose socket has new space for output.
    writable: BTreeSet<LinkId>,
    buffer: Box<[u8]>,
    long_calls: LongCalls,
    /// The revision of the peer secrets at which all open links were valid.
    checked_secrets: Option<u64>,
    /// The calls, responses and failures that the thread has yet to process.
    pub inputs: Vec<GroupInput>,
}

struct Link {
    stream: TcpStream,
    tls: Option<Tls>,
    secret: Secret,
    /// The address of the other end, if this node has dialled the link.
    address: Option<String>,
    input: BytesMut,
    /// The number of bytes that are still to come of a frame that is dropped.
    skipped_len: usize,
    output: BytesMut,
    /// The rest of the last frame in `output`.
    uncopied: Bytes,
    /// The frames that follow `uncopied`, with their numbers. There are none while `output` is
    /// empty.
    queued: VecDeque<(u64, Bytes)>,
    queued_bytes: usize,
    /// The number of calls without a response.
    open_calls: usize,
    /// True while the rest of an admitted long call has not come.
    awaits_long_call: bool,
    /// The latest moment at which the other end owed nothing, or has sent or taken a byte.
    heard_at: Instant,
    has_hung_up: bool,
}

impl GroupLinks {
    /// No links yet. Their events will come to this registry, under their [`LinkId`].
    pub fn new(registry: Registry) -> GroupLinks {
        let (open, dialled, dialling, readable, writable, long_calls, inputs) = Default::default();
        let buffer = vec![0; BUFFER_BYTES].into();
        GroupLinks {
            registry,
            open,
            last_way: 0,
            dialled,
            dialling,
            readable,
            writable,
            buffer,
            long_calls,
            checked_secrets: None,
            inputs,
        }
    }

    /// Takes the result of a handshake.
    pub fn take(&mut self, shared: &Shared, news: LinkNews) {
        match news {
            LinkNews::Accepted(linked) => {
                if let Err(error) = self.add(linked, None) {
                    shared.log_limiter.warn(&format!("Cannot serve another group: {error}"));
                }
            }
            LinkNews::Dialled(address, linked) => {
                let calls = self.dialling.remove(&address).unwrap_or_default();
                match linked.and_then(|linked| self.add(linked, Some(address.clone()))) {
                    Ok(link_id) => calls
                        .iter()
                        .for_each(|(number, bytes)| self.put_call(link_id, *number, bytes)),
                    Err(error) => {
                        // A node that is down is reported by its own group, so log only refusals.
                        if matches!(
                            error.kind(),
                            ErrorKind::PermissionDenied | ErrorKind::InvalidData
                        ) {
                            shared.log_limiter.warn(&format!("No calls to {address}: {error}"));
                        }
                        self.inputs
                            .extend(calls.iter().map(|(number, _)| GroupInput::Unsent(*number)));
                    }
                }
            }
        }
    }

    fn add(&mut self, linked: Linked, address: Option<String>) -> io::Result<LinkId> {
        let Linked { stream, tls, secret } = linked;
        // The link's secret may have been withdrawn since the handshake.
        self.checked_secrets = None;
        stream.set_nonblocking(true)?;
        let (mut stream, link_id) = (TcpStream::from_std(stream), self.last_way + 1);
        let both = Interest::READABLE | Interest::WRITABLE;
        self.registry.register(&mut stream, Token(link_id as usize), both)?;
        self.last_way = link_id;
        self.dialled.extend(address.clone().map(|address| (address, link_id)));
        let (input, output, queued, queued_bytes, open_calls, has_hung_up) = Default::default();
        let heard_at = Instant::now();
        let link = Link {
            stream,
            tls,
            secret,
            address,
            input,
            skipped_len: 0,
            output,
            uncopied: Bytes::new(),
            queued,
            queued_bytes,
            open_calls,
            awaits_long_call: false,
            heard_at,
            has_hung_up,
        };
        self.open.insert(link_id, link);
        // TLS may hold bytes that came with the handshake.
        self.readable.insert(link_id);
        Ok(link_id)
    }

    /// Sends a call to the node at `address`, and dials that node first if there is no link.
    pub fn call(&mut self, shared: &Arc<Shared>, address: &str, number: u64, bytes: Bytes) {
        if let Some(link_id) = self.dialled.get(address) {
            return self.put_call(*link_id, number, &bytes);
        }
        if !self.dialling.contains_key(address) {
            group_handshake::dial(shared, address);
        }
        self.dialling.entry(address.to_owned()).or_default().push((number, bytes));
    }

    fn put_call(&mut self, link_id: LinkId, number: u64, bytes: &Bytes) {
        match self.open.get_mut(&link_id).filter(|link| link.has_capacity()) {
            None => self.inputs.push(GroupInput::Unsent(number)),
            Some(link) => {
                link.put(number, bytes);
                link.open_calls += 1;
                self.writable.insert(link_id);
            }
        }
    }

    /// Sends the response to a call on the link that has brought the call, if that link is still
    /// open.
    pub fn respond(&mut self, link_id: LinkId, number: u64, bytes: &Bytes) {
        self.long_calls.end(link_id, number);
        if let Some(link) = self.open.get_mut(&link_id) {
            link.put(number, bytes);
            self.writable.insert(link_id);
        }
    }

    /// Records a readiness event of a link's socket.
    pub fn note(&mut self, event: &Event) {
        let link_id = event.token().0 as LinkId;
        let Some(link) = self.open.get_mut(&link_id) else { return };
        link.has_hung_up |= event.is_read_closed() || event.is_error();
        if event.is_readable() || link.has_hung_up {
            self.readable.insert(link_id);
        }
        if event.is_writable() && link.has_output() {
            self.writable.insert(link_id);
        }
    }

    /// The number of descriptors that the links hold.
    pub fn count(&self) -> usize {
        self.open.len() + self.dialling.len()
    }

    /// True if a turn has work without a further event.
    pub fn have_work(&self) -> bool {
        !self.inputs.is_empty() || self.readable.iter().any(|link_id| self.may_read(*link_id))
    }

    fn may_read(&self, link_id: LinkId) -> bool {
        self.open.get(&link_id).is_some_and(Link::may_read) && !self.long_calls.holds_up(link_id)
    }

    /// Closes the links whose secret has been withdrawn. The next call dials again.
    fn close_withdrawn(&mut self, shared: &Shared) {
        let revision = shared.credentials.peer_secrets().revision();
        if self.checked_secrets.replace(revision) == Some(revision) {
            return;
        }
        for link_id in Vec::from_iter(self.open.keys().copied()) {
            if let Err(error) = shared.credentials.peer_secrets().check(&self.open[&link_id].secret)
            {
                self.close(shared, link_id, &error);
            }
        }
    }

    /// Reads from the links that have bytes.
    pub fn read(&mut self, shared: &Shared) {
        self.close_withdrawn(shared);
        for link_id in self.readable.clone() {
            let may_read = self.may_read(link_id);
            let Some(link) = self.open.get_mut(&link_id).filter(|_| may_read) else {
                continue;
            };
            let has_more = link.read(&mut self.buffer);
            let taken = link.take_frames(link_id, shared.frame_bytes_max(), &mut self.inputs);
            if link.address.is_none()
                && let Some(FrameHead { number, frame_len }) =
                    FrameHead::of(&link.input).filter(|head| head.frame_len > TURN_BYTES)
            {
                self.long_calls.announce(LongCall { link_id, number, len: frame_len });
            }
            match taken.and(has_more) {
                Ok(true) => {}
                Ok(false) => _ = self.readable.remove(&link_id),
                Err(error) => self.close(shared, link_id, &error),
            }
        }
    }

    /// Writes as much as the sockets take, and closes the links that have fallen silent.
    pub fn write(&mut self, shared: &Shared) {
        while let Some(link_id) = self.writable.pop_first() {
            if let Some(Err(error)) = self.open.get_mut(&link_id).map(Link::write) {
                self.close(shared, link_id, &error);
            }
        }
        let now = Instant::now();
        let is_silent = |link: &Link| link.is_owed() && now - link.heard_at > SILENCE_MAX;
        while let Some((link_id, _)) = self.open.iter().find(|(_, link)| is_silent(link)) {
            self.close(shared, *link_id, &ErrorKind::TimedOut.into());
        }
    }

    /// Resumes reading on the links whose long calls have got their working memory.
    pub fn admit_long_calls(&mut self, shared: &Shared, waker: &Waker) {
        let memory = shared.store.working_memory();
        while let Some(LongCall { link_id, number, len }) = self.long_calls.admit(memory, waker) {
            let Some(link) = self.open.get_mut(&link_id) else { continue };
            // `admit` lets one call pass without free memory. A publication may be lost instead.
            if Addressed::brings_publications(&link.input[FrameHead::LEN..])
                && memory.try_overdraw(Consumer::Call, len).is_none()
            {
                link.skip_frame(len);
                // A call without content is refused, so its caller goes on with the next one.
                self.inputs.push(GroupInput::Call { link_id, number, bytes: Bytes::new() });
                continue;
            }
            // Allocate exactly, because a buffer that grows by itself would double. The last turn
            // reads beyond the frame.
            let mut input: Vec<u8> = Vec::new();
            if input.try_reserve_exact(len + TURN_BYTES).is_err() {
                // Under `ulimit` a long block may not fit. The caller then asks another member.
                self.close(shared, link_id, &ErrorKind::OutOfMemory.into());
                continue;
            }
            input.extend_from_slice(&link.input);
            let input = BytesMut::from(Bytes::from(input));
            (link.input, link.awaits_long_call, link.heard_at) = (input, true, Instant::now());
        }
    }

    fn close(&mut self, shared: &Shared, link_id: LinkId, error: &io::Error) {
        self.long_calls.close(link_id);
        let Some(mut link) = self.open.remove(&link_id) else { return };
        let _ = self.registry.deregister(&mut link.stream);
        self.readable.remove(&link_id);
        if error.kind() == ErrorKind::InvalidData {
            shared.log_limiter.warn(&format!("A link between groups is closed: {error}"));
        }
        if let Some(address) = link.address {
            self.dialled.remove(&address);
            self.inputs.push(GroupInput::LinkLost(address));
        }
    }
}

impl Link {
    fn has_output(&self) -> bool {
        // TLS may hold records that the socket has not taken.
        !self.output.is_empty() || self.tls.is_some()
    }

    /// True while the other end owes a response or the rest of a call, or has output to take.
    fn is_owed(&self) -> bool {
        self.open_calls > 0 || self.awaits_long_call || !self.output.is_empty()
    }

    /// Back pressure: a caller that takes no responses gets no further call served.
    fn may_read(&self) -> bool {
        self.address.is_some() || self.has_capacity()
    }

    fn put(&mut self, number: u64, bytes: &Bytes) {
        if !self.is_owed() {
            self.heard_at = Instant::now();
        }
        if self.output.len() + bytes.len() < COPIED_BYTES && self.queued_bytes == 0 {
            put_frame(number, bytes, &mut self.output);
        } else {
            self.queued_bytes += bytes.len();
            self.queued.push_back((number, bytes.clone()));
            self.refill();
        }
    }

    /// Copies queued bytes into the output, as far as they fit.
    fn refill(&mut self) {
        while self.output.len() < COPIED_BYTES {
            if self.uncopied.is_empty() {
                let Some((number, bytes)) = self.queued.pop_front() else { return };
                put_head(number, &bytes, &mut self.output);
                self.uncopied = bytes;
            }
            let len = self.uncopied.len().min(COPIED_BYTES / 2);
            self.output.extend_from_slice(&self.uncopied.split_to(len));
            self.queued_bytes -= len;
        }
    }

    fn has_capacity(&self) -> bool {
        self.output.len() + self.queued_bytes < BACKLOG_BYTES_MAX
    }

    /// Reads for one turn. True if there may be more.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<bool> {
        for _ in 0..TURN_BYTES / buffer.len() {
            match Wire::new(&self.stream, &mut self.tls).read(buffer) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(len) => {
                    let skipped = self.skipped_len.min(len);
                    self.skipped_len -= skipped;
                    self.input.extend_from_slice(&buffer[skipped..len]);
                    self.heard_at = Instant::now();
                    // A short read has emptied the socket, and the system reports new bytes.
                    if len < buffer.len() && self.tls.is_none() && !self.has_hung_up {
                        return Ok(false);
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// Drops the incomplete frame in the input, which has this length.
    fn skip_frame(&mut self, len: usize) {
        self.skipped_len = len - mem::take(&mut self.input).len();
    }

    fn take_frames(
        &mut self,
        link_id: LinkId,
        bytes_max: usize,
        inputs: &mut Vec<GroupInput>,
    ) -> io::Result<()> {
        let invalid = |error| io::Error::new(ErrorKind::InvalidData, error);
        while let Some((number, bytes)) = take_frame(&mut self.input, bytes_max).map_err(invalid)? {
            // The rest of the buffer would keep all of a long frame's memory alive.
            if bytes.len() > BUFFER_BYTES {
                self.input = BytesMut::from(&self.input[..]);
            }
            self.awaits_long_call = false;
            self.open_calls = self.open_calls.saturating_sub(1);
            inputs.push(match self.address {
                Some(_) => GroupInput::Response(number, bytes),
                None => GroupInput::Call { link_id, number, bytes },
            });
        }
        Ok(())
    }

    fn write(&mut self) -> io::Result<()> {
        let is_long = self.output.len() > BUFFER_BYTES;
        let written = loop {
            self.refill();
            let mut wire = Wire::new(&self.stream, &mut self.tls);
            if self.output.is_empty() {
                break wire.flush();
            }
            match wire.write(&self.output) {
                Ok(0) => break Err(ErrorKind::WriteZero.into()),
                Ok(len) => self.output.advance(len),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => break Err(error),
            }
            // The system accepts short calls even for a node that is gone, so only long output
            // proves life.
            if is_long {
                self.heard_at = Instant::now();
            }
        };
        if is_long && self.output.is_empty() {
            self.output = BytesMut::new();
        }
        written.or_else(|error| (error.kind() == ErrorKind::WouldBlock).then_some(()).ok_or(error))
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn calls_to_a_frozen_node_are_not_copied_and_arrive_in_order_later() {
        let (listener, poll) =
            (TcpListener::bind("127.0.0.1:0").unwrap(), mio::Poll::new().unwrap());
        let stream = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let mut links = GroupLinks::new(poll.registry().try_clone().unwrap());
        let linked = |stream| Linked { stream, tls: None, secret: "".into() };
        let caller = links.add(linked(stream), Some("callee".into())).unwrap();
        let callee = links.add(linked(listener.accept().unwrap().0), None).unwrap();
        let call = Bytes::from(vec![7; 2 * COPIED_BYTES + 1]);
        (0..20).for_each(|number| links.put_call(caller, number, &call));
        let [mut caller, mut callee] =
            [caller, callee].map(|link_id| links.open.remove(&link_id).unwrap());
        let mut inputs = Vec::new();
        while inputs.len() < 20 {
            assert!(caller.output.len() < 2 * COPIED_BYTES, "{} bytes", caller.output.len());
            caller.write().unwrap();
            assert!(
                caller.has_output() || caller.queued_bytes == 0,
                "no event would send the rest"
            );
            callee.read(&mut links.buffer).unwrap();
            callee.take_frames(0, usize::MAX, &mut inputs).unwrap();
        }
        for (input, expected) in inputs.into_iter().zip(0_u64..) {
            let GroupInput::Call { number, bytes, .. } = input else { panic!("no call") };
            assert!(number == expected && bytes == call, "call {expected}");
        }
    }
}
