//! The content of a stopped node's directory, read without changing it.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nodesync_base::types::{Founding, Index, Term};
use nodesync_node::Findings;
use nodesync_persistence::{FileSource, Snapshots};
use nodesync_raft::replica::{Recovered, Standing};
use nodesync_raft::wal::{FileDisk, OfflineLog, SalvagedLog, Survey, WalError};
use nodesync_store::Promises;

use super::Failure;

/// A directory, with its log as far as that is undamaged.
#[derive(Debug)]
pub struct Survivor {
    /// The directory.
    pub dir: PathBuf,
    /// Its identity. The directory stays locked until this value is dropped.
    pub survey: Survey,
    /// The state that its log describes, with only the newest entries.
    pub recovered: Recovered,
    /// All entries.
    pub log: OfflineLog<FileDisk>,
    /// The last entry that counts. `recover --before` lowers it.
    pub last: Index,
    /// The entries that must not run.
    pub void_entries: Promises,
    /// The id of its cluster, if it knows one.
    pub founding: Option<Founding>,
}

impl Survivor {
    /// Reads the directory's log. `None` if no node has started from it.
    pub fn read(dir: &Path) -> Result<Option<Survivor>, Failure> {
        Survivor::read_with(dir, Failure::log(dir))
    }

    /// Reads the directory. `describe` makes the failure for a log that cannot be used.
    pub fn read_with(
        dir: &Path,
        describe: impl FnOnce(WalError) -> Failure,
    ) -> Result<Option<Survivor>, Failure> {
        let Some(survey) = Survey::of(dir)? else { return Ok(None) };
        let (log, recovered) = survey.log().map_err(describe)?;
        Survivor::new(dir, survey, log, recovered).map(Some)
    }

    /// Reads a damaged log as far as it counts. Also returns its dropped part.
    pub fn salvage(dir: &Path, survey: Survey) -> Result<(Survivor, SalvagedLog), Failure> {
        let disk = Arc::new(FileDisk::new(dir));
        if let Err(error @ WalError::NewerFormat { .. }) = survey.log() {
            return Err(Failure::log(dir)(error));
        }
        // The log may have lost its record of the snapshot. Each one holds only committed entries.
        let snapshot = Snapshots::new(Arc::clone(&disk)).list()?.pop().unwrap_or_default();
        let (log, mut rest) = SalvagedLog::read(disk, survey.options, snapshot)?;
        let survivor = Survivor::new(dir, survey, log, std::mem::take(&mut rest.recovered))?;
        Ok((survivor, rest))
    }

    /// Takes a log that has been read. It fails if the log is of another directory.
    pub fn new(
        dir: &Path,
        survey: Survey,
        log: OfflineLog<FileDisk>,
        recovered: Recovered,
    ) -> Result<Survivor, Failure> {
        let findings = Findings {
            identity: survey.founding,
            log: recovered.hard.founding,
            ..Findings::default()
        };
        let void_entries = findings.judge(dir)?.decided();
        let founding = recovered.hard.founding.or(survey.founding);
        let last = recovered.last_index();
        Ok(Survivor { dir: dir.into(), survey, recovered, log, last, void_entries, founding })
    }

    /// Its files, which stay readable when the directory is renamed to `later_name`.
    pub fn files(&self, later_name: &Path) -> Arc<dyn FileSource> {
        Arc::new(RenamedDir { old: FileDisk::new(&self.dir), new: FileDisk::new(later_name) })
    }

    /// The term and the index of the end of its log. Of two logs of one cluster, the one with the
    /// higher pair is the more complete (Raft §5.4.1).
    pub fn end(&self) -> (Term, Index) {
        (self.log.term_at(self.last).expect("the log reaches its snapshot"), self.last)
    }

    /// True if the node remembers all its promises. Only then does its log count in an election.
    pub fn is_voter(&self) -> bool {
        matches!(self.recovered.hard.standing, Standing::Voter { .. })
    }
}

/// A directory under either of two names. The seed under the old name has no value files.
struct RenamedDir {
    old: FileDisk,
    new: FileDisk,
}

impl FileSource for RenamedDir {
    fn read_file(&self, name: &str, offset: u64, bytes: &mut [u8]) -> io::Result<usize> {
        match self.old.read_file(name, offset, bytes) {
            Err(error) if error.kind() == ErrorKind::NotFound => self
                .new
                .read_file(name, offset, bytes)
                .map_err(|it| if it.kind() == error.kind() { error } else { it }),
            read => read,
        }
    }
}
