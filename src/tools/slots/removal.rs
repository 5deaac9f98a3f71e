//! `nodesync slots remove`: lets a group leave, and waits until its nodes may be stopped.

use std::thread;

use nodesync_node::health::GroupReport;

use super::PAUSE;
use super::nodes::Nodes;
use crate::tools::exit::ToolError;

/// The only case in which a group leaves without an entry in its own log.
const DEAD_GROUP_RULE: &str = "A dead group can be removed only if all its nodes are stopped, it \
    owns no slots, and it is not the first group. All other groups must be upgraded, answer, and \
    have no move or transaction with it.";

/// Removes a group. `show` takes the lines that say what the tool waits for.
pub fn run(
    nodes: &mut Nodes,
    group: u32,
    show: &mut dyn FnMut(String),
) -> Result<String, ToolError> {
    if let Err((code, text)) = nodes.call(&["SLOTS", "REMOVE", &group.to_string()]) {
        let is_down = |it: &GroupReport| it.number == group && !it.is_serving();
        let Some(down) = nodes.groups().ok().and_then(|groups| groups.into_iter().find(is_down))
        else {
            return Err((code, text));
        };
        let state = format!("group {group} is {}, and must serve to leave: {text}", down.state);
        return Err((code, format!("{state}\n{DEAD_GROUP_RULE}")));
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
        let other = unaware.number;
        show(format!("stop no node of group {group} until group {other} knows of its removal"));
        thread::sleep(PAUSE);
    }
}
