//! Pending entries whose messages are gone survive each way into and out of a cluster.

use super::pipe;
use super::sample::{assert_ends, assert_equal, empty_cluster, say};
use crate::common::client::Resp;
use crate::common::shared;
use crate::compatibility::real_redis::Program;

/// Each stream, with its length and the commands that remove some of its pending messages.
const STREAMS: [(&str, usize, &str); 5] = [
    ("trimmed", 2, "XTRIM KEY MAXLEN 1"),
    ("emptied", 2, "XTRIM KEY MAXLEN 0"),
    ("deleted", 5, "XDEL KEY 1 3 5"),
    // These are imported in parts.
    ("long:trimmed", 1_200, "XTRIM KEY MAXLEN 1150"),
    ("long:deleted", 1_200, "XDEL KEY 1 201 202 1200"),
];

fn fill(server: &mut Resp) {
    let value = "v".repeat(1_000);
    for (key, length, removal) in STREAMS {
        let add = |id: usize| ["XADD", key, &id.to_string(), "f", &value].map(String::from).into();
        server.pipeline(&(1..=length).map(add).collect::<Vec<Vec<String>>>()).unwrap();
        let lines = format!(
            "XGROUP CREATE KEY all 0, XREADGROUP GROUP all ann STREAMS KEY >, \
             XGROUP CREATE KEY one 0, XREADGROUP GROUP one bob COUNT 1 STREAMS KEY >, \
             XCLAIM KEY all cat 0 1 RETRYCOUNT 9, {removal}"
        );
        say(server, &lines.replace("KEY", key));
    }
}

#[test]
fn a_pending_entry_outlasts_its_message_in_each_export_and_import() {
    let _shared = shared();
    let (from, to) = (empty_cluster(1, &[]), empty_cluster(1, &["--max-value-size", "64kb"]));
    let [source, target] = [from.nodes[0].port, to.nodes[0].port];
    fill(&mut from.nodes[0].resp());
    let import = |what: String| {
        say(&mut to.nodes[0].resp(), "FLUSHALL");
        assert_ends(&format!("import --node {target} {what}"), 0, &["imported 5 of 5"]);
        assert_equal(source, target);
    };
    let file = from.scratch.path().join("export");
    for form in ["json", "rdb", "resp"] {
        assert_ends(&format!("export --node {source} --form {form} {}", file.display()), 0, &[]);
        import(file.display().to_string());
    }
    for program in Program::all() {
        let redis = program.start(&[]);
        pipe(&file, &redis.port);
        assert_equal(source, redis.port.number);
        import(format!("--from-redis 127.0.0.1:{}", redis.port.number));
    }
}
