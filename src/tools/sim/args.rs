//! The command line of `nodesync sim`: its flags, their meaning, and the way back from a run to a
//! command line that repeats it.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};
use std::num::NonZero;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::{ArgGroup, ValueEnum};
use nodesync_node::config::{millis, seconds_up_to};
use nodesync_sim::{Fault, Feature, Features, Mutant, Options, Scenario, TraceDetail, name_of};

/// Lines of the trace before a violation that are shown without `--trace`.
const TAIL: usize = 60;

const ABOUT: &str = "\
The simulator: a whole cluster in one process, seed by seed.

Replicas, log, snapshots, sessions and failure detectors are the server's own code; clocks, disks, \
links and clients are simulated. One number, the seed, decides everything: the size of the \
cluster, its load, and the faults with their times. The same seed gives the same run, event for \
event, in the same version on any machine of the same architecture. Invariants are checked after \
each step; at the end all nodes must recover and agree, and the history that the clients saw must \
be linearizable.";

const EXAMPLES: &str = "\
Examples:
  nodesync sim --seed 17                 one run, with the hash of all its events
  nodesync sim --seed 17 --trace         the same as a timeline
  nodesync sim --seed 17 --trace=svg --out run.svg
                                         the same as a diagram of messages over time
  nodesync sim --seeds 1..10000          many runs, on all processors
  nodesync sim --seeds 1..100 --groups 3 three groups, between which slots move
  nodesync sim --seeds 1..100 --features json,eviction
                                         these features in every run, and no others
  nodesync sim --seeds 1..100 --with tiering
                                         this feature in every run, beside drawn ones
  nodesync sim --seconds 600             fresh seeds for ten minutes
  nodesync sim --seed 17 --shrink        a smaller run that breaks the same invariant
  nodesync sim --seed 1 --scenario power-cuts --mutant forgotten-vote
                                         a run with a planted bug, which the checks catch

Exit codes: 0 proven, 1 violation, 2 usage, 3 inconclusive";

const FEATURES_HELP: &str =
    "The only features to turn on, or `none` [default: the seed draws each one]";

/// The flags of `nodesync sim`.
#[derive(Debug, clap::Args)]
#[command(before_long_help = ABOUT, after_help = EXAMPLES)]
#[command(group = ArgGroup::new("seed_choice").required(true).args(["seed", "seeds", "seconds"]))]
pub struct SimArgs {
    /// Run this seed
    #[arg(long, value_name = "N")]
    seed: Option<u64>,

    /// Run all seeds from A to B, both included
    #[arg(long, value_name = "A..B")]
    seeds: Option<Seeds>,

    /// Run fresh seeds for this many seconds, and report their numbers
    #[arg(long, value_name = "S", value_parser = seconds_up_to(604_800))]
    seconds: Option<u64>,

    /// Size of the cluster [default: the seed decides: 1, 3, 5 or 7]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=9))]
    nodes: Option<u8>,

    /// Number of groups, between which slots move [default: 1, or 2 if the mutant needs them]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=4))]
    groups: Option<u8>,

    #[arg(long, value_name = "NAME,...", help = FEATURES_HELP, long_help = features_help())]
    features: Option<Features>,

    /// Features to turn on in every run, beside those that the seed draws
    #[arg(long, value_name = "NAME,...", conflicts_with = "features")]
    with: Option<Features>,

    /// End the faults after this many events; then the cluster must recover [default: after some
    /// seconds of simulated time]
    #[arg(long, value_name = "N")]
    steps: Option<u64>,

    /// Show the events of the one run, or of the failing one: elections, starts, ends and faults,
    /// all events, or a diagram of the messages between the nodes
    #[arg(long, value_name = "HOW MUCH", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "headlines")]
    trace: Option<Detail>,

    /// File for the diagram [default: standard output]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,

    /// First millisecond of the diagram
    #[arg(long, value_name = "MS", value_parser = millis)]
    from: Option<u64>,

    /// Last millisecond of the diagram [default: as far as it has room for]
    #[arg(long, value_name = "MS", value_parser = millis)]
    to: Option<u64>,

    /// Search for a smaller run that breaks the same invariant: fewer features, nodes, kinds of
    /// faults, faults and steps
    #[arg(long)]
    shrink: bool,

    /// Kinds of faults to leave out
    #[arg(long, value_delimiter = ',', value_name = "KIND,...")]
    without: Vec<Fault>,

    /// The only faults to inject, by their numbers in a trace, or `none`
    #[arg(long, value_name = "N,...")]
    only: Option<Numbers>,

    /// Lose, double, reorder and delay no message; slow clients and drifting clocks are off, too
    #[arg(long)]
    gentle: bool,

    /// Play this scenario instead of random faults and requests
    #[arg(long, value_name = "NAME", hide_possible_values = true)]
    scenario: Option<Scenario>,

    /// Run strong sessions only
    #[arg(long)]
    strong_only: bool,

    /// Number of parallel runs [default: one for each processor]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,

    /// Plant this bug, to see how the checks catch it
    #[arg(long, value_name = "NAME")]
    mutant: Option<Mutant>,
}

/// The long help of `--features`, which lists them.
fn features_help() -> String {
    let values = Feature::value_variants().iter().filter_map(ValueEnum::to_possible_value);
    let lines = values
        .map(|it| format!("\n- {}: {}", it.get_name(), it.get_help().cloned().unwrap_or_default()));
    format!("{FEATURES_HELP}\n\nPossible values:{}", lines.collect::<String>())
}

/// The events in a trace.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Detail {
    /// Elections, starts, ends and faults
    Headlines,
    /// Every message, write and answer
    All,
    /// A diagram of the messages over time, as an SVG file
    Svg,
}

/// A range of seeds, not empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seeds(RangeInclusive<u64>);

impl FromStr for Seeds {
    type Err = String;

    fn from_str(text: &str) -> Result<Seeds, String> {
        let form = || format!("{text}: seeds have the form A..B, with A and B included");
        let (first, last) = text.split_once("..").or(text.split_once('-')).ok_or_else(form)?;
        // Rust's form means the same.
        let last = last.strip_prefix('=').unwrap_or(last);
        let number = |text: &str| text.parse::<u64>().map_err(|_| form());
        let (first, last) = (number(first)?, number(last)?);
        if first > last {
            return Err(format!("{text}: the range has no seed"));
        }
        Ok(Seeds(first..=last))
    }
}

/// The numbers of some faults.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Numbers(BTreeSet<u64>);

impl FromStr for Numbers {
    type Err = String;

    fn from_str(text: &str) -> Result<Numbers, String> {
        if text == "none" {
            return Ok(Numbers(BTreeSet::new()));
        }
        let numbers = text.split(',').map(str::parse).collect::<Result<_, _>>();
        numbers
            .map(Numbers)
            .map_err(|_| format!("{text}: expected numbers separated by commas, or none"))
    }
}

/// The seeds to run.
#[derive(Clone, Debug)]
pub enum SeedChoice {
    /// One seed.
    Seed(u64),
    /// All seeds of a range.
    Seeds(RangeInclusive<u64>),
    /// All seeds from this one on, until the time is over.
    Fresh(u64, Duration),
}

/// The checked meaning of the flags.
#[derive(Debug)]
pub struct SimPlan {
    pub seeds: SeedChoice,
    /// For many runs: without a trace, as fast as possible.
    pub options: Options,
    /// The trace of the one run that is shown.
    pub trace: TraceDetail,
    pub shrink: bool,
    pub jobs: usize,
    /// The diagram to draw instead of a report.
    pub drawing: Option<Drawing>,
}

/// The diagram of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drawing {
    pub seed: u64,
    /// Its file; `None`: standard output.
    pub out: Option<PathBuf>,
    /// Milliseconds since the run began.
    pub from_ms: Option<u64>,
    pub to_ms: Option<u64>,
}

impl Drawing {
    /// The diagram that the flags ask for, if any. The error is a sentence for the user.
    fn new(args: &SimArgs) -> Result<Option<Drawing>, String> {
        let SimArgs { seed, out, from, to, .. } = args;
        if !matches!(args.trace, Some(Detail::Svg)) {
            let is_used = out.is_some() || from.is_some() || to.is_some();
            let wrong = "--out, --from and --to belong to a diagram: add --trace=svg";
            return if is_used { Err(wrong.into()) } else { Ok(None) };
        }
        let seed = seed.ok_or("a diagram shows one run: name it with --seed")?;
        if args.groups > Some(1) || args.mutant.is_some_and(Mutant::needs_groups) {
            return Err("a diagram shows one group: use --trace for several".into());
        }
        if to.is_some_and(|to| to <= from.unwrap_or(0)) {
            return Err("--to must be later than --from".into());
        }
        Ok(Some(Drawing { seed, out: out.clone(), from_ms: *from, to_ms: *to }))
    }
}

impl SimPlan {
    /// Checks the flags. The error is a sentence for the user.
    pub fn new(args: &SimArgs) -> Result<SimPlan, String> {
        let seeds = match (args.seed, &args.seeds, args.seconds) {
            (Some(seed), ..) => SeedChoice::Seed(seed),
            (_, Some(Seeds(seeds)), _) => SeedChoice::Seeds(seeds.clone()),
            (.., seconds) => {
                let random = getrandom::u64().map_err(|error| error.to_string())?;
                // 32 bits: short enough to type.
                SeedChoice::Fresh(random >> 32, Duration::from_secs(seconds.unwrap_or(1)))
            }
        };
        let processors = || std::thread::available_parallelism().map_or(1, NonZero::get);
        let plan = SimPlan {
            seeds,
            options: Options {
                groups: args.groups.map_or(1, usize::from),
                mutant: args.mutant,
                scenario: args.scenario,
                features: args.features,
                with: args.with.unwrap_or_default(),
                trace: TraceDetail::Last(0),
                nodes: args.nodes.map(usize::from),
                steps: args.steps,
                without: args.without.iter().copied().collect(),
                only: args.only.clone().map(|Numbers(numbers)| numbers),
                gentle: args.gentle,
                strong_only: args.strong_only,
                ..Options::default()
            },
            trace: match args.trace {
                None => TraceDetail::Last(TAIL),
                Some(Detail::Headlines) => TraceDetail::Headlines,
                Some(Detail::All) => TraceDetail::Everything,
                Some(Detail::Svg) => TraceDetail::Recording,
            },
            drawing: Drawing::new(args)?,
            shrink: args.shrink,
            jobs: args.jobs.map_or_else(processors, usize::from),
        };
        args.features.or(args.with).unwrap_or_default().check(plan.options.group_count())?;
        Ok(plan)
    }
}

/// The command line that repeats the run of a seed. It names the features, so that the reader
/// can leave some out.
pub struct ReplayCommand<'a>(pub u64, pub &'a Options);

impl Display for ReplayCommand<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let ReplayCommand(seed, options) = self;
        write!(f, "nodesync sim --seed {seed}")?;
        write_options(
            f,
            &Options { features: Some(options.features_of(*seed)), ..Options::clone(options) },
        )
    }
}

/// Writes the flags for all options except the seed.
pub fn write_options(f: &mut impl fmt::Write, options: &Options) -> fmt::Result {
    if options.groups > 1 {
        write!(f, " --groups {}", options.groups)?;
    }
    if let Some(features) = options.features {
        write!(f, " --features {features}")?;
    } else if options.with != Features::NONE {
        write!(f, " --with {}", options.with)?;
    }
    if let Some(scenario) = options.scenario {
        write!(f, " --scenario {}", name_of(scenario))?;
    }
    if let Some(nodes) = options.nodes {
        write!(f, " --nodes {nodes}")?;
    }
    if let Some(steps) = options.steps {
        write!(f, " --steps {steps}")?;
    }
    if !options.without.is_empty() {
        let kinds: Vec<_> = options.without.iter().map(|kind| name_of(*kind)).collect();
        write!(f, " --without {}", kinds.join(","))?;
    }
    match options.only.as_ref().map(|only| only.iter().map(u64::to_string).collect::<Vec<_>>()) {
        None => {}
        Some(numbers) if numbers.is_empty() => write!(f, " --only none")?,
        Some(numbers) => write!(f, " --only {}", numbers.join(","))?,
    }
    if options.gentle {
        write!(f, " --gentle")?;
    }
    if options.strong_only {
        write!(f, " --strong-only")?;
    }
    match options.mutant {
        Some(mutant) => write!(f, " --mutant {}", name_of(mutant)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args, Command, FromArgMatches};

    use super::*;

    fn plan(line: &str) -> SimPlan {
        let words = line.strip_prefix("nodesync ").unwrap().split_whitespace();
        let matches = SimArgs::augment_args(Command::new("sim")).get_matches_from(words);
        SimPlan::new(&SimArgs::from_arg_matches(&matches).unwrap()).unwrap()
    }

    #[test]
    fn ranges_of_seeds_include_both_ends() {
        let seeds = |text: &str| text.parse().map(|Seeds(seeds)| seeds);
        for text in ["3..5", "3..=5", "3-5"] {
            assert_eq!(seeds(text), Ok(3..=5), "{text}");
        }
        assert_eq!(seeds("5..5"), Ok(5..=5));
        assert_eq!(seeds("0..18446744073709551615"), Ok(0..=u64::MAX));
        for wrong in ["", "3", "..", "3..", "..5", "3..=", "3..x", "-1..5"] {
            assert!(seeds(wrong).unwrap_err().contains("A..B"), "{wrong}");
        }
        for empty in ["5..3", "5..4", "5..=4"] {
            assert!(seeds(empty).unwrap_err().contains("no seed"), "{empty}");
        }
    }

    #[test]
    fn the_words_for_a_replay_mean_the_same() {
        let lines = [
            "nodesync sim --seed 17 --features none",
            "nodesync sim --seed 17 --groups 3 --features json,upgrade-from-8 --only none",
            "nodesync sim --seed 17 --features search --nodes 3 --steps 3500 \
             --without one-way,crash --only 3,9 --gentle --strong-only --mutant ack-before-sync",
        ];
        for line in lines {
            let SimPlan { seeds: SeedChoice::Seed(seed), options, .. } = plan(line) else {
                panic!("{line} is no seed")
            };
            assert_eq!(ReplayCommand(seed, &options).to_string(), line);
        }
    }

    #[test]
    fn a_trace_tells_headlines_or_all() {
        assert_eq!(plan("nodesync sim --seed 1").trace, TraceDetail::Last(TAIL));
        assert_eq!(plan("nodesync sim --trace --seed 1").trace, TraceDetail::Headlines);
        assert_eq!(plan("nodesync sim --trace=all --seed 1").trace, TraceDetail::Everything);
    }
}
