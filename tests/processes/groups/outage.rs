//! One group is down, and the page and the metrics of the other one say so.

use super::fill;
use crate::browser::Browser;
use crate::common::groups::{Groups, UPPER, key_in};
use crate::common::{SOON, eventually, shared};
use crate::web::get;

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
