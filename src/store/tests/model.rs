//! The state machine against a plain model over a sorted map (`rules`).

mod rules;

use std::collections::BTreeMap;

use nodesync_base::clock::HybridClock;
use nodesync_base::types::glob::Glob;
use nodesync_base::types::{ExpireWhen, Failure, Lifetime, Purge, Value};
use nodesync_commands::*;
use proptest::prelude::*;

use super::*;
use crate::records::slot::slot_of;
use crate::{Snapshot, Store};
use rules::Model;

type Bytes = Vec<u8>;

/// A command that owns its bytes.
#[derive(Clone, Debug)]
enum Op {
    Get(Bytes),
    GetMany(Vec<Bytes>),
    Length(Bytes),
    Exists(Vec<Bytes>),
    Lifetime(Bytes),
    Count,
    Keys(Bytes),
    Set(Bytes, Bytes, Condition, bool, Expiry),
    /// True for MSETNX.
    SetMany(Vec<(Bytes, Bytes)>, bool),
    /// With the limit on the whole value.
    Append(Bytes, Bytes, u32),
    Increment(Bytes, i64),
    Expire(Bytes, Expiry, ExpireWhen, bool),
    Take(Bytes),
    Delete(Vec<Bytes>),
    DeleteIf(Bytes, Condition),
    /// From, to, replace, copy.
    Move(Bytes, Bytes, bool, bool),
    Clear,
    Merge(Bytes, Option<Bytes>, u64),
    Sweep(Vec<Bytes>),
    /// The encoded commands beside the commands themselves.
    Transaction(Vec<Op>, Bytes),
}

/// A condition that owns its value.
#[derive(Clone, Debug)]
enum Condition {
    Always,
    Absent,
    Present,
    Equal(Bytes),
    Differs(Bytes),
}

/// The payload of an entry.
#[derive(Clone, Debug)]
enum Step {
    /// Version, time and commands.
    Batch(u64, u64, Vec<Op>),
    Merge(Vec<(Bytes, Option<Bytes>, u64)>),
    Checkpoint(u64),
}

impl Condition {
    fn when(&self) -> When<'_> {
        match self {
            Condition::Always => When::Always,
            Condition::Absent => When::Absent,
            Condition::Present => When::Present,
            Condition::Equal(value) => When::Equal(value),
            Condition::Differs(value) => When::Differs(value),
        }
    }
}

impl Op {
    fn command(&self) -> Command<'_> {
        match self {
            Op::Get(key) => Command::Get(Get { key }),
            Op::GetMany(keys) => Command::MGet(MGet { keys: list(keys) }),
            Op::Length(key) => Command::StrLen(StrLen { key }),
            Op::Exists(keys) => Command::Exists(Exists { keys: list(keys) }),
            Op::Lifetime(key) => Command::Ttl(Ttl { key }),
            Op::Count => Command::DbSize(DbSize),
            Op::Keys(pattern) => Command::Keys(Keys { pattern }),
            Op::Set(key, value, when, get, expiry) => {
                Command::Set(Set { key, value, when: when.when(), get: *get, expiry: *expiry })
            }
            Op::SetMany(pairs, only_new) => {
                let pairs = pairs.iter().map(|(key, value)| (&key[..], &value[..])).collect();
                Command::MSet(MSet { pairs, only_new: *only_new })
            }
            Op::Append(key, value, len_max) => {
                Command::Append(Append { key, value, len_max: *len_max })
            }
            Op::Increment(key, by) => Command::IncrBy(IncrBy { key, by: *by }),
            Op::Expire(key, expiry, when, get) => {
                Command::Expire(Expire { key, expiry: *expiry, when: *when, get: *get })
            }
            Op::Take(key) => Command::GetDel(GetDel { key }),
            Op::Delete(keys) => Command::Del(Del { keys: list(keys), by: None }),
            Op::DeleteIf(key, when) => Command::DelEx(DelEx { key, when: when.when() }),
            Op::Move(from, to, replace, copy) => {
                Command::Move(Move { from, to, replace: *replace, copy: *copy })
            }
            Op::Clear => Command::FlushAll(FlushAll::default()),
            Op::Merge(key, value, version) => {
                Command::Merge(Merge { write: write(key, value.as_deref(), *version) })
            }
            Op::Sweep(keys) => Command::DeleteExpired(DeleteExpired { keys: list(keys) }),
            Op::Transaction(_, commands) => Command::Exec(Exec { watched: Vec::new(), commands }),
        }
    }
}

fn list(keys: &[Bytes]) -> Vec<&[u8]> {
    keys.iter().map(Vec::as_slice).collect()
}

fn value_or_nil(value: Option<&Bytes>) -> Outcome {
    value.map_or(Outcome::Nil, |value| Outcome::Value(value[..].into()))
}

/// Few keys, so that commands meet; some share a slot by their tag, some are no text.
fn key() -> impl Strategy<Value = Bytes> {
    prop_oneof!["[a-d]", "\\{t\\}[a-d]", "", "[0-9]{2}"]
        .prop_map(Bytes::from)
        .boxed()
        .prop_union(Just(vec![0xff, 0, b'\n']).boxed())
}

fn value() -> impl Strategy<Value = Bytes> {
    prop_oneof![
        Just(Bytes::from("9223372036854775807")),
        Just(Bytes::from("-9223372036854775808")),
        "-?[0-9]{1,3}".prop_map(Bytes::from),
        prop::collection::vec(any::<u8>(), 0..20),
    ]
}

fn condition() -> impl Strategy<Value = Condition> {
    let some = || "-?[0-9]".prop_map(Bytes::from);
    prop_oneof![
        4 => Just(Condition::Always),
        1 => Just(Condition::Absent),
        1 => Just(Condition::Present),
        1 => some().prop_map(Condition::Equal),
        1 => some().prop_map(Condition::Differs),
    ]
}

/// Deadlines about the times of the steps.
fn expiry() -> impl Strategy<Value = Expiry> {
    prop_oneof![
        2 => Just(Expiry::Never),
        1 => Just(Expiry::Keep),
        2 => (0..40_u64).prop_map(|time| Expiry::At(UnixTime(time))),
        2 => (1..20_u64).prop_map(Expiry::After),
    ]
}

fn expire_when() -> impl Strategy<Value = ExpireWhen> {
    prop_oneof![
        3 => Just(ExpireWhen::Always),
        1 => Just(ExpireWhen::Unset),
        1 => Just(ExpireWhen::Set),
        1 => Just(ExpireWhen::Later),
        1 => Just(ExpireWhen::Earlier),
        1 => Just(ExpireWhen::SetAndEarlier),
    ]
}

/// A command that may stand in a transaction.
fn plain_op() -> impl Strategy<Value = Op> {
    let keys = || prop::collection::vec(key(), 0..6);
    let pairs = prop::collection::vec((key(), value()), 0..6);
    let reads = prop_oneof![
        2 => key().prop_map(Op::Get),
        2 => keys().prop_map(Op::GetMany),
        1 => key().prop_map(Op::Length),
        1 => keys().prop_map(Op::Exists),
        2 => key().prop_map(Op::Lifetime),
        1 => Just(Op::Count),
        1 => "\\*|\\?|[a-c]\\*".prop_map(|pattern| Op::Keys(pattern.into())),
    ];
    let of_time = prop_oneof![
        2 => (key(), expiry(), expire_when(), any::<bool>())
            .prop_map(|(k, e, w, g)| Op::Expire(k, e, w, g)),
        1 => keys().prop_map(Op::Sweep),
    ];
    let set = (key(), value(), condition(), any::<bool>(), expiry());
    prop_oneof![
        9 => reads,
        5 => of_time,
        6 => set.prop_map(|(k, v, w, g, e)| Op::Set(k, v, w, g, e)),
        3 => (pairs, any::<bool>()).prop_map(|(pairs, only_new)| Op::SetMany(pairs, only_new)),
        2 => (key(), value(), 0..9_u32).prop_map(|(k, v, max)| Op::Append(k, v, max)),
        3 => (key(), prop_oneof![-3..3_i64, any::<i64>()]).prop_map(|(k, by)| Op::Increment(k, by)),
        1 => key().prop_map(Op::Take),
        1 => keys().prop_map(Op::Delete),
        1 => (key(), condition()).prop_map(|(k, w)| Op::DeleteIf(k, w)),
        2 => (key(), key(), any::<bool>(), any::<bool>())
            .prop_map(|(from, to, replace, copy)| Op::Move(from, to, replace, copy)),
        1 => Just(Op::Clear),
    ]
}

fn op() -> impl Strategy<Value = Op> {
    let transaction = prop::collection::vec(plain_op(), 0..6).prop_map(|ops| {
        let mut commands = Vec::new();
        ops.iter().for_each(|op| op.command().encode(&mut commands));
        Op::Transaction(ops, commands)
    });
    prop_oneof![
        20 => plain_op(),
        3 => transaction,
        2 => versioned().prop_map(|(key, value, version)| Op::Merge(key, value, version)),
    ]
}

/// Of about the versions that the log comes to by itself.
fn version() -> impl Strategy<Value = u64> {
    (0..40_u64, 0..3_u64).prop_map(|(tick, origin)| tick << 8 | origin)
}

fn versioned() -> impl Strategy<Value = (Bytes, Option<Bytes>, u64)> {
    (key(), prop::option::of(value()), version())
}

fn step() -> impl Strategy<Value = Step> {
    let batch = || prop::collection::vec(op(), 0..6);
    prop_oneof![
        6 => (version(), 0..40_u64, batch()).prop_map(|(at, time, ops)| Step::Batch(at, time, ops)),
        3 => prop::collection::vec(versioned(), 0..6).prop_map(Step::Merge),
        1 => version().prop_map(Step::Checkpoint),
    ]
}

/// The entry that is next for `writer` and holds `step`.
fn entry_of(writer: &Writer, step: &Step) -> Entry {
    let ops: &[Op] = if let Step::Batch(_, _, ops) = step { ops } else { &[] };
    let commands: Vec<_> = ops.iter().map(Op::command).collect();
    let mut entry = entry(writer, &commands);
    match (step, &mut entry.payload) {
        (Step::Batch(at, time, _), Payload::Batch { stamp, .. }) => {
            *stamp = Stamp::new(Version(*at), UnixTime(*time));
        }
        (Step::Merge(writes), payload) => {
            let writes = writes.iter().map(|(k, v, n)| write(k, v.as_deref(), *n));
            *payload = Payload::Merge(writes.collect());
        }
        (Step::Checkpoint(floor), payload) => {
            *payload = Payload::Checkpoint { floor: Version(*floor), purge: Purge::Unbounded }
        }
        _ => unreachable!("entries hold batches"),
    }
    entry
}

/// All pages of a SCAN, one after the other.
fn scan_all(store: &Store, pattern: Option<&[u8]>, count: u64) -> Vec<Value> {
    let mut cursor = 0;
    let mut names = Vec::new();
    loop {
        match store.read(&Command::Scan(Scan { cursor, pattern, count, only: None })) {
            Outcome::Page(next, page) => {
                names.extend(page);
                cursor = next;
            }
            other => panic!("{other:?}"),
        }
        if cursor == 0 {
            return names;
        }
    }
}

fn sorted(names: &[Value]) -> Vec<Bytes> {
    let mut names: Vec<Bytes> = names.iter().map(|name| name.to_vec()).collect();
    names.sort();
    names
}

proptest! {
    // Each case walks the slots of several stores, which takes a debug build a while.
    #[test]
    fn random_entries_do_what_the_model_does(
        steps in prop::collection::vec(step(), 0..40),
        snapshot_every in 3..20_usize,
    ) {
        let mut writer = Writer::new();
        let mut quiet = Writer::new();
        let mut model = Model::default();
        let store = writer.store();
        let mut snapshots = Vec::new();
        for (number, step) in steps.iter().enumerate() {
            let entry = entry_of(&writer, step);
            let mut expected = model.step(step);
            let applied = writer.apply(&entry, true);
            if let Applied::Checkpoint { digest } = &mut expected {
                *digest = writer.state_digest();
            }
            prop_assert_eq!(applied, Ok(expected.clone()));
            if let Applied::Done(outcomes) = &mut expected {
                outcomes.clear();
            }
            prop_assert_eq!(quiet.apply(&entry, false), Ok(expected));
            prop_assert_eq!(quiet.digest(), writer.digest());
            prop_assert_eq!(store.stats(), model.stats());
            prop_assert_eq!(store.applied(), entry.index);
            prop_assert_eq!(store.published.floor_of(Database::ZERO), model.floor);
            prop_assert_eq!(writer.latest().version, model.latest);
            prop_assert_eq!(store.counters.late(), model.late);
            if number % snapshot_every == 0 {
                // Kept, so that later writes go into the deltas of shared maps.
                snapshots.push((writer.snapshot(), model.clone()));
            }
        }

        let bytes = snapshot_bytes(&writer);
        prop_assert_eq!(&bytes, &snapshot_bytes(&quiet), "outcomes wanted or not, one state");
        snapshots.push((Snapshot::read(&mut &bytes[..]).unwrap(), model));
        for (snapshot, expected) in snapshots {
            let mut restored = Writer::new();
            restored.restore(snapshot);
            prop_assert_eq!(restored.store().stats(), expected.stats());
            prop_assert_eq!(restored.latest().time.0, expected.time);
            for (key, held) in &expected.records {
                let found = restored.store().read(&Command::Get(Get { key }));
                prop_assert_eq!(found, value_or_nil(expected.get(key)));
                let older = merge(&mut restored, &[write(key, Some(b"older"), held.version.0)]);
                prop_assert_eq!(older, (0, 0), "the version is kept");
            }
        }
    }

    #[test]
    fn keys_and_scan_find_what_matches(
        pairs in prop::collection::vec((key(), value()), 0..30),
        pattern in prop_oneof!["[a-d*?]{0,2}", "\\{t\\}\\*", "\\[a-b\\]"],
        count in 0..40_u64,
    ) {
        let mut writer = Writer::new();
        let pairs: BTreeMap<Bytes, Bytes> = pairs.into_iter().collect();
        let list = pairs.iter().map(|(key, value)| (&key[..], &value[..])).collect();
        apply(&mut writer, Command::MSet(MSet { pairs: list, only_new: false }));
        let store = writer.store();

        let pattern = pattern.as_bytes();
        let every: Vec<Bytes> = pairs.keys().cloned().collect();
        let matching: Vec<Bytes> =
            every.iter().filter(|key| Glob::new(pattern).matches(key)).cloned().collect();
        let Outcome::Names(names) = store.read(&Command::Keys(Keys { pattern })) else { panic!() };
        prop_assert_eq!(sorted(&names), matching.clone());
        prop_assert_eq!(sorted(&scan_all(&store, Some(pattern), count)), matching);
        let names = scan_all(&store, None, count);
        prop_assert!(names.is_sorted_by_key(|name| (slot_of(name), name.clone())));
        prop_assert_eq!(sorted(&names), every);
        let all = store.read(&Command::DbSize(DbSize));
        prop_assert_eq!(all, Outcome::Integer(pairs.len() as i64));
    }
}

#[test]
fn an_empty_log_gives_a_batch_without_a_stamp_a_version() {
    let mut writer = Writer::new();
    let mut model = Model::default();
    let step = Step::Batch(0, 0, Vec::new());
    let entry = entry_of(&writer, &step);
    assert_eq!(writer.apply(&entry, true), Ok(model.step(&step)));
    assert_eq!(writer.latest().version, model.latest);
    assert_eq!(model.latest, Version::default().next_of_log());
}
