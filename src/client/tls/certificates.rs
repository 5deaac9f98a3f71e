//! The files of TLS: a node's certificate and key, and the authorities that it trusts.
//!
//! [`Certificates`] checks the files when a connection begins, at most once a second. If they have
//! changed, new connections use the new ones, and old connections continue. If the new files cannot
//! be used, the node logs why and keeps the old certificates.

use std::fmt;
use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, ClientConfig, RootCertStore, ServerConfig};

use super::chain::{self, Fields, NotAfter};
use super::pem::{self, Content, Damage, Section};
use super::protocols::Protocols;
use super::text::as_utf8;

/// The shortest time between two checks of the files.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

impl fmt::Display for Demand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Demand::Yes => "yes",
            Demand::No => "no",
            Demand::Optional => "optional",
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
pub enum Demand {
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
pub enum Unfit {
    /// A file cannot be read.
    #[error("cannot read {0}: {1}")]
    File(PathBuf, io::Error),
    /// A file is damaged.
    #[error("cannot read {0}: {1}")]
    Damaged(PathBuf, Damage),
    /// A file has no certificate, but perhaps something else.
    #[error("there is no certificate in {0}{1}")]
    Empty(PathBuf, Instead),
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
    NoKey(PathBuf, Instead),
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
pub struct Instead(Option<&'static str>);

impl Instead {
    fn of(sections: &[Section]) -> Instead {
        Instead(sections.first().map(|section| match section.content {
            Content::Certificate | Content::OtherCertificates(_) => "a certificate",
            Content::Key | Content::EncryptedKey => "a private key",
            Content::Other(name) => name,
        }))
    }
}

impl fmt::Display for Instead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |name| write!(f, ", but {name}"))
    }
}

/// The settings of `rustls` made from the files.
#[derive(Clone, Debug)]
struct Loaded {
    /// For accepting connections. `None` without a certificate.
    server: Option<Arc<ServerConfig>>,
    /// For making connections. `None` without authorities.
    client: Option<Arc<ClientConfig>>,
    expiry: Option<NotAfter>,
}

/// The time and the length of a file. A changed file has another one.
pub type Stamp = Option<(SystemTime, u64)>;

/// The present stamp of a file; `None` if it is missing.
pub fn stamp(path: &Path) -> Stamp {
    let file = path.metadata().ok()?;
    Some((file.modified().ok()?, file.len()))
}

#[derive(Debug)]
struct State {
    loaded: Loaded,
    stamps: [Stamp; 3],
    looked_at: Instant,
}

/// The certificates of a node or a tool.
#[derive(Debug)]
pub struct Certificates {
    files: Files,
    asks: Demand,
    protocols: Protocols,
    state: Mutex<State>,
}

impl Certificates {
    /// Reads the files.
    ///
    /// # Errors
    /// One of the files cannot be used.
    pub fn load(files: Files, asks: Demand) -> Result<Certificates, Unfit> {
        Certificates::load_for(files, asks, Protocols::Both)
    }

    /// Reads the files, for these versions of TLS.
    ///
    /// # Errors
    /// One of the files cannot be used.
    pub fn load_for(
        files: Files,
        asks: Demand,
        protocols: Protocols,
    ) -> Result<Certificates, Unfit> {
        let stamps = files.stamps();
        let loaded = files.load(asks, protocols)?;
        let state = Mutex::new(State { loaded, stamps, looked_at: Instant::now() });
        Ok(Certificates { files, asks, protocols, state })
    }

    /// Loads the files again if they have changed. Call it when a connection begins. `None` if
    /// nothing has changed, or if the last check was less than a second ago.
    pub fn refresh(&self) -> Option<Result<(), Unfit>> {
        let mut state = self.state.lock();
        if state.looked_at.elapsed() < LOOK_INTERVAL {
            return None;
        }
        state.looked_at = Instant::now();
        let stamps = self.files.stamps();
        if stamps == state.stamps {
            return None;
        }
        // Remember also bad files, so that the mistake is logged once.
        state.stamps = stamps;
        Some(self.files.load(self.asks, self.protocols).map(|loaded| state.loaded = loaded))
    }

    /// The settings for accepting connections. `None` without a certificate.
    pub fn server(&self) -> Option<Arc<ServerConfig>> {
        self.state.lock().loaded.server.clone()
    }

    /// The earliest expiry of the certificate and its authorities. `None` without a certificate.
    pub fn expiry(&self) -> Option<NotAfter> {
        self.state.lock().loaded.expiry
    }

    /// The settings for making connections. `None` without authorities.
    pub fn client(&self) -> Option<Arc<ClientConfig>> {
        self.state.lock().loaded.client.clone()
    }
}

impl Files {
    fn stamps(&self) -> [Stamp; 3] {
        [&self.certificate, &self.key, &self.authorities].map(|path| stamp(path.as_ref()?))
    }

    fn load(&self, asks: Demand, protocols: Protocols) -> Result<Loaded, Unfit> {
        let roots = self.authorities.as_deref().map(Authorities::read).transpose()?;
        let trusted = roots.as_ref().map_or(&[][..], |roots| &roots.certificates);
        let own = match (&self.certificate, &self.key) {
            (Some(certificate), Some(key)) => Some(Own::read(certificate, key, trusted)?),
            _ => None,
        };
        let expiry = own.as_ref().and_then(|own| chain::expiry(&own.chain, trusted));
        let server =
            own.as_ref().map(|own| own.server(roots.as_ref(), asks, protocols)).transpose()?;
        if let (Some(own), Some(roots)) = (&own, &roots) {
            own.check(roots, self.is_for_peers)?;
        }
        let client = roots.map(|roots| roots.client(own, protocols)).transpose()?;
        Ok(Loaded { server: server.map(Arc::new), client: client.map(Arc::new), expiry })
    }
}

/// The certificate that this end presents, with its key.
struct Own {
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
    ) -> Result<Own, Unfit> {
        let given = certificates(certificate)?;
        let (path, key_path) = (certificate.to_owned(), key.to_owned());
        let key = private_key(key)?;
        let signing = provider().key_provider.load_private_key(key.clone_key());
        // The error of `rustls` may quote parts of the key.
        let signing = signing.map_err(|_| Unfit::OtherKind(key_path.clone()))?;
        let Some(public_key) = signing.public_key() else { return Err(Unfit::OtherKind(key_path)) };
        let Some(chain) = chain::complete(&public_key, given, trusted) else {
            return Err(Unfit::OtherKey(path, key_path));
        };
        if Fields::read(&chain[0]).is_some_and(|fields| fields.is_v1) {
            return Err(Unfit::Worthless(path, VERSION_1));
        }
        Ok(Own { path, key_path, chain, key })
    }

    fn refused(&self) -> impl Fn(rustls::Error) -> Unfit {
        |error| match error {
            rustls::Error::InconsistentKeys(_) => {
                Unfit::OtherKey(self.path.clone(), self.key_path.clone())
            }
            error => Unfit::Refused(self.path.clone(), error),
        }
    }

    /// Checks that the certificate is valid now and, for peers, signed by the authorities. Only the
    /// other end can check the host names.
    fn check(&self, roots: &Authorities, is_for_peers: bool) -> Result<(), Unfit> {
        let builder =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots.roots.clone()), provider());
        let verifier = builder.build();
        let verifier = verifier.map_err(|error| Unfit::Authorities(roots.path.clone(), error))?;
        let any = ServerName::IpAddress(Ipv4Addr::UNSPECIFIED.into());
        let (own, between) = self.chain.split_first().expect("a file without any is refused");
        match verifier.verify_server_cert(own, between, &any, &[], UnixTime::now()) {
            Err(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer))
                if !is_for_peers =>
            {
                Ok(())
            }
            Err(error) => match worthless(&error) {
                Some(why) => Err(Unfit::Worthless(self.path.clone(), why)),
                None => Ok(()),
            },
            Ok(_) => Ok(()),
        }
    }

    /// The settings for accepting connections. Without authorities, no client is asked for a
    /// certificate.
    fn server(
        &self,
        roots: Option<&Authorities>,
        asks: Demand,
        protocols: Protocols,
    ) -> Result<ServerConfig, Unfit> {
        let builder = ServerConfig::builder_with_provider(provider());
        let builder =
            builder.with_protocol_versions(&protocols.versions()).map_err(self.refused())?;
        let builder = match roots.filter(|_| asks != Demand::No) {
            Some(roots) => builder.with_client_cert_verifier(roots.verifier(asks)?),
            None => builder.with_no_client_auth(),
        };
        builder.with_single_cert(self.chain.clone(), self.key.clone_key()).map_err(self.refused())
    }
}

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
        CertificateError::UnknownIssuer => {
            Some("no authority in --tls-ca-cert-file has signed the certificate")
        }
        // `rustls` has no variant for this error of `webpki`.
        CertificateError::Other(other) if format!("{other:?}").contains("CertVersion") => {
            Some(VERSION_1)
        }
        _ => None,
    }
}

/// The authorities that this end trusts.
struct Authorities {
    path: PathBuf,
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
}

impl Authorities {
    fn read(path: &Path) -> Result<Authorities, Unfit> {
        let (certificates, mut roots) = (certificates(path)?, RootCertStore::empty());
        for certificate in &certificates {
            let added = roots.add(certificate.clone());
            added.map_err(|error| Unfit::Refused(path.to_owned(), error))?;
        }
        Ok(Authorities { path: path.to_owned(), certificates, roots })
    }

    /// Checks the certificates of clients.
    fn verifier(&self, asks: Demand) -> Result<Arc<dyn ClientCertVerifier>, Unfit> {
        let roots = Arc::new(self.roots.clone());
        let builder = WebPkiClientVerifier::builder_with_provider(roots, provider());
        let builder = if asks == Demand::Yes { builder } else { builder.allow_unauthenticated() };
        builder.build().map_err(|error| Unfit::Authorities(self.path.clone(), error))
    }

    /// The settings for making connections, with a client certificate if there is one.
    fn client(self, own: Option<Own>, protocols: Protocols) -> Result<ClientConfig, Unfit> {
        let Authorities { path, roots, .. } = self;
        let builder = ClientConfig::builder_with_provider(provider());
        let builder = builder.with_protocol_versions(&protocols.versions());
        let builder = builder.map_err(|error| Unfit::Refused(path, error))?;
        let builder = builder.with_root_certificates(roots);
        let Some(Own { path, chain, key, .. }) = own else {
            return Ok(builder.with_no_client_auth());
        };
        let config = builder.with_client_auth_cert(chain, key);
        config.map_err(|error| Unfit::Refused(path, error))
    }
}

/// The cryptography: the crate `ring`.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, and builds with gcc alone")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

fn sections(path: &Path) -> Result<Vec<Section>, Unfit> {
    let bytes = fs::read(path).map_err(|error| Unfit::File(path.to_owned(), error))?;
    pem::sections(&as_utf8(bytes)).map_err(|damage| Unfit::Damaged(path.to_owned(), damage))
}

/// All certificates of a file. Any that cannot be read is an error.
fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Unfit> {
    let (sections, mut found) = (sections(path)?, Vec::new());
    for section in &sections {
        match section.content {
            Content::Certificate => found.push(section.certificate()),
            Content::OtherCertificates(form) => {
                return Err(Unfit::OtherForm(path.to_owned(), form));
            }
            _ => {}
        }
    }
    if found.is_empty() {
        return Err(Unfit::Empty(path.to_owned(), Instead::of(&sections)));
    }
    let found: Result<_, Damage> = found.into_iter().collect();
    found.map_err(|damage| Unfit::Damaged(path.to_owned(), damage))
}

/// The first key of a file.
fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, Unfit> {
    let sections = sections(path)?;
    let first = |content| sections.iter().find(|section| section.content == content);
    match (first(Content::Key), first(Content::EncryptedKey)) {
        (Some(key), _) => key.key().map_err(|damage| Unfit::Damaged(path.to_owned(), damage)),
        (None, Some(_)) => Err(Unfit::Encrypted(path.to_owned())),
        (None, None) => Err(Unfit::NoKey(path.to_owned(), Instead::of(&sections))),
    }
}
