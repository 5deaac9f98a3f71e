//! Decides whether a node may start from the content of its directory, and phrases the refusals. A
//! log or snapshot of another cluster, or the lost log of a lone node, must not be served.
//!
//! A start and `nodesync check` read a directory in different ways, because the tool changes
//! nothing and keeps no data in memory. Both leave the verdict to this file, so they agree.

use std::path::Path;

use nodesync_base::types::{Founding, conflict};
use nodesync_persistence::{LoadError, read_promises};
use nodesync_raft::wal::{DataDirError, FileDisk, WalError};
use nodesync_store::{Promises, SnapshotError};

use crate::threading::stop::Fatal;

/// The advice to an operator whose data directory is damaged.
const DAMAGE_REMEDY: &str = "Move this node's data directory away and start it with an empty one, \
                             so that it learns from its peers. Only if no member is sound, \
                             `nodesync recover --drop-damaged` saves the rest";

/// What the identity file, the log and the snapshot of a directory say, once each has been read.
#[derive(Clone, Copy, Debug, Default)]
pub struct Findings {
    /// The cluster that the identity names.
    pub identity: Option<Founding>,
    /// The cluster that the log names.
    pub log: Option<Founding>,
    /// The cluster that the snapshot names.
    pub snapshot: Option<Founding>,
    /// True if the log once had a record, but has no segment any more.
    pub has_lost_log: bool,
    /// True if the node has founded its cluster alone, and its settings name no other node.
    pub is_alone: bool,
}

impl Findings {
    /// Checks that the parts of `dir` fit together. Returns the entries that this node has promised
    /// never to apply, because no member could read the values that they need.
    ///
    /// # Errors
    /// The node must not start.
    pub fn judge(self, dir: &Path) -> Result<Promises, Fatal> {
        let refusal = |what: String| Fatal::Data(format!("{}: {what}", dir.display()));
        // A node without its log may learn from its peers, but never found an empty cluster.
        if self.has_lost_log && self.is_alone {
            return Err(refusal(format!("its log is missing. {DAMAGE_REMEDY}")));
        }
        let mixed = conflict(self.log, self.identity).or(conflict(self.snapshot, self.identity));
        if let Some((found, wanted)) = mixed {
            return Err(data_dir_error(&DataDirError::Mixed { dir: dir.into(), found, wanted }));
        }
        read_promises(&FileDisk::new(dir)).map_err(|error| refusal(error.to_string()))
    }
}

/// The error for a data directory that cannot be used.
pub fn data_dir_error(error: &DataDirError) -> Fatal {
    match error {
        DataDirError::Io { .. } => Fatal::Io(error.to_string()),
        DataDirError::Corrupt { .. }
        | DataDirError::Mixed { .. }
        | DataDirError::NewerFormat { .. } => Fatal::Data(error.to_string()),
        _ => Fatal::Config(error.to_string()),
    }
}

/// The error for a log that cannot be used.
pub fn wal_error(dir: &Path, error: &WalError) -> Fatal {
    let text = format!("{}: {error}", dir.display());
    match error {
        WalError::Corrupt { .. } => {
            Fatal::Data(format!("{text}. Acknowledged data may be lost here. {DAMAGE_REMEDY}"))
        }
        WalError::NewerFormat { .. } | WalError::OlderFormat { .. } => Fatal::Data(text),
        WalError::Full => Fatal::Io(format!("{text}; free some space and try again")),
        WalError::Io(_) => Fatal::Io(text),
    }
}

/// The error for a snapshot that cannot be loaded. The log holds no entries from before it.
pub fn load_error(dir: &Path, failed: &LoadError) -> Fatal {
    let path = dir.join(&failed.file);
    let path = path.display();
    match &failed.error {
        _ if failed.is_missing() => {
            Fatal::Data(format!("{path}: missing, but the log relies on it. {DAMAGE_REMEDY}"))
        }
        _ if failed.lacks_space() => Fatal::Io(format!(
            "{path}: the disk has no space for a copy of its values, which --maxdisk needs. Free \
             some space, or start without --maxdisk if the data fits into memory"
        )),
        SnapshotError::Io(error) => Fatal::Io(format!("{path}: {error}")),
        error @ SnapshotError::NewerFormat(_) => {
            Fatal::Data(format!("{path}: {error}: upgrade this program"))
        }
        error => Fatal::Data(format!("{path}: {error}. {DAMAGE_REMEDY}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_or_a_snapshot_of_another_cluster_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let [own, other] = [1, 2].map(|id| Some(Founding { id, at_ms: 7 }));
        let judge = |log, snapshot| {
            Findings { identity: own, log, snapshot, ..Findings::default() }.judge(dir.path())
        };
        assert!(judge(own, own).is_ok() && judge(None, None).is_ok());
        for refused in [judge(other, own), judge(own, other)] {
            assert!(matches!(refused, Err(Fatal::Data(text)) if text.contains("are mixed")));
        }
    }
}
