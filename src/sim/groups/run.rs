//! A whole run of a cluster: trouble, then calm, then judgement.

use std::collections::BTreeMap;
use std::time::Duration;

use super::calm::run_calm;
use super::stage::ClusterStage;
use crate::checks::ending::{self, compare_states, recover_from_disk};
use crate::linearizability::Operation;
use crate::report::Report;
use crate::stage::Stage;
use crate::trace::mix;

/// The time that new groups need to enter the cluster if no fault strikes.
const ENTRY: Duration = Duration::from_secs(2);

/// The whole run. A broken promise is in the `failure` of a world afterwards.
pub fn live(stage: &mut ClusterStage) -> Report {
    let end = stage.now() + ENTRY + stage.worlds().options.trouble;
    let steps = stage.worlds().options.steps;
    while stage.now() < end
        && steps.is_none_or(|steps| stage.cluster.steps() < steps)
        && !stage.has_failed()
    {
        stage.cluster.make_trouble();
        stage.cluster.run_turn();
    }
    let steps = stage.cluster.steps();
    run_calm(stage);
    Report { steps, ..conclude(stage) }
}

/// Judges a run whose nodes agree.
pub fn conclude(stage: &mut ClusterStage) -> Report {
    let undecided = if stage.has_failed() { 0 } else { judge(stage) };
    Report { undecided, ..report(stage) }
}

/// Judges states and histories. Returns the number of keys that were too tangled.
fn judge(stage: &mut ClusterStage) -> u64 {
    let mut histories: BTreeMap<Vec<u8>, Vec<Operation>> = BTreeMap::new();
    for world in stage.worlds().with_former() {
        for (key, history) in world.view().load.histories() {
            histories.entry(key).or_default().extend(history);
        }
    }
    histories.values_mut().for_each(|history| history.sort_by_key(|it| it.invoked));
    stage.cluster.restores.excuse(&mut histories);
    let groups = &mut stage.cluster.groups;
    groups.oracle.judge_histories(&mut groups.worlds);
    for place in 0..groups.worlds.len() {
        groups.oracle.check_drained(&mut groups.worlds, place);
        compare_states(&mut groups.worlds[place]);
        recover_from_disk(&mut groups.worlds[place]);
    }
    ending::judge(&mut groups.worlds[0], histories)
}

/// The sums of the reports of all worlds.
fn report(stage: &ClusterStage) -> Report {
    let mut sum = Report { events: stage.cluster.steps(), ..Report::default() };
    sum.coverage.groups = stage.worlds().coverage.clone();
    sum.nodes = stage.worlds().iter().map(|world| world.nodes().len()).sum();
    for report in stage.worlds().with_former().map(|world| world.view().report()) {
        sum.trace_hash = mix(sum.trace_hash, report.trace_hash);
        sum.add(&Report { events: 0, ..report });
    }
    sum
}
