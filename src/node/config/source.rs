//! With REPLICAOF, a whole cluster becomes the replica of another server, its *source*, and the
//! leader keeps the link. These are the flags with which it logs in there. They have Redis's names.

use std::fmt;
use std::path::PathBuf;

use crate::config::access::read_password;
use crate::config::heading;

/// The flags of a node. Any node may come to lead, so all need the same.
#[derive(Clone, Debug, clap::Args)]
pub struct SourceArgs {
    /// ACL user at the source of REPLICAOF [default: default]
    #[arg(long, env = "NODESYNC_MASTERUSER")]
    #[arg(value_name = "USER", help_heading = heading::SECURITY)]
    masteruser: Option<String>,

    /// Password at the source of REPLICAOF (other users of the machine can see it: prefer the file)
    #[arg(long, env = "NODESYNC_MASTERAUTH", hide_env_values = true)]
    #[arg(value_name = "PASSWORD", help_heading = heading::SECURITY)]
    masterauth: Option<String>,

    /// File whose first line is the password at that source
    #[arg(long, env = "NODESYNC_MASTERAUTH_FILE", conflicts_with = "masterauth")]
    #[arg(value_name = "FILE", help_heading = heading::SECURITY)]
    masterauth_file: Option<PathBuf>,
}

/// The login at the source of REPLICAOF with which a node starts. CONFIG SET changes it.
#[derive(Clone, Default)]
pub struct SourceLogin {
    /// `masteruser`.
    pub user: Option<String>,
    /// `masterauth`.
    pub password: Option<String>,
}

impl SourceArgs {
    /// The login that these flags give.
    ///
    /// # Errors
    /// A sentence for the operator: the file cannot be read, or the password is empty.
    pub fn read(self) -> Result<SourceLogin, String> {
        let password = read_password(self.masterauth, self.masterauth_file)?;
        Ok(SourceLogin { user: self.masteruser, password })
    }
}

impl fmt::Debug for SourceLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SourceLogin").field("user", &self.user).finish_non_exhaustive()
    }
}
