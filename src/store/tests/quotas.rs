//! The quotas of databases, as the log judges them.

use nodesync_base::types::groups::{Action, Branch};
use nodesync_base::types::{
    Database, Key, KeyState, Level, MemoryLimit, Outcome, Rejected, StopReason, Version,
};
use nodesync_commands::{
    Boundary, Command, EvictAtQuota, Exec, Move, Scripted, SetEvictionPolicy, SetQuotas, SwapDb,
};

use super::catalog::step;
use super::staged::{DECIDER, destination, id, restored, step_of};
use super::{apply, entry, merge, write};
use crate::testing::requests::{self, encoded, raise_level, run};
use crate::{Applied, Writer};

/// The requests of [`run`] go to this database, which has the quota.
const OWN: Database = Database::ZERO;

const OTHER: Database = Database(1);

const QUOTA: u64 = 16_000;

fn refusal() -> Outcome {
    Rejected::OverQuota(OWN).into()
}

fn set_quotas(writer: &mut Writer, text: &str) {
    assert_eq!(apply(writer, SetQuotas { change: text.parse().unwrap() }.into()), Outcome::Done);
}

fn set_policies(writer: &mut Writer, text: &str) {
    apply(writer, SetEvictionPolicy { change: text.parse().unwrap(), is_initial: false }.into());
}

fn with_quota(mut writer: Writer) -> Writer {
    raise_level(&mut writer, Level::NEWEST);
    set_quotas(&mut writer, &format!("{OWN}:{QUOTA}"));
    writer
}

/// A store whose database is just above its quota.
fn full() -> Writer {
    let mut writer = with_quota(Writer::new());
    run(&mut writer, "RPUSH list a b");
    run(&mut writer, "SETRANGE long 16000 x");
    assert!(bytes(&writer, OWN) > QUOTA);
    writer
}

fn bytes(writer: &Writer, database: Database) -> u64 {
    writer.store().quotas().bytes_of(database)
}

fn effects(writer: &mut Writer, commands: &[u8]) -> Outcome {
    apply(writer, Scripted::Effects { watched: Vec::new(), commands, libraries: None }.into())
}

#[test]
fn a_full_database_refuses_new_data_but_takes_deletions_and_merges() {
    let mut writer = full();
    for request in ["SET k v", "LPUSH list c", "COPY long copy", "DEL long; SET k v"] {
        assert_eq!(run(&mut writer, request), refusal(), "{request}");
    }
    assert_eq!(effects(&mut writer, &encoded("SET k v")), refusal());
    assert_eq!(apply(&mut writer, Command::set(&OTHER.qualify(b"k"), b"v")), Outcome::Done);
    assert_eq!(merge(&mut writer, &[write(b"eventual", Some(&[0; 9_000]), u64::MAX >> 8)]), (1, 0));
    // Far above the quota by now.
    for request in ["LPOP list", "EXPIRE long 100", "DEL eventual; DEL long", "SET k v"] {
        assert!(!matches!(run(&mut writer, request), Outcome::Failed(_)), "{request}");
    }
}

#[test]
fn a_write_passes_the_quota_by_at_most_a_sixteenth_whatever_its_estimate() {
    let mut writer = with_quota(Writer::new());
    let long = format!("SET k {}", "v".repeat(17_000));
    for request in [&long, "SETRANGE k 400000000 x", "SETRANGE k 9000 x; COPY k copy"] {
        assert_eq!(run(&mut writer, request), refusal(), "{:.30}", request);
        assert_eq!(bytes(&writer, OWN), 0);
    }
    // The estimates of these are twice the quota.
    let value = "v".repeat(15_000);
    for request in [format!("SET k {value}"), format!("SET k {value}; SET k {value}")] {
        assert!(!matches!(run(&mut writer, &request), Outcome::Failed(_)));
    }
}

#[test]
fn consumers_drain_a_stream_at_the_quota() {
    let mut writer = with_quota(Writer::new());
    run(&mut writer, "XGROUP CREATE jobs workers 0 MKSTREAM");
    let add = |id| run(&mut writer, &format!("XADD jobs {id}-0 job {}", "j".repeat(200)));
    let added = (1..200).map(add).take_while(|outcome| *outcome != refusal()).count();
    assert!(bytes(&writer, OWN) >= QUOTA);
    for id in 1..=added {
        let take = "XREADGROUP GROUP workers first COUNT 1 STREAMS jobs >";
        assert_ne!(run(&mut writer, take), refusal());
        assert_eq!(run(&mut writer, &format!("XACK jobs workers {id}-0")), Outcome::Integer(1));
    }
}

#[test]
fn move_copy_and_swapdb_count_for_their_destination() {
    let mut writer = with_quota(Writer::new());
    let from = &OTHER.qualify(b"k");
    apply(&mut writer, Command::set(from, &[0; 20_000]));
    let swap = Command::from(SwapDb { databases: [OTHER, OWN] });
    for copy in [false, true] {
        let command = Move { from, to: b"k", replace: false, copy };
        assert_eq!(apply(&mut writer, command.into()), refusal());
    }
    assert_eq!(apply(&mut writer, swap.clone()), refusal());
    apply(&mut writer, Command::set(from, &[0; 10_000]));
    let commands = &[swap.to_vec(), encoded("SETRANGE more 10000 x")].concat();
    assert_eq!(apply(&mut writer, Exec { watched: Vec::new(), commands }.into()), refusal());
    assert_eq!(apply(&mut writer, swap), Outcome::Done);
    assert!(bytes(&writer, OWN) > 10_000 && bytes(&writer, OTHER) == 0);
    // A key may leave a database that is above its quota.
    set_quotas(&mut writer, "0:1");
    let back = Move { from: b"k", to: from, replace: false, copy: false };
    assert_eq!(apply(&mut writer, back.into()), Outcome::Integer(1));
}

#[test]
fn a_write_that_outruns_eviction_is_sent_back_without_the_next_client() {
    let mut writer = full();
    set_policies(&mut writer, "allkeys-lru");
    assert_eq!(run(&mut writer, "SET k v"), Outcome::Done);
    let neighbour = OTHER.qualify(b"k");
    let commands =
        [Command::set(b"new", &[0; 5_000]), Boundary.into(), Command::set(&neighbour, b"v")];
    let Ok(Applied::Done(outcomes)) = writer.apply(&entry(&writer, &commands), true) else {
        panic!("it is a batch")
    };
    assert_eq!(outcomes[0].stop_reason(), Some(StopReason::AwaitsQuota(OWN)));
    assert_eq!(outcomes[1], Outcome::Done);
    assert!(writer.store().quotas().take_wanted(OWN) > 5_000);
    assert_eq!(effects(&mut writer, &commands[0].to_vec()), Outcome::AWAITS_EVICTION);
    // No eviction could make this one fit.
    assert_eq!(run(&mut writer, "SETRANGE new 20000 x"), refusal());
    // This one would fit into the empty database, and be evicted at once.
    assert_eq!(run(&mut writer, "SETRANGE new 15500 x"), refusal());
    // Without a key that its policy allows to evict, the database is just full.
    set_policies(&mut writer, "volatile-lru");
    assert_eq!(run(&mut writer, "SET k v"), refusal());
}

#[test]
fn an_eviction_counts_only_in_its_database_and_under_its_quota() {
    let mut writer = full();
    set_policies(&mut writer, "allkeys-lru");
    let neighbour = &OTHER.qualify(b"k")[..];
    apply(&mut writer, Command::set(neighbour, b"v"));
    let victims = Vec::from([b"long", neighbour].map(|key| (key, writer.store().version(key))));
    for (quota, evicted) in [(QUOTA - 1, 0), (QUOTA, 1)] {
        let (victims, floor) = (victims.clone(), Version::default());
        let evict = EvictAtQuota { database: OWN, quota, victims, floor };
        assert_eq!(apply(&mut writer, evict.into()), Outcome::Integer(evicted));
    }
    assert!(bytes(&writer, OWN) < QUOTA && bytes(&writer, OTHER) > 0);
}

#[test]
fn a_prepared_transaction_keeps_its_share_of_the_quota_also_across_a_restart() {
    let mut writer = with_quota(destination());
    let prepare = |writer: &mut Writer, number: u64| {
        let key = format!("k{number}");
        let read_set = vec![(Key::from(key.as_bytes()), KeyState::Absent(Version::default()))];
        let effects = encoded(&format!("SETRANGE {key} 10000 x")).into();
        let branch = Branch { read_set, effects, allows_oom: false };
        let prepare = Action::Prepare { decider: DECIDER, peers: Vec::new(), branch };
        step(writer, step_of(id(number), prepare))
    };
    assert_eq!(prepare(&mut writer, 1), Outcome::Done);
    let mut writer = restored(writer.snapshot());
    assert_eq!(prepare(&mut writer, 2), refusal());
    assert_eq!(run(&mut writer, "SETRANGE other 10000 x"), refusal());
    set_quotas(&mut writer, "0:1");
    step(&mut writer, step_of(id(1), Action::Finish { is_committed: true }));
    assert_eq!(run(&mut writer, "STRLEN k1"), Outcome::Integer(10_001));
    assert_eq!(writer.store().groups.locks.reserved_in(OWN), 0);
}

#[test]
fn a_snapshot_brings_the_quotas_and_the_same_sizes() {
    let mut writer = with_quota(Writer::new());
    // The memory limit discounts such a field.
    run(&mut writer, &format!("HSET hash field {}", "v".repeat(9_000)));
    apply(&mut writer, Command::set(&OTHER.qualify(b"k"), b"v"));
    let mut copy = restored(writer.snapshot());
    for database in [OWN, OTHER] {
        assert_eq!(bytes(&copy, database), bytes(&writer, database));
    }
    assert_eq!(bytes(&copy, OWN) + bytes(&copy, OTHER), copy.store().data_bytes());
    let commands = encoded("SETRANGE k 9000 x");
    assert_eq!(requests::apply(&mut copy, commands, MemoryLimit::new(1 << 20, 2 << 20)), refusal());
}

#[test]
fn an_eventual_write_takes_headroom_until_the_log_has_merged_or_flushed_it() {
    let mut writer = with_quota(Writer::new());
    let store = writer.store();
    let writes = [(b"a", 1), (b"a", 2), (b"b", 3)].map(|(key, at)| write(key, Some(&[0; 999]), at));
    store.overlays().put(&writes);
    let headroom = store.quotas().headroom_of(OWN).unwrap();
    assert!((2_000..3_000).contains(&(QUOTA - headroom)), "{headroom}");
    merge(&mut writer, &writes[..2]);
    assert_eq!(store.quotas().headroom_of(OWN), Some(headroom));
    run(&mut writer, "FLUSHALL");
    assert_eq!(store.quotas().headroom_of(OWN), Some(QUOTA));
}
