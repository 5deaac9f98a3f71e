//! `nodesync status`: the state of all members from the address of any one, while one of them does
//! not answer, one is killed, and after a majority is gone.

use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::common::client::ask;
use crate::common::cluster::Cluster;
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};
use crate::monitoring::browser::Browser;
use crate::monitoring::health::condition;
use crate::monitoring::web::get;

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

/// The lines of a page that name a problem.
fn problems(page: &str) -> Vec<&str> {
    page.lines().filter(|line| line.starts_with("- ")).collect()
}

#[test]
fn a_fact_takes_one_line_however_many_members_report_it() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &[]);
    cluster.nodes[0].flags.extend(["--databases=4", "--max-key-size=1kb"].map(String::from));
    cluster.start_all();
    cluster.wait_until_ready();
    let [low, middle, high] = [0, 1, 2].map(|at| cluster.nodes[at].port);
    assert!(ask(&mut cluster.nodes[2].resp(), "FLUSHALL").is_ok());
    eventually("programs get the condition of each member", SOON, || {
        let json = run(&format!("status -o json --node {low}")).1;
        let count = |kind| json.matches(&format!(r#""kind":"{kind}""#)).count();
        (count("flush_undoable") == 3 && count("setting_unequal") == 6).then_some(())
    });
    let (shown, likewise) = (page(low, 0), format!("(likewise {middle}, {high})"));
    let [flush, databases, _key_size] = problems(&shown)[..] else { panic!("{shown}") };
    assert!(flush.contains(&format!("{low} can undo")) && flush.contains(&likewise), "{flush}");
    let sides = format!("{low} has `4` for databases, but {middle} has `16` and {high} has `16`;");
    assert!(databases.contains(&sides), "{databases}");
    if let Some(mut browser) = Browser::start() {
        let mut page = browser.open(&format!("http://127.0.0.1:{high}/"));
        page.shows("#conditions li:nth-child(1)", &likewise);
        page.shows("#conditions li:nth-child(3):last-child", "for databases");
        assert!(page.errors.is_empty(), "{:?}", page.errors);
    }
}

#[test]
fn voters_that_no_running_node_has_heard_are_shown_as_voters() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    let ports = [0, 1, 2].map(|at| cluster.nodes[at].port);
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.nodes[0].start();
    let page = page(ports[0], 1);
    for port in ports {
        assert_eq!(row(&page, port).split_whitespace().nth(3), Some("yes"), "{page}");
    }
    let voters = format!("\"voters\":[{},{},{}]", ports[0], ports[1], ports[2]);
    assert!(get(ports[0], "/api/status", "").1.contains(&voters));
}

#[test]
fn a_new_cluster_is_not_told_about_recover() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &[]);
    let low = cluster.nodes[0].port;
    for started in 0..2 {
        cluster.nodes[started].start();
        eventually("the started nodes answer", SOON, || {
            (page(low, 1).matches(" joining ").count() == started + 1).then_some(())
        });
        let found = condition(&cluster.nodes[0], "no_majority", 1);
        assert!(found["remedy"].as_str().unwrap().starts_with("start all members"), "{found}");
        for shown in [page(low, 1), get(low, "/api/status", "").1] {
            assert!(!shown.contains("nodesync recover"), "{shown}");
        }
    }
}

#[test]
fn limits_that_differ_by_a_trifle_raise_no_warning() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &[]);
    for (node, megabytes) in cluster.nodes.iter_mut().zip([1000, 970, 1024]) {
        node.flags.push(format!("--process-memory={megabytes}mb"));
    }
    // This difference shows that the members have compared their settings.
    cluster.nodes[0].flags.push("--databases=4".into());
    cluster.start_all();
    cluster.wait_until_ready();
    let await_problems = |wanted: &[&str]| {
        eventually(&format!("only {wanted:?}"), SOON, || {
            let page = page(cluster.nodes[0].port, 0);
            let found = problems(&page);
            let agree = found.iter().zip(wanted).all(|(line, part)| line.contains(part));
            (agree && found.len() == wanted.len()).then_some(())
        });
    };
    await_problems(&["databases"]);
    // The peers also learn of a change at a running node.
    assert!(ask(&mut cluster.nodes[2].resp(), "CONFIG SET process-memory 2gb").is_ok());
    let larger = format!("for maxmemory, but {} has `1.0gb`;", cluster.nodes[2].port);
    await_problems(&["databases", &larger]);
}
