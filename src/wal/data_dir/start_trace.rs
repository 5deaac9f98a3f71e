//! The file `starting`, from which a node learns where its previous starts have crashed.
//!
//! A process that aborts, or that the kernel kills for its memory, runs no more code. So a starting
//! node notes each piece of work *before* it begins, and removes the file once it has caught up. A
//! file that names some work was left by a crash, or by a `kill -9` during that work.
//!
//! The file is a hint. It is never synced, because the page cache outlives a process, and no error
//! of it stops a node. It is overwritten in place, so a full disk takes its writes too.

use std::fmt;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use super::lock::create;
use crate::codec::{ByteForm, Reader, byte_form};
use crate::types::Index;

pub(super) const STARTING: &str = "starting";

/// The first byte of the file. A file of another format counts as missing.
const FORMAT: u8 = 1;

/// Longer names of indexes are cut, so that the file fits into one block.
const NAME_BYTES_MAX: usize = 128;

/// The work of a starting node at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Activity {
    /// The entry that it applies.
    entry: Option<Index>,
    /// The name of the search index that it builds.
    index: Option<Bytes>,
}

/// The crashes of a node since its latest complete start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Crashes {
    count: u32,
    /// The number of crashes while an index was built.
    while_indexing: u32,
    latest: Activity,
}

byte_form!(struct Activity { entry, index });
byte_form!(struct Crashes { count, while_indexing, latest });

impl Crashes {
    /// Reads them from a directory that no other process uses.
    pub fn read(dir: &Path) -> Crashes {
        let bytes = fs::read(dir.join(STARTING)).unwrap_or_default();
        let Some(rest) = bytes.strip_prefix(&[FORMAT]) else { return Crashes::default() };
        // The end of an earlier, longer write may follow.
        let (earlier, latest) =
            <(Crashes, Activity) as ByteForm>::take(&mut Reader::new(rest)).unwrap_or_default();
        // The node was stopped, or was killed while it waited.
        if latest == Activity::default() {
            return earlier;
        }
        Crashes {
            count: earlier.count.saturating_add(1),
            while_indexing: earlier.while_indexing.saturating_add(latest.index.is_some().into()),
            latest,
        }
    }

    /// Reads them and removes the file. On a full disk, the new identity file needs its block.
    pub fn take_from(dir: &Path) -> Crashes {
        let crashes = Crashes::read(dir);
        let _ = fs::remove_file(dir.join(STARTING));
        crashes
    }

    /// Their number.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// True from the second crash on. A single one is more likely a `kill -9`.
    pub fn is_loop(&self) -> bool {
        self.count >= 2
    }

    /// The entry of the latest crash of a loop, unless an index may have caused that crash.
    pub fn fatal_entry(&self) -> Option<Index> {
        self.latest.entry.filter(|_| self.is_loop() && self.latest.index.is_none())
    }

    /// True if the next start must build no index.
    pub fn disables_indexes(&self) -> bool {
        // An entry may also fail for the memory that idle indexes hold.
        self.while_indexing >= 2 || self.count >= 4
    }
}

impl fmt::Display for Crashes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Activity { entry, index } = &self.latest;
        let index = index.iter().map(|name| format!("built the index \"{}\"", name.escape_ascii()));
        let entry = entry.iter().map(|entry| format!("applied entry {entry}"));
        let work = index.chain(entry).collect::<Vec<_>>().join(" and ");
        write!(f, "crashed or was killed in {} starts, last while it {work}", self.count)
    }
}

/// Keeps the file up to date until the start is complete. The default has ended already.
#[derive(Debug, Default)]
pub struct StartTrace {
    crashes: Crashes,
    /// Spares a started node the lock.
    is_active: AtomicBool,
    state: Mutex<TraceState>,
    path: PathBuf,
}

#[derive(Debug, Default)]
struct TraceState {
    file: Option<File>,
    entry: Option<Index>,
    /// Queries build indexes too, so several may be in work. The one that began first is named.
    indexes: Vec<Bytes>,
}

impl StartTrace {
    /// Begins the trace of a start that follows these crashes.
    pub fn begin(dir: &Path, crashes: Crashes) -> StartTrace {
        let path = dir.join(STARTING);
        let state = Mutex::new(TraceState { file: create(&path).ok(), ..TraceState::default() });
        let trace = StartTrace { crashes, is_active: AtomicBool::new(true), state, path };
        trace.write(&trace.state.lock());
        trace
    }

    /// The crashes before this start; `None` once it is complete.
    pub fn crashes(&self) -> Option<&Crashes> {
        self.is_active().then_some(&self.crashes)
    }

    /// True until the start is complete.
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// False if a note for each batch of entries is enough. A system call for each entry would slow
    /// down every start, and only a second crash is reported.
    pub fn wants_each_entry(&self) -> bool {
        self.crashes.count > 0 && self.is_active()
    }

    /// Notes the entry that is applied from now on, if any.
    pub fn note_entry(&self, entry: Option<Index>) {
        if self.is_active() {
            let mut state = self.state.lock();
            state.entry = entry;
            self.write(&state);
        }
    }

    /// Notes that work on an index begins, or has ended.
    pub fn note_index(&self, name: &[u8], begins: bool) {
        if !self.is_active() {
            return;
        }
        let name = &name[..name.len().min(NAME_BYTES_MAX)];
        let mut state = self.state.lock();
        if begins {
            state.indexes.push(Bytes::copy_from_slice(name));
        } else if let Some(at) = state.indexes.iter().position(|it| it[..] == *name) {
            state.indexes.remove(at);
        }
        self.write(&state);
    }

    /// The entry of the latest note.
    pub fn entry(&self) -> Option<Index> {
        self.state.lock().entry
    }

    /// Ends the trace, and forgets the crashes.
    pub fn complete(&self) {
        self.state.lock().file = None;
        let _ = fs::remove_file(&self.path);
        self.is_active.store(false, Ordering::Relaxed);
    }

    fn write(&self, state: &TraceState) {
        let Some(file) = &state.file else { return };
        let mut bytes = vec![FORMAT];
        self.crashes.put(&mut bytes);
        Activity { entry: state.entry, index: state.indexes.first().cloned() }.put(&mut bytes);
        let _ = file.write_all_at(&bytes, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The crashes after one more start, which ends right after `work`.
    fn after(dir: &Path, work: fn(&StartTrace)) -> Crashes {
        work(&StartTrace::begin(dir, Crashes::take_from(dir)));
        Crashes::read(dir)
    }

    #[test]
    fn only_an_end_during_work_counts_and_a_complete_start_forgets_it() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path();
        let idle = |trace: &StartTrace| {
            trace.note_entry(Some(7));
            trace.note_index(&[b'i'; 5000], true);
            trace.note_index(&[b'i'; 5000], false);
            trace.note_entry(None);
        };
        assert_eq!(after(dir, idle), Crashes::default());
        let verdicts = [(); 4].map(|()| {
            let crashes = after(dir, |trace| trace.note_entry(Some(7)));
            assert_eq!(after(dir, idle), crashes);
            (crashes.fatal_entry(), crashes.disables_indexes())
        });
        assert_eq!(verdicts, [(None, false), (Some(7), false), (Some(7), false), (Some(7), true)]);
        let crashes = after(dir, |trace| {
            trace.complete();
            trace.note_entry(Some(8));
        });
        assert_eq!((crashes, fs::read_dir(dir).unwrap().count()), (Crashes::default(), 0));
    }

    #[test]
    fn an_index_is_suspected_before_the_entry_beside_it() {
        let scratch = tempfile::tempdir().unwrap();
        let both = |trace: &StartTrace| {
            trace.note_entry(Some(7));
            trace.note_index(b"short", true);
            trace.note_index(b"lo\nng", true);
            trace.note_index(b"short", false);
        };
        assert!(!after(scratch.path(), both).disables_indexes());
        let crashes = after(scratch.path(), both);
        assert_eq!((crashes.fatal_entry(), crashes.disables_indexes()), (None, true));
        let text = crashes.to_string();
        assert!(text.ends_with(r#"built the index "lo\nng" and applied entry 7"#), "{text}");
    }

    #[test]
    fn a_file_that_a_power_cut_has_torn_counts_as_missing() {
        let scratch = tempfile::tempdir().unwrap();
        after(scratch.path(), |trace| trace.note_index(b"books", true));
        let path = scratch.path().join(STARTING);
        let whole = fs::read(&path).unwrap();
        for len in 0..whole.len() {
            fs::write(&path, &whole[..len]).unwrap();
            assert_eq!(Crashes::read(scratch.path()), Crashes::default(), "{len} bytes");
        }
    }
}
