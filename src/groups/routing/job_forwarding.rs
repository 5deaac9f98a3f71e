//! A script must run in the Raft group that owns its keys. A *job* is a connection's scripts, and
//! the commands that go with them, as a list of *steps*. This file takes a job to that group: a
//! MULTI goes whole, and a pipeline goes in *bundles* of steps that can run together. If the group
//! cannot do the job alone, the job becomes a transaction across groups. The router repeats `plan`,
//! `call` and `ended` until the job ends.
//!
//! A job that changes function libraries goes to the *metadata group*, which owns them. Its client
//! gets the reply only when all other groups have the new copy, so that every node can then call
//! the new functions.
//!
//! A bundle takes effect atomically, but may end after any command, for example once its results
//! are long. The connection then sends the rest again. If the result is lost, exactly the commands
//! that were sent get `UNKNOWN`. Since a bundle may end anywhere, a MULTI with a script and a WATCH
//! each travel alone.

use nodesync_base::clock::Now;
use nodesync_base::types::groups::{GossipReport, GroupStep, MESSAGES_SLOT, METADATA_SLOT};
use nodesync_base::types::{Failure, GroupId, Publication, Rejected, Unknown};
use nodesync_commands::GroupStepExt;
use nodesync_protocol::{ForwardedEnd, Job, JobEnd, KeyVersions, ReadConsistency, Reply};
use nodesync_service::plan::jobs::JobPlanner;
use nodesync_service::plan::{MessageRule, Plan};
use nodesync_store::downgrade_metadata;
use nodesync_store::slot::slot_number;

use crate::calls::{CallResult, Context, Purpose};
use crate::compat::commands::downgrade_job;
use crate::compat::levels::{KNOWN_TO_ALL, known_level};
use crate::topology::hints::Hints;
use crate::wire::message::{Body, Call};

/// A job on its way to another group, and the state of what follows its run there.
#[derive(Debug)]
pub(crate) struct JobForwarding {
    job: Box<Job>,
    /// The slot that chooses the group: that of the first declared key, or else of the first key
    /// that was refused to the script.
    anchor: Option<u16>,
    asked: GroupId,
    /// True once the owner of the first key has found that it cannot do the job alone, or not now.
    needs_transaction: bool,
    /// Set once the metadata group has changed the libraries.
    rollout: Option<LibraryRollout>,
    /// The versions of the job's keys that the latest response has brought.
    versions: Vec<KeyVersions>,
}

/// Why a job has not left this node.
#[derive(Debug)]
pub(crate) enum Unsent {
    /// This node has not heard the group's feature level (the newest format that all its members
    /// understand) yet.
    LevelIsUnknown,
    /// The group's level is too low, or the first step needs no job. The job ends with this result.
    Refused(Box<JobEnd>),
}

/// The changed libraries on their way to the other groups.
#[derive(Debug)]
struct LibraryRollout {
    /// The replies of the job.
    replies: Vec<Reply>,
    /// The report with the new copy, once the metadata group has described itself.
    report: Option<Box<GossipReport>>,
    /// The groups that have not logged the new copy yet.
    groups: Vec<GroupId>,
}

impl JobForwarding {
    /// Prepares to forward a job. Nothing is sent yet.
    pub fn new(job: Box<Job>) -> JobForwarding {
        let anchor = job.forwarded_keys().first().map(|key| slot_number(key));
        JobForwarding {
            job,
            anchor,
            asked: GroupId::FIRST,
            needs_transaction: false,
            rollout: None,
            versions: Vec::new(),
        }
    }

    /// The error for a change of libraries, if some group may be too old to read libraries.
    pub fn refusal(&mut self, cx: &Context<'_>) -> Option<JobEnd> {
        let layout = cx.hints.layout().filter(|_| self.job.forwarded_changes_libraries())?;
        let others = layout.groups.keys().filter(|group| **group != layout.own);
        match others.map(|group| cx.hints.level(*group)).min()? {
            None => Some(self.job.unserved_elsewhere(Rejected::NoOwner.into())),
            Some(level) if level.rules().has_functions => None,
            Some(_) => Some(self.job.failed_elsewhere(Failure::OwnerNotUpgraded)),
        }
    }

    /// Plans the next attempt, which may shorten the bundle. True if that attempt is a transaction.
    pub fn plan(&mut self, cx: &Context<'_>) -> bool {
        if self.rollout.is_some() {
            return false;
        }
        // A job for this group is here only because this group has refused it.
        let is_own = self.anchor.is_some_and(|slot| cx.hints.owner(slot) == cx.hints.own());
        let steps_max = self.job.bundle_len;
        let plan = plan_job(cx, &mut self.job, steps_max, self.needs_transaction || is_own);
        let wants_transaction = matches!(plan, Plan::Transaction(_));

        // A call leaves the job's pub/sub messages to the connection, but a transaction would log
        // them.
        if self.job.caller.relays_messages && !cx.can_log_messages() {
            self.job.caller.relays_messages = false;
        }
        if !self.job.caller.relays_messages && wants_transaction {
            self.job.end_before_messages();
        }
        if wants_transaction && !self.may_be_transaction(cx.hints) {
            self.job.bundle_len = 1;
            return false;
        }
        wants_transaction
    }

    /// True if a transaction across groups can run the steps of the bundle.
    fn may_be_transaction(&self, hints: &Hints) -> bool {
        let takes_part = |slot| hints.has_transactions(hints.owner(slot)) != Some(false);
        let mut all_take_part = self.anchor.is_none_or(takes_part);
        self.job.for_each_forwarded_key(|key| all_take_part &= takes_part(slot_number(key)));
        all_take_part
            && hints.has_several_owners()
            && !self.job.forwarded_changes_libraries()
            && !self.job.begins_with_lone_command()
    }

    /// The job, for a transaction.
    pub fn into_job(self) -> Box<Job> {
        self.job
    }

    /// The job's client, and the versions that the job has left, if its group has returned any.
    pub fn take_versions(&mut self) -> Option<(u64, Vec<KeyVersions>)> {
        let versions = std::mem::take(&mut self.versions);
        (!versions.is_empty()).then(|| (self.job.caller.client_id(), versions))
    }

    /// The result of a job whose deadline has passed.
    pub fn overdue(&mut self, error: Rejected) -> JobEnd {
        self.job.unserved_elsewhere(match self.rollout {
            Some(_) => Unknown::Partly.into(),
            None => error.into(),
        })
    }

    /// Sends the job, or the next call that distributes its changed libraries.
    pub fn call(
        &mut self,
        cx: &mut Context<'_>,
        purpose: Purpose,
        deadline: Now,
    ) -> Result<(), Unsent> {
        match &self.rollout {
            Some(LibraryRollout { report: Some(report), groups, .. }) => {
                let level = known_level(cx.hints, groups[0]).ok_or(Unsent::LevelIsUnknown)?;
                let mut report = report.clone();
                report.metadata = report.metadata.map(|copy| downgrade_metadata(&copy, level));
                cx.write(groups[0], GroupStep::Learn(report).command(), purpose, deadline);
            }
            Some(_) => cx.call(cx.hints.metadata_group(), Call::WholeMetadata, purpose, deadline),
            None => {
                let call = self.forwarded(cx)?;
                cx.call(self.asked, call, purpose, deadline);
            }
        }
        Ok(())
    }

    /// Chooses the group to ask, and returns the call for it.
    fn forwarded(&mut self, cx: &mut Context<'_>) -> Result<Call, Unsent> {
        self.asked = if self.job.forwarded_changes_libraries() {
            cx.hints.metadata_group()
        } else {
            self.anchor.map_or(cx.hints.own(), |slot| cx.hints.owner(slot))
        };
        downgrade_job(&mut self.job, cx.hints.level(self.asked));
        let rules = cx.hints.reached_rules(self.asked);
        self.job.returns_messages = rules.orders_messages;
        self.job.returns_reads = self.job.tracks_keys && rules.returns_key_states;
        self.job.returns_versions = self.job.returns_reads && self.job.no_loop;
        // The messages of a MULTI keep their order only if they return to this node, or go through
        // a log.
        let loses_positions = self.job.is_transaction
            && !self.job.returns_messages
            && !self.job.caller.relays_messages;
        // If the job needs a transaction but is sent as a call, no log can take its messages.
        if loses_positions || self.needs_transaction {
            self.job.end_before_messages();
        }
        if self.job.begins_with_lone_command() {
            return Err(Unsent::Refused(Box::new(self.job.done_elsewhere(Vec::new()))));
        }
        let needed = self.job.forwarded_level();
        match cx.hints.level(self.asked) {
            Some(level) if level < needed => {
                return Err(Unsent::Refused(Box::new(
                    self.job.failed_elsewhere(Failure::OwnerNotUpgraded),
                )));
            }
            None if needed > KNOWN_TO_ALL || self.job.caller.audited_address().is_some() => {
                return Err(Unsent::LevelIsUnknown);
            }
            _ => {}
        }
        let is_own = self.asked == cx.hints.own();
        // The script may have been loaded in this group alone.
        let job = self.job.forward(is_own, &|sha| cx.node.store().scripts.get(sha));
        let id = self.job.forwarded_may_write().then(|| cx.next_id());
        Ok(Call::Job { id, job })
    }

    /// Takes the result of the call. `None` if the job needs a further call.
    pub fn ended(&mut self, cx: &mut Context<'_>, ended: CallResult) -> Option<JobEnd> {
        if let Some(rollout) = &mut self.rollout {
            let replies = rollout.ended(cx.hints, ended)?;
            return Some(self.job.done_elsewhere(replies));
        }
        let changes_libraries = self.job.forwarded_changes_libraries();
        self.versions.clear();
        let end = match ended {
            Ok(Body::Job(bytes)) => {
                let (versions, end) = KeyVersions::split(&bytes);
                self.versions = versions;
                self.job.take_forwarded_end(end)
            }
            Ok(_) => None,
            Err(unserved) if unserved.is_lack_of_space() && self.job.bundle_len > 1 => {
                return self.split();
            }
            Err(unserved) => return Some(self.job.unserved_elsewhere(unserved)),
        };
        match end {
            Some(ForwardedEnd::Done(replies)) => self.done(replies),
            Some(ForwardedEnd::WithMessages(replies, messages)) => {
                self.publish_and_end(cx, replies, &messages)
            }
            Some(ForwardedEnd::WithReads(replies, messages, undeclared)) => {
                // Only a key for which the connection has registered beforehand may be polled.
                self.versions.retain(|versions| !undeclared.contains(&versions.key));
                let mut end = self.publish_and_end(cx, replies, &messages)?;
                end.add_read_elsewhere(undeclared);
                Some(end)
            }
            Some(ForwardedEnd::Discarded) => Some(JobEnd::Discarded),
            // Another group is taking over the metadata. Try again.
            Some(ForwardedEnd::Elsewhere(METADATA_SLOT)) => None,
            // This marker is no slot: only the client's group can keep the job's messages in order.
            Some(ForwardedEnd::Elsewhere(MESSAGES_SLOT)) => {
                self.needs_transaction = self.job.caller.relays_messages;
                if !self.needs_transaction {
                    self.job.end_before_messages();
                }
                None
            }
            Some(ForwardedEnd::Elsewhere(_)) if self.job.bundle_len > 1 => self.split(),
            Some(ForwardedEnd::Elsewhere(slot)) => {
                let anchor = *self.anchor.get_or_insert(slot);
                let owners = [anchor, slot].map(|slot| cx.hints.owner(slot));
                let is_bound = changes_libraries || owners[0] == self.asked;
                let is_crossed = is_bound && owners[1] != self.asked;
                let has_transactions =
                    |group: &GroupId| cx.hints.has_transactions(*group) != Some(false);
                if is_bound && !changes_libraries && owners.iter().all(has_transactions) {
                    self.needs_transaction = true;
                    return None;
                }
                is_crossed.then(|| self.job.failed_elsewhere(Failure::SeveralGroups))
            }
            None => Some(self.job.unserved_elsewhere(Unknown::Forgotten.into())),
        }
    }

    /// Publishes the job's messages before the client has its reply and can publish again.
    fn publish_and_end(
        &mut self,
        cx: &mut Context<'_>,
        mut replies: Vec<Reply>,
        messages: &[Publication],
    ) -> Option<JobEnd> {
        if !messages.is_empty() {
            let counts: Vec<_> = messages.iter().map(|it| cx.node.publish_for_client(it)).collect();
            self.job.insert_subscriber_counts(&mut replies, &counts);
        }
        self.done(replies)
    }

    /// Takes the replies of the job. `None` if its changed libraries must first reach all groups.
    fn done(&mut self, replies: Vec<Reply>) -> Option<JobEnd> {
        if !self.job.forwarded_changes_libraries() {
            return Some(self.job.done_elsewhere(replies));
        }
        self.rollout = Some(LibraryRollout { replies, report: None, groups: Vec::new() });
        None
    }

    /// Retries a refused bundle with its first step alone, because any step may be the cause.
    fn split(&mut self) -> Option<JobEnd> {
        self.job.bundle_len = 1;
        None
    }
}

/// Chooses the steps of a new job that travel together.
pub(crate) fn choose_bundle(cx: &Context<'_>, job: &mut Job) {
    if job.steps.len() > 1 {
        plan_job(cx, job, job.steps.len(), false);
    }
}

/// Plans at most `steps_max` steps of a job by this node's hints.
fn plan_job(cx: &Context<'_>, job: &mut Job, steps_max: usize, is_refused: bool) -> Plan {
    let now = cx.node.now();
    let level = job.caller.level;
    // Eventual steps on this group's keys must not tie the others to a lost majority.
    let is_own_down = job.consistency == ReadConsistency::Update && !cx.has_leader();
    let takes_bundles = |group| {
        // A group that is down must not hold up the steps for the others.
        let is_down = cx.hints.seems_down(now, group) || is_own_down && group == cx.hints.own();
        cx.hints.level(group) >= Some(level) && !is_down
    };
    let can_log = job.caller.relays_messages && cx.can_log_messages();
    let planner = JobPlanner {
        store: cx.node.store(),
        owner_of: &|key| cx.hints.owner(slot_number(key)),
        takes_bundles: &takes_bundles,
        rule: MessageRule::new(cx.notifies_keyspace(), can_log),
        is_refused,
    };
    planner.choose_bundle(job, steps_max)
}

impl LibraryRollout {
    /// Takes the result of a call. Returns the job's replies once all groups have the copy. A
    /// failed call is repeated, which does no harm.
    fn ended(&mut self, hints: &Hints, ended: CallResult) -> Option<Vec<Reply>> {
        match ended {
            // Only the metadata group is sure to have the change. Other groups send no copy here.
            Ok(Body::Description(keeper)) if keeper.report.metadata.is_some() => {
                let GossipReport { layout, .. } = &keeper.report;
                self.groups = layout.remaining().filter(|group| *group != layout.own).collect();
                // A removed group needs the copy too: the client's next call runs at this node.
                self.groups.extend(Some(hints.own()).filter(|own| layout.is_removed(*own)));
                self.report = Some(Box::new(keeper.report));
            }
            // That group has left meanwhile, and may be stopped.
            Err(_) if self.groups.first().is_some_and(|group| hints.log_of(*group).is_none()) => {
                let has_left =
                    |group: &GroupId| hints.layout().is_some_and(|own| own.is_removed(*group));
                self.groups.retain(|group| *group == hints.own() || !has_left(group));
            }
            Ok(Body::Outcomes(_)) if !self.groups.is_empty() => _ = self.groups.remove(0),
            _ => return None,
        }
        self.groups.is_empty().then(|| std::mem::take(&mut self.replies))
    }
}
