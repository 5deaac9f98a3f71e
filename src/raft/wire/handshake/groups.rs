//! The handshake before calls between groups. It has the four messages of the peers' handshake, and
//! the same proofs. But it claims nothing beside the cluster's name: each call names its group.
//!
//! A node that is no member yet uses it too, if its certificate is not valid for a client.

use bytes::BufMut;
use nodesync_base::codec::{ByteForm, Malformed, Reader, put_bytes};

use super::{
    Credentials, DialerProof, HandshakeError, HandshakeMessage, MAGIC_BYTE, Nonce, Secret, VERSION,
    framed, printable, proof_in, tag, take_proofs,
};

/// The version of this handshake, and of the calls behind it.
const CALLS_VERSION: u8 = 1;

/// What the dialer sends after the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Calls between groups.
    Calls,
    /// The commands of a client, which logs in like any other.
    Commands,
}

/// The purpose that a first message states; `None` if it is no hello of this handshake.
pub fn purpose(message: &[u8]) -> Option<Purpose> {
    match message {
        [MAGIC_BYTE, tag::CALLER_HELLO, ..] => Some(Purpose::Calls),
        [MAGIC_BYTE, tag::CLIENT_HELLO, ..] => Some(Purpose::Commands),
        _ => None,
    }
}

impl Purpose {
    fn tag(self) -> u8 {
        match self {
            Purpose::Calls => tag::CALLER_HELLO,
            Purpose::Commands => tag::CLIENT_HELLO,
        }
    }
}

/// The dialer's first message. `nonce` is fresh from the system's generator.
pub fn hello(credentials: &Credentials, purpose: Purpose, nonce: Nonce) -> Vec<u8> {
    let mut body = vec![CALLS_VERSION];
    put_bytes(&mut body, credentials.cluster.as_bytes());
    body.put_slice(&nonce);
    framed(purpose.tag(), &body)
}

/// The acceptor's answer to a hello.
///
/// # Errors
/// The dialer belongs to another cluster, or speaks another version.
pub fn welcome(own: &Credentials, hello: &[u8], nonce: Nonce) -> Result<Vec<u8>, HandshakeError> {
    let mut body = body_of(hello, purpose(hello).ok_or(Malformed("tag"))?.tag())?;
    let version = body.u8("version")?;
    if version != CALLS_VERSION {
        let reason = format!("it makes calls of version {version}, this node of {CALLS_VERSION}");
        return Err(HandshakeError::Unsuitable(reason));
    }
    let name = body.bytes("name")?;
    if name != own.cluster.as_bytes() {
        let (name, own) = (printable(name), own.cluster.escape_debug());
        // Both ends log this.
        let reason = format!("the caller has --cluster \"{name}\", the called node \"{own}\"");
        return Err(HandshakeError::Unsuitable(reason));
    }
    // Older releases ignore the bytes after the first proof.
    let proofs = own.acceptor_proofs([hello, &nonce]);
    Ok(framed(tag::CALLER_WELCOME, &[&nonce, proofs.as_flattened()].concat()))
}

/// The dialer's answer to a welcome. [`Dialer::finish`](super::Dialer::finish) takes the next one.
///
/// # Errors
/// Refused, or the acceptor does not know the secret.
pub fn proof(
    own: &Credentials,
    hello: &[u8],
    welcome: &[u8],
) -> Result<DialerProof, HandshakeError> {
    if let Ok(HandshakeMessage::Refused { reason, .. }) = HandshakeMessage::decode(welcome, VERSION)
    {
        return Err(HandshakeError::Refused(reason));
    }
    let mut body = body_of(welcome, tag::CALLER_WELCOME)?;
    let (nonce, proofs) = (Nonce::take(&mut body)?, take_proofs(&mut body)?);
    DialerProof::new(own, &proofs, [hello, &nonce])
}

/// Judges the dialer's proof, at the acceptor that has welcomed it with this nonce. Returns the
/// secret that it proves.
///
/// # Errors
/// The dialer does not know the secret.
pub fn check(
    own: &Credentials,
    hello: &[u8],
    nonce: Nonce,
    proof: &[u8],
) -> Result<Secret, HandshakeError> {
    own.secret_of_dialer(proof_in(proof)?, [hello, &nonce])
}

fn body_of(message: &[u8], tag: u8) -> Result<Reader<'_>, Malformed> {
    match message {
        [MAGIC_BYTE, found, _, _, body @ ..] if *found == tag => Ok(Reader::new(body)),
        _ => Err(Malformed("tag")),
    }
}
