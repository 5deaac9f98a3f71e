//! Groups at different feature levels. A group's log takes nothing that its level does not know,
//! whichever group it comes from: no command, no library and no value of a slot that arrives.

use std::collections::BTreeSet;

use nodesync_base::types::groups::{Action, GroupStep, Layout, SlotRange};
use nodesync_base::types::{
    Entry, Level, Outcome, Payload, Rejected, StopReason, UnixTime, Unserved,
};
use nodesync_commands::{Command, Foreign, Scripted};
use nodesync_store::SlotCopy;

use super::committed::CommittedStates;
use crate::features::Feature;
use crate::groups::worlds::Worlds;
use crate::workloads::cluster::Cluster;

const INVARIANT: &str = "a group gets nothing above its feature level";

/// The newest level whose catalog does not record whether an index has fitted.
const WITHOUT_FITS: Level = Level(Level::INDEX_FITS.0 - 1);

/// Checks that no group takes a copy of the metadata that was made for a lower level.
#[derive(Default)]
pub struct MetadataChecker {
    /// The digests of all metadata that a metadata group has had.
    digests: BTreeSet<u64>,
}

impl MetadataChecker {
    /// A group with this layout and this digest of its metadata has applied an entry. A copy for a
    /// lower level would take away its indexes and policies.
    pub fn check_metadata(
        &mut self,
        worlds: &mut Worlds,
        committed: &CommittedStates,
        place: usize,
        layout: Option<&Layout>,
        former: u64,
    ) {
        let digest = committed.metadata_digest(place);
        // A new group enters with the copy for the lowest level.
        if layout.is_none_or(Layout::keeps_metadata) {
            // These copies have all kinds too, but no rules about databases, or no records of fit.
            let store = committed[place].store();
            let older = [Level::SEARCH, WITHOUT_FITS].map(|it| store.metadata().copy_digest(it));
            return self.digests.extend([[former, digest], older].concat());
        }
        // Such a group may still log a copy that it has asked for before its upgrade.
        let began_lower = worlds[place].plan().has(Feature::UpgradeFrom6);
        if digest != former && !began_lower && !self.digests.contains(&digest) {
            worlds.fail("a group's copy of the metadata is whole", format!("group {place}"));
        }
    }
}

/// A group has committed an entry.
pub fn check_level_of_entry(
    worlds: &mut Worlds,
    committed: &CommittedStates,
    place: usize,
    entry: &Entry,
) {
    let Some(level) = committed.lower_level(place) else { return };
    let Payload::Batch { proposal, .. } = &entry.payload else { return };
    if (0..worlds.len()).any(|other| committed.level(other) > level) {
        worlds.coverage.count("entries of a group below another one's level");
    }
    let mut needed = level_of(&proposal.commands);
    if !committed[place].store().libraries().is_empty() {
        needed = needed.max(Level::STREAMS);
    }
    let users = committed[place].store().users().get();
    if users.iter().any(|(_, user)| user.has_database_rules()) {
        needed = needed.max(Level::TENANTS);
    }
    if committed[place].store().catalog().downgraded(WITHOUT_FITS).is_some() {
        needed = needed.max(Level::INDEX_FITS);
    }
    if needed > level {
        let commands: Vec<_> = Command::decode_all(&proposal.commands).flatten().collect();
        let how = format!("group {place} at level {level}: {commands:?} need {needed}");
        worlds.fail(INVARIANT, how);
    }
}

/// Another group has refused a call of this one. Below level 8 it cannot decode `Locked`.
pub fn check_level_of_refusal(
    worlds: &mut Worlds,
    committed: &CommittedStates,
    place: usize,
    why: Unserved,
) {
    if committed.lower_level(place).is_none_or(|level| level.rules().has_transactions) {
        return;
    }
    if why == Rejected::Locked.into() {
        worlds.fail(INVARIANT, format!("group {place} is refused with {why:?}"));
    }
    if why == Rejected::Busy.into() {
        worlds.coverage.count("calls of an older group that were put off");
    }
}

/// Another group has sent commands of this one back. Below level 10 it cannot decode a reason.
pub fn check_level_of_stop_reasons(
    worlds: &mut Worlds,
    committed: &CommittedStates,
    place: usize,
    outcomes: &[Outcome],
) {
    let mut reasons = outcomes.iter().filter_map(Outcome::stop_reason);
    let Some(reason) = reasons.find(|it| *it != StopReason::Unstated) else { return };
    if committed.lower_level(place).is_some_and(|level| !level.rules().has_stop_reasons) {
        worlds.fail(INVARIANT, format!("group {place} is told the reason {reason:?}"));
    }
}

/// A group has got these slots from another one.
pub fn check_level_of_slots(
    worlds: &mut Worlds,
    committed: &CommittedStates,
    place: usize,
    slots: SlotRange,
) {
    if committed.lower_level(place).is_none_or(|level| level.rules().has_functions) {
        return;
    }
    let copy = committed[place].store().slots.copy_slots(slots);
    for record in copy.changes_since(&SlotCopy::default(), UnixTime(0)) {
        if record.collection().is_some_and(|it| it.stream().is_some() || it.has_deadlines()) {
            worlds.fail(INVARIANT, format!("group {place} has got {:?}", record.share_key()));
        }
    }
}

/// The highest level of encoded commands, and of the commands that they carry.
fn level_of(commands: &[u8]) -> Level {
    let level = |command: Command<'_>| {
        let carried = match &command {
            Command::Foreign(Foreign { commands, .. })
            | Command::Scripted(Scripted::Effects { commands, .. }) => level_of(commands),
            Command::Group(it) if let GroupStep::Scripts { effects, .. } = &*it.step => {
                level_of(effects)
            }
            Command::Group(it) if let GroupStep::Transaction(step) = &*it.step => {
                match &step.action {
                    Action::Prepare { branch, .. } | Action::Commit { branch, .. } => {
                        level_of(&branch.effects)
                    }
                    _ => Level::FIRST,
                }
            }
            _ => Level::FIRST,
        };
        carried.max(command.level())
    };
    Command::decode_all(commands).flatten().map(level).max().unwrap_or_default()
}
