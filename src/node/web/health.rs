//! Container probes and load balancers need a yes or no: `/livez` tells whether the node runs, and
//! `/readyz` whether it should get clients. Readiness is derived from the text of INFO, by the
//! rules in `crate::health`.

use nodesync_base::types::Database;

use super::Response;
use crate::health::{self, Condition, ReadyCheck, Report, SECTIONS};
use crate::server_commands::info::info;
use crate::state::shared::Shared;

/// The health conditions that this node knows of.
pub fn conditions(shared: &Shared) -> Vec<Condition> {
    health::conditions(&report(shared))
}

/// The sections of this node's INFO from which its health follows.
pub fn report(shared: &Shared) -> Report {
    Report::parse(&info(shared, &SECTIONS.map(String::from), Database::ZERO))
}

/// `/livez`: always 200, because a node that answers is alive.
pub fn live() -> Response {
    Response::text("200 OK", "ok\n")
}

/// `/readyz`: 503 if a condition blocks readiness, otherwise 200. With `verbose`, one line for each
/// check. The response names no causes, because it needs no login.
pub fn ready(shared: &Shared, is_verbose: bool) -> Response {
    let conditions = conditions(shared);
    let is_ready = !conditions.iter().any(Condition::blocks_readiness);
    let mut text = String::new();
    for check @ ReadyCheck(name) in ReadyCheck::ALL {
        match conditions.iter().find(|condition| condition.fails.contains(&check)) {
            Some(failed) if failed.blocks_readiness() => text += &format!("[-] {name}\n"),
            _ if !is_verbose => {}
            Some(_) => text += &format!("[~] {name}: no, but no peer serves better\n"),
            None => text += &format!("[+] {name}\n"),
        }
    }
    text += if is_ready { "ok\n" } else { "not ready\n" };
    Response::text(if is_ready { "200 OK" } else { "503 Service Unavailable" }, text)
}
