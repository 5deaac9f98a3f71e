//! The history in a data directory: its log, and the states that it keeps before flushes.
//!
//! The node may run, so this neither locks the directory nor changes it. It holds the immutable
//! files open, which outlasts their removal. Log segments are overwritten, so it copies their
//! entries.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::types::groups::{GroupStep, Layout};
use nodesync_base::types::{
    Entry, Founding, GroupId, Index, SnapshotMeta, Spill, UnixTime, counted,
};
use nodesync_commands::Command;
use nodesync_persistence::archive::flushed::{FlushFile, copy_entries};
use nodesync_persistence::archive::history::{EntryBatch, EntryFile, History, Origin, Outline};
use nodesync_persistence::archive::upload::unless_lost;
use nodesync_persistence::archive::{LogIdentity, entry_time};
use nodesync_persistence::{FileSource, Snapshots};
use nodesync_raft::wal::{
    Disk, FileDisk, OfflineLog, Survey, WalOptions, keep_whole, naming, snapshot_name,
};
use nodesync_store::Snapshot;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::admin::log_listing::commands_of;
use crate::admin::progress::Progress;
use crate::admin::{Failure, scratch, spill};

/// A running node may replace files during each attempt to read them.
const ATTEMPTS_MAX: usize = 20;

/// Within this time an idle node writes its commit index to its disk.
const COMMIT_WAIT: Duration = Duration::from_millis(1_500);

/// The history of a data directory, as of one moment.
pub struct DirectoryLog {
    capture: Capture,
    outline: Outline,
}

/// The content of a directory, safe from its node.
struct Capture {
    files: Arc<OpenFiles>,
    /// Ascending. The last one is the snapshot that the log relies on.
    bases: Vec<SnapshotMeta>,
    /// Ascending. The last one is the copy of the log.
    stretches: Vec<Stretch>,
    /// The layout with which an entry of the log has made this group enter a cluster.
    entered: Option<Layout>,
    /// The number of entries at the end of the log that are not known to be committed.
    uncertain: u64,
}

/// Successive entries.
struct Stretch {
    after: Index,
    last: Index,
    /// The time of the latest one.
    time: UnixTime,
    path: PathBuf,
    entries: EntryFile<File>,
}

#[derive(Default)]
struct OpenFiles(HashMap<String, File>);

impl DirectoryLog {
    /// Reads the directory of a node, which may run.
    pub fn open(dir: &Path) -> Result<DirectoryLog, Failure> {
        let Some((options, founding)) = Survey::identify(dir)? else {
            return Err(Failure::refused(format!("{} holds no history", dir.display())));
        };
        // A large snapshot has more files than the usual soft limit allows.
        let limit = getrlimit(Resource::Nofile);
        let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
        let mut capture = Capture::with_retries(dir, options, founding)?;
        // The flush of a moment ago may be among these entries.
        if capture.uncertain > 0 {
            let seen = capture.log().last + capture.uncertain;
            drop(capture);
            std::thread::sleep(COMMIT_WAIT);
            capture = Capture::with_retries(dir, options, founding)?;
            if capture.log().last < seen {
                let entries = counted(capture.uncertain, "entry", "entries");
                Progress::erase();
                eprintln!("warning: left out {entries} at the log's end, perhaps not committed");
            }
        }
        Ok(DirectoryLog { outline: capture.outline(dir, founding)?, capture })
    }
}

impl History for DirectoryLog {
    fn outline(&self) -> &Outline {
        &self.outline
    }

    fn load(&mut self, index: Index) -> io::Result<Snapshot> {
        let meta = self.capture.bases.iter().find(|meta| meta.index == index);
        let _line = Progress::with(&format!("loading the snapshot at index {index}"));
        let (files, meta) = (self.capture.files.clone(), *meta.expect("it is an origin"));
        let loaded = nodesync_persistence::load_spilling(files, meta, spill::for_state());
        loaded.map_err(io::Error::from).map_err(|it| self.outline.error(it.kind(), &it.to_string()))
    }

    fn spill(&self) -> Option<Arc<dyn Spill>> {
        Some(spill::for_state())
    }

    fn read(&mut self, first: Index) -> io::Result<EntryBatch> {
        let mut stretches = self.capture.stretches.iter_mut();
        let Some(stretch) = stretches.rfind(|it| it.after < first && first <= it.last) else {
            let text = format!("entry {first} is gone: `nodesync archive log` shows what is left");
            return Err(self.outline.error(ErrorKind::InvalidInput, &text));
        };
        let entries = stretch.entries.read(first).map_err(|error| naming(&stretch.path, error))?;
        Ok(EntryBatch { entries, checkpoint: None })
    }
}

impl Capture {
    /// A file that changes while it is read looks damaged. Real damage gives the same error twice.
    fn with_retries(
        dir: &Path,
        options: WalOptions,
        founding: Founding,
    ) -> Result<Capture, Failure> {
        let mut previous = String::new();
        for _ in 0..ATTEMPTS_MAX {
            let log = OfflineLog::open(Arc::new(FileDisk::new(dir)), options);
            let capture = |log| Capture::of(dir, log, founding).map_err(Failure::history);
            match log.map_err(Failure::log(dir)).and_then(capture) {
                Err(failure) if failure.text != previous => previous = failure.text,
                result => return result,
            }
        }
        let remedy = "stop one follower, and read its directory";
        Err(Failure::refused(format!("{} changes faster than it is read: {remedy}", dir.display())))
    }

    fn of(dir: &Path, mut log: OfflineLog<FileDisk>, founding: Founding) -> io::Result<Capture> {
        let (relied_on, mut files, mut stretches) = (log.snapshot(), OpenFiles::default(), vec![]);
        files.add(dir, relied_on)?;
        let mut bases = vec![relied_on];
        bases.extend((log.base() == 0).then(SnapshotMeta::default));
        let mut after = if log.base() == 0 { 0 } else { relied_on.index };
        for (name, _) in FileDisk::new(dir).list()? {
            let kept = FlushFile::parse(&name).filter(|kept| kept.last <= relied_on.index);
            let Some(FlushFile { base, last, time, .. }) = kept else { continue };
            let path = dir.join(name);
            let entries = EntryFile::new(File::open(&path).map_err(|error| naming(&path, error))?);
            // A loss is an error only for a state that needs this snapshot.
            unless_lost(files.add(dir, base))?;
            bases.push(base);
            stretches.push(Stretch { after: base.index, last, time, path, entries });
            if last >= log.base() {
                after = after.min(last);
            }
        }
        bases.sort();
        bases.dedup();
        stretches.sort_by_key(|stretch| stretch.last);

        let (last, uncertain) = (log.commit(), log.uncertain());
        let promises = nodesync_persistence::read_promises(&FileDisk::new(dir))?;
        let (mut copy, mut time, mut entered) = (scratch::create()?, UnixTime(0), None);
        let mut read = |first| -> io::Result<Vec<Entry>> {
            let entries = promises.amend(log.read(first)?, last)?;
            time = entries.iter().filter_map(entry_time).fold(time, UnixTime::max);
            if entered.is_none() {
                entered = entries.iter().find_map(|entry| entered_layout(entry, founding));
            }
            Ok(entries)
        };
        copy_entries(after, last, &mut read, &mut copy).map_err(|error| {
            if nodesync_raft::wal::is_full(&error) {
                scratch::failed(error)
            } else {
                naming(dir, error)
            }
        })?;
        stretches.push(Stretch {
            after,
            last,
            time,
            path: dir.into(),
            entries: EntryFile::new(copy),
        });
        Ok(Capture { files: Arc::new(files), bases, stretches, entered, uncertain })
    }

    fn log(&self) -> &Stretch {
        self.stretches.last().expect("the log is always copied")
    }

    /// The last index and its time, as far as the entries after this state reach.
    fn reach(&self, mut end: (Index, UnixTime)) -> (Index, UnixTime) {
        for stretch in &self.stretches {
            if (stretch.after..stretch.last).contains(&end.0) {
                end = (stretch.last, stretch.time.max(end.1));
            }
        }
        end
    }

    fn outline(&self, dir: &Path, founding: Founding) -> Result<Outline, Failure> {
        let (mut origins, mut ranges, mut layout) = (Vec::new(), Vec::new(), self.entered.clone());
        let mut end = (0, UnixTime(founding.at_ms));
        for meta in &self.bases {
            let _line = Progress::with(&format!("reading the snapshot at index {}", meta.index));
            let visit =
                || nodesync_persistence::verify(self.files.clone(), *meta, spill::for_streaming());
            let time = match (meta.index > 0).then(visit) {
                None => UnixTime(0),
                Some(Ok(summary)) => {
                    layout = summary.layout.or(layout);
                    summary.written
                }
                Some(Err(error)) if self.bases.last() == Some(meta) => {
                    return Err(Failure::stored(dir)(error));
                }
                // Its load will name the damage.
                Some(Err(_)) => self.reach((meta.index, UnixTime(0))).1,
            };
            let follows_gap = !origins.is_empty() && end.0 < meta.index;
            if origins.is_empty() || follows_gap {
                let first = (meta.index, time.max(end.1));
                end = self.reach(first);
                ranges.push(first..=end);
            }
            origins.push(Origin { index: meta.index, time, follows_gap });
        }
        let (cluster, group) =
            layout.map_or((founding.id, GroupId::FIRST), |it| (it.cluster, it.own));
        Ok(Outline {
            identity: LogIdentity { founding, cluster, group },
            location: dir.display().to_string(),
            origins,
            ranges,
            last: self.log().last,
            complete_until: end.1,
            is_idle: false,
            checkpoint: None,
        })
    }
}

fn entered_layout(entry: &Entry, founding: Founding) -> Option<Layout> {
    commands_of(entry).into_iter().find_map(|command| {
        let Command::Group(group) = command else { return None };
        let GroupStep::Enter { report, .. } = *group.step else { return None };
        report.layout.for_newcomer(founding.id)
    })
}

impl OpenFiles {
    /// Opens the files of a snapshot.
    fn add(&mut self, dir: &Path, meta: SnapshotMeta) -> io::Result<()> {
        if meta.index == 0 {
            return Ok(());
        }
        let (disk, root) = (Arc::new(FileDisk::new(dir)), snapshot_name(meta));
        self.0.insert(root.clone(), disk.open_to_read(&root)?);
        let (pinned, mut result) = (Snapshots::new(Arc::clone(&disk)).pin(meta)?, Ok(()));
        // Go on after a missing file, so that a load names no other one.
        for file in pinned.files() {
            let opened = disk.open_to_read(&file.name).and_then(|open| {
                keep_whole(&open).map_err(|error| naming(&dir.join(&file.name), error))?;
                Ok(open)
            });
            result = result.and(opened.map(|open| _ = self.0.insert(file.name.clone(), open)));
        }
        result
    }
}

impl FileSource for OpenFiles {
    fn read_file(&self, name: &str, offset: u64, bytes: &mut [u8]) -> io::Result<usize> {
        self.0
            .get(name)
            .ok_or_else(|| io::Error::new(ErrorKind::NotFound, "missing"))?
            .read_at(bytes, offset)
    }
}
