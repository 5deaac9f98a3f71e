//! Reads the directory of a node that does not run, and changes nothing in it.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nodesync_base::types::{Founding, NodeId};

use super::{DataDirError, failed, identity_unless_new, read_identity};
use crate::replica::Recovered;
use crate::wal::identity::{Identity, IdentityFile};
use crate::wal::recover::Coverage;
use crate::wal::salvage::log_id;
use crate::wal::{FileDisk, OfflineLog, WalError, WalOptions};

/// A node's directory, which no other process uses as long as this value lives.
#[derive(Debug)]
pub struct Survey {
    /// The node that it belongs to.
    pub node: NodeId,
    /// The name of its cluster.
    pub cluster: String,
    /// The members that the cluster was founded with, ascending.
    pub founders: Vec<NodeId>,
    /// The id of its cluster, if its identity names it.
    pub founding: Option<Founding>,
    /// True if its log has had a record.
    pub has_begun: bool,
    /// True if the settings of a start have named other members.
    pub has_peers: bool,
    /// The options of its log.
    pub options: WalOptions,
    dir: PathBuf,
    _lock: File,
}

impl Survey {
    /// Reads the directory's identity. `None` if no node has started from it.
    ///
    /// # Errors
    /// [`DataDirError::Locked`] if a node runs, [`DataDirError::Corrupt`], and those of reading.
    pub fn of(dir: &Path) -> Result<Option<Survey>, DataDirError> {
        Survey::with(dir, || identity_unless_new(dir))
    }

    /// Takes a directory whose own identity is damaged or missing for that of this node. `None` if
    /// it has no log either.
    ///
    /// # Errors
    /// Those of [`Survey::of`].
    pub fn assuming(dir: &Path, node: &Identity) -> Result<Option<Survey>, DataDirError> {
        Survey::with(dir, || Ok(log_id(&FileDisk::new(dir)).map(|id| IdentityFile::new(node, id))))
    }

    fn with(
        dir: &Path,
        identity: impl FnOnce() -> Result<Option<IdentityFile>, DataDirError>,
    ) -> Result<Option<Survey>, DataDirError> {
        let lock = File::open(dir).map_err(failed(dir))?;
        // A file system that locks no directories protects none here: the lock file would have to
        // be written.
        if let Err(TryLockError::WouldBlock) = lock.try_lock() {
            return Err(DataDirError::Locked { dir: dir.into() });
        }
        let survey = identity()?.map(|file| Survey {
            options: WalOptions {
                checks_oldest: file.has_segment_range(),
                ..WalOptions::new(file.incarnation)
            },
            node: file.node,
            founders: file.founders(),
            has_peers: !file.peers.is_empty(),
            cluster: file.cluster,
            founding: file.founding,
            has_begun: file.log_has_begun,
            dir: dir.into(),

            _lock: lock,
        });
        Ok(survey)
    }

    /// Verifies all segments of its log. Returns the log, and the state that its records add up to.
    ///
    /// # Errors
    /// Those of [`Wal::open`](crate::wal::Wal::open).
    pub fn log(&self) -> Result<(OfflineLog<FileDisk>, Recovered), WalError> {
        let disk = Arc::new(FileDisk::new(&self.dir));
        OfflineLog::open_with_state(disk, self.options, Coverage::All)
    }

    /// Verifies only the segments that a start reads. It skips old ones that are kept for peers.
    ///
    /// # Errors
    /// Those of [`Survey::log`].
    pub fn log_of_start(&self) -> Result<(OfflineLog<FileDisk>, Recovered), WalError> {
        let disk = Arc::new(FileDisk::new(&self.dir));
        OfflineLog::open_with_state(disk, self.options, Coverage::Unindexed)
    }

    /// The options of the log in `dir`, and the founding of its cluster, once it has one. This
    /// takes no lock, so a node may run there.
    ///
    /// # Errors
    /// Those of reading.
    pub fn identify(dir: &Path) -> Result<Option<(WalOptions, Founding)>, DataDirError> {
        Ok(read_identity(dir)?.and_then(|it| Some((WalOptions::new(it.incarnation), it.founding?))))
    }
}
