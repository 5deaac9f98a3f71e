//! Comparison of NodeSync with the systems that users would choose instead, and with an earlier
//! commit: on one machine, in one run, with the same load. `benches/rivals.sh` starts it.
//!
//! All contestants run at once (`running`). Each round measures one case after the other at each of
//! them in turn, once all are idle. So the figures of a load lie seconds apart, and a drift of the
//! machine's speed affects them alike. Redis and Valkey run alone, and with two replicas (`redis`).
//! etcd and NodeSync run three nodes over loopback, with their own defaults, and clients connect to
//! their leader. RedisRaft does, too, for those who have built it.
//!
//! Load generators run on the same machine, with one thread each: `nodesync bench --one-by-one`
//! for the systems that speak RESP (`load`), and a small gRPC client for etcd (`etcd`). Beside each
//! throughput stands the processor time of an operation (`cost`). Standard output gets one table,
//! of medians over all rounds (`summary`); standard error gets each case's figures (`results`).
//!
//! With `--collections` the loads are those on lists, hashes and sorted sets (`work`): at NodeSync
//! in strong sessions, and at Redis that syncs each write, alone and with two replicas. With
//! `--json` the same systems work on documents, and with `--streams` on a stream. With
//! `--applications` the loads are longer values, scripts and a job queue, beside Redis with two
//! replicas that its clients do not wait for.
//!
//! The exit code is 0 only if no run had an error. A system that is not installed is reported and
//! left out.

mod cost;
mod etcd;
#[path = "../common/idle.rs"]
mod idle;
mod load;
mod processes;
mod redis;
mod results;
mod running;
mod summary;
mod systems;
mod work;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, ValueEnum};

use load::Case;
use nodesync::tools::machine::Machine;
use processes::asked_to_stop;
use results::Results;
use running::{Running, Setup, make_dir};
use systems::{Contestant, Program, System};
use work::{SIZE, Suite};

const INSTALL: &str = "apt-get install redis-server etcd-server";

/// Compares NodeSync with Redis, Valkey and etcd on this machine
#[derive(Debug, Parser)]
struct Args {
    /// Rounds, in each of which every system is measured
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Measured seconds of each case
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// Half a second for each case, for a first look
    #[arg(long)]
    quick: bool,
    /// Measure commands on lists, hashes and sorted sets
    #[arg(long)]
    collections: bool,
    /// Measure longer values, expiry, a rate limiter script and BullMQ
    #[arg(long, conflicts_with = "collections")]
    applications: bool,
    /// Measure a stream with a group of consumers
    #[arg(long, conflicts_with_all = ["collections", "applications", "json"])]
    streams: bool,
    /// Measure commands on JSON documents; --servers must name a Redis that has them
    #[arg(long, conflicts_with_all = ["collections", "applications"], requires = "servers")]
    json: bool,
    /// Systems to measure [default: all]
    #[arg(long, value_name = "SYSTEMS", value_delimiter = ',')]
    only: Vec<Family>,
    /// Leave out the cases with one of these words, such as pipeline,RPOP
    #[arg(long, value_name = "WORDS", value_delimiter = ',', conflicts_with = "streams")]
    skip: Vec<String>,
    /// Programs of Redis and Valkey [default: redis-server, valkey-server]
    #[arg(long, env = "RIVAL_SERVERS", value_name = "FILES", value_delimiter = ',')]
    servers: Vec<PathBuf>,
    /// An earlier NodeSync, to compare with on strings
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// RedisRaft's module: redisraft.so
    #[arg(long, env = "REDISRAFT_MODULE", value_name = "FILE")]
    redisraft_module: Option<PathBuf>,
    /// The Redis that loads this module
    #[arg(long, env = "REDISRAFT_SERVER", value_name = "FILE", default_value = "redis-server")]
    redisraft_server: PathBuf,
    /// Directory for a chart (rivals.svg), processor times (costs.md, profile.md) and cases.md
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,
    /// A flag for NodeSync's nodes, or several; repeatable
    #[arg(long, value_name = "FLAGS", allow_hyphen_values = true)]
    node_args: Vec<String>,
    /// The program to measure
    #[arg(long)]
    binary: PathBuf,
    /// Directory for data, on the disk to be measured
    #[arg(long, default_value = env!("CARGO_TARGET_TMPDIR"))]
    dir: PathBuf,
    /// Set by `cargo bench`
    #[arg(long, hide = true)]
    bench: bool,
}

impl Args {
    fn suite(&self) -> Suite {
        match self {
            Args { collections: true, .. } => Suite::Collections,
            Args { applications: true, .. } => Suite::Applications,
            Args { streams: true, .. } => Suite::Streams,
            Args { json: true, .. } => Suite::Json,
            _ => Suite::Strings,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Family {
    Nodesync,
    Redis,
    Redisraft,
    Etcd,
}

impl Family {
    fn of(system: System) -> Family {
        match system {
            System::Etcd => Family::Etcd,
            System::Strong | System::StrongAtAll | System::Eventual => Family::Nodesync,
            System::RedisRaft => Family::Redisraft,
            _ => Family::Redis,
        }
    }

    /// The programs to measure, and the earlier NodeSync if there is one.
    fn programs(self, args: &Args) -> Result<Vec<Program>, String> {
        let given = |path: &PathBuf| {
            Program::find(path).ok_or_else(|| format!("{} does not run", path.display()))
        };
        let installed = |names: &[&str]| {
            let found: Vec<_> = names.iter().filter_map(|it| Program::find(it.as_ref())).collect();
            if found.is_empty() {
                eprintln!("rivals: NOT MEASURED, as `{}` does not run: {INSTALL}", names[0]);
            }
            found
        };
        Ok(match self {
            Family::Nodesync => {
                let mut programs = vec![given(&args.binary)?];
                if let Some(path) =
                    args.baseline.as_ref().filter(|_| args.suite() == Suite::Strings)
                {
                    let name =
                        format!("baseline {}", path.file_name().unwrap_or_default().display());
                    programs.push(Program { name, is_baseline: true, ..given(path)? });
                }
                programs
            }
            Family::Redis if args.servers.is_empty() => {
                installed(&["redis-server", "valkey-server"])
            }
            Family::Redis => args.servers.iter().map(given).collect::<Result<_, _>>()?,
            // Nobody has RedisRaft by chance.
            Family::Redisraft if args.redisraft_module.is_none() => Vec::new(),
            Family::Redisraft => vec![given(&args.redisraft_server)?],
            Family::Etcd => installed(&["etcd"]),
        })
    }
}

fn main() -> ExitCode {
    let args = Args::parse();
    match run(&args) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(text) => {
            eprintln!("rivals: {text}");
            ExitCode::FAILURE
        }
    }
}

/// Runs all rounds; true if there were no errors.
fn run(args: &Args) -> Result<bool, String> {
    processes::handle_signals()?;
    make_dir(&args.dir)?;
    let (contestants, versions) = present(args)?;
    let seconds = if args.quick { 0.5 } else { args.seconds };
    let time = Duration::try_from_secs_f64(seconds).map_err(|error| error.to_string())?;
    let node_args = args.node_args.iter().flat_map(|flags| flags.split_whitespace());
    let setup = Setup {
        binary: args.binary.clone(),
        dir: args.dir.clone(),
        redisraft_module: args.redisraft_module.clone(),
        node_args: node_args.map(str::to_string).collect(),
        suite: args.suite(),
    };
    let load = first_words("/proc/loadavg", 3);
    let cases = contestants.iter().flat_map(|contestant| contestant.system.cases(setup.suite));
    let is_skipped = |case: &Case| args.skip.iter().any(|word| case.to_string().contains(word));
    let cases = cases.filter(|case| !is_skipped(case)).collect();
    let rounds = args.rounds;
    let results = run_rounds(&setup, &contestants, &cases, rounds, time)?;
    if asked_to_stop() {
        return Err("asked to stop".into());
    }
    let after = first_words("/proc/loadavg", 3);
    eprintln!("\nLoad averages before (should be near 0): {load}; after: {after}.\n");
    let about = format!(
        "Load: {}, keys of 16 bytes, values of {SIZE} bytes, one generator thread, {seconds} s for \
         each case; medians of {rounds} rounds and their spread. Nodes and replicas share the \
         machine with the load. Strong: a majority syncs a write before its answer (Redis: \
         appendfsync always, with replicas also WAIT 1). Eventual: synced within a second. {}. {}",
        args.suite().data(),
        versions.join("; "),
        Machine::with_disk_of(&args.dir)
    );
    eprintln!("{about}\n\n{}", results.page());
    print!("{}", summary::table(args.suite(), &results));
    if let Some(dir) = &args.report {
        make_dir(dir)?;
        let chart = summary::chart(setup.suite, &results, about);
        let costs = summary::costs(setup.suite, &results);
        let profile = summary::profile(setup.suite, &results);
        let tables = [("costs.md", costs), ("profile.md", profile), ("cases.md", results.page())];
        for (name, text) in [("rivals.svg", chart)].into_iter().chain(tables) {
            let path = dir.join(name);
            std::fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))?;
        }
    }
    Ok(results.is_clean())
}

/// Measures each case at each contestant, once in each round. A failed start or load is recorded,
/// and does not keep the others from being measured. A failed preparation ends the run.
fn run_rounds(
    setup: &Setup,
    contestants: &[Contestant],
    cases: &BTreeSet<Case>,
    rounds: u32,
    time: Duration,
) -> Result<Results, String> {
    let (mut results, mut started) = (Results::default(), Vec::new());
    for round in 1..=rounds {
        eprintln!("round {round} of {rounds}");
        if started.is_empty() {
            started = start_all(setup, contestants, &mut results);
        }
        let mut order: Vec<_> = started.iter_mut().collect();
        // A drift of the machine's speed must not always favour the same contestant.
        if round % 2 == 0 {
            order.reverse();
        }
        for &case in cases {
            for (contestant, running) in &mut order {
                if !contestant.system.cases(setup.suite).contains(&case) {
                    continue;
                }
                running.prepare(case).map_err(|error| format!("{contestant}: {case}: {error}"))?;
                match running.measure(case, time) {
                    // An interrupted case has no result.
                    _ if asked_to_stop() => return Ok(results),
                    Ok(sample) => results.add(contestant, case, sample),
                    Err(problem) => results.problem(contestant, &format!("{case}: {problem}")),
                }
            }
        }
        // A round uses up the entries of its stream. All other data serves the next round too.
        if round == rounds || setup.suite == Suite::Streams {
            for (contestant, running) in started.drain(..) {
                running.incidents().iter().for_each(|line| results.note(contestant, line));
            }
        }
    }
    Ok(results)
}

fn start_all<'a>(
    setup: &Setup,
    contestants: &'a [Contestant],
    results: &mut Results,
) -> Vec<(&'a Contestant, Running)> {
    let mut started = Vec::new();
    for contestant in contestants {
        match setup.start(contestant) {
            Ok(running) => started.push((contestant, running)),
            Err(problem) => results.problem(contestant, &problem),
        }
    }
    started
}

/// The selected contestants that are installed, and the names of their programs.
fn present(args: &Args) -> Result<(Vec<Contestant>, Vec<String>), String> {
    let (mut contestants, mut names) = (Vec::new(), Vec::new());
    for family in [Family::Nodesync, Family::Redis, Family::Redisraft, Family::Etcd] {
        let is_measured = |system: &System| {
            Family::of(*system) == family && !system.cases(args.suite()).is_empty()
        };
        let systems: Vec<System> = System::ALL.into_iter().filter(is_measured).collect();
        if systems.is_empty() || !(args.only.is_empty() || args.only.contains(&family)) {
            continue;
        }
        for program in family.programs(args)? {
            let run_as = |&system| Contestant { system, program: program.clone() };
            contestants.extend(systems.iter().map(run_as));
            names.push(program.name);
        }
    }
    Ok((contestants, names))
}

fn first_words(path: &str, count: usize) -> String {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    text.split_whitespace().take(count).collect::<Vec<_>>().join(" ")
}
