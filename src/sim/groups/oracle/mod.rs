//! The invariants that concern several groups. Each world's own [oracle](crate::oracle) checks
//! Raft.
//!
//! [`ClusterOracle::commit`] applies each committed entry to the [`CommittedStates`], and shows it
//! to the checkers. Each checker owns what it must remember, and reports to the [`Worlds`].
//!
//! | file | invariants |
//! |---|---|
//! | `moves` | slot migrations |
//! | `transactions` | transactions across groups, and the values that they stage |
//! | `removals` | removals of groups, and the hand-over of the metadata |
//! | `levels` | groups at different feature levels |
//! | `followers` | what readers of one group's changes and caches learn of a move |
//! | `feed` | the changes and notifications of the whole cluster |
//! | `accounts` | the changes of the bank's accounts |
//! | `pipelines` | mixed pipelines on the keys of all groups |
//! | `search` | the answers of queries across groups |
//! | `past` | restores of all groups to points of their past |

mod accounts;
pub mod committed;
mod feed;
mod followers;
pub mod levels;
mod moves;
mod past;
pub mod pipelines;
mod removals;
mod search;
pub mod transactions;

use std::collections::BTreeSet;
use std::sync::Arc;

use nodesync_base::types::groups::{GroupStep, Ownership, SlotRange};
use nodesync_base::types::{Entry, GroupId, Index, Payload, Publication};
use nodesync_commands::{Command, Foreign};
use nodesync_store::Snapshot;

use self::accounts::AccountChecker;
use self::committed::{CommittedStates, layout_line};
use self::feed::FeedChecker;
use self::followers::CacheChecker;
use self::levels::MetadataChecker;
use self::moves::MoveChecker;
use self::past::Past;
use self::pipelines::judge_pipelines;
use self::removals::RemovalChecker;
use self::transactions::TransactionChecker;
use super::worlds::Worlds;
use crate::bank::Bank;
use crate::features::Feature;
use crate::options::Options;
use crate::state::{Address, TAGS};

/// The committed states, the histories of the clients, and the checkers.
pub struct ClusterOracle {
    /// Only [`ClusterOracle::commit`] and [`ClusterOracle::restore`] change them.
    pub committed: CommittedStates,
    /// The history of the tellers.
    pub bank: Bank,
    /// The history of the listeners.
    pub feed: FeedChecker,
    moves: MoveChecker,
    transactions: TransactionChecker,
    removals: RemovalChecker,
    metadata: MetadataChecker,
    caches: CacheChecker,
    accounts: AccountChecker,
    /// Recorded with [`Feature::Archive`].
    past: Option<Past>,
    /// The place of the group and the index of each committed entry, in their true order.
    commits: Vec<(usize, Index)>,
    /// The published messages that each node has heard.
    heard: BTreeSet<(Address, Vec<u8>)>,
    has_constants: bool,
}

impl ClusterOracle {
    /// The oracle of groups with empty logs.
    pub fn new(seed: u64, options: &Options) -> ClusterOracle {
        let groups = options.group_count();
        let features = options.features_of(seed);
        ClusterOracle {
            committed: CommittedStates::new(groups),
            bank: Bank::new("", TAGS),
            feed: FeedChecker::new(features.has(Feature::ClusterFeed)),
            moves: MoveChecker::new(groups),
            transactions: TransactionChecker::default(),
            removals: RemovalChecker::default(),
            metadata: MetadataChecker::default(),
            caches: CacheChecker::new(groups),
            accounts: AccountChecker::default(),
            past: features
                .has(Feature::Archive)
                .then(|| Past::new(Feature::Archive.parameters(seed), groups)),
            commits: Vec::new(),
            heard: BTreeSet::new(),
            has_constants: false,
        }
    }

    /// An entry of a group is committed. Returns its step, if a fault may strike at that step.
    pub fn commit(
        &mut self,
        worlds: &mut Worlds,
        place: usize,
        entry: &Entry,
    ) -> Option<&'static str> {
        let steps = match &entry.payload {
            Payload::Batch { proposal, .. } => steps_in(&proposal.commands),
            _ => Vec::new(),
        };
        let committed = &self.committed;
        let before = committed.layout(place);
        // `give` drops the records, so look at them first.
        let may_give = steps.iter().any(|step| matches!(step, GroupStep::Give(_)));
        let leaving = before.as_ref().and_then(|layout| layout.leaving).filter(|_| may_give);
        let portion = leaving.map(|leaving| self.moves.portion(worlds, committed, place, leaving));
        let were_empty = committed[place].store().groups.restored_empty();
        let in_doubt = transactions::before_transactions(worlds, committed, place, entry, &steps);
        let former_metadata = committed.metadata_digest(place);
        if let Err(how) = self.committed.apply(place, entry) {
            worlds.fail("committed entries can be applied", how);
        }

        let committed = &self.committed;
        if let Some(past) = self.past.as_mut().filter(|_| worlds.restores() == 0) {
            past.note(worlds, committed, place, entry, &steps, self.has_constants);
        }
        levels::check_level_of_entry(worlds, committed, place, entry);
        // Below this level a group may enter twice, each time with a partial copy.
        let enters_again = steps.iter().any(|step| matches!(step, GroupStep::Enter { .. }))
            && !committed.level(place).rules().serves_whole_metadata;
        let layout = before.as_deref().filter(|_| !enters_again);
        self.metadata.check_metadata(worlds, committed, place, layout, former_metadata);
        self.commits.push((place, entry.index));
        self.accounts.follow_accounts(worlds, committed, &self.bank, place);
        let has_progress = self.transactions.follow(worlds, committed, place, &steps, in_doubt);
        let (before, after) = before.zip(committed.layout(place))?;
        self.feed.note_changes(place, after.own, committed[place].changes());
        self.caches.follow(worlds, committed, place, entry, &before, &after);
        if Arc::ptr_eq(&before, &after) {
            // Transactions take far more steps than moves.
            return (has_progress && worlds.rng.chance(1, 10)).then_some("transactions");
        }

        worlds.membership(place).layout = Some(Arc::clone(&after));
        let step = moves::step_between(&before, &after);
        if let Some(step) = step {
            worlds.coverage.count(step);
            moves::check_locks_at_move(worlds, committed, place, step);
        }
        worlds.note(place, || format!("LAYOUT at {}: {}", entry.index, layout_line(&after)));
        moves::check_owners(worlds, committed, place, &after);
        self.removals.check_removals(worlds, committed, &self.transactions, place, &before, &after);
        moves::check_restored_empty(worlds, committed, place, &before, &were_empty);
        if let Some(portion) = portion.filter(|_| step == Some("portions given")) {
            self.moves.note_given(worlds, committed, place, portion);
        }
        // A restored group may learn that it owns slots which its backup lacks.
        if before.ownership == Ownership::Valid {
            for slots in after.held().without(&before.held()).ranges() {
                self.moves.check_arrival(
                    worlds,
                    committed,
                    place,
                    slots,
                    after.owners.get(slots.first),
                );
                levels::check_level_of_slots(worlds, committed, place, slots);
            }
        }
        step
    }

    /// The group with this place and this id begins anew with a backup.
    pub fn restore(&mut self, place: usize, group: GroupId, backup: Snapshot) {
        self.removals.note_restore(&self.committed, group);
        // The constants may be lost, and the books may lack writes from now on.
        self.has_constants = false;
        self.bank.abandon_books();
        self.committed.restore(place, backup);
        self.moves.restore(place);
        self.caches.restore(place);
    }

    /// A publication of another group reaches the listeners of a node.
    pub fn hear(&mut self, worlds: &mut Worlds, at: Address, publication: &Publication) {
        worlds.coverage.count("publications relayed");
        if !self.heard.insert((at, publication.message.to_vec())) {
            worlds.fail("a node hears a publication once", format!("{at:?}: {publication:?}"));
        }
    }

    /// True if a node has heard this message from another group.
    pub fn has_heard(&self, at: Address, message: &[u8]) -> bool {
        self.heard.contains(&(at, message.to_vec()))
    }

    /// Notes that the writes of all [constants](crate::state::constants) are acknowledged.
    pub fn note_constants(&mut self) {
        self.has_constants = true;
    }

    /// True once all constants are written, until a restore.
    pub fn has_constants(&self) -> bool {
        self.has_constants
    }

    /// True once a restore may have taken the metadata back in time.
    pub fn has_lost_metadata(&self) -> bool {
        self.removals.has_lost_metadata()
    }

    /// The place of the group and the index of each committed entry, in their true order.
    pub fn commit_order(&self) -> &[(usize, Index)] {
        &self.commits
    }

    /// The number of transactions that their deciders have committed.
    pub fn committed_transactions(&self) -> usize {
        self.transactions.committed().count()
    }

    /// Judges the latest answers of all searchers.
    pub fn judge_answers(&self, worlds: &mut Worlds) {
        search::judge_answers(worlds, &self.committed, &self.transactions);
    }

    /// Judges these numbers of restores from ragged histories and to a time, and those of a flush.
    /// It ends the record of the past.
    pub fn restore_past_states(&mut self, worlds: &mut Worlds, ragged: usize, timed: usize) {
        if let Some(mut past) = self.past.take() {
            past.restore_past_states(worlds, &self.bank, ragged, timed);
        }
    }

    /// Judges the histories of the bank and of the mixed pipelines, at the end of a run.
    pub fn judge_histories(&self, worlds: &mut Worlds) {
        self.accounts.judge_bank(worlds, &self.committed, &self.bank);
        judge_pipelines(worlds, &self.committed);
    }

    /// Checks that a group's log has taken all its acknowledged eventual writes.
    pub fn check_drained(&self, worlds: &mut Worlds, place: usize) {
        self.moves.check_drained(worlds, &self.committed, place, SlotRange::ALL);
    }
}

/// The steps of groups in encoded commands, except for those that only carry commands of clients.
fn steps_in(commands: &[u8]) -> Vec<GroupStep> {
    let steps = |command| match command {
        Command::Foreign(Foreign { commands, .. }) => steps_in(commands),
        Command::Group(it) if !matches!(*it.step, GroupStep::Scripts { .. }) => vec![*it.step],
        _ => Vec::new(),
    };
    Command::decode_all(commands).flatten().flat_map(steps).collect()
}
