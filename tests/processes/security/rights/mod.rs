//! Applications that share a cluster, each with a user of its own.

mod acl_file;
pub mod added_password;
mod audit;
mod certificates;
mod databases;
mod indexes;
mod keyless;
mod revoked;

use crate::cluster::users::log_in;
use crate::common::client::{Resp, ask};
use crate::common::cluster::Node;
use crate::groups::expect;

/// Makes the user `app` with these rules, and logs in.
#[track_caller]
fn tenant(node: &Node, rules: &str) -> Resp {
    expect(&mut node.resp(), &format!("ACL SETUSER app reset on nopass {rules}"), "+OK");
    log_in(node, "app", "any")
}

/// Sends commands that are separated by semicolons. None may fail.
#[track_caller]
fn allowed(client: &mut Resp, lines: &str) {
    for line in lines.split("; ") {
        assert_eq!(ask(client, line).error(), None, "{line}");
    }
}

/// Sends commands that are separated by semicolons. Each must lack a right.
#[track_caller]
fn denied(client: &mut Resp, lines: &str) {
    for line in lines.split("; ") {
        let reply = ask(client, line);
        assert!(reply.error().is_some_and(|it| it.starts_with("NOPERM ")), "{line}: {reply:?}");
    }
}
