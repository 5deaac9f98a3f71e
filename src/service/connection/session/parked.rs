//! A session without its buffers and queues, for a client that may be blocked for hours.
//!
//! A whole session takes some kilobytes before it has allocated anything. A queue's workers are
//! blocked nearly all the time, and there may be ten thousand of them.

use std::mem;
use std::sync::Arc;

use nodesync_commands::table::ReplyShape;
use nodesync_protocol::connection::parked::ParkedConn;
use nodesync_protocol::connection::state::ConnState;
use nodesync_protocol::framing::Protocol;

use super::reply_sizes::ValueSize;
use super::request_reader::RequestReader;
use super::run_queue::RunQueue;
use super::transaction::Transaction;
use super::watched::Watched;
use super::{InProgress, Session};

/// A [`Session`] that waits for the answer to a question, and has nothing else to do.
pub struct ParkedSession {
    conn: ParkedConn,
    /// The shape of the awaited reply.
    shape: ReplyShape,
    /// Set if later requests have arrived, or the reader has other state.
    reader: Option<Box<RequestReader>>,
    watched: Option<Box<Watched>>,
    value_size: Option<ValueSize>,
    jobs: u64,
    is_by_hand: bool,
}

impl Session {
    /// True if no reply is owed or unwritten, except the one to a question in progress.
    pub fn is_at_rest(&self) -> bool {
        !self.runs.owes_replies() && self.responder.is_idle()
    }

    /// Moves the state out of a session that only waits for the answer to its question. What stays
    /// behind is of no further use. `None` if the session has other work, and then it is unchanged.
    pub fn park(&mut self) -> Option<ParkedSession> {
        let InProgress::Ask(shape) = self.in_progress else { return None };
        let is_busy = self.transaction.is_open() || self.long.has_permit() || !self.is_at_rest();
        if is_busy || !self.conn.may_park() {
            return None;
        }
        self.fit_buffers();
        // The router, the checks of indexes and the found level only spare later requests a wait.
        let needs_reader = !self.reader.is_empty() || self.conn.profile.protocol == Protocol::Line;
        let watched = self.transaction.take_watched();
        let (value_size, jobs) = self.runs.lasting_state();
        Some(ParkedSession {
            conn: self.conn.park(),
            shape,
            reader: needs_reader.then(|| Box::new(mem::take(&mut self.reader))),
            // Epochs only tell the transactions in flight apart, and there are none.
            watched: (!watched.is_empty()).then(|| Box::new(watched)),
            value_size,
            jobs,
            is_by_hand: self.is_by_hand,
        })
    }

    /// A new session that keeps alive all that this one shares with its node.
    pub fn empty_twin(&self) -> Session {
        let mut conn = ConnState::without_user(self.conn.id, Arc::clone(&self.conn.server_info));
        conn.profile.user = self.conn.profile.user.clone();
        let (value_size, jobs) = self.runs.lasting_state();
        Session { runs: RunQueue::resumed(value_size, jobs), ..Session::of(conn) }
    }
}

impl ParkedSession {
    /// The memory that it points to.
    pub fn own_bytes(&self) -> usize {
        let reader = self.reader.as_deref().map_or(0, |it| size_of_val(it) + it.own_bytes());
        let watched = self.watched.as_deref().map_or(0, |it| size_of_val(it) + it.bytes());
        self.conn.own_bytes() + reader + watched
    }

    /// The session, which waits for the same answer.
    pub fn unpark(self) -> Session {
        Session {
            reader: self.reader.map(|reader| *reader).unwrap_or_default(),
            transaction: Transaction::watching(self.watched.map(|it| *it).unwrap_or_default()),
            runs: RunQueue::resumed(self.value_size, self.jobs),
            in_progress: InProgress::Ask(self.shape),
            is_by_hand: self.is_by_hand,
            ..Session::of(self.conn.unpark())
        }
    }
}
