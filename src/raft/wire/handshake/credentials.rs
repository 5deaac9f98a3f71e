//! Who a node says it is in a handshake, and the secrets that prove it.

use std::fmt;

use hmac::{Hmac, KeyInit, Mac};
use nodesync_base::types::NodeId;
use sha2::Sha256;

use super::{ACCEPTOR, ProofBytes};
use crate::replica::Greeting;

/// The credentials that one end presents and proves.
#[derive(Clone)]
pub struct Credentials {
    /// The cluster's name.
    pub cluster: String,
    /// The members that it was founded with, ascending.
    pub founders: Vec<NodeId>,
    /// This node.
    pub node: NodeId,
    /// The address at which clients reach it, if that is not the one that peers dial; else empty.
    pub advertised: String,
    /// Its directory.
    pub greeting: Greeting,
    /// The secrets that this node knows. Both ends must know the first one of the acceptor, which
    /// is empty if the nodes have no password.
    pub secrets: Vec<Vec<u8>>,
}

impl fmt::Debug for Credentials {
    /// Without the secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Credentials { cluster, node, greeting, .. } = self;
        f.debug_struct("Credentials")
            .field("cluster", cluster)
            .field("node", node)
            .field("greeting", greeting)
            .finish_non_exhaustive()
    }
}

impl Credentials {
    /// The first secret, by which an acceptor proves itself.
    pub(super) fn own_secret(&self) -> &[u8] {
        self.secrets.first().map_or(&[], Vec::as_slice)
    }

    /// The secret by which `proof` was made, if this node knows it.
    pub(super) fn secret_of(&self, proof: &ProofBytes, claims: [&[u8]; 2]) -> Option<&[u8]> {
        let is_right = |secret: &&[u8]| mac(secret, ACCEPTOR, claims).verify_slice(proof).is_ok();
        self.secrets.iter().map(Vec::as_slice).find(is_right)
    }
}

/// The proof of one end under a secret, over the hello and the claims of the welcome.
pub(super) fn mac(secret: &[u8], role: u8, claims: [&[u8]; 2]) -> Hmac<Sha256> {
    let mut mac = Hmac::<Sha256>::new_from_slice(secret).expect("HMAC takes keys of any length");
    mac.update(&[role]);
    // Both are behind their lengths, so no byte can move from one to the other.
    for part in claims {
        mac.update(&(part.len() as u64).to_le_bytes());
        mac.update(part);
    }
    mac
}
