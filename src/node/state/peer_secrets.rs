//! The secrets by which this node and its peers authenticate each other, and their rotation.
//!
//! With `--peer-secret-file` the secrets are the lines of that file. Without the file the secret is
//! the node's password, and a rolling restart with a new password would split the cluster. So the
//! data directory remembers the former secret, which stays valid until all nodes have the new one.

use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use nodesync_base::codec::ByteForm;
use nodesync_raft::wire::handshake::Secret;
use parking_lot::{Mutex, RwLock};

use crate::config::{Config, PreloadPhase, read_peer_secrets};
use crate::process::atomic_file::replace;

/// The file in the data directory with the secrets that stem from passwords.
pub const RECORD: &str = "peer-secrets";

/// The valid secrets of a node.
pub struct PeerSecrets {
    /// The lines of the file; or the former passwords, followed by the current one. A peer of an
    /// older release must know the first secret.
    valid: RwLock<Vec<Secret>>,
    revision: AtomicU64,
    /// `--peer-secret-file`, locked while it is read: an older content must not replace a newer.
    file: Option<Mutex<PathBuf>>,
    record: PathBuf,
}

impl PeerSecrets {
    /// The secrets in the settings, without the remembered former ones.
    pub fn given(config: &Config) -> Vec<Secret> {
        config.peer_secrets.iter().map(Secret::from).collect()
    }

    /// Loads the secrets at the start of a node. The caller must hold the data directory's lock.
    pub fn open(config: &Config) -> PeerSecrets {
        let (mut valid, record) = (PeerSecrets::given(config), config.dir.join(RECORD));
        let recorded = std::fs::read(&record).ok().and_then(|bytes| Vec::from_bytes(&bytes).ok());
        let recorded: Vec<Secret> = recorded.unwrap_or_default();
        let file = config.peer_secret_file.clone().map(Mutex::new);
        // The temporary node that loads a dump before the real start has a random password, and no
        // peers.
        let is_private = matches!(config.process.preload_phase, Some(PreloadPhase::Loading));
        if file.is_none() && !is_private {
            valid = recorded
                .iter()
                .filter(|former| !valid.contains(former))
                .chain(&valid)
                .copied()
                .collect();
        }
        let revision = AtomicU64::new(0);
        let secrets = PeerSecrets { valid: RwLock::new(valid), revision, file, record };
        if !is_private && secrets.to_record() != recorded {
            secrets.save();
        }
        secrets
    }

    /// The valid secrets.
    pub fn list(&self) -> Vec<Secret> {
        self.valid.read().clone()
    }

    /// Checks that a link which was made with this secret may stay open.
    ///
    /// # Errors
    /// The secret has been withdrawn since.
    pub fn check(&self, secret: &Secret) -> io::Result<()> {
        if self.valid.read().contains(secret) {
            return Ok(());
        }
        Err(io::Error::new(ErrorKind::PermissionDenied, "its peer secret has been withdrawn"))
    }

    /// A number that grows with each change.
    pub fn revision(&self) -> u64 {
        // Pairs with the release in `set`.
        self.revision.load(Ordering::Acquire)
    }

    /// Reads `--peer-secret-file` again.
    ///
    /// # Errors
    /// A sentence for the operator, if the file cannot be used. The former secrets then stay valid.
    pub fn reread(&self) -> Result<(), String> {
        let Some(path) = self.file.as_ref().map(Mutex::lock) else { return Ok(()) };
        let lines: Vec<Secret> = read_peer_secrets(&path)?.iter().map(Secret::from).collect();
        if lines != self.list() {
            self.set(lines);
            log::info!(target: "NodeSync", "New peer secrets are in use");
        }
        Ok(())
    }

    /// True while a former password is a valid secret.
    pub fn has_former_password(&self) -> bool {
        self.file.is_none() && self.valid.read().len() > 1
    }

    /// Withdraws the former passwords.
    pub fn forget_former_passwords(&self) {
        self.set(Vec::from_iter(self.list().pop()));
        self.save();
    }

    fn set(&self, secrets: Vec<Secret>) {
        *self.valid.write() = secrets;
        self.revision.fetch_add(1, Ordering::Release);
    }

    /// The secrets that the next start must know. The empty secret is left out: a node that gets
    /// its first password must not go on accepting everybody as a peer.
    fn to_record(&self) -> Vec<Secret> {
        let is_password = |secret: &Secret| self.file.is_none() && *secret != Secret::from("");
        self.list().into_iter().filter(is_password).collect()
    }

    fn save(&self) {
        let bytes = self.to_record().to_bytes();
        // A node with a full disk must start all the same.
        if let Err(error) = replace(&self.record, 0, 0o600, |file| file.write_all(&bytes)) {
            log::warn!(target: "NodeSync", "Cannot write {}: {error}", self.record.display());
        }
    }
}
