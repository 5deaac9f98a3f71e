//! The evictor with a real store.

use nodesync_base::types::{
    Database, Entry, Expiry, NodeId, Outcome, Payload, Proposal, RequestId, Stamp, Write,
};
use nodesync_commands::{Get, Set, SetQuotas, When};
use nodesync_store::testing::requests::{raise_level, run};
use nodesync_store::{Applied, Snapshot, Writer};

use super::*;

const START: u64 = 1_800_000_000_000;

/// A store whose time advances by a millisecond with each entry, and the evictor of its leader.
struct Leader {
    writer: Writer,
    evictor: Evictor,
}

fn key(database: u8, number: u64) -> Vec<u8> {
    Database(database).qualify(format!("key-{number:05}").as_bytes())
}

impl Leader {
    fn with(policy: &str) -> Leader {
        let mut leader = Leader::at_first_level(policy);
        raise_level(&mut leader.writer, Level::NEWEST);
        leader
    }

    fn at_first_level(policy: &str) -> Leader {
        let evictor = Evictor::new(Some(policy.parse().unwrap()), Rng::new(1));
        let mut leader = Leader { writer: Writer::new(), evictor };
        leader.evict_to(u64::MAX);
        leader
    }

    fn apply_payload(&mut self, payload: Payload) -> Applied {
        let entry = Entry { index: self.writer.applied().index + 1, term: 1, payload };
        self.writer.apply(&entry, true).unwrap()
    }

    fn apply(&mut self, commands: Vec<u8>) -> Applied {
        let seq = self.writer.applied().index + 1;
        let (id, time) = (RequestId { node: NodeId(1), boot: 1, seq }, UnixTime(START + seq));
        let proposal = Proposal { id, floor: seq, commands: commands.into() };
        self.apply_payload(Payload::Batch { stamp: Stamp::new(Version::at(time), time), proposal })
    }

    fn set(&mut self, key: &[u8], expiry: Expiry) {
        let set = Set { key, value: b"v", when: When::Always, get: false, expiry };
        self.apply(Command::from(set).to_vec());
    }

    fn set_policy(&mut self, policy: &str) {
        let set = SetEvictionPolicy { change: policy.parse().unwrap(), is_initial: false };
        self.apply(Command::from(set).to_vec());
    }

    fn has(&self, key: &[u8]) -> bool {
        self.writer.store().read(&Command::Get(Get { key })) != Outcome::Nil
    }

    /// The number of these keys that exist.
    fn count(&self, database: u8, numbers: impl Iterator<Item = u64>) -> usize {
        numbers.filter(|number| self.has(&key(database, *number))).count()
    }

    /// The next proposal.
    fn propose(&mut self, limit: u64) -> Option<Vec<u8>> {
        let store = self.writer.store();
        let pressure = MemoryPressure { limit, drained: store.latest() };
        match self.evictor.next(Level::NEWEST, Some(pressure), &store) {
            BackgroundStep::Ask(commands) => Some(commands.into()),
            BackgroundStep::Sleep(_) => None,
        }
    }

    fn evict_to(&mut self, limit: u64) {
        for _ in 0..1_000 {
            let Some(commands) = self.propose(limit) else { return };
            self.apply(commands);
        }
        panic!("the evictor never rests");
    }

    fn memory(&self) -> u64 {
        self.writer.store().stats().memory()
    }
}

#[test]
fn the_quotas_and_maxmemory_take_turns_and_a_quota_takes_only_its_own_keys() {
    let mut leader = Leader::with("allkeys-lru");
    for (database, number) in (1..=3).flat_map(|it| (0..1_000).map(move |number| (it, number))) {
        leader.set(&key(database, number), Expiry::Never);
    }
    let quota = leader.writer.store().quotas().bytes_of(Database(2)) / 2;
    let change = format!("2:{quota},3:{quota}").parse().unwrap();
    leader.apply(Command::from(SetQuotas { change }).to_vec());
    let turn = |_| {
        let commands = leader.propose(quota).unwrap();
        // The proposal is lost, but the log goes on.
        leader.set(&key(1, 0), Expiry::Never);
        match Command::decode_all(&commands).next().unwrap().unwrap() {
            Command::EvictAtQuota(evict) => Some(evict.database.0),
            _ => None,
        }
    };
    assert_eq!([(); 4].map(turn), [Some(2), Some(3), None, Some(2)]);
    leader.evict_to(u64::MAX);
    assert_eq!(leader.count(1, 0..1_000), 1_000);
    for database in [2, 3] {
        assert!((440..500).contains(&leader.count(database, 0..1_000)));
    }
}

#[test]
fn each_policy_keeps_the_keys_that_it_values() {
    // The keys from 0 on are the oldest, and are read once at the end. Those from 100 on are read
    // often, but earlier. Those from 200 on expire last, and those from 900 on never.
    for (policy, kept, lost) in [
        ("allkeys-lru", 0..200, 200..300),
        ("allkeys-lfu", 100..200, 200..300),
        ("allkeys-lrm", 900..1_000, 0..200),
        ("volatile-lru", 0..200, 200..300),
        ("volatile-lfu", 100..200, 200..300),
        ("volatile-lrm", 800..900, 0..200),
        ("volatile-ttl", 200..300, 0..200),
        ("volatile-random", 900..1_000, 0..0),
        ("allkeys-random", 0..0, 0..0),
    ] {
        let mut leader = Leader::with(&format!("1:{policy}"));
        for number in 0..1_000 {
            let expiry = match number {
                200..300 => Expiry::After(9_000_000),
                900.. => Expiry::Never,
                _ => Expiry::After(1_000_000),
            };
            leader.set(&key(1, number), expiry);
        }
        (0..100).for_each(|number| leader.set(&key(0, number), Expiry::After(50_000)));
        let store = leader.writer.store();
        for (number, later) in (0..5_000).map(|read| (100 + read % 100, 2_000)) {
            store
                .access_tracker()
                .note(&Command::Get(Get { key: &key(1, number) }), UnixTime(START + later));
        }
        for number in 0..100 {
            store
                .access_tracker()
                .note(&Command::Get(Get { key: &key(1, number) }), UnixTime(START + 3_000));
        }
        let limit = leader.memory() * 6 / 10;
        leader.evict_to(limit);
        assert!((limit * 8 / 10..limit).contains(&leader.memory()), "{policy}");
        assert_eq!(leader.count(1, kept.clone()), kept.count(), "{policy}");
        assert_eq!(leader.count(1, lost), 0, "{policy}");
        assert_eq!(leader.count(0, 0..100), 100, "{policy} has evicted in another database");
        assert!(policy.starts_with("allkeys") || leader.count(1, 900..1_000) == 100, "{policy}");
        assert_eq!(store.counters.evicted() + store.stats().keys, 1_100);
    }
}

#[test]
fn databases_with_different_orders_lose_equal_shares() {
    let mut leader = Leader::with("1:allkeys-lru,2:allkeys-random");
    (0..400).for_each(|number| leader.set(&key(1, number), Expiry::Never));
    (0..800).for_each(|number| leader.set(&key(2, number), Expiry::Never));
    leader.evict_to(leader.memory() / 2);
    let (lru, random) = (leader.count(1, 0..400), leader.count(2, 0..800));
    assert!(lru < 200 && random.abs_diff(2 * lru) < 10, "{lru} and {random}");
}

#[test]
fn a_victim_stays_if_it_was_written_or_its_policy_has_changed() {
    let mut leader = Leader::with("allkeys-lru");
    [0, 1].into_iter().for_each(|database| leader.set(&key(database, 0), Expiry::Never));
    leader.set(&key(0, 1), Expiry::Never);
    let proposal = leader.propose(0).unwrap();
    leader.set(&key(0, 0), Expiry::Never);
    leader.set_policy("1:noeviction");
    assert_eq!(leader.apply(proposal), Applied::Done(vec![Outcome::Integer(1)]));
    assert!(leader.has(&key(0, 0)) && leader.has(&key(1, 0)) && !leader.has(&key(0, 1)));
}

#[test]
fn tombstones_go_and_still_no_older_write_brings_a_key_back() {
    let mut leader = Leader::with("1:allkeys-lrm");
    (0..300).for_each(|number| leader.set(&key(1, number), Expiry::Never));
    leader.evict_to(0);
    assert_eq!(leader.writer.store().stats().memory_with_tombstones(), 0);
    let old = Version::new(Version::at(UnixTime(START)).tick(), 1);
    let new = leader.writer.store().latest().plus(1);
    let writes = [(key(1, 7), old), (key(0, 7), old), (key(1, 8), new)];
    let writes = writes.map(|(key, version)| Write::new(version, &key, Some(b"late")));
    let merged = leader.apply_payload(Payload::Merge(writes.into()));
    assert_eq!(merged, Applied::Merged { taken: 2, late: 1 });
    assert!(!leader.has(&key(1, 7)) && leader.has(&key(0, 7)) && leader.has(&key(1, 8)));
}

#[test]
fn the_policy_is_in_snapshots_and_the_digest_and_no_flag_replaces_it() {
    let mut leader = Leader::with("allkeys-lru");
    leader.set(&key(0, 0), Expiry::Never);
    leader.evict_to(0);
    leader.set_policy("3:volatile-ttl");
    let flag = SetEvictionPolicy { change: "noeviction".parse().unwrap(), is_initial: true };
    assert_eq!(leader.apply(Command::from(flag).to_vec()), Applied::Done(vec![Outcome::Nil]));
    let (mut bytes, mut restored) = (Vec::new(), Writer::new());
    leader.writer.snapshot().write(&mut bytes).unwrap();
    restored.restore(Snapshot::read(&mut &bytes[..]).unwrap());
    let policies = restored.store().policies().clone();
    assert_eq!(policies.get().to_string(), "allkeys-lru,3:volatile-ttl");
    assert_eq!(restored.digest(), leader.writer.digest());
    policies.set(Default::default());
    assert_ne!(restored.digest(), leader.writer.digest());
}

#[test]
fn hints_bring_reads_to_another_store_and_only_where_the_policy_needs_them() {
    let [mut one, mut other] = [(); 2].map(|()| Leader::with("1:allkeys-lfu"));
    for leader in [&mut one, &mut other] {
        [0, 1].into_iter().for_each(|database| leader.set(&key(database, 0), Expiry::Never));
    }
    let (store, now) = (one.writer.store(), UnixTime(START + 5_000));
    store.access_tracker().note(&Command::Get(Get { key: &key(0, 0) }), now);
    assert!(store.hints.take().is_empty());
    (0..1_000)
        .for_each(|_| store.access_tracker().note(&Command::Get(Get { key: &key(1, 0) }), now));
    let hints = store.hints.take().concat();
    assert!(hints.len() < 1_000, "{} bytes for one hot key", hints.len());
    other.writer.store().access_tracker().receive_hints(&hints, now);
    let usage = |leader: &Leader| {
        let record = leader.writer.store().overlays().newest(&key(1, 0)).unwrap();
        (record.last_access(), record.frequency(now))
    };
    let (accessed, frequency) = usage(&other);
    assert!(usage(&one) == (accessed, frequency) && accessed >= now && frequency > 12);
    other.set(&key(1, 0), Expiry::Never);
    assert!(usage(&other).1 >= frequency, "a write keeps the frequency");
}

#[test]
fn a_restored_cache_loses_no_key_before_its_store_has_reached_its_level() {
    let mut leader = Leader::at_first_level("allkeys-lru");
    run(&mut leader.writer, &format!("ZADD scores 1 {}", "m".repeat(10_000)));
    leader.evict_to(20_000);
    raise_level(&mut leader.writer, Level::NEWEST);
    leader.evict_to(20_000);
    assert_eq!(leader.writer.store().stats().keys, 1);
    leader.evict_to(10_000);
    assert_eq!(leader.writer.store().stats().keys, 0);
}
