//! Seeded runs of the simulator. `cargo test` makes a few short ones. `.ci/run` adds fixed seeds
//! and mutants, deliberate bugs each of which must be caught. `.ci/nightly` adds further and fresh
//! seeds. This runs them all:
//!
//! ```sh
//! cargo long --test simulation -- --ignored
//! ```
//!
//! A failing seed prints the command that replays it. For longer runs `NODESYNC_SEEDS=1000..4999`
//! chooses further seeds, and `NODESYNC_SIM_SECONDS=3600` the time for fresh ones. The table in
//! `docs/internals/testing.md` says which seed catches which mutant; `UPDATE_GOLDENFILES=1`
//! rewrites it.

#[path = "common/mutant_table.rs"]
mod mutant_table;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::Write as _;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use nodesync::testing::name_of;
use nodesync::testing::sim::{
    Coverage, Mutant, NO_PANIC, Options, Report, Scenario, TraceDetail, run,
};
use parking_lot::Mutex;

use mutant_table::MutantTable;

/// Seeds of the short runs, as many as it takes.
const SHORT_SEEDS: RangeInclusive<u64> = 0..=19;

/// Seeds of the long runs. Only the high ones use streams and fields that expire, and sixteen of
/// them in a row have every kind of load.
const FIXED_SEEDS: [RangeInclusive<u64>; 2] = [0..=3, 1_000_000..=1_000_015];

/// The seeds after these, for `.ci/nightly`; `NODESYNC_SEEDS` overrides them.
const FURTHER_SEEDS: [RangeInclusive<u64>; 2] = [4..=199, 1_000_016..=1_000_039];

/// Seed of the short run of two groups.
const SHORT_GROUP_SEED: u64 = 1;

/// Seeds of the long runs with two and with three groups.
const GROUP_SEEDS: [(usize, RangeInclusive<u64>); 3] =
    [(2, 30..=41), (3, 0..=3), (2, 1_000_007..=1_000_007)];

/// Default time for fresh seeds with each number of groups, in seconds; `NODESYNC_SIM_SECONDS`
/// overrides it.
const FRESH_SECONDS: u64 = 60;

/// Number of seeds, one of which must catch a deliberate bug.
const MUTANT_SEEDS: u64 = 1000;

/// Lock that the tests that use all processors take in turn.
static PROCESSORS: Mutex<()> = Mutex::new(());

fn from_environment<T: FromStr>(name: &str, default: T) -> T {
    let Ok(text) = std::env::var(name) else { return default };
    text.parse().unwrap_or_else(|_| panic!("{name} has a wrong value: {text}"))
}

fn further_seeds() -> Vec<RangeInclusive<u64>> {
    let Ok(text) = std::env::var("NODESYNC_SEEDS") else { return FURTHER_SEEDS.into() };
    let bounds = text.split_once("..").and_then(|(a, b)| Some((a.parse().ok()?, b.parse().ok()?)));
    let (first, last) = bounds.expect("NODESYNC_SEEDS has the form 1000..1999");
    vec![first..=last]
}

/// Runs consecutive seeds from `first` on all processors, while `wanted` holds. Prints the sums of
/// their reports and returns the reports, or fails with the lowest seed that broke an invariant.
fn run_seeds(first: u64, options: &Options, wanted: impl Fn(u64) -> bool + Sync) -> Vec<Report> {
    let next = AtomicU64::new(first);
    let (reports, failures) = (Mutex::new(Vec::new()), Mutex::new(BTreeMap::new()));
    let workers = std::thread::available_parallelism().map_or(2, usize::from);
    let work = || loop {
        let seed = next.fetch_add(1, Ordering::Relaxed);
        if !wanted(seed) {
            return;
        }
        match run(seed, options) {
            Ok(report) => reports.lock().push(report),
            Err(violation) => _ = failures.lock().insert(seed, violation),
        }
    };
    std::thread::scope(|scope| (0..workers).for_each(|_| _ = scope.spawn(work)));
    let (reports, failures) = (reports.into_inner(), failures.into_inner());
    if let Some((seed, violation)) = failures.first_key_value() {
        let lines: String =
            failures.iter().map(|(seed, v)| format!("  {seed}: {}\n", v.invariant)).collect();
        let flags = format!("--seed {seed} --groups {}", options.groups);
        panic!(
            "{violation}\n\nfailed seeds:\n{lines}\nreplay the first one:\n  \
             nodesync sim {flags}\n  cargo run --release -- sim {flags} --shrink"
        );
    }
    let sum = |field: fn(&Report) -> u64| reports.iter().map(field).sum::<u64>();
    println!(
        "{} runs: {} events, {} commits, {} terms led, {} snapshots, {} restored, {} requests, \
         {} answered, {} eventual writes, {} keys undecided",
        reports.len(),
        sum(|r| r.events),
        sum(|r| r.commits),
        sum(|r| r.terms_led),
        sum(|r| r.snapshots),
        sum(|r| r.restored),
        sum(|r| r.requests),
        sum(|r| r.answered),
        sum(|r| r.eventual),
        sum(|r| r.undecided),
    );
    reports
}

/// Writes a line to the terminal at once: `cargo test` captures only the output of macros.
fn announce(line: &str) {
    // A closed standard error must not fail the test.
    let _ = writeln!(std::io::stderr(), "{line}");
}

fn short(trouble: Duration) -> Options {
    Options { trouble, ..Options::default() }
}

/// Words for a path through the service room, and the number of times that a run took it.
type Path = (&'static str, fn(&Coverage) -> u64);

/// Paths that a later change must not lose unnoticed: without them the simulator would still pass,
/// and try less.
const PATHS: [Path; 12] = [
    ("a cluster was founded from a state", |c| c.sown),
    ("a client has heard one at another node", |c| c.heard),
    ("a reader has gone on at another node", |c| c.told_elsewhere),
    ("a node has forgotten a change", |c| c.compacted),
    ("a node has popped for a client that waits", |c| c.popped),
    ("workers at all nodes have shared jobs", |c| c.shared),
    ("a script has ended", |c| c.scripts),
    ("a node has claimed keys for its scripts", |c| c.claims),
    ("requests of several clients were coalesced", |c| c.coalesced),
    ("a loop has answered its clients", |c| c.answered_by_loops),
    ("a thread has answered its client", |c| c.answered_by_threads),
    ("eventual writes were stamped in parts", |c| c.stamped_in_parts),
];

#[test]
fn a_few_short_runs_keep_the_promises_and_take_every_path() {
    let _alone = PROCESSORS.lock();
    let (options, mut missed) = (short(Duration::from_secs(2)), PATHS.to_vec());
    let mut seeds = SHORT_SEEDS.step_by(4);
    while !missed.is_empty() {
        let Some(first) = seeds.next() else {
            panic!("in no run: {:?}", missed.iter().map(|(path, _)| path).collect::<Vec<_>>());
        };
        let reports = run_seeds(first, &options, |seed| seed < first + 4);
        missed.retain(|(_, count)| reports.iter().all(|report| count(&report.coverage) == 0));
    }
}

#[test]
fn slow_scripts_keep_the_promises_and_get_their_keys() {
    let _alone = PROCESSORS.lock();
    let options = short(Duration::from_secs(2));
    let had_contests = |seed| {
        let reports = run_seeds(seed, &options, |it| it == seed);
        reports.iter().any(|it| it.nodes > 1 && it.coverage.scripts > 0)
    };
    // A run fails unless its contests are won. They need scripts, which not every seed has.
    assert!((1_000_011..1_000_200).step_by(16).any(had_contests), "no run had a contest");
}

#[test]
fn scripts_that_are_called_as_functions_keep_the_promises() {
    let _alone = PROCESSORS.lock();
    let options = Options { functions: true, ..short(Duration::from_secs(2)) };
    let has_called = |seed| {
        run_seeds(seed, &options, |it| it == seed).iter().any(|it| it.coverage.functions > 0)
    };
    assert!(SHORT_SEEDS.clone().any(has_called), "no function has moved money");
}

#[test]
fn the_promises_hold_while_loops_delay_commits() {
    let _alone = PROCESSORS.lock();
    let options = short(Duration::from_secs(2));
    let has_delayed = |seed| {
        let reports = run_seeds(seed, &options, |it| it == seed);
        reports.iter().any(|it| it.nodes > 1 && it.coverage.delayed > 10)
    };
    assert!((11_000_000..11_000_100).step_by(2).any(has_delayed), "no run has delayed requests");
}

#[test]
fn the_promises_hold_while_memory_is_short() {
    let _alone = PROCESSORS.lock();
    let options = short(Duration::from_secs(2));
    let is_full = |seed| {
        run_seeds(seed, &options, |it| it == seed).iter().any(|it| it.coverage.at_memory_limit > 0)
    };
    assert!((1_000_014..1_000_100).step_by(16).any(is_full), "no run has reached its limit");
}

#[test]
fn the_promises_hold_while_caches_evict() {
    let _alone = PROCESSORS.lock();
    let options = short(Duration::from_secs(2));
    let has_evicted = |seed| {
        let reports = run_seeds(seed, &options, |it| it == seed);
        reports.iter().any(|it| it.coverage.evicted > 0 && it.coverage.cache_fills > 0)
    };
    assert!((1_000_010..1_000_100).step_by(16).any(has_evicted), "no run has filled a cache");
}

/// The first of the seeds whose clusters follow a source; every sixteenth is one.
const FOLLOWING_SEED: u64 = 2_000_009;

#[test]
fn a_cluster_that_follows_a_source_keeps_the_promises_and_takes_every_path() {
    let _alone = PROCESSORS.lock();
    let mut missed: Vec<Path> = vec![
        ("a source has continued its stream", |c| c.streams_continued),
        ("a whole copy was replaced", |c| c.copied_anew),
        ("a write was refused", |c| c.read_only),
        ("a read has met a full copy", |c| c.loading),
    ];
    let has_all = (FOLLOWING_SEED..).step_by(16).take(20).any(|seed| {
        let reports = run_seeds(seed, &short(Duration::from_secs(3)), |it| it == seed);
        missed.retain(|(_, count)| count(&reports[0].coverage) == 0);
        missed.is_empty()
    });
    assert!(has_all, "in no run: {:?}", missed.iter().map(|(path, _)| path).collect::<Vec<_>>());
}

#[test]
#[ignore = "long: .ci/run"]
fn clusters_that_follow_a_source_keep_the_promises_for_fixed_seeds() {
    let seeds = (FOLLOWING_SEED..).step_by(16).take(12);
    run_ranges(&seeds.map(|seed| seed..=seed).collect::<Vec<_>>());
}

/// The first of the seeds whose clients use JSON documents and sketches; every eighth is one.
const DOCUMENT_SEED: u64 = 8_000_005;

/// Runs this many seeds with documents.
fn run_with_documents(count: usize, options: &Options) -> Vec<Report> {
    let _alone = PROCESSORS.lock();
    let seeds = (DOCUMENT_SEED..).step_by(8).take(count);
    seeds.flat_map(|seed| run_seeds(seed, options, |it| it == seed)).collect()
}

#[test]
fn documents_and_sketches_keep_the_promises() {
    let reports = run_with_documents(2, &short(Duration::from_secs(2)));
    assert!(reports.iter().any(|it| it.coverage.documents > 0), "no document was used");
}

#[test]
#[ignore = "long: .ci/run"]
fn documents_and_sketches_keep_the_promises_in_snapshots_and_moves() {
    let reports = run_with_documents(6, &Options::default());
    assert!(reports.iter().any(|it| it.coverage.documents > 0 && it.restored > 0));
    let has_moved = |it: &Report| it.coverage.groups.0.contains_key("portions owned with keys");
    let reports = run_with_documents(3, &of_groups(2, Options::default()));
    assert!(reports.iter().any(|it| it.coverage.documents > 0 && has_moved(it)));
}

/// The first of the seeds whose clients search. With one group every third also flushes.
const SEARCH_SEED: u64 = 9_000_000;

/// Runs seeds with search until they have taken all these paths.
fn search_until(mut missed: Vec<Path>, options: &Options) {
    let _alone = PROCESSORS.lock();
    let has_all = (SEARCH_SEED..).step_by(2).take(10).any(|first| {
        let reports = run_seeds(first, options, |seed| seed < first + 2);
        missed.retain(|(_, count)| reports.iter().all(|report| count(&report.coverage) == 0));
        missed.is_empty()
    });
    assert!(has_all, "in no run: {:?}", missed.iter().map(|(path, _)| path).collect::<Vec<_>>());
}

#[test]
fn indexes_equal_the_data_and_queries_wait_for_builds() {
    let paths: Vec<Path> = vec![
        ("an index was compared", |c| c.indexes_compared),
        ("a query has waited", |c| c.queries_parked),
        ("a query has found documents", |c| c.documents_found),
    ];
    search_until(paths, &short(Duration::from_secs(1)));
}

#[test]
#[ignore = "long: .ci/run"]
fn indexes_equal_the_data_in_snapshots_and_moves() {
    let _alone = PROCESSORS.lock();
    let reports = run_seeds(SEARCH_SEED, &Options::default(), |seed| seed < SEARCH_SEED + 4);
    assert!(reports.iter().any(|it| it.coverage.documents_found > 0 && it.restored > 0));
    let options = of_groups(2, Options::default());
    let reports = run_seeds(SEARCH_SEED, &options, |seed| seed < SEARCH_SEED + 2);
    let paths = ["portions owned with keys", "queries that found documents"];
    assert!(
        reports.iter().any(|it| paths.iter().all(|path| it.coverage.groups.0.contains_key(path)))
    );
}

fn run_ranges(ranges: &[RangeInclusive<u64>]) {
    let _alone = PROCESSORS.lock();
    for seeds in ranges {
        run_seeds(*seeds.start(), &Options::default(), |seed| seed <= *seeds.end());
    }
}

#[test]
#[ignore = "long: .ci/run"]
fn the_promises_hold_for_fixed_seeds() {
    run_ranges(&FIXED_SEEDS);
}

#[test]
#[ignore = "long: .ci/nightly"]
fn the_promises_hold_for_further_seeds() {
    run_ranges(&further_seeds());
}

#[test]
#[ignore = "long: .ci/run"]
fn seeds_that_have_failed_pass() {
    let of_one = [1_000_255, 316_373_766, 2_779_471_550].map(|seed| (1, seed));
    let of_two = [
        9,
        23,
        36,
        2_000_207,
        3_001_247,
        3_001_257,
        6_001_587,
        6_001_988,
        6_003_696,
        7_001_630,
        7_005_720,
        1_568_632_428,
        1_568_633_017,
        1_837_026_142,
        2_621_228_288,
    ]
    .map(|seed| (2, seed));
    let of_three = [176, 286, 3_002_653, 5_017_600, 6_002_615, 1_440_705_779, 1_440_709_392]
        .map(|seed| (3, seed));
    for (groups, seed) in of_one.into_iter().chain(of_two).chain(of_three) {
        run_seeds(seed, &of_groups(groups, Options::default()), |it| it == seed);
    }
}

#[test]
#[ignore = "long: .ci/nightly"]
fn the_promises_hold_for_fresh_seeds() {
    let _alone = PROCESSORS.lock();
    let seconds = from_environment("NODESYNC_SIM_SECONDS", FRESH_SECONDS);
    for groups in 1..=3 {
        // Half of the bits make a seed that is short enough to type.
        let first = getrandom::u64().unwrap() >> 32;
        announce(&format!("simulation: --groups {groups} for {seconds} s, from seed {first} on"));
        let end = Instant::now() + Duration::from_secs(seconds);
        run_seeds(first, &of_groups(groups, Options::default()), |_| Instant::now() < end);
    }
}

/// The paths between groups that a later change must not lose unnoticed.
const GROUP_PATHS: [&str; 22] = [
    "cached keys moved",
    "calls that found their slot elsewhere",
    "calls that read",
    "calls that read all keys",
    "calls that wait for an element",
    "calls that write",
    "calls with scripts",
    "entries of a group below another one's level",
    "groups restored",
    "groups removed",
    "metadata handed over",
    "hours without a quorum",
    "backups of all groups",
    "links broken",
    "links cut",
    "pipelines over several slots",
    "portions kept after freeze",
    "portions owned with keys",
    "publications relayed",
    "scans of all keys",
    "steps at which leaders died",
    "users added",
];

fn of_groups(groups: usize, options: Options) -> Options {
    Options { groups, ..options }
}

#[test]
fn a_short_run_of_two_groups_moves_keys_and_replays_exactly() {
    let options = of_groups(2, short(Duration::ZERO));
    let report = || run(SHORT_GROUP_SEED, &options).unwrap_or_else(|broken| panic!("{broken}"));
    let first = report();
    assert!(first.coverage.groups.0.contains_key("portions owned with keys"), "{first:?}");
    assert_eq!(first.trace_hash, report().trace_hash);
}

#[test]
#[ignore = "long: .ci/run"]
fn runs_of_several_groups_keep_the_promises_and_take_every_path() {
    let _alone = PROCESSORS.lock();
    let mut missed = GROUP_PATHS.to_vec();
    for (groups, seeds) in GROUP_SEEDS {
        let options = of_groups(groups, Options::default());
        let reports = run_seeds(*seeds.start(), &options, |seed| seeds.contains(&seed));
        missed.retain(|path| !reports.iter().any(|it| it.coverage.groups.0.contains_key(path)));
    }
    assert!(missed.is_empty(), "in no run: {missed:?}");
}

/// Plays each scenario with these seeds; `NODESYNC_SCENARIOS=move,flush` chooses some.
fn play_scenarios(seeds: RangeInclusive<u64>) {
    let _alone = PROCESSORS.lock();
    let (chosen, mut failed) = (std::env::var("NODESYNC_SCENARIOS").ok(), Vec::new());
    for &scenario in Scenario::value_variants() {
        let name = name_of(scenario);
        if chosen.as_ref().is_some_and(|chosen| chosen.split(',').all(|it| it != name)) {
            continue;
        }
        let options = Options { scenario: Some(scenario), ..Options::default() };
        if let Some(violation) = seeds.clone().find_map(|seed| run(seed, &options).err()) {
            println!("scenario {name}:\n{violation}\n");
            failed.push((name, violation.seed, violation.invariant));
        }
    }
    assert!(failed.is_empty(), "{failed:#?}");
}

#[test]
#[ignore = "long: .ci/run"]
fn each_scenario_of_a_transaction_has_its_result() {
    play_scenarios(0..=0);
}

#[test]
#[ignore = "long: .ci/nightly"]
fn each_scenario_has_its_result_for_further_seeds() {
    play_scenarios(1..=20);
}

#[test]
#[ignore = "long: .ci/run"]
fn a_node_keeps_its_turn_while_another_one_pops() {
    let options = Options { scenario: Some(Scenario::WaitOrder), ..Options::default() };
    run_seeds(15, &options, |seed| seed == 15);
}

#[test]
#[ignore = "long: .ci/run"]
fn a_group_that_reports_no_element_is_found() {
    let (scenario, mutant) = (Some(Scenario::WaitOrder), Some(Mutant::FilledUnseen));
    let violation = run(0, &Options { scenario, mutant, ..Options::default() }).unwrap_err();
    assert_eq!(violation.invariant, "a waiting client gets the element of another group");
}

#[test]
fn a_seed_replays_exactly() {
    let options = short(Duration::from_millis(500));
    let hashes = || -> Vec<_> {
        (0..3).map(|seed| run(seed, &options).map(|report| report.trace_hash).ok()).collect()
    };
    let first = hashes();
    assert_eq!(first, hashes());
    assert!(first.windows(2).all(|pair| pair[0] != pair[1]));
}

#[test]
fn a_panic_is_a_violation_of_its_seed() {
    // A simulated cluster without nodes panics as soon as an event picks a node.
    let violation = run(5, &Options { nodes: Some(0), ..Options::default() }).unwrap_err();
    assert_eq!((violation.seed, violation.invariant), (5, NO_PANIC));
    assert!(!violation.how.is_empty(), "the violation keeps the message of the panic");
}

/// Invariant that a deliberate bug breaks with this seed, if any.
fn broken_by(mutant: Mutant, seed: u64) -> Option<&'static str> {
    // Few seeds draw the cases in which these bugs show.
    let scenario = match mutant {
        Mutant::AbortByTimeOut => Some(Scenario::Snapshots),
        Mutant::ReadPastLock => Some(Scenario::DeciderDown),
        Mutant::PreparedKeyMoves => Some(Scenario::Move),
        Mutant::MetadataLeftBehind => Some(Scenario::RemovedDecider),
        _ => None,
    };
    let (mutant, trace) = (Some(mutant), TraceDetail::Last(0));
    let options = Options { mutant, scenario, trace, ..Options::default() };
    run(seed, &options).err().map(|violation| violation.invariant)
}

/// Finds the lowest seed that catches each mutant, and rewrites the table.
fn write_table(mut table: MutantTable) {
    table.rows.clear();
    let mut missed = Vec::new();
    for &mutant in Mutant::value_variants() {
        let name = name_of(mutant);
        let found = (0..MUTANT_SEEDS).find_map(|seed| Some((seed, broken_by(mutant, seed)?)));
        match found {
            Some((seed, how)) => table.rows.push((name, seed, how.to_owned())),
            None => missed.push(name),
        }
    }
    table.write();
    assert!(missed.is_empty(), "not found within {MUTANT_SEEDS} seeds: {missed:?}");
}

#[test]
#[ignore = "long: .ci/run"]
fn every_mutant_is_found() {
    let table = MutantTable::read("mutants");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        return write_table(table);
    }
    let rows = table.rows.into_iter().map(|(name, seed, invariant)| (name, (seed, invariant)));
    let (mut rows, mut wrong) = (rows.collect::<BTreeMap<_, _>>(), String::new());
    for &mutant in Mutant::value_variants() {
        let name = name_of(mutant);
        let Some((seed, invariant)) = rows.remove(&name) else {
            writeln!(wrong, "  {name}: no row").unwrap();
            continue;
        };
        let found = broken_by(mutant, seed);
        if found != Some(&invariant) || seed >= MUTANT_SEEDS {
            writeln!(wrong, "  {name}: seed {seed} breaks {found:?}, not {invariant:?}").unwrap();
        }
    }
    rows.keys().for_each(|name| writeln!(wrong, "  {name}: no such mutant").unwrap());
    assert!(wrong.is_empty(), "UPDATE_GOLDENFILES=1 finds other seeds:\n{wrong}");
}
