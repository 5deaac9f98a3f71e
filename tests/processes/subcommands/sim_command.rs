//! `nodesync sim` as users run it: the same run in every process, summaries, mistakes on the
//! command line, and violations whose printed command reproduces them. The runs are short: whether
//! the promises hold is the subject of `tests/simulation.rs`.

use std::fs;
use std::io::Read;
use std::path::Path;

use crate::common::tool::{command, run, wait};
use crate::common::{SOON, eventually, shared};
use nodesync::testing::sim::Options;
use rustix::process::{Pid, Signal, kill_process};

/// Rest of the line that begins with `label`.
#[track_caller]
fn after<'a>(page: &'a str, label: &str) -> &'a str {
    let found = page.lines().find_map(|line| line.trim_start().strip_prefix(label));
    found.unwrap_or_else(|| panic!("no {label:?} in {page}")).trim()
}

#[test]
fn a_seed_gives_the_same_hash_in_every_process() {
    let _shared = shared();
    let hash = |seed: u64| {
        let (code, page, lines) = run(&format!("sim --seed {seed} --nodes 3 --steps 500"));
        assert_eq!(code, Some(0), "{page}{lines}");
        let hash = after(&page, "trace hash").to_owned();
        assert!(hash.len() == 16 && u64::from_str_radix(&hash, 16).is_ok(), "{hash}");
        hash
    };
    let first: Vec<String> = (0..2).map(hash).collect();
    let second: Vec<String> = (0..2).map(hash).collect();
    assert_eq!(first, second);
    assert!(first.windows(2).all(|pair| pair[0] != pair[1]), "{first:?}");
}

#[test]
#[ignore = "long: .ci/release"]
fn a_range_of_seeds_is_summed_up() {
    let _shared = shared();
    let (code, page, lines) = run("sim --seeds 1..3 --steps 500 --jobs 2");
    assert_eq!((code, lines.as_str()), (Some(0), ""), "{page}");
    assert!(after(&page, "runs").starts_with("3 "), "{page}");
    assert!(page.contains("proven: every invariant held in 3 runs"), "{page}");
    let number = |label| after(&page, label).split(' ').next().unwrap().parse::<u64>().unwrap();
    assert!(number("commits") > 0 && number("events") > number("commits"), "{page}");
    assert!(!page.contains("trace hash"), "{page}");
    let (_, again, _) = run("sim --seeds 1-3 --steps 500 --jobs 1");
    for label in ["faults", "events", "commits", "requests"] {
        assert_eq!(after(&page, label), after(&again, label));
    }
}

#[test]
fn the_summary_names_fresh_seeds() {
    let _shared = shared();
    let (code, page, lines) = run("sim --seconds 1 --nodes 1");
    // Fresh seeds may have any verdict, but the exit code must be that of the verdict.
    let verdicts = [(1, "\nVIOLATION: "), (3, "\nINCONCLUSIVE: histories"), (0, "\nproven: ")];
    let verdict = verdicts.into_iter().find(|(_, line)| page.contains(line));
    assert!(code.is_some() && code == verdict.map(|(code, _)| code), "{code:?}: {page}{lines}");
    let first: u64 =
        after(&lines, "nodesync sim: fresh seeds, from").replace(" on", "").parse().unwrap();
    let runs: u64 = after(&page, "runs").split(' ').next().unwrap().parse().unwrap();
    let range = format!("nodesync sim --seeds {first}..{} --nodes 1\n", first + runs - 1);
    assert!(page.starts_with(&range), "{range}{page}");
}

#[test]
fn a_trace_shows_the_requested_detail() {
    let _shared = shared();
    let pages = ["", "--trace", "--trace=all"]
        .map(|words| run(&format!("sim --seed 3 --features none --steps 2000 {words}")).1);
    let lines = |page: &String| page.lines().count();
    assert!(lines(&pages[0]) < lines(&pages[1]) && lines(&pages[1]) < lines(&pages[2]));
    assert!(pages[1].contains("FAULT") && !pages[1].contains(" hears "), "{}", pages[1]);
    assert!(pages[2].contains(" hears "));
    // A trace tells in words what happens; the structures behind it are the programmer's.
    for debug in ["NodeId(", "Some(", " { ", "SnapshotMeta", "[Alarm("] {
        let found = pages[2].lines().find(|line| line.contains(debug));
        assert_eq!(found, None, "{debug}");
    }
    assert!(pages.iter().all(|page| after(page, "trace hash") == after(&pages[0], "trace hash")));
}

#[test]
fn a_diagram_goes_to_standard_output_or_into_a_file() {
    let _shared = shared();
    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("run.svg");
    let line = "sim --seed 3 --features none --nodes 3 --steps 500 --trace=svg";
    let (code, page, lines) = run(line);
    assert_eq!((code, lines.as_str()), (Some(0), ""));
    assert!(page.starts_with("<svg ") && page.ends_with("</svg>\n"), "{page}");
    let silent = (Some(0), String::new(), String::new());
    assert_eq!(run(&format!("{line} --out {}", file.display())), silent);
    assert_eq!(std::fs::read_to_string(&file).unwrap(), page);
    // A violation is at the end of its run, so that is the part that is drawn.
    let (code, page, lines) =
        run("sim --seed 0 --scenario power-cuts --mutant forgotten-vote --trace=svg");
    assert_eq!(code, Some(1), "{lines}");
    let broken_ms = lines.lines().find_map(|line| line.split_once(" ms  BROKEN: ")).unwrap().0;
    let shown_ms = page.split_once(" ms; time runs down").unwrap().0.rsplit(' ').next().unwrap();
    let [broken_ms, shown_ms] = [broken_ms, shown_ms].map(|it| it.trim().parse::<f64>().unwrap());
    // The diagram ends with its last event, and nodes send a heartbeat every 50 ms.
    assert!((broken_ms - 60.0..=broken_ms + 0.01).contains(&shown_ms), "{shown_ms} {broken_ms}");
    assert!(page.contains(" other messages"), "the run is too long for one diagram");
}

#[test]
#[ignore = "long: .ci/release"]
fn options_change_the_run() {
    let _shared = shared();
    let hashes = ["", "--nodes 5", "--only none --without crash-voters", "--gentle"]
        .map(|words| format!("--steps 1000 {words}"))
        .into_iter()
        .chain(["--steps 500".into()])
        .map(|words| {
            let (code, page, lines) = run(&format!("sim --seed 3 --features none {words}"));
            assert_eq!(code, Some(0), "{words}: {page}{lines}");
            after(&page, "trace hash").to_owned()
        });
    let hashes: Vec<String> = hashes.collect();
    for (at, hash) in hashes.iter().enumerate() {
        assert!(!hashes[..at].contains(hash), "{hashes:?}");
    }
    let (_, page, _) = run("sim --seed 3 --features none --steps 500 --only none");
    assert_eq!(after(&page, "faults"), "0");
}

#[test]
fn mistakes_on_the_command_line_are_named() {
    let _shared = shared();
    let cases = [
        ("", "--seed"),
        ("--seed x", "x"),
        ("--seed 1 --seeds 1..2", "cannot be used with"),
        ("--seeds 1..2 --seconds 5", "cannot be used with"),
        ("--seeds 1,2", "A..B"),
        ("--seeds 2..1", "no seed"),
        ("--seconds 0", "0"),
        ("--seed 1 --nodes 0", "0"),
        ("--seed 1 --without fire", "fire"),
        ("--seed 1 --only 1,x", "none"),
        ("--seed 1 --trace=more", "more"),
        ("--seed 1 --mutant nobody", "nobody"),
        ("--seed 1 --features json,xml", "\"xml\" is no feature"),
        ("--seed 1 --features removals", "--groups 2"),
        ("--seed 1 --features replicaof --groups 2", "a single group"),
        ("--seed 1 --features replicaof,eviction", "never evicts"),
        ("--seed 1 --jobs 0", "0"),
        ("--seeds 1..2 --trace=svg", "--seed"),
        ("--seed 1 --out run.svg", "--trace=svg"),
        ("--seed 1 --trace=svg --from 20 --to 20", "--to"),
    ];
    for (line, wanted) in cases {
        let (code, page, lines) = run(&format!("sim {line}"));
        assert_eq!((code, page.as_str()), (Some(2), ""), "{line:?}: {lines}");
        assert!(lines.contains(wanted), "{line:?}: {lines}");
    }
}

/// Runs a command that must find a violation. Returns the page, the broken invariant, and the
/// arguments that reproduce it.
#[track_caller]
fn violation(line: &str) -> (String, String, String) {
    let (code, page, lines) = run(line);
    assert_eq!(code, Some(1), "{line}: {page}{lines}");
    let broken = page.lines().find_map(|line| Some(line.split_once("BROKEN: ")?.1.to_owned()));
    let again = after(&page, "again: nodesync ").to_owned();
    (page.clone(), broken.unwrap(), again)
}

#[test]
#[ignore = "long: .ci/release"]
fn a_violation_names_the_command_that_reproduces_it() {
    let _shared = shared();
    let (page, broken, again) = violation("sim --seeds 0..9 --mutant ack-before-sync --nodes 3");
    let lowest = page.lines().find(|line| line.starts_with("  seed ")).unwrap();
    assert!(lowest.ends_with(&broken), "{lowest}");
    assert!(page.contains("VIOLATION: ") && page.contains("struck before"), "{page}");
    let seed = lowest.trim_start_matches("  seed ").split(':').next().unwrap();
    let features = Options::default().features_of(seed.parse().unwrap());
    let flags = format!("--seed {seed} --features {features} --nodes 3");
    assert_eq!(again, format!("sim {flags} --mutant ack-before-sync"));
    let second = violation(&again);
    assert_eq!((second.1, second.2), (broken, again));
}

#[test]
#[ignore = "long: .ci/release"]
fn shrinking_makes_a_violation_smaller() {
    let _shared = shared();
    let steps = |page: &str| -> u64 {
        let line = page.lines().find(|line| line.starts_with("seed ")).unwrap();
        line.split(' ').nth_back(1).unwrap().parse().unwrap()
    };
    // A violation after few steps: each attempt takes moments.
    let lines =
        (0..30).map(|seed| format!("sim --seed {seed} --features none --mutant heard-twice"));
    let failing = lines.filter(|line| run(line).0 == Some(1));
    let mut pairs = failing.map(|line| (violation(&line), violation(&format!("{line} --shrink"))));
    // A run with fewer faults may take more steps.
    let (large, small) =
        pairs.find(|(large, small)| steps(&small.0) < steps(&large.0)).expect("a run gets shorter");
    assert_eq!(small.1, large.1);
    // The printed command contains the options that make the run smaller.
    assert!(small.2.starts_with(&large.2[..8]) && small.2.len() > large.2.len(), "{}", small.2);
    let again = violation(&small.2);
    assert_eq!((steps(&again.0), again.1), (steps(&small.0), small.1));
}

#[test]
#[ignore = "long: .ci/release"]
fn a_signal_ends_a_run_early_without_a_proof() {
    let _shared = shared();
    let mut child = command("sim --seeds 0..1000000").spawn().unwrap();
    eventually("the tool catches the signal", SOON, || {
        let status = fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap();
        let caught = u64::from_str_radix(after(&status, "SigCgt:"), 16).unwrap();
        (caught >> (Signal::INT.as_raw() - 1) & 1 == 1).then_some(())
    });
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    let mut page = String::new();
    child.stdout.take().unwrap().read_to_string(&mut page).unwrap();
    assert_eq!(wait(&mut child).code(), Some(3), "{page}");
    assert!(page.contains("INCONCLUSIVE: stopped early") && page.contains("runs"), "{page}");
}

/// `UPDATE_GOLDENFILES=1` draws the diagrams anew; then look at them.
#[test]
#[ignore = "long: .ci/release"]
fn the_diagrams_of_the_lessons_are_those_of_the_commands_below_them() {
    let _shared = shared();
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs");
    let lessons = fs::read_to_string(docs.join("internals/lessons.md")).unwrap();
    let diagrams: Vec<&str> = lessons.split("](../images/").skip(1).collect();
    assert!(diagrams.len() >= 4);
    for diagram in diagrams {
        let (name, rest) = diagram.split_once(')').unwrap();
        let line = rest.split_once("```sh\nnodesync ").and_then(|(_, rest)| rest.split_once(" >"));
        let (code, page, lines) = run(&line.unwrap().0.replace("\\\n", ""));
        assert_eq!(code, Some(0), "{name}: {lines}");
        // A change of the simulator may move the event out of the command's span of time.
        let event = match name {
            "run-election.svg" => "7003 candidate, term 1",
            "run-leader-dies.svg" => "7002 candidate, term 2",
            "run-partition.svg" => "arrived never",
            _ => "append after",
        };
        assert!(page.contains(event), "{name} lacks `{event}`: choose another seed or time");
        let path = docs.join("images").join(name);
        if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            fs::write(path, page).unwrap();
        } else {
            assert!(fs::read_to_string(path).unwrap() == page, "{name}: UPDATE_GOLDENFILES=1");
        }
    }
}
