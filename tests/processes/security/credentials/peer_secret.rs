//! The secret of the peers, from its own file or from the password.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;

use nodesync::replica::Greeting;
use nodesync::types::NodeId;
use nodesync::wire::handshake::groups::{self, Purpose};
use nodesync::wire::handshake::{self, Credentials, Dialer};

use super::{await_blamed, await_sound, await_status, install, restart};
use crate::common::cluster::{Cluster, Node, contents};
use crate::common::groups::Groups;
use crate::common::{SOON, eventually, shared};

/// Gives a node a file with this peer secret.
pub fn give_secret(node: &mut Node, secret: &str) -> PathBuf {
    let file = node.dir.with_extension("secret");
    install(&file, secret);
    node.flags.push(format!("--peer-secret-file={}", file.display()));
    file
}

/// A link for calls between groups, if the node accepts this secret.
fn link(node: &Node, secret: &str) -> Option<TcpStream> {
    let own = Credentials {
        cluster: "nodesync".into(),
        founders: Vec::new(),
        node: NodeId(1),
        advertised: String::new(),
        greeting: Greeting::default(),
        secrets: vec![secret.into()],
    };
    let mut stream = TcpStream::connect(("127.0.0.1", node.port)).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    let mut exchange = |message: &[u8]| {
        let mut head = [0; handshake::HEAD_LEN];
        stream.write_all(message).and_then(|()| stream.read_exact(&mut head)).unwrap();
        let mut body = vec![0; handshake::message_len(&head).unwrap() - head.len()];
        stream.read_exact(&mut body).unwrap();
        [&head[..], &body].concat()
    };
    let hello = groups::hello(&own, Purpose::Calls, [1; 16]);
    let proof = groups::proof(&own, &hello, &exchange(&hello)).ok()?;
    Dialer::finish(&exchange(&proof.message)).ok().map(|()| stream)
}

#[test]
fn a_rolling_restart_with_a_new_password_cuts_no_link_and_then_withdraws_the_old_one() {
    let _shared = shared();
    let mut groups = Groups::new([3, 1], &[]);
    for node in groups.first.nodes.iter_mut().chain(&mut groups.second.nodes) {
        node.password = Some("hunter-old".into());
    }
    groups.start_all();
    groups.wait_until_ready();
    let mut admin = groups.node(1).resp();
    assert!(admin.call(&["CONFIG", "SET", "requirepass", "hunter-new"]).unwrap().is_ok());
    for node in &mut groups.first.nodes {
        node.password = Some("hunter-new".into());
        restart(node);
        await_status(node, "all links work", |page| page.starts_with("healthy"));
    }
    // The former secret survives a further restart, because the second group still needs it.
    restart(&mut groups.first.nodes[0]);
    let awaited = format!("until {} has the new one", groups.second.addresses()[0]);
    await_status(groups.node(1), "the last node is named", |page| {
        page.starts_with("healthy") && page.contains(&awaited)
    });
    let mut old_link = link(groups.node(1), "hunter-old").expect("it is still valid");

    groups.second.nodes[0].password = Some("hunter-new".into());
    restart(&mut groups.second.nodes[0]);
    await_sound(groups.node(1));
    assert_eq!(old_link.read(&mut [0]).unwrap(), 0, "the open link is closed");
    restart(&mut groups.first.nodes[0]);
    await_sound(groups.node(1));
    for node in groups.nodes() {
        eventually("the old password is refused", SOON, || {
            link(node, "hunter-old").is_none().then_some(())
        });
        assert!(link(node, "hunter-new").is_some());
    }
    groups.first.nodes[0].stop();
    for (path, bytes) in contents(&groups.first.nodes[0].dir) {
        assert!(!bytes.windows(7).any(|it| it == b"hunter-"), "{path:?} has a password");
    }
}

#[test]
fn a_node_with_its_first_password_accepts_no_peer_without_one() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    let node = &mut cluster.nodes[0];
    node.password = Some("first".into());
    restart(node);
    eventually("the node listens", SOON, || (!node.readiness().is_empty()).then_some(()));
    assert!(link(node, "").is_none());
}

#[test]
fn a_withdrawn_secret_ends_open_links_and_status_names_the_node_that_kept_it() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &[]);
    let files = Vec::from_iter(cluster.nodes.iter_mut().map(|node| give_secret(node, "old")));
    cluster.start_all();
    cluster.wait_until_ready();
    let (odd, leader) = (&cluster.nodes[0], &cluster.nodes[2]);
    let mut old_link = link(leader, "old").unwrap();
    for secrets in ["old\nnew", "new\nold", "new"] {
        files[1..].iter().for_each(|file| install(file, secrets));
    }
    await_blamed(leader, odd.port, "has another peer secret than");
    assert_eq!(old_link.read(&mut [0]).unwrap(), 0, "the open link is closed");
    install(&files[0], "new");
    await_sound(leader);

    install(&files[0], "");
    await_status(leader, "the empty file is named", |page| page.contains("holds no secret"));
    install(&files[0], "new");
    await_sound(leader);
}

#[test]
fn no_write_fails_while_two_groups_rotate_their_secret() {
    let _shared = shared();
    let mut groups = Groups::new([3, 1], &[]);
    let nodes = groups.first.nodes.iter_mut().chain(&mut groups.second.nodes);
    let files = Vec::from_iter(nodes.map(|node| give_secret(node, "old")));
    groups.start_all();
    groups.wait_until_ready();
    let (mut client, mut count) = (groups.node(2).resp(), 0);
    for (step, secrets) in ["old\nnew", "new\nold", "new"].into_iter().enumerate() {
        for (node, file) in groups.nodes().zip(&files) {
            install(file, secrets);
            eventually("the node has read its file", SOON, || {
                count += 1;
                assert_eq!(client.call(&["INCR", "count"]).unwrap().number(), Some(count));
                (node.log().matches("New peer secrets are in use").count() > step).then_some(())
            });
        }
    }
    await_sound(groups.node(2));

    install(&files[3], "other");
    let blamed = format!("{} has another peer secret than", groups.second.addresses()[0]);
    await_status(groups.node(1), "the other group is named", |page| page.contains(&blamed));
    install(&files[3], "new");
    await_sound(groups.node(1));
}
