//! `nodesync slots remove`: lets a group leave, and waits until its nodes may be stopped.

use std::thread;

use nodesync_node::health::GroupReport;

use super::PAUSE;
use super::nodes::Nodes;
use crate::tools::exit::ToolError;

/// Removes a group. `show` takes the lines that say what the tool waits for.
pub fn run(
    nodes: &mut Nodes,
    group: u32,
    show: &mut dyn FnMut(String),
) -> Result<String, ToolError> {
    if let Err((code, text)) = nodes.call(&["SLOTS", "REMOVE", &group.to_string()]) {
        // Only its own log can decide that it leaves.
        let is_down = |it: &GroupReport| it.number == group && !it.is_serving();
        let down = nodes.groups().ok().and_then(|groups| groups.into_iter().find(is_down));
        let state =
            down.map(|it| format!("group {group} is {}, and must serve to leave: ", it.state));
        return Err((code, state.unwrap_or_default() + &text));
    }
    // At first only its own log has the removal, and perhaps the latest users. One further log
    // would do, but that one may be restored from a backup.
    loop {
        let groups = nodes.groups()?;
        let stays = |other: &&GroupReport| other.number != group && other.state != "removed";
        let is_unaware = |other: &&GroupReport| {
            let listed = nodes.list_at_leader(other);
            listed.is_none_or(|listed| listed.iter().any(|it| it.number == group))
        };
        let Some(unaware) = groups.iter().filter(stays).find(is_unaware) else {
            return Ok(format!("group {group} is removed: its nodes can be stopped\n"));
        };
        show(format!("group {group} must run until group {} knows of its removal", unaware.number));
        thread::sleep(PAUSE);
    }
}
