//! Long values that a transaction has staged: their memory, and backups that hold them.

use std::cell::Cell;

use nodesync_base::types::groups::{
    Action, Branch, GroupStep, Participant, StagedId, TransactionId, TransactionStep, ValuePart,
};
use nodesync_base::types::{
    GroupId, Level, MemoryLimit, NodeId, Outcome, Payload, Record, RequestId, UnixTime, Version,
};
use nodesync_commands::{Command, Event, Get, GroupStepExt, PutStaged};

use super::catalog::{group, step};
use super::{entry, snapshot_bytes, value};
use crate::{Applied, CopyStream, Resolution, SlotCopy, Snapshot, WaitFor, Writer};

const LEN: u64 = 600_000;
pub(super) const DECIDER: Participant = Participant { group: GroupId(2), log: 2 };

fn content() -> Vec<u8> {
    (0..LEN / 8).flat_map(u64::to_le_bytes).collect()
}

pub(super) fn destination() -> Writer {
    let mut writer = Writer::new();
    step(&mut writer, GroupStep::Admit { own: group(1), newcomer: group(2) });
    writer
}

pub(super) fn id(seq: u64) -> TransactionId {
    TransactionId { log: 2, request: RequestId { node: NodeId(2), boot: 1, seq } }
}

pub(super) fn step_of(id: TransactionId, action: Action) -> GroupStep {
    GroupStep::Transaction(Box::new(TransactionStep { id, floor: 0, action }))
}

/// The steps that stage [`content`], and the length of their parts.
fn staging_steps(id: TransactionId) -> (Vec<GroupStep>, u64) {
    let mut stream = CopyStream::default();
    let mut steps = Vec::new();
    let record = Record::new(Version(1), b"source", Some(&content()));
    stream.renew(SlotCopy::of_record(record), UnixTime(0), Level::STAGED_VALUES);
    while !stream.has_ended() {
        let offset = stream.offset();
        let bytes = stream.take(10_000).unwrap();
        let is_last = stream.has_ended();
        let weight = stream.offset().min(LEN);
        let part = ValuePart { offset, bytes, is_last, weight, total_weight: LEN };
        let stage = Action::Stage { decider: DECIDER, number: 0, part, allows_oom: false };
        steps.push(step_of(id, stage));
    }
    (steps, stream.offset())
}

#[test]
fn a_transfer_begins_only_if_the_earlier_ones_fit_with_their_log() {
    let mut writer = destination();
    let throttled = Cell::new(0);
    let are_refused = [1, 2, 3].map(|seq| {
        let command = staging_steps(id(seq)).0.remove(0).command();
        let mut entry = entry(&writer, &[Command::decode_all(&command).next().unwrap().unwrap()]);
        let Payload::Batch { stamp, .. } = &mut entry.payload else { unreachable!() };
        stamp.memory = MemoryLimit::new(3 * LEN, 4 * LEN);
        let throttle = |_: WaitFor<'_>| throttled.set(throttled.get() + 1);
        let applied = writer.apply_throttled(&entry, true, Some(&throttle)).unwrap();
        matches!(applied, Applied::Done(outcomes) if outcomes == [Outcome::OUT_OF_MEMORY])
    });
    assert_eq!(are_refused, [false, false, true]);
    assert_eq!(throttled.get(), 2, "each part that is kept may wait for a snapshot");
}

#[test]
fn the_chunk_of_a_move_may_wait_for_a_snapshot_too() {
    let mut writer = destination();
    let is_throttled = Cell::new(false);
    let from = DECIDER.group;
    let bytes = Default::default();
    let command = GroupStep::Arrive { from, attempt: 1, offset: 0, bytes }.command();
    let entry = entry(&writer, &[Command::decode_all(&command).next().unwrap().unwrap()]);
    writer.apply_throttled(&entry, true, Some(&|_| is_throttled.set(true))).unwrap();
    assert!(is_throttled.get());
}

/// A group that has prepared the transaction 1, which gives `key` a staged value.
fn prepared() -> Writer {
    let mut writer = destination();
    let (steps, len) = staging_steps(id(1));
    for part in steps {
        assert!(matches!(step(&mut writer, part), Outcome::Integer(_) | Outcome::Done));
    }
    assert!(writer.store().memory() >= LEN);
    let staged = StagedId { transaction: id(1), number: 0 };
    let put = PutStaged { len, weight: LEN, ..PutStaged::new(Event::CopyTo, b"key", None, staged) };
    let branch = Branch { effects: Command::from(put).to_vec().into(), ..Branch::default() };
    let prepare = Action::Prepare { decider: DECIDER, peers: Vec::new(), branch };
    assert_eq!(step(&mut writer, step_of(id(1), prepare)), Outcome::Done);
    writer
}

/// The state of a node that starts from the file of this snapshot.
pub(super) fn restored(snapshot: Snapshot) -> Writer {
    let mut bytes = Vec::new();
    let mut writer = Writer::new();
    snapshot.write(&mut bytes).unwrap();
    drop(writer.restore(Snapshot::read(&mut &bytes[..]).unwrap()));
    writer
}

#[test]
fn a_prepared_value_in_a_backup_is_published_or_dropped_as_its_decider_says() {
    let bytes = snapshot_bytes(&prepared());
    let backup = || Snapshot::read(&mut &bytes[..]).unwrap();
    assert_eq!(backup().in_doubt(), 1);
    for (is_committed, expected) in [(true, value(&content())), (false, Outcome::Nil)] {
        // A backup of all groups knows the decision, and `restore --alone` aborts.
        let committed = if is_committed { vec![id(1)] } else { Vec::new() };
        let resolved = restored(backup().resolved(&Resolution { giver: None, committed }).unwrap());
        // A single group asks the decider after its restore.
        let mut single = restored(backup().refounded(group(3).founding, 1_000));
        let finish = step_of(id(1), Action::Finish { is_committed });
        assert_eq!(step(&mut single, finish), Outcome::Done);
        for writer in [resolved, single] {
            let store = writer.store();
            assert_eq!(
                (store.groups.locks.reserved_bytes(), store.groups.locks.read().staged_bytes()),
                (0, 0)
            );
            let found = store.read(&Command::Get(Get { key: b"key" }));
            assert!(found == expected, "committed: {is_committed}");
        }
    }
}
