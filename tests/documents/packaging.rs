//! The files in `packaging/` against the program's version, and against themselves.

use std::fs;

use crate::page::root;

#[test]
fn kubernetes_runs_this_version() {
    let text = fs::read_to_string(root().join("packaging/kubernetes.yaml")).unwrap();
    let images: Vec<_> = text.lines().filter_map(|it| it.trim().strip_prefix("image: ")).collect();
    assert_eq!(images, [concat!("nodesync:", env!("CARGO_PKG_VERSION"))]);
}

/// Cluster clients on the host cannot resolve the names of the containers.
#[test]
fn compose_advertises_the_published_ports() {
    let text = fs::read_to_string(root().join("packaging/compose.yaml")).unwrap();
    let between = |start: &str, end: &str| -> Vec<&str> {
        text.split(start).skip(1).filter_map(|rest| rest.split(end).next()).collect()
    };
    let published = between("ports: [\"", ":5000\"");
    assert_eq!(published.len(), 3);
    assert_eq!(between("\"--advertise=", "\""), published);
}
