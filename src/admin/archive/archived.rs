//! The history of a log in an object store. An hour has 3,600 objects, so threads read ahead.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::ops::{Range, RangeInclusive};
use std::os::unix::fs::FileExt;
use std::sync::{Arc, LazyLock};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use nodesync_base::clock::wall_micros;
use nodesync_base::types::{Founding, GroupId, Index, NodeId, SnapshotMeta, Spill, UnixTime, size};
use nodesync_node::process_bytes;
use nodesync_persistence::FileSource;
use nodesync_persistence::archive::history::{
    EntryBatch, FIRST_SKEW_MS, History, Limit, ObjectForm, Outline, Replay,
};
use nodesync_persistence::archive::{
    Catalog, EntriesName, FileList, Head, LogFolder, LogIdentity, StoredEntries,
};
use nodesync_store::Snapshot;

use super::query::Query;
use crate::admin::progress::Progress;
use crate::admin::{scratch, spill};

/// The most requests at a time. Each may hold an object of 8 MB twice, and together they take about
/// a quarter of the memory at most.
static REQUESTS_MAX: LazyLock<usize> =
    LazyLock::new(|| (process_bytes() / (64 << 20)).clamp(1, 8) as usize);

/// A group that runs has archived a write, and a head after it, within this time.
const UPLOAD_MS_MAX: u64 = 3_000;

/// An archived log.
pub struct ArchivedLog {
    catalog: Catalog,
    outline: Outline,
    /// The objects that are being read, in the order of the log.
    ahead: VecDeque<(EntriesName, JoinHandle<io::Result<StoredEntries>>)>,
    /// For each object of entries that was read, by its path: whether it is encrypted.
    are_encrypted: HashMap<String, bool>,
    /// The latest snapshot that was loaded. A cut across groups loads it twice.
    download: Option<Arc<Download>>,
}

/// The files of a snapshot, one after the other in a temporary file.
struct Download {
    meta: SnapshotMeta,
    file: File,
    places: HashMap<String, Range<u64>>,
}

impl ArchivedLog {
    /// Lists the folders of one cluster. It waits until each idle group has `reported` a time.
    pub fn open_all(
        folders: &[(LogFolder, Head)],
        query: &Query,
        reported: Option<UnixTime>,
    ) -> io::Result<Vec<ArchivedLog>> {
        let period = query.period(folders)?;
        let open = || -> io::Result<Vec<_>> {
            folders.iter().map(|(folder, _)| ArchivedLog::open(folder.clone(), &period)).collect()
        };
        let (logs, mut is_outdated) = (open()?, false);
        // A log that a restore has replaced reports no more.
        for log in logs.iter().filter(|log| !logs.iter().any(|it| it.replaces(log))) {
            // A cut needs each group's history until after the beginning of all others. A log that
            // begins after `--at` has no part in it.
            let others = logs.iter().filter(|it| it.group() != log.group());
            let begun = others.filter_map(ArchivedLog::late_beginning);
            let begun = begun.filter(|time| query.at.is_none_or(|at| *time <= at));
            // With `--at`, `reported` decides between this cluster and a later one.
            let is_choosing = query.at.is_some() && reported.is_some();
            let time = begun.chain(reported).max().unwrap_or_default();
            // The nodes of a removed group are stopped, and later states do not need its log.
            if log.may_report(time) && !log.is_removed(&logs) {
                log.await_report(time, is_choosing)?;
                is_outdated = true;
            }
            // A write just before `--at` may be on its way. A lost group would never report.
            if let Some(at) = query.at.filter(|at| log.may_report(*at)) {
                log.await_head(at, UnixTime(at.0 + UPLOAD_MS_MAX))?;
                is_outdated |= log.catalog.folder.head()?.head != log.catalog.head;
            }
        }
        if is_outdated { open() } else { Ok(logs) }
    }

    fn group(&self) -> GroupId {
        self.outline.identity.group
    }

    /// True if this log is a later one of the same group.
    fn replaces(&self, other: &ArchivedLog) -> bool {
        let founded_ms = |log: &ArchivedLog| log.outline.identity.founding.at_ms;
        self.group() == other.group() && founded_ms(self) > founded_ms(other)
    }

    /// True if the longest history of another group ends without this group. It costs a replay,
    /// whose errors are left to the command's own replay.
    fn is_removed(&self, logs: &[ArchivedLog]) -> bool {
        let others = logs.iter().filter(|it| it.group() != self.group());
        others.max_by_key(|it| it.outline.complete_until).is_some_and(|other| {
            let mut log = ArchivedLog::of(other.catalog.clone());
            let replay = Replay::at(&mut log, Limit::Index(other.outline.last));
            let layout = replay.ok().and_then(|it| it.writer.store().layout());
            layout.is_some_and(|it| it.is_removed(self.group()))
        })
    }

    /// The earliest time of a cut through this log, unless its history begins with entry 1.
    fn late_beginning(&self) -> Option<UnixTime> {
        let first = self.catalog.snapshots.first().filter(|_| self.catalog.head.after > 0)?;
        Some(UnixTime(first.time.0 + FIRST_SKEW_MS))
    }

    /// True if the group is idle, and a head that passes this past `time` may still come.
    fn may_report(&self, time: UnixTime) -> bool {
        let Outline { complete_until, is_idle, .. } = self.outline;
        let is_past = time.0 <= now().0 + FIRST_SKEW_MS;
        is_idle && complete_until < time && is_past && now() < self.outline.idle_until()
    }

    /// Waits until an idle group's head has this past `time`.
    fn await_report(&self, time: UnixTime, is_choosing: bool) -> io::Result<()> {
        Progress::erase();
        let LogIdentity { cluster, group, .. } = self.outline.identity;
        let deadline = self.outline.idle_until();
        let seconds = deadline.0.saturating_sub(now().0).div_ceil(1000);
        eprintln!(
            "Group {group} of cluster {cluster:016x} was idle at its last report: waiting up to \
             {seconds} s for the next one, in case it still runs."
        );
        if is_choosing {
            eprintln!(
                "A later cluster had begun by that time. To choose without waiting, add \
                 --from-cluster with an id from `nodesync archive log`."
            );
        }
        self.await_head(time, deadline)
    }

    fn await_head(&self, time: UnixTime, deadline: UnixTime) -> io::Result<()> {
        while now() < deadline && self.catalog.folder.head()?.head.time < time {
            thread::sleep(Duration::from_millis(500));
        }
        Ok(())
    }

    fn open(folder: LogFolder, period: &RangeInclusive<UnixTime>) -> io::Result<ArchivedLog> {
        let mut catalog = Catalog::read_period(folder, period)?;
        // The head may be outdated, and a listing beside an upload may skip the object before the
        // newest one. If a second listing lacks it too, it is lost.
        let listed = catalog.entries.last().map_or(0, |name| name.last);
        if listed > catalog.last() {
            catalog = Catalog::read_period(catalog.folder, period)?;
            catalog.head.last = catalog.head.last.max(listed);
        }
        Ok(ArchivedLog::of(catalog))
    }

    /// Lists a folder whose head is lost. Its newest objects may be lost too, unnoticed.
    pub fn without_head(folder: LogFolder) -> io::Result<ArchivedLog> {
        let (snapshots, entries) = (folder.list_snapshots()?, folder.list_entries(0)?);
        let (founding, newest) = (Founding { id: folder.log, at_ms: 0 }, entries.last().copied());
        let head = Head {
            identity: LogIdentity { founding, cluster: folder.log, group: GroupId::FIRST },
            writer: NodeId(0),
            after: 0,
            last: newest.map_or(0, |name| name.last),
            time: newest.map(|name| name.time).unwrap_or_default(),
            newest,
            fingerprint: None,
            checkpoint: None,
            gap_time: None,
        };
        let mut log = ArchivedLog::of(Catalog { folder, head, is_idle: false, snapshots, entries });
        // A group may have joined its cluster after its newest snapshot.
        let end = Limit::Index(log.outline.last);
        let state = Replay::at(&mut log, end)?.writer;
        let identity = &mut log.catalog.head.identity;
        identity.founding = state
            .founding()
            .ok_or_else(|| log.outline.error(ErrorKind::NotFound, "it is empty"))?;
        if let Some(layout) = state.store().layout() {
            (identity.cluster, identity.group) = (layout.cluster, layout.own);
        }
        log.outline = Outline::of(&log.catalog);
        Ok(log)
    }

    fn of(catalog: Catalog) -> ArchivedLog {
        let outline = Outline::of(&catalog);
        let (ahead, are_encrypted, download) = Default::default();
        ArchivedLog { catalog, outline, ahead, are_encrypted, download }
    }

    /// A sentence on the entries that no replay reaches, because they precede the first origin.
    pub fn stranded_entries(&self) -> Option<String> {
        let (folder, origin) = (&self.catalog.folder, self.outline.origins.first()?.index);
        let oldest = self.catalog.entries.first().filter(|name| name.last <= origin)?;
        // Without a previous object the archive has begun here, a moment before its first snapshot.
        let previous = folder.entries(oldest).ok()?.0.previous?;
        Some(format!(
            "entries {} to {origin} cannot be restored: their snapshot or {} is lost, unless the \
             cluster is deleting them",
            oldest.first,
            folder.store.locate(&previous.path(folder.log))
        ))
    }

    fn request(&mut self, name: EntriesName) -> io::Result<()> {
        let folder = self.catalog.folder.clone();
        let reader = thread::Builder::new().spawn(move || folder.stored_entries(&name))?;
        self.ahead.push_back((name, reader));
        Ok(())
    }
}

impl History for ArchivedLog {
    fn outline(&self) -> &Outline {
        &self.outline
    }

    fn load(&mut self, index: Index) -> io::Result<Snapshot> {
        let folder = &self.catalog.folder;
        let name = self.catalog.base_for(index).expect("each origin is a listed snapshot");
        let download = match self.download.take().filter(|it| it.meta.index == index) {
            Some(download) => download,
            None => Arc::new(Download::of(folder, &folder.file_list(&name)?)?),
        };
        self.download = Some(Arc::clone(&download));
        let (meta, object) = (download.meta, folder.store.locate(&name.path(folder.log)));
        let _line = Progress::with(&format!("loading the snapshot at index {index}"));
        let loaded = nodesync_persistence::load_spilling(download, meta, spill::for_state())
            .map_err(io::Error::from);
        loaded.map_err(|error| io::Error::new(error.kind(), format!("{object}: {error}")))
    }

    fn spill(&self) -> Option<Arc<dyn Spill>> {
        Some(spill::for_state())
    }

    fn read(&mut self, first: Index) -> io::Result<EntryBatch> {
        if !self.ahead.front().is_some_and(|(name, _)| (name.first..=name.last).contains(&first)) {
            self.ahead.clear();
            self.request(self.catalog.object_with(first)?)?;
        }
        // A missing object is an error only once the replay needs it.
        while self.ahead.len() < *REQUESTS_MAX
            && let Some(next) = self.ahead.back().map(|(name, _)| name.last + 1)
            && let Ok(name) = self.catalog.object_with(next)
        {
            self.request(name)?;
        }
        let (name, reader) = self.ahead.pop_front().expect("it was requested above");
        let stored = reader.join().expect("a reader does not panic")?;
        self.are_encrypted.insert(name.path(self.catalog.folder.log), stored.is_encrypted);
        Ok(EntryBatch { entries: stored.entries, checkpoint: stored.preamble.checkpoint })
    }

    fn object_forms(&mut self, first: Index) -> io::Result<Vec<ObjectForm>> {
        let (Catalog { folder, snapshots, entries, .. }, mut forms) = (&self.catalog, Vec::new());
        let mut add = |index, path: String, is_snapshot, found: io::Result<bool>| match found {
            Ok(is_encrypted) => {
                let location = folder.store.locate(&path);
                forms.push(ObjectForm { index, location, is_snapshot, is_encrypted });
                Ok(())
            }
            Err(error) if is_outage(&error) => Err(error),
            // It has expired meanwhile, or a replay that needs it reports it.
            Err(_) => Ok(()),
        };
        for name in entries.iter().filter(|it| it.last >= first) {
            let path = name.path(folder.log);
            // Objects may overlap, and a replay reads only one of them.
            let read = || folder.stored_entries(name).map(|it| it.is_encrypted);
            let found = self.are_encrypted.get(&path).copied().map_or_else(read, Ok);
            add(name.last, path, false, found)?;
        }
        for name in snapshots.iter().filter(|it| it.index >= first) {
            let list = folder.file_list(name);
            let found = list.map(|it| it.files.iter().all(|it| it.encoding.recipients.is_some()));
            add(name.index, name.path(folder.log), true, found)?;
        }
        forms.sort_by_key(|it| it.index);
        Ok(forms)
    }
}

impl Download {
    fn of(folder: &LogFolder, list: &FileList) -> io::Result<Download> {
        let total = list.pieces().map(|piece| piece.len).sum();
        let (mut file, mut progress, mut done) = (scratch::create()?, Progress::new(), 0);
        // Two value files with the same content have one name.
        let files: BTreeMap<_, _> = list.files.iter().map(|file| (&file.name, file)).collect();
        let mut pieces = files.values().flat_map(|of| of.pieces.iter().map(move |it| (of, *it)));
        let (mut readers, mut places, mut end) = (VecDeque::new(), HashMap::new(), 0);
        loop {
            for (of, piece) in pieces.by_ref().take(*REQUESTS_MAX - readers.len()) {
                let (folder, encoding) = (folder.clone(), of.encoding);
                let reader =
                    thread::Builder::new().spawn(move || folder.piece(&piece, encoding))?;
                readers.push_back((of, piece.len, reader));
            }
            let Some((of, len, reader)) = readers.pop_front() else { break };
            let content = reader.join().expect("a reader does not panic")?;
            file.write_all(&content).map_err(scratch::failed)?;
            let place = places.entry(of.name.clone()).or_insert(end..end);
            place.end += content.len() as u64;
            (end, done) = (place.end, done + len);
            if let Some(progress) = &mut progress {
                progress.show(|| format!("fetching a snapshot: {} of {}", size(done), size(total)));
            }
        }
        Ok(Download {
            meta: SnapshotMeta { index: list.name.index, term: list.term },
            file,
            places,
        })
    }
}

impl FileSource for Download {
    fn read_file(&self, name: &str, offset: u64, bytes: &mut [u8]) -> io::Result<usize> {
        let place = self.places.get(name).ok_or(ErrorKind::NotFound)?;
        let start = place.start.saturating_add(offset).min(place.end);
        let len = (place.end - start).min(bytes.len() as u64) as usize;
        self.file.read_at(&mut bytes[..len], start)
    }
}

fn now() -> UnixTime {
    UnixTime(wall_micros() / 1000)
}

/// True for an error that says nothing about the archive's content.
pub fn is_outage(error: &io::Error) -> bool {
    !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidData | ErrorKind::InvalidInput)
}
