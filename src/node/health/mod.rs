//! Health: the conditions that need an operator's attention.
//!
//! A [`Condition`] has a node or group, a severity, a cause and a remedy. The rules that find
//! conditions read nothing but a node's INFO. A node applies them to its own INFO for `/readyz`,
//! `/metrics` and the live page. `nodesync status`, `top` and `doctor` apply them to the INFO of
//! each member. So all agree, and the tools also judge nodes of older releases: a field that a node
//! lacks raises no condition.
//!
//! A remedy names each command in full, in backticks; capitals stand for the operator's own values.
//! A remedy must end its condition, or say when the condition ends.
//! `tests/processes/monitoring/remedies` follows each remedy.
//!
//! | file | idea |
//! |---|---|
//! | `report`, `group_report` | INFO, parsed |
//! | `condition` | the kinds of conditions, their severities, and the checks of `/readyz` |
//! | [`member`] | the rules for one member |
//! | `clients` | the rules for a member that refuses clients |
//! | `leader` | the further rules for the member that leads |
//! | `settings` | the rules for a member's settings and for Redis's files |
//! | `credentials` | the rules for nodes with a wrong peer secret or certificate |
//! | `databases` | the sizes of the databases, and the rules for their quotas |
//! | `scripts` | the rules for the memory of loaded scripts |
//! | [`group`] | the rules for a whole group |
//! | `redis_replicas` | the replicas of Redis, and the rule for a kept one |
//! | `merge` | one line for a fact that several members report |

mod clients;
mod condition;
mod credentials;
mod databases;
pub mod group;
mod group_report;
mod leader;
pub mod member;
mod merge;
mod redis_replicas;
mod report;
mod scripts;
mod settings;
#[cfg(test)]
mod tests;

pub use condition::{Condition, ConditionKind, ReadyCheck, Severity};
pub use credentials::drop_repeats;
pub use databases::DatabaseReport;
pub use group_report::GroupReport;
pub use merge::merged;
pub use redis_replicas::{KeptReplica, ReplicaReport};
pub use report::{PeerReport, Report, SECTIONS};
pub(crate) use scripts::scripts_are_near_bound;

/// All conditions that one node knows of, the worst first.
pub fn conditions(report: &Report) -> Vec<Condition> {
    let has_quorum = report.is("raft_quorum_alive", "yes");
    let has_leader = report.number("raft_leader_id").is_some();
    let mut found = match group::leadership(has_quorum, has_leader) {
        Some(Condition { fails, .. }) if report.is_new() && !has_leader => {
            vec![Condition { fails, ..group::not_founded() }]
        }
        leadership => Vec::from_iter(leadership),
    };
    found.extend(group::kept_out(report));
    found.extend(member::of_itself(report, has_quorum));
    found.extend(member::of_peers(report));
    found.extend(group::of_data(report));
    found.extend(group::restored_empty(&report.restored_empty()));
    if report.groups.len() > 1 {
        found.iter_mut().for_each(|condition| condition.group = Some(report.group()));
        // `leadership` has judged the election in the node's own group.
        let is_judged =
            |other: &GroupReport| other.number == report.group() && other.state == "leaderless";
        found.extend(
            report.groups.iter().filter(|other| !is_judged(other)).filter_map(group::outage),
        );
    }
    found.sort_by_key(|condition| std::cmp::Reverse(condition.severity));
    found
}
