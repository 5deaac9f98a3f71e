//! The comparison, load by load: the tables of docs/reference/performance.md, and a chart.

use nodesync::tools::chart::{Bar, BarChart, Figure, Panel, grouped};

use crate::cost::Part;
use crate::load::Case;
use crate::results::{Results, Score};
use crate::systems::{Contestant, System};
use crate::work::Suite;

/// The head of a column, and the test for its contestants. The fastest of them fills a cell.
type Column = (&'static str, fn(&Contestant) -> bool);

const OWN: Column = ("NodeSync", |it| is_nodesync(it) && !it.program.is_baseline);
const BASELINE: Column = ("baseline", |it| is_nodesync(it) && it.program.is_baseline);
const AT_ALL: Column = ("at all nodes", |it| it.system == System::StrongAtAll);
const COPIES: Column = ("Redis, 2 replicas", |it| it.system.has_replicas());
const ALONE: Column =
    ("Redis alone", |it| matches!(it.system, System::RedisPlain | System::RedisAlways));
const ETCD: Column = ("etcd", |it| it.system == System::Etcd);
const RAFT: Column = ("RedisRaft", |it| it.system == System::RedisRaft);

/// The head of a column, and the parts of the leader's time that it adds up.
type Parts = (&'static str, &'static [Part]);

/// The columns of the profile for GET and SET: one for each kind of thread, by its name.
const THREADS: [Parts; 6] = [
    ("`poll`", &[Part::Sockets, Part::Sessions]),
    ("`wal`", &[Part::Log]),
    ("`apply`", &[Part::Apply]),
    ("both `replicate`", &[Part::ToPeers]),
    ("both `reader`", &[Part::FromPeers]),
    ("others", &[Part::Scripts, Part::Others]),
];

/// The columns of the profile for all other loads.
const JOBS: [Parts; 6] = [
    ("sockets", &[Part::Sockets]),
    ("sessions", &[Part::Sessions]),
    ("scripts", &[Part::Scripts]),
    ("log, peers", &[Part::Log, Part::ToPeers, Part::FromPeers]),
    ("apply", &[Part::Apply]),
    ("others", &[Part::Others]),
];

fn is_nodesync(contestant: &Contestant) -> bool {
    matches!(contestant.system, System::Strong | System::Eventual)
}

/// The measured loads of a suite, by their names.
fn loads(suite: Suite, results: &Results) -> Vec<(String, Case)> {
    let named = |mode: &'static str, system: System| {
        let is_measured = |case: &Case| results.scores().any(|it| it.case == *case);
        system.cases(suite).into_iter().filter(is_measured).map(move |case| match case.pipeline {
            1 => (format!("{mode}{}", case.work), case),
            pipeline => (format!("{mode}{}, pipeline {pipeline}", case.work), case),
        })
    };
    match suite {
        Suite::Strings => {
            named("strong ", System::Strong).chain(named("eventual ", System::Eventual)).collect()
        }
        Suite::Collections | Suite::Applications | Suite::Json | Suite::Streams => {
            named("", System::Strong).collect()
        }
    }
}

/// The best score of a column in a load, over any number of connections: etcd is faster with few
/// in some loads.
fn best(results: &Results, (_, has): Column, case: Case) -> Option<Score<'_>> {
    let counts = |it: &Score<'_>| has(it.contestant) && it.case.over(case.connections) == case;
    let scores = results.scores().filter(counts);
    scores.max_by(|one, other| one.per_second.median.total_cmp(&other.per_second.median))
}

fn row(name: &str, cells: impl IntoIterator<Item = Option<String>>) -> String {
    let cell = |text: Option<String>| text.map_or(" |".into(), |text| format!(" {text} |"));
    format!("| {name} |{}\n", cells.into_iter().map(cell).collect::<String>())
}

fn head(name: &str, heads: &[&str]) -> String {
    let rule = "---:|".repeat(heads.len());
    row(name, heads.iter().map(|head| Some((*head).into()))) + &format!("|---|{rule}\n")
}

/// Microseconds, with about three digits.
fn micros(time: f64) -> String {
    format!("{time:.*}", if time < 10.0 { 2 } else { usize::from(time < 100.0) })
}

/// The throughput of each load, with the leader's processor time for an operation.
pub fn table(suite: Suite, results: &Results) -> String {
    let columns: &[Column] = match suite {
        Suite::Strings if results.scores().any(|it| it.contestant.program.is_baseline) => {
            &[OWN, COPIES, ALONE, ETCD, BASELINE]
        }
        Suite::Strings => &[OWN, COPIES, ALONE, ETCD],
        Suite::Collections | Suite::Json | Suite::Streams => &[OWN, COPIES, ALONE],
        Suite::Applications => &[OWN, AT_ALL, COPIES],
    };
    let heads: Vec<_> = columns.iter().map(|(head, _)| *head).collect();
    let mut table = head("operations a second (the leader's µs for each)", &heads);
    let scores = |case| columns.iter().map(move |column| best(results, *column, case));
    for (name, case) in loads(suite, results) {
        let cell = |it: Score<'_>| {
            format!("{} ({})", grouped(it.per_second.median, 0), micros(it.cost.leader()))
        };
        table += &row(&name, scores(case).map(|score| score.map(cell)));
    }
    if suite == Suite::Strings {
        let case = Case::set(64);
        let tails = scores(case).map(|score| score.map(|it| format!("{:.1}", it.p99)));
        table += &row("strong SET: p99, ms", tails);
    }
    table
}

/// Where the processor time of NodeSync's operations goes, and the throughput that this allows.
pub fn costs(suite: Suite, results: &Results) -> String {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let limit = format!("the most a second on {cores} cores");
    let heads = ["leader, user", "leader, kernel", "followers", "load", &limit];
    let mut table = head("µs for an operation", &heads);
    for (name, case) in loads(suite, results) {
        let Some(Score { cost, .. }) = best(results, OWN, case) else { continue };
        let times = [cost.user, cost.kernel, cost.followers, cost.load].map(micros);
        table += &row(&name, times.into_iter().chain([grouped(cost.limit(cores), 0)]).map(Some));
    }
    table
}

/// The time of NodeSync's leader for an operation, by its threads.
pub fn profile(suite: Suite, results: &Results) -> String {
    let (columns, decimals) = if suite == Suite::Strings { (THREADS, 2) } else { (JOBS, 1) };
    let mut table = head("the leader's µs for an operation", &columns.map(|(head, _)| head));
    for (name, case) in loads(suite, results) {
        let Some(Score { cost, .. }) = best(results, OWN, case) else { continue };
        let cell = |(_, parts): Parts| {
            let time: f64 = parts.iter().map(|part| cost.parts[*part as usize].max(0.0)).sum();
            Some(format!("{time:.decimals$}"))
        };
        table += &row(&name, columns.map(cell));
    }
    table
}

/// Chart with a panel for each load.
pub fn chart(suite: Suite, results: &Results, caption: String) -> String {
    let panel = |(title, case)| {
        let bar = |column: Column| {
            let spread = best(results, column, case)?.per_second;
            Some(Bar { name: column.0.into(), spread, is_own: column.0 == OWN.0 })
        };
        let bars = [OWN, COPIES, ALONE, ETCD, RAFT].into_iter().filter_map(bar).collect();
        Panel::Bars(BarChart { title, unit: "a second".into(), bars })
    };
    let panels = loads(suite, results).into_iter().map(panel).collect();
    let title = "NodeSync beside its rivals, on one machine".into();
    Figure { title, caption, columns: 2, panels }.svg()
}
