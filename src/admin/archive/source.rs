//! Opens the histories at a location, and chooses among their clusters.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nodesync_base::types::{GroupId, Index, Spill, UnixTime};
use nodesync_persistence::archive::history::{
    EntryBatch, History, ObjectForm, Outline, RestorePoint,
};
use nodesync_persistence::archive::{Head, LogFolder, LogIdentity, Note, entry_time, objects};
use nodesync_raft::wal::DataDir;
use nodesync_store::Snapshot;

use super::archived::{ArchivedLog, is_outage};
use super::choice::Choice;
use super::directory::DirectoryLog;
use super::query::Query;
use crate::admin::Failure;
use crate::admin::progress::Progress;

/// The histories at a location.
pub struct Source {
    /// At least one, by group and then by age.
    pub logs: Vec<Box<dyn History>>,
    /// False if the location can hold only one group of a cluster.
    pub has_all_groups: bool,
    /// Signs of a loss that no replay would meet.
    pub warnings: Vec<String>,
    /// The error of each unreadable head, with its cluster.
    lost_heads: Vec<(u64, String)>,
    /// Each note, with the id of its log and the name of its object.
    notes: Vec<(u64, Note, String)>,
    location: PathBuf,
}

/// The cluster of `--from-cluster`, which may give the id of any of its groups. INFO and `status`
/// show such an id, which is not the cluster's after a restore, or without the first group.
fn chosen_cluster(query: &Query, mut logs: impl Iterator<Item = LogIdentity>) -> Option<u64> {
    let id = query.cluster?;
    Some(logs.find(|log| log.founding.id == id).map_or(id, |log| log.cluster))
}

/// True if the heads of `cluster` end before `at`, and another cluster was founded in between. That
/// one is a successor or a rehearsal, and only the next head of `cluster` tells which.
fn may_be_replaced(cluster: &[(LogFolder, Head)], all: &[(LogFolder, Head)], at: UnixTime) -> bool {
    let Some(last) = cluster.iter().map(|(_, head)| head).max_by_key(|head| head.time) else {
        return false;
    };
    let is_later = |(_, other): &(LogFolder, Head)| {
        other.identity.cluster != last.identity.cluster
            && (last.time.0..=at.0).contains(&other.identity.founding.at_ms)
    };
    last.time < at && all.iter().any(is_later)
}

impl Source {
    /// Opens the logs that a command needs.
    pub fn open(location: &Path, query: &Query) -> Result<Source, Failure> {
        let _line = Progress::with(&format!("listing {}", location.display()));
        let has_all_groups = !DataDir::exists(location);
        let (logs, warnings, lost_heads, notes) = Default::default();
        let mut source =
            Source { logs, has_all_groups, warnings, lost_heads, notes, location: location.into() };
        if has_all_groups {
            source.add_folders(query)?;
        } else {
            source.logs.push(Box::new(DirectoryLog::open(location)?));
        }
        let mut logs = source.logs;
        let cluster = chosen_cluster(query, logs.iter().map(|log| log.outline().identity));
        logs.retain(|log| cluster.is_none_or(|id| id == log.outline().identity.cluster));
        if logs.is_empty() {
            let hint = ": name the nodes' --archive, or one node's directory (nodesync-data/5000)";
            let of = cluster.map_or(hint.into(), |id| format!(" of cluster {id:016x}"));
            return Err(Failure::refused(format!("{} holds no history{of}", location.display())));
        }
        logs.sort_by_key(|it| (it.outline().identity.group, it.outline().identity.founding.at_ms));
        let shown =
            |log| Box::new(ShownHistory { log, progress: Progress::new() }) as Box<dyn History>;
        Ok(Source { logs: logs.into_iter().map(shown).collect(), ..source })
    }

    fn add_folders(&mut self, query: &Query) -> Result<(), Failure> {
        let store =
            objects::open(&self.location, None).map_err(|it| Failure::config(it.to_string()))?;
        let mut found = Vec::new();
        for mut folder in LogFolder::all(&store)? {
            folder.identities = query.keys.clone();
            let located = |note: Note| (folder.log, note, store.locate(&note.path(folder.log)));
            self.notes.extend(folder.notes()?.into_iter().map(located));
            match folder.head().map(|stored| stored.head) {
                Ok(head) => found.push((folder, head)),
                Err(error) if is_outage(&error) => return Err(error.into()),
                Err(error) => self.add_without_head(folder, &error, query.cluster.is_some())?,
            }
        }
        let cluster = chosen_cluster(query, found.iter().map(|(_, head)| head.identity));
        found.retain(|(_, head)| cluster.is_none_or(|id| id == head.identity.cluster));
        found.sort_by_key(|(_, head)| head.identity.cluster);
        let clusters = found.chunk_by(|(_, a), (_, b)| a.identity.cluster == b.identity.cluster);
        for cluster in clusters {
            let doubted = query.at.filter(|at| may_be_replaced(cluster, &found, *at));
            let reported = query.reported_until.or(doubted);
            for log in ArchivedLog::open_all(cluster, query, reported).map_err(Failure::history)? {
                if query.lists_all {
                    self.warnings.extend(log.stranded_entries());
                }
                self.logs.push(Box::new(log));
            }
        }
        Ok(())
    }

    /// One lost object must not block all intact history.
    fn add_without_head(
        &mut self,
        folder: LogFolder,
        loss: &io::Error,
        may_skip: bool,
    ) -> Result<(), Failure> {
        let opened = ArchivedLog::without_head(folder);
        Progress::erase();
        match opened {
            Ok(log) => {
                eprintln!("warning: {loss}");
                self.lost_heads.push((log.outline().identity.cluster, loss.to_string()));
                self.logs.push(Box::new(log));
            }
            Err(error) if is_outage(&error) => return Err(error.into()),
            // If the chosen cluster needs this folder, the layouts of its other groups will tell.
            Err(_) if may_skip => eprintln!("warning: {loss}; its folder is skipped"),
            Err(error) => {
                let remedy =
                    "If that folder is of another cluster, move it away or add --from-cluster";
                return Err(Failure::data(format!("{loss}\n{error}\n{remedy}")));
            }
        }
        Ok(())
    }

    /// The ids of the clusters, oldest first.
    pub fn clusters(&self) -> Vec<u64> {
        let mut identities: Vec<_> = self.logs.iter().map(|log| log.outline().identity).collect();
        identities.sort_by_key(|identity| identity.founding.at_ms);
        let mut clusters = Vec::new();
        for identity in identities {
            if !clusters.contains(&identity.cluster) {
                clusters.push(identity.cluster);
            }
        }
        clusters
    }

    /// Takes out the logs of a cluster, for its state at `point`.
    pub fn take(&mut self, cluster: u64, point: RestorePoint) -> Choice {
        let logs = self.logs.extract_if(.., |log| log.outline().identity.cluster == cluster);
        let lost_head = self.lost_heads.iter().find(|it| it.0 == cluster).map(|it| it.1.clone());
        let logs: Vec<_> = logs.collect();
        let mut notes = self.notes.clone();
        notes.retain(|(id, ..)| logs.iter().any(|log| log.outline().identity.founding.id == *id));
        Choice { logs, notes, point, lost_head, needs_all_groups: self.has_all_groups }
    }

    /// The state that the query names: that of one `group`, or of all.
    pub fn choose(mut self, query: &Query, group: Option<GroupId>) -> Result<Choice, Failure> {
        if let Some(group) = group {
            self.logs.retain(|log| log.outline().identity.group == group);
            self.has_all_groups = false;
            if self.logs.is_empty() {
                return Err(Failure::usage(format!(
                    "{} has no group {group}",
                    self.location.display()
                )));
            }
        }
        let (at, before) = (query.at, query.before);
        let cluster = self.only_cluster(&|log| {
            at.is_none_or(|time| self.may_have_run_at(log, time))
                && before.is_none_or(|(group, index)| {
                    group.is_none_or(|group| group == log.identity.group) && log.has_entry(index)
                })
        })?;
        let mut choice = self.take(cluster, at.map_or(RestorePoint::Latest, RestorePoint::At));
        if let Some((group, index)) = before {
            if group.is_none() && choice.groups() > 1 {
                let text = format!("each group has its own indexes: write --before GROUP:{index}");
                return Err(Failure::usage(text));
            }
            let group = group.unwrap_or(choice.logs[0].outline().identity.group);
            choice.point = RestorePoint::Before(group, index);
        }
        Ok(choice)
    }

    /// True if the group has reported this time, or was last seen idle and had no successor yet.
    fn may_have_run_at(&self, log: &Outline, time: UnixTime) -> bool {
        let founded = |it: &Outline| UnixTime(it.identity.founding.at_ms);
        let is_successor = |other: &Outline| {
            other.identity.cluster != log.identity.cluster
                && (log.complete_until..=time).contains(&founded(other))
        };
        (founded(log)..=log.complete_until).contains(&time)
            || log.is_presumed_at(time) && !self.logs.iter().any(|it| is_successor(it.outline()))
    }

    fn outlines_of(&self, cluster: u64) -> impl Iterator<Item = &Outline> {
        self.logs.iter().map(|log| log.outline()).filter(move |it| it.identity.cluster == cluster)
    }

    /// The only cluster, or the only one with a log that `fits`. A guess could restore a rehearsal.
    fn only_cluster(&self, fits: &dyn Fn(&Outline) -> bool) -> Result<u64, Failure> {
        let (all, mut fitting) = (self.clusters(), self.clusters());
        fitting.retain(|cluster| all.len() == 1 || self.outlines_of(*cluster).any(fits));
        if let [only] = fitting[..] {
            return Ok(only);
        }
        let mut text =
            format!("{} holds {} clusters. Add one of:", self.location.display(), all.len());
        for cluster in all {
            let founded = self.outlines_of(cluster).map(|it| it.identity.founding.at_ms).min();
            let until = self.outlines_of(cluster).map(|it| it.complete_until).max();
            let (founded, until) = (UnixTime(founded.unwrap_or(0)), until.unwrap_or_default());
            text += &format!("\n  --from-cluster {cluster:016x}  ({founded} to {until})");
        }
        Err(Failure::usage(text))
    }
}

/// A history that shows on the terminal how far it is read.
struct ShownHistory {
    log: Box<dyn History>,
    progress: Option<Progress>,
}

impl History for ShownHistory {
    fn outline(&self) -> &Outline {
        self.log.outline()
    }

    fn load(&mut self, index: Index) -> io::Result<Snapshot> {
        self.log.load(index)
    }

    fn spill(&self) -> Option<Arc<dyn Spill>> {
        self.log.spill()
    }

    fn object_forms(&mut self, first: Index) -> io::Result<Vec<ObjectForm>> {
        self.log.object_forms(first)
    }

    fn read(&mut self, first: Index) -> io::Result<EntryBatch> {
        let batch = self.log.read(first)?;
        if let Some(progress) = &mut self.progress
            && let Some(time) = batch.entries.iter().find_map(entry_time)
        {
            let Outline { identity, last, .. } = self.log.outline();
            progress.show(|| format!("group {}: entry {first} of {last}, {time}", identity.group));
        }
        Ok(batch)
    }
}
