//! Applies the steps of groups and the requests of other groups.

use std::mem;
use std::sync::Arc;

use nodesync_base::allocations;
use nodesync_base::codec::{ByteForm, Malformed, Reader};
use nodesync_base::types::groups::{
    Arriving, ForeignId, GossipReport, GroupStep, Layout, Leaving, Order, Owner, Ownership,
    Receipt, SlotRange, SlotSet, Stage,
};
use nodesync_base::types::{Failure, Outcome, Record, Rejected, StopReason, Value};
use nodesync_commands::{Command, EnvelopeKind, Event, Keyspace, Scope, Scripted};

use super::arrived::Arrived;
use super::verdict::needs_keys;
use super::{Arrival, Verdict, verdict};
use crate::Store;
use crate::apply::batch::Batch;
use crate::apply::keyspace::BatchKeyspace;
use crate::apply::purpose::Origin;
use crate::changes::hook::{Handover, Modification};
use crate::changes::pop_attempts::PopAttempt;
use crate::metadata::{MetadataSnapshot, completes_metadata};
use crate::records::slot::slot_number;

impl Batch<'_> {
    /// The outcome of a command that this group does not do.
    pub(crate) fn refusal(&mut self, command: &Command<'_>) -> Option<Outcome> {
        let keeps_order = self.parts.is_interrupted() && self.keys.level.rules().has_pipelines;
        if keeps_order && matches!(command, Command::Scripted(Scripted::Effects { .. })) {
            return Some(Outcome::Nil);
        }
        // In a single group, a write waits for eviction or for its predecessor. All later commands
        // wait with it, so that the last outcome tells a connection whether it must send any again.
        if self.keys.layout.is_none() && command.has_outcome() {
            return self
                .parts
                .is_interrupted()
                .then(|| self.send_back(command, StopReason::PredecessorIncomplete));
        }
        // A transaction was checked as a whole, before its first command.
        let layout = self.keys.layout.as_ref().filter(|_| self.keys.stage.is_none())?;
        let follows_refusal = self.parts.is_interrupted() && command.is_on_keys()
            || keeps_order && is_of_client(command.scope());
        let (verdict, reason) = match verdict(layout, command) {
            // A client's later command must not overtake the one that is sent again.
            _ if follows_refusal => (Verdict::Elsewhere, StopReason::PredecessorIncomplete),
            Verdict::Here if self.is_blocked(command) => {
                (Verdict::Elsewhere, StopReason::KeyLocked)
            }
            Verdict::Here if self.keys.lacks_linked_key(layout, command) => {
                (Verdict::Elsewhere, StopReason::CrossesGroups)
            }
            Verdict::Here => return None,
            Verdict::Elsewhere => (Verdict::Elsewhere, StopReason::Elsewhere),
            refused @ Verdict::Refused(_) => (refused, StopReason::CrossesGroups),
        };
        let needs_transaction = self.keys.level.rules().has_transactions
            && matches!(verdict, Verdict::Refused(failure) if failure.needs_transaction());
        match (verdict, command) {
            // As for a changed key: the scripts run again, and find out.
            (_, Command::Scripted(Scripted::Effects { .. })) => {
                if self.keys.level.rules().has_pipelines {
                    self.parts.interrupt();
                }
                Some(Outcome::Nil)
            }
            // A restored group is at the first level until its leader has raised it.
            (Verdict::Refused(failure), _)
                if failure.needs_transaction()
                    && !self.keys.level.rules().has_groups
                    && self.origin != Origin::OtherGroup =>
            {
                Some(Rejected::NoOwner.into())
            }
            // The caller may be too old for transactions, and would ask again for ever.
            (Verdict::Refused(failure), _)
                if self.origin == Origin::OtherGroup || !needs_transaction =>
            {
                if needs_transaction {
                    self.parts.interrupt();
                }
                Some(Outcome::Failed(failure))
            }
            _ => Some(self.send_back(command, reason)),
        }
    }

    /// The outcome of a command that its node must send again.
    pub(crate) fn send_back(&mut self, command: &Command<'_>, reason: StopReason) -> Outcome {
        self.parts.interrupt();
        Outcome::sent_back(command.to_vec(), reason)
    }

    /// True if a command must wait for a transaction.
    fn is_blocked(&self, command: &Command<'_>) -> bool {
        let locks = self.store.groups.locks.if_any();
        locks.is_some_and(|locks| needs_keys(command.scope()) && locks.block(command))
    }

    /// Runs the commands of another group's request, unless the log has done so before.
    pub(crate) fn foreign(&mut self, id: ForeignId, commands: &[u8]) -> Result<Outcome, Malformed> {
        let mut state = self.store.groups.state.lock();
        if !state.requests.admit(id) {
            return Ok(state.outcomes.get(id));
        }
        drop(state);
        let earlier = self.pop_attempts().len();
        let outer = mem::replace(&mut self.origin, Origin::OtherGroup);
        let outcome = Outcome::All(self.outcomes_of(commands)?);
        self.origin = outer;
        for attempt in &mut self.pop_attempts()[earlier..] {
            attempt.caller = Some((id.group, id.request.node));
        }
        self.store.groups.state.lock().outcomes.keep(id, outcome.clone(), self.store.memory.max());
        Ok(outcome)
    }

    fn pop_attempts(&mut self) -> &mut [PopAttempt] {
        self.keys.purpose.changes_mut().map_or(&mut [], |changes| &mut changes.pop_attempts)
    }

    /// Runs commands whose outcomes every replica needs.
    fn outcomes_of(&mut self, commands: &[u8]) -> Result<Vec<Outcome>, Malformed> {
        let were_wanted = self.keys.replies.set_wanted(true);
        let mut outcomes = Vec::new();
        for command in Command::decode_all(commands) {
            match command? {
                Command::Foreign(_) => return Err(Malformed("request within a request")),
                command => outcomes.extend(self.run(&command)?),
            }
        }
        self.keys.replies.set_wanted(were_wanted);
        Ok(outcomes)
    }

    fn scripts(&mut self, receipts: &[Receipt], effects: &[u8]) -> Result<Outcome, Malformed> {
        if receipts.iter().any(|receipt| self.store.groups.foreign_outcome(receipt.id).is_some()) {
            if self.keys.level.rules().has_pipelines {
                self.parts.interrupt();
            }
            return Ok(Outcome::Nil);
        }
        let outcome = self.outcomes_of(effects)?.pop().unwrap_or(Outcome::Nil);
        let mut state = self.store.groups.state.lock();
        for Receipt { id, response } in receipts.iter().filter(|_| outcome == Outcome::Done) {
            state.requests.admit(*id);
            state.outcomes.keep(*id, Outcome::Value(response[..].into()), self.store.memory.max());
        }
        Ok(outcome)
    }

    /// Takes a step.
    pub(crate) fn group_step(&mut self, step: &GroupStep) -> Result<Outcome, Malformed> {
        if self.keys.stage.is_some() {
            return Err(Malformed("step within a transaction"));
        }
        let has_groups = self.keys.layout.is_some();
        match step {
            GroupStep::Transaction(step) if has_groups => self.transaction_step(step),
            GroupStep::Scripts { receipts, effects } if has_groups => {
                self.scripts(receipts, effects)
            }
            _ => LayoutSteps { store: self.store, keys: &mut self.keys }.take(step),
        }
    }
}

impl BatchKeyspace<'_> {
    /// True if an eventual write is for a slot that this group has given away, or has since had to
    /// take anew. No client has an answer for such a write: `give` waits for all others.
    pub(crate) fn is_misrouted(&self, write: &Record) -> bool {
        self.layout.as_ref().is_some_and(|layout| {
            !layout.holds(slot_number(write.key()))
                || write.version() <= self.store.groups.arrival(write.key()).since
        })
    }
}

/// The steps that change which groups there are, and which slots they own. They run no commands.
///
/// Invariant: a step changes a copy of the layout. Readers get the new layout together with the
/// records that it brings or takes away.
struct LayoutSteps<'b, 'a> {
    store: &'a Store,
    keys: &'b mut BatchKeyspace<'a>,
}

impl LayoutSteps<'_, '_> {
    fn take(&mut self, step: &GroupStep) -> Result<Outcome, Malformed> {
        let mut layout = match (self.keys.layout.as_deref(), step) {
            // Another leader has brought the group in. This copy of the metadata may be newer, but
            // it was made for the lowest level.
            (Some(_), GroupStep::Enter { .. }) if self.keys.level.rules().serves_whole_metadata => {
                return Ok(Outcome::Done);
            }
            (Some(layout), _) => layout.clone(),
            (None, GroupStep::Admit { own, .. }) => Layout::first(own.clone()),
            (None, GroupStep::Enter { id, report })
                if self.keys.accounting.totals.stats.keys == 0 =>
            {
                let Some(layout) = report.layout.for_newcomer(*id) else { return Ok(Outcome::Nil) };
                layout
            }
            (None, _) => return Ok(Outcome::Nil),
        };
        let outcome = match step {
            GroupStep::Admit { newcomer, .. } => {
                layout.admit(newcomer.clone());
                Some(Outcome::Done)
            }
            GroupStep::Enter { report, .. } | GroupStep::Learn(report) => {
                layout = self.learn(&layout, report)?;
                Some(Outcome::Done)
            }
            GroupStep::Relocate(number, group) => {
                let known = layout.groups.get_mut(number).filter(|it| it.has_same_members(group));
                known.map(|known| known.clone_from(group)).map(|()| Outcome::Done)
            }
            GroupStep::Leave(number) => (*number == layout.own).then(|| self.leave(&mut layout)),
            GroupStep::Order(order) => Some(take_order(&mut layout, *order)),
            GroupStep::Cancel(reason) => Some(cancel(&mut layout, reason)),
            GroupStep::Accept => {
                let mut state = self.store.groups.state.lock();
                state.restored_empty = SlotSet::default();
                state.unsaved = SlotSet::default();
                Some(covered(&layout.held()))
            }
            GroupStep::Report(slots) => {
                let mut state = self.store.groups.state.lock();
                state.restored_empty = state.restored_empty.or(&slots.and(&layout.held()));
                state.unsaved = state.unsaved.without(slots);
                Some(Outcome::Done)
            }
            GroupStep::Begin(_)
            | GroupStep::Freeze(_)
            | GroupStep::Give(_)
            | GroupStep::Keep(_) => self.step_of_source(&mut layout, step),
            GroupStep::Offer { .. } | GroupStep::Arrive { .. } | GroupStep::Ready { .. } => {
                self.step_of_destination(&mut layout, step)
            }
            GroupStep::Purged(version) => {
                self.store.deletions.note_purged_elsewhere(*version);
                Some(Outcome::Done)
            }
            GroupStep::Unreadable => Some(Outcome::Failed(Failure::Unreadable)),
            GroupStep::Clear(command) => Some(self.clear_share(&layout, command)?),
            GroupStep::Scripts { .. } | GroupStep::Transaction(_) => {
                unreachable!("they run commands, so the batch takes them")
            }
        };
        if self.keys.layout.as_deref() != Some(&layout) {
            self.keys.catalog().adapt(&layout);
            self.change_layout(layout);
        }
        Ok(outcome.unwrap_or(Outcome::Nil))
    }

    fn learn(&mut self, layout: &Layout, report: &GossipReport) -> Result<Layout, Malformed> {
        let next = layout.after(report);
        let is_news = next.metadata_version() > layout.metadata_version()
            || completes_metadata(layout, report);
        if let Some(copy) = report.metadata.as_ref().filter(|_| is_news) {
            self.store.metadata.restore(MetadataSnapshot::decode_copy(copy)?);
        }
        Ok(next)
    }

    /// Removes this group, unless another one may still need its log. From then on the group admits
    /// no move and no transaction, so it never decides anything again.
    fn leave(&self, layout: &mut Layout) -> Outcome {
        let own = layout.own;
        let has_transactions = !self.store.groups.locks.open_transactions().is_empty()
            || !self.store.groups.locks.decisions().is_empty();
        let refusal = match layout.ownership {
            Ownership::Removed => return Outcome::Done,
            Ownership::Unconfirmed(_) | Ownership::Replaced => {
                format!("TRYAGAIN group {own} waits for the others after a restore")
            }
            _ if !layout.held().is_empty() => {
                format!("ERR group {own} owns slots: `nodesync slots drain {own}` moves them")
            }
            // The destination has not logged `own` yet, or the source may still give.
            _ if layout.leaving.is_some() || layout.arriving.is_some() => {
                format!("TRYAGAIN group {own} still takes part in a move")
            }
            _ if has_transactions => {
                format!("TRYAGAIN another group has not finished a transaction with group {own}")
            }
            Ownership::Valid => {
                layout.leave(self.store.applied() + 1);
                return Outcome::Done;
            }
        };
        Outcome::Error(refusal.as_bytes().into())
    }

    fn step_of_source(&self, layout: &mut Layout, step: &GroupStep) -> Option<Outcome> {
        // This is the index of the entry that is being applied.
        let index = self.store.applied() + 1;
        if let GroupStep::Begin(slots) = *step {
            let order = layout.order?;
            // Portions go in ascending order, or `give` would let the order skip slots.
            let next = layout.ordered().ranges().next()?;
            let is_ordered = slots.first == next.first && slots.last <= next.last;
            (is_ordered && layout.leaving.is_none() && layout.ownership == Ownership::Valid)
                .then_some(())?;
            let epoch = slots.slots().map(|slot| layout.owners.get(slot).epoch).max()? + 1;
            let to = Owner { group: order.to, epoch };
            layout.leaving = Some(Leaving { attempt: index, slots, to, stage: Stage::Copying });
            return Some(Outcome::Integer(index.cast_signed()));
        }
        let leaving = layout.leaving.as_mut()?;
        match (step, leaving.stage) {
            (GroupStep::Freeze(attempt), Stage::Copying) if *attempt == leaving.attempt => {
                leaving.stage = Stage::Frozen { index, time: self.keys.accounting.time() };
                return Some(Outcome::Integer(index.cast_signed()));
            }
            // The copy lacks the writes of a transaction that is not finished.
            (GroupStep::Give(_), _) if self.store.groups.locks.read().any_in(leaving.slots) => {
                return None;
            }
            // Of `give` and `keep` the first one counts: each leaves a stage the other refuses.
            (GroupStep::Give(attempt), Stage::Frozen { .. }) if *attempt == leaving.attempt => {
                leaving.stage = Stage::Given;
                layout.owners.set(leaving.slots, leaving.to);
                layout.order_from = leaving.slots.last + 1;
                layout.order = layout.order.filter(|_| !layout.ordered().is_empty());
            }
            (GroupStep::Keep(attempt), Stage::Copying | Stage::Frozen { .. })
                if *attempt == leaving.attempt =>
            {
                layout.leaving = None;
            }
            _ => return None,
        }
        Some(Outcome::Done)
    }

    fn step_of_destination(&self, layout: &mut Layout, step: &GroupStep) -> Option<Outcome> {
        if matches!(step, GroupStep::Arrive { .. }) {
            self.keys.wait_for_memory();
        }
        let version = self.keys.accounting.version;
        let rule = self
            .store
            .groups
            .spill_rule(self.store.tiering.mode(), self.store.memory.max())
            .filter(|_| self.keys.level.rules().has_key_files);
        let arrived = &mut self.store.groups.state.lock().arrived;
        let is_open = |arriving: &&mut Arriving, from, attempt| {
            (arriving.from, arriving.attempt, arriving.ready) == (from, attempt, None)
        };
        match *step {
            GroupStep::Offer { from, id, attempt, slots, epoch } => {
                // A source begins an attempt only when its former one is kept or owned. The attempt
                // of another source may still be given.
                let is_vacant = layout.arriving.is_none_or(|arriving| arriving.from == from);
                let is_new = layout.offered.get(&from).is_none_or(|latest| *latest < attempt);
                let is_foreign = SlotSet::of(slots).and(&layout.held()).is_empty();
                let is_sound =
                    layout.id_of(from) == Some(id) && layout.ownership == Ownership::Valid;
                (is_vacant && is_new && is_foreign && is_sound).then_some(())?;
                layout.offered.insert(from, attempt);
                let since = version;
                let ready = None;
                layout.arriving = Some(Arriving { from, attempt, slots, epoch, since, ready });
                *arrived = Arrived::default();
            }
            GroupStep::Arrive { from, attempt, offset, ref bytes } => {
                layout.arriving.as_mut().filter(|it| is_open(it, from, attempt))?;
                (offset == arrived.received).then_some(())?;
                arrived.received += bytes.len() as u64;
                // A stream that cannot be read ends the attempt, and not this node.
                if arrived.take(bytes, Some(version), rule.as_ref()).is_err() {
                    layout.arriving = None;
                    return None;
                }
            }
            GroupStep::Ready { from, attempt, digest, latest, time } => {
                let arriving = layout.arriving.as_mut().filter(|it| is_open(it, from, attempt))?;
                (arrived.is_whole() && arrived.digest(time) == digest).then_some(())?;
                arriving.ready = Some((latest, time));
            }
            _ => return None,
        }
        Some(Outcome::Done)
    }

    /// Clears this group's share of a database, or of all.
    fn clear_share(&mut self, layout: &Layout, command: &[u8]) -> Result<Outcome, Malformed> {
        // The destination may have the records of frozen slots already.
        let may_clear = layout.frozen().is_none() && layout.ownership == Ownership::Valid;
        match Command::decode(&mut Reader::new(command))? {
            _ if !may_clear || !self.keys.may_flush() => return Ok(Outcome::Nil),
            Command::FlushAll(flush) => {
                self.keys.flush(flush.database_at(self.keys.level), flush.by.as_deref())
            }
            Command::FlushDb(flush) => self.keys.flush(Some(flush.database), flush.by.as_deref()),
            _ => return Err(Malformed("command that clears")),
        }
        Ok(covered(&layout.held()))
    }

    /// Publishes a layout. Drops the records of slots that have gone, and takes the copy of those
    /// that have come into the keyspace.
    fn change_layout(&mut self, next: Layout) {
        let store = self.store;
        let next = Arc::new(next);
        let Some(before) = self.keys.layout.replace(Arc::clone(&next)) else {
            return store.groups.publish(next, || {});
        };
        let lost = before.held().without(&next.held());
        let gained = next.held().without(&before.held());
        let ended = before.arriving.filter(|_| next.arriving.is_none());
        let mut state = store.groups.state.lock();
        let arrived = ended.map(|_| mem::take(&mut state.arrived));
        let ready = ended.and_then(|arriving| Some((arriving, arriving.ready?)));
        let given = ready.filter(|(it, _)| SlotSet::of(it.slots).without(&gained).is_empty());
        let version = self.keys.accounting.version;
        for slots in gained.ranges() {
            let since = given.map_or(version, |(arriving, _)| arriving.since);
            let latest = given.map_or(version, |(_, (latest, _))| latest);
            let watched_from = version.max(latest.next_of_log());
            state.arrivals.set(slots, Arrival { since, watched_from });
        }
        // A move brings a copy. Only a restored group learns that it owns slots without one.
        let copied = given.map(|(arriving, _)| SlotSet::of(arriving.slots)).unwrap_or_default();
        state.restored_empty = state.restored_empty.without(&lost);
        state.unsaved = state.unsaved.without(&lost);
        let is_saved = self.keys.level.rules().saves_restored_empty;
        let empty = if is_saved { &mut state.restored_empty } else { &mut state.unsaved };
        *empty = empty.or(&gained.without(&copied));
        drop(state);
        store.groups.publish(Arc::clone(&next), || {
            lost.ranges().for_each(|slots| self.drop_slots(slots));
            if let (Some(arrived), Some(_)) = (arrived, given) {
                self.take_slots(arrived);
            }
            store.published.set_sizes(self.keys.accounting);
        });
        for (slots, event) in [(lost, Event::SlotsOut), (gained, Event::SlotsIn)] {
            for slots in slots.ranges() {
                let owner = next.owners.get(slots.first);
                self.keys.notify(Modification::Slots { event, slots, owner });
                if let Some(changes) = self.keys.purpose.changes_mut() {
                    let from = given.map(|(arriving, _)| arriving.from);
                    changes.annotate(&Handover { slots, epoch: owner.epoch, from });
                }
            }
        }
    }

    fn drop_slots(&mut self, slots: SlotRange) {
        let mut dropped = Vec::new();
        for place in self.store.slots.places_of(slots) {
            let base = mem::take(&mut self.store.slots[place].write().base);
            for record in base.iter() {
                self.keys.accounting.remove(record);
                if let Some(changes) = self.keys.purpose.changes_mut() {
                    changes.labels.note_gone(record);
                }
            }
            if !base.is_empty() {
                dropped.push(base);
            }
        }
        // The list has doubled, and the number of slots bounds it.
        allocations::admit(3 * size_of_val(&dropped[..]) as u64);
        self.keys.accounting.garbage.add_slots(dropped);
        self.end_key_orders();
    }

    fn take_slots(&mut self, arrived: Arrived) {
        for (place, map) in arrived.copy.into_maps() {
            for record in map.iter() {
                self.keys.accounting.add(record);
                if let Some(changes) = self.keys.purpose.changes_mut() {
                    changes.labels.note_reloaded(record);
                }
            }
            self.store.due.note(place, map.iter().filter_map(Record::first_deadline).min());
            self.store.slots.set_base(place, &mut self.store.slots[place].write(), map.into());
        }
        self.end_key_orders();
    }

    fn end_key_orders(&self) {
        self.store
            .slots
            .used_databases()
            .into_iter()
            .for_each(|it| self.store.slots.key_orders().end(it));
    }
}

fn take_order(layout: &mut Layout, order: Order) -> Outcome {
    let own = SlotSet::of(order.slots).and(&layout.held());
    match layout.order {
        _ if !layout.groups.contains_key(&order.to) => {
            return Outcome::Failed(Failure::NoSuchGroup);
        }
        _ if layout.ownership != Ownership::Valid => return Outcome::Nil,
        _ if own.is_empty() || order.to == layout.own => {}
        // The same order again may bring another rate.
        Some(old) if (old.slots, old.to) != (order.slots, order.to) => {
            return Outcome::Failed(Failure::MoveUnderWay);
        }
        _ => {
            layout.order = Some(order);
            layout.order_from = order.slots.first;
            layout.failure.clear();
        }
    }
    covered(&own)
}

fn cancel(layout: &mut Layout, reason: &str) -> Outcome {
    if layout.order.take().is_some() {
        reason.clone_into(&mut layout.failure);
    }
    layout.leaving = layout.leaving.filter(|leaving| leaving.stage == Stage::Given);
    covered(&layout.held())
}

fn covered(slots: &SlotSet) -> Outcome {
    Outcome::Value(Value::from(&slots.to_bytes()[..]))
}

/// True for the commands of a pipeline that may name no key, such as FT.CREATE.
fn is_of_client(scope: Scope<'_>) -> bool {
    matches!(scope, Scope::Metadata | Scope::Envelope(EnvelopeKind::Transaction(_)))
}
