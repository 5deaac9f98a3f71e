//! The certificates and secrets with which this node authenticates itself and others.
//!
//! Their files can change while the node runs, so each new connection takes the current ones from
//! here. The thread `credentials` watches the files. If it cannot use a changed file, the node
//! keeps the former credentials, and INFO reports that difference.

use std::collections::BTreeMap;
use std::io;

use nodesync_base::types::Date;
use nodesync_client::tls::{Certificates, NotAfter, Tls, TlsRequirement};
use parking_lot::Mutex;

use super::peer_secrets::PeerSecrets;
use crate::config::Config;

/// The credentials in use.
pub struct NodeCredentials {
    certificates: Certificates,
    peers_use_tls: bool,
    peer_secrets: PeerSecrets,
    /// How the credentials in use differ from the settings, by a name for INFO: a changed file is
    /// unusable, or a former password still authenticates peers. No other lock is taken under this
    /// one.
    differences: Mutex<BTreeMap<String, String>>,
}

impl NodeCredentials {
    /// The credentials of a node that starts. Call it under the lock of the data directory.
    pub fn open(config: &Config, certificates: Certificates) -> NodeCredentials {
        NodeCredentials {
            certificates,
            peers_use_tls: config.tls.peers != TlsRequirement::No,
            peer_secrets: PeerSecrets::open(config),
            differences: Mutex::default(),
        }
    }

    /// The certificates for TLS.
    pub fn certificates(&self) -> &Certificates {
        &self.certificates
    }

    /// The secrets for handshakes between nodes.
    pub fn peer_secrets(&self) -> &PeerSecrets {
        &self.peer_secrets
    }

    /// The time at which this node's certificate chain expires, in seconds since 1970.
    pub fn certificate_expiry(&self) -> Option<i64> {
        let NotAfter { year, month, day, second } = self.certificates.expiry()?;
        Some(Date { year, month, day }.day_number() * 86_400 + second)
    }

    /// True if the other end has presented a certificate that is valid only for a server.
    pub fn is_server_only(&self, tls: &Tls) -> bool {
        self.certificates.is_server_only(tls.chain())
    }

    /// Begins TLS on an accepted connection.
    ///
    /// # Errors
    /// This node has no certificate.
    pub fn accept_tls(&self) -> io::Result<Tls> {
        let server = self.certificates.server();
        server.ok_or_else(|| io::Error::other("TLS needs --tls-cert-file")).and_then(Tls::accept)
    }

    /// Begins TLS on a connection to another node. `None` if nodes talk in clear text.
    ///
    /// # Errors
    /// `host` cannot be a name in a certificate.
    pub fn dial_peer_tls(&self, host: &str) -> io::Result<Option<Tls>> {
        if !self.peers_use_tls {
            return Ok(None);
        }
        let client = self.certificates.client();
        client.map(|config| Tls::dial(config, host)).transpose()
    }

    /// Begins TLS on a connection to the source of REPLICAOF.
    ///
    /// # Errors
    /// This node trusts no authority, or `host` cannot be a name in a certificate.
    pub fn dial_source_tls(&self, host: &str) -> io::Result<Tls> {
        let missing = || io::Error::other("tls-replication needs --tls-ca-cert-file");
        Tls::dial(self.certificates.client().ok_or_else(missing)?, host)
    }

    /// Records how the credentials in use differ from `setting`, or with `None` that they do not.
    /// Returns true if the text has changed.
    pub fn set_difference(&self, setting: &str, text: Option<String>) -> bool {
        let mut all = self.differences.lock();
        let former = all.remove(setting);
        all.extend(text.clone().map(|text| (setting.into(), text)));
        former != text
    }

    /// The settings from which the credentials in use differ, each with the reason.
    pub fn differences(&self) -> BTreeMap<String, String> {
        self.differences.lock().clone()
    }
}
