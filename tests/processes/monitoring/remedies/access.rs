//! Nodes that a tool cannot reach or enter.

use super::Kind;
use super::raised::{Ended, Raised, cluster, flags_for, say};
use crate::security::tls::{Authority, flags};

/// Raises the condition with the flags `wrong`, and ends it with the flags `right`.
#[track_caller]
fn correct(kind: Kind, wrong: &str, advice: &str, right: &str) -> Option<Ended> {
    Raised::with_flags(wrong, kind, advice, || ()).ends_with_flags(right)
}

pub fn start_the_node(kind: Kind) -> Option<Ended> {
    let mut cluster = cluster(1, &[]);
    cluster.nodes[0].kill();
    let raised = Raised::at(&cluster.nodes[0], kind, "start the node");
    cluster.start_all();
    raised.ends(&cluster.nodes[0])
}

pub fn correct_the_login(kind: Kind) -> Option<Ended> {
    let cluster = cluster(1, &[]);
    let plain = flags_for(&cluster.nodes[0]);
    let [right, wrong] = ["right", "wrong"].map(|password| {
        let file = cluster.scratch.path().join(password);
        std::fs::write(&file, password).unwrap();
        format!("{plain} --requirepass-file {}", file.display())
    });
    correct(kind, &right, "omit --requirepass-file", &plain)?.assert_is(kind);
    say(&cluster.nodes[0], "CONFIG SET requirepass right");
    correct(kind, &plain, "pass --requirepass-file", &right)?.assert_is(kind);
    correct(kind, &wrong, "Check --user and --requirepass-file", &right)
}

pub fn correct_the_flags_of_tls(kind: Kind) -> Option<Ended> {
    let mut cluster = cluster(1, &[]);
    let (dir, node) = (cluster.scratch.path(), &mut cluster.nodes[0]);
    let (authority, plain) = (Authority::new(dir, "ca"), flags_for(node));
    let trusting = format!("{plain} --tls-ca-cert-file {}", dir.join("ca.pem").display());
    correct(kind, &trusting, "omit the flag if the node has no TLS", &plain)?.assert_is(kind);

    node.stop();
    node.flags.extend(flags(&authority.issue(dir, "node")));
    node.flags.push("--tls-only=yes".into());
    node.start();
    Raised::with_flags(&plain, kind, "pass --tls-ca-cert-file", || ());
    let certified = format!("{plain} {}", flags(&authority.issue(dir, "tool")).join(" "));
    correct(kind, &trusting, "pass --tls-cert-file and --tls-key-file", &certified)
}
