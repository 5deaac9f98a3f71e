//! A tool sends a command to a node that freezes. The operator kills the tool, and goes on at
//! another node. When the frozen node wakes, that command must decide nothing.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Stdio;
use std::sync::mpsc::{self, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use nodesync::client::{Connection, Options};
use rustix::process::Signal;

use crate::common::client::{Reply, ask, request};
use crate::common::cluster::{Cluster, KillOnDrop, Node};
use crate::common::groups::{ALL, Groups};
use crate::common::tool::{command, run};
use crate::common::{SOON, eventually, shared};
use crate::connections::frozen_majority::{InLease, await_admission, within_a_lease};

/// A request that a proxy has read, and has not passed on.
struct HeldRequest {
    bytes: Vec<u8>,
    to_node: TcpStream,
    /// This thread ends when the node closes the connection.
    replies: JoinHandle<()>,
}

/// Passes the requests of one connection on, up to the first one that has this word.
fn relay(mut tool: TcpStream, port: u16, word: &str, held: &Sender<HeldRequest>) -> io::Result<()> {
    let mut to_node = TcpStream::connect(("127.0.0.1", port))?;
    let (mut from_node, mut to_tool) = (to_node.try_clone()?, tool.try_clone()?);
    let replies = thread::spawn(move || {
        _ = io::copy(&mut from_node, &mut to_tool);
        _ = io::copy(&mut from_node, &mut io::sink());
    });
    let (line, mut buffer) = (format!("\n{word}\r\n"), vec![0; 1 << 16]);
    while let Ok(len @ 1..) = tool.read(&mut buffer) {
        let bytes = buffer[..len].to_vec();
        if bytes.windows(line.len()).any(|it| it == line.as_bytes()) {
            return held.send(HeldRequest { bytes, to_node, replies }).map_err(io::Error::other);
        }
        to_node.write_all(&bytes)?;
    }
    to_node.shutdown(Shutdown::Write)
}

/// A frozen node with the command of a killed tool in its socket.
struct Frozen<'a> {
    node: &'a Node,
    replies: JoinHandle<()>,
}

impl<'a> Frozen<'a> {
    /// Runs a tool at the node, which freezes just before the request with this word.
    fn before(word: &'static str, node: &'a Node, tool: &str) -> Frozen<'a> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let line = format!("{tool} --node {}", listener.local_addr().unwrap());
        let ((sender, requests), port) = (mpsc::channel(), node.port);
        thread::spawn(move || {
            for tool in listener.incoming().map_while(Result::ok) {
                let sender = sender.clone();
                thread::spawn(move || relay(tool, port, word, &sender));
            }
        });
        let tool = KillOnDrop(command(&line).spawn().unwrap());
        let HeldRequest { bytes, mut to_node, replies } = requests.recv_timeout(SOON).unwrap();
        node.signal(Signal::STOP);
        to_node.write_all(&bytes).unwrap();
        drop(tool);
        to_node.shutdown(Shutdown::Write).unwrap();
        Frozen { node, replies }
    }

    /// Wakes the node, and waits until it is done with the tool's connection.
    fn wake(self) {
        self.node.signal(Signal::CONT);
        eventually("it closes the connection", 2 * SOON, || {
            self.replies.is_finished().then_some(())
        });
    }
}

#[track_caller]
fn succeed(tool: &str, node: &Node) {
    let (code, out, err) = run(&format!("{tool} --node {}", node.port));
    assert_eq!(code, Some(0), "{tool}: {out}{err}");
}

/// Waits until the asking client is the node's only one.
#[track_caller]
fn await_no_clients(node: &Node) {
    let mut client = node.resp();
    eventually("all clients have left", 2 * SOON, || {
        (client.info("connected_clients") == "1").then_some(())
    });
}

/// Reads a key after a write at the same node, and so after all that the node has proposed before.
#[track_caller]
fn settled_value(node: &Node, key: &str) -> Reply {
    let mut client = node.resp();
    eventually("it serves", SOON, || ask(&mut client, "SET barrier 1").is_ok().then_some(()));
    ask(&mut client, &format!("GET {key}"))
}

fn cancellable(node: &Node) -> Connection {
    let options = Options { timeout: SOON, ..Options::default() };
    Connection::connect_cancellable(&format!("127.0.0.1:{}", node.port), &options).unwrap()
}

#[test]
fn a_late_removal_spares_a_member_that_has_joined_again() {
    let _shared = shared();
    let mut cluster = Cluster::start(4, &[]);
    let [asked, live, replaced, _] = &mut cluster.nodes[..] else { unreachable!() };
    let replace = format!("member replace {}", replaced.port);
    let frozen = Frozen::before("REMOVE", asked, &replace);
    succeed(&replace, live);
    replaced.wait(SOON);
    fs::remove_dir_all(&replaced.dir).unwrap();
    replaced.join(live.port);
    replaced.start();
    succeed(&format!("member promote {}", replaced.port), live);
    frozen.wake();
    settled_value(asked, "ready");
    assert_eq!(ask(&mut asked.resp(), "MEMBER LIST").items().len(), 4);
}

#[test]
fn a_late_demotion_does_not_undo_a_promotion() {
    let _shared = shared();
    let cluster = Cluster::start(4, &[]);
    let [live, asked, member, _] = &cluster.nodes[..] else { unreachable!() };
    let frozen = Frozen::before("DEMOTE", asked, &format!("member demote {}", member.port));
    // This changes nothing, so no epoch of the members could tell the two commands apart.
    succeed(&format!("member promote {}", member.port), live);
    frozen.wake();
    settled_value(asked, "ready");
    assert_eq!(ask(&mut asked.resp(), "MEMBER LIST").items()[2].items()[1], *"voter");
}

#[test]
fn a_late_order_moves_no_slots_after_a_cancellation() {
    let _shared = shared();
    let groups = Groups::start([1, 1], &[]);
    let frozen = Frozen::before("MOVE", groups.node(2), "slots move 0-99 --to 2");
    succeed("slots cancel", groups.node(1));
    frozen.wake();
    settled_value(groups.node(2), "ready");
    let source = groups.row(1);
    assert!(source.owns(&ALL) && source.moving.is_empty(), "{source:?}");
}

#[test]
fn a_late_cancellation_does_not_end_the_next_move() {
    let _shared = shared();
    let groups = Groups::start([1, 1], &[]);
    let frozen = Frozen::before("CANCEL", groups.node(2), "slots cancel");
    succeed("slots move 0-99 --to 2 --no-wait", groups.node(1));
    frozen.wake();
    groups.wait_until_owned(0..=99, 2);
}

#[test]
fn a_late_import_overwrites_no_newer_value() {
    let _shared = shared();
    // With this limit the long value goes in parts, which a RENAME completes.
    let cluster = Cluster::start(3, &["--max-client-memory=16mb"]);
    let (file, live) = (cluster.scratch.path().join("keys.jsonl"), &cluster.nodes[2]);
    let import = format!("import {}", file.display());
    for (word, len) in [("SET", 1), ("RENAME", 5 << 20)] {
        fs::write(&file, format!("{{\"key\":\"k\",\"value\":\"{}\"}}\n", "o".repeat(len))).unwrap();
        // One of them has loops, and the other one threads.
        for asked in &cluster.nodes[..2] {
            let frozen = Frozen::before(word, asked, &import);
            succeed(&import, live);
            live.resp().set("k", "new");
            frozen.wake();
            assert!(settled_value(asked, "k") == *"new", "{word} at {}", asked.port);
        }
    }
}

fn freeze_a_leader_with_an_import(io: &str) -> InLease {
    // The leader must take the write before it misses its followers, and keep it.
    let flags = ["--io", io, "--election-timeout=2000", "--request-timeout=600000"];
    let mut cluster = Cluster::start(3, &flags);
    let (followers, [leader]) = cluster.nodes.split_at_mut(2) else { unreachable!() };
    let mut import = command(&format!("import --node {} -", leader.port));
    let mut tool = KillOnDrop(import.stdin(Stdio::piped()).spawn().unwrap());
    followers.iter().for_each(|node| node.signal(Signal::STOP));
    let line = format!("{{\"key\":\"k\",\"value\":\"{}\"}}\n", "o".repeat(10_000));
    tool.0.stdin.take().unwrap().write_all(line.as_bytes()).unwrap();
    await_admission("import", || leader.info_number("pending_bytes") >= 10_000)?;
    leader.signal(Signal::STOP);
    drop(tool);
    // The entry is lost with their sockets.
    followers.iter_mut().for_each(Node::kill);
    followers.iter_mut().for_each(Node::start);
    followers.iter().for_each(Node::wait_until_ready);
    assert_eq!(settled_value(&followers[0], "k"), Reply::Nil);
    followers[0].resp().set("k", "new");
    leader.signal(Signal::CONT);
    await_no_clients(leader);
    assert!(settled_value(leader, "k") == *"new", "{io}");
    Ok(())
}

#[test]
fn a_frozen_leader_does_not_send_an_import_to_its_successor() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        within_a_lease(|| freeze_a_leader_with_an_import(io));
    }
}

/// True while the node has an established connection, by proc_net(5). False without that file.
fn is_connected(node: &Node) -> bool {
    const ESTABLISHED: &str = "01";
    let (sockets, port) = (fs::read_to_string("/proc/net/tcp"), format!(":{:04X}", node.port));
    sockets.unwrap_or_default().lines().any(|line| {
        let fields = Vec::from_iter(line.split_whitespace());
        matches!(fields[..], [_, local, _, ESTABLISHED, ..] if local.ends_with(&port))
    })
}

#[test]
fn a_close_overtakes_the_requests_that_a_frozen_node_has_not_taken() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let mut connection = cancellable(node);
    node.signal(Signal::STOP);
    connection.set_timeout(Duration::from_millis(500));
    let writes = request(&["SET", "k", &"o".repeat(1000)]).repeat(1000);
    while connection.send(&writes).is_ok() {}
    drop(connection);
    // A child that another test is starting has a copy of the socket until its `exec`.
    eventually("the close has arrived", SOON, || (!is_connected(node)).then_some(()));
    node.signal(Signal::CONT);
    await_no_clients(node);
    assert!(settled_value(node, "k") == Reply::Nil);
}

/// Sends commands that a shutdown of the returned socket cancels. A close could come too late: a
/// child that another test is starting has a copy of each socket until its `exec`.
fn send_cancellable(node: &Node, requests: &[u8]) -> TcpStream {
    let mut client = node.resp();
    assert!(ask(&mut client, "CLIENT CAPA cancel-on-close").is_ok());
    let mut socket = client.stream().try_clone().unwrap();
    socket.write_all(requests).unwrap();
    socket
}

#[test]
fn a_cancelled_pipeline_begins_no_further_round_in_other_groups() {
    let _shared = shared();
    // Without transactions across groups, each write is a round of its own.
    let groups = Groups::halved([1, 1], &["--feature-level=7", "--request-timeout=600000"]);
    let keys = [groups.key_of(1, "first"), groups.key_of(2, "second"), groups.key_of(1, "third")];
    let mut client = groups.node(1).resp();
    groups.node(2).signal(Signal::STOP);
    let writes = keys.each_ref().map(|key| request(&["SET", key, "old"])).concat();
    let socket = send_cancellable(groups.node(1), &writes);
    eventually("the first round is done", SOON, || client.get(&keys[0]));
    client.set(&keys[2], "new");
    socket.shutdown(Shutdown::Both).unwrap();
    drop(client);
    groups.node(2).signal(Signal::CONT);
    await_no_clients(groups.node(1));
    assert_eq!(settled_value(groups.node(1), &keys[2]), *"new");
}

#[test]
fn a_cancelled_transaction_across_groups_does_not_commit() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &["--request-timeout=600000"]);
    let (asked, keys) = (groups.node(1), [groups.key_of(1, "own"), groups.key_of(2, "other")]);
    let writes = asked.info_number("strong_write_batches");
    groups.node(2).signal(Signal::STOP);
    let socket = send_cancellable(asked, &request(&["MSET", &keys[0], "old", &keys[1], "old"]));
    eventually("it has begun", SOON, || {
        (asked.info_number("strong_write_batches") > writes).then_some(())
    });
    socket.shutdown(Shutdown::Both).unwrap();
    groups.node(2).signal(Signal::CONT);
    await_no_clients(asked);
    assert_eq!(keys.map(|key| settled_value(asked, &key)), [Reply::Nil, Reply::Nil]);
}

#[test]
fn a_user_who_may_not_ask_for_cancellation_still_imports() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let (node, file) = (&cluster.nodes[0], cluster.scratch.path().join("keys.jsonl"));
    fs::write(&file, "{\"key\":\"k\",\"value\":\"v\"}\n").unwrap();
    assert!(ask(&mut node.resp(), "ACL SETUSER default -client").is_ok());
    succeed(&format!("import {}", file.display()), node);
    assert_eq!(node.resp().get("k").as_deref(), Some("v"));
}
