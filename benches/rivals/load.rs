//! Cases of load, and the load generators for the systems that speak RESP, the same for all of
//! them: `nodesync bench`, and `bullmq_jobs.js` for the job queue.

use std::cmp::Reverse;
use std::fmt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, UNIX_EPOCH};

use crate::cost::Cost;
use crate::processes::remove_settings;
use crate::work::Work;

/// The root of the repository.
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Kind of load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Case {
    /// Command that they send.
    pub work: Work,
    /// Number of clients, each of which waits for its answers before it goes on.
    pub clients: usize,
    /// Requests that a client sends at once.
    pub pipeline: usize,
    /// Number of connections that the clients share, where the protocol allows it; otherwise one
    /// for each client.
    pub connections: usize,
}

impl Case {
    /// This command, sent by this number of clients.
    pub const fn new(work: Work, clients: usize) -> Case {
        Case { work, clients, pipeline: 1, connections: clients }
    }

    /// Writes by this number of clients.
    pub const fn set(clients: usize) -> Case {
        Case::new(Work::Set, clients)
    }

    /// Reads by this number of clients.
    pub const fn get(clients: usize) -> Case {
        Case::new(Work::Get, clients)
    }

    /// Same case, with this number of requests at once.
    pub const fn pipeline(self, pipeline: usize) -> Case {
        Case { pipeline, ..self }
    }

    /// Same case, over this number of connections.
    pub const fn over(self, connections: usize) -> Case {
        Case { connections, ..self }
    }
}

impl fmt::Display for Case {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = if self.clients == 1 { "" } else { "s" };
        write!(out, "{}, {} client{plural}", self.work, self.clients)?;
        if self.pipeline > 1 {
            write!(out, ", pipeline {}", self.pipeline)?;
        }
        if self.connections != self.clients {
            write!(out, " over {} connections", self.connections)?;
        }
        Ok(())
    }
}

/// Figures of one run of a case.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sample {
    /// Number of answers.
    pub operations: f64,
    /// Answers a second.
    pub per_second: f64,
    /// Median latency, in milliseconds.
    pub p50: f64,
    /// 99th percentile of the latency, in milliseconds.
    pub p99: f64,
    /// Processor time of an operation; whoever knows the servers fills it in.
    pub cost: Cost,
}

/// Load generator `nodesync bench`, with the nodes that it loads.
#[derive(Debug)]
pub struct Generator {
    /// Path of the program.
    pub binary: PathBuf,
    /// Ports of the nodes.
    pub ports: Vec<u16>,
    /// The nodes that clients connect to: leader or all.
    pub to: &'static str,
    /// Consistency of the sessions: strong, eventual, or the server's default.
    pub consistency: &'static str,
    /// Number of replicas that must have a write before it counts as answered.
    pub wait: Option<&'static str>,
    /// Number of runs so far.
    pub runs: u64,
    /// Number of entries that XADD has added to the stream.
    pub entries: u64,
}

impl Generator {
    /// Writes each key of a load by this command.
    pub fn preload(&self, work: Work, write: &str) -> Result<(), String> {
        let (keys, _) = work.flags(0);
        let mut command = Command::new(&self.binary);
        command.arg("bench").args(keys).args(["--size", &work.size().to_string()]);
        // `nodesync bench` always measures a load, so it gets one that changes nothing.
        command.args(["--preload", write, "--command", "EXISTS {key}", "--requests", "1"]);
        self.run_bench(command).map(drop)
    }

    /// Runs a case for at least this time. A consumer of the stream runs once for each entry.
    pub fn run(&mut self, case: Case, time: Duration) -> Result<Sample, String> {
        if case.work == Work::Job {
            return self.run_jobs(case, time);
        }
        self.runs += 1;
        let (keys, requests) = case.work.flags(self.runs);
        let mut command = Command::new(&self.binary);
        command.arg("bench").args(keys).args(requests).arg("--one-by-one");
        let length = match case.work {
            Work::Xreadgroup | Work::Xack => ("--requests", self.entries as f64),
            // XACK is faster than XADD, and must not run out of entries before its time is over.
            Work::Xadd => ("--seconds", 1.5 * time.as_secs_f64()),
            _ => ("--seconds", time.as_secs_f64()),
        };
        let numbers = [
            ("--clients", case.clients as f64),
            ("--pipeline", case.pipeline as f64),
            ("--size", case.work.size() as f64),
            length,
        ];
        for (flag, number) in numbers {
            command.args([flag, &number.to_string()]);
        }
        if let Some(replicas) = self.wait.filter(|_| !case.work.reads()) {
            command.args(["--wait", replicas]);
        }
        let sample = self.run_bench(command)?;
        if case.work == Work::Xadd {
            self.entries += sample.operations as u64;
        }
        Ok(sample)
    }

    /// Runs a command line of `nodesync bench` against the nodes.
    fn run_bench(&self, mut command: Command) -> Result<Sample, String> {
        remove_settings(&mut command);
        let peers: Vec<String> =
            self.ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        command.args(["--json", "-", "--warmup", "0", "--peers", &peers.join(",")]);
        // A case finds the keys of an earlier one.
        command.args(["--keep", "--to", self.to, "--consistency", self.consistency]);
        let output = command.stdin(Stdio::null()).output();
        let output = output.map_err(|error| format!("{}: {error}", self.binary.display()))?;
        let text = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr);
            return Err(format!("{} {}{}", output.status, said.trim(), errors(&text)));
        }
        sample(&text).ok_or_else(|| "nothing was measured".into())
    }

    fn run_jobs(&self, case: Case, time: Duration) -> Result<Sample, String> {
        // The node with the highest port leads.
        let mut ports = self.ports.clone();
        ports.sort_unstable_by_key(|port| Reverse(*port));
        ports.truncate(if self.to == "all" { ports.len() } else { 1 });
        let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
        // Each run checks the counts of a queue of its own.
        let queue = format!("jobs{}", UNIX_EPOCH.elapsed().unwrap_or_default().as_micros());
        let mut command = Command::new("node");
        command.env("NODE_PATH", format!("{ROOT}/target/node/node_modules"));
        command.arg(format!("{ROOT}/benches/bullmq_jobs.js")).args([ports.join(","), queue]);
        command.args([case.clients.to_string(), time.as_millis().to_string()]);
        let output = command.stdin(Stdio::null()).output().map_err(|it| format!("node: {it}"))?;
        let text = String::from_utf8_lossy(&output.stdout);
        let figures: Vec<f64> = text.split_whitespace().filter_map(|it| it.parse().ok()).collect();
        let [per_second, p50, p99, operations] = figures[..] else {
            let said = String::from_utf8_lossy(&output.stderr);
            return Err(format!("BullMQ (see .ci/install --libraries): {}", said.trim()));
        };
        Ok(Sample { operations, per_second, p50, p99, cost: Cost::default() })
    }
}

/// Extracts the figures from the JSON of one run.
fn sample(json: &str) -> Option<Sample> {
    let row = json.lines().find(|line| line.contains("\"operation\""))?;
    let number = |name: &str| -> Option<f64> {
        let (_, rest) = row.split_once(&format!("\"{name}\": "))?;
        rest.split([',', '}']).next()?.parse().ok()
    };
    Some(Sample {
        operations: number("requests")?,
        per_second: number("per_second")?,
        p50: number("p50_ms")?,
        p99: number("p99_ms")?,
        cost: Cost::default(),
    })
}

/// Extracts the errors from the JSON of one run.
fn errors(json: &str) -> &str {
    let rest = json.split_once("\"errors\": [").map_or("", |(_, rest)| rest);
    rest.split_once("], \"interval").map_or("", |(errors, _)| errors)
}
