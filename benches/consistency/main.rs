//! Cost of each consistency mode, on a cluster of three real processes on this machine.
//!
//! `cargo bench -p nodesync-benches --bench consistency` prints three tables. The first shows the
//! latency of one client that waits for each answer. PING, eventual SET and strong SET take turns,
//! so a drift of the machine's speed affects all of them alike. The second shows the throughput of
//! both modes by number of clients. The third shows the rate and the backlog, second by second, of
//! 64 clients that write in eventual sessions for 30 seconds.
//!
//! `-- --report DIR` writes the first two tables, and a chart of the second, instead of the third.

#[path = "../../tests/common/mod.rs"]
mod common;
#[path = "../common/sweep.rs"]
mod sweep;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use clap::Parser;
use common::client::{Resp, request};
use common::cluster::Cluster;
use nodesync::tools::chart::{Figure, Spread, grouped};
use nodesync::tools::machine::Machine;
use sweep::{Cell, Operation, Seen};

const ROUNDS: usize = 10;
const REQUESTS: usize = 2_000;
const CLIENTS: u64 = 64;
const SECONDS: u32 = 30;
const KEYS: u64 = 100_000;
const VALUE: [u8; 64] = [b'x'; 64];

/// Key that looks random.
fn key(nth: u64) -> Vec<u8> {
    format!("key:{:012}", nth.wrapping_mul(0x9e37_79b9_7f4a_7c15) % KEYS).into_bytes()
}

/// Measures the cost of each consistency mode
#[derive(Parser)]
struct Options {
    /// Rounds of the loads by number of clients; the table shows their medians
    #[arg(long, default_value_t = 3)]
    rounds: usize,

    /// Seconds of each of these loads
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,

    /// Directory for consistency.md and consistency.svg
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,

    /// Set by cargo
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() {
    let options = Options::parse();
    if !options.bench {
        println!("this takes minutes: run it with `cargo bench`");
        return;
    }
    let cluster = Cluster::start(3, &[]);
    cluster.wait_until_ready();
    let leader = &cluster.nodes[2];
    let latencies = latencies(&mut leader.resp());
    println!("{latencies}");
    let measured = by_clients(&format!("127.0.0.1:{}", leader.port), &options);
    println!("{}", table(&measured));
    match &options.report {
        Some(dir) => report(dir, &latencies, &measured, &options),
        None => backlog(leader.port),
    }
}

/// Figures of each round.
type Measured = Vec<(Cell, Vec<Seen>)>;

/// Measures both modes with more and more clients. The modes take turns.
fn by_clients(address: &str, options: &Options) -> Measured {
    sweep::preload(address);
    let mut measured = Measured::new();
    for get in [false, true] {
        for clients in sweep::CLIENTS {
            let modes = [false, true].map(|eventual| Operation { get, eventual });
            let cells = modes.map(|operation| Cell { operation, clients, pipeline: 1 });
            measured.extend(cells.map(|cell| (cell, Vec::new())));
        }
    }
    for _ in 0..options.rounds {
        for (cell, rounds) in &mut measured {
            let output = sweep::command(address, *cell, (0.3, options.seconds)).output();
            let seen = sweep::seen(&output.expect("the load can be started"));
            let (name, clients) = (cell.operation.name(), cell.clients);
            let Seen { throughput, p50, .. } = seen;
            eprintln!("{name}, clients {clients}: {throughput:.0} a second, p50 {p50:.3} ms");
            rounds.push(seen);
        }
    }
    measured
}

fn table(measured: &Measured) -> String {
    let mut page = String::from(
        "| | strong, a second | eventual, a second | strong, p99 ms | eventual, p99 ms |\n\
         |---|---:|---:|---:|---:|\n",
    );
    // The modes of a load stand side by side.
    for modes in measured.chunks(2) {
        let median = |figure: fn(&Seen) -> f64, digits| {
            let spreads = modes.iter().map(|(_, rounds)| Spread::of(rounds.iter().map(figure)));
            let medians = spreads.flatten().map(|spread| grouped(spread.median, digits));
            medians.collect::<Vec<_>>().join(" | ")
        };
        let Cell { operation, clients, .. } = modes[0].0;
        let verb = if operation.get { "GET" } else { "SET" };
        let plural = if clients == 1 { "" } else { "s" };
        let clients = grouped(clients as f64, 0);
        let (rates, tails) = (median(|seen| seen.throughput, 0), median(|seen| seen.p99, 2));
        page += &format!("| {verb}, {clients} client{plural} | {rates} | {tails} |\n");
    }
    page
}

fn report(dir: &Path, latencies: &str, measured: &Measured, options: &Options) {
    let rates = |rounds: &[Seen]| rounds.iter().map(|seen| seen.throughput).collect();
    let panel = |get: bool| {
        let line = |eventual: bool| {
            let wanted = Operation { get, eventual };
            let rows = measured.iter().filter(|(cell, _)| cell.operation == wanted);
            (wanted.mode(), rows.map(|(cell, rounds)| (cell.clients, rates(rounds))).collect())
        };
        sweep::panel(if get { "GET" } else { "SET" }, [false, true].map(line).into())
    };
    let caption = format!(
        "Load: clients at the leader of three nodes on one machine; 100,000 keys, values of {} \
         bytes, no pipelines, one generator thread, {} s. Dots are medians of {} rounds, lines \
         their spread. {}",
        VALUE.len(),
        options.seconds,
        options.rounds,
        Machine::with_disk_of(&std::env::temp_dir())
    );
    let title = "Strong and eventual sessions by number of clients".into();
    let panels = [false, true].map(panel).into();
    let chart = Figure { title, caption, columns: 2, panels }.svg();
    let written = std::fs::write(dir.join("consistency.svg"), chart);
    let page = format!("{latencies}\n{}", table(measured));
    let written = written.and_then(|()| std::fs::write(dir.join("consistency.md"), page));
    written.expect("the report can be written");
}

/// Measures one client with one request at a time. PING and eventual SET alternate on one
/// connection: the scheduler's choice of one core or two for client and server matters more than
/// the requests themselves, so both must meet the same choice. Strong SETs follow, in a round of
/// their own.
fn latencies(client: &mut Resp) -> String {
    let mut times: [Vec<Duration>; 3] = Default::default();
    let [ping, eventual, strong] = &mut times;
    for round in 0..ROUNDS {
        let numbers = (round * REQUESTS) as u64..((round + 1) * REQUESTS) as u64;
        choose(client, "eventual");
        for nth in numbers.clone() {
            ping.push(timed(client, &[b"PING"]));
            eventual.push(timed(client, &[b"SET", &key(nth), &VALUE]));
        }
        choose(client, "strong");
        for nth in numbers {
            strong.push(timed(client, &[b"SET", &key(nth), &VALUE]));
        }
    }
    let mut page =
        String::from("| milliseconds, 1 client | median | p99 | max |\n|---|---:|---:|---:|\n");
    for (name, times) in ["PING", "eventual SET", "strong SET"].iter().zip(&mut times) {
        times.sort_unstable();
        let at = |per_mille: usize| millis(times[(times.len() - 1) * per_mille / 1000]);
        page += &format!("| {name} | {:.3} | {:.3} | {:.3} |\n", at(500), at(990), at(1000));
    }
    page
}

fn choose(client: &mut Resp, mode: &str) {
    assert!(client.call(&["CONSISTENCY", mode]).expect("the node answers").is_ok());
}

/// Time until the node answers.
fn timed(client: &mut Resp, words: &[&[u8]]) -> Duration {
    let bytes = request(words);
    let started = Instant::now();
    client.send_bytes(&bytes).expect("the node reads");
    let reply = client.receive().expect("the node answers");
    let time = started.elapsed();
    assert!(reply.is_ok() || reply == *"PONG", "{reply:?}");
    time
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

/// Measures whether the log keeps up with eventual writes.
fn backlog(port: u16) {
    let (stop, done) = (AtomicBool::new(false), AtomicU64::new(0));
    let mut info = Resp::connect(port).expect("the node listens");
    println!("{CLIENTS} clients at the leader, eventual SET, 64-byte values");
    println!("| {:>6} | {:>8} | {:>14} |", "second", "SET/s", "backlog writes");
    println!("|-------:|---------:|---------------:|");
    thread::scope(|scope| {
        for client in 0..CLIENTS {
            let (stop, done) = (&stop, &done);
            scope.spawn(move || {
                let mut resp = Resp::connect(port).expect("the node listens");
                choose(&mut resp, "eventual");
                let mut nth = client << 32;
                while !stop.load(Ordering::Relaxed) {
                    let reply = resp.call(&[&b"SET"[..], &key(nth), &VALUE]);
                    assert!(reply.as_ref().is_ok_and(common::client::Reply::is_ok), "{reply:?}");
                    done.fetch_add(1, Ordering::Relaxed);
                    nth += 1;
                }
            });
        }
        let mut before = 0;
        for second in 1..=SECONDS {
            thread::sleep(Duration::from_secs(1));
            let now = done.load(Ordering::Relaxed);
            let writes = info.info("eventual_backlog_writes");
            println!("| {second:>6} | {:>8} | {writes:>14} |", now - before);
            before = now;
        }
        stop.store(true, Ordering::Relaxed);
    });
}
