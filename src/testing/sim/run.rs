//! One run of one seed.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::rng::Rng;
use crate::testing::sim::clients::memory;
use crate::testing::sim::groups;
use crate::testing::sim::mutant::Mutant;
use crate::testing::sim::options::{Options, TraceDetail};
use crate::testing::sim::plan::{
    Plan, follows, has_delays, has_documents, has_search, has_second_repertoire, has_wake_ups,
    slow_script_every,
};
use crate::testing::sim::report::{Report, Violation, failure_of};
use crate::testing::sim::trace::Trace;
use crate::testing::sim::world::World;

/// From this seed on, the odd ones call functions. Tests and documents name lower seeds, whose runs
/// must stay as they are.
const FUNCTION_SEEDS_FROM: u64 = 1_000;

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
    let functions = options.functions || seed >= FUNCTION_SEEDS_FROM && seed % 2 == 1;
    let options = &Options { functions, ..options.clone() };
    let needs_groups =
        options.scenario.is_some() || options.mutant.is_some_and(Mutant::needs_groups);
    if options.groups > 1 || needs_groups {
        return groups::attempt(seed, options, &trace);
    }
    let mut rng = Rng::new(seed);
    let second_repertoire = has_second_repertoire(seed);
    let mut plan = Plan { second_repertoire, ..Plan::draw(&mut rng, options) };
    memory::limit(seed, options.mutant, &mut plan);
    plan.slow_script_every = slow_script_every(seed);
    plan.has_wake_ups = has_wake_ups(seed);
    plan.has_delays = has_delays(seed);
    if has_documents(seed) || options.mutant == Some(Mutant::WildcardTakesFirst) {
        plan.add_documents();
    }
    if follows(seed) || options.mutant == Some(Mutant::OffsetIgnored) {
        (plan.follows, plan.clients) = (true, 0);
    } else if has_search(seed) {
        plan.add_search();
        if seed.is_multiple_of(3) {
            (plan.flushes_documents, plan.clients) = (true, 0);
        }
    }
    let live = if plan.follows { World::live_following } else { World::live };
    let mut world = World::new(rng, plan, trace, options, None);
    // A panic may leave the world in any state. That is sound: only its trace is read afterwards.
    let report =
        catch_unwind(AssertUnwindSafe(|| live(&mut world, options))).unwrap_or_else(|panic| {
            world.failure = Some(failure_of(&*panic));
            Report::default()
        });
    let recording = world.recording.take().unwrap_or_default();
    match world.failure.take() {
        None => Ok(Report { lines: world.trace.into_lines(), recording, ..report }),
        Some((invariant, how)) => Err(Box::new(Violation {
            seed,
            at_micros: world.age_micros(),
            invariant,
            how,
            plan: format!("{:?}", world.plan),
            struck: world.struck,
            steps: world.steps,
            lines: world.trace.into_lines(),
            recording,
        })),
    }
}
