//! Renewals of certificates that the peers would accept or refuse.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use nodesync::client::Connection;
use nodesync::tls::{Files, Tls, Wire};
use rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
use rcgen::{CertificateParams, DnType};

use super::peer_secret::give_secret;
use super::{await_blamed, await_sound, await_status, install, restart};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::Groups;
use crate::common::{Port, SOON, eventually, shared};
use crate::security::tls::{Authority, flags, options};

const HOST: &str = "127.0.0.1";

fn params(host: &str, usages: &[ExtendedKeyUsagePurpose]) -> CertificateParams {
    let mut params = CertificateParams::new([host.to_owned()]).unwrap();
    params.extended_key_usages = usages.to_vec();
    params.distinguished_name.push(DnType::CommonName, "default");
    params
}

/// Gives a node its own copies of a certificate and of the authority.
fn issue(authority: &Authority, node: &Node, params: &CertificateParams) {
    let new = authority.sign(node.dir.parent().unwrap(), "new", params);
    for (kind, file) in [("key", new.key), ("crt", new.certificate), ("ca", new.authorities)] {
        install(&node.dir.with_extension(kind), fs::read(file.unwrap()).unwrap());
    }
}

/// Lets the node use TLS with its peers. It still serves the tools in clear text.
fn certify(authority: &Authority, node: &mut Node, usages: &[ExtendedKeyUsagePurpose]) {
    issue(authority, node, &params(HOST, usages));
    let [certificate, key, authorities] =
        ["crt", "key", "ca"].map(|kind| Some(node.dir.with_extension(kind)));
    node.flags.extend(flags(&Files { certificate, key, authorities, is_for_peers: false }));
    node.flags.push("--tls-peers=yes".into());
}

fn certified_cluster() -> (Authority, Cluster) {
    let mut cluster = Cluster::new(3, &[]);
    let authority = Authority::new(cluster.scratch.path(), "ca");
    cluster.nodes.iter_mut().for_each(|node| certify(&authority, node, &[ServerAuth, ClientAuth]));
    cluster.start_all();
    cluster.wait_until_ready();
    (authority, cluster)
}

fn await_renewal(node: &Node) {
    let is_renewed = || node.log().contains("New certificates are in use").then_some(());
    eventually("the node uses its new files", SOON, is_renewed);
}

/// The answer to a request by TLS; empty if the connection fails.
fn answer(port: u16, files: &Files, request: &str) -> String {
    let stream = TcpStream::connect((HOST, port)).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    let mut tls = Some(Tls::dial(options(files).tls.unwrap(), HOST).unwrap());
    let (mut wire, mut answer) = (Wire::new(&stream, &mut tls), String::new());
    let _ = wire.write_all(request.as_bytes()).and_then(|()| wire.read_to_string(&mut answer));
    answer
}

#[test]
fn a_renewal_without_client_auth_keeps_the_members_together() {
    let _shared = shared();
    let (authority, mut cluster) = certified_cluster();
    for node in &cluster.nodes {
        issue(&authority, node, &params(HOST, &[ServerAuth]));
    }
    await_sound(&cluster.nodes[2]);
    cluster.nodes.iter().for_each(await_renewal);
    restart(&mut cluster.nodes[0]);
    await_sound(&cluster.nodes[0]);
}

#[test]
fn nodes_without_client_auth_join_and_extend_a_cluster() {
    let _shared = shared();
    let mut groups = Groups::new([3, 1], &[]);
    let (authority, founder) =
        (Authority::new(groups.first.scratch.path(), "ca"), groups.first.nodes[1].port);
    for node in groups.first.nodes.iter_mut().chain(&mut groups.second.nodes) {
        certify(&authority, node, &[ServerAuth]);
        give_secret(node, "of-peers");
        node.password = Some("of-clients".into());
    }
    // The founder serves its clients with threads.
    groups.first.nodes[1].forget_peers();
    [0, 2].into_iter().for_each(|at| groups.first.nodes[at].join(founder));
    groups.start_all();
    groups.wait_until_ready();
    await_sound(groups.node(2));
}

#[test]
fn a_running_cluster_turns_tls_on_with_certificates_without_client_auth() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &["--tls-auth-clients=optional"]);
    let authority = Authority::new(cluster.scratch.path(), "ca");
    for (node, peers) in cluster.nodes.iter_mut().zip(["optional", "no", "no"]) {
        certify(&authority, node, &[ServerAuth]);
        *node.flags.last_mut().unwrap() = format!("--tls-peers={peers}");
    }
    cluster.start_all();
    await_sound(&cluster.nodes[0]);
}

/// The files of a client with these key usages.
fn client(authority: &Authority, dir: &Path, usages: &[ExtendedKeyUsagePurpose]) -> Files {
    authority.sign(dir, &format!("{usages:?}"), &params(HOST, usages))
}

#[test]
fn the_certificate_of_a_server_admits_no_client_and_logs_none_in() {
    let _shared = shared();
    let (ping, page) = ("PING\r\nQUIT\r\n", "GET /livez HTTP/1.0\r\n\r\n");
    for (io, demand) in [("poll", "yes"), ("threads", "yes"), ("poll", "optional")] {
        let http = Port::take();
        let mut cluster = Cluster::new(1, &["--io", io, "--tls-auth-clients", demand]);
        let authority = Authority::new(cluster.scratch.path(), "ca");
        let proper = client(&authority, cluster.scratch.path(), &[ClientAuth]);
        let server = client(&authority, cluster.scratch.path(), &[ServerAuth]);
        let node = &mut cluster.nodes[0];
        certify(&authority, node, &[ServerAuth]);
        node.password = Some("secret".into());
        node.flags.push("--tls-auth-clients-user=CN".into());
        node.flags.extend((io == "threads").then(|| format!("--http={HOST}:{}", http.number)));
        node.start();
        let (port, address) = (node.port, format!("{HOST}:{}", node.port));
        eventually("a client is logged in by its certificate", SOON, || {
            let reply = Connection::connect(&address, &options(&proper)).ok()?.call(&["DBSIZE"]);
            reply.ok()?.error().is_none().then_some(())
        });
        let http = if io == "threads" { http.number } else { port };
        assert!(answer(http, &proper, page).starts_with("HTTP/1.1 200"));
        let refusal = if demand == "yes" { "needs clientAuth" } else { "Authentication required" };
        let reply = answer(port, &server, ping);
        assert!(reply.contains(refusal), "{io}, {demand}: {reply}");
        assert_eq!(answer(http, &server, page).contains("needs clientAuth"), demand == "yes");
    }
}

#[test]
fn a_renewal_that_peers_would_refuse_is_not_used_and_status_says_why() {
    let _shared = shared();
    let (authority, mut cluster) = certified_cluster();
    let dir = cluster.scratch.path().to_owned();
    let mut future = params(HOST, &[]);
    future.not_before = rcgen::date_time_ymd(3000, 1, 1);
    for (issuer, params, why) in [
        (&authority, params("elsewhere.example", &[]), "lacks the name 127.0.0.1"),
        (&authority, params(HOST, &[ClientAuth]), "lacks serverAuth"),
        (&authority, future, "is not valid yet"),
        (&Authority::new(&dir, "other"), params(HOST, &[]), "a peer refuses the new certificate"),
    ] {
        issue(issuer, &cluster.nodes[0], &params);
        await_status(&cluster.nodes[0], why, |page| page.contains(why));
        // New links show which certificate is in use.
        restart(&mut cluster.nodes[1]);
        await_status(&cluster.nodes[1], "all links work", |page| page.starts_with("healthy"));
    }
    issue(&authority, &cluster.nodes[0], &params(HOST, &[]));
    await_sound(&cluster.nodes[0]);
}

#[test]
fn all_members_may_get_a_new_authority_in_one_step() {
    let _shared = shared();
    let (old, mut cluster) = certified_cluster();
    let new = Authority::new(cluster.scratch.path(), "next");
    cluster.nodes.iter().for_each(|node| issue(&new, node, &params(HOST, &[])));
    cluster.nodes.iter().for_each(await_renewal);
    restart(&mut cluster.nodes[0]);
    await_sound(&cluster.nodes[0]);
    let authorities = Some(cluster.nodes[1].dir.with_extension("ca"));
    let former = Files { authorities, ..client(&old, cluster.scratch.path(), &[ClientAuth]) };
    assert_eq!(answer(cluster.nodes[1].port, &former, "PING\r\nQUIT\r\n"), "");
}

#[test]
fn status_names_a_member_that_has_started_with_a_wrong_certificate() {
    let _shared = shared();
    let (authority, mut cluster) = certified_cluster();
    let other = Authority::new(cluster.scratch.path(), "other");
    for (issuer, host) in [(&authority, "elsewhere.example"), (&other, HOST)] {
        cluster.nodes[0].stop();
        issue(issuer, &cluster.nodes[0], &params(host, &[]));
        cluster.nodes[0].start();
        let (odd, leader) = (&cluster.nodes[0], &cluster.nodes[2]);
        await_blamed(leader, odd.port, "fails the check of certificates with");
        issue(&authority, odd, &params(HOST, &[]));
        await_sound(leader);
    }
}
