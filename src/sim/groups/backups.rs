//! Operators ask any node for a backup of all groups, and look into each file that they get.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use nodesync_base::types::{GroupId, Index, Record};
use nodesync_groups::{Delivery, GroupInput};
use nodesync_store::slot::slot_number;
use nodesync_store::{BackupFile, Manifest, SnapshotError};

use super::federation::Federation;
use super::state::backups::{Deliveries, RunningBackup};
use crate::stage::Stage;
use crate::state::{Address, CONSTANTS, constants};

/// The most backups at a time. Two of them compete for the holds.
const RUNNING_MAX: usize = 2;

/// The value of each key; none for a collection.
type Keys = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// A broken promise, and the facts.
type Finding = (&'static str, String);

impl Federation {
    /// Judges the backups that have ended, and may begin another one.
    pub fn run_backups(&mut self) {
        let has_ended = |backup: &mut RunningBackup| Arc::strong_count(&backup.deliveries) == 1;
        for backup in self.backups.running.extract_if(.., has_ended).collect::<Vec<_>>() {
            if let Err((invariant, how)) = self.judge_backup(&backup) {
                self.fail(invariant, how);
            }
        }
        let has_capacity = self.backups.running.len() < RUNNING_MAX;
        if !self.calm
            && has_capacity
            && self.one_in(self.plan.backup_every)
            && self.all_have_entered()
        {
            self.begin_backup();
        }
    }

    /// Asks any node for a backup.
    pub fn begin_backup(&mut self) {
        let mut at = self.any_node();
        // A node of a removed group refuses.
        while self.calm && !self.remaining().contains(&at.group) {
            at = self.any_node();
        }
        self.begin_backup_at(at);
    }

    /// Asks this node for a backup.
    pub fn begin_backup_at(&mut self, at: Address) {
        let deliveries = Arc::<Deliveries>::default();
        self.note(at.group, || format!("BACKUP at #{}", at.node));
        let input = GroupInput::BackUp(Arc::clone(&deliveries) as _);
        self.backups.running.push(RunningBackup {
            deliveries,
            begun: self.ownership.states.iter().map(|state| state.applied().index).collect(),
            commits: Vec::new(),
            restores: self.restores.former.len(),
            has_constants: self.inspectors.has_constants,
        });
        self.act(at.group, |world| world.nodes()[at.node].tell_groups(input));
    }

    fn judge_backup(&mut self, backup: &RunningBackup) -> Result<(), Finding> {
        let deliveries = mem::take(&mut *backup.deliveries.0.lock());
        let (Some(&Delivery::Ready(total)), Some(Delivery::End)) =
            (deliveries.first(), deliveries.last())
        else {
            self.note(0, || format!("NO BACKUP: {:?}", deliveries.last()));
            self.coverage.count("backups that failed");
            return Ok(());
        };
        let pieces = deliveries.iter().map(|delivery| match delivery {
            Delivery::Piece(piece) => &piece[..],
            _ => &[],
        });
        let file = pieces.collect::<Vec<_>>().concat();
        let unsound = |how: String| ("a backup is sound, and has no open transaction", how);
        let (manifest, keys, in_doubt) = read(&file).map_err(|it| unsound(it.to_string()))?;
        if total != file.len() as u64 || in_doubt > 0 {
            return Err(unsound(format!("{} of {total} bytes, {in_doubt} in doubt", file.len())));
        }
        self.backups.completed += 1;
        self.coverage.count("backups of all groups");
        // A restore begins a group's log anew, and takes its keys back in time.
        if backup.restores != self.restores.former.len() {
            return Ok(());
        }
        self.check_instant(backup, &manifest)?;
        let value_of = |key: &str| keys.get(key.as_bytes()).cloned().flatten();
        let audit = self.tellers.bank.audit_copy(value_of);
        audit.map_err(|how| ("the sum is constant in every backup", how))?;
        let is_missing = |key: &String| !keys.contains_key(&CONSTANTS.qualify(key.as_bytes())[..]);
        if let Some(key) = constants().find(is_missing).filter(|_| backup.has_constants) {
            return Err(("a backup has the keys of every slot", key));
        }
        if self.calm {
            check_resharding(&file, &keys, 1 + self.rng.below(4) as u32)?;
        }
        Ok(())
    }

    /// At one moment during the backup, each group had committed just the entries of its snapshot.
    fn check_instant(&self, backup: &RunningBackup, manifest: &Manifest) -> Result<(), Finding> {
        let index_of = |group| manifest.0.iter().find(|it| it.group == group).map(|it| it.index);
        let layouts = self.ownership.layouts();
        let cut: Vec<_> = layouts.filter_map(|(at, it)| Some((at, index_of(it.own)?))).collect();
        let is_cut = |commits: &[Index]| cut.iter().all(|&(at, index)| commits[at] == index);
        let mut commits = backup.begun.clone();
        for &(place, index) in &backup.commits {
            commits[place] = index;
            if is_cut(&commits) {
                return Ok(());
            }
        }
        Err(("a backup is one instant of all groups", format!("{cut:?} from {:?}", backup.begun)))
    }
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
fn check_resharding(file: &[u8], keys: &Keys, groups: u32) -> Result<(), Finding> {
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
