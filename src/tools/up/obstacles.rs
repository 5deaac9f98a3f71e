//! What is in the way of `nodesync up`. It is named and left to the user, because it may hold
//! somebody's data.

use std::fs;
use std::net::TcpStream;

use nodesync_base::platform::processes;

use super::UpArgs;
use crate::tools::exit::{ToolError, USAGE, VIOLATION};
use crate::tools::running_nodes::nodes_in;

/// The most letters of another program's command line in a message.
const COMMAND_LINE_MAX: usize = 60;

/// Checks that the directory fits the flags, and that no process uses it or the ports.
pub fn check(args: &UpArgs) -> Result<(), ToolError> {
    if args.port.checked_add(args.groups * args.nodes - 1).is_none() {
        return Err((USAGE, "--port takes a port; all nodes' ports must be below 65536".into()));
    }
    let fits = |port| args.sentinel_port_of(port).is_some_and(|it| !args.ports().contains(&it));
    if args.sentinel_port.is_some() && !args.ports().all(fits) {
        let text = "the ports from --sentinel-port on must be below 65536, and no main ports";
        return Err((USAGE, text.into()));
    }
    let dir = args.dir.display();
    // A group that is left out would take its slots with it.
    let had = fs::read_to_string(args.groups_file()).unwrap_or_default();
    if let Some(had) = had.trim().parse::<u16>().ok().filter(|had| *had > args.groups) {
        let text = format!("{dir} holds {had} groups: add --groups {had}, or remove the directory");
        return Err((USAGE, text));
    }
    let nodes = nodes_in(&args.dir, &args.ports().collect::<Vec<_>>());
    let ports = joined(nodes.iter().map(|(port, _)| port));
    let ids = joined(nodes.iter().map(|(_, id)| id));
    let is_taken = |port: &u16| TcpStream::connect(("127.0.0.1", *port)).is_ok();
    let text = match nodes.len() {
        0 => args.ports().find_map(|port| {
            if is_taken(&port) {
                return Some(taken(port, "--port", args.port));
            }
            let port = args.sentinel_port_of(port).filter(is_taken)?;
            Some(taken(port, "--sentinel-port", args.sentinel_port?))
        }),
        1 => Some(format!("a node of {dir}/{ports} still runs. Stop it with: kill {ids}")),
        _ => Some(format!("nodes of {dir} still run: {ports}. Stop them with: kill {ids}")),
    };
    text.map_or(Ok(()), |text| Err((VIOLATION, text)))
}

/// The message for a port on which another process listens.
fn taken(port: u16, flag: &str, base: u16) -> String {
    let listeners = processes::listeners_on(port);
    let who = match listeners.first() {
        Some(first) => {
            let line = processes::arguments(*first).join(" ".as_ref());
            let line = line.to_string_lossy().replace(char::is_control, " ");
            let line: String = line.chars().take(COMMAND_LINE_MAX).collect();
            let ids = joined(listeners.iter());
            format!("process {ids}: {line}\nStop it with: kill {ids}")
        }
        None => "another user's process".into(),
    };
    let other = if base < 60_000 { base + 1000 } else { 5000 };
    format!("port {port} is taken by {who}\nOr take other ports, such as: {flag} {other}")
}

fn joined(numbers: impl Iterator<Item = impl ToString>) -> String {
    numbers.map(|number| number.to_string()).collect::<Vec<_>>().join(" ")
}
