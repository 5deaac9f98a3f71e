//! Operators ask any node for a backup of all groups, and look into each file that they get.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use nodesync_base::types::{GroupId, Index, Record};
use nodesync_groups::{BackupDelivery, BackupReader, GroupInput};
use nodesync_store::slot::slot_number;
use nodesync_store::{BackupFile, Manifest, SnapshotError};
use parking_lot::Mutex;

use crate::groups::running::RunningGroups;
use crate::journal::Broken;
use crate::state::{Address, CONSTANTS, constants};

/// The most backups at a time. Two of them compete for the holds.
const RUNNING_MAX: usize = 2;

/// The value of each key; none for a collection.
type Keys = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// The operator who takes backups of all groups.
#[derive(Default)]
pub struct BackupOperator {
    running: Vec<RunningBackup>,
    completed: u64,
}

/// A backup that an operator waits for.
#[derive(Debug)]
struct RunningBackup {
    /// The coordinator has the only other reference, until it ends or dies.
    deliveries: Arc<Deliveries>,
    /// The commit index of each group at its beginning, by the place of the group.
    begun: Vec<Index>,
    /// The number of entries that all groups together had committed by then.
    commits_before: usize,
    /// The number of restores before its beginning.
    restores: usize,
    /// True if all constants were written by then.
    has_constants: bool,
}

/// All that a coordinator has delivered.
#[derive(Debug, Default)]
struct Deliveries(Mutex<Vec<BackupDelivery>>);

impl BackupReader for Deliveries {
    fn put(&self, delivery: BackupDelivery) {
        self.0.lock().push(delivery);
    }

    fn has_capacity(&self) -> bool {
        true
    }

    fn has_left(&self) -> bool {
        false
    }
}

impl BackupOperator {
    /// The number of backups that are complete.
    pub fn completed(&self) -> u64 {
        self.completed
    }

    /// True if no backup is under way.
    pub fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// Judges the backups that have ended, and may begin another one.
    pub fn take_turn(&mut self, groups: &mut RunningGroups) {
        let has_ended = |backup: &mut RunningBackup| Arc::strong_count(&backup.deliveries) == 1;
        for backup in self.running.extract_if(.., has_ended).collect::<Vec<_>>() {
            if let Err((invariant, how)) = self.judge_backup(groups, &backup) {
                groups.worlds.fail(invariant, how);
            }
        }
        let has_capacity = self.running.len() < RUNNING_MAX;
        if !groups.worlds.is_calm()
            && has_capacity
            && groups.worlds.one_in(groups.worlds.plan.backup_every)
            && groups.oracle.committed.all_have_entered()
        {
            self.begin_backup(groups);
        }
    }

    /// Asks any node for a backup.
    pub fn begin_backup(&mut self, groups: &mut RunningGroups) {
        let mut at = groups.worlds.any_node();
        // A node of a removed group refuses.
        while groups.worlds.is_calm() && !groups.oracle.committed.remaining().contains(&at.group) {
            at = groups.worlds.any_node();
        }
        self.begin_backup_at(groups, at);
    }

    /// Asks this node for a backup.
    pub fn begin_backup_at(&mut self, groups: &mut RunningGroups, at: Address) {
        let deliveries = Arc::<Deliveries>::default();
        groups.worlds.note(at.group, || format!("BACKUP at #{}", at.node));
        let input = GroupInput::BackUp(Arc::clone(&deliveries) as _);
        self.running.push(RunningBackup {
            deliveries,
            begun: groups.oracle.committed.iter().map(|state| state.applied().index).collect(),
            commits_before: groups.oracle.commit_order().len(),
            restores: groups.worlds.restores(),
            has_constants: groups.oracle.has_constants(),
        });
        groups.tell(at, input);
    }

    fn judge_backup(
        &mut self,
        groups: &mut RunningGroups,
        backup: &RunningBackup,
    ) -> Result<(), Broken> {
        let deliveries = mem::take(&mut *backup.deliveries.0.lock());
        let (Some(&BackupDelivery::Ready(total)), Some(BackupDelivery::End)) =
            (deliveries.first(), deliveries.last())
        else {
            groups.worlds.note(0, || format!("NO BACKUP: {:?}", deliveries.last()));
            groups.worlds.coverage.count("backups that failed");
            return Ok(());
        };
        let pieces = deliveries.iter().map(|delivery| match delivery {
            BackupDelivery::Piece(piece) => &piece[..],
            _ => &[],
        });
        let file = pieces.collect::<Vec<_>>().concat();
        let unsound = |how: String| ("a backup is sound, and has no open transaction", how);
        let (manifest, keys, in_doubt) = read(&file).map_err(|it| unsound(it.to_string()))?;
        if total != file.len() as u64 || in_doubt > 0 {
            return Err(unsound(format!("{} of {total} bytes, {in_doubt} in doubt", file.len())));
        }
        self.completed += 1;
        groups.worlds.coverage.count("backups of all groups");
        // A restore begins a group's log anew, and takes its keys back in time.
        if backup.restores != groups.worlds.restores() {
            return Ok(());
        }
        check_instant(groups, backup, &manifest)?;
        let value_of = |key: &str| keys.get(key.as_bytes()).cloned().flatten();
        let audit = groups.oracle.bank.audit_copy(value_of);
        audit.map_err(|how| ("the sum is constant in every backup", how))?;
        let is_missing = |key: &String| !keys.contains_key(&CONSTANTS.qualify(key.as_bytes())[..]);
        if let Some(key) = constants().find(is_missing).filter(|_| backup.has_constants) {
            return Err(("a backup has the keys of every slot", key));
        }
        if groups.worlds.is_calm() {
            check_resharding(&file, &keys, 1 + groups.worlds.rng.below(4) as u32)?;
        }
        Ok(())
    }
}

/// At one moment during the backup, each group had committed just the entries of its snapshot.
fn check_instant(
    groups: &RunningGroups,
    backup: &RunningBackup,
    manifest: &Manifest,
) -> Result<(), Broken> {
    let index_of = |group| manifest.0.iter().find(|it| it.group == group).map(|it| it.index);
    let layouts = groups.oracle.committed.layouts();
    let cut: Vec<_> = layouts.filter_map(|(at, it)| Some((at, index_of(it.own)?))).collect();
    let is_cut = |commits: &[Index]| cut.iter().all(|&(at, index)| commits[at] == index);
    let mut commits = backup.begun.clone();
    for &(place, index) in &groups.oracle.commit_order()[backup.commits_before..] {
        commits[place] = index;
        if is_cut(&commits) {
            return Ok(());
        }
    }
    Err(("a backup is one instant of all groups", format!("{cut:?} from {:?}", backup.begun)))
}

/// The manifest, the keys, and the number of transactions in doubt.
fn read(mut file: &[u8]) -> Result<(Manifest, Keys, usize), SnapshotError> {
    let file = BackupFile::open(&mut file)?;
    let mut keys = Keys::new();
    let manifest = file.manifest().cloned().expect("a coordinator writes a manifest");
    let summaries = file.visit(&mut |record| {
        keys.extend(entry(record));
        true
    })?;
    Ok((manifest, keys, summaries.iter().map(|summary| summary.in_doubt).sum()))
}

fn entry(record: &Record) -> Option<(Vec<u8>, Option<Vec<u8>>)> {
    record.has_value().then(|| (record.key().to_vec(), record.value().map(<[u8]>::to_vec)))
}

/// The groups of a new cluster have each key once, in a slot of their own.
fn check_resharding(file: &[u8], keys: &Keys, groups: u32) -> Result<(), Broken> {
    let broken = |how: String| ("a restored cluster has each key once", how);
    let mut found = Vec::new();
    for own in (1..=groups).map(GroupId) {
        let mut input = file;
        let read = BackupFile::open(&mut input).and_then(|it| it.read_resharded(own, groups));
        let snapshot = read.ok().flatten().ok_or_else(|| broken(format!("no group {own}")))?;
        let held = snapshot.layout().map(|layout| layout.held()).unwrap_or_default();
        let records = snapshot.records().filter(|record| held.get(slot_number(record.key())));
        found.extend(records.filter_map(entry));
    }
    found.sort_unstable();
    if found.iter().map(|(key, value)| (key, value)).eq(keys) {
        return Ok(());
    }
    Err(broken(format!("{groups} groups have {} of {} keys", found.len(), keys.len())))
}
