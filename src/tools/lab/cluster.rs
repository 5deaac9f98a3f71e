//! The nodes of a lesson: real processes on 127.0.0.1, with ids that are easy to tell apart.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use nodesync_client::{Connection, Options, Reply};
use nodesync_node::health::Report;
use rustix::process::Signal;

use super::stage::Stage;
use crate::tools::Port;
use crate::tools::exit::{IO, ToolError};
use crate::tools::process::NodeProcess;
use crate::tools::table::{Column, table};

/// Longest wait for an answer. A node refuses what it cannot do long before.
const ANSWER_MAX: Duration = Duration::from_secs(20);
/// Longest wait for the report of a node, which may be frozen.
const REPORT_MAX: Duration = Duration::from_millis(400);

/// The cluster of a lesson: nodes 1, 2 and 3. Dropping it ends the nodes and removes their files.
pub struct Cluster<'a> {
    stage: &'a Stage,
    nodes: Vec<NodeProcess>,
    dir: PathBuf,
}

impl Cluster<'_> {
    /// Starts three nodes, and waits until they serve and the highest of them leads.
    pub fn start(stage: &Stage) -> Result<Cluster<'_>, ToolError> {
        let random = getrandom::u64().map_err(|error| (IO, error.to_string()))?;
        let dir = std::env::temp_dir().join(format!("nodesync-lab-{random:016x}"));
        fs::create_dir(&dir).map_err(|error| (IO, format!("{}: {error}", dir.display())))?;
        let mut cluster = Cluster { stage, nodes: Vec::new(), dir };
        let ports = Port::reserve(3).map_err(|error| (IO, error.to_string()))?;
        let numbers: Vec<(usize, u16)> = (1..).zip(ports.iter().map(|port| port.number)).collect();
        for (id, port) in (1..).zip(ports) {
            let others = numbers.iter().filter(|(other, _)| *other != id);
            let peers = others.map(|(other, port)| format!("{other}=127.0.0.1:{port}")).collect();
            let flags = ["--lab=yes".to_owned(), format!("--id={id}")];
            cluster.nodes.push(NodeProcess::new(port, &cluster.dir, peers, &flags, None));
        }
        (1..=3).try_for_each(|id| cluster.start_node(id))?;
        cluster.wait_for_leader(3)?;
        (1..=3).try_for_each(|id| cluster.wait_until_served(id))?;
        let mut text = "Three equal nodes run: 1, 2 and 3.".to_owned();
        if stage.is_interactive() {
            let port = cluster.nodes[0].port;
            text += &format!(" Watch them in a browser: http://127.0.0.1:{port}/");
        }
        stage.scene(&text);
        Ok(cluster)
    }

    fn node(&mut self, id: usize) -> &mut NodeProcess {
        &mut self.nodes[id - 1]
    }

    /// Starts a node without waiting for it.
    pub fn start_node(&mut self, id: usize) -> Result<(), ToolError> {
        self.node(id).start().map_err(|error| (IO, format!("cannot start node {id}: {error}")))
    }

    /// Kills a node as a crash does.
    pub fn kill(&mut self, id: usize) -> Result<(), ToolError> {
        self.node(id).kill().map_err(|error| (IO, format!("cannot kill node {id}: {error}")))
    }

    /// Removes the directory of a node that does not run.
    pub fn wipe(&mut self, id: usize) -> Result<(), ToolError> {
        self.node(id).wipe().map_err(|error| (IO, format!("the disk of node {id}: {error}")))
    }

    /// Freezes a node, or lets it go on.
    pub fn freeze(&mut self, id: usize, is_frozen: bool) -> Result<(), ToolError> {
        let signal = if is_frozen { Signal::STOP } else { Signal::CONT };
        self.node(id).signal(signal).map_err(|error| (IO, format!("node {id}: {error}")))
    }

    /// A connection of a client to a node.
    pub fn connect(&self, id: usize) -> Result<Connection, ToolError> {
        self.dial(id, ANSWER_MAX).map_err(|error| (IO, error))
    }

    fn dial(&self, id: usize, timeout: Duration) -> Result<Connection, String> {
        let options = Options { connect_timeout: timeout, timeout, ..Options::default() };
        let address = format!("127.0.0.1:{}", self.nodes[id - 1].port);
        Connection::connect(&address, &options).map_err(|error| format!("node {id}: {error}"))
    }

    /// Sends a command to a node, and shows it with its answer.
    pub fn ask(&self, id: usize, line: &str) -> Result<Reply, ToolError> {
        let words: Vec<&str> = line.split(' ').collect();
        let mut client = self.connect(id)?;
        let begun = Instant::now();
        let reply = client.call(&words).map_err(|error| (IO, format!("node {id}: {error}")))?;
        let time = millis(begun.elapsed());
        let answer = format!("{}  ({time})", words_of(&reply));
        self.stage.show_answer(&format!("node {id}> {line}"), &answer);
        Ok(reply)
    }

    /// The answer of a node to a question that is not shown.
    fn ask_quietly(&self, id: usize, words: &[&str]) -> Result<Reply, String> {
        let mut client = self.dial(id, REPORT_MAX)?;
        client.call(words).map_err(|error| format!("node {id}: {error}"))
    }

    /// The state of a node, in its own words.
    pub fn report(&self, id: usize) -> Result<Report, String> {
        match self.ask_quietly(id, &["INFO", "raft", "eventual"])? {
            Reply::Bulk(text) => Ok(Report::parse(&String::from_utf8_lossy(&text))),
            other => Err(format!("node {id} says {}", words_of(&other))),
        }
    }

    /// Waits until a node serves strong writes.
    pub fn wait_until_served(&self, id: usize) -> Result<(), ToolError> {
        self.stage.until(|| match self.ask_quietly(id, &["SET", "ready", "yes"])? {
            reply if reply.is_ok() => Ok(()),
            other => Err(format!("node {id} says {}", words_of(&other))),
        })
    }

    /// Waits until no majority is alive, as far as this node knows.
    pub fn wait_until_alone(&self, id: usize) -> Result<(), ToolError> {
        self.stage.until(|| match self.report(id)?.text("raft_quorum_alive") {
            "no" => Ok(()),
            _ => Err(format!("node {id} still counts on a majority")),
        })
    }

    /// Waits until a strong read of this key finds this value.
    pub fn wait_for_value(&self, key: &str, value: &str) -> Result<(), ToolError> {
        self.stage.until(|| match self.ask_quietly(1, &["GET", key])? {
            Reply::Bulk(found) if found == value.as_bytes() => Ok(()),
            other => Err(format!("{key} is {}", words_of(&other))),
        })
    }

    /// Waits until all running nodes follow this one. Returns its term.
    pub fn wait_for_leader(&self, leader: u64) -> Result<u64, ToolError> {
        let running = (1..=3).filter(|id| self.nodes[id - 1].is_running());
        self.wait_for_leader_of(&running.collect::<Vec<_>>(), leader)
    }

    /// Waits until these nodes follow this one. Returns its term.
    pub fn wait_for_leader_of(&self, ids: &[usize], leader: u64) -> Result<u64, ToolError> {
        self.stage.until(|| {
            let mut terms = Vec::new();
            for &id in ids {
                let report = self.report(id)?;
                if report.number("raft_leader_id") != Some(leader) {
                    return Err(format!("node {id} does not follow node {leader}"));
                }
                terms.extend(report.number("raft_current_term"));
            }
            let is_one = terms.windows(2).all(|pair| pair[0] == pair[1]);
            let term = terms.first().copied().filter(|_| is_one);
            term.ok_or_else(|| format!("the nodes are in different terms: {terms:?}"))
        })
    }

    /// Shows the nodes in a table.
    pub fn show_nodes(&self) {
        let columns = [
            Column::Right("node"),
            Column::Left("role"),
            Column::Right("leader"),
            Column::Right("term"),
            Column::Right("log ends at"),
            Column::Right("committed"),
        ];
        let fields = [
            "raft_role",
            "raft_leader_id",
            "raft_current_term",
            "raft_last_index",
            "raft_commit_index",
        ];
        let row = |id: usize| {
            let report = self.report(id);
            let fields = fields.iter().map(|field| match &report {
                Ok(report) => report.text(field).to_owned(),
                Err(_) if *field == "raft_role" => "no answer".into(),
                Err(_) => "-".into(),
            });
            [id.to_string()].into_iter().chain(fields).collect()
        };
        let rows: Vec<Vec<String>> = (1..=3).map(row).collect();
        self.stage.show(&format!("\n{}", table(&columns, &rows)));
    }

    /// The lines of a node's log that have one of these words.
    pub fn log(&self, id: usize, words: &[&str]) -> String {
        let log = self.nodes[id - 1].log();
        let lines = log.lines().filter(|line| words.iter().any(|word| line.contains(word)));
        lines.map(|line| format!("{line}\n")).collect()
    }
}

impl Drop for Cluster<'_> {
    fn drop(&mut self) {
        // Kills them.
        self.nodes.clear();
        if let Err(error) = fs::remove_dir_all(&self.dir) {
            eprintln!("nodesync lab: {} stays: {error}", self.dir.display());
        }
    }
}

/// A reply as a line.
pub fn words_of(reply: &Reply) -> String {
    match reply {
        Reply::Simple(text) | Reply::Error(text) => text.clone(),
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(bytes) => format!("\"{}\"", String::from_utf8_lossy(bytes)),
        Reply::Nil => "(no value)".into(),
        other => format!("{other:?}"),
    }
}

/// A time in milliseconds.
pub fn millis(time: Duration) -> String {
    format!("{:.1} ms", time.as_secs_f64() * 1000.0)
}
