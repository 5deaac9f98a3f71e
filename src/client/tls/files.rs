//! The files of TLS: a node's certificate and key, and the authorities that it trusts.

use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, ClientConfig, RootCertStore, ServerConfig};

use super::chain::{self, Fields, NotAfter};
use super::pem::{self, Content, Damage, Section};
use super::protocols::Protocols;
use super::server_only::{ClientOrPeer, lacks_client_auth};
use super::text::as_utf8;

impl fmt::Display for TlsRequirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            TlsRequirement::Yes => "yes",
            TlsRequirement::No => "no",
            TlsRequirement::Optional => "optional",
        })
    }
}

/// The files of one end of a connection. All are PEM (RFC 7468).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Files {
    /// The certificate that this end presents, and the intermediate certificates.
    pub certificate: Option<PathBuf>,
    /// The certificate's key.
    pub key: Option<PathBuf>,
    /// The certificate authorities that this end trusts.
    pub authorities: Option<PathBuf>,
    /// True if peers check the certificate with the same authorities.
    pub is_for_peers: bool,
}

/// Whether the other end must do something, such as present a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "server", derive(clap::ValueEnum))]
pub enum TlsRequirement {
    /// They must
    Yes,
    /// Not asked for
    No,
    /// They may, and a wrong certificate ends the connection
    Optional,
}

/// The reason why the files cannot be used. It names the file and never quotes it, because it may
/// be a key.
#[derive(Debug, thiserror::Error)]
pub enum TlsFileError {
    /// A file cannot be read.
    #[error("cannot read {0}: {1}")]
    File(PathBuf, io::Error),
    /// A file is damaged.
    #[error("cannot read {0}: {1}")]
    Damaged(PathBuf, Damage),
    /// A file has no certificate, but perhaps something else.
    #[error("there is no certificate in {0}{1}")]
    Empty(PathBuf, PemContent),
    /// A file has certificates in a form that is not supported here. Without this error they would
    /// be ignored.
    #[error("{0} holds {1}")]
    OtherForm(PathBuf, &'static str),
    /// `rustls` refuses the certificate with its key, or an authority.
    #[error("{0}: {1}")]
    Refused(PathBuf, rustls::Error),
    /// The key belongs to another certificate.
    #[error("{1} is not the key of {0}")]
    OtherKey(PathBuf, PathBuf),
    /// A file has no key, but perhaps something else.
    #[error("there is no key in {0}{1}")]
    NoKey(PathBuf, PemContent),
    /// The key is protected by a password.
    #[error("the key in {0} is encrypted: `openssl pkey -in FILE -out NEW` removes its password")]
    Encrypted(PathBuf),
    /// The key is damaged, or its algorithm is not supported.
    #[error("{0} is no key for TLS: it must be RSA (2048 bits or more), ECDSA or Ed25519")]
    OtherKind(PathBuf),
    /// The other end would refuse the certificate.
    #[error("{0}: {1}")]
    Worthless(PathBuf, &'static str),
    /// The authorities cannot be used to check certificates of clients.
    #[error("{0}: {1}")]
    Authorities(PathBuf, rustls::server::VerifierBuilderError),
}

/// What a file holds instead of the expected content.
#[derive(Debug)]
pub struct PemContent(Option<&'static str>);

impl PemContent {
    fn of(sections: &[Section]) -> PemContent {
        PemContent(sections.first().map(|section| match section.content {
            Content::Certificate | Content::OtherCertificates(_) => "a certificate",
            Content::Key | Content::EncryptedKey => "a private key",
            Content::Other(name) => name,
        }))
    }
}

impl fmt::Display for PemContent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |name| write!(f, ", but {name}"))
    }
}

/// The time and the length of a file. A changed file has another one.
pub type Stamp = Option<(SystemTime, u64)>;

/// The present stamp of a file; `None` if it is missing.
pub fn stamp(path: &Path) -> Stamp {
    let file = path.metadata().ok()?;
    Some((file.modified().ok()?, file.len()))
}

/// The checked content of the files.
#[derive(Clone)]
pub(super) struct Contents {
    pub own: Option<Arc<Own>>,
    pub roots: Option<Authorities>,
}

/// The rules of one end that do not come from its files.
#[derive(Clone, Copy)]
pub(super) struct Policy {
    /// Whether the other end must present a certificate.
    pub asks: TlsRequirement,
    /// True if a server's certificate will do for that.
    pub admits_peers: bool,
    pub protocols: Protocols,
}

/// The settings of `rustls` made from the files.
pub(super) struct Loaded {
    pub contents: Contents,
    /// For accepting connections. `None` without a certificate.
    pub server: Option<Arc<ServerConfig>>,
    /// For making connections. `None` without authorities.
    pub client: Option<Arc<ClientConfig>>,
    pub expiry: Option<NotAfter>,
}

impl Files {
    pub(super) fn stamps(&self) -> [Stamp; 3] {
        [&self.certificate, &self.key, &self.authorities].map(|path| stamp(path.as_ref()?))
    }

    pub(super) fn read(&self) -> Result<Contents, TlsFileError> {
        let roots = self.authorities.as_deref().map(Authorities::read).transpose()?;
        let trusted = roots.as_ref().map_or(&[][..], |roots| &roots.certificates);
        let own = match (&self.certificate, &self.key) {
            (Some(certificate), Some(key)) => Some(Own::read(certificate, key, trusted)?),
            _ => None,
        };
        if let (Some(own), Some(roots)) = (&own, &roots) {
            own.check(roots, self.is_for_peers)?;
        }
        Ok(Contents { own: own.map(Arc::new), roots })
    }
}

impl Loaded {
    pub fn new(contents: Contents, policy: Policy) -> Result<Loaded, TlsFileError> {
        let Policy { asks, admits_peers, protocols } = policy;
        let (own, roots) = (contents.own.as_deref(), contents.roots.as_ref());
        let trusted = roots.map_or(&[][..], |roots| &roots.certificates);
        let expiry = own.and_then(|own| chain::expiry(&own.chain, trusted));
        // Without authorities, no client is asked for a certificate.
        let verifier = match roots.filter(|_| own.is_some() && asks != TlsRequirement::No) {
            Some(roots) if admits_peers => Some(roots.verifier_with_peers(asks)?),
            Some(roots) => Some(roots.verifier(asks)?),
            None => None,
        };
        let server = own.map(|own| own.server(verifier, protocols)).transpose()?;
        let client = roots.map(|roots| roots.client(own, protocols)).transpose()?;
        Ok(Loaded { contents, server: server.map(Arc::new), client: client.map(Arc::new), expiry })
    }
}

/// The certificate that this end presents, with its key.
pub(super) struct Own {
    path: PathBuf,
    key_path: PathBuf,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

impl Own {
    /// Reads both files. `trusted` may supply missing intermediate certificates.
    fn read(
        certificate: &Path,
        key: &Path,
        trusted: &[CertificateDer<'static>],
    ) -> Result<Own, TlsFileError> {
        let given = certificates(certificate)?;
        let (path, key_path) = (certificate.to_owned(), key.to_owned());
        let key = private_key(key)?;
        let signing = provider().key_provider.load_private_key(key.clone_key());
        // The error of `rustls` may quote parts of the key.
        let signing = signing.map_err(|_| TlsFileError::OtherKind(key_path.clone()))?;
        let Some(public_key) = signing.public_key() else {
            return Err(TlsFileError::OtherKind(key_path));
        };
        let Some(chain) = chain::complete(&public_key, given, trusted) else {
            return Err(TlsFileError::OtherKey(path, key_path));
        };
        if Fields::read(&chain[0]).is_some_and(|fields| fields.is_v1) {
            return Err(TlsFileError::Worthless(path, VERSION_1));
        }
        Ok(Own { path, key_path, chain, key })
    }

    fn refused(&self) -> impl Fn(rustls::Error) -> TlsFileError {
        |error| match error {
            rustls::Error::InconsistentKeys(_) => {
                TlsFileError::OtherKey(self.path.clone(), self.key_path.clone())
            }
            error => TlsFileError::Refused(self.path.clone(), error),
        }
    }

    /// Verifies the certificate as the other end of a connection does, but for its host names.
    fn verify(&self, roots: &Authorities) -> Result<(), rustls::Error> {
        let (own, between) = self.chain.split_first().expect("a file without any is refused");
        let (own, now) = (ParsedCertificate::try_from(own)?, UnixTime::now());
        let algorithms = provider().signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&own, &roots.roots, between, now, algorithms)
    }

    /// Checks that the certificate is valid now and, for peers, signed by the authorities.
    fn check(&self, roots: &Authorities, is_for_peers: bool) -> Result<(), TlsFileError> {
        match self.verify(roots) {
            Err(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer))
                if !is_for_peers =>
            {
                Ok(())
            }
            Err(error) => match worthless(&error) {
                Some(why) => Err(TlsFileError::Worthless(self.path.clone(), why)),
                None => Ok(()),
            },
            Ok(()) => Ok(()),
        }
    }

    /// Checks that peers which dial `host` can accept this certificate in place of `former`. A
    /// start is not as strict: it has no other certificate to fall back on.
    pub fn check_renewal(
        &self,
        former: &Own,
        roots: &Authorities,
        host: Option<&str>,
    ) -> Result<(), String> {
        let why = match (self.verify(roots), host) {
            (Err(rustls::Error::InvalidCertificate(error)), _) => match error {
                CertificateError::InvalidPurpose
                | CertificateError::InvalidPurposeContext { .. } => {
                    "the extendedKeyUsage of the certificate lacks serverAuth".into()
                }
                // Its authority has only the name of a trusted one.
                CertificateError::BadSignature => OTHER_AUTHORITY.into(),
                error => format!("peers would refuse the certificate: {error}"),
            },
            (Err(error), _) => error.to_string(),
            (Ok(()), Some(host)) if former.names(host) && !self.names(host) => {
                format!("the certificate lacks the name {host}, by which peers reach this node")
            }
            (Ok(()), _) => return Ok(()),
        };
        Err(format!("{}: {why}", self.path.display()))
    }

    fn names(&self, host: &str) -> bool {
        let parsed = (ParsedCertificate::try_from(&self.chain[0]), ServerName::try_from(host));
        matches!(parsed, (Ok(own), Ok(host)) if verify_server_name(&own, &host).is_ok())
    }

    /// True if the chain may not be valid for a client.
    pub fn lacks_client_auth(&self) -> bool {
        self.chain.iter().any(lacks_client_auth)
    }

    /// The settings for accepting connections.
    fn server(
        &self,
        verifier: Option<Arc<dyn ClientCertVerifier>>,
        protocols: Protocols,
    ) -> Result<ServerConfig, TlsFileError> {
        let builder = ServerConfig::builder_with_provider(provider());
        let builder =
            builder.with_protocol_versions(&protocols.versions()).map_err(self.refused())?;
        let builder = match verifier {
            Some(verifier) => builder.with_client_cert_verifier(verifier),
            None => builder.with_no_client_auth(),
        };
        builder.with_single_cert(self.chain.clone(), self.key.clone_key()).map_err(self.refused())
    }
}

const OTHER_AUTHORITY: &str = "no authority in --tls-ca-cert-file has signed the certificate";

const VERSION_1: &str = "the certificate is of X.509 version 1, which names no hosts: sign it with \
     extensions (`openssl x509 -req -extfile FILE`, with a subjectAltName)";

/// Why every other end would refuse a certificate, in words that do not change with the time.
pub(super) fn worthless(error: &rustls::Error) -> Option<&'static str> {
    let rustls::Error::InvalidCertificate(error) = error else { return None };
    match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            Some("the certificate has expired")
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            Some("the certificate is not valid yet")
        }
        CertificateError::UnknownIssuer => Some(OTHER_AUTHORITY),
        // `rustls` has no variant for this error of `webpki`.
        CertificateError::Other(other) if format!("{other:?}").contains("CertVersion") => {
            Some(VERSION_1)
        }
        _ => None,
    }
}

/// The authorities that this end trusts.
#[derive(Clone)]
pub(super) struct Authorities {
    path: PathBuf,
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
}

impl Authorities {
    fn read(path: &Path) -> Result<Authorities, TlsFileError> {
        let (certificates, mut roots) = (certificates(path)?, RootCertStore::empty());
        for certificate in &certificates {
            let added = roots.add(certificate.clone());
            added.map_err(|error| TlsFileError::Refused(path.to_owned(), error))?;
        }
        Ok(Authorities { path: path.to_owned(), certificates, roots })
    }

    /// These authorities and the `others`.
    pub fn with(&self, others: &Authorities) -> Authorities {
        let mut both = self.clone();
        for other in others.certificates.iter().filter(|it| !self.certificates.contains(it)) {
            both.roots.add(other.clone()).expect("it was added to the others");
            both.certificates.push(other.clone());
        }
        both
    }

    /// True if these authorities accept the chain from a client.
    pub fn accept_client(&self, chain: &[CertificateDer<'_>]) -> bool {
        let (Ok(verifier), [own, between @ ..]) = (self.verifier(TlsRequirement::Yes), chain)
        else {
            return false;
        };
        verifier.verify_client_cert(own, between, UnixTime::now()).is_ok()
    }

    /// Checks the certificates of clients and of peers.
    fn verifier_with_peers(
        &self,
        asks: TlsRequirement,
    ) -> Result<Arc<dyn ClientCertVerifier>, TlsFileError> {
        let (clients, roots) = (self.verifier(asks)?, self.roots.clone());
        let algorithms = provider().signature_verification_algorithms;
        Ok(Arc::new(ClientOrPeer { clients, roots, algorithms }))
    }

    /// Checks the certificates of clients.
    fn verifier(&self, asks: TlsRequirement) -> Result<Arc<dyn ClientCertVerifier>, TlsFileError> {
        let roots = Arc::new(self.roots.clone());
        let builder = WebPkiClientVerifier::builder_with_provider(roots, provider());
        let builder =
            if asks == TlsRequirement::Yes { builder } else { builder.allow_unauthenticated() };
        builder.build().map_err(|error| TlsFileError::Authorities(self.path.clone(), error))
    }

    /// The settings for making connections, with a client certificate if there is one.
    fn client(
        &self,
        own: Option<&Own>,
        protocols: Protocols,
    ) -> Result<ClientConfig, TlsFileError> {
        let builder = ClientConfig::builder_with_provider(provider());
        let builder = builder.with_protocol_versions(&protocols.versions());
        let builder = builder.map_err(|error| TlsFileError::Refused(self.path.clone(), error))?;
        let builder = builder.with_root_certificates(self.roots.clone());
        let Some(own) = own else { return Ok(builder.with_no_client_auth()) };
        builder.with_client_auth_cert(own.chain.clone(), own.key.clone_key()).map_err(own.refused())
    }
}

/// The cryptography: the crate `ring`.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, and builds with gcc alone")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

fn sections(path: &Path) -> Result<Vec<Section>, TlsFileError> {
    let bytes = fs::read(path).map_err(|error| TlsFileError::File(path.to_owned(), error))?;
    pem::sections(&as_utf8(bytes)).map_err(|damage| TlsFileError::Damaged(path.to_owned(), damage))
}

/// All certificates of a file. Any that cannot be read is an error.
fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
    let (sections, mut found) = (sections(path)?, Vec::new());
    for section in &sections {
        match section.content {
            Content::Certificate => found.push(section.certificate()),
            Content::OtherCertificates(form) => {
                return Err(TlsFileError::OtherForm(path.to_owned(), form));
            }
            _ => {}
        }
    }
    if found.is_empty() {
        return Err(TlsFileError::Empty(path.to_owned(), PemContent::of(&sections)));
    }
    let found: Result<_, Damage> = found.into_iter().collect();
    found.map_err(|damage| TlsFileError::Damaged(path.to_owned(), damage))
}

/// The first key of a file.
fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsFileError> {
    let sections = sections(path)?;
    let first = |content| sections.iter().find(|section| section.content == content);
    match (first(Content::Key), first(Content::EncryptedKey)) {
        (Some(key), _) => {
            key.key().map_err(|damage| TlsFileError::Damaged(path.to_owned(), damage))
        }
        (None, Some(_)) => Err(TlsFileError::Encrypted(path.to_owned())),
        (None, None) => Err(TlsFileError::NoKey(path.to_owned(), PemContent::of(&sections))),
    }
}
