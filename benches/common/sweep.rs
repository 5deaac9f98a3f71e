//! Loads of many sizes by `nodesync bench` against one node, and their chart: operations a second
//! by number of clients. Shared by the benches that compare modes and front ends.

use std::process::{Command, Output, Stdio};

use nodesync::tools::chart::{Axis, LineChart, Panel, Point, Series, Spread};

use crate::common::binary;

/// Numbers of clients.
pub const CLIENTS: [usize; 5] = [1, 16, 64, 256, 1024];

/// Request that clients send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    /// True for GET, false for SET.
    pub get: bool,
    /// True for eventual sessions, false for strong ones.
    pub eventual: bool,
}

impl Operation {
    /// Consistency of the sessions.
    pub fn mode(self) -> &'static str {
        if self.eventual { "eventual" } else { "strong" }
    }

    /// Name in tables.
    pub fn name(self) -> String {
        format!("{} {}", self.mode(), if self.get { "GET" } else { "SET" })
    }
}

/// Kind of load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cell {
    /// Operation of all requests.
    pub operation: Operation,
    /// Number of clients.
    pub clients: usize,
    /// Requests that each client has in flight.
    pub pipeline: usize,
}

/// What clients saw in one measurement.
#[derive(Clone, Copy, Debug)]
pub struct Seen {
    /// Operations a second.
    pub throughput: f64,
    /// Median latency, in milliseconds.
    pub p50: f64,
    /// 99th percentile of the latency, in milliseconds.
    pub p99: f64,
}

/// Command that puts a load on one node for this time, in seconds, and prints a table.
pub fn command(address: &str, cell: Cell, (warmup, seconds): (f64, f64)) -> Command {
    let mut bench = Command::new(binary());
    bench.args(["bench", "--peers", address, "--to", "all", "--one-by-one", "--csv", "-"]);
    // All loads use the same keys, so a GET finds what `preload` has written.
    bench.args(["--keep", "--seed", "1"]);
    let ratio = if cell.operation.get { "1" } else { "0" };
    bench.args(["--consistency", cell.operation.mode(), "--ratio", ratio]);
    bench.args(["--clients", &cell.clients.to_string(), "--pipeline", &cell.pipeline.to_string()]);
    bench.args(["--seconds", &seconds.to_string(), "--warmup", &warmup.to_string()]);
    bench.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::inherit());
    bench
}

/// Writes every key once.
pub fn preload(address: &str) {
    let operation = Operation { get: false, eventual: false };
    let mut bench = command(address, Cell { operation, clients: 1, pipeline: 1 }, (0.0, 0.1));
    let status = bench.arg("--preload").stdout(Stdio::null()).status();
    assert!(status.expect("the load can be started").success(), "the keys cannot be written");
}

/// Reads the table of a load that has ended.
pub fn seen(output: &Output) -> Seen {
    let table = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "a load failed: {table}");
    let mut rows = table.lines().map(|row| row.split(',').collect::<Vec<_>>());
    let (head, row) = (rows.next().unwrap_or_default(), rows.next().unwrap_or_default());
    let field = |name: &str| -> f64 {
        let at = head.iter().position(|field| *field == name);
        let text = at.and_then(|at| row.get(at)).expect("the table has this field");
        text.parse().expect("the field is a number")
    };
    Seen { throughput: field("per_second"), p50: field("p50_ms"), p99: field("p99_ms") }
}

/// Line of a chart: its name, and the rounds of each number of clients.
pub type Line<'a> = (&'a str, Vec<(usize, Vec<f64>)>);

/// Panel with operations a second by number of clients: medians and spread of the rounds.
pub fn panel(title: &str, lines: Vec<Line<'_>>) -> Panel {
    let point = |(clients, rounds): (usize, Vec<f64>)| {
        Spread::of(rounds).map(|spread| Point::median(clients as f64, spread))
    };
    let lines = lines.into_iter().map(|(name, points)| Series {
        name: name.into(),
        points: points.into_iter().filter_map(point).collect(),
    });
    let lines: Vec<Series> = lines.collect();
    Panel::Lines(LineChart {
        title: title.into(),
        height: 270.0,
        x: Axis::measured("clients", &CLIENTS),
        y: Axis::linear("operations a second", LineChart::highest(&lines), 6.0),
        lines,
        events: Vec::new(),
    })
}
