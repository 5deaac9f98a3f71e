//! Scripts execute on the node's thread for scripts, which takes a *job*: a list of *steps*, each a
//! script or a store command. So a run (a batch of pipelined commands) with scripts becomes one
//! job. The run keeps its store commands, and lends its scripts to the job. A job that ends early
//! returns the steps that it has not executed.

use nodesync_base::codec::Reader;
use nodesync_base::types::{Key, KeyState};
use nodesync_commands::Command;
use nodesync_commands::table::ReplyShape;
use nodesync_protocol::{ConnState, JobStep, ReadConsistency, ScriptCall};

use super::{Route, Run};

/// The most scripts of one run. They wait for each other, and after a conflict all run again.
const SCRIPTS_MAX: usize = 256;

/// The most commands of a run with scripts. More store commands are cheaper as a write batch.
const STEPS_MAX: usize = 4 * SCRIPTS_MAX;

/// The scripts of a run.
#[derive(Debug, Default)]
pub(crate) struct Scripts {
    /// The scripts that are not lent to a job.
    pub(super) steps: Vec<JobStep>,
    /// The later scripts, while a piggybacked script takes its own route.
    pub(super) later_steps: Option<Vec<JobStep>>,
    /// The total length of the scripts' requests.
    pub(super) bytes: usize,
    /// True if the client caches the values that the scripts read.
    pub tracks_keys: bool,
    /// True if the client wants no invalidations for keys that the scripts declare (NOLOOP).
    pub no_loop: bool,
    /// The watched keys, if the steps are one transaction, which is then the run's only command.
    pub watched: Option<Vec<(Key, KeyState)>>,
}

impl Run {
    /// True if one of the commands needs the interpreter of scripts.
    pub fn has_scripts(&self) -> bool {
        self.scripts.bytes > 0
    }

    /// True if the next command without a reply needs the interpreter.
    pub(crate) fn is_step_next(&self) -> bool {
        self.scripts.watched.is_some()
            || self.shapes.get(self.answered) == Some(&ReplyShape::Script)
    }

    /// True if a store command may join the scripts.
    pub(crate) fn takes_as_step(&self, command: &Command<'_>, state: &ConnState) -> bool {
        // A job cannot cut a slow command into chunks.
        self.may_mix(state) && !command.may_take_long()
    }

    /// True if the run may hold both scripts and store commands.
    fn may_mix(&self, state: &ConnState) -> bool {
        let is_alone = self.scripts.watched.is_some() || self.is_unlogged() || self.may_take_long;
        state.mixes_scripts()
            && self.route != Route::ReadLocal
            && !is_alone
            && self.len() < STEPS_MAX
    }

    /// Adds a script, whose request has `len` bytes. False if it cannot join.
    pub fn push_step(
        &mut self,
        step: JobStep,
        route: Route,
        len: usize,
        state: &ConnState,
    ) -> bool {
        // MONITOR shows the commands of each script right after its call.
        let is_full = self.scripts.steps.len()
            >= if state.node.is_monitored { 1 } else { SCRIPTS_MAX }
            || self.encoded.len() + self.scripts.bytes + len
                > state.server_info.limits.batch_bytes_max;
        // A changed key of WATCH must not discard other scripts with its transaction.
        let has_only_scripts =
            self.scripts.watched.is_none() && self.scripts.steps.len() == self.len();
        let joins = self.route == route && (has_only_scripts || self.may_mix(state));
        if !self.shapes.is_empty() && (is_full || !joins) {
            return false;
        }
        self.shapes.push(ReplyShape::Script);
        if !step.is_read_only() {
            self.writes_end = self.len();
        }
        self.note_written(std::slice::from_ref(&step), state);
        self.scripts.steps.push(step);
        self.note_steps(route, len, state);
        true
    }

    /// Notes that the latest script, which is this call of `len` bytes, needs no majority.
    pub fn note_piggybacked_call(&mut self, call: ScriptCall, len: usize, state: &ConnState) {
        self.note_piggybacked(Route::ReadLocal, state);
        self.piggybacked.calls.push((self.len() - 1, call));
        self.add_bytes(size_of::<ScriptCall>() + len);
    }

    /// Adds a transaction of `len` bytes with a script, as the only command.
    pub fn push_transaction(
        &mut self,
        steps: Vec<JobStep>,
        watched: Vec<(Key, KeyState)>,
        route: Route,
        len: usize,
        state: &ConnState,
    ) {
        self.shapes.push(ReplyShape::Exec);
        self.writes_end = usize::from(!steps.iter().all(JobStep::is_read_only));
        self.note_written(&steps, state);
        self.scripts.steps = steps;
        self.scripts.watched = Some(watched);
        self.note_steps(route, len, state);
    }

    /// Notes the keys that scripts declare and may write, if their client has asked for NOLOOP.
    #[inline]
    fn note_written(&mut self, steps: &[JobStep], state: &ConnState) {
        if !state.caching.tracking.as_ref().is_some_and(|tracking| tracking.no_loop) {
            return;
        }
        for step in steps {
            if let JobStep::Run(call) = step
                && !call.is_read_only
            {
                let bytes = call.keys().map(|key| self.keys.add_declared(key)).sum();
                self.add_bytes(bytes);
                self.scripts.no_loop |= bytes > 0;
            }
        }
        self.keys.number = state.profile.commands;
    }

    fn note_steps(&mut self, route: Route, len: usize, state: &ConnState) {
        self.scripts.tracks_keys |= state.caching.tracks_reads();
        self.route = route;
        self.scripts.bytes += len;
    }

    /// The consistency with which the run's job reads.
    pub fn consistency(&self) -> ReadConsistency {
        match self.route {
            Route::ReadLocal => ReadConsistency::Local,
            // Only a piggybacked script on its own route is a section.
            _ if self.section.is_some() && self.is_step_next() => ReadConsistency::Local,
            _ if self.is_eventual() => ReadConsistency::Update,
            _ => ReadConsistency::Strong,
        }
    }

    /// The scripts that are not lent to a job.
    pub fn steps(&self) -> &[JobStep] {
        &self.scripts.steps
    }

    /// True if the run's job may change data. `has_no_writes` says whether a script has the flag
    /// `no-writes`.
    pub fn job_may_write(&self, has_no_writes: impl Fn(&ScriptCall) -> bool) -> bool {
        let may_write = |step: &JobStep| match step {
            JobStep::Run(call) => !call.is_read_only && !has_no_writes(call),
            JobStep::Store(queued) => queued.command().is_write(),
            // As in Redis, the texts of scripts do not count as data.
            JobStep::Load(_) | JobStep::Flush => false,
            step => !step.is_read_only(),
        };
        self.writes_end > self.answered
            && (self.steps().iter().any(may_write) || Command::any_changes_data(self.unanswered()))
    }

    /// Takes the steps for all unanswered commands.
    pub fn take_steps(&mut self) -> Vec<JobStep> {
        let scripts = std::mem::take(&mut self.scripts.steps);
        if self.encoded.is_empty() {
            return scripts;
        }
        let mut scripts = scripts.into_iter();
        let mut reader = Reader::new(self.unanswered());
        let mut steps = Vec::with_capacity(self.len() - self.answered);
        for shape in self.unanswered_shapes() {
            steps.push(if *shape == ReplyShape::Script {
                scripts.next().expect("no other job has the scripts")
            } else {
                let rest = reader.rest();
                Command::decode(&mut reader).expect("the run holds what was encoded");
                JobStep::Logged(rest[..rest.len() - reader.rest().len()].to_vec())
            });
        }
        steps
    }

    /// Takes back the scripts among the steps that a job has not executed.
    pub fn put_steps_back(&mut self, mut steps: Vec<JobStep>) {
        steps.retain(|step| !matches!(step, JobStep::Logged(_)));
        self.scripts.steps = steps;
    }
}
