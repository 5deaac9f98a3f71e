//! Slots move under load while leaders die.

use std::io::{self, Write as _};
use std::time::Duration;

use crate::common::groups::{Groups, LOWER, UPPER};
use crate::common::load::{Load, Plan, Tolerance};
use crate::common::{SOON, busy, eventually};

/// Keys beside those of the load, so that each portion has a copy that takes time.
const BALLAST_KEYS: usize = 1_000;

/// Bytes a second: a move of half of the ballast takes about a second.
const RATE: &str = "60000";

#[test]
#[ignore = "long: .ci/release"]
fn slots_move_there_and_back_under_load_while_both_leaders_die() {
    let _busy = busy();
    let mut groups = Groups::start([3, 3], &[]);
    let value = "v".repeat(100);
    let keys = || (0..BALLAST_KEYS).map(|number| format!("ballast:{number}"));
    let sets: Vec<_> = keys().map(|key| vec!["SET".into(), key, value.clone()]).collect();
    groups.node(1).resp().pipeline(&sets).unwrap();

    // 66 clients. The last node of each group leads it, and only its clients may notice its death.
    let plan = Plan { clients_per_node: 11, rest: Duration::from_millis(100) };
    let tolerance = |at| if at % 3 == 2 { Tolerance::Disconnects } else { Tolerance::Nothing };
    let load = Load::on(&groups.nodes().collect::<Vec<_>>(), plan, tolerance);
    for (from, to) in [(1, 2), (2, 1)] {
        groups.order(UPPER, to, &["RATE", RATE]);
        eventually("a portion has moved", SOON, || (!groups.row(from).owns(&UPPER)).then_some(()));
        groups.first.nodes[2].kill();
        groups.second.nodes[2].kill();
        for cluster in [&groups.first, &groups.second] {
            cluster.wait_until_led_by(cluster.nodes[1].port);
        }
        load.check();
        // Nothing moves while a member of the source is away: it may hold eventual writes.
        groups.start_all();
        groups.wait_until_ready();
        groups.wait_until_owned(UPPER, to);
        assert!(groups.row(1).owns(&LOWER));
        load.check();
    }
    let tally = load.finish();

    let gets: Vec<_> = keys().map(|key| vec!["GET".into(), key]).collect();
    for group in [1, 2] {
        let mut client = groups.node(group).resp();
        tally.verify(&mut client);
        assert!(client.pipeline(&gets).unwrap().iter().all(|reply| *reply == *value));
    }
    assert_eq!(groups.row(2).keys, 0);
    // Past the capture of the test's output.
    let (served, pause) = (tally.served, tally.longest_pause.as_millis());
    writeln!(io::stderr(), "two groups: {served} requests, longest pause {pause} ms").unwrap();
}
