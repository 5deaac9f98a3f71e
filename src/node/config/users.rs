//! The flags that declare ACL users: Redis's `aclfile`, or the rules themselves. Users are
//! replicated state, so a starting node proposes these to its cluster
//! (`lifecycle/declared_users.rs`).

use std::fmt;
use std::path::PathBuf;

use crate::config::heading;

/// The users that a node brings to its cluster.
#[derive(Clone, Default, clap::Args)]
#[non_exhaustive]
pub struct UserArgs {
    /// File with the users, as in Redis
    #[arg(long, env = "NODESYNC_ACLFILE", value_name = "FILE", help_heading = heading::SECURITY)]
    pub aclfile: Option<PathBuf>,

    /// A user as "NAME RULE…", instead of --aclfile; may be repeated
    #[arg(long, env = "NODESYNC_ACL_USER", hide_env_values = true, conflicts_with = "aclfile")]
    #[arg(value_name = "USER", help_heading = heading::SECURITY)]
    pub acl_user: Vec<String>,
}

/// Shows no rules: they may have passwords.
impl fmt::Debug for UserArgs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UserArgs").field("aclfile", &self.aclfile).finish_non_exhaustive()
    }
}
