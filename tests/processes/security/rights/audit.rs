//! `--audit-log`.

use std::process::Command;
use std::{fs, thread};

use serde_json::Value;

use super::{allowed, tenant};
use crate::cluster::users::log_in;
use crate::common::client::{Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::groups::{Groups, LOWER, UPPER, key_in};
use crate::common::{SOON, eventually, shared};
use crate::groups::assert_error;
use crate::monitoring::page_socket::{OWN, open};

pub fn enable(cluster: &mut Cluster) {
    for node in &mut cluster.nodes {
        node.flags.push(format!("--audit-log={}", node.dir.with_extension("audit").display()));
    }
}

fn start(size: usize) -> Cluster {
    let mut cluster = Cluster::new(size, &[]);
    enable(&mut cluster);
    cluster.start_all();
    cluster.wait_until_ready();
    cluster
}

/// The events of all nodes. No line may have a password, or a character that is not printable.
pub fn stop_and_read(cluster: &mut Cluster) -> Vec<Value> {
    let mut text = String::new();
    for node in &mut cluster.nodes {
        node.stop();
        text += &fs::read_to_string(node.dir.with_extension("audit")).unwrap();
    }
    let is_printable = text.bytes().all(|byte| matches!(byte, b'\n' | b' '..=b'~'));
    assert!(is_printable && !text.contains("hunter2"), "{text}");
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The events of a client, each as one short line.
fn events_of(events: &[Value], client: &Resp) -> Vec<String> {
    let address = client.stream().local_addr().unwrap().to_string();
    let brief = |event: &Value| {
        let fields = ["event", "user", "context", "result", "command"].map(|name| &event[name]);
        let words = fields.into_iter().chain(event["args"].as_array().unwrap());
        Vec::from_iter(words.map(|word| word.as_str().unwrap_or("-"))).join(" ")
    };
    events.iter().filter(|event| event["address"] == address).map(brief).collect()
}

/// Sends commands that are separated by semicolons as one pipeline.
fn send(client: &mut Resp, lines: &str) {
    let requests = Vec::from_iter(lines.split("; ").map(|line| Vec::from_iter(line.split(' '))));
    client.pipeline(&requests).unwrap();
}

/// Pipelines, each with its events.
const CASES: &[(&str, &str)] = &[
    ("SET a b; INCR a; FLUSHALL; INCR", "flush default toplevel OK flushall"),
    ("SET a b; FLUSHDB NOW", "flush default toplevel ERR flushdb NOW"),
    ("SELECT 2; WITH eventual FLUSHDB; SELECT 0", "flush default toplevel OK flushdb"),
    ("FUNCTION FLUSH", "flush default toplevel OK function|flush"),
    (
        "MULTI; FLUSHALL; DISCARD; MULTI; SET a b; INCR a; FLUSHDB; CONFIG SET timeout x; EXEC",
        "flush default multi OK flushdb; settings default multi ERR config|set timeout (redacted)",
    ),
    ("MULTI; FLUSHALL NOW; EXEC", "flush default multi ERR flushall NOW"),
    ("WATCH a; SET a c; MULTI; FLUSHALL; EXEC", "flush default multi EXECABORT flushall"),
    ("EVAL redis.call('flushall')error('late') 0", "flush default lua OK flushall"),
    (
        "MULTI; EVAL redis.call('flushdb') 0; FLUSHALL; EXEC",
        "flush default lua OK flushdb; flush default multi OK flushall",
    ),
    (
        "CONFIG SET masterauth hunter2 timeout 0",
        "settings default toplevel OK config|set masterauth (redacted) timeout 0",
    ),
    (
        "CONFIG SET requirepass my hunter2",
        "users default toplevel ERR config|set requirepass (redacted) (redacted)",
    ),
    (
        "ACL SETUSER u on >hunter2 (~a +get); ACL SETUSER u hunter2; ACL DELUSER u",
        "users default toplevel OK acl|setuser u on (redacted) (~a +get); \
         users default toplevel ERR acl|setuser u (redacted); \
         users default toplevel OK acl|deluser u",
    ),
    ("MEMBER LIST; MEMBER PROMOTE 1", "members default toplevel ERR member|promote 1"),
    (
        "FT.CREATE i SCHEMA t TAG; FT.DROPINDEX i DD",
        "indexes default toplevel OK ft.create i SCHEMA t TAG; \
         indexes default toplevel OK ft.dropindex i DD",
    ),
    (
        "FT.DICTADD d word; FT.DICTDEL d word",
        "indexes default toplevel OK ft.dictadd d word; \
         indexes default toplevel OK ft.dictdel d word",
    ),
    (
        "FUNCTION RESTORE x; FUNCTION RESTORE hunter2 FLUSH",
        "flush default toplevel ERR function|restore (redacted) FLUSH",
    ),
    ("AUTH hunter2 app", "login - toplevel WRONGPASS auth"),
    (
        "AUTH app any; SET \"\n\u{1b}\u{202E} hunter2; EVAL redis.call('flushall') 0",
        "denied app toplevel NOPERM set key \"\n\u{1b}\u{202E}; \
         denied app lua NOPERM flushall command flushall",
    ),
    ("MULTI; GET a; EXEC", "denied app multi NOPERM get key a"),
    (
        "SORT own BY w*; MULTI; SORT own GET w*; EXEC; EVAL redis.call('sort','own','by','w*') 0",
        "denied app toplevel NOPERM sort key *; denied app multi NOPERM sort key *; \
         denied app lua NOPERM sort key *",
    ),
    (
        "WATCH own; SET own 1; MULTI; SELECT 1; INCR own; EXEC; GET b",
        "denied app toplevel NOPERM get key b",
    ),
];

#[test]
fn each_event_is_recorded_once_with_its_client_and_its_result() {
    let _shared = shared();
    let mut cluster = start(3);
    let clients = Vec::from_iter(cluster.nodes.iter().map(|node| {
        tenant(node, "~own +@all -flushall");
        let mut client = node.resp();
        CASES.iter().for_each(|(lines, _)| send(&mut client, lines));
        client
    }));
    let events = stop_and_read(&mut cluster);
    let expected = Vec::from_iter(CASES.iter().flat_map(|(_, events)| events.split("; ")));
    for client in &clients {
        assert_eq!(events_of(&events, client), expected);
    }
    assert_eq!(events.len(), 3 * (1 + expected.len()));
    assert!(events.iter().all(|event| event["time"].as_str().unwrap() > "2026"), "{events:?}");
}

#[test]
fn a_script_that_runs_again_or_in_another_group_counts_once() {
    let _shared = shared();
    let mut groups = Groups::new([2, 1], &[]);
    enable(&mut groups.first);
    enable(&mut groups.second);
    groups.start_all();
    groups.wait_until_ready();
    groups.move_slots(UPPER, 2);
    tenant(groups.node(1), "~own:* +@all");
    let (lower, upper) = (key_in(LOWER, "own"), key_in(UPPER, "own"));
    let script = "redis.pcall('get','other')redis.call('incr',KEYS[1])redis.call('incr',KEYS[2])";
    let mut clients = Vec::from_iter(groups.nodes().map(|node| log_in(node, "app", "any")));
    for (one, other) in [(&lower, &lower), (&upper, &upper), (&lower, &upper)].repeat(8) {
        for client in &mut clients {
            client.send(&["EVAL", script, "2", one, other]).unwrap();
        }
        clients.iter_mut().for_each(|client| assert_eq!(client.receive().unwrap().error(), None));
    }
    let mut admin = groups.node(2).resp();
    allowed(&mut admin, "FLUSHALL; FT.CREATE i SCHEMA t TAG; FT.DROPINDEX i; ACL DELUSER none");
    let events = [stop_and_read(&mut groups.first), stop_and_read(&mut groups.second)].concat();
    for client in &clients {
        assert_eq!(events_of(&events, client), ["denied app lua NOPERM get key other"; 24]);
    }
    let changes = events_of(&events, &admin);
    assert!(changes.len() == 4 && changes.iter().all(|it| it.contains(" OK ")), "{changes:?}");
}

#[test]
fn a_flood_is_counted_and_hides_no_flush() {
    let _shared = shared();
    let mut cluster = start(1);
    let mut client = cluster.nodes[0].resp();
    send(&mut client, &["AUTH nobody hunter2; FLUSHALL NOW"; 2000].join("; "));
    allowed(&mut client, "FLUSHALL");
    let events = stop_and_read(&mut cluster);
    assert!(events.len() < 1000);
    assert_eq!(events_of(&events, &client).last().unwrap(), "flush default toplevel OK flushall");
    let logins = events.iter().filter(|event| event["event"] == "login");
    assert_eq!(logins.map(|event| event["count"].as_u64().unwrap()).sum::<u64>(), 2000);
}

#[test]
fn the_page_is_audited_and_lines_wait_for_a_file_that_is_away() {
    let _shared = shared();
    let mut cluster = start(1);
    let node = &cluster.nodes[0];
    let path = node.dir.with_extension("audit");
    fs::remove_file(&path).unwrap();
    fs::create_dir(&path).unwrap();
    let mut page = open(node.port, &[OWN]).unwrap();
    page.send(&["FLUSHALL"]);
    page.expect("+OK");
    let mut http = Resp::connect(node.port).unwrap();
    http.send_bytes(
        b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic YTpi\r\n\r\n",
    )
    .unwrap();
    let response = std::io::read_to_string(std::io::Read::take(http.stream(), 12)).unwrap();
    assert_eq!(response, "HTTP/1.1 401");
    eventually("it warns", SOON, || node.log().contains("Cannot write the audit").then_some(()));
    fs::remove_dir(&path).unwrap();
    let events = stop_and_read(&mut cluster);
    assert!(events[0]["client"] == "live-page" && events[0]["event"] == "flush", "{events:?}");
    assert_eq!(events_of(&events, &http), ["login - toplevel WRONGPASS auth"]);
}

#[test]
fn a_flush_is_recorded_although_its_client_gets_no_reply() {
    let _shared = shared();
    let mut cluster = start(1);
    let (mut client, mut admin) = (cluster.nodes[0].resp(), cluster.nodes[0].resp());
    allowed(&mut admin, "CLIENT PAUSE 60000 WRITE");
    client.send(&["FLUSHALL"]).unwrap();
    eventually("it waits", SOON, || (admin.info("blocked_clients") == "1").then_some(()));
    ask(&mut admin, "CLIENT KILL TYPE normal");
    assert!(client.receive().is_err());
    let events = stop_and_read(&mut cluster);
    assert_eq!(events_of(&events, &client), ["flush default toplevel UNKNOWN flushall"]);
}

#[test]
fn a_password_within_the_name_of_a_user_is_hidden() {
    let _shared = shared();
    let mut cluster = start(1);
    let mut client = cluster.nodes[0].resp();
    client.call(&["ACL", "SETUSER", "app on >hunter2"]).unwrap();
    let events = stop_and_read(&mut cluster);
    assert_eq!(events_of(&events, &client), ["users default toplevel ERR acl|setuser (redacted)"]);
}

#[test]
fn the_reader_of_a_named_pipe_gets_all_lines() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    enable(&mut cluster);
    let path = cluster.nodes[0].dir.with_extension("audit");
    assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
    let reader = thread::spawn(move || fs::read_to_string(path).unwrap());
    cluster.start_all();
    cluster.wait_until_ready();
    allowed(&mut cluster.nodes[0].resp(), "FLUSHALL; FLUSHDB");
    cluster.nodes[0].stop();
    assert_eq!(reader.join().unwrap().lines().count(), 2);
}

#[test]
fn an_aborted_script_leaves_its_denials_and_no_flush() {
    let _shared = shared();
    let mut cluster = start(2);
    let endless = "redis.pcall('get','b')redis.call('flushdb')repeat\tuntil(false)";
    let clients = Vec::from_iter(cluster.nodes.iter().map(|node| {
        allowed(&mut node.resp(), "CONFIG SET script-time-limit 1000");
        let mut client = tenant(node, "~own +@all");
        assert_error(&client.call(&["EVAL", endless, "0"]).unwrap(), &["script-time-limit"]);
        send(&mut client, &format!("MULTI; EVAL redis.pcall('get','a') 0; EVAL {endless} 0; EXEC"));
        client
    }));
    let events = stop_and_read(&mut cluster);
    let expected = ["b", "b", "a"].map(|key| format!("denied app lua NOPERM get key {key}"));
    for client in &clients {
        assert_eq!(events_of(&events, client), expected);
    }
}

#[test]
fn a_group_at_an_older_level_records_a_script_without_its_address() {
    let _shared = shared();
    let mut groups = Groups::new([1, 1], &["--feature-level=8"]);
    enable(&mut groups.first);
    enable(&mut groups.second);
    groups.start_all();
    groups.wait_until_ready();
    groups.move_slots(UPPER, 2);
    let mut client = tenant(groups.node(1), "~own:* +@all");
    log_in(groups.node(2), "app", "any");
    let script = "redis.call('incr',KEYS[1])redis.pcall('get','other')";
    assert_eq!(client.call(&["EVAL", script, "1", &key_in(UPPER, "own")]).unwrap().error(), None);
    let mut events = stop_and_read(&mut groups.second);
    events.retain(|event| event["event"] == "denied");
    assert!(matches!(&events[..], [it] if it["user"] == "app"), "{events:?}");
}

#[test]
fn a_command_without_a_login_is_recorded_unless_it_is_a_health_check() {
    let _shared = shared();
    let mut cluster = start(1);
    allowed(&mut cluster.nodes[0].resp(), "CONFIG SET requirepass hunter2");
    let mut client = Resp::connect(cluster.nodes[0].port).unwrap();
    send(&mut client, "PING; INFO; SET a hunter2");
    let events = stop_and_read(&mut cluster);
    assert_eq!(events_of(&events, &client), ["login - toplevel NOAUTH set"]);
}

#[test]
fn a_peer_with_another_secret_is_a_failed_login() {
    let _shared = shared();
    let mut cluster = Cluster::new(2, &[]);
    enable(&mut cluster);
    for node in &mut cluster.nodes {
        node.password = Some(format!("hunter2-{}", node.port));
        node.start();
    }
    eventually("both record it", SOON, || {
        let mut paths = cluster.nodes.iter().map(|node| node.dir.with_extension("audit"));
        paths.all(|path| fs::metadata(path).is_ok_and(|it| it.len() > 0)).then_some(())
    });
    let events = stop_and_read(&mut cluster);
    assert!(
        events.iter().all(|it| it["event"] == "login" && it["context"] == "peer"),
        "{events:?}"
    );
}
