//! Long requests of many clients could exhaust the node's memory. So a long request or transaction
//! needs a *permit*: a reservation of *working memory*, the node's budget for requests and replies.
//!
//! The connection gets the permit before it reads more bytes, and holds it until the answer comes.
//! While the connection waits for a permit, TCP's flow control holds the client back. A request
//! that can never fit is dropped with an error.

use std::task::Waker;

use nodesync_base::clock::Now;
use nodesync_base::types::{ARGUMENT_BYTES, Consistency, REQUEST_COPIES, Reserved, Shortage};
use nodesync_commands::table::Reply;
use nodesync_protocol::command::{calls, calls_restore};
use nodesync_protocol::server::long_requests::RequestPermit;

use super::RequestStatus;
use crate::connection::Connection;
use crate::connection::input::RequestReader;

/// A request renews its reservation after this many new bytes. So a header that only announces a
/// length reserves nothing, and a client that only trickles loses its place in the queue.
const STEP_BYTES: usize = 64 << 10;

/// A request is huge if it exceeds the working memory divided by this.
const HUGE_PARTS: usize = 4;

/// The copies of a request besides the log entry and the value: a follower keeps its proposal, and
/// XADD or EXPIRE copies again.
const FURTHER_COPIES: usize = 2;

/// An eventual write is also in the overlay of uncommitted writes, and a command on its key copies
/// the value from there.
const FURTHER_EVENTUAL_COPIES: usize = FURTHER_COPIES + 2;

const TOO_LONG: &str = "OOM the request does not fit into working memory: send it in parts";
pub(crate) const IN_USE: &str =
    "TRYAGAIN other requests hold the working memory: the command was not done";

/// The working memory of a connection's long request. An open transaction and the incomplete
/// request after it count as one.
///
/// Invariant: a long request is read only while it has a permit. The permit is renewed whenever the
/// request has grown by [`STEP_BYTES`].
#[derive(Debug, Default)]
pub(crate) struct LongRequest {
    /// True if the connection must check for a long request even while the input buffer is small.
    is_possible: bool,
    permit: Option<RequestPermit>,
    /// The known length of the request when it last got memory, and the bytes that had arrived.
    admitted_len: usize,
    arrived_len: usize,
    decoding: Option<Box<DecodingWait>>,
    /// The memory of the eventual writes that a proposal takes along, however short its request is.
    merges: Option<Box<Reserved>>,
}

/// The wait of a complete RESTORE for the memory to decode its payload. The payload may be
/// compressed, so only an attempt shows how much memory it needs. The request stays in the input
/// meanwhile.
#[derive(Debug, Default)]
pub struct DecodingWait {
    /// Set by a failed attempt. The wait for memory clears it to allow the next attempt.
    pub shortage: Option<Shortage>,
    /// The deadline for all attempts together.
    pub until: Option<Now>,
    /// True if the next attempt is the last.
    pub is_overdue: bool,
}

/// A request that has begun to arrive, together with its open transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Upload {
    /// The expected length in bytes.
    pub len: usize,
    /// The number of those bytes that have arrived.
    pub arrived_len: usize,
}

/// The size of a request so far.
#[derive(Clone, Copy)]
struct RequestSize {
    /// The length that the request's headers have announced so far.
    known_len: usize,
    arrived_len: usize,
    /// The working memory that the request needs.
    memory: usize,
}

/// Whether the connection may read more of a request.
pub(super) enum MemoryAdmission {
    Granted,
    /// The request must wait for memory.
    Delayed,
    /// The request is dropped with an error.
    Refused,
}

impl LongRequest {
    /// True if the input or the open transaction may be long.
    #[inline]
    pub fn is_possible(&self, reader: &RequestReader) -> bool {
        self.is_possible || reader.input.is_large()
    }

    /// Notes that a command is queued in a transaction, which may grow long while the input stays
    /// small.
    #[inline]
    pub fn note_queued(&mut self) {
        self.is_possible = true;
    }

    /// Notes that a request is queued or refused. The next request must not inherit its deadline.
    #[inline]
    pub fn end_decoding_wait(&mut self) {
        self.decoding = None;
    }

    /// The wait of a complete request for the memory to decode it.
    pub fn decoding_wait(&mut self) -> Option<&mut DecodingWait> {
        self.decoding.as_deref_mut()
    }

    /// True if the request has a place in the node's queue for working memory.
    pub fn has_permit(&self) -> bool {
        self.permit.is_some()
    }

    /// The working memory that the request holds.
    pub fn reserved_bytes(&self) -> usize {
        self.permit.as_ref().map_or(0, RequestPermit::reserved_bytes)
    }

    /// Keeps the reservation of a proposal's merges until the request is answered.
    pub fn hold_merges(&mut self, reserved: Reserved) {
        self.merges = Some(Box::new(reserved));
    }

    /// Frees the working memory, because the request is answered or dropped.
    #[inline]
    pub fn release(&mut self) {
        self.permit = None;
        self.merges = None;
    }
}

impl Connection {
    /// The incomplete request of a client that has all its replies. `None` if the request has a
    /// permit for working memory.
    pub fn upload(&self) -> Option<Upload> {
        let missing_len = self.reader.expected_len().saturating_sub(self.reader.len());
        let arrived_len = self.transaction.queued_bytes() + self.reader.len();
        let len = arrived_len + missing_len;
        (!self.long.has_permit()).then_some(Upload { len, arrived_len })
    }

    /// The working memory that the received requests would reserve as one long request, or that a
    /// request in flight has reserved.
    pub(crate) fn request_estimate(&self) -> usize {
        /// The shortest word in RESP is `$0\r\n\r\n`.
        const WORD_LEN_MIN: usize = 6;
        let unparsed_len = self.reader.len().saturating_sub(self.reader.announced_len());
        let unparsed =
            REQUEST_COPIES * unparsed_len + ARGUMENT_BYTES * (unparsed_len / WORD_LEN_MIN);
        let received = self.request_size().memory + unparsed;
        received.max(self.long.reserved_bytes())
    }

    /// The size of the open transaction and the incomplete request.
    fn request_size(&self) -> RequestSize {
        let known_len = self.transaction.queued_len() + self.reader.announced_len();
        let words = self.reader.word_count() + self.transaction.queued().unwrap_or(0);
        RequestSize {
            known_len,
            arrived_len: self.transaction.queued_len() + self.reader.len(),
            memory: REQUEST_COPIES * known_len + ARGUMENT_BYTES * words,
        }
    }

    /// Reserves the memory for the request so far. False if the request must wait for `waker`.
    pub(crate) fn reserve_request(&mut self, waker: &Waker) -> bool {
        let size = self.request_size();
        let limits = &self.state.server_info.limits;
        let needed = self.reader.announced_len();
        // An estimate may be far too high, so it is capped, and never leads to OOM.
        let estimate = self.reader.expected_len().min(limits.working_memory.max() / 2);
        let bytes = size.memory + REQUEST_COPIES * estimate.saturating_sub(needed);
        let permit = self.long.permit.get_or_insert_with(|| limits.long_requests.permit());
        if !permit.grow_to(bytes, &limits.working_memory, waker) {
            return false;
        }
        permit.note_allocated(size.arrived_len);
        // RESTORE reserves its memory itself, and would wait for this reservation.
        if calls_restore(self.reader.request()) {
            permit.release_memory();
        }
        self.reader.input.reserve(needed.max(estimate));
        self.long.admitted_len = size.known_len;
        self.long.arrived_len = size.arrived_len;
        true
    }

    /// Refuses a long request, because it has waited too long.
    pub(crate) fn give_up_request(&mut self) {
        self.drop_request(IN_USE);
    }

    /// Lets the first request in the input wait for the memory to decode it, or refuses it.
    #[cold]
    pub(super) fn await_decoding(&mut self, len: usize) -> RequestStatus {
        // Earlier runs may hold that memory.
        if self.runs.owes_replies() {
            return RequestStatus::NotYet;
        }
        let memory = &self.state.server_info.limits.working_memory;
        if self.long.decoding.take_if(|wait| wait.is_overdue).is_some() {
            return self.refuse_request(len, Reply::error(memory.name_holder(IN_USE)));
        }
        let shortage = Shortage::after_attempt(memory, memory.free());
        self.long.decoding.get_or_insert_default().shortage = Some(shortage);
        self.long.is_possible = true;
        // An open transaction may still grow, so it keeps its place in the queue for memory.
        if let Some(permit) = self.long.permit.as_mut().filter(|_| !self.transaction.is_open()) {
            permit.step_aside();
        }
        RequestStatus::NotYet
    }

    /// Decides whether the connection may launch its run or read more bytes. Drops a refused
    /// request.
    #[cold]
    pub(super) fn admit_long_request(&mut self) -> MemoryAdmission {
        // If the latest attempt to decode has found no shortage, its request is over.
        self.long.decoding.take_if(|wait| wait.shortage.is_none());
        if self.long.decoding.is_some() {
            return MemoryAdmission::Delayed;
        }
        self.reader.input.release();
        if !self.run().is_empty() {
            // The run is launched, so the input need not keep the bytes of its request.
            if let Some(permit) = &mut self.long.permit {
                permit.launch();
                self.reader.input.release_consumed();
            }
            return MemoryAdmission::Granted;
        }
        let size = self.request_size();
        let is_long = size.arrived_len.min(size.known_len) >= STEP_BYTES
            && size.memory > self.limits().working_memory.small_bytes();
        if self.long.admitted_len > 0 && (!self.long.has_permit() || !is_long) {
            // The previous long request is over. Free its buffers, because the client may stay
            // silent.
            self.reader.trim();
            self.long = LongRequest::default();
        }
        self.long.is_possible = is_long || self.transaction.is_open();
        if !is_long {
            return MemoryAdmission::Granted;
        }
        let too_long = self.is_too_long(size).then_some(TOO_LONG);
        if let Some(reason) = too_long.or(self.transaction.dropped_for()) {
            self.drop_request(reason);
            return MemoryAdmission::Refused;
        }
        let has_grown = size.known_len >= self.long.admitted_len + STEP_BYTES
            || size.arrived_len.abs_diff(self.long.arrived_len) >= STEP_BYTES;
        // `waits/admission.rs` gets the first permit, because the request may have to wait for the
        // log too. It also repeats a reservation that fails here, with the client's waker.
        if !self.long.has_permit() || has_grown && !self.reserve_request(Waker::noop()) {
            return MemoryAdmission::Delayed;
        }
        MemoryAdmission::Granted
    }

    /// True if no wait would give the request its memory.
    fn is_too_long(&self, size: RequestSize) -> bool {
        let memory = &self.limits().working_memory;
        // The received bytes are freed before the store makes its copy.
        let peak = size.memory - size.known_len;
        // Until this request is admitted, earlier requests hold the memory that it will get.
        let is_admitted = self.long.admitted_len > 0;
        // An admitted request has the block for its bytes already.
        let missing = if is_admitted { peak - size.known_len } else { peak };
        if is_admitted && self.lacks_memory_for_copies(missing) {
            return true;
        }
        // A request within the bound is never refused: it may be a deletion that frees memory.
        let bound = if is_admitted { memory.negligible_bytes() } else { memory.max_with_spare() };
        // The pool counts the received bytes as another request's, which would free them. Add them
        // back.
        let received = self.long.reserved_bytes().min(self.long.arrived_len);
        peak > bound && !memory.fits_alone(missing + received)
    }

    /// True if the request is huge, and the process lacks the memory for all its possible copies.
    /// The check comes this early because a committed entry cannot be refused.
    fn lacks_memory_for_copies(&self, missing: usize) -> bool {
        let memory = &self.limits().working_memory;
        let len = self.reader.announced_len();
        if len <= memory.max() / HUGE_PARTS {
            return false;
        }
        let is_eventual = self.profile().consistency == Consistency::Eventual
            || self.reader.word_count() > 0 && self.reader.request().is(0, "with");
        let copies = if is_eventual { FURTHER_EVENTUAL_COPIES } else { FURTHER_COPIES };
        // The allocator rounds each copy up.
        !memory.may_overdraw(missing + copies * (len + len / 8))
    }

    /// Refuses the complete request in the input, if the process has no memory for its copy now.
    /// Unread replies, the log or a snapshot may have taken what its permit had promised.
    #[cold]
    pub(super) fn refuse_without_copy(&mut self, len: usize) -> Option<RequestStatus> {
        let is_exec = self.transaction.is_open() && calls(self.reader.request(), "exec");
        let copied_len = if is_exec { self.transaction.queued_len() } else { len };
        let memory = &self.state.server_info.limits.working_memory;
        if copied_len <= memory.negligible_bytes() || memory.may_overdraw(copied_len) {
            return None;
        }
        let reply = Reply::error(memory.name_holder(IN_USE));
        Some(self.refuse_request(len, reply))
    }

    /// Frees the transaction and the incomplete request. Their remaining bytes are read and
    /// dropped.
    fn drop_request(&mut self, reason: &'static str) {
        self.long.release();
        // A short request after MULTI may be EXEC itself, which must end the transaction.
        let is_short = self.transaction.is_open() && self.reader.announced_len() < STEP_BYTES;
        self.transaction.drop_queued(reason);
        if !is_short && let Some((parsed_len, rest)) = self.reader.rest() {
            let memory = &self.state.server_info.limits.working_memory;
            let text = if reason == IN_USE { memory.name_holder(reason) } else { reason.into() };
            self.skip_request(parsed_len, rest, Reply::error(text));
        }
    }
}
