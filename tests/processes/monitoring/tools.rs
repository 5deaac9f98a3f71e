//! What tools and operators ask of a running node, with both front ends.

use std::time::{Duration, Instant};

use crate::common::client::{Reply, ask};
use crate::common::cluster::Cluster;
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};

/// A single node with each front end.
fn with_each_front_end(test: impl Fn(&Cluster)) {
    let _shared = shared();
    for io in ["poll", "threads"] {
        test(&Cluster::start(1, &["--io", io]));
    }
}

#[test]
fn client_kill_closes_the_named_client_and_the_asking_one_after_its_reply() {
    with_each_front_end(|cluster| {
        let node = &cluster.nodes[0];
        let (mut own, mut other) = (node.resp(), node.resp());
        let Reply::Integer(id) = ask(&mut other, "CLIENT ID") else { panic!("it is a number") };
        assert_eq!(ask(&mut own, &format!("CLIENT KILL ID {id}")), Reply::Integer(1));
        assert!(other.call(&["PING"]).is_err(), "it is closed");
        assert_eq!(ask(&mut own, &format!("CLIENT KILL ID {id}")), Reply::Integer(0));
        let Reply::Integer(id) = ask(&mut own, "CLIENT ID") else { panic!("it is a number") };
        let kill = format!("CLIENT KILL ID {id} SKIPME no");
        assert_eq!(ask(&mut own, &kill), Reply::Integer(1));
        assert!(own.call(&["PING"]).is_err(), "it is closed, too");
    });
}

#[test]
fn client_pause_holds_writes_back_until_unpause() {
    with_each_front_end(|cluster| {
        let node = &cluster.nodes[0];
        let (mut own, mut writer) = (node.resp(), node.resp());
        assert!(ask(&mut own, "CLIENT PAUSE 60000 WRITE").is_ok());
        assert_eq!(ask(&mut own, "GET k"), Reply::Nil, "reads go on");
        std::thread::scope(|scope| {
            let write = scope.spawn(|| ask(&mut writer, "SET k v"));
            eventually("the write waits", SOON, || {
                (own.info("blocked_clients") == "1").then_some(())
            });
            assert!(!write.is_finished());
            assert_eq!(ask(&mut own, "GET k"), Reply::Nil);
            assert!(ask(&mut own, "CLIENT UNPAUSE").is_ok());
            assert!(write.join().expect("it has its reply").is_ok());
        });
        assert_eq!(ask(&mut own, "GET k"), *"v");
    });
}

#[test]
fn slow_commands_are_kept_with_their_words_and_their_time() {
    with_each_front_end(|cluster| {
        let mut client = cluster.nodes[0].resp();
        assert!(ask(&mut client, "CONFIG SET slowlog-log-slower-than 150000").is_ok());
        assert!(ask(&mut client, "CLIENT SETNAME sleeper").is_ok());
        assert!(ask(&mut client, "SLOWLOG RESET").is_ok());
        let began = Instant::now();
        assert!(ask(&mut client, "DEBUG SLEEP 0.2").is_ok());
        assert!(began.elapsed() >= Duration::from_millis(200));
        let Reply::Array(entries) = ask(&mut client, "SLOWLOG GET") else { panic!("a list") };
        let [Reply::Array(entry)] = &entries[..] else { panic!("one command: {entries:?}") };
        assert!(entry[2].number() >= Some(200_000), "{entry:?}");
        let words = ["DEBUG", "SLEEP", "0.2"].map(|word| Reply::Bulk(word.into()));
        assert_eq!(entry[3], Reply::Array(words.into()));
        assert_eq!(entry[5], *"sleeper");
    });
}

#[test]
fn a_slow_write_tells_where_it_has_waited() {
    with_each_front_end(|cluster| {
        for node in &cluster.nodes {
            let mut client = node.resp();
            assert!(ask(&mut client, "CONFIG SET slowlog-log-slower-than 0").is_ok());
            assert!(ask(&mut client, "SET k v").is_ok());
            assert_eq!(ask(&mut client, "GET k"), *"v");
            let Reply::Array(calls) = ask(&mut client, "SLOWLOG STAGES 2") else {
                panic!("a list")
            };
            let [Reply::Array(get), Reply::Array(set)] = &calls[..] else { panic!("{calls:?}") };
            let Reply::Array(stages) = &set[3] else { panic!("{set:?}") };
            let names = stages.iter().step_by(2).cloned().collect();
            let expected = ["queue", "log", "quorum", "apply"].map(|name| Reply::Bulk(name.into()));
            assert_eq!(Reply::Array(names), Reply::Array(expected.into()));
            let sum: u64 = stages.iter().filter_map(Reply::number).sum();
            assert_eq!(Some(sum), set[1].number(), "the stages are all of its time: {set:?}");
            assert_eq!(get[3], Reply::Array(vec![]), "a read has no entry");

            client.call(&["EVAL_RO", "for i = 1, 2e6 do end", "0"]).unwrap();
            let calls = ask(&mut client, "SLOWLOG STAGES 1");
            let stages = calls.items()[0].items()[3].items();
            let times: Vec<u64> = stages.iter().filter_map(Reply::number).collect();
            assert!(matches!(times[..], [_, 0, 0, apply] if apply >= 1000), "{calls:?}");
        }
    });
}

#[test]
fn a_walk_through_all_keys_counts_with_its_time() {
    with_each_front_end(|cluster| {
        let mut client = cluster.nodes[0].resp();
        assert!(ask(&mut client, "SET k v").is_ok());
        assert!(ask(&mut client, "CONFIG SET slowlog-log-slower-than 1").is_ok());
        assert!(ask(&mut client, "SLOWLOG RESET").is_ok());
        assert_eq!(ask(&mut client, "KEYS k"), Reply::Array(vec![Reply::Bulk("k".into())]));
        let text = format!("{:?}", ask(&mut client, "SLOWLOG GET"));
        assert!(text.contains(r#"["KEYS", "k"]"#), "{text}");
    });
}

#[test]
fn a_changed_maxmemory_refuses_writes_at_once_and_statistics_count_them() {
    with_each_front_end(|cluster| {
        let mut client = cluster.nodes[0].resp();
        assert!(ask(&mut client, "SET k v").is_ok());
        assert!(ask(&mut client, "CONFIG SET maxmemory 1").is_ok());
        assert!(ask(&mut client, "CONFIG RESETSTAT").is_ok());
        let refused = ask(&mut client, "SET k w");
        assert!(refused.error().is_some_and(|text| text.starts_with("OOM ")), "{refused:?}");
        assert!(ask(&mut client, "CONFIG SET maxmemory 0").is_ok());
        assert!(ask(&mut client, "SET k w").is_ok());
        let Reply::Bulk(text) = ask(&mut client, "INFO commandstats errorstats") else {
            panic!("a text");
        };
        let text = String::from_utf8(text).expect("INFO is text");
        let set = text.lines().find(|line| line.starts_with("cmdstat_set:")).expect("it is there");
        assert!(set.contains("calls=1,") && set.contains("rejected_calls=1,"), "{set}");
        assert!(text.contains("errorstat_OOM:count=1"), "{text}");
    });
}

#[test]
fn a_node_is_cut_off_by_name_and_comes_back() {
    let _shared = shared();
    let cluster = Cluster::start(3, &["--lab", "yes"]);
    let ports = [0, 1, 2].map(|at| cluster.nodes[at].port);
    let act =
        |words: &str| run(&format!("cluster --dir {} {words}", cluster.scratch.path().display()));
    let (code, said, errors) = act("cut leader");
    assert_eq!((code, said), (Some(0), format!("cut node {} off\n", ports[2])), "{errors}");
    let follow = |leader| {
        eventually("the others elect a leader", SOON, || {
            (cluster.nodes[0].leader() == Some(leader)).then_some(())
        });
    };
    follow(ports[1]);
    cluster.nodes[0].resp().set("k", "v");
    assert_eq!(act("heal").0, Some(0));
    follow(ports[2]);
    assert_eq!(cluster.nodes[2].resp().get("k").as_deref(), Some("v"));
    let (code, said, _) = act(&format!("cut {} {}", ports[0], ports[1]));
    assert_eq!((code, said.lines().count()), (Some(0), 1));
    assert_eq!(act("cut 1").0, Some(2));

    // A node that is cut off misses a new password.
    assert_eq!(act("heal").0, Some(0));
    assert_eq!(act(&format!("cut {}", ports[1])).0, Some(0));
    let mut admin = cluster.nodes[2].resp();
    eventually("the others get a password", SOON, || {
        ask(&mut admin, "CONFIG SET requirepass secret").is_ok().then_some(())
    });
    let (code, said, errors) = act("--requirepass secret heal");
    assert!(code == Some(0) && said.contains(&ports[1].to_string()), "{said}{errors}");
    eventually("the healed node has the password", SOON, || {
        ask(&mut cluster.nodes[1].resp(), "PING").error()?.starts_with("NOAUTH").then_some(())
    });

    let other = Cluster::start(1, &[]);
    let reply = other.nodes[0].resp().call(&["DEBUG", "LINK", "CUT"]).expect("it answers");
    assert!(reply.error().is_some_and(|text| text.contains("--lab")), "{reply:?}");
}
