//! A trip: the commands of one errand on their way to the groups that own their keys.
//!
//! It goes in rounds. A round sends each group its commands, in their order, and all groups work at
//! the same time. A command that comes back as `Elsewhere` is certainly not done, and so are the
//! later ones of that group: they go again in the next round. So commands on the same key keep
//! their order, whatever moves. A command on keys of several groups by the hints, or on all keys,
//! has a round of its own, unless it can be divided by its keys.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::hints::Hints;
use super::levels::{is_allowed, suited};
use crate::codec::{ByteForm, Reader};
use crate::commands::{Command, DbSize, Del, Exists, FlushAll, MGet, RandomKey, Scan, Watch};
use crate::store::slot::slot_number;
use crate::store::slots_of_range;
use crate::types::groups::{GroupStep, SlotRange, SlotSet};
use crate::types::{Failure, GroupId, KeyState, Level, Outcome, Rejected, Unknown, Unserved};

/// A command, or the part of one that is left.
#[derive(Debug)]
pub(super) struct Piece {
    /// The place of its outcome.
    place: usize,
    pub command: Bytes,
    pub is_write: bool,
    share: Share,
}

#[derive(Debug)]
enum Share {
    Whole,
    /// The places of its keys in the whole command.
    Keys(Vec<usize>),
    /// A command on all keys, which no group has done for these slots yet.
    Slots(SlotSet),
}

/// The pieces of one round, by group.
pub(super) type Round = BTreeMap<GroupId, Vec<Piece>>;

/// The commands of an errand, and their outcomes so far.
#[derive(Debug, Default)]
pub(super) struct Trip {
    /// The pieces that are neither done nor under way, by place.
    pending: VecDeque<Piece>,
    outcomes: Vec<Option<Outcome>>,
    /// Encoded eventual writes that the commands for this node's group must see.
    pub merges: Vec<u8>,
    /// About the bytes of the outcomes that have come.
    pub weight: usize,
}

impl Piece {
    fn decoded(&self) -> Command<'_> {
        Command::decode(&mut Reader::new(&self.command)).expect("this node has encoded it")
    }

    /// True if a group at this level may get the piece.
    fn is_allowed(&self, level: Level) -> bool {
        // Nearly always the group knows all commands, and none needs decoding.
        level >= Level::NEWEST || is_allowed(&self.decoded(), level)
    }

    /// The slots that a command on all keys has yet to cover.
    pub fn slots(&self) -> Option<&SlotSet> {
        if let Share::Slots(slots) = &self.share { Some(slots) } else { None }
    }

    /// The encoded command for the log of one group.
    pub fn for_log(&self) -> Bytes {
        match self.slots().map(|_| self.decoded()) {
            Some(Command::FlushAll(FlushAll) | Command::FlushDb(_)) => {
                GroupStep::Clear(self.command.clone()).command()
            }
            _ => self.command.clone(),
        }
    }

    /// The group to ask, and true if its keys seem to be in several. `lot` is any number.
    fn destination(&self, hints: &Hints, lot: u64) -> (GroupId, bool) {
        let command = self.decoded();
        if let Some(slots) = self.slots() {
            let is_random = *command.without_database().1 == Command::RandomKey(RandomKey);
            let nth = if is_random { lot as usize % slots.len().max(1) } else { 0 };
            return (hints.owner(slots.slots().nth(nth).unwrap_or(0)), true);
        }
        let (mut first, mut is_crossed) = (None, false);
        command.for_each_key(&mut |key| {
            let owner = hints.owner(slot_number(key));
            is_crossed |= *first.get_or_insert(owner) != owner;
        });
        match command {
            Command::ChangeUser(_) => (GroupId::FIRST, false),
            _ if command.concerns_all_keys() => (first.unwrap_or(hints.owner(0)), true),
            _ => (first.unwrap_or(hints.own()), is_crossed),
        }
    }

    /// A piece for each group that owns some of its keys; `None` if it must stay whole.
    fn divide(&self, hints: &Hints) -> Option<Vec<(GroupId, Piece)>> {
        let mut command = self.decoded();
        let all = std::mem::take(keys_mut(&mut command)?);
        let mut shares: BTreeMap<GroupId, (Vec<usize>, Vec<&[u8]>)> = BTreeMap::new();
        for (at, key) in all.into_iter().enumerate() {
            let (places, keys) = shares.entry(hints.owner(slot_number(key))).or_default();
            places.push(if let Share::Keys(whole) = &self.share { whole[at] } else { at });
            keys.push(key);
        }
        let mut pieces = Vec::new();
        for (group, (places, keys)) in shares {
            *keys_mut(&mut command)? = keys;
            let (command, share) = (command.to_vec().into(), Share::Keys(places));
            pieces.push((group, Piece { command, share, ..*self }));
        }
        Some(pieces)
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

/// The slots that a command on all keys must cover, and its outcome without any.
fn spread(command: &Command<'_>) -> Option<(SlotSet, Outcome)> {
    let all = || SlotSet::of(SlotRange::ALL);
    Some(match command.without_database().1 {
        Command::DbSize(DbSize) => (all(), Outcome::Integer(0)),
        Command::Keys(_) => (all(), Outcome::Names(Vec::new())),
        Command::RandomKey(RandomKey) => (all(), Outcome::Nil),
        Command::KeyRange(range) => (slots_of_range(range), Outcome::All(Vec::new())),
        Command::Scan(Scan { cursor, .. }) => {
            let first = u16::try_from(*cursor).ok();
            let rest = first.and_then(|first| SlotRange::new(first, SlotRange::ALL.last));
            (rest.map(SlotSet::of).unwrap_or_default(), Outcome::Page(0, Vec::new()))
        }
        Command::FlushAll(FlushAll) | Command::FlushDb(_) => (all(), Outcome::Done),
        Command::Group(group) => match *group.step {
            GroupStep::Order(order) => (SlotSet::of(order.slots), Outcome::Done),
            _ => (all(), Outcome::Done),
        },
        _ => return None,
    })
}

impl Trip {
    /// The trip of encoded commands.
    pub fn of_commands(commands: &Bytes) -> Trip {
        let (mut trip, mut reader) = (Trip::default(), Reader::new(commands));
        loop {
            let rest = reader.rest();
            let Ok(command) = Command::decode(&mut reader) else { return trip };
            let encoded = commands.slice_ref(&rest[..rest.len() - reader.rest().len()]);
            match command {
                Command::Merge(_) => trip.merges.extend_from_slice(&encoded),
                command => trip.push(&command, encoded),
            }
        }
    }

    /// The trip of those commands of an applied entry that were for another group.
    pub fn of_outcomes(outcomes: Vec<Outcome>) -> Trip {
        let mut trip = Trip::default();
        for outcome in outcomes {
            match outcome {
                Outcome::Elsewhere(encoded) => {
                    let command = Command::decode(&mut Reader::new(&encoded));
                    let command = command.expect("the store has encoded it");
                    trip.push(&command, Bytes::copy_from_slice(&encoded));
                }
                outcome => trip.outcomes.push(Some(outcome)),
            }
        }
        trip
    }

    fn push(&mut self, command: &Command<'_>, encoded: Bytes) {
        let (place, is_write) = (self.outcomes.len(), command.is_write());
        let (share, outcome) = match spread(command) {
            Some((slots, outcome)) => (Share::Slots(slots), Some(outcome)),
            None => (Share::Whole, None),
        };
        self.outcomes.push(outcome);
        if !matches!(&share, Share::Slots(slots) if slots.is_empty()) {
            self.pending.push_back(Piece { place, command: encoded, is_write, share });
        }
    }

    /// True if a piece waits for its round.
    pub fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// True if the first command has its outcome. Not while a round is under way.
    pub fn has_first(&self) -> bool {
        self.pending.iter().all(|piece| piece.place > 0)
    }

    /// Takes the pieces of the next round. `lot` is any number. The round may be empty although
    /// pieces are pending: they wait until this node has heard the feature level of their group.
    pub fn next_round(&mut self, hints: &Hints, lot: u64) -> Round {
        let mut round = self.next_pieces(hints, lot);
        round.retain(|group, pieces| {
            match hints.level(*group) {
                Some(level) => pieces.retain_mut(|piece| self.admit(piece, level)),
                None if pieces.iter().all(|piece| piece.is_allowed(Level::GROUPS)) => {}
                // All of them wait, so that none overtakes another.
                None => self.pending.extend(pieces.drain(..)),
            }
            !pieces.is_empty()
        });
        round
    }

    /// Gives a piece a form that a group at this level may get. False if there is none: then its
    /// command has failed.
    fn admit(&mut self, piece: &mut Piece, level: Level) -> bool {
        if piece.is_allowed(level) {
            return true;
        }
        piece.command = suited(&piece.command, level).into();
        let is_allowed = piece.is_allowed(level);
        if !is_allowed {
            self.add(piece, Outcome::Failed(Failure::OwnerNotUpgraded));
        }
        is_allowed
    }

    /// Takes the first pieces that may be under way together.
    fn next_pieces(&mut self, hints: &Hints, lot: u64) -> Round {
        self.pending.make_contiguous().sort_by_key(|piece| piece.place);
        let mut round = Round::new();
        while let Some(piece) = self.pending.pop_front() {
            let (group, is_crossed) = piece.destination(hints, lot);
            if !is_crossed {
                round.entry(group).or_default().push(piece);
            } else if let Some(pieces) = piece.divide(hints) {
                pieces.into_iter().for_each(|(to, it)| round.entry(to).or_default().push(it));
            } else if round.is_empty() {
                return Round::from([(group, vec![piece])]);
            } else {
                self.pending.push_front(piece);
                break;
            }
        }
        round
    }

    /// Takes a group's outcome for a piece, or `None` if it has not come to it. True if the piece
    /// is done.
    pub fn take(&mut self, piece: Piece, outcome: Option<Outcome>) -> bool {
        match outcome {
            None | Some(Outcome::Elsewhere(_)) => {
                self.pending.push_back(piece);
                false
            }
            // The step of a group has the slots that it has covered.
            Some(outcome) if piece.slots().is_some() => {
                let covered = match &outcome {
                    Outcome::Value(slots) => SlotSet::from_bytes(slots).unwrap_or_default(),
                    _ => SlotSet::default(),
                };
                self.cover(piece, &covered, outcome)
            }
            Some(outcome) => {
                self.add(&piece, outcome);
                true
            }
        }
    }

    /// Takes the outcome of a command on all keys for some slots. True if it has got any further.
    pub fn cover(&mut self, piece: Piece, covered: &SlotSet, outcome: Outcome) -> bool {
        let Share::Slots(wanted) = &piece.share else { return false };
        let rest = wanted.without(covered);
        let is_last = match outcome {
            Outcome::Failed(_) | Outcome::Error(_) => true,
            _ if rest == *wanted => {
                self.pending.push_back(piece);
                return false;
            }
            // One page, or one key, is all that is wanted.
            Outcome::Page(..) | Outcome::Value(_) if !piece.is_write => true,
            _ => rest.is_empty(),
        };
        if !piece.is_write || matches!(outcome, Outcome::Failed(_) | Outcome::Error(_)) {
            self.add(&piece, outcome);
        }
        if !is_last {
            self.pending.push_back(Piece { share: Share::Slots(rest), ..piece });
        }
        true
    }

    /// Ends a piece without a result.
    pub fn fail(&mut self, piece: &Piece, unserved: Unserved) {
        let has_begun = piece.slots().is_some_and(|slots| *slots != SlotSet::of(SlotRange::ALL));
        let unserved = match unserved {
            // A read has done nothing.
            Unserved::Unknown(_) if !piece.is_write => Rejected::NoOwner.into(),
            Unserved::Rejected(_) if piece.is_write && has_begun => Unknown::Partly.into(),
            unserved => unserved,
        };
        self.add(piece, Outcome::Failed(Failure::Unserved(unserved)));
    }

    /// Ends all pending pieces, which are certainly not done.
    pub fn fail_pending(&mut self, reason: Rejected) {
        for piece in std::mem::take(&mut self.pending) {
            self.fail(&piece, reason.into());
        }
    }

    /// Adds the outcome of a piece to that of its command.
    fn add(&mut self, piece: &Piece, outcome: Outcome) {
        self.weight += outcome.weight();
        let places = if let Share::Keys(places) = &piece.share { &places[..] } else { &[] };
        let whole = &mut self.outcomes[piece.place];
        *whole = Some(match (whole.take(), outcome) {
            (None, outcome) if places.is_empty() => outcome,
            (Some(one), other) if is_partly_done(piece, &one, &other) => {
                Outcome::Failed(Failure::Unserved(Unknown::Partly.into()))
            }
            (Some(failed @ Outcome::Failed(_)), _) | (_, failed @ Outcome::Failed(_)) => failed,
            (Some(Outcome::Integer(sum)), Outcome::Integer(more)) => Outcome::Integer(sum + more),
            (Some(Outcome::Names(mut names)), Outcome::Names(more)) => {
                names.extend(more);
                Outcome::Names(names)
            }
            (Some(Outcome::All(page)), Outcome::All(more))
                if let (_, Command::KeyRange(range)) = piece.decoded().without_database() =>
            {
                Outcome::All(range.join(page, more))
            }
            (whole, Outcome::Values(values)) => {
                let all = if let Some(Outcome::Values(all)) = whole { all } else { Vec::new() };
                Outcome::Values(scatter(all, places, values, None))
            }
            (whole, Outcome::States(states)) => {
                let all = if let Some(Outcome::States(all)) = whole { all } else { Vec::new() };
                Outcome::States(scatter(all, places, states, KeyState::Present(Default::default())))
            }
            (_, outcome) => outcome,
        });
    }

    /// The outcomes up to the first command that is not done. Not while a round is under way.
    pub fn into_outcomes(self) -> Vec<Outcome> {
        let done = self.pending.iter().map(|piece| piece.place).min().unwrap_or(usize::MAX);
        self.outcomes.into_iter().take(done).flatten().collect()
    }
}

/// True if, of two parts of a DEL, only one is certainly not done.
fn is_partly_done(piece: &Piece, one: &Outcome, other: &Outcome) -> bool {
    let is_rejected =
        |it: &Outcome| matches!(it, Outcome::Failed(Failure::Unserved(Unserved::Rejected(_))));
    piece.is_write && piece.slots().is_none() && is_rejected(one) != is_rejected(other)
}

/// Puts items at their places. Places in between get `gap` until their own items come.
fn scatter<T: Clone>(mut all: Vec<T>, places: &[usize], items: Vec<T>, gap: T) -> Vec<T> {
    all.resize(all.len().max(places.last().map_or(0, |last| last + 1)), gap);
    places.iter().zip(items).for_each(|(place, item)| all[*place] = item);
    all
}
