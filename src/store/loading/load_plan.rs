//! Finds the cold values and pages that commands need, without reading the disk.
//!
//! A plan looks at the records as they are before the first command. It adds up the elements that
//! the consumers of a queue take. After other edits of a partly cold collection it cannot tell the
//! pages of the next one. The plan is *partial* then, and the writer rehearses (`rehearsal.rs`).

use std::ops::Range;
use std::sync::Arc;

use nodesync_base::codec::Reader;
use nodesync_base::types::groups::{Action, GroupStep};
use nodesync_base::types::{Entry, Key, KeyState, Payload, Record, UnixTime};
use nodesync_base::values::cold::{self};
use nodesync_base::values::{CollectionRef, Kind};
use nodesync_commands::{
    Appends, Command, Edit, End, EnvelopeKind, Need, Scope, Scripted, may_have_links,
};

use super::preload::{Load, Loads, Target};
use crate::Store;
use crate::apply::entry_limits::ENTRY_PART;
use crate::apply::fields::fields_per_key;
use crate::apply::swap::may_swap;
use crate::records::entropy::key_hash;
use crate::records::map::Map;
use crate::records::slot::slot_of;

/// While a key is damaged, a consumer of a queue needs this many readable bytes ahead. The requests
/// in flight all see the same head of the queue, and one of them would reach the damage in the log.
const QUEUE_MARGIN_BYTES: usize = 1 << 20;

/// The reads among the writes of one request load this much. Further ones run after their entry.
const READ_BYTES_MAX: usize = 256 << 10;

/// No valid command lies in more envelopes.
pub(crate) const DEPTH_MAX: usize = 4;

impl Store {
    /// The loads for encoded commands that are about to be proposed, unless they need none. It
    /// reads no disk.
    #[inline]
    pub fn plan_loads(&self, commands: &[u8]) -> Option<Loads> {
        if !self.has_cold() {
            return None;
        }
        let mut planner = Planner::new(self, self.time(), false);
        planner.has_damage = self.damage.is_known();
        if self.memory.disk_max() > 0 {
            planner.entry_bytes_max = planner.bytes_max / ENTRY_PART;
        }
        planner.commands(commands);
        Some(planner.plan).filter(|plan| !plan.loads.is_empty())
    }

    /// The loads for the writes of an entry. With `has_damage` it leaves out the values that the
    /// entry replaces before it needs them.
    pub(crate) fn plan_entry(&self, entry: &Entry, has_damage: bool) -> Loads {
        let Payload::Batch { stamp, proposal } = &entry.payload else { return Loads::default() };
        let mut planner = Planner::new(self, self.time().max(stamp.time), true);
        planner.has_damage = has_damage;
        planner.entry_bytes_max = stamp.memory.load_max() / ENTRY_PART;
        planner.commands(&proposal.commands);
        planner.plan
    }

    /// Loads what the removal of a key's expired fields needs at `time`. Returns about the bytes,
    /// unless a block is damaged.
    pub fn load_for_sweep(&self, key: &[u8], time: UnixTime) -> Option<u64> {
        let mut planner = Planner::new(self, time, false);
        planner.expired_fields(key, fields_per_key(1));
        let bytes = planner.plan.bytes;
        planner.plan.run(self).ok().map(|_| bytes)
    }
}

/// The planned edits of one partly cold collection.
#[derive(Clone, Copy, Default)]
struct EditChain {
    /// The [`key_hash`] of its key.
    hash: u64,
    edits: usize,
    /// True if an edit may lead another one to other pages.
    is_irregular: bool,
    /// The ends of a list that get pushes, and those that get pops.
    pushed: [bool; 2],
    popped: [bool; 2],
    /// The elements that all consumers take.
    consumed: usize,
    /// The first row of a stream that its trims keep.
    first_kept: usize,
    /// The samples that a time series gets at its end.
    appends: Appends,
    /// The first element of the latest consumer that needs the disk, and the position of its load.
    load: Option<(usize, usize)>,
}

/// Finds the loads of commands, without reading the disk.
struct Planner<'s> {
    store: &'s Store,
    /// A key that has expired by this time needs no load.
    now: UnixTime,
    /// True for an entry. Otherwise the commands can still be refused, and their client waits here.
    is_logged: bool,
    /// True if some block is known to be damaged, which is worth a closer look.
    has_damage: bool,
    depth: usize,
    /// The depth of the commands that have numbers, because each may fail by itself.
    numbered_depth: usize,
    /// The numbers of the current command and its repetitions, or of those around it.
    numbers: Range<usize>,
    /// How often the current command runs.
    times: usize,
    /// True if the current command may scan for any time.
    is_long: bool,
    bytes_max: u64,
    /// The bytes of whole values that further reads may load.
    read_bytes_left: usize,
    /// After this many bytes the log sends a client's further writes back (`apply/load_limit.rs`).
    entry_bytes_max: u64,
    /// The stubs that the plan has counted.
    counted: Map,
    /// With `has_damage`: the cold records that earlier commands delete or overwrite.
    replaced: Map,
    /// In the order of their hashes.
    chains: Vec<EditChain>,
    /// About the length of the elements that all consumers take.
    consumed_bytes: u64,
    plan: Loads,
}

impl<'s> Planner<'s> {
    fn new(store: &'s Store, now: UnixTime, is_logged: bool) -> Planner<'s> {
        Planner {
            store,
            now,
            is_logged,
            has_damage: false,
            depth: 0,
            numbered_depth: 1,
            numbers: 0..0,
            times: 1,
            is_long: false,
            bytes_max: store.memory.load_max(),
            read_bytes_left: READ_BYTES_MAX,
            entry_bytes_max: u64::MAX,
            counted: Map::default(),
            replaced: Map::default(),
            chains: Vec::new(),
            consumed_bytes: 0,
            plan: Loads::default(),
        }
    }

    fn commands(&mut self, commands: &[u8]) {
        if self.depth > DEPTH_MAX {
            return;
        }
        self.depth += 1;
        let mut rest = commands;
        let outer_times = self.times;
        let mut previous_end = None;
        let mut first_load = 0;
        while !rest.is_empty() {
            let mut reader = Reader::new(rest);
            let Ok(command) = Command::decode(&mut reader) else { break };
            let encoded = &rest[..rest.len() - reader.rest().len()];
            let mut times = 1;
            rest = reader.rest();
            while let Some(after_repetition) = rest.strip_prefix(encoded) {
                rest = after_repetition;
                times += 1;
            }
            self.times = outer_times.saturating_mul(times);
            if self.depth == self.numbered_depth {
                self.numbers = self.numbers.end..self.numbers.end + times;
            }
            let end = match &command {
                Command::EditCollection(it) => it.edit.growing_end().map(|end| (it.key, end)),
                _ => None,
            };
            if end.is_none() || end != previous_end {
                first_load = self.plan.loads.len();
                self.command(&command);
            } else {
                // Successive pushes to the same end of a key need only the page of the first one.
                for load in &mut self.plan.loads[first_load..] {
                    load.commands[0].end = self.numbers.end;
                }
            }
            previous_end = end;
        }
        self.depth -= 1;
        self.times = outer_times;
    }

    /// Plans commands that run at another time than their entry.
    fn commands_at(&mut self, commands: &[u8], time: UnixTime) {
        let now = std::mem::replace(&mut self.now, time);
        self.commands(commands);
        self.now = now;
    }

    fn command(&mut self, command: &Command<'_>) {
        self.is_long = false;
        self.undeclared(command);
        let is_sent_back = self.depth == 1 && self.plan.bytes > self.entry_bytes_max;
        match (command, command.scope()) {
            (Command::Exec(_), _) | (_, Scope::NamedKeys) if is_sent_back => {}
            (_, Scope::Envelope(EnvelopeKind::Transaction(inner))) => self.commands(inner),
            // Only the source expires keys.
            (_, Scope::Envelope(EnvelopeKind::Source(inner))) => {
                self.commands_at(inner, UnixTime(0))
            }
            // A repeated request is not executed again, so a damaged value must not fail it.
            (Command::Foreign(copy), _)
                if self.has_damage && self.store.groups.foreign_outcome(copy.id).is_some() => {}
            (Command::Foreign(foreign), _) => {
                // The gateway keeps no loaded value.
                self.read_bytes_left = 0;
                if !self.is_logged {
                    self.numbered_depth = self.depth + 1;
                    self.numbers = 0..0;
                }
                self.commands(foreign.commands);
            }
            (Command::Group(group), _) => self.group_step(&group.step),
            // Other replicas skip a read.
            _ if self.is_logged && !command.is_write() => {}
            _ if self.has_damage && command.is_blind_write() => command.for_each_key(&mut |key| {
                if let Some(record) = self.cold(key) {
                    self.replaced.put(record);
                    // The log may refuse the command.
                    self.plan.is_partial = true;
                }
            }),
            _ => command.needs(&mut |key, need| self.need(command, key, need)),
        }
    }

    fn group_step(&mut self, step: &GroupStep) {
        let step = match step {
            GroupStep::Scripts { effects, .. } => return self.commands(effects),
            GroupStep::Transaction(step) => step,
            _ => return,
        };
        match &step.action {
            Action::Prepare { branch, .. } | Action::Commit { branch, .. } => {
                branch.read_set.iter().for_each(|(key, state)| self.state(key, *state));
                self.commands(&branch.effects);
            }
            // Nothing may refuse these, so only their entry needs a plan.
            Action::Finish { is_committed: true } | Action::Salvage if self.is_logged => {
                let prepared = self.store.groups.locks.read().prepared_effects(step.id);
                if let Some((effects, time)) = prepared {
                    self.commands_at(&effects, time);
                }
            }
            _ => {}
        }
    }

    /// Plans the loads that follow from the records, so that no command can declare them.
    fn undeclared(&mut self, command: &Command<'_>) {
        match command {
            Command::DeleteExpired(sweep) => {
                for key in &sweep.keys {
                    self.expired_fields(key, fields_per_key(sweep.keys.len()));
                }
            }
            Command::Watch(watch) => watch.keys.iter().for_each(|key| self.expired_fields(key, 0)),
            Command::Scripted(Scripted::Effects { watched, .. }) => {
                watched.iter().for_each(|(key, state)| self.state(key, *state));
            }
            Command::SwapDb(swap)
                if may_swap(swap.databases.map(|it| self.store.published.stats_of(it))) =>
            {
                swap.databases.iter().for_each(|it| self.check(b"", Target::Database(*it)));
            }
            Command::Sort(sort) if sort.has_patterns() && command.is_write() => {
                self.check(sort.key, Target::Patterns(encoded(command)));
            }
            // Among groups every replica looks at the links of a read too, to refuse it alike.
            _ if command.follows_links() && (command.is_write() || self.store.has_groups()) => {
                self.links(command);
            }
            _ => {}
        }
    }

    /// Plans the look at the links of a command's keys, and the steps on the linked keys.
    fn links(&mut self, command: &Command<'_>) {
        let store = self.store;
        let now = self.now;
        let linked = command.linked_keys(now, &mut |key| {
            let record = store.stored(key).filter(|it| may_have_links(it) && it.is_live(now))?;
            if !record.is_stub() {
                return Some(record);
            }
            self.stub(&record);
            // As a rule a reader has loaded it by the time that the writer plans.
            let loaded = cold::without_reads(|| store.loaded.entry(&record).get(store));
            self.plan.is_partial |= loaded.is_none();
            loaded?.ok()
        });
        for key in linked.iter().filter(|_| command.is_write()) {
            match self.cold(key).filter(may_have_links) {
                Some(stub) if stub.is_stub() => self.stub(&stub),
                partly_cold => self.plan.is_partial |= partly_cold.is_some(),
            }
        }
    }

    fn need(&mut self, command: &Command<'_>, key: &[u8], need: Need<'_>) {
        let Some(record) = self.cold(key) else { return };
        if record.is_stub() {
            return if command.is_write() {
                self.stub(&record)
            } else {
                self.stub_to_read(&record)
            };
        }
        let Some(held) = record.collection() else { return };
        self.is_long = command.may_take_long();
        if !self.is_logged && self.has_damage {
            self.avoid_damage(command, key, need, held);
        }
        let needs_disk = || self.store.applied_view(self.now).read_resident(command).is_none();
        match need {
            // A bulk query drops each page after use, so preloading would read them all twice.
            Need::Query(_, query) if !query.properties().is_bulk && needs_disk() => {
                self.push(key, Target::PagesToRead(encoded(command)));
            }
            _ if !command.is_write() => {
                if matches!(command, Command::Sort(sort) if sort.has_patterns()) {
                    self.push(key, Target::PagesToRead(encoded(command)));
                }
            }
            Need::Edit(edit) if edit.properties().kind == held.kind() => {
                // An edit first removes some expired fields.
                self.plan.is_partial |= record.has_expired_fields(self.now);
                self.edit(command, key, edit, held);
            }
            Need::Value if self.is_logged || held.cold_bytes() as u64 <= self.bytes_max => {
                self.check(key, Target::Elements);
            }
            // Later commands find its pages under another key.
            _ => self.plan.is_partial |= matches!(command, Command::Move(_)),
        }
    }

    /// Plans an edit of a partly cold collection.
    fn edit(
        &mut self,
        command: &Command<'_>,
        key: &[u8],
        edit: &Edit<'_>,
        held: CollectionRef<'_>,
    ) {
        let hash = key_hash(key);
        let at = self.chains.partition_point(|chain| chain.hash < hash);
        if self.chains.get(at).is_none_or(|chain| chain.hash != hash) {
            self.chains.insert(at, EditChain { hash, ..EditChain::default() });
        }
        let mut chain = self.chains[at];
        let mut is_covered = false;
        chain.edits = chain.edits.saturating_add(self.times);
        if let Edit::Pop(pop) = edit {
            chain.popped[usize::from(pop.end == End::Right)] = true;
        }
        if let Some((_, end)) = edit.growing_end() {
            chain.pushed[usize::from(end == End::Right)] = true;
        } else if let Some(next) = self.consume(&mut chain, command, key, edit, held) {
            // A delivery also reads both ends of its stream.
            is_covered = held.kind() == Kind::List;
            if !held.is_loaded(next.clone()) {
                let is_reversed = matches!(edit, Edit::Pop(pop) if pop.end == End::Right);
                let first = if is_reversed { next.end } else { next.start };
                let target = Target::Consumed(encoded(command), next.len());
                match chain.load.filter(|(earlier, _)| *earlier == first) {
                    Some((_, at)) => {
                        self.plan.loads[at].target = target;
                        self.plan.loads[at].commands.push(self.numbers.clone());
                    }
                    None => {
                        chain.load = Some((first, self.plan.loads.len()));
                        self.push(key, target);
                    }
                }
            }
        } else if let Edit::SeriesEdit(edit) = edit {
            let all = (0..self.times)
                .try_fold(chain.appends, |earlier, _| edit.appends(held, self.now, earlier));
            chain.appends = all.unwrap_or(chain.appends);
            is_covered =
                all.and_then(|all| cold::without_reads(|| all.load_pages(held))) == Some(true);
            chain.is_irregular |= !is_covered;
        } else if edit.trims_to_id() {
            let first_kept = cold::without_reads(|| edit.first_kept(held)).flatten();
            chain.first_kept = chain.first_kept.max(first_kept.unwrap_or(usize::MAX));
        } else {
            chain.is_irregular |= !edit.only_acknowledges();
        }
        // A push after pops needs the page behind the last of them.
        chain.is_irregular |= (0..2).any(|end| chain.pushed[end] && chain.popped[end]);
        self.plan.is_partial |= chain.is_irregular && chain.edits > 1;
        self.chains[at] = chain;
        if !is_covered && !edit.is_loaded(held, self.now, self.store.working_memory()) {
            // Only this edit: a TS.MADD may have thousands.
            self.push(key, Target::Pages(encoded(&edit.clone().at(key)), self.now));
        }
    }

    /// Adds a consumer of a queue to its chain, and returns the elements that it may reach. `None`
    /// for any other edit, if only the disk can tell, and beyond the share of one entry.
    fn consume(
        &mut self,
        chain: &mut EditChain,
        command: &Command<'_>,
        key: &[u8],
        edit: &Edit<'_>,
        held: CollectionRef<'_>,
    ) -> Option<Range<usize>> {
        let each = usize::try_from(edit.burst_count()?).unwrap_or(usize::MAX);
        let count = each.saturating_mul(self.times).min(held.count());
        let has_margin = self.has_damage && !self.is_logged;
        let margin = if has_margin { QUEUE_MARGIN_BYTES.div_ceil(held.mean_len()) } else { 0 };
        let reach = chain.consumed + count + margin;
        // The position of a consumer group may lie in a cold page.
        let next = match cold::without_reads(|| edit.next_consumed(held, reach)) {
            Some(next) => Some(next?),
            None => None,
        };
        let taken = next.as_ref().map_or(count, |next| count.min(next.len()));
        let bytes = self.consumed_bytes + (taken * held.mean_len()) as u64;
        if bytes > self.bytes_max.min(self.entry_bytes_max.saturating_mul(2)) {
            return None;
        }
        match &next {
            // A trim has moved the consumer further on.
            Some(next) => chain.is_irregular |= chain.first_kept > next.start + chain.consumed,
            None => self.push(key, Target::Consumed(encoded(command), reach)),
        }
        self.consumed_bytes = bytes;
        chain.consumed += count;
        next
    }

    /// Plans reads that keep no value. The writer needs none, because its rehearsal makes them.
    fn check(&mut self, key: &[u8], target: Target) {
        self.plan.is_partial = true;
        self.is_long = true;
        if !self.is_logged {
            self.push(key, target);
        }
    }

    /// Makes a write fail now if it could reach a damaged page in the log, or lead others there.
    #[cold]
    fn avoid_damage(
        &mut self,
        command: &Command<'_>,
        key: &[u8],
        need: Need<'_>,
        held: CollectionRef<'_>,
    ) {
        match (need, command) {
            (Need::Edit(edit), _)
                if cold::without_reads(|| edit.has_predictable_pages(held, self.now))
                    != Some(false) => {}
            (Need::Edit(_), _) | (_, Command::Move(_)) => {
                let store = self.store;
                for address in store.damage.pages_of(key) {
                    self.push(key, Target::Damaged(address));
                }
            }
            _ => {}
        }
    }

    /// Plans the comparison of a key with a state.
    fn state(&mut self, key: &[u8], state: KeyState) {
        if matches!(state, KeyState::Content(..))
            && let Some(stub) = self.cold(key).filter(Record::is_stub)
        {
            self.stub(&stub);
        }
    }

    /// Plans a look at the expired fields of a hash, and the removal of up to `count` of them.
    fn expired_fields(&mut self, key: &[u8], count: usize) {
        match self.cold(key).filter(|hash| hash.has_expired_fields(self.now)) {
            Some(stub) if stub.is_stub() => self.stub(&stub),
            Some(_) if count > 0 => self.push(key, Target::ExpiredFields(count, self.now)),
            _ => {}
        }
    }

    /// The record of a key that exists, if its value is cold.
    fn cold(&self, key: &[u8]) -> Option<Record> {
        let slot = self.store.slots[slot_of(key)].read();
        let cold = slot.base.get(key).filter(|it| it.is_cold() && it.is_live(self.now));
        cold.filter(|_| !self.has_damage || !self.replaced.contains(key)).cloned()
    }

    fn stub_to_read(&mut self, stub: &Record) {
        if let Some(left) = self.read_bytes_left.checked_sub(stub.value_weight()) {
            self.read_bytes_left = left;
            self.add(stub.share_key(), Target::ValueToRead(self.store.loaded.entry(stub)));
        }
    }

    fn stub(&mut self, stub: &Record) {
        let is_repeated = self.counted.contains(stub.key());
        let bytes = self.plan.bytes + if is_repeated { 0 } else { stub.value_weight() as u64 };
        if bytes <= self.bytes_max {
            self.plan.bytes = bytes;
            self.counted.put(stub.clone());
            let target = Target::Value(self.store.loaded.entry(stub));
            self.add(stub.share_key(), target);
        } else {
            self.plan.is_partial = true;
        }
    }

    fn push(&mut self, key: &[u8], target: Target) {
        self.add(key.into(), target);
    }

    fn add(&mut self, key: Key, target: Target) {
        let commands = Vec::from_iter([self.numbers.clone()]);
        self.plan.loads.push(Load { key, target, commands, is_long: self.is_long });
    }
}

fn encoded(command: &Command<'_>) -> Arc<[u8]> {
    let mut bytes = Vec::new();
    command.encode(&mut bytes);
    bytes.into()
}
