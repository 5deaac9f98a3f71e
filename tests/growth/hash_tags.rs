//! One hash tag may put all keys into one slot. No step of a background job, and no command that
//! takes a few of the keys, may grow with that slot.

use std::sync::Arc;

use nodesync::commands::Command;
use nodesync::persistence::Snapshots;
use nodesync::service::{BackgroundStep, Sweeper};
use nodesync::store::{PolicyInput, ResidencyPolicy, Walk, Writer};
use nodesync::testing::MemoryDisk;
use nodesync::testing::requests::{encoded, entry_at, raise_level};
use nodesync::types::groups::key_slot;
use nodesync::types::{Database, Level, Outcome, TieringMode, UnixTime};
use nodesync::values::steps;

use crate::{NOISE, Order};

/// The keys in the slot. Even the smaller number is more than one step of a job visits.
const KEYS: [usize; 2] = [4_000, 32_000];

/// The time at which the keys are written.
const START: u64 = 1_000;

/// Applies a request for each number as one entry.
fn write(writer: &mut Writer, time: u64, count: usize, request: impl Fn(usize) -> String) {
    let commands = (0..count).flat_map(|number| encoded(&request(number))).collect();
    writer.apply(&entry_at(writer, commands, time), false).unwrap();
}

/// A store with this many keys in one slot, which expire much later.
fn writer_with(keys: usize) -> Writer {
    let mut writer = Writer::new();
    raise_level(&mut writer, Level::NEWEST);
    let value = "v".repeat(300);
    write(&mut writer, START, keys, |number| format!("SET {{app}}:{number} {value} EX 9999"));
    writer
}

fn steps_of(work: impl FnOnce()) -> u64 {
    let before = steps::counted();
    work();
    steps::counted() - before
}

fn assert_constant(name: &str, [small, large]: [u64; 2]) {
    println!("{name}: steps {small} → {large}");
    assert!(large <= Order::Constant.allows(small, NOISE.steps), "{name}: {small} → {large}");
}

/// Runs a leader's sweeper until it has nothing left to do at `time`.
fn sweep(sweeper: &mut Sweeper, writer: &mut Writer, time: u64) {
    for _ in 0..1_000 {
        if writer.store().due.earliest().is_none_or(|earliest| earliest.0 >= time) {
            return;
        }
        if let BackgroundStep::Ask(commands) = sweeper.next(Some(UnixTime(time)), &writer.store()) {
            writer.apply(&entry_at(writer, commands.into(), time), false).unwrap();
        }
    }
    panic!("the sweeper never rests");
}

/// The steps to remove a key and a field that expire, after each of some writes.
fn steps_of_expiry(keys: usize, is_beside_snapshot: bool) -> u64 {
    let (mut sweeper, mut writer) = (Sweeper::default(), writer_with(keys));
    let _snapshot = is_beside_snapshot.then(|| writer.snapshot());
    // Beside a snapshot these writes fill the slot's delta.
    write(&mut writer, START, keys / 2, |number| format!("SET {{app}}:{number} new EX 9999"));
    let mut expire = |round: u64| {
        let time = START + 100 * round;
        let requests = [
            format!("SET {{app}}:{round} v PX 10"),
            format!("HSET {{app}}:hash stays 1 field:{round} 1"),
            format!("HPEXPIRE {{app}}:hash 10 FIELDS 1 field:{round}"),
        ];
        write(&mut writer, time, requests.len(), |at| requests[at].clone());
        steps_of(|| sweep(&mut sweeper, &mut writer, time + 50))
    };
    // The first search of a slot has to find its bounds.
    expire(0);
    let steps = expire(1) + expire(2);
    let counters = &writer.store().counters;
    assert_eq!((counters.expired(), counters.expired_fields()), (3, 3));
    steps
}

#[test]
fn expiry_does_not_search_a_whole_slot() {
    assert_constant("expiry", KEYS.map(|keys| steps_of_expiry(keys, false)));
    assert_constant("expiry beside a snapshot", KEYS.map(|keys| steps_of_expiry(keys, true)));
}

#[test]
fn keys_that_expire_together_are_not_searched_again_for_each_proposal() {
    let steps_per_key = KEYS.map(|keys| {
        let mut writer = writer_with(keys);
        let steps = steps_of(|| sweep(&mut Sweeper::default(), &mut writer, 99_999_999));
        assert_eq!(writer.store().stats().keys, 0);
        steps / keys as u64
    });
    assert!(steps_per_key[1] <= steps_per_key[0] + 1, "{steps_per_key:?}");
}

#[test]
fn randomkey_and_a_turn_of_a_walk_visit_a_part_of_a_slot() {
    let stores = KEYS.map(|keys| writer_with(keys).store());
    let random_key = encoded("RANDOMKEY");
    let random_key = Command::decode_all(&random_key).next().unwrap().unwrap();
    let draw =
        |at: usize| steps_of(|| assert!(matches!(stores[at].read(&random_key), Outcome::Value(_))));
    assert_constant("RANDOMKEY", [0, 1].map(draw));
    for request in ["SCAN 0", "KEYS *7"] {
        let bytes = encoded(request);
        let command = Command::decode_all(&bytes).next().unwrap().unwrap();
        let longest_turn = |at: usize| {
            let mut walk = Walk::new(&command, false, UnixTime(START)).unwrap();
            let (mut longest, mut outcome) = (0, None);
            while outcome.is_none() {
                longest = steps_of(|| outcome = walk.advance(&stores[at], 100_000)).max(longest);
            }
            assert_eq!(outcome, Some(stores[at].read(&command)));
            longest
        };
        assert_constant(request, [0, 1].map(longest_turn));
    }
}

#[test]
fn a_sample_for_eviction_begins_anywhere_in_a_slot_at_once() {
    let store = writer_with(40_000).store();
    for random in [0, 7_000, 60_000] {
        let mut sampled = 0;
        let steps = steps_of(|| {
            store.slots.sample(Database::ZERO, key_slot(b"app"), random, |_| sampled += 1);
        });
        assert!((1..40_000).contains(&sampled) && steps <= sampled + NOISE.steps, "{steps}");
    }
}

#[test]
fn a_step_of_tiering_visits_a_part_of_a_slot() {
    let first_step = [12_000, 48_000].map(|keys| {
        let mut writer = writer_with(keys);
        writer.store().memory.set_max(1 << 20);
        writer.store().value_cache().set_tiering(TieringMode::On, 1 << 40);
        let pages = Snapshots::new(Arc::new(MemoryDisk::new())).stored_pages();
        let clock = UnixTime(START);
        let input = PolicyInput { pages: &*pages, loaded_page_bytes: &|| 0, clock };
        steps_of(|| _ = ResidencyPolicy::default().step(&mut writer, &input))
    });
    assert!(first_step[0] > 1_000, "the step has visited no slot: {first_step:?}");
    assert_constant("tiering", first_step);
}
