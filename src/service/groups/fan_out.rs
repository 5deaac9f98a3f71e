//! Fan-out: the commands of one forwarded request on their way to the groups that own their keys.
//!
//! It goes in rounds. A round sends each group its commands in order, and all groups work at the
//! same time. A command that comes back as `Elsewhere` is certainly not done, and neither are the
//! later ones for that group: they go again in the next round. So commands on the same key keep
//! their order while slots move. If the hints put the keys of a command into several groups, it is
//! divided by its keys. A command that cannot be divided, or uses all keys, has a round of its own.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::hints::Hints;
use super::levels::{downgraded, is_allowed};
use crate::codec::{ByteForm, Reader};
use crate::commands::{Command, Del, Exists, MGet, Watch};
use crate::service::forwarded::{RoutedCommand, Target};
use crate::store::slot::slot_number;
use crate::types::groups::{GroupStep, SlotRange, SlotSet};
use crate::types::{Failure, GroupId, KeyState, Level, Outcome, Rejected, Unknown, Unserved};

/// A command, or the part of it that is not done yet.
#[derive(Debug)]
pub(super) struct SubRequest {
    /// The position of its outcome.
    position: usize,
    pub command: RoutedCommand,
    /// If the command was divided: the positions of these keys in the whole command.
    key_positions: Vec<usize>,
}

/// The sub-requests of one round, by group.
pub(super) type Round = BTreeMap<GroupId, Vec<SubRequest>>;

/// The commands of a forwarded request, and their outcomes so far.
#[derive(Debug, Default)]
pub(super) struct FanOut {
    /// The sub-requests that are neither done nor under way, by position.
    pending: VecDeque<SubRequest>,
    outcomes: Vec<Option<Outcome>>,
    /// Encoded eventual writes that the commands for this node's group must see.
    pub merges: Vec<u8>,
    /// About the bytes of the outcomes that have come.
    pub weight: usize,
}

impl SubRequest {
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
        if let Target::Slots(slots, _) = &self.command.target { Some(slots) } else { None }
    }

    /// The encoded command for the log of one group.
    pub fn for_log(&self) -> Bytes {
        let bytes = self.command.bytes.clone();
        match self.slots().map(|_| self.decoded()) {
            Some(Command::FlushAll(_) | Command::FlushDb(_)) => GroupStep::Clear(bytes).command(),
            _ => bytes,
        }
    }

    /// The group to ask, and true if the keys seem to be in several. `seed` is any number.
    fn destination(&self, hints: &Hints, seed: u64) -> (GroupId, bool) {
        match &self.command.target {
            Target::Keys { first_slot, concerns_all_keys: true, .. } => {
                (hints.owner(first_slot.unwrap_or(0)), true)
            }
            Target::Keys { first_slot: Some(first), other_slots, .. } => {
                let owner = hints.owner(*first);
                (owner, other_slots.iter().any(|slot| hints.owner(*slot) != owner))
            }
            Target::Keys { first_slot: None, .. } | Target::Merge => (hints.own(), false),
            Target::FirstGroup => (GroupId::FIRST, false),
            Target::Slots(slots, _) => {
                let nth = match self.decoded().without_database().1 {
                    Command::RandomKey(_) => seed as usize % slots.len().max(1),
                    _ => 0,
                };
                (hints.owner(slots.slots().nth(nth).unwrap_or(0)), true)
            }
        }
    }

    /// A sub-request for each group that owns some of the keys; `None` if it must stay whole.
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
            parts.push((group, SubRequest { position: self.position, command, key_positions }));
        }
        Some(parts)
    }
}

/// The keys of a command that groups may share.
fn keys_mut<'c, 'a>(command: &'c mut Command<'a>) -> Option<&'c mut Vec<&'a [u8]>> {
    match command {
        Command::MGet(MGet { keys })
        | Command::Exists(Exists { keys })
        | Command::Watch(Watch { keys })
        | Command::Del(Del { keys }) => Some(keys),
        _ => None,
    }
}

impl FanOut {
    /// The fan-out of a run of commands.
    pub fn of_commands(commands: Vec<RoutedCommand>) -> FanOut {
        let mut fan_out = FanOut::default();
        commands.into_iter().for_each(|command| fan_out.push(command));
        fan_out
    }

    /// The fan-out of those commands of an applied entry that were for another group.
    pub fn of_outcomes(outcomes: Vec<Outcome>) -> FanOut {
        let mut fan_out = FanOut::default();
        for outcome in outcomes {
            match outcome {
                Outcome::Elsewhere(encoded) => {
                    let command = Command::decode(&mut Reader::new(&encoded));
                    let command = command.expect("the store has encoded it");
                    fan_out.push(RoutedCommand::new(&command, Bytes::copy_from_slice(&encoded)));
                }
                outcome => fan_out.outcomes.push(Some(outcome)),
            }
        }
        fan_out
    }

    fn push(&mut self, command: RoutedCommand) {
        let position = self.outcomes.len();
        match &command.target {
            Target::Merge => return self.merges.extend_from_slice(&command.bytes),
            Target::Slots(slots, outcome) => {
                self.outcomes.push(Some(outcome.clone()));
                // No group has anything to add, as for SCAN with a cursor beyond the last slot.
                if slots.is_empty() {
                    return;
                }
            }
            Target::Keys { .. } | Target::FirstGroup => self.outcomes.push(None),
        }
        self.pending.push_back(SubRequest { position, command, key_positions: Vec::new() });
    }

    /// True if a sub-request waits for its round.
    pub fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// True if the first command has its outcome. Not while a round is under way.
    pub fn has_first(&self) -> bool {
        self.pending.iter().all(|part| part.position > 0)
    }

    /// Takes the next round. `seed` is any number. The round may be empty although sub-requests are
    /// pending: they wait until this node has heard the feature level of their group.
    pub fn next_round(&mut self, hints: &Hints, seed: u64) -> Round {
        let mut round = self.take_pending(hints, seed);
        round.retain(|group, parts| {
            match hints.level(*group) {
                Some(level) => parts.retain_mut(|part| self.admit(part, level)),
                None if parts.iter().all(|part| part.is_allowed(Level::GROUPS)) => {}
                // All of them wait, so that none overtakes another.
                None => self.pending.extend(parts.drain(..)),
            }
            !parts.is_empty()
        });
        round
    }

    /// Rewrites a sub-request for a group at this level. False if that is impossible: then its
    /// command has failed.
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

    /// Takes the first sub-requests that may be under way together.
    fn take_pending(&mut self, hints: &Hints, seed: u64) -> Round {
        self.pending.make_contiguous().sort_by_key(|part| part.position);
        let mut round = Round::new();
        while let Some(part) = self.pending.pop_front() {
            let (group, is_crossed) = part.destination(hints, seed);
            if !is_crossed {
                round.entry(group).or_default().push(part);
            } else if let Some(parts) = part.divide(hints) {
                parts.into_iter().for_each(|(to, it)| round.entry(to).or_default().push(it));
            } else if round.is_empty() {
                return Round::from([(group, vec![part])]);
            } else {
                self.pending.push_front(part);
                break;
            }
        }
        round
    }

    /// Takes a group's outcome for a sub-request, or `None` if the group has stopped before it.
    /// True if the sub-request is done.
    pub fn take(&mut self, part: SubRequest, outcome: Option<Outcome>) -> bool {
        match outcome {
            None | Some(Outcome::Elsewhere(_)) => {
                self.pending.push_back(part);
                false
            }
            // The step of a group has the slots that it has covered.
            Some(outcome) if part.slots().is_some() => {
                let covered = match &outcome {
                    Outcome::Value(slots) => SlotSet::from_bytes(slots).unwrap_or_default(),
                    _ => SlotSet::default(),
                };
                self.cover(part, &covered, outcome)
            }
            Some(outcome) => {
                self.add(&part, outcome);
                true
            }
        }
    }

    /// Takes the outcome of a command on all keys for some slots. True if it has got any further.
    pub fn cover(&mut self, mut part: SubRequest, covered: &SlotSet, outcome: Outcome) -> bool {
        let Target::Slots(wanted, _) = &mut part.command.target else { return false };
        let rest = wanted.without(covered);
        let is_last = match outcome {
            Outcome::Failed(_) | Outcome::Error(_) => true,
            _ if rest == *wanted => {
                self.pending.push_back(part);
                return false;
            }
            // One page, or one key, is all that is wanted.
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

    /// Ends a sub-request without a result.
    pub fn fail(&mut self, part: &SubRequest, unserved: Unserved) {
        let has_begun = part.slots().is_some_and(|slots| *slots != SlotSet::of(SlotRange::ALL));
        let unserved = match unserved {
            // A read has done nothing.
            Unserved::Unknown(_) if !part.command.is_write => Rejected::NoOwner.into(),
            Unserved::Rejected(_) if part.command.is_write && has_begun => Unknown::Partly.into(),
            unserved => unserved,
        };
        self.add(part, Outcome::Failed(Failure::Unserved(unserved)));
    }

    /// Ends all pending sub-requests, which are certainly not done.
    pub fn fail_pending(&mut self, reason: Rejected) {
        for part in std::mem::take(&mut self.pending) {
            self.fail(&part, reason.into());
        }
    }

    /// Adds the outcome of a sub-request to that of its command.
    fn add(&mut self, part: &SubRequest, outcome: Outcome) {
        self.weight += outcome.weight();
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

    /// The outcomes up to the first command that is not done. Not while a round is under way.
    pub fn into_outcomes(self) -> Vec<Outcome> {
        let done = self.pending.iter().map(|part| part.position).min().unwrap_or(usize::MAX);
        self.outcomes.into_iter().take(done).flatten().collect()
    }
}

/// True if, of two parts of a DEL, only one is certainly not done.
fn is_partly_done(part: &SubRequest, one: &Outcome, other: &Outcome) -> bool {
    let is_rejected =
        |it: &Outcome| matches!(it, Outcome::Failed(Failure::Unserved(Unserved::Rejected(_))));
    part.command.is_write && part.slots().is_none() && is_rejected(one) != is_rejected(other)
}

/// Puts items at their positions. The positions in between get `gap` until their items come.
fn scatter<T: Clone>(mut all: Vec<T>, positions: &[usize], items: Vec<T>, gap: T) -> Vec<T> {
    all.resize(all.len().max(positions.last().map_or(0, |last| last + 1)), gap);
    positions.iter().zip(items).for_each(|(position, item)| all[*position] = item);
    all
}
