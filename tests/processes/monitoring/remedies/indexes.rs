//! Indexes that are being built, have failed, or do not fit.

use super::Kind;
use super::raised::{Ended, Raised, cluster, say};
use crate::common::cluster::{Cluster, Node};
use crate::common::{SOON, eventually};
use crate::indexes::search_memory::start_limited;

const SCHEMA: &str = "PREFIX 1 document: SCHEMA text TEXT NOSTEM";

/// Writes documents whose words are all different.
fn write_documents(node: &Node, count: usize, words: usize) {
    for number in 0..count {
        let text = Vec::from_iter((0..words).map(|at| (number * words + at).to_string())).join(" ");
        let reply = node.resp().call(&["HSET", &format!("document:{number}"), "text", &text]);
        assert_eq!(reply.unwrap().error(), None);
    }
}

fn await_queries(node: &Node, index: &str) {
    eventually("the index answers", SOON, || {
        node.resp().call(&["FT.SEARCH", index, "1", "NOCONTENT"]).unwrap().items().get(1).cloned()
    });
}

pub fn wait_for_the_build(kind: Kind) -> Option<Ended> {
    let cluster = cluster(1, &[]);
    let node = &cluster.nodes[0];
    write_documents(node, 300, 1000);
    say(node, &format!("FT.CREATE index {SCHEMA}"));
    // A build may be over before `status` looks.
    let raised = Raised::by(node, kind, "wait: FT.INFO", || {
        say(node, "FT.DROPINDEX index");
        say(node, &format!("FT.CREATE index {SCHEMA}"));
    });
    assert!(format!("{:?}", say(node, "FT.INFO index")).contains("percent_indexed"));
    await_queries(node, "index");
    raised.ends(node)
}

/// A node with a large and a small index, which do not fit together.
fn with_large_indexes(kind: Kind, advice: &str) -> (Cluster, Raised) {
    let cluster = cluster(1, &[]);
    let node = &cluster.nodes[0];
    write_documents(node, 300, 1000);
    say(node, "FT.CREATE small PREFIX 1 note: SCHEMA text TEXT");
    say(node, "HSET note:1 text 1");
    say(node, &format!("FT.CREATE large {SCHEMA}"));
    await_queries(node, "large");
    say(node, "CONFIG SET maxmemory 8mb");
    let raised = Raised::at(node, kind, advice);
    (cluster, raised)
}

pub fn raise_maxmemory_for_the_indexes(kind: Kind) -> Option<Ended> {
    let (cluster, raised) = with_large_indexes(kind, "raise maxmemory");
    say(&cluster.nodes[0], "CONFIG SET maxmemory 1gb");
    await_queries(&cluster.nodes[0], "large");
    raised.ends(&cluster.nodes[0])
}

pub fn drop_an_index(kind: Kind) -> Option<Ended> {
    let (cluster, raised) = with_large_indexes(kind, "drop an index");
    say(&cluster.nodes[0], "FT.DROPINDEX large");
    await_queries(&cluster.nodes[0], "small");
    raised.ends(&cluster.nodes[0])
}

pub fn delete_the_document_that_ft_info_names(kind: Kind) -> Option<Ended> {
    let mut cluster = cluster(1, &[]);
    let node = &mut cluster.nodes[0];
    write_documents(node, 1, 650_000);
    say(node, "HSET document:short text 1");
    node.stop();
    start_limited(node);
    node.wait_until_ready();
    say(node, &format!("FT.CREATE index {SCHEMA}"));
    let raised = Raised::at(node, kind, "FT.INFO");
    let info = format!("{:?}", say(node, "FT.INFO index"));
    assert!(info.contains("document:0 needs too much memory") && info.contains("delete"), "{info}");
    say(node, "DEL document:0");
    await_queries(node, "index");
    raised.ends(node)
}
