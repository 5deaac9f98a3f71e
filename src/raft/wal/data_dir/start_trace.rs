//! The file `starting`, from which a node learns where its previous starts have crashed.
//!
//! A process that aborts, or that the kernel kills for its memory, runs no more code. So a starting
//! node notes each piece of work *before* it begins, and removes the file once it has caught up. A
//! file that names some work was left by a crash, or by a `kill -9` during that work.
//!
//! The file cannot tell these apart. Nor can the node's own memory: the kernel also kills for the
//! memory of other processes. So each such end counts as a crash.
//!
//! The file is a hint. It is never synced, because the page cache outlives a process, and no error
//! of it stops a node. It is overwritten in place, so a full disk takes its writes too, unless it
//! copies on write.

use std::fmt;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use nodesync_base::codec::{ByteForm, Reader, byte_form};
use nodesync_base::types::Index;
use parking_lot::Mutex;

use super::lock::create;
use crate::replica::Status;

pub(super) const STARTING: &str = "starting";

/// The first byte of the file. A file of another format counts as missing.
const FORMAT: u8 = 3;

/// Longer names of indexes are cut, so that the file fits into one block.
const NAME_BYTES_MAX: usize = 128;

/// This many crashes are a loop. A single one is more likely a `kill -9`.
const LOOP_CRASHES: u32 = 2;

/// After this many crashes the indexes are suspected, even if they were idle.
const IDLE_INDEX_CRASHES: u32 = 4;

/// The work of a starting node at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Activity {
    /// The entry that it applies.
    entry: Option<Index>,
    /// The name of the search index that it builds.
    index: Option<Bytes>,
    /// True while it reads its snapshot and its log.
    is_loading: bool,
}

/// The crashes of a node since its latest complete start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Crashes {
    /// The number of ends during an entry or an index.
    count: u32,
    /// Those during an index.
    while_indexing: u32,
    /// The number of ends since the snapshot and the log were last read. No index has caused them.
    while_loading: u32,
    latest: Activity,
}

byte_form!(struct Activity { entry, index, is_loading });
byte_form!(struct Crashes { count, while_indexing, while_loading, latest });

impl Crashes {
    /// Reads them from a directory that no other process uses.
    pub fn read(dir: &Path) -> Crashes {
        let bytes = fs::read(dir.join(STARTING)).unwrap_or_default();
        let Some(rest) = bytes.strip_prefix(&[FORMAT]) else { return Crashes::default() };
        // The end of an earlier, longer write may follow.
        let (earlier, latest) =
            <(Crashes, Activity) as ByteForm>::take(&mut Reader::new(rest)).unwrap_or_default();
        earlier.with_end(latest)
    }

    /// Adds a process that has ended during this work.
    fn with_end(mut self, latest: Activity) -> Crashes {
        let add = |count: &mut u32| *count = count.saturating_add(1);
        if latest.is_loading {
            add(&mut self.while_loading);
        }
        match (latest.entry, &latest.index) {
            // Unless it was loading, the node was stopped, or was killed while it waited.
            (None, None) => return self,
            (_, None) => {}
            (_, Some(_)) => add(&mut self.while_indexing),
        }
        add(&mut self.count);
        Crashes { latest, ..self }
    }

    /// Runs `load` under a note. Then puts the former file back, because a node that refuses its
    /// directory leaves it as it was.
    pub fn trace_load<T>(&self, dir: &Path, load: impl FnOnce() -> T) -> T {
        let path = dir.join(STARTING);
        let former = fs::read(&path);
        if let Ok(file) = create(&path) {
            self.write(&file, &Activity { is_loading: true, ..Activity::default() });
        }
        let loaded = load();
        let _ = match former {
            Ok(bytes) => fs::write(&path, bytes),
            Err(_) => fs::remove_file(&path),
        };
        loaded
    }

    fn write(&self, file: &File, activity: &Activity) {
        let mut bytes = vec![FORMAT];
        self.put(&mut bytes);
        activity.put(&mut bytes);
        let _ = file.write_all_at(&bytes, 0);
    }

    /// Reads them and removes the file. On a full disk, the new identity file needs its block.
    pub fn take_from(dir: &Path) -> Crashes {
        let crashes = Crashes::read(dir);
        let _ = fs::remove_file(dir.join(STARTING));
        crashes
    }

    /// Their number.
    pub fn count(&self) -> u32 {
        if self.fails_to_load() { self.while_loading } else { self.count }
    }

    /// True if they are unlikely to be kills by an operator.
    pub fn is_loop(&self) -> bool {
        self.count() >= LOOP_CRASHES
    }

    /// True if the latest starts have not got past their snapshot and their log.
    pub fn fails_to_load(&self) -> bool {
        self.while_loading >= LOOP_CRASHES
    }

    /// The entry of the latest crash of a loop, unless an index may have caused that crash.
    pub fn fatal_entry(&self) -> Option<Index> {
        let is_to_blame = self.is_loop() && self.latest.index.is_none() && !self.fails_to_load();
        self.latest.entry.filter(|_| is_to_blame)
    }

    /// True if the next start must build no index.
    pub fn disables_indexes(&self) -> bool {
        // An entry may also fail for the memory that idle indexes hold.
        self.while_indexing >= LOOP_CRASHES || self.count >= IDLE_INDEX_CRASHES
    }
}

impl fmt::Display for Crashes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "crashed or was killed in {} starts, last while it ", self.count())?;
        if self.fails_to_load() {
            return f.write_str("loaded its snapshot and its log");
        }
        let Activity { entry, index, .. } = &self.latest;
        let index = index.iter().map(|name| format!("built the index \"{}\"", name.escape_ascii()));
        let entry = entry.iter().map(|entry| format!("applied entry {entry}"));
        f.write_str(&index.chain(entry).collect::<Vec<_>>().join(" and "))
    }
}

/// Keeps the file up to date until the start is complete. The default has ended already.
#[derive(Debug, Default)]
pub struct StartTrace {
    crashes: Crashes,
    /// Spares a started node the lock.
    is_active: AtomicBool,
    state: Mutex<TraceState>,
    path: Option<PathBuf>,
}

#[derive(Debug, Default)]
struct TraceState {
    file: Option<File>,
    entry: Option<Index>,
    /// Queries build indexes too, so several may be in work. The one that began first is named.
    indexes: Vec<Bytes>,
}

impl TraceState {
    fn activity(&self) -> Activity {
        Activity { entry: self.entry, index: self.indexes.first().cloned(), is_loading: false }
    }
}

impl StartTrace {
    /// Begins the trace of a start that follows these crashes.
    pub fn begin(dir: &Path, crashes: Crashes) -> StartTrace {
        let path = dir.join(STARTING);
        let state = Mutex::new(TraceState { file: create(&path).ok(), ..TraceState::default() });
        let trace = StartTrace { state, path: Some(path), ..StartTrace::without_file(crashes) };
        trace.write(&trace.state.lock());
        trace
    }

    /// Begins a trace in memory, for the simulator.
    pub fn without_file(crashes: Crashes) -> StartTrace {
        let crashes = Crashes { while_loading: 0, ..crashes };
        StartTrace { crashes, is_active: AtomicBool::new(true), ..StartTrace::default() }
    }

    /// The crashes that the next start finds if the process ends now.
    pub fn crashes_at_end(&self) -> Crashes {
        let with_this = |crashes: &Crashes| crashes.clone().with_end(self.state.lock().activity());
        self.crashes().map(with_this).unwrap_or_default()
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

    /// True if the start is past all work at which it may crash. `last` is the end of the log that
    /// it began with. `indexes_behind` counts the indexes that lack writes up to an entry.
    pub fn has_caught_up(
        &self,
        status: &Status,
        last: Index,
        applied: Index,
        indexes_behind: impl FnOnce(Index) -> usize,
    ) -> bool {
        // A node without a leader awaits only the entries that it knows to be committed, and a
        // fatal entry leaves no time to persist its commit. A leader may have truncated the log.
        let goal = status.awaited.max(last.min(status.last));
        // An entry counts as applied before its changes are published, which takes memory too.
        let is_published = self.state.lock().entry.is_none_or(|entry| entry > goal);
        applied >= goal && is_published && indexes_behind(goal) == 0
    }

    /// Ends the trace, and forgets the crashes.
    pub fn complete(&self) {
        self.state.lock().file = None;
        if let Some(path) = &self.path {
            let _ = fs::remove_file(path);
        }
        self.is_active.store(false, Ordering::Relaxed);
    }

    fn write(&self, state: &TraceState) {
        if let Some(file) = &state.file {
            self.crashes.write(file, &state.activity());
        }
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
    fn a_load_counts_only_until_it_returns() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path();
        let load = || Crashes::read(dir).trace_load(dir, || Crashes::read(dir));
        assert!(!load().is_loop() && fs::read_dir(dir).unwrap().count() == 0);
        let before = after(dir, |trace| trace.note_entry(Some(7)));
        let twice = before.trace_load(dir, load);
        assert!(twice.fails_to_load() && twice.fatal_entry().is_none());
        assert_eq!(Crashes::read(dir), before);
        assert_eq!(StartTrace::without_file(twice).crashes(), Some(&before));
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
