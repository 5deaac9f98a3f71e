//! The promises about standbys and members in maintenance that hold after each step.

use nodesync_base::clock::Now;
use nodesync_base::types::{MemberRole, Members};
use nodesync_raft::replica::Event;

use crate::features::Feature;
use crate::journal::Checked;
use crate::report::Coverage;
use crate::state::node::SimNode;

/// After each step: a standby holds neither an eventual write nor a claim, and does not lead.
pub fn check_role(node: &SimNode, committed: &Members, coverage: &mut Coverage) -> Checked {
    let Some(process) = &node.process else { return Ok(()) };
    if committed.is_in_maintenance(node.id) {
        coverage.exercise(Feature::Maintenance);
    }
    let replica = process.shell.replica();
    let is_standby = |id: &_| replica.members().role(*id) == Some(MemberRole::Standby);
    if let Some(holder) = replica.claim_holders().into_iter().find(is_standby) {
        return Err(("no write waits for a standby", format!("{holder} has a claim")));
    }
    if committed.role(node.id) != Some(MemberRole::Standby) {
        return Ok(());
    }
    coverage.exercise(Feature::Standbys);
    let (held, _) = replica.queue_sizes().backlog;
    // An older copy of its directory may be that of a voter.
    if held > 0 && coverage.rolled_back == 0 {
        return Err(("a standby holds no eventual write", format!("{node} holds {held}")));
    } else if replica.is_leader() {
        return Err(("a standby never leads", format!("{node}")));
    }
    Ok(())
}

/// Only a leader in trouble hands over to a member in maintenance.
pub fn check_successor(node: &SimNode, event: &Event, now: Now) -> Checked {
    let (Event::Transfer { to }, Some(process)) = (event, &node.process) else {
        return Ok(());
    };
    let replica = process.shell.replica();
    if replica.members().is_in_maintenance(*to) && replica.is_fit(node.clock.monotonic(now)) {
        return Err(("a member in maintenance gets no leadership", format!("{node} to {to}")));
    }
    Ok(())
}
