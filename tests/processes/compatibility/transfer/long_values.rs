//! `nodesync import` of values that a node has no memory to take in one request.

use std::fs;

use serde_json::json;

use super::sample::{LATER, assert_ends, assert_equal, empty_cluster, say};
use crate::common::client::ask;
use crate::common::shared;

#[test]
fn long_values_go_in_parts_and_existing_keys_are_kept() {
    let _shared = shared();
    let from = empty_cluster(1, &[]);
    let to = empty_cluster(1, &["--max-client-memory", "2mb", "--maxmemory", "12mb"]);
    let (source, target) = (&mut from.nodes[0].resp(), &mut to.nodes[0].resp());
    let text = "ä\"€\n".repeat(150_000);
    let numbers = Vec::from_iter(0..20_000);
    let document = json!({ "a\"\\'.[": [1, text, numbers, null], "": { "b": text, "c": null } });
    assert!(source.call(&["JSON.SET", "document", "$", &document.to_string()]).unwrap().is_ok());
    source.set("text", &text.repeat(2));
    say(source, "SETBIT bits 20000000 1, BF.RESERVE filter 0.01 2000000 NONSCALING");
    say(source, &format!("BF.ADD filter item, PEXPIREAT text {LATER}"));
    let (file, ports) =
        (from.scratch.path().join("export"), [from.nodes[0].port, to.nodes[0].port]);
    let import = format!("import --node {} {}", ports[1], file.display());
    for form in ["json", "resp"] {
        assert_ends(
            &format!("export --node {} --form {form} {}", ports[0], file.display()),
            0,
            &[],
        );
        say(target, "FLUSHALL, SET bits own");
        assert_ends(&format!("{import} --keep"), 0, &["imported 3 of 4 keys\n1 key existed"]);
        assert_eq!(target.get("bits").as_deref(), Some("own"));
        say(target, "DEL filter text document");
        assert_ends(&import, 0, &["imported 4 of 4 keys"]);
        assert_equal(ports[0], ports[1]);
    }
}

#[test]
fn a_user_without_the_rights_for_parts_sends_a_long_string_whole() {
    let _shared = shared();
    let cluster = empty_cluster(1, &["--maxmemory", "32mb"]);
    let (node, file) = (&cluster.nodes[0], cluster.scratch.path().join("export"));
    fs::write(&file, json!({ "key": "text", "value": "x".repeat(2_000_000) }).to_string()).unwrap();
    let import = format!("import --node {} --user u --requirepass p {}", node.port, file.display());
    for rights in ["~* +set +config", "~text +@all", "~* +@all -rename"] {
        say(&mut node.resp(), &format!("FLUSHALL, ACL SETUSER u reset on >p {rights}"));
        assert_ends(&import, 0, &["imported 1 of 1 key"]);
        assert_eq!(ask(&mut node.resp(), "STRLEN text").number(), Some(2_000_000));
        assert_eq!(ask(&mut node.resp(), "DBSIZE").number(), Some(1), "{rights}");
    }
}

#[test]
fn an_import_waits_while_the_log_fills_the_memory() {
    let _shared = shared();
    let cluster = empty_cluster(1, &["--maxmemory", "8mb"]);
    let file = cluster.scratch.path().join("export");
    let line =
        |key: u32| json!({ "key": key.to_string(), "value": "x".repeat(10_000) }).to_string();
    fs::write(&file, String::from_iter((0..720).map(line))).unwrap();
    let import = format!("import --keep --node {} {}", cluster.nodes[0].port, file.display());
    assert_ends(&import, 0, &["imported 720 of 720 keys"]);
}

#[test]
fn a_message_has_only_the_beginning_of_a_long_key() {
    let _shared = shared();
    let cluster = empty_cluster(1, &[]);
    let file = cluster.scratch.path().join("export");
    fs::write(&file, json!({ "key": "k".repeat(70_000), "value": "v" }).to_string()).unwrap();
    let import = format!("import --node {} {}", cluster.nodes[0].port, file.display());
    let said = assert_ends(&import, 1, &["not imported: kkk", "k... (70000 bytes): "]);
    assert!(said.len() < 1_000, "{said}");
}
