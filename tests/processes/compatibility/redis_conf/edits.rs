//! An edit takes effect, and an unchanged file never undoes a later change.

use std::fs;

use super::{await_condition, await_end_of, by_file, health, outcome, restart, start};
use crate::common::client::{Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};

#[track_caller]
fn await_policy(client: &mut Resp, policy: &str) {
    eventually(policy, SOON, || (client.info("maxmemory_policies") == policy).then_some(()));
}

#[test]
fn after_an_edit_to_noeviction_no_acknowledged_key_is_lost() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let fill = |client: &mut Resp, prefix: &str| {
        let mut set = |key: &String| client.call(&["SET", key, &"x".repeat(100_000)]).unwrap();
        (0..120).map(|it| format!("{prefix}{it}")).filter(|key| set(key).is_ok()).count() as u64
    };
    let mut client = start(&mut cluster, "maxmemory 32mb\nmaxmemory-policy allkeys-lru");
    await_policy(&mut client, "allkeys-lru");
    let before = fill(&mut client, "old");
    // The former policy must not meet the lower limit, not even for a moment.
    let mut client = restart(&mut cluster, "maxmemory 8mb\nmaxmemory-policy noeviction");
    let acknowledged = before + fill(&mut client, "new");
    assert_eq!(ask(&mut client, "DBSIZE").number(), Some(acknowledged));
    await_policy(&mut client, "noeviction");
}

#[test]
fn an_unchanged_policy_undoes_no_config_set_and_neither_does_an_upgrade() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let mut client = start(&mut cluster, "maxmemory-policy allkeys-lru\nfeature-level 9");
    assert!(ask(&mut client, "CONFIG SET maxmemory-policy volatile-ttl").is_ok());
    for _ in 0..2 {
        let mut client = restart(&mut cluster, "maxmemory-policy allkeys-lru");
        eventually("the upgrade", SOON, || (client.info("feature_level") != "9").then_some(()));
        await_condition(&cluster.nodes[0], &["setting_differs", "volatile-ttl", "allkeys-lru"]);
    }
    await_policy(&mut restart(&mut cluster, ""), "noeviction");
    await_policy(&mut restart(&mut cluster, "maxmemory-policy allkeys-lfu"), "allkeys-lfu");
    await_end_of(&cluster.nodes[0], "setting_differs");
}

#[test]
fn deleting_the_last_user_line_revokes_that_user_once() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let logs_in = |mut client: Resp| ask(&mut client, "AUTH app secret").is_ok();
    assert!(logs_in(start(&mut cluster, "user app on >secret")));
    assert!(!logs_in(restart(&mut cluster, "")));
    assert!(logs_in(restart(&mut cluster, "user app on >secret")));
    assert!(ask(&mut restart(&mut cluster, ""), "ACL SETUSER app on >secret").is_ok());
    assert!(logs_in(restart(&mut cluster, "")));
}

#[test]
fn a_user_line_that_is_deleted_with_an_upgrade_raises_a_condition() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    start(&mut cluster, "user app on >secret");
    // Earlier releases leave no such file.
    let mark = format!("nodesync-data/{}/user-lines", cluster.nodes[0].port);
    fs::remove_file(cluster.scratch.path().join(mark)).unwrap();
    let mut client = restart(&mut cluster, "");
    await_condition(&cluster.nodes[0], &["setting_differs", "`app` is only in the cluster"]);
    assert_eq!(ask(&mut client, "ACL DELUSER app").number(), Some(1));
    await_end_of(&cluster.nodes[0], "setting_differs");
}

#[test]
fn a_follower_with_an_empty_acl_file_deletes_no_user() {
    let _shared = shared();
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "user app on >secret").unwrap();
    let mut cluster = Cluster::start(3, &["--aclfile", file.path().to_str().unwrap()]);
    cluster.nodes[0].kill();
    fs::write(&file, "# nobody\n").unwrap();
    cluster.nodes[0].start();
    cluster.wait_until_ready();
    assert!(cluster.nodes.iter().all(|node| ask(&mut node.resp(), "AUTH app secret").is_ok()));
    await_condition(&cluster.nodes[0], &["setting_differs", "`app` is only in the cluster"]);
    fs::write(&file, "user app on >secret").unwrap();
    await_end_of(&cluster.nodes[0], "setting_differs");
}

#[test]
fn a_condition_names_each_value_that_differs_from_the_file_but_no_secret() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let mut client = start(&mut cluster, "maxmemory 64mb\nmasterauth hunter2\ntimeout 1h");
    let node = &cluster.nodes[0];
    assert!(ask(&mut client, "CONFIG SET maxmemory 1Gi masterauth hunter3").is_ok());
    await_condition(node, &["setting_differs", "`1073741824`", "line 1 has `67108864`"]);
    await_condition(node, &["another masterauth"]);
    assert!(!ask(&mut client, "INFO").text().contains("hunter"));
    assert!(!health(&mut client).contains("timeout"));

    by_file(&cluster, "maxmemory 1gb\nmasterauth hunter3\ntimeout 3600");
    await_end_of(node, "setting_differs");
    by_file(&cluster, "maxmemory 1gb\nmasterauth hunter3");
    await_condition(node, &["`3600` for timeout"]);
    assert!(ask(&mut client, "CONFIG SET timeout 0").is_ok());
    await_end_of(node, "setting_differs");
    by_file(&cluster, "databases 4");
    await_condition(node, &["the default for databases", "`4`", "restart"]);
    by_file(&cluster, "datbases 4");
    await_condition(node, &["config_invalid"]);
}

#[test]
fn the_feed_gives_way_to_a_maxmemory_that_a_start_refuses() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let (code, said) = outcome(by_file(&cluster, "feed-memory 16mb\nmaxmemory 16mb"));
    assert!(code == Some(78) && said.contains("leaves no memory"), "{said}");
    let mut client = start(&mut cluster, "feed-memory 16mb");
    let value = "x".repeat(100_000);
    let feed_after_20_mb = |client: &mut Resp| {
        (0..200).for_each(|_| client.set("key", &value));
        client.info("used_memory_feed").parse::<usize>().unwrap()
    };
    assert!(feed_after_20_mb(&mut client) > 15 << 20);
    for megabytes in [16, 8] {
        let reply = ask(&mut client, &format!("CONFIG SET maxmemory {megabytes}mb"));
        assert!(reply.is_ok(), "{reply:?}");
        assert!((1..=(megabytes << 20) / 4).contains(&feed_after_20_mb(&mut client)));
    }
    assert!(ask(&mut client, "CONFIG SET maxmemory 0").is_ok());
    assert!(feed_after_20_mb(&mut client) > 15 << 20);
}

#[test]
fn the_backlog_follows_config_set_maxmemory() {
    let _shared = shared();
    let mut cluster = Cluster::start(2, &["--maxmemory=8mb"]);
    cluster.nodes[0].kill();
    let mut client = cluster.nodes[1].resp();
    assert!(ask(&mut client, "CONFIG SET maxmemory 256mb").is_ok());
    // Without a majority all of these stay in the backlog, which had an eighth of 8 MB.
    for key in 0..40 {
        let set = ["WITH", "eventual", "SET", &key.to_string(), &"x".repeat(100_000)];
        assert_eq!(client.call(&set).unwrap(), *"OK");
    }
}

#[test]
fn the_check_and_the_start_warn_of_values_that_are_probably_not_meant() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let dir = cluster.scratch.path().display().to_string();
    fs::write(format!("{dir}/password"), "hunter2 \n").unwrap();
    cluster.nodes[0].password = Some("hunter2 ".into());
    let lines = "bind 127.0.0.1\narchive-keep 6M\nmaxdisk 20\nscrub-every 2w\nreplica-priority 0";
    start(&mut cluster, &format!("{lines}\nrequirepass-file {dir}/password"));
    let (code, _, said) = run(&format!("config check {dir}/redis.conf"));
    assert_eq!(code, Some(0), "{said}");
    for text in [said, cluster.nodes[0].log()] {
        let parts =
            ["6M means 6 minutes", "20 means 20 bytes", "with a blank", "any voter may lead"];
        assert!(parts.iter().all(|part| text.contains(part)), "{text}");
        assert!(!text.contains("hunter") && !text.contains("scrub"), "{text}");
    }
}
