//! A node that installs the results of its scripts, beside one that executes their effects.

use std::collections::BTreeSet;
use std::sync::Arc;

use nodesync_base::rng::Rng;
use nodesync_base::types::{
    Key, Level, MemoryLimit, NodeId, Outcome, Payload, RequestId, UnixTime,
};
use nodesync_base::values::steps;
use nodesync_commands::Command;

use super::collections::with_random;
use super::entry;
use crate::testing::requests::{encoded, raise_level, run};
use crate::{Applied, OptimisticTransaction, ReadWriteSet, StagedWrites, Writer};

/// Requests whose results depend on the time, or that empty or read the keys of others.
const REQUESTS: [&str; 20] = [
    "rpush l 1",
    "rpush l 2 3",
    "lpop l",
    "lpop m 9",
    "rpoplpush l m",
    "rpoplpush m n",
    "rpoplpush l l",
    "pexpire l 90",
    "del n",
    "hincrby h1 f 1",
    "hset h1 g v",
    "hpexpire h1 50 fields 1 f",
    "hpersist h1 fields 1 f",
    "sort l get h*->f store sorted",
    "xadd s maxlen 90 * field value",
    "xadd s * other value",
    "XGROUP CREATE s g 0",
    "xreadgroup group g c count 1 streams s >",
    "xautoclaim s g d 20 0",
    "pexpire s 200",
];

/// The first node runs the scripts.
struct Nodes([Writer; 2]);

impl Nodes {
    fn new() -> Nodes {
        Nodes([(); 2].map(|()| {
            let mut writer = Writer::new();
            raise_level(&mut writer, Level::PIPELINES);
            writer.want_filled(true);
            writer
        }))
    }

    fn begin(&self, clock: u64, in_flight: &[Arc<StagedWrites>]) -> OptimisticTransaction {
        let mut transaction = OptimisticTransaction::new(self.0[0].store(), UnixTime(clock), false);
        transaction.build_on(in_flight.to_vec());
        transaction
    }

    /// Applies an entry at both nodes, and compares them. Returns its result, and their steps.
    fn apply(&mut self, set: &ReadWriteSet, time: u64, memory: MemoryLimit) -> (Applied, [u64; 2]) {
        let commands: Vec<_> = Command::decode_all(&set.effects).map(Result::unwrap).collect();
        let mut entry = entry(&self.0[0], &commands);
        if let Payload::Batch { stamp, .. } = &mut entry.payload {
            (stamp.time, stamp.memory) = (UnixTime(time), memory);
        }
        let [(first, first_steps), (second, second_steps)] = self.0.each_mut().map(|writer| {
            let before = steps::counted();
            (writer.apply(&entry, true).unwrap(), steps::counted() - before)
        });
        assert_eq!(first, second);
        let [installed, executed] = self.0.each_ref().map(|writer| {
            let store = writer.store();
            // A key that is empty again can wake no client.
            let has_elements =
                |key: &&Key| store.overlays().newest(key).is_some_and(|it| it.has_value());
            let filled: BTreeSet<_> =
                writer.filled().iter().filter(has_elements).cloned().collect();
            let events = (
                store.counters.changes(),
                store.counters.expired(),
                filled,
                writer.changes().to_vec(),
            );
            // A walk over all slots is slow, and the digest covers each entry.
            let mut records =
                if time.is_multiple_of(100) { store.slots.base_records() } else { Vec::new() };
            records.sort_by(|a, b| a.key().cmp(b.key()));
            (records, store.stats(), writer.digest(), events)
        });
        assert_eq!(installed, executed, "{commands:?}");
        (first, [first_steps, second_steps])
    }
}

fn stage(transaction: &mut OptimisticTransaction, request: &str) {
    _ = transaction.run(Command::decode_all(&encoded(request)).next().unwrap().unwrap());
}

fn random_round(rng: &mut Rng, mut transaction: OptimisticTransaction) -> ReadWriteSet {
    let mut savepoint = transaction.savepoint();
    for _ in 0..=rng.below(10) {
        match rng.below(100) {
            0 if rng.chance(1, 4) => stage(&mut transaction, "flushall"),
            1..4 => transaction.seal(),
            4..30 => with_random(rng, |command| _ = transaction.run(command)),
            _ => stage(&mut transaction, REQUESTS[rng.below(REQUESTS.len() as u64) as usize]),
        }
        savepoint = transaction.savepoint();
    }
    if rng.chance(1, 10) {
        stage(&mut transaction, "rpush l interrupted");
    }
    transaction.finish_at(savepoint)
}

#[test]
fn installed_results_equal_executed_effects() {
    let mut rng = Rng::new(1);
    let mut nodes = Nodes::new();
    for time in (1_000..4_000).step_by(10) {
        let mut in_flight = Vec::new();
        let mut sets = Vec::new();
        for ahead in 0..=rng.below(3) {
            let transaction = nodes.begin(time - 20 + rng.below(40), &in_flight);
            let set = random_round(&mut rng, transaction);
            let seq = nodes.0[0].applied().index + 1 + ahead;
            let id = RequestId { node: NodeId(1), boot: 1, seq };
            in_flight.push(Arc::new(StagedWrites { id, records: set.staged.clone() }));
            sets.push(set);
        }
        for set in &sets {
            let wants_changes = rng.chance(1, 10);
            nodes.0.iter_mut().for_each(|writer| writer.want_changes(wants_changes));
            let hard = nodes.0[0].store().stats().memory() + (1 << (5 + rng.below(35)));
            nodes.apply(set, time, MemoryLimit::new(hard, hard));
        }
    }
}

#[test]
fn the_node_of_a_script_skips_the_edits_of_a_queue() {
    let mut nodes = Nodes::new();
    for writer in &mut nodes.0 {
        run(writer, &format!("rpush waiting{}", " job".repeat(500)));
    }
    let mut transaction = nodes.begin(1, &[]);
    for _ in 0..100 {
        stage(&mut transaction, "rpoplpush waiting active");
        stage(&mut transaction, "xadd events * event active");
    }
    stage(&mut transaction, "set lock token px 100");
    let savepoint = transaction.savepoint();
    let (applied, [installing, executing]) =
        nodes.apply(&transaction.finish_at(savepoint), 100, MemoryLimit::NONE);
    assert_eq!(applied, Applied::Done(vec![Outcome::Done]));
    assert!(installing <= executing / 20, "{installing} and {executing} steps");
}
