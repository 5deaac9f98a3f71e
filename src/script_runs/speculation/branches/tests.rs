//! The cost of scripts whose keys are all in other groups. A closure stands in for each script, and
//! one store for the groups.

use nodesync_base::types::MemoryLimit;
use nodesync_base::types::groups::SlotRange;
use nodesync_commands::{Dump, Event, Put};
use nodesync_service::with_bytes;
use nodesync_store::Writer;
use nodesync_store::testing::requests;

use super::*;
use crate::speculation::{RUNS_BEFORE_COPIES, RUNS_BEFORE_SUSPENSION};

const KEYS: usize = 400;

#[derive(Debug, Default)]
struct Cost {
    /// The commands of all runs.
    called: usize,
    round_trips: usize,
    /// The commands that the groups have executed.
    sent: usize,
}

struct Coordinator {
    branches: Branches,
    cost: Cost,
}

impl Coordinator {
    fn call(&mut self, request: &str) -> Outcome {
        self.cost.called += 1;
        let encoded = requests::encoded(request);
        loop {
            let command = Command::decode_all(&encoded).next().unwrap().unwrap();
            if let Some(outcome) = self.branches.run_or_wait(command) {
                return outcome;
            }
            self.ask_groups();
            self.branches.resume();
        }
    }

    /// Reads a key, and fails on a guess, as arithmetic in Lua does.
    fn need(&mut self, key: usize) -> Option<()> {
        (self.call(&format!("GET k{key}")) != Outcome::Nil).then_some(())
    }

    fn ask_groups(&mut self) {
        let Coordinator { branches, cost } = self;
        cost.round_trips += 1;
        assert!(cost.round_trips < 10 * KEYS, "the script never ends");
        let (store, time) = (Arc::clone(&branches.store), UnixTime(1));
        let wants_copies = branches.runs() >= RUNS_BEFORE_COPIES && !branches.is_waiting();
        let copy = |key: Key| {
            let outcome = store.read(&Dump::of(&key));
            let Outcome::Value(value) = outcome else { return None };
            let put = Put::encoded(Event::Restore, &key, Some(&value), None);
            wants_copies.then(|| (key, Bytes::from(put)))
        };
        for (group, calls) in branches.wanted() {
            cost.sent += calls.len();
            let (mut stage, commands) = (BranchStage::at(&store, time), branches.commands(&calls));
            let results = with_bytes(&commands)
                .map(|(command, bytes)| stage.execute(command, bytes).unwrap())
                .collect();
            let copies = branches.guessed_keys(&calls, 1).into_iter().filter_map(copy).collect();
            let report =
                BranchReport { time, results, read_set: stage.read_set().to_vec(), copies };
            branches.take(group, &calls, report).unwrap();
        }
    }
}

/// Runs a script on the keys `k0` and so on until a run counts. Returns its cost, and the store
/// after its effects.
fn commit(script: &dyn Fn(&mut Coordinator) -> Option<()>) -> (Cost, Writer) {
    let mut writer = Writer::new();
    for key in 0..KEYS {
        requests::run(&mut writer, &format!("SET k{key} 1"));
    }
    let mut owners = SlotMap::new(Owner { group: GroupId(2), epoch: 1 });
    owners.set(SlotRange::new(0, 8191).unwrap(), Owner { group: GroupId(3), epoch: 1 });
    let branches = Branches::new(writer.store(), owners, UnixTime(1));
    let mut coordinator = Coordinator { branches, cost: Cost::default() };
    loop {
        coordinator.branches.begin_run();
        if coordinator.branches.runs() > RUNS_BEFORE_SUSPENSION {
            coordinator.branches.allow_waiting();
        }
        let end = script(&mut coordinator);
        if !coordinator.branches.has_guessed() {
            assert!(end.is_some(), "the script has got a wrong outcome");
            break;
        }
        coordinator.ask_groups();
    }
    while coordinator.branches.needs_work_check() {
        coordinator.ask_groups();
    }
    for branch in
        coordinator.branches.finish(GroupId(2)).values().filter(|branch| !branch.effects.is_empty())
    {
        requests::apply(&mut writer, branch.effects.to_vec(), MemoryLimit::NONE);
    }
    (coordinator.cost, writer)
}

#[test]
fn dependent_reads_cost_one_round_trip_each_and_few_repeats() {
    let (cost, _) = commit(&|script| (0..KEYS).try_for_each(|key| script.need(key)));
    assert_eq!((cost.round_trips, cost.sent), (KEYS, KEYS));
    assert!(cost.called < 4 * KEYS, "{cost:?}");
}

#[test]
fn independent_calls_share_round_trips_after_and_between_dependent_ones() {
    let (after, _) = commit(&|script| {
        (0..30).try_for_each(|key| script.need(key))?;
        (0..KEYS).for_each(|key| _ = script.call(&format!("INCR k{key}")));
        Some(())
    });
    assert!(after.round_trips < 60, "{after:?}");
    let (between, _) = commit(&|script| {
        (0..20).try_for_each(|key| {
            (0..50).for_each(|at| _ = script.call(&format!("GET other{key}-{at}")));
            script.need(key)
        })
    });
    assert_eq!(between.round_trips, 20);
}

#[test]
fn a_wait_does_not_send_all_earlier_writes_again() {
    let (cost, mut writer) = commit(&|script| {
        (1..KEYS).try_for_each(|key| {
            (script.call(&format!("INCR k{key}")) == Outcome::Integer(2)).then_some(())?;
            (script.call("INCR k0") == Outcome::Integer(1 + key as i64)).then_some(())
        })
    });
    assert!(cost.sent < 20 * KEYS && cost.called < 20 * KEYS, "{cost:?}");
    assert_eq!(requests::run(&mut writer, "INCRBY k0 0"), Outcome::Integer(KEYS as i64));
}

#[test]
fn awaited_long_writes_are_sent_once_more_so_that_one_stage_counts_their_work() {
    let cost_of = |request: &str| {
        let (cost, _) = commit(&|script| {
            (0..12).try_for_each(|key| script.need(key))?;
            script.call("RPUSH list a");
            script.call(request);
            Some(())
        });
        (cost.called, cost.round_trips, cost.sent)
    };
    let (called, round_trips, sent) = cost_of("LPOP list");
    assert_eq!(cost_of("LREM list 0 a"), (called, round_trips + 1, sent + 2));
}

#[test]
fn a_command_on_two_groups_takes_effect_once_however_often_it_waits() {
    let (_, mut writer) = commit(&|script| {
        (0..50).try_for_each(|key| {
            script.need(key)?;
            script.call(&format!("RPUSH from{key} a b c"));
            script.call(&format!("LMOVE from{key} to LEFT LEFT"));
            script.call(&format!("RENAME from{key} rest{key}"));
            (script.call(&format!("LLEN rest{key}")) == Outcome::Integer(2)).then_some(())
        })
    });
    assert_eq!(requests::run(&mut writer, "LLEN to"), Outcome::Integer(50));
}

#[test]
fn a_script_that_writes_other_values_in_each_run_commits() {
    let (_, mut writer) = commit(&|script| {
        let request = format!("RPUSH list {}", script.branches.runs());
        (0..100).for_each(|_| _ = script.call(&request));
        Some(())
    });
    assert_eq!(requests::run(&mut writer, "LLEN list"), Outcome::Integer(100));
}
