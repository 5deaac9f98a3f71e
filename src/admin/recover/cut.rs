//! `recover --before INDEX`: drops the end of the log, from an entry that crashes every node on.
//!
//! The later entries go too. They may depend on the dropped one, so without it they could make a
//! state that no client has asked for.

use std::collections::BTreeSet;
use std::io::{BufWriter, Write};

use crate::admin::Failure;
use crate::admin::log_listing::{Hazard, LogListing, commands_of};
use crate::commands::Command;
use crate::replica::Recovered;
use crate::store::Snapshot;
use crate::types::{Entry, Index, Payload, Version, counted};

/// The dropped end of a log.
pub struct Cut {
    first: Index,
    last: Index,
    hazards: BTreeSet<Hazard>,
}

impl Cut {
    /// Removes the entries from `first` on, in memory only, and lists their writes.
    pub fn make(log: &mut Recovered, first: Index, out: &mut dyn Write) -> Result<Cut, Failure> {
        let snapshot = log.snapshot.index;
        let last = snapshot + log.entries.len() as u64;
        if first <= snapshot {
            return Err(Failure::refused(format!(
                "entry {first} is already in the snapshot at index {snapshot}: use a member with \
                 an older snapshot (`nodesync check DIR`), or restore a backup"
            )));
        }
        if first > last {
            return Err(Failure::refused(format!(
                "the log ends at index {last}, before entry {first}: use a member that has it"
            )));
        }
        let dropped = log.entries.split_off((first - snapshot - 1) as usize);
        // The node may still hold an eventual write that the log has too. It must not return.
        let merged = merged_writes(&dropped);
        log.held.retain(|write| !merged.contains(&(write.version(), write.key().to_vec())));

        let mut listing = LogListing::after(&log.entries);
        let mut out = BufWriter::new(out);
        writeln!(out, "Writes to drop, by index:")?;
        for entry in &dropped {
            let time = match &entry.payload {
                Payload::Batch { stamp, .. } => stamp.time.to_string(),
                _ => String::new(),
            };
            for line in listing.lines(entry) {
                writeln!(out, "  {}  {time:23}  {line}", entry.index)?;
            }
        }
        out.flush()?;
        Ok(Cut { first, last, hazards: listing.hazards })
    }

    /// True if the kept state knows none of the other groups, and so would claim their slots.
    pub fn forgets_groups(&self, kept: &Snapshot) -> bool {
        self.hazards.contains(&Hazard::NewGroup)
            && kept.layout().is_none_or(|layout| layout.groups.len() == 1)
    }

    /// The consequences, as items of a list.
    pub fn stakes(&self) -> String {
        let Cut { first, last, hazards } = self;
        let entries = counted(last - first + 1, "entry", "entries");
        let mut text = format!(
            "\n- It drops {entries}, from index {first} to {last}. Their writes are LOST, though \
             clients may have got an acknowledgement. Other members may have further entries."
        );
        for hazard in hazards {
            text += match hazard {
                Hazard::Users => "\n- Changes of users are undone: former passwords work again.",
                Hazard::Transaction => {
                    "\n- Transactions across groups remain in the other groups. One that is \
                     prepared before the cut may commit again: if its commit is the fatal entry, \
                     cut at the entry that has prepared it."
                }
                Hazard::Move => "\n- Moves of slots are not undone: keys that arrived are LOST.",
                Hazard::NewGroup => "",
            };
        }
        text
    }
}

/// The version and the key of each eventual write in these entries.
fn merged_writes(entries: &[Entry]) -> BTreeSet<(Version, Vec<u8>)> {
    let mut merged = BTreeSet::new();
    for entry in entries {
        if let Payload::Merge(writes) = &entry.payload {
            merged.extend(writes.iter().map(|it| (it.version(), it.key().to_vec())));
        }
        for command in commands_of(entry) {
            if let Command::Merge(it) = command {
                merged.insert((it.write.version(), it.write.key().to_vec()));
            }
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Record;

    #[test]
    fn a_held_eventual_write_stays_unless_its_entry_is_dropped() {
        let write = |version| Record::new(Version(version), b"k", None);
        let entry =
            |index| Entry { index, term: 1, payload: Payload::Merge([write(index)].into()) };
        let (entries, held) = (vec![entry(1), entry(2)], vec![write(2), write(3)]);
        let mut log = Recovered { entries, held, ..Recovered::default() };
        Cut::make(&mut log, 2, &mut std::io::sink()).unwrap();
        assert_eq!((log.entries, log.held), (vec![entry(1)], vec![write(3)]));
    }
}
