//! A system that runs: its start in an empty directory, its readiness, and the measurement of a
//! case.

use std::collections::BTreeSet;
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nodesync::client::{Connection, Options, Reply};
use nodesync::tools::Port;
use tempfile::TempDir;

use crate::cost::Cost;
use crate::idle::wait_until_idle;
use crate::load::{Case, Generator, Sample};
use crate::processes::{Process, until};
use crate::systems::{Contestant, NODES, System};
use crate::work::{LIMITER, Suite, Work};
use crate::{etcd, redis};

/// Time under load before the measured time.
const WARM_UP: Duration = Duration::from_millis(200);

/// Settings that all runs share.
#[derive(Debug)]
pub struct Setup {
    /// Path of NodeSync's program, which also makes the load.
    pub binary: PathBuf,
    /// Parent of the data directories, on the disk that is measured.
    pub dir: PathBuf,
    /// RedisRaft's shared library, which no distribution packages.
    pub redisraft_module: Option<PathBuf>,
    /// Flags for NodeSync's nodes.
    pub node_args: Vec<String>,
    /// The loads to measure.
    pub suite: Suite,
}

/// The servers of a contestant. Dropping it kills them and removes their files.
pub struct Running {
    servers: Vec<Process>,
    /// The place of the leader among the servers.
    leader: usize,
    load: Load,
    /// The commands that have written the present data, each with the size of its values.
    data: BTreeSet<(String, usize)>,
    /// The length of each server's log when all were ready.
    logged: Vec<usize>,
    _dir: TempDir,
}

/// The way in which servers get their load.
enum Load {
    Resp(Generator),
    /// By gRPC, at the port of the leader.
    Etcd(u16),
}

/// Servers that are ready, the place of their leader, and their load.
type Started = (Vec<Process>, usize, Load);

impl Running {
    /// Writes the data of a case, unless an earlier case has written it. Then waits until the
    /// servers of all contestants are idle.
    pub fn prepare(&mut self, case: Case) -> Result<(), String> {
        // etcd gets its keys when it starts.
        if let (Some(command), Load::Resp(generator)) = (case.work.preload(), &self.load)
            && self.data.insert((command.clone(), case.work.size()))
        {
            generator.preload(case.work, &command)?;
        }
        wait_until_idle()
    }

    /// Measures a prepared case for this time, after a warm-up.
    pub fn measure(&mut self, case: Case, time: Duration) -> Result<Sample, String> {
        // A warm-up would use up the entries of the stream.
        if !Work::ON_STREAMS.contains(&case.work) {
            self.load.run(case, WARM_UP)?;
        }
        let before = Cost::so_far(&self.servers, self.leader)?;
        let sample = self.load.run(case, time)?;
        let cost = Cost::so_far(&self.servers, self.leader)?.since(before, sample.operations);
        self.servers.iter_mut().try_for_each(Process::check)?;
        match (case.work, &self.load) {
            (Work::Xreadgroup, Load::Resp(load)) => {
                check_pending(load, load.entries..=load.entries)?
            }
            // The count of `{count}` and the numbers of the entries may begin one apart.
            (Work::Xack, Load::Resp(load)) => check_pending(load, 0..=1)?,
            _ => {}
        }
        Ok(Sample { cost, ..sample })
    }

    /// NodeSync's log lines since the nodes were ready about elections, and peers that failed.
    pub fn incidents(&self) -> Vec<String> {
        let logs = self.servers.iter().zip(&self.logged);
        let new: String =
            logs.filter_map(|(it, from)| it.log().get(*from..).map(String::from)).collect();
        let is_odd = |line: &&str| line.contains("[ELECTION") || line.contains("[FAILURE");
        new.lines().filter(is_odd).map(String::from).collect()
    }
}

impl Load {
    fn run(&mut self, case: Case, time: Duration) -> Result<Sample, String> {
        match self {
            Load::Resp(generator) => generator.run(case, time),
            Load::Etcd(port) => match (etcd::measure(*port, case, time)?, etcd::leads(*port)?) {
                (sample, true) => Ok(sample),
                (_, false) => Err("the leader changed under load".into()),
            },
        }
    }
}

impl Setup {
    /// Starts the servers of a contestant, and waits until they serve.
    pub fn start(&self, Contestant { system, program }: &Contestant) -> Result<Running, String> {
        let dir = tempfile::Builder::new().prefix("rivals.").tempdir_in(&self.dir);
        let dir = dir.map_err(|error| format!("no directory: {error}"))?;
        let (servers, leader, load) = match system {
            System::Etcd => start_etcd(&program.path, dir.path()),
            System::Strong | System::StrongAtAll | System::Eventual => {
                self.start_nodesync(&program.path, *system, dir.path())
            }
            _ => self.start_redis(&program.path, *system, dir.path()),
        }?;
        let logged = servers.iter().map(|server| server.log().len()).collect();
        Ok(Running { servers, leader, load, data: BTreeSet::new(), logged, _dir: dir })
    }

    fn start_redis(&self, program: &Path, system: System, dir: &Path) -> Result<Started, String> {
        let (processes, port) = match &self.redisraft_module {
            Some(module) if system == System::RedisRaft => redis::start_raft(program, module, dir)?,
            _ => redis::start(program, system, dir)?,
        };
        if self.suite == Suite::Applications {
            ask(port, &["SCRIPT", "LOAD", LIMITER])?;
        }
        // The same promise as that of a majority: a write is answered once two of three have it.
        let wait = (system == System::RedisCopiesAlways).then_some("1");
        Ok((processes, 0, Load::Resp(Generator { wait, ..self.generator(vec![port], "default") })))
    }

    fn start_nodesync(
        &self,
        program: &Path,
        system: System,
        dir: &Path,
    ) -> Result<Started, String> {
        let ports = ports(NODES)?;
        let numbers: Vec<u16> = ports.iter().map(|port| port.number).collect();
        let mut processes = Vec::new();
        for port in &numbers {
            let mut command = Command::new(program);
            command.arg(port.to_string());
            let others = numbers.iter().filter(|other| *other != port);
            command.args(others.map(|other| format!("127.0.0.1:{other}")));
            command.arg("--dir").arg(dir.join(port.to_string())).args(&self.node_args);
            processes.push(Process::start(&format!("node-{port}"), command, dir)?);
        }
        let highest = (0..NODES).max_by_key(|nth| numbers[*nth]).unwrap_or(0);
        let leader = Reply::Integer(numbers[highest].into());
        // A cluster that is just being founded takes strings only.
        let write = match self.suite {
            Suite::Strings => &["SET", "ready", "1"][..],
            Suite::Collections => &["LPUSH", "ready", "1"],
            Suite::Streams => &["XTRIM", "ready", "MAXLEN", "0"],
            Suite::Json => &["JSON.DEL", "ready", "$"],
            Suite::Applications => &["SCRIPT", "LOAD", LIMITER],
        };
        until(&mut processes, || {
            numbers.iter().try_for_each(|port| match ask(*port, &["LEADER"])? {
                reply if reply != leader => Err(format!("LEADER at {port}: {reply:?}")),
                _ => match ask(*port, write)? {
                    reply if reply.error().is_none() => Ok(()),
                    reply => Err(format!("{} at {port}: {reply:?}", write[0])),
                },
            })
        })?;
        let consistency = if system == System::Eventual { "eventual" } else { "strong" };
        let to = if system == System::StrongAtAll { "all" } else { "leader" };
        let generator = Generator { to, ..self.generator(numbers, consistency) };
        Ok((processes, highest, Load::Resp(generator)))
    }

    fn generator(&self, ports: Vec<u16>, consistency: &'static str) -> Generator {
        let binary = self.binary.clone();
        Generator { binary, ports, to: "leader", consistency, wait: None, runs: 0, entries: 0 }
    }
}

/// Checks the number of pending entries in the only stream: a command that finds none is fast.
fn check_pending(load: &Generator, expected: RangeInclusive<u64>) -> Result<(), String> {
    let first = |words: &[&str]| match ask(load.ports[0], words)? {
        Reply::Array(items) if !items.is_empty() => Ok(items[0].clone()),
        reply => Err(format!("{}: {reply:?}", words[0])),
    };
    let Reply::Bulk(key) = first(&["KEYS", "bench:*"])? else { return Err("no stream".into()) };
    match first(&["XPENDING", &String::from_utf8_lossy(&key), "g"])? {
        Reply::Integer(pending) if expected.contains(&pending.unsigned_abs()) => Ok(()),
        pending => Err(format!("{pending:?} entries are pending, not {expected:?}")),
    }
}

fn start_etcd(program: &Path, dir: &Path) -> Result<Started, String> {
    let (clients, peers) = (ports(NODES)?, ports(NODES)?);
    let url = |port: &Port| format!("http://127.0.0.1:{}", port.number);
    let members: Vec<String> =
        peers.iter().enumerate().map(|(nth, peer)| format!("n{nth}={}", url(peer))).collect();
    let mut processes = Vec::new();
    for (nth, (client, peer)) in clients.iter().zip(&peers).enumerate() {
        let name = format!("n{nth}");
        let mut command = Command::new(program);
        command.args(["--name", &name, "--initial-cluster", &members.join(",")]);
        command.args(["--initial-cluster-state", "new", "--initial-cluster-token", "rivals"]);
        command.args(["--listen-client-urls", &url(client)]);
        command.args(["--advertise-client-urls", &url(client)]);
        command.args(["--listen-peer-urls", &url(peer)]);
        command.args(["--initial-advertise-peer-urls", &url(peer)]);
        command.arg("--data-dir").arg(dir.join(&name));
        processes.push(Process::start(&format!("etcd-{name}"), command, dir)?);
    }
    // All nodes must answer: one that is still starting takes time from the others.
    let leader = until(&mut processes, || {
        let leads: Result<Vec<_>, _> = clients.iter().map(|it| etcd::leads(it.number)).collect();
        leads?.iter().position(|leads| *leads).ok_or_else(|| "no node leads".into())
    })?;
    etcd::preload(clients[leader].number)?;
    Ok((processes, leader, Load::Etcd(clients[leader].number)))
}

/// Reserves free ports.
pub fn ports(count: usize) -> Result<Vec<Port>, String> {
    Port::reserve(count).map_err(|error| format!("no port: {error}"))
}

/// Sends one command to a server.
pub fn ask(port: u16, words: &[&str]) -> Result<Reply, String> {
    let client = Connection::connect(&format!("127.0.0.1:{port}"), &Options::default());
    client.and_then(|mut client| client.call(words)).map_err(|error| error.to_string())
}

/// Creates the directory for data, if it does not exist.
pub fn make_dir(dir: &Path) -> Result<(), String> {
    fs::create_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))
}
