//! The promises that one replica keeps from each of its steps to the next.

use nodesync_base::types::{Index, Members, Term, Write};
use nodesync_raft::replica::{WalRecord, members_by};
use nodesync_service::RequestHandle;

use super::log::LogHistory;
use crate::journal::Checked;
use crate::state::node::SimNode;
use crate::state::{LogModel, Process};

/// Follows the replica of one process.
///
/// Invariants: term and commit index never fall. After each step, `log` has all that the replica
/// has decided, and the apply thread has got each committed entry once and in order.
#[derive(Debug, Default)]
pub struct ReplicaHistory {
    /// The records that the replica has decided so far, durable or not.
    log: LogModel,
    /// The last committed entry that was handed to the apply thread.
    handed: Index,
    /// The term after the previous step.
    term: Term,
    /// The commit index after the previous step.
    commit: Index,
    /// True if it has been the first node to learn of a commit in this step.
    has_new_commits: bool,
    /// While it leads: the last index of its log when it began to.
    leads_from: Option<Index>,
    /// The number of committed entries in the cluster when the process began.
    committed_before: Index,
    /// True while it waits for none of those entries, because no leader has told it of them.
    is_untold: bool,
}

/// What a step has meant for the leadership of a replica.
#[derive(Clone, Copy, Debug)]
pub struct LeaderStep {
    pub has_begun: bool,
    /// True for the first commits of its term.
    pub has_first_commits: bool,
}

impl ReplicaHistory {
    /// The history of a process that starts from this log, in a cluster with this many commits.
    pub fn new(log: LogModel, committed_before: Index) -> ReplicaHistory {
        let handed = log.snapshot.index;
        ReplicaHistory {
            term: log.hard.term,
            commit: handed,
            handed,
            log,
            committed_before,
            ..ReplicaHistory::default()
        }
    }

    /// The records that the replica has decided so far, durable or not.
    pub fn log(&self) -> &LogModel {
        &self.log
    }

    /// The term after its latest step.
    pub fn term(&self) -> Term {
        self.term
    }

    /// The last committed entry that was handed to the apply thread.
    pub fn handed(&self) -> Index {
        self.handed
    }

    /// The replica has decided to write these records.
    pub fn check_records(&mut self, records: &[WalRecord], all: &mut LogHistory) -> Checked {
        // The model must get every record, also after one that breaks a promise.
        let mut matching = Ok(());
        let mut terms = Ok(());
        for record in records {
            if let WalRecord::Hard(hard) = record
                && hard.term < self.log.hard.term
            {
                terms = terms.and(Err(("a term never falls", format!("to {}", hard.term))));
            }
            if let Err(how) = self.log.apply(record) {
                return matching.and(Err(("records make sense", how)));
            }
            if let WalRecord::Entry(entry) = record {
                let previous_term = self.log.term_at(entry.index - 1).unwrap_or(0);
                matching = matching.and(all.check_written(entry, previous_term));
            }
        }
        matching.and(terms)
    }

    /// The eventual writes on a node's disk that these records drop.
    pub fn dropped_writes(&self, records: &[WalRecord]) -> Vec<Write> {
        let last = records.iter().rev().find_map(|record| match record {
            WalRecord::Held(writes) => Some(writes),
            _ => None,
        });
        let Some(writes) = last else {
            return Vec::new();
        };
        let kept = |old: &&Write| {
            let newer = |new: &Write| new.key() == old.key() && new.version() >= old.version();
            writes.iter().any(newer)
        };
        self.log.held.iter().filter(|old| !kept(old)).cloned().collect()
    }

    /// The apply thread gets the entry at `index`.
    pub fn check_handed(&mut self, node: usize, index: Index) -> Checked {
        if index != self.handed + 1 {
            let how = format!("#{node}: {index} after {}", self.handed);
            return Err(("entries are applied in order", how));
        }
        self.handed = index;
        Ok(())
    }

    /// No other node has known that the entry just handed over is committed.
    pub fn note_new_commit(&mut self) {
        self.has_new_commits = true;
    }

    /// The apply thread gets a snapshot in place of the entries up to `index`.
    pub fn note_snapshot(&mut self, index: Index) {
        self.handed = index;
    }

    /// Compares the replica with its previous step. [`ReplicaHistory::end_step`] must follow.
    pub fn check_step(&self, node: &SimNode) -> Checked {
        let Some(process) = &node.process else { return Ok(()) };
        let (term, last, commit) = process.shell.replica().position();
        let queues = process.shell.replica().queue_sizes();
        let leads = process.shell.replica().is_leader();
        let has_counted = leads && self.leads_from.is_some() && commit > self.commit;
        let follows = !leads && term == self.term && process.shell.replica().leader().is_some();
        let is_write = |handle: &&RequestHandle| matches!(handle, RequestHandle::Write(_));
        let waiting = process.shell.waiting().filter(is_write).count();
        let broken = if term < self.term || commit < self.commit {
            Some("term and commit never fall")
        } else if has_counted && self.log.term_at(commit) != Some(term) {
            // Figure 8 needs two more changes of leader to lose such an entry, which is rare.
            Some("a leader commits only with an entry of its own term")
        } else if follows && self.has_new_commits && self.log.term_at(commit) != Some(term) {
            Some("a follower commits by itself only with an entry of its own term")
        } else if commit != self.handed {
            Some("all that is committed is applied")
        } else if queues.pending.0 > waiting {
            // A cancelled request must not stay pending: no client would learn that it is done.
            Some("only what is waited for is pending")
        } else if process.shell.unclaimed_refusals() > 0 {
            // A second answer, or one after a result: the client may already have acted on it.
            Some("only waiting requests are refused")
        } else if (term, last) != (self.log.hard.term, self.log.last_index()) {
            Some("all that is decided is written")
        } else {
            None
        };
        let how = || format!("{node}: {:?}", process.shell.replica().status());
        broken.map_or(Ok(()), |invariant| Err((invariant, how())))
    }

    /// Remembers the replica's position for the next step. `None` unless it leads.
    pub fn end_step(&mut self, process: &Process, all: &LogHistory) -> Option<LeaderStep> {
        let replica = process.shell.replica();
        let (term, last, commit) = replica.position();
        self.term = term;
        self.has_new_commits = false;
        let previous_commit = std::mem::replace(&mut self.commit, commit);
        if !process.serves {
            // A started node stops waiting while it has no leader, or a deposed one. The first
            // message of a newer leader need not tell it how far the log goes.
            let is_deposed = all.committed(self.committed_before).is_some_and(|it| term < it.since);
            self.is_untold = replica.awaited() <= process.writer.applied().index
                && (self.is_untold || replica.leader().is_none() || is_deposed);
        }
        if !replica.is_leader() {
            self.leads_from = None;
            return None;
        }
        let has_begun = self.leads_from.is_none();
        let term_start = *self.leads_from.get_or_insert(last);
        let has_first_commits = commit > previous_commit && previous_commit < term_start;
        Some(LeaderStep { has_begun, has_first_commits })
    }

    /// A node answers from its own state. After a start that state must hold what the cluster had
    /// then, unless no leader could tell the node.
    pub fn check_first_read(&self, node: &SimNode) -> Checked {
        let Some(process) = &node.process else { return Ok(()) };
        let applied = process.writer.applied().index;
        let has_leader = process.shell.replica().leader().is_some();
        if has_leader && !self.is_untold && applied < self.committed_before {
            let how = format!("{node} has applied {applied} of {}", self.committed_before);
            return Err(("a started node shows no old state", how));
        }
        Ok(())
    }

    /// A start knows the members of its whole log, although it leaves entries on the disk.
    pub fn check_recovered_members(&self, node: &SimNode, of_snapshot: Members) -> Checked {
        let Some(process) = &node.process else { return Ok(()) };

        let logged = members_by(of_snapshot, &Vec::from(self.log.entries.clone()));
        let known = process.shell.replica().members();
        if known.epoch() != logged.epoch() {
            let how = format!("{node}: {known:?} instead of {logged:?}");
            return Err(("a start knows the members of its log", how));
        }
        Ok(())
    }
}
