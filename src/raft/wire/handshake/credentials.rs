//! Who a node says it is in a handshake, and the secrets that prove it.

use std::fmt;

use nodesync_base::types::NodeId;

use super::{HandshakeError, ProofBytes, Secret};
use crate::replica::Greeting;

/// The most secrets that an acceptor proves. It limits the length of a welcome.
const PROOFS_MAX: usize = 64;

/// The first byte under each end's proofs.
const DIALER: u8 = 1;
const ACCEPTOR: u8 = 2;

/// The hello, and the welcome without its proofs.
type Claims<'a> = [&'a [u8]; 2];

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
    /// The secrets that this node knows. Both ends must share one, which is empty if the nodes have
    /// no password. With a dialer before feature level 11, it must be the acceptor's first.
    pub secrets: Vec<Secret>,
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
    /// The proofs of an acceptor, one for each secret.
    pub(super) fn acceptor_proofs(&self, claims: Claims<'_>) -> Vec<ProofBytes> {
        self.secrets.iter().take(PROOFS_MAX).map(|secret| proof(secret, ACCEPTOR, claims)).collect()
    }

    /// The dialer's first secret that the acceptor has proved, and the dialer's proof of it.
    pub(super) fn dialer_proof(
        &self,
        offered: &[ProofBytes],
        claims: Claims<'_>,
    ) -> Result<(Secret, ProofBytes), HandshakeError> {
        let secret = self.secret_of(offered, ACCEPTOR, claims)?;
        Ok((secret, proof(&secret, DIALER, claims)))
    }

    /// The secret that a dialer has proved.
    pub(super) fn secret_of_dialer(
        &self,
        proof: ProofBytes,
        claims: Claims<'_>,
    ) -> Result<Secret, HandshakeError> {
        self.secret_of(&[proof], DIALER, claims)
    }

    fn secret_of(
        &self,
        proofs: &[ProofBytes],
        role: u8,
        claims: Claims<'_>,
    ) -> Result<Secret, HandshakeError> {
        let is_proved = |secret: &&Secret| {
            let right = proof(secret, role, claims);
            proofs.iter().any(|proof| are_equal(proof, &right))
        };
        self.secrets.iter().find(is_proved).copied().ok_or(HandshakeError::OtherSecret)
    }
}

/// The proof of one end under a secret.
fn proof(secret: &Secret, role: u8, claims: Claims<'_>) -> ProofBytes {
    let mut message = vec![role];
    // Both are behind their lengths, so no byte can move from one to the other.
    for part in claims {
        message.extend((part.len() as u64).to_le_bytes());
        message.extend(part);
    }
    secret.sign(&message)
}

/// Compares without an early exit: the time must not tell how many leading bytes are right.
fn are_equal(one: &ProofBytes, other: &ProofBytes) -> bool {
    one.iter().zip(other).fold(0, |sum, (one, other)| std::hint::black_box(sum | (one ^ other)))
        == 0
}
