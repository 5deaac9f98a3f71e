//! The figures of a node: docs/reference/metrics.md names each metric, each field of `INFO` and
//! each field of `/api/status`, and no other.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::common::client::{Reply, Resp};
use crate::common::cluster::Cluster;
use crate::common::{Port, SOON, eventually, shared};
use crate::web::get;
use page::{Page, quoted};

#[path = "../documents/page.rs"]
#[expect(dead_code, reason = "tests/documents.rs uses all of it")]
mod page;

/// Only a follower that has lost its leader has it.
const SELDOM: &str = "master_link_down_since_seconds";

/// Sections of `INFO`, which stand among its fields.
const SECTIONS: [&str; 4] = ["commandstats", "executionstats", "latencystats", "stages"];

/// Names that vary, each with its first part.
const VARYING: [(&str, &str); 8] = [
    ("cmdstat_", "cmdstat_NAME"),
    ("errorstat_", "errorstat_CODE"),
    ("execstat_", "execstat_NAME"),
    ("group", "groupN"),
    ("latency_percentiles_usec_", "latency_percentiles_usec_NAME"),
    ("raft_node", "raft_nodeID"),
    ("slave", "slaveN"),
    ("stage_", "stage_NAME"),
];

/// The name of a field as the manual writes it. `slave_read_only` does not vary.
fn written(field: &str) -> &str {
    let varying = VARYING.iter().find(|(begin, name)| {
        let rest = field.strip_prefix(begin);
        rest.is_some_and(|rest| !name.ends_with(['D', 'N']) || rest.parse::<u64>().is_ok())
    });
    varying.map_or(field, |(_, name)| name)
}

/// The names in an answer of `INFO`.
fn fields(client: &mut Resp) -> BTreeSet<String> {
    let Ok(Reply::Bulk(text)) = client.call(&["INFO", "everything"]) else { panic!("INFO") };
    let text = String::from_utf8(text).unwrap();
    let names = text.lines().filter_map(|line| line.split_once(':'));
    names.map(|(name, _)| written(name).to_owned()).collect()
}

/// The names in a value of JSON. Those of the stages are no fields.
fn keys(value: &Value, names: &mut BTreeSet<String>) {
    for (name, value) in value.as_object().into_iter().flatten() {
        names.insert(name.clone());
        match value.as_object().filter(|_| name == "stages") {
            Some(stages) => stages.values().for_each(|stage| keys(stage, names)),
            None => keys(value, names),
        }
    }
    value.as_array().into_iter().flatten().for_each(|value| keys(value, names));
}

#[test]
fn the_manual_has_every_figure_and_no_other() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let dir = scratch.path().to_str().unwrap();
    let cluster = Cluster::start(2, &["--backup-every=1h", "--backup-dir", dir, "--archive", dir]);
    let (mut metrics, mut info, mut status) = <(BTreeSet<_>, BTreeSet<_>, BTreeSet<_>)>::default();
    let nobody = Port::take();
    for (node, follows) in [(0, false), (1, false), (0, true)] {
        let node = &cluster.nodes[node];
        let mut client = node.resp();
        client.set("key", "value");
        // An error, which has figures of its own.
        assert!(client.call(&["INCR", "key"]).unwrap().error().is_some());
        // A database without keys has no field.
        let copy = ["COPY", "key", "key", "DB", "1", "REPLACE"];
        eventually("a key is in database 1", SOON, || {
            client.call(&copy).unwrap().error().is_none().then_some(())
        });
        // Only a long execution has a field.
        assert_eq!(client.call(&["EVAL", "for i = 1, 1e6 do end", "0"]).unwrap().error(), None);
        if follows {
            let replicaof = ["REPLICAOF", "127.0.0.1", &nobody.number.to_string()];
            assert!(client.call(&["FLUSHALL"]).unwrap().is_ok());
            assert!(client.call(&replicaof).unwrap().is_ok());
        }
        info.extend(fields(&mut client));
        let text = get(node.port, "/metrics", "").1;
        let samples = text.lines().filter(|line| !line.starts_with('#'));
        let names = samples.filter_map(|line| line.split([' ', '{']).next()).map(|name| {
            let parts = ["_sum", "_count", "_bucket"];
            parts.iter().find_map(|part| name.strip_suffix(part)).unwrap_or(name).to_owned()
        });
        metrics.extend(names);
        keys(&serde_json::from_str(&get(node.port, "/api/status", "").1).unwrap(), &mut status);
    }
    info.insert(SELDOM.into());

    let page = Page::read("docs/reference/metrics.md").section("## Figures");
    let others = page.section("### Other fields").spans();
    let others: BTreeSet<&str> = others.iter().map(|(_, name)| &**name).collect();
    let rows = page.rows("metric");
    let column = |choose: fn(&[String]) -> &str| {
        rows.iter().flat_map(move |row| {
            quoted(choose(&row.cells)).into_iter().map(move |it| (row.line, it))
        })
    };
    let mut wrong = Vec::new();
    for (what, answered, named) in [
        ("metric", &metrics, column(|cells| &cells[0]).collect::<Vec<_>>()),
        ("INFO", &info, column(|cells| cells[1].split(';').next().unwrap()).collect()),
        (
            "/api/status",
            &status,
            column(|cells| cells[1].split_once(';').map_or("", |it| it.1)).collect(),
        ),
    ] {
        let is_named = |name: &str| others.contains(name) || named.iter().any(|it| it.1 == name);
        let missing = answered.iter().filter(|name| !is_named(name));
        wrong.extend(missing.map(|name| format!("{}: does not name {name} ({what})", page.name)));
        let unknown = named.iter().filter(|(_, name)| *name != "none" && !answered.contains(*name));
        wrong.extend(
            unknown
                .map(|(line, name)| format!("{}:{line}: there is no {name} ({what})", page.name)),
        );
    }
    let is_known = |name: &str| info.contains(name) || status.contains(name);
    let unknown = others.iter().filter(|name| !name.contains(' ') && !SECTIONS.contains(name));
    let unknown = unknown.filter(|name| !is_known(name));
    wrong.extend(unknown.map(|name| format!("{}: there is no {name}", page.name)));
    assert!(wrong.is_empty(), "the figures are wrong:\n{}", wrong.join("\n"));
}
