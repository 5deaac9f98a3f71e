//! To route a command, a node must know which Raft group owns its slot, and which member of that
//! group to call. Its own log is authoritative only for its own slots. This file collects the rest
//! from gossip and from responses, as *hints*: a wrong hint costs a hop, and the response corrects
//! it. It also keeps the groups' feature levels, and the picture of the cluster for operators.
//!
//! The *layout* is the log's record of groups and slot owners. Of two owners of a slot, the one
//! with the higher epoch wins. A group's *feature level* is the newest format that all its members
//! understand, and its *rules* are the features of that level.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::groups::{Layout, Owner, Ownership, SlotMap};
use nodesync_base::types::{Failure, GroupId, Level, NodeId, Outcome, Rejected, Rules};
use nodesync_store::Store;

use super::move_meter::MoveMeter;
use super::pauses::Pauses;
use crate::wire::message::{Description, MoveProgress, Roster};

/// A member that has failed a call is asked last for this long.
const SHUN: Duration = Duration::from_secs(3);

/// A group that has not described itself for this long has missed two rounds of the gossip.
const SILENCE: Duration = Duration::from_millis(1_200);

/// The cluster as one node knows it, for operators and for cluster clients.
#[derive(Clone, Debug)]
pub struct ClusterTopology {
    /// The latest known owner of each slot.
    pub owners: SlotMap<Owner>,
    /// The latest description of each other group, and the time of its arrival.
    pub others: BTreeMap<GroupId, (Now, Description)>,
    /// Why the move that this node leads is waiting, or empty.
    pub waits_for: String,
    /// The moves whose leaders have reported a rate, by source group.
    pub moves: BTreeMap<GroupId, MoveProgress>,
    /// The latest roster (standbys and zones) of each other group.
    pub rosters: BTreeMap<GroupId, Roster>,
    /// The group whose addresses keep this node's new group from entering the cluster.
    pub predecessor: Option<GroupId>,
}

/// The node's layout, and what other nodes have told it.
#[derive(Debug, Default)]
pub(crate) struct Hints {
    revision: u64,
    layout: Option<Arc<Layout>>,
    owners: Option<SlotMap<Owner>>,
    heard: BTreeMap<GroupId, (Now, Description)>,
    /// The members that have failed a call, by address, and until when each is asked last.
    shunned: BTreeMap<String, Now>,
    /// The addresses at which other nodes reach the groups that do not answer this node.
    suggested: BTreeMap<GroupId, Vec<String>>,
    waits_for: String,
    moves: BTreeMap<GroupId, MoveProgress>,
    rosters: BTreeMap<GroupId, Roster>,
    predecessor: Option<GroupId>,
    /// True if this node is a standby: a member that never votes, and may lag.
    pub is_standby: bool,
    /// Measures the move that this node leads.
    pub meter: MoveMeter,
    /// The pauses that queries have asked of this node.
    pub pauses: Pauses,
    /// For the id of each group's log: an index that a search query has found committed.
    pub committed: BTreeMap<u64, u64>,
    has_news: bool,
    /// A feature level that this node's group has reached.
    pub own_level: Level,
}

impl Hints {
    /// Copies the store's layout, if it has changed.
    pub fn follow(&mut self, store: &Store) {
        if self.revision != store.layout_revision() {
            self.revision = store.layout_revision();
            self.layout = store.layout();
            if let Some(layout) = &self.layout {
                self.heard.retain(|group, _| !layout.is_removed(*group));
                self.suggested.retain(|group, _| !layout.is_removed(*group));
                self.rosters.retain(|group, _| !layout.is_removed(*group));
            }
            self.gather();
        }
    }

    /// The layout as of the latest [`Hints::follow`].
    pub fn layout(&self) -> Option<&Arc<Layout>> {
        self.layout.as_ref()
    }

    /// This node's group.
    pub fn own(&self) -> GroupId {
        self.layout.as_ref().map_or(GroupId::FIRST, |layout| layout.own)
    }

    /// The group to ask for a change of the metadata: users, libraries and index definitions.
    pub fn metadata_group(&self) -> GroupId {
        self.layout.as_ref().map_or(GroupId::FIRST, |layout| layout.metadata_group())
    }

    /// The group that logs a transaction's keyless effects: this group, if it can take part.
    pub fn home(&self, any_participant: Option<GroupId>) -> GroupId {
        let is_removed =
            self.layout.as_ref().is_some_and(|layout| layout.ownership == Ownership::Removed);
        match any_participant {
            // During an upgrade this group may be older than the owners of the keys.
            Some(group) if self.has_transactions(self.own()) == Some(false) => group,
            _ if is_removed => self.metadata_group(),
            _ => self.own(),
        }
    }

    /// The outcome of a request to remove a group, if the request need not or must not be sent.
    pub fn outcome_of_removal(&self, group: GroupId) -> Option<Outcome> {
        let layout = self.layout.as_ref()?;
        if layout.is_removed(group) {
            return Some(Outcome::Done);
        }
        // A group below that level could no longer read the layouts of the others.
        let failure = match layout.remaining().map(|other| self.level(other)).min().flatten() {
            _ if !layout.groups.contains_key(&group) => Failure::NoSuchGroup,
            None => Failure::Unserved(Rejected::NoOwner.into()),
            Some(level) if !level.rules().has_group_removal => Failure::OwnerNotUpgraded,
            Some(_) => return None,
        };
        Some(Outcome::Failed(failure))
    }

    /// The group to ask for a slot.
    pub fn owner(&self, slot: u16) -> GroupId {
        // A standby may hear of a move before its log has the move. A write must then pass through
        // that log, or the connection's next eventual read would find the old value here.
        if self.is_standby && self.layout.as_ref().is_some_and(|layout| layout.serves(slot)) {
            return self.own();
        }
        self.owners.as_ref().map_or(GroupId::FIRST, |owners| owners.get(slot).group)
    }

    /// The latest known owner of each slot.
    pub fn owners(&self) -> SlotMap<Owner> {
        self.owners.clone().unwrap_or(SlotMap::new(Owner { group: GroupId::FIRST, epoch: 0 }))
    }

    /// True unless one group seems to own all slots.
    pub fn has_several_owners(&self) -> bool {
        let first = self.owner(0);
        self.owners.iter().flat_map(SlotMap::runs).any(|(_, owner)| owner.group != first)
    }

    /// Rebuilds the owners from the latest description of each group. This forgets an owner that a
    /// restore has undone, although its epoch is the highest.
    fn gather(&mut self) {
        self.owners = self.layout.as_ref().map(|layout| {
            let reported = self.heard.values().map(|(_, heard)| &heard.report.layout.owners);
            reported.fold(layout.owners.clone(), |owners, other| owners.zip(other, Owner::later))
        });
        self.has_news = true;
    }

    /// Merges the slot owners that a response has reported.
    pub fn correct(&mut self, reported: &SlotMap<Owner>) {
        self.owners = self.owners.as_ref().map(|owners| owners.zip(reported, Owner::later));
    }

    /// Records the description of another group.
    pub fn hear(&mut self, now: Now, mut description: Description) {
        let group = description.report.layout.own;
        if let Some((_, before)) = self.heard(group)
            && before.report.group.founding.id == description.report.group.founding.id
        {
            // The level of a log never falls, but the member that has answered may lag.
            description.level = description.level.max(before.level);
            // Calls and responses take different links, so a description from before an election
            // may arrive after one that names the winner.
            let made_at = |made: &Description| (made.time, made.report.applied);
            if made_at(&description) < made_at(before) {
                description.leader = description.leader.or(before.leader);
            }
        }
        self.suggested.remove(&group);
        self.heard.insert(group, (now, description));
        self.gather();
    }

    /// Records only the feature level of a description, if this node knows the described log.
    pub fn raise_level(&mut self, description: &Description) {
        if let Some((_, known)) = self.heard.get_mut(&description.report.layout.own)
            && known.report.group.founding.id == description.report.group.founding.id
        {
            known.level = known.level.max(description.level);
        }
    }

    /// The latest description of a group, and the time of its arrival.
    pub fn heard(&self, group: GroupId) -> Option<&(Now, Description)> {
        self.heard.get(&group)
    }

    /// True if another group has fallen silent, or has last reported that it has no leader.
    pub fn seems_down(&self, now: Now, group: GroupId) -> bool {
        self.heard(group)
            .is_some_and(|(at, heard)| now.since(*at) >= SILENCE || heard.leader.is_none())
    }

    /// A feature level that a group has reached, or the newest level for this node's own group.
    /// `None` before this node has heard the level.
    pub fn level(&self, group: GroupId) -> Option<Level> {
        // The connection has already checked its commands against the level of this group.
        if group == self.own() {
            return Some(Level::NEWEST);
        }
        // A restored group is at the first level until its leader has raised it.
        self.heard(group).map(|(_, heard)| heard.level).filter(|level| level.rules().has_groups)
    }

    /// Like [`Hints::level`], but with the real level of this node's own group.
    pub fn reached_level(&self, group: GroupId) -> Option<Level> {
        let own = Some(self.own_level).filter(|level| level.rules().has_groups);
        if group == self.own() { own } else { self.level(group) }
    }

    /// The groups that may lack the newest feature level, each with its level if known. This node's
    /// own group counts too: an old command, such as RENAME, can bring it a value of a new type.
    pub fn older_groups(&self) -> BTreeMap<GroupId, Option<Level>> {
        let mut older = BTreeMap::new();
        for &group in self.layout.iter().flat_map(|layout| layout.groups.keys()) {
            let level = self.reached_level(group);
            if level < Some(Level::NEWEST) {
                older.insert(group, level);
            }
        }
        older
    }

    /// The rules of [`Hints::level`]. No rule holds for a group that has not been heard.
    pub fn rules(&self, group: GroupId) -> Rules {
        Rules::if_known(self.level(group))
    }

    /// The [reached rules](Hints::reached_rules) of the group whose log has this id.
    pub fn rules_of_log(&self, log: u64) -> Rules {
        let mut groups = self.layout.iter().flat_map(|layout| &layout.groups);
        let found = groups.find(|(_, group)| group.founding.id == log);
        Rules::if_known(found.and_then(|(number, _)| self.reached_level(*number)))
    }

    /// The rules of [`Hints::reached_level`]. No rule holds while that level is not known.
    pub fn reached_rules(&self, group: GroupId) -> Rules {
        Rules::if_known(self.reached_level(group))
    }

    /// The rules that all groups are known to have reached.
    pub fn common_rules(&self) -> Rules {
        let groups = self.layout.iter().flat_map(|layout| layout.remaining());
        Rules::if_known(groups.map(|group| self.reached_level(group)).min().flatten())
    }

    /// Whether a group can take part in transactions. `None` before this node knows its level.
    pub fn has_transactions(&self, group: GroupId) -> Option<bool> {
        self.reached_level(group).map(|level| level.rules().has_transactions)
    }

    /// The id of a group's log.
    pub fn log_of(&self, group: GroupId) -> Option<u64> {
        let heard = self.heard(group).map(|(_, heard)| heard.report.group.founding.id);
        heard.or_else(|| self.layout.as_ref()?.id_of(group))
    }

    /// The address of a member of another group.
    pub fn address_of(&self, group: GroupId, node: NodeId) -> Option<&str> {
        let heard = self.heard(group).map(|(_, heard)| &heard.report.group);
        let known = heard.or_else(|| self.layout.as_ref()?.groups.get(&group))?;
        let member = known.members.iter().find(|(id, address)| *id == node && !address.is_empty());
        member.map(|(_, address)| address.as_str())
    }

    /// The id of a group's log, and the addresses of its members in the order to try.
    pub fn members(&self, now: Now, group: GroupId) -> Option<(u64, Vec<String>)> {
        let heard = self.heard(group).map(|(_, heard)| heard);
        let logged = || self.layout.as_ref()?.groups.get(&group);
        let known = heard.map(|heard| &heard.report.group).or_else(logged)?;
        // The leader saves a hop, and a standby may be far away.
        let rank = |(id, address): &&(NodeId, String)| {
            let is_shunned = self.shunned.get(address).is_some_and(|until| *until > now);
            let is_away = heard.is_some_and(|heard| heard.away.contains(id));
            let is_standby =
                self.rosters.get(&group).is_some_and(|roster| roster.standbys.contains(id));
            (is_shunned, is_away, heard.and_then(|heard| heard.leader) != Some(*id), is_standby)
        };
        let mut members: Vec<_> =
            known.members.iter().filter(|member| !member.1.is_empty()).collect();
        members.sort_by_key(rank);
        let mut addresses = self.suggested.get(&group).cloned().unwrap_or_default();
        members.retain(|(_, address)| !addresses.contains(address));
        addresses.extend(members.into_iter().map(|(_, address)| address.clone()));
        Some((known.founding.id, addresses))
    }

    /// Records the addresses at which another node reaches a group. Calls try them first, until the
    /// group describes itself.
    pub fn suggest(&mut self, group: GroupId, mut addresses: Vec<String>) {
        addresses.sort_by_key(|address| self.shunned.contains_key(address));
        self.suggested.insert(group, addresses);
    }

    /// Notes that the node at this address has failed a call.
    pub fn shun(&mut self, now: Now, address: &str) {
        self.shunned.retain(|_, until| *until > now);
        self.shunned.insert(address.to_owned(), now + SHUN);
    }

    /// Why the move that this node leads is waiting, or empty.
    pub fn waits_for(&self) -> &str {
        &self.waits_for
    }

    /// Records why the move is waiting. Returns true if the reason has changed.
    pub fn set_waits_for(&mut self, what: &str) -> bool {
        let is_news = self.waits_for != what;
        if is_news {
            self.waits_for = what.to_owned();
            self.has_news = true;
        }
        is_news
    }

    /// Records the group whose addresses keep this node's new group from entering the cluster.
    pub fn set_predecessor(&mut self, group: Option<GroupId>) {
        self.has_news |= std::mem::replace(&mut self.predecessor, group) != group;
    }

    /// The latest report on the move of a group.
    pub fn move_of(&self, source: GroupId) -> Option<MoveProgress> {
        self.moves.get(&source).copied()
    }

    /// Records the progress that the leader of a source group has reported.
    pub fn set_move(&mut self, source: GroupId, progress: Option<MoveProgress>) {
        let before = match progress {
            Some(progress) => self.moves.insert(source, progress),
            None => self.moves.remove(&source),
        };
        self.has_news |= before != progress;
    }

    /// Notes the roster of another group.
    pub fn set_roster(&mut self, group: GroupId, roster: Roster) {
        self.has_news |= self.rosters.get(&group) != Some(&roster);
        self.rosters.insert(group, roster);
    }

    /// Forgets the progress of each group that is no longer the source of a move.
    pub fn keep_moves(&mut self, is_source: impl Fn(GroupId) -> bool) {
        self.has_news |= self.moves.extract_if(.., |group, _| !is_source(*group)).count() > 0;
    }

    /// The cluster as this node knows it, if that has changed since the last call.
    pub fn take_picture(&mut self) -> Option<ClusterTopology> {
        let owners = std::mem::take(&mut self.has_news).then(|| self.owners())?;
        let others = self.heard.clone();
        let moves = self.moves.clone();
        Some(ClusterTopology {
            owners,
            others,
            waits_for: self.waits_for.clone(),
            moves,
            rosters: self.rosters.clone(),
            predecessor: self.predecessor,
        })
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::groups::{GossipReport, Group};
    use nodesync_base::types::{Founding, UnixTime};

    use super::*;

    fn description(time_ms: u64, leader: Option<NodeId>) -> Description {
        let founding = Founding { id: 1, at_ms: 0 };
        let group = Group { founding, members_epoch: 0, members: Vec::new() };
        Description {
            report: GossipReport {
                layout: Layout::first(group.clone()),
                applied: 1,
                group,
                metadata: None,
            },
            leader,
            away: Vec::new(),
            level: Level::NEWEST,
            time: UnixTime(time_ms),
            free_memory: 0,
            keys: 0,
            metadata_digest: 0,
            waits_for: String::new(),
        }
    }

    #[test]
    fn the_other_members_of_the_own_group_may_be_too_old_for_a_probe() {
        let layout = Some(Arc::new(description(0, None).report.layout));
        let mut hints = Hints { layout, own_level: Level(9), ..Hints::default() };
        assert!(!hints.rules_of_log(1).has_call_progress);
        hints.own_level = Level(10);
        assert!(hints.rules_of_log(1).has_call_progress);
    }

    #[test]
    fn only_a_later_description_makes_a_group_leaderless() {
        let mut hints = Hints::default();
        let mut leader_after = |time_ms, leader| {
            hints.hear(Now(0), description(time_ms, leader));
            hints.heard(GroupId::FIRST).unwrap().1.leader
        };
        assert_eq!(leader_after(20, Some(NodeId(7))), Some(NodeId(7)));
        assert_eq!(leader_after(10, None), Some(NodeId(7)));
        // A member whose clock is behind is believed the second time.
        assert_eq!(leader_after(11, None), None);
    }
}
