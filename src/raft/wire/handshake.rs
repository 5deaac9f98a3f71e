//! The handshake of two peers, before the first frame.
//!
//! ```text
//!   dialer                                   acceptor
//!   Hello    version, name, members,     ──▶
//!            from, to, address,
//!            advertised, greeting, nonce
//!                                        ◀── Welcome  greeting, nonce, proofs or  Refused  reason
//!   Proof    proof                       ──▶
//!                                        ◀── Accepted                         or  Refused  reason
//! ```
//! A proof is an HMAC-SHA-256 (RFC 2104) under a secret over a role byte, the hello, and the
//! welcome without its proof: over all claims of both ends, and a nonce of each. The secret never
//! crosses the wire, a proof fits one handshake only, and the role byte keeps a proof from being
//! sent back to its origin. Without a secret the key is empty. The acceptor proves itself first.
//! Proofs are compared in constant time.
//!
//! A node may know several secrets. The acceptor proves each of them, and the dialer answers by one
//! that both know. A dialer of an older release reads only the proof of the first secret. So a
//! secret is replaced node by node: all must know the new one before any puts it first.
//!
//! A greeting (`replica/members/greeting.rs`) says which directory the node has. It is judged once
//! its sender has proved itself, so nobody without the password can make a node believe that its
//! directory is foreign or an old copy.
//!
//! The hello begins with the version of all that follows, handshake and frames. A node speaks a few
//! versions. It dials in its newest one and, if the peer does not know that, in the one before. So
//! nodes of two releases meet while a cluster is upgraded. (What they may say to each other beyond
//! greetings follows from the cluster's feature level, `types/level.rs`.)
//!
//! Each message is the magic byte, a tag, a length (u16) and a body. The magic byte begins neither
//! a line of text nor a RESP request, so the first byte tells a peer from a client.
//!
//! Left out: without TLS, frames behind the handshake are neither encrypted nor authenticated. An
//! attacker that can dial a node gets its proof and can try passwords on it offline, so the
//! password must be long and random.

mod credentials;
pub mod groups;
mod secret;
#[cfg(test)]
mod tests;

use bytes::BufMut;
use nodesync_base::codec::{ByteForm, Malformed, Reader, byte_form};
use nodesync_base::types::{Founding, Level, Members, NodeId};

use crate::replica::greeting::Objection;
use crate::replica::{Claim, Greeting};
pub use credentials::Credentials;
pub use secret::Secret;

/// The first byte of every handshake message.
pub const MAGIC_BYTE: u8 = 0xF5;

/// The newest version of the wire format, which covers frames and handshakes.
pub const VERSION: u8 = 5;

/// The oldest version that this program speaks: that of programs which know only the first feature
/// level. Greetings have neither members nor levels in it, and nodes advertise no address.
pub const OLDEST_VERSION: u8 = 4;

/// The first words of the refusal of a version, since [`OLDEST_VERSION`].
const OTHER_VERSION: &str = "it speaks wire format";

/// The longest body of a message, in bytes.
const BODY_LEN_MAX: usize = 32 << 10;

/// The longest reason of a refusal, in bytes.
const REASON_LEN_MAX: usize = 1000;

/// The length of magic byte, tag and length field, in bytes.
pub const HEAD_LEN: usize = 4;

type Nonce = [u8; 16];
type ProofBytes = [u8; 32];

/// One message of a handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
enum HandshakeMessage {
    Hello(Hello),
    Welcome { greeting: Greeting, nonce: Nonce, proofs: Vec<ProofBytes> },
    Proof { proof: ProofBytes },
    Accepted,
    Refused { kind: RefusalKind, reason: String },
}

/// The dialer's first message.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Hello {
    version: u8,
    /// The cluster's name.
    name: String,
    members: Vec<NodeId>,
    from: NodeId,
    to: NodeId,
    /// The address at which the dialer has found the acceptor.
    address: String,
    /// The address that the dialer names as its own; empty if that is the one that others dial.
    advertised: String,
    greeting: Greeting,
    nonce: Nonce,
}

/// The consequence of a refusal for the end that is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RefusalKind {
    /// None: it may try again.
    Other,
    /// Its directory is an older copy.
    RolledBack,
    /// It is no member any more.
    Removed,
}

byte_form!(enum RefusalKind { 0 Other, 1 RolledBack, 2 Removed });
byte_form!(enum Claim { 0 Nothing, 1 New, 2 All });

/// Why there is no link.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum HandshakeError {
    /// The other end has refused, for this reason.
    #[error("refused by the peer: {0}")]
    Refused(String),
    /// The other end, which has proved itself, has refused: this node's directory is an older copy.
    #[error("refused by the peer: {0}")]
    RolledBack(String),
    /// The other end, which has proved itself, has refused: this node is no member any more.
    #[error("refused by the peer: {0}")]
    Removed(String),
    /// The other end does not know the version of the wire format.
    #[error("refused by the peer: {0}")]
    OtherVersion(String),
    /// The two ends share no secret.
    #[error("the peer has another password, or peer secret")]
    OtherSecret,
    /// The other end is not the node that it should be.
    #[error("{0}")]
    Unsuitable(String),
    /// The other end's directory is not the one that it should be.
    #[error(transparent)]
    Objection(#[from] Objection),
    /// The other end does not speak this protocol.
    #[error("no handshake of a NodeSync peer: {0}")]
    Malformed(#[from] Malformed),
}

/// Length of the message that begins with `head`, its head included.
///
/// # Errors
/// If these are not the first bytes of a handshake message.
pub fn message_len(head: &[u8; HEAD_LEN]) -> Result<usize, HandshakeError> {
    let len = usize::from(u16::from_le_bytes([head[2], head[3]]));
    if head[0] != MAGIC_BYTE || len > BODY_LEN_MAX {
        return Err(Malformed("head").into());
    }
    Ok(HEAD_LEN + len)
}

/// The node that the sender of this hello says it is; `None` if that cannot be read. Nothing proves
/// it: it is for the log.
pub fn claimed_node(hello: &[u8]) -> Option<NodeId> {
    match HandshakeMessage::decode(hello, VERSION) {
        Ok(HandshakeMessage::Hello(hello)) => Some(hello.from),
        _ => None,
    }
}

/// The dialer's answer to a welcome.
#[derive(Debug)]
pub struct DialerProof {
    /// The bytes to send.
    pub message: Vec<u8>,
    /// The secret that both ends know.
    pub secret: Secret,
}

impl DialerProof {
    fn new(
        own: &Credentials,
        offered: &[ProofBytes],
        claims: [&[u8]; 2],
    ) -> Result<DialerProof, HandshakeError> {
        // The acceptor proves itself before the dialer does: a false node learns no proof to try
        // passwords on.
        let (secret, proof) = own.dialer_proof(offered, claims)?;
        Ok(DialerProof { message: HandshakeMessage::Proof { proof }.encode(VERSION), secret })
    }
}

/// The end that connects.
#[derive(Debug)]
pub struct Dialer {
    credentials: Credentials,
    version: u8,
    hello: Vec<u8>,
}

impl Dialer {
    /// Begins, in this version of the wire format: the state, and the bytes to send to the node
    /// `to` at `address`. `nonce` is fresh from the system's generator.
    pub fn hello(
        version: u8,
        credentials: Credentials,
        to: NodeId,
        address: String,
        nonce: Nonce,
    ) -> (Dialer, Vec<u8>) {
        let Credentials { cluster, founders: members, node, advertised, greeting, .. } =
            credentials.clone();
        let (name, from) = (cluster, node);
        let hello =
            Hello { version, name, members, from, to, address, advertised, greeting, nonce };
        let hello = HandshakeMessage::Hello(hello).encode(version);
        (Dialer { credentials, version, hello: hello.clone() }, hello)
    }

    /// Takes the answer; returns the peer's greeting and the proof to send.
    ///
    /// # Errors
    /// Refused, or the peer does not know the password.
    pub fn welcome(&self, answer: &[u8]) -> Result<(Greeting, DialerProof), HandshakeError> {
        let (greeting, nonce, proofs) = match HandshakeMessage::decode(answer, self.version)? {
            HandshakeMessage::Welcome { greeting, nonce, proofs } => (greeting, nonce, proofs),
            // Not proved yet, so it has no consequence, whatever it says.
            HandshakeMessage::Refused { reason, .. } if reason.starts_with(OTHER_VERSION) => {
                return Err(HandshakeError::OtherVersion(reason));
            }
            HandshakeMessage::Refused { reason, .. } => {
                return Err(HandshakeError::Refused(reason));
            }
            _ => return Err(Malformed("answer to hello").into()),
        };
        let claims = welcome_claims(&greeting, &nonce, self.version);
        Ok((greeting, DialerProof::new(&self.credentials, &proofs, [&self.hello, &claims])?))
    }

    /// Takes the answer to the proof, which comes from a peer that has proved itself.
    ///
    /// # Errors
    /// Refused.
    pub fn finish(answer: &[u8]) -> Result<(), HandshakeError> {
        match HandshakeMessage::decode(answer, VERSION)? {
            HandshakeMessage::Accepted => Ok(()),
            HandshakeMessage::Refused { kind: RefusalKind::RolledBack, reason } => {
                Err(HandshakeError::RolledBack(reason))
            }
            HandshakeMessage::Refused { kind: RefusalKind::Removed, reason } => {
                Err(HandshakeError::Removed(reason))
            }
            HandshakeMessage::Refused { reason, .. } => Err(HandshakeError::Refused(reason)),
            _ => Err(Malformed("answer to proof").into()),
        }
    }
}

/// The end that was connected to, after a good hello.
#[derive(Debug)]
pub struct Acceptor {
    credentials: Credentials,
    hello: Vec<u8>,
    /// The welcome without its proof.
    claims: Vec<u8>,
    from: NodeId,
    address: String,
    advertised: String,
    greeting: Greeting,
}

impl Acceptor {
    /// Takes a hello; returns the state and the bytes to send.
    ///
    /// # Errors
    /// The reason of a refusal, which names the dialer and what differs; [`refusal`] encodes it for
    /// the dialer.
    pub fn hello(
        credentials: Credentials,
        nonce: Nonce,
        hello: &[u8],
    ) -> Result<(Acceptor, Vec<u8>), HandshakeError> {
        let unsuitable = |reason: String| Err(HandshakeError::Unsuitable(reason));
        // Judged before the rest is decoded: a later version's hello may have another length.
        if let [MAGIC_BYTE, tag::HELLO, _, _, version, ..] = hello
            && !(OLDEST_VERSION..=VERSION).contains(version)
        {
            return unsuitable(format!(
                "{OTHER_VERSION} {version}, but this node speaks {OLDEST_VERSION} to {VERSION}: \
                 upgrade the older program"
            ));
        }
        let HandshakeMessage::Hello(decoded) = HandshakeMessage::decode(hello, VERSION)? else {
            return Err(Malformed("hello").into());
        };
        if let Some(reason) = mismatch(&decoded, &credentials) {
            return unsuitable(reason);
        }
        let version = decoded.version;
        let claims = welcome_claims(&credentials.greeting, &nonce, version);
        let mut proofs = credentials.acceptor_proofs([hello, &claims]);
        if !decoded.greeting.level_known.rules().reads_all_proofs {
            proofs.truncate(1);
        }
        let greeting = credentials.greeting.clone();
        let welcome = HandshakeMessage::Welcome { greeting, nonce, proofs }.encode(version);
        let Hello { from, address, advertised, greeting, .. } = decoded;
        let hello = hello.to_vec();
        Ok((Acceptor { credentials, hello, claims, from, address, advertised, greeting }, welcome))
    }

    /// Takes the proof, and returns its secret. [`accepted`] or [`refusal`] is the answer to send.
    ///
    /// # Errors
    /// The dialer does not know the password.
    pub fn proof(&self, proof: &[u8]) -> Result<Secret, HandshakeError> {
        self.credentials.secret_of_dialer(proof_in(proof)?, [&self.hello, &self.claims])
    }

    /// The node that has connected.
    pub fn peer(&self) -> NodeId {
        self.from
    }

    /// The address at which the peer has found this node.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The address that the peer names as its own; empty if that is the one that others dial.
    pub fn advertised(&self) -> &str {
        &self.advertised
    }

    /// The peer's directory; proved by [`Acceptor::proof`].
    pub fn greeting(&self) -> &Greeting {
        &self.greeting
    }
}

/// What makes the dialer no peer of this node, if anything does: a vote or an acknowledgement
/// counts in one cluster only.
fn mismatch(hello: &Hello, own: &Credentials) -> Option<String> {
    let Hello { name, members, from, to, .. } = hello;
    if *name != own.cluster {
        let (name, own) = (name.escape_debug(), own.cluster.escape_debug());
        Some(format!("{from} belongs to cluster \"{name}\", this node to \"{own}\""))
    } else if found_together(&hello.greeting, &own.greeting) && *members != own.founders {
        let (members, founders) = (list(members), list(&own.founders));
        Some(format!(
            "{from} is to found a cluster of {members}, and {} one of {founders}",
            own.node
        ))
    } else if *to != own.node {
        // The dialer's address list is wrong: this port belongs to another node.
        Some(format!("{from} looks for node {to}, but this is {}", own.node))
    } else if *from == own.node {
        Some(format!("it has this node's own id, {from}"))
    } else {
        None
    }
}

/// True if these two are about to found a cluster together, or have done so and nothing else. Then
/// they must agree who belongs to it. Later the log tells them.
fn found_together(one: &Greeting, other: &Greeting) -> bool {
    let are_founded = one.founding.is_some() && other.founding.is_some();
    !are_founded && one.members.epoch() == 0 && other.members.epoch() == 0
}

fn list(members: &[NodeId]) -> String {
    members.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ")
}

/// The message for a dialer that is accepted.
pub fn accepted() -> Vec<u8> {
    HandshakeMessage::Accepted.encode(VERSION)
}

/// The message for a dialer that is refused.
pub fn refusal(error: &HandshakeError) -> Vec<u8> {
    let mut reason = error.to_string();
    reason.truncate(reason.floor_char_boundary(REASON_LEN_MAX));
    let kind = match error {
        HandshakeError::Objection(Objection::RolledBack(_)) => RefusalKind::RolledBack,
        HandshakeError::Objection(Objection::Removed) => RefusalKind::Removed,
        _ => RefusalKind::Other,
    };
    HandshakeMessage::Refused { kind, reason }.encode(VERSION)
}

/// The proof in a dialer's second message. A dialer with another secret sends a refusal instead.
fn proof_in(message: &[u8]) -> Result<ProofBytes, HandshakeError> {
    match HandshakeMessage::decode(message, VERSION)? {
        HandshakeMessage::Proof { proof } => Ok(proof),
        HandshakeMessage::Refused { reason, .. } => Err(HandshakeError::Refused(reason)),
        _ => Err(Malformed("proof").into()),
    }
}

/// The proofs at the end of a welcome: at least one.
fn take_proofs(body: &mut Reader<'_>) -> Result<Vec<ProofBytes>, Malformed> {
    let mut proofs = vec![ProofBytes::take(body)?];
    while !body.rest().is_empty() {
        proofs.push(ProofBytes::take(body)?);
    }
    Ok(proofs)
}

/// The claims of a welcome, which its proof covers.
fn welcome_claims(greeting: &Greeting, nonce: &Nonce, version: u8) -> Vec<u8> {
    let mut claims = Vec::new();
    put_greeting(greeting, version, &mut claims);
    claims.put_slice(nonce);
    claims
}

mod tag {
    pub const HELLO: u8 = 1;
    pub const WELCOME: u8 = 2;
    pub const PROOF: u8 = 3;
    pub const ACCEPTED: u8 = 4;
    pub const REFUSED: u8 = 5;
    pub const CALLER_HELLO: u8 = 6;
    pub const CALLER_WELCOME: u8 = 7;
    pub const CLIENT_HELLO: u8 = 8;
}

impl HandshakeMessage {
    /// The version matters to greetings alone.
    fn encode(&self, version: u8) -> Vec<u8> {
        let mut body = Vec::new();
        let tag = match self {
            HandshakeMessage::Hello(hello) => {
                hello.encode(&mut body);
                tag::HELLO
            }
            HandshakeMessage::Welcome { greeting, nonce, proofs } => {
                body.put_slice(&welcome_claims(greeting, nonce, version));
                body.put_slice(proofs.as_flattened());
                tag::WELCOME
            }
            HandshakeMessage::Proof { proof } => {
                body.put_slice(proof);
                tag::PROOF
            }
            HandshakeMessage::Accepted => tag::ACCEPTED,
            HandshakeMessage::Refused { kind, reason } => {
                kind.put(&mut body);
                body.put_slice(reason.as_bytes());
                tag::REFUSED
            }
        };
        framed(tag, &body)
    }

    /// A hello names its version itself.
    fn decode(bytes: &[u8], version: u8) -> Result<HandshakeMessage, Malformed> {
        let mut reader = Reader::new(bytes);
        if reader.u8("magic")? != MAGIC_BYTE {
            return Err(Malformed("magic"));
        }
        let tag = reader.u8("tag")?;
        let len = reader.u16("length")?;
        let mut body = Reader::new(reader.take(len.into(), "body")?);
        reader.finish("message")?;
        let message = match tag {
            tag::HELLO => HandshakeMessage::Hello(Hello::decode(&mut body)?),
            tag::WELCOME => HandshakeMessage::Welcome {
                greeting: take_greeting(&mut body, version)?,
                nonce: Nonce::take(&mut body)?,
                proofs: take_proofs(&mut body)?,
            },
            tag::PROOF => HandshakeMessage::Proof { proof: ProofBytes::take(&mut body)? },
            tag::ACCEPTED => HandshakeMessage::Accepted,
            tag::REFUSED => HandshakeMessage::Refused {
                kind: RefusalKind::take(&mut body)?,
                reason: printable(body.take(body.rest().len(), "reason")?),
            },
            _ => return Err(Malformed("tag")),
        };
        body.finish("body")?;
        Ok(message)
    }
}

/// A message with this tag and body.
fn framed(tag: u8, body: &[u8]) -> Vec<u8> {
    let mut out = vec![MAGIC_BYTE, tag];
    out.put_u16_le(u16::try_from(body.len()).expect("bodies are bounded"));
    out.extend(body);
    out
}

impl Hello {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_u8(self.version);
        self.name.put(out);
        self.members.put(out);
        self.from.put(out);
        self.to.put(out);
        self.address.put(out);
        if self.version > OLDEST_VERSION {
            self.advertised.put(out);
        }
        put_greeting(&self.greeting, self.version, out);
        out.put_slice(&self.nonce);
    }

    fn decode(body: &mut Reader<'_>) -> Result<Hello, Malformed> {
        let version = body.u8("version")?;
        Ok(Hello {
            version,
            name: String::take(body)?,
            members: Vec::take(body)?,
            from: NodeId::take(body)?,
            to: NodeId::take(body)?,
            address: printable(body.bytes("address")?),
            advertised: match version {
                OLDEST_VERSION => String::new(),
                _ => printable(body.bytes("advertised address")?),
            },
            greeting: take_greeting(body, version)?,
            nonce: Nonce::take(body)?,
        })
    }
}

fn put_greeting(greeting: &Greeting, version: u8, out: &mut Vec<u8>) {
    Founding::encode(greeting.founding, out);
    out.put_u64_le(greeting.directory);
    greeting.boots.put(out);
    out.put_u64_le(greeting.last);
    greeting.claim.put(out);
    if version > OLDEST_VERSION {
        greeting.members.encode(out);
        out.put_u8(greeting.level_known.0);
        out.put_u8(greeting.level_max.0);
    }
}

fn take_greeting(body: &mut Reader<'_>, version: u8) -> Result<Greeting, Malformed> {
    let founding = Founding::decode(body)?;
    let directory = body.u64("directory")?;
    let boots = Vec::<u64>::take(body)?;
    // The last one is the process itself, and the list is in order: judging relies on both.
    if boots.is_empty() || !boots.is_sorted_by(|a, b| a < b) {
        return Err(Malformed("boots"));
    }
    let last = body.u64("last index")?;
    let claim = Claim::take(body)?;
    let mut greeting = Greeting { founding, directory, boots, last, claim, ..Greeting::default() };
    if version > OLDEST_VERSION {
        greeting.members = Members::decode(body)?;
        greeting.level_known = Level(body.u8("feature level")?);
        greeting.level_max = Level(body.u8("highest feature level")?);
    }
    Ok(greeting)
}

/// Text for a log, whose sender is not authenticated: no control characters.
fn printable(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).chars().filter(|c| !c.is_control()).collect()
}
