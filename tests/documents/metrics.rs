//! The names that a node reports. docs/reference/metrics.md is generated from them: metrics,
//! conditions, and the fields of `INFO` and `/api/status`. docs/reference/info.md explains only
//! fields that exist, and docs/reference/events.md has one row for each event.
//!
//! Running nodes show the names that the program composes. The source adds those that need a
//! setting or a failure.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use nodesync::health::ConditionKind;
use serde_json::Value;

use crate::assert_none;
use crate::common::client::ask;
use crate::common::cluster::{Cluster, Node};
use crate::common::{SOON, eventually, shared};
use crate::generated::{Markdown, documented_row, listed};
use crate::page::{Page, Row, files_below, quoted, root};

type Names = BTreeSet<String>;

/// The metrics that repeat a field of `INFO`.
const FIGURES: &str = include_str!("../../src/node/web/metrics.txt");

const CONDITIONS: &str = include_str!("../../src/node/health/condition.rs");

/// Fields of `INFO` that go on with a number, and the manual's placeholder for it.
const NUMBERED: [(&str, &str); 6] = [
    ("db", "N"),
    ("memory_db", "N"),
    ("group", "N"),
    ("redis_replica", "N"),
    ("slave", "N"),
    ("raft_node", "ID"),
];

/// Fields of `INFO` that go on with a name, and the manual's placeholder for it.
const NAMED: [(&str, &str); 5] = [
    ("cmdstat_", "NAME"),
    ("errorstat_", "CODE"),
    ("execstat_", "NAME"),
    ("latency_percentiles_usec_", "NAME"),
    ("stage_", "NAME"),
];

/// Commands after which `INFO` has a field for each type of key and of indexed field.
const WORKLOAD: [&str; 6] = [
    "SET string value",
    "RPUSH list element",
    "SADD set member",
    "ZADD zset 1 member",
    "HSET hash field value",
    "FT.CREATE index PREFIX 1 document: SCHEMA text TEXT tag TAG number NUMERIC place GEO \
     shape GEOSHAPE vector VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2",
];

/// The differences between the rows of the tables with this title and the program's names.
fn differences(page: &Page, title: &str, names: &Names) -> Vec<String> {
    let (mut wrong, mut lacking) = (Vec::new(), names.clone());
    for Row { line, cells } in page.rows(title) {
        let name = cells[0].trim_matches('`');
        let mistake = if !names.contains(name) {
            "does not exist"
        } else if !lacking.remove(name) {
            "has a second row"
        } else if cells.last().unwrap().is_empty() {
            "has no meaning"
        } else {
            continue;
        };
        wrong.push(format!("{}:{line}: {title} {name} {mistake}", page.name));
    }
    wrong.extend(lacking.iter().map(|name| format!("{}: {title} {name} has no row", page.name)));
    wrong
}

#[test]
fn each_mistake_of_a_table_is_found() {
    let text = "| event | meaning |\n|---|---|\n| `a` | x |\n| `a` | x |\n| `b`, `c` | x |\n\
                | `d` | |\n";
    let names = ["a", "b", "d"].map(String::from).into();
    let expected = [
        "p:4: event a has a second row",
        "p:5: event b`, `c does not exist",
        "p:6: event d has no meaning",
        "p: event b has no row",
    ];
    assert_eq!(differences(&Page::new("p", text), "event", &names), expected);
}

/// The Rust files below a folder, without blanks, so that the layout of a call does not matter.
fn source(folder: &str) -> String {
    let files = files_below(folder).into_iter().filter(|name| name.ends_with(".rs"));
    let text: String = files.map(|name| fs::read_to_string(root().join(name)).unwrap()).collect();
    text.split_whitespace().collect()
}

/// The string literals that directly follow one of these pieces of code.
fn literals_after(source: &str, pieces: &[&str]) -> Names {
    let rests = pieces.iter().flat_map(|piece| source.split(piece).skip(1));
    let literals = rests.filter_map(|rest| rest.strip_prefix('"')?.split('"').next());
    literals.filter(|it| !it.is_empty()).map(String::from).collect()
}

/// The code from the head of a function to the next doc comment.
fn function<'a>(source: &'a str, name: &str) -> &'a str {
    let (_, rest) = source.split_once(&format!("fn{name}(")).unwrap_or_else(|| panic!("no {name}"));
    rest.split("///").next().unwrap()
}

/// The name of a field of `INFO` as the manual writes it.
fn with_placeholder(field: &str) -> String {
    let named = NAMED.iter().find(|(prefix, _)| field.starts_with(prefix));
    let numbered = NUMBERED.iter().find_map(|(prefix, placeholder)| {
        let rest = field.strip_prefix(prefix)?;
        let suffix = rest.trim_start_matches(|c: char| c.is_ascii_digit());
        // `slave_read_only` has no number.
        (suffix != rest).then(|| format!("{prefix}{placeholder}{suffix}"))
    });
    let named = named.map(|(prefix, placeholder)| format!("{prefix}{placeholder}"));
    named.or(numbered).unwrap_or_else(|| field.into())
}

fn info_fields(cluster: &Cluster) -> Names {
    let mut fields = literals_after(&source("src/node"), &["line(out,", "line(&mutout,"]);
    let lifecycle = source("src/node/lifecycle");
    let look = function(&lifecycle, "look");
    fields.extend(literals_after(look, &["add("]));
    let prefixes = literals_after(look, &["[(", ",("]);
    fields.extend(prefixes.iter().map(|prefix| format!("{prefix}_NAME")));

    let mut client = cluster.nodes[0].resp();
    for command in WORKLOAD {
        assert_eq!(ask(&mut client, command).error(), None, "{command}");
    }
    // Only a long execution has a field, and only an error code that has occurred.
    assert_eq!(client.call(&["EVAL", "for i = 1, 1e6 do end", "0"]).unwrap().error(), None);
    assert!(ask(&mut client, "INCR string").error().is_some());
    // A strong read waits until the node has applied the writes.
    assert_eq!(client.get("string").as_deref(), Some("value"));
    // The leader and a follower have different fields.
    for node in &cluster.nodes {
        let info = ask(&mut node.resp(), "INFO everything keysizes").text();
        let lines = info.lines().filter_map(|line| line.split_once(':'));
        fields.extend(lines.map(|(field, _)| with_placeholder(field)));
    }
    fields
}

fn body(node: &Node, path: &str) -> String {
    let response = node.http_response(path);
    assert!(response.starts_with("HTTP/1.1 200 "), "{path}: {response}");
    response.split_once("\r\n\r\n").unwrap().1.into()
}

#[derive(Default)]
struct Metric {
    kind: String,
    help: String,
    labels: Names,
    /// The field of `INFO` that has the same figure.
    field: Option<&'static str>,
}

/// Adds what a response of `/metrics` says about each metric.
fn add_exported(text: &str, metrics: &mut BTreeMap<String, Metric>) {
    for family in text.split("# HELP ").skip(1) {
        let mut lines = family.lines();
        let (name, help) = lines.next().unwrap().split_once(' ').unwrap();
        let metric = metrics.entry(name.into()).or_default();
        metric.help = help.into();
        metric.kind = lines.next().unwrap().rsplit(' ').next().unwrap().into();
        let samples = lines.filter_map(|sample| sample.split_once('{'));
        let labels = samples.flat_map(|(_, rest)| rest.split("\","));
        let labels = labels.map(|label| label.split('=').next().unwrap());
        // Every histogram has `le`.
        metric.labels.extend(labels.filter(|label| *label != "le").map(String::from));
    }
}

fn metrics(cluster: &Cluster, info_fields: &Names) -> BTreeMap<String, Metric> {
    let mut metrics = BTreeMap::new();
    for line in FIGURES.lines() {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let [name, kind, field, _factor, help] = cells[..] else { panic!("{line}") };
        // A node silently leaves out a metric whose field is missing.
        assert!(info_fields.contains(field), "INFO lacks the field of the metric {name}");
        let (kind, help, field) = (kind.into(), help.into(), Some(field));
        let metric = Metric { kind, help, labels: Names::new(), field };
        metrics.insert(format!("nodesync_{name}"), metric);
    }
    // Labels show only in samples. A quota has a sample once it is set, and elections have one at
    // the leader.
    let mut client = cluster.nodes[0].resp();
    assert_eq!(ask(&mut client, "CONFIG SET maxmemory-quota 0:100mb").error(), None);
    eventually("the quota has a sample", SOON, || {
        body(&cluster.nodes[0], "/metrics").contains("database_quota_bytes{").then_some(())
    });
    for node in &cluster.nodes {
        add_exported(&body(node, "/metrics"), &mut metrics);
    }
    metrics
}

/// Adds the paths of all fields below a value, such as `peers.id`.
fn add_paths(value: &Value, prefix: &str, paths: &mut Names) {
    for (name, value) in value.as_object().into_iter().flatten() {
        let path = format!("{prefix}{}", if prefix == "stages." { "NAME" } else { name });
        add_paths(value, &format!("{path}."), paths);
        paths.insert(path);
    }
    value.as_array().into_iter().flatten().for_each(|value| add_paths(value, prefix, paths));
}

/// The fields of `/api/status`, once the node has a condition to describe.
fn status_fields(node: &Node, info_fields: &Names) -> Names {
    let status = eventually("the node has a condition", SOON, || {
        let status: Value = serde_json::from_str(&body(node, "/api/status")).unwrap();
        status["conditions"].get(0).is_some().then_some(status)
    });
    let mut paths = Names::new();
    add_paths(&status, "", &mut paths);
    // These are listed as fields of INFO.
    paths.retain(|path| !path.strip_prefix("tiering.").is_some_and(|it| info_fields.contains(it)));
    paths
}

fn add_metrics(page: &mut Markdown, metrics: &BTreeMap<String, Metric>) {
    page.heading("Figures");
    page.paragraph(
        "`/metrics` exports these figures of the asked node for Prometheus. Labels stand in \
         braces. The third column names the field of `INFO` that has the same figure. That field \
         may count milliseconds or microseconds where the metric counts seconds.",
    );
    let rows = metrics.iter().map(|(name, metric)| {
        let labels = Vec::from_iter(metric.labels.iter().map(String::as_str)).join(",");
        let name = if labels.is_empty() { name.clone() } else { format!("{name}{{{labels}}}") };
        [format!("`{name}`"), metric.kind.clone(), listed(metric.field), metric.help.clone()]
    });
    page.table(["metric", "type", "field of `INFO`", "meaning"], rows);
}

fn add_conditions(page: &mut Markdown) {
    page.heading("Conditions");
    page.paragraph(
        "A condition is a problem that `nodesync status`, the live page and the metric \
         `nodesync_condition` report. [Troubleshooting](troubleshooting.md#conditions) explains \
         the severities, and what to do.",
    );
    let rows = ConditionKind::ALL.iter().map(|kind| {
        let (meaning, _) = documented_row(CONDITIONS, kind.as_str());
        [listed([kind.as_str()]), kind.severity().as_str().into(), meaning]
    });
    page.table(["kind", "severity", "meaning"], rows);
}

#[test]
fn the_generated_page_of_metrics_is_up_to_date() {
    let _shared = shared();
    let mut cluster = Cluster::start(2, &["--feed-memory", "1mb"]);
    let _replicas = [0, 1].map(|at| {
        let (node, mut replica) = (&cluster.nodes[at], cluster.nodes[at].resp());
        replica.send(&["PSYNC", "?", "-1"]).unwrap();
        eventually("it is linked", SOON, || {
            (node.info_number("redis_replicas") == 1).then_some(())
        });
        replica
    });
    let info = info_fields(&cluster);
    let metrics = metrics(&cluster, &info);
    cluster.nodes[1].kill();
    let status = status_fields(&cluster.nodes[0], &info);

    let mut page = Markdown::new("Metrics and conditions");
    page.paragraph("[Monitoring](../guides/monitoring.md) shows how to watch a cluster.");
    add_metrics(&mut page, &metrics);
    add_conditions(&mut page);
    let has_metric = |field: &str| metrics.values().any(|metric| metric.field == Some(field));
    page.heading("Other fields");
    page.paragraph(&format!(
        "[`INFO`](info.md) also has the following fields. Capitals stand for a name or a number, \
         and some fields appear only where they apply: {}.",
        listed(info.iter().filter(|field| !has_metric(field)))
    ));
    page.paragraph(&format!(
        "[`/api/status`](info.md#the-status-as-json) has these fields: {}.",
        listed(&status)
    ));
    page.assert_is_in("docs/reference/metrics.md");

    let rows = Page::read("docs/reference/info.md").rows("field");
    let explained = rows.iter().flat_map(|row| quoted(&row.cells[0]));
    let unknown = explained.filter(|field| !info.contains(*field)).map(String::from);
    assert_none("docs/reference/info.md: INFO has no such field", &Vec::from_iter(unknown));
}

#[test]
fn each_event_has_one_row() {
    let monitoring = source("src/node/monitoring");
    let naming = [function(&monitoring, "fields"), function(&monitoring, "vote")].concat();
    // A field is the first part of a pair in a list. Any other name there is that of an event.
    let mut fields = literals_after(&naming, &["[(", ",(", "|("]);
    let mut events = literals_after(&naming, &["=>(", "{(", ";(", "{"]);
    let peers = source("src/node/peers");
    events.extend(literals_after(&peers, &[".peer(Level::Info,", ".peer(Level::Warn,"]));
    let stream = include_str!("../../src/node/web/events.rs").split("\"event: ").skip(1);
    events.extend(stream.map(|rest| rest.split('\\').next().unwrap().into()));

    let page = Page::read("docs/reference/events.md");
    assert_none("the events are wrong", &differences(&page, "event", &events));
    // The text above the tables has the field that nearly all events share.
    fields.remove("term");
    let rows = page.rows("event");
    let named: Names = rows.iter().flat_map(|it| quoted(&it.cells[1])).map(String::from).collect();
    assert_eq!(named, fields, "the fields of the events");
}
