//! The pages for browsers, monitoring and health checks, on the port of the clients and elsewhere.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use serde_json::Value;

use crate::cluster::users::set_user;
use crate::common::client::{Reply, Resp};
use crate::common::cluster::Cluster;
use crate::common::{Port, SOON, eventually, shared};
use crate::monitoring::browser::Browser;

/// Sends a request on a connection of its own. Returns the status and the body.
pub fn get(port: u16, path: &str, headers: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n");
    stream.write_all(format!("{request}{headers}\r\n").as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((&response, ""));
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    (status.unwrap_or(0), body.to_owned())
}

fn status(port: u16) -> Value {
    let (code, body) = get(port, "/api/status", "");
    assert_eq!(code, 200, "{body}");
    serde_json::from_str(&body).unwrap()
}

#[test]
fn both_front_ends_serve_pages_and_commands_on_one_port() {
    let _shared = shared();
    let cluster = Cluster::start(2, &[]);
    for node in &cluster.nodes {
        assert_eq!(get(node.port, "/livez", ""), (200, "ok\n".into()));
        let (code, checks) = get(node.port, "/readyz?verbose", "");
        assert!(code == 200 && checks.contains("[+] there is a leader"), "{checks}");
        let view = status(node.port);
        assert_eq!((&view["id"], &view["lab"]), (&node.port.into(), &Value::Null));
        assert!(get(node.port, "/", "").1.contains("</html>"));
        assert_eq!(get(node.port, "/nowhere", "").0, 404);
        // A key is no page.
        assert!(node.line().ask("GET ready").unwrap().contains("yes"));
    }
}

#[test]
fn nothing_that_a_browser_sends_is_a_command() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let port = cluster.nodes[0].port;
    for text in [
        "GET / HTTP/1.1\r\nHost: h\r\nSET bad 1\r\n\r\nSET bad 1\r\n",
        "GET / HTTP/1.1\r\nHost: h\r\nContent-Length: 11\r\n\r\nSET bad 1\r\n",
        "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 11\r\n\r\nSET bad 1\r\n",
        "GET /livez HTTP/1.1\r\nHost: h\r\n\r\n*3\r\n$3\r\nSET\r\n$3\r\nbad\r\n$1\r\n1\r\n",
    ] {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        stream.write_all(text.as_bytes()).unwrap();
        // The node closes, perhaps with a reset because of what it has not read.
        let _ = stream.read_to_end(&mut Vec::new());
    }
    assert_eq!(cluster.nodes[0].resp().get("bad"), None);
}

#[test]
fn metrics_are_what_prometheus_reads() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let mut client = cluster.nodes[0].resp();
    (0..50).for_each(|number| client.set(&format!("key {number}"), "value"));
    for node in &cluster.nodes {
        // A strong read: from now on this node has all that was written.
        assert_eq!(node.resp().get("key 49").as_deref(), Some("value"));
        let (code, text) = get(node.port, "/metrics", "");
        assert_eq!(code, 200);
        let lines = text.lines().map(|line| Ok(line.to_owned()));
        let scrape = prometheus_parse::Scrape::parse(lines).unwrap();
        let named = |name: &str| {
            let name = format!("nodesync_{name}");
            scrape.samples.iter().filter(move |sample| sample.metric == name).collect::<Vec<_>>()
        };
        let number = |name: &str| match named(name)[..] {
            [sample] => match sample.value {
                prometheus_parse::Value::Gauge(value) | prometheus_parse::Value::Counter(value) => {
                    value
                }
                ref other => panic!("{name}: {other:?}"),
            },
            ref other => panic!("{name}: {other:?}"),
        };
        assert_eq!((number("quorum_alive"), number("keys")), (1.0, 51.0));
        assert_eq!(number("leader_id"), f64::from(cluster.nodes[2].port));
        assert_eq!(named("peer_lag_entries").len(), 2);
        assert_eq!(named("role").len(), 5);
        for stage in named("stage_duration_seconds") {
            let prometheus_parse::Value::Histogram(buckets) = &stage.value else { panic!() };
            assert!(buckets.is_sorted_by(|a, b| a.less_than < b.less_than && a.count <= b.count));
        }
    }
}

#[test]
fn with_a_password_all_but_health_asks_for_it() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    cluster.nodes[0].password = Some("secret".into());
    cluster.start_all();
    cluster.wait_until_ready();
    let port = cluster.nodes[0].port;
    assert_eq!(get(port, "/livez", "").0, 200);
    // A new cluster first agrees on its feature level.
    eventually("it is ready", SOON, || (get(port, "/readyz", "").0 == 200).then_some(()));
    for path in ["/", "/metrics", "/api/status", "/events", "/lab/kill?id=1"] {
        assert_eq!(get(port, path, "").0, 401, "{path}");
    }
    assert_eq!(get(port, "/metrics", "Authorization: Bearer secret\r\n").0, 200);
    let mut client = cluster.nodes[0].resp();
    for (user, right) in [("prometheus", "+info"), ("app", "+get")] {
        set_user(&mut client, &[user, "on", ">scrape", right]);
    }
    let basic = |pair: &str| format!("Authorization: Basic {pair}\r\n");
    for (pair, status) in [
        ("ZGVmYXVsdDpzZWNyZXQ=", 200),     // default:secret
        ("ZGVmYXVsdDpzY3JhcGU=", 401),     // default:scrape
        ("cHJvbWV0aGV1czpzY3JhcGU=", 200), // prometheus:scrape
        ("YXBwOnNjcmFwZQ==", 403),         // app:scrape
    ] {
        assert_eq!(get(port, "/metrics", &basic(pair)).0, status, "{pair}");
    }
    let kill = get(port, "/lab/kill?id=1", &basic("cHJvbWV0aGV1czpzY3JhcGU="));
    assert_eq!(kill.0, 403, "{kill:?}");
    assert_eq!(client.info("acl_access_denied_auth"), "1");
    assert_eq!(client.info("acl_access_denied_cmd"), "2");
}

#[test]
fn pages_move_to_an_address_of_their_own_or_away() {
    let _shared = shared();
    let own = Port::take();
    let cluster = Cluster::start(1, &["--http", &format!("127.0.0.1:{}", own.number)]);
    let port = cluster.nodes[0].port;
    assert_eq!(get(own.number, "/livez", "").0, 200);
    assert_eq!(get(port, "/livez", "").0, 0, "closed without a word");
    // The other port knows no commands.
    let mut client = TcpStream::connect(("127.0.0.1", own.number)).unwrap();
    client.write_all(b"PING\r\n").unwrap();
    let mut answer = String::new();
    client.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 400"), "{answer}");
    drop(cluster);
    let cluster = Cluster::start(1, &["--http", "off"]);
    assert_eq!(get(cluster.nodes[0].port, "/livez", "").0, 0);
}

/// The events of a node, from now on.
fn events(port: u16) -> impl Iterator<Item = Value> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    stream.write_all(b"GET /events HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n").unwrap();
    let lines = BufReader::new(stream).lines().map(Result::unwrap);
    let mut views = lines.filter_map(|line| {
        line.strip_prefix("data: ").map(|data| serde_json::from_str::<Value>(data).unwrap())
    });
    // Who has got the first view watches. An event may come before it.
    assert!(views.any(|view| view["role"].is_string()));
    views
}

#[test]
fn a_survivor_tells_of_an_election_as_it_happens() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    let mut told = events(cluster.nodes[0].port);
    cluster.nodes[2].kill();
    let (mut has_voted, mut leader, began) = (false, None, Instant::now());
    // Threads tell them, so a busy machine may swap the two.
    while !has_voted || leader.is_none() {
        let event = told.next().unwrap();
        assert!(began.elapsed() < SOON, "{has_voted} {leader:?}");
        has_voted |= event["event"] == "vote" && event["granted"] == true;
        if event["event"] == "leader" {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
            let late = now.saturating_sub(event["at_ms"].as_u64().unwrap());
            println!("the election was shown after {late} ms");
            assert!(late < 1000, "{late} ms");
            leader = Some(event);
        }
    }
    let leader = leader.unwrap();
    // Either survivor may be the first one.
    let survivors = [0, 1].map(|at| Value::from(cluster.nodes[at].port));
    assert!(survivors.contains(&leader["leader"]), "{leader}");
}

#[test]
fn the_buttons_of_a_lab_kill_and_start_nodes_and_strangers_have_none() {
    let _shared = shared();
    let cluster = Cluster::start(3, &["--lab", "yes"]);
    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.port).collect();
    let token = status(ports[0])["lab"].as_str().unwrap().to_owned();
    let press =
        |action: &str, token: &str| get(ports[0], &format!("/lab/{action}token={token}"), "");
    let victim = format!("kill?id={}&", ports[2]);
    assert_eq!(press(&victim, "0").0, 403);
    let (code, text) = press(&victim, &token);
    assert!(code == 200 && text.starts_with("killed node"), "{text}");
    cluster.nodes[0].resp().set("while", "away");
    assert_eq!(press(&victim, &token).0, 409, "it does not run");
    let (code, text) = press(&format!("start?id={}&", ports[2]), &token);
    assert!(code == 200 && text.starts_with("started node"), "{text}");
    // It answers LOADING first.
    eventually("the node is back", SOON, || {
        let reply = Resp::connect(ports[2]).ok()?.call(&["GET", "while"]).ok()?;
        (reply == Reply::Bulk("away".into())).then_some(())
    });
    // It is no child of this test.
    assert_eq!(press(&victim, &token).0, 200);
}

/// The charts of a page that opens now begin minutes ago.
#[test]
fn a_node_tells_its_last_minutes_to_those_who_ask() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let port = cluster.nodes[0].port;
    let seconds = eventually("the node has a history", SOON, || {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        let request = "GET /events?history=300 HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n";
        stream.write_all(request.as_bytes()).unwrap();
        let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
        lines.find(|line| line == "event: history").expect("it comes before all views");
        let told: Value =
            serde_json::from_str(lines.next().unwrap().strip_prefix("data: ").unwrap()).unwrap();
        let views = told["views"].as_array().unwrap().clone();
        (views.len() > 1).then_some(views)
    });
    let of = |at: usize, name: &str| seconds[at][name].as_u64().unwrap();
    assert!(of(1, "at_ms") - of(0, "at_ms") >= 990, "{seconds:?}");
    assert!(of(1, "last") >= of(0, "last") && seconds[1]["leader"] == port, "{seconds:?}");
    assert!(seconds[1]["stages"]["sync"]["count"].as_u64() > Some(0), "{seconds:?}");
}

#[test]
fn a_log_in_json_has_names_and_numbers() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--log-format", "json"]);
    let log = cluster.nodes[0].log();
    let lines: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let leader = lines.iter().find(|line| line["event"] == "leader").expect("an election");
    assert_eq!((&leader["level"], &leader["tag"]), (&"info".into(), &"ELECTION".into()));
    let port = &Value::from(cluster.nodes[0].port);
    assert_eq!((&leader["node"], &leader["leader"], &leader["term"]), (port, port, &1.into()));
    assert!(leader["time"].as_str().unwrap().ends_with('Z'));
}

/// The page's own script draws what the nodes tell, also after the one that served it is gone. A
/// node that is cut off keeps its own vote alone, whatever it had in the election before.
#[test]
fn a_browser_shows_elections() {
    let _shared = shared();
    let Some(mut browser) = Browser::start() else { return };
    let mut cluster = Cluster::start(3, &["--lab", "yes"]);
    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.port).collect();
    let mut page = browser.open(&format!("http://127.0.0.1:{}/", ports[1]));
    let mut shows = |what: &str| page.shows("body", what);
    shows(&format!("{} leads", ports[2]));
    cluster.nodes[2].kill();
    shows(&format!("{} leads", ports[1]));
    // The page has seen its two votes.
    shows("2 votes");
    cluster.nodes[2].start();
    shows(&format!("{} leads in term", ports[2]));
    let (cut, token) = (ports[1], status(ports[0])["lab"].as_str().unwrap().to_owned());
    assert_eq!(get(ports[0], &format!("/lab/cut?id={cut}&token={token}"), "").0, 200);
    shows("1 pre-vote\nneeds 2 of 3");
    cluster.nodes[1].kill();
    shows(&format!("{cut} is down"));
    assert!(page.errors.is_empty(), "{:?}", page.errors);
}

#[test]
fn a_browser_shows_a_replica_of_redis_and_warns_when_the_kept_one_has_gone() {
    let _shared = shared();
    let Some((mut browser, redis)) =
        Browser::start().zip(crate::compatibility::real_redis::Redis::start(&[]))
    else {
        return;
    };
    let cluster = Cluster::start(3, &["--feed-memory", "8mb"]);
    let (feeder, port) = (&cluster.nodes[1], redis.port.number);
    let keep = ["REPLICAOF", "127.0.0.1", &port.to_string(), "KEEP", "REVISION", "0"];
    assert!(feeder.resp().call(&keep).unwrap().is_ok());
    let mut page = browser.open(&format!("http://127.0.0.1:{}/", cluster.nodes[0].port));
    page.shows("#conditions", &format!("kept replica 127.0.0.1:{port} follows no member"));
    redis.call(&format!("REPLICAOF 127.0.0.1 {}", feeder.port));
    page.shows(
        "#replicas",
        &format!("127.0.0.1:{port} follows node {}: online, lag 0.0 s", feeder.port),
    );
    assert_eq!(page.run("byId('conditions').textContent.includes('kept replica')"), false);
    assert!(page.errors.is_empty(), "{:?}", page.errors);
}

#[test]
fn a_browser_shows_limits_and_the_events_from_before_it_came() {
    let _shared = shared();
    let Some(mut browser) = Browser::start() else { return };
    let mut cluster = Cluster::start(3, &["--maxmemory", "64mb"]);
    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.port).collect();
    cluster.nodes[2].kill();
    eventually("another node leads", SOON, || {
        (status(ports[0])["leader"] == ports[1]).then_some(())
    });
    let mut page = browser.open(&format!("http://127.0.0.1:{}/", ports[0]));
    page.shows("#news", &format!("{} leads in term", ports[2]));
    page.shows("#news", &format!("{} is gone", ports[2]));
    // Only the other survivor knows this event.
    page.shows("#news", &format!("{} campaigns for term", ports[1]));
    // An event may arrive before the view that names its node.
    page.run("receiveEvent(newNode(null, ''), { event: 'caught_up', at_ms: Date.now() })");
    assert_eq!(page.run("groups.some(it => it.lines.some(line => line.by.has(null)))"), false);
    page.shows("#capacity", "of 64 MB");
    for (name, value, shown) in [("maxmemory", "0", "no limit"), ("maxdisk", "3gb", "of 3 GB")] {
        assert!(cluster.nodes[1].resp().call(&["CONFIG", "SET", name, value]).unwrap().is_ok());
        page.shows("#capacity", shown);
    }
    assert!(page.errors.is_empty(), "{:?}", page.errors);
}
