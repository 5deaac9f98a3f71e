//! A trip to another Raft group for each step of a pipeline would be slow. So the first steps of a
//! [`Job`] travel together, as a *bundle*. `service/forwarding/plan.rs` chooses those steps. This
//! file turns their results into the job's [`JobEnd`], and keeps pub/sub messages in order.
//!
//! A job is the scripts of a pipeline with the plain commands ([`JobStep::Logged`]) between them,
//! or a MULTI. A bundle has at least one script, and may end after any step. Its plain commands run
//! in the scripts' optimistic transaction like those of a MULTI, and their *outcomes* (results that
//! are not yet shaped as replies) travel encoded in bulk replies.

use nodesync_base::codec::ByteForm;
use nodesync_base::types::{Failure, Outcome, Rejected, Unknown, Unserved};
use nodesync_commands::Command;
use nodesync_commands::table::Reply;

use crate::command::JobStep;
use crate::script_calls::job::{Job, JobEnd};

impl Job {
    /// The first step of the bundle that must not publish. That is never step 0, because a bundle
    /// leaves only after the client's earlier messages.
    pub fn barrier_in_bundle(&self) -> Option<usize> {
        self.publish_barrier.filter(|_| !self.is_transaction).map(|at| at.max(1))
    }

    /// The first travelling step that carries the message of a PUBLISH.
    pub fn first_message(&self) -> Option<usize> {
        self.forwarded_steps().iter().position(JobStep::has_messages)
    }

    /// Keeps the job's PUBLISH commands from travelling with a script.
    pub fn end_before_messages(&mut self) {
        match self.first_message() {
            // The connection itself sends each message whose step has a null reply.
            Some(_) if self.is_transaction => {
                for step in self.steps.iter_mut().filter(|step| step.has_messages()) {
                    *step = JobStep::Failed(Reply::Null);
                }
            }
            Some(first) => self.bundle_len = first.max(1),
            None => {}
        }
    }

    /// Completes the replies to PUBLISH in a transaction that has returned its messages. Each such
    /// reply holds the position of its message, and gets the message's number of subscribers from
    /// `counts`.
    pub fn insert_subscriber_counts(&self, replies: &mut [Reply], counts: &[usize]) {
        for (step, reply) in self.steps.iter().zip(replies) {
            if let Reply::Integer(position) = *reply
                && step.has_messages()
            {
                let count = usize::try_from(position).ok().and_then(|at| counts.get(at));
                *reply = Reply::of(Outcome::count(count.copied().unwrap_or(0)));
            }
        }
    }

    /// True if the first step is a plain command outside any bundle. Such a command goes as an
    /// ordinary request, which cannot conflict, and whose reply may have any length.
    pub fn begins_with_lone_command(&self) -> bool {
        matches!(self.forwarded_steps(), [JobStep::Logged(_)])
    }

    /// Completes `end`, which has a reply for each finished step. The replies of plain commands
    /// become outcomes, and the unfinished steps become the `rest`.
    pub fn unbundle(&mut self, end: &mut JobEnd) {
        let JobEnd::Done { replies, outcomes, rest, .. } = end else { return };
        *rest = self.steps.split_off(replies.len().min(self.steps.len()));
        let failed = |why| Outcome::Failed(Failure::Unserved(why));
        for (step, reply) in self.steps.iter().zip(std::mem::take(replies)) {
            match (step, reply) {
                (JobStep::Logged(_), Reply::Unserved(why)) => outcomes.push(failed(why)),
                (JobStep::Logged(_), Reply::Bulk(encoded))
                    if let Ok(outcome) = Outcome::from_bytes(&encoded) =>
                {
                    outcomes.push(outcome);
                }
                (JobStep::Logged(_), _) => outcomes.push(failed(Unknown::ResultLost.into())),
                (_, reply) => replies.push(reply),
            }
        }
    }

    /// The result of a job whose bundle was not served: it was refused, or its fate is unknown. The
    /// next plain command that is certainly not done gets its own try, because it may be for
    /// another group.
    pub fn unserved_elsewhere(&mut self, why: Unserved) -> JobEnd {
        if self.is_transaction || self.steps.len() == 1 {
            return JobEnd::Unserved(why);
        }
        let (failed, not_done) = match why {
            Unserved::Unknown(_) => (self.forwarded_steps().len(), Rejected::NoOwner.into()),
            Unserved::Rejected(_) => (1, why),
        };
        let mut replies = vec![Reply::Unserved(why); failed];
        // Fail the following scripts too, so that their time-outs do not add up. But a full group
        // refuses at once, and the next script may need no space.
        if !why.is_lack_of_space() {
            let scripts =
                self.steps[failed..].iter().take_while(|step| !matches!(step, JobStep::Logged(_)));
            replies.resize(failed + scripts.count(), Reply::Unserved(not_done));
        }
        self.done_elsewhere(replies)
    }
}

impl JobStep {
    /// Visits the stored names of the keys that the step names. `name` is a buffer.
    pub fn for_each_named_key(&self, name: &mut Vec<u8>, visit: &mut dyn FnMut(&[u8])) {
        let JobStep::Logged(encoded) = self else { return self.for_each_declared_key(name, visit) };
        for command in Command::decode_all(encoded).flatten() {
            command.for_each_key(&mut |key| visit(key));
        }
    }

    /// True if the step carries the message of a PUBLISH.
    pub fn has_messages(&self) -> bool {
        match self {
            JobStep::Logged(encoded) => Command::any_has_messages(encoded),
            JobStep::Store(queued) => Command::any_has_messages(&queued.encoded),
            _ => false,
        }
    }
}
