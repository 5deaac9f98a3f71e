//! Settings that differ from a file or between members, or that are wrong.

use std::fs;

use super::Kind;
use super::raised::{Ended, Raised, cluster, restart, restart_with, say, started, succeed};
use crate::common::client::ask;
use crate::common::cluster::{Cluster, Node};
use crate::common::tool::limited;
use crate::common::{SOON, eventually};
use crate::security::credentials::install;

const PUBLIC_KEY: &str = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";

/// Replaces the node's configuration file.
fn edit(node: &Node, text: &str) {
    install(&node.dir.with_extension("toml"), text);
}

fn give_file(node: &mut Node, text: &str) {
    edit(node, text);
    node.flags.push(format!("--config={}", node.dir.with_extension("toml").display()));
}

/// Nodes that each have a configuration file with this text.
fn with_files(size: usize, text: &str) -> Cluster {
    let mut cluster = Cluster::new(size, &[]);
    cluster.nodes.iter_mut().for_each(|node| give_file(node, text));
    started(cluster)
}

pub fn edit_the_file(kind: Kind) -> Option<Ended> {
    let cluster = with_files(1, "maxmemory = '64mb'");
    let node = &cluster.nodes[0];
    say(node, "CONFIG SET maxmemory 128mb");
    let raised = Raised::at(node, kind, "edit the file");
    edit(node, "maxmemory = '128mb'");
    raised.ends(node)
}

pub fn restart_to_apply_the_file(kind: Kind) -> Option<Ended> {
    let mut cluster = with_files(1, "databases = 16");
    let node = &mut cluster.nodes[0];
    edit(node, "databases = 32");
    let raised = Raised::at(node, kind, "restart the node to apply it");
    restart(node);
    raised.ends(node)
}

pub fn restart_with_more_open_files(kind: Kind) -> Option<Ended> {
    let mut cluster = with_files(1, "maxclients = 1500");
    let node = &mut cluster.nodes[0];
    node.stop();
    // This allows 1024 files.
    node.start_by(limited(&node.command(), "-n", 1));
    let raised = Raised::at(node, kind, "a higher limit on open files");
    restart(node);
    raised.ends(node)
}

pub fn edit_the_declared_users(kind: Kind) -> Option<Ended> {
    let mut cluster = with_files(1, "acl-user = ['ann on >secret']");
    let node = &mut cluster.nodes[0];
    say(node, "ACL SETUSER bob on >other");
    let raised = Raised::at(node, kind, "edit the declared users and restart");
    edit(node, "acl-user = ['ann on >secret', 'bob on >other']");
    restart(node);
    say(node, "AUTH bob other");
    raised.ends(node)
}

pub fn load_or_save_the_acl_file(kind: Kind) -> Option<Ended> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "user ann on >secret").unwrap();
    let cluster = cluster(1, &["--aclfile", file.path().to_str().unwrap()]);
    let node = &cluster.nodes[0];
    let follow = |command, keeps_the_user| {
        say(node, "ACL SETUSER bob on >other");
        let raised = Raised::at(node, kind, command);
        raised.send(node, command);
        assert_eq!(ask(&mut node.resp(), "AUTH bob other").is_ok(), keeps_the_user);
        raised.ends(node)
    };
    follow("ACL LOAD", false)?.assert_is(kind);
    follow("ACL SAVE", true)
}

pub fn edit_the_feature_level(kind: Kind) -> Option<Ended> {
    let mut cluster = with_files(1, "");
    let node = &mut cluster.nodes[0];
    edit(node, "feature-level = 9");
    restart(node);
    let raised = Raised::at(node, kind, "a cluster's level never falls");
    edit(node, "");
    restart(node);
    raised.ends(node)
}

pub fn list_the_other_members(kind: Kind) -> Option<Ended> {
    let mut cluster = Cluster::growing(3, &[]);
    let (others, founder) = (cluster.addresses().split_off(1), &mut cluster.nodes[0]);
    give_file(founder, "");
    let cluster = started(cluster);
    let raised = Raised::at(&cluster.nodes[0], kind, "list the other members under `peers`");
    edit(&cluster.nodes[0], &format!("peers = {others:?}"));
    raised.ends(&cluster.nodes[0])
}

/// Three members whose files have another policy than a later command has set.
fn with_another_policy(kind: Kind, advice: &str) -> (Cluster, Raised) {
    let cluster = with_files(3, "maxmemory-policy = 'volatile-lru'");
    say(&cluster.nodes[0], "CONFIG SET maxmemory-policy volatile-ttl");
    let raised = Raised::at(&cluster.nodes[0], kind, advice);
    (cluster, raised)
}

pub fn edit_the_policy(kind: Kind) -> Option<Ended> {
    let (mut cluster, raised) = with_another_policy(kind, "edit the setting and restart");
    for node in &mut cluster.nodes {
        edit(node, "maxmemory-policy = 'volatile-ttl'");
        restart(node);
    }
    raised.ends(&cluster.nodes[0])
}

pub fn set_the_policy_back(kind: Kind) -> Option<Ended> {
    let (cluster, raised) = with_another_policy(kind, "CONFIG SET");
    say(&cluster.nodes[0], &raised.filled("CONFIG SET", &[("VALUE", "volatile-lru")]));
    raised.ends(&cluster.nodes[0])
}

pub fn set_the_quotas_back(kind: Kind) -> Option<Ended> {
    let cluster = with_files(3, "");
    say(&cluster.nodes[0], "CONFIG SET maxmemory-quota 5:1mb");
    let raised = Raised::at(&cluster.nodes[0], kind, "CONFIG SET");
    say(&cluster.nodes[0], &raised.filled("CONFIG SET", &[("VALUE", "0")]));
    raised.ends(&cluster.nodes[0])
}

pub fn give_the_node_the_public_key(kind: Kind) -> Option<Ended> {
    let archive = tempfile::tempdir().unwrap();
    let plain = format!("archive = '{}'", archive.path().display());
    let mut cluster = with_files(3, &format!("{plain}\nencrypt-to = '{PUBLIC_KEY}'"));
    let node = &mut cluster.nodes[0];
    edit(node, &plain);
    restart(node);
    let raised = Raised::at(node, kind, "the cluster's value");
    let key = raised.cause.split('`').nth(1).expect(&raised.cause);
    edit(node, &format!("{plain}\nencrypt-to = '{key}'"));
    restart(node);
    assert_eq!(node.resp().info("encrypt_to"), PUBLIC_KEY);
    raised.ends(node)
}

/// Three voters, and a fourth that was promoted although its setting says `standby`.
fn with_a_promoted_standby() -> (Cluster, Cluster) {
    let voters = cluster(3, &[]);
    let join = format!("--join=127.0.0.1:{}", voters.nodes[0].port);
    let mut promoted = Cluster::new(1, &["--id=1", "--standby=yes", &join]);
    promoted.start_all();
    promoted.nodes[0].wait_until_ready();
    succeed(&format!("member promote 1 --node {}", voters.nodes[0].port));
    (voters, promoted)
}

pub fn edit_the_setting_standby(kind: Kind) -> Option<Ended> {
    let (voters, mut promoted) = with_a_promoted_standby();
    let raised = Raised::at(&voters.nodes[0], kind, "edit the setting and restart");
    restart_with(&mut promoted.nodes[0], "--standby=no");
    raised.ends(&voters.nodes[0])
}

pub fn demote_the_member(kind: Kind) -> Option<Ended> {
    let (voters, _promoted) = with_a_promoted_standby();
    let raised = Raised::at(&voters.nodes[0], kind, "member demote");
    raised.run("nodesync member demote", &[]);
    raised.ends(&voters.nodes[0])
}

pub fn start_all_with_the_same_value(kind: Kind) -> Option<Ended> {
    let mut cluster = cluster(3, &[]);
    let [odd, other, _] = &mut cluster.nodes[..] else { unreachable!() };
    restart_with(odd, "--databases=4");
    let raised = Raised::at(other, kind, "start all members with the same value");
    restart_with(odd, "--databases=16");
    raised.ends(other)
}

pub fn start_all_with_enough_databases(kind: Kind) -> Option<Ended> {
    let mut cluster = cluster(3, &[]);
    let in_database_9 = |node: &Node, line: &str| {
        let mut client = node.resp();
        assert!(ask(&mut client, "SELECT 9").is_ok());
        ask(&mut client, line)
    };
    assert!(in_database_9(&cluster.nodes[0], "MSET hidden 1 too 2").is_ok());
    cluster.nodes.iter_mut().for_each(|node| restart_with(node, "--databases=9"));
    let raised = Raised::at(&cluster.nodes[0], kind, "start all members with");
    assert!(raised.cause.contains("hides 2 keys"), "{}", raised.cause);
    let flag = raised.quoted("--databases").replace(' ', "=");
    cluster.nodes.iter_mut().for_each(|node| restart_with(node, &flag));
    eventually("the keys", SOON, || {
        (in_database_9(&cluster.nodes[0], "GET hidden") == *"1").then_some(())
    });
    raised.ends(&cluster.nodes[0])
}

pub fn mend_what_config_check_names(kind: Kind) -> Option<Ended> {
    let cluster = with_files(1, "databases = 16");
    let node = &cluster.nodes[0];
    edit(node, "datbases = 16");
    let raised = Raised::at(node, kind, "config check");
    let start = node.command();
    let arguments = Vec::from_iter(start.get_args().map(|it| it.to_str().unwrap())).join(" ");
    let (code, _, errors) = raised.result("nodesync config check", &[("ARGUMENTS", &arguments)]);
    assert!(code == Some(78) && errors.contains("datbases"), "{errors}");
    edit(node, "databases = 16");
    raised.ends(node)
}
