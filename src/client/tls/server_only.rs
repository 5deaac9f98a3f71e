//! Certificates without the key usage `clientAuth`, as public authorities issue them.
//!
//! A node presents its certificate also when it dials a peer. Peers and clients share one port, and
//! only the bytes after the TLS handshake tell them apart. So the handshake accepts a server's
//! certificate, and the node then asks `Certificates::is_server_only` before it serves a client.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

use super::chain::{Fields, contents};

/// The encoded object identifier 2.5.29.37 (RFC 5280 §4.2.1.12).
const EXTENDED_KEY_USAGE: &[u8] = &[0x06, 3, 0x55, 29, 37];

/// The content of the object identifier 1.3.6.1.5.5.7.3.2.
const CLIENT_AUTH: &[u8] = &[0x2B, 6, 1, 5, 5, 7, 3, 2];

const OBJECT_IDENTIFIER: u8 = 0x06;

/// True if the certificate lists its key usages, and `clientAuth` is not among them.
pub fn lacks_client_auth(certificate: &CertificateDer<'_>) -> bool {
    let lacks = |usages| contents(usages, OBJECT_IDENTIFIER).all(|it| it != CLIENT_AUTH);
    Fields::read(certificate).is_some_and(|it| it.extension(EXTENDED_KEY_USAGE).any(lacks))
}

/// Accepts the certificates of clients, and those that are only valid for servers.
#[derive(Debug)]
pub struct ClientOrPeer {
    pub clients: Arc<dyn ClientCertVerifier>,
    pub roots: RootCertStore,
    pub algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for ClientOrPeer {
    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match self.clients.verify_client_cert(own, between, now) {
            // `is_server_only` has the same condition, so it finds every chain that passes here.
            Err(_) if lacks_client_auth(own) || between.iter().any(lacks_client_auth) => {
                let (own, all) = (ParsedCertificate::try_from(own)?, self.algorithms.all);
                verify_server_cert_signed_by_trust_anchor(&own, &self.roots, between, now, all)?;
                Ok(ClientCertVerified::assertion())
            }
            verdict => verdict,
        }
    }

    fn client_auth_mandatory(&self) -> bool {
        self.clients.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.clients.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.clients.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.clients.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.clients.supported_verify_schemes()
    }
}
