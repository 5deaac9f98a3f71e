//! Comparison of threads, loops and async: the same node behind `--io threads`, `--io poll`, and
//! two async front ends on tokio ([`twin`]). Plain tokio sends each client's request by itself.
//! Loops and batching tokio join the requests of many clients, and threads join their writes.
//!
//! `cargo bench -p nodesync-benches --bench threads_vs_async` starts four clusters of three real
//! processes each, which differ only in their front ends. `nodesync bench` loads the leaders in
//! turn, one kind of load after the other, so a drift of the machine's speed affects all of them
//! alike. Standard output gets one Markdown table; standard error gets the figures of each
//! measurement.
//!
//! `-- --quick` measures strong sessions with 64 clients only; `-- --report DIR` draws a chart of
//! throughput by clients.

#[path = "../../tests/common/mod.rs"]
mod common;
#[path = "../common/idle.rs"]
mod idle;
mod load;
mod process;
mod server;
#[path = "../common/sweep.rs"]
mod sweep;
mod tables;
mod twin;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use load::Figures;
use nodesync::tools::machine::Machine;
use server::{Front, Server};
use sweep::{CLIENTS, Cell, Operation};
use tables::Measured;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const PIPELINES: [usize; 2] = [1, 16];
/// Number of connections for the memory of one.
const CONNECTIONS: usize = 1000;

/// Compares front ends with threads, loops and async
#[derive(Parser)]
struct Options {
    /// Measure strong sessions with 64 clients only
    #[arg(long)]
    quick: bool,

    /// Rounds of measurements; the table shows their medians
    #[arg(long, default_value_t = 3)]
    rounds: usize,

    /// Seconds of each measurement
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,

    /// Directory for threads-vs-async.svg
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,

    /// Set by cargo
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().collect();
    if let [_, variant, port, node @ ..] = &words[..]
        && [twin::PLAIN, twin::BATCHING].contains(&variant.as_str())
    {
        let served = port.parse().map_err(|_| "no port".into());
        return match served.and_then(|port| twin::run(variant, port, node)) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("{error}");
                ExitCode::FAILURE
            }
        };
    }
    let options = Options::parse();
    if options.seconds < 1.0 {
        eprintln!("--seconds takes at least 1");
        return ExitCode::from(2);
    }
    if options.bench {
        compare(&options);
    } else {
        println!("this takes minutes: run it with `cargo bench`");
    }
    ExitCode::SUCCESS
}

fn compare(options: &Options) {
    raise_open_files();
    let servers = Front::ALL.map(Server::start);
    idle::wait_until_idle().expect("the servers rest");
    let memory = servers.each_ref().map(|server| server.connection_kib(CONNECTIONS));
    servers.iter().for_each(Server::preload);
    let mut measured: Vec<Measured> = cells(options.quick)
        .into_iter()
        .map(|cell| Measured { cell, rounds: Default::default() })
        .collect();
    for round in 0..options.rounds.max(1) {
        for row in &mut measured {
            // The first front end changes from round to round.
            for turn in 0..servers.len() {
                let at = (round + turn) % servers.len();
                idle::wait_until_idle().expect("the servers rest");
                let figures = load::run(&servers[at], row.cell, options.seconds);
                let (name, Figures { seen, cpu_micros, switches, entries }) = (row.name(), figures);
                eprintln!(
                    "{name} by {}: {:.0} a second, p50 {:.2} ms, p99 {:.2} ms; for each \
                     {cpu_micros:.1} µs of CPU, {switches:.2} switches, {entries:.3} entries",
                    servers[at].front.name(),
                    seen.throughput,
                    seen.p50,
                    seen.p99
                );
                row.rounds[at].push(figures);
            }
        }
    }
    print!("{}", tables::table(&measured, memory));
    if let Some(dir) = &options.report {
        let caption = format!(
            "Load: clients at the leader of three nodes, whose followers share the machine; \
             100,000 keys, values of 64 bytes, one generator thread, {} s. Dots are medians of {} \
             rounds, lines their spread. {}",
            options.seconds,
            options.rounds,
            Machine::with_disk_of(&std::env::temp_dir())
        );
        let chart = tables::chart(&measured, caption);
        let written = std::fs::write(dir.join("threads-vs-async.svg"), chart);
        written.expect("the chart can be written");
    }
}

fn cells(quick: bool) -> Vec<Cell> {
    let mut cells = Vec::new();
    for operation in [false, true].map(|get| Operation { get, eventual: false }) {
        for pipeline in PIPELINES {
            for clients in CLIENTS {
                cells.push(Cell { operation, clients, pipeline });
            }
        }
    }
    let operation = Operation { get: true, eventual: true };
    cells.push(Cell { operation, clients: 64, pipeline: 1 });
    cells.retain(|cell| !quick || cell.clients == 64 && !cell.operation.eventual);
    cells
}

/// Raises the limit of open files as far as allowed: for the connections, and for child processes.
fn raise_open_files() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    // If this is refused, connections beyond the limit fail with an error.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}
