//! Members join, leave and move while a node runs. This file starts and stops the sender thread of
//! each peer accordingly, and tells the failure detector which peers to watch. The housekeeping
//! thread calls [`follow`] after each heartbeat, so a new member has its link a moment after the
//! replica has learnt of it.

use std::collections::BTreeMap;
use std::sync::Arc;

use crossbeam_channel::unbounded;
use nodesync_base::types::NodeId;

use super::sender;
use crate::config::PeerAddress;
use crate::links::contacts::DetectorMessage;
use crate::links::link::{LinkNote, PeerLink};
use crate::state::shared::Shared;
use crate::state::threads::spawn;
use crate::threading::stop::Fatal;

/// The peers that this node has links to, and their addresses.
#[derive(Default)]
pub struct LinkedPeers {
    revision: Option<u64>,
    addresses: BTreeMap<NodeId, PeerAddress>,
}

/// Brings the links in line with the replica's peers.
///
/// # Errors
/// The system has no thread for a link.
pub fn follow(shared: &Arc<Shared>, roster: &mut LinkedPeers) -> Result<(), Fatal> {
    let (revision, peers) = shared.core.peers();
    if roster.revision.replace(revision) == Some(revision) {
        return Ok(());
    }
    let wanted: BTreeMap<NodeId, PeerAddress> =
        peers.iter().filter_map(|id| Some((*id, shared.address_of(*id)?))).collect();
    let is_gone = |id: &NodeId, address: &PeerAddress| wanted.get(id) != Some(address);
    let gone: Vec<NodeId> =
        roster.addresses.iter().filter(|(id, at)| is_gone(id, at)).map(|(id, _)| *id).collect();
    for id in gone {
        roster.addresses.remove(&id);
        if let Some(link) = shared.core.remove_link(id) {
            link.note(LinkNote::Stop);
        }
    }
    shared.contacts.follow(shared.clock.now(), &peers);
    shared.contacts.tell(DetectorMessage::Peers(peers));
    for (id, address) in wanted {
        if roster.addresses.contains_key(&id) {
            continue;
        }
        let (notes, work) = unbounded();
        let link = Arc::new(PeerLink::new(notes));
        shared.core.add_link(id, Arc::clone(&link));
        roster.addresses.insert(id, address.clone());
        let name = format!("replicate-{id}");
        let thread = spawn(shared, &name, move |shared| {
            sender::run(shared, &address, &link, &work);
        })?;
        shared.links.add_thread(thread);
    }
    Ok(())
}
