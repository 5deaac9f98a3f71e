//! Each setting of CONFIG SET is also a flag, a variable and a key of the file.

use std::fs;

use nodesync::protocol::Parameters;

use crate::common::client::ask;
use crate::common::cluster::Cluster;
use crate::common::shared;

/// A value that is not the default. A new setting that takes no number needs an arm here.
fn sample(name: &str) -> &'static str {
    match name {
        "activedefrag" | "latency-tracking" => "no",
        "latency-tracking-info-percentiles" => "25 75",
        "loglevel" => "warning",
        "maxdisk" | "maxmemory" | "process-memory" => "500000000",
        "maxmemory-clients" => "10%",
        "notify-keyspace-events" => "$E",
        "search-default-dialect" => "2",
        "slowlog-log-slower-than" => "-1",
        "tls-replication" => "yes",
        _ => "321",
    }
}

#[test]
fn every_setting_of_config_set_holds_from_the_start_by_flag_variable_and_file() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let [file, authority] = ["node.toml", "ca.crt"].map(|name| cluster.scratch.path().join(name));
    let certified = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    fs::write(&authority, certified.cert.pem()).unwrap();
    let node = &mut cluster.nodes[0];
    node.flags = vec![format!("--tls-ca-cert-file={}", authority.display())];
    let [mut by_flag, mut by_variable, mut by_file] = [(); 3].map(|()| node.command());
    let mut lines = String::new();
    for name in Parameters::applied() {
        let value = sample(name);
        by_flag.arg(format!("--{name}")).arg(value);
        by_variable.env(format!("NODESYNC_{}", name.to_uppercase().replace('-', "_")), value);
        lines += &format!("{name} = {value:?}\n");
    }
    fs::write(&file, lines).unwrap();
    by_file.arg("--config").arg(&file);

    for command in [by_flag, by_variable, by_file] {
        node.start_by(command);
        node.wait_until_ready();
        let (mut client, mut listener) = (node.resp(), node.resp());
        // CONFIG GET hides that password.
        for name in Parameters::applied().filter(|name| *name != "masterauth") {
            let reply = ask(&mut client, &format!("CONFIG GET {name}"));
            assert_eq!(reply.items()[1].text(), sample(name), "{name}");
        }
        ask(&mut listener, "SUBSCRIBE __keyevent@0__:set");
        client.set("key", "value");
        assert_eq!(listener.receive().unwrap().items()[2].text(), "key");
        node.stop();
    }
    assert!(!node.log().contains("listening on"), "{}", node.log());
}

#[test]
fn a_percentage_for_clients_follows_a_later_maxmemory() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--maxmemory", "1gb", "--maxmemory-clients", "2%"]);
    let (node, value) = (&cluster.nodes[0], "v".repeat(5_000_000));
    let set = || node.resp().call(&["SET", "key", &value]);
    assert_eq!(set().unwrap().text(), "OK");
    assert!(ask(&mut node.resp(), "CONFIG SET maxmemory 50mb").is_ok());
    set().expect_err("the client is closed");
    assert!(ask(&mut node.resp(), "CONFIG SET maxmemory-clients 2% maxmemory 1gb").is_ok());
    assert_eq!(set().unwrap().text(), "OK");
}
