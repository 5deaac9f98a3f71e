//! A cluster may have several Raft groups, each of which owns some hash slots. A node knows the
//! other groups from two sources: the *layout*, which is the table of groups and slot owners in its
//! own group's log, and the descriptions that the groups gossip. This file merges both into a
//! [`GroupView`] for each group, and shows the views as SLOTS LIST and as the section Groups of
//! INFO. That section also counts the transactions across groups.

use std::collections::BTreeSet;
use std::time::Duration;

use nodesync_base::types::groups::{Group, Layout, Ownership, SlotRange, SlotSet};
use nodesync_base::types::{GroupId, Index, NodeId, UnixTime};
use nodesync_groups::{MoveProgress, Roster};
use nodesync_protocol::Reply;
use nodesync_raft::replica::Status;

use super::{line, yes_or_no};
use crate::groups::facts;
use crate::state::shared::Shared;

/// A group that has not described itself for this long counts as silent.
const SILENCE: Duration = Duration::from_secs(2);

/// A prepared transaction counts as in doubt after this many milliseconds. The crash of its
/// coordinator, or of a leader, delays its end by less.
const DOUBT_MS: u64 = 2_000;

/// One group, as this node knows it.
#[derive(Clone, Debug, Default)]
pub struct GroupView {
    pub number: GroupId,
    pub is_own: bool,
    /// The id of the group's log, which its members report as `cluster_id`.
    pub log_id: Option<u64>,
    /// `serving`, `silent`, `leaderless`, `unconfirmed` (restored, and may have missed slot moves),
    /// `replaced` (by a restored copy) or `removed`.
    pub state: &'static str,
    pub slots: SlotSet,
    /// The latest epoch of the group's slots. A slot's epoch rises when the slot moves.
    pub epoch: u64,
    pub keys: u64,
    /// The last entry that the describing member had applied.
    pub applied: Index,
    /// The age of another group's latest description, if one has come.
    pub silence: Option<Duration>,
    pub leader: Option<NodeId>,
    pub members: Vec<(NodeId, String)>,
    /// The members that the others do not hear.
    pub away: Vec<NodeId>,
    /// The group's standbys, and the availability zones of its members.
    pub roster: Roster,
    /// The slots that the group has yet to give away, and their destination.
    pub moving: Option<(SlotSet, GroupId)>,
    /// The rate and the remaining time of that move, while its copy is under way.
    pub progress: Option<MoveProgress>,
    /// The event that the move waits for, or why the latest move has ended early.
    pub note: String,
}

/// All groups, in ascending order. Empty while this node's group is new and has not entered its
/// cluster.
pub fn groups(shared: &Shared) -> Vec<GroupView> {
    let facts = facts(shared);
    let mut own = GroupView {
        number: GroupId::FIRST,
        is_own: true,
        log_id: facts.group.as_ref().map(|group| group.founding.id),
        state: state(&Ownership::Valid, facts.leader),
        slots: SlotSet::of(SlotRange::ALL),
        keys: shared.store.stats().keys,
        leader: facts.leader,
        members: facts.group.map(|group| group.members).unwrap_or_default(),
        away: facts.away,
        roster: facts.roster,
        applied: shared.store.applied(),
        ..GroupView::default()
    };
    // A cluster of one group has no layout.
    let Some(layout) = shared.store.layout() else {
        return if shared.is_outside() { Vec::new() } else { vec![own] };
    };
    // The gossip that the thread `groups` has collected.
    let picture = shared.groups.picture.lock().clone();
    let report = picture.as_ref().map_or(&layout.owners, |picture| &picture.owners);
    // The source of a move gives slots away before this group owns them. Tools wait for the
    // ownership, so only this group's own log may show it.
    let owners = layout.owners.zip(report, |logged, report| {
        if report.group == layout.own { logged } else { logged.later(report) }
    });
    own.follow(&layout, picture.as_ref().map_or("", |picture| &picture.waits_for));
    let other = |number: GroupId, group: &Group| {
        let members = group.members.clone();
        let roster = picture.as_ref().and_then(|picture| picture.rosters.get(&number)).cloned();
        let roster = roster.unwrap_or_default();
        let mut view = GroupView { state: "silent", members, roster, ..GroupView::default() };
        view.log_id = Some(group.founding.id);
        if let Some((at, heard)) = picture.as_ref().and_then(|picture| picture.others.get(&number))
        {
            (view.keys, view.applied, view.leader) =
                (heard.keys, heard.report.applied, heard.leader);
            (view.members, view.away) = (heard.report.group.members.clone(), heard.away.clone());
            view.log_id = Some(heard.report.group.founding.id);
            view.follow(&heard.report.layout, &heard.waits_for);
            view.silence = Some(shared.clock.now().since(*at));
            if view.silence > Some(SILENCE) {
                view.state = "silent";
            }
        }
        view
    };
    let view = |(&number, group): (&GroupId, &Group)| {
        let view = if number == layout.own { own.clone() } else { other(number, group) };
        let owned = owners.runs().filter(|(_, owner)| owner.group == number);
        let epoch = owned.map(|(_, owner)| owner.epoch).max().unwrap_or(0);
        let progress = picture.as_ref().and_then(|picture| picture.moves.get(&number).copied());
        let progress = progress.filter(|_| view.moving.is_some() && view.state == "serving");
        GroupView {
            number,
            progress,
            slots: owners.map(|owner| owner.group == number),
            epoch,
            ..view
        }
    };
    layout.groups.iter().map(view).collect()
}

impl GroupView {
    /// Takes the state and the current move (the `order`) from the described group's own layout.
    fn follow(&mut self, layout: &Layout, waits_for: &str) {
        self.state = state(&layout.ownership, self.leader);
        self.moving = layout.order.map(|order| (layout.ordered(), order.to));
        self.note = match layout.order {
            Some(_) if !waits_for.is_empty() => format!("waits for {waits_for}"),
            _ => layout.failure.clone(),
        };
    }
}

fn state(ownership: &Ownership, leader: Option<NodeId>) -> &'static str {
    match ownership {
        Ownership::Valid if leader.is_some() => "serving",
        Ownership::Valid => "leaderless",
        Ownership::Unconfirmed(_) => "unconfirmed",
        Ownership::Replaced => "replaced",
        Ownership::Removed => "removed",
    }
}

/// For each transaction that is in doubt in this node's group, the group that decides its commit.
pub fn doubts(shared: &Shared) -> Vec<GroupId> {
    let now = shared.store.time().max(shared.core.time());
    shared.store.groups.locks.deciders_awaited_since(UnixTime(now.0.saturating_sub(DOUBT_MS)))
}

/// SLOTS LIST: a map for each group.
pub fn list(shared: &Shared) -> Reply {
    let texts = |texts: Vec<String>| Reply::Array(texts.into_iter().map(Reply::text).collect());
    let ranges = |slots: &SlotSet| texts(slots.ranges().map(|it| it.to_string()).collect());
    let figure = |figure: Option<u64>| {
        figure.map_or(Reply::Null, |figure| Reply::Integer(figure.cast_signed()))
    };
    let row = |group: GroupView| {
        let members = group.members.iter().map(|(id, address)| format!("{id}={address}"));
        let (moving, to) = group.moving.unzip();
        let fields = [
            ("group", Reply::Integer(group.number.0.into())),
            ("state", Reply::text(group.state)),
            ("slots", ranges(&group.slots)),
            ("keys", Reply::Integer(group.keys.cast_signed())),
            ("leader", Reply::leader(group.leader)),
            ("members", texts(members.collect())),
            ("moving", ranges(&moving.unwrap_or_default())),
            ("to", to.map_or(Reply::Null, |to| Reply::Integer(to.0.into()))),
            ("note", Reply::text(group.note)),
            ("bytes_per_second", figure(group.progress.map(|it| it.bytes_per_second))),
            ("seconds_left", figure(group.progress.map(|it| it.seconds_left))),
        ];
        Reply::fields(fields)
    };
    Reply::Array(groups(shared).into_iter().map(row).collect())
}

/// Appends the lines that say to which cluster this node's group belongs.
fn membership(shared: &Shared, out: &mut String) {
    let (founding, has_caught_up) =
        (shared.core.greeting().founding, shared.core.awaited().is_none());
    let layout = shared.store.layout();
    let is_removed = layout.as_ref().is_some_and(|layout| layout.ownership == Ownership::Removed);
    line(out, "group_removed", yes_or_no(is_removed));
    // The first layout names the cluster after the log of its only group so far. But a node that
    // is still catching up may yet get a layout.
    let own_log = founding.filter(|_| has_caught_up).map(|founding| founding.id);
    line(out, "groups_cluster_id", id_text(layout.map(|layout| layout.cluster).or(own_log)));
    // Only the leader asks for admission, so a former leader's knowledge may be old.
    let asks = shared.is_outside() && shared.core.leader() == Some(shared.id);
    let predecessor = shared.groups.picture.lock().as_ref().and_then(|it| it.predecessor);
    line(out, "group_predecessor", predecessor.filter(|_| asks).map_or(0, |group| group.0));
}

fn id_text(id: Option<u64>) -> String {
    id.map_or("none".into(), |id| format!("{id:016x}"))
}

/// The section Groups of INFO: this node's group, then a line for each group.
pub fn section(shared: &Shared, _: &Status, out: &mut String) {
    let groups = groups(shared);
    let own = groups.iter().find(|group| group.is_own).cloned().unwrap_or_default();
    line(out, "group_id", own.number);
    membership(shared, out);
    line(out, "groups_known", groups.len());
    line(out, "groups_serving", groups.iter().filter(|group| group.state == "serving").count());
    line(out, "slots_owned", own.slots.len());
    line(out, "slots_moving", own.moving.map_or(0, |(slots, _)| slots.len()));
    line(out, "move_bytes_per_second", own.progress.map_or(0, |it| it.bytes_per_second));
    line(out, "move_seconds_left", own.progress.map_or(-1, |it| it.seconds_left.cast_signed()));
    transactions(shared, out);
    let figure = |figure: Option<u64>| figure.map_or("none".into(), |figure| figure.to_string());
    // Clients split such a line at each `,` and `=`. So no value contains either, and lists are
    // separated by blanks.
    let ranges = |slots: &SlotSet| slots.ranges().map(|it| it.to_string()).collect::<Vec<_>>();
    let empty = shared.store.groups.restored_empty();
    line(out, "slots_restored_empty", empty.len());
    line(out, "slots_restored_empty_ranges", ranges(&empty).join(" "));
    for group in groups {
        let members = group.members.iter().map(|(id, address)| format!("{id}@{address}"));
        let (moving, to) = group.moving.unzip();
        let fields = [
            ("state", group.state.into()),
            ("slots", ranges(&group.slots).join(" ")),
            ("keys", group.keys.to_string()),
            ("leader", group.leader.map_or("none".into(), |id| id.to_string())),
            ("members", members.collect::<Vec<_>>().join(" ")),
            ("moving", ranges(&moving.unwrap_or_default()).join(" ")),
            ("to", to.map_or("none".into(), |to| to.to_string())),
            ("note", group.note.replace([',', '='], "")),
            ("bytes_per_second", figure(group.progress.map(|it| it.bytes_per_second))),
            ("seconds_left", figure(group.progress.map(|it| it.seconds_left))),
            ("cluster_id", id_text(group.log_id)),
        ];
        let fields = fields.map(|(name, value)| format!("{name}={value}"));
        line(out, &format!("group{}", group.number), fields.join(","));
    }
}

/// Appends the lines on transactions. They name no key, because INFO needs fewer rights than
/// SLOWLOG.
fn transactions(shared: &Shared, out: &mut String) {
    let sums = shared.statistics.transactions.sums();
    line(out, "transactions_across_groups", sums.across_groups);
    line(out, "transactions_failed", sums.failed);
    line(out, "transaction_conflicts", sums.conflicts);
    line(out, "transaction_usec", sums.micros);
    line(out, "lock_waits", sums.lock_waits);
    line(out, "locked_keys", shared.store.groups.locks.locked_keys());
    let doubts = doubts(shared);
    line(out, "transactions_in_doubt", doubts.len());
    let deciders = BTreeSet::from_iter(doubts).into_iter().map(|group| group.to_string());
    line(out, "awaited_deciders", deciders.collect::<Vec<_>>().join(" "));
}
