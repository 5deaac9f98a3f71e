//! A client of Redis Cluster finds one shard: the leader is the master of all slots, and after its
//! death the next leader is. `redis-cli --cluster check` agrees, where it is installed.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use crate::common::client::Reply;
use crate::common::cluster::{Cluster, KillOnDrop, Node};
use crate::common::groups::Groups;
use crate::common::{SOON, cache_python_modules, eventually, shared, skip};
use crate::connections::examples::can_load;

/// Runtime, a statement that needs the library, the program in `cut_off/`, and its key.
const CLIENTS: [[&str; 4]; 3] = [
    ["python3", "import redis.cluster", "redis_py.py", "redis-py"],
    ["node", "require('ioredis')", "ioredis.js", "ioredis"],
    ["node", "require('redis')", "node_redis.js", "node-redis"],
];

fn text(node: &Node, subcommand: &str) -> String {
    match node.resp().call(&["CLUSTER", subcommand]).unwrap() {
        Reply::Bulk(bytes) => String::from_utf8(bytes).unwrap(),
        reply => panic!("{reply:?} is no text"),
    }
}

/// The port of the master in CLUSTER SLOTS, and the number of its replicas there.
fn master(node: &Node) -> (u16, usize) {
    let list = |reply: &Reply| match reply {
        Reply::Array(items) => items.clone(),
        reply => panic!("{reply:?} is no list"),
    };
    let ranges = list(&node.resp().call(&["CLUSTER", "SLOTS"]).unwrap());
    let range = list(&ranges[0]);
    assert_eq!(range[..2], [Reply::Integer(0), Reply::Integer(16383)]);
    (list(&range[2])[1].number().unwrap() as u16, range.len() - 3)
}

/// The first three words of the node's own line in CLUSTER NODES: name, address and flags.
fn own_line(node: &Node) -> Vec<String> {
    let lines = text(node, "NODES");
    let line = lines.lines().find(|line| line.contains("myself")).expect("it lists itself");
    line.split(' ').take(3).map(String::from).collect()
}

/// Cuts the links of a node, and waits until it knows that it has no majority.
fn cut_off(node: &Node) {
    assert!(node.resp().call(&["DEBUG", "LINK", "CUT"]).unwrap().is_ok());
    eventually("it hears nobody", SOON, || {
        let nodes = node.resp().call(&["NODES"]).unwrap();
        let is_alive = |member: &&Reply| member.items().contains(&Reply::Bulk("yes".into()));
        (nodes.items().iter().filter(is_alive).count() == 1).then_some(())
    });
}

#[test]
fn the_master_of_all_slots_is_the_leader_and_names_stay() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &[]);
    // Clients reach this node at another address than its peers.
    cluster.nodes[0].flags.extend(["--advertise", "gate.example:7000"].map(String::from));
    cluster.start_all();
    cluster.wait_until_ready();
    let high = cluster.nodes[2].port;
    let names: Vec<String> = cluster.nodes.iter().map(|node| text(node, "MYID")).collect();
    for (node, name) in cluster.nodes.iter().zip(&names) {
        eventually("it names the leader and two replicas", SOON, || {
            (master(node) == (high, 2)).then_some(())
        });
        assert_eq!(own_line(node)[0], *name);
        let lines = text(node, "NODES");
        assert!(lines.contains(&format!("{} gate.example:7000@7000 ", names[0])), "{lines}");
        assert!(text(node, "INFO").starts_with("cluster_state:ok\r\n"));
    }

    cluster.nodes[2].kill();
    let middle = cluster.nodes[1].port;
    for node in &cluster.nodes[..2] {
        eventually("the next leader is the master", SOON, || {
            (master(node) == (middle, 1)).then_some(())
        });
        let lines = text(node, "NODES");
        assert!(lines.contains(" slave,fail ") && lines.contains(" disconnected\n"), "{lines}");
    }
    cluster.nodes[1].kill();
    let last = &cluster.nodes[0];
    eventually("no majority is left", SOON, || {
        text(last, "INFO").starts_with("cluster_state:fail").then_some(())
    });

    cluster.start_all();
    cluster.wait_until_ready();
    let after: Vec<String> = cluster.nodes.iter().map(|node| text(node, "MYID")).collect();
    assert_eq!(after, names);
}

#[test]
fn a_node_without_a_majority_lists_all_members_and_is_no_master() {
    let _shared = shared();
    let cluster = Cluster::start(3, &["--lab", "yes"]);
    let [low, middle, high] = &cluster.nodes[..] else { unreachable!() };
    for (node, likely_leader) in [(low, high), (high, middle)] {
        cut_off(node);
        assert_eq!(master(node), (likely_leader.port, 2));
        assert_eq!(own_line(node)[2], "myself,slave");
        let lines = text(node, "NODES");
        assert!(lines.contains(" master,fail? ") && lines.contains(" slave,fail? "), "{lines}");
        let shards = node.resp().call(&["CLUSTER", "SHARDS"]).unwrap();
        let members = shards.items()[0].items()[3].items();
        let is_online = |member: &Reply| member.items().contains(&Reply::Bulk("online".into()));
        assert!(members.len() == 3 && members.iter().all(is_online), "{shards:?}");
        assert!(node.resp().call(&["DEBUG", "LINK", "HEAL"]).unwrap().is_ok());
        cluster.wait_until_led_by(high.port);
    }
}

#[test]
fn a_node_that_takes_eventual_writes_alone_stays_a_master() {
    let _shared = shared();
    let cluster = Cluster::start(3, &["--lab", "yes", "--consistency", "eventual"]);
    let node = &cluster.nodes[0];
    cut_off(node);
    assert_eq!(master(node), (node.port, 2));
}

#[test]
fn a_node_without_a_majority_lists_all_members_of_other_groups() {
    let _shared = shared();
    let mut groups = Groups::halved([2, 2], &[]);
    groups.second.nodes.iter_mut().for_each(Node::kill);
    let listed = |groups: &Groups| {
        let ranges = groups.first.nodes[0].resp().call(&["CLUSTER", "SLOTS"]).unwrap();
        ranges.items().iter().map(|range| range.items().len() - 2).collect::<Vec<_>>()
    };
    eventually("a majority leaves the silent out", SOON, || {
        (listed(&groups) == [2, 1]).then_some(())
    });
    groups.first.nodes[1].kill();
    eventually("a minority lists all", SOON, || (listed(&groups) == [2, 2]).then_some(()));
}

/// node-redis connects to every master before it sends a command.
#[test]
fn a_node_without_a_majority_stays_a_master_while_it_hears_a_serving_group() {
    let _shared = shared();
    let mut groups = Groups::halved([3, 1], &[]);
    groups.first.nodes[1..].iter_mut().for_each(Node::kill);
    let survivor = &groups.first.nodes[0];
    eventually("it names itself, and lists its silent peers", SOON, || {
        let has_no_majority = text(survivor, "NODES").matches(" slave,fail? ").count() == 2;
        (has_no_majority && own_line(survivor)[2] == "myself,master").then_some(())
    });
    groups.second.nodes[0].kill();
    eventually("it may be cut off, and names a peer", SOON, || {
        (own_line(survivor)[2] == "myself,slave").then_some(())
    });
}

/// Each program knows only the leader, prints `running` after a first write, and writes again when
/// its standard input has ended.
#[test]
fn clients_of_a_leader_that_is_cut_off_find_the_majority() {
    let _shared = shared();
    let cluster = Cluster::start(3, &["--lab", "yes"]);
    let [low, middle, high] = &cluster.nodes[..] else { unreachable!() };
    let start = |[runtime, _, program, key]: [&'static str; 4]| {
        let mut command = Command::new(runtime);
        cache_python_modules(&mut command);
        command.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/processes/cut_off"));
        command.arg(program).arg(format!("127.0.0.1:{}", high.port));
        let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let (mut process, mut line) = (KillOnDrop(spawned.unwrap()), String::new());
        BufReader::new(process.0.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line, "running\n", "{program}");
        (key, process)
    };
    let is_present =
        |[runtime, library, program, _]: &[&str; 4]| can_load(runtime, library, program);
    let programs: Vec<_> = CLIENTS.into_iter().filter(is_present).map(start).collect();
    cut_off(high);
    eventually("the next node leads", SOON, || (low.leader() == Some(middle.port)).then_some(()));
    for (key, mut process) in programs {
        drop(process.0.stdin.take());
        let status = eventually(&format!("{key} ends"), SOON, || process.0.try_wait().unwrap());
        assert!(status.success(), "{key}");
        assert_eq!(low.resp().get(key).as_deref(), Some("after"));
    }
}

#[test]
fn readonly_can_be_ignored() {
    let _shared = shared();
    let mut cluster = Cluster::new(2, &["--lab", "yes"]);
    cluster.nodes[1].flags.extend(["--ignore-readonly", "yes"].map(String::from));
    cluster.start_all();
    cluster.wait_until_ready();
    cluster.nodes[0].resp().set("k", "v");
    for (node, setting) in cluster.nodes.iter().zip(["no", "yes"]) {
        cut_off(node);
        let mut client = node.resp();
        let got = client.call(&["CONFIG", "GET", "ignore-readonly"]).unwrap();
        assert_eq!(got.items()[1].text(), setting);
        assert!(client.call(&["READONLY"]).unwrap().is_ok());
        // Only an eventual read works without a majority.
        let read = client.call(&["GET", "k"]).unwrap();
        let is_refused = read.error().is_some_and(|text| text.starts_with("CLUSTERDOWN"));
        assert_eq!(is_refused, setting == "yes", "{read:?}");
    }
}

#[test]
fn redis_cli_finds_a_sound_cluster() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let address = format!("127.0.0.1:{}", cluster.nodes[0].port);
    let Ok(_) = Command::new("redis-cli").arg("--version").output() else {
        return skip("redis-cli");
    };
    eventually("all nodes agree", SOON, || {
        let output = Command::new("redis-cli").args(["--cluster", "check", &address]).output();
        let output = output.unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        (output.status.success()
            && said.contains("All nodes agree about slots configuration")
            && said.contains("All 16384 slots covered"))
        .then_some(())
    });
}

/// Some clients send no write to a replica, and redis-py's tests wait for six nodes of a cluster.
#[test]
fn a_node_can_show_itself_as_a_redis_of_its_own() {
    let _shared = shared();
    let cluster = Cluster::start(2, &["--cluster-enabled", "no"]);
    for node in &cluster.nodes {
        let mut client = node.resp();
        let fields = ["role", "connected_slaves", "cluster_enabled"].map(|name| client.info(name));
        assert_eq!(fields, ["master", "0", "0"]);
        let Reply::Array(role) = client.call(&["ROLE"]).unwrap() else { panic!("no array") };
        assert_eq!((&role[0], &role[2]), (&Reply::Bulk("master".into()), &Reply::Array(vec![])));
        let refused = client.call(&["CLUSTER", "SLOTS"]).unwrap();
        assert_eq!(refused, Reply::Error("ERR This instance has cluster support disabled".into()));
        client.set("k", &node.port.to_string());
    }
    let [follower, leader] = &cluster.nodes[..] else { unreachable!() };
    let roles = [follower, leader].map(|node| node.resp().info("raft_role"));
    assert_eq!(roles, ["follower", "leader"]);
}
