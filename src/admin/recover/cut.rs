//! `recover --before INDEX`: drops the end of the log, from an entry that crashes every node on.
//!
//! The later entries go too. They may depend on the dropped one, so without it they could make a
//! state that no client has asked for.

use std::collections::BTreeSet;
use std::io::{self, BufWriter, Write};

use nodesync_base::types::{Entry, Index, Payload, Record, Version, counted};
use nodesync_commands::Command;
use nodesync_raft::replica::Recovered;
use nodesync_store::Snapshot;

use crate::admin::Failure;
use crate::admin::log_listing::{Hazard, LogListing, commands_of};

/// The dropped end of a log.
pub struct Cut {
    first: Index,
    last: Index,
    hazards: BTreeSet<Hazard>,
}

impl Cut {
    /// Lists the writes from the entry `first` on, and removes them from the held writes of `log`.
    /// `entries` are all readable ones after the snapshot. The log has reached `last`.
    pub fn make(
        log: &mut Recovered,
        entries: &mut dyn Iterator<Item = io::Result<Entry>>,
        first: Index,
        last: Index,
        out: &mut dyn Write,
    ) -> Result<Cut, Failure> {
        let snapshot = log.snapshot.index;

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
        let mut kept = BTreeSet::new();
        kept.extend(log.held.iter().map(identity));
        let (mut listing, mut out) = (LogListing::default(), BufWriter::new(out));
        writeln!(out, "Writes to drop, by index:")?;
        for entry in entries {
            let entry = entry.map_err(Failure::history)?;
            if entry.index < first {
                listing.skip(&entry);
                continue;
            }
            // The node may still hold an eventual write that the log has too. It must not return.
            for_each_merged(&entry, &mut |write| _ = kept.remove(&identity(write)));
            let time = match &entry.payload {
                Payload::Batch { stamp, .. } => stamp.time.to_string(),
                _ => String::new(),
            };
            for line in listing.lines(&entry) {
                writeln!(out, "  {}  {time:23}  {line}", entry.index)?;
            }
        }
        out.flush()?;
        log.held.retain(|write| kept.contains(&identity(write)));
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

fn identity(write: &Record) -> (Version, Vec<u8>) {
    (write.version(), write.key().to_vec())
}

/// Shows each eventual write in an entry.
fn for_each_merged(entry: &Entry, see: &mut dyn FnMut(&Record)) {
    if let Payload::Merge(writes) = &entry.payload {
        writes.to_records().iter().for_each(&mut *see);
    }
    for command in commands_of(entry) {
        if let Command::Merge(it) = command {
            see(&it.write);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_held_eventual_write_stays_unless_its_entry_is_dropped() {
        let write = |version| Record::new(Version(version), b"k", None);
        let entry =
            |index| Entry { index, term: 1, payload: Payload::Merge([write(index)].into()) };
        let (entries, held) = (vec![entry(1), entry(2)], vec![write(2), write(3)]);
        let mut log = Recovered { entries, held, ..Recovered::default() };
        Cut::make(&mut log, &mut (1..=2).map(entry).map(Ok), 2, 2, &mut io::sink()).unwrap();
        assert_eq!(log.held, vec![write(3)]);
    }
}
