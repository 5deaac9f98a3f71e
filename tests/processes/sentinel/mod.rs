//! Every node as a Redis Sentinel: its answers, its events, and discovery without a password.

mod access;
mod clients;
mod decisions;
mod port;
mod stack_exchange;

use std::io::Read;

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::Groups;
use crate::common::{SOON, eventually, shared};

const ADDRESS: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";

/// The port that a node names for the master, if it answers and names one.
fn master_port(node: &Node) -> Option<u16> {
    let mut client = Resp::connect_as(node.port, node.password.as_deref()).ok()?;
    match client.call(&ADDRESS.split(' ').collect::<Vec<_>>()).ok()? {
        Reply::Array(address) => address[1].text().parse().ok(),
        _ => None,
    }
}

#[track_caller]
fn await_master(nodes: &[Node], port: u16) {
    for node in nodes {
        let what = format!("{} names {port}", node.port);
        eventually(&what, SOON, || (master_port(node) == Some(port)).then_some(()));
    }
}

/// Cuts or heals the links of a node. The node may close this connection, too.
fn set_links(node: &Node, how: &str) {
    eventually("the node obeys", SOON, || {
        let mut client = Resp::connect_as(node.port, node.password.as_deref()).ok()?;
        client.call(&["DEBUG", "LINK", how]).ok().filter(Reply::is_ok)
    });
}

/// The value of a field in the description of an instance.
#[track_caller]
fn field(instance: &Reply, name: &str) -> String {
    let pair = instance.items().chunks(2).find(|pair| pair[0] == *name);
    pair.unwrap_or_else(|| panic!("no {name} in {instance:?}"))[1].text()
}

/// The port and the flags of each instance in a list.
fn instances(list: &Reply) -> Vec<(u16, String)> {
    let instance = |it| (field(it, "port").parse().unwrap(), field(it, "flags"));
    list.items().iter().map(instance).collect()
}

#[track_caller]
fn assert_error(reply: &Reply, start: &str) {
    assert!(reply.error().is_some_and(|text| text.starts_with(start)), "{reply:?}");
}

/// Fails unless the node closes the connection without another byte.
#[track_caller]
fn assert_closed(client: &Resp) {
    let mut rest = String::new();
    client.stream().read_to_string(&mut rest).expect("the node closes the connection");
    assert_eq!(rest, "");
}

/// A subscriber of all channels. It is eventual, so that a node without a majority keeps it.
fn listener(node: &Node) -> Resp {
    let mut client = node.resp();
    assert!(ask(&mut client, "CONSISTENCY eventual").is_ok());
    // After any question the node has noticed its master, and will announce the next one.
    ask(&mut client, "SENTINEL MYID");
    assert_eq!(ask(&mut client, "PSUBSCRIBE *").items()[2], Reply::Integer(1));
    client
}

/// The next message for a subscriber of a pattern, as its channel and its text.
fn next_message(listener: &mut Resp) -> String {
    let message = listener.receive().unwrap();
    format!("{} {}", message.items()[2].text(), message.items()[3].text())
}

/// Reads events up to this one. A busy machine may cause further elections before it.
#[track_caller]
fn await_event(listener: &mut Resp, wanted: &str) {
    loop {
        let event = next_message(listener);
        assert!(event.starts_with(['+', '-']), "{event}");
        if event == wanted {
            return;
        }
    }
}

/// Reads events until the master has changed from one port to the other. A third node may lead in
/// between, but each change must begin where the one before has ended.
#[track_caller]
fn await_switch(listener: &mut Resp, mut from: u16, to: u16) {
    while from != to {
        let event = next_message(listener);
        assert!(event.starts_with(['+', '-']), "{event}");
        if let Some(switch) = event.strip_prefix("+switch-master ") {
            let new = switch.strip_prefix(&format!("mymaster 127.0.0.1 {from} 127.0.0.1 "));
            from = new.and_then(|port| port.parse().ok()).expect(&event);
        }
    }
}

#[test]
fn each_node_describes_its_group_as_a_sentinel_does() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let ports = [0, 1, 2].map(|at| cluster.nodes[at].port);
    for node in &cluster.nodes {
        let mut client = node.resp();
        let sentinels = eventually("all members are heard", SOON, || {
            let list = instances(&ask(&mut client, "SENTINEL SENTINELS mymaster"));
            list.iter().all(|(_, flags)| flags == "sentinel").then_some(list)
        });
        let others = ports.into_iter().filter(|port| *port != node.port);
        assert!(sentinels.iter().map(|(port, _)| *port).eq(others), "{sentinels:?}");
        let address = format!(r#"["127.0.0.1", "{}"]"#, ports[2]);
        assert_eq!(format!("{:?}", ask(&mut client, ADDRESS)), address);

        let master = ask(&mut client, "SENTINEL MASTER mymaster");
        let names = ["name", "flags", "num-slaves", "num-other-sentinels", "quorum"];
        assert_eq!(names.map(|name| field(&master, name)), ["mymaster", "master", "2", "2", "2"]);
        assert_eq!(field(&master, "config-epoch"), client.info("raft_current_term"));
        let id = ask(&mut cluster.nodes[2].resp(), "SENTINEL MYID");
        assert_eq!(field(&master, "runid"), id.text());
        assert_eq!(ask(&mut client, "SENTINEL MASTERS"), Reply::Array(vec![master]));
        assert_eq!(ask(&mut client, "SENTINEL MYID"), ask(&mut client, "CLUSTER MYID"));
        for name in ["REPLICAS", "SLAVES"] {
            let replicas = ask(&mut client, &format!("SENTINEL {name} mymaster"));
            assert_eq!(instances(&replicas), [0, 1].map(|at| (ports[at], "slave".into())));
            assert_eq!(field(&replicas.items()[0], "master-port"), ports[2].to_string());
        }
        let quorum = ask(&mut client, "SENTINEL CKQUORUM mymaster").text();
        assert!(quorum.starts_with("OK 3 usable Sentinels."), "{quorum}");
    }

    let mut client = cluster.nodes[0].resp();
    assert_eq!(ask(&mut client, "SENTINEL GET-MASTER-ADDR-BY-NAME other"), Reply::Nil);
    for name in ["MASTER", "REPLICAS", "SLAVES", "SENTINELS", "CKQUORUM", "FAILOVER"] {
        assert_error(&ask(&mut client, &format!("SENTINEL {name} other")), "ERR No such master");
    }
    let refusal = ask(&mut client, "SENTINEL FAILOVER mymaster");
    assert_error(&refusal, "NOGOODSLAVE the live node with the highest id leads");
    let address = ask(&mut client, ADDRESS);
    assert!(ask(&mut client, "MULTI").is_ok() && ask(&mut client, ADDRESS) == *"QUEUED");
    assert_eq!(ask(&mut client, "EXEC"), Reply::Array(vec![address]));
}

#[test]
fn the_answers_follow_the_name_the_advertised_address_and_the_protocol() {
    let _shared = shared();
    let flags = ["--sentinel-master-name=gitlab", "--advertise=db1.example:7000"];
    let cluster = Cluster::start(1, &flags);
    let mut client = cluster.nodes[0].resp();
    assert_eq!(ask(&mut client, ADDRESS), Reply::Nil);
    let address = ask(&mut client, "SENTINEL GET-MASTER-ADDR-BY-NAME gitlab");
    assert_eq!(format!("{address:?}"), r#"["db1.example", "7000"]"#);

    let mut client = cluster.nodes[0].resp();
    for line in ["HELLO 3", "SENTINEL MASTERS", "SENTINEL GET-MASTER-ADDR-BY-NAME x", "QUIT"] {
        client.send(&line.split(' ').collect::<Vec<_>>()).unwrap();
    }
    let mut replies = String::new();
    client.stream().read_to_string(&mut replies).unwrap();
    assert!(replies.contains("*1\r\n%20\r\n$4\r\nname\r\n$6\r\ngitlab\r\n"), "{replies}");
    assert!(replies.ends_with("\r\n_\r\n+OK\r\n"), "{replies}");
}

#[test]
fn a_failover_and_a_return_are_announced_and_close_no_connection() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    let [low, middle, high] = [0, 1, 2].map(|at| cluster.nodes[at].port);
    let mut listeners = [0, 1].map(|at| listener(&cluster.nodes[at]));
    let mut client = cluster.nodes[1].resp();

    cluster.nodes[2].kill();
    for listener in &mut listeners {
        await_switch(listener, high, middle);
        let replica = format!("127.0.0.1:{low} 127.0.0.1 {low} @ mymaster 127.0.0.1 {middle}");
        assert_eq!(next_message(listener), format!("+slave slave {replica}"));
    }
    assert_eq!(ask(&mut client, "ROLE").items()[0], *"master");
    let replicas = instances(&ask(&mut client, "SENTINEL REPLICAS mymaster"));
    assert_eq!(replicas[1], (high, "s_down,slave,disconnected".into()));

    cluster.nodes[2].start();
    listeners.iter_mut().for_each(|listener| await_switch(listener, middle, high));
    assert_eq!(ask(&mut client, "ROLE").items()[0], *"slave");
    client.set("at the former leader", "done");
}

#[test]
fn a_node_without_a_majority_names_no_master_and_sends_clients_of_sentinel_away() {
    let _shared = shared();
    let cluster = Cluster::start(3, &["--lab=yes"]);
    let (others, leader) = (&cluster.nodes[..2], &cluster.nodes[2]);
    let (middle, high) = (others[1].port, leader.port);
    let (mut events, mut client) = (listener(leader), leader.resp());
    let down = format!("+sdown master mymaster 127.0.0.1 {high}");

    let mut at_follower = listener(&others[0]);
    set_links(&others[0], "CUT");
    await_event(&mut at_follower, &down);
    set_links(&others[0], "HEAL");
    await_event(&mut at_follower, &down.replace('+', "-"));

    // No host has used Sentinel yet, so a cut closes nothing.
    set_links(leader, "CUT");
    await_event(&mut events, &down);
    eventually("the others elect", SOON, || (others[0].leader() == Some(middle)).then_some(()));
    assert_error(&ask(&mut client, "SENTINEL CKQUORUM mymaster"), "NOQUORUM 1 usable");
    assert_error(&ask(&mut client, "SET k v"), "CLUSTERDOWN");
    set_links(leader, "HEAL");
    cluster.wait_until_ready();
    client.set("k", "v");

    // Only a follower is asked. Its note is ahead of its publication on the link to the leader.
    let mut subscriber = leader.resp();
    ask(&mut subscriber, "SUBSCRIBE news");
    await_master(&others[..1], high);
    ask(&mut others[0].resp(), "PUBLISH news noted");
    assert_eq!(subscriber.receive().unwrap().items()[2], *"noted");
    let (mut eventual, mut by_hand) = (leader.resp(), leader.line());
    assert!(ask(&mut eventual, "CONSISTENCY eventual").is_ok());
    assert_eq!(by_hand.ask("PING").unwrap(), "PONG");
    let (mut blocked, mut busy) = (leader.resp(), leader.resp());
    blocked.send(&["BLPOP", "jobs", "0"]).unwrap();
    eventually("it blocks", SOON, || (client.info("total_blocking_keys") == "1").then_some(()));

    set_links(leader, "CUT");
    // An error instead of the closed connection would end a worker of Celery.
    while let Ok(reply) = busy.call(&["GET", "k"]) {
        assert_eq!(reply, *"v");
    }
    [client, subscriber, blocked].iter().for_each(assert_closed);
    assert_eq!(by_hand.ask("SET k v").unwrap(), "FAIL: quorum not reached");
    for line in [ADDRESS, "SENTINEL MASTERS", "SENTINEL MASTER mymaster"] {
        assert_error(&ask(&mut eventual, line), "IDONTKNOW ");
    }
    assert_eq!(ask(&mut eventual, &ADDRESS.to_lowercase()), Reply::Nil);
    assert_eq!(ask(&mut eventual, "SENTINEL SENTINELS mymaster").items().len(), 2);
    await_master(others, middle);
    // A client that still comes here has chosen this node itself.
    let refusal = eventually("errors are back", SOON, || leader.resp().call(&["GET", "k"]).ok());
    assert_error(&refusal, "CLUSTERDOWN");
}

#[test]
fn each_group_names_its_own_leader_and_keeps_its_events() {
    let _shared = shared();
    let mut groups = Groups::halved([1, 2], &[]);
    let (first, [low, high]) = (groups.node(1).port, [0, 1].map(|at| groups.second.nodes[at].port));
    await_master(&groups.first.nodes, first);
    await_master(&groups.second.nodes, high);
    let mut client = groups.second.nodes[0].resp();
    assert_eq!(ask(&mut client, "SENTINEL MYID"), ask(&mut client, "CLUSTER MYID"));
    let replicas = instances(&ask(&mut client, "SENTINEL REPLICAS mymaster"));
    assert_eq!(replicas.iter().map(|(port, _)| *port).collect::<Vec<_>>(), [low]);

    let (mut far, mut near) = (listener(groups.node(1)), listener(&groups.second.nodes[0]));
    groups.second.nodes[1].kill();
    await_event(&mut near, &format!("+sdown master mymaster 127.0.0.1 {high}"));
    groups.second.nodes[1].start();
    groups.wait_until_ready();
    ask(&mut groups.second.nodes[0].resp(), "PUBLISH news first");
    assert_eq!(next_message(&mut far), "news first");
}
