//! Health rules for nodes that refuse each other because of a wrong peer secret or certificate.
//!
//! Such a node looks as if it were down, and both ends of each link report a failure. These rules
//! read the failed handshakes in a node's INFO, and blame the one node whose credentials differ.
//!
//! The field `refused_links` has `ADDRESS=CAUSE` for each node that the reporting node fails to
//! dial. The cause is `secret`, `certificate` (the other node's) or `own_certificate`.

use super::condition::{Condition, ConditionKind as Kind};
use super::report::Report;

const SHARE_SECRET: &str = "give it the content of their --peer-secret-file; if they have none, \
                            restart it with their requirepass and without that file";

const SHARE_AUTHORITY: &str = "give it their --tls-ca-cert-file, and a certificate from that \
                               authority for its address; that needs no restart";

/// The conditions that follow from the failed handshakes of the member `id`.
pub fn conditions(id: u32, report: &Report) -> Vec<Condition> {
    // Both ends of a link see the failure. Blame the end that hears no peer at all.
    let is_isolated = !report.peers.is_empty() && report.live_peers().next().is_none();
    let mut found = Vec::new();
    let links = report.text("refused_links").split(',').filter_map(|link| link.split_once('='));
    for (address, cause) in links {
        let (kind, predicate, remedy) = match cause {
            "secret" => (Kind::WrongPeerSecret, "has another peer secret than", SHARE_SECRET),
            _ => (Kind::WrongCertificate, "fails the check of certificates with", SHARE_AUTHORITY),
        };
        let condition = match report.peers.iter().find(|peer| peer.address == address) {
            Some(peer) => {
                // A peer whose own link works has a sound certificate.
                let is_own = is_isolated || cause == "own_certificate" && peer.is_alive;
                let text = format!("{predicate} the other members");
                Condition::at(if is_own { id } else { peer.id }, kind, &text, remedy)
            }
            // Another group that serves reports its own misconfigured member.
            None if is_isolated || is_in_serving_group(report, address) => continue,
            None => {
                let cause = format!("{address} {predicate} the other nodes of the cluster");
                Condition { subject: address.into(), ..Condition::new(kind, cause, remedy) }
                    .about("groups")
            }
        };
        if !found.contains(&condition) {
            found.push(condition);
        }
    }
    found
}

fn is_in_serving_group(report: &Report, address: &str) -> bool {
    report.groups.iter().any(|group| group.has_member_at(address) && group.is_serving())
}

/// Keeps one condition for each member whose credentials do not fit, although each peer reports it.
/// Also drops that member's `MemberDown`, which would make the operator suspect the network.
pub fn drop_repeats(conditions: &mut Vec<Condition>) {
    let is_refusal = |kind| matches!(kind, Kind::WrongPeerSecret | Kind::WrongCertificate);
    let refused = Vec::from_iter(conditions.iter().filter(|found| is_refusal(found.kind)).cloned());
    let mut kept = Vec::new();
    conditions.retain(|found| match found.kind {
        Kind::MemberDown => refused.iter().all(|other| other.node != found.node),
        kind if is_refusal(kind) && kept.contains(found) => false,
        _ => {
            kept.push(found.clone());
            true
        }
    });
}
