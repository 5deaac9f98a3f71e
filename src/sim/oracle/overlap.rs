//! Counts the entries that depend on earlier ones. Without them, clients that keep many requests in
//! flight would pass every check and prove nothing.

use nodesync_base::types::{KeyState, Proposal, RequestId};
use nodesync_commands::{Command, Scripted};
use nodesync_store::Store;

use crate::report::Coverage;

/// Counts the dependencies of a proposal that `store` has just applied.
pub fn count_dependencies(proposal: &Proposal, store: &Store, coverage: &mut Coverage) {
    let is_complete = |id| store.completions.version_of(id).is_some();
    for command in Command::decode_all(&proposal.commands).map_while(Result::ok) {
        match command {
            Command::After(_) if is_complete(proposal.id) => coverage.successors += 1,
            Command::After(after) => {
                let predecessor = RequestId { seq: after.predecessor.seq, ..proposal.id };
                coverage.successors_skipped += u64::from(!is_complete(predecessor));
            }
            Command::Scripted(Scripted::Effects { watched, .. }) => {
                for (_, state) in watched {
                    let KeyState::WrittenBy(source, _) = state else { continue };
                    coverage.inherited += u64::from(is_complete(proposal.id));
                    coverage.inherited_lost += u64::from(!is_complete(source));
                }
            }
            Command::Scripted(Scripted::Replies(_)) => coverage.delegations += 1,
            _ => {}
        }
    }
}
