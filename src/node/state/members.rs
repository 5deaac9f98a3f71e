//! The methods of `Shared` about the members of this node's Raft group: their addresses and zones,
//! this node's identity for handshakes and for backups, and the proposals that change the members.
//!
//! A member's address, for example, may come from the member list in the log, from a live link or
//! from the command line. The methods here combine those sources.

use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::types::{MemberChange, NodeId, Unchangeable};
use nodesync_persistence::archive::upload::Location;
use nodesync_protocol::setting;
use nodesync_raft::wire::handshake;

use super::shared::Shared;
use crate::config::PeerAddress;

/// The bytes in a frame besides the longest request and the longest batch: heads, ids, lengths.
const FRAME_SLACK_BYTES: usize = 4 << 20;

impl Shared {
    /// A member's address in the member list, or else on the command line.
    pub fn address_of(&self, id: NodeId) -> Option<PeerAddress> {
        let listed = self.core.address_of(id);
        let listed = listed.and_then(|at| PeerAddress::from_str(&format!("{id}={at}")).ok());
        listed.or_else(|| self.addresses.named_peer(id).cloned())
    }

    /// The availability zone of a member, if this node knows it.
    pub fn zone_of(&self, id: NodeId) -> Option<String> {
        let zone = if id == self.id {
            self.server_info.config.read(setting::AVAILABILITY_ZONE)
        } else {
            self.contacts.zone(id)?
        };
        Some(zone).filter(|zone| !zone.is_empty())
    }

    /// The time since a peer was last heard.
    pub fn silence(&self, peer: NodeId) -> Duration {
        let heard = self.contacts.heard_at(peer);
        heard.map_or(Duration::ZERO, |heard| self.clock.now().since(heard))
    }

    /// The addresses and counters by which the archive and the backups tell this node's directory
    /// from a copy of it.
    pub fn location(&self) -> Location {
        let Shared { config, core, id, .. } = self;
        // `proven` has the addresses that hold for this process: those of its links and its
        // settings. The others come from the log, which a copy has too.
        let members = core.latest_members();
        let links = self.contacts.addresses.lock().clone();
        let mut proven: Vec<_> = links.peers.values().chain(links.own.values()).cloned().collect();
        let mut addresses = Vec::new();
        for peer in members.ids().filter(|member| member != id) {
            if let Some(reached) = links.peers.get(&peer) {
                addresses.push(reached.clone());
            } else if let Some(listed) = self.address_of(peer) {
                // After a move the log has the old address, until a link has found the new one.
                proven.extend(config.peers.contains(&listed).then(|| listed.address()));
                addresses.push(listed.address());
            }
        }
        // The machine's name would not do: a container gets a new one with each upgrade.
        let is_specific = !config.bind.is_loopback() && !config.bind.is_unspecified();
        let host = config.advertise.as_ref().map(|address| address.host.clone());
        let host = host.or(is_specific.then(|| config.bind.to_string()));
        let own = format!("{}:{}", host.as_deref().unwrap_or("*"), config.port);
        proven.push(own.clone());
        addresses.push(own);
        let (directory, boots) = (self.boot.incarnation(), core.greeting().boots);
        let is_move_confirmed = self.addresses.is_move_confirmed();
        Location { directory, boots, addresses, proven, is_move_confirmed }
    }

    /// The credentials of this node for a handshake.
    pub fn handshake_identity(&self) -> handshake::Credentials {
        if let Err(why) = self.credentials.peer_secrets().reread() {
            self.log_limiter.warn(&format!("The former peer secrets stay in use: {why}"));
        }
        handshake::Credentials {
            cluster: self.config.cluster.clone(),
            founders: self.membership.founders().to_vec(),
            node: self.id,
            advertised: self.addresses.for_handshake(),
            greeting: self.core.greeting(),
            secrets: self.credentials.peer_secrets().list(),
        }
    }

    /// The longest valid frame of a peer: a full batch plus one proposal of the greatest length.
    pub fn frame_bytes_max(&self) -> usize {
        let limits = &self.server_info.limits;
        limits.request_bytes_max + limits.batch_bytes_max + FRAME_SLACK_BYTES
    }

    /// The proposal for a change of the members, by
    /// [`Replica::plan_change`](nodesync_raft::replica::Replica::plan_change).
    ///
    /// # Errors
    /// The change is impossible, or would do harm.
    pub fn plan_change(&self, change: &MemberChange) -> Result<Option<Bytes>, Unchangeable> {
        self.core.plan_change(change, &|id| self.addresses.of_founder(id))
    }

    /// Leaves a change of the members to the thread `sweep`, which proposes it. The request holds
    /// only for the present epoch, the version of the member list.
    pub fn request_change(&self, change: &MemberChange) {
        self.membership.queue_change(change, self.core.members().epoch());
        self.sweep.wake();
    }

    /// The proposal for the next requested change. `None` if that change is already made,
    /// impossible or outdated.
    pub fn take_requested_change(&self) -> Option<Bytes> {
        let (change, epoch) = self.membership.take_change()?;
        let proposal = self.plan_change(&change).ok()??;
        // Compare after planning. The proposal has the next epoch, so from here on the log decides.
        (self.core.members().epoch() == epoch).then_some(proposal)
    }
}
