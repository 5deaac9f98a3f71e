//! The program that `tests/mutants.rs` adds to its copy of the simulator. It makes one run, and
//! prints the invariant that the run breaks, if any.

use clap::Parser;
use mimalloc::MiMalloc;
use nodesync_base::allocations::CountingAllocator;
use nodesync_sim::{Features, Options, Scenario, TraceDetail, run};

#[global_allocator]
static ALLOCATOR: CountingAllocator<MiMalloc> = CountingAllocator(MiMalloc);

#[derive(Parser)]
struct Args {
    seed: u64,
    features: Features,
    groups: usize,
    scenario: Option<Scenario>,
}

fn main() {
    let Args { seed, features, groups, scenario } = Args::parse();
    let (features, trace) = (Some(features), TraceDetail::Last(0));
    let options = Options { features, groups, scenario, trace, ..Options::default() };
    if let Err(violation) = run(seed, &options) {
        print!("{}", violation.invariant);
    }
}
