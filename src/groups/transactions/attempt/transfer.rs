//! A command such as COPY may bring a value to another Raft group that is too long for one log
//! entry. The client's node, which coordinates the transaction, sends it ahead in parts, and holds
//! only one part at a time. The source *exports* the value, and the destination *stages* the parts
//! outside its keyspace until the commit. The transaction then runs its commands again, and uses
//! the staged value.
//!
//! ```text
//!  (export) ─▶ read a part ─▶ stage it ─▶ run again
//!                   ▲             │
//!                   └─────────────┘
//! ```
//!
//! The transfer locks no key. The source exports the value after a ReadIndex, so the value is not
//! older than the key states that the transaction has read. The commit checks that it is not newer.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::groups::{Action, Participant, ValuePart};
use nodesync_base::types::{Failure, GroupId, Outcome, Reserved, StopReason};
use nodesync_commands::record_bytes;
use nodesync_script_runs::speculation::{LongValue, TransactionPart, ValueSource};

use super::{Attempt, CALL_TIMEOUT, Phase, PhaseResult, participant};
use crate::calls::{Context, OWN, Purpose};
use crate::transactions::exports::{ValueStream, part_deadline, parts_bytes, reserve_for_parts};
use crate::transactions::steps::{StepOwner, Steps};
use crate::wire::message::{Addressed, Body, Call, Execute};

/// The least pause after the destination has refused a part that may exceed `maxmemory`, at its
/// hard limit. Each such refusal leaves the part in the destination's log, and so takes more of its
/// memory.
const HARD_LIMIT_PAUSE: Duration = Duration::from_secs(1);
/// In this many attempts the time of transfers does not count against the deadline.
const UNTIMED_ATTEMPTS: u32 = 4;

/// A transfer under way.
pub(super) struct Transfer {
    value: LongValue,
    /// `None` until a member of the source has answered.
    reader: Option<PartReader>,
    /// The response to the latest call.
    pub response: Option<Body>,
    unconfirmed: Option<SentPart>,
    /// The bytes that still fit into the destination below `maxmemory`.
    free_memory: u64,
    progress_at: Now,
    _reserved: Reserved,
}

/// A part that the destination has not confirmed.
struct SentPart {
    part: ValuePart,
    allows_oom: bool,
    /// After a refusal, the time at which the part is sent again.
    repeat_at: Option<Now>,
    /// The deadline for the part.
    until: Now,
}

enum PartReader {
    /// The coordinator has computed the value itself.
    Local(Box<ValueStream>),
    /// Members may cut a value differently, so all parts come from the one at this address.
    Member(Participant, String),
}

impl SentPart {
    fn action(&self, decider: Participant, value: &LongValue) -> Action {
        let part = self.part.clone();
        let allows_oom = self.allows_oom;
        Action::Stage { decider, number: value.id.number, part, allows_oom }
    }
}

impl Attempt {
    /// Begins the transfer that the latest run needs.
    pub(super) fn begin_transfer(&mut self, cx: &mut Context<'_>, value: LongValue) -> PhaseResult {
        self.batch.has_long_value = true;
        // If the value of a later command did not fit, all earlier ones would have come in vain.
        if !self.batch.is_alone && !is_one_command(&self.speculation().client_parts) {
            return Err(StopReason::Stuck);
        }
        let memory = &mut self.speculation().branches.memory;
        let _reserved = reserve_for_parts(cx).inspect_err(|_| memory.lack(parts_bytes(cx)))?;
        let reader = match &value.source {
            ValueSource::Computed(record) => {
                let stream = ValueStream::new(record.clone(), cx.hints.reached_rules(value.to));
                Some(PartReader::Local(Box::new(stream)))
            }
            ValueSource::Stored { group, commands } => {
                let commands = commands.clone();
                let time = self.speculation().branches.time_of(*group);
                let execute =
                    Execute { holder: self.id, commands, time, copies: Default::default() };
                self.call(cx, *group, Call::Export { id: value.id, execute })?;
                None
            }
        };
        let transfer = Transfer {
            value,
            reader,
            response: None,
            unconfirmed: None,
            free_memory: 0,
            progress_at: cx.node.now(),
            _reserved,
        };
        self.enter(Phase::Transfer(Box::new(transfer)))
    }

    /// Goes on after a call or a step of a transfer.
    pub(super) fn continue_transfer(
        &mut self,
        cx: &mut Context<'_>,
        steps: &mut Steps,
        mut transfer: Box<Transfer>,
        result: Result<Option<Outcome>, StopReason>,
    ) -> PhaseResult {
        let is_complete = self.advance_transfer(cx, steps, &mut transfer, result);
        if is_complete == Ok(false) {
            return self.enter(Phase::Transfer(transfer));
        }
        if let Some(PartReader::Member(source, address)) = transfer.reader.take() {
            let call = Addressed { to: source.log, call: Call::EndExport(transfer.value.id) };
            cx.call_at(vec![address], call, Purpose::Unawaited, cx.deadline());
        }
        is_complete?;
        self.enter(Phase::Run)
    }

    /// Makes the next call or log step. True if the destination has the whole value.
    fn advance_transfer(
        &mut self,
        cx: &mut Context<'_>,
        steps: &mut Steps,
        transfer: &mut Transfer,
        result: Result<Option<Outcome>, StopReason>,
    ) -> Result<bool, StopReason> {
        match result {
            Err(reason) => return self.pause(cx.node.now(), transfer, reason).map(|()| false),
            Ok(Some(Outcome::Integer(free_memory))) => {
                transfer.free_memory = free_memory.cast_unsigned()
            }
            Ok(_) => {}
        }
        let mut offset = 0;
        if let Some(SentPart { part, .. }) = transfer.unconfirmed.take() {
            offset = part.offset + part.bytes.len() as u64;
            self.note_progress(cx.node.now(), transfer);
            if part.is_last {
                let weight = part.weight - record_bytes(&transfer.value.key);
                self.speculation().branches.note_staged(&transfer.value, offset, weight);
                return Ok(true);
            }
        }
        let Some(mut part) = self.read_part(cx, transfer, offset)? else { return Ok(false) };
        let LongValue { to, ref key, allows_oom, .. } = transfer.value;
        part.weight += record_bytes(key);
        part.total_weight += record_bytes(key);
        let until = part_deadline(cx, part.offset);
        // The first part may exceed `maxmemory` if the command may. The other parts wait while
        // memory is full.
        let allows_oom = allows_oom && part.offset == 0;
        // As the decider (the group whose log decides the commit), the destination drops the parts
        // of a dead coordinator without any help.
        let decider = self.decider(cx, vec![to])?;
        self.hold(cx, to);
        let sent =
            transfer.unconfirmed.insert(SentPart { part, allows_oom, repeat_at: None, until });
        self.step(steps, to, sent.action(decider, &transfer.value), until);
        Ok(false)
    }

    /// The next part, or `None` after asking the source's member for the part at this offset.
    fn read_part(
        &mut self,
        cx: &mut Context<'_>,
        transfer: &mut Transfer,
        offset: u64,
    ) -> Result<Option<ValuePart>, StopReason> {
        match (transfer.response.take(), &transfer.value.source) {
            (Some(Body::Part(part)), _) => return Ok(Some(part)),
            (Some(Body::Exporter(node)), &ValueSource::Stored { group, .. }) => {
                let is_own = group == cx.hints.own();
                let address = if is_own { Some(OWN) } else { cx.hints.address_of(group, node) };
                let address = address.ok_or(StopReason::Elsewhere)?.to_owned();
                transfer.reader = Some(PartReader::Member(participant(cx, group)?, address));
            }
            _ => {}
        }
        match transfer.reader.as_mut().ok_or(StopReason::Changed)? {
            PartReader::Local(stream) => stream.next_part(cx.settings.chunk_bytes).map(Some),
            PartReader::Member(source, address) => {
                let call = Call::ReadPart { id: transfer.value.id, offset };
                let call = Addressed { to: source.log, call };
                self.calls += 1;
                cx.call_at(vec![address.clone()], call, self.purpose(source.group), cx.deadline());
                Ok(None)
            }
        }
    }

    /// Schedules a retry of a part for which the destination had no memory. Returns any other
    /// failure.
    fn pause(
        &mut self,
        now: Now,
        transfer: &mut Transfer,
        reason: StopReason,
    ) -> Result<(), StopReason> {
        let waited = now.since(transfer.progress_at);
        match (&mut transfer.unconfirmed, reason) {
            (Some(sent), StopReason::Failed(Failure::Unserved(why)))
                if why.is_oom() && sent.part.offset > 0 =>
            {
                let pause = if sent.allows_oom { HARD_LIMIT_PAUSE + waited } else { waited / 8 };
                if now + pause + CALL_TIMEOUT >= sent.until {
                    return Err(reason);
                }
                // Half of the time is over, so other writes have taken the memory, not the log.
                if now + waited >= sent.until {
                    transfer.free_memory = 0;
                }
                // As in one group, a command that has begun below `maxmemory` may end above it.
                sent.allows_oom = sent.part.weight > transfer.free_memory;
                sent.repeat_at = Some(now + pause);
                self.calls += 1;
                Ok(())
            }
            // The exporting member is gone. Its group may be well, so the request gets its time.
            (None, StopReason::Failed(Failure::Unserved(_))) if transfer.reader.is_some() => {
                self.extend_deadlines(waited);
                Err(StopReason::Elsewhere)
            }
            _ => Err(reason),
        }
    }

    /// Sends a refused part again, if its pause is over.
    pub fn repeat_part(&mut self, now: Now, steps: &mut Steps) {
        if let (Phase::Transfer(transfer), Some(decider)) = (&mut self.phase, self.decider)
            && let Transfer { value, unconfirmed: Some(sent), .. } = &mut **transfer
            && sent.repeat_at.take_if(|at| *at <= now).is_some()
        {
            let asker = StepOwner::Attempt(self.id.request.seq);
            steps.add(value.to, (self.id, sent.action(decider, value)), asker, sent.until);
        }
    }

    fn note_progress(&mut self, now: Now, transfer: &mut Transfer) {
        self.batch.staging_attempts += u32::from(!self.has_staged);
        self.has_staged = true;
        self.extend_deadlines(now.since(transfer.progress_at));
        transfer.progress_at = now;
    }

    fn extend_deadlines(&mut self, time: Duration) {
        if self.has_staged && self.batch.staging_attempts <= UNTIMED_ATTEMPTS {
            self.batch.requests.iter_mut().for_each(|(_, deadline)| *deadline += time);
        }
    }
}

/// True if `client_parts` is a single command, MULTI or script.
fn is_one_command(client_parts: &[TransactionPart]) -> bool {
    match client_parts {
        [TransactionPart::Commands(commands)] => commands.len() == 1,
        [TransactionPart::Job(job)] => job.steps.len() == 1,
        _ => false,
    }
}

/// The groups that can export and stage values.
pub(super) fn staging_groups(cx: &Context<'_>) -> Vec<GroupId> {
    let groups = cx.hints.layout().into_iter().flat_map(|layout| layout.groups.keys().copied());
    groups.filter(|group| cx.hints.reached_rules(*group).has_staged_values).collect()
}
