//! Moves slots to another Raft group while clients keep using them. An operator's request is an
//! *order* in the source's log. The source's leader carries it out, one batch of slots (*portion*)
//! after the other. It checks the destination's memory, version and clock (*prove*), copies the
//! keys, and freezes the slots, so that no group serves them. It waits until all members have
//! *drained* their eventual writes (acknowledged, but not logged yet) into the log. It then sends
//! the last changes, and gives the slots away. `keep` cancels an attempt.
//!
//! ```text
//!  prove ─▶ begin ─▶ offer ─▶ copy ─▶ freeze ─▶ drain ─▶ read ─▶ last changes, ready ─▶ give
//!                      └────────┴────────┴────────┴───────┴────────────┴─▶ keep, and again later
//! ```
//!
//! Only the node that has proposed `begin` knows what it has copied. So any other leader ends an
//! attempt that it finds with `keep`, and begins a new one. Nothing here decides who owns a slot:
//! each step is a proposal, which the log accepts or refuses.

use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::groups::{
    GroupStep, Layout, Leaving, Order, Ownership, SlotRange, Stage,
};
use nodesync_base::types::{Index, Level, Outcome, Record, Rejected, UnixTime};
use nodesync_commands::GroupStepExt;
use nodesync_store::{CopyError, CopyStream, Store};

use super::chunk_loader::ChunkLoader;
use crate::calls::{CallResult, Context, OWN, Purpose};
use crate::node::GroupStatus;
use crate::topology::move_meter::MoveMeter;
use crate::topology::pauses::PauseWait;
use crate::wire::message::{Addressed, Body, Call, Description};

/// While slots are frozen, the attempt ends after this long without progress. Each such time-out
/// doubles the time for the rest of the order. Otherwise a slow member would fail every attempt.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(1);

/// The doubled timeout stays below the default timeout of the requests that wait for the slots.
const TIMEOUT_DOUBLINGS_MAX: u32 = 3;

/// The pause between two polls of members that have not drained, or of the pauses that queries have
/// requested.
const DRAIN_PAUSE: Duration = Duration::from_millis(2);

/// The pause after a first failed attempt. It doubles with each further failure.
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// The longest pause after a failed attempt, so that a lasting fault rarely freezes the slots.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The most slots in a batch, so that few clients wait for it, even if it has hardly any keys.
const PORTION_SLOTS: usize = 1_024;

/// A copy pass with more chunks than this has taken long, so many changes have gathered. Another
/// pass copies them before the slots are frozen.
const LONG_PASS_CHUNKS: usize = 4;

/// The most passes before the freeze, because clients may write faster than the copy goes.
const PASSES_MAX: u32 = 5;

/// A full destination writes a snapshot to free its log. Beyond the request time-out, it gets the
/// time that the copy takes at this many bytes per microsecond.
pub(crate) const SNAPSHOT_BYTES_PER_MICRO: u64 = 10;

/// An order that is under way ends for lack of space only after this many failed attempts.
const SHORTAGES_MAX: u32 = 7;

/// A leader's progress on its group's move.
#[derive(Debug, Default)]
pub(crate) struct Mover {
    work: MoveStep,
    /// The number of the latest round of calls. Results of earlier rounds are ignored.
    round: u64,
    /// The number of that round's unfinished calls.
    calls: usize,
    /// The time at which the next step is due.
    resume_at: Now,
    /// The order's rate limit at the latest tick.
    rate: Option<u64>,
    /// Failed attempts in a row.
    failures: u32,
    /// The attempts of this order that have timed out while their slots were frozen.
    frozen_timeouts: u32,
    /// The pauses of search queries that the next batch waits for.
    pause: Option<PauseWait>,
    next_at: Option<Now>,
}

/// The step that is under way, or next.
#[derive(Debug, Default)]
enum MoveStep {
    #[default]
    Nothing,
    /// The destination is asked to describe itself. The field is this group's time before the call.
    Prove(UnixTime),
    /// `begin` is proposed. The fields are the destination's feature level (the newest format that
    /// all its members understand), and true for an oversized batch.
    Begin(Level, bool),
    Attempt(Box<MoveAttempt>),
    /// `give`, `keep`, or the end of the order.
    Decide,
}

#[derive(Debug)]
struct MoveAttempt {
    /// The id of the attempt, which the log has returned for `begin`.
    name: Index,
    /// The feature level of the destination before `begin`.
    level: Level,
    phase: MovePhase,
    stream: CopyStream,
    loader: ChunkLoader,
    /// True for a single slot that is larger than a usual batch, and may take hours.
    is_long: bool,
    /// The number of copy passes so far.
    passes: u32,
    /// The moment of the latest progress since `freeze` was proposed.
    frozen_at: Option<Now>,
    /// Since this time the destination has refused the next chunk for lack of memory or disk space.
    refused_at: Option<Now>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MovePhase {
    Offer,
    Copy,
    Freeze,
    /// The members are asked whether they have drained. The flag is true until one has not.
    Drain {
        have_drained: bool,
    },
    /// A ReadIndex: this store must have all writes that the members have drained.
    Read,
    LastChanges,
    Ready,
    Give,
}

impl Mover {
    /// Takes the next step, if one is due.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let now = cx.node.now();
        let layout =
            cx.hints.layout().filter(|layout| layout.order.is_some() || layout.leaving.is_some());
        let Some(layout) = layout.cloned().filter(|_| cx.node.is_leader()) else {
            *self = Mover { round: self.round + 1, ..Mover::default() };
            cx.hints.set_waits_for("");
            cx.hints.meter = MoveMeter::default();
            return;
        };
        if self.part_deadline(cx).is_some_and(|at| at <= now) {
            self.give_up(
                cx,
                "the destination, or a member with eventual writes, to answer in time",
            );
        }
        // A new rate limit applies at once: a pause for the former rate may last for hours.
        let rate = layout.order.map(|order| order.rate);
        if rate != self.rate {
            self.rate = rate;
            self.resume_at = now;
        }
        if self.calls == 0 && self.resume_at <= now {
            self.step(cx, &layout);
        }
        // No event reports a change of leadership, but gossip's timer causes a tick often enough.
        let resume_at = (self.calls == 0 && self.resume_at > now).then_some(self.resume_at);
        self.next_at = resume_at.into_iter().chain(self.part_deadline(cx)).min();
    }

    fn timeout_factor(&self) -> u32 {
        1 << self.frozen_timeouts.min(TIMEOUT_DOUBLINGS_MAX)
    }

    fn wait_max(&self, cx: &Context<'_>) -> Duration {
        cx.timeout(FREEZE_TIMEOUT * self.timeout_factor())
    }

    fn part_deadline(&self, cx: &Context<'_>) -> Option<Now> {
        let MoveStep::Attempt(attempt) = &self.work else { return None };
        attempt.frozen_at.map(|at| at + self.wait_max(cx))
    }

    fn step(&mut self, cx: &mut Context<'_>, layout: &Layout) {
        match (&self.work, layout.leaving, layout.order) {
            (MoveStep::Attempt(own), Some(leaving), Some(order)) if own.name == leaving.attempt => {
                self.continue_attempt(cx, layout, leaving, order);
            }
            // The slots are given. Gossip repeats that to the destination until its own log has it.
            (_, Some(Leaving { stage: Stage::Given, .. }), _) => self.work = MoveStep::Nothing,
            (_, Some(leaving), _) => {
                self.propose(cx, MoveStep::Decide, GroupStep::Keep(leaving.attempt))
            }
            (_, None, Some(order)) if layout.ownership == Ownership::Valid => {
                let GroupStatus { away, roster, .. } = cx.node.facts();
                if let Some(away) = away.iter().find(|id| !roster.standbys.contains(id)) {
                    return self
                        .give_up(cx, &format!("member {away}, which may hold eventual writes"));
                }
                if self.is_paused(cx) {
                    self.resume_at = cx.node.now() + DRAIN_PAUSE;
                    return;
                }
                let purpose = self.next_round(MoveStep::Prove(cx.group_time()), 1);
                cx.call(order.to, Call::Describe(None), purpose, cx.deadline());
            }
            _ => self.work = MoveStep::Nothing,
        }
    }

    /// True while the next batch waits for search queries, whose rounds it would spoil.
    fn is_paused(&mut self, cx: &Context<'_>) -> bool {
        let now = cx.node.now();
        let pauses = &cx.hints.pauses;
        let begin = || pauses.wait(now, cx.settings.request_timeout, &|_| true);
        let mut wait = self.pause.take().unwrap_or_else(begin);
        self.pause = wait.next_at(now, pauses).map(|_| wait);
        self.pause.is_some()
    }

    fn next_round(&mut self, work: MoveStep, calls: usize) -> Purpose {
        self.work = work;
        self.calls = calls;
        self.round += 1;
        Purpose::Move(self.round)
    }

    fn propose(&mut self, cx: &mut Context<'_>, work: MoveStep, step: GroupStep) {
        let purpose = self.next_round(work, 1);
        cx.write(cx.hints.own(), step.command(), purpose, cx.deadline());
    }

    /// Drops the attempt. The next step is `keep`, if the log has an attempt, and then a pause.
    fn give_up(&mut self, cx: &mut Context<'_>, waits_for: &str) {
        if cx.hints.set_waits_for(waits_for) {
            cx.node.log(format!("The move of slots waits for {waits_for}"));
        }
        cx.hints.meter = MoveMeter::default();
        let mut pause = (PAUSE_MIN * 2u32.pow(self.failures.min(10))).min(PAUSE_MAX);
        if self.part_deadline(cx).is_some_and(|at| at <= cx.node.now()) {
            // The pause grows with the freeze, so that clients keep their share of the time.
            pause *= self.timeout_factor();
            self.frozen_timeouts += 1;
        }
        self.resume_at = cx.node.now() + pause;
        self.failures += 1;
        match std::mem::take(&mut self.work) {
            MoveStep::Attempt(attempt) => {
                self.propose(cx, MoveStep::Decide, GroupStep::Keep(attempt.name))
            }
            _ => _ = self.next_round(MoveStep::Nothing, 0),
        }
    }

    /// Cancels the order. A description says nothing about disks, so `begin` would never cancel it,
    /// and each attempt would fill the destination again.
    fn cancel_for_disk_space(&mut self, cx: &mut Context<'_>) {
        let reason = "the destination has too little disk space".into();
        self.propose(cx, MoveStep::Decide, GroupStep::Cancel(reason));
    }

    fn fail_copy(
        &mut self,
        cx: &mut Context<'_>,
        attempt: Box<MoveAttempt>,
        slots: SlotRange,
        error: CopyError,
    ) {
        match error {
            CopyError::TooLong => {
                let reason = format!("a value in slots {slots} has more than 4 GB");
                self.propose(cx, MoveStep::Decide, GroupStep::Cancel(reason));
            }
            CopyError::Unreadable => {
                self.work = MoveStep::Attempt(attempt);
                self.give_up(cx, "the repair of a damaged value");
            }
        }
    }

    fn continue_attempt(
        &mut self,
        cx: &mut Context<'_>,
        layout: &Layout,
        leaving: Leaving,
        order: Order,
    ) {
        let MoveStep::Attempt(mut own) = std::mem::take(&mut self.work) else { return };
        let Leaving { attempt, slots, to, stage } = leaving;
        let from = layout.own;
        let now = cx.node.now();
        let (freeze, time) = match stage {
            Stage::Frozen { index, time } => (index, time),
            _ => Default::default(),
        };
        let step = match own.phase {
            MovePhase::Offer => {
                GroupStep::Offer { from, id: cx.own_log(), attempt, slots, epoch: to.epoch }
            }
            MovePhase::Copy | MovePhase::LastChanges => {
                if !own.loader.poll(cx.node, &mut own.stream, cx.settings.chunk_bytes) {
                    return self.work = MoveStep::Attempt(own);
                }
                let offset = own.stream.offset();
                let bytes = match own.stream.take(cx.settings.chunk_bytes) {
                    Ok(bytes) => bytes,
                    Err(error) => return self.fail_copy(cx, own, slots, error),
                };
                cx.hints.meter.add_chunk(now, bytes.len(), order.rate);
                if own.phase == MovePhase::Copy && order.rate > 0 {
                    self.resume_at =
                        now + Duration::from_micros(bytes.len() as u64 * 1_000_000 / order.rate);
                }
                if !bytes.is_empty() {
                    GroupStep::Arrive { from, attempt, offset, bytes }
                } else if own.phase == MovePhase::Copy {
                    own.phase = MovePhase::Freeze;
                    own.frozen_at = Some(now);
                    return self.propose(cx, MoveStep::Attempt(own), GroupStep::Freeze(attempt));
                } else {
                    own.phase = MovePhase::Ready;
                    let digest = own.stream.digest(time);
                    let latest = cx.node.store().latest();
                    GroupStep::Ready { from, attempt, digest, latest, time }
                }
            }
            MovePhase::Freeze | MovePhase::Drain { .. } => {
                own.phase = MovePhase::Drain { have_drained: true };
                return self.ask_members(cx, own, Call::Drain { freeze, slots });
            }
            MovePhase::Read => {
                let call = Call::Read { commands: Bytes::new(), is_eventual: false };
                let purpose = self.next_round(MoveStep::Attempt(own), 1);
                return cx.call(from, call, purpose, cx.deadline());
            }
            MovePhase::Ready | MovePhase::Give => {
                return self.propose(cx, MoveStep::Decide, GroupStep::Give(attempt));
            }
        };
        let commands = for_destination(step, own.level, cx.node.store());
        let purpose = self.next_round(MoveStep::Attempt(own), 1);
        cx.write(to.group, commands, purpose, cx.deadline());
    }

    /// Calls each member of this group that may hold eventual writes.
    fn ask_members(&mut self, cx: &mut Context<'_>, attempt: Box<MoveAttempt>, call: Call) {
        let GroupStatus { group, roster, .. } = cx.node.facts();
        let mut members = group.map(|group| group.members).unwrap_or_default();
        members.retain(|(id, _)| !roster.standbys.contains(id));
        let purpose = self.next_round(MoveStep::Attempt(attempt), members.len());
        for (id, address) in members {
            let addresses = if id == cx.settings.id {
                vec![OWN.to_owned()]
            } else if address == OWN {
                // The address of this member is not known, so its call fails at once.
                Vec::new()
            } else {
                vec![address]
            };
            let call = Addressed { to: cx.own_log(), call: call.clone() };
            cx.call_at(addresses, call, purpose, cx.node.now() + self.wait_max(cx));
        }
    }

    /// Takes the result of a call.
    pub fn ended(&mut self, cx: &mut Context<'_>, round: u64, ended: CallResult) {
        if round != self.round {
            return;
        }
        self.calls -= 1;
        let outcome = match &ended {
            Ok(Body::Outcomes(outcomes)) => outcomes.first().cloned(),
            _ => None,
        };
        let is_full = ended.as_ref().is_err_and(|why| why.is_lack_of_space());
        let lacks_disk = ended.as_ref().is_err_and(|why| *why == Rejected::DiskFull.into());
        match (&mut self.work, ended, outcome) {
            (&mut MoveStep::Prove(before), Ok(Body::Description(theirs)), _) => {
                self.begin(cx, &theirs, before);
            }
            (&mut MoveStep::Begin(level, is_long), _, Some(Outcome::Integer(name))) => {
                let attempt = MoveAttempt {
                    name: name.cast_unsigned(),
                    level,
                    phase: MovePhase::Offer,
                    stream: CopyStream::default(),
                    loader: ChunkLoader::default(),
                    is_long,
                    passes: 0,
                    frozen_at: Default::default(),
                    refused_at: None,
                };
                self.work = MoveStep::Attempt(Box::new(attempt));
            }
            // The chunks fill the destination's log too, so each new attempt would fail alike.
            (MoveStep::Attempt(attempt), ..) if is_full && attempt.phase == MovePhase::Copy => {
                let now = cx.node.now();
                let micros = attempt.stream.offset() / SNAPSHOT_BYTES_PER_MICRO;
                let wait_max = cx.settings.request_timeout + Duration::from_micros(micros);
                if now.since(*attempt.refused_at.get_or_insert(now)) < wait_max {
                    attempt.stream.rewind();
                    self.resume_at = now + PAUSE_MIN;
                } else if lacks_disk {
                    self.cancel_for_disk_space(cx);
                } else {
                    self.give_up(cx, "memory at the destination");
                }
            }
            // Frozen slots cannot wait for a snapshot, so the destination gets a few attempts.
            (MoveStep::Attempt(attempt), ..)
                if lacks_disk
                    && attempt.phase == MovePhase::LastChanges
                    && self.failures >= SHORTAGES_MAX =>
            {
                self.cancel_for_disk_space(cx);
            }
            // A long value that clients keep changing fills the destination's log in every attempt,
            // so wait for space. Waiting is no progress: it ends with the time-out for frozen
            // slots.
            (MoveStep::Attempt(attempt), ..) if is_full && attempt.stream.is_in_long_record() => {
                attempt.stream.rewind();
                self.resume_at = cx.node.now() + PAUSE_MIN;
            }
            (MoveStep::Attempt(attempt), ended, outcome) => {
                attempt.refused_at = None;
                if let Err(waits_for) = attempt.take(cx, &ended, outcome, self.calls) {
                    self.give_up(cx, waits_for);
                } else if attempt.phase == (MovePhase::Drain { have_drained: false }) {
                    self.resume_at = cx.node.now() + DRAIN_PAUSE;
                } else if attempt.phase == MovePhase::Give {
                    self.failures = 0;
                    cx.hints.set_waits_for("");
                }
            }
            (MoveStep::Decide, Ok(_), _) => self.work = MoveStep::Nothing,
            (MoveStep::Prove(_), ..) => self.give_up(cx, "the destination to answer"),
            _ => self.give_up(cx, "this group's log"),
        }
    }

    /// Proposes `begin` for the next batch if the destination can take it. Otherwise waits, or
    /// cancels the order.
    fn begin(&mut self, cx: &mut Context<'_>, theirs: &Description, before: UnixTime) {
        let Some(layout) = cx.hints.layout().cloned() else { return };
        let (Some(order), Some(rest)) = (layout.order, layout.ordered().ranges().next()) else {
            return self.work = MoveStep::Nothing;
        };
        let store = cx.node.store();
        let to = order.to;
        if layout.id_of(to) != Some(theirs.report.group.founding.id) {
            return self.give_up(cx, "the destination to answer");
        }
        let stats = store.stats();
        let stored = store.data_bytes() + stats.tombstones * Record::OVERHEAD_BYTES;
        let mean = stored / (stats.keys + stats.tombstones).max(1);
        let records_max = cx.settings.portion_records.min(cx.settings.portion_bytes / mean.max(1));
        let slots = portion(store, rest, records_max);
        // The mean size hides a large key. That key's slot moves alone, so that no other slot is
        // frozen with it.
        let (slots, memory) = store.slots.copy_slots(slots).first_slots(
            slots,
            cx.settings.portion_bytes,
            theirs.level,
        );
        let records: u64 =
            layout.ordered().ranges().flat_map(|range| store.slots.records_in(range)).sum();
        // All groups have the same eviction policies, so the destination may evict the keys of
        // earlier batches. But a batch that does not fit would be copied again for ever.
        let lasting = store.data_bytes().saturating_sub(store.eviction().evictable_bytes());
        let needed = (mean * records).min(lasting + memory).max(memory);
        // Estimate the later batches by their share of the remaining memory.
        let own: u64 = store.slots.records_in(slots).sum();
        let others = (stats.keys + stats.tombstones).saturating_sub(own).max(1);
        let later = stored.saturating_sub(memory) / others * records.saturating_sub(own);
        cx.hints.meter.begin_portion(memory, later);
        let offset = cx.settings.clock_offset_max.as_millis() as u64;
        // The destination has read its clock between these two times, however slow its answer was.
        let before = before.0;
        let after = cx.group_time().0;
        let step = if theirs.free_memory < needed {
            // A member of the destination may still hold the log or the copy of the last attempt.
            let is_under_way = layout.order_from > order.slots.first || self.failures > 0;
            if is_under_way && self.failures < SHORTAGES_MAX {
                return self.give_up(cx, "memory at the destination");
            }
            let free_memory = theirs.free_memory >> 20;
            let needed = needed.div_ceil(1 << 20);
            GroupStep::Cancel(format!(
                "group {to} has {free_memory} MB of memory left, and needs {needed}"
            ))
        } else if theirs.level < cx.node.facts().level {
            GroupStep::Cancel(format!("group {to} is at a lower feature level: upgrade it first"))
        } else if theirs.time.0 + offset < before || theirs.time.0 > after + offset {
            GroupStep::Cancel(format!("the time of group {to} differs by more than {offset} ms"))
        } else {
            let work = MoveStep::Begin(theirs.level, memory > cx.settings.portion_bytes);
            return self.propose(cx, work, GroupStep::Begin(slots));
        };
        self.propose(cx, MoveStep::Decide, step);
    }

    /// The time at which [`Mover::tick`] has work.
    pub fn next_at(&self) -> Option<Now> {
        self.next_at
    }
}

impl MoveAttempt {
    /// Takes the result of a call, after which `calls` calls are left. An error names what the move
    /// waits for.
    fn take(
        &mut self,
        cx: &Context<'_>,
        ended: &CallResult,
        outcome: Option<Outcome>,
        calls: usize,
    ) -> Result<(), &'static str> {
        let leaving = cx.hints.layout().and_then(|layout| layout.leaving);
        let Leaving { slots, stage, .. } = leaving.ok_or("this group's log")?;
        self.phase = match (self.phase, ended, outcome, stage) {
            (MovePhase::Offer, _, Some(Outcome::Done), _) => {
                self.renew(cx, slots, cx.node.store().time())?;
                MovePhase::Copy
            }
            (MovePhase::Copy, _, Some(Outcome::Done), _) if self.needs_another_pass(cx) => {
                self.renew(cx, slots, cx.node.store().time())?;
                MovePhase::Copy
            }
            (phase @ (MovePhase::Copy | MovePhase::LastChanges), _, Some(Outcome::Done), _) => {
                phase
            }
            (MovePhase::Freeze, _, Some(Outcome::Integer(_)), _) => MovePhase::Freeze,
            (MovePhase::Drain { have_drained: so_far }, Ok(Body::Done(has_drained)), ..) => {
                let have_drained = so_far && *has_drained;
                self.phase = if have_drained && calls == 0 {
                    MovePhase::Read
                } else {
                    MovePhase::Drain { have_drained }
                };
                // Waiting for a member is no progress.
                return Ok(());
            }
            (MovePhase::Read, Ok(Body::Outcomes(_)), _, Stage::Frozen { time, .. }) => {
                self.renew(cx, slots, time)?;
                MovePhase::LastChanges
            }
            (MovePhase::Ready, _, Some(Outcome::Done), _) => MovePhase::Give,
            (MovePhase::Drain { .. }, ..) => return Err("a member that may hold eventual writes"),
            (MovePhase::Freeze | MovePhase::Read, ..) => return Err("this group's log"),
            _ => return Err("the destination to take the copy"),
        };
        self.frozen_at = self.frozen_at.map(|_| cx.node.now());
        Ok(())
    }

    fn needs_another_pass(&self, cx: &Context<'_>) -> bool {
        let was_long = self.stream.patch_bytes() > LONG_PASS_CHUNKS * cx.settings.chunk_bytes;
        self.stream.has_ended() && was_long && self.passes < PASSES_MAX
    }

    /// Begins a pass that brings the destination's copy up to date. An error names what the move
    /// waits for.
    fn renew(
        &mut self,
        cx: &Context<'_>,
        slots: SlotRange,
        time: UnixTime,
    ) -> Result<(), &'static str> {
        let mut copy = cx.node.store().slots.copy_slots(slots);
        if self.is_long && self.frozen_at.is_none() && cx.node.store().has_cold() {
            copy = copy.for_long_hold();
        }
        // This group may have been upgraded since `begin`. Check the level after taking the copy:
        // then no record of the copy is of a higher level.
        if self.level < cx.node.facts().level {
            return Err("the destination to reach the feature level of this group");
        }
        self.stream.renew(copy, time, self.level);
        self.passes += 1;
        Ok(())
    }
}

/// The encoded commands that bring a step to a destination of this feature level.
fn for_destination(step: GroupStep, level: Level, store: &Store) -> Bytes {
    // The history of deletions stays behind, so the destination must fail each WATCH that needs it.
    let ends_copy = matches!(step, GroupStep::Ready { .. }) && level.rules().has_deletion_history;
    match ends_copy.then(|| store.deletions.latest_purged()).flatten() {
        Some(version) => [step.command(), GroupStep::Purged(version).command()].concat().into(),
        None => step.command(),
    }
}

/// The first slots of `rest` that together have at most `records_max` records, but at least one
/// slot.
fn portion(store: &Store, rest: SlotRange, records_max: u64) -> SlotRange {
    let mut records = 0;
    let fits = |more: &u64| {
        records += more;
        records <= records_max
    };
    let count = store.slots.records_in(rest).take(PORTION_SLOTS).take_while(fits).count();
    SlotRange { first: rest.first, last: rest.first + count.saturating_sub(1) as u16 }
}
