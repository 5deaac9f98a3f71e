//! `/livez` and `/readyz`, for probes of containers and load balancers.

use super::Response;
use crate::node::state::shared::Shared;
use crate::replica::RoleName;
use crate::types::groups::Ownership;

/// `/livez`: always 200, because a node that answers is alive.
pub fn live() -> Response {
    Response::text("200 OK", "ok\n")
}

/// `/readyz`: 200 if the node's own group can serve strong commands through it, otherwise 503. With
/// `verbose`, one line for each check.
///
/// Full memory and other groups are left out on purpose: they affect all nodes alike, so a load
/// balancer would drop every node, and with them the commands that still work.
pub fn ready(shared: &Shared, is_verbose: bool) -> Response {
    let status = shared.core.status();
    // The nodes of a removed group still forward commands, but are about to be stopped.
    let is_removed =
        shared.store.layout().is_some_and(|layout| layout.ownership == Ownership::Removed);
    let checks = [
        ("is a member", status.role != RoleName::Joining && !is_removed),
        ("a majority is alive", status.quorum),
        ("there is a leader", status.leader.is_some()),
        ("has caught up", shared.has_caught_up(&status) && shared.store.users().are_known()),
        ("knows its feature level", !status.awaits_level),
        ("its disk has free space", !status.disk_full),
    ];
    let is_ready = checks.iter().all(|(_, holds)| *holds);
    let mut text = String::new();
    for (name, holds) in checks.iter().filter(|(_, holds)| is_verbose || !holds) {
        text += &format!("[{}] {name}\n", if *holds { '+' } else { '-' });
    }
    text += if is_ready { "ok\n" } else { "not ready\n" };
    Response::text(if is_ready { "200 OK" } else { "503 Service Unavailable" }, text)
}
