//! `nodesync bench` as users run it: its figures fit together, a failover costs a gap and no error,
//! and no file or process stays behind. Its parts have unit tests in `src/tools/bench/`.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::common::client::Reply as Answer;
use crate::common::cluster::Cluster;
use crate::common::tool::{self, output_of, result_of};
use crate::common::{Port, SOON, busy, eventually, shared};
use nodesync::client::{Connection, Options, Reply};
use rustix::process::{Pid, Signal, kill_process};

fn command(line: &str) -> Command {
    tool::command(&format!("bench {line}"))
}

/// Exit code, standard output and standard error of a run.
fn run(line: &str) -> (Option<i32>, String, String) {
    tool::run(&format!("bench {line}"))
}

/// Numbers that a JSON page has under this name, in order.
fn numbers(json: &str, name: &str) -> Vec<f64> {
    let name = format!("\"{name}\": ");
    let parts = json.split(&name).skip(1);
    let number = |part: &str| part.split([',', '}', '\n']).next().unwrap().parse().unwrap();
    parts.map(number).collect()
}

fn is_empty(dir: &Path) -> bool {
    fs::read_dir(dir).unwrap().next().is_none()
}

#[test]
fn both_modes_are_measured_and_reported_and_the_figures_fit_together() {
    let _busy = busy();
    let scratch = tempfile::tempdir().unwrap();
    let path = |name: &str| scratch.path().join(name);
    fs::create_dir(path("nodes")).unwrap();
    let (code, page, lines) = run(&format!(
        "--spawn 3 --seconds 2 --warmup 0.2 --consistency both --clients 8 --ratio 0.5 --dir {} \
         --report {} --json {} --csv {}",
        path("nodes").display(),
        path("report").display(),
        path("json").display(),
        path("csv").display()
    ));
    assert_eq!(code, Some(0), "{page}\n{lines}");
    assert!(page.lines().any(|line| line == "======== RESULTS ========"), "{page}");
    for mode in ["Strong", "Eventual"] {
        assert!(page.contains(&format!("{mode} consistency average latency: ")), "{page}");
        assert!(page.contains(&format!("{mode} consistency max latency: ")), "{page}");
    }

    let json = fs::read_to_string(path("json")).unwrap();
    let column = |name: &str| {
        let numbers = numbers(&json, name);
        assert_eq!(numbers.len(), 6, "{name}: SET, GET and all of two modes: {json}");
        numbers
    };
    let (requests, rates) = (column("requests"), column("per_second"));
    let names = ["p50_ms", "p90_ms", "p99_ms", "p999_ms", "max_ms"];
    let (percentiles, means) = (names.map(column), column("mean_ms"));
    for row in 0..6 {
        assert!(requests[row] > 0.0, "{json}");
        let seconds = requests[row] / rates[row];
        assert!((2.0..6.0).contains(&seconds), "row {row}: {seconds} s: {json}");
        let percentiles = percentiles.each_ref().map(|column| column[row]);
        assert!(percentiles[0] > 0.0 && percentiles.is_sorted(), "row {row}: {percentiles:?}");
        assert!(means[row] > 0.0 && means[row] <= percentiles[4], "row {row}: {json}");
    }
    for mode in [0, 3] {
        assert_eq!(requests[mode] + requests[mode + 1], requests[mode + 2]);
    }
    let runs = json.split("\"runs\"").nth(1).unwrap();
    assert_eq!(runs.matches("\"errors\": []").count(), 2, "{json}");

    let report = fs::read_to_string(path("report").join("RESULTS.md")).unwrap();
    let parts = ["| strong ", "| eventual ", "latency.svg", "throughput.svg", "kernel"];
    for part in parts.into_iter().chain(["--spawn 3", "--keys 100000 ", "--threads 1 "]) {
        assert!(report.contains(part), "{part}: {report}");
    }
    for chart in ["latency.svg", "throughput.svg"] {
        let svg = fs::read_to_string(path("report").join(chart)).unwrap();
        assert!(svg.starts_with("<svg ") && svg.ends_with("</svg>\n"), "{svg}");
        assert_eq!(svg.matches("<polyline").count(), 2, "{svg}");
        assert!(!svg.contains("NaN") && !svg.contains("inf"), "{svg}");
    }
    assert_eq!(fs::read_to_string(path("csv")).unwrap().lines().count(), 7);
    assert!(is_empty(&path("nodes")), "the cluster left files behind");
    let wide = page.lines().find(|line| line.chars().count() > 80 && line.starts_with("strong "));
    assert_eq!(wide, None, "{page}");
}

#[test]
fn clients_of_survivors_see_a_gap_and_no_error_when_the_leader_is_killed() {
    let _busy = busy();
    let scratch = tempfile::tempdir().unwrap();
    let json = scratch.path().join("json");
    let report = scratch.path().join("report");
    let (code, page, lines) = run(&format!(
        "--spawn 3 --seconds 3 --warmup 0.2 --clients 9 --consistency strong --kill-leader-at 1 \
         --return-leader-at 2 --node-args=--maxclients=100 --json {} --report {}",
        json.display(),
        report.display()
    ));
    assert_eq!(code, Some(0), "{page}\n{lines}");
    assert!(page.contains("killed at 1.") && page.contains("s: no answer for "), "{page}");
    assert!(page.contains("errors on survivors: none"), "{page}");
    let json = fs::read_to_string(json).unwrap();
    let (longest, gap) = (numbers(&json, "longest_gap_ms")[0], numbers(&json, "kill_gap_ms")[0]);
    assert!(gap > 0.0 && gap <= longest && json.contains("\"errors\": 0, "), "{json}");
    let (at, gap_at) = (numbers(&json, "at_s")[0], numbers(&json, "kill_gap_at_s")[0]);
    assert!(gap_at < at + 0.25 && at < gap_at + gap / 1000.0, "{json}");
    // The clients of the dead leader reconnected to the other nodes.
    assert!(numbers(&json, "reconnects")[0] >= 3.0, "{json}");
    let svg = fs::read_to_string(report.join("throughput.svg")).unwrap();
    assert!(svg.contains("kill -9 of the leader; pause: strong "), "{svg}");
    assert!(svg.contains("it is started again") && svg.contains("failed operations"), "{svg}");
    assert!(numbers(&json, "back_at_s")[0] >= 2.0, "{json}");
}

#[test]
fn writes_count_once_their_copies_exist() {
    let _shared = shared();
    let line = "--requests 600 --warmup 0 --clients 3 --pipeline 4 --consistency default --csv -";
    let (code, csv, lines) = run(&format!("--spawn 3 --wait 1 {line}"));
    assert_eq!(code, Some(0), "{csv}\n{lines}");
    assert!(csv.contains("default,SET,600,"), "{csv}");
}

#[test]
fn requests_one_by_one_are_all_sent_and_answered() {
    let _shared = shared();
    let line = "--requests 600 --warmup 0 --clients 3 --pipeline 4 --consistency strong --csv -";
    let (code, csv, lines) = run(&format!("--spawn 1 --one-by-one {line}"));
    assert_eq!(code, Some(0), "{csv}\n{lines}");
    assert!(csv.contains("strong,SET,600,"), "{csv}");
}

#[test]
fn a_live_cluster_gets_exactly_the_requested_operations() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let (code, csv, lines) = run(&format!(
        "--node {} --keep --seed 1 --requests 501 --rate 1000 --warmup 0 --to follower \
         --protocol line --ratio 0.5 --keys 100 --preload --distribution zipfian --clients 5 \
         --pipeline 2 \
         --threads 2 --rounds 2 --csv -",
        addresses(&cluster)
    ));
    assert_eq!(code, Some(0), "{csv}\n{lines}");
    let all: Vec<&str> = csv.lines().filter(|line| line.contains(",all,")).collect();
    assert_eq!(all.len(), 2, "{csv}");
    for (line, mode) in all.iter().zip(["strong", "eventual"]) {
        assert!(line.starts_with(&format!("{mode},all,1002,")), "{csv}");
    }
    let mut client = cluster.nodes[0].resp();
    // With --keep they stay; 99 is 2r in base 36.
    assert!(client.get("bench:000100002r").is_some_and(|value| value.len() == 64));
    assert_eq!(client.get("bench:000100002s"), None);

    // One follower is enough to find the leader.
    let follower = format!("--node 127.0.0.1:{}", cluster.nodes[0].port);
    for to in ["leader", "follower"] {
        let line = format!("{follower} --to {to} --requests 20 --warmup 0 --csv -");
        let (code, csv, lines) = run(&line);
        assert_eq!(code, Some(0), "{csv}\n{lines}");
        assert!(csv.contains("strong,SET,20,"), "{csv}");
    }
}

/// Addresses of the nodes, as `--node` takes them.
fn addresses(cluster: &Cluster) -> String {
    let peers = cluster.nodes.iter().map(|node| format!("127.0.0.1:{}", node.port));
    peers.collect::<Vec<_>>().join(",")
}

#[test]
fn a_live_cluster_keeps_its_keys_and_loses_those_of_the_run() {
    let _busy = busy();
    let cluster = Cluster::start(3, &[]);
    let mut client = cluster.nodes[0].resp();
    client.set("key:000000000001", "theirs");
    let before = client.call(&["DBSIZE"]).unwrap();
    let loads = [
        "--seconds 1 --ratio 0.5 --to all",
        "--requests 900 --warmup 0 --keys 1000000 --distribution zipfian --threads 2 --clients 4",
        "--requests 20 --warmup 0 --preload --keys 3000 --consistency default --ratio 1",
    ];
    for load in loads {
        let (code, page, lines) = run(&format!("--node {} {load}", addresses(&cluster)));
        assert_eq!(code, Some(0), "{page}\n{lines}");
        assert_eq!(client.call(&["DBSIZE"]).unwrap(), before, "{load}");
        assert_eq!(client.get("key:000000000001").as_deref(), Some("theirs"), "{load}");
    }
}

#[test]
fn any_command_is_measured_with_keys_of_the_run() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let line = format!("--node {} --requests 300 --warmup 0 --csv -", addresses(&cluster));
    let run = |flags: &[&str]| result_of(output_of(command(&line).args(flags).spawn().unwrap()));
    let mut client = cluster.nodes[0].resp();
    let before = client.call(&["DBSIZE"]).unwrap();

    let hashes = ["--preload", "HSET {key} field {value}", "--command", "HGET {key} field"];
    let (code, csv, lines) = run(&[&hashes[..], &["--keys", "500"]].concat());
    assert_eq!(code, Some(0), "{csv}\n{lines}");
    assert!(csv.contains("strong,HGET,300,") && csv.contains("eventual,HGET,300,"), "{csv}");
    let (code, csv, lines) = run(&["--command", "LPUSH {key} {value}"]);
    assert_eq!(code, Some(0), "{csv}\n{lines}");
    assert_eq!(client.call(&["DBSIZE"]).unwrap(), before);

    // Both modes go on with the same list.
    let count = ["--command", "RPUSH {key} {count}", "--clients", "1"];
    let (code, csv, lines) = run(&[&count[..], &["--keep", "--seed", "1", "--keys", "1"]].concat());
    assert_eq!(code, Some(0), "{csv}\n{lines}");
    let numbers = client.call(&["LRANGE", "bench:0001000000", "0", "-1"]).unwrap();
    let expected = (0..600).map(|number| Answer::Bulk(number.to_string().into_bytes()));
    assert_eq!(numbers, Answer::Array(expected.collect()));

    let (code, _, lines) = run(&["--command", "LPUSH mylist {value}"]);
    assert_eq!(code, Some(2), "{lines}");
    assert!(lines.contains("write {key} for the key 'mylist'"), "{lines}");
}

#[test]
fn keys_are_removed_after_a_signal() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let mut client = cluster.nodes[0].resp();
    let before = client.call(&["DBSIZE"]).unwrap();
    let line = format!("--node {} --seconds 600 --warmup 0", addresses(&cluster));
    let child = command(&line).spawn().unwrap();
    eventually("the load runs", SOON, || {
        let size = client.call(&["DBSIZE"]);
        matches!(size, Ok(Answer::Integer(10..))).then_some(())
    });
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    let (code, page, lines) = result_of(output_of(child));
    assert_eq!(code, Some(0), "{page}\n{lines}");
    assert_eq!(client.call(&["DBSIZE"]).unwrap(), before);
}

#[test]
fn a_signal_ends_a_run_early_with_results_and_without_its_nodes() {
    let _shared = shared();
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().display();
    let line = format!("--spawn 1 --seconds 600 --warmup 0 --consistency strong --dir {dir}");
    let child = command(&line).spawn().unwrap();
    let port = eventually("a node has its log", SOON, || {
        let run = fs::read_dir(scratch.path()).ok()?.next()?.ok()?.path();
        let mut files = fs::read_dir(run).ok()?.map(|file| file.unwrap().path());
        let log = files.find(|file| file.extension().is_some_and(|end| end == "log"))?;
        log.file_stem()?.to_str()?.parse::<u16>().ok()
    });
    eventually("the load runs", SOON, || {
        let mut client =
            Connection::connect(&format!("127.0.0.1:{port}"), &Options::default()).ok()?;
        matches!(client.call(&["DBSIZE"]), Ok(Reply::Integer(10..))).then_some(())
    });
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    let (code, page, lines) = result_of(output_of(child));
    assert_eq!(code, Some(0), "{page}\n{lines}");
    assert!(page.contains("strong: asked to stop"), "{page}");
    assert!(page.contains("Strong consistency average latency: "), "{page}");
    assert!(is_empty(scratch.path()), "the node left files behind");
}

#[test]
fn unreachable_peers_and_mistakes_are_reported() {
    let _shared = shared();
    let free = Port::take();
    let (code, _, lines) = run(&format!("--node 127.0.0.1:{} --seconds 1", free.number));
    assert_eq!(code, Some(74), "{lines}");
    assert!(lines.contains(&format!("cannot talk to 127.0.0.1:{}", free.number)), "{lines}");
    let (code, _, lines) = run("");
    assert_eq!(code, Some(2), "{lines}");
    assert!(lines.contains("--node") && lines.contains("--spawn"), "{lines}");
    let (code, _, lines) = run("--spawn 3 --kill-leader-at 99");
    assert_eq!(code, Some(2), "{lines}");
    assert!(lines.contains("--kill-leader-at must lie within --seconds"), "{lines}");
}

#[test]
fn results_that_cannot_be_written_are_reported_before_the_load() {
    let _shared = shared();
    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("file");
    fs::write(&file, "kept").unwrap();
    let (below, dir) = (file.join("below"), scratch.path().join("nodes"));
    for flag in ["--report", "--json", "--csv"] {
        let line = format!("--spawn 3 --seconds 600 --dir {}", dir.display());
        let (code, page, lines) = run(&format!("{line} {flag} {}", below.display()));
        assert_eq!((code, page.as_str()), (Some(74), ""), "{flag}: {lines}");
        assert!(lines.contains(&below.display().to_string()), "{flag}: {lines}");
        assert!(!dir.exists(), "{flag}: a cluster was started");
    }
    assert_eq!(fs::read_to_string(&file).unwrap(), "kept");
}
