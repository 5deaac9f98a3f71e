//! The rest of a run that one answer has not settled. It goes on in sections.
//!
//! - A job may end before a store command. The store commands up to the next script then go as an
//!   ordinary write or read, which the driver can retry or forward.
//! - Eventual reads and blind writes need no majority. If the log refuses the write on which they
//!   are piggybacked, they take their own routes.
//! - An EXEC that names a WATCH in flight goes again with the states from the answer to that.
//! - Among groups a WATCH goes again as a read, because no other group's log may get it.
//!   Piggybacked commands take their own routes then.

use super::{Phase, Route, Run};
use crate::codec::Reader;
use crate::commands::Command;
use crate::commands::table::{Reply, ReplyShape};
use crate::protocol::command::Step;
use crate::protocol::session::work::Work;
use crate::types::{Rejected, UnixTime};

/// The next store commands of a run, or its next piggybacked script.
#[derive(Debug)]
pub(super) struct Section {
    /// The position after the last of them.
    pub end: usize,
    /// The offset after its encoding.
    pub encoded_end: usize,
}

/// An error that answers all commands up to a position.
#[derive(Debug)]
pub(super) struct Refusal {
    reply: Reply,
    end: usize,
    /// From this position on, the piggybacked commands are served instead.
    spares_from: usize,
}

impl Run {
    /// The work for a run that may have sections.
    pub(super) fn launch_mixed(&mut self, clock: UnixTime) -> Work {
        self.section = None;
        let own_route = self.own_route(self.answered).filter(|_| self.avoids_log());
        if own_route.is_none() && (self.phase == Phase::Launched || self.is_step_next()) {
            let may_write = self.writes_end > self.answered;
            return if self.has_scripts() { Work::Script { may_write } } else { self.as_write() };
        }
        if let Some((at, call)) = self.piggybacked_calls.iter().find(|it| it.0 == self.answered) {
            // Each later script is refused, or has a copy too.
            self.steps = vec![Step::Run(call.clone())];
            self.section = Some(Section { end: at + 1, encoded_end: self.at });
            return Work::Script { may_write: false };
        }
        self.blind.clear();
        self.fill_in_states();
        // An EXEC at this position has its states by now.
        let pending = self.next_pending().filter(|_| own_route.is_none());
        let is_watch = pending == Some(self.answered);
        let limit = if is_watch { Some(self.answered + 1) } else { pending };
        let mut reader = Reader::new(&self.encoded[self.at..]);
        let (mut end, mut needs_log) = (self.answered, self.is_eventual() && !is_watch);
        while self.shapes.get(end).is_some_and(|shape| *shape != ReplyShape::Script)
            && limit != Some(end)
            && (own_route.is_none() || self.own_route(end) == own_route)
        {
            let command = Command::decode(&mut reader).expect("the run holds what was encoded");
            if own_route == Some(Route::Stamp) {
                self.blind.push(&command, clock);
            }
            needs_log |= command.is_write();
            end += 1;
        }
        self.section = Some(Section { end, encoded_end: self.encoded.len() - reader.rest().len() });
        match own_route {
            Some(Route::Stamp) => Work::Stamp { writes: self.take_writes(false) },
            Some(_) => Work::ReadLocal,
            None if needs_log => self.as_write(),
            None => Work::Read,
        }
    }

    /// The position of the next command that only this group's log can take: an EXEC that names a
    /// WATCH instead of its states, and among groups a WATCH or a piggybacked command.
    #[inline]
    pub fn next_pending(&self) -> Option<usize> {
        if !self.may_have_sections {
            return None;
        }
        let exec = self.transactions.iter().find_map(|it| Some(it.pending.as_ref()?.position));
        let watches = if self.needs_own_log { &self.watches[..] } else { &[] };
        let watch = watches.iter().map(|it| it.position).find(|at| *at >= self.answered);
        let piggybacked = if self.isolates_piggybacked() { &self.piggybacked[..] } else { &[] };
        let next = piggybacked.partition_point(|(at, _)| *at < self.answered);
        [exec, watch, piggybacked.get(next).map(|(at, _)| *at)].into_iter().flatten().min()
    }

    /// True if it has piggybacked commands that only this group's log can take.
    pub(super) fn isolates_piggybacked(&self) -> bool {
        self.needs_own_log && !self.piggybacked.is_empty() && !self.has_scripts()
    }

    /// True once those commands take their own routes, because that log has not taken the run.
    pub(super) fn has_left_own_log(&self) -> bool {
        self.phase == Phase::Rest && self.isolates_piggybacked()
    }

    /// Gives the next command its states, if it is such an EXEC. Each WATCH before it is answered.
    pub fn fill_in_states(&mut self) {
        let (next, position) = (self.transactions.front_mut(), self.answered);
        let pending = next.and_then(|it| it.pending.take_if(|it| it.position == position));
        let Some(pending) = pending else { return };
        if let Some(watched) = &mut self.job_watches {
            return watched.retain_mut(|(_, state)| pending.fill_in(state));
        }
        let mut reader = Reader::new(&self.encoded[self.at..]);
        let Ok(Command::Exec(mut exec)) = Command::decode(&mut reader) else {
            unreachable!("the run holds what was encoded");
        };
        exec.watched.retain_mut(|(_, state)| pending.fill_in(state));
        let (end, exec) = (self.encoded.len() - reader.rest().len(), Command::Exec(exec).to_vec());
        self.encoded.splice(self.at..end, exec);
        self.estimated = self.encoded.len();
    }

    /// True if the piggybacked commands have no write to travel with.
    fn avoids_log(&self) -> bool {
        !self.refusals.is_empty() || !self.needs_majority() || self.has_left_own_log()
    }

    /// The own route of the command at this position, if it is piggybacked.
    fn own_route(&self, position: usize) -> Option<Route> {
        let at = self.piggybacked.binary_search_by_key(&position, |(at, _)| *at).ok()?;
        Some(self.piggybacked[at].1)
    }

    /// True if a refusal of the current work may spare some commands.
    pub fn has_piggybacked(&self) -> bool {
        !self.piggybacked.is_empty() && !self.avoids_log()
    }

    /// Skips the encodings of the commands that were answered from position `start` on, which is
    /// at `offset`. Replies to writes do not need them, so only a run with a rest pays for this.
    pub fn skip_answered(&mut self, start: usize, offset: usize) {
        let mut reader = Reader::new(&self.encoded[offset..]);
        for shape in &self.shapes[start..self.answered] {
            // A long batch has gone to the log without a copy, and has no rest.
            if *shape != ReplyShape::Script && !reader.is_empty() {
                Command::decode(&mut reader).expect("the run holds what was encoded");
            }
        }
        self.at = self.encoded.len() - reader.rest().len();
    }

    /// The offset of the first command without a reply.
    pub fn offset(&self) -> usize {
        self.at
    }

    /// Lets an error answer the commands of the current work that get no outcome, except for the
    /// piggybacked ones from the position `spares_from` on.
    pub fn refuse(&mut self, reply: Reply, spares_from: usize) {
        let spares_from = if self.has_piggybacked() { spares_from } else { usize::MAX };
        self.refusals.push(Refusal { reply, end: self.end(), spares_from });
    }

    /// Closes a run of messages and piggybacked commands that no write has joined. They all take
    /// their own routes, as after a refusal, so none gets the error.
    pub fn bypass_log(&mut self) {
        let reply = Reply::Unserved(Rejected::Busy.into());
        self.refusals.push(Refusal { reply, end: self.len(), spares_from: 0 });
        self.phase = Phase::Rest;
    }

    /// True if an error may answer the next command.
    pub fn has_refusal(&self) -> bool {
        !self.refusals.is_empty()
    }

    /// Takes the next command, if an error answers it.
    #[cold]
    pub fn next_refused(&mut self) -> Option<(ReplyShape, Reply)> {
        let position = self.answered;
        self.shapes.get(position)?;
        self.refusals.retain(|refusal| refusal.end > position);
        let refusal = self.refusals.last()?;
        if position >= refusal.spares_from && self.own_route(position).is_some() {
            return None;
        }
        let reply = refusal.reply.clone();
        Some((self.next_shape()?, reply))
    }
}
