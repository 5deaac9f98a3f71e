//! The live page's table of the nodes, and the figures that its own node relays.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use nodesync::tls::{Tls, Wire};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose};
use rustix::process::Signal;
use serde_json::json;

use crate::cluster::users::set_user;
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::{Groups, LOWER, UPPER, key_in};
use crate::common::{Port, SOON, eventually, shared};
use crate::monitoring::browser::{Browser, Page};
use crate::monitoring::web::get;
use crate::security::tls::{self, Authority};

const PASSWORD: &str = "Authorization: Bearer secret\r\n";

/// Waits until cells of a node's row match these regular expressions.
#[track_caller]
fn shows_row(page: &mut Page, node: &Node, cells: &[(&str, &str)]) {
    page.until(&format!(
        "[...document.querySelectorAll('#node-rows tr')].some(row => {{
            const text = title => row.querySelector(`[data-title=${{title}}]`)?.innerText;
            return text('Node') == '{}'
                && {}.every(([title, wanted]) => new RegExp(`^(${{wanted}})$`).test(text(title)));
        }})",
        node.port,
        json!(cells)
    ));
}

/// Waits until a node's row has this role, and all figures of a node that is in sync.
#[track_caller]
fn shows_figures(page: &mut Page, node: &Node, role: &str) {
    let cells = [
        ("Role", role),
        ("Version", env!("CARGO_PKG_VERSION")),
        ("Uptime", r"\d+ (s|min)"),
        ("Lag", "0"),
        ("Memory", r"[\d.]+ .?B.*"),
        ("Disk", r"[\d.]+ .?B.*"),
        ("Clients", r"\d+"),
    ];
    shows_row(page, node, &cells);
}

/// The cells of a node that does not answer.
const MISSING: [(&str, &str); 5] =
    [("Version", "–"), ("Uptime", "–"), ("Memory", "–"), ("Disk", "–"), ("Clients", "–")];

#[test]
fn one_login_shows_all_nodes_in_a_table_also_while_members_fail() {
    let _shared = shared();
    let Some(mut browser) = Browser::start() else { return };
    let mut cluster = Cluster::growing(4, &["--maxmemory=64mb"]);
    for (node, zone) in cluster.nodes.iter_mut().zip(["a", "b", "c", "d"]) {
        node.password = Some("secret".into());
        node.flags.push(format!("--availability-zone={zone}"));
    }
    cluster.nodes[3].flags.push("--standby=yes".into());
    // A new cluster refuses a standby until it has raised its feature level.
    cluster.nodes[0].start();
    cluster.nodes[0].wait_until_ready();
    cluster.start_all();
    cluster.nodes.iter().for_each(Node::wait_until_ready);
    set_user(&mut cluster.nodes[0].resp(), &["watcher", "on", ">seen", "+info"]);
    let mut page =
        browser.open(&format!("http://watcher:seen@127.0.0.1:{}/", cluster.nodes[0].port));
    for (node, role) in cluster.nodes.iter().zip(["follower", "follower", "leader", "standby"]) {
        shows_figures(&mut page, node, role);
    }
    shows_row(&mut page, &cluster.nodes[3], &[("Zone", "d"), ("Memory", ".* of 64 MB")]);
    // The browser's own streams fail. They would hang if it asked its user for further logins.
    page.until("members().filter(node => node.isRelayed && node.refused).length == 3");
    let first = "[...byId('cluster-view').children].slice(0, 2).map(section => section.id)";
    assert_eq!(page.run(first), json!(["overview", "charts"]));

    // A frozen member keeps its connections open. It must not hold up the others' figures.
    cluster.nodes[3].signal(Signal::STOP);
    shows_row(&mut page, &cluster.nodes[3], &MISSING);
    let crowd = Vec::from_iter((0..20).map(|_| cluster.nodes[1].resp()));
    shows_row(&mut page, &cluster.nodes[1], &[("Clients", r"2\d")]);
    drop(crowd);
    cluster.nodes[3].signal(Signal::CONT);
    shows_figures(&mut page, &cluster.nodes[3], "standby");

    // Only the winner knows of its campaign, so the timeline has relayed events.
    cluster.nodes[2].kill();
    shows_figures(&mut page, &cluster.nodes[1], "leader");
    page.shows("#news", &format!("{} campaigns for term", cluster.nodes[1].port));
    page.reload();
    shows_row(&mut page, &cluster.nodes[2], &[("Role", "down"), ("Zone", "c")]);
    shows_row(&mut page, &cluster.nodes[2], &MISSING);
    cluster.nodes[2].start();
    shows_figures(&mut page, &cluster.nodes[2], "leader");
    cluster.nodes[1].kill();
    eventually("a write succeeds", SOON, || {
        cluster.nodes[0].resp().call(&["SET", "missed", "1"]).unwrap().is_ok().then_some(())
    });
    shows_row(&mut page, &cluster.nodes[1], &[("Role", "down"), ("Lag", r"\d+ entr(y|ies)")]);

    // The page hears the others only through its own node, so it must not call them dead.
    cluster.nodes[0].signal(Signal::STOP);
    page.shows("body", "The other nodes may be well");
    cluster.nodes[0].signal(Signal::CONT);
    shows_row(&mut page, &cluster.nodes[2], &[("Version", env!("CARGO_PKG_VERSION"))]);

    set_user(&mut cluster.nodes[0].resp(), &["watcher", "-info"]);
    for node in &cluster.nodes {
        shows_row(&mut page, node, &MISSING);
    }
    assert!(page.errors.is_empty(), "{:?}", page.errors);
}

#[test]
fn one_login_shows_the_nodes_and_the_memory_of_all_groups() {
    let _shared = shared();
    let Some(mut browser) = Browser::start() else { return };
    let mut groups = Groups::new([1, 1], &[]);
    for node in groups.first.nodes.iter_mut().chain(&mut groups.second.nodes) {
        node.password = Some("secret".into());
    }
    groups.second.nodes[0].flags.push("--availability-zone=far".into());
    groups.start_all();
    groups.wait_until_ready();
    let mut client = groups.node(1).resp();
    client.call(&["DEL", "ready"]).unwrap();
    client.set(&key_in(LOWER, "user:near"), "small");
    client.set(&key_in(UPPER, "user:far"), &"x".repeat(5 << 20));
    groups.move_slots(UPPER, 2);
    let mut page =
        browser.open(&format!("http://default:secret@127.0.0.1:{}/", groups.node(1).port));
    for group in [1, 2] {
        shows_figures(&mut page, groups.node(group), "leader");
        shows_row(&mut page, groups.node(group), &[("Group", &group.to_string())]);
    }
    page.run("location.hash = '#/memory'");
    page.samples_until("The sample has all 2 keys.");
    page.shows("#largest tbody tr", "5 MB");
    page.shows("#largest", "user:near");
    // A node whose users differ from the asking node's takes no sample for it.
    assert_eq!(get(groups.node(2).port, "/api/sample?rights=00", PASSWORD).0, 409);

    groups.second.nodes[0].kill();
    page.samples_until("Group 2 is not in the sample: no member answers.");
    page.shows("#sample", "The sample has all 1 key.");
    page.run("location.hash = '#/'");
    shows_row(&mut page, groups.node(2), &[("Role", "down"), ("Zone", "far"), ("Lag", "–")]);
    shows_row(&mut page, groups.node(2), &MISSING);
    assert!(page.errors.is_empty(), "{:?}", page.errors);
}

/// Waits until the node at `port` relays a view of `member`.
#[track_caller]
fn assert_relays(port: u16, mut tls: Option<Tls>, member: &Node) {
    let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    let mut wire = Wire::new(&stream, &mut tls);
    wire.shake().unwrap();
    // The node ignores names that are not those of members.
    let target = format!("/events/members?of=1,127.0.0.1:{0},{0}", member.port);
    let request = format!("GET {target} HTTP/1.1\r\nHost: h\r\n{PASSWORD}\r\n");
    wire.write_all(request.as_bytes()).and_then(|()| wire.flush()).unwrap();
    let mut lines = BufReader::new(wire).lines().map(Result::unwrap);
    let wanted = format!("event: {} state", member.port);
    eventually("a view is relayed", SOON, || (lines.next().unwrap() == wanted).then_some(()));
    assert!(lines.next().unwrap().contains(&format!("\"id\":{}", member.port)));
}

/// Gives all nodes a password, and starts them.
fn start_with_password(mut cluster: Cluster) -> Cluster {
    cluster.nodes.iter_mut().for_each(|node| node.password = Some("secret".into()));
    cluster.start_all();
    cluster.wait_until_ready();
    cluster
}

#[test]
fn the_relay_needs_the_right_to_info_and_reaches_members_with_their_own_http_address() {
    let _shared = shared();
    let (mut cluster, ports) = (Cluster::new(2, &[]), Port::take_many(2));
    for (node, port) in cluster.nodes.iter_mut().zip(&ports) {
        node.flags.push(format!("--http=127.0.0.1:{}", port.number));
    }
    let cluster = start_with_password(cluster);
    let (port, member) = (ports[0].number, &cluster.nodes[1]);
    assert_relays(port, None, member);
    set_user(&mut cluster.nodes[0].resp(), &["app", "on", ">scrape", "+get"]);
    let path = format!("/events/members?of={}", member.port);
    assert_eq!(get(port, &path, "").0, 401);
    assert_eq!(get(port, &path, "Authorization: Basic YXBwOnNjcmFwZQ==\r\n").0, 403); // app:scrape
}

#[test]
fn the_relay_uses_tls_also_with_certificates_for_servers_only() {
    let _shared = shared();
    let scratch = tempfile::tempdir().unwrap();
    let authority = Authority::new(scratch.path(), "ca");
    let both = authority.issue(scratch.path(), "both");
    let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    for files in [&both, &authority.sign(scratch.path(), "server", &params)] {
        let mut cluster = Cluster::new(2, &["--tls-peers=yes", "--tls-auth-clients=yes"]);
        cluster.nodes.iter_mut().for_each(|node| node.flags.extend(tls::flags(files)));
        let cluster = start_with_password(cluster);
        let browser = Tls::dial(tls::options(&both).tls.unwrap(), "127.0.0.1").unwrap();
        assert_relays(cluster.nodes[0].port, Some(browser), &cluster.nodes[1]);
    }
}
