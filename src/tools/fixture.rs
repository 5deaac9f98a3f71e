//! `nodesync fixture`: a temporary cluster for the tests of an application. The helpers for Python
//! and Node.js in `packaging` drive it through its standard input and output.
//!
//! The system closes that input however the test's process ends, so even a killed test leaves no
//! node behind.

use std::fs::{self, DirBuilder};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, thread};

use clap::value_parser;
use nodesync_client::{Connection, Options, Reply};
use nodesync_node::health::Report;
use serde_json::{Value, json};

use crate::tools::Port;
use crate::tools::exit::{IO, ToolError, VIOLATION};
use crate::tools::process::NodeProcess;

/// Time between two looks at the nodes.
const POLL: Duration = Duration::from_millis(5);
/// Longest time until a node answers, before it is asked again.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// Longest time until the cluster serves after a change. Machines that run tests are often busy.
const READY_MAX: Duration = Duration::from_secs(60);

/// The request that ends the cluster.
const STOP: &str = "stop";

const ABOUT: &str = "\
Prints a line of JSON once the cluster serves, and one after each request on standard input: \
`kill leader`, `kill PORT` or `start PORT`. The request `stop`, the end of the input or a signal \
ends the nodes and deletes their data.

Exit codes: 0 stopped; 1 the cluster did not start; 2 usage; 74 I/O";

/// Set by a signal, so that it also ends a wait for the nodes.
static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// The flags of `nodesync fixture`.
#[derive(Debug, clap::Args)]
#[command(after_help = ABOUT)]
pub struct FixtureArgs {
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = value_parser!(u8).range(1..=9))]
    nodes: u8,

    /// Password of the nodes
    // Not `NODESYNC_REQUIREPASS`: a shell may have that one for a real cluster.
    #[arg(long, value_name = "PASSWORD", env = "NODESYNC_FIXTURE_PASSWORD")]
    #[arg(hide_env_values = true)]
    requirepass: Option<String>,

    /// Further flags for each node
    #[arg(last = true, value_name = "NODE FLAGS")]
    flags: Vec<String>,
}

/// Runs the tool. Returns the exit code of the process.
pub fn run(args: &FixtureArgs) -> Result<u8, ToolError> {
    let (sender, requests) = crossbeam_channel::unbounded::<String>();
    let at_signal = sender.clone();
    ctrlc::set_handler(move || {
        IS_INTERRUPTED.store(true, Ordering::Relaxed);
        let _ = at_signal.send(STOP.into());
    })
    .map_err(|error| (IO, format!("cannot handle signals: {error}")))?;
    thread::spawn(move || {
        for line in io::stdin().lines().map_while(Result::ok).chain([STOP.to_owned()]) {
            let _ = sender.send(line);
        }
    });

    let mut fixture =
        Fixture::start(args).map_err(|error| (IO, format!("cannot start the nodes: {error}")))?;
    let mut reply = fixture.state().map_err(|text| (VIOLATION, text))?;
    loop {
        writeln!(io::stdout(), "{reply}").map_err(|error| (IO, error.to_string()))?;
        let request = requests.recv().expect("the handler of signals keeps a sender");
        if request == STOP {
            return Ok(0);
        }
        reply = fixture.execute(&request).unwrap_or_else(|text| json!({ "error": text }));
    }
}

/// The nodes, by ascending port. Dropping it kills them and removes their files.
struct Fixture {
    nodes: Vec<NodeProcess>,
    dir: PathBuf,
    options: Options,
}

impl Fixture {
    fn start(args: &FixtureArgs) -> io::Result<Fixture> {
        let random = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        let dir = env::temp_dir().join(format!("nodesync-fixture-{random:016x}"));
        DirBuilder::new().mode(0o700).create(&dir)?;
        let password = args.requirepass.as_deref().filter(|password| !password.is_empty());
        let options = Options {
            password: password.map(String::from),
            timeout: ANSWER_MAX,
            ..Options::default()
        };
        let mut fixture = Fixture { nodes: Vec::new(), dir, options };
        let ports = Port::reserve(usize::from(args.nodes))?;
        let numbers: Vec<u16> = ports.iter().map(|port| port.number).collect();
        for port in ports {
            let others = numbers.iter().filter(|other| **other != port.number);
            let peers = others.map(|other| format!("127.0.0.1:{other}")).collect();
            fixture.nodes.push(NodeProcess::new(port, &fixture.dir, peers, &args.flags, password));
        }
        fixture.nodes.iter_mut().try_for_each(NodeProcess::start)?;
        Ok(fixture)
    }

    /// Kills or starts a node. Returns the new state, with that node's port in `node`.
    fn execute(&mut self, request: &str) -> Result<Value, String> {
        let (verb, port) = match request.split_once(' ') {
            Some(("kill", "leader")) => {
                let leader = self.wait_for_leader()?.ok_or("no majority runs, so no node leads")?;
                ("kill", leader.to_string())
            }
            Some((verb @ ("kill" | "start"), port)) => (verb, port.to_owned()),
            _ => return Err("expected `kill leader`, `kill PORT`, `start PORT` or `stop`".into()),
        };
        let node = self.nodes.iter_mut().find(|node| node.port.to_string() == port);
        let node = node.ok_or_else(|| format!("no node has the port {port}"))?;
        let port = node.port;
        let failed = |error: io::Error| format!("cannot {verb} node {port}: {error}");
        // The test may have ended the node itself, with SHUTDOWN.
        node.take_exit_status().map_err(failed)?;
        match verb {
            "kill" if node.is_running() => node.kill().map_err(failed)?,
            "kill" => return Err(format!("node {port} does not run")),
            _ if node.is_running() => return Err(format!("node {port} runs already")),
            _ => node.start().map_err(failed)?,
        }
        let mut state = self.state()?;
        state["node"] = json!(port);
        Ok(state)
    }

    /// Waits until the cluster serves, and describes it.
    fn state(&mut self) -> Result<Value, String> {
        let leader = self.wait_for_leader()?;
        let ports: Vec<u16> = self.nodes.iter().map(|node| node.port).collect();
        let dir = self.dir.display().to_string();
        Ok(json!({ "ports": ports, "running": self.running(), "leader": leader, "dir": dir }))
    }

    fn running(&self) -> Vec<u16> {
        self.nodes.iter().filter(|node| node.is_running()).map(|node| node.port).collect()
    }

    /// Waits until each running node serves. Returns the leader, or `None` without a majority.
    fn wait_for_leader(&mut self) -> Result<Option<u16>, String> {
        let running = self.running();
        // Any other leader would hand over to the highest port in the middle of the test.
        let leader = running.last().copied().filter(|_| running.len() > self.nodes.len() / 2);
        let deadline = Instant::now() + READY_MAX;
        loop {
            for node in &mut self.nodes {
                if let Some(status) = node.take_exit_status().map_err(|error| error.to_string())? {
                    let log = node.last_lines();
                    return Err(format!("node {} has ended with {status}:\n{log}", node.port));
                }
            }
            let unready = running.iter().find_map(|&it| Some((it, self.probe(it, leader).err()?)));
            let Some((port, why)) = unready else { return Ok(leader) };
            // Waiting brings no password.
            let is_denied = why.starts_with("NOAUTH");
            if is_denied || Instant::now() > deadline || IS_INTERRUPTED.load(Ordering::Relaxed) {
                return Err(format!("node {port} is not ready: {why}"));
            }
            thread::sleep(POLL);
        }
    }

    /// Checks that a node answers. With a leader, it must also follow that one and serve a read.
    fn probe(&self, port: u16, leader: Option<u16>) -> Result<(), String> {
        let mut client = Connection::connect(&format!("127.0.0.1:{port}"), &self.options)
            .map_err(|error| error.to_string())?;
        let mut call = |words: &[&str]| match client.call(words) {
            Ok(Reply::Error(text)) => Err(text),
            other => other.map_err(|error| error.to_string()),
        };
        let Some(leader) = leader else { return call(&["PING"]).map(drop) };
        let Reply::Bulk(info) = call(&["INFO", "raft"])? else {
            return Err("its reply to INFO is no string".into());
        };
        let report = Report::parse(&String::from_utf8_lossy(&info));
        if report.number("raft_leader_id") != Some(u64::from(leader)) {
            return Err(format!("it does not follow node {leader}"));
        }
        call(&["EXISTS", "ready"]).map(drop)
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        // A running node would create files again.
        self.nodes.clear();
        let _ = fs::remove_dir_all(&self.dir);
    }
}
