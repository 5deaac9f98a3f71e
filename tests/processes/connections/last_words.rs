//! A client that still sends gets the reason why the node does not take it. Most clients send a
//! whole request before they look for a reply: a node that closes earlier shows them a broken pipe.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};

use crate::common::client::{Resp, request};
use crate::common::cluster::Cluster;
use crate::common::tool::{command, result_of, run};
use crate::common::{SOON, eventually, shared};

/// More than the buffers of both ends hold.
const LONG: usize = 24 << 20;

/// Sends everything, and only then reads what the node has said, up to its end.
#[track_caller]
fn say_all_then_read(port: u16, bytes: &[u8]) -> String {
    let address: SocketAddr = ([127, 0, 0, 1], port).into();
    let mut stream = TcpStream::connect_timeout(&address, SOON).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    stream.set_write_timeout(Some(SOON)).unwrap();
    stream.write_all(bytes).expect("the node reads on");
    let mut words = Vec::new();
    stream.read_to_end(&mut words).expect("the node ends the stream in order");
    String::from_utf8_lossy(&words).into_owned()
}

#[test]
fn a_value_above_the_limit_is_refused_by_name_and_the_client_goes_on() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let cluster = Cluster::start(1, &["--max-value-size", "1mb", "--io", io]);
        let mut client = cluster.nodes[0].resp();
        let refused = client.call(&["SET", "big", &"v".repeat(LONG)]).unwrap();
        let text = refused.error().unwrap().to_owned();
        let parts = ["'big'", "25165824 bytes", "--max-value-size allows 1048576", "not done"];
        assert!(parts.iter().all(|part| text.contains(part)), "{io}: {text}");
        assert_eq!(client.get("big"), None);
        client.set("big", &"v".repeat(1 << 20));
    }
}

#[test]
fn tools_name_the_key_whose_value_is_too_long_and_import_the_others() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--max-value-size", "1mb"]);
    let port = cluster.nodes[0].port;
    let file = cluster.scratch.path().join("value");
    fs::write(&file, "v".repeat(LONG)).unwrap();
    let own = command(&format!("cli -p {port} -x set big"));
    let mut others = vec![own];
    if Command::new("redis-cli").arg("--version").stdout(Stdio::null()).status().is_ok() {
        let mut redis_cli = Command::new("redis-cli");
        redis_cli.args(["-p", &port.to_string(), "-x", "set", "big"]);
        others.push(redis_cli);
    }
    for mut tool in others {
        let output = tool.stdin(fs::File::open(&file).unwrap()).output().unwrap();
        let (_, said, errors) = result_of(output);
        let text = said + &errors;
        assert!(text.contains("'big' has 25165824 bytes") && text.contains("not done"), "{text}");
    }

    let item = |key: usize, value: &str| format!("{{\"key\":\"{key}\",\"value\":\"{value}\"}}\n");
    let long = "v".repeat((1 << 20) + 1);
    let items = (0..1000).map(|key| item(key, if key == 400 { &long } else { "v" }));
    fs::write(&file, items.collect::<String>()).unwrap();
    let (code, _, text) = run(&format!("import --to 127.0.0.1:{port} {}", file.display()));
    assert_ne!(code, Some(0), "{text}");
    let parts = ["not imported: the value of '400' has 1048577 bytes", "imported 999 of 1000 keys"];
    assert!(parts.iter().all(|part| text.contains(part)), "{text}");
    let mut client = cluster.nodes[0].resp();
    let keys: Vec<String> = (0..1000).map(|key| key.to_string()).collect();
    let exists: Vec<&str> = ["EXISTS"].into_iter().chain(keys.iter().map(|key| &**key)).collect();
    assert_eq!(client.call(&exists).unwrap().number(), Some(999));
}

#[test]
fn the_reason_of_a_close_arrives_though_the_client_still_sends() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let mut cluster = Cluster::new(1, &["--io", io]);
        cluster.nodes[0].password = Some("secret".into());
        cluster.start_all();
        cluster.wait_until_ready();
        let port = cluster.nodes[0].port;
        let rest = vec![b'x'; LONG];
        let set = request(&["SET", "k", &"v".repeat(LONG)]);
        let page = b"GET /livez HTTP/1.1\r\nHost: x\r\nContent-Length: 25165824\r\n\r\n";
        for (what, bytes, reason) in [
            ("no password", set, "unauthenticated bulk length"),
            ("a line without an end", rest.clone(), "too big inline request"),
            ("too many words", [&b"*99999999\r\n"[..], &rest].concat(), "multibulk length"),
            ("a page with a body", [&page[..], &rest].concat(), "413 Content Too Large"),
        ] {
            let words = say_all_then_read(port, &bytes);
            assert!(words.contains(reason), "{io}, {what}: {words:?}");
        }
    }
}

#[test]
fn a_client_too_many_is_told_so_though_it_still_sends() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let cluster = Cluster::start(1, &["--maxclients", "4", "--io", io]);
        let port = cluster.nodes[0].port;
        // A client that has just left may still have its place.
        let enter = || {
            let mut client = Resp::connect(port).ok()?;
            client.call(&["PING"]).is_ok_and(|reply| reply == *"PONG").then_some(client)
        };
        let _clients = [(); 4].map(|()| eventually("there is a place", SOON, enter));
        let words = say_all_then_read(port, &request(&["SET", "k", &"v".repeat(LONG)]));
        assert_eq!(words, "-ERR max number of clients reached\r\n", "{io}");
    }
}
