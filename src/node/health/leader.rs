//! Health rules about leadership: a delayed takeover, frequent elections, and a leader that is far
//! from a majority. Only the leader has the figures, so these rules read its parsed INFO. Each
//! returns a [`Condition`]: the cause, and a remedy for the operator.
//!
//! The healthy voter with the highest id should lead, and *takes over* from a leader with a lower
//! id. A penalty delays that if the voter has lost the leadership repeatedly.

use nodesync_raft::replica::ELECTIONS_WINDOW;

use super::condition::{Condition, ConditionKind as Kind};
use super::report::{PeerReport, Report};

/// This many recent elections raise a warning. A rolling upgrade needs far fewer.
const FREQUENT_ELECTIONS: u64 = 10;

/// A leader is distant if its round trip to a majority exceeds twice a peer's by this much.
const DISTANCE_MARGIN_MICROS: u64 = 20_000;

/// The conditions of this node as the leader; none at any other node.
pub(super) fn conditions(id: u32, report: &Report) -> Vec<Condition> {
    if !report.is("raft_role", "leader") {
        return Vec::new();
    }
    [takeover, elections, distance].into_iter().filter_map(|rule| rule(id, report)).collect()
}

fn takeover(id: u32, report: &Report) -> Option<Condition> {
    let peer = report.peers.iter().rfind(|peer| peer.id > id && peer.takeover_penalty_ms > 0)?;
    let (waiting, seconds) = (peer.id, peer.takeover_penalty_ms.div_ceil(1_000));
    let predicate = format!(
        "keeps the lead: {waiting} has lost it repeatedly, and must first stay sound for \
         {seconds} s"
    );
    let remedy = "look for crashes, pauses or disk stalls in that member's log. It takes the lead \
                  by itself after that time";
    Some(Condition::at(id, Kind::TakeoverDelayed, &predicate, remedy))
}

fn elections(id: u32, report: &Report) -> Option<Condition> {
    let count =
        report.number("raft_recent_elections").filter(|seen| *seen >= FREQUENT_ELECTIONS)?;
    let minutes = ELECTIONS_WINDOW.as_secs() / 60;
    let predicate = format!("has seen {count} elections within {minutes} minutes");
    let remedy = "the members' logs name the causes: check the network, the disks and the load. \
                  The warning ends once the elections are that old";
    Some(Condition::at(id, Kind::FrequentElections, &predicate, remedy))
}

fn distance(id: u32, report: &Report) -> Option<Condition> {
    let own = report.number("raft_quorum_rtt_usec")?;
    let may_lead = |peer: &&PeerReport| peer.is_voter && !peer.is_in_maintenance;
    let peers = report.live_peers().filter(may_lead);
    let (best, peer) =
        peers.filter_map(|other| Some((other.quorum_round_trip_micros?, other.id))).min()?;
    (own.saturating_sub(DISTANCE_MARGIN_MICROS) / 2 > best).then(|| {
        let (own, best) = (own / 1_000, best / 1_000);
        let predicate =
            format!("leads at a round trip of {own} ms to a majority; {peer} would need {best} ms");
        // Maintenance would only trade this warning for another, and a demotion alone costs a vote.
        let demote = report.command(&format!("member demote {id}"));
        let remedy = format!("add a voter near {peer}, then make {id} a standby: {demote}");
        Condition::at(id, Kind::DistantLeader, &predicate, &remedy)
    })
}
