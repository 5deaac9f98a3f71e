//! A password that is added to the settings closes an open `default`. A later opening stays.

use std::fs;

use rustix::process::Signal;

use crate::cluster::users::log_in;
use crate::common::client::{Resp, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::Groups;
use crate::common::tool::command;
use crate::common::{SOON, eventually, shared};
use crate::groups::{assert_error, expect};
use crate::monitoring::health::condition;
use crate::monitoring::web::get;

/// Redis's CONFIG REWRITE and ACL SAVE write this user.
const OPEN_USER: &str = "default on nopass sanitize-payload ~* &* +@all";

fn admin(node: &Node) -> Resp {
    node.wait_until_ready();
    log_in(node, "default", "secret")
}

fn anonymous(node: &Node) -> Resp {
    eventually("the node listens", SOON, || Resp::connect(node.port).ok())
}

/// Requires the password `secret` of each client, from the node's first connection on.
#[track_caller]
pub fn assert_closed(node: &Node) {
    assert_error(&ask(&mut anonymous(node), "PING"), &[]);
    node.wait_until_ready();
    let client = &mut anonymous(node);
    assert_error(&ask(client, "GET ready"), &["NOAUTH"]);
    assert_error(&ask(client, "AUTH default guess"), &["WRONGPASS"]);
    expect(client, "AUTH secret", "+OK");
    assert_eq!(client.info("requirepass_waived"), "no");
    assert!(node.line().ask("GET ready").unwrap().contains("NOAUTH"));
    assert_eq!(get(node.port, "/api/status", "").0, 401);
}

#[track_caller]
fn wait_until_open(node: &Node) {
    let is_served = || ask(&mut anonymous(node), "SET anonymous yes").is_ok().then_some(());
    eventually("a client needs no password", SOON, is_served);
    assert_eq!(anonymous(node).info("requirepass_waived"), "yes");
}

/// Writes a file beside the node's directory, and returns its path.
fn write_file(node: &Node, extension: &str, text: &str) -> String {
    let path = node.dir.with_extension(extension);
    fs::write(&path, text).unwrap();
    path.display().to_string()
}

/// Restarts a node without its declared users, and with this flag.
fn restart_with(node: &mut Node, flag: &str) {
    node.kill();
    node.flags.retain(|it| !it.starts_with("--acl-user") && !it.starts_with("--requirepass"));
    node.flags.push(flag.into());
    node.start();
}

#[test]
fn a_flag_a_file_and_a_variable_each_close_a_declared_user() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &[&format!("--acl-user={OPEN_USER}")]);
    let node = &mut cluster.nodes[0];
    restart_with(node, "--requirepass=secret");
    assert_closed(node);
    eventually("the node warns", SOON, || node.log().contains("older `nopass`").then_some(()));
    assert!(!ask(&mut admin(node), "ACL LIST").items()[0].text().contains("nopass"));

    let file = write_file(node, "password", "secret\n");
    restart_with(node, &format!("--requirepass-file={file}"));
    assert_closed(node);

    node.kill();
    node.flags.pop();
    node.env.push(("NODESYNC_REQUIREPASS", "secret".into()));
    node.start();
    assert_closed(node);

    // Fewer rights must not bring the old `nopass` back.
    expect(&mut admin(node), "ACL SETUSER default -@all +@read +info +ping", "+OK");
    assert_closed(node);
}

#[test]
fn a_node_that_has_missed_the_first_password_keeps_no_early_login() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    cluster.nodes[0].kill();
    expect(&mut cluster.nodes[2].resp(), "CONFIG SET requirepass secret", "+OK");
    admin(&cluster.nodes[2]).set("private", "value");
    for has_lost_directory in [false, true] {
        if has_lost_directory {
            cluster.nodes[0].kill();
            fs::remove_dir_all(&cluster.nodes[0].dir).unwrap();
        }
        // The node learns nothing while its peers are frozen.
        cluster.nodes[1..].iter().for_each(|node| node.signal(Signal::STOP));
        cluster.nodes[0].start();
        let mut early = anonymous(&cluster.nodes[0]);
        expect(&mut early, "PING", "+PONG");
        cluster.nodes[1..].iter().for_each(|node| node.signal(Signal::CONT));

        let is_closed = || {
            let reply =
                Resp::connect(cluster.nodes[0].port).ok()?.call(&["GET", "private"]).ok()?;
            reply.error()?.starts_with("NOAUTH").then_some(())
        };
        eventually("the node has the password", SOON, is_closed);
        let reply = early.call(&["GET", "private"]);
        assert!(reply.as_ref().ok().is_none_or(|it| it.error().is_some()), "{reply:?}");
    }
}

#[test]
fn requirepass_closes_the_user_of_an_earlier_redis_conf() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let start = |node: &mut Node, line: &str| {
        let path = write_file(node, "conf", &format!("bind 127.0.0.1\n{line}\n"));
        let mut command = command(&format!("{path} --port {}", node.port));
        command.current_dir(cluster.scratch.path());
        node.start_by(command);
    };
    let node = &mut cluster.nodes[0];
    start(node, &format!("user {OPEN_USER}"));
    node.wait_until_ready();
    node.resp().set("key", "value");
    node.stop();
    start(node, "requirepass secret");
    assert_closed(node);
    assert_eq!(admin(node).get("key").as_deref(), Some("value"));
}

#[test]
fn an_acl_file_opens_a_node_with_a_password_only_if_a_client_loads_its_nopass() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let (node, open_line) = (&mut cluster.nodes[0], format!("user {OPEN_USER}"));
    node.flags.push(format!("--aclfile={}", write_file(node, "acl", &open_line)));
    node.start();
    node.wait_until_ready();
    write_file(node, "acl", "user app on >other +ping");
    restart_with(node, "--requirepass=secret");
    assert_closed(node);
    expect(&mut admin(node), "ACL SAVE", "+OK");
    expect(&mut admin(node), "ACL LOAD", "+OK");
    assert_closed(node);

    write_file(node, "acl", &open_line);
    expect(&mut admin(node), "ACL LOAD", "+OK");
    wait_until_open(node);
    expect(&mut admin(node), "ACL SAVE", "+OK");
    restart_with(node, "--requirepass=secret");
    wait_until_open(node);
}

#[test]
fn a_later_opening_stays_with_a_condition_until_the_password_changes() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &["--requirepass=first"]);
    let node = &mut cluster.nodes[0];
    node.start();
    node.wait_until_ready();
    let opened = log_in(node, "default", "first").call(&["CONFIG", "SET", "requirepass", ""]);
    assert!(opened.unwrap().is_ok());
    restart_with(node, "--requirepass=first");
    wait_until_open(node);
    assert_eq!(condition(node, "password_waived", 0)["severity"], "warning");
    expect(&mut node.resp(), "ACL LIST", r#"["user default on nopass ~* &* +@all"]"#);
    let log = node.log();
    assert!(log.contains("nopass (waiver of") && !log.contains("waives-requirepass:"), "{log}");

    restart_with(node, "--requirepass=secret");
    assert_closed(node);
}

#[test]
fn each_member_closes_as_it_gets_the_password_and_none_undoes_a_later_opening() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &[]);
    for node in &mut cluster.nodes {
        node.flags.push(format!("--peer-secret-file={}", write_file(node, "peers", "peers\n")));
    }
    cluster.start_all();
    cluster.wait_until_ready();
    expect(&mut cluster.nodes[0].resp(), "ACL SETUSER default nopass", "+OK");
    for node in &mut cluster.nodes {
        expect(&mut anonymous(node), "PING", "+PONG");
        restart_with(node, "--requirepass=secret");
        assert_closed(node);
    }

    cluster.nodes[0].kill();
    let open = || ask(&mut admin(&cluster.nodes[1]), "ACL SETUSER default nopass");
    eventually("the others take the change", SOON, || open().is_ok().then_some(()));
    cluster.start_all();
    cluster.nodes.iter().for_each(wait_until_open);
    cluster.nodes[1].kill();
    fs::remove_dir_all(&cluster.nodes[1].dir).unwrap();
    cluster.start_all();
    cluster.nodes.iter().for_each(wait_until_open);
}

#[test]
fn all_groups_close_and_open_together() {
    let _shared = shared();
    let mut groups = Groups::halved([1, 1], &[&format!("--acl-user={OPEN_USER}")]);
    restart_with(&mut groups.first.nodes[0], "--requirepass=secret");
    restart_with(&mut groups.second.nodes[0], "--requirepass=secret");
    groups.nodes().for_each(assert_closed);

    let open = || ask(&mut admin(groups.node(2)), "ACL SETUSER default nopass");
    eventually("the groups have met", SOON, || open().is_ok().then_some(()));
    groups.nodes().for_each(wait_until_open);
    restart_with(&mut groups.second.nodes[0], "--requirepass=secret");
    groups.nodes().for_each(wait_until_open);

    expect(&mut admin(groups.node(1)), "ACL SETUSER default nodepass", "+OK");
    let is_closed = || ask(&mut anonymous(groups.node(2)), "PING").error().map(drop);
    eventually("the change reaches group 2", SOON, is_closed);
    groups.nodes().for_each(assert_closed);
}
