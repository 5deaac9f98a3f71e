//! The pure decisions behind the events, under virtual time.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use nodesync::clock::Now;
use nodesync::service::MasterChange::{Back, Disconnect, Down, Switched};
use nodesync::service::{MasterWatch, SentinelHosts};
use nodesync::types::NodeId;

fn at(millis: u64) -> Now {
    Now(millis * 1000)
}

#[test]
fn an_election_is_silent_and_an_outage_disconnects_twice() {
    let mut watch = MasterWatch::default();
    // The time, the master, whether a majority is alive, and the step.
    for (millis, master, has_quorum, expected) in [
        (0, None, false, None),
        (5000, None, false, None),
        (5050, Some(3), true, Some(Switched)),
        (9000, None, true, None),
        (9250, None, true, None),
        (9300, Some(2), true, Some(Switched)),
        (10_000, None, false, None),
        (10_300, None, false, Some(Down)),
        (10_350, None, false, Some(Disconnect)),
        (12_950, None, false, None),
        (13_000, None, false, Some(Disconnect)),
        (19_000, None, false, None),
        (19_050, Some(2), true, Some(Back)),
        (19_100, Some(2), true, None),
        // This node hears a majority, but not the leader.
        (20_000, None, true, None),
        (20_300, None, true, Some(Down)),
        (20_350, None, true, None),
        (23_000, None, true, Some(Disconnect)),
    ] {
        let timeout = Duration::from_millis(300);
        let step = watch.step(at(millis), master.map(NodeId), has_quorum, timeout);
        assert_eq!(step, expected, "at {millis} ms");
    }
}

#[test]
fn peers_hear_of_a_host_once_a_second_and_term_and_the_oldest_hosts_are_forgotten() {
    let host = |number: u32| IpAddr::from(Ipv4Addr::from(number));
    let mut hosts = SentinelHosts::default();
    let told = [(0, 1), (999, 1), (1000, 1), (1001, 2)];
    let told = told.map(|(millis, term)| hosts.asked(host(1), at(millis), term));
    assert_eq!(told, [true, false, true, true]);
    assert!(hosts.contains(Ipv4Addr::from(1).to_ipv6_mapped().into()) && !hosts.contains(host(2)));
    (2..20_000).for_each(|number| hosts.heard(host(number), at(2000 + u64::from(number))));
    assert!(!hosts.contains(host(1)) && hosts.contains(host(19_999)));
}
