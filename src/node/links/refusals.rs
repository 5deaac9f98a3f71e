//! Remembers the peers whose handshake has just failed because of a wrong secret or certificate.
//! INFO reports them. Otherwise `nodesync status` could not tell them from nodes that are down.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};

use nodesync_raft::wire::handshake::HandshakeError;
use parking_lot::Mutex;

/// A refusal counts for this long. A node repeats a failed handshake much sooner.
const LIFETIME: Duration = Duration::from_secs(5);

/// The latest refusal at each address that this node dials: its cause, and its time.
#[derive(Default)]
pub struct HandshakeFailures(Mutex<BTreeMap<String, (&'static str, Instant)>>);

impl HandshakeFailures {
    /// Records the result of an attempt to connect.
    pub fn note<T>(&self, address: &str, result: &io::Result<T>) {
        let mut all = self.0.lock();
        all.retain(|_, (_, at)| at.elapsed() < LIFETIME);
        match result {
            // A TLS refusal may arrive as a mere connection reset, so errors without a known cause
            // keep the earlier record.
            Err(error) if error.kind() != ErrorKind::ConnectionRefused => {
                all.extend(cause(error).map(|cause| (address.into(), (cause, Instant::now()))));
            }
            _ => _ = all.remove(address),
        }
    }

    /// The refusals as a field of INFO: `ADDRESS=CAUSE,…`. The cause is `secret`, `certificate`
    /// (this node refuses the peer's) or `own_certificate` (the peer refuses this node's).
    pub fn field(&self) -> Option<String> {
        let all = self.0.lock();
        let recent = all.iter().filter(|(_, (_, at))| at.elapsed() < LIFETIME);
        let parts =
            Vec::from_iter(recent.map(|(address, (cause, _))| format!("{address}={cause}")));
        (!parts.is_empty()).then(|| parts.join(","))
    }
}

fn cause(error: &io::Error) -> Option<&'static str> {
    let inner = error.get_ref()?;
    if let Some(error) = inner.downcast_ref::<HandshakeError>() {
        return (*error == HandshakeError::OtherSecret).then_some("secret");
    }
    match inner.downcast_ref::<rustls::Error>() {
        Some(rustls::Error::AlertReceived(_)) => Some("own_certificate"),
        None | Some(rustls::Error::InvalidCertificate(_)) => {
            (error.kind() == ErrorKind::InvalidData).then_some("certificate")
        }
        Some(_) => None,
    }
}
