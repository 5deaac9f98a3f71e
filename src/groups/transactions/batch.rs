//! A transaction across Raft groups is expensive, so the requests of several clients may share one:
//! they form a *batch*. This file joins batches, counts their conflicts, and splits them again
//! after a failed attempt, so that one request cannot fail the others. An attempt is optimistic
//! until the batch has had too many conflicts, and then locks its keys first.
//!
//! A batch has requests that share keys, or *disjoint* blind writes: writes such as a plain SET,
//! which read nothing. A request is a list of plain commands, or a *job* with scripts.

use std::collections::BTreeSet;
use std::mem;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{
    Database, Failure, GroupId, Key, Outcome, Shortage, StopReason, Unserved,
};
use nodesync_commands::Command;
use nodesync_protocol::JobEnd;
use nodesync_script_runs::speculation::{PartResult, TransactionPart, is_blind_write};
use nodesync_service::retry;
use nodesync_store::slot::slot_number;

use crate::calls::Context;
use crate::node::{TransactionEnd, TransactionReport};
use crate::topology::hints::Hints;

/// After this many conflicts a batch locks its keys before it runs.
const CONFLICTS_BEFORE_LOCKS: u32 = 2;
/// The most requests in a batch.
const REQUESTS_MAX: usize = 256;
/// The most bytes of requests in a joined batch.
const BYTES_MAX: usize = 1 << 20;
/// The most bytes of requests that share no key. A group admits a transaction as a whole, so
/// together they may exceed `maxmemory`.
const DISJOINT_BYTES_MAX: usize = 64 << 10;

/// Requests that take effect together.
#[derive(Default)]
pub(super) struct Batch {
    /// The router's number of each request, and the time after which no attempt begins for it.
    pub requests: Vec<(u64, Now)>,
    /// The commands or the job of each request. Empty while an attempt has them.
    pub client_parts: Vec<TransactionPart>,
    /// The keys that the requests name, and those that their attempts have found.
    pub keys: BTreeSet<Key>,
    /// The keys that this batch has reserved in the queue. Other requests wait for them.
    pub reserved: Vec<Key>,
    /// The length of the requests.
    pub bytes: usize,
    /// True if the batch must run alone: it was part of a failed batch, and any request may be the
    /// cause.
    pub is_alone: bool,
    /// True if the batch may share its attempt with requests for other keys: it has only blind
    /// writes, and has not met a rival for its keys.
    pub joins_disjoint: bool,
    /// True once an attempt has needed the transfer of a long value.
    pub has_long_value: bool,
    /// The requests that were split off from this batch. They wait for the end of its next attempt.
    pub successors: Vec<Batch>,
    /// The memory of this node that the latest attempt has lacked.
    pub shortage: Option<Shortage>,
    pub conflicts: u32,
    attempts: u32,
    /// The number of attempts that have staged a part of a long value.
    pub staging_attempts: u32,
    since: Now,
    /// No attempt begins before this time. The wait for other attempts counts from then.
    pub due_at: Now,
}

impl Batch {
    /// The batch of one request.
    pub fn of(now: Now, request: u64, work: TransactionPart, deadline: Now) -> Batch {
        let mut keys = BTreeSet::new();
        let mut bytes = 0;
        let mut is_blind = matches!(work, TransactionPart::Commands(_));
        match &work {
            TransactionPart::Commands(commands) => {
                for encoded in commands {
                    bytes += encoded.len();
                    for command in Command::decode_all(encoded).flatten() {
                        command.for_each_key(&mut |key| _ = keys.insert(key.into()));
                        is_blind &= is_blind_write(&command);
                    }
                }
            }
            TransactionPart::Job(job) => {
                keys.extend(job.forwarded_keys());
                bytes += job.forwarded_bytes();
            }
        }
        Batch {
            requests: vec![(request, deadline)],
            client_parts: vec![work],
            keys,
            bytes,
            joins_disjoint: is_blind && bytes <= DISJOINT_BYTES_MAX,
            since: now,
            due_at: now,
            ..Batch::default()
        }
    }

    /// True if the batch may write a key with one of these prefixes. Each prefix names its
    /// database.
    pub fn may_write(&self, prefixes: &[Bytes]) -> bool {
        let is_covered = |key: &Key| {
            prefixes
                .iter()
                .any(|prefix| Database::of(prefix) == Database::of(key) && key.starts_with(prefix))
        };
        self.client_parts.iter().any(|work| match work {
            TransactionPart::Commands(commands) => {
                self.keys.iter().any(is_covered)
                    && commands.iter().any(|encoded| Command::any_changes_data(encoded))
            }
            // A script may use keys that it does not name.
            TransactionPart::Job(_) => true,
        })
    }

    /// The batch after search queries have paused it. That wait does not count against its
    /// deadlines.
    pub fn resumed(mut self, now: Now) -> Batch {
        let waited = now.since(mem::replace(&mut self.due_at, now));
        self.requests.iter_mut().for_each(|(_, deadline)| *deadline += waited);
        self
    }

    /// The batch after its wait for working memory, which ends its pause too.
    pub fn woken(self, now: Now) -> Batch {
        Batch { due_at: now, ..self }
    }

    /// The earliest deadline of its requests.
    pub fn deadline(&self) -> Option<Now> {
        self.requests.iter().map(|(_, deadline)| *deadline).min()
    }

    /// The end of the batch's pause, or an earlier deadline.
    pub fn next_at(&self) -> Now {
        self.deadline().map_or(self.due_at, |deadline| deadline.min(self.due_at))
    }

    /// True if the next attempt locks the keys before it runs.
    pub fn must_lock(&self) -> bool {
        self.conflicts >= CONFLICTS_BEFORE_LOCKS
    }

    /// True if the batch joins requests that share no key. None of them may wait for the key of
    /// another.
    pub fn is_disjoint(&self) -> bool {
        self.joins_disjoint && self.requests.len() > 1
    }

    /// The groups that seem to own its keys.
    pub fn groups(&self, owner: impl Fn(u16) -> GroupId) -> BTreeSet<GroupId> {
        let mut groups = BTreeSet::new();
        groups.extend(self.keys.iter().map(|key| owner(slot_number(key))));
        groups
    }

    /// True if this batch has space for the requests of `other`.
    pub fn takes(&self, other: &Batch) -> bool {
        let is_disjoint = self.joins_disjoint && other.joins_disjoint;
        let bytes_max = if is_disjoint { DISJOINT_BYTES_MAX } else { BYTES_MAX };
        // A script may be allowed to add data at `maxmemory`. No other client may share that
        // exemption.
        let is_exempt = |batch: &Batch| match &batch.client_parts[0] {
            TransactionPart::Job(job) => job.caller.memory_is_full(),
            TransactionPart::Commands(_) => false,
        };
        self.requests.len() + other.requests.len() <= REQUESTS_MAX
            && self.bytes + other.bytes <= bytes_max
            && !is_exempt(self)
            && !is_exempt(other)
    }

    /// Adds the requests of another batch after its own.
    pub fn append(&mut self, mut other: Batch) {
        self.reserved.append(&mut other.reserved);
        self.requests.append(&mut other.requests);
        self.client_parts.append(&mut other.client_parts);
        self.keys.extend(other.keys);
        self.bytes += other.bytes;
        self.conflicts = self.conflicts.max(other.conflicts);
        self.attempts = self.attempts.max(other.attempts);
        self.staging_attempts = self.staging_attempts.max(other.staging_attempts);
        self.since = self.since.min(other.since);
    }

    /// Records why an attempt has failed, and schedules the next attempt.
    pub fn note(&mut self, now: Now, reason: StopReason) {
        self.conflicts = match reason {
            StopReason::Changed => self.conflicts + 1,
            StopReason::Overtaken => CONFLICTS_BEFORE_LOCKS.max(self.conflicts + 1),
            // Locks would not help, and would block the commands on the batch's other keys.
            _ => 1,
        };
        self.is_alone &= !matches!(reason, StopReason::Changed | StopReason::Overtaken);
        // If joined with others, the batch would be split again, forget its conflicts, and so never
        // lock.
        self.is_alone |= self.has_long_value;
        self.joins_disjoint = false;
        self.attempts += 1;
        self.due_at = now + retry::policy(reason).pause(self.attempts);
    }

    /// Splits into one batch for the first command or script of each request. Each must run alone.
    pub fn split(mut self) -> Vec<Batch> {
        for work in &mut self.client_parts {
            match work {
                TransactionPart::Commands(commands) => commands.truncate(1),
                TransactionPart::Job(job) => job.bundle_len = 1,
            }
        }
        self.separate().into_iter().map(|single| Batch { is_alone: true, ..single }).collect()
    }

    /// Splits into one batch for each request. Each is joined again only with requests that share a
    /// key.
    pub fn separate(mut self) -> Vec<Batch> {
        let all = self.requests.iter().zip(mem::take(&mut self.client_parts));
        all.map(|(request, work)| self.single(*request, work)).collect()
    }

    fn single(&self, (request, deadline): (u64, Now), work: TransactionPart) -> Batch {
        let Batch { attempts, staging_attempts, .. } = *self;
        let single = Batch::of(self.since, request, work, deadline);
        Batch { attempts, staging_attempts, joins_disjoint: false, ..single }
    }

    /// Takes the successors. Their wait does not count, so they get a new deadline.
    pub fn take_successors(&mut self, deadline: Now) -> Vec<Batch> {
        for request in self.successors.iter_mut().flat_map(|successor| &mut successor.requests) {
            request.1 = deadline;
        }
        mem::take(&mut self.successors)
    }

    /// Takes out the requests whose time is over.
    pub fn take_overdue(&mut self, now: Now) -> Vec<Batch> {
        let mut overdue = Vec::new();
        for (request, work) in
            mem::take(&mut self.requests).into_iter().zip(mem::take(&mut self.client_parts))
        {
            if request.1 <= now {
                overdue.push(self.single(request, work));
            } else {
                self.requests.push(request);
                self.client_parts.push(work);
            }
        }
        overdue
    }

    /// True for a single job whose keys have moved to one group that seems too old for
    /// transactions.
    pub fn is_job_of_one_old_group(&self, hints: &Hints) -> bool {
        let mut owners = self.keys.iter().map(|key| hints.owner(slot_number(key)));
        let old = owners.next().filter(|group| hints.has_transactions(*group) == Some(false));
        matches!(self.client_parts[..], [TransactionPart::Job(_)])
            && old.is_some_and(|old| owners.all(|owner| owner == old))
    }

    /// True for a single job of which only a plain command is left to run.
    pub fn is_lone_command_of_job(&self) -> bool {
        let [TransactionPart::Job(job)] = &self.client_parts[..] else { return false };
        job.begins_with_lone_command()
    }

    /// Returns its jobs to the router, which forwards them.
    pub fn hand_back(self, ended: &mut Vec<(u64, PartResult)>) {
        for ((request, _), work) in self.requests.into_iter().zip(self.client_parts) {
            if let TransactionPart::Job(job) = work {
                ended.push((request, PartResult::Job(JobEnd::Elsewhere(job))));
            }
        }
    }

    /// Ends all its requests with a failure.
    pub fn fail(self, cx: &mut Context<'_>, failure: Failure, ended: &mut Vec<(u64, PartResult)>) {
        let is_unknown = matches!(failure, Failure::Unserved(Unserved::Unknown(_)));
        self.report(cx, if is_unknown { TransactionEnd::Unknown } else { TransactionEnd::Aborted });
        for ((request, _), work) in self.requests.into_iter().zip(self.client_parts) {
            let end = match work {
                TransactionPart::Commands(commands) => {
                    // The later commands of a pipeline get their own attempt, unless they may be
                    // done.
                    let count = if is_unknown { commands.len() } else { 1 };
                    PartResult::Outcomes(vec![Outcome::Failed(failure); count])
                }
                TransactionPart::Job(mut job) => PartResult::Job(job.failed_elsewhere(failure)),
            };
            ended.push((request, end));
        }
    }

    /// Reports the transaction's end to the node's statistics.
    pub fn report(&self, cx: &mut Context<'_>, end: TransactionEnd) {
        let report = TransactionReport {
            keys: &self.keys,
            groups: self.groups(|slot| cx.hints.owner(slot)).len(),
            requests: self.requests.len(),
            took: cx.node.now().since(self.since),
            attempts: self.attempts + 1,
            has_locked: self.must_lock(),
            end,
        };
        cx.node.note_transaction(&report);
    }
}
