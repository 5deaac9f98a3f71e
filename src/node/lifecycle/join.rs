//! An empty node asks a member of the cluster to add it.
//!
//! The node speaks as a client, because the peers would refuse a node that is not a member. It
//! sends the *incarnation* of its new directory (the number that identifies it, `directory` below),
//! and may repeat the request. Its settings decide when it asks:
//!
//! - **With peers**, it starts as a founder does. It asks once their greetings show a cluster
//!   without it (`src/raft/replica/members/newcomer.rs`), on the thread `join`.
//! - **With `--join`**, it knows no peer, so it asks before it starts. The named node may list it
//!   already: it is a founder of a restored cluster, or a member that has lost its directory. Then
//!   it takes the other members as its peers, and starts as if its settings named them.
//!
//! A *founder* is one of a cluster's first members. A *greeting* is what a node says about its
//! directory and cluster in a handshake. This file has the thread; `join/at_start.rs` has `--join`.
//!
//! # The path of a join
//!
//! 1. `request_membership` sends `MEMBER JOIN`.
//! 2. The asked node passes it to its thread `sweep`
//!    (`src/node/server_commands/members.rs:change_members`), which proposes the next list of
//!    members (`src/base/types/members.rs:after`).
//!    `src/service/connection/waits/events.rs:change_members` waits until it is committed.
//! 3. The leader appends the list unless `src/raft/replica/dispatch/members.rs:members_refusal` has
//!    a reason. Every replica uses the list in its log
//!    (`src/raft/replica/dispatch/members.rs:meet_members`), and `src/node/peers/roster.rs:follow`
//!    makes the links.
//! 4. The newcomer finds its directory in the list
//!    (`src/raft/replica/dispatch/members.rs:join_by_list`) and learns the log. When it has caught
//!    up, the leader proposes its vote (`src/raft/replica/dispatch/members.rs:propose_own_change`).

mod at_start;
mod request;

use std::time::Duration;

use nodesync_base::types::{Members, NodeId};
use nodesync_raft::replica::{Input, Newcomer};

use crate::state::shared::Shared;
pub use at_start::{JoinOutcome, enter, founders};
use request::{JoinClient, JoinError, is_same_place};

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(300);

/// The pause after an error. Without it, a wrong password would fill the log of the asked member.
const OBSTACLE_PAUSE: Duration = Duration::from_secs(1);

/// The thread `join`. It runs while this node is empty, and has not met its cluster.
pub fn run(shared: &Shared, directory: u64) {
    let requests =
        JoinClient { config: &shared.config, certificates: shared.credentials.certificates() };
    let (mut attempt, mut pause) = (0, PAUSE);
    while shared.core.is_blank() && !shared.stop.wait_for(pause) {
        let obstacle = match shared.core.newcomer() {
            None => None,
            Some(Newcomer::Asks(members)) => {
                attempt += 1;
                ask_member(shared, &requests, &members, attempt, directory).err()
            }
            Some(Newcomer::WaitsFor(peer)) => Some(format!(
                "{peer} is no member of the cluster of its other peers, and does not answer: start \
                 it, or take it out of `peers` and restart this node"
            )),
            Some(Newcomer::SeesTwoClusters(one, other)) => Some(format!(
                "its peers {one} and {other} belong to different clusters: stop the wrong one, and \
                 start it with an empty directory"
            )),
        };
        if let Some(obstacle) = &obstacle {
            shared.log_limiter.warn(&format!("This node waits to become a member: {obstacle}"));
        }
        pause = if obstacle.is_some() { OBSTACLE_PAUSE } else { PAUSE };
        shared.membership.set_join_obstacle(obstacle);
    }
    shared.membership.set_join_obstacle(None);
}

/// Asks a member to add this node. Each attempt goes to the next member.
fn ask_member(
    shared: &Shared,
    requests: &JoinClient<'_>,
    members: &Members,
    attempt: usize,
    directory: u64,
) -> Result<(), String> {
    let addresses = Vec::from_iter(members.ids().filter_map(|id| shared.address_of(id)));
    let Some(asked) = addresses.get(attempt % addresses.len().max(1)) else {
        return Err("it knows the address of no member".into());
    };
    let own = requests.own_address(asked).map_err(JoinError::into_text)?;
    // Most likely that member has lost its directory, and its `--id` was forgotten.
    let is_here = |id: &NodeId| {
        let listed = shared.address_of(*id);
        listed.is_some_and(|peer| is_same_place(&peer.address(), &own))
    };
    if let Some(id) = members.ids().find(is_here) {
        return Err(format!(
            "the member {id} has its address: start this node with --id {id} and an empty \
             directory, or run `nodesync member remove {id}`"
        ));
    }
    let members = requests.request_membership(asked, directory).map_err(JoinError::into_text)?;
    // The peers' greetings may never bring this list: they accept a link before it is committed.
    shared.core.step([Input::Added(members.into())]);
    log::info!(target: "NodeSync", "{} has added this node as {own}", asked.id);
    Ok(())
}
