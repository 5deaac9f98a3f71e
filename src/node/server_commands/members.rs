//! MEMBER lists and changes the members of this node's Raft group. A change takes several log
//! entries and may meet a change of leader, so the client's connection polls [`change_members`],
//! which requests the next step until the change has taken effect.
//!
//! The file also answers MEMBER FOUNDERS and CONFIRMMOVE, and compares the members on the command
//! line with those in the log. A *learner* is a new member that catches up before it votes. A
//! *standby* has all data, but never votes.

use nodesync_base::types::{
    Member, MemberChange, MemberRole, NodeId, Rejected, Unchangeable, Value,
};
use nodesync_protocol::Reply;
use nodesync_raft::replica::RoleName;

use crate::config::NO_PEERS;
use crate::state::shared::Shared;

/// Requests the next step of a membership change. Returns the reply once the change is made, or
/// cannot be made.
pub fn change_members(shared: &Shared, change: &MemberChange) -> Option<Reply> {
    // To be promoted, a standby becomes a learner first.
    let step = match *change {
        MemberChange::Add { .. } if shared.config.stays_single() => {
            return Some(Reply::error(format!("ERR {NO_PEERS}")));
        }
        // This node knows too little to judge, and a final refusal would stop the new node.
        MemberChange::Add { .. } if shared.core.status().role == RoleName::Joining => {
            return Some(Reply::Unserved(Rejected::Joining.into()));
        }
        MemberChange::Promote(id) if shared.core.members().is_demoted(id) => {
            &MemberChange::EndStandby(id)
        }
        _ => change,
    };
    // A new cluster is about to get its feature level (the version of the formats that all members
    // understand), so a change that needs a level waits. Read this before planning: the level may
    // rise between the two reads.
    let awaits_level = shared.core.awaits_level();
    match shared.plan_change(step) {
        Err(Unchangeable::NeedsLevel(_)) if awaits_level => None,
        Err(reason) => Some(Reply::error(format!("ERR {reason}"))),
        // The leader promotes a learner by itself, once it has caught up.
        Ok(Some(_)) if matches!(step, MemberChange::Promote(_)) => None,
        Ok(Some(_)) => {
            shared.request_change(step);
            None
        }
        // A new node needs the list to find its peers.
        Ok(None) if matches!(change, MemberChange::Add { .. }) => {
            let mut members = Vec::new();
            shared.core.members().encode(&mut members);
            Some(Reply::Bulk(Value::from(&members[..])))
        }
        Ok(None) => has_taken_effect(shared, change).then_some(Reply::OK),
    }
}

/// True once the members have done their part of a committed change.
fn has_taken_effect(shared: &Shared, change: &MemberChange) -> bool {
    match *change {
        MemberChange::Promote(id) => shared.core.members().is_voter(id),
        MemberChange::Demote(id) => shared.core.members().role(id) == Some(MemberRole::Standby),
        MemberChange::Maintenance { id, is_on: true } => {
            shared.core.leader().is_some_and(|leader| leader != id)
        }
        _ => true,
    }
}

/// A warning if the peers or the role on the command line differ from the log. The log takes
/// precedence.
pub fn differing_peers(shared: &Shared) -> Option<String> {
    let (asked, logged) = (shared.config.members(), shared.core.latest_members());
    if shared.config.joins_as_standby && logged.is_voter(shared.id) && !shared.core.is_standby() {
        return Some("Started with --standby, but is a voter: see `nodesync member demote`".into());
    }
    // The command line of a voter need not name the standbys.
    let is_expected = |id: &NodeId| asked.contains(id) || !logged.is_demoted(*id);
    let members: Vec<NodeId> = logged.ids().filter(is_expected).collect();
    if shared.config.peers.is_empty() || asked == members {
        return None;
    }
    let list = |ids: &[NodeId]| ids.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ");
    Some(format!(
        "Started as one of {}, but the members are {}: these count. `nodesync member` changes \
         them. Name a peer whose port is not its id as ID=HOST:PORT",
        list(&asked),
        list(&members)
    ))
}

/// MEMBER LIST: id, role and address of each member.
pub fn list(shared: &Shared, address: impl Fn(NodeId) -> String) -> Reply {
    let members = shared.core.members();
    let row = |member: &Member| {
        let role = member.role.as_str();
        let id = Reply::Integer(member.id.0.into());
        Reply::Array(vec![id, Reply::text(role), Reply::text(address(member.id))])
    };
    Reply::Array(members.iter().map(row).collect())
}

/// MEMBER FOUNDERS: the cluster's name, and the ids of its founders.
pub fn founders(shared: &Shared) -> Reply {
    let ids = shared.membership.founders().iter().map(|id| Reply::Integer(id.0.into()));
    Reply::Array([Reply::text(shared.config.cluster.clone())].into_iter().chain(ids).collect())
}

/// MEMBER CONFIRMMOVE: the operator says that the cluster has moved to new addresses and is no
/// copy, so it may take over its former archive and backups. Their threads act on it within a
/// second.
pub fn confirm_move(shared: &Shared) -> Reply {
    if shared.addresses.confirm_move() {
        log::info!(target: "NodeSync", "An operator has confirmed that this cluster has moved");
    }
    Reply::OK
}
