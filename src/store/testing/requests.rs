//! Requests in words, applied to a store, for the unit tests of the families of commands.

use nodesync_base::types::{
    Entry, Level, MemberChange, Members, MemoryLimit, NodeId, Outcome, Payload, Proposal,
    RequestId, Stamp, UnixTime,
};
use nodesync_commands::{COMMAND_WORK_MAX, ChangeMembers, Command, Estimate, Exec};

use super::replay::{repeat, values, with_parsed};
use crate::{Applied, AppliedSizes, Snapshot, Writer};

/// The encoded commands of requests that `;` separates. Several are a transaction.
pub fn encoded(requests: &str) -> Vec<u8> {
    let encode = |request: &str| {
        let words: Vec<_> = request.split_whitespace().map(str::as_bytes).collect();
        with_parsed(&words, |command| command.to_vec()).unwrap()
    };
    let commands: Vec<u8> = requests.split(';').flat_map(encode).collect();
    if !requests.contains(';') {
        return commands;
    }
    Command::from(Exec { watched: Vec::new(), commands: &commands }).to_vec()
}

pub(super) fn next_entry(writer: &Writer, commands: Vec<u8>, stamp: Stamp) -> Entry {
    let index = writer.applied().index + 1;
    let id = RequestId { node: NodeId(1), boot: 1, seq: index };
    let proposal = Proposal { id, floor: index, commands: commands.into() };
    Entry { index, term: 1, payload: Payload::Batch { stamp, proposal } }
}

/// The next entry of a writer, with encoded commands and this time in milliseconds.
pub fn entry_at(writer: &Writer, commands: Vec<u8>, time: u64) -> Entry {
    next_entry(writer, commands, Stamp::new(writer.latest().version.next_of_log(), UnixTime(time)))
}

/// Applies encoded commands as the next entry.
pub fn apply(writer: &mut Writer, commands: Vec<u8>, memory: MemoryLimit) -> Outcome {
    let entry = next_entry(writer, commands, Stamp { memory, ..Stamp::default() });
    match writer.apply(&entry, true).unwrap() {
        Applied::Done(mut outcomes) => outcomes.remove(0),
        other => panic!("{other:?}"),
    }
}

/// Applies requests without a limit of memory.
pub fn run(writer: &mut Writer, requests: &str) -> Outcome {
    apply(writer, encoded(requests), MemoryLimit::NONE)
}

/// Raises the feature level of a store.
pub fn raise_level(writer: &mut Writer, level: Level) {
    let members = writer.members().cloned().unwrap_or_else(|| Members::founders(&[NodeId(1)]));
    let members = members.after(&MemberChange::Raise(level)).unwrap();
    apply(writer, Command::from(ChangeMembers { members }).to_vec(), MemoryLimit::NONE);
}

/// False if a transaction of these encoded commands is too much work even in the best case.
pub fn may_be_proposed(writer: &Writer, commands: &[u8]) -> bool {
    let work = Estimate::best_case(AppliedSizes(Some(&writer.store()))).all(commands).work;
    !Command::cost_flags_of_all(commands).takes_long || work <= COMMAND_WORK_MAX
}

/// Runs each line of requests. Its growth must be as stated, its changes must be short and repeat
/// it in a copy, and a snapshot after it must stay as it was while the other lines run.
pub fn assert_snapshots_and_changes_agree(lines: &[&str]) {
    let mut writer = Writer::new();
    let mut copy = Writer::new();
    let mut snapshots = Vec::new();
    writer.want_changes(true);
    for requests in lines {
        let store = writer.store();
        let commands = encoded(requests);
        let stated = Estimate::new(AppliedSizes(Some(&store))).all(&commands).growth;
        let memory = store.stats().memory();
        run(&mut writer, requests);
        assert!(store.stats().memory() <= memory + stated, "{requests}");
        for change in writer.changes() {
            let mut again = |command: Command<'_>| {
                apply(&mut copy, command.to_vec(), MemoryLimit::NONE);
            };
            repeat(change, &mut again).unwrap();
            assert!(change.bytes() < 16 << 10, "a change has no whole value: {requests}");
        }
        assert_eq!(values(&copy), values(&writer), "{requests}");
        snapshots.push((writer.snapshot(), writer.digest(), values(&writer)));
    }
    for (snapshot, digest, then) in snapshots {
        let mut bytes = Vec::new();
        let mut restored = Writer::new();
        snapshot.write(&mut bytes).unwrap();
        drop(restored.restore(Snapshot::read(&mut &bytes[..]).unwrap()));
        assert_eq!((restored.digest(), values(&restored)), (digest, then));
    }
}

/// None of these requests changes a value, a version, or the feed.
pub fn assert_no_effect(writer: &mut Writer, requests: &[&str]) {
    writer.want_changes(true);
    let before = writer.store().slots.base_records();
    for request in requests {
        run(writer, request);
        assert!(writer.changes().is_empty(), "{request}");
        assert_eq!(writer.store().slots.base_records(), before, "WATCH finds the same version");
    }
}
