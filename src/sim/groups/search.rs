//! Queries across groups: the answers of each world's searchers, judged by the histories of all.

use super::federation::Federation;
use super::state::transactions::DocumentWrite;
use crate::oracle::search::{History, agrees, is_covered, misfit, promise, window};
use crate::stage::{SERVICE_MAX, Stage};
use crate::state::search::Answer;
use crate::workloads::cluster::Cluster;

impl Federation {
    /// Judges the latest answers.
    pub fn judge_answers(&mut self) {
        for place in 0..self.worlds.len() {
            for answer in self.worlds[place].workloads().searchers.take_answers() {
                let histories: Vec<History<'_>> =
                    self.worlds.iter().map(|world| world.oracle().documents.history()).collect();
                // A restored group has a new history, which lacks what the query may have seen.
                let members = self.worlds.iter().filter_map(|world| world.view().membership);
                if members.map(|it| it.since).any(|since| since >= answer.during[0]) {
                    continue;
                }
                match misfit(&answer, &histories) {
                    Some(how) => self.fail(promise(&answer), how),
                    None if let Some(how) = self.fracture(&answer) => {
                        self.fail("a query sees a transaction whole", how);
                    }
                    None => self.worlds[place].count_answer(&answer),
                }
            }
        }
    }

    /// Names a transaction of which an answer has one write and lacks another, if there is one.
    fn fracture(&self, answer: &Answer) -> Option<String> {
        // A node may not have heard of an upgrade yet. Each batch of a cursor has its own time.
        let has_upgrade = self.worlds.iter().any(|world| !world.plan().old_releases.is_empty());
        if has_upgrade || !answer.query.kind.is_atomic() || answer.found.is_none() {
            return None;
        }
        self.transactions.iter().filter(|(_, it)| it.is_committed).find_map(|(id, progress)| {
            let find = |is_seen: bool| {
                progress.documents.iter().find(|it| self.is_seen(answer, it) == Some(is_seen))
            };
            let missed = find(false)?;
            let seen = find(true)?;
            Some(format!("{answer:?} has {seen:?} of {id:?}, and lacks {missed:?}"))
        })
    }

    /// Whether an answer has a write. `None` unless all states that explain the answer agree.
    fn is_seen(&self, answer: &Answer, write: &DocumentWrite) -> Option<bool> {
        let place = (0..self.worlds.len()).find(|place| self.log_of(*place) == write.log)?;
        let own = &self.worlds[place].oracle().documents;
        let number = write.number;
        let first_with = match write.entry {
            None => usize::MAX,
            Some(entry) => {
                let at = own.position(entry)?;
                let document =
                    |at: usize| own.history()[at].1.keys[number].as_ref().map(|it| &it.document);
                (document(at.checked_sub(1)?) != document(at)).then_some(at)?
            }
        };
        let mut verdict = None;
        for (holder, world) in self.worlds.iter().enumerate() {
            let history = world.oracle().documents.history();
            for at in window(answer, history) {
                let held = history[at].1.keys[number].as_ref();
                let is_seen = at >= first_with;
                if held.is_some_and(|held| agrees(answer, number, held))
                    && (holder != place || *verdict.get_or_insert(is_seen) != is_seen)
                {
                    return None;
                }
            }
        }
        verdict.filter(|_| is_covered(answer, number))
    }

    /// Each searcher of a group that is still in the cluster gets an answer.
    pub fn search_in_calm(&mut self) {
        self.wait("queries are answered", SERVICE_MAX, |cluster| {
            cluster
                .remaining()
                .iter()
                .all(|place| cluster.worlds[*place].view().are_queries_answered())
        });
    }
}
