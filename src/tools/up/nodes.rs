//! The processes that `nodesync up` starts: their start and their end.

use std::env;
use std::io::{self, IsTerminal};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use nodesync_base::platform::processes;
use nodesync_node::config::MARK_ROUTINE;
use rustix::process::{Pid, Signal, kill_process};

use super::output::Output;
use super::{POLL, UpArgs};
use crate::tools::exit::{REMOVED, VIOLATION};
use crate::tools::running_nodes::nodes_in;

/// Settings of the nodes, unless the environment has them: `nodesync cluster cut` may part these
/// nodes, and `CHANGES` works.
const SETTINGS: [(&str, &str); 2] = [("NODESYNC_LAB", "yes"), ("NODESYNC_FEED_MEMORY", "16mb")];

/// Longest time for the stop of a node that was started by hand.
const STOP_MAX: Duration = Duration::from_secs(15);
/// Longest time until the last lines of an ended node are shown.
const LAST_LINES_MAX: Duration = Duration::from_secs(1);

/// The nodes that were started, in the order of their ports.
pub struct Nodes<'a> {
    args: &'a UpArgs,
    started: Vec<Started>,
    /// True once no node was left. A later user of the directory, such as a restore, is not ours.
    is_released: bool,
    /// Shows their logs.
    pub output: Arc<Output>,
}

struct Started {
    child: Child,
    /// The thread that shows its lines, until the node has ended.
    output: Option<JoinHandle<()>>,
}

impl Started {
    fn runs(&mut self) -> bool {
        let runs = matches!(self.child.try_wait(), Ok(None));
        // Its last lines come before a message about its end. The wait has a limit, because nobody
        // may be reading them.
        if !runs && let Some(output) = self.output.take() {
            wait_for(LAST_LINES_MAX, || output.is_finished());
        }
        runs
    }
}

impl<'a> Nodes<'a> {
    /// Without any node.
    pub fn new(args: &'a UpArgs) -> Nodes<'a> {
        Nodes { args, started: Vec::new(), is_released: false, output: Arc::default() }
    }

    /// Starts the nodes of a group.
    pub fn start(&mut self, group: u16) -> io::Result<()> {
        let args = self.args;
        for port in args.ports_of(group) {
            let mut command = Command::new(env::current_exe()?);
            add_settings(&mut command, args, port, &args.dir_of(port));
            command.env(MARK_ROUTINE, "yes");
            // The node writes into a pipe, so it cannot see that its lines end at a terminal.
            if io::stdout().is_terminal() && !is_set("NO_COLOR") {
                command.env("CLICOLOR_FORCE", "1");
            }
            // With a process group for each node, Ctrl-C reaches this process alone. It sends each
            // node exactly one signal: a second one would end the node without an orderly stop.
            command.process_group(0);
            let (reader, writer) = io::pipe()?;
            command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
            let output = Arc::clone(&self.output);
            let output = Some(thread::Builder::new().spawn(move || output.follow(port, reader))?);
            self.started.push(Started { child: command.spawn()?, output });
        }
        Ok(())
    }

    /// The process of the node that was started at this position.
    pub fn process(&self, at: usize) -> u32 {
        self.started[at].child.id()
    }

    /// The number of started nodes that still run.
    pub fn count_running(&mut self) -> usize {
        self.started.iter_mut().map(Started::runs).filter(|runs| *runs).count()
    }

    /// The ports of the nodes that have ended because their cluster has removed them.
    pub fn removed(&mut self) -> Vec<u16> {
        let codes = self.started.iter_mut().map(|node| node.child.try_wait().ok()??.code());
        let ends = self.args.ports().zip(codes);
        ends.filter(|(_, code)| *code == Some(REMOVED.into())).map(|(port, _)| port).collect()
    }

    /// Gives the directory up unless a node was started in it by hand. Returns true if it has.
    pub fn release_if_unused(&mut self) -> bool {
        self.is_released = self.by_hand().is_empty();
        self.is_released
    }

    /// The other processes that run nodes of the directory, also nodes that have joined. The
    /// cluster of another `nodesync up` is left out, with its restarted nodes.
    fn by_hand(&mut self) -> Vec<u32> {
        let (args, own) = (self.args, self.running());
        let mut nodes = nodes_in(&args.dir, &args.ports_in_dir());
        nodes.retain(|(_, id)| !own.contains(id));
        let is_our_port = |port: u16| args.ports().contains(&port);
        let of_other_up = nodes.extract_if(.., |(port, id)| !is_our_port(*port) && is_of_up(*id));
        let theirs: Vec<u64> = of_other_up.filter_map(|(port, _)| args.cluster_of(port)).collect();
        let is_theirs = |port| args.cluster_of(port).is_some_and(|id| theirs.contains(&id));
        nodes.retain(|(port, _)| is_our_port(*port) || !is_theirs(*port));
        nodes.into_iter().map(|(_, id)| id).collect()
    }

    /// The processes of the started nodes that still run. The system may have given the number of
    /// an ended one to another process.
    fn running(&mut self) -> Vec<u32> {
        self.started.iter_mut().filter_map(|node| node.runs().then(|| node.child.id())).collect()
    }

    /// Stops all nodes of the directory. Returns the exit code of the first one that has failed.
    pub fn stop(&mut self) -> u8 {
        // A start that was refused must leave alone the nodes that were in its way.
        if self.started.is_empty() {
            return 0;
        }
        self.output.hold();
        let others = if self.is_released { Vec::new() } else { self.by_hand() };
        for id in self.running().iter().chain(&others) {
            let Some(pid) = i32::try_from(*id).ok().and_then(Pid::from_raw) else { continue };
            // A paused process takes no notice before it goes on.
            let _ = kill_process(pid, Signal::TERM).and_then(|()| kill_process(pid, Signal::CONT));
        }
        let mut code = None;
        for node in &mut self.started {
            let status = node.child.wait();
            node.runs();
            code = code.or(status.map_or(Some(VIOLATION), failure));
        }
        for id in others {
            if !wait_for(STOP_MAX, || !processes::is_alive(id)) {
                let dir = self.args.dir.display();
                self.args.say(&format!("process {id}, a node of {dir}, does not stop"));
                code = Some(VIOLATION);
            }
        }
        code.unwrap_or(0)
    }
}

/// Adds the arguments and variables of the node with this port and data directory to a command.
pub fn add_settings(command: &mut Command, args: &UpArgs, port: u16, dir: &Path) {
    let (group, address) = ((port - args.port) / args.nodes, |port| format!("127.0.0.1:{port}"));
    command.arg(port.to_string());
    command.args(args.ports_of(group).filter(|other| *other != port).map(address));
    command.arg("--dir").arg(dir);
    if let Some(sentinel_port) = args.sentinel_port_of(port) {
        command.arg("--sentinel-port").arg(sentinel_port.to_string());
    }
    if group > 0 {
        command.arg("--extend").arg(address(args.port));
    }
    command.args(&args.flags).envs(SETTINGS.into_iter().filter(|(name, _)| !is_set(name)));
}

fn is_set(variable: &str) -> bool {
    env::var_os(variable).is_some_and(|value| !value.is_empty())
}

/// True if a `nodesync up` has started this process: only it asks for marks in the log.
fn is_of_up(process: u32) -> bool {
    let mark = format!("{MARK_ROUTINE}=yes");
    processes::environment(process).iter().any(|setting| *setting == *mark)
}

/// The exit code of a node that has failed, as a shell reports it. A killed node has not failed:
/// killing nodes is what this cluster is for.
fn failure(status: ExitStatus) -> Option<u8> {
    let signal = status.signal().filter(|signal| *signal != Signal::KILL.as_raw());
    let code = status.code().or(signal.map(|signal| 128 + signal))?;
    u8::try_from(code).ok().filter(|code| *code != 0)
}

/// Waits until a condition holds. False if it does not within this time.
fn wait_for(time: Duration, holds: impl Fn() -> bool) -> bool {
    let end = Instant::now() + time;
    while !holds() {
        if Instant::now() > end {
            return false;
        }
        thread::sleep(POLL);
    }
    true
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use clap::{Args, FromArgMatches};

    use super::*;

    #[test]
    fn a_process_that_takes_the_directory_after_the_last_node_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let words = ["up", "--dir", dir.path().to_str().unwrap()];
        let matches = UpArgs::augment_args(clap::Command::new("up")).get_matches_from(words);
        let args = UpArgs::from_arg_matches(&matches).unwrap();
        let mut nodes = Nodes::new(&args);
        let mut child = Command::new("true").spawn().unwrap();
        child.wait().unwrap();
        nodes.started.push(Started { child, output: None });
        assert!(nodes.release_if_unused());

        let data = args.dir_of(args.port);
        fs::create_dir(&data).unwrap();
        let (open_dir, lock) = (
            File::open(&data).unwrap(),
            File::create(data.join(nodesync_raft::wal::LOCK)).unwrap(),
        );
        let mut restore =
            Command::new("sleep").arg("600").stdin(open_dir).stdout(lock).spawn().unwrap();
        let looks_like_node = wait_for(STOP_MAX, || !nodes_in(&args.dir, &[args.port]).is_empty());
        nodes.stop();
        restore.kill().unwrap();
        assert_eq!(restore.wait().unwrap().signal(), Some(Signal::KILL.as_raw()));
        assert!(looks_like_node);
    }
}
