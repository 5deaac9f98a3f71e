//! A scatter read: one group's share of a read of all keys. It names the slots that it has covered,
//! and the caller asks the owners of the others. So each slot counts once, also while slots move.

use std::sync::Arc;

use nodesync_base::types::groups::{Layout, SlotRange, SlotSet};
use nodesync_base::types::{Database, Elements, Outcome, Rejected, UnixTime};
use nodesync_commands::{Command, DbSize, RandomKey};
use nodesync_store::slot::slot_number;
use nodesync_store::{Store, Walk};

/// A read of all keys under way.
#[derive(Debug)]
pub(crate) struct ScatterRead {
    /// The wanted slots that the group served when it began, …
    slots: SlotSet,
    /// … by this layout.
    layout: Arc<Layout>,
    stage: Stage,
    /// True for KEYS of a caller that takes packed names.
    packs: bool,
    /// The copy revision of the store when it began.
    copy_revision: u64,
}

#[derive(Debug)]
enum Stage {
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
                Stage::Done(count(store, &layout, database, &slots))
            }
            // Any key will do, also one of a frozen slot: no command can delete it yet.
            (_, Command::RandomKey(RandomKey)) => {
                Stage::Done(store.applied_view(clock).read(command))
            }
            (_, read) => {
                // A page continues at its cursor, and ends before the first slot of another group.
                if matches!(read, Command::Scan(_)) {
                    let first = slots.ranges().next();
                    let first = first.filter(|it| Some(it.first) == wanted.slots().next());
                    slots = first.map(SlotSet::of).unwrap_or_default();
                }
                match slots.is_empty() {
                    true => Stage::Done(Outcome::Nil),
                    false => {
                        Stage::Walk(Box::new(Walk::new(command, false, clock)?.within(&slots)))
                    }
                }
            }
        };
        let packs = may_pack && matches!(command.without_database().1, Command::Keys(_));
        Some(ScatterRead { slots, layout: Arc::clone(&layout), stage, packs, copy_revision })
    }

    /// Works for one turn. In the end returns the covered slots and their outcome.
    pub fn advance(&mut self, store: &Store) -> Option<(SlotSet, Outcome)> {
        let (mut slots, outcome) = match &mut self.stage {
            Stage::Done(outcome) => (self.slots.clone(), outcome.clone()),
            Stage::Walk(walk) => {
                let outcome = if self.packs {
                    // The caller holds the shares of other groups, so it frees them and waits.
                    let packed = walk.advance_packing(store, Walk::TURN_WORK)?;
                    packed.map_or(Rejected::Busy.into(), |(outcome, _)| outcome)
                } else {
                    walk.advance(store, Walk::TURN_WORK)?
                };
                // A slot with the same epoch has had its records here all the time.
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
            Outcome::Elements(_) if !outcome.names().all(covers) => {
                Outcome::Elements(Elements::of_names(&mut outcome.names().filter(|it| covers(it))))
            }
            Outcome::Page(cursor, mut names) if slots == self.slots => {
                names.retain(|name| covers(name));
                let end = slots.ranges().next().map_or(0, |it| u64::from(it.last) + 1);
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

/// The number of keys in these slots. It visits them, or the group's others if those are fewer.
fn count(store: &Store, layout: &Layout, database: Database, slots: &SlotSet) -> Outcome {
    let keys_in = |slots: &SlotSet| slots.slots().map(|it| store.slots.keys_in(database, it)).sum();
    let (others, all) = (layout.held().without(slots), store.published.stats_of(database).keys);
    let keys: u64 = match others.len() < slots.len() {
        _ if all == 0 => 0,
        true => all.saturating_sub(keys_in(&others)),
        false => keys_in(slots),
    };
    Outcome::Integer(keys.cast_signed())
}
