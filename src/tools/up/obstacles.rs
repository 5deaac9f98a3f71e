//! What is in the way of `nodesync up`. It is named and left to the user, because it may hold
//! somebody's data.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use nodesync_base::platform::processes;
use nodesync_raft::wal::{DataDir, LOCK};

use super::UpArgs;
use super::nodes::add_settings;
use crate::tools::exit::{IO, ToolError, USAGE, VIOLATION};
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
    if let Some(text) = text {
        return Err((VIOLATION, text));
    }
    if args.clean {
        args.ports().try_for_each(|port| check_is_of_node(&args.dir_of(port)))
    } else {
        (0..args.groups).try_for_each(|group| check_one_cluster(args, group))
    }
}

/// Refuses a directory with files that no node has used, because `--clean` would delete it.
fn check_is_of_node(dir: &Path) -> Result<(), ToolError> {
    let is_empty = match fs::read_dir(dir) {
        Ok(mut files) => files.next().is_none(),
        Err(error) if error.kind() == ErrorKind::NotFound => true,
        Err(error) => return Err((VIOLATION, format!("{}: {error}", dir.display()))),
    };
    // A node makes its lock first, so that also marks a directory with a damaged or lost identity.
    if is_empty || dir.join(LOCK).is_file() || DataDir::owner(dir).is_some() {
        return Ok(());
    }
    let text = format!(
        "{} is not the directory of a node, so nothing was deleted: move it away, or take another \
         --dir",
        dir.display()
    );
    Err((VIOLATION, text))
}

/// Refuses a group whose nodes belong to different clusters: each would serve its own data.
fn check_one_cluster(args: &UpArgs, group: u16) -> Result<(), ToolError> {
    let mut ports_by_cluster: BTreeMap<u64, Vec<u16>> = BTreeMap::new();
    for port in args.ports_of(group) {
        if let Some(cluster) = args.cluster_of(port) {
            ports_by_cluster.entry(cluster).or_default().push(port);
        }
    }
    if ports_by_cluster.len() <= 1 {
        return Ok(());
    }
    let mut lists: Vec<Vec<u16>> = ports_by_cluster.into_values().collect();
    lists.sort();
    let lists: Vec<String> = lists.iter().map(|ports| joined(ports.iter())).collect();
    let text = format!(
        "{} holds nodes of different clusters or groups: {}\nUse the --nodes and --port that made \
         one of them, move the other directories away, or delete all these nodes with --clean",
        args.dir.display(),
        lists.join(", and ")
    );
    Err((USAGE, text))
}

/// Checks the settings of each group's first node with `nodesync config check`.
pub fn check_node_flags(args: &UpArgs) -> Result<(), ToolError> {
    let failed = |error| (IO, format!("cannot check the flags of the nodes: {error}"));
    for port in args.ports().step_by(args.nodes.into()) {
        // The node will start without data, and some checks apply only then.
        let new_dir = args.dir_of(port).with_extension("new");
        let mut command = Command::new(env::current_exe().map_err(failed)?);
        add_settings(command.args(["config", "check"]), args, port, &new_dir);
        let output = command.output().map_err(failed)?;
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text);
        // `--help` and `--version` succeed too, but describe no node.
        if !output.status.success() || !text.contains(&*new_dir.to_string_lossy()) {
            let text = format!("{text}no node starts with these flags, so nothing was deleted");
            return Err((VIOLATION, text));
        }
    }
    Ok(())
}

/// Advice for flags that start no majority of the nodes which the first group has in the directory.
///
/// This is no reason to refuse: the other nodes may have been removed, or may be started by hand.
pub fn left_out(args: &UpArgs) -> Option<String> {
    let started = args.ports_of(0);
    let cluster = started.clone().find_map(|port| args.cluster_of(port))?;
    let mut ports = args.ports_in_dir();
    ports.retain(|port| args.cluster_of(*port) == Some(cluster));
    if 2 * ports.iter().filter(|port| started.contains(*port)).count() > ports.len() {
        return None;
    }
    let (first, count) = (*ports.first()?, ports.len());
    let is_row = usize::from(ports.last()? - first) + 1 == count;
    let remedy = if is_row {
        format!("Press Ctrl-C, and use --port {first} --nodes {count}")
    } else {
        "Start the others by hand".into()
    };
    let (dir, ports) = (args.dir.display(), joined(ports.iter()));
    Some(format!("The cluster in {dir} has the nodes {ports}, and needs most of them.\n{remedy}"))
}

/// Advice for a start that has failed because the cluster has removed these nodes.
pub fn removed_members(args: &UpArgs, removed: &[u16]) -> String {
    let rest: Vec<u16> = args.ports().filter(|port| !removed.contains(port)).collect();
    // The flags can name only a row of ports, and give all groups one size.
    let is_row = args.groups == 1 && rest.windows(2).all(|pair| pair[0] + 1 == pair[1]);
    let or_flags = rest.first().filter(|_| is_row).map(|first| {
        format!("\nOr start only the others, with --port {first} --nodes {}", rest.len())
    });
    let dirs = joined(removed.iter().map(|port| args.dir_of(*port).display().to_string()));
    format!(
        "the cluster has removed {}. To join it again, move away: {dirs}{}",
        joined(removed.iter()),
        or_flags.unwrap_or_default()
    )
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
