//! The flag by which the tools read encrypted archives and backups.

use std::fs;
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use nodesync_client::tls::as_utf8;
use nodesync_persistence::archive::{Identities, objects};
use nodesync_raft::wal::naming;
use nodesync_store::Snapshot;

use super::output::is_stream;
use super::{Failure, input};

/// The secret keys of a tool.
#[derive(Debug, Args)]
pub struct SecretKeys {
    /// File with the secret keys of age, for an encrypted archive or backup
    #[arg(long, env = "NODESYNC_DECRYPT_WITH", value_name = "FILE")]
    decrypt_with: Option<PathBuf>,
}

impl SecretKeys {
    /// Reads the file, if one is named.
    pub fn read(&self) -> Result<Identities, Failure> {
        let Some(file) = &self.decrypt_with else { return Ok(Identities::default()) };
        let text = fs::read(file).map_err(|it| Failure::config(naming(file, it).to_string()))?;
        Ok(Identities::parse(file, &as_utf8(text))?)
    }
}

/// Opens a backup, which may be encrypted.
pub fn open_backup(path: &Path, keys: &Identities) -> Result<Box<dyn Read + Send>, Failure> {
    keys.decrypt(input::open(path)?).map_err(|error| Failure::history(naming(path, error)))
}

/// True if a file or an object in S3 begins as a backup does, in plain text or encrypted.
pub fn begins_as_backup(path: &Path) -> bool {
    // A read from a pipe could wait for ever.
    let is_stored = objects::is_s3(path) || path.is_file() && !is_stream(path);
    let Some(Ok(stored)) = is_stored.then(|| input::open(path)) else { return false };
    let mut head = [0; Snapshot::MAGIC.len()];
    match Identities::default().decrypt(stored) {
        Ok(mut plain) => plain.read_exact(&mut head).is_ok() && head == Snapshot::MAGIC,
        // It is encrypted, and no key was given.
        Err(error) => error.kind() == ErrorKind::Unsupported,
    }
}
