//! `export` and `import` cover all groups.

use std::collections::BTreeSet;
use std::fs;
use std::io::Read;

use serde_json::{Value, json};

use super::{ask, expect, fill};
use crate::common::cluster::Cluster;
use crate::common::groups::{Groups, LOWER, UPPER, key_in};
use crate::common::shared;
use crate::common::tool::{command, run, wait};

/// The keys of an export, sorted. A key that it has twice is there twice.
fn keys_of(export: &str) -> Vec<String> {
    let lines = export.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let mut keys: Vec<String> = lines.filter_map(|it| Some(it["key"].as_str()?.into())).collect();
    keys.sort_unstable();
    keys
}

#[test]
fn an_export_has_all_groups_or_fails() {
    let _shared = shared();
    let mut groups = Groups::halved([1, 1], &[]);
    let [first, second] = [&groups.first, &groups.second].map(|it| it.addresses().remove(0));
    let client = &mut groups.node(1).resp();
    let mut keys = fill(client, 100);
    let code = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";
    assert_eq!(client.call(&["FUNCTION", "LOAD", code]).unwrap(), *"lib");
    // Only the second group has a key in this database.
    let far = key_in(UPPER, "far");
    expect(client, "SELECT 3", "+OK");
    client.set(&far, "value");
    keys.insert(far.clone());
    for from in [&first, &second] {
        let (code, export, lines) = run(&format!("export --from {from} -"));
        assert_eq!(code, Some(0), "{lines}");
        assert_eq!(lines, "exported 101 keys\nexported 1 library of functions\n");
        assert!(keys_of(&export).iter().eq(&keys) && export.lines().count() == 102, "{export}");
    }

    let path = groups.first.scratch.path().join("keys");
    let (file, copy) = (path.display(), Cluster::start(1, &[]));
    assert_eq!(run(&format!("export --from {second} --form resp {file}")).0, Some(0));
    for source in [file.to_string(), format!("--from-redis {first}")] {
        let client = &mut copy.nodes[0].resp();
        expect(client, "FLUSHALL", "+OK");
        let (code, _, lines) = run(&format!("import --to {} {source}", copy.addresses()[0]));
        assert!(code == Some(0) && lines.starts_with("imported 101 of 101 keys"), "{lines}");
        expect(client, "DBSIZE", ":100");
        expect(client, "SELECT 3", "+OK");
        assert_eq!(client.get(&far).as_deref(), Some("value"));
    }

    fs::remove_file(&path).unwrap();
    groups.second.nodes[0].kill();
    let (code, _, lines) = run(&format!("export --from {first} {file}"));
    assert_eq!(code, Some(74), "{lines}");
    assert!(lines.contains("group 2 (slots: 8192-16383) does not answer"), "{lines}");
    let (code, _, lines) = run(&format!("backup --from {first} {file}"));
    assert!(code == Some(74) && lines.contains("--single-group backs up"), "{lines}");
    assert!(!path.exists());
    // The group that is left can still be backed up, and all that reads the file names the part.
    for tool in [
        format!("backup --single-group --from {first} {file}"),
        format!("export --backup {file} -"),
    ] {
        let (code, _, lines) = run(&tool);
        assert_eq!(code, Some(0), "{lines}");
        assert!(lines.contains("It holds only group 1 of 2 (slots: 0-8191)."), "{lines}");
    }
}

#[test]
fn slots_that_move_during_an_export_are_written_once() {
    let _shared = shared();
    // Below level 8 the export reads one group after the other.
    let groups = Groups::halved([1, 1], &["--feature-level=7"]);
    let client = &mut groups.node(1).resp();
    let mut keys: BTreeSet<String> = fill(client, 300);
    // More than a pipe holds: the export waits within the first group until this test reads on.
    let long = key_in(LOWER, "long");
    client.set(&long, &"x".repeat(1_100_000));
    keys.insert(long);
    let from = groups.first.addresses().remove(0);
    let mut export = command(&format!("export --from {from} -")).spawn().unwrap();
    let (mut out, mut text) = (export.stdout.take().unwrap(), vec![0]);
    out.read_exact(&mut text).unwrap();
    // Both snapshots hold the first range, and neither holds the second.
    groups.move_slots(7_000..=8_191, 2);
    groups.move_slots(15_000..=16_383, 1);
    out.read_to_end(&mut text).unwrap();
    assert!(wait(&mut export).success());
    assert_eq!(keys_of(&String::from_utf8(text).unwrap()), Vec::from_iter(keys));
}

#[test]
fn long_values_are_imported_into_the_groups_of_their_keys() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let names = ["a", "b", "c", "{tag}", "open{", "close}", "empty{}"];
    let keys: Vec<String> =
        names.iter().flat_map(|name| [0, 1].map(|number| format!("{name}{number}"))).collect();
    let lines = keys.iter().map(|key| {
        let part =
            |value, more| json!({"key": key, "type": "list", "value": [value], "more": more});
        format!("{}\n{}\n", part("first", true), part("last", false))
    });
    let path = groups.first.scratch.path().join("lists");
    fs::write(&path, lines.collect::<String>()).unwrap();
    let (code, _, lines) =
        run(&format!("import --to {} {}", groups.first.addresses()[0], path.display()));
    assert_eq!((code, lines.trim_end()), (Some(0), "imported 14 of 14 keys"));
    let client = &mut groups.node(2).resp();
    for key in &keys {
        expect(client, &format!("LRANGE {key} 0 -1"), r#"["first", "last"]"#);
    }
    assert_eq!(ask(client, "DBSIZE").number(), Some(14));
}
