//! A bundle: the first steps of a pipeline that leave their group together. They go to the
//! group that owns their keys, or become one transaction if they alternate between groups.
//!
//! A bundle has at least one script, and may end after any step. Its plain commands run on the
//! stage like those of a MULTI, and their outcomes travel as encoded replies.

use nodesync_base::codec::ByteForm;
use nodesync_base::types::{Failure, Outcome, Rejected, Unknown, Unserved, Value};
use nodesync_commands::table::Reply;
use nodesync_commands::{Command, Scope};

use crate::command::Step;
use crate::scripting::job::{Job, JobEnd, ReadConsistency};

/// The most steps of a bundle. A conflict on any of their keys lets all of them run again.
const STEPS_MAX: usize = 256;

/// The most scripts among them. In a transaction each may need round trips of its own.
pub const BUNDLE_SCRIPTS_MAX: usize = 64;

/// A bundle takes no further step beyond this many bytes, with the texts of its scripts.
const BYTES_MAX: usize = 1 << 20;

/// From this many changes of the group on, a transaction takes fewer rounds than a pipeline.
pub const BUNDLE_SWITCHES_MIN: usize = 3;

impl Job {
    /// Sets [`Job::bundle_len`]. `owner_of` gives the number of a key's group, if that can take a
    /// bundle, and `text_of` finds a script by its SHA-1.
    pub fn choose_bundle(
        &mut self,
        owner_of: &dyn Fn(&[u8]) -> Option<u64>,
        text_of: &dyn Fn(&[u8]) -> Option<Value>,
    ) {
        self.bundle_len = 1;
        // Without space, each step needs its own verdict.
        let may_bundle = self.caller.level.rules().has_pipelines
            && self.caller.growth_refusal.is_none()
            && self.consistency != ReadConsistency::Local;
        if !may_bundle || self.is_transaction || self.steps.len() < 2 {
            return;
        }
        let (mut latest, mut switches, mut bytes, mut name) = (None, 0, 0, Vec::new());
        let mut scripts = 0;
        for (at, step) in self.steps.iter().enumerate().take(STEPS_MAX) {
            let Some(len) = bundled_len(step, text_of) else { break };
            let (mut has_keys, mut has_owners) = (false, true);
            for_each_named_key(step, &mut name, &mut |key| {
                let owner = owner_of(key);
                switches += usize::from(latest.is_some() && latest != owner);
                (latest, has_keys, has_owners) = (owner, true, has_owners && owner.is_some());
            });
            bytes += len;
            scripts += usize::from(matches!(step, Step::Run(_)));
            let has_place = has_owners && (has_keys || has_messages(step));
            if !has_place || bytes > BYTES_MAX || scripts > BUNDLE_SCRIPTS_MAX {
                break;
            }
            if scripts > 0 && (switches == 0 || switches >= BUNDLE_SWITCHES_MIN) {
                self.bundle_len = at + 1;
            }
        }
    }

    /// The first step of its bundle that must not publish. A bundle leaves only after the messages
    /// before its first step.
    pub fn barrier_in_bundle(&self) -> Option<usize> {
        self.publish_barrier.filter(|_| !self.is_transaction).map(|at| at.max(1))
    }

    /// The first travelling step that carries a message.
    pub fn first_message(&self) -> Option<usize> {
        self.forwarded_steps().iter().position(has_messages)
    }

    /// True if a step with keys or a script travels after that one.
    pub fn continues_after_message(&self) -> bool {
        let Some(first) = self.first_message() else { return false };
        let (mut continues, mut name) = (false, Vec::new());
        for step in &self.forwarded_steps()[first + 1..] {
            continues |= matches!(step, Step::Run(_));
            for_each_named_key(step, &mut name, &mut |_| continues = true);
        }
        continues
    }

    /// Lets no carried message travel with a script.
    pub fn end_before_messages(&mut self) {
        match self.first_message() {
            // They are its last steps. The session sends those that get no reply.
            Some(first) if self.is_transaction => self.steps.truncate(first),
            Some(first) => self.bundle_len = first.max(1),
            None => {}
        }
    }

    /// True if its first step is a plain command in no bundle. That goes as an ordinary request,
    /// which cannot conflict, and whose reply may have any length.
    pub fn begins_with_lone_command(&self) -> bool {
        matches!(self.forwarded_steps(), [Step::Logged(_)])
    }

    /// Completes the end of its first steps, which has a reply for each: the plain commands get
    /// their outcomes, and the other steps become the rest.
    pub fn unbundle(&mut self, end: &mut JobEnd) {
        let JobEnd::Done { replies, outcomes, rest, .. } = end else { return };
        *rest = self.steps.split_off(replies.len().min(self.steps.len()));
        let failed = |why| Outcome::Failed(Failure::Unserved(why));
        for (step, reply) in self.steps.iter().zip(std::mem::take(replies)) {
            match (step, reply) {
                (Step::Logged(_), Reply::Unserved(why)) => outcomes.push(failed(why)),
                (Step::Logged(_), Reply::Bulk(it))
                    if let Ok(outcome) = Outcome::from_bytes(&it) =>
                {
                    outcomes.push(outcome);
                }
                (Step::Logged(_), _) => outcomes.push(failed(Unknown::ResultLost.into())),
                (_, reply) => replies.push(reply),
            }
        }
    }

    /// The end of a job whose bundle was not served. The next plain command that is certainly not
    /// done gets its own try: it may be for another group.
    pub fn unserved_elsewhere(&mut self, why: Unserved) -> JobEnd {
        if self.is_transaction || self.steps.len() == 1 {
            return JobEnd::Unserved(why);
        }
        let (failed, not_done) = match why {
            Unserved::Unknown(_) => (self.forwarded_steps().len(), Rejected::NoOwner.into()),
            Unserved::Rejected(_) => (1, why),
        };
        let mut replies = vec![Reply::Unserved(why); failed];
        // The time-outs of scripts in a row must not add up. But a full group refuses at once, and
        // the next script may need no space.
        if !why.is_lack_of_space() {
            let scripts =
                self.steps[failed..].iter().take_while(|it| !matches!(it, Step::Logged(_)));
            replies.resize(failed + scripts.count(), Reply::Unserved(not_done));
        }
        self.done_elsewhere(replies)
    }
}

/// Visits the stored names of the keys that any kind of step names. `name` is a buffer.
pub(crate) fn for_each_named_key(step: &Step, name: &mut Vec<u8>, visit: &mut dyn FnMut(&[u8])) {
    let Step::Logged(encoded) = step else { return step.for_each_declared_key(name, visit) };
    for command in Command::decode_all(encoded).flatten() {
        command.for_each_key(&mut |key| visit(key));
    }
}

fn has_messages(step: &Step) -> bool {
    match step {
        Step::Logged(encoded) => Command::any_has_messages(encoded),
        Step::Store(queued) => Command::any_has_messages(&queued.encoded),
        _ => false,
    }
}

/// About the bytes of a step in a bundle. `None` if it cannot be in one.
fn bundled_len(step: &Step, text_of: &dyn Fn(&[u8]) -> Option<Value>) -> Option<usize> {
    match step {
        Step::Run(call) => {
            let text_len = match step.script_names().next() {
                Some(sha) => text_of(&sha)?.len(),
                None => 0,
            };
            Some(text_len + call.words().map(<[u8]>::len).sum::<usize>())
        }
        Step::Logged(encoded) => can_be_staged(encoded).then_some(encoded.len()),
        _ => None,
    }
}

fn can_be_staged(commands: &[u8]) -> bool {
    Command::decode_all(commands).flatten().all(|command| match command {
        Command::Exec(exec) => exec.watched.is_empty() && can_be_staged(exec.commands),
        // Only the log knows the versions and the exact expiries at this position.
        Command::Watch(_) | Command::Ttl(_) => false,
        command if command.is_message() => true,
        command => command.scope() == Scope::NamedKeys && !command.may_take_long(),
    })
}
