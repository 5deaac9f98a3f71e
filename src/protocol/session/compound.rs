//! A compound: copies of the next commands of several runs, as one transaction for other groups.
//!
//! It is atomic, so only its own steps can change a key between a WATCH and its EXEC. A [`Guard`]
//! looks for such a change, and needs no state. The runs keep their commands, and send them in the
//! ordinary way if the compound is not done.

use std::collections::BTreeSet;

use nodesync_base::codec::Reader;
use nodesync_base::types::{Failure, Key, KeyState, Outcome, Unknown, Unserved, Value};
use nodesync_commands::table::{Reply, ReplyShape};
use nodesync_commands::{Command, Watch};

use super::Session;
use super::run::{Route, Run};
use crate::command::{Guard, Step};
use crate::scripting::bundle::{
    BUNDLE_SCRIPTS_MAX, BYTES_MAX, STEPS_MAX, bundled_len, for_each_named_key,
};
use crate::scripting::caller::Caller;
use crate::scripting::job::{Job, JobEnd, ReadConsistency};
use crate::server::audit::AuditEvent;

/// A compound can conflict, and may take two commits. So it must replace at least this many.
const COMMITS_MIN: usize = 3;

/// No command is copied from a run that holds more memory.
const RUN_BYTES_MAX: usize = 4 * BYTES_MAX;

/// The commands of a compound in flight.
#[derive(Debug)]
pub struct Compound(Vec<CopiedCommand>);

/// One command of a run.
#[derive(Debug)]
struct CopiedCommand {
    /// The position of its run.
    run: usize,
    kind: CommandKind,
    /// The epoch of the keys that it watches or checks.
    epoch: Option<u64>,
    /// The keys of an EXEC whose WATCHes are answered.
    watched: Vec<(Key, KeyState)>,
    /// True for an EXEC whose change of the database the later commands rely on.
    is_guessed: bool,
    /// True if a message before it is not sent yet.
    follows_message: bool,
    /// Its steps, until the job takes them. A WATCH has one for each key.
    steps: Vec<Step>,
    /// The number of guards before these steps, …
    guards: usize,
    /// … and the number of the steps in the job.
    len: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CommandKind {
    Plain,
    Script,
    Watch,
    MultiWithScript,
}

impl CopiedCommand {
    fn keys(&self) -> Vec<Key> {
        let (mut keys, mut name) = (Vec::new(), Vec::new());
        for step in &self.steps {
            for_each_named_key(step, &mut name, &mut |key| keys.push(key.into()));
        }
        keys
    }

    fn may_write(&self) -> bool {
        self.steps.iter().any(|step| match step {
            Step::Logged(encoded) => Command::any_changes_data(encoded),
            step => !step.is_read_only(),
        })
    }

    fn is_exec(&self) -> bool {
        self.epoch.is_some() && self.kind != CommandKind::Watch
    }
}

impl Session {
    /// True among groups if the first two runs have a WATCH, or a MULTI with a script or a guess.
    #[inline]
    pub fn may_need_compound(&self) -> bool {
        let has_any = |run: &Run| {
            run.guess_key.is_some() || run.job_watches.is_some() || !run.watches.is_empty()
        };
        self.conn.has_groups
            && (self.runs().take(2).any(has_any) || self.transaction.has_script())
            && self.may_copy(&self.run)
    }

    fn may_copy(&self, run: &Run) -> bool {
        // Without space each command needs its own verdict. MONITOR and tracking go by runs.
        let conn = &self.conn;
        (conn.mixes_scripts() && conn.growth_refusal.is_none() && !conn.is_monitored)
            && (!run.tracks_keys && run.keys.are_none())
            && matches!(run.route(), Route::Strong | Route::Update)
            && run.consistency() != ReadConsistency::Local
            && run.may_join_compound()
            && run.own_bytes() <= RUN_BYTES_MAX
    }

    /// True if the log of this group cannot take the rest of the oldest run as a whole.
    pub fn leaves_group(&self, is_served: &dyn Fn(&[u8]) -> bool) -> bool {
        let mut leaves = self.is_rest() && !self.run.has_scripts();
        let (mut visit, mut name) = (|key: &[u8]| leaves = leaves || !is_served(key), Vec::new());
        for command in Command::decode_all(self.run.remaining().1).flatten() {
            command.for_each_key(&mut |key| visit(key));
        }
        for step in self.run.steps() {
            step.for_each_declared_key(&mut name, &mut visit);
        }
        self.run.job_watches.iter().flatten().for_each(|(key, _)| visit(key));
        leaves
    }

    /// A compound of at most this many runs, unless it saves too little. `text_of` finds a script.
    pub fn compound(
        &mut self,
        runs: usize,
        text_of: &dyn Fn(&[u8]) -> Option<Value>,
    ) -> Option<(Compound, Job)> {
        let mut commands = self.copy_commands(runs, text_of);
        let open_epoch = self.open_epoch(&commands);
        self.cut_before_unknown_state(&mut commands, open_epoch);
        if separate_commits(&commands) < COMMITS_MIN {
            return None;
        }
        let is_strong = self.runs().all(|run| run.consistency() == ReadConsistency::Strong);
        self.jobs += 1;
        let consistency = if is_strong { ReadConsistency::Strong } else { ReadConsistency::Update };
        let caller = Caller::new(&self.conn, self.jobs);
        let mut job = Job {
            is_transaction: true,
            has_searched: true,
            request_bytes: self.reserved_for_request(),
            ..Job::new(vec![Step::Guard(Guard::default())], consistency, caller)
        };
        self.add_steps(&mut job, &mut commands, open_epoch);
        Some((Compound(commands), job))
    }

    /// The first commands of these runs, as far as a bundle could hold them.
    fn copy_commands(
        &self,
        runs: usize,
        text_of: &dyn Fn(&[u8]) -> Option<Value>,
    ) -> Vec<CopiedCommand> {
        let (mut commands, mut steps, mut scripts, mut bytes) = (Vec::new(), 0, 0, 0);
        let mut add = |command: CopiedCommand| {
            // A script without keys runs, and publishes, in the client's own group.
            if command.kind != CommandKind::Plain && command.keys().is_empty() {
                return None;
            }
            for step in &command.steps {
                bytes += match step {
                    Step::Logged(watch) if command.kind == CommandKind::Watch => watch.len(),
                    step => bundled_len(step, text_of)?,
                };
                scripts += usize::from(matches!(step, Step::Run(_)));
            }
            steps += command.steps.len();
            let fits = steps <= STEPS_MAX && scripts <= BUNDLE_SCRIPTS_MAX && bytes <= BYTES_MAX;
            fits.then(|| commands.push(command))
        };
        let mut follows_message = false;
        for (at, run) in self.runs().take(runs).enumerate() {
            if !self.may_copy(run) || copy_run(run, at, follows_message, &mut add).is_none() {
                break;
            }
            follows_message |= run.next_publication().is_some();
        }
        commands
    }

    /// The epoch of the last WATCH among these commands, if an EXEC after them may need its states.
    fn open_epoch(&self, commands: &[CopiedCommand]) -> Option<u64> {
        let epoch =
            commands.iter().rfind(|it| it.epoch.is_some()).filter(|it| !it.is_exec())?.epoch?;
        let has_exec = |run: &Run| run.transactions.iter().any(|it| it.epoch == epoch);
        (epoch == self.transaction.epoch() || self.runs().any(has_exec)).then_some(epoch)
    }

    /// The keys of a WATCH that are neither watched already nor `known`. Only a first state counts.
    fn new_keys(&self, watch: &CopiedCommand, known: &mut BTreeSet<Key>) -> Vec<Key> {
        let (is_current, mut keys) = (watch.epoch == Some(self.transaction.epoch()), watch.keys());
        keys.retain(|it| {
            !(is_current && self.transaction.watches_key(it)) && known.insert(it.clone())
        });
        keys
    }

    /// Ends the commands before an open WATCH of a key that they may have written. That key gets
    /// its version only where the compound is applied.
    fn cut_before_unknown_state(&self, commands: &mut Vec<CopiedCommand>, open_epoch: Option<u64>) {
        if open_epoch.is_none() {
            return;
        }
        let (mut written, mut known) = (BTreeSet::new(), BTreeSet::new());
        let end = commands.iter().position(|command| {
            if command.may_write() {
                written.extend(command.keys());
            }
            command.epoch == open_epoch
                && self.new_keys(command, &mut known).iter().any(|key| written.contains(key))
        });
        commands.truncate(end.unwrap_or(usize::MAX));
    }

    /// Moves the steps of the commands into the job, with their guards.
    fn add_steps(&self, job: &mut Job, commands: &mut [CopiedCommand], open_epoch: Option<u64>) {
        // The guards for the EXEC of the latest epoch.
        let (mut epoch, mut waiting, mut known) = (None, Vec::new(), BTreeSet::new());
        for command in commands {
            let (first, mut guards) = (job.steps.len(), Vec::new());
            if command.follows_message {
                job.publish_barrier.get_or_insert(first);
            }
            if command.epoch.is_some() && command.epoch != epoch {
                (epoch, waiting) = (command.epoch, Vec::new());
            }
            if command.is_exec() {
                guards.append(&mut waiting);
                if !command.watched.is_empty() {
                    let keys = command.watched.iter().map(|(key, _)| key.clone()).collect();
                    guards.push(Guard::new(keys, 0));
                    job.watched.extend_from_slice(&command.watched);
                }
                let end = (first + guards.len() + command.steps.len()) as u32;
                // After a wrong guess the later steps have the wrong keys, so the job gives up.
                let skips_to = (!command.is_guessed).then_some(end);
                guards.iter_mut().for_each(|guard| guard.skips_to = skips_to);
            } else if command.kind == CommandKind::Watch && epoch == open_epoch {
                // A script may write a key that it has not declared.
                guards.push(Guard::new(self.new_keys(command, &mut known), 0));
            } else if command.kind == CommandKind::Watch {
                waiting.push(Guard::new(command.keys(), first));
                command.steps.clear();
            }
            (command.guards, command.len) = (guards.len(), command.steps.len());
            job.steps.extend(guards.into_iter().map(Step::Guard));
            job.steps.append(&mut command.steps);
        }
    }

    /// Divides the end of a compound into one for each of its runs. Empty if it is not done.
    pub fn divide_compound(&mut self, compound: &Compound, end: JobEnd) -> Vec<JobEnd> {
        let commands = &compound.0[..];
        let (replies, outcomes, unknown) = match end {
            JobEnd::Done { replies, outcomes, audited, .. }
                if replies.first() == Some(&Guard::PASSED) =>
            {
                audited.into_iter().for_each(AuditEvent::record);
                (replies, outcomes, None)
            }
            JobEnd::Unserved(why @ Unserved::Unknown(_)) => (Vec::new(), Vec::new(), Some(why)),
            end => {
                // Another client's write to a watched key concerns only the first EXEC.
                let first_exec = commands.iter().position(CopiedCommand::is_exec);
                let last = first_exec.filter(|_| matches!(end, JobEnd::Discarded));
                let refused = last.map_or(commands, |last| &commands[..=last]);
                for of_run in refused.chunk_by(is_same_run) {
                    self.run_at_mut(of_run[0].run).exclude_from_compounds(of_run.len());
                }
                return Vec::new();
            }
        };
        let mut results =
            StepResults { replies: replies.into_iter(), outcomes: outcomes.into_iter(), unknown };
        results.reply();
        commands.chunk_by(is_same_run).map(|of_run| self.end_of_run(of_run, &mut results)).collect()
    }

    /// Takes the results of these commands, as if their run had been a job.
    fn end_of_run(&mut self, commands: &[CopiedCommand], results: &mut StepResults) -> JobEnd {
        let mut rest = self.run_at_mut(commands[0].run).take_scripts();
        let (mut replies, mut outcomes) = (Vec::new(), Vec::new());
        for command in commands {
            let mut is_discarded = false;
            for _ in 0..command.guards {
                is_discarded |= results.reply() == Guard::TRIPPED;
            }
            match command.kind {
                CommandKind::Script => replies.push(results.reply()),
                CommandKind::Watch => outcomes.push(results.states(command.len)),
                CommandKind::Plain => {
                    let outcome = results.outcome();
                    outcomes.push(if is_discarded { Outcome::Nil } else { outcome });
                }
                CommandKind::MultiWithScript => {
                    for step in &rest {
                        replies.push(match step {
                            Step::Store(it) => self.limits().reply(it.shape, results.outcome()),
                            _ => results.reply(),
                        });
                    }
                    match results.unknown {
                        Some(why) => return JobEnd::Failed(Failure::Unserved(why)),
                        None if is_discarded => return JobEnd::Discarded,
                        None => {}
                    }
                }
            }
        }
        let rest = rest.split_off(replies.len());
        JobEnd::Done {
            replies,
            outcomes,
            rest,
            read: Vec::new(),
            shown: Vec::new(),
            audited: Vec::new(),
        }
    }
}

fn is_same_run(one: &CopiedCommand, next: &CopiedCommand) -> bool {
    one.run == next.run
}

/// Gives `add` the unanswered commands of the run at position `at`. `None` if it ends early.
fn copy_run(
    run: &Run,
    at: usize,
    follows_message: bool,
    add: &mut dyn FnMut(CopiedCommand) -> Option<()>,
) -> Option<()> {
    let ((shapes, encoded), message) = (run.remaining(), run.next_publication());
    let (mut reader, mut scripts) = (Reader::new(encoded), run.steps().iter());
    let mut execs = run.transactions.iter();
    let mut watches = run.watches.iter().filter(|it| it.position >= run.answered());
    for (nth, shape) in shapes.iter().enumerate() {
        let (mut epoch, mut watched) = (None, Vec::new());
        let (kind, steps) = if let Some(states) = &run.job_watches {
            watched.clone_from(states);
            let copy = |step: &Step| match step {
                Step::Store(queued) => Step::Logged(queued.encoded.clone()),
                step => step.clone(),
            };
            (CommandKind::MultiWithScript, run.steps().iter().map(copy).collect())
        } else if *shape == ReplyShape::Script {
            (CommandKind::Script, vec![scripts.next()?.clone()])
        } else {
            // A long batch has left the run.
            let mut command = Command::decode(&mut reader).ok()?;
            if let Command::Exec(exec) = &mut command {
                watched.extend(exec.watched.drain(..).map(|(key, state)| (Key::from(key), state)));
            }
            if let Command::Watch(Watch { keys, id }) = command {
                // The name keeps it from a group below level 9, whose stage finds other states.
                epoch = Some(id.and(watches.next())?.epoch);
                let of_key =
                    |key| Step::Logged(Command::Watch(Watch { keys: vec![key], id }).to_vec());
                (CommandKind::Watch, keys.into_iter().map(of_key).collect())
            } else {
                (CommandKind::Plain, vec![Step::Logged(command.to_vec())])
            }
        };
        let is_guessed = run.guess_key.is_some() && nth + 1 == shapes.len();
        if *shape == ReplyShape::Exec {
            // The database of later commands may depend on its result.
            let exec = execs.next().filter(|it| it.selects.is_none() || is_guessed)?;
            epoch = (!exec.is_implicit).then_some(exec.epoch);
            // This drops the keys of the unanswered WATCHes, which get guards instead.
            watched
                .retain_mut(|(_, state)| exec.pending.as_ref().is_none_or(|it| it.fill_in(state)));
        }
        let follows_message = follows_message || message.is_some_and(|it| it <= nth);
        add(CopiedCommand {
            run: at,
            kind,
            epoch,
            watched,
            is_guessed,
            follows_message,
            steps,
            guards: 0,
            len: 0,
        })?;
    }
    Some(())
}

/// About the commits that these commands take in the ordinary way.
fn separate_commits(commands: &[CopiedCommand]) -> usize {
    let (mut commits, mut can_share) = (0, false);
    for command in commands {
        let is_alone = matches!(command.kind, CommandKind::Watch | CommandKind::MultiWithScript);
        let needs_commit = command.is_exec() || command.may_write();
        commits += usize::from(needs_commit && (is_alone || !can_share));
        can_share = !is_alone && !command.is_guessed && (can_share || needs_commit);
    }
    commits
}

/// The results of a compound's steps, in their order.
struct StepResults {
    replies: std::vec::IntoIter<Reply>,
    outcomes: std::vec::IntoIter<Outcome>,
    /// Set if they are lost.
    unknown: Option<Unserved>,
}

impl StepResults {
    fn lost(&self) -> Unserved {
        self.unknown.unwrap_or(Unknown::ResultLost.into())
    }

    fn reply(&mut self) -> Reply {
        self.replies.next().unwrap_or(Reply::Unserved(self.lost()))
    }

    fn outcome(&mut self) -> Outcome {
        self.outcomes.next().unwrap_or(Outcome::Failed(Failure::Unserved(self.lost())))
    }

    /// The outcome of a WATCH with this many steps. Without any, no EXEC needs its states.
    fn states(&mut self, steps: usize) -> Outcome {
        let (mut all, mut failure) = (Vec::new(), None);
        for _ in 0..steps {
            match self.outcome() {
                Outcome::States(states) => all.extend(states),
                other => failure = Some(other),
            }
        }
        failure.unwrap_or(if steps == 0 { Outcome::Done } else { Outcome::States(all) })
    }
}
