//! Groups at different feature levels. A group's log takes nothing that its level does not know,
//! whichever group it comes from: no command, no library and no value of a slot that arrives.

use std::time::Duration;

use super::federation::Federation;
use crate::clock::Now;
use crate::commands::{Command, Foreign, Scripted};
use crate::rng::Rng;
use crate::store::SlotCopy;
use crate::testing::sim::cluster::BEGINNING;
use crate::testing::sim::plan::has_second_repertoire;
use crate::types::groups::{GroupStep, SlotRange};
use crate::types::{Entry, Level, Members, Payload, UnixTime};

const INVARIANT: &str = "a group gets nothing above its feature level";

/// The latest time at which a group is upgraded. Most runs are calm earlier.
const HELD_MAX: Duration = Duration::from_secs(12);

/// The level at which the group at `place` is held, and until when. Every second seed whose clients
/// use the commands of level 7 has such groups, so that all other runs stay as they are.
pub fn held(seed: u64, place: usize) -> Option<(Level, Now)> {
    if !has_second_repertoire(seed) || seed % 8 != 7 {
        return None;
    }
    let mut rng = Rng::new(seed ^ ((place as u64 + 1) << 48));
    let half = Duration::from_millis(rng.below(HELD_MAX.as_millis() as u64 / 2));
    // The first group begins with all slots, and none moves down a level. So only a first group
    // that stays behind gets the commands of newer ones.
    if place == 0 {
        return Some((Level::GROUPS, BEGINNING + HELD_MAX / 2 + half));
    }
    let levels = [Level::GROUPS, Level::STREAMS, Level::NEWEST];
    Some((levels[rng.below(levels.len() as u64) as usize], BEGINNING + half))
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
            _ => Level::FIRST,
        };
        carried.max(command.level())
    };
    Command::decode_all(commands).flatten().map(level).max().unwrap_or_default()
}

impl Federation {
    /// The committed feature level of a group.
    pub fn level(&self, place: usize) -> Level {
        self.ownership.states[place].members().map_or(Level::FIRST, Members::level)
    }

    /// The level of a group that lacks some. A new or restored group has none yet.
    fn lower_level(&self, place: usize) -> Option<Level> {
        Some(self.level(place)).filter(|level| (Level::GROUPS..Level::NEWEST).contains(level))
    }

    /// A group has committed an entry.
    pub fn check_level_of_entry(&mut self, place: usize, entry: &Entry) {
        let Some(level) = self.lower_level(place) else { return };
        let Payload::Batch { proposal, .. } = &entry.payload else { return };
        if (0..self.worlds.len()).any(|other| self.level(other) > level) {
            self.coverage.count("entries of a group below another one's level");
        }
        let mut needed = level_of(&proposal.commands);
        if !self.ownership.states[place].store().libraries().is_empty() {
            needed = needed.max(Level::STREAMS);
        }
        if needed > level {
            let how = format!("group {place} at level {level}: {} needs {needed}", entry.index);
            self.fail(INVARIANT, how);
        }
    }

    /// A group has got these slots from another one.
    pub fn check_level_of_slots(&mut self, place: usize, slots: SlotRange) {
        if self.lower_level(place).is_none_or(|level| level >= Level::STREAMS) {
            return;
        }
        let copy = self.ownership.states[place].store().copy_slots(slots);
        for record in copy.changes_since(&SlotCopy::default(), UnixTime(0)) {
            if record.collection().is_some_and(|it| it.stream().is_some() || it.has_deadlines()) {
                self.fail(INVARIANT, format!("group {place} has got {:?}", record.share_key()));
            }
        }
    }
}
