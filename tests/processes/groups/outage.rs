//! One group is down. The others say so, and their keys stay usable.

use rustix::process::Signal;

use super::{ask, assert_error, expect, fill, transaction};
use crate::common::cluster::{Cluster, patient_client};
use crate::common::groups::{Groups, UPPER, extension_of, key_in};
use crate::common::{SOON, eventually, shared};
use crate::monitoring::browser::Browser;
use crate::monitoring::web::get;

#[test]
fn page_and_metrics_name_a_dead_group_and_the_other_keys_stay_visible() {
    let _shared = shared();
    let mut groups = Groups::halved([1, 1], &[]);
    // The dead group's slots lie before and after those of the other group.
    groups.move_slots(0..=999, 2);
    let port = groups.node(1).port;
    fill(&mut groups.node(1).resp(), 50);
    groups.node(1).resp().set(&key_in(1_000..=8_191, "visible"), "value");
    let own_keys = groups.row(1).keys;
    groups.second.nodes[0].kill();
    let metrics = eventually("the metrics show it", SOON, || {
        let metrics = get(port, "/metrics", "").1;
        metrics.contains("nodesync_group_serving{raft_group=\"2\"} 0\n").then_some(metrics)
    });
    for sample in [
        "nodesync_group_info{raft_group=\"1\"} 1\n",
        "nodesync_group_serving{raft_group=\"1\"} 1\n",
        "nodesync_group_slots{raft_group=\"2\"} 9192\n",
    ] {
        assert!(metrics.contains(sample), "{sample}{metrics}");
    }

    let Some(mut browser) = Browser::start() else { return };
    let mut page = browser.open(&format!("http://127.0.0.1:{port}/"));
    page.shows("#health", "Group 2 does not answer: commands for 9,192 slots are refused.");
    assert_eq!(page.run("document.querySelector('#health').dataset.level"), "bad");
    page.run("location.hash = '#/keys'");
    page.shows("#tree", "visible");
    page.scans_to(&format!("{own_keys} keys in the other groups"));
    page.shows("#tree", &format!("key:\n{}+ keys", own_keys - 1));
    page.shows("#skipped", "Group 2 does not answer: its keys are not shown.");
    groups.second.start_all();
    page.shows("#health", "All 2 nodes of 2 groups work.");
    page.choose("#reload");
    page.scans_to("51 keys");
    assert_eq!(page.run("document.querySelector('#skipped').hidden"), true);
    page.shows("#tree", "key:\n50 keys");
    // The filter by type and the key of a URL reach the other group.
    let remote = key_in(UPPER, "remote");
    assert_eq!(groups.node(2).resp().call(&["HSET", &remote, "f", "v"]).unwrap().number(), Some(1));
    page.run(&format!("location.hash = '#/keys?type=hash&key={remote}'"));
    page.shows("#found", "1 match");
    page.shows("#tree [aria-selected=true]", &remote);
    page.shows("#value .sheet", "f\tv\tnone");
    assert!(page.errors.is_empty(), "{:?}", page.errors);
}

/// Adds a group without slots, which sets the key `k` of each other group to `old`.
fn third_group(groups: &Groups, flags: &[&str]) -> Cluster {
    let mut third = extension_of(&groups.first, 1, flags);
    third.start_all();
    third.nodes[0].wait_until_ready();
    let mset = format!("MSET {} old {} old", groups.key_of(1, "k"), groups.key_of(2, "k"));
    eventually("all groups know each other", SOON, || {
        ask(&mut third.nodes[0].resp(), &mset).is_ok().then_some(())
    });
    third
}

#[test]
fn a_transaction_with_a_silent_group_locks_no_key_of_another() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let third = third_group(&groups, &["--request-timeout", "1500"]);
    let (client, [one, two]) =
        (&mut third.nodes[0].resp(), [1, 2].map(|it| groups.key_of(it, "k")));
    let owner = &mut groups.node(2).resp();
    expect(owner, &format!("GET {two}"), "\"old\"");
    // Like a dead machine, a stopped process neither answers nor refuses.
    groups.node(1).signal(Signal::STOP);
    assert_error(&ask(client, &format!("GET {one}")), &["CLUSTERDOWN"]);
    assert_error(&ask(client, &format!("MSET {one} new {two} new")), &["CLUSTERDOWN"]);
    expect(owner, &format!("GETSET {two} free"), "\"old\"");
    groups.node(1).signal(Signal::CONT);
    eventually("it takes part again", SOON, || {
        ask(client, &format!("MSET {one} new {two} new")).is_ok().then_some(())
    });
}

#[test]
fn the_outcomes_that_a_group_keeps_during_an_outage_cause_no_oom() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &["--maxmemory", "2mb"]);
    let third = third_group(&groups, &["--request-timeout", "60000"]);
    let [one, two] = [1, 2].map(|group| groups.key_of(group, "k"));
    let [mut stuck, mut client] = [(); 2].map(|()| third.nodes[0].resp());
    expect(&mut client, &format!("SETRANGE {two} 49999 x"), ":50000");
    let owner = &mut groups.node(2).resp();
    let mut assert_is_not_full = || {
        let used: u64 = owner.info("used_memory_dataset").parse().unwrap();
        assert!(used < 1 << 20, "{used} bytes");
        expect(owner, &format!("SET {{{two}}}other 1"), "+OK");
    };
    // This write stays open, so its node confirms none of the later outcomes.
    groups.node(1).signal(Signal::STOP);
    stuck.send(&["SET", &one, "new"]).unwrap();
    let write = format!("SET {two} new NX GET");
    (0..100).for_each(|_| assert_eq!(ask(&mut client, &write).error(), None));
    assert_is_not_full();
    // No later request confirms this one outcome, which is larger than `maxmemory`.
    assert_eq!(transaction(&mut client, &[&*write; 50]).items().len(), 50);
    assert_is_not_full();
    groups.node(1).signal(Signal::CONT);
}

#[test]
fn a_link_with_a_full_backlog_takes_no_further_call() {
    let _shared = shared();
    let flags = ["--request-timeout", "1500", "--max-value-size", "100mb"];
    let groups = Groups::halved([1, 1], &flags);
    let (client, key) = (&mut patient_client(groups.node(2)), groups.key_of(1, "k"));
    let (write, value) = (format!("SET {key} short"), "v".repeat(80_000_000));
    eventually("the link is open", SOON, || ask(client, &write).is_ok().then_some(()));
    groups.node(1).signal(Signal::STOP);
    // On a busy machine the first long write may time out before it reaches the link.
    let is_refused = (0..2).any(|_| {
        assert!(client.call(&["RPUSHX", &key, &value]).unwrap().error().is_some());
        // A write that the link had taken would get UNKNOWN.
        ask(client, &write).error().is_some_and(|error| error.starts_with("CLUSTERDOWN"))
    });
    groups.node(1).signal(Signal::CONT);
    assert!(is_refused);
    eventually("the link takes calls again", SOON, || ask(client, &write).is_ok().then_some(()));
}
