//! The flags by which `restore` and `export` choose a past state.

use std::io::Read;
use std::path::Path;

use clap::Args;
use nodesync_base::types::GroupId;

use super::archive::{Query, Source};
use super::secret_keys::SecretKeys;
use super::{Failure, input};

/// A point in the history of `--archive`.
#[derive(Debug, Args)]
pub struct PastArgs {
    /// Take the state at this time: RFC 3339, or such as "10m ago" [default: the latest state]
    #[arg(long, value_name = "TIME", requires = "archive")]
    pub at: Option<String>,

    /// Take the state before this entry of `nodesync archive log`; GROUP:INDEX with several groups
    #[arg(long, value_name = "INDEX", requires = "archive", conflicts_with = "at")]
    pub before: Option<String>,

    /// The id of the cluster to read, if the archive holds several
    #[arg(long, value_name = "ID", requires = "archive")]
    pub from_cluster: Option<String>,

    /// Do not ask for confirmation if two clusters have written to the archive
    #[arg(long)]
    pub yes: bool,

    #[command(flatten)]
    pub keys: SecretKeys,
}

impl PastArgs {
    /// True if any flag is given.
    pub fn is_given(&self) -> bool {
        self.at.is_some() || self.before.is_some() || self.from_cluster.is_some()
    }

    /// The chosen state in the form of a backup: that of one `group`, or of the whole cluster.
    /// `admit` gets the number of groups in that state, before their backup is written.
    pub fn open(
        &self,
        location: &Path,
        group: Option<GroupId>,
        admit: &dyn Fn(usize) -> Result<(), Failure>,
    ) -> Result<Box<dyn Read + Send>, Failure> {
        let mut query = Query::new(self.from_cluster.as_deref(), &self.keys)?;
        query.narrow_to(self.at.as_deref(), self.before.as_deref())?;
        let mut is_confirmed = self.yes;
        loop {
            let choice = Source::open(location, &query)?.choose(&query, group)?;
            if let Some(fork) = choice.fork() {
                eprintln!("warning: {fork}");
                is_confirmed = is_confirmed || input::is_confirmed("Use this history?")?;
                if !is_confirmed {
                    return Err(Failure::refused("nothing was changed"));
                }
            }

            match choice.into_backup(admit) {
                // The entries that were not listed look like a gap.
                Err(failure) if !query.lists_all && failure.is_of_history() => {
                    query.lists_all = true
                }
                result => return result,
            }
        }
    }
}
