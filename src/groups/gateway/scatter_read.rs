//! KEYS, SCAN, DBSIZE, RANDOMKEY and KEYRANGE read the keys of all Raft groups: they are *scatter
//! reads*. This file computes one group's part, in short turns. The response names the slots that
//! it covers, and the caller asks the owners of the remaining slots. So each slot counts once, even
//! while slots move.

use std::sync::Arc;

use nodesync_base::types::groups::{Layout, SlotRange, SlotSet};
use nodesync_base::types::{Database, Elements, Outcome, Rejected, UnixTime};
use nodesync_commands::{Command, DbSize, RandomKey};
use nodesync_store::slot::slot_number;
use nodesync_store::{Store, Walk};

/// One group's part of a scatter read, under way.
#[derive(Debug)]
pub(crate) struct ScatterRead {
    /// The requested slots that the group served when the read began.
    slots: SlotSet,
    /// The layout (the record of slot owners) when the read began.
    layout: Arc<Layout>,
    stage: ScatterState,
    /// True for KEYS if the caller can read packed names.
    packs: bool,
    /// The store's copy revision when the read began. It reveals a copy from a REPLICAOF source
    /// meanwhile.
    copy_revision: u64,
}

#[derive(Debug)]
enum ScatterState {
    Walk(Box<Walk>),
    Done(Outcome),
}

impl ScatterRead {
    /// Begins a read; `None` for a command of another kind.
    pub fn new(
        store: &Store,
        wanted: &SlotSet,
        command: &Command<'_>,
        clock: UnixTime,
        may_pack: bool,
    ) -> Option<ScatterRead> {
        let layout = store.groups.hold_layout()?;
        let copy_revision = store.following.copy_revision();
        let mut slots = wanted.and(&layout.served());
        let stage = match command.without_database() {
            (database, Command::DbSize(DbSize)) => {
                ScatterState::Done(count(store, &layout, database, &slots))
            }
            // Any key will do, also one of a slot that a move has frozen: no command can delete it
            // yet.
            (_, Command::RandomKey(RandomKey)) => {
                ScatterState::Done(store.applied_view(clock).read(command))
            }
            (_, read) => {
                // A page continues at its cursor, and ends before the first slot of another group.
                if matches!(read, Command::Scan(_)) {
                    let first = slots.ranges().next();
                    let first = first.filter(|range| Some(range.first) == wanted.slots().next());
                    slots = first.map(SlotSet::of).unwrap_or_default();
                }
                if slots.is_empty() {
                    ScatterState::Done(Outcome::Nil)
                } else {
                    ScatterState::Walk(Box::new(Walk::new(command, false, clock)?.within(&slots)))
                }
            }
        };
        let packs = may_pack && matches!(command.without_database().1, Command::Keys(_));
        Some(ScatterRead { slots, layout: Arc::clone(&layout), stage, packs, copy_revision })
    }

    /// Works for one turn. Once the read is complete, returns the covered slots and their outcome.
    pub fn advance(&mut self, store: &Store) -> Option<(SlotSet, Outcome)> {
        let (mut slots, outcome) = match &mut self.stage {
            ScatterState::Done(outcome) => (self.slots.clone(), outcome.clone()),
            ScatterState::Walk(walk) => {
                let outcome = if self.packs {
                    // Out of memory: on `Busy` the caller frees the other groups' results, and
                    // waits.
                    let packed = walk.advance_packing(store, Walk::TURN_WORK)?;
                    packed.map_or(Rejected::Busy.into(), |(outcome, _)| outcome)
                } else {
                    walk.advance(store, Walk::TURN_WORK)?
                };
                // A slot's epoch grows with each move. So a slot with the same owner and epoch has
                // had its records here all the time.
                let stayed = store.layout()?.owners.zip(&self.layout.owners, |a, b| a == b);
                (self.slots.and(&stayed), outcome)
            }
        };
        let covers = |name: &[u8]| slots.get(slot_number(name));
        let outcome = match outcome {
            _ if !store.following.was_whole_since(self.copy_revision) => Rejected::Copying.into(),
            Outcome::Names(mut names) => {
                names.retain(|name| covers(name));
                Outcome::Names(names)
            }
            Outcome::Elements(_) if !outcome.names().all(covers) => Outcome::Elements(
                Elements::of_names(&mut outcome.names().filter(|name| covers(name))),
            ),
            Outcome::Page(cursor, mut names) if slots == self.slots => {
                names.retain(|name| covers(name));
                let end = slots.ranges().next().map_or(0, |range| u64::from(range.last) + 1);
                let next = if cursor == 0 { end } else { cursor.min(end) };
                Outcome::Page(next % SlotRange::ALL.slots().len() as u64, names)
            }
            // A page of KEYRANGE has only keys of its slots.
            page @ Outcome::All(_) if slots == self.slots => page,
            Outcome::Page(..) | Outcome::All(_) => {
                slots = SlotSet::default();
                Outcome::Nil
            }
            outcome => outcome,
        };
        Some((slots, outcome))
    }
}

/// Counts the keys in `slots`. If the group's other slots are fewer, it subtracts their keys from
/// the total.
fn count(store: &Store, layout: &Layout, database: Database, slots: &SlotSet) -> Outcome {
    let keys_in =
        |slots: &SlotSet| slots.slots().map(|slot| store.slots.keys_in(database, slot)).sum();
    let (others, all) = (layout.held().without(slots), store.published.stats_of(database).keys);
    let keys: u64 = match others.len() < slots.len() {
        _ if all == 0 => 0,
        true => all.saturating_sub(keys_in(&others)),
        false => keys_in(slots),
    };
    Outcome::Integer(keys.cast_signed())
}
