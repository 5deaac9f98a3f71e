//! The version in the head of a snapshot. An older program calls a version that it does not know
//! newer, but a section that it does not know damage.
//!
//! So the version follows from the content. It is 3 if programs of feature level 10 can read all of
//! it, and otherwise the lowest level whose programs can. A cluster that uses nothing new keeps
//! writing backups for older programs.

use nodesync_base::types::Level;
use nodesync_base::values::ObjectType;

use super::{FORMAT, Snapshot};

impl Snapshot {
    /// The version of its byte form.
    pub(super) fn version(&self) -> u8 {
        let mut levels = (Level::FIRST.0..Level::NEWEST.0).rev().map(Level);
        // Only a level that is a version tells two programs apart.
        let needs_next = |level: &Level| {
            Level(level.0 + 1).rules().is_format_version && !self.is_readable_at(*level)
        };
        levels.find(needs_next).map_or(FORMAT, |too_old| too_old.0 + 1)
    }

    /// True if the programs of this level, which is 10 or higher, can read the byte form. New
    /// metadata and new types of values need no line here. Any other new section or field does.
    fn is_readable_at(&self, level: Level) -> bool {
        // The head precedes the records, and an incremental snapshot never sees most of them. So
        // each type counts that the cluster may hold.
        let types = ObjectType::all().map(|it| Level(it.level()));
        let mut held = types.filter(|needed| *needed <= self.level());
        let knows_switchover = self.switchover.is_unused() || level.rules().has_source_revisions;
        knows_switchover && self.metadata.is_whole_at(level) && held.all(|needed| needed <= level)
    }
}
