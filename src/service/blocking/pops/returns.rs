//! A blocked client may disconnect after its pop was proposed. The popped elements would then be
//! lost, so the node pushes them back with a command that this file builds.

use bytes::Bytes;
use nodesync_base::types::{Database, Level, Outcome};
use nodesync_base::values::{Entry, Kind, Score, cold};
use nodesync_commands::{Command, Edit, PopFirst, Push, PutBack, ScoredWhen, ZAdd};
use nodesync_protocol::BlockingPop;

/// The command that puts the elements of an outcome back where they came from. `None` if the pop
/// has moved its element to another list, where it stays, or if the elements cannot be read.
pub(super) fn put_back(pop: &BlockingPop, outcome: &Outcome) -> Option<Bytes> {
    let Outcome::All(parts) = outcome else { return None };
    let [Outcome::Value(key), Outcome::Elements(popped)] = &parts[..] else { return None };
    let Command::PopFirst(PopFirst { kind, end, .. }) = pop.decoded() else { return None };
    // The outcome of a large pop may still point to pages on the disk. The peers have dropped those
    // pages, so damage there cannot be repaired, and loses the elements.
    let entries: Vec<Entry<'_>> = cold::catch(|| popped.entries().collect()).ok()?;
    let edit = match kind {
        Kind::SortedSet => Edit::ZAdd(ZAdd {
            members: entries
                .iter()
                .map(|entry| (Score::unpack(entry.second), entry.first))
                .collect(),
            // Another client may have given the member a new score meanwhile.
            when: ScoredWhen { absent: true, ..ScoredWhen::default() },
            counts_changes: false,
            increments: false,
        }),
        _ => {
            let elements = entries.iter().rev().map(|it| it.first).collect();
            Edit::Push(Push { elements, end, only_existing: false })
        }
    };
    // The outcome names the key without its database. All keys of a pop are in the same one.
    let key = &Database::of(pop.keys.first()?).qualify(key);
    Some(Command::from(PutBack { key, edit }).to_vec().into())
}

/// The form of such a command that a log at this feature level may hold.
pub(super) fn for_level(encoded: Bytes, level: Level) -> Bytes {
    if level >= Level::PUT_BACK {
        return encoded;
    }
    let mut command = Command::decode_all(&encoded).flatten().next().expect("this node encoded it");
    command.downgrade(level);
    command.to_vec().into()
}
