//! Queries across groups: the answers of each world's searchers, judged by the histories of all.

use super::federation::Federation;
use crate::testing::sim::checks::ending::SERVICE_MAX;
use crate::testing::sim::checks::search::{History, misfit, promise};

impl Federation {
    /// Judges the latest answers.
    pub fn judge_answers(&mut self) {
        for place in 0..self.worlds.len() {
            for answer in std::mem::take(&mut self.worlds[place].searchers.answers) {
                let histories: Vec<History<'_>> =
                    self.worlds.iter().map(|world| &world.searchers.history[..]).collect();
                // A restored group has a new history, which lacks what the query may have seen.
                let members = self.worlds.iter().filter_map(|world| world.membership.as_ref());
                if members.map(|it| it.since).any(|since| since >= answer.during[0]) {
                    continue;
                }
                match misfit(&answer, &histories) {
                    Some(how) => self.fail(promise(&answer), how),
                    None => self.worlds[place].count_answer(&answer),
                }
            }
        }
    }

    /// Each searcher of a group that is still in the cluster gets an answer.
    pub fn search_in_calm(&mut self) {
        self.wait("queries are answered", SERVICE_MAX, |cluster| {
            cluster.remaining().iter().all(|place| cluster.worlds[*place].searchers.are_content())
        });
    }
}
