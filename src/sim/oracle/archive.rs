//! The promises of the archive: it holds only committed entries, a restore gives the state that the
//! nodes had, retention leaves the recent states, no gap goes unreported, and a retention lock
//! fails nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_base::types::Index;
use nodesync_persistence::archive::{Catalog, Span};
use nodesync_persistence::testing::SimObjects;
use nodesync_persistence::testing::restore::restored_digest;
use nodesync_store::Writer;

use super::log::{LogHistory, hash};
use super::states::StateHistory;
use crate::features::Feature;
use crate::journal::Checked;
use crate::report::Coverage;
use crate::state::archive::{ArchiveThreads, SimArchive};
use crate::state::clock::SKEW_MICROS;

const KEEPS: &str = "the archive keeps each state for its retention";

/// The time between two restores before the calm. In calm they are rarer.
const CHECK_INTERVAL: Duration = Duration::from_millis(400);

/// The states that the archive may have to restore.
///
/// Invariant: an index that could once be restored still can, until its retention ends.
#[derive(Debug, Default)]
pub struct ArchiveHistory {
    /// For each index: when a node first applied it, and the digest of the state there.
    states: BTreeMap<Index, (Now, u64)>,
    /// Indexes that could be restored at earlier checks.
    promised: Vec<Index>,
    next_check: Now,
}

impl ArchiveHistory {
    /// Remembers the state after the entry at `index`, which this writer has just applied.
    pub fn note_applied(&mut self, writer: &Writer, index: Index, now: Now) {
        self.states.entry(index).or_insert_with(|| (now, writer.digest()));
    }

    /// True if it is time for [`ArchiveHistory::check_restores`]. Then the next interval begins.
    pub fn take_turn(&mut self, now: Now, is_calm: bool) -> bool {
        let is_due = now >= self.next_check;
        if is_due {
            self.next_check = now + CHECK_INTERVAL * if is_calm { 5 } else { 1 };
        }
        is_due
    }

    /// Recent indexes that could be restored before still can. Restores a random one of them.
    pub fn check_restores(
        &mut self,
        catalog: &Catalog,
        keep: Duration,
        now: Now,
        rng: &mut Rng,
        coverage: &mut Coverage,
    ) -> Checked {
        // One clock dates a snapshot, and another one judges its age.
        let skew = Duration::from_micros(2 * SKEW_MICROS.unsigned_abs() + 2_000);
        let spans = catalog.spans();
        let states = &self.states;
        let since = now + skew - keep;
        let is_held = |index: &Index| spans.iter().any(|span| holds(span, *index));
        let recent = states.iter().rev().take_while(|(_, (applied, _))| *applied >= since);
        let recent: Vec<Index> = recent.map(|(index, _)| *index).collect();
        let oldest = recent.last().copied().unwrap_or(Index::MAX);
        if let Some(lost) = self.promised.iter().find(|it| **it >= oldest && !is_held(it)) {
            let how = format!("{lost} is not in {spans:?}");
            return Err((KEEPS, how));
        }
        self.promised = recent.into_iter().filter(is_held).collect();
        let place = rng.below(self.promised.len() as u64 + 1) as usize;
        let latest = spans.last().map(|span| span.last);
        if let Some(index) = self.promised.get(place).copied().or(latest) {
            self.check_restore(catalog, index, coverage)?;
        }
        Ok(())
    }

    fn check_restore(&self, catalog: &Catalog, index: Index, coverage: &mut Coverage) -> Checked {
        let Some(&(_, expected)) = self.states.get(&index) else { return Ok(()) };
        coverage.exercise(Feature::Archive);
        coverage.archive_gaps += u64::from(has_gap(catalog));
        coverage.archive_expiries += u64::from(catalog.head.after == 0 && catalog.reach(0) == 0);
        match restored_digest(catalog, index) {
            Ok(digest) if digest == expected => {}
            Ok(_) => {
                return Err(("a restore gives the state that the nodes had", format!("{index}")));
            }
            Err(error) => return Err((KEEPS, format!("{index}: {error}"))),
        }
        Ok(())
    }

    /// Judges an archive that has caught up.
    pub fn check_final(&self, archive: &SimArchive, coverage: &mut Coverage) -> Checked {
        let Some(catalog) = archive.catalog() else { return Ok(()) };
        self.check_restore(&catalog, catalog.last(), coverage)?;
        coverage.archive_refusals += archive.objects.refusals();
        // Retention that a lock has stopped halfway must have left the older snapshots whole.
        for snapshot in &catalog.snapshots {
            self.check_restore(&catalog, snapshot.index, coverage)?;
        }
        if has_gap(&catalog) && !archive.has_reported_gap {
            return Err(("a gap in the archive is reported", format!("{:?}", catalog.spans())));
        }
        Ok(())
    }
}

/// The archived entries after this index are committed.
pub fn check_archived_entries(
    archive: &SimArchive,
    after: Index,
    log: &LogHistory,
    states: &StateHistory,
) -> Checked {
    let Some(folder) = archive.folder() else { return Ok(()) };
    for name in folder.list_entries(after).expect("the copy has no faults") {
        let (_, entries) = folder.entries(&name).expect("the copy has no faults");
        let known = |index| log.committed(index).map(|known| known.hash);
        // A void entry must have been replaced.
        let is_void = |index| states.is_void(index);
        let mut all = entries.iter();
        if let Some(entry) = all.find(|it| (known(it.index) == Some(hash(it))) == is_void(it.index))
        {
            return Err(("only committed entries are archived", format!("{entry:?}")));
        }
    }
    Ok(())
}

/// The store's lock makes neither uploader fail.
pub fn check_errors(threads: &ArchiveThreads) -> Checked {
    let snapshots = threads.snapshots.progress().error;
    let mut errors = threads.entries.error().into_iter().chain(snapshots.as_deref());
    match errors.find(|error| error.ends_with(SimObjects::LOCKED)) {
        Some(error) => Err(("a retention lock fails no archive", error.into())),
        None => Ok(()),
    }
}

fn holds(span: &Span, index: Index) -> bool {
    (span.base.map_or(0, |base| base.index)..=span.last).contains(&index)
}

/// True if entries are missing between two snapshots.
fn has_gap(catalog: &Catalog) -> bool {
    catalog.snapshots.windows(2).any(|pair| catalog.reach(pair[0].index) < pair[1].index)
}
