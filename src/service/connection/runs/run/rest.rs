//! One answer does not always settle a whole run (a batch of pipelined commands). The unanswered
//! commands are the run's *rest*. They are sent again in *sections* of commands that can take the
//! same route, or they get the error of a [`Refusal`].
//!
//! - A script job may end before a store command. The store commands up to the next script then go
//!   as an ordinary write or read, which the connection can retry or forward.
//! - Eventual reads and blind writes need no majority, but are *piggybacked* on an earlier logged
//!   write to keep their order. If the log refuses that write, they take their own routes.
//! - An EXEC may name a WATCH in flight. It goes again with the key states that the WATCH has
//!   found.
//! - Among several groups a WATCH goes again as a read, because no other group's log may get it.
//! - Among several groups no section begins with piggybacked commands: they take their own routes.

use nodesync_base::codec::Reader;
use nodesync_base::types::{Failure, Outcome, Rejected, UnixTime, Unserved};
use nodesync_commands::Command;
use nodesync_commands::table::{Reply, ReplyShape};
use nodesync_protocol::{JobStep, ScriptCall};

use super::{Route, Run};
use crate::connection::runs::phase::Phase;
use crate::node_view::RunKind;

/// Whether a run may have to be sent in sections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Splitting {
    #[default]
    Never,
    /// The run has piggybacked commands, or an EXEC that names a WATCH in flight.
    Possible,
    /// Among several groups the run has a WATCH, which is never forwarded with a write.
    AtWatches,
}

/// The eventual reads, blind writes and read-only scripts of a run that go through the log, because
/// they follow a logged write.
#[derive(Debug, Default)]
pub(crate) struct Piggybacked {
    /// The position of each command, and the route that it would take by itself.
    pub(super) routes: Vec<(usize, Route)>,
    /// Copies of the scripts, with their positions. A refused job returns no steps.
    pub(super) calls: Vec<(usize, ScriptCall)>,
    /// The number of piggybacked DBSIZE commands.
    pub sizes: usize,
    pub(super) mode: Piggybacking,
}

/// Where the piggybacked commands of a run may go.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Piggybacking {
    /// The cluster has one group.
    #[default]
    InOneGroup,
    /// The cluster has several groups.
    AmongGroups,
    /// Some of the launched commands are forwarded to another group.
    Forwarded,
}

/// The next store commands of a run, or its next piggybacked script.
#[derive(Debug)]
pub(crate) struct Section {
    /// The position after the section's last command.
    pub end: usize,
    /// The offset after the encoding of that command.
    pub encoded_end: usize,
}

/// An error that answers all commands before the position `end`.
#[derive(Debug)]
pub(crate) struct Refusal {
    reply: Reply,
    end: usize,
    /// From this position on, the piggybacked commands are served instead.
    spares_from: usize,
}

impl Run {
    #[inline]
    pub(super) fn may_split(&self) -> bool {
        self.splitting != Splitting::Never
    }

    /// True while piggybacked commands are forwarded to another group.
    pub fn is_forwarded(&self) -> bool {
        self.piggybacked.mode == Piggybacking::Forwarded
    }

    /// Launches a run that has scripts or may split, as a whole or as its next section.
    pub(super) fn launch_mixed(&mut self, clock: UnixTime) -> RunKind {
        self.section = None;
        if self.is_forwarded() {
            self.piggybacked.mode = Piggybacking::AmongGroups;
        }
        if let Some(steps) = self.scripts.later_steps.take() {
            self.scripts.steps = steps;
        }
        let own_route = self.own_route(self.answered).filter(|_| self.avoids_log());
        if own_route.is_none() && (matches!(self.phase, Phase::Launched) || self.is_step_next()) {
            return if self.has_scripts() { RunKind::Script } else { RunKind::Write };
        }
        if let Some((at, call)) = self.piggybacked.calls.iter().find(|(at, _)| *at == self.answered)
        {
            // A refused job does not return its scripts, so count the later scripts from the end.
            let later = self.shapes[at + 1..].iter().filter(|shape| **shape == ReplyShape::Script);
            let first = self.scripts.steps.len().saturating_sub(later.count());
            self.scripts.later_steps = Some(self.scripts.steps.split_off(first));
            self.scripts.steps = vec![JobStep::Run(call.clone())];
            self.section = Some(Section { end: at + 1, encoded_end: self.at });
            return RunKind::Script;
        }
        self.blind.clear();
        self.fill_in_states();
        // An EXEC at the first position has got its states, so it is no longer pending.
        let pending = self.next_pending().filter(|_| own_route.is_none());
        let is_watch = pending == Some(self.answered);
        let limit = if is_watch { Some(self.answered + 1) } else { pending };
        let mut reader = Reader::new(&self.encoded[self.at..]);
        let mut end = self.answered;
        let mut needs_log = self.is_eventual() && !is_watch;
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
            Some(Route::Stamp) => RunKind::Stamp,
            Some(_) => RunKind::LocalRead,
            None if needs_log => RunKind::Write,
            None => RunKind::Read,
        }
    }

    /// True if the launched commands rely on this group's log, as for a WATCH's states. They must
    /// be one request to this group, and only their run can send a part of them again.
    #[inline]
    pub fn has_pending_states(&self) -> bool {
        self.next_pending().is_some_and(|position| position < self.end())
    }

    /// The position of the next command that only this group's log can take: an EXEC that names a
    /// WATCH instead of its states, and among groups a WATCH.
    #[inline]
    pub fn next_pending(&self) -> Option<usize> {
        if !self.may_split() {
            return None;
        }
        let exec = self.transactions.iter().find_map(|exec| Some(exec.pending.as_ref()?.position));
        let watches = if self.splitting == Splitting::AtWatches { &self.watches[..] } else { &[] };
        let watch = watches.iter().map(|it| it.position).find(|at| *at >= self.answered);
        exec.into_iter().chain(watch).min()
    }

    /// Fills in the key states if the next command is an EXEC that names WATCHes. All those WATCHes
    /// have their answers by then.
    pub fn fill_in_states(&mut self) {
        let next = self.transactions.front_mut();
        let position = self.answered;
        let pending = next.and_then(|exec| exec.pending.take_if(|late| late.position == position));
        let Some(pending) = pending else { return };
        if let Some(watched) = &mut self.scripts.watched {
            return watched.iter_mut().for_each(|(_, state)| pending.fill_in(state));
        }
        let mut reader = Reader::new(&self.encoded[self.at..]);
        let Ok(Command::Exec(mut exec)) = Command::decode(&mut reader) else {
            unreachable!("the run holds what was encoded");
        };
        exec.watched.iter_mut().for_each(|(_, state)| pending.fill_in(state));
        let end = self.encoded.len() - reader.rest().len();
        let exec = Command::Exec(exec).to_vec();
        self.encoded.splice(self.at..end, exec);
        self.estimated = self.encoded.len();
    }

    /// True if the piggybacked commands take their own routes, because no write carries them.
    fn avoids_log(&self) -> bool {
        let begins_rest = self.piggybacked.mode != Piggybacking::InOneGroup
            && self.is_rest()
            && self.own_route(self.answered).is_some();
        !self.refusals.is_empty() || !self.needs_majority() || begins_rest
    }

    /// The own route of the command at this position, if it is piggybacked.
    fn own_route(&self, position: usize) -> Option<Route> {
        let at = self.piggybacked.routes.binary_search_by_key(&position, |(at, _)| *at).ok()?;
        Some(self.piggybacked.routes[at].1)
    }

    /// True if piggybacked commands travel through the log, so that a refusal may spare them.
    pub fn has_piggybacked(&self) -> bool {
        !self.piggybacked.routes.is_empty() && !self.avoids_log()
    }

    /// Notes that the launched commands are forwarded to another group. Returns the positions of
    /// the piggybacked commands among them.
    pub fn note_forwarded(&mut self) -> Vec<usize> {
        let mut positions = Vec::new();
        if self.has_piggybacked() {
            // The cluster may have got its second group after the run was filled.
            self.piggybacked.mode = Piggybacking::Forwarded;
            let all = (self.answered..self.end()).filter(|at| self.own_route(*at).is_some());
            positions.extend(all.map(|at| at - self.answered));
        }
        positions
    }

    /// Turns the errors at the end of forwarded results into refusals, which spare the piggybacked
    /// commands. Returns the position after the remaining results.
    pub fn spare(&mut self, outcomes: &mut Vec<Outcome>, replies: &mut Vec<Reply>) -> usize {
        let mut end = self.answered + outcomes.len() + replies.len();
        while self.is_forwarded() && end > self.answered {
            let is_script = self.shapes[end - 1] == ReplyShape::Script;
            let why = match (replies.last(), outcomes.last()) {
                (Some(&Reply::Unserved(why)), _) if is_script => why,
                (_, Some(&Outcome::Failed(Failure::Unserved(why)))) if !is_script => why,
                _ => break,
            };
            // A write that may be done must not be done again, nor be seen by a read before it.
            let is_read = self.own_route(end - 1) == Some(Route::ReadLocal);
            if matches!(why, Unserved::Unknown(_)) && !is_read {
                break;
            }
            replies.pop_if(|_| is_script);
            outcomes.pop_if(|_| !is_script);
            let reply = Reply::Unserved(why);
            if self.refusals.last().is_none_or(|later| later.reply != reply) {
                self.refusals.push(Refusal { reply, end, spares_from: 0 });
            }
            end -= 1;
        }
        end
    }

    /// Moves the read offset past the commands that were answered from position `start` on, whose
    /// encoding begins at `offset`. Replies to writes decode no commands, so only a run with a rest
    /// pays for this.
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

    /// Lets an error answer the launched commands that get no outcome, except for the piggybacked
    /// commands from the position `spares_from` on.
    pub fn refuse(&mut self, reply: Reply, spares_from: usize) {
        let spares_from = if self.has_piggybacked() { spares_from } else { usize::MAX };
        self.refusals.push(Refusal { reply, end: self.end(), spares_from });
    }

    /// Closes a run of messages and piggybacked commands that no write has joined. A refusal that
    /// spares every command sends them on their own routes, so no client sees its error.
    pub fn bypass_log(&mut self) {
        let reply = Reply::Unserved(Rejected::Busy.into());
        self.refusals.push(Refusal { reply, end: self.len(), spares_from: 0 });
        self.phase = Phase::Rest;
    }

    /// True if an error may answer the next command.
    pub fn has_refusal(&self) -> bool {
        !self.refusals.is_empty()
    }

    /// Takes the next command with its error, if a refusal answers it.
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
