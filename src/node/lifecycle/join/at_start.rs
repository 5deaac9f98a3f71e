//! `--join`: the requests of an empty node before its start, repeated until they have an answer.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use nodesync_base::types::{Members, NodeId};
use nodesync_client::tls::Certificates;

use super::PAUSE;
use super::request::{Obstacle, Requests, is_same_place};
use crate::config::{Config, PeerAddress};
use crate::threading::stop::Fatal;

/// Within this time, a connected node learns of a change of the members.
const NEWS_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest time that a cluster needs to add a node.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

/// How an empty node with `--join` starts.
pub enum Entrance {
    /// The cluster has added it, and has these members now.
    Added(Members),
    /// The cluster lists it already, beside these peers.
    Listed(Vec<PeerAddress>),
}

/// The founders of the cluster that `at` is a member of. Every directory records them.
///
/// # Errors
/// [`Fatal`] if `at` does not answer, or belongs to a cluster with another name.
pub fn founders(
    config: &Config,
    certificates: &Certificates,
    at: &PeerAddress,
) -> Result<Vec<NodeId>, Fatal> {
    retry(|_| Requests { config, certificates }.founders(at))
}

/// Makes this node a member of the cluster of `at`, unless it is one.
///
/// # Errors
/// [`Fatal`] if the cluster refuses, or does not answer.
pub fn enter(
    config: &Config,
    certificates: &Certificates,
    at: &PeerAddress,
    directory: u64,
) -> Result<Entrance, Fatal> {
    log::info!(target: "NodeSync", "Asking {} to let this node in", at.address());
    let requests = Requests { config, certificates };
    retry(|attempt| {
        // The rights to join need not include the right to this list.
        let members = requests.members(at).unwrap_or_default();
        let (own, peers): (Vec<_>, Vec<_>) = members.into_iter().partition(|it| it.id == config.id);
        // With the same id at another address, a live member would lose its place to this node.
        if let [listed] = &own[..]
            && !peers.is_empty()
            && is_same_place(&listed.address(), &requests.own_address(at)?)
        {
            return Ok(Entrance::Listed(peers));
        }
        // After a restore, the named node may itself wait to be added, and wait for this one.
        let asked = peers.get(attempt % (peers.len() + 1)).filter(|_| attempt > 0).unwrap_or(at);
        requests.request_membership(asked, directory).map(Entrance::Added)
    })
}

/// Repeats an attempt, which gets its number, while its obstacle may pass. Logs each obstacle once.
fn retry<T>(mut attempt: impl FnMut(usize) -> Result<T, Obstacle>) -> Result<T, Fatal> {
    let (begun, mut logged, mut number) = (Instant::now(), BTreeSet::new(), 0);
    loop {
        let why = match attempt(number) {
            Ok(answer) => return Ok(answer),
            Err(Obstacle::Passing(why)) => why,
            Err(Obstacle::IdIsTaken(why)) if begun.elapsed() < NEWS_TIMEOUT => why,
            Err(Obstacle::IdIsTaken(why) | Obstacle::Refused(why)) => {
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
