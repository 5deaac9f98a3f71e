//! `--join`: an empty node asks a member to add it to the cluster, before the node starts serving.
//!
//! The cluster may be electing a leader, or the member may be down. So each request (`request.rs`)
//! is retried until it succeeds, is refused for good, or times out.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use nodesync_base::types::{Members, NodeId};
use nodesync_client::tls::Certificates;

use super::PAUSE;
use super::request::{JoinClient, JoinError, is_same_place};
use crate::config::{Config, PeerAddress};
use crate::threading::stop::Fatal;

/// Within this time, a connected node learns of a membership change.
const NEWS_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest time that a cluster needs to add a node.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

/// How an empty node with `--join` starts.
pub enum JoinOutcome {
    /// The cluster has added the node, and these are its members.
    Added(Members),
    /// The cluster lists the node already, beside these peers.
    Listed(Vec<PeerAddress>),
}

/// The founding members of the cluster that `at` belongs to. Every data directory records them.
///
/// # Errors
/// [`Fatal`] if `at` does not answer, or belongs to a cluster with another name.
pub fn founders(
    config: &Config,
    certificates: &Certificates,
    at: &PeerAddress,
) -> Result<Vec<NodeId>, Fatal> {
    retry(|_| JoinClient { config, certificates }.founders(at))
}

/// Makes this node a member of the cluster of `at`, unless it is one. `directory` is the number
/// that identifies this node's new data directory.
///
/// # Errors
/// [`Fatal`] if the cluster refuses, or does not answer.
pub fn enter(
    config: &Config,
    certificates: &Certificates,
    at: &PeerAddress,
    directory: u64,
) -> Result<JoinOutcome, Fatal> {
    log::info!(target: "NodeSync", "Asking {} to let this node in", at.address());
    let requests = JoinClient { config, certificates };
    retry(|attempt| {
        // A user who may join need not have the right to list the members.
        let members = requests.members(at).unwrap_or_default();
        let (own, peers): (Vec<_>, Vec<_>) =
            members.into_iter().partition(|member| member.id == config.id);
        // The address must match too: otherwise this node would displace a live member with the
        // same id.
        if let [listed] = &own[..]
            && !peers.is_empty()
            && is_same_place(&listed.address(), &requests.own_address(at)?)
        {
            return Ok(JoinOutcome::Listed(peers));
        }
        // Retries go round the members: after a restore, `at` may itself wait to be added, and so
        // wait for this node.
        let asked = peers.get(attempt % (peers.len() + 1)).filter(|_| attempt > 0).unwrap_or(at);
        requests.request_membership(asked, directory).map(JoinOutcome::Added)
    })
}

/// Repeats `attempt`, which gets its number, while it fails for a transient reason. Logs each
/// reason once.
fn retry<T>(mut attempt: impl FnMut(usize) -> Result<T, JoinError>) -> Result<T, Fatal> {
    let (begun, mut logged, mut number) = (Instant::now(), BTreeSet::new(), 0);
    loop {
        let why = match attempt(number) {
            Ok(answer) => return Ok(answer),
            Err(JoinError::Passing(why)) => why,
            Err(JoinError::IdIsTaken(why)) if begun.elapsed() < NEWS_TIMEOUT => why,
            Err(JoinError::IdIsTaken(why) | JoinError::Refused(why)) => {
                return Err(Fatal::Config(why));
            }
        };
        if begun.elapsed() >= JOIN_TIMEOUT {
            return Err(Fatal::Io(why));
        }
        if logged.insert(why.clone()) {
            log::warn!(target: "NodeSync", "This node waits to become a member: {why}");
        }
        std::thread::sleep(PAUSE);
        number += 1;
    }
}
