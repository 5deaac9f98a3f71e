//! Clusters of real processes on this machine. A test starts, kills, pauses and stops the nodes;
//! each has a directory of its own, and a log that a failing test prints.

use std::fs::{self, File, OpenOptions};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use nodesync::tools::signal_child;
use rustix::process::Signal;
use tempfile::TempDir;

use super::client::{Line, Reply, Resp};
use super::{Port, SOON, binary, eventually, is_forced_cold};

/// Number of log lines that a failing test prints for each node.
const LOG_LINES_SHOWN: usize = 80;

/// Member of a cluster: its port and directory, and its process while it runs.
#[derive(Debug)]
pub struct Node {
    /// Port, which is also the node's id.
    pub port: u16,
    /// Data directory.
    pub dir: PathBuf,
    /// Password of the node, with which clients made here authenticate.
    pub password: Option<String>,
    /// Further flags of its command line, behind port, peers and directory.
    pub flags: Vec<String>,
    /// Further variables of its environment.
    pub env: Vec<(&'static str, String)>,
    /// Host by which its command line names the peers.
    pub peer_host: String,
    peers: Vec<u16>,
    log: PathBuf,
    child: Option<Child>,
    _port: Port,
}

impl Node {
    /// Command that starts the node.
    pub fn command(&self) -> Command {
        let mut command = Command::new(binary());
        command.arg(self.port.to_string());
        command.args(self.peers.iter().map(|peer| format!("{}:{peer}", self.peer_host)));
        command.arg("--dir").arg(&self.dir).args(&self.flags).envs(self.env.clone());
        if let Some(password) = &self.password {
            command.args(["--requirepass", password]);
        }
        command
    }

    /// Starts the node without its peers from now on.
    pub fn forget_peers(&mut self) {
        self.peers.clear();
    }

    /// Starts the node with these members as its peers from now on. The list may have the node.
    pub fn name_peers(&mut self, members: &[u16]) {
        self.peers = members.iter().copied().filter(|peer| *peer != self.port).collect();
    }

    /// Has the node join the cluster of another one at its next start, with a new directory.
    pub fn join(&mut self, port: u16) {
        self.peers.clear();
        self.flags.push(format!("--join=127.0.0.1:{port}"));
    }

    /// Starts the node without waiting until it serves.
    pub fn start(&mut self) {
        let command = self.command();
        self.start_by(command);
    }

    /// Starts the node with another command, which becomes its process.
    pub fn start_by(&mut self, command: Command) {
        let log = OpenOptions::new().create(true).append(true).open(&self.log).unwrap();
        self.start_with_log(command, log.into());
    }

    /// Starts the node with another command, and its standard error somewhere else than in a file.
    pub fn start_with_log(&mut self, mut command: Command, log: Stdio) {
        assert!(self.child.is_none(), "{} runs already", self.port);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        self.child = Some(command.spawn().unwrap());
    }

    /// Kills the process without warning, as `kill -9` does.
    pub fn kill(&mut self) {
        let mut child = self.child.take().expect("the node runs");
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Sends a signal to the process. After SIGSTOP, waits until all its threads stand still.
    pub fn signal(&self, signal: Signal) {
        signal_child(self.child.as_ref().expect("the node runs"), signal).unwrap();
    }

    /// Process id.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("the node runs").id()
    }

    /// The most resident memory since the start, in bytes. 0 where the system does not report it.
    pub fn peak_resident_bytes(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid()));
        let status = status.unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        line.map_or(0, |line| line.trim_end_matches("kB").trim().parse::<u64>().unwrap() << 10)
    }

    /// True while the process runs.
    pub fn runs(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| child.try_wait().unwrap().is_none())
    }

    /// Waits until the process has ended.
    #[track_caller]
    pub fn wait(&mut self, limit: Duration) -> ExitStatus {
        let mut child = self.child.take().expect("the node runs");
        let port = self.port;
        eventually(&format!("node {port} ends"), limit, || child.try_wait().unwrap())
    }

    /// Stops the node with SIGTERM and requires exit code 0.
    #[track_caller]
    pub fn stop(&mut self) {
        self.signal(Signal::TERM);
        let status = self.wait(SOON);
        assert_eq!(status.code(), Some(0), "{}: {}", self.port, self.log());
    }

    /// Opens a RESP client of this node.
    #[track_caller]
    pub fn resp(&self) -> Resp {
        Resp::connect_as(self.port, self.password.as_deref()).unwrap()
    }

    /// A numeric field of its INFO.
    pub fn info_number(&self, field: &str) -> u64 {
        self.resp().info(field).parse().unwrap()
    }

    /// The node's HTTP response for a path, with its head; empty if it gives none.
    pub fn http_response(&self, path: &str) -> String {
        let mut answer = String::new();
        if let Ok(mut stream) = TcpStream::connect(("127.0.0.1", self.port)) {
            let request = format!("GET {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n");
            let sent = stream.write_all(request.as_bytes());
            let _ = sent.and_then(|()| stream.read_to_string(&mut answer));
        }
        answer
    }

    /// The node's answer to `/readyz`; empty if it gives none.
    pub fn readiness(&self) -> String {
        self.http_response("/readyz")
    }

    /// Waits until the node says that it serves every command.
    #[track_caller]
    pub fn wait_until_ready(&self) {
        let is_ready = || self.readiness().starts_with("HTTP/1.1 200 ").then_some(());
        eventually(&format!("{} is ready", self.port), SOON, is_ready);
    }

    /// Opens a client of this node with the line protocol.
    #[track_caller]
    pub fn line(&self) -> Line {
        Line::connect(self.port).unwrap()
    }

    /// Log of this node, over all its starts.
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Leader that this node reports, if it answers and knows one.
    pub fn leader(&self) -> Option<u16> {
        let mut client = Resp::connect_as(self.port, self.password.as_deref()).ok()?;
        client.call(&["LEADER"]).ok()?.number().and_then(|port| port.try_into().ok())
    }

    /// Total size of the files in the data directory, without the fixed placeholder, in bytes.
    pub fn disk_bytes(&self) -> u64 {
        let paths = fs::read_dir(&self.dir).unwrap().map(|file| file.unwrap().path());
        paths.filter(|path| !path.ends_with("placeholder.zeros")).map(|path| bytes_of(&path)).sum()
    }

    /// The reads from the disk that have held up other clients, if the node answers soon.
    fn blocking_cold_reads(&self) -> Option<u64> {
        let mut client = Resp::connect(self.port).ok()?;
        client.stream().set_read_timeout(Some(Duration::from_secs(2))).ok()?;
        let Reply::Bulk(info) = client.call(&["INFO", "tiering"]).ok()? else { return None };
        let mut lines = str::from_utf8(&info).ok()?.lines();
        lines.find_map(|line| line.strip_prefix("blocking_cold_reads:"))?.parse().ok()
    }

    /// Prints the last lines of the log.
    pub fn show_log(&self) {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        let shown = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
        eprintln!("--- log of node {}\n{}", self.port, shown.join("\n"));
    }
}

/// Size of a file; 0 if it was removed meanwhile.
fn bytes_of(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |metadata| metadata.len())
}

impl Drop for Node {
    fn drop(&mut self) {
        let is_checked = is_forced_cold() && self.child.is_some() && !std::thread::panicking();
        let blocking_reads = if is_checked { self.blocking_cold_reads() } else { None };
        if let Some(child) = &mut self.child {
            let _ = child.kill();
            let _ = child.wait();
        }
        if std::thread::panicking() {
            self.show_log();
        }
        assert_eq!(blocking_reads.unwrap_or(0), 0, "blocking cold reads at {}", self.port);
    }
}

/// Cluster of nodes in ascending order of rank; the last one leads while all are healthy.
#[derive(Debug)]
pub struct Cluster {
    /// Members, by ascending port.
    pub nodes: Vec<Node>,
    /// Scratch directory that holds the data directories and the logs.
    pub scratch: TempDir,
}

impl Cluster {
    /// Members with `flags`, not yet started. Every second one serves its clients with threads, the
    /// others with loops, unless the environment or a flag decides.
    pub fn new(size: usize, flags: &[&str]) -> Cluster {
        Cluster::at(Port::take_many(size), flags)
    }

    /// Members as [`Cluster::new`] makes them, at these ascending ports.
    pub fn at(ports: Vec<Port>, flags: &[&str]) -> Cluster {
        let scratch = tempfile::tempdir().unwrap();
        let numbers: Vec<u16> = ports.iter().map(|port| port.number).collect();
        let by_threads =
            |port| numbers.iter().position(|p| *p == port).is_some_and(|at| at % 2 == 1);
        let io = |port| if by_threads(port) { "--io=threads" } else { "--io=poll" };
        let decided = std::env::var_os("NODESYNC_IO").is_some() || flags.contains(&"--io");
        let undecided = !decided;
        let flags_of = |port| {
            let io = undecided.then(|| io(port));
            flags.iter().copied().chain(io).map(ToString::to_string).collect()
        };
        let node = |port: Port| Node {
            port: port.number,
            dir: scratch.path().join(port.number.to_string()),
            password: None,
            flags: flags_of(port.number),
            env: Vec::new(),
            peer_host: "127.0.0.1".into(),
            peers: numbers.iter().copied().filter(|peer| *peer != port.number).collect(),
            log: scratch.path().join(format!("{}.log", port.number)),
            child: None,
            _port: port,
        };
        let nodes = ports.into_iter().map(node).collect();
        Cluster { nodes, scratch }
    }

    /// Nodes of which the first one founds a cluster alone, and the others join it when they start.
    pub fn growing(size: usize, flags: &[&str]) -> Cluster {
        let mut cluster = Cluster::new(size, flags);
        let first = cluster.nodes[0].port;
        cluster.nodes[0].forget_peers();
        cluster.nodes[1..].iter_mut().for_each(|node| node.join(first));
        cluster
    }

    /// Starts a cluster and waits until it is ready.
    pub fn start(size: usize, flags: &[&str]) -> Cluster {
        let mut cluster = Cluster::new(size, flags);
        cluster.start_all();
        cluster.wait_until_ready();
        cluster
    }

    /// The addresses of all members, for clients.
    pub fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| format!("127.0.0.1:{}", node.port)).collect()
    }

    /// Starts all members that are not running.
    pub fn start_all(&mut self) {
        self.nodes.iter_mut().filter(|node| node.child.is_none()).for_each(Node::start);
    }

    /// Waits until all members follow the one with the highest port and serve writes and reads. A
    /// node may answer `LOADING` until it has caught up; any other error from a node that calls
    /// itself ready fails the test.
    #[track_caller]
    pub fn wait_until_ready(&self) {
        let highest = self.nodes.last().expect("a cluster has members").port;
        self.wait_until_led_by(highest);
        for node in &self.nodes {
            // A node knows its leader before it has a quorum's links, the data and the feature
            // level. One that demands TLS gives no answer here, so only a refusal counts.
            let is_ready = || (!node.readiness().starts_with("HTTP/1.1 503 ")).then_some(());
            eventually(&format!("{} is ready", node.port), SOON, is_ready);
            let mut client = node.resp();
            let what = format!("{} takes part", node.port);
            let mut call = |words: &[&str]| match client.call(words).unwrap() {
                Reply::Error(text) if text.starts_with("LOADING ") => None,
                reply => Some(reply),
            };
            // A node that has rejoined may serve a write, and then wait for its users once more.
            eventually(&what, SOON, || {
                assert_eq!(call(&["SET", "ready", "yes"])?, *"OK", "SET on {}", node.port);
                assert_eq!(call(&["GET", "ready"])?, *"yes", "GET on {}", node.port);
                Some(())
            });
        }
    }

    /// Waits until all running members follow `leader`.
    #[track_caller]
    pub fn wait_until_led_by(&self, leader: u16) {
        for node in self.nodes.iter().filter(|node| node.child.is_some()) {
            let what = format!("{} follows {leader}", node.port);
            // A failed transfer is repeated only after ten election timeouts.
            eventually(&what, 2 * SOON, || (node.leader() == Some(leader)).then_some(()));
        }
    }
}

/// Files below `dir` with their contents; empty if `dir` does not exist.
pub fn contents(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let mut files = Vec::new();
    for entry in entries {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(contents(&path));
        } else {
            files.push((path.clone(), fs::read(&path).unwrap()));
        }
    }
    files.sort();
    files
}

/// Runs a command to its end; returns its exit code and its standard error.
#[track_caller]
pub fn run_to_end(mut command: Command, limit: Duration) -> (Option<i32>, String) {
    let scratch = tempfile::NamedTempFile::new().unwrap();
    let errors = File::options().append(true).open(scratch.path()).unwrap();
    let spawned = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(errors).spawn();
    let mut child = KillOnDrop(spawned.unwrap());
    let status = eventually("the command ends", limit, || child.0.try_wait().unwrap());
    (status.code(), fs::read_to_string(scratch.path()).unwrap())
}

/// Process that is killed when the value is dropped.
#[derive(Debug)]
pub struct KillOnDrop(pub Child);

impl KillOnDrop {
    /// Sends a signal to the process. After SIGSTOP, waits until all its threads stand still.
    pub fn signal(&self, signal: Signal) {
        signal_child(&self.0, signal).unwrap();
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A client for commands that move much data in many steps, or wait for other clients that do.
#[track_caller]
pub fn patient_client(node: &Node) -> Resp {
    let client = node.resp();
    client.stream().set_read_timeout(Some(20 * SOON)).unwrap();
    client.stream().set_write_timeout(Some(20 * SOON)).unwrap();
    client
}
