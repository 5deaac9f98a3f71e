//! Who may ask SENTINEL and hear its events, and what an unauthenticated client learns.

use super::{ADDRESS, assert_closed, assert_error, await_switch, field};
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::{SOON, eventually, shared};

/// A cluster with the password `secret`.
pub fn with_password(size: usize, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(size, flags);
    cluster.nodes.iter_mut().for_each(|node| node.password = Some("secret".into()));
    cluster.start_all();
    cluster.wait_until_ready();
    cluster
}

#[test]
fn discovery_needs_a_password_and_a_right_and_no_client_publishes_an_event() {
    let _shared = shared();
    let cluster = with_password(1, &[]);
    let (mut admin, mut app) = (cluster.nodes[0].resp(), cluster.nodes[0].resp());
    let mut stranger = Resp::connect(cluster.nodes[0].port).unwrap();
    for line in [ADDRESS, "SENTINEL MASTERS", "HELLO 3", "PING", "SUBSCRIBE +switch-master"] {
        assert_error(&ask(&mut stranger, line), "NOAUTH ");
    }

    assert!(ask(&mut admin, "ACL SETUSER app on >pw +@read").is_ok());
    assert!(ask(&mut app, "AUTH app pw").is_ok());
    assert_error(&ask(&mut app, ADDRESS), "NOPERM ");
    assert!(ask(&mut admin, "ACL SETUSER app +@all -@dangerous").is_ok());
    assert_eq!(ask(&mut app, ADDRESS), ask(&mut admin, ADDRESS));
    assert_error(&ask(&mut app, "SENTINEL FAILOVER mymaster"), "NOPERM ");
    assert_error(&ask(&mut app, "SUBSCRIBE +switch-master"), "NOPERM ");

    for channel in ["+switch-master", "+slave", "+sdown", "-sdown", "__sentinel__:host"] {
        let refusal = "ERR this channel belongs to Sentinel";
        assert_error(&ask(&mut admin, &format!("PUBLISH {channel} forged")), refusal);
        let script = "return redis.call('PUBLISH', ARGV[1], 'forged')";
        assert_error(&admin.call(&["EVAL", script, "0", channel]).unwrap(), refusal);
    }
}

/// The commands that answer a request with the fewest arguments with none of these refusals.
pub fn served_commands(
    cluster: &Cluster,
    connect: &dyn Fn() -> Resp,
    refusals: &[&str],
) -> Vec<String> {
    let table = ask(&mut cluster.nodes[0].resp(), "COMMAND");
    let rows = table.items().iter().flat_map(|row| match row.items()[9].items() {
        [] => std::slice::from_ref(row),
        subcommands => subcommands,
    });
    let is_open = |row: &&Reply| {
        let (name, Reply::Integer(arity)) = (row.items()[0].text(), &row.items()[1]) else {
            panic!("no arity: {row:?}");
        };
        let mut words: Vec<&str> = name.split('|').collect();
        words.resize(arity.unsigned_abs() as usize, "+x");
        let reply = connect().call(&words).unwrap();
        let is_refusal = |text: &str| refusals.iter().any(|refusal| text.contains(refusal));
        !reply.error().is_some_and(is_refusal)
    };
    rows.filter(is_open).map(|row| row.items()[0].text()).collect()
}

#[test]
fn open_discovery_reveals_addresses_and_events_and_nothing_else() {
    let _shared = shared();
    let mut cluster = with_password(3, &["--sentinel-open-discovery=yes"]);
    let [middle, high] = [1, 2].map(|at| cluster.nodes[at].port);
    let connect = || Resp::connect(cluster.nodes[0].port).unwrap();
    assert_eq!(
        served_commands(&cluster, &connect, &["NOAUTH", "unauthenticated"]).join(" "),
        "auth client|maint_notifications client|setinfo client|setname hello ping psubscribe \
         punsubscribe quit reset sentinel|get-master-addr-by-name sentinel|master \
         sentinel|masters sentinel|replicas sentinel|sentinels sentinel|slaves subscribe \
         unsubscribe"
    );

    let mut stranger = Resp::connect(middle).unwrap();
    assert_eq!(ask(&mut stranger, ADDRESS).items()[1], *high.to_string());
    let master = ask(&mut stranger, "SENTINEL MASTER mymaster");
    assert_eq!(["runid", "config-epoch"].map(|name| field(&master, name)), ["", "0"]);
    let replicas = ask(&mut stranger, "SENTINEL REPLICAS mymaster");
    assert_eq!(field(&replicas.items()[0], "slave-repl-offset"), "0");
    assert_eq!(ask(&mut stranger, "HELLO 2").items()[6..8], [bulk("id"), Reply::Integer(0)]);
    assert_error(&ask(&mut stranger, "SUBSCRIBE news"), "NOAUTH ");
    assert_error(&ask(&mut stranger, &format!("PSUBSCRIBE {}", "*".repeat(65))), "NOAUTH ");

    // A pattern for all channels gets neither a client's message nor a keyspace notification.
    let mut admin = cluster.nodes[1].resp();
    assert!(ask(&mut admin, "CONFIG SET notify-keyspace-events KEA").is_ok());
    let mut listener = Resp::connect(middle).unwrap();
    ask(&mut listener, "PSUBSCRIBE *");
    admin.set("key", "value");
    assert_eq!(ask(&mut admin, "PUBLISH news secret"), Reply::Integer(0));
    cluster.nodes[2].kill();
    await_switch(&mut listener, high, middle);
}

fn bulk(text: &str) -> Reply {
    Reply::Bulk(text.into())
}

#[test]
fn open_discovery_stays_inside_the_limits_on_unauthenticated_connections() {
    let _shared = shared();
    // One node serves by loops. The other has threads, and moves subscribers to a loop.
    let cluster = with_password(2, &["--sentinel-open-discovery=yes", "--maxclients=64"]);
    // No node sends `+odown`, so no event comes between the replies.
    let subscriber = |port| {
        let mut client = Resp::connect(port).unwrap();
        assert_eq!(ask(&mut client, "SUBSCRIBE +odown").items()[0], *"subscribe");
        assert_eq!(ask(&mut client, "PING").items()[0], *"pong");
        client
    };
    let mut youngest = Vec::new();
    for node in &cluster.nodes {
        let mut admin = node.resp();
        let mut greedy = subscriber(node.port);
        for count in 2..=16 {
            let reply = ask(&mut greedy, &format!("SUBSCRIBE +{count}"));
            assert_eq!(reply.items()[2], Reply::Integer(count));
        }
        assert_error(&ask(&mut greedy, "SUBSCRIBE +17"), "NOAUTH ");

        let max: usize = admin.info("maxclients_unauthenticated").parse().unwrap();
        youngest.extend((0..max).map(|_| subscriber(node.port)));
        assert_closed(&greedy);
        let mut count = || admin.info("unauthenticated_connections").parse::<usize>().unwrap();
        eventually("all of them count", SOON, || (count() == max).then_some(()));
    }
    // Their ten seconds end without an error line, which clients would take for a reply.
    youngest.iter().for_each(assert_closed);
}
