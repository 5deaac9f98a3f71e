//! The handlers of SLOTS, by which operators list the cluster's Raft groups and move hash slots
//! between them. A change becomes a [`GroupStep`], which the node proposes to the affected groups.

use nodesync_base::types::GroupId;
use nodesync_base::types::groups::{GroupStep, Order, SlotRange};
use nodesync_commands::table::{Args, Reply, not_allowed_yet, parse_u64, syntax_error};
use nodesync_commands::{Command, Group, GroupStepExt};

use super::connection::submit;
use super::spec::HandlerResult;
use crate::command::node_request::NodeRequest;
use crate::connection::state::ConnState;

/// `SLOTS LIST`
pub fn list(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::Groups)
}

/// `SLOTS MEMORY slots`: the bytes that this node holds in each slot of a range. The reply may
/// cover only the start of the range.
pub fn memory(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::SlotMemory(range(args.at(2))?))
}

fn group(word: &[u8]) -> Result<GroupId, Reply> {
    let number = parse_u64(word).and_then(|number| u32::try_from(number).ok());
    number.map(GroupId).ok_or_else(|| Reply::error("ERR invalid group: see SLOTS LIST"))
}

fn range(word: &[u8]) -> Result<SlotRange, Reply> {
    String::from_utf8_lossy(word).parse().map_err(|why| Reply::error(format!("ERR {why}")))
}

/// `SLOTS MOVE slots group [RATE bytes]`: begins to move a range of slots to a group. Returns once
/// each owner of the slots has logged the move.
pub fn order(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    let slots = range(args.at(2))?;
    let to = group(args.at(3))?;
    let rate = match args.count() {
        4 => Some(0),
        6 if args.is(4, "rate") => parse_u64(args.at(5)),
        _ => None,
    };
    let rate = rate.ok_or_else(syntax_error)?;
    submit(NodeRequest::MoveSlots(GroupStep::Order(Order { slots, to, rate }).command()))
}

/// `SLOTS CANCEL`: ends the moves of all groups. Slots that have moved stay with their new owner.
pub fn cancel(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::MoveSlots(GroupStep::Cancel("cancelled".into()).command()))
}

/// `SLOTS ACCEPT`: all groups stop warning of the slots that the restore of a backup has left
/// empty.
pub fn accept(_: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    submit_if_allowed(GroupStep::Accept, conn)
}

/// `SLOTS REMOVE group`: removes a group without slots from the cluster. Returns once the group's
/// own log says that it has left.
pub fn remove(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    submit_if_allowed(GroupStep::Leave(group(args.at(2))?), conn)
}

fn submit_if_allowed(step: GroupStep, conn: &ConnState) -> HandlerResult {
    if !conn.may_log(&Command::Group(Group { step: Box::new(step.clone()) })) {
        return Err(not_allowed_yet());
    }
    submit(NodeRequest::MoveSlots(step.command()))
}
