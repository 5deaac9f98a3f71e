//! The handlers of MEMBER, by which operators and joining nodes list and change the members of a
//! Raft group. Each handler checks its arguments, and submits a [`NodeRequest`] to the node.
//!
//! A *learner* is a new member that catches up before it votes. A *standby* serves reads and does
//! not vote.

use nodesync_base::types::{MemberChange, NodeId};
use nodesync_commands::table::{Args, Reply, parse_u64, syntax_error};

use crate::command::connection::submit;
use crate::command::node_request::NodeRequest;
use crate::command::spec::HandlerResult;
use crate::connection::state::ConnState;

/// The longest address of a member, in bytes.
const ADDRESS_BYTES_MAX: usize = 255;

pub(super) fn parse_id(word: &[u8]) -> Result<NodeId, Reply> {
    let id = parse_u64(word).and_then(|id| u32::try_from(id).ok());
    id.map(NodeId).ok_or_else(|| Reply::error("ERR invalid id of a member: see MEMBER LIST"))
}

fn parse_address(word: &[u8]) -> Result<String, Reply> {
    let text = std::str::from_utf8(word).ok().filter(|text| text.len() <= ADDRESS_BYTES_MAX);
    let is_address = |text: &&str| {
        let port = text.rsplit_once(':').and_then(|(host, port)| {
            port.parse::<u16>().ok().filter(|port| *port > 0 && !host.is_empty())
        });
        port.is_some() && !text.contains(|c: char| c.is_whitespace() || c.is_control())
    };
    let address = text.filter(is_address).map(str::to_owned);
    address.ok_or_else(|| Reply::error("ERR invalid address of a member: expected HOST:PORT"))
}

/// `MEMBER LIST`
pub fn list(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::Members)
}

/// `MEMBER FOUNDERS`: the cluster's name and the ids of its first members, for a node that joins.
pub fn founders(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::Founders)
}

/// `MEMBER CONFIRMMOVE`: confirms that the cluster has moved to new addresses, so that this node
/// continues the log archive and the backups of the former ones.
pub fn confirm_move(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::ConfirmMove)
}

/// `MEMBER JOIN|JOINSTANDBY id directory address`: a new node asks to become a member. `directory`
/// is the random number of its data directory.
pub fn join(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    // The number may use all 64 bits, and `parse_u64` accepts only 63.
    let directory = std::str::from_utf8(args.at(3)).ok().and_then(|text| text.parse().ok());
    let directory = directory.filter(|number| *number != 0);
    let directory = directory.ok_or_else(|| Reply::error("ERR invalid number of a directory"))?;
    let (id, address) = (parse_id(args.at(2))?, parse_address(args.at(4))?);
    let is_standby = args.at(1).eq_ignore_ascii_case(b"joinstandby");
    submit(NodeRequest::ChangeMembers(MemberChange::Add { id, directory, address, is_standby }))
}

/// `MEMBER ADD …`: always an error that explains how to add a node. Only a running node can join.
pub fn add(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    Err(Reply::error(
        "ERR A newcomer asks to be added when it starts: nodesync PORT --join HOST:PORT",
    ))
}

/// `MEMBER PROMOTE id`: waits until the learner or standby has its vote.
pub fn promote(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::ChangeMembers(MemberChange::Promote(parse_id(args.at(2))?)))
}

/// `MEMBER DEMOTE id`: waits until the member is a standby.
pub fn demote(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::ChangeMembers(MemberChange::Demote(parse_id(args.at(2))?)))
}

/// `MEMBER MAINTENANCE id ON|OFF`: keeps a member from leading, or lets it lead again. `ON` waits
/// until another member leads.
pub fn maintenance(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    let (id, is_on) = (parse_id(args.at(2))?, args.at(3).eq_ignore_ascii_case(b"on"));
    if !is_on && !args.at(3).eq_ignore_ascii_case(b"off") {
        return Err(syntax_error());
    }
    submit(NodeRequest::ChangeMembers(MemberChange::Maintenance { id, is_on }))
}

/// `MEMBER REMOVE id`
pub fn remove(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::ChangeMembers(MemberChange::Remove(parse_id(args.at(2))?)))
}

/// `MEMBER MOVE id address`: gives a member another address.
pub fn relocate(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    let (id, address) = (parse_id(args.at(2))?, parse_address(args.at(3))?);
    submit(NodeRequest::ChangeMembers(MemberChange::Move { id, address }))
}
