//! The changes of members that operators have asked for.

use nodesync_base::clock::Now;
use nodesync_base::types::Members;

/// Lists of members that a leader may still append, although no node goes by them yet.
///
/// Invariant: each list stays until its deadline, so no fault takes the majority of a future list.
#[derive(Debug, Default)]
pub struct RequestedMembers(Vec<(Now, Members)>);

impl RequestedMembers {
    /// Notes the list of a request, which may reach a log until `deadline`.
    pub fn add(&mut self, now: Now, deadline: Now, list: Option<Members>) {
        self.0.retain(|(deadline, _)| *deadline > now);
        self.0.extend(list.map(|list| (deadline, list)));
    }

    /// The lists that may still come.
    pub fn open(&self, now: Now) -> impl Iterator<Item = &Members> {
        self.0.iter().filter(move |(deadline, _)| *deadline > now).map(|(_, list)| list)
    }

    /// True once all deadlines have passed.
    pub fn are_settled(&self, now: Now) -> bool {
        self.0.iter().all(|(deadline, _)| *deadline < now)
    }
}
