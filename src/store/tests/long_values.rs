//! Long values: they are edited in chunks, and nobody but the clock can tell.

use nodesync_base::types::{CHUNKED_LEN_MIN, Purge, Record};
use nodesync_commands::*;
use proptest::prelude::*;

use super::*;
use crate::Snapshot;

const LEN: usize = 3 * CHUNKED_LEN_MIN;

fn bytes(len: usize) -> Vec<u8> {
    (0..len).map(|at| (at % 251) as u8).collect()
}

fn record(writer: &Writer, key: &[u8]) -> Record {
    writer.store().overlays().newest(key).expect("the key has a record")
}

/// This state in a new store, which holds its values in one piece.
fn restored(writer: &Writer) -> Writer {
    let mut restored = Writer::new();
    // Reading compares the digest in the snapshot with that of the records.
    drop(restored.restore(Snapshot::read(&mut &snapshot_bytes(writer)[..]).unwrap()));
    restored
}

/// A change of a long value, and the same on plain bytes.
#[derive(Clone, Debug)]
enum Change {
    Append(Vec<u8>),
    Overwrite(usize, Vec<u8>),
    SetBit(usize, bool),
    /// Several integers of this many bits.
    SetIntegers(u8, Vec<(usize, i64)>),
}

fn change() -> impl Strategy<Value = Change> {
    let at = || prop_oneof![0..LEN + 50, CHUNKED_LEN_MIN / 2 - 9..CHUNKED_LEN_MIN / 2 + 9];
    let bytes = || prop::collection::vec(any::<u8>(), 1..40);
    let integers = prop::collection::vec((at(), any::<i64>()), 1..4);
    prop_oneof![
        bytes().prop_map(Change::Append),
        (at(), bytes()).prop_map(|(at, bytes)| Change::Overwrite(at, bytes)),
        (at(), 0..8_usize, any::<bool>())
            .prop_map(|(at, nth, bit)| Change::SetBit(at * 8 + nth, bit)),
        (1..=63_u8, integers).prop_map(|(bits, integers)| Change::SetIntegers(bits, integers)),
    ]
}

impl Change {
    fn command(&self) -> Command<'_> {
        let key = b"k";
        let len_max = u32::MAX;
        match self {
            Change::Append(value) => Append { key, value, len_max }.into(),
            Change::Overwrite(at, value) => {
                SetRange { key, offset: *at as u32, value, len_max }.into()
            }
            Change::SetBit(at, bit) => SetBit { key, offset: *at as u32, bit: *bit }.into(),
            Change::SetIntegers(bits, integers) => {
                let set = |(at, number): &(usize, i64)| BitOperation {
                    action: BitAction::Set(*number, Overflow::Wrap),
                    signed: false,
                    bits: *bits,
                    offset: (at * 8 + at % 7) as u32,
                };
                BitField { key, operations: integers.iter().map(set).collect() }.into()
            }
        }
    }

    fn change(&self, plain: &mut Vec<u8>) {
        let mut set = |at: usize, bit: bool| {
            plain.resize(plain.len().max(at / 8 + 1), 0);
            let mask = 0x80 >> (at % 8);
            plain[at / 8] = if bit { plain[at / 8] | mask } else { plain[at / 8] & !mask };
        };
        match self {
            Change::Append(bytes) => plain.extend_from_slice(bytes),
            Change::Overwrite(at, bytes) => {
                plain.resize(plain.len().max(at + bytes.len()), 0);
                plain[*at..at + bytes.len()].copy_from_slice(bytes);
            }
            Change::SetBit(at, bit) => set(*at, *bit),
            Change::SetIntegers(bits, integers) => {
                for (at, number) in integers {
                    for nth in 0..usize::from(*bits) {
                        set(
                            at * 8 + at % 7 + nth,
                            number >> (usize::from(*bits) - 1 - nth) & 1 == 1,
                        );
                    }
                }
            }
        }
    }
}

proptest! {
    #[test]
    fn edits_in_chunks_are_edits_of_plain_bytes(
        changes in prop::collection::vec(change(), 1..12),
        len in prop_oneof![Just(0), Just(CHUNKED_LEN_MIN - 10), Just(LEN)],
    ) {
        let mut writer = Writer::new();
        let mut plain = bytes(len);
        apply(&mut writer, set(b"k", &plain));
        for change in changes {
            let before = record(&writer, b"k");
            let outcome = apply(&mut writer, change.command());
            let was = plain.clone();
            change.change(&mut plain);
            let after = record(&writer, b"k");
            prop_assert!(after.value() == Some(&plain), "{change:?}");
            // Nodes of one cluster may hold a value in different forms. They must agree whether a
            // command has changed it.
            if !matches!(change, Change::Append(_) | Change::Overwrite(..)) {
                prop_assert_eq!(after.version() != before.version(), plain != was);
            }
            if let Change::Append(_) | Change::Overwrite(..) = change {
                prop_assert_eq!(outcome, Outcome::Integer(plain.len() as i64));
            }
        }
        let restored = restored(&writer);
        prop_assert_eq!(restored.digest(), writer.digest());
        prop_assert_eq!(restored.store().stats(), writer.store().stats());
    }
}

#[test]
fn questions_about_a_value_in_chunks_are_answered_as_about_one_in_one_piece() {
    let mut writer = Writer::new();
    apply(&mut writer, set(b"k", &bytes(LEN)));
    apply(&mut writer, Command::SetBit(SetBit { key: b"k", offset: 7, bit: true }));
    assert!(record(&writer, b"k").is_chunked());
    let chunked = writer.store();
    let whole = restored(&writer).store();
    let middle = LEN as i64 / 2;
    let spans =
        [(0, None), (3, Some(-4)), (middle, Some(middle + 1)), (-1, Some(-1)), (5, Some(4))]
            .into_iter()
            .flat_map(|(start, end)| [false, true].map(|in_bits| BitSpan { start, end, in_bits }));
    let key = b"k";
    let mut reads: Vec<Command<'_>> = spans
        .flat_map(|span| {
            let find = |bit| BitPos { key, bit, span }.into();
            [BitCount { key, span }.into(), find(false), find(true)]
        })
        .collect();
    reads.extend(
        [(0, -1), (10, 9), (-5, -1), (middle - 9, middle + 20_000)]
            .map(|(start, end)| GetRange { key, start, end }.into()),
    );
    reads.extend(
        [0, LEN as u32 * 4 + 3, LEN as u32 * 8, u32::MAX]
            .map(|offset| GetBit { key, offset }.into()),
    );
    let get = |offset| BitOperation { action: BitAction::Get, signed: true, bits: 61, offset };
    let operations = [0, CHUNKED_LEN_MIN as u32 * 4 - 30, LEN as u32 * 8 - 3].map(get).into();
    reads.push(BitFieldRo { key, operations }.into());
    for question in reads {
        assert!(chunked.read(&question) == whole.read(&question), "{question:?}");
    }
    for command in [Command::Get(Get { key: b"k" }), Command::StrLen(StrLen { key: b"k" })] {
        assert!(chunked.read(&command) == whole.read(&command));
    }
}

#[test]
fn copies_and_new_deadlines_share_the_value() {
    let mut writer = Writer::new();
    apply(&mut writer, set(b"a", &bytes(LEN)));
    let copy = |to| Command::Move(Move { from: b"a", to, replace: true, copy: true });
    assert_eq!(apply(&mut writer, copy(b"b")), Outcome::Integer(1));
    // The source as well: the next copy has nothing left to copy.
    assert!(record(&writer, b"a").is_chunked() && record(&writer, b"b").is_chunked());
    let expiry = Expiry::At(UnixTime(1 << 40));
    let when = nodesync_base::types::ExpireWhen::Always;
    apply(&mut writer, Command::Expire(Expire { key: b"b", expiry, when, get: false }));
    apply(&mut writer, Command::Move(Move { from: b"b", to: b"c", replace: true, copy: false }));
    let moved = record(&writer, b"c");
    assert_eq!(moved.deadline(), Some(UnixTime(1 << 40)));
    assert!(moved.value() == Some(&bytes(LEN)) && moved.is_chunked());
    // A copy within a transaction, of a value that the transaction has written.
    let mut commands = Vec::new();
    for command in [
        set(b"d", &bytes(LEN)),
        Command::Move(Move { from: b"d", to: b"e", replace: true, copy: true }),
    ] {
        command.encode(&mut commands);
    }
    apply(&mut writer, Command::Exec(Exec { watched: Vec::new(), commands: &commands }));
    assert!(
        record(&writer, b"d")
            == Record::new(record(&writer, b"d").version(), b"d", Some(&bytes(LEN)))
    );
    assert!(record(&writer, b"e").is_chunked());
    assert_eq!(restored(&writer).digest(), writer.digest());
}

#[test]
fn bitop_of_long_values_combines_all_of_them() {
    let mut writer = Writer::new();
    let a = bytes(LEN + 7);
    let b = vec![0x55; LEN - 70_000];
    apply(&mut writer, set(b"a", &a));
    apply(&mut writer, set(b"b", &b));
    let combine = |how, a: u8, b: u8| match how {
        Combine::And | Combine::AndOr => a & b,
        Combine::Or => a | b,
        Combine::Xor | Combine::One => a ^ b,
        Combine::Not => !a,
        Combine::Diff => a & !b,
        Combine::Diff1 => !a & b,
    };
    for how in [Combine::And, Combine::Or, Combine::Xor, Combine::Not, Combine::Diff1] {
        let from: Vec<&[u8]> = if how == Combine::Not { vec![b"a"] } else { vec![b"a", b"b"] };
        let outcome = apply(&mut writer, Command::BitOp(BitOp { how, to: b"c", from }));
        assert_eq!(outcome, Outcome::Integer(a.len() as i64));
        let others = b.iter().copied().chain(std::iter::repeat(0));
        let expected: Vec<u8> = a.iter().zip(others).map(|(a, b)| combine(how, *a, b)).collect();
        assert!(record(&writer, b"c").value() == Some(&expected), "{how:?}");
    }
    assert_eq!(restored(&writer).digest(), writer.digest());
}

#[test]
fn a_long_value_is_read_for_the_digest_once_and_not_by_its_edits() {
    let mut writer = Writer::new();
    apply(&mut writer, set(b"k", &bytes(LEN)));
    let bit = |offset| Command::SetBit(SetBit { key: b"k", offset, bit: true });
    for offset in 0..100 {
        apply(&mut writer, bit(offset));
        assert_eq!(record(&writer, b"k").known_digest(), None);
    }
    let checkpoint = |writer: &mut Writer| {
        let payload = Payload::Checkpoint { floor: Version(0), purge: Purge::Unbounded };
        let Applied::Checkpoint { digest } = apply_payload(writer, payload) else { panic!() };
        digest
    };
    let first = checkpoint(&mut writer);
    assert!(!first.is_known());
    assert_eq!(first.get(), restored(&writer).digest());
    // It was read for the first one.
    let second = checkpoint(&mut writer);
    assert!(second.is_known() && second == first);
    apply(&mut writer, bit(800));
    assert!(!checkpoint(&mut writer).is_known());
    apply(&mut writer, Command::Del(Del { keys: vec![b"k"], by: None }));
    let last = checkpoint(&mut writer);
    assert!(last.is_known());
    assert_eq!(last.get(), restored(&writer).digest());
}

#[test]
fn a_snapshot_keeps_a_long_value_as_it_was() {
    let mut writer = Writer::new();
    apply(&mut writer, set(b"k", &bytes(LEN)));
    let bit = |offset| Command::SetBit(SetBit { key: b"k", offset, bit: true });
    apply(&mut writer, bit(0));
    let snapshot = writer.snapshot();
    let digest = writer.digest();
    apply(&mut writer, bit(1));
    let mut bytes = Vec::new();
    let mut restored = Writer::new();
    // The same snapshot in memory and by its byte form.
    snapshot.clone().write(&mut bytes).unwrap();
    drop(restored.restore(snapshot));
    assert_eq!(restored.digest(), digest);
    drop(restored.restore(Snapshot::read(&mut &bytes[..]).unwrap()));
    assert_eq!(restored.digest(), digest);
    assert_ne!(writer.digest(), digest);
}

#[test]
fn flushall_visits_no_slot_of_an_empty_store() {
    let mut writer = Writer::new();
    let store = writer.store();
    let visits_slots = || store.counters.take_work() > 0;
    let mut commands = Vec::new();
    Command::FlushAll(FlushAll::default()).encode(&mut commands);
    apply(&mut writer, Command::FlushAll(FlushAll::default()));
    apply(&mut writer, Command::Exec(Exec { watched: Vec::new(), commands: &commands }));
    assert!(!visits_slots());
    // It supersedes older writes all the same.
    assert_eq!(store.published.floor_of(Database::ZERO), writer.latest().version);
    assert_eq!(merge(&mut writer, &[write(b"k", Some(b"v"), 1)]), (0, 1));
    apply(&mut writer, set(b"k", b"v"));
    apply(&mut writer, Command::FlushAll(FlushAll::default()));
    assert!(visits_slots());
    assert_eq!(store.read(&Command::DbSize(DbSize)), Outcome::Integer(0));
    assert_eq!(restored(&writer).digest(), writer.digest());
}
