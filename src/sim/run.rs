//! One run of one seed.

use std::panic::{AssertUnwindSafe, catch_unwind};

use nodesync_base::rng::Rng;
use nodesync_store::seed_entropy;

use crate::checks::ending::live;
use crate::checks::following::live_following;
use crate::features::Feature;
use crate::groups;
use crate::options::{Options, TraceDetail};
use crate::plan::{Plan, for_scenario};
use crate::recording::Recording;
use crate::report::{Report, Violation, failure_of};
use crate::scenarios::play;
use crate::stage::Stage;
use crate::trace::Trace;
use crate::world::World;

/// Runs the world of `seed`. The result carries as much of the trace as the options ask for.
///
/// # Errors
/// The first promise that the run has broken.
pub fn run(seed: u64, options: &Options) -> Result<Report, Box<Violation>> {
    match options.trace {
        TraceDetail::Last(0) | TraceDetail::Recording => {
            attempt(seed, options, Trace::new(0, false))
        }
        // Text costs time. So only a run that fails writes any: it runs once more, with the same
        // events, because the same seed gives the same run.
        TraceDetail::Last(lines) => attempt(seed, options, Trace::new(0, false))
            .or_else(|_| attempt(seed, options, Trace::new(lines, false))),
        TraceDetail::Headlines => attempt(seed, options, Trace::new(usize::MAX, true)),
        TraceDetail::Everything => attempt(seed, options, Trace::new(usize::MAX, false)),
    }
}

fn attempt(seed: u64, options: &Options, trace: Trace) -> Result<Report, Box<Violation>> {
    seed_entropy(seed);
    if options.group_count() > 1 {
        return groups::attempt(seed, options, &trace);
    }
    let mut rng = Rng::new(seed);
    let features = options.features_of(seed);
    let mut plan = Plan::draw(&mut rng, options);
    plan.enable(features, seed, None);
    if let Some(scenario) = options.scenario {
        plan = for_scenario(plan, scenario, 0);
    }
    let act = |world: &mut World| match options.scenario {
        Some(scenario) => play(world, scenario, options),
        None if features.has(Feature::Replicaof) => live_following(world, options),
        None => live(world, options),
    };
    let mut world = World::new(rng, plan, trace, options, None);
    // A panic may leave the world in any state. That is sound: only its trace is read afterwards.
    let result = match catch_unwind(AssertUnwindSafe(|| act(&mut world))) {
        Ok(report) => world.journal().failure().cloned().map_or(Ok(report), Err),
        Err(panic) => Err(failure_of(&*panic)),
    };
    let view = world.view();
    let result = result.map_err(|(invariant, how)| Violation {
        seed,
        features,
        at_micros: view.scheduler.age_micros(),
        invariant,
        how,
        plan: format!("{:?}", view.plan),
        struck: view.nemesis.struck().to_vec(),
        steps: view.scheduler.steps(),
        lines: Vec::new(),
        recording: Recording::default(),
    });
    let (lines, recording) = world.into_journal().finish();
    match result {
        Ok(report) => Ok(Report { lines, recording, ..report }),
        Err(violation) => Err(Box::new(Violation { lines, recording, ..violation })),
    }
}
