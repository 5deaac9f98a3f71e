//! Answers a *poll* (LPOP, XREADGROUP, XAUTOCLAIM and their like) without the log, if it would find
//! nothing. Its *probes* tell that: see [`Poll`]. They are strong reads, so the empty reply is as
//! linearizable as the entry would be.
//!
//! A busy worker must not pay for a read before each write. So probes ask for a ReadIndex only if
//! this node's store shows nothing. And they ask another group only for a client whose last poll
//! was *in vain*. The same holds for all commands without BLOCK, so that other writes need no test.

use std::mem;

use bytes::Bytes;
use nodesync_base::codec::Reader;
use nodesync_base::types::{Failure, Outcome, Unserved};
use nodesync_base::values::cold;
use nodesync_commands::{Command, Poll};

use super::Wait;
use super::reading::are_served;
use crate::completion::ClientAnswer;
use crate::connection::{Connection, Next};
use crate::forwarding::forwarded::{ForwardedRequest, RoutedCommand};
use crate::node_view::{NodeView, RunKind};
use crate::shell::Request;

/// The probes of one poll.
#[derive(Clone, Copy)]
pub(crate) struct Probe {
    /// True if the client blocks afterwards. Then it misses no element, even if the probes of
    /// several keys have seen different states.
    blocks: bool,
    may_forward: bool,
    stage: ProbeStage,
}

#[derive(Clone, Copy)]
enum ProbeStage {
    /// This node's store is next. It `is_sure` once it has all writes from before the command.
    Look { is_sure: bool },
    /// This many probes are on their way to other groups.
    Forwarded(u32),
    /// The other groups have answered.
    Answered { is_empty: bool },
}

/// The next step of a poll.
pub(crate) enum Probed {
    /// The answer to this request goes to [`Probe::take`].
    Ask(Request),
    /// The poll has found nothing, and has this outcome.
    Empty(Outcome),
    /// The poll must go through the log.
    Propose,
}

impl Probe {
    pub fn new(blocks: bool, may_forward: bool) -> Probe {
        Probe { blocks, may_forward, stage: ProbeStage::Look { is_sure: false } }
    }

    /// Takes the next step for an encoded poll.
    pub fn poll(&mut self, view: &impl NodeView, encoded: &[u8]) -> Probed {
        let command = Command::decode(&mut Reader::new(encoded)).expect("this process encoded it");
        let Some(poll) = command.as_poll() else { return Probed::Propose };
        let probed = match self.stage {
            ProbeStage::Look { is_sure } => self.look(view, encoded, &poll, is_sure),
            ProbeStage::Answered { is_empty: true } => None,
            ProbeStage::Answered { is_empty: false } | ProbeStage::Forwarded(_) => {
                Some(Probed::Propose)
            }
        };
        probed.unwrap_or_else(|| {
            if let Some(consumer) = poll.consumer {
                command.for_each_key(&mut |key| view.note_empty_poll(key, consumer));
            }
            Probed::Empty(poll.outcome)
        })
    }

    /// Takes a ReadIndex, or the outcomes of forwarded probes.
    ///
    /// # Errors
    /// The probes were not served. The poll is certainly not done.
    pub fn take(&mut self, answer: ClientAnswer<'_>) -> Result<(), Unserved> {
        self.stage = match (answer, self.stage) {
            (ClientAnswer::MayRead, _) => ProbeStage::Look { is_sure: true },
            (ClientAnswer::Outcomes(outcomes, _), ProbeStage::Forwarded(count)) => {
                if let Some(Outcome::Failed(Failure::Unserved(why))) = outcomes.first() {
                    return Err(*why);
                }
                let is_whole = outcomes.len() == count as usize;
                ProbeStage::Answered { is_empty: is_whole && outcomes.iter().all(is_zero) }
            }
            (answer, _) => return Err(answer.unserved()),
        };
        Ok(())
    }

    /// Runs the probes on this node's store, or forwards them. `None` if the poll is empty.
    fn look(
        &mut self,
        view: &impl NodeView,
        encoded: &[u8],
        poll: &Poll<'_>,
        is_sure: bool,
    ) -> Option<Probed> {
        let (store, clock) = (view.store(), view.clock());
        // Only the log refuses a write at a replica, and only an entry expires an overdue stream.
        if store.following.refuses_writes()
            || poll.consumer.is_some() && !view.level().rules().has_empty_polls
            || store.overdue().is_read_by(encoded, clock)
        {
            return Some(Probed::Propose);
        }
        let is_atomic = self.blocks || poll.probes.len() == 1;
        let mut probes = Vec::new();
        if store.has_groups() {
            poll.probes.iter().for_each(|probe| probe.encode(&mut probes));
        }
        if !are_served(view, &probes) {
            if !self.may_forward || !is_atomic {
                return Some(Probed::Propose);
            }
            self.stage = ProbeStage::Forwarded(poll.probes.len() as u32);
            let commands = RoutedCommand::decode_all(&probes.into());
            let read = ForwardedRequest::Read { commands, is_eventual: false };
            return Some(Probed::Ask(Request::Forwarded(read)));
        }
        let applied = store.applied();
        let are_zero = || poll.probes.iter().all(|probe| is_zero(&view.read(probe, false, clock)));
        if cold::without_reads(are_zero) != Some(true) {
            return Some(Probed::Propose);
        }
        if !is_sure {
            // The log may hold an element that this node has not applied yet.
            return Some(Probed::Ask(Request::Read));
        }
        let is_one_state =
            is_atomic || store.entry_under_way().is_none() && store.applied() == applied;
        // Check ownership after the read too: a key whose slot has moved away looks absent.
        (!is_one_state || !are_served(view, &probes)).then_some(Probed::Propose)
    }
}

fn is_zero(outcome: &Outcome) -> bool {
    *outcome == Outcome::Integer(0)
}

/// A run of one poll without BLOCK, while its probes run. No later run is sent meanwhile, because
/// the poll may still become a write.
pub(crate) struct PollWait {
    batch: Bytes,
    probe: Probe,
}

impl PollWait {
    /// The wait for the batch of a client whose last poll was in vain, if it is a poll again.
    #[cold]
    pub fn of(conn: &Connection, view: &impl NodeView, batch: &Bytes) -> Option<Box<PollWait>> {
        // A pipeline shares one entry anyway.
        if conn.run().command_count() != 1 || conn.has_later_requests() {
            return None;
        }
        Command::decode(&mut Reader::new(batch)).ok()?.as_poll()?;
        // Only a write takes the undrained eventual writes to its keys along into the log.
        let has_undrained =
            conn.sees_undrained(view, conn.run()) && !view.undrained(batch).is_empty();
        let wait = || Box::new(PollWait { batch: batch.clone(), probe: Probe::new(false, true) });
        (!has_undrained).then(wait)
    }

    /// Replies, asks for the next read, or hands the poll on as a write.
    pub fn poll(&mut self, conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
        match self.probe.poll(view, &self.batch) {
            Probed::Ask(request) => Some(Next::Ask(request)),
            Probed::Empty(outcome) => {
                view.count(RunKind::Read);
                conn.finish_write(Ok(vec![outcome]), view.leader());
                conn.done(view)
            }
            Probed::Propose => {
                conn.has_polled_in_vain = false;
                conn.begin_wait(Wait::HeldWrite(mem::take(&mut self.batch)))
            }
        }
    }

    /// Takes the answer to a read.
    pub fn take(
        &mut self,
        conn: &mut Connection,
        view: &impl NodeView,
        answer: ClientAnswer<'_>,
    ) -> Option<Next> {
        let why = self.probe.take(answer).err()?;
        conn.fail_run(view, why)
    }
}

/// True if an outcome looks like that of an empty poll. A mistake costs only a probe.
#[inline]
pub(crate) fn is_in_vain(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Nil => true,
        Outcome::Elements(elements) => elements.count == 0,
        Outcome::All(parts) => parts.last().is_none_or(is_in_vain),
        _ => false,
    }
}
