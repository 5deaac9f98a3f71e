//! Seeded runs of the simulator. `cargo test` makes a few short ones. `.ci/run` adds fixed seeds
//! and mutants, deliberate bugs each of which must be caught. `.ci/nightly` adds further and fresh
//! seeds. This runs them all:
//!
//! ```sh
//! cargo test --test simulation -- --ignored
//! ```
//!
//! A failing seed prints the command that replays it. For longer runs `NODESYNC_SEEDS=1000..4999`
//! chooses further seeds, and `NODESYNC_SIM_SECONDS=3600` the time for fresh ones. The table in
//! `tests/mutant_seeds.md` hints at a seed for each mutant; `UPDATE_GOLDENFILES=1` writes the
//! hints that a search has found.

#[path = "common/allocator.rs"]
mod allocator;
#[path = "common/mutant_table.rs"]
mod mutant_table;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use nodesync_sim::{
    Coverage, Fault, Feature, Features, Mutant, NO_PANIC, Options, Report, Scenario, TraceDetail,
    name_of, run,
};
use parking_lot::Mutex;

use mutant_table::{MutantTable, Row};

/// Seeds that run until they have taken some paths, as many as it takes.
const PATH_SEEDS: RangeInclusive<u64> = 0..=59;

/// Seeds of the long runs.
const FIXED_SEEDS: RangeInclusive<u64> = 0..=15;

/// The seeds after these, for `.ci/nightly`; `NODESYNC_SEEDS` overrides them.
const FURTHER_SEEDS: RangeInclusive<u64> = 16..=239;

/// The seeds among which the runs for the pairs of features are chosen.
const PAIR_SEEDS: RangeInclusive<u64> = 0..=9_999;

/// The most runs that all pairs may need.
const PAIR_RUNS_MAX: usize = 60;

/// The most seeds that are replayed until each feature has taken effect.
const REPLAYS_MAX: usize = 15;

/// This many missing pairs are searched in runs with few other features.
const LAST_PAIRS: usize = 20;

/// Seeds of the long runs with three groups.
const THREE_GROUP_SEEDS: RangeInclusive<u64> = 0..=3;

/// Default time for fresh seeds with each number of groups, in seconds; `NODESYNC_SIM_SECONDS`
/// overrides it.
const FRESH_SECONDS: u64 = 60;

/// Lock that the tests that use all processors take in turn.
static PROCESSORS: Mutex<()> = Mutex::new(());

fn from_environment<T: FromStr>(name: &str, default: T) -> T {
    let Ok(text) = std::env::var(name) else { return default };
    text.parse().unwrap_or_else(|_| panic!("{name} has a wrong value: {text}"))
}

fn further_seeds() -> RangeInclusive<u64> {
    let Ok(text) = std::env::var("NODESYNC_SEEDS") else { return FURTHER_SEEDS };
    let bounds = text.split_once("..").and_then(|(a, b)| Some((a.parse().ok()?, b.parse().ok()?)));
    let (first, last) = bounds.expect("NODESYNC_SEEDS has the form 1000..1999");
    first..=last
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
        let flags =
            format!("--seed {seed} --groups {} --features {}", options.groups, violation.features);
        panic!(
            "{violation}\n\nfailed seeds:\n{lines}\nreplay the first one:\n  \
             nodesync sim {flags}\n  cargo run --profile optimized -- sim {flags} --shrink"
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

fn short(trouble: Duration, features: &str) -> Options {
    Options { trouble, features: Some(features.parse().unwrap()), ..Options::default() }
}

fn run_seed(seed: u64, options: &Options) -> Report {
    run_seeds(seed, options, |it| it == seed).remove(0)
}

/// Words for a path through the service room, and the number of times that a run took it.
type Path = (&'static str, fn(&Coverage) -> u64);

/// Paths that a later change must not lose unnoticed: without them the simulator would still pass,
/// and try less.
const PATHS: [Path; 17] = [
    ("a node has woken a client", |c| c.wake_ups),
    ("a read has waited for a tick", |c| c.reads_after_ticks),
    ("a leader has broadcast its commit index", |c| c.commit_broadcasts),
    ("a read round has asked only a majority", |c| c.thrifty_reads),
    ("a cluster was founded from a state", |c| c.sown),
    ("a client has heard one at another node", |c| c.heard),
    ("a reader has gone on at another node", |c| c.told_elsewhere),
    ("a replica of Redis has resumed", |c| c.replicas_resumed),
    ("a node has forgotten a change", |c| c.compacted),
    ("a node has popped for a client that waits", |c| c.popped),
    ("a script has ended", |c| c.scripts),
    ("requests of several clients were coalesced", |c| c.coalesced),
    ("a node with peers has asked to be added", |c| c.newcomer_requests),
    ("a loop has answered its clients", |c| c.answered_by_loops),
    ("a thread has answered its client", |c| c.answered_by_threads),
    ("eventual writes were stamped in parts", |c| c.stamped_in_parts),
    ("defragmentation has moved a key", |c| c.defragmented_keys),
];

/// Makes short runs with these features, until each has taken effect and all paths were taken.
fn take_paths(features: &str, paths: &[Path]) {
    let options = short(Duration::from_secs(2), features);
    let (mut missed, mut idle) = (paths.to_vec(), options.features.unwrap());
    for seed in PATH_SEEDS {
        let Report { coverage, nodes, .. } = run_seed(seed, &options);
        missed.retain(|(_, count)| count(&coverage) == 0);
        // A single node replicates nothing.
        if nodes > 1 {
            idle = coverage.exercised().iter().fold(idle, Features::without);
        }
        if missed.is_empty() && idle == Features::NONE {
            return println!("all paths of {features} in {} runs", seed + 1);
        }
    }
    let missed: Vec<_> = missed.iter().map(|(path, _)| path).collect();
    panic!("in no run: {missed:?}; features without effect: {idle}");
}

#[test]
fn a_few_short_runs_keep_the_promises_and_take_every_path() {
    take_paths("none", &PATHS);
}

#[test]
#[ignore = "long: .ci/run"]
fn scripts_on_busy_keys_are_delegated_or_claim_them() {
    let paths: [Path; 2] = [
        ("a node has claimed keys for its scripts", |c| c.claims),
        ("a leader has run the scripts of a follower", |c| c.delegations),
    ];
    take_paths("busy-keys", &paths);
}

#[test]
#[ignore = "long: .ci/run"]
fn workers_at_all_nodes_share_jobs() {
    // Shares are judged only if no message is late.
    let options = Options { nodes: Some(3), gentle: true, ..short(Duration::ZERO, "none") };
    let mut reports = PATH_SEEDS.map(|seed| run_seed(seed, &options));
    assert!(reports.any(|report| report.coverage.shared > 0));
}

#[test]
#[ignore = "long: .ci/run"]
fn slow_scripts_and_functions_keep_the_promises_while_loops_delay_commits() {
    let shared: Path = ("several loops have shared a request", |c| c.shared_by_loops);
    take_paths("functions,slow-scripts,commit-delays", &[shared]);
}

#[test]
#[ignore = "long: .ci/run"]
fn documents_keep_the_promises_while_memory_is_short_and_caches_evict() {
    take_paths("json,maxmemory,eviction,bursts", &[("a cache was filled", |c| c.cache_fills)]);
}

#[test]
fn a_cluster_that_follows_a_source_keeps_the_promises_and_takes_every_path() {
    let paths: [Path; 4] = [
        ("a source has continued its stream", |c| c.streams_continued),
        ("a whole copy was replaced", |c| c.copied_anew),
        ("a write was refused", |c| c.read_only),
        ("a read has met a full copy", |c| c.loading),
    ];
    take_paths("replicaof", &paths);
}

#[test]
fn members_agree_on_the_size_of_the_data_while_a_new_level_lowers_it() {
    let rise: Path = ("a rise of the level has lowered the size", |c| c.lighter_rises);
    take_paths("upgrade-from-10,maxmemory,tiering", &[rise]);
}

#[test]
fn transactions_keep_their_work_budget_while_caches_evict() {
    take_paths("heavy-transactions,eviction", &[]);
}

#[test]
fn pipelined_requests_get_the_database_that_their_transaction_has_left() {
    take_paths("guessed-databases", &[]);
}

#[test]
fn pipelines_keep_their_order_while_their_requests_overlap() {
    let paths: [Path; 5] = [
        ("a request has followed one in flight", |c| c.successors),
        ("a request was skipped after its predecessor", |c| c.successors_skipped),
        ("a round has run on the writes of one in flight", |c| c.inherited),
        ("a round has run on writes that never took effect", |c| c.inherited_lost),
        ("a leader has run the round of a follower", |c| c.delegations),
    ];
    take_paths("pipelines", &paths);
}

#[test]
fn voters_depend_on_no_standby_and_leadership_avoids_maintenance() {
    take_paths("standbys,maintenance", &[]);
}

#[test]
fn deletions_recover_from_full_disks() {
    take_paths("full-disks", &[]);
}

#[test]
fn stuck_logs_stop_no_reads_and_crash_loops_end() {
    take_paths("stuck-logs,crash-loops", &[]);
}

#[test]
fn a_fatal_script_ends_only_the_leader() {
    take_paths("fatal-scripts", &[]);
}

#[test]
fn an_archive_that_fails_restores_each_state_that_it_offers() {
    let paths: [Path; 3] = [
        ("an outage has left a gap", |c| c.archive_gaps),
        ("a retention lock has refused a call", |c| c.archive_refusals),
        ("old entries have expired", |c| c.archive_expiries),
    ];
    take_paths("archive", &paths);
}

#[test]
fn nodes_with_different_residencies_agree_and_hold_more_data_than_memory() {
    take_paths("tiering,value-files", &[("a load has exceeded the memory", |c| c.bulk_loads)]);
}

#[test]
#[ignore = "long: .ci/run"]
fn damaged_values_are_healed_from_peers() {
    // No other fault strikes: a disk is damaged only while all its peers are sound.
    let options = Options {
        features: Some("tiering,repair,value-files".parse().unwrap()),
        nodes: Some(3),
        gentle: true,
        only: Some(BTreeSet::new()),
        without: BTreeSet::from([Fault::CrashVoters, Fault::CrashLeaders]),
        ..Options::default()
    };
    let mut runs = (3..40).map(|seed| run_seed(seed, &options).coverage);
    assert!(runs.any(|it| it.healed_keys > 0 && it.blocked_entries > 0));
}

#[test]
#[ignore = "long: .ci/run"]
fn an_entry_that_no_member_can_read_is_given_up() {
    for nodes in [1, 3] {
        let options = Options {
            features: Some("tiering,repair,archive".parse().unwrap()),
            nodes: Some(nodes),
            gentle: true,
            only: Some(BTreeSet::new()),
            steps: Some(3_000),
            ..Options::default()
        };
        assert!((1..40).any(|seed| run_seed(seed, &options).coverage.void_entries > 0));
    }
}

#[test]
fn members_take_turns_for_long_requests() {
    take_paths("long-requests", &[]);
}

#[test]
#[ignore = "long: .ci/run"]
fn indexes_equal_the_data_and_queries_wait_for_builds() {
    let paths: [Path; 3] = [
        ("an index was compared", |c| c.indexes_compared),
        ("defragmentation has met indexed documents", |c| c.defragmented_beside_indexes),
        ("a query has waited", |c| c.queries_parked),
    ];
    take_paths("search", &paths);
}

#[test]
fn labels_find_their_series_and_idle_indexes_expire() {
    take_paths("labels,temporary-indexes", &[]);
}

#[test]
fn destinations_are_the_aggregations_of_their_sources() {
    take_paths("time-series", &[]);
}

#[test]
#[ignore = "long: .ci/run"]
fn cursors_and_drops_in_batches_miss_no_document() {
    take_paths("search-batches", &[]);
}

#[test]
fn an_index_from_the_cache_equals_a_built_one() {
    take_paths("index-cache", &[("an index was loaded", |c| c.indexes_loaded)]);
}

#[test]
#[ignore = "long: .ci/run"]
fn hybrid_queries_fuse_the_ranks_of_one_state() {
    take_paths("hybrid-search", &[]);
}

/// All pairs of these features, and each feature alone.
fn pairs_of(features: Features) -> BTreeSet<Features> {
    let pairs_with = |one| features.iter().map(move |other| Features::from_iter([one, other]));
    features.iter().flat_map(pairs_with).collect()
}

/// The pairs that a cluster of this many groups can have.
fn allowed_pairs(groups: usize) -> BTreeSet<Features> {
    let mut pairs = pairs_of(Feature::value_variants().iter().copied().collect());
    pairs.retain(|pair| pair.check(groups).is_ok());
    pairs
}

#[test]
fn low_and_high_seeds_draw_exactly_the_allowed_pairs() {
    for (groups, first) in [(1, 0), (2, 0), (1, 1 << 40)] {
        let options = of_groups(groups, Options::default());
        let drawn = (first..first + 1_000).flat_map(|seed| pairs_of(options.features_of(seed)));
        assert_eq!(drawn.collect::<BTreeSet<_>>(), allowed_pairs(groups), "from seed {first}");
    }
}

#[test]
fn the_names_of_behaviour_that_is_always_on_are_accepted() {
    let named = "timely-reads,wake-ups,json,commit-broadcasts,thrifty-reads".parse();
    assert_eq!(named, Ok(Features::NONE.with(Feature::Json)));
}

#[test]
fn a_wanted_feature_joins_those_that_a_seed_draws() {
    let options = Options { with: "tiering".parse().unwrap(), ..Options::default() };
    for seed in 0..100 {
        let drawn = Options::default().features_of(seed);
        assert_eq!(options.features_of(seed), drawn.with(Feature::Tiering));
    }
}

/// Runs seeds until both features of each allowed pair have taken effect in one run, and each
/// feature in a run that `has_transferred` its state. The next seed is always the one that draws
/// most of the missing pairs. Returns the reports.
fn exercise_pairs(groups: usize, has_transferred: fn(&Report) -> bool) -> Vec<Report> {
    let (options, mut missing) = (of_groups(groups, Options::default()), allowed_pairs(groups));
    let mut seeds: BTreeMap<_, _> =
        PAIR_SEEDS.map(|it| (it, pairs_of(options.features_of(it)))).collect();
    let mut reports = Vec::new();
    let exercised = |report: &Report| {
        let mut pairs = pairs_of(report.coverage.exercised());
        pairs.retain(|pair| pair.iter().count() == 2 || has_transferred(report));
        pairs
    };
    while !missing.is_empty() && reports.len() < PAIR_RUNS_MAX {
        // The last pairs are rare ones, and further features would only take their turns.
        let company = |len: usize| if missing.len() <= LAST_PAIRS { usize::MAX - len } else { len };
        let rank =
            |drawn: &BTreeSet<_>| (drawn.intersection(&missing).count(), company(drawn.len()));
        let seed = *seeds.iter().max_by_key(|(_, drawn)| rank(drawn)).unwrap().0;
        seeds.remove(&seed);
        let report = run_seed(seed, &options);
        missing = &missing - &exercised(&report);
        reports.push(report);
    }
    assert!(missing.len() <= LAST_PAIRS, "never exercised in a mixed run: {missing:#?}");
    // The rarest pairs get runs of their own.
    for pair in missing {
        let alone = Options { features: Some(pair), ..options.clone() };
        let mut runs = PAIR_SEEDS.take(PAIR_RUNS_MAX).map(|seed| run_seed(seed, &alone));
        let report = runs.find(|report| exercised(report).contains(&pair));
        reports.push(report.unwrap_or_else(|| panic!("never exercised in one run: {pair}")));
    }
    println!("all pairs of features in {} runs", reports.len());
    reports
}

#[test]
#[ignore = "long: .ci/run"]
fn one_group_exercises_every_pair_of_features_and_each_beside_snapshots() {
    exercise_pairs(1, |report| report.restored > 0);
}

fn run_range(seeds: RangeInclusive<u64>, groups: usize) -> Vec<Report> {
    let _alone = PROCESSORS.lock();
    run_seeds(*seeds.start(), &of_groups(groups, Options::default()), |it| seeds.contains(&it))
}

#[test]
#[ignore = "long: .ci/run"]
fn the_promises_hold_for_fixed_seeds() {
    run_range(FIXED_SEEDS, 1);
}

#[test]
#[ignore = "long: .ci/nightly"]
fn the_promises_hold_for_further_seeds() {
    run_range(further_seeds(), 1);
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
const GROUP_PATHS: [&str; 24] = [
    "cached keys moved",
    "calls that found their slot elsewhere",
    "calls that read",
    "calls that read all keys",
    "calls that wait for an element",
    "calls that write",
    "calls with scripts",
    "changes of the quotas",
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
    "reads after an expiry",
    "scans of all keys",
    "steps at which leaders died",
    "users added",
];

fn has_moved(report: &Report) -> bool {
    report.coverage.groups.0.contains_key("portions owned with keys")
}

fn of_groups(groups: usize, options: Options) -> Options {
    Options { groups, ..options }
}

#[test]
fn a_short_run_of_two_groups_moves_keys_and_replays_exactly() {
    let options = of_groups(2, short(Duration::ZERO, "cluster-feed"));
    let mut runs = PATH_SEEDS.map(|seed| (seed, run_seed(seed, &options)));
    let (seed, first) = runs.find(|(_, report)| has_moved(report)).expect("keys move");
    assert_eq!(first.trace_hash, run_seed(seed, &options).trace_hash);
}

#[test]
#[ignore = "long: .ci/run"]
fn several_groups_exercise_every_pair_of_features_and_take_every_path() {
    let reports = [exercise_pairs(2, has_moved), run_range(THREE_GROUP_SEEDS, 3)].concat();
    let further = PATH_SEEDS.map(|seed| run_seed(seed, &of_groups(2, Options::default())));
    let mut missed = GROUP_PATHS.to_vec();
    let has_all = reports.into_iter().chain(further).any(|report| {
        missed.retain(|path| !report.coverage.groups.0.contains_key(path));
        missed.is_empty()
    });
    assert!(has_all, "in no run: {missed:?}");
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
fn each_scenario_has_its_result() {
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
    run_seeds(1, &options, |seed| seed <= 4);
}

#[test]
#[ignore = "long: .ci/run"]
fn a_group_that_reports_no_element_is_found() {
    let (scenario, mutant) = (Some(Scenario::WaitOrder), Some(Mutant::FilledUnseen));
    let violation = run(0, &Options { scenario, mutant, ..Options::default() }).unwrap_err();
    assert_eq!(violation.invariant, "a waiting client gets the element of another group");
}

#[test]
#[ignore = "long: .ci/run"]
fn a_seed_replays_exactly_with_its_features_named() {
    let options = Options { trouble: Duration::from_millis(500), ..Options::default() };
    let hash = |seed, features| run_seed(seed, &Options { features, ..options.clone() }).trace_hash;
    let first = [0, 1, 2].map(|seed| hash(seed, None));
    assert_eq!(first, [0, 1, 2].map(|seed| hash(seed, Some(options.features_of(seed)))));
    assert!(first.windows(2).all(|pair| pair[0] != pair[1]));
}

/// Runs a seed twice, and compares the traces, which show the contents of messages too.
fn replay(seed: u64, options: &Options) -> Report {
    let options = Options { trace: TraceDetail::Everything, ..options.clone() };
    let [first, second] = [seed; 2].map(|seed| run_seed(seed, &options));
    let difference = first.lines.iter().zip(&second.lines).find(|(one, other)| one != other);
    assert_eq!(difference, None, "--seed {seed} --groups {}", options.groups);
    assert_eq!(first.trace_hash, second.trace_hash);
    first
}

#[test]
#[ignore = "long: .ci/run"]
fn each_feature_replays_exactly_in_one_group_and_in_several() {
    // Here the order of a hash table decides the batches of a cursor.
    let features = Some("staged-values,search-batches".parse().unwrap());
    replay(3, &Options { features, groups: 2, ..Options::default() });
    for groups in [1, 2] {
        let options = of_groups(groups, Options::default());
        let mut missing: Features =
            allowed_pairs(groups).into_iter().flat_map(Features::iter).collect();
        if groups > 1 {
            // Beside many other features, few runs get as far as to stage a value.
            let features = Some("staged-values".parse().unwrap());
            let report = replay(0, &Options { features, ..options.clone() });
            missing = report.coverage.exercised().iter().fold(missing, Features::without);
        }
        let mut seeds: BTreeMap<_, _> =
            PAIR_SEEDS.map(|it| (it, options.features_of(it))).collect();
        for _ in 0..REPLAYS_MAX {
            let rank = |drawn: Features| drawn.iter().filter(|it| missing.has(*it)).count();
            let seed = *seeds.iter().max_by_key(|(_, drawn)| rank(**drawn)).unwrap().0;
            seeds.remove(&seed);
            let exercised = replay(seed, &options).coverage.exercised();
            missing = exercised.iter().fold(missing, Features::without);
            if missing == Features::NONE {
                break;
            }
        }
        assert_eq!(missing, Features::NONE, "never replayed with {groups} groups");
    }
}

#[test]
fn a_panic_is_a_violation_of_its_seed() {
    // A simulated cluster without nodes panics as soon as an event picks a node.
    let violation = run(5, &Options { nodes: Some(0), ..Options::default() }).unwrap_err();
    assert_eq!((violation.seed, violation.invariant), (5, NO_PANIC));
    assert!(!violation.how.is_empty(), "the violation keeps the message of the panic");
}

/// Invariant that a deliberate bug breaks with this seed, if any.
fn broken_by(row: &Row, seed: u64) -> Option<String> {
    let mutant = Mutant::from_str(&row.name, false).unwrap();
    // Few seeds draw the cases in which these bugs show.
    let scenario = match mutant {
        Mutant::RetryAtNewOwner => Some(Scenario::RetryAfterMove),
        Mutant::ArrivalNotAwaited => Some(Scenario::FeedAcrossMove),
        Mutant::OlderCopiesMet => Some(Scenario::OlderCopy),
        Mutant::ForeignersMet => Some(Scenario::ForeignDirectory),
        Mutant::RestoredOwner => Some(Scenario::RestoredAfterMoves),
        Mutant::ForgottenVote => Some(Scenario::PowerCuts),
        Mutant::ForgottenRequests => Some(Scenario::PowerCuts),
        Mutant::ForgottenWrites => Some(Scenario::PowerCuts),
        Mutant::SyncRetried => Some(Scenario::CopyOnWrite),
        Mutant::PlaceKept => Some(Scenario::AbandonedPop),
        Mutant::DemotedWithoutDraining => Some(Scenario::UndrainedDemotion),
        Mutant::BackupCutsTransaction => Some(Scenario::BackupInDoubt),
        Mutant::MapBelieved => Some(Scenario::ReadAfterMove),
        Mutant::AbortByTimeOut => Some(Scenario::Snapshots),
        Mutant::BranchAboveLevel => Some(Scenario::OlderCommands),
        Mutant::ReadPastLock => Some(Scenario::DeciderDown),
        Mutant::PreparedKeyMoves => Some(Scenario::Move),
        Mutant::MetadataLeftBehind => Some(Scenario::RemovedDecider),
        Mutant::StaleCatalogTrusted => Some(Scenario::Tenants),
        _ => None,
    };
    let (mutant, trace) = (Some(mutant), TraceDetail::Last(0));
    let features = Some(row.features);
    let options = Options { mutant, scenario, trace, features, ..Options::default() };
    run(seed, &options).err().map(|violation| violation.invariant.to_owned())
}

#[test]
#[ignore = "long: .ci/run"]
fn every_mutant_is_found() {
    let table = MutantTable::read("mutants");
    let names: Vec<_> = Mutant::value_variants().iter().copied().map(name_of).collect();
    let listed: Vec<_> = table.rows.iter().map(|row| row.name.clone()).collect();
    assert_eq!(names, listed, "the rows of tests/mutant_seeds.md");
    table.check(broken_by);
}
