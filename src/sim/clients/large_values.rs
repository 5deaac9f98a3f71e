//! The greedy client edits, copies and renames collections of several pages. So the snapshots of a
//! run with [`Feature::ValueFiles`] share blocks, and collect their garbage.

use nodesync_store::testing::large_values::{PLAIN_TYPES, edit, edit_suggestions};
use nodesync_store::testing::replay::with_parsed;

use crate::features::Feature;
use crate::world::World;

/// The edits of one request.
const EDITS: usize = 4;

impl World {
    /// Now and then, the commands of a few edits.
    pub fn edit_large_values(&mut self) -> Option<Vec<u8>> {
        let has_files = self.oracle.members.level().rules().has_key_files;
        let [collections, suggestions] =
            [Feature::ValueFiles, Feature::Suggestions].map(|it| self.plan.has(it));
        if !(collections || suggestions) || !has_files || !self.rng.chance(1, 3) {
            return None;
        }
        // Where memory or disks are short, the other clients need most of them.
        let is_short = self.plan.settings.memory_max > 0 || self.plan.has(Feature::FullDisks);
        let (types, count) = if is_short { (2, 4) } else { (PLAIN_TYPES, 10) };
        let (prefix, mut commands) = (["greedy-large", self.greedy_tags()[0]].concat(), Vec::new());
        for _ in 0..EDITS {
            let request = if suggestions && (!collections || self.rng.chance(1, 2)) {
                self.coverage.exercise(Feature::Suggestions);
                edit_suggestions(&mut self.rng, &prefix, count)
            } else {
                edit(&mut self.rng, &prefix, types, count)
            };
            let words: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
            with_parsed(&words, |command| command.encode(&mut commands)).expect("it is valid");
        }
        Some(commands)
    }
}
