//! A job whose keys another group may own. A script runs where its keys are, so the job goes there:
//! a transaction whole, and of a pipeline of scripts the first one.
//!
//! If that group cannot do it alone, the job becomes a transaction across groups.
//!
//! A job that changes the libraries of functions goes to the first group. Its client gets the reply
//! only when all other groups have the new copy: then every node can call the new functions.
//!
//! The text of a script that another group has run also goes into this group's log before the
//! reply. Clients such as ioredis send a text once for each connection, and its SHA-1 from then on.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use super::calls::{Context, Ended, Purpose};
use super::hints::Hints;
use super::message::{Body, Call};
use crate::clock::Now;
use crate::commands::{Command, Scripted};
use crate::protocol::{ForwardedEnd, Job, JobEnd, Reply, Step};
use crate::script;
use crate::store::slot::slot_number;
use crate::types::groups::GroupStep;
use crate::types::{Failure, GroupId, Key, Level, Rejected, Unknown};

/// The longest time for which a reply waits until this group has the text of its script.
const CACHING_MAX: Duration = Duration::from_millis(500);

/// A job on its way to another group, and the steps that follow its run there.
#[derive(Debug)]
pub(super) struct JobForwarding {
    job: Box<Job>,
    /// The slot that chooses the group: that of the first named key, or else of the first key that
    /// the script was refused.
    anchor: Option<u16>,
    asked: GroupId,
    /// True once the owner of its first key has found that it cannot do the job alone, or not now.
    needs_transaction: bool,
    /// Set once the first group has done a change of the libraries.
    spreading: Option<Spreading>,
    /// Set once another group has run scripts whose texts this group lacks.
    caching: Option<Caching>,
}

/// The texts of scripts on their way into this group's log.
#[derive(Debug)]
struct Caching {
    /// The replies of the job.
    replies: Vec<Reply>,
    /// The encoded commands that load the texts.
    loads: Bytes,
}

/// Why a job has not left this node.
#[derive(Debug)]
pub(super) enum Unsent {
    /// This node has not heard the feature level of the group yet.
    LevelIsUnknown,
    /// That level is too low, and the job has this end.
    Refused(Box<JobEnd>),
}

/// The first group's libraries on their way to the other groups.
#[derive(Debug)]
struct Spreading {
    /// The replies of the job.
    replies: Vec<Reply>,
    /// The command by which a group takes its copy, once the first group has described itself.
    learn: Option<Bytes>,
    /// The groups that have not taken it yet.
    groups: Vec<GroupId>,
}

impl JobForwarding {
    /// Nothing is sent yet.
    pub fn new(job: Box<Job>) -> JobForwarding {
        let anchor = job.forwarded_keys().first().map(|key| slot_number(key));
        JobForwarding {
            job,
            anchor,
            asked: GroupId::FIRST,
            needs_transaction: false,
            spreading: None,
            caching: None,
        }
    }

    /// The end of a job that must not be sent: a group may be too old to read libraries.
    pub fn refusal(&mut self, cx: &Context<'_>) -> Option<JobEnd> {
        let layout = cx.hints.layout().filter(|_| self.job.forwarded_changes_libraries())?;
        let others = layout.groups.keys().filter(|group| **group != layout.own);
        match others.map(|group| cx.hints.level(*group)).min()? {
            None => Some(JobEnd::Unserved(Rejected::NoOwner.into())),
            Some(level) if level >= Level::STREAMS => None,
            Some(_) => Some(self.job.failed_elsewhere(Failure::OwnerNotUpgraded)),
        }
    }

    /// True if the job must run as a transaction across groups: its keys are in several groups, or
    /// one of them is locked.
    pub fn is_transaction(&self, hints: &Hints) -> bool {
        if self.spreading.is_some()
            || self.caching.is_some()
            || self.job.forwarded_changes_libraries()
        {
            return false;
        }
        let owner = |key: Key| hints.owner(slot_number(&key));
        let mut owners: BTreeSet<_> = self.job.forwarded_keys().into_iter().map(owner).collect();
        owners.extend(self.anchor.map(|slot| hints.owner(slot)));
        // The job is here because this group has refused it.
        let is_refused = self.needs_transaction || owners.contains(&hints.own());
        (is_refused || owners.len() > 1)
            && hints.has_several_owners()
            && owners.iter().all(|group| hints.has_transactions(*group) != Some(false))
    }

    /// The job, for a transaction.
    pub fn into_job(self) -> Box<Job> {
        self.job
    }

    /// The end of a job whose time is over.
    pub fn overdue(&mut self) -> JobEnd {
        if let Some(Caching { replies, .. }) = self.caching.take() {
            return self.job.done_elsewhere(replies);
        }
        JobEnd::Unserved(match self.spreading {
            Some(_) => Unknown::Partly.into(),
            None => Rejected::NoOwner.into(),
        })
    }

    /// Sends the job.
    pub fn call(
        &mut self,
        cx: &mut Context<'_>,
        purpose: Purpose,
        deadline: Now,
    ) -> Result<(), Unsent> {
        if let Some(Caching { loads, .. }) = &self.caching {
            cx.write(cx.hints.own(), loads.clone(), purpose, cx.node.now() + CACHING_MAX);
            return Ok(());
        }
        match &self.spreading {
            Some(Spreading { learn: Some(learn), groups, .. }) => {
                cx.write(groups[0], learn.clone(), purpose, deadline);
            }
            Some(_) => cx.call(GroupId::FIRST, Call::Common, purpose, deadline),
            None => {
                let call = self.forwarded(cx)?;
                cx.call(self.asked, call, purpose, deadline);
            }
        }
        Ok(())
    }

    /// Chooses the group to ask, and returns the call for it.
    fn forwarded(&mut self, cx: &mut Context<'_>) -> Result<Call, Unsent> {
        self.asked = match self.job.forwarded_changes_libraries() {
            true => GroupId::FIRST,
            false => self.anchor.map_or(cx.hints.own(), |slot| cx.hints.owner(slot)),
        };
        let needed = self.job.forwarded_level();
        match cx.hints.level(self.asked) {
            Some(level) if level < needed => {
                return Err(Unsent::Refused(Box::new(
                    self.job.failed_elsewhere(Failure::OwnerNotUpgraded),
                )));
            }
            None if needed > Level::GROUPS => return Err(Unsent::LevelIsUnknown),
            _ => {}
        }
        let is_own = self.asked == cx.hints.own();
        // The script may have been loaded in this group alone.
        let job = self.job.forward(is_own, &|sha| cx.node.store().script(sha));
        let id = self.job.forwarded_may_write().then(|| cx.next_id());
        Ok(Call::Job { id, job })
    }

    /// The encoded commands that load the texts which this group lacks, of the steps that another
    /// group has answered with these replies.
    fn loads(&self, cx: &Context<'_>, replies: &[Reply]) -> Bytes {
        let mut loads = Vec::new();
        for (step, reply) in self.job.steps.iter().zip(replies) {
            let Step::Run(call) = step else { continue };
            // Redis keeps a text that compiles, also if the script then fails.
            let is_broken = matches!(reply, Reply::Error(it) if script::is_compile_error(it));
            if call.is_by_sha || call.is_function || is_broken || self.asked == cx.hints.own() {
                continue;
            }
            let (text, sha) = (call.script(), script::sha(call.script()));
            if cx.node.store().script(&sha).is_none() {
                Command::Scripted(Scripted::Load { sha: &sha, text, is_kept: false })
                    .encode(&mut loads);
            }
        }
        loads.into()
    }

    /// Takes the end of its call. `None` if the job is not done, and must go again.
    pub fn ended(&mut self, cx: &Context<'_>, ended: Ended) -> Option<JobEnd> {
        // The job is done, whatever has become of its texts: a client sends one again on NOSCRIPT.
        if let Some(Caching { replies, .. }) = self.caching.take() {
            return Some(self.job.done_elsewhere(replies));
        }
        if let Some(spreading) = &mut self.spreading {
            let replies = spreading.ended(ended)?;
            return Some(self.job.done_elsewhere(replies));
        }
        let changes_libraries = self.job.forwarded_changes_libraries();
        let end = match ended {
            Ok(Body::Job(bytes)) => self.job.take_forwarded_end(&bytes),
            Ok(_) => None,
            Err(unserved) => return Some(JobEnd::Unserved(unserved)),
        };
        match end {
            Some(ForwardedEnd::Done(replies)) if changes_libraries => {
                self.spreading = Some(Spreading { replies, learn: None, groups: Vec::new() });
                None
            }
            Some(ForwardedEnd::Done(replies)) => {
                let loads = self.loads(cx, &replies);
                if loads.is_empty() {
                    return Some(self.job.done_elsewhere(replies));
                }
                self.caching = Some(Caching { replies, loads });
                None
            }
            Some(ForwardedEnd::Discarded) => Some(JobEnd::Discarded),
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
            None => Some(JobEnd::Unserved(Unknown::Forgotten.into())),
        }
    }
}

impl Spreading {
    /// Takes the end of a call. Returns the replies once all groups have the copy. After any other
    /// end the same call goes again, which does no harm.
    fn ended(&mut self, ended: Ended) -> Option<Vec<Reply>> {
        match ended {
            Ok(Body::Description(first)) if first.told.users.is_some() => {
                let groups = first.told.layout.groups.keys().copied();
                self.groups = groups.filter(|group| *group != GroupId::FIRST).collect();
                self.learn = Some(GroupStep::Learn(Box::new(first.told)).command());
            }
            Ok(Body::Outcomes(_)) if !self.groups.is_empty() => _ = self.groups.remove(0),
            _ => return None,
        }
        self.groups.is_empty().then(|| std::mem::take(&mut self.replies))
    }
}
