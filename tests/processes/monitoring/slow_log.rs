//! SLOWLOG, `top` and the page name the cause of slowness among its victims.
//!
//! With a threshold of 0 every command is slow. Each cause here needs far more than a millisecond.

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::{Groups, UPPER, key_in};
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};
use crate::monitoring::browser::Browser;

const UNION: &str = "ZUNIONSTORE union 3 large large large";
const SCRIPT: &str = "EVAL for\ti=1,3e6\tdo\tend 0";

/// More victims than the log has room for.
const VICTIMS: [&str; 200] = ["SET k v"; 200];

fn pipeline(client: &mut Resp, lines: &[&str]) {
    let requests: Vec<Vec<&str>> = lines.iter().map(|line| line.split(' ').collect()).collect();
    let replies = client.pipeline(&requests).unwrap();
    assert_eq!(replies.iter().find_map(Reply::error), None);
}

fn fill(client: &mut Resp, key: &str) {
    let members: String = (0..50_000).map(|number| format!(" {number} {number}")).collect();
    pipeline(client, &[&format!("ZADD {key}{members}")]);
}

/// A client named `tester`, at a node that logs all commands from now on.
fn tester(node: &Node) -> Resp {
    let mut client = node.resp();
    // A loaded machine must not end the long script.
    pipeline(&mut client, &["CONFIG SET script-time-limit 60000"]);
    pipeline(&mut client, &["CLIENT SETNAME tester", "CONFIG SET slowlog-log-slower-than 0"]);
    client
}

fn field<'r>(entry: &'r Reply, name: &str) -> &'r Reply {
    &entry.items().chunks(2).find(|pair| pair[0] == *name).unwrap()[1]
}

fn line(words: &Reply) -> String {
    words.items().iter().map(Reply::text).collect::<Vec<_>>().join(" ")
}

/// The causes in the log as `client: command`, the oldest first. Resets the log.
fn take_causes(client: &mut Resp) -> Vec<String> {
    let mut causes = Vec::new();
    for entry in ask(client, "SLOWLOG EXECUTION -1").items().iter().rev() {
        let execution = field(entry, "execution-usec").number();
        let command = line(field(entry, "command"));
        assert!(execution <= field(entry, "usec").number(), "{entry:?}");
        assert!(command != VICTIMS[0] || execution == Some(0), "{entry:?}");
        if field(entry, "cause").number() == Some(1) {
            causes.push(format!("{}: {command}", field(entry, "name").text()));
        }
    }
    pipeline(client, &["SLOWLOG RESET"]);
    causes
}

#[track_caller]
fn assert_cause(client: &mut Resp, beginning: &str) {
    let causes = take_causes(client);
    assert!(causes.iter().any(|cause| cause.starts_with(beginning)), "{beginning}: {causes:?}");
}

#[test]
fn a_long_write_outlasts_its_victims_at_every_node() {
    let _shared = shared();
    let cluster = Cluster::start(2, &[]);
    let (own, other) = (&mut tester(&cluster.nodes[0]), &mut tester(&cluster.nodes[1]));
    fill(own, "large");
    pipeline(own, &["SLOWLOG RESET", UNION]);
    pipeline(own, &VICTIMS);
    pipeline(other, &VICTIMS);
    let log = ask(own, "SLOWLOG GET -1");
    assert_eq!(log.items().len(), 128);
    assert_eq!(line(&log.items()[127].items()[3]), UNION);

    let port = cluster.nodes[0].port;
    assert!(other.call(&["INFO", "all"]).unwrap().text().contains("execstat_zunionstore:calls=1,"));
    let (_, top, _) = run(&format!("top -n 1 --node 127.0.0.1:{port}"));
    assert!(top.contains("\nzunionstore "), "{top}");
    if let Some(browser) = &mut Browser::start() {
        let mut page = browser.open(&format!("http://127.0.0.1:{port}/#/activity"));
        page.shows("#slow tbody tr", UNION);
    }
    assert_eq!(take_causes(own), [format!("tester: {UNION}")]);
    assert_cause(other, &format!("node-{}: ZUNIONSTORE (keys) ", own.info("node_id")));
}

#[test]
fn each_kind_of_work_has_its_execution_time_within_a_pipeline() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let client = &mut tester(&cluster.nodes[0]);
    pipeline(client, &["FT.CREATE index SCHEMA n NUMERIC"]);
    let documents: Vec<String> = (0..20_000).map(|n| format!("HSET doc:{n} n {n}")).collect();
    pipeline(client, &documents.iter().map(String::as_str).collect::<Vec<_>>());
    eventually("the index has the documents", SOON, || {
        ask(client, "FT.SEARCH index * LIMIT 0 0").error().is_none().then_some(())
    });
    for cause in ["FT.AGGREGATE index * GROUPBY 1 @n SORTBY 1 @n", "KEYS *none*", SCRIPT] {
        pipeline(client, &[&VICTIMS[..], &[cause], &VICTIMS].concat());
        assert_cause(client, &format!("tester: {cause}"));
    }
    // The store knows these keys by other names than the client does.
    pipeline(client, &["SELECT 1"]);
    fill(client, "large");
    assert_cause(client, "tester: ZADD large 0 0 ");
    let read = "SORT large ALPHA LIMIT 0 1";
    for (cause, victims) in [(read, ["GET k"; 200]), (read, VICTIMS), (UNION, VICTIMS)] {
        pipeline(client, &[&victims[..], &[cause], &victims].concat());
        assert_cause(client, &format!("tester: {cause}"));
    }
}

#[test]
fn an_exec_has_the_time_of_its_commands() {
    let _shared = shared();
    // On a loaded machine the long script can outlast the usual timeout.
    let cluster = Cluster::start(1, &["--request-timeout", "60000"]);
    let client = &mut tester(&cluster.nodes[0]);
    fill(client, "large");
    take_causes(client);
    let short = ["MULTI", VICTIMS[0], "EXEC"];
    for cause in [UNION, SCRIPT] {
        let lines = [&short[..], &["MULTI", cause, VICTIMS[0], "EXEC"], &short].concat();
        for depth in [1, lines.len()] {
            lines.chunks(depth).for_each(|lines| pipeline(client, lines));
            pipeline(client, &VICTIMS);
            let mut causes = take_causes(client);
            // A script that was interrupted has run more than once.
            causes.retain(|cause| !cause.starts_with(": EVAL"));
            assert_eq!(causes, [format!("tester: {cause}"), "tester: EXEC".into()], "{depth}");
        }
    }
    pipeline(client, &[&["MULTI"][..], &VICTIMS.repeat(100), &["EXEC"]].concat());
    assert_eq!(take_causes(client), ["tester: EXEC"]);
}

#[test]
fn the_group_that_executes_a_forwarded_command_names_it() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let (near, far) = (&mut tester(groups.node(1)), &mut tester(groups.node(2)));
    let key = key_in(UPPER, "large");
    fill(near, &key);
    pipeline(near, &[&format!("ZUNIONSTORE {key} 2 {key} {key}")]);
    let causes = take_causes(far);
    assert!(causes.iter().any(|cause| cause.contains("ZUNIONSTORE (keys) ")), "{causes:?}");
    pipeline(near, &[&format!("SORT {key} ALPHA LIMIT 0 1")]);
    assert_cause(far, &format!(": SORT (keys) {key}"));
}
