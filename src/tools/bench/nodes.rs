//! The measured nodes: a live or a temporary cluster, its leader, and the preload of its keys.

use std::fs;
use std::net::ToSocketAddrs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use nodesync_base::rng::Rng;
use nodesync_client::{Connection, Error, Options, Reply, host_of};

use crate::tools::Port;
use crate::tools::bench::args::{BenchPlan, To};
use crate::tools::bench::command::{CommandTemplate, Piece};
use crate::tools::bench::connection::NodeAddress;
use crate::tools::bench::keys::KeyNames;
use crate::tools::bench::leftovers::Leftovers;
use crate::tools::bench::request::{Numbers, RequestTemplate};
use crate::tools::bench::scan::WireProtocol;
use crate::tools::exit::{IO, ToolError, USAGE};
use crate::tools::process::{self, NodeProcess};
use crate::tools::status::{ClusterView, Member, ask, ping};
use crate::tools::watch::Watch;

/// Longest time until a new cluster, or one with a killed node, serves at all nodes.
const READY_LIMIT: Duration = Duration::from_secs(60);
/// Longest time for an orderly stop.
const STOP_LIMIT: Duration = Duration::from_secs(30);
/// A wait that lasts longer says what for.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// Longest time for the answer of a node that is asked for the leader.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// Time between two attempts.
const RETRY: Duration = Duration::from_millis(20);
/// Most keys of one MSET, and bytes of requests sent at once.
const PRELOAD_KEYS: usize = 100;
const PRELOAD_BYTES: usize = 1 << 20;

/// The nodes, by their places in a list.
#[derive(Debug)]
pub struct Nodes {
    /// Their names, `HOST:PORT`.
    pub names: Vec<String>,
    /// Their addresses.
    pub addresses: Vec<NodeAddress>,
    /// The number of those that the user has named; the leader may stand behind them.
    named: usize,
    /// The keys that were written so far.
    pub leftovers: Leftovers,
    login: Options,
    spawned: Option<(Vec<NodeProcess>, PathBuf)>,
}

impl Nodes {
    /// The nodes of the plan, ready to serve.
    pub fn new(plan: &BenchPlan, watch: &Watch) -> Result<Nodes, ToolError> {
        let nodes = match plan.spawn {
            Some(count) => Nodes::spawn(plan, count, watch)?,
            None => Nodes::live(plan)?,
        };
        let follows = |leader| !nodes.targets(To::Follower, leader, None).is_empty();
        if plan.to == To::Follower && !nodes.leader().is_none_or(follows) {
            return Err((USAGE, "--to follower needs a node that does not lead".into()));
        }
        Ok(nodes)
    }

    /// A live cluster. Prints and leaves out nodes that do not answer.
    fn live(plan: &BenchPlan) -> Result<Nodes, ToolError> {
        let mut nodes = Nodes {
            names: Vec::new(),
            addresses: Vec::new(),
            named: 0,
            leftovers: Leftovers::default(),
            login: plan.options.clone(),
            spawned: None,
        };
        for name in &plan.peers {
            if let Err(error) = nodes.add(name) {
                eprintln!("nodesync bench: cannot talk to {name}: {error}");
            }
        }
        nodes.named = nodes.names.len();
        if nodes.names.is_empty() {
            return Err((IO, "no node to measure; `--spawn 3` starts some".into()));
        }
        nodes.find_leader()?;
        Ok(nodes)
    }

    /// Adds a node that answers.
    fn add(&mut self, name: &str) -> Result<(), String> {
        let mut found = name.to_socket_addrs().map_err(|error| error.to_string())?;
        let socket = found.next().ok_or("no such host")?;
        self.ping(name)?;
        self.names.push(name.into());
        let tls = self.login.tls.clone().map(|config| (config, host_of(name).to_owned()));
        self.addresses.push(NodeAddress { socket, tls });
        Ok(())
    }

    /// Adds the leader, if the user has only named nodes that follow it.
    fn find_leader(&mut self) -> Result<(), ToolError> {
        if self.leader().is_some() {
            return Ok(());
        }
        let view = ClusterView::new(&ask(&self.names, &self.options(ANSWER_MAX), &[]));
        let leads = |member: &&Member| Some(member.id) == view.leader;
        // Without a leader there is an election, or a server that is no node.
        let Some(leader) = view.members.iter().find(leads) else { return Ok(()) };
        self.add(&leader.address).map_err(|error| {
            let address = &leader.address;
            (IO, format!("{address} leads, and cannot be reached from here: {error}"))
        })
    }

    fn spawn(plan: &BenchPlan, count: usize, watch: &Watch) -> Result<Nodes, ToolError> {
        let dir = plan.dir.clone();
        let trouble = |error: std::io::Error| (IO, format!("{}: {error}", plan.dir.display()));
        fs::create_dir_all(&dir).map_err(trouble)?;
        let ports = Port::reserve(count).map_err(trouble)?;
        let numbers: Vec<u16> = ports.iter().map(|port| port.number).collect();
        let mut members = Vec::new();
        for port in ports {
            let others = numbers.iter().filter(|number| **number != port.number);
            let peers = others.map(|number| format!("127.0.0.1:{number}")).collect();
            let password = plan.options.password.as_deref();
            members.push(NodeProcess::new(port, &dir, peers, &plan.node_args, password));
        }
        let local = |port: &u16| NodeAddress { socket: ([127, 0, 0, 1], *port).into(), tls: None };
        let mut nodes = Nodes {
            names: numbers.iter().map(|port| format!("127.0.0.1:{port}")).collect(),
            addresses: numbers.iter().map(local).collect(),
            named: numbers.len(),
            leftovers: Leftovers::default(),
            login: plan.options.clone(),
            spawned: Some((members, dir)),
        };
        nodes.heal(watch)?;
        Ok(nodes)
    }

    fn options(&self, timeout: Duration) -> Options {
        Options { connect_timeout: timeout, timeout, ..self.login.clone() }
    }

    fn ping(&self, name: &str) -> Result<(), String> {
        ping(name, &self.options(Duration::from_secs(2))).map_err(|error| error.to_string())
    }

    /// The node that claims to lead, if any. Of servers without Raft (Redis) it is the primary.
    pub fn leader(&self) -> Option<usize> {
        let options = self.options(Duration::from_millis(200));
        self.names.iter().position(|name| {
            let info = |section| -> Result<String, Error> {
                match Connection::connect(name, &options)?.call(&["INFO", section])? {
                    Reply::Bulk(info) => Ok(String::from_utf8_lossy(&info).into_owned()),
                    _ => Ok(String::new()),
                }
            };
            let says = |info: &str, wanted: &str| info.lines().any(|line| line == wanted);
            match info("raft") {
                Ok(raft) if raft.trim().is_empty() => {
                    info("replication").is_ok_and(|info| says(&info, "role:master"))
                }
                Ok(raft) => says(&raft, "raft_role:leader"),
                Err(_) => false,
            }
        })
    }

    /// Waits until a node leads.
    pub fn wait_for_leader(&self, watch: &Watch) -> Result<usize, ToolError> {
        self.within(watch, || self.leader().ok_or("no node leads".into()))
    }

    fn within<T>(
        &self,
        watch: &Watch,
        mut attempt: impl FnMut() -> Result<T, String>,
    ) -> Result<T, ToolError> {
        let (started, mut is_told) = (Instant::now(), false);
        loop {
            match attempt() {
                Ok(done) => return Ok(done),
                Err(error) if !is_told && started.elapsed() > SILENCE_MAX => {
                    watch.print(&format!("waiting until the cluster is ready: {error}"));
                    is_told = true;
                }
                Err(error) if started.elapsed() > READY_LIMIT || watch.must_stop() => {
                    return Err((IO, format!("the cluster is not ready: {error}")));
                }
                Err(_) => std::thread::sleep(RETRY),
            }
        }
    }

    /// The nodes that clients may connect to while `leader` leads.
    pub fn targets(&self, to: To, leader: usize, killed: Option<usize>) -> Vec<usize> {
        let alive = (0..self.names.len()).filter(|node| Some(*node) != killed);
        alive
            .filter(|node| match to {
                To::Leader => *node == leader,
                To::Follower => *node != leader && *node < self.named,
                To::All => *node < self.named,
            })
            .collect()
    }

    /// Kills a node of a temporary cluster.
    pub fn kill(&mut self, node: usize) -> Result<(), ToolError> {
        let Some((members, _)) = &mut self.spawned else { return Ok(()) };
        members[node].kill().map_err(|error| (IO, format!("cannot kill a node: {error}")))
    }

    /// Starts the killed nodes of a temporary cluster again, without waiting for them.
    pub fn start(&mut self) -> Result<(), ToolError> {
        let Some((members, _)) = &mut self.spawned else { return Ok(()) };
        let mut killed = members.iter_mut().filter(|node| !node.is_running());
        let started = killed.try_for_each(NodeProcess::start);
        started.map_err(|error| (IO, format!("cannot start a node: {error}")))
    }

    /// Starts the killed nodes of a temporary cluster again. Waits until all nodes take writes and
    /// the one with the highest port leads, to which the leadership returns in the end.
    pub fn heal(&mut self, watch: &Watch) -> Result<(), ToolError> {
        self.start()?;
        let Some((members, _)) = &self.spawned else { return Ok(()) };
        let leads = i64::from(members.last().map_or(0, |node| node.port));
        let ready = self.within(watch, || self.all_follow(leads));
        ready.map_err(|(code, text)| {
            let nodes = self.spawned.iter().flat_map(|(members, _)| members);
            let logs: String =
                nodes.map(|node| format!("\nnode {}:\n{}", node.port, node.last_lines())).collect();
            (code, text + &logs)
        })
    }

    fn all_follow(&self, leads: i64) -> Result<(), String> {
        let options = self.options(Duration::from_secs(2));
        for name in &self.names {
            let trouble = |error: Error| format!("{name}: {error}");
            let mut client = Connection::connect(name, &options).map_err(trouble)?;
            let leader = client.call(&["LEADER"]).map_err(trouble)?;
            // A cluster that is just being founded takes strings only.
            let push = client.call(&["LPUSH", "ready", "1"]).map_err(trouble)?;
            if leader != Reply::Integer(leads) || push.error().is_some() {
                return Err(format!("{name}: leader {leader:?}, LPUSH {push:?}"));
            }
        }
        Ok(())
    }

    /// Writes every key once, by this command.
    pub fn preload(
        &mut self,
        plan: &BenchPlan,
        command: &CommandTemplate,
        watch: &mut Watch,
    ) -> Result<(), ToolError> {
        let leader = self.wait_for_leader(watch)?;
        watch.begin_to_count(plan.keys, "keys");
        let trouble = |error: String| (IO, format!("preload: {error}"));
        let options = self.options(Duration::from_secs(60));
        let mut client = Connection::connect(&self.names[leader], &options)
            .and_then(|client| client.select(plan.database))
            .map_err(|error| trouble(error.to_string()))?;
        // MSET writes the same keys faster. Large values have a request each.
        let most = (PRELOAD_BYTES / plan.size).clamp(1, PRELOAD_KEYS);
        let is_set = *command == CommandTemplate::set();
        let many = if is_set { CommandTemplate::mset(most) } else { command.clone() };
        let [many, one] = [&many, command].map(|command| {
            let request = RequestTemplate::new(WireProtocol::Resp, command, plan.size);
            (request, command.count(&Piece::Key) as u64)
        });
        let mut numbers = Numbers { rng: Rng::new(plan.seed), next: 0, step: 1 };
        let (names, mut next, mut bytes) = (KeyNames::new(plan.seed), 0, Vec::new());
        while next < plan.keys && !watch.must_stop() {
            bytes.clear();
            let mut requests = 0;
            while next < plan.keys && (requests == 0 || bytes.len() < PRELOAD_BYTES) {
                let (request, keys) = if next + many.1 <= plan.keys { &many } else { &one };
                let mut numbered = (next..next + keys).map(|key| names.name(key % plan.keys));
                let key = || numbered.next().expect("a request has as many keys as its command");
                request.put(key, &mut numbers, &mut bytes);
                (next, requests) = (next + keys, requests + 1);
            }
            self.leftovers.preloaded = next.min(plan.keys);
            client.send(&bytes).map_err(|error| trouble(error.to_string()))?;
            for _ in 0..requests {
                let reply = client.receive().map_err(|error| trouble(error.to_string()))?;
                if let Some(error) = reply.error() {
                    return Err(trouble(error.into()));
                }
            }
            watch.show_at(next, "written".into());
        }
        // Replicas that still copy these keys would hold up the first writes of the load.
        if let Some(replicas) = plan.wait {
            let copied = client.call(&["WAIT", &replicas.to_string(), "0"]);
            copied.map_err(|error| trouble(error.to_string()))?;
        }
        Ok(())
    }

    /// Removes the keys of the run from a live cluster, unless the plan keeps them. An error says
    /// what stays there.
    pub fn remove_keys(&self, plan: &BenchPlan, watch: &mut Watch) -> Option<String> {
        if self.spawned.is_some() || plan.keep || self.leftovers.is_empty() {
            return None;
        }
        let removed = self.wait_for_leader(watch).map_err(|(_, text)| text).and_then(|leader| {
            let options = self.options(Duration::from_secs(60));
            let client = Connection::connect(&self.names[leader], &options);
            let client = client.and_then(|client| client.select(plan.database));
            let mut client = client.map_err(|error| error.to_string())?;
            self.leftovers.remove(plan, &mut client, watch)
        });
        let prefix = KeyNames::new(plan.seed).prefix();
        removed.err().map(|why| format!("keys {prefix}* were not all removed: {why}"))
    }

    /// Stops the throw-away cluster, and removes all that it has written. What is wrong with how
    /// its nodes end.
    pub fn finish(mut self) -> Result<Vec<String>, ToolError> {
        let Some((mut members, dir)) = self.spawned.take() else { return Ok(Vec::new()) };
        let trouble = |error: std::io::Error| (IO, format!("{}: {error}", dir.display()));
        members.retain(NodeProcess::is_running);
        let complaints = process::stop(&mut members, STOP_LIMIT).map_err(trouble)?;
        drop(members);
        fs::remove_dir_all(&dir).map_err(trouble)?;
        Ok(complaints)
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        // After a failure: the processes end first.
        if let Some((members, dir)) = self.spawned.take() {
            drop(members);
            let _ = fs::remove_dir_all(dir);
        }
    }
}
