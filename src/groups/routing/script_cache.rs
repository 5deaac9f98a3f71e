//! Each Raft group has its own script cache, but a client expects EVALSHA to find a loaded script
//! at any node and for any key. This file makes the caches look like one. A *job* is a connection's
//! script commands (its *steps*), and a *text* is a script's source.
//!
//! - A job that names a SHA-1 which its group lacks first asks the other groups for the text.
//! - SCRIPT LOAD and SCRIPT FLUSH are repeated in every group before their reply.
//! - The text of an EVAL that another group has run also goes into this group's log. Clients such
//!   as ioredis send a text once for each connection, and the other group may be down later.
//! - A group that leaves the cluster first gives its texts to one that stays.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::types::{GroupId, Outcome, Unknown, Value};
use nodesync_commands::{Command, Scripted};
use nodesync_protocol::{Job, JobEnd, JobStep, Reply};
use nodesync_service::{Answer, Answers, ReplyTo};
use nodesync_store::NewText;

use crate::calls::{CallResult, Context, Purpose};
use crate::wire::message::{Body, Call};

/// The longest wait for a text. A client that gets NOSCRIPT sends the text again.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// A handover's log entry of this many bytes takes no further text.
const HANDOVER_BYTES: usize = 1 << 20;

/// The changes that a job's steps make to the cache, each with the position of its reply.
#[derive(Debug, Default)]
pub(crate) struct CacheChanges {
    changes: Vec<(usize, CacheChange)>,
    /// The job's user, if there are changes.
    user: String,
    /// `maxmemory-scripts`; 0 for no limit.
    bytes_max: usize,
}

#[derive(Debug, PartialEq)]
enum CacheChange {
    Eval(Bytes),
    Load(Bytes),
    Flush,
}

/// The jobs that wait for texts to travel.
#[derive(Debug, Default)]
pub(crate) struct ScriptCache {
    waiting: BTreeMap<u64, WaitingJob>,
    last_number: u64,
    /// The sum of the jobs' `eval_bytes`.
    eval_bytes: usize,
}

#[derive(Debug)]
struct WaitingJob {
    reply_to: ReplyTo,
    end: JobEnd,
    calls: usize,
    /// The texts that other groups have sent.
    found: BTreeSet<Bytes>,
    /// The positions of the replies to SCRIPT FLUSH.
    flushes: Vec<usize>,
    /// The length of the job's texts of EVAL that are on their way to this group's log.
    eval_bytes: usize,
}

impl WaitingJob {
    fn new(reply_to: ReplyTo, end: JobEnd, calls: usize) -> WaitingJob {
        let (found, flushes, eval_bytes) = Default::default();
        WaitingJob { reply_to, end, calls, found, flushes, eval_bytes }
    }
}

impl CacheChanges {
    /// The changes of a job that is about to be forwarded.
    pub fn of(cx: &Context<'_>, job: &Job) -> CacheChanges {
        let mut changes = Vec::new();
        let mut has_flushed = false;
        let steps = job.forwarded_steps().iter().filter(|step| !matches!(step, JobStep::Logged(_)));
        for (position, step) in steps.enumerate() {
            let change = match step {
                JobStep::Load(text) => CacheChange::Load(Bytes::copy_from_slice(text)),
                JobStep::Flush => CacheChange::Flush,
                JobStep::Run(call) if call.is_by_sha || call.is_function => continue,
                JobStep::Run(call) if has_flushed || !is_cached(cx, call.script()) => {
                    CacheChange::Eval(Bytes::copy_from_slice(call.script()))
                }
                _ => continue,
            };
            has_flushed |= matches!(change, CacheChange::Flush);
            changes.push((position, change));
        }
        if changes.is_empty() {
            return CacheChanges::default();
        }
        let (user, bytes_max) = (job.caller.user_name().into(), job.caller.script_bytes_max());
        CacheChanges { changes, user, bytes_max }
    }
}

impl ScriptCache {
    /// Returns the job if it needs no text from another group. Otherwise fetches the missing texts.
    /// The job then returns to its connection as [`JobEnd::Elsewhere`], and begins anew.
    pub fn search(
        &mut self,
        cx: &mut Context<'_>,
        mut job: Box<Job>,
        reply_to: &ReplyTo,
    ) -> Option<Box<Job>> {
        let names = job.forwarded_steps().iter().flat_map(JobStep::script_names);
        let names: BTreeSet<_> =
            names.filter(|sha| cx.node.store().scripts.get(sha).is_none()).collect();
        if mem::replace(&mut job.has_searched, true) || names.is_empty() {
            return Some(job);
        }
        let mut groups = all_groups(cx);
        groups.retain(|group| *group != cx.hints.own() && cx.hints.rules(*group).shares_scripts);
        let number =
            self.wait(WaitingJob::new(reply_to.clone(), JobEnd::Elsewhere(job), groups.len()));
        for group in groups {
            let call = Call::Scripts(names.iter().cloned().collect());
            cx.call(group, call, Purpose::Scripts(number), cx.after(WAIT_MAX));
        }
        self.advance(cx, number);
        None
    }

    /// Answers a job, once its changes have reached the groups that need them.
    pub fn spread(
        &mut self,
        cx: &mut Context<'_>,
        CacheChanges { mut changes, user, bytes_max }: CacheChanges,
        end: JobEnd,
        reply_to: ReplyTo,
    ) {
        changes.retain(|(position, change)| {
            let JobEnd::Done { replies, .. } = &end else { return false };
            match (change, replies.get(*position)) {
                (_, None) => false,
                // Redis keeps a text that compiles, also if the script then fails.
                (CacheChange::Eval(_), Some(Reply::Error(error))) => {
                    !nodesync_lua::is_compile_error(error)
                }
                (_, Some(reply)) => !matches!(reply, Reply::Error(_) | Reply::Unserved(_)),
            }
        });
        let is_eval = |(_, change): &(usize, CacheChange)| matches!(change, CacheChange::Eval(_));
        let groups = if changes.iter().all(is_eval) {
            changes.retain(
                |(_, change)| matches!(change, CacheChange::Eval(text) if !is_cached(cx, text)),
            );
            // A pipeline often repeats one text.
            changes.dedup_by(|one, other| one.1 == other.1);
            vec![cx.hints.own()]
        } else {
            all_groups(cx)
        };
        let mut eval_bytes = 0;
        // The group that has run SCRIPT LOAD has admitted its text for all groups.
        changes.retain(|(_, change)| {
            let CacheChange::Eval(text) = change else { return true };
            let (sha, len) = (&nodesync_lua::sha(text), text.len());
            let text = NewText { user: &user, sha, len, bytes_max };
            let fits = cx.node.store().admits_script(text, self.eval_bytes + eval_bytes);
            eval_bytes += if fits { len } else { 0 };
            fits
        });
        if changes.is_empty() {
            return cx.answers.push(reply_to, Answer::Job(Box::new(end)));
        }
        let mut commands = Vec::new();
        let mut flushes = Vec::new();
        for (position, change) in changes {
            match change {
                CacheChange::Eval(text) => put_load(&text, false, &mut commands),
                CacheChange::Load(text) => put_load(&text, true, &mut commands),
                CacheChange::Flush => {
                    Command::Scripted(Scripted::Flush).encode(&mut commands);
                    flushes.push(position);
                }
            }
        }
        // A group that misses a text can fetch it later. A group that misses a flush would keep
        // serving flushed scripts, so wait longer.
        let deadline = if flushes.is_empty() { cx.after(WAIT_MAX) } else { cx.deadline() };
        let job =
            WaitingJob { flushes, eval_bytes, ..WaitingJob::new(reply_to, end, groups.len()) };
        let number = self.wait(job);
        let commands = commands.into();
        for group in groups {
            cx.write(group, Bytes::clone(&commands), Purpose::Scripts(number), deadline);
        }
    }

    fn wait(&mut self, waiting: WaitingJob) -> u64 {
        self.last_number += 1;
        self.eval_bytes += waiting.eval_bytes;
        self.waiting.insert(self.last_number, waiting);
        self.last_number
    }

    /// Takes the result of a call.
    pub fn ended(&mut self, cx: &mut Context<'_>, number: u64, ended: CallResult) {
        let Some(waiting) = self.waiting.get_mut(&number) else { return };
        waiting.calls -= 1;
        match (ended, &mut waiting.end) {
            (Ok(Body::Scripts(texts)), _) => waiting.found.extend(texts),
            (Ok(Body::Outcomes(outcomes)), _) if outcomes.contains(&Outcome::Done) => {}
            (_, JobEnd::Done { replies, .. }) => {
                for position in &waiting.flushes {
                    replies[*position] = Reply::Unserved(Unknown::Partly.into());
                }
            }
            _ => {}
        }
        self.advance(cx, number);
    }

    /// Once all calls of a job have ended: logs the texts that they have found, or answers the job.
    fn advance(&mut self, cx: &mut Context<'_>, number: u64) {
        let Some(waiting) = self.waiting.get_mut(&number).filter(|job| job.calls == 0) else {
            return;
        };
        self.eval_bytes -= mem::take(&mut waiting.eval_bytes);
        // A text that another group knows is not new, so `maxmemory-scripts` does not refuse it.
        let mut loads = Vec::new();
        mem::take(&mut waiting.found).iter().for_each(|text| put_load(text, false, &mut loads));
        if !loads.is_empty() {
            waiting.calls = 1;
            cx.write(cx.hints.own(), loads.into(), Purpose::Scripts(number), cx.deadline());
        } else if let Some(WaitingJob { reply_to, end, .. }) = self.waiting.remove(&number) {
            cx.answers.push(reply_to, Answer::Job(Box::new(end)));
        }
    }

    /// True if no job waits.
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Answers all jobs, because the node ends.
    pub fn refuse_all(&mut self, answers: &mut Answers) {
        for WaitingJob { reply_to, .. } in mem::take(self).waiting.into_values() {
            answers.push(reply_to, Answer::Unserved(Unknown::Stopped.into()));
        }
    }
}

/// The texts that a leaving group has yet to hand over.
#[derive(Debug)]
pub(crate) struct ScriptHandover(std::vec::IntoIter<(Value, bool)>);

impl ScriptHandover {
    /// Collects all texts of this group, or none if the group cannot leave or has left.
    pub fn new(cx: &Context<'_>) -> ScriptHandover {
        let is_drained = cx
            .hints
            .layout()
            .is_some_and(|layout| layout.held().is_empty() && !layout.is_removed(layout.own));
        let texts = if is_drained { cx.node.store().scripts.texts() } else { Vec::new() };
        ScriptHandover(texts.into_iter())
    }

    /// Sends the next texts. False if none is left.
    pub fn send(&mut self, cx: &mut Context<'_>, purpose: Purpose) -> bool {
        let mut loads = Vec::new();
        while loads.len() < HANDOVER_BYTES
            && let Some((text, is_kept)) = self.0.next()
        {
            put_load(&text, is_kept, &mut loads);
        }
        if loads.is_empty() {
            return false;
        }
        // Send them to an owner of slots, which cannot leave at the same time. The other groups
        // fetch from that group.
        cx.write(cx.hints.owner(0), loads.into(), purpose, cx.deadline());
        true
    }
}

/// The response to [`Call::Scripts`]: the texts that this group has, as far as they fit.
pub(crate) fn texts(cx: &Context<'_>, names: &[Vec<u8>]) -> Body {
    let mut bytes_left = cx.settings.response_bytes_max;
    let text = |name: &Vec<u8>| {
        let text = cx.node.store().scripts.get(name)?;
        bytes_left = bytes_left.checked_sub(text.len())?;
        Some(Bytes::copy_from_slice(&text))
    };
    Body::Scripts(names.iter().filter_map(text).collect())
}

fn all_groups(cx: &Context<'_>) -> Vec<GroupId> {
    let layout = cx.hints.layout();
    layout.map_or(vec![cx.hints.own()], |layout| layout.groups.keys().copied().collect())
}

fn is_cached(cx: &Context<'_>, text: &[u8]) -> bool {
    cx.node.store().scripts.get(&nodesync_lua::sha(text)).is_some()
}

/// Encodes the log command that caches a text. `is_kept` marks a text of SCRIPT LOAD.
fn put_load(text: &[u8], is_kept: bool, out: &mut Vec<u8>) {
    Command::Scripted(Scripted::Load { sha: &nodesync_lua::sha(text), text, is_kept }).encode(out);
}
