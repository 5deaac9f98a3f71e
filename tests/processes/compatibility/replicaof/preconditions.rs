//! `nodesync migrate` checks all that could damage Redis before its first change, and puts back
//! what it has changed there.

use std::net::TcpListener;
use std::process::Child;
use std::sync::mpsc;
use std::{fs, iter};

use super::migrate::{FENCE, address, assert_ends, migrate, proxy_that_holds};
use super::psync::FEED;
use super::{AT_ONCE, assert_equal, assert_refused, empty_cluster, field, wait_for};
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::tool::{command, output_of, result_of, run};
use crate::common::{Port, SOON, eventually, shared};
use crate::compatibility::real_redis::{Program, Redis};
use crate::compatibility::transfer::sample::say;
use crate::security::tls::{self, Authority};

const KEEP: &str = "--switch --keep-replica";

fn start(program: &Program, options: &[&str]) -> Redis {
    program.start(&[&AT_ONCE[..], options].concat())
}

fn setting(server: &mut Resp, name: &str) -> String {
    ask(server, &format!("CONFIG GET {name}")).items()[1].text()
}

/// Fails unless Redis is a master that the tool has only read, and the cluster is as new.
#[track_caller]
pub fn assert_unchanged(redis: &mut Resp, node: &mut Resp) {
    let calls = ask(redis, "INFO commandstats").text();
    assert!(!calls.contains("config|set") && !calls.contains("replicaof"), "{calls}");
    assert_eq!(field(redis, "role"), "master");
    assert_eq!([field(node, "source_revision"), field(node, "source_host")], ["0", ""]);
}

#[test]
fn all_failed_preconditions_are_reported_at_once_and_nothing_changes() {
    let _shared = shared();
    for program in Program::all() {
        let hostile = "--rename-command FLUSHDB wipe --rename-command XSETID setid --databases 4 \
            --replica-read-only no --maxmemory 1gb --maxmemory-policy allkeys-lru \
            --replica-ignore-maxmemory no";
        let redis = start(&program, &Vec::from_iter(hostile.split(' ')));
        say(&mut redis.resp(), "SELECT 3, SET far 1");
        let cluster = empty_cluster(1, &["--databases", "3"]);
        let (node, other) = (&cluster.nodes[0], empty_cluster(1, &[]));
        other.nodes[0].resp().set("own", "1");
        for (node, parts) in [
            (node, ["4 preconditions fail", "--databases 4"]),
            (&other.nodes[0], ["5 preconditions fail", "fewer than the cluster's 16"]),
        ] {
            for flags in [KEEP, "--switch --keep-replica --check"] {
                let (code, _, said) = result_of(output_of(migrate(node, &redis, flags)));
                let common = ["lacks FLUSHDB, XSETID,", "replica-read-only yes", "would evict"];
                let has_all = parts.iter().chain(&common).all(|part| said.contains(part));
                assert!(code == Some(1) && has_all, "{code:?}: {said}");
                assert_unchanged(&mut redis.resp(), &mut node.resp());
                assert_eq!(setting(&mut node.resp(), "feed-memory"), "0");
            }
        }
        // The preconditions of the way back do not bind a plain switch.
        say(&mut other.nodes[0].resp(), "FLUSHALL");
        assert_ends(
            migrate(&other.nodes[0], &redis, "--switch --check"),
            0,
            "all checked preconditions hold\nnot checked: ",
        );
        assert_unchanged(&mut redis.resp(), &mut other.nodes[0].resp());
        let (code, _, said) = result_of(output_of(migrate(&other.nodes[0], &redis, "--switch")));
        assert!(code == Some(0) && said.contains("switched in"), "{code:?}: {said}");
        assert!(!said.contains("without any key"), "{said}");
    }
}

#[test]
fn redis_must_have_each_command_under_the_name_that_a_node_sends() {
    let _shared = shared();
    let Some(program) = Program::on_path() else { return };
    for (at_redis, at_node, code, part) in [
        (["FLUSHDB", ""], "FLUSHDB", 0, "all checked preconditions hold"),
        (["DEL", "remove"], "DEL remove", 0, "both sides rename DEL"),
        (["KEYS", ""], "SADD add", 1, "lacks SADD,"),
        (["SADD", ""], "SADD", 1, "lacks SADD,"),
    ] {
        let redis = start(&program, &[&["--rename-command"], &at_redis[..]].concat());
        let cluster = Cluster::start(1, &["--rename-command", at_node]);
        say(&mut cluster.nodes[0].resp(), "FLUSHALL");
        assert_ends(migrate(&cluster.nodes[0], &redis, &format!("{KEEP} --check")), code, part);
    }
}

#[test]
fn the_way_back_needs_a_login_that_may_read_all_keys_and_change_the_role() {
    let _shared = shared();
    let Some(program) = Program::on_path() else { return };
    let (redis, cluster) = (start(&program, &[]), empty_cluster(1, &FEED));
    say(&mut redis.resp(), "ACL SETUSER default -replicaof resetkeys ~app:*");
    for part in ["may not send REPLICAOF", "may not read all keys"] {
        assert_ends(migrate(&cluster.nodes[0], &redis, KEEP), 1, part);
    }
}

#[test]
fn redis_6_is_a_source_but_never_made_a_replica() {
    let _shared = shared();
    let Some(program) = Program::before_7() else { return };
    let (redis, cluster) = (start(&program, &[]), empty_cluster(1, &FEED));
    let node = &cluster.nodes[0];
    redis.call("SET old 1");
    assert_ends(migrate(node, &redis, KEEP), 1, "is Redis 6.2");
    assert_unchanged(&mut redis.resp(), &mut node.resp());
    assert_ends(migrate(node, &redis, "--switch"), 0, "switched in");
    assert_ends(migrate(node, &redis, KEEP), 1, "is Redis 6.2");
    assert_ends(migrate(node, &redis, "--switch-back --new-copy"), 1, "is Redis 6.2");
    assert_eq!(
        [node.resp().get("old"), redis.resp().get("old")],
        [Some("1".into()), Some("1".into())]
    );

    // A node cannot refuse an operator's own REPLICAOF, but it warns and backs off.
    redis.call(&format!("REPLICAOF 127.0.0.1 {}", node.port));
    wait_for(node, "redis_replica_error", "has loaded none of its last");
    let (_, status, _) = run(&format!("status --node {}", node.port));
    assert!(status.contains("Redis before 7.0 cannot read them"), "{status}");
}

#[test]
fn the_fence_of_redis_6_holds_for_scripts_and_a_failed_switch_gives_them_back() {
    let _shared = shared();
    let Some(program) = Program::before_7() else { return };
    let (redis, cluster) = (start(&program, &[]), empty_cluster(1, &["--max-value-size=1kb"]));
    say(&mut redis.resp(), "ACL SETUSER app on nopass ~* +@read +set +eval");
    let (users, node) = (redis.call("ACL LIST"), &cluster.nodes[0]);
    let (held, drains) = mpsc::channel();
    let proxy = proxy_that_holds(FENCE, redis.port.number, held);
    let line = format!("migrate --node {} --from-redis 127.0.0.1:{proxy} --switch", node.port);
    let tool = command(&line).spawn().unwrap();
    let hold = drains.recv_timeout(SOON).unwrap();
    redis.call("SETRANGE long 2000 x");
    drop((hold, drains));
    assert_ends(tool, 1, "not switched: the link has stopped");
    assert_eq!(redis.call("ACL LIST"), users);
    let (_, status, _) = run(&format!("status --node {}", node.port));
    assert!(status.contains("`REPLICAOF NO ONE FORCE`"), "{status}");

    redis.call("DEL long");
    assert_ends(migrate(node, &redis, "--switch"), 0, "switched in");
    for login in ["PING", "AUTH app any"] {
        let client = &mut redis.resp();
        say(client, login);
        assert_refused(client, "EVAL return(redis.call('SET','late',1)) 0", "NOPERM");
    }
    assert_ends(migrate(node, &redis, "--switch"), 3, "+eval +evalsha");

    let without_acl = start(&program, &["--rename-command", "ACL", ""]);
    let other = empty_cluster(1, &[]);
    assert_ends(migrate(&other.nodes[0], &without_acl, "--switch --check"), 0, "hold");
    without_acl.call("EVAL return(1) 0");
    assert_ends(migrate(&other.nodes[0], &without_acl, "--switch"), 1, "add --fence none");
}

#[test]
fn no_copy_replaces_a_kept_replica_that_may_have_taken_writes() {
    let _shared = shared();
    let Some(program) = Program::on_path() else { return };
    let (redis, cluster) = (start(&program, &[]), empty_cluster(1, &FEED));
    let node = &cluster.nodes[0];
    redis.call("SET old 1");
    assert_ends(migrate(node, &redis, KEEP), 0, "switched in");
    // Behind its fence it has taken none, as after a run that was killed just after the switch.
    for (flags, part) in [(KEEP, "follows 127.0.0.1"), ("--switch-back", "switched back in")] {
        redis.call("REPLICAOF NO ONE");
        assert_ends(migrate(node, &redis, flags), 0, part);
    }
    say(&mut node.resp(), "REPLICAOF NO ONE");
    assert_eq!(field(&mut node.resp(), "redis_replica_kept"), "");

    say(&mut node.resp(), "FLUSHALL");
    assert_ends(migrate(node, &redis, KEEP), 0, "switched in");
    say(&mut redis.resp(), "REPLICAOF NO ONE, CONFIG SET min-replicas-to-write 0, SET only 1");
    for flags in [KEEP, "--switch --keep-replica --new-copy", "--switch-back --new-copy"] {
        assert_ends(migrate(node, &redis, flags), 1, "it takes writes, and so does the cluster");
        assert_eq!(field(&mut redis.resp(), "role"), "master");
    }
}

#[test]
fn a_frozen_server_holds_up_neither_the_start_nor_the_writers() {
    let _shared = shared();
    let Some(program) = Program::on_path() else { return };
    let (redis, cluster) = (start(&program, &[]), empty_cluster(1, &FEED));
    // The kernel accepts connections for it, and nothing answers.
    let frozen = TcpListener::bind("127.0.0.1:0").unwrap();
    let nodes = format!("{},{}", frozen.local_addr().unwrap().port(), cluster.nodes[0].port);
    let line = format!("migrate --node {nodes} --from-redis {}", address(&redis));
    assert_ends(command(&line).spawn().unwrap(), 0, "caught up");

    // The last pass of the comparison asks for the indexes, and gets no answer.
    let (held, requests) = mpsc::channel();
    let proxy = proxy_that_holds(b"FT._LIST", redis.port.number, held);
    let line = format!("migrate --node {} --from-redis 127.0.0.1:{proxy}", cluster.nodes[0].port);
    let tool = command(&format!("{line} {KEEP} --timeout 5")).spawn().unwrap();
    let is_fenced = || setting(&mut redis.resp(), "min-replicas-to-write") != "0";
    let _hold = iter::from_fn(|| requests.recv_timeout(SOON).ok()).find(|_| is_fenced()).unwrap();
    eventually("the writers get Redis back", SOON, || (!is_fenced()).then_some(()));
    assert_ends(tool, 74, "not switched");
}

#[test]
fn a_switch_back_that_would_evict_keys_or_load_a_library_of_valkey_is_refused() {
    let _shared = shared();
    for program in Program::all() {
        let redis = start(&program, &["--maxmemory", "8mb", "--maxmemory-policy", "volatile-lru"]);
        let cluster = empty_cluster(1, &FEED);
        let (node, client) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
        assert_ends(migrate(node, &redis, KEEP), 0, "switched in");
        let value = "x".repeat(10_000);
        (0..2_000).for_each(|key| say(client, &format!("SET {key} {value} EX 9999")));
        redis.wait_for("INFO keyspace", "keys=2000");
        assert_ends(migrate(node, &redis, "--switch-back"), 1, "would evict keys at its promotion");
        redis.call("CONFIG SET maxmemory 80mb");

        let library = "#!lua name=lib\nserver.register_function('f', function() return 1 end)";
        assert_eq!(client.call(&["FUNCTION", "LOAD", library]).unwrap().text(), "lib");
        if !program.is_valkey {
            let reason = "the library lib uses `server` in line 2";
            wait_for(node, "redis_replica_error", reason);
            assert_ends(migrate(node, &redis, "--switch-back"), 1, reason);
            say(client, "FUNCTION DELETE lib");
        }
        assert_ends(migrate(node, &redis, "--switch-back --timeout 90"), 0, "switched back in");
        assert_eq!(redis.call("DBSIZE"), Reply::Integer(2_000));
    }
}

#[test]
fn an_idle_consumer_and_a_cluster_without_a_feed_prevent_no_switch() {
    let _shared = shared();
    for program in Program::all() {
        let (redis, cluster) = (start(&program, &[]), empty_cluster(3, &["--maxmemory=80mb"]));
        let node = &cluster.nodes[0];
        assert_ends(migrate(node, &redis, ""), 0, "caught up");
        say(&mut redis.resp(), "XGROUP CREATE x g $ MKSTREAM, XREADGROUP GROUP g a STREAMS x 0");
        say(&mut redis.resp(), "XAUTOCLAIM x g b 60000 0");
        let (code, _, said) = result_of(output_of(migrate(node, &redis, KEEP)));
        let parts = ["set feed-memory of", "not compared: the idle consumers"];
        assert!(code == Some(0) && parts.iter().all(|part| said.contains(part)), "{said}");
        for node in &cluster.nodes {
            assert_eq!(setting(&mut node.resp(), "feed-memory"), (10 << 20).to_string());
        }
        node.resp().set("new", "1");
        assert_ends(migrate(node, &redis, "--switch-back"), 0, "switched back in");
        assert_equal(node, &redis);
    }
}

#[test]
fn a_feed_that_is_turned_on_at_run_time_has_no_gap() {
    let _shared = shared();
    let cluster = empty_cluster(1, &["--maxmemory=8mb"]);
    let client = &mut cluster.nodes[0].resp();
    assert!(ask(client, "CONFIG SET feed-memory 8mb").error().is_some());
    let position = |client: &mut Resp| ask(client, "CHANGES SINCE $").items()[0].number().unwrap();
    say(client, "SET unseen 1, CONFIG SET feed-memory 1mb");
    let first = position(client);
    say(client, "SET seen 1");
    let changes = format!("{:?}", ask(client, &format!("CHANGES SINCE {first}")));
    assert!(changes.contains("\"seen\"") && !changes.contains("unseen"), "{changes}");
    say(client, "CONFIG SET feed-memory 0, SET missed 1, CONFIG SET feed-memory 1mb");
    let gap = ask(client, &format!("CHANGES SINCE {first}"));
    assert!(gap.error().is_some_and(|text| text.starts_with("COMPACTED")), "{gap:?}");
}

/// Runs the tool with the cluster's password, if it has one.
fn migrate_with(node: &Node, redis: &Redis, flags: &str) -> Child {
    let password = node.password.as_ref().map(|it| format!("--requirepass {it}"));
    migrate(node, redis, &format!("{flags} {}", password.unwrap_or_default()))
}

#[test]
fn redis_gets_its_own_login_as_a_replica_back() {
    let _shared = shared();
    for program in Program::all() {
        for (password, user, own) in
            [(None, "", "own: word"), (Some("new"), "ann", "own"), (Some("new"), "", "new")]
        {
            let redis = start(&program, &["--masterauth", own, "--masteruser", user]);
            let mut cluster = empty_cluster(1, &FEED);
            if let Some(password) = password {
                say(&mut cluster.nodes[0].resp(), &format!("CONFIG SET requirepass {password}"));
                cluster.nodes[0].password = Some(password.into());
            }
            let (node, client) = (&cluster.nodes[0], &mut redis.resp());
            assert_ends(migrate_with(node, &redis, KEEP), 0, "follows 127.0.0.1");
            assert_eq!(ask(client, "ACL USERS").items().len(), 1, "no rule holds a secret");
            let administrator = &mut Resp::connect_as(node.port, password).unwrap();
            if own != "new" {
                let lent = [setting(client, "masteruser"), setting(client, "masterauth")];
                let reader = &mut Resp::connect(node.port).unwrap();
                say(reader, &format!("AUTH {}", lent.join(" ")));
                for line in ["SET k 1", "ACL LIST", "CONFIG GET port"] {
                    assert_refused(reader, line, "NOPERM");
                }
                // The second change must not save the first one as Redis's own login.
                say(administrator, "ACL DELUSER nodesync-kept-replica");
                let tool = migrate_with(node, &redis, &format!("{KEEP} --new-copy"));
                assert_ends(tool, 0, "changed");
                assert_ne!(setting(client, "masterauth"), lent[1]);
            }
            assert_ends(migrate_with(node, &redis, "--switch-back"), 0, "switched back in");
            assert_eq!([setting(client, "masteruser"), setting(client, "masterauth")], [user, own]);
            assert_eq!(ask(administrator, "ACL USERS").items().len(), 1);
        }
    }
}

#[test]
fn a_login_that_may_create_no_user_is_lent_with_a_warning() {
    let _shared = shared();
    let Some(program) = Program::on_path() else { return };
    let (redis, cluster) = (start(&program, &[]), empty_cluster(1, &FEED));
    let (node, client) = (&cluster.nodes[0], &mut redis.resp());
    say(&mut node.resp(), "ACL SETUSER default resetpass >new -acl");
    let tool = |flags: &str| migrate(node, &redis, &format!("{flags} --requirepass new"));
    assert_ends(tool(KEEP), 0, "CONFIG GET shows its password there");
    assert_ends(tool("--switch-back"), 0, "its own masteruser and masterauth again");
    assert_eq!(ask(client, "ACL USERS").items().len(), 1);
}

#[test]
fn a_demand_for_replicas_that_was_off_is_restored_with_both_settings() {
    let _shared = shared();
    let Some(program) = Program::on_path() else { return };
    let redis = start(&program, &["--min-replicas-max-lag", "0", "--min-replicas-to-write", "1"]);
    let cluster = empty_cluster(1, &FEED);
    let (node, client) = (&cluster.nodes[0], &mut redis.resp());
    let undo = "CONFIG SET min-replicas-max-lag 0, then CONFIG SET min-replicas-to-write 1";
    assert_ends(migrate(node, &redis, KEEP), 0, undo);
    assert_ends(migrate(node, &redis, "--switch-back"), 0, "switched back in");
    let names = ["min-replicas-max-lag", "min-replicas-to-write"];
    assert_eq!(names.map(|name| setting(client, name)), ["0", "1"]);
    say(client, "SET k 1");
}

#[test]
fn a_cluster_with_only_tls_names_the_setting_that_redis_needs() {
    let _shared = shared();
    let (scratch, tls_port) = (tempfile::tempdir().unwrap(), Port::take());
    let files = tls::flags(&Authority::new(scratch.path(), "ca").issue(scratch.path(), "own"));
    let flags = Vec::from_iter(files.iter().map(String::as_str));
    let port = tls_port.number.to_string();
    let Some(redis) = Redis::start(&[&flags[..], &AT_ONCE, &["--tls-port", &port]].concat()) else {
        return;
    };
    redis.call("SET k 1");
    let mut cluster =
        Cluster::new(1, &[&flags[..], &["--tls-only=yes", "--requirepass=new"]].concat());
    cluster.start_all();
    let password = scratch.path().join("password");
    fs::write(&password, "new").unwrap();
    let login = format!(
        "--node {} {} --requirepass-file {}",
        cluster.nodes[0].port,
        files.join(" "),
        password.display()
    );
    eventually("the node serves", SOON, || {
        (run(&format!("status {login}")).0 == Some(0)).then_some(())
    });
    let tool = |flags: &str| {
        command(&format!("migrate {login} --from-redis {} {flags}", address(&redis)))
            .spawn()
            .unwrap()
    };
    assert_ends(tool(KEEP), 1, "1 precondition fails:\n- no way back: 127.0.0.1");
    assert_ends(tool(KEEP), 1, "give that Redis a tls-cert-file");
    redis.call("CONFIG SET tls-replication yes");
    assert_ends(tool(KEEP), 0, "switched in");
    let (_, status, _) = run(&format!("status {login}"));
    assert!(
        status.contains(&format!("replica 127.0.0.1:{port} ")) && !status.contains("kept"),
        "{status}"
    );
    assert_ends(tool("--switch-back"), 0, "switched back in");
    assert_eq!(redis.call("INCR k"), Reply::Integer(2));
}

#[test]
fn a_new_copy_never_comes_from_a_cluster_that_has_not_taken_over() {
    let _shared = shared();
    let Some(program) = Program::on_path() else { return };
    let (redis, cluster) = (start(&program, &[]), Cluster::start(1, &FEED));
    // A killed run has left its fence, and the operator names another cluster.
    say(&mut redis.resp(), "SET only 1, CONFIG SET min-replicas-to-write 99");
    for (flags, code) in
        [("--switch --keep-replica --new-copy", 3), ("--switch-back --new-copy", 1)]
    {
        assert_ends(migrate(&cluster.nodes[0], &redis, flags), code, "send it `REPLICAOF");
        assert_eq!(
            [field(&mut redis.resp(), "role"), redis.call("GET only").text()],
            ["master", "1"]
        );
    }
}

#[test]
fn a_type_that_would_stop_a_link_is_named_before_the_link_begins() {
    let _shared = shared();
    for program in Program::all() {
        let (redis, cluster) = (start(&program, &[]), empty_cluster(1, &FEED));
        let node = &cluster.nodes[0];
        // Only Redis 8 has vector sets.
        if ask(&mut redis.resp(), "VADD vectors VALUES 2 1 1 a").error().is_none() {
            assert_ends(migrate(node, &redis, ""), 1, "vectors: its type vectorset would stop");
            assert_unchanged(&mut redis.resp(), &mut node.resp());
            redis.call("DEL vectors");
        }
        if ask(&mut redis.resp(), "ARSET cells 0 a").error().is_none() {
            assert_ends(migrate(node, &redis, ""), 1, "cells: its type array would stop");
            redis.call("DEL cells");
        }
        assert_ends(migrate(node, &redis, KEEP), 0, "switched in");
        say(&mut node.resp(), "SELECT 2, BF.ADD filter a");
        wait_for(node, "redis_replica_error", "MBbloom--");
        let check = migrate(node, &redis, "--switch-back --check");
        assert_ends(check, 1, "filter (database 2): its type MBbloom-- is outside");
    }
}

#[test]
fn after_a_difference_a_new_copy_lets_each_switch_succeed() {
    let _shared = shared();
    for program in Program::all() {
        let (redis, cluster) = (start(&program, &[]), empty_cluster(1, &FEED));
        let node = &cluster.nodes[0];
        assert_ends(migrate(node, &redis, ""), 0, "caught up");
        let script = "redis.set_repl(redis.REPL_NONE) redis.call('SET', 'local', 1)";
        redis.resp().call(&["EVAL", script, "0"]).unwrap();
        assert_ends(
            migrate(node, &redis, KEEP),
            1,
            "the cluster's data by a new copy, add --new-copy",
        );
        assert_ends(migrate(node, &redis, &format!("{KEEP} --new-copy")), 0, "switched in");

        say(
            &mut redis.resp(),
            "CONFIG SET replica-read-only no, SET stray 1, CONFIG SET replica-read-only yes",
        );
        assert_ends(
            migrate(node, &redis, "--switch-back"),
            1,
            "Redis's data by a new copy, add --new-copy",
        );
        assert_ends(migrate(node, &redis, "--switch-back --new-copy"), 0, "switched back in");
        assert_eq!(format!("{:?}", redis.call("KEYS *")), r#"["local"]"#);
        assert_eq!(redis.call("INCR local"), Reply::Integer(2));
    }
}
