//! The flag by which the tools read encrypted archives and backups.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::Args;
use nodesync_client::tls::as_utf8;
use nodesync_persistence::archive::Identities;
use nodesync_raft::wal::naming;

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
