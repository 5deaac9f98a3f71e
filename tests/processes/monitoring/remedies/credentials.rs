//! Passwords, peer secrets and certificates of nodes.

use std::fs;
use std::path::PathBuf;
use std::time::SystemTime;

use nodesync::types::{Date, date};

use super::Kind;
use super::raised::{
    Ended, Raised, cluster, flags_for, restart, restart_with, say, started, write_kept,
};
use crate::cluster::preload::{control_clock, shift_clock};
use crate::common::client::{Resp, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::{SOON, eventually};
use crate::security::credentials::install;
use crate::security::tls::{Authority, flags};

fn with_password(size: usize, password: &str) -> Cluster {
    let mut cluster = Cluster::new(size, &[]);
    cluster.nodes.iter_mut().for_each(|node| node.password = Some(password.into()));
    cluster
}

fn secret_file(node: &Node) -> PathBuf {
    node.dir.with_extension("secret")
}

fn give_secret(node: &mut Node, secret: &str) {
    install(&secret_file(node), secret);
    node.flags.push(format!("--peer-secret-file={}", secret_file(node).display()));
}

fn with_secrets(size: usize) -> Cluster {
    let mut cluster = Cluster::new(size, &[]);
    cluster.nodes.iter_mut().for_each(|node| give_secret(node, "shared"));
    started(cluster)
}

/// Waits for the condition of the odd node. That blames its peers until it misses their heartbeats.
fn blaming(odd: &Node, asked: &Node, kind: Kind, advice: &str) -> Raised {
    eventually("status names the odd node", SOON, || {
        Some(Raised::at(asked, kind, advice))
            .filter(|it| it.cause.starts_with(&odd.port.to_string()))
    })
}

pub fn give_it_the_secret_of_the_others(kind: Kind) -> Option<Ended> {
    let cluster = with_secrets(3);
    let (odd, leader) = (&cluster.nodes[0], &cluster.nodes[2]);
    install(&secret_file(odd), "other");
    let raised = blaming(odd, leader, kind, "the content of their --peer-secret-file");
    install(&secret_file(odd), fs::read(secret_file(leader)).unwrap());
    raised.ends(leader)
}

pub fn restart_it_without_the_secret_file(kind: Kind) -> Option<Ended> {
    let mut cluster = started(with_password(3, "shared"));
    let [odd, _, leader] = &mut cluster.nodes[..] else { unreachable!() };
    odd.stop();
    give_secret(odd, "other");
    odd.start();
    let raised = blaming(odd, leader, kind, "with their requirepass and without that file");
    odd.flags.pop();
    restart(odd);
    raised.ends(leader)
}

pub fn mend_the_secret_file(kind: Kind) -> Option<Ended> {
    let cluster = with_secrets(1);
    let node = &cluster.nodes[0];
    install(&secret_file(node), "");
    let raised = Raised::at(node, kind, "mend the files");
    install(&secret_file(node), "shared");
    raised.ends(node)
}

pub fn write_the_present_password(kind: Kind) -> Option<Ended> {
    let mut cluster = Cluster::new(3, &["--requirepass=old"]);
    cluster.start_all();
    cluster.nodes.iter().for_each(Node::wait_until_ready);
    let admin = &mut Resp::connect_as(cluster.nodes[0].port, Some("old")).unwrap();
    write_kept(admin);
    assert!(ask(admin, "CONFIG SET requirepass new").is_ok());
    let asking = format!("--node {} --requirepass new", cluster.nodes[2].port);
    let raised = Raised::with_flags(&asking, kind, "present password into the setting", || ());
    for (at, node) in cluster.nodes.iter_mut().enumerate() {
        node.flags.retain(|flag| flag != "--requirepass=old");
        node.password = Some("new".into());
        restart(node);
        // Until the last node has the new password, the others accept the old one from peers.
        if at == 0 {
            Raised::at(node, kind, "restart that node with the new password");
        }
    }
    assert!(Resp::connect_as(cluster.nodes[0].port, Some("old")).is_err());
    raised.ends(&cluster.nodes[0])
}

/// Three nodes with a password, of which the first has restarted without it.
fn with_open_node(kind: Kind, advice: &str) -> (Cluster, Raised) {
    let mut cluster = Cluster::new(3, &[]);
    cluster.nodes.iter_mut().for_each(|node| node.password = Some("secret".into()));
    let mut cluster = started(cluster);
    cluster.nodes[0].password = None;
    restart(&mut cluster.nodes[0]);
    let raised = Raised::at(&cluster.nodes[1], kind, advice);
    (cluster, raised)
}

pub fn restart_it_with_the_password(kind: Kind) -> Option<Ended> {
    let (mut cluster, raised) = with_open_node(kind, "restart it with their --requirepass-file");
    cluster.nodes[0].password = Some("secret".into());
    restart(&mut cluster.nodes[0]);
    raised.ends(&cluster.nodes[0])
}

pub fn restart_the_others_without_the_password(kind: Kind) -> Option<Ended> {
    let (mut cluster, raised) = with_open_node(kind, "restart the others without it");
    for node in &mut cluster.nodes[1..] {
        node.password = None;
        restart(node);
    }
    raised.ends(&cluster.nodes[0])
}

pub fn give_it_the_lost_password(kind: Kind) -> Option<Ended> {
    let mut cluster = Cluster::new(3, &[]);
    cluster.nodes.iter_mut().for_each(|node| node.password = Some("secret".into()));
    let mut cluster = started(cluster);
    let node = &mut cluster.nodes[0];
    // With the password in the log, the node stays closed without its setting.
    say(node, "CONFIG SET requirepass secret");
    let (asking, password) = (flags_for(node), node.password.take());
    restart(node);
    let advice = "give it the password of the others again";
    let raised = Raised::with_flags(&asking, kind, advice, || ());
    node.password = password;
    restart(node);
    raised.ends(node)
}

pub fn require_the_password_again(kind: Kind) -> Option<Ended> {
    let mut cluster = cluster(1, &[]);
    let node = &mut cluster.nodes[0];
    restart_with(node, "--requirepass=secret");
    let mut admin = Resp::connect_as(node.port, Some("secret")).unwrap();
    assert!(ask(&mut admin, "ACL SETUSER default nopass").is_ok());
    let raised = Raised::at(node, kind, "run `");
    say(node, &raised.filled("", &[("PASSWORD", "secret")]));
    let refusal = ask(&mut node.resp(), "DBSIZE");
    assert!(refusal.error().is_some_and(|it| it.starts_with("NOAUTH")), "{refusal:?}");
    node.password = Some("secret".into());
    raised.ends(node)
}

pub fn give_it_a_certificate_of_their_authority(kind: Kind) -> Option<Ended> {
    let mut cluster = Cluster::new(3, &["--tls-peers=yes"]);
    let dir = cluster.scratch.path().to_owned();
    let [theirs, other] = ["theirs", "other"].map(|name| Authority::new(&dir, name));
    let certify = |node: &Node, authority: &Authority| {
        let mut files = authority.issue(&dir, &node.port.to_string());
        let own = node.dir.with_extension("ca");
        install(&own, fs::read(files.authorities.replace(own.clone()).unwrap()).unwrap());
        flags(&files)
    };
    for node in &mut cluster.nodes {
        node.flags.extend(certify(node, &theirs));
    }
    let mut cluster = started(cluster);
    let [odd, _, leader] = &mut cluster.nodes[..] else { unreachable!() };
    odd.stop();
    certify(odd, &other);
    odd.start();
    let raised = blaming(odd, leader, kind, "a certificate from that authority");
    certify(odd, &theirs);
    raised.ends(leader)
}

pub fn replace_the_certificate(kind: Kind) -> Option<Ended> {
    let mut cluster = Cluster::new(1, &[]);
    let dir = cluster.scratch.path().to_owned();
    let authority = Authority::new(&dir, "ca");
    let today = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() / 86_400;
    let files = authority.issue_until(&dir, "node", Date::of_day(today as i64 + 5));
    cluster.nodes[0].flags.extend(flags(&files));
    control_clock(&mut cluster.nodes[0]);
    let cluster = started(cluster);
    let node = &cluster.nodes[0];
    // No node starts with an expired certificate.
    if kind == Kind::CertificateExpired {
        shift_clock(node, 6 * 86_400);
    }
    let raised = Raised::at(node, kind, "replace the files, which needs no restart");
    assert!(raised.cause.ends_with(&date(today + 5)), "{}", raised.cause);
    authority.issue(&dir, "node");
    raised.ends(node)
}
