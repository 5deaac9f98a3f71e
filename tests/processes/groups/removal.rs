//! Groups leave the cluster, also the first one.

use std::fs;

use super::{ask, assert_error, assert_filled, expect, fill, transaction, wait_for_line};
use crate::backups::backup::for_node;
use crate::common::client::{Reply, Resp};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::{ALL, Groups, extension_of, rows};
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};

/// Runs `nodesync slots`, which must succeed.
#[track_caller]
fn slots(node: &Node, words: &str) -> String {
    let (code, out, said) = run(&format!("slots {words} --node {}", node.port));
    assert_eq!(code, Some(0), "{out}{said}");
    out
}

/// Waits until a node lists these groups in these states, such as `1 removed, 2 serving`.
#[track_caller]
fn wait_for_states(node: &Node, expected: &str) {
    eventually(expected, SOON, || {
        let rows = rows(&mut Resp::connect_as(node.port, None).ok()?);
        let rows: Vec<_> = rows.iter().map(|row| format!("{} {}", row.group, row.state)).collect();
        (rows.join(", ") == expected).then_some(())
    });
}

/// Starts a group of one node with `--extend`.
fn extend(cluster: &Cluster) -> Cluster {
    let mut group = extension_of(cluster, 1, &[]);
    group.start_all();
    group
}

#[track_caller]
fn load_function(client: &mut Resp, name: &str) {
    let code =
        format!("#!lua name={name}\nredis.register_function('{name}', function() return 1 end)");
    assert_eq!(client.call(&["FUNCTION", "LOAD", &code]).unwrap().text(), name);
}

#[test]
fn the_first_group_leaves_and_the_next_one_takes_over() {
    let _shared = shared();
    let Groups { mut first, second } = Groups::halved([1, 1], &[]);
    let (old, new) = (&mut first.nodes[0].resp(), &mut second.nodes[0].resp());
    let keys = fill(old, 100);
    assert_error(&ask(new, "SLOTS REMOVE 1"), &["ERR group 1 owns slots"]);
    assert_error(&ask(new, "SLOTS REMOVE 3"), &["no such group"]);
    slots(&first.nodes[0], "drain 1");
    load_function(old, "before");
    expect(old, "ACL SETUSER before on", "+OK");
    assert!(slots(&first.nodes[0], "remove 1").contains("its nodes can be stopped"));
    wait_for_states(&second.nodes[0], "2 serving");
    wait_for_states(&first.nodes[0], "1 removed, 2 serving");
    let nodes = ask(new, "CLUSTER NODES").text();
    assert!(nodes.lines().count() == 1 && nodes.contains(" 0-16383"), "{nodes}");
    expect(new, "SLOTS REMOVE 1", "+OK");
    assert_error(&ask(new, "SLOTS MOVE 0 1"), &["no such group"]);

    // A node of the removed group forwards, also after a restart, and shows a new group the way.
    first.nodes[0].kill();
    first.start_all();
    wait_for_line(&first.nodes[0], "Group 1 is removed");
    eventually("only its removal keeps it from being ready", SOON, || {
        let readiness = first.nodes[0].readiness();
        readiness.ends_with("\r\n[-] is a member\nnot ready\n").then_some(())
    });
    let (_, status, _) = run(&format!("status --node {}", first.nodes[0].port));
    assert!(status.contains("group 1 is removed: it has left the cluster; stop"), "{status}");
    let old = &mut first.nodes[0].resp();
    wait_for_states(&first.nodes[0], "1 removed, 2 serving");
    load_function(old, "after");
    expect(old, "ACL SETUSER after on", "+OK");
    let mut third = extend(&first);
    wait_for_states(&third.nodes[0], "2 serving, 3 serving");
    wait_for_states(&second.nodes[0], "2 serving, 3 serving");
    slots(&second.nodes[0], "balance");
    wait_for_states(&first.nodes[0], "1 removed, 2 serving, 3 serving");
    assert_filled(old, &keys);
    // The two slots are at different groups, and the publication belongs to neither.
    let script =
        "redis.call('SET','{a}',redis.call('INCR','{b}')) return redis.call('PUBLISH',1,1)";
    assert_eq!(old.call(&["EVAL", script, "0"]).unwrap(), Reply::Integer(0));
    let listener = &mut second.nodes[0].resp();
    ask(listener, "SUBSCRIBE news");
    ask(old, "PUBLISH news hello");
    assert_eq!(listener.receive().unwrap().items()[2].text(), "hello");
    first.nodes[0].kill();
    let newest = &mut third.nodes[0].resp();
    expect(newest, "FCALL before 0", ":1");
    expect(newest, "FCALL after 0", ":1");
    expect(newest, "ACL DELUSER before after", ":2");

    // The highest number is not used again either.
    slots(&second.nodes[0], "drain 3");
    slots(&second.nodes[0], "remove 3");
    third.nodes[0].kill();
    expect(new, "SWAPDB 1 2", "+OK");
    let mut fourth = extend(&second);
    wait_for_states(&fourth.nodes[0], "2 serving, 4 serving");
    // It lists the groups before it has copied their users.
    fourth.wait_until_ready();
    assert_filled(&mut fourth.nodes[0].resp(), &keys);
    fourth.nodes[0].kill();
    wait_for_states(&second.nodes[0], "2 serving, 4 silent");
    let (code, _, said) = run(&format!("slots remove 4 --node {}", second.nodes[0].port));
    assert!(code != Some(0) && said.contains("group 4 is silent, and must serve"), "{said}");
}

#[test]
fn backups_bring_no_removed_group_back() {
    let _shared = shared();
    let Groups { mut first, mut second } = Groups::halved([1, 1], &[]);
    let third = extend(&first);
    for group in [&first, &second, &third] {
        wait_for_states(&group.nodes[0], "1 serving, 2 serving, 3 serving");
    }
    let keys = fill(&mut first.nodes[0].resp(), 100);
    let scratch = tempfile::tempdir().unwrap();
    let back_up = |name: &str, flag: &str, group: &Cluster| {
        let file = scratch.path().join(name).display().to_string();
        let (code, _, said) = run(&format!("backup {flag} --from {} {file}", group.addresses()[0]));
        assert_eq!(code, Some(0), "{said}");
        file
    };
    let restore = |words: &[&str], group: &mut Cluster| {
        fs::remove_dir_all(&group.nodes[0].dir).unwrap();
        let (code, page, said) = for_node(&[&["restore"], words].concat(), &group.nodes[0]);
        assert_eq!(code, Some(0), "{page}{said}");
        group.start_all();
    };
    let old =
        [&first, &second].map(|it| back_up(&it.nodes[0].port.to_string(), "--single-group", it));
    slots(&third.nodes[0], "move 0-8191 --to 3");
    slots(&third.nodes[0], "remove 1");
    first.nodes[0].kill();

    // Group 2 knows only the stopped group as the owner of half of the slots, and of the users.
    second.nodes[0].kill();
    restore(&[&old[1]], &mut second);
    wait_for_states(&second.nodes[0], "2 serving, 3 serving");
    // A restored node lists the groups before it trusts its users.
    second.wait_until_ready();
    assert_filled(&mut second.nodes[0].resp(), &keys);
    expect(&mut second.nodes[0].resp(), "ACL SETUSER kept on", "+OK");
    restore(&[&old[0]], &mut first);
    wait_for_states(&first.nodes[0], "1 removed, 2 serving, 3 serving");
    assert!(rows(&mut first.nodes[0].resp())[0].slots.is_empty());
    wait_for_states(&third.nodes[0], "2 serving, 3 serving");

    let whole = back_up("whole", "", &third);
    slots(&third.nodes[0], "drain 3");
    slots(&third.nodes[0], "remove 3");
    let last = back_up("last", "", &second);
    for words in [&[&whole, "--groups", "1"][..], &[&last]] {
        let mut copy = Cluster::new(1, &[]);
        let (code, page, said) = for_node(&[&["restore"], words].concat(), &copy.nodes[0]);
        assert_eq!(code, Some(0), "{page}{said}");
        copy.start_all();
        copy.wait_until_ready();
        let client = &mut copy.nodes[0].resp();
        assert!(matches!(&rows(client)[..], [only] if only.group == 1 && only.owns(&ALL)));
        assert_filled(client, &keys);
        expect(client, "ACL DELUSER kept", ":1");
    }
}

#[test]
fn a_flush_drops_the_indexes_of_a_drained_group() {
    let _shared = shared();
    let mut groups = Groups::halved([1, 1], &[]);
    slots(groups.node(1), "drain 1");
    for node in groups.nodes() {
        let client = &mut node.resp();
        for flush in ["FLUSHALL", "FLUSHDB"] {
            expect(client, "FT.CREATE i SCHEMA t TEXT", "+OK");
            expect(client, "HSET a t word", ":1");
            eventually("the owner has the index", SOON, || {
                ask(client, "FT.SEARCH i word").error().is_none().then_some(())
            });
            for line in ["SELECT 1", "FLUSHDB", "SELECT 0"] {
                expect(client, line, "+OK");
            }
            assert_eq!(ask(client, "FT._LIST").items().len(), 1);
            expect(client, flush, "+OK");
            expect(client, "FT._LIST", "[]");
            expect(client, "DBSIZE", ":0");
        }
    }
    let client = &mut groups.node(2).resp();
    expect(client, "FT.CREATE last SCHEMA t TEXT", "+OK");
    expect(client, "HSET a t word", ":1");
    eventually("the owner has the index", SOON, || {
        ask(client, "FT.SEARCH last word").error().is_none().then_some(())
    });
    assert_error(&transaction(client, &["FLUSHALL"]), &["keeps the indexes"]);
    assert_error(&ask(client, "EVAL redis.call('FLUSHALL') 0"), &["keeps the indexes"]);
    expect(client, "DBSIZE", ":1");

    // Without indexes a flush does not need the drained group.
    expect(client, "FT.DROPINDEX last", "+OK");
    eventually("the owner has no index", SOON, || {
        transaction(client, &["FLUSHALL"]).error().is_none().then_some(())
    });
    groups.first.nodes[0].kill();
    wait_for_states(groups.node(2), "1 silent, 2 serving");
    expect(client, "FLUSHALL", "+OK");
}

#[test]
fn scripts_outlive_the_only_group_that_had_them() {
    let _shared = shared();
    let mut first = Cluster::start(1, &[]);
    let old = &mut first.nodes[0].resp();
    // Together they need more than one entry.
    let texts = [0, 1, 2].map(|number| format!("return {number}{}", " ".repeat(600_000)));
    let loaded = texts.map(|text| old.call(&["SCRIPT", "LOAD", &text]).unwrap().text());
    let text = "return redis.sha1hex(ARGV[1])";
    let evaluated = old.call(&["EVAL", text, "0", text]).unwrap().text();
    let second = extend(&first);
    for group in [&first, &second] {
        wait_for_states(&group.nodes[0], "1 serving, 2 serving");
    }
    slots(&first.nodes[0], "drain 1");
    slots(&second.nodes[0], "remove 1");
    first.nodes[0].kill();
    let new = &mut second.nodes[0].resp();
    expect(new, &format!("SCRIPT EXISTS {evaluated}"), "[:1]");
    // Loaded scripts still do not give way to those of EVAL.
    let texts: Vec<String> = (0..501).map(|number| format!("return -{number}")).collect();
    let calls: Vec<_> = texts.iter().map(|text| vec!["EVAL", text, "0"]).collect();
    new.pipeline(&calls).unwrap();
    for (number, sha) in loaded.iter().enumerate() {
        expect(new, &format!("EVALSHA {sha} 0"), &format!(":{number}"));
    }
}
