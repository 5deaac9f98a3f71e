//! Clusters of three real processes that differ only in the front end of the measured node: the one
//! with the highest port, which leads.

use std::env;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use crate::common::client::request;
use crate::common::cluster::{Cluster, Node};
use crate::common::{Port, SOON, eventually};
use crate::process::resident_kib;
use crate::{sweep, twin};

/// Way in which a node waits for its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Front {
    /// `--io threads`
    Threads,
    /// `--io poll`
    Poll,
    /// The async twin, whose tasks ask the core by themselves
    PlainTokio,
    /// The async twin with a task that batches
    BatchingTokio,
}

impl Front {
    /// All front ends, in the order of the tables: each of the node's own beside its async twin.
    pub const ALL: [Front; 4] =
        [Front::Threads, Front::PlainTokio, Front::Poll, Front::BatchingTokio];

    /// Name in the tables.
    pub fn name(self) -> &'static str {
        match self {
            Front::Threads => "threads",
            Front::PlainTokio => "plain tokio",
            Front::Poll => "loops",
            Front::BatchingTokio => "batching tokio",
        }
    }

    fn twin_variant(self) -> Option<&'static str> {
        match self {
            Front::Threads | Front::Poll => None,
            Front::PlainTokio => Some(twin::PLAIN),
            Front::BatchingTokio => Some(twin::BATCHING),
        }
    }
}

/// Cluster whose leader is measured.
pub struct Server {
    /// Front end of the leader.
    pub front: Front,
    cluster: Cluster,
    port: u16,
    _twin: Option<Port>,
}

impl Server {
    /// Starts a cluster, and waits until it is ready. The twin is this program, started again.
    pub fn start(front: Front) -> Server {
        let io = if front == Front::Threads { "threads" } else { "poll" };
        let mut cluster = Cluster::new(3, &["--io", io, "--log-level", "warn"]);
        let twin = front.twin_variant().map(|variant| (variant, Port::take()));
        let (leader, followers) = cluster.nodes.split_last_mut().expect("there are three");
        followers.iter_mut().for_each(Node::start);
        match &twin {
            None => leader.start(),
            Some((variant, port)) => {
                let mut again = Command::new(env::current_exe().expect("this program has a path"));
                again.args([*variant, &port.number.to_string()]).args(leader.command().get_args());
                leader.start_by(again);
            }
        }
        cluster.wait_until_ready();
        let leader = &cluster.nodes[2];
        let twin = twin.map(|(_, port)| port);
        let port = twin.as_ref().map_or(leader.port, |port| port.number);
        let listens = || TcpStream::connect(("127.0.0.1", port)).ok();
        eventually("the front end listens", SOON, listens);
        Server { front, cluster, port, _twin: twin }
    }

    /// Address of the measured front end.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Process id of the measured node.
    pub fn pid(&self) -> u32 {
        self.cluster.nodes[2].pid()
    }

    /// Number of entries that the log has got so far.
    pub fn entries(&self) -> u64 {
        self.cluster.nodes[2].info_number("raft_last_index")
    }

    /// Resident KiB of one connection that was used and is idle. Must be called before any load,
    /// which leaves free memory behind that connections could use again.
    pub fn connection_kib(&self, connections: usize) -> f64 {
        let before = resident_kib(self.pid());
        let mut streams = Vec::new();
        for number in 0..connections {
            let mut stream =
                TcpStream::connect(("127.0.0.1", self.port)).expect("the node listens");
            stream.set_read_timeout(Some(Duration::from_secs(10))).expect("a time-out can be set");
            let key = format!("connection:{number}");
            ask(&mut stream, &["SET", &key, "value"], b"+OK\r\n");
            ask(&mut stream, &["GET", &key], b"$5\r\nvalue\r\n");
            streams.push(stream);
        }
        let after = resident_kib(self.pid());
        after.saturating_sub(before) as f64 / connections as f64
    }

    /// Writes every key once.
    pub fn preload(&self) {
        sweep::preload(&self.address());
    }
}

fn ask(stream: &mut TcpStream, words: &[&str], expected: &[u8]) {
    stream.write_all(&request(words)).expect("the node reads");
    let mut reply = vec![0; expected.len()];
    stream.read_exact(&mut reply).expect("the node answers");
    assert_eq!(reply, expected);
}
