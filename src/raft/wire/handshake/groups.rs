//! The handshake before calls between groups. It has the four messages of the peers' handshake, and
//! the same proofs. But it claims nothing beside the cluster's name: each call names its group.

use bytes::BufMut;
use hmac::Mac;
use nodesync_base::codec::{ByteForm, Malformed, Reader, put_bytes};

use super::credentials::mac;
use super::{
    ACCEPTOR, Credentials, DIALER, HandshakeError, HandshakeMessage, MAGIC_BYTE, Nonce, ProofBytes,
    VERSION, framed, printable, proof_in, tag,
};

/// The version of this handshake, and of the calls behind it.
const CALLS_VERSION: u8 = 1;

/// True if a first message comes from a node that wants to make calls.
pub fn is_hello(message: &[u8]) -> bool {
    message.starts_with(&[MAGIC_BYTE, tag::CALLER_HELLO])
}

/// The dialer's first message. `nonce` is fresh from the system's generator.
pub fn hello(credentials: &Credentials, nonce: Nonce) -> Vec<u8> {
    let mut body = vec![CALLS_VERSION];
    put_bytes(&mut body, credentials.cluster.as_bytes());
    body.put_slice(&nonce);
    framed(tag::CALLER_HELLO, &body)
}

/// The acceptor's answer to a hello.
///
/// # Errors
/// The dialer belongs to another cluster, or speaks another version.
pub fn welcome(own: &Credentials, hello: &[u8], nonce: Nonce) -> Result<Vec<u8>, HandshakeError> {
    let mut body = body_of(hello, tag::CALLER_HELLO)?;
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
    let proof = mac(own.own_secret(), ACCEPTOR, [hello, &nonce]).finalize().into_bytes();
    Ok(framed(tag::CALLER_WELCOME, &[&nonce[..], &proof].concat()))
}

/// The dialer's answer to a welcome. [`Dialer::finish`](super::Dialer::finish) takes the next one.
///
/// # Errors
/// Refused, or the acceptor does not know the secret.
pub fn proof(own: &Credentials, hello: &[u8], welcome: &[u8]) -> Result<Vec<u8>, HandshakeError> {
    if let Ok(HandshakeMessage::Refused { reason, .. }) = HandshakeMessage::decode(welcome, VERSION)
    {
        return Err(HandshakeError::Refused(reason));
    }
    let mut body = body_of(welcome, tag::CALLER_WELCOME)?;
    let (nonce, proof) = (Nonce::take(&mut body)?, ProofBytes::take(&mut body)?);
    let secret = own.secret_of(&proof, [hello, &nonce]).ok_or_else(other_secret)?;
    let proof = mac(secret, DIALER, [hello, &nonce]).finalize().into_bytes().into();
    Ok(HandshakeMessage::Proof { proof }.encode(VERSION))
}

/// Judges the dialer's proof, at the acceptor that has welcomed it with this nonce.
///
/// # Errors
/// The dialer does not know the secret.
pub fn check(
    own: &Credentials,
    hello: &[u8],
    nonce: Nonce,
    proof: &[u8],
) -> Result<(), HandshakeError> {
    let proof = proof_in(proof)?;
    mac(own.own_secret(), DIALER, [hello, &nonce]).verify_slice(&proof).map_err(|_| other_secret())
}

fn other_secret() -> HandshakeError {
    HandshakeError::Unsuitable("it has another password, or peer secret".into())
}

fn body_of(message: &[u8], tag: u8) -> Result<Reader<'_>, Malformed> {
    match message {
        [MAGIC_BYTE, found, _, _, body @ ..] if *found == tag => Ok(Reader::new(body)),
        _ => Err(Malformed("tag")),
    }
}
