//! TEMPORARY and SKIPINITIALSCAN. The simulator checks that a use keeps an index alive.

use crate::common::client::{Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::groups::Groups;
use crate::common::{SOON, eventually, shared};
use crate::groups::{assert_error, expect, transaction};
use crate::indexes::search::{fill, found};
use crate::storage::damage::take_snapshot;

fn create(options: &str) -> String {
    format!("FT.CREATE docs {options} PREFIX 1 doc: SCHEMA n NUMERIC")
}

/// Waits until no index is left, not even a hidden one.
fn await_deletion(client: &mut Resp) {
    let is_done = || (client.info("search_number_of_indexes") == "0").then_some(());
    eventually("the documents are deleted", SOON, is_done);
}

#[test]
fn an_idle_index_goes_with_its_documents_in_all_groups() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let client = &mut groups.nodes().next().unwrap().resp();
    fill(client, 50);
    expect(client, "HSET doc:misfit n text", ":1");
    assert_error(&ask(client, &create("SKIPINITIALSCAN")), &["several groups"]);
    expect(client, &create("TEMPORARY 1"), "+OK");
    await_deletion(client);
    expect(client, "DBSIZE", ":1");
    expect(client, &create("TEMPORARY 1000"), "+OK");
    assert!(groups.nodes().all(|node| found(&mut node.resp(), "*").is_empty()));
}

#[test]
fn skipped_and_later_documents_outlast_a_restart_and_a_drop() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].resp();
    assert_error(&ask(client, &create("TEMPORARY 1000 SKIPINITIALSCAN")), &["cannot be used"]);
    let skipping = create("SKIPINITIALSCAN");
    transaction(client, &["HSET doc:0 n 1", &skipping, "HSET doc:1 n 1", "HSET doc:2 n 1"]);
    assert_eq!(found(client, "*"), ["doc:1", "doc:2"]);
    take_snapshot(&cluster.nodes[0]);
    cluster.nodes[0].kill();
    cluster.start_all();
    cluster.wait_until_ready();
    let client = &mut cluster.nodes[0].resp();
    assert_eq!(found(client, "*"), ["doc:1", "doc:2"]);

    expect(client, "FT.DROPINDEX docs", "+OK");
    expect(client, &create("TEMPORARY 1000"), "+OK");
    transaction(client, &["FT.DROPINDEX docs", "HSET doc:0 n 2", "HSET doc:2 n 2"]);
    assert!(ask(client, "FT._LIST").items().is_empty());
    await_deletion(client);
    expect(client, &create("SKIPINITIALSCAN"), "+OK");
    assert!(found(client, "*").is_empty());
    expect(client, "FT.ALTER docs SCHEMA ADD t TAG", "+OK");
    assert_eq!(found(client, "*"), ["doc:0", "doc:2"]);
}

#[test]
fn late_synonyms_reach_an_older_document_by_its_next_write_or_a_new_scan() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].resp();
    expect(client, "FT.CREATE docs PREFIX 1 doc: SCHEMA n NUMERIC t TEXT", "+OK");
    let update = "FT.SYNUPDATE docs g SKIPINITIALSCAN boy child";
    let [first, second, third] = [0, 1, 2].map(|n| format!("HSET doc:{n} n {n} t boy"));
    transaction(client, &[&first, &second, update, &third, update]);
    assert_eq!(found(client, "child"), ["doc:2"]);
    take_snapshot(&cluster.nodes[0]);
    cluster.nodes[0].kill();
    cluster.start_all();
    cluster.wait_until_ready();
    let client = &mut cluster.nodes[0].resp();
    expect(client, "HSET doc:1 other x", ":1");
    assert_eq!(found(client, "child"), ["doc:1", "doc:2"]);
    expect(client, "FT.SYNUPDATE docs h cat kitten", "+OK");
    assert_eq!(found(client, "child"), ["doc:0", "doc:1", "doc:2"]);
}

#[test]
fn a_temporary_index_needs_level_9_and_the_right_to_delete() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--feature-level=8"]);
    let client = &mut cluster.nodes[0].resp();
    for option in ["TEMPORARY 1", "SKIPINITIALSCAN"] {
        assert_error(&ask(client, &create(option)), &["upgraded"]);
    }
    expect(client, "ACL SETUSER reader on >secret +@all %R~doc:*", "+OK");
    expect(client, "AUTH reader secret", "+OK");
    assert_error(&ask(client, &create("TEMPORARY 1")), &["NOPERM"]);
    expect(client, "ACL SETUSER reader %R~*", "+OK");
    assert_error(&ask(client, &create("TEMPORARY 1")), &["NOPERM"]);
}
