//! Scripts that fill the memory, or their own bound.

use super::Kind;
use super::raised::{Ended, Raised, cluster, say};
use crate::common::cluster::Cluster;

/// A node with 20 MB of scripts, which then gets this setting.
fn with_scripts(setting: &str) -> Cluster {
    let cluster = cluster(1, &["--maxmemory-scripts=64mb"]);
    let mut client = cluster.nodes[0].resp();
    for number in 0..40 {
        let script = format!("return {number} --{}", "x".repeat(1 << 19));
        assert_eq!(client.call(&["SCRIPT", "LOAD", &script]).unwrap().error(), None);
    }
    say(&cluster.nodes[0], &format!("CONFIG SET {setting}"));
    cluster
}

pub fn flush_the_scripts(kind: Kind) -> Option<Ended> {
    let cluster = with_scripts("maxmemory 16mb maxmemory-scripts 0");
    let raised = Raised::at(&cluster.nodes[0], kind, "SCRIPT FLUSH");
    raised.send(&cluster.nodes[0], "SCRIPT FLUSH");
    raised.ends(&cluster.nodes[0])
}

pub fn raise_the_bound(kind: Kind) -> Option<Ended> {
    let cluster = with_scripts("maxmemory-scripts 16mb");
    let raised = Raised::at(&cluster.nodes[0], kind, "raise maxmemory-scripts");
    let top_user = || cluster.nodes[0].resp().info("maxmemory_scripts_top_user");
    assert_eq!(top_user(), "default");
    say(&cluster.nodes[0], "CONFIG SET maxmemory-scripts 64mb");
    assert_eq!(top_user(), "", "applications see no name while nothing is wrong");
    raised.ends(&cluster.nodes[0])
}
