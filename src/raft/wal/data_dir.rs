//! The data directory as a whole: it belongs to one node, and one process uses it at a time.
//!
//! Two files stand beside the log. `identity` says which node of which cluster the directory
//! belongs to; `identity.rs` has its text. It is replaced as a whole: written under another name,
//! synced, renamed, and the directory synced. `lock` is locked by the running node, and so is the
//! directory itself: somebody may remove the file, but a directory with files in it stays the same
//! directory. Two more exist only while the node starts (`start_trace.rs`, `preload_mark.rs`).
//!
//! Only the node's own user may look inside: the directory has mode 0700, each file 0600.
//!
//! Nothing is written before everything that can be checked has been checked.

mod file_watch;
mod lock;
mod preload_mark;
mod start_trace;
mod survey;

pub use file_watch::FileWatch;
use lock::{Lock, create};
pub use preload_mark::PreloadMark;
use start_trace::STARTING;
pub use start_trace::{Crashes, StartTrace};
pub use survey::Survey;

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use nodesync_base::types::{Founding, Level, NodeId};
use thiserror::Error;

use super::disk::{FILE_MODE, sync_dir};
use super::identity::{FORMAT, Identity, IdentityFile, Unusable, format_at};
use super::segment::FileKind;
use super::snapshots::{is_full, is_temporary};
use super::{FileDisk, WalOptions};

const IDENTITY: &str = "identity";
/// The file of a data directory that a running node has locked.
pub const LOCK: &str = "lock";

/// The mode of the directory.
const DIR_MODE: u32 = 0o700;

/// The bits of a mode that let other users in.
const OTHERS: u32 = 0o077;

const IDENTITY_LEN_MAX: u64 = 1 << 20;

/// Why a directory cannot be used. A refused directory is left as it was.
#[derive(Debug, Error)]
pub enum DataDirError {
    /// A running process uses it.
    #[error("{dir}: in use by a running node; stop that one first, or give this one its own --dir")]
    Locked {
        /// The directory.
        dir: PathBuf,
    },
    /// It belongs to another node.
    #[error("{dir}: belongs to node {found}, not to {wanted}; give this node its own --dir")]
    OtherNode {
        /// The directory.
        dir: PathBuf,
        /// The node that it belongs to.
        found: NodeId,
        /// The node that wants to use it.
        wanted: NodeId,
    },
    /// A new node would get the id 0.
    #[error("id 0 means \"no leader\": give this node an id from 1 on, by --id")]
    ZeroId,
    /// It belongs to a cluster of another name.
    #[error(
        "{dir}: belongs to cluster \"{found}\", founded by nodes {members}: start the node with \
         the same --cluster, or give it its own --dir"
    )]
    OtherCluster {
        /// The directory.
        dir: PathBuf,
        /// The name of the cluster that it belongs to.
        found: String,
        /// The members of that cluster.
        members: String,
    },
    /// Its log, or the snapshot that the log relies on, belongs to another cluster than its
    /// identity.
    #[error(
        "{dir}: holds data of cluster {found}, but belongs to cluster {wanted}: files of two \
             directories are mixed; move it away and start the node with an empty one"
    )]
    Mixed {
        /// The directory.
        dir: PathBuf,
        /// The cluster id in its log or snapshot.
        found: Founding,
        /// The cluster id in its identity.
        wanted: Founding,
    },
    /// A later version of the program made it.
    #[error(
        "{dir}: directory format {found}, but this program knows formats up to {FORMAT}: upgrade it"
    )]
    NewerFormat {
        /// The directory.
        dir: PathBuf,
        /// Its format.
        found: u32,
    },
    /// Its identity cannot be read, or there is a log but no identity.
    #[error(
        "{dir}: {what}; move the directory away and start the node with an empty one, so that it \
         learns from its peers"
    )]
    Corrupt {
        /// The directory.
        dir: PathBuf,
        /// The damage in words.
        what: &'static str,
    },
    /// The system has failed.
    #[error("{dir}: {error}")]
    Io {
        /// The directory.
        dir: PathBuf,
        /// The system's error.
        error: io::Error,
    },
}

/// A directory that belongs to this process alone as long as this value lives.
#[derive(Debug)]
pub struct DataDir {
    dir: PathBuf,
    file: IdentityFile,
    /// The format that the file had.
    found_format: u32,
    _lock: Lock,
}

impl DataDir {
    /// Locks the directory for the node of `identity`, creating it if it is missing. `wall_ms` is
    /// the wall clock in milliseconds since 1970: it keeps the boot number growing when a directory
    /// was lost.
    ///
    /// # Errors
    /// See [`DataDirError`].
    pub fn open(dir: &Path, identity: &Identity, wall_ms: u64) -> Result<DataDir, DataDirError> {
        DataDir::check_id(dir, identity.node)?;
        // Twice: a directory that is not this node's must not be written to, not even a lock; and
        // until the lock is held another process may still change the identity.
        inspect(dir, identity)?;
        make_dir(dir).map_err(failed(dir))?;
        let lock = Lock::take(dir)?;
        let found = inspect(dir, identity)?;
        close_to_others(dir).map_err(failed(dir))?;
        let random = || getrandom::u64().map_err(|e| failed(dir)(io::Error::other(e)));
        let mut file = match found {
            Some(found) => found,
            None => IdentityFile::new(identity, random()?.max(1)),
        };
        let found_format = file.format;
        file.format = file.format.max(format_at(Level::FIRST));
        // Peers drop requests of an older start, so each start needs a larger boot number: also
        // with a wall clock that was set back, and after the directory and its last number were
        // lost. So the number is the clock's time, as long as that grows: ahead of the clock it
        // would be larger than the next one of an empty directory. Otherwise it grows by chance:
        // two copies of one directory must not give their starts one number.
        let boot = match wall_ms > file.boot {
            true => wall_ms,
            false => file.boot.saturating_add(1 + random()? % 1000),
        };
        file.start(boot.min(u64::MAX - 1));
        Ok(DataDir { dir: dir.to_owned(), file, found_format, _lock: lock })
    }

    /// Refuses id 0 for a new node: metrics name it where there is no leader. Released programs
    /// allowed it, so a directory that has this id stays in use.
    ///
    /// # Errors
    /// [`DataDirError::ZeroId`].
    pub fn check_id(dir: &Path, node: NodeId) -> Result<(), DataDirError> {
        match node == NodeId(0) && !DataDir::exists(dir) {
            true => Err(DataDirError::ZeroId),
            false => Ok(()),
        }
    }

    /// True if `dir` has an identity, readable or not.
    pub fn exists(dir: &Path) -> bool {
        dir.join(IDENTITY).exists()
    }

    /// True if the log, the snapshots or the directory itself use this name for a file.
    pub fn uses_name(name: &str) -> bool {
        [IDENTITY, LOCK, STARTING, super::snapshots::PROMISE_FILE].contains(&name)
            || super::snapshots::snapshot_of(name).is_some()
            || super::snapshots::is_data_file(name)
            || name.starts_with(super::snapshots::FLUSH_FILE)
            || is_temporary(name)
            || super::segment_range::SegmentRange::parse(name).is_some()
            || super::snapshots::index_file_id(name).is_some()
            || FileKind::of(name) != FileKind::Other
    }

    /// The members that the cluster was founded with, ascending.
    pub fn founders(&self) -> Vec<NodeId> {
        self.file.founders()
    }

    /// Notes other founders, to be written by the next write. Only a directory that has made no
    /// promise may get them: a vote counts among the members of one list.
    pub fn note_founders(&mut self, founders: &[NodeId]) {
        self.file.set_founders(founders);
    }

    /// Notes the addresses of the other members, one word each, to be written by the next write.
    pub fn note_peers(&mut self, peers: Vec<String>) {
        self.file.peers = peers;
    }

    /// The addresses that were noted last.
    pub fn peers(&self) -> &[String] {
        &self.file.peers
    }

    /// The node that `dir` belongs to, whether it runs or not, and the id of its cluster, if that
    /// has been founded. `None` if they cannot be read.
    pub fn owner(dir: &Path) -> Option<(NodeId, Option<Founding>)> {
        read_identity(dir).ok()?.map(|file| (file.node, file.founding))
    }

    /// Makes this start's boot number durable, and in a new directory its identity. Call it before
    /// the number is used and before the log is written to, and after everything else in the
    /// directory has been found sound.
    ///
    /// # Errors
    /// [`DataDirError::Io`].
    pub fn claim(&self) -> Result<(), DataDirError> {
        self.write()
    }

    /// Notes that the log has its first record. Call it before any message leaves the node.
    ///
    /// # Errors
    /// [`DataDirError::Io`].
    pub fn begin(&mut self) -> Result<(), DataDirError> {
        self.file.log_has_begun = true;
        self.write()
    }

    fn write(&self) -> Result<(), DataDirError> {
        replace_identity(&self.dir, &self.file.text()).map_err(|error| {
            let remedy =
                if is_full(&error) { "; free some space and start the node again" } else { "" };
            failed(&self.dir)(io::Error::new(error.kind(), format!("{error}{remedy}")))
        })
    }

    /// Notes the cluster's id and its feature level, to be written by the next write. True if one
    /// of them is news.
    pub fn note_cluster(&mut self, founding: Founding, level: Level) -> bool {
        let before = (self.file.founding, self.file.format);
        self.file.founding.get_or_insert(founding);
        self.file.format = self.file.format.max(format_at(level));
        (self.file.founding, self.file.format) != before
    }

    /// Makes the cluster's id and its feature level durable. False if the disk is full or the
    /// directory has vanished: both are in the log, and can wait. (`file_watch` sees the latter.)
    ///
    /// # Errors
    /// [`DataDirError::Io`] for any other failure.
    pub fn found(&mut self, founding: Founding, level: Level) -> Result<bool, DataDirError> {
        let before = self.file.clone();
        if !self.note_cluster(founding, level) {
            return Ok(true);
        }
        match self.write() {
            Err(DataDirError::Io { error, .. })
                if is_full(&error) || error.kind() == ErrorKind::NotFound =>
            {
                self.file = before;
                Ok(false)
            }
            written => written.map(|()| true),
        }
    }

    /// The id of the cluster that the directory belongs to, if it is known.
    pub fn founding(&self) -> Option<Founding> {
        self.file.founding
    }

    /// The former format that [`DataDir::claim`] replaces, if the directory has one.
    pub fn former_format(&self) -> Option<u32> {
        (self.found_format < self.file.format).then_some(self.found_format)
    }

    /// The options of its log.
    pub fn log_options(&self, segment_bytes: u64) -> WalOptions {
        let options =
            WalOptions::fitting(&FileDisk::new(&self.dir), self.incarnation(), segment_bytes);
        WalOptions { checks_oldest: self.file.has_segment_range(), ..options }
    }

    /// The latest starts from the directory, ascending; the last one is this process.
    pub fn boots(&self) -> Vec<u64> {
        self.file.boots()
    }

    /// The random number that the directory was created with; never 0.
    pub fn incarnation(&self) -> u64 {
        self.file.incarnation
    }

    /// True if the log has had a record, in this process or an earlier one.
    pub fn has_begun(&self) -> bool {
        self.file.log_has_begun
    }

    /// This process's number, larger than any before it.
    pub fn boot(&self) -> u64 {
        self.file.boot
    }
}

/// Takes other users' rights away from the node's files, and from the directory if it holds nothing
/// else: the operator or an earlier version may have made them with wider modes.
fn close_to_others(dir: &Path) -> io::Result<()> {
    let close = |path: &Path, mode: u32| {
        // Without the right to change a mode the node still may use the file.
        match fs::metadata(path)?.permissions().mode() & OTHERS {
            0 => Ok(()),
            _ => match fs::set_permissions(path, Permissions::from_mode(mode)) {
                Err(error) if error.kind() != ErrorKind::PermissionDenied => Err(error),
                _ => Ok(()),
            },
        }
    };
    let mut has_others = false;
    for item in fs::read_dir(dir)? {
        let item = item?;
        if item.file_type()?.is_file() && DataDir::uses_name(&item.file_name().to_string_lossy()) {
            close(&item.path(), FILE_MODE)?;
        } else {
            has_others = true;
        }
    }
    if has_others { Ok(()) } else { close(dir, DIR_MODE) }
}

/// The identity in `dir` if there is one; an error if the directory is not `wanted`'s to use.
fn inspect(dir: &Path, wanted: &Identity) -> Result<Option<IdentityFile>, DataDirError> {
    let Some(found) = identity_unless_new(dir)? else { return Ok(None) };
    let own = IdentityFile::new(wanted, found.incarnation);
    // A vote or an acknowledgement given in one cluster must not count in another. The founders
    // come from the directory, because the command line may name today's members.
    if found.cluster != own.cluster {
        let IdentityFile { cluster, members, .. } = found;
        return Err(DataDirError::OtherCluster { dir: dir.into(), found: cluster, members });
    }
    // One vote a term (§5.2) is one vote a node: the durable vote stays with its node.
    if found.node != own.node {
        let (found, wanted) = (found.node, own.node);
        return Err(DataDirError::OtherNode { dir: dir.into(), found, wanted });
    }
    Ok(Some(found))
}

/// The identity in `dir`; `None` if no node has used the directory.
fn identity_unless_new(dir: &Path) -> Result<Option<IdentityFile>, DataDirError> {
    let found = read_identity(dir)?;
    if found.is_none() {
        check_unclaimed(dir)?;
    }
    Ok(found)
}

/// Refuses a directory that holds a log or a snapshot but no identity: its owner is unknown.
fn check_unclaimed(dir: &Path) -> Result<(), DataDirError> {
    let items = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        items => items.map_err(failed(dir))?,
    };
    for item in items {
        let name = item.map_err(failed(dir))?.file_name();
        let name = name.to_string_lossy();
        // The identity is written before the log and before any snapshot, so it is lost.
        if name.starts_with("wal-") || name.starts_with("snapshot-") {
            return Err(DataDirError::Corrupt {
                dir: dir.into(),
                what: "a log without an identity",
            });
        }
    }
    Ok(())
}

/// Makes a directory, and those above it, so that they would survive a power cut.
fn make_dir(dir: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = dir.ancestors().take_while(|path| !path.exists()).collect();
    DirBuilder::new().recursive(true).mode(DIR_MODE).create(dir)?;
    // A new directory is durable once the directory that names it is synced.
    for made in missing {
        match made.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => sync_dir(parent)?,
            Some(_) => sync_dir(Path::new("."))?,
            None => {}
        }
    }
    Ok(())
}

fn read_identity(dir: &Path) -> Result<Option<IdentityFile>, DataDirError> {
    let corrupt = || DataDirError::Corrupt { dir: dir.into(), what: "its identity is damaged" };
    let mut text = String::new();
    match File::open(dir.join(IDENTITY)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(dir)(error)),
        Ok(file) => match file.take(IDENTITY_LEN_MAX).read_to_string(&mut text) {
            // The identity is not UTF-8.
            Err(error) if error.kind() == ErrorKind::InvalidData => return Err(corrupt()),
            read => read.map_err(failed(dir))?,
        },
    };
    match IdentityFile::parse(&text) {
        Ok(found) => Ok(Some(found)),
        Err(Unusable::Newer(found)) => Err(DataDirError::NewerFormat { dir: dir.into(), found }),
        Err(Unusable::Damaged) => Err(corrupt()),
    }
}

/// Puts the file in place, all at once, so that it would survive a power cut.
fn replace_identity(dir: &Path, text: &str) -> io::Result<()> {
    let part = dir.join("identity.part");
    let written = create(&part).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        // Content before name: after a power cut `identity` is the old file or the whole new one.
        file.sync_all()?;
        fs::rename(&part, dir.join(IDENTITY))
    });
    if written.is_err() {
        let _ = fs::remove_file(&part);
    }
    written.and_then(|()| sync_dir(dir))
}

fn failed(dir: &Path) -> impl FnOnce(io::Error) -> DataDirError {
    move |error| DataDirError::Io { dir: dir.into(), error }
}

#[cfg(test)]
mod tests;
