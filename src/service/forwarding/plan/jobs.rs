//! A *job* is a part of a client's pipeline that holds scripts. Forwarding its steps one by one
//! would cost a commit for each. This file describes the steps to the [planner](super::plan), which
//! chooses the first steps that travel to other Raft groups together: the job's *bundle*. A bundle
//! is *staged*: executed on a private copy of its keys before the log gets it.

use nodesync_base::types::GroupId;
use nodesync_commands::{Command, Scope};
use nodesync_protocol::{Job, JobStep, ReadConsistency};
use nodesync_store::Store;

use super::{Destination, MessageRule, Plan, PlanStep, StagedLoad, plan};

/// The facts about the cluster on which the plan of a job depends.
pub struct JobPlanner<'a> {
    /// The store, which has the texts of the scripts.
    pub store: &'a Store,
    /// The group that owns a key, as far as this node knows.
    pub owner_of: &'a dyn Fn(&[u8]) -> GroupId,
    /// True if a group can take several steps at once.
    pub takes_bundles: &'a dyn Fn(GroupId) -> bool,
    /// Whether a step may travel with an earlier Pub/Sub message.
    pub rule: MessageRule,
    /// True if the owner of the first step has refused to execute it alone.
    pub is_refused: bool,
}

impl JobPlanner<'_> {
    /// Plans at most `steps_max` steps of a job, and makes the chosen ones its bundle.
    pub fn choose_bundle(&self, job: &mut Job, steps_max: usize) -> Plan {
        // Bundles need a feature level (a format that all members understand) with pipelines. While
        // writes that grow the data are refused, each step needs its own verdict.
        let may_bundle = job.caller.level.rules().has_pipelines
            && job.caller.growth_refusal.is_none()
            && job.consistency != ReadConsistency::Local;
        if may_bundle
            && !job.is_transaction
            && steps_max > 1
            && let Some(plan) = self.plan_bundle(job.steps.iter().take(steps_max))
        {
            job.bundle_len = plan.steps();
            return plan;
        }
        // The first step goes alone. A MULTI counts as one step, with its watched keys.
        job.bundle_len = 1;
        let mut destination = self.first_destination();
        job.for_each_forwarded_key(|key| destination = with_key(destination, (self.owner_of)(key)));
        let step = PlanStep { destination, is_script: true, messages_before: 0 };
        plan([step].into_iter(), |_| None, self.rule)
    }

    /// The plan for the first steps that can be in a bundle. `None` if the plan would hold no
    /// script: plain commands go as an ordinary request.
    fn plan_bundle<'s>(&self, steps: impl Iterator<Item = &'s JobStep>) -> Option<Plan> {
        let mut staged: Vec<(PlanStep, usize)> = Vec::new();
        let mut load = StagedLoad::default();
        let mut messages_before = 0;
        let mut name = Vec::new();
        for step in steps {
            let Some(bytes) = self.staged_bytes(step) else { break };
            let mut destination =
                if staged.is_empty() { self.first_destination() } else { Destination::Anywhere };
            let mut has_keys = false;
            let mut is_taken = true;
            step.for_each_named_key(&mut name, &mut |key| {
                let owner = (self.owner_of)(key);
                has_keys = true;
                if destination != Destination::Group(owner) {
                    is_taken &= (self.takes_bundles)(owner);
                    destination = with_key(destination, owner);
                }
            });
            let has_messages = step.has_messages();
            let is_script = matches!(step, JobStep::Run(_));
            let step = PlanStep { destination, is_script, messages_before };
            // A script without keys runs in the client's own group.
            let may_leave = is_taken && (has_keys || has_messages);
            if !may_leave || !load.add(&step, bytes) {
                break;
            }
            staged.push((step, bytes));
            messages_before += usize::from(has_messages);
        }
        let first_script = staged.iter().position(|(step, _)| step.is_script)?;
        let plan = plan(staged.iter().map(|(step, _)| *step), |at| Some(staged[at].1), self.rule);
        (first_script < plan.steps()).then_some(plan)
    }

    /// The destination of the first step, before any of its keys is known.
    fn first_destination(&self) -> Destination {
        if self.is_refused { Destination::Transaction } else { Destination::Anywhere }
    }

    /// The approximate size of a step in a bundle. `None` if the step cannot be in a bundle.
    fn staged_bytes(&self, step: &JobStep) -> Option<usize> {
        match step {
            JobStep::Run(call) => {
                // The other group may lack the script, so its text travels with each call.
                let text_len = match step.script_names().next() {
                    Some(sha) => self.store.scripts.get(&sha)?.len(),
                    None => 0,
                };
                Some(text_len + call.words().map(<[u8]>::len).sum::<usize>())
            }
            JobStep::Logged(encoded) => can_be_staged(encoded).then_some(encoded.len()),
            _ => None,
        }
    }
}

/// The destination of a step after adding a key of this owner.
fn with_key(destination: Destination, owner: GroupId) -> Destination {
    match destination {
        Destination::Anywhere => Destination::Group(owner),
        Destination::Group(other) if other != owner => Destination::Transaction,
        unchanged => unchanged,
    }
}

/// True if these encoded commands can be executed ahead of the log, together with scripts.
fn can_be_staged(commands: &[u8]) -> bool {
    Command::decode_all(commands).flatten().all(|command| match command {
        Command::Exec(exec) => exec.watched.is_empty() && can_be_staged(exec.commands),
        // Only the log knows the versions and the exact expiries at this position.
        Command::Watch(_) | Command::Ttl(_) => false,
        command if command.is_message() => true,
        command => command.scope() == Scope::NamedKeys && !command.may_take_long(),
    })
}
