//! `--sentinel-port` and `--sentinel-on-main-port no`.

use std::io::Read;
use std::net::TcpListener;

use super::access::served_commands;
use super::{ADDRESS, assert_error, await_switch, field, instances, next_message};
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, run_to_end};
use crate::common::{Port, SOON, eventually, shared};

const UNKNOWN: &str = "ERR unknown command ";

/// A cluster with the password `secret`, and the Sentinel ports of its nodes.
fn start(size: usize, flags: &[&str]) -> (Cluster, Vec<Port>) {
    let (mut cluster, ports) = (Cluster::new(size, flags), Port::take_many(size));
    for (node, port) in cluster.nodes.iter_mut().zip(&ports) {
        node.password = Some("secret".into());
        node.flags.push(format!("--sentinel-port={}", port.number));
    }
    cluster.start_all();
    cluster.wait_until_ready();
    (cluster, ports)
}

fn connect(port: u16) -> Resp {
    Resp::connect_as(port, Some("secret")).unwrap()
}

/// Waits until the Sentinel at `port` names these other sentinels.
#[track_caller]
fn await_sentinels(port: u16, wanted: &[u16]) {
    eventually(&format!("{port} names {wanted:?}"), SOON, || {
        let list = instances(&ask(&mut connect(port), "SENTINEL SENTINELS mymaster"));
        list.iter().map(|(port, _)| port).eq(wanted).then_some(())
    });
}

#[test]
fn a_node_is_only_a_sentinel_on_its_sentinel_port_with_both_front_ends() {
    let _shared = shared();
    let (mut cluster, ports) = start(2, &[]);
    let leader = cluster.nodes[1].port;
    for (at, node) in cluster.nodes.iter().enumerate() {
        let port = ports[at].number;
        await_sentinels(port, &[ports[1 - at].number]);
        let mut client = connect(port);
        assert_eq!(ask(&mut client, ADDRESS).items()[1], *leader.to_string());
        assert_eq!(field(&ask(&mut client, "HELLO 2"), "mode"), "sentinel");
        assert_eq!(format!("{:?}", ask(&mut client, "ROLE")), r#"["sentinel", ["mymaster"]]"#);
        assert!(ask(&mut client, "CLIENT SETINFO LIB-NAME SE.Redis").is_ok());
        assert_eq!(ask(&mut client, "SENTINEL MASTERS").items().len(), 1);
        assert_eq!(client.info("redis_mode"), "sentinel");
        assert_eq!(client.info("tcp_port"), port.to_string());
        assert_eq!(
            client.info("master0"),
            format!("name=mymaster,status=ok,address=127.0.0.1:{leader},slaves=1,sentinels=2")
        );
        assert_eq!(ask(&mut client, "INFO replication keyspace"), *"");
        assert_eq!(node.resp().info("redis_mode"), "standalone");

        // rueidis gives up if a Sentinel refuses this. It must not reveal the names of keys.
        assert!(ask(&mut client, "CLIENT TRACKING ON BCAST").is_ok());
        assert_eq!(client.info("tracking_clients"), "0");
        ask(&mut client, "RESET");
        assert_error(&ask(&mut client, ADDRESS), "NOAUTH ");
        assert!(ask(&mut client, "AUTH secret").is_ok());
        assert_error(&ask(&mut client, "SET k v"), UNKNOWN);

        let (mut browser, mut page) = (Resp::connect(port).unwrap(), String::new());
        browser.send_bytes(b"GET /livez HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
        browser.stream().read_to_string(&mut page).unwrap();
        assert!(!page.contains("200 OK"), "{page}");
    }
    // A stop must also wake the thread of the second listener.
    cluster.nodes[0].stop();
}

#[test]
fn the_sentinel_port_has_no_other_commands_and_obeys_the_rights_of_users() {
    let _shared = shared();
    let (cluster, ports) = start(1, &[]);
    assert_eq!(
        served_commands(&cluster, &|| connect(ports[0].number), &["unknown command"]).join(" "),
        "auth client|getname client|id client|no-evict client|no-touch client|setinfo \
         client|setname client|tracking echo hello info ping psubscribe punsubscribe quit reset \
         role sentinel|ckquorum sentinel|failover sentinel|get-master-addr-by-name sentinel|help \
         sentinel|master sentinel|masters sentinel|myid sentinel|replicas sentinel|sentinels \
         sentinel|slaves subscribe unsubscribe"
    );
    let (mut admin, mut app) = (cluster.nodes[0].resp(), connect(ports[0].number));
    assert!(ask(&mut admin, "ACL SETUSER app on >pw +@read").is_ok());
    assert!(ask(&mut app, "AUTH app pw").is_ok());
    assert_error(&ask(&mut app, ADDRESS), "NOPERM ");
    assert!(ask(&mut admin, "ACL SETUSER app +@all ~* &*").is_ok());
    assert_eq!(ask(&mut app, ADDRESS), ask(&mut admin, ADDRESS));
    assert_error(&ask(&mut app, "GET k"), UNKNOWN);
}

#[test]
fn each_port_names_the_sentinels_of_its_kind_and_follows_their_restarts() {
    let _shared = shared();
    let (mut cluster, ports) = start(3, &[]);
    let main = [0, 1, 2].map(|at| cluster.nodes[at].port);
    let second = [0, 1, 2].map(|at| ports[at].number);
    await_sentinels(second[2], &second[..2]);
    await_sentinels(main[2], &main[..2]);

    cluster.nodes[0].kill();
    let flags = ["--sentinel-advertise-port=7", "--sentinel-on-main-port=no"];
    cluster.nodes[0].flags.extend(flags.map(String::from));
    cluster.nodes[0].start();
    await_sentinels(second[2], &[7, second[1]]);
    await_sentinels(main[2], &[7, main[1]]);
    cluster.wait_until_ready();
    await_sentinels(second[0], &second[1..]);

    // To its peers, a node without the flags looks like one of an older release.
    cluster.nodes[0].kill();
    cluster.nodes[0].flags.retain(|flag| !flag.starts_with("--sentinel"));
    cluster.nodes[0].start();
    await_sentinels(second[2], &[second[1]]);
    await_sentinels(main[2], &main[..2]);
}

#[test]
fn without_sentinel_on_the_main_port_only_the_sentinel_port_answers_and_announces() {
    let _shared = shared();
    let flags = ["--sentinel-on-main-port=no", "--sentinel-open-discovery=yes"];
    let (mut cluster, ports) = start(3, &flags);
    let [middle, high] = [1, 2].map(|at| cluster.nodes[at].port);
    let mut client = connect(middle);
    for line in [ADDRESS, "SENTINEL MASTERS", "SENTINEL SLAVES x", "SENTINEL FAILOVER mymaster"] {
        assert_error(&ask(&mut client, line), UNKNOWN);
    }
    for line in [ADDRESS, "PING", "HELLO 3"] {
        assert_error(&ask(&mut Resp::connect(middle).unwrap(), line), "NOAUTH ");
    }
    let mut stranger = Resp::connect(ports[1].number).unwrap();
    assert_eq!(ask(&mut stranger, ADDRESS).items()[1], *high.to_string());
    assert_error(&ask(&mut stranger, "CLIENT MAINT_NOTIFICATIONS ON"), UNKNOWN);

    let (mut events, mut messages) = (connect(ports[1].number), connect(middle));
    ask(&mut events, "PSUBSCRIBE *");
    ask(&mut messages, "PSUBSCRIBE *");
    assert_eq!(ask(&mut client, "PUBLISH news before"), Reply::Integer(1));
    cluster.nodes[2].kill();
    await_switch(&mut events, high, middle);
    ask(&mut client, "PUBLISH news after");
    assert_eq!(next_message(&mut messages), "news before");
    assert_eq!(next_message(&mut messages), "news after");
}

#[test]
fn a_taken_sentinel_port_of_the_settings_file_ends_the_start_before_anything_is_written() {
    let _shared = shared();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let (cluster, address) = (Cluster::new(1, &[]), taken.local_addr().unwrap());
    let file = cluster.scratch.path().join("node.toml");
    std::fs::write(&file, format!("sentinel-port = {}\n", address.port())).unwrap();
    let mut command = cluster.nodes[0].command();
    command.arg("--config").arg(file);
    let (code, said) = run_to_end(command, SOON);
    assert!(code == Some(74) && said.contains(&format!("cannot listen on {address}")), "{said}");
    assert!(!cluster.nodes[0].dir.exists());
}
