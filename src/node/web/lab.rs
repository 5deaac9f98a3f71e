//! On nodes with `--lab yes`, the live page has buttons that kill, pause or cut off nodes, to
//! demonstrate failures. `/lab/…` serves them. Each button runs `nodesync cluster` or `nodesync
//! bench` on this machine. So the tool decides what is possible, and it only touches nodes whose
//! data directories are beside this node's.
//!
//! A page of another site could make a browser send such a request. So each request needs the token
//! that `report.rs` shows, and only pages of members can read that token. If a foreign host name
//! leads to this node (DNS rebinding), the report does not show the token.

use std::process::{Command, Stdio};
use std::sync::OnceLock;

use super::Response;
use super::request::Request;
use crate::server_commands::info::host_and_port;
use crate::state::shared::Shared;

/// The duration of the benchmark that the button `Load` starts.
const LOAD_SECONDS: &str = "10";

/// The token of this process, if the node runs with `--lab yes` and the request names it by an IP
/// address or as `localhost`.
pub fn token(shared: &Shared, request: &Request) -> Option<&'static str> {
    static TOKEN: OnceLock<Option<String>> = OnceLock::new();
    let random = || getrandom::u64().ok().map(|random| format!("{random:016x}"));
    TOKEN.get_or_init(random).as_deref().filter(|_| shared.config.is_lab && request.is_direct())
}

/// Executes the action of a button.
pub fn act(shared: &Shared, action: &str, request: &Request) -> Response {
    if token(shared, request).is_none_or(|token| request.value("token") != Some(token)) {
        let text = "only the page of a cluster that was started with --lab yes may do that\n";
        return Response::text("403 Forbidden", text);
    }
    let id = |name| request.value(name).and_then(|id| id.parse::<u32>().ok());
    let id = |name| id(name).map(|id| id.to_string());
    let words = match (action, id("id"), id("from")) {
        ("kill" | "start" | "pause" | "resume" | "cut", Some(id), None) => vec![action.into(), id],
        ("cut", Some(id), Some(from)) => vec![action.into(), id, from],
        ("heal", None, None) => vec![action.into()],
        ("load", None, None) => return load(shared),
        _ => return Response::text("400 Bad Request", "there is no such action\n"),
    };
    let Some(dir) = shared.config.dir.parent() else {
        return Response::text("409 Conflict", "this node's directory is not that of a cluster\n");
    };
    let mut command = tool(shared);
    command.arg("cluster").args(words).arg("--dir").arg(dir);
    run(command)
}

/// Runs a benchmark against all members for a while.
fn load(shared: &Shared) -> Response {
    if !shared.core.status().quorum {
        return Response::text("409 Conflict", "no majority of the nodes is alive\n");
    }
    let members = shared.core.members();
    let members: Vec<String> = members.ids().map(|id| host_and_port(shared, id)).collect();
    let mut command = tool(shared);
    command.args([
        "bench",
        "--seconds",
        LOAD_SECONDS,
        "--clients",
        "16",
        "--consistency",
        "strong",
    ]);
    command.arg("--peers").arg(members.join(","));
    run(command)
}

/// A command that runs this program. It gets the node's password through the environment.
fn tool(shared: &Shared) -> Command {
    let program = std::env::current_exe().unwrap_or_else(|_| "nodesync".into());
    let mut command = Command::new(program);
    if let Some(password) = &shared.config.password {
        command.env("NODESYNC_REQUIREPASS", password);
    }
    command
}

/// Runs a command to its end, and responds with its output. After a failure the response is only
/// the last line, because the page has one line for an error.
fn run(mut command: Command) -> Response {
    match command.stdin(Stdio::null()).output() {
        Ok(output) if output.status.success() => Response::text("200 OK", output.stdout),
        Ok(output) => {
            // If standard error is empty, the tool has not failed but reported a bad result on
            // standard output.
            let said = if output.stderr.is_empty() { output.stdout } else { output.stderr };
            Response::text(
                "409 Conflict",
                verdict(&String::from_utf8_lossy(&said)).to_owned() + "\n",
            )
        }
        Err(error) => Response::text("500 Internal Server Error", format!("{error}\n")),
    }
}

/// The last line of a tool's output, without the tool's name.
fn verdict(said: &str) -> &str {
    let line = said.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("it failed");
    match line.split_once(": ") {
        Some((tool, words)) if tool.starts_with("nodesync") => words,
        _ => line,
    }
}

#[cfg(test)]
mod tests {
    use super::verdict;

    #[test]
    fn a_failure_is_one_line() {
        let said = "nodesync bench: cannot talk to h:1: refused\nnodesync bench: no node leads\n\n";
        assert_eq!(verdict(said), "no node leads");
        assert_eq!(verdict("node 5001 is: down"), "node 5001 is: down");
        assert_eq!(verdict(""), "it failed");
    }
}
