//! Directives of widespread files: those of GitLab, Bitnami's charts and test fixtures.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::Command;

use super::{Daemon, by_file, outcome, start};
use crate::common::client::{Resp, ask, request};
use crate::common::cluster::{Cluster, KillOnDrop};
use crate::common::tool::command;
use crate::common::{SOON, eventually, shared, skip};
use crate::monitoring::web::get;
use crate::security::tls::{Authority, flags};

#[test]
fn a_renamed_command_has_only_its_new_name_also_in_multi_and_scripts() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let names = [
        "FLUSHALL \"\"",
        "INFO ''",
        "PSYNC \"\"",
        "CONFIG k1",
        "incr k2",
        "AUTH k3",
        "EXEC k4",
        "EVAL k5",
    ];
    let mut client =
        start(&mut cluster, &names.map(|it| format!("rename-command {it}\n")).concat());
    for line in [
        "flushall",
        "CONFIG GET port",
        "WITH eventual INCR a",
        "k5 return(redis.call('incr','a')) 0",
    ] {
        let reply = ask(&mut client, line);
        assert!(reply.error().is_some_and(|text| text.contains("nknown")), "{line}: {reply:?}");
    }
    assert!(client.call(&[""]).unwrap().error().is_some());
    assert!(ask(&mut client, "K1 SET slowlog-log-slower-than 0").is_ok());
    for line in ["k2 a", "MULTI", "k2 a", "k5 return(redis.call('k2','a')) 0", "k4"] {
        assert_eq!(ask(&mut client, line).error(), None, "{line}");
    }
    assert_eq!(client.get("a").as_deref(), Some("3"));
    ask(&mut client, "k3 default hunter2");
    let slow = ask(&mut client, "SLOWLOG GET 100");
    assert!(slow.items().iter().flat_map(|it| it.items()[3].items()).all(|it| *it != *"hunter2"));
    assert!(!ask(&mut client, "k1 GET rename-command").items()[1].text().contains('k'));
    assert_eq!(get(cluster.nodes[0].port, "/metrics", "").0, 200);
}

#[test]
fn with_port_0_a_node_has_only_its_unix_socket() {
    let _shared = shared();
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("redis.conf"), "port 0\nunixsocket socket").unwrap();
    for count in 1..=2 {
        let mut node = KillOnDrop(command("redis.conf").current_dir(&dir).spawn().unwrap());
        let mut client =
            eventually("it listens", SOON, || Resp::connect_unix(&dir.path().join("socket")).ok());
        assert_eq!(eventually("it serves", SOON, || ask(&mut client, "INCR a").number()), count);
        assert_eq!(client.info("tcp_port"), "0");
        client.send(&["SHUTDOWN"]).unwrap();
        assert!(eventually("it stops", SOON, || node.0.try_wait().unwrap()).success());
    }
}

#[test]
fn the_settings_of_standard_input_reach_a_daemon() {
    let _shared = shared();
    let cluster = Cluster::new(1, &[]);
    let dir = cluster.scratch.path();
    let comments = "# a stock file is mostly comments\n".repeat(5000);
    fs::write(dir.join("input"), comments + "daemonize yes\npidfile pid\ndatabases 3").unwrap();
    let mut command = command(&format!("--port {} -", cluster.nodes[0].port));
    command.arg0("redis-server").current_dir(dir).stdin(File::open(dir.join("input")).unwrap());
    let (code, said) = outcome(command);
    assert_eq!(code, Some(0), "{said}");
    let _daemon = Daemon::of(&dir.join("pid"));
    assert_eq!(ask(&mut cluster.nodes[0].resp(), "CONFIG GET databases").items()[1], *"3");
}

#[test]
fn an_acl_rule_may_name_each_command_of_redis_and_valkey() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let mut client = start(&mut cluster, "user exporter on >secret +info +arcount -@vectorset");
    for list in [
        include_str!("../redis_twin/recorded/redis.commands.txt"),
        include_str!("../redis_twin/recorded/valkey.commands.txt"),
    ] {
        for name in list.lines().skip(1).filter_map(|line| line.split(' ').next()) {
            assert_eq!(ask(&mut client, &format!("ACL SETUSER a reset +{name}")), *"OK");
        }
    }
    assert!(ask(&mut client, "ACL SETUSER a -flushal").error().is_some());
    assert!(ask(&mut client, "AUTH exporter secret").is_ok());
    assert!(ask(&mut client, "GET a").error().is_some());
}

#[test]
fn a_cut_aof_loads_unless_aof_load_truncated_is_no() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let mut aof = File::create(cluster.scratch.path().join("appendonly.aof")).unwrap();
    aof.write_all(&request(&["SELECT", "0"])).unwrap();
    aof.write_all(&request(&["SET", "k", "1"])).unwrap();
    aof.write_all(b"*3\r\n$3\r\nSE").unwrap();
    assert_eq!(outcome(by_file(&cluster, "appendonly yes\naof-load-truncated no")).0, Some(65));
    assert_eq!(start(&mut cluster, "appendonly yes").get("k").as_deref(), Some("1"));
    assert!(cluster.nodes[0].log().contains("the last 10 bytes"));
}

#[test]
fn tls_protocols_refuses_the_other_version() {
    let _shared = shared();
    for (setting, allowed) in [("TLSv1.3", "-tls1_3"), ("TLSv1.1 TLSv1.2", "-tls1_2")] {
        let mut cluster = Cluster::new(1, &["--tls-auth-clients=no", "--tls-protocols", setting]);
        let dir = cluster.scratch.path();
        cluster.nodes[0].flags.extend(flags(&Authority::new(dir, "ca").issue(dir, "node")));
        cluster.start_all();
        cluster.wait_until_ready();
        for version in ["-tls1_2", "-tls1_3"] {
            let words = ["s_client", version, "-connect", &cluster.addresses()[0]];
            let Ok(output) = Command::new("openssl").args(words).output() else {
                return skip("openssl");
            };
            assert_eq!(output.status.success(), version == allowed, "{setting}: {output:?}");
        }
    }
}
