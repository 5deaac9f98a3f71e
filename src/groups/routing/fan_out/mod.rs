//! The commands of one forwarded request may belong to several Raft groups, but must take effect in
//! their order. A fan-out divides them among the groups and collects their results (*outcomes*).
//! The router makes the calls.
//!
//! It works in rounds. A round sends one group its next commands, in order. A command that comes
//! back as `Elsewhere` is certainly not done, and neither are the later ones, so all go again in
//! the next round. A pipeline thus keeps its order even while slots move. Only the commands of an
//! *eventual* connection, which promises no order across keys, go to all groups at once.
//!
//! The [`plan`] chooses the commands of each round, and whether they become a transaction across
//! groups. If a group's *feature level* (the newest format that all its members understand) lacks
//! transactions, a command is divided by its keys if possible. A command on all keys, such as KEYS
//! or FLUSHALL, has a round of its own, and collects one *share* from each group. Such a read of
//! names is a *listing*.

mod eventual;
mod messages;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::{ByteForm, Reader};
use nodesync_base::types::groups::{GroupStep, SlotRange, SlotSet};
use nodesync_base::types::{
    Consumer, Elements, Failure, GroupId, KeyState, Level, NoMemory, Outcome, Rejected, Reserved,
    SentBack, Shortage, StopReason, Unknown, Unserved, WorkingMemory,
};
use nodesync_commands::{Command, Del, Exists, GroupStepExt, MGet, Watch};
use nodesync_service::plan::{self, Destination, MessageRule, Plan, PlanStep};
use nodesync_service::{RouteTarget, RoutedCommand, retry};
use nodesync_store::slot::slot_number;

use self::messages::CarriedMessages;
use crate::calls::Context;
use crate::compat::commands::{downgraded, is_allowed};
use crate::compat::levels::KNOWN_TO_ALL;
use crate::topology::hints::Hints;

/// A command that has stopped this many rounds becomes a transaction, whatever the reason.
const STOPS_MAX: u32 = 8;

/// A command, or the part of it that is not done yet.
#[derive(Debug)]
pub(crate) struct SubRequest {
    /// The position of the command's outcome in the request.
    position: usize,
    pub command: RoutedCommand,
    /// If the command was divided: the positions of these keys in the whole command.
    key_positions: Vec<usize>,
    /// The group that was asked last, and true if the keys then seemed to be in several groups.
    asked: Option<(GroupId, bool)>,
    /// Why the sub-request was last sent back undone.
    stop_reason: Option<StopReason>,
    /// The number of rounds that have stopped at this sub-request since it was first sent back.
    stops: u32,
    /// The slots of a read on all keys, as they were before its first share came.
    all_slots: Option<SlotSet>,
    /// True once a flush has reached the metadata group, which owns the search index definitions.
    has_dropped_indexes: bool,
    /// True if a flush goes only to the owners of slots.
    skips_indexes: bool,
}

/// Which commands of a request must take effect in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CommandOrder {
    /// All commands.
    #[default]
    Kept,
    /// Only commands on the same key.
    ByKey,
}

/// The sub-requests of one round, by group.
pub(crate) type Round = BTreeMap<GroupId, Vec<SubRequest>>;

/// The commands of a forwarded request, and their outcomes so far.
#[derive(Debug, Default)]
pub(crate) struct FanOut {
    /// The sub-requests that are neither done nor under way, by position.
    pending: VecDeque<SubRequest>,
    outcomes: Vec<Option<Outcome>>,
    /// Encoded eventual writes (acknowledged by this node, but not logged yet) that the commands
    /// for this node's group must see.
    pub merges: Vec<u8>,
    /// The approximate bytes of the outcomes so far.
    pub weight: usize,
    /// True if an outcome is long, and has stayed at its owner.
    pub has_remote_reply: bool,
    /// The memory of a listing's key names, which wait for those of further groups.
    reserved: Reserved,
    /// The memory of this node that a listing waits for, before it begins anew.
    pub shortage: Option<Shortage>,
    order: CommandOrder,
    /// True once a transaction of several commands has failed, or would fail. Each command then
    /// gets its own transaction.
    is_cautious: bool,
    /// The groups that have failed to serve a round. Further commands for them fail at once.
    silent: BTreeSet<GroupId>,
    /// The unsent pub/sub messages, by position.
    messages: VecDeque<CarriedMessages>,
    message_rule: MessageRule,
    /// The positions of the eventual commands that travel with a write.
    piggybacked: Vec<usize>,
}

impl SubRequest {
    fn new(position: usize, command: RoutedCommand, key_positions: Vec<usize>) -> SubRequest {
        SubRequest {
            position,
            command,
            key_positions,
            asked: None,
            stop_reason: None,
            stops: 0,
            all_slots: None,
            has_dropped_indexes: false,
            skips_indexes: false,
        }
    }

    /// True if `test` holds for one of the command's keys.
    pub fn any_key(&self, test: impl Fn(&[u8]) -> bool) -> bool {
        let mut holds = false;
        self.decoded().for_each_key(&mut |key| holds = holds || test(key));
        holds
    }

    /// The stop reason, if `outcome` says that the command is not done and may succeed in another
    /// attempt.
    fn stopped_by(&self, outcome: &Outcome) -> Option<StopReason> {
        let seemed_in_one_group = matches!(self.asked, Some((_, false)));
        match outcome {
            // A slot has moved, so the command's keys are in several groups now.
            Outcome::Failed(failure) if failure.needs_transaction() && seemed_in_one_group => {
                Some(StopReason::CrossesGroups)
            }
            outcome => outcome.stop_reason(),
        }
    }

    /// True if the command names its keys, and their groups may take part in a transaction.
    fn may_be_transaction(&self, hints: &Hints) -> bool {
        let RouteTarget::Keys { first_slot: Some(first), other_slots, .. } = &self.command.target
        else {
            return false;
        };
        let mut owners = other_slots.iter().chain([first]).map(|slot| hints.owner(*slot));
        // The coordinator waits until it has heard the level of a group.
        owners.all(|group| hints.has_transactions(group) != Some(false))
    }

    /// Where the command can be executed, according to the hints (this node's beliefs about slot
    /// owners) and its refusals so far.
    fn destination(&self, hints: &Hints, order: CommandOrder) -> Destination {
        let (group, is_crossed) = self.group(hints, 0);
        let wants_transaction =
            if is_crossed { !self.may_be_divided(order) } else { self.is_blocked_at(group) };
        if wants_transaction && self.may_be_transaction(hints) && hints.has_several_owners() {
            Destination::Transaction
        } else if is_crossed {
            Destination::Alone
        } else {
            Destination::Group(group)
        }
    }

    /// True if the command's keys need not be read or written atomically.
    fn may_be_divided(&self, order: CommandOrder) -> bool {
        match self.decoded() {
            // Each key only has to be unchanged from the time of its own read on.
            Command::Watch(_) => true,
            command => order == CommandOrder::ByKey && command.is_divisible(),
        }
    }

    /// True if the owner of all keys has sent the command back, and another call would hardly help.
    fn is_blocked_at(&self, owner: GroupId) -> bool {
        let Some(reason) = self.stop_reason.filter(|_| self.asked == Some((owner, false))) else {
            return false;
        };
        // A transaction executes a command twice, so a long one first waits for the lock to end.
        // But no wait brings a linked key, which another key's value names, into the group.
        let follows_links =
            || self.decoded().any_linking(|linking| !matches!(linking, Command::Move(_)));
        self.stops >= STOPS_MAX
            || retry::policy(reason).wants_transaction() && (self.is_short() || follows_links())
    }

    /// True if the command may add data.
    pub fn grows(&self) -> bool {
        self.decoded().grows()
    }

    /// True if the command may share a transaction with the other commands of its pipeline.
    fn is_short(&self) -> bool {
        self.command.bytes.len() <= plan::BYTES_MAX && !self.decoded().may_take_long()
    }

    /// Decodes the command again. Only rare cases need it: a plain command is routed by its target.
    fn decoded(&self) -> Command<'_> {
        Command::decode(&mut Reader::new(&self.command.bytes)).expect("this node has encoded it")
    }

    /// True if a group at this level may get the command.
    fn is_allowed(&self, level: Level) -> bool {
        // Outside of a rolling upgrade every group knows all commands, and none needs decoding.
        level >= Level::NEWEST || is_allowed(&self.decoded(), level)
    }

    /// The slots that a command on all keys has yet to cover.
    pub fn slots(&self) -> Option<&SlotSet> {
        if let RouteTarget::Slots(slots, _) = &self.command.target { Some(slots) } else { None }
    }

    /// True if this group was asked last.
    pub fn was_sent_to(&self, group: GroupId) -> bool {
        self.asked.is_some_and(|(asked, _)| asked == group)
    }

    /// The encoded command for the log of one group.
    pub fn for_log(&self) -> Bytes {
        let bytes = self.command.bytes.clone();
        match self.slots().map(|_| self.decoded()) {
            Some(command) if command.is_flush() => GroupStep::Clear(bytes).command(),
            _ => bytes,
        }
    }

    /// True for a flush that must go to the metadata group, although that group may own no slot.
    fn must_drop_indexes(&self) -> bool {
        self.slots().is_some()
            && !self.has_dropped_indexes
            && !self.skips_indexes
            && self.decoded().drops_indexes()
    }

    /// The group to ask, and true if the keys seem to be in several groups. `seed` chooses the slot
    /// of RANDOMKEY.
    fn group(&self, hints: &Hints, seed: u64) -> (GroupId, bool) {
        match &self.command.target {
            RouteTarget::Keys { first_slot, concerns_all_keys: true, .. } => {
                (hints.owner(first_slot.unwrap_or(0)), true)
            }
            RouteTarget::Keys { first_slot: Some(first), other_slots, .. } => {
                let owner = hints.owner(*first);
                (owner, other_slots.iter().any(|slot| hints.owner(*slot) != owner))
            }
            RouteTarget::Keys { first_slot: None, .. } | RouteTarget::Merge => (hints.own(), false),
            RouteTarget::MetadataGroup => (hints.metadata_group(), false),
            RouteTarget::Leaver(group) => (*group, false),
            RouteTarget::Slots(..) if self.must_drop_indexes() => (hints.metadata_group(), true),
            RouteTarget::Slots(slots, _) => {
                let nth = match self.decoded().without_database().1 {
                    Command::RandomKey(_) => seed as usize % slots.len().max(1),
                    _ => 0,
                };
                (hints.owner(slots.slots().nth(nth).unwrap_or(0)), true)
            }
        }
    }

    /// Divides the command into a sub-request for each owner of its keys. `None` if it must stay
    /// whole.
    fn divide(&self, hints: &Hints) -> Option<Vec<(GroupId, SubRequest)>> {
        let mut command = self.decoded();
        let all = std::mem::take(keys_mut(&mut command)?);
        let mut shares: BTreeMap<GroupId, (Vec<usize>, Vec<&[u8]>)> = BTreeMap::new();
        for (at, key) in all.into_iter().enumerate() {
            let (positions, keys) = shares.entry(hints.owner(slot_number(key))).or_default();
            // A part is divided again if some of its slots have moved meanwhile.
            positions.push(self.key_positions.get(at).copied().unwrap_or(at));
            keys.push(key);
        }
        let mut parts = Vec::new();
        for (group, (key_positions, keys)) in shares {
            *keys_mut(&mut command)? = keys;
            let command = RoutedCommand::new(&command, command.to_vec().into());
            parts.push((group, SubRequest::new(self.position, command, key_positions)));
        }
        Some(parts)
    }
}

/// The keys of a command that can be divided among groups.
fn keys_mut<'c, 'a>(command: &'c mut Command<'a>) -> Option<&'c mut Vec<&'a [u8]>> {
    match command {
        Command::MGet(MGet { keys })
        | Command::Exists(Exists { keys })
        | Command::Watch(Watch { keys, .. })
        | Command::Del(Del { keys, .. }) => Some(keys),
        _ => None,
    }
}

impl FanOut {
    /// The fan-out of consecutive commands.
    pub fn of_commands(commands: Vec<RoutedCommand>, order: CommandOrder) -> FanOut {
        let mut fan_out = FanOut { order, ..FanOut::default() };
        commands.into_iter().for_each(|command| fan_out.push(command));
        fan_out
    }

    /// The fan-out of those commands of an applied entry that the group `own` has refused.
    pub fn of_outcomes(outcomes: Vec<Outcome>, own: GroupId) -> FanOut {
        let mut fan_out = FanOut::default();
        for outcome in outcomes {
            match outcome {
                Outcome::Elsewhere(SentBack { command: encoded, reason }) => {
                    let command = Command::decode(&mut Reader::new(&encoded));
                    let command = command.expect("the store has encoded it");
                    fan_out.push(RoutedCommand::new(&command, Bytes::copy_from_slice(&encoded)));
                    if let Some(part) = fan_out.pending.back_mut().filter(|it| it.asked.is_none()) {
                        part.asked = Some((own, false));
                        part.stop_reason = Some(reason);
                    }
                }
                outcome => fan_out.outcomes.push(Some(outcome)),
            }
        }
        fan_out
    }

    fn push(&mut self, mut command: RoutedCommand) {
        if command.has_messages {
            self.take_messages(&mut command);
        }
        let position = self.outcomes.len();
        match &command.target {
            RouteTarget::Merge => return self.merges.extend_from_slice(&command.bytes),
            RouteTarget::Slots(slots, outcome) => {
                self.outcomes.push(Some(outcome.clone()));
                // No group has anything to add, as for SCAN with a cursor beyond the last slot.
                if slots.is_empty() {
                    return;
                }
            }
            RouteTarget::Keys { .. } | RouteTarget::MetadataGroup | RouteTarget::Leaver(_) => {
                self.outcomes.push(None)
            }
        }
        self.pending.push_back(SubRequest::new(position, command, Vec::new()));
    }

    /// Lets the pending flushes go only to the owners of slots.
    pub fn skip_indexes(&mut self) {
        self.pending.iter_mut().for_each(|part| part.skips_indexes = true);
    }

    /// True if a sub-request waits for its round.
    pub fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Between rounds: sends the messages that are due. True if no further round follows.
    pub fn settle(&mut self, cx: &mut Context<'_>) -> bool {
        if self.messages.is_empty() && self.piggybacked.is_empty() {
            return !self.has_pending();
        }
        self.pending.make_contiguous().sort_by_key(|part| part.position);
        self.send_messages(cx, self.handover().unwrap_or(usize::MAX));
        !self.has_pending() || self.handover().is_some()
    }

    /// The position of the first pending command, or the end.
    fn first_pending(&self) -> usize {
        self.pending.front().map_or(self.outcomes.len(), |part| part.position)
    }

    /// True if no part of the first pending command, or of a later command, is done.
    fn is_rest_untouched(&self) -> bool {
        let is_whole = |part: &SubRequest| {
            part.key_positions.is_empty() && (part.slots().is_none() || part.asked.is_none())
        };
        self.first_pending() + self.pending.len() == self.outcomes.len()
            && self.pending.iter().all(is_whole)
    }

    /// True if the first command has its outcome. Call this only between rounds.
    pub fn has_first(&self) -> bool {
        self.pending.iter().all(|part| part.position > 0)
    }

    /// Plans the next round. At least one sub-request must be pending.
    pub fn plan(&mut self, hints: &Hints) -> Plan {
        self.pending.make_contiguous().sort_by_key(|part| part.position);
        if self.order == CommandOrder::ByKey {
            return self.plan_by_key(hints);
        }
        let steps = self.pending.iter().map(|part| PlanStep {
            destination: if self.goes_along(part) {
                Destination::Anywhere
            } else {
                part.destination(hints, self.order)
            },
            is_script: false,
            messages_before: self.messages_before(part.position),
        });
        let staged_bytes = |at: usize| {
            let part = &self.pending[at];
            let may_share = !self.is_cautious && part.may_be_transaction(hints) && part.is_short();
            may_share.then_some(part.command.bytes.len())
        };
        plan::plan(steps, staged_bytes, self.message_rule)
    }

    /// Eventual commands have no order across keys, so one round calls all their groups.
    fn plan_by_key(&self, hints: &Hints) -> Plan {
        let mut len = 0;
        for part in &self.pending {
            match part.destination(hints, self.order) {
                Destination::Transaction if len == 0 => return Plan::Transaction(1),
                Destination::Transaction => break,
                Destination::Alone if keys_mut(&mut part.decoded()).is_none() => break,
                _ => len += 1,
            }
        }
        Plan::Call(len.max(1))
    }

    /// Takes the sub-requests of a [`Plan::Transaction`].
    pub fn next_transaction(&mut self, len: usize) -> Vec<SubRequest> {
        self.pending.drain(..len).collect()
    }

    /// Takes a transaction's outcomes, which may cover only the first `parts`. False if it has
    /// timed out.
    pub fn take_transaction(
        &mut self,
        hints: &Hints,
        parts: Vec<SubRequest>,
        outcomes: Vec<Outcome>,
    ) -> bool {
        let is_served = !matches!(outcomes[0], Outcome::Failed(Failure::Unserved(_)));
        let mut outcomes = outcomes.into_iter();
        for part in parts {
            match outcomes.next() {
                Some(Outcome::Failed(Failure::Unserved(unserved))) => {
                    self.add_unserved(&part, unserved)
                }
                // This node has only now heard that a group is too old. A plain call may do.
                Some(Outcome::Failed(Failure::SeveralGroups))
                    if !part.may_be_transaction(hints) =>
                {
                    self.pending.push_back(part);
                }
                // The command is not done, and its keys are in one group. A plain call can stream
                // its reply.
                Some(Outcome::Failed(Failure::TooLongToForward | Failure::TransactionTooLarge))
                    if !self.is_cautious && !part.group(hints, 0).1 =>
                {
                    self.is_cautious = true;
                    self.pending.push_back(SubRequest { stop_reason: None, stops: 0, ..part });
                }
                Some(outcome) => self.add(&part, outcome),
                None => {
                    self.is_cautious = true;
                    self.pending.push_back(part);
                }
            }
        }
        is_served
    }

    /// Takes the round of a [`Plan::Call`]. `seed` is a random number. The round may be empty
    /// although sub-requests are pending: they wait until this node has heard their group's level.
    pub fn next_round(&mut self, hints: &Hints, len: usize, seed: u64) -> Round {
        let mut round = self.take_pending(hints, len, seed);
        round.retain(|group, parts| {
            match hints.level(*group) {
                _ if self.silent.contains(group) => {
                    parts
                        .drain(..)
                        .for_each(|part| self.add_unserved(&part, Rejected::NoOwner.into()));
                }
                Some(level) => parts.retain_mut(|part| self.admit(part, level)),
                None if parts.iter().all(|part| part.is_allowed(KNOWN_TO_ALL)) => {}
                // All sub-requests for this group wait, so that none overtakes another.
                None => self.pending.extend(parts.drain(..)),
            }
            !parts.is_empty()
        });
        round
    }

    /// Rewrites a sub-request for a group at this level. If that is impossible, fails the command
    /// and returns false.
    fn admit(&mut self, part: &mut SubRequest, level: Level) -> bool {
        if part.is_allowed(level) {
            return true;
        }
        part.command.bytes = downgraded(&part.command.bytes, level).into();
        let is_allowed = part.is_allowed(level);
        if !is_allowed {
            self.add(part, Outcome::Failed(Failure::OwnerNotUpgraded));
        }
        is_allowed
    }

    /// Takes the first `len` pending sub-requests, and sorts them by group.
    fn take_pending(&mut self, hints: &Hints, len: usize, seed: u64) -> Round {
        let mut round = Round::new();
        for _ in 0..len {
            let mut part = self.pending.pop_front().expect("the plan has counted it");
            if let RouteTarget::Leaver(group) = part.command.target
                && let Some(outcome) = hints.outcome_of_removal(group)
            {
                self.add(&part, outcome);
                continue;
            }
            let (group, is_crossed) = part.group(hints, seed);
            if is_crossed && let Some(shares) = part.divide(hints) {
                for (group, mut share) in shares {
                    share.asked = Some((group, false));
                    round.entry(group).or_default().push(share);
                }
            } else {
                part.asked = Some((group, is_crossed));
                round.entry(group).or_default().push(part);
            }
        }
        round
    }

    /// Takes a group's outcome for a sub-request, or `None` if the group has stopped before it.
    /// True if the sub-request is done.
    pub fn take(&mut self, part: SubRequest, outcome: Option<Outcome>) -> bool {
        match outcome {
            None => {
                self.pending.push_back(part);
                false
            }
            Some(outcome) if let Some(reason) = part.stopped_by(&outcome) => {
                self.pending.push_back(SubRequest { stop_reason: Some(reason), ..part });
                false
            }
            // The outcome of a flush in one group is the set of slots that it has covered.
            Some(outcome) if part.slots().is_some() => {
                let covered = match &outcome {
                    Outcome::Value(slots) => SlotSet::from_bytes(slots).unwrap_or_default(),
                    _ => SlotSet::default(),
                };
                self.cover(part, &covered, outcome)
            }
            Some(Outcome::Failed(Failure::Unserved(why @ Unserved::Unknown(Unknown::Dropped)))) => {
                self.add_unserved(&part, why);
                true
            }
            Some(outcome) => {
                self.add(&part, outcome);
                true
            }
        }
    }

    /// The working memory of the names that a listing has collected.
    pub fn listed_bytes(&self) -> usize {
        self.reserved.bytes()
    }

    /// Takes one group's share of a read on all keys. True if the read has made progress.
    pub fn take_share(
        &mut self,
        mut part: SubRequest,
        covered: &SlotSet,
        share: Outcome,
        is_local: bool,
        memory: &Arc<WorkingMemory>,
    ) -> bool {
        let RouteTarget::Slots(wanted, initial) = &mut part.command.target else { return false };
        let all_slots = part.all_slots.get_or_insert_with(|| wanted.clone());
        let busy = Outcome::from(Rejected::Busy);
        let is_owner_short = !is_local && share == busy;
        let share = self.reserve_for(share, is_local, memory);
        if share != busy {
            return self.cover(SubRequest { stop_reason: None, ..part }, covered, share);
        }
        // Start over and free the names: two half-complete listings must not wait for each other's
        // memory.
        wanted.clone_from(all_slots);
        self.outcomes[part.position] = Some(initial.clone());
        self.reserved = Reserved::default();
        let free = memory.free();
        let shortage = Shortage::after_attempt(memory, free);
        self.shortage = (!is_owner_short && shortage.0 > free).then_some(shortage);
        self.pending.push_back(SubRequest { stop_reason: Some(StopReason::NoMemory), ..part });
        false
    }

    /// Reserves memory for one group's share of a listing. Returns that share, or the refusal.
    fn reserve_for(
        &mut self,
        share: Outcome,
        is_local: bool,
        memory: &Arc<WorkingMemory>,
    ) -> Outcome {
        // This node's own walk mistakes the earlier shares for the memory of other requests, so
        // waiting is futile. If those shares are negligible, the walk has met a request that has
        // ended since.
        let is_in_own_way = is_local
            && self.listed_bytes() > memory.negligible_bytes()
            && share == Outcome::from(Rejected::Busy)
            && memory.is_alone(self.listed_bytes());
        if is_in_own_way || matches!(share, Outcome::Failed(Failure::TooLongToForward)) {
            return Outcome::OUT_OF_MEMORY;
        }
        let bytes = share.copied_bytes();
        let own = bytes + self.listed_bytes();
        // The names exist already. The first share was admitted before it came, and a few names
        // block no other request.
        if own == bytes || own <= memory.negligible_bytes() {
            self.reserved.merge(memory.force(Consumer::Listing, bytes));
            return share;
        }
        // Joining two shares copies both.
        if own > memory.available().in_process {
            return Outcome::OUT_OF_MEMORY;
        }
        let grown = self.reserved.try_grow(bytes);
        self.reserved.set_unallocated(0);
        match grown {
            Ok(()) => share,
            Err(NoMemory::Busy(_)) => Rejected::Busy.into(),
            Err(NoMemory::TooLarge) => Outcome::OUT_OF_MEMORY,
        }
    }

    /// Takes the outcome of a command on all keys for the `covered` slots. True if the command has
    /// made progress.
    fn cover(&mut self, mut part: SubRequest, covered: &SlotSet, outcome: Outcome) -> bool {
        let drops_indexes = part.must_drop_indexes() && matches!(outcome, Outcome::Value(_));
        part.has_dropped_indexes |= drops_indexes;
        let RouteTarget::Slots(wanted, _) = &mut part.command.target else { return false };
        let rest = wanted.without(covered);
        let is_last = match outcome {
            Outcome::Failed(_) | Outcome::Error(_) => true,
            _ if rest == *wanted && !drops_indexes => {
                self.pending.push_back(part);
                return false;
            }
            // SCAN wants only one page, and RANDOMKEY only one key.
            Outcome::Page(..) | Outcome::Value(_) if !part.command.is_write => true,
            _ => rest.is_empty(),
        };
        *wanted = rest;
        if !part.command.is_write || matches!(outcome, Outcome::Failed(_) | Outcome::Error(_)) {
            self.add(&part, outcome);
        }
        if !is_last {
            self.pending.push_back(part);
        }
        true
    }

    /// Ends a sub-request whose call has no result: it is rejected, or its result is unknown. True
    /// unless its group has failed before.
    pub fn fail(&mut self, part: &SubRequest, unserved: Unserved) -> bool {
        self.add_unserved(part, unserved);
        unserved.is_lack_of_space()
            || unserved == Unknown::Dropped.into()
            || part.asked.is_some_and(|(group, _)| self.silent.insert(group))
    }

    fn add_unserved(&mut self, part: &SubRequest, unserved: Unserved) {
        let has_begun = part.has_dropped_indexes
            || part.slots().is_some_and(|slots| *slots != SlotSet::of(SlotRange::ALL));
        let unserved = match unserved {
            // A read has no effect, so its result is never unknown.
            Unserved::Unknown(Unknown::Dropped) if !part.command.is_write => Rejected::Busy.into(),
            Unserved::Unknown(_) if !part.command.is_write => Rejected::NoOwner.into(),
            Unserved::Rejected(_) if part.command.is_write && has_begun => Unknown::Partly.into(),
            unserved => unserved,
        };
        self.add(part, Outcome::Failed(Failure::Unserved(unserved)));
    }

    /// Counts a stop at the first pending sub-request, and returns its reason. The others only wait
    /// for that one.
    pub fn note_stop(&mut self) -> StopReason {
        match self.pending.iter_mut().min_by_key(|part| part.position) {
            Some(SubRequest { stop_reason: Some(reason), stops, .. }) => {
                *stops += 1;
                *reason
            }
            // The sub-request is for another group than the last round was, or for a group of
            // unknown level.
            _ => StopReason::Elsewhere,
        }
    }

    /// Ends all pending sub-requests, which are certainly not done.
    pub fn fail_pending(&mut self, error: Rejected) {
        for part in std::mem::take(&mut self.pending) {
            // As in Redis, only a command that may add data gets OOM.
            let error = if error.is_oom() && !part.grows() { Rejected::Busy } else { error };
            self.add_unserved(&part, error.into());
        }
    }

    /// Adds the outcome of a sub-request to that of its command.
    fn add(&mut self, part: &SubRequest, outcome: Outcome) {
        self.weight += outcome.weight();
        self.has_remote_reply |= matches!(outcome, Outcome::Remote(_));
        let positions = &part.key_positions;
        let whole = &mut self.outcomes[part.position];
        *whole = Some(match (whole.take(), outcome) {
            (None, outcome) if positions.is_empty() => outcome,
            (Some(one), other) if is_partly_done(part, &one, &other) => {
                Outcome::Failed(Failure::Unserved(Unknown::Partly.into()))
            }
            (Some(failed @ Outcome::Failed(_)), _) | (_, failed @ Outcome::Failed(_)) => failed,
            (Some(Outcome::Integer(sum)), Outcome::Integer(more)) => Outcome::Integer(sum + more),
            (Some(Outcome::Names(mut names)), Outcome::Names(more)) => {
                names.extend(more);
                Outcome::Names(names)
            }
            (Some(Outcome::Names(none)), many @ Outcome::Elements(_)) if none.is_empty() => many,
            (
                Some(names @ (Outcome::Names(_) | Outcome::Elements(_))),
                more @ (Outcome::Names(_) | Outcome::Elements(_)),
            ) => Outcome::Elements(Elements::of_names(&mut names.names().chain(more.names()))),
            (Some(Outcome::All(page)), Outcome::All(more))
                if let (_, Command::KeyRange(range)) = part.decoded().without_database() =>
            {
                Outcome::All(range.join(page, more))
            }
            (whole, Outcome::Values(values)) => {
                let all = if let Some(Outcome::Values(all)) = whole { all } else { Vec::new() };
                Outcome::Values(scatter(all, positions, values, None))
            }
            (whole, Outcome::States(states)) => {
                let all = if let Some(Outcome::States(all)) = whole { all } else { Vec::new() };
                Outcome::States(scatter(
                    all,
                    positions,
                    states,
                    KeyState::Present(Default::default()),
                ))
            }
            (_, outcome) => outcome,
        });
    }

    /// The outcomes up to the first command that is not done. Call this only between rounds.
    pub fn into_outcomes(self) -> Vec<Outcome> {
        let done = self.pending.iter().map(|part| part.position).min().unwrap_or(usize::MAX);
        self.outcomes.into_iter().take(done).flatten().collect()
    }
}

/// True if exactly one of two parts of a divided DEL is certainly not done.
fn is_partly_done(part: &SubRequest, one: &Outcome, other: &Outcome) -> bool {
    let is_rejected = |outcome: &Outcome| {
        matches!(outcome, Outcome::Failed(Failure::Unserved(Unserved::Rejected(_))))
    };
    part.command.is_write && part.slots().is_none() && is_rejected(one) != is_rejected(other)
}

/// Puts items at their positions. The positions in between get `gap` until their items come.
fn scatter<T: Clone>(mut all: Vec<T>, positions: &[usize], items: Vec<T>, gap: T) -> Vec<T> {
    all.resize(all.len().max(positions.last().map_or(0, |last| last + 1)), gap);
    positions.iter().zip(items).for_each(|(position, item)| all[*position] = item);
    all
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::Value;

    use super::*;

    #[test]
    fn the_names_of_several_groups_count_until_their_listing_ends() {
        let memory = Arc::<WorkingMemory>::default();
        memory.set_max(5 << 20);
        let share = || Outcome::Names(vec![Value::from(vec![b'k'; 2 << 20])]);
        let mut first = FanOut::default();
        let mut second = FanOut::default();
        assert!(first.reserve_for(share(), false, &memory) == share());
        assert!(second.reserve_for(share(), false, &memory) == share());
        assert!(second.reserve_for(share(), false, &memory) == Outcome::from(Rejected::Busy));
        second = FanOut::default();
        assert!(first.reserve_for(share(), false, &memory) == share());
        assert!(first.reserve_for(share(), false, &memory) == Outcome::OUT_OF_MEMORY);
        let busy = || Outcome::from(Rejected::Busy);
        assert!(first.reserve_for(busy(), true, &memory) == Outcome::OUT_OF_MEMORY);
        assert!(first.reserve_for(busy(), false, &memory) == busy());
        assert!(second.reserve_for(busy(), true, &memory) == busy());
        drop(first);
        assert_eq!(memory.used(), 0);
        assert!(second.reserve_for(busy(), true, &memory) == busy(), "the holder has just ended");
    }
}
