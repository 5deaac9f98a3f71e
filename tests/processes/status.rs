//! `nodesync status`: the state of all members from the address of any one, while one of them does
//! not answer, one is killed, and after a majority is gone.

use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::common::cluster::Cluster;
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};

/// Waits until the exit code is `code`; returns the page.
#[track_caller]
fn page(port: u16, code: i32) -> String {
    eventually(&format!("status {code}"), SOON, || {
        let (found, page, errors) = run(&format!("status 127.0.0.1:{port}"));
        assert_eq!(errors, "");
        (found == Some(code)).then_some(page)
    })
}

#[track_caller]
fn row(page: &str, port: u16) -> &str {
    let is_of = |line: &&str| line.trim_start().starts_with(&port.to_string());
    page.lines().find(is_of).unwrap_or_else(|| panic!("no row of {port}: {page}"))
}

#[test]
fn any_member_shows_all_and_a_silent_one_holds_nothing_up() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    let [low, middle, high] = [0, 1, 2].map(|at| cluster.nodes[at].port);
    for port in [low, middle, high] {
        let page = page(port, 0);
        assert!(page.starts_with("healthy: cluster nodesync "), "{page}");
        assert!(page.contains(&format!(", leader {high}\n")), "{page}");
        assert!(row(&page, low).contains("follower"), "{page}");
        assert!(row(&page, high).contains("leader") && row(&page, high).ends_with("now"), "{page}");
    }

    // Its port takes connections, and nobody answers.
    cluster.nodes[1].signal(Signal::STOP);
    eventually("the others miss it", SOON, || {
        let page = page(low, 3);
        assert!(page.starts_with("degraded: "), "{page}");
        row(&page, middle).contains("silent").then_some(())
    });
    let began = Instant::now();
    let (_, json, _) = run(&format!("status --output json --peers 127.0.0.1:{high}"));
    assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
    assert!(json.starts_with(r#"{"health": "degraded", "cluster": "nodesync", "#), "{json}");
    assert_eq!(json.matches(r#""answers": true"#).count(), 2, "{json}");
    cluster.nodes[1].signal(Signal::CONT);
    page(low, 0);

    cluster.nodes[2].kill();
    cluster.nodes[1].kill();
    let lost = page(low, 1);
    assert!(lost.starts_with("no majority: ") && lost.contains(", no leader\n"), "{lost}");
    assert!(row(&lost, high).contains(" ago"), "{lost}");
    cluster.nodes[0].kill();
    let nobody = page(low, 74);
    let refused = format!("unreachable\n- 127.0.0.1:{low}: Connection refused");
    assert!(nobody.starts_with(&refused) && nobody.contains("--node"), "{nobody}");
}
