//! The answers to MEMBER.

use crate::node::state::shared::Shared;
use crate::protocol::Reply;
use crate::types::{Member, MemberChange, NodeId, Value};

/// Works on a change of the members. Returns the reply once the change is made, or cannot be made.
pub fn change_members(shared: &Shared, change: &MemberChange) -> Option<Reply> {
    match shared.plan_change(change) {
        Err(reason) => Some(Reply::error(format!("ERR {reason}"))),
        // The leader promotes a learner by itself, once it has caught up.
        Ok(Some(_)) if matches!(change, MemberChange::Promote(_)) => None,
        Ok(Some(_)) => {
            shared.request_change(change);
            None
        }
        // A new node needs the list to find its peers.
        Ok(None) if matches!(change, MemberChange::Add { .. }) => {
            let mut members = Vec::new();
            shared.core.members().encode(&mut members);
            Some(Reply::Bulk(Value::from(&members[..])))
        }
        Ok(None) => Some(Reply::OK),
    }
}

/// The peers on the command line, if they differ from the members in the log. The log counts.
pub fn differing_peers(shared: &Shared) -> Option<String> {
    let asked = shared.config.members();
    let members: Vec<NodeId> = shared.core.latest_members().ids().collect();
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
        let role = if member.is_voter { "voter" } else { "learner" };
        let id = Reply::Integer(member.id.0.into());
        Reply::Array(vec![id, Reply::text(role), Reply::text(address(member.id))])
    };
    Reply::Array(members.iter().map(row).collect())
}

/// MEMBER FOUNDERS: the cluster's name, and the ids of its founders.
pub fn founders(shared: &Shared) -> Reply {
    let ids = shared.founders.iter().map(|id| Reply::Integer(id.0.into()));
    Reply::Array([Reply::text(shared.config.cluster.clone())].into_iter().chain(ids).collect())
}
