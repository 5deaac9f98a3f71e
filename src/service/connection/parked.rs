//! A whole connection takes some kilobytes before it has allocated anything. The workers of a job
//! queue are blocked in BLPOP nearly all the time, and there may be ten thousand of them. So a
//! blocked connection is *parked*: it keeps only the state that outlasts its wait.

use std::mem;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_protocol::Protocol;
use nodesync_protocol::connection::parked::ParkedConn;

use super::input::RequestReader;
use super::runs::reply_sizes::ValueSize;
use super::transaction::watched::Watched;
use super::waits::Wait;
use super::waits::popping::PopWait;
use super::{AnswerUse, Connection, InFlight};

/// A [`Connection`] after [`Next::WaitWhileOpen`](super::Next::WaitWhileOpen).
pub struct ParkedConnection {
    state: ParkedConn,
    pop: Box<PopWait>,
    answer_use: AnswerUse,
    /// Set if later requests have arrived, or the reader has other state.
    reader: Option<Box<RequestReader>>,
    watched: Option<Box<Watched>>,
    value_size: Option<ValueSize>,
    jobs: u64,
    request_timeout: Duration,
    launched: Now,
    is_by_hand: bool,
    has_stamped: bool,
    has_polled_in_vain: bool,
}

impl Connection {
    /// Moves the state out of a connection that only waits in the queues of keys. What stays behind
    /// is of no further use. `None` if the connection has other work, and then it is unchanged.
    pub fn park(&mut self) -> Option<ParkedConnection> {
        let is_busy = self.transaction.is_open() || self.long.has_permit() || !self.is_at_rest();
        if !self.is_blocked_on_keys() || is_busy || !self.state.may_park() {
            return None;
        }
        self.fit_buffers();
        let Wait::Pop(pop) = mem::take(&mut self.wait) else {
            unreachable!("only a pop is blocked on keys");
        };
        // `forwarded_stamp_end`, `index_checks` and `has_found_level` only spare requests a wait.
        let needs_reader = !self.reader.is_empty() || self.profile().protocol == Protocol::Line;
        let watched = mem::take(&mut self.transaction.watched);
        Some(ParkedConnection {
            state: self.state.park(),
            pop,
            answer_use: self.answer_use,
            reader: needs_reader.then(|| Box::new(mem::take(&mut self.reader))),
            // Epochs only tell the transactions in flight apart, and there are none.
            watched: (!watched.is_empty()).then(|| Box::new(watched)),
            value_size: self.runs.value_size.clone(),
            jobs: self.runs.jobs,
            request_timeout: self.request_timeout,
            launched: self.launched,
            is_by_hand: self.is_by_hand,
            has_stamped: self.has_stamped,
            has_polled_in_vain: self.has_polled_in_vain,
        })
    }

    /// True if no request is in flight or about to be sent, and no reply is owed or unwritten. The
    /// connection may still wait for the answer to a request to the node.
    pub(super) fn is_at_rest(&self) -> bool {
        let resends = self.retry.is_some() || self.refused.is_some() || self.loads.is_some();
        let is_reading = self.read_tasks.is_some() || self.memory_place.is_waiting();
        let is_tracking = !self.uncached.is_empty() || self.own_changes.is_some();
        let owes_replies = self.runs.owes_replies() || !self.responder.is_idle();
        let is_sending = self.in_flight() != InFlight::Nothing;
        !resends && !is_reading && !is_tracking && !owes_replies && !is_sending
    }
}

impl ParkedConnection {
    /// The memory that it points to, with its entries in the queues of keys.
    pub fn own_bytes(&self) -> usize {
        let reader = self.reader.as_deref().map_or(0, |own| size_of_val(own) + own.own_bytes());
        let watched = self.watched.as_deref().map_or(0, |keys| size_of_val(keys) + keys.bytes());
        self.state.own_bytes() + reader + watched + self.pop.own_bytes()
    }

    /// The connection, which waits for the same element.
    pub fn unpark(self) -> Connection {
        let mut connection = Connection::with_state(self.state.unpark(), self.request_timeout);
        connection.wait = Wait::Pop(self.pop);
        connection.answer_use = self.answer_use;
        connection.reader = self.reader.map(|reader| *reader).unwrap_or_default();
        connection.transaction.watched = self.watched.map(|keys| *keys).unwrap_or_default();
        connection.runs.value_size = self.value_size;
        connection.runs.jobs = self.jobs;
        connection.launched = self.launched;
        connection.is_by_hand = self.is_by_hand;
        connection.has_stamped = self.has_stamped;
        connection.has_polled_in_vain = self.has_polled_in_vain;
        connection
    }
}
