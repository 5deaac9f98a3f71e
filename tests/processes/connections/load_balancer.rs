//! `contrib/haproxy.cfg` in a real HAProxy, in front of nodes that die. Without HAProxy, the test
//! says so and passes.

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use rustix::process::Signal;

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, KillOnDrop};
use crate::common::{Port, SOON, eventually, shared, skip};

const CONFIGURATION: &str = include_str!("../../../contrib/haproxy.cfg");

/// Debian's directory for HAProxy is not on the `PATH` of ordinary users.
fn find_haproxy() -> Option<&'static str> {
    ["haproxy", "/usr/sbin/haproxy"]
        .into_iter()
        .find(|program| Command::new(program).arg("-v").output().is_ok())
}

/// Starts HAProxy with the shipped file, with other addresses and a socket for questions.
fn start_proxy(haproxy: &str, port: u16, cluster: &Cluster) -> KillOnDrop {
    let shipped = ["10.0.0.1:5000", "10.0.0.2:5000", "10.0.0.3:5000", "127.0.0.1:6379"];
    let own = cluster.addresses().into_iter().chain([format!("127.0.0.1:{port}")]);
    let mut text = CONFIGURATION.to_owned();
    for (shipped, own) in shipped.into_iter().zip(own) {
        assert!(text.contains(shipped), "the file no longer names {shipped}");
        text = text.replace(shipped, &own);
    }
    text += &format!("\nglobal\n    stats socket {}\n", stats_socket(cluster).display());
    let file = cluster.scratch.path().join("haproxy.cfg");
    fs::write(&file, text).unwrap();
    let mut command = Command::new(haproxy);
    // -dW refuses a file with warnings. Without -n, HAProxy sizes its tables by `ulimit -n`.
    command.args(["-db", "-dW", "-n", "100", "-f"]).arg(file).stdin(Stdio::null());
    KillOnDrop(command.spawn().unwrap())
}

fn stats_socket(cluster: &Cluster) -> PathBuf {
    cluster.scratch.path().join("haproxy.sock")
}

/// Waits until each node has passed enough checks to outlast an election. After HAProxy's start, a
/// single failed check marks a node as down.
fn await_full_health(cluster: &Cluster) {
    // `rise` + `fall` - 1, in the column `srv_check_health`.
    let is_healthy = |line: &&str| line.split(' ').nth(12) == Some("4");
    eventually("the proxy trusts all nodes", SOON, || {
        let (mut socket, mut state) =
            (UnixStream::connect(stats_socket(cluster)).ok()?, String::new());
        socket.write_all(b"show servers state\n").ok()?;
        socket.read_to_string(&mut state).ok()?;
        (state.lines().filter(is_healthy).count() == cluster.nodes.len()).then_some(())
    });
}

/// Returns a connection through the proxy, once the proxy chooses this node.
fn connect_to(node: u16, proxy: u16) -> Resp {
    eventually(&format!("the proxy chooses {node}"), SOON, || {
        let mut client = Resp::connect(proxy).ok()?;
        client.call(&["PING"]).ok()?;
        (client.info("tcp_port") == node.to_string()).then_some(client)
    })
}

#[test]
fn haproxy_leads_clients_past_a_killed_node_and_a_silent_one() {
    let _shared = shared();
    let Some(haproxy) = find_haproxy() else {
        return skip("haproxy");
    };
    let mut cluster = Cluster::start(3, &[]);
    let (second, highest) = (cluster.nodes[1].port, cluster.nodes[2].port);
    let port = Port::take();
    let _proxy = start_proxy(haproxy, port.number, &cluster);
    await_full_health(&cluster);
    let mut client = connect_to(highest, port.number);
    assert_eq!(ask(&mut client, "INCR visits"), Reply::Integer(1));

    // The very next connection works, although no check has failed three times yet.
    cluster.nodes[2].kill();
    assert!(client.call(&["PING"]).is_err());
    let mut client = Resp::connect(port.number).unwrap();
    assert_eq!(ask(&mut client, "INCR visits"), Reply::Integer(2));

    cluster.nodes[2].start();
    let mut client = connect_to(highest, port.number);
    cluster.wait_until_ready();

    // A silent node keeps its connections open: only the proxy can end this wait.
    cluster.nodes[2].signal(Signal::STOP);
    let error = client.call(&["PING"]).unwrap_err();
    let is_closed = matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset);
    assert!(is_closed, "{error}");
    let mut client = connect_to(second, port.number);
    assert_eq!(ask(&mut client, "INCR visits"), Reply::Integer(3));
}
