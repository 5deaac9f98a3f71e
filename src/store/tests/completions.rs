//! Proposals that name their predecessors, and WATCH in the log.

use nodesync_base::types::groups::{
    Action, GroupStep, Participant, TransactionId, TransactionStep,
};
use nodesync_base::types::{
    GroupId, Key, KeyState, Level, NodeId, Outcome, Predecessor, RequestId, StopReason, Unknown,
    Version,
};
use nodesync_commands::{After, Boundary, Command, Exec, Scripted, Watch};

use super::catalog::{group, step};
use super::{apply, entry, set, snapshot_bytes};
use crate::testing::requests::raise_level;
use crate::{Applied, Snapshot, Writer};

fn writer() -> Writer {
    let mut writer = Writer::new();
    raise_level(&mut writer, Level::PIPELINES);
    writer
}

/// Applies a proposal. Returns its number and its outcomes.
fn propose(writer: &mut Writer, commands: &[Command<'_>]) -> (u64, Vec<Outcome>) {
    let entry = entry(writer, commands);
    let Ok(Applied::Done(outcomes)) = writer.apply(&entry, true) else { panic!("not applied") };
    (entry.index, outcomes)
}

fn after(seq: u64, part: u32) -> Command<'static> {
    After { predecessor: Predecessor { seq, part } }.into()
}

/// True if a write after this part takes effect.
fn is_complete(writer: &mut Writer, seq: u64, part: u32) -> bool {
    propose(writer, &[after(seq, part), set(b"k", b"")]).1 == [Outcome::Done]
}

#[test]
fn a_part_that_overtakes_its_predecessor_is_skipped_with_its_successors_alone() {
    let mut writer = writer();
    let commands = [after(99, 0), set(b"a", b""), Boundary.into(), set(b"b", b"")];
    let (seq, outcomes) = propose(&mut writer, &commands);
    let skipped = Outcome::sent_back(commands[1].to_vec(), StopReason::PredecessorIncomplete);
    assert_eq!(outcomes, [skipped, Outcome::Done]);
    assert!(writer.store().overlays().newest(b"a").is_none());
    assert!(!is_complete(&mut writer, seq, 0) && is_complete(&mut writer, seq, 1));
}

#[test]
fn a_conflict_of_scripts_skips_the_rest_of_its_part() {
    let mut writer = writer();
    let write = set(b"a", b"").to_vec();
    let effects = |watched| Scripted::Effects { watched, commands: &write, libraries: None }.into();
    let changed = vec![(&b"a"[..], KeyState::Present(Version(1)))];
    let (seq, outcomes) =
        propose(&mut writer, &[effects(changed), effects(vec![]), set(b"a", b"")]);
    assert!(matches!(outcomes[..], [Outcome::Nil, Outcome::Nil, Outcome::Elsewhere(_)]));
    assert!(!is_complete(&mut writer, seq, 0));
}

#[test]
fn a_replica_from_a_snapshot_skips_the_same_parts() {
    let mut first = writer();
    let (done, _) = propose(&mut first, &[set(b"a", b"")]);
    let (skipped, _) = propose(&mut first, &[after(99, 0), set(b"a", b"")]);
    let mut second = Writer::new();
    drop(second.restore(Snapshot::read(&mut &snapshot_bytes(&first)[..]).unwrap()));
    let lost = |seq| second.lost_result(RequestId { node: NodeId(1), boot: 1, seq });
    let expected = [Some(Unknown::ResultLost), Some(Unknown::Forgotten), None];
    assert_eq!([done, skipped, 99].map(lost), expected);
    assert!(is_complete(&mut second, done, 0) && !is_complete(&mut second, skipped, 0));
}

#[test]
fn a_forgotten_predecessor_counts_as_incomplete() {
    let mut writer = writer();
    let (seq, _) = propose(&mut writer, &[set(b"a", b"")]);
    assert_eq!((0..600).filter(|_| is_complete(&mut writer, seq, 0)).count(), 256);
}

#[test]
fn a_logged_watch_notices_only_the_later_writes_of_its_entry() {
    let keys: [&[u8]; 4] = [b"kept", b"absent", b"changed", b"made"];
    let [kept, _, changed, made] = keys.map(|key| set(key, b""));
    let mut writer = writer();
    let watch = Watch { keys: keys.to_vec(), id: None }.into();
    let (_, outcomes) = propose(&mut writer, &[kept, changed.clone(), watch, changed, made]);
    let Outcome::States(states) = &outcomes[2] else { panic!("{outcomes:?}") };
    let is_discarded = [0, 1, 2, 3].map(|at| {
        let exec = Exec { watched: vec![(keys[at], states[at])], commands: &[] };
        apply(&mut writer, exec.into()) == Outcome::Nil
    });
    assert_eq!(is_discarded, [false, false, true, true]);
}

#[test]
fn a_guess_at_a_watched_key_fails_once_that_is_locked() {
    let mut writer = writer();
    let key = &b"a"[..];
    step(&mut writer, GroupStep::Admit { own: group(1), newcomer: group(2) });
    let watch = Command::Watch(Watch { keys: vec![key], id: None });
    let (_, outcomes) = propose(&mut writer, &[set(b"a", b""), watch]);
    let Outcome::States(states) = &outcomes[1] else { panic!("{outcomes:?}") };
    let guess = Command::Scripted(Scripted::Unchanged { watched: vec![(key, states[0])] });
    let commands = [guess, set(b"b", b"")];
    assert_eq!(propose(&mut writer, &commands).1, [Outcome::Done, Outcome::Done]);

    let id = TransactionId { log: 2, request: RequestId { node: NodeId(2), boot: 1, seq: 1 } };
    let decider = Participant { group: GroupId(2), log: 2 };
    let action = Action::Lock { decider, keys: vec![Key::from(key)] };
    step(&mut writer, GroupStep::Transaction(Box::new(TransactionStep { id, floor: 0, action })));
    let (_, outcomes) = propose(&mut writer, &commands);
    assert!(matches!(outcomes[..], [Outcome::Nil, Outcome::Elsewhere(_)]), "{outcomes:?}");
}

#[test]
fn the_reserve_for_a_snapshot_covers_the_completions() {
    let mut writer = writer();
    propose(&mut writer, &[set(b"k", b"")]);
    let before = snapshot_bytes(&writer).len();
    for _ in 0..300 {
        propose(&mut writer, &[set(b"k", b"")]);
    }
    let growth = (snapshot_bytes(&writer).len() - before) as u64;
    assert!(growth > 1_000 && writer.store().tombstone_memory().snapshot_bytes >= growth);
}
