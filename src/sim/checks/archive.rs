//! The promises of the archive: it holds only committed entries, a restore gives the state that the
//! nodes had, retention leaves the recent states, and no gap goes unreported.

use std::time::Duration;

use nodesync_base::types::Index;
use nodesync_storage::archive::{Catalog, Span};
use nodesync_storage::testing::restore::restored_digest;

use crate::features::Feature;
use crate::state::clock::SKEW_MICROS;
use crate::state::oracle::hash;
use crate::world::World;

const KEEPS: &str = "the archive keeps each state for its retention";

/// The time between two restores before the calm. In calm they are rarer.
const CHECK_INTERVAL: Duration = Duration::from_millis(400);

impl World {
    /// Remembers the state after an entry that a node has just applied.
    pub fn note_state_for_archive(&mut self, node: usize, index: Index) {
        if let (Some(archive), Some(process)) = (&mut self.archive, &self.nodes[node].process) {
            archive
                .states
                .entry(index)
                .or_insert_with(|| (self.scheduler.now(), process.writer.digest()));
        }
    }

    /// The archived entries after this index are committed.
    pub fn check_archived_entries(&mut self, after: Index) {
        let Some(folder) = self.archive.as_ref().and_then(|it| it.folder()) else { return };
        for name in folder.list_entries(after).expect("the copy has no faults") {
            let (_, entries) = folder.entries(&name).expect("the copy has no faults");
            let known = |index| self.oracle.committed(index).map(|known| known.hash);
            // A void entry must have been replaced.
            let is_void = |index| self.oracle.void.contains(&index);
            let mut all = entries.iter();
            if let Some(entry) =
                all.find(|it| (known(it.index) == Some(hash(it))) == is_void(it.index))
            {
                return self.fail("only committed entries are archived", format!("{entry:?}"));
            }
        }
    }

    /// Calls [`World::check_restores`], if it is time.
    pub fn check_restores_now_and_then(&mut self) {
        if let Some(archive) =
            self.archive.as_mut().filter(|it| self.scheduler.now() >= it.next_check)
        {
            archive.next_check =
                self.scheduler.now() + CHECK_INTERVAL * if self.nemesis.is_calm() { 5 } else { 1 };
            self.check_restores();
        }
    }

    fn catalog(&self) -> Option<Catalog> {
        Some(Catalog::read(self.archive.as_ref()?.folder()?).expect("the head comes first"))
    }

    /// Recent indexes that could be restored before still can. Restores a random one of them.
    fn check_restores(&mut self) {
        let (Some(catalog), Some(archive)) = (self.catalog(), &mut self.archive) else { return };
        // One clock dates a snapshot, and another one judges its age.
        let skew = Duration::from_micros(2 * SKEW_MICROS.unsigned_abs() + 2_000);
        let (spans, states) = (catalog.spans(), &archive.states);
        let since = self.scheduler.now() + skew - archive.schedule.keep;
        let is_held = |index: &Index| spans.iter().any(|span| holds(span, *index));
        let recent = states.iter().rev().take_while(|(_, (applied, _))| *applied >= since);
        let recent: Vec<Index> = recent.map(|(index, _)| *index).collect();
        let oldest = recent.last().copied().unwrap_or(Index::MAX);
        if let Some(lost) = archive.promised.iter().find(|it| **it >= oldest && !is_held(it)) {
            let how = format!("{lost} is not in {spans:?}");
            return self.fail(KEEPS, how);
        }
        archive.promised = recent.into_iter().filter(is_held).collect();
        let place = archive.rng.below(archive.promised.len() as u64 + 1) as usize;
        let latest = spans.last().map(|span| span.last);
        if let Some(index) = archive.promised.get(place).copied().or(latest) {
            self.check_restore(&catalog, index);
        }
    }

    fn check_restore(&mut self, catalog: &Catalog, index: Index) {
        let known = self.archive.as_ref().and_then(|it| it.states.get(&index));
        let Some(&(_, expected)) = known else { return };
        self.coverage.exercise(Feature::Archive);
        self.coverage.archive_gaps += u64::from(has_gap(catalog));
        self.coverage.archive_expiries +=
            u64::from(catalog.head.after == 0 && catalog.reach(0) == 0);
        match restored_digest(catalog, index) {
            Ok(digest) if digest == expected => {}
            Ok(_) => self.fail("a restore gives the state that the nodes had", format!("{index}")),
            Err(error) => self.fail(KEEPS, format!("{index}: {error}")),
        }
    }

    /// True if each node knows that the archive can restore `index` or a later state, and that it
    /// is complete until `wall_ms`.
    pub fn has_archived(&self, index: Index, wall_ms: u64) -> bool {
        let mut processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        self.archive.is_none()
            || processes.all(|process| {
                let Some(threads) = &process.archive else { return false };
                let (progress, head) = (threads.snapshots.progress(), threads.entries.head());
                let base = progress.newest.map_or(0, |name| name.index);
                progress.is_restorable
                    && head.is_some_and(|it| {
                        it.after <= base
                            && it.last >= index
                            && threads.entries.current_until().0 >= wall_ms
                    })
            })
    }

    /// Judges an archive that has caught up.
    pub fn check_archive(&mut self) {
        let Some(catalog) = self.catalog().filter(|_| !self.has_failed()) else { return };
        self.check_restore(&catalog, catalog.last());
        if has_gap(&catalog) && self.archive.as_ref().is_some_and(|it| !it.has_reported_gap) {
            self.fail("a gap in the archive is reported", format!("{:?}", catalog.spans()));
        }
    }
}

fn holds(span: &Span, index: Index) -> bool {
    (span.base.map_or(0, |base| base.index)..=span.last).contains(&index)
}

/// True if entries are missing between two snapshots.
fn has_gap(catalog: &Catalog) -> bool {
    catalog.snapshots.windows(2).any(|pair| catalog.reach(pair[0].index) < pair[1].index)
}
