//! Requests after a transaction in flight that changes the database.
//!
//! The session *guesses* that the transaction is executed, and reads on in the new database. The
//! transaction ends its run, and carries
//! [`KeyState::GUESSED`](nodesync_base::types::KeyState::GUESSED), so no later run takes effect
//! unless the guess is right. After a wrong guess the session *rewinds*: it drops the later runs,
//! and reads their requests again.

use std::collections::VecDeque;
use std::mem;

use nodesync_base::types::{Database, Key};

use super::deferred::Action;
use super::exec_reply::ExecReply;
use super::work::Work;
use super::{Session, Taken, WriteResults};
use crate::connection::calls::CallCount;

/// The guesses of a connection.
#[derive(Default)]
pub(super) struct Guesses {
    /// Oldest first.
    open: VecDeque<Guess>,
    /// True from the reply that refutes the oldest one until the session has rewound.
    pub must_rewind: bool,
    /// True if the latest such transaction has failed. Then the next one gets no guess, so that a
    /// pipeline of failures is not sent again after each.
    has_failed: bool,
}

struct Guess {
    /// The [`ExecReply::epoch`] of its transaction.
    epoch: u64,
    /// The database before that transaction.
    database: Database,
    /// The bytes that were read after it, up to the next guess.
    requests: Vec<u8>,
    /// The refusals among them. They count only once the guess is right.
    rejected: Vec<CallCount>,
}

impl Guesses {
    /// True if the next request is certainly read only once.
    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub fn own_bytes(&self) -> usize {
        self.open.iter().map(|it| it.requests.capacity() + size_of_val(&it.rejected[..])).sum()
    }
}

impl Session {
    /// True if the open transaction changes the database, and later requests may rely on that.
    pub(super) fn may_guess(&self) -> bool {
        let conn = &self.conn;
        conn.queued_database.is_some_and(|it| it != conn.profile.database)
            // A rewind needs the database before the transaction.
            && conn.selecting.is_empty()
            // Among groups the runs may need a compound, which has the same condition.
            && conn.mixes_scripts()
            && !self.transaction.is_barrier(conn)
            && !self.is_long()
            && !self.guesses.has_failed
            && self.guesses.open.len() < self.limits().guesses_max
    }

    /// Selects the database of the transaction that has just joined the run.
    pub(super) fn guess(&mut self, reply: &ExecReply, key: Key) {
        let (epoch, database) = (reply.epoch, self.conn.profile.database);
        let guess = Guess { epoch, database, requests: Vec::new(), rejected: Vec::new() };
        self.guesses.open.push_back(guess);
        reply.settle_database(true, &mut self.conn);
        self.run.end_with_guess(key);
    }

    /// Takes a request after a guess, and keeps all that a rewind needs.
    #[cold]
    pub(super) fn take_on_guess(&mut self) -> Taken {
        // The user has lost rights since the guess. A rewind could not take back a logged denial.
        if self.conn.is_limited {
            return Taken::NotYet;
        }
        let (mut count, unread) = (self.guesses.open.len(), self.input_len());
        let answered = self.conn.calls.answered.calls.len();
        let is_first = self.guesses.open[count - 1].requests.is_empty();
        let taken = self.take_request();
        let bytes = self.input.consumed(unread - self.input_len()).expect("no read came between");
        let open = &mut self.guesses.open;
        // No request depends on a guess that a SELECT follows at once.
        if is_first
            && self.conn.profile.last_command == "select"
            && self.run.last_deferred().is_some_and(|it| it.is_ok())
        {
            open.pop_back();
            count -= 1;
        }
        // Empty lines make no run, so no limit would count them.
        if count > 0 && !self.run.is_empty() {
            open[count - 1].requests.extend_from_slice(bytes);
            open[count - 1]
                .rejected
                .append(&mut self.conn.calls.answered.calls.split_off(answered));
        }
        taken
    }

    /// Decides the guess on a transaction, if it has one. `is_executed` is `None` after UNKNOWN.
    pub(super) fn settle_guess(&mut self, reply: &ExecReply, is_executed: Option<bool>) {
        if reply.selects.is_none() {
            return;
        }
        self.guesses.has_failed = is_executed != Some(true);
        // Later runs may have taken effect with an unknown transaction, and must not be repeated.
        let holds = is_executed.unwrap_or(self.later_runs() > 0);
        let Some(guess) = self.guesses.open.front_mut().filter(|it| it.epoch == reply.epoch) else {
            return;
        };
        if !holds {
            self.conn.select(guess.database);
            self.guesses.must_rewind = !self.others.is_empty();
        }
        if !self.guesses.must_rewind {
            self.conn.calls.answered.calls.append(&mut guess.rejected);
            self.guesses.open.pop_front();
        }
    }

    /// Returns to the state right after the transaction that has just had its reply.
    #[cold]
    pub(super) fn rewind(&mut self) -> Work {
        let guesses = mem::take(&mut self.guesses.open);
        self.guesses.must_rewind = false;
        // A session that closes may have dropped its input.
        if !self.conn.closing {
            // The parsers forget the request at the front.
            self.consume(0);
            let requests: Vec<&[u8]> = guesses.iter().map(|it| &it.requests[..]).collect();
            self.input.put_back(&requests.concat());
        }
        self.transaction.discard(&mut self.conn);
        (self.conn.selecting, self.conn.has_lost_database) = (0..0, false);
        (self.conn.profile.queued, self.conn.caching.is_called) = (None, false);
        while let Some(mut run) = self.others.pop_front() {
            while let Some(deferred) = run.next_deferred() {
                // The node sends no invalidation twice.
                if matches!(deferred.action, Action::Push(_)) {
                    self.run.defer(deferred);
                }
            }
        }
        self.write_replies(WriteResults::default());
        Work::Rewind
    }
}
