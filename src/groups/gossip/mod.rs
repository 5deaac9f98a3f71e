//! Raft groups share no log, but each must learn the others' layouts (their records of groups and
//! slot owners) and the metadata, such as users, which one *metadata group* owns. So they exchange
//! *descriptions*. Each node asks each other group twice a second, and a leader asks at once when
//! its layout or metadata has changed.
//!
//! A node proposes any news to its own log. That is how the destination of a slot move learns that
//! the source has given the slots away (`give`), and the source that the destination has taken them
//! (`own`). All groups learn the metadata that way, and a group restored from a backup learns
//! whether its slots are still its own.
//!
//! A new group has no layout. Its leader asks the metadata group for a number, and proposes the
//! layout that comes back. A group that has lost all its data directories looks new too, so a new
//! group at the addresses of a known one gets no number.
//!
//! `details` handles the optional fields of a description, and `discovery` finds groups at new
//! addresses.
//!
//! # Trust
//!
//! A group accepts a report only for its own slots and the sender's, never for those of a third
//! group.
//!
//! A restored group may claim slots that have moved since its backup. So it serves nothing until
//! all other groups have ended their moves with its former log, and have sent their layouts. It
//! then drops the slots that have a later epoch anywhere. The other groups ignore a restored group
//! while the original one still answers.
//!
//! # Removal
//!
//! A group's own log decides that the group leaves. `leave` is refused while the group has slots, a
//! move, a lock, or a commit that another group has not finished. After `leave` it accepts none of
//! these, so a transaction still in doubt with that decider aborts. The other groups learn of the
//! removal by gossip, log it, and ignore that group from then on.
//!
//! The group with the lowest number owns the metadata. When it leaves, the next group takes over by
//! logging the removal together with the final copy.

pub(crate) mod details;
pub(crate) mod discovery;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::groups::{GossipReport, Group, GroupStep, Layout, Ownership, Stage};
use nodesync_base::types::{GroupId, Level};
use nodesync_commands::GroupStepExt;
use nodesync_store::{completes_metadata, downgrade_metadata};

use self::details::{forget_stale_details, refresh_own_details, take_details};
use crate::calls::{CallResult, Context, GossipPurpose, OWN, Purpose};
use crate::compat::levels;
use crate::wire::message::{Addressed, Body, Call, Description};

/// The time between two exchanges with a group.
const INTERVAL: Duration = Duration::from_millis(500);

/// The time between two exchanges while clients wait: no group serves slots between `give` and
/// `own`.
const URGENT_INTERVAL: Duration = Duration::from_millis(20);

/// A restored copy of a group is ignored until the original has been silent for this long. So a
/// backup that is tried out beside a running cluster takes nothing over.
const SILENCE: Duration = Duration::from_secs(3);

/// The state of this node's gossip with the other groups.
#[derive(Debug, Default)]
pub(crate) struct Gossip {
    partners: BTreeMap<GroupId, GossipPeer>,
    /// The groups whose latest description may have news for the log.
    unread: BTreeSet<GroupId>,
    /// The groups whose report is on its way through the log.
    learning: BTreeSet<GroupId>,
    /// The revisions of layout and metadata that were last announced to the other groups.
    announced: (u64, u64),
    /// The next time to refresh the details of this node's own group.
    report_at: Now,
    admission: GroupAdmission,
}

#[derive(Debug, Default)]
struct GossipPeer {
    ask_at: Now,
    /// The start of the exchange that is under way.
    asked_at: Option<Now>,
}

/// The progress of a new group's admission to its cluster.
#[derive(Debug, Default)]
struct GroupAdmission {
    call: AdmissionCall,
    /// The members of the metadata group, once they are known.
    metadata_members: Vec<String>,
}

/// The state of the call that asks for admission, or logs it.
#[derive(Clone, Copy, Debug, Default)]
enum AdmissionCall {
    /// No call is planned: the group has entered, or has not tried yet.
    #[default]
    Idle,
    Due(Now),
    UnderWay,
}

/// The reader of a description. It decides which kinds of metadata the description may hold.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Recipient<'a> {
    /// The group that has just sent this description.
    Caller(&'a Description),
    /// A group as this node has last heard it, if at all. Its level may have risen since.
    Callee(Option<&'a Description>),
    /// Every other group: the caller writes the same report to all their logs.
    AllGroups,
    /// A node that downgrades the copy for each group.
    Distributor,
    /// A program of any version that replaces no copy of the metadata with this one, such as a new
    /// group.
    Unknown,
}

impl Recipient<'_> {
    /// The feature level (the newest format that a group understands) for the recipient's copy of
    /// the metadata, and whether its real level may be higher.
    fn level(self, cx: &Context<'_>, layout: &Layout) -> (Level, bool) {
        match self {
            // A restored group is about to leave the first level.
            Recipient::Caller(theirs) => (theirs.level, !theirs.level.rules().has_groups),
            Recipient::Callee(heard) => (heard.map_or(Level::FIRST, |heard| heard.level), true),
            Recipient::AllGroups => {
                let lowest = layout.remaining().map(|group| cx.hints.level(group)).min().flatten();
                (lowest.unwrap_or(Level::FIRST), lowest.is_none())
            }
            Recipient::Distributor => (Level::NEWEST, false),
            Recipient::Unknown => (Level::FIRST, false),
        }
    }
}

/// This node's description of its group; `None` without a layout.
///
/// The metadata group adds the metadata, unless the recipient has it. Any group adds its copy for a
/// recipient that has missed the removal of a group.
pub(crate) fn describe(cx: &Context<'_>, recipient: Recipient<'_>) -> Option<Description> {
    let store = cx.node.store();
    let facts = cx.node.facts();
    // Read the index first: the layout must be at least as new as the index.
    let applied = store.applied();
    let layout = Layout::clone(&*store.layout()?);
    let theirs = match recipient {
        Recipient::Caller(theirs) => Some(theirs),
        Recipient::Callee(heard) => heard,
        Recipient::AllGroups | Recipient::Distributor | Recipient::Unknown => None,
    };
    let (level, may_be_higher) = recipient.level(cx, &layout);
    let metadata_digest = theirs.map(|theirs| theirs.metadata_digest);
    // No group below the implied level can read this layout, so the copy may have all kinds of that
    // level.
    let level = levels::implied_by(&layout).map_or(level, |implied| implied.max(level));
    let own = store.metadata().snapshot();
    let own_digest = store.metadata().copy_digest(level);
    let is_wanted = layout.keeps_metadata() && metadata_digest != Some(own_digest)
        || theirs.is_some_and(|theirs| theirs.report.layout.lacks_removals_of(&layout));
    // A group drops the kinds of metadata that a newer copy lacks. So if its level may be higher,
    // send no copy: its own next call states its level.
    let may_drop = may_be_higher && own_digest != store.metadata().copy_digest(Level::NEWEST);
    // Metadata of a later index would let an older copy replace a newer one.
    let is_sent = is_wanted && !may_drop && store.applied() == applied;
    let metadata = is_sent.then(|| own.encode_copy(level));
    let group = facts.group.filter(|group| Some(group.founding.id) == layout.id_of(layout.own))?;
    Some(Description {
        report: GossipReport { layout, applied, group, metadata },
        leader: facts.leader,
        away: facts.away,
        level: facts.level,
        time: cx.group_time(),
        free_memory: facts.free_memory.saturating_add(store.eviction().evictable_bytes()),
        keys: store.stats().keys,
        metadata_digest: own_digest,
        waits_for: cx.hints.waits_for().to_owned(),
    })
}

/// The group of the cluster that has a member at one of a new group's addresses.
///
/// The new nodes are then most likely that group's own, started without their data directories. As
/// a further group they would vanish in its restore, which waits for an answer from every group.
pub(crate) fn predecessor(layout: &Layout, newcomer: &Group) -> Option<GroupId> {
    if layout.for_newcomer(newcomer.founding.id).is_some() {
        return None;
    }
    let is_reused =
        |address: &String| address != OWN && newcomer.members.iter().any(|(_, new)| new == address);
    let shares_address =
        |number: &GroupId| layout.groups[number].members.iter().any(|(_, at)| is_reused(at));
    layout.remaining().find(shares_address)
}

impl Gossip {
    /// Takes the description of another group.
    pub fn hear(&mut self, cx: &mut Context<'_>, description: Description) {
        let now = cx.node.now();
        let report = &description.report;
        let has_rival = cx.hints.heard(report.layout.own).is_some_and(|(at, heard)| {
            let known = &heard.report.group;
            known.replaces(&report.group)
                || report.group.replaces(known) && now.since(*at) < SILENCE
        });
        if !has_rival && cx.hints.layout().is_some_and(|layout| layout.believes(report)) {
            self.unread.insert(report.layout.own);
            cx.hints.hear(now, description);
        }
    }

    /// Asks the groups whose turn it is, and proposes news.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let Some(layout) = cx.hints.layout().cloned() else { return self.enter(cx) };
        self.admission = GroupAdmission::default();
        let now = cx.node.now();
        let store = cx.node.store();
        let revisions = (store.layout_revision(), store.metadata().gossip_revision());
        let has_news = std::mem::replace(&mut self.announced, revisions) != revisions;
        self.partners.retain(|group, _| !layout.is_removed(*group));
        for group in layout.groups.keys().copied().filter(|group| *group != layout.own) {
            let partner = self.partners.entry(group).or_default();
            if has_news && cx.node.is_leader() {
                partner.ask_at = now;
            }
            if partner.asked_at.is_none() && partner.ask_at <= now {
                let is_urgent = cx.node.is_leader() && waits_for(&layout, group);
                partner.ask_at = now + if is_urgent { URGENT_INTERVAL } else { INTERVAL };
                let heard = cx.hints.heard(group).map(|(_, heard)| heard);
                if let Some(own) = describe(cx, Recipient::Callee(heard)) {
                    partner.asked_at = Some(now);
                    let call = Call::DescribeInDetail(Some(Box::new(own)));
                    cx.call(group, call, Purpose::Gossip(GossipPurpose::Ask(group)), cx.deadline());
                }
            }
        }
        self.learn(cx, &layout);
        if self.report_at <= now {
            self.report_at = now + INTERVAL;
            self.report_restored_empty(cx, layout.own);
            refresh_own_details(cx, &layout);
            forget_stale_details(cx, &layout);
        }
    }

    /// Logs the slots that a restore has left empty, so that all members keep them. A restored
    /// group may learn of them before its feature level allows that entry.
    fn report_restored_empty(&mut self, cx: &mut Context<'_>, own: GroupId) {
        let slots = cx.node.store().groups.unsaved_restored_empty();
        if slots.is_empty() || !cx.node.is_leader() {
            return;
        }
        // A log that is still being applied may hold an operator's acceptance of the lost keys.
        let facts = cx.node.facts();
        let may_log =
            facts.level.rules().saves_restored_empty && cx.node.store().applied() >= facts.awaited;
        if may_log && self.learning.insert(own) {
            let step = GroupStep::Report(slots).command();
            cx.write(own, step, Purpose::Gossip(GossipPurpose::Learn(own)), cx.deadline());
        }
    }

    /// Proposes the reports that would change the layout.
    fn learn(&mut self, cx: &mut Context<'_>, layout: &Layout) {
        let is_free = |group: &GroupId| !self.learning.contains(group);
        for group in self.unread.extract_if(.., is_free).collect::<Vec<_>>() {
            let Some((_, heard)) = cx.hints.heard(group) else { continue };
            let mut report = heard.report.clone();
            // With a removal even an equal copy counts: its version may be newer.
            let is_equal =
                heard.metadata_digest == cx.node.store().metadata().copy_digest(Level::NEWEST);
            if is_equal && !layout.lacks_removals_of(&report.layout) {
                report.metadata = None;
            }
            report.metadata = report.metadata.and_then(|copy| new_part(cx, &copy));
            if layout.after(&report) != *layout || completes_metadata(layout, &report) {
                self.learning.insert(group);
                let step = GroupStep::Learn(Box::new(report)).command();
                let purpose = Purpose::Gossip(GossipPurpose::Learn(group));
                cx.write(layout.own, step, purpose, cx.deadline());
            }
        }
    }

    /// Asks for this group's number, if it is to join a cluster (`--extend`) and this node leads
    /// it.
    fn enter(&mut self, cx: &mut Context<'_>) {
        let (Some(seed), now) = (&cx.settings.extends, cx.node.now()) else { return };
        match self.admission.call {
            AdmissionCall::UnderWay => return,
            AdmissionCall::Due(at) if at > now => return,
            AdmissionCall::Due(_) | AdmissionCall::Idle => {}
        }
        self.admission.call = AdmissionCall::Due(now + INTERVAL / 5);
        let facts = cx.node.facts();
        let may_enter = cx.node.is_leader() && facts.level.rules().has_groups;
        // Wait for the whole log: while it is being applied, its keys may precede the entry that
        // has entered the cluster.
        let is_loaded = cx.node.store().applied() >= facts.awaited;
        let Some(own) = facts.group.filter(|_| may_enter && is_loaded) else { return };
        if cx.node.store().stats().keys > 0 && cx.node.store().layout().is_none() {
            return cx.node.fail("this group has keys: only a new group extends a cluster".into());
        }
        let addresses = self.admission.metadata_members.iter().chain([seed]).cloned().collect();
        self.admission.call = AdmissionCall::UnderWay;
        let call = Addressed { to: 0, call: Call::Admit(own) };
        cx.call_at(addresses, call, Purpose::Gossip(GossipPurpose::Enter), cx.deadline());
    }

    /// Takes the result of a call.
    pub fn ended(&mut self, cx: &mut Context<'_>, purpose: GossipPurpose, ended: CallResult) {
        match purpose {
            GossipPurpose::Learn(group) => _ = self.learning.remove(&group),
            GossipPurpose::Ask(group) => {
                let asked_at = self.partners.entry(group).or_default().asked_at.take();
                match ended {
                    Ok(Body::Description(description)) => self.hear(cx, *description),
                    Ok(Body::Detailed(description, details)) => {
                        let log = description.report.group.founding.id;
                        self.hear(cx, *description);
                        // Another group may listen at the address by now.
                        if let Some(asked_at) =
                            asked_at.filter(|_| cx.hints.log_of(group) == Some(log))
                        {
                            take_details(cx, group, *details, cx.node.now().since(asked_at));
                        }
                    }
                    _ => {}
                }
            }
            GossipPurpose::AskOwn => {
                let progress = match ended {
                    Ok(Body::MoveProgress(progress)) => progress,
                    _ => None,
                };
                cx.hints.set_move(cx.hints.own(), progress);
            }
            GossipPurpose::Enter => self.admitted(cx, ended),
        }
    }

    fn admitted(&mut self, cx: &mut Context<'_>, ended: CallResult) {
        self.admission.call = AdmissionCall::Due(cx.node.now() + INTERVAL / 5);
        let seed = cx.settings.extends.as_deref().unwrap_or_default();
        let mut report = match ended {
            // Another leader has brought the group in meanwhile. It may even have left again.
            _ if cx.hints.layout().is_some() => return,
            Ok(Body::Description(description)) => description.report,
            Ok(Body::Refused(reason)) => return cx.node.fail(format!("{seed} refuses: {reason}")),
            Ok(_) => return,
            Err(_) => {
                return cx.node.log(format!(
                    "Waiting for {seed} to let this group in: it must run, with a majority and at \
                     feature level {}",
                    Level::GROUPS
                ));
            }
        };
        let keeper = report.layout.groups.get(&report.layout.metadata_group());
        let members = keeper.into_iter().flat_map(|it| &it.members);
        self.admission.metadata_members = members.map(|(_, address)| address.clone()).collect();
        // Enter only with the metadata, or the group would serve clients without the cluster's
        // users and rights.
        let has_metadata = report.layout.keeps_metadata() && report.metadata.is_some();
        let facts = cx.node.facts();
        let predecessor = facts.group.as_ref().and_then(|own| predecessor(&report.layout, own));
        cx.hints.set_predecessor(predecessor);
        if let Some(group) = predecessor {
            return cx.node.log(format!(
                "Waiting to enter the cluster: these new nodes have addresses of group {group}. If \
                 that group has lost its data directories, restore group {group} as in \
                 docs/guides/lost-cluster.md. `nodesync status` has the other remedies"
            ));
        }
        if report.layout.has_removals() && !facts.level.rules().has_group_removal {
            let line = "Waiting for feature level 8: the cluster has removed a group";
            return cx.node.log(line.into());
        }
        let id = facts.group.map_or(0, |own| own.founding.id);
        report.metadata = report.metadata.map(|copy| downgrade_metadata(&copy, facts.level));
        if has_metadata && report.layout.for_newcomer(id).is_some() {
            self.admission.call = AdmissionCall::UnderWay;
            let call = Addressed { to: 0, call: Call::Enter { id, report: Box::new(report) } };
            let purpose = Purpose::Gossip(GossipPurpose::Enter);
            cx.call_at(vec![OWN.into()], call, purpose, cx.deadline());
        }
    }

    /// The time at which [`Gossip::tick`] has work.
    pub fn next_at(&self) -> Option<Now> {
        let idle = self.partners.values().filter(|partner| partner.asked_at.is_none());
        let admission_at = match self.admission.call {
            AdmissionCall::Due(at) => Some(at),
            AdmissionCall::Idle | AdmissionCall::UnderWay => None,
        };
        idle.map(|partner| partner.ask_at).chain(admission_at).min()
    }
}

/// The part of a metadata copy that this group's level allows, unless the store has that part
/// already. A group that is too old for libraries still needs the users.
fn new_part(cx: &Context<'_>, copy: &Bytes) -> Option<Bytes> {
    // A restored group has no level yet, and must not drop the libraries of its backup for that.
    let level = Some(cx.node.facts().level).filter(|level| level.rules().has_groups)?;
    let part = downgrade_metadata(copy, level);
    let own = cx.node.store().metadata().snapshot();
    (part == *copy || part != own.encode_copy(level)).then_some(part)
}

/// True if some slots stay unserved until this group and `other` have exchanged descriptions.
fn waits_for(layout: &Layout, other: GroupId) -> bool {
    layout.leaving.is_some_and(|leaving| leaving.stage == Stage::Given && leaving.to.group == other)
        || layout.arriving.is_some_and(|copy| copy.ready.is_some() && copy.from == other)
        || matches!(&layout.ownership, Ownership::Unconfirmed(by) if !by.contains(&other))
}
