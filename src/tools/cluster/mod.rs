//! `nodesync cluster`: lists, kills, stops and pauses the nodes of a cluster on this machine, and
//! cuts the links between them.
//!
//! The cluster is a directory such as `nodesync up` makes: it holds the data directory of each
//! node, named after the node's port. Without `--dir` it is `nodesync-data` in the current
//! directory, or else that of the only `nodesync up` on this machine. `local` finds the process
//! that uses a data directory, and sends signals to no other.

mod local;
mod start;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use clap::Subcommand;
use nodesync_client::{Options, Reply};
use nodesync_node::config::{AccessArgs, CallError};
use nodesync_node::health::GroupReport;
use rustix::process::Signal;

use crate::tools::exit::{IO, ToolError, USAGE, VIOLATION};
use crate::tools::shell_word::in_quotes;
use crate::tools::status::{ClusterView, ask, connect};
use crate::tools::table::{Column, table};
use crate::tools::up::DEFAULT_DIR;
use local::{LocalNode, Process, clusters_to_try};

/// Longest time for an orderly stop.
const STOP_MAX: Duration = Duration::from_secs(30);
/// Time between two looks at a node that stops.
const POLL: Duration = Duration::from_millis(20);

const EXIT_CODES: &str = "\
Exit codes: 0 done; 1 there is no leader, or a node does not run; 2 usage; 74 I/O";

/// The flags of `nodesync cluster`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXIT_CODES)]
pub struct ClusterArgs {
    /// Directory of the cluster, as `nodesync up` takes it [default: nodesync-data, or else that
    /// of the cluster that `nodesync up` runs on this machine]
    #[arg(long, global = true, value_name = "DIR")]
    dir: Option<PathBuf>,

    /// The group whose leader `leader` means
    #[arg(long, global = true, value_name = "NUMBER", default_value_t = 1)]
    group: u32,

    #[command(flatten)]
    access: AccessArgs,

    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Lists the nodes with their processes and roles
    List,
    /// Prints the leader's id
    Leader,
    /// Kills nodes without warning, as a crash does (SIGKILL)
    Kill(Chosen),
    /// Starts nodes again with the flags of a running one; `all` starts each member that is down
    Start(Chosen),
    /// Stops nodes in order, and waits until they have ended (SIGTERM)
    Stop(Chosen),
    /// Freezes nodes: they fall silent, and keep their connections (SIGSTOP)
    Pause(Chosen),
    /// Lets paused nodes go on (SIGCONT)
    Resume(Chosen),
    /// Parts the first node from the others that are named, or from all nodes. The nodes must run
    /// with --lab yes, as those of `nodesync up` do
    Cut(Chosen),
    /// Heals the links of these nodes, or all links
    Heal {
        /// Ids of nodes; `leader` stands for the node that leads
        #[arg(value_name = "NODE")]
        nodes: Vec<String>,
    },
}

#[derive(Debug, clap::Args)]
struct Chosen {
    /// Ids of nodes; `leader` stands for the node that leads, `all` for all that run
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
}

/// Runs the tool. Returns the exit code of the process.
pub fn run(args: &ClusterArgs) -> Result<u8, ToolError> {
    print!("{}", act(args)?);
    Ok(0)
}

/// Does what is asked; returns the words for the user.
fn act(args: &ClusterArgs) -> Result<String, ToolError> {
    let options = args.access.options().map_err(|error| (USAGE, error))?;
    let nodes = nodes_of(args.dir.as_deref())?;
    let leader = || leader(&parts(&nodes, &options), args.group);
    let (chosen, signal, done) = match &args.action {
        Action::List => return Ok(list(&parts(&nodes, &options))),
        Action::Leader => return Ok(format!("{}\n", leader()?)),
        Action::Start(chosen) => {
            return start(&nodes, &chosen.nodes, &options).map(|()| String::new());
        }
        Action::Kill(chosen) => (chosen, Signal::KILL, "killed"),
        Action::Stop(chosen) => (chosen, Signal::TERM, "stopped"),
        Action::Pause(chosen) => (chosen, Signal::STOP, "paused"),
        Action::Resume(chosen) => (chosen, Signal::CONT, "resumed"),
        Action::Cut(Chosen { nodes: names }) => {
            return cut(&choose(&nodes, names, &leader)?, &options);
        }
        Action::Heal { nodes: names } if names.is_empty() => {
            let running = nodes.iter().filter(|node| node.process.is_some());
            return heal(&running.collect::<Vec<_>>(), &options);
        }
        Action::Heal { nodes: names } => {
            let chosen = choose(&nodes, names, &leader)?;
            return heal(&chosen.iter().map(|(node, _)| *node).collect::<Vec<_>>(), &options);
        }
    };
    let chosen = choose(&nodes, &chosen.nodes, &leader)?;
    let mut said = String::new();
    for (node, process) in &chosen {
        node.signal(*process, signal)
            .map_err(|error| (IO, format!("node {}: {error}", node.id)))?;
    }
    let ends = matches!(signal, Signal::KILL | Signal::TERM);
    for (node, process) in chosen {
        if ends {
            wait(node, process)?;
        }
        said += &format!("{done} node {} (process {})\n", node.id, process.id);
    }
    Ok(said)
}

/// The nodes of the cluster in `dir`, or of the one that is meant when no directory is named.
fn nodes_of(dir: Option<&Path>) -> Result<Vec<LocalNode>, ToolError> {
    let place = dir.unwrap_or(Path::new(DEFAULT_DIR));
    let error = match LocalNode::all(place) {
        Ok(nodes) => {
            if dir.is_none() && nodes.iter().all(|node| node.process.is_none()) {
                name_running_clusters();
            }
            return Ok(nodes);
        }
        Err(error) => (USAGE, nothing_in(place, &error)),
    };
    if dir.is_some() {
        return Err(error);
    }
    match &clusters_to_try()[..] {
        [] => Err(error),
        [only] => LocalNode::all(only).map_err(|error| (USAGE, nothing_in(only, &error))),
        several => {
            Err((USAGE, format!("several clusters run here: name one with {}", dir_flags(several))))
        }
    }
}

/// Tells a user whose default directory is idle where clusters run. None of them is chosen instead:
/// `kill` must not reach another cluster just because this one has stopped.
fn name_running_clusters() {
    let running = clusters_to_try();
    if !running.is_empty() {
        let flags = dir_flags(&running);
        eprintln!("nodesync cluster: nothing runs in {DEFAULT_DIR}; did you mean {flags}?");
    }
}

/// The flag for each of these directories, as alternatives.
fn dir_flags(dirs: &[PathBuf]) -> String {
    let flags = dirs.iter().map(|dir| format!("--dir {}", in_quotes(&dir.to_string_lossy())));
    flags.collect::<Vec<_>>().join(" or ")
}

/// Starts the nodes with these names, none of which may run. Each is reported at once, so that an
/// error hides no earlier start.
fn start(nodes: &[LocalNode], names: &[String], options: &Options) -> Result<(), ToolError> {
    if names == ["all"] {
        return start_all(&parts(nodes, options));
    }
    let chosen = names.iter().map(|name| named(nodes, name)).collect::<Result<Vec<_>, _>>()?;
    if let Some(node) = chosen.iter().find(|node| node.process.is_some()) {
        return Err((VIOLATION, format!("node {} runs already", node.id)));
    }
    for node in chosen {
        // A node of another cluster would show the wrong members.
        let own = clusters(nodes).into_iter().find(|nodes| nodes.contains(&node));
        start_among(node, &own.unwrap_or_default())?;
    }
    Ok(())
}

/// Starts each member that is down, and skips the directories of other nodes.
fn start_all(parts: &[Part]) -> Result<(), ToolError> {
    let is_any_running = parts.iter().any(Part::is_running);
    let mut down = Vec::new();
    for part in parts {
        down.extend(part.nodes.iter().filter(|it| it.process.is_none()).map(|node| (part, *node)));
    }
    let missing: Vec<u32> = parts.iter().flat_map(Part::missing).collect();
    if down.is_empty() && missing.is_empty() {
        println!("all nodes run already");
    }
    let mut result = Ok(());
    for id in missing {
        println!("cannot start node {id}: it is a member, but has no directory here");
        result = Err((VIOLATION, "not all members run: see `nodesync status`".to_owned()));
    }
    for (part, node) in down {
        let (id, members) = (node.id, &part.view.members);
        // Without an answer the members are unknown, and the node finds out by itself.
        let knows_members = members.iter().any(|member| member.report.is_some());
        if knows_members && members.iter().all(|member| member.id != id) {
            println!("skipped node {id}: it is not a member any more");
        } else if is_any_running && !part.is_running() && part.group.is_none() {
            println!("skipped node {id}: it is not a member of a running cluster");
        } else {
            // One damaged directory must not keep the other nodes down.
            result = start_among(node, &part.nodes).and(result);
        }
    }
    result
}

/// Starts a node with the flags of a running node of its cluster.
fn start_among(node: &LocalNode, cluster: &[&LocalNode]) -> Result<(), ToolError> {
    let id = node.id;
    let Some((model, process)) = cluster.iter().find_map(|it| Some((*it, it.process?))) else {
        let text = format!(
            "cannot start node {id}: it needs the flags of a running node of its group, and none \
             runs. Start the cluster again with `nodesync up`"
        );
        return Err((VIOLATION, text));
    };
    let started = start::start(node, model, process);
    let pid = started.map_err(|error| (IO, format!("node {id}: {error}")))?;
    println!("started node {id} (process {pid})");
    Ok(())
}

/// The nodes with these names, all of which must run. They are looked up before anything is done: a
/// mistyped name must not leave half the work.
fn choose<'a>(
    nodes: &'a [LocalNode],
    names: &[String],
    leader: &impl Fn() -> Result<u32, ToolError>,
) -> Result<Vec<(&'a LocalNode, Process)>, ToolError> {
    if names == ["all"] {
        let running = nodes.iter().filter_map(|node| Some((node, node.process?)));
        return Ok(running.collect());
    }
    let choose = |name: &String| match name.as_str() {
        "leader" => runs(named(nodes, &leader()?.to_string())?),
        name => runs(named(nodes, name)?),
    };
    names.iter().map(choose).collect()
}

/// Parts the first node from the others, or from all nodes if there are no others.
fn cut(chosen: &[(&LocalNode, Process)], options: &Options) -> Result<String, ToolError> {
    let [(first, _), others @ ..] = chosen else { return Ok(String::new()) };
    let mut said = String::new();
    if others.is_empty() {
        ask_node(first, &["CUT"], options)?;
        said += &format!("cut node {} off\n", first.id);
    }
    for (other, _) in others {
        ask_node(first, &["CUT", &other.id.to_string()], options)?;
        said += &format!("cut the link between {} and {}\n", first.id, other.id);
    }
    Ok(said)
}

/// Heals the links of each node that admits this tool. A node that was cut off may have missed a
/// change of the password, so one refusal must not keep the tool from the other nodes.
fn heal(nodes: &[&LocalNode], options: &Options) -> Result<String, ToolError> {
    let (mut healed, mut failure) = (Vec::new(), None);
    for node in nodes {
        match ask_node(node, &["HEAL"], options) {
            Ok(()) => healed.push(node.id.to_string()),
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    let said = format!("healed the links of {}\n", healed.join(", "));
    let Some(failure) = failure else { return Ok(said) };
    if !healed.is_empty() {
        print!("{said}");
    }
    Err(failure)
}

/// Sends `DEBUG LINK` to a node.
fn ask_node(node: &LocalNode, words: &[&str], options: &Options) -> Result<(), ToolError> {
    let LocalNode { id, port, .. } = node;
    let failed = |error| (IO, format!("node {id}: {}", CallError::from(error)));
    let mut client = connect(&format!("127.0.0.1:{port}"), options).map_err(failed)?.value;
    let words: Vec<&str> = ["DEBUG", "LINK"].iter().chain(words).copied().collect();
    match client.call(&words).map_err(failed)? {
        Reply::Error(text) => Err((VIOLATION, format!("node {id}: {}", CallError::reply(&text)))),
        _ => Ok(()),
    }
}

/// The nodes by their logs: one directory may hold several clusters or groups, with other ports. A
/// node that has not met its cluster yet belongs to the only one that there is.
fn clusters(nodes: &[LocalNode]) -> Vec<Vec<&LocalNode>> {
    let mut clusters: BTreeMap<Option<u64>, Vec<&LocalNode>> = BTreeMap::new();
    for node in nodes {
        clusters.entry(node.cluster).or_default().push(node);
    }
    if clusters.len() == 2 && clusters.contains_key(&None) {
        return vec![nodes.iter().collect()];
    }
    let mut clusters: Vec<Vec<&LocalNode>> = clusters.into_values().collect();
    clusters.sort_by_key(|nodes| nodes[0].id);
    clusters
}

/// What those of the nodes that run say of their cluster.
fn view(nodes: &[&LocalNode], options: &Options) -> ClusterView {
    let running = nodes.iter().filter(|node| node.process.is_some());
    let addresses: Vec<String> = running.map(|node| format!("127.0.0.1:{}", node.port)).collect();
    ClusterView::new(&ask(&addresses, options, &[]))
}

/// The nodes that share a log: a cluster, or one of its groups.
struct Part<'a> {
    nodes: Vec<&'a LocalNode>,
    view: ClusterView,
    /// Its number, if it is one of several groups.
    group: Option<u32>,
}

impl Part<'_> {
    fn is_running(&self) -> bool {
        self.nodes.iter().any(|node| node.process.is_some())
    }

    /// The members that are down and have no directory here.
    fn missing(&self) -> Vec<u32> {
        let down = self.view.members.iter().filter(|it| it.report.is_none() && !it.is_heard);
        down.map(|it| it.id).filter(|id| self.nodes.iter().all(|node| node.id != *id)).collect()
    }
}

/// The clusters and groups of a directory.
fn parts<'a>(nodes: &'a [LocalNode], options: &Options) -> Vec<Part<'a>> {
    let part = |nodes: Vec<&'a LocalNode>| Part { view: view(&nodes, options), nodes, group: None };
    let mut parts: Vec<Part> = clusters(nodes).into_iter().map(part).collect();
    // Any node names the members of all groups, so a group that is down has its number too.
    let members = parts.iter().flat_map(|part| &part.view.members);
    let lists = members.filter_map(|member| Some(&member.report.as_ref()?.groups));
    let groups: Vec<GroupReport> = lists.filter(|list| list.len() > 1).flatten().cloned().collect();
    for part in &mut parts {
        let is_local = |(id, address): &(u32, String)| {
            let is_at = |node: &LocalNode| address.ends_with(&format!(":{}", node.port));
            part.nodes.iter().any(|node| node.id == *id && is_at(node))
        };
        let group = groups.iter().find(|group| group.members.iter().any(is_local));
        part.group = group.map(|group| group.number);
    }
    parts
}

/// The node that leads a group. A cluster without further groups is its own first group.
fn leader(parts: &[Part], group: u32) -> Result<u32, ToolError> {
    let running = parts.iter().filter(|part| part.is_running());
    let chosen: Vec<&Part> = running.clone().filter(|it| it.group.unwrap_or(1) == group).collect();
    let [Part { view, .. }] = &chosen[..] else {
        let text = match chosen.len() {
            0 if running.count() == 0 => "no node runs".into(),
            0 => format!("no node of group {group} runs"),
            count => format!("{count} clusters run here: name nodes by their ids, see `list`"),
        };
        return Err((VIOLATION, text));
    };
    let is_silent = view.members.iter().all(|member| member.report.is_none());
    let why = view.concerns().into_iter().next().filter(|_| is_silent);
    view.leader.ok_or_else(|| (VIOLATION, why.unwrap_or("there is no leader".into())))
}

/// Says where no cluster was found, and how to name the right place.
fn nothing_in(dir: &Path, error: &io::Error) -> String {
    let place = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    let why = match error.kind() {
        ErrorKind::NotFound if !place.exists() => "there is no such directory".into(),
        _ => error.to_string(),
    };
    format!(
        "no cluster in {}: {why}. Go to where the cluster was started, or name its directory: \
         --dir DIR",
        place.display()
    )
}

/// The node with this id.
fn named<'a>(nodes: &'a [LocalNode], name: &str) -> Result<&'a LocalNode, ToolError> {
    let id: Option<u32> = name.parse().ok();
    nodes.iter().find(|node| Some(node.id) == id).ok_or_else(|| {
        let ids: Vec<String> = nodes.iter().map(|node| node.id.to_string()).collect();
        (USAGE, format!("no node {name} here; there are {}", ids.join(", ")))
    })
}

/// The node with its process, which must run.
fn runs(node: &LocalNode) -> Result<(&LocalNode, Process), ToolError> {
    let process = node.process.ok_or_else(|| (VIOLATION, format!("node {} does not run", node.id)));
    Ok((node, process?))
}

/// Waits until a process has ended.
fn wait(node: &LocalNode, process: Process) -> Result<(), ToolError> {
    let begun = Instant::now();
    while node.is_used_by(process) {
        if begun.elapsed() > STOP_MAX {
            return Err((IO, format!("node {} does not stop (process {})", node.id, process.id)));
        }
        thread::sleep(POLL);
    }
    Ok(())
}

/// The page of `list`: a table for each cluster or group.
fn list(parts: &[Part]) -> String {
    let page = |part: &Part| {
        let name = match (part.group, part.nodes[0].cluster) {
            (Some(group), _) => format!("group {group}\n"),
            _ if parts.len() == 1 => String::new(),
            (None, Some(id)) => format!("cluster {id:016x}\n"),
            (None, None) => "not founded yet\n".into(),
        };
        name + &rows(&part.nodes, &part.view)
    };
    parts.iter().map(page).collect::<Vec<_>>().join("\n")
}

/// The table of a cluster.
fn rows(nodes: &[&LocalNode], view: &ClusterView) -> String {
    let columns = [
        Column::Right("node"),
        Column::Right("process"),
        Column::Left("state"),
        Column::Left("role"),
    ];
    let rows: Vec<Vec<String>> = nodes
        .iter()
        .map(|node| {
            let member = view.members.iter().find(|member| member.id == node.id);
            let role = member.and_then(|member| member.report.as_ref());
            let state = match node.process {
                None => "down",
                Some(Process { is_paused: true, .. }) => "paused",
                Some(_) => "running",
            };
            vec![
                node.id.to_string(),
                node.process.map_or("-".into(), |process| process.id.to_string()),
                state.into(),
                role.map_or("-", |report| report.text("raft_role")).into(),
            ]
        })
        .collect();
    table(&columns, &rows)
}

#[cfg(test)]
mod tests {
    use nodesync_node::health::Report;

    use super::*;

    #[test]
    fn the_list_shows_processes_and_states() {
        let node = |id, process| {
            let cluster = Some(u64::from(id) / 1000);
            LocalNode { id, port: 5000, cluster, process, lock: "lock".into() }
        };
        let process = |id, is_paused| Some(Process { id, is_paused });
        let nodes =
            [node(5000, process(71, false)), node(5001, process(812, true)), node(5002, None)];
        let info = "node_id:5000\nraft_role:leader\n";
        let view = ClusterView::new(&[("h:1".into(), Ok(Report::parse(info)))]);
        let snapshot = "\
node  process  state    role
5000       71  running  leader
5001      812  paused   -
5002        -  down     -
";
        assert_eq!(rows(&nodes.iter().collect::<Vec<_>>(), &view), snapshot);
        assert_eq!(named(&nodes, "5001").map(|node| node.id), Ok(5001));
        assert_eq!(runs(&nodes[2]).unwrap_err().0, VIOLATION);
        let (code, text) = named(&nodes, "5003").unwrap_err();
        assert_eq!((code, text.as_str()), (USAGE, "no node 5003 here; there are 5000, 5001, 5002"));

        // A second cluster in the same directory.
        let nodes = [node(5000, process(71, false)), node(6000, process(72, false))];
        assert_eq!(clusters(&nodes).len(), 2);
        let part = |at: usize, group| Part { nodes: vec![&nodes[at]], view: view.clone(), group };
        let (_, text) = leader(&[part(0, None), part(1, None)], 1).unwrap_err();
        assert!(text.starts_with("2 clusters run here"), "{text}");
        let (_, text) = leader(&[part(0, Some(1)), part(1, Some(2))], 3).unwrap_err();
        assert_eq!(text, "no node of group 3 runs");
    }
}
