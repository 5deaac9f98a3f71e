//! Time series come from Redis and go back to it, with their labels, rules and open buckets.

use std::fs;

use nodesync::rng::Rng;

use super::module_proxy::{self, Recorded};
use super::sample::{assert_ends, assert_equal, empty_cluster, say};
use super::series_file::SERIES_FILE;
use crate::common::client::{Reply, Resp, ask, request};
use crate::common::cluster::Cluster;
use crate::common::shared;
use crate::compatibility::real_redis::Redis;
use crate::storage::key_files::await_level;

/// The destinations in [`SERIES_FILE`], and Redis's values in them after [`CLOSING`]. The first
/// sample of that bucket has expired, so only the totals of the rules know it.
const CLOSED: [(&str, &str); 6] = [
    ("avg", "5"),
    ("range", "5"),
    ("first", "3"),
    ("count", "3"),
    ("std.s", "2.6457513110645907"),
    ("twa", "5.485"),
];
const CLOSING: &str = "TS.ADD raw 217 9";

const FORMS: [&str; 3] = ["json", "resp", "rdb --rdb-time-series yes"];

fn start(flags: &[&str]) -> (Cluster, u16, Resp) {
    let cluster = empty_cluster(1, &[flags, &["--request-timeout", "60000"]].concat());
    await_level(&cluster.nodes[0], 9);
    let (port, client) = (cluster.nodes[0].port, cluster.nodes[0].resp());
    (cluster, port, client)
}

fn shown(sample: &Reply) -> String {
    format!("{}={}", sample.items()[0].number().unwrap(), sample.items()[1].text())
}

#[track_caller]
fn assert_closed(node: &mut Resp, expected: &[(&str, &str)], what: &str) {
    for (key, value) in expected {
        assert_eq!(
            shown(&ask(node, &format!("TS.GET {key}"))),
            format!("107={value}"),
            "{key}, {what}"
        );
    }
}

#[test]
fn the_open_buckets_in_a_file_of_redis_go_on_after_each_form_of_an_export() {
    let _shared = shared();
    let ((from, source, mut node), (_to, target, mut other)) = (start(&[]), start(&[]));
    let file = from.scratch.path().join("file").display().to_string();
    fs::write(&file, SERIES_FILE).unwrap();
    assert_ends(&format!("import --node {source} {file}"), 0, &["imported 8 of 8 keys"]);
    let gaps = Vec::from_iter(ask(&mut node, "TS.RANGE gaps - +").items().iter().map(shown));
    assert_eq!(
        gaps.join(" "),
        "0=1 1=1 2=1.75 90=1.5 900=-1E-1 9000=1E300 9001=0 900000=7 9000000000000=7"
    );

    let (export, import) =
        (format!("export --node {source} {file}"), format!("import --node {target}"));
    for form in FORMS {
        assert_ends(&format!("{export} --form {form}"), 0, &["exported 8 keys"]);
        assert_ends(&format!("{import} {file}"), 0, &["imported 8 of 8 keys"]);
        assert_equal(source, target);
        say(&mut other, CLOSING);
        assert_closed(&mut other, &CLOSED, form);
    }
    assert_ends(&format!("{export} --form rdb"), 1, &["exported 0 keys", "see --rdb-time-series"]);

    // Commands show only the value of an open bucket, from which a count can go on, but no mean.
    let said = ["the open bucket of the rule from raw to avg", "4 parts of the source"];
    assert_ends(&format!("{import} --from-redis 127.0.0.1:{source}"), 1, &said);
    assert_equal(source, target);
    say(&mut other, CLOSING);
    assert_closed(&mut other, &CLOSED[2..4], "copy");

    // Only a compaction may differ in its last digits.
    say(&mut node, "DEL range std.s twa, TS.ADD raw 217 9");
    say(&mut other, "DEL range std.s twa, TS.ADD avg 107 5.000000000001 ON_DUPLICATE LAST");
    assert_equal(source, target);
    say(&mut other, "TS.ADD gaps 0 1.000000000001 ON_DUPLICATE LAST");
    assert_ends(
        &format!("compare --node {target} --with 127.0.0.1:{source}"),
        1,
        &["gaps: the samples differ"],
    );
}

#[test]
fn the_commands_of_an_aof_reach_destinations_that_they_do_not_name() {
    let _shared = shared();
    let (cluster, port, mut node) = start(&[]);
    let dir = cluster.scratch.path().join("appendonlydir");
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("a.manifest"), "file base seq 1 type b\nfile rest seq 1 type i\n").unwrap();
    fs::write(dir.join("base"), SERIES_FILE).unwrap();
    let commands = ["SELECT 0", CLOSING].map(|line| request(&Vec::from_iter(line.split(' '))));
    fs::write(dir.join("rest"), commands.concat()).unwrap();
    let import = format!("import --node {port} {}", dir.display());
    assert_ends(&import, 0, &["imported 8 of 8 keys"]);
    assert_closed(&mut node, &CLOSED, "AOF");

    let (mut newer, id) = (SERIES_FILE.to_vec(), b"\x36\x0f\x10\x08");
    newer[SERIES_FILE.windows(id.len()).position(|it| it == id).unwrap() + 3] = 99;
    fs::write(dir.join("base"), newer).unwrap();
    assert_ends(&import, 1, &["a time series in the encoding 99", "imported 7 of 7 keys"]);
}

#[test]
fn an_aof_names_its_refused_samples_and_those_without_a_time() {
    let _shared = shared();
    let (cluster, port, _) = start(&[]);
    let file = cluster.scratch.path().join("appendonly.aof");
    for (line, code, said) in [
        ("TS.INCRBY a 1 TIMESTAMP 6", 0, "imported 1 of 1 key"),
        ("TS.MADD a 6 1 a 5 2", 1, "TS.MADD a: ERR TSDB: Error at upsert"),
        ("TS.INCRBY a 1", 1, "the timestamps of TS.INCRBY a"),
        ("TS.DECRBY a 1 TIMESTAMP *", 1, "the timestamps of TS.DECRBY a"),
    ] {
        let lines = ["SELECT 0", "TS.ADD a 5 1", line];
        fs::write(&file, lines.map(|it| request(&Vec::from_iter(it.split(' ')))).concat()).unwrap();
        assert_ends(&format!("import --node {port} {}", file.display()), code, &[said]);
    }
}

#[test]
fn a_long_series_arrives_in_parts_with_its_settings_and_its_rule() {
    const COUNT: u64 = 17_000;
    let _shared = shared();
    let (from, source, mut node) = start(&[]);
    let (_to, target, mut other) = start(&["--max-value-size", "1000"]);
    let create =
        [&b"TS.CREATE"[..], b"long", b"ENCODING", b"UNCOMPRESSED", b"LABELS", b"id", b"\xff"];
    assert!(node.call(&create).unwrap().is_ok());
    say(&mut node, "TS.CREATE mean, TS.CREATERULE long mean AGGREGATION avg 9000");
    let mut rng = Rng::new(1);
    let samples =
        Vec::from_iter((1..COUNT).map(|at| format!(" long {at} {}", rng.below(999) as f64 / 7.0)));
    samples.chunks(1_000).for_each(|part| say(&mut node, &format!("TS.MADD{}", part.concat())));
    say(&mut node, "TS.ADD long 0 NaN, TS.ALTER long DUPLICATE_POLICY LAST IGNORE 5 1000");
    say(&mut node, "PEXPIREAT long 4102444800000");
    let open = ask(&mut node, "TS.GET mean LATEST");
    let mut assert_arrives = |import: &str| {
        assert_ends(&format!("import --node {target} {import}"), 0, &["imported 2 of 2 keys"]);
        assert_equal(source, target);
        say(&mut other, "TS.ADD long 20000 1");
        assert_eq!(ask(&mut other, "TS.GET mean"), open, "{import}");
    };
    assert_arrives(&format!("--from-redis 127.0.0.1:{source}"));
    let file = from.scratch.path().join("file").display().to_string();
    for form in FORMS {
        assert_ends(&format!("export --node {source} {file} --form {form}"), 0, &[]);
        assert_arrives(&file);
    }
    say(&mut other, "TS.ALTER mean LABELS new label");
    let said = ["the samples differ", "`labels` of TS.INFO differs"];
    assert_ends(&format!("compare --node {target} --with 127.0.0.1:{source}"), 1, &said);

    let Reply::Bulk(payload) = ask(&mut node, "DUMP long") else { panic!("no payload") };
    assert!(node.call(&[&b"RESTORE"[..], b"copy", b"0", &payload]).unwrap().is_ok());
    assert!(ask(&mut node, "TS.RANGE copy - +") == ask(&mut node, "TS.RANGE long - +"));
}

#[test]
fn a_series_is_copied_although_its_description_counts_as_a_change() {
    const SERIES: Recorded = &[
        ("TYPE s", "{ok='TSDB-TYPE'}"),
        (
            "TS.INFO s",
            "redis.call('LSET', 's', 0, 'x') and {'lastTimestamp', 5, 'retentionTime', 0, \
             'chunkSize', 4096, 'chunkType', {ok='compressed'}, 'labels', {}, 'rules', {}}",
        ),
        ("TS.RANGE s 0 5 COUNT 16384", "{{5, {ok='1.5'}}}"),
    ];
    let _shared = shared();
    let Some(redis) = Redis::start(&[]) else { return };
    redis.call("RPUSH s x");
    let ((_cluster, port, mut node), source) =
        (start(&[]), module_proxy::start(redis.port.number, SERIES));
    let import = format!("import --node {port} --from-redis 127.0.0.1:{source}");
    assert_ends(&import, 0, &["imported 1 of 1 key"]);
    assert_eq!(shown(&ask(&mut node, "TS.GET s")), "5=1.5");
}
