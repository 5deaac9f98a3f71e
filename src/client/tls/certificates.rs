//! The certificates in use, and their renewal from changed files.
//!
//! New connections use the new certificates, and old connections continue. If the new files cannot
//! be used, the old certificates stay.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ServerConfig};

use super::chain::NotAfter;
use super::files::{Contents, Files, Loaded, Policy, Stamp, TlsFileError, TlsRequirement};
use super::protocols::Protocols;
use super::server_only::lacks_client_auth;

/// The shortest time between two checks of the same files.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The other nodes of a cluster, which must go on accepting a node after a renewal.
pub trait Peers {
    /// The host by which they reach this node.
    fn own_host(&self) -> Option<String>;

    /// The reason why a peer that this node can connect to now would fail with these settings.
    fn objection(&self, settings: &Arc<ClientConfig>) -> Option<String>;
}

struct State {
    loaded: Arc<Loaded>,
    stamps: [Stamp; 3],
    looked_at: Instant,
    /// True if the files are not in use. Time or a change at a peer may make them acceptable.
    is_pending: bool,
}

/// The certificates of a node or a tool.
pub struct Certificates {
    files: Files,
    policy: Policy,
    state: Mutex<State>,
}

/// Shows no key.
impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificates").field("files", &self.files).finish_non_exhaustive()
    }
}

impl Certificates {
    /// Reads the files.
    ///
    /// # Errors
    /// One of the files cannot be used.
    pub fn load(files: Files, asks: TlsRequirement) -> Result<Certificates, TlsFileError> {
        Certificates::load_for(files, asks, Protocols::Both)
    }

    /// Reads the files, for these versions of TLS.
    ///
    /// # Errors
    /// One of the files cannot be used.
    pub fn load_for(
        files: Files,
        asks: TlsRequirement,
        protocols: Protocols,
    ) -> Result<Certificates, TlsFileError> {
        Certificates::open(files, Policy { asks, admits_peers: false, protocols })
    }

    /// Reads the files of a node. Its handshakes also accept certificates without `clientAuth`, so
    /// it must ask [`Certificates::is_server_only`] before it serves a client.
    #[doc(hidden)] // For the node.
    pub fn load_for_node(
        files: Files,
        asks: TlsRequirement,
        protocols: Protocols,
    ) -> Result<Certificates, TlsFileError> {
        Certificates::open(files, Policy { asks, admits_peers: true, protocols })
    }

    fn open(files: Files, policy: Policy) -> Result<Certificates, TlsFileError> {
        let stamps = files.stamps();
        let loaded = Arc::new(Loaded::new(files.read()?, policy)?);
        let state = State { loaded, stamps, looked_at: Instant::now(), is_pending: false };
        Ok(Certificates { files, policy, state: Mutex::new(state) })
    }

    /// Loads the files again if they have changed. Call it when a connection begins. `None` if
    /// nothing has changed, or if the last check was less than a second ago.
    pub fn refresh(&self) -> Option<Result<(), TlsFileError>> {
        let mut state = self.state.lock();
        if state.looked_at.elapsed() < LOOK_INTERVAL {
            return None;
        }
        state.looked_at = Instant::now();
        let stamps = self.files.stamps();
        // Remember also bad files, so that the mistake is reported once.
        if std::mem::replace(&mut state.stamps, stamps) == stamps {
            return None;
        }
        Some(self.files.read().and_then(|it| self.settings(it)).map(|it| state.loaded = it))
    }

    /// Loads changed files unless `peers` would refuse them, and tries refused files again. `None`
    /// if there is nothing to try. An error says why the files are not in use.
    #[doc(hidden)] // For the node.
    pub fn renew(&self, peers: &dyn Peers) -> Option<Result<(), String>> {
        let (stamps, mut state) = (self.files.stamps(), self.state.lock());
        let is_retry = state.is_pending && state.looked_at.elapsed() >= LOOK_INTERVAL;
        if std::mem::replace(&mut state.stamps, stamps) == stamps && !is_retry {
            return None;
        }
        // The peers may take seconds to answer, and new connections need the lock.
        drop(state);
        let result = self.try_files(peers);
        let mut state = self.state.lock();
        (state.is_pending, state.looked_at) = (result.is_err(), Instant::now());
        Some(result)
    }

    fn try_files(&self, peers: &dyn Peers) -> Result<(), String> {
        let settings = |contents| self.settings(contents).map_err(|it| it.to_string());
        let put_to_use = |loaded| self.state.lock().loaded = loaded;
        let new = settings(self.files.read().map_err(|it| it.to_string())?)?;
        let (
            Contents { own: Some(own), roots: Some(roots) },
            Contents { own: Some(former), roots: Some(former_roots) },
            true,
        ) = (new.contents.clone(), self.loaded().contents.clone(), self.files.is_for_peers)
        else {
            put_to_use(new);
            return Ok(());
        };
        own.check_renewal(&former, &roots, peers.own_host().as_deref())?;
        let objection = |loaded: &Loaded| peers.objection(loaded.client.as_ref()?);
        let Some(why) = objection(&new) else {
            put_to_use(new);
            return Ok(());
        };
        // If all nodes get a new authority at once, each would wait for the others for ever. So
        // trust both authorities meanwhile, and show the new certificate once the peers accept it.
        let roots = Some(roots.with(&former_roots));
        let interim = settings(Contents { own: Some(own), roots: roots.clone() })?;
        if let Some(why) = objection(&interim) {
            put_to_use(settings(Contents { own: Some(former), roots })?);
            return Err(format!("a peer refuses the new certificate ({why})"));
        }
        put_to_use(interim);
        Err(format!("--tls-ca-cert-file lacks the authority of a peer ({why})"))
    }

    fn settings(&self, contents: Contents) -> Result<Arc<Loaded>, TlsFileError> {
        Loaded::new(contents, self.policy).map(Arc::new)
    }

    fn loaded(&self) -> Arc<Loaded> {
        Arc::clone(&self.state.lock().loaded)
    }

    /// The settings for accepting connections. `None` without a certificate.
    pub fn server(&self) -> Option<Arc<ServerConfig>> {
        self.loaded().server.clone()
    }

    /// The earliest expiry of the certificate and its authorities. `None` without a certificate.
    pub fn expiry(&self) -> Option<NotAfter> {
        self.loaded().expiry
    }

    /// The settings for making connections. `None` without authorities.
    pub fn client(&self) -> Option<Arc<ClientConfig>> {
        self.loaded().client.clone()
    }

    /// True if the own certificate may be valid for servers only.
    #[doc(hidden)] // For the node.
    pub fn lacks_client_auth(&self) -> bool {
        self.loaded().contents.own.as_ref().is_some_and(|own| own.lacks_client_auth())
    }

    /// True if the chain of an accepted connection is valid for a peer, but not for a client.
    #[doc(hidden)] // For the node.
    pub fn is_server_only(&self, chain: &[CertificateDer<'_>]) -> bool {
        // The first check spares ordinary clients a second verification.
        chain.iter().any(lacks_client_auth)
            && !self.loaded().contents.roots.as_ref().is_some_and(|it| it.accept_client(chain))
    }
}
