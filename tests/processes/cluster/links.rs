//! Links that are long, or whose packets are lost.
//!
//! TCP sends a lost packet again after a pause that doubles each time, so a connection may stay
//! stuck for long after the network is sound. A new one works.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

use crate::common::cluster::{Cluster, Node};
use crate::common::{SOON, eventually, shared, tool};

/// The longest time without service on a busy machine; about 0.6 s on a quiet one. Without new
/// connections there is none for minutes.
const GAP_MAX: Duration = Duration::from_secs(10);

/// The way to one node, for its peers.
pub struct Way {
    port: u16,
    /// The number of times that all connections got stuck.
    losses: Arc<AtomicU64>,
}

impl Way {
    pub fn to(target: u16, delay: Duration) -> Way {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let way = Way { port: listener.local_addr().unwrap().port(), losses: Arc::default() };
        let losses = Arc::clone(&way.losses);
        std::thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let Ok(far) = TcpStream::connect(("127.0.0.1", target)) else { continue };
                for (from, to) in [(&near, &far), (&far, &near)] {
                    let (from, to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                    let (losses, born) = (Arc::clone(&losses), losses.load(Ordering::SeqCst));
                    std::thread::spawn(move || {
                        copy(from, &delayed(to, delay), || losses.load(Ordering::SeqCst) != born);
                    });
                }
            }
        });
        way
    }

    /// From now on, no byte passes over the present connections, and no end of one.
    fn lose(&self) {
        self.losses.fetch_add(1, Ordering::SeqCst);
    }
}

/// A queue whose bytes are written to the stream `delay` after their arrival. Its end closes it.
fn delayed(mut to: TcpStream, delay: Duration) -> Sender<(Instant, Vec<u8>)> {
    let (sender, queue) = channel::<(Instant, Vec<u8>)>();
    std::thread::spawn(move || {
        let _ = queue.iter().try_for_each(|(arrived, bytes)| {
            std::thread::sleep(delay.saturating_sub(arrived.elapsed()));
            to.write_all(&bytes)
        });
        let _ = to.shutdown(Shutdown::Both);
    });
    sender
}

fn copy(mut from: TcpStream, to: &Sender<(Instant, Vec<u8>)>, is_stuck: impl Fn() -> bool) {
    let mut bytes = [0; 4096];
    loop {
        let len = from.read(&mut bytes).unwrap_or(0);
        if is_stuck() {
            // The other end learns of nothing, as long as this end lives.
            while from.read(&mut bytes).is_ok_and(|len| len > 0) {}
            std::thread::sleep(SOON);
            return;
        }
        if len == 0 || to.send((Instant::now(), bytes[..len].to_vec())).is_err() {
            return;
        }
    }
}

/// The command of a node that reaches its peers over `ways`.
pub fn command(node: &Node, nodes: &[u16], ways: &[Way]) -> Command {
    let direct = node.command();
    let mut command = Command::new(direct.get_program());
    command.args(direct.get_args().map(|word| {
        let word = word.to_str().unwrap();
        let peer = nodes.iter().zip(ways).find(|(id, _)| word == format!("127.0.0.1:{id}"));
        peer.map_or(word.to_owned(), |(id, way)| format!("{id}=127.0.0.1:{}", way.port))
    }));
    command
}

#[test]
fn a_link_without_a_sign_of_life_is_dialled_anew() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &[]);
    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.port).collect();
    let ways: Vec<Way> = ports.iter().map(|port| Way::to(*port, Duration::ZERO)).collect();
    for node in &mut cluster.nodes {
        node.start_by(command(node, &ports, &ways));
    }
    cluster.wait_until_ready();
    // All streams; those to the leader; those to a follower, which hears nothing and is heard.
    for lost in [&ways[..], &ways[2..], &ways[..1]] {
        lost.iter().for_each(Way::lose);
        let started = Instant::now();
        for node in &cluster.nodes {
            let mut client = node.resp();
            eventually("service resumes", SOON, || {
                client.call(&["SET", "k", "v"]).unwrap().is_ok().then_some(())
            });
        }
        let gap = started.elapsed();
        println!("{} of 3 nodes unreachable over old streams: {gap:?}", lost.len());
        assert!(gap < GAP_MAX, "{gap:?}");
        cluster.wait_until_ready();
    }
}

#[test]
fn a_node_at_a_round_trip_of_half_a_second_connects_and_leads_with_a_warning() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &[]);
    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.port).collect();
    let ways: Vec<Way> = ports.iter().map(|it| Way::to(*it, Duration::from_millis(250))).collect();
    for (at, node) in cluster.nodes.iter_mut().enumerate() {
        let distant = if at == 2 { 0..2 } else { 2..3 };
        node.start_by(command(node, &ports[distant.clone()], &ways[distant]));
    }
    cluster.wait_until_ready();
    let status = tool::run(&format!("status --node 127.0.0.1:{}", ports[0])).1;
    assert!(status.contains(&format!("{} leads at a round trip of", ports[2])), "{status}");
    assert!(!status.contains("unreachable"), "{status}");
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    let log = || Some(cluster.nodes[2].log()).filter(|log| log.contains("No majority"));
    assert!(!eventually("the node misses its majority", SOON, log).contains("nodesync recover"));
}
