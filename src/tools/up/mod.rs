//! `nodesync up`: runs a cluster on this machine until Ctrl-C. `run_cluster.sh` builds the program
//! and calls this command.
//!
//! `obstacles` names what is in the way of a start, `nodes` starts and stops the processes, and
//! `output` shows their logs.

mod nodes;
mod obstacles;
mod output;

use std::ffi::OsString;
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::net::TcpStream;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{env, fs};

use clap::value_parser;
use crossbeam_channel::Receiver;
use nodesync_client::{Connection, Options, Reply};
use nodesync_node::health::Report;
use nodesync_raft::wal::DataDir;

use crate::stdio::print;
use crate::tools::exit::{IO, ToolError, VIOLATION};
use crate::tools::running_nodes::nodes_in;
use crate::tools::shell_word::in_quotes;
use nodes::Nodes;

/// Time between two looks at the nodes.
const POLL: Duration = Duration::from_millis(50);
/// Time between two searches for nodes that were started by hand: a search asks every process.
const SEARCH: Duration = Duration::from_millis(500);
/// Longest time until a node answers, before it is asked again.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// Time after which a cluster that is not ready gets a hint.
const HINT_DELAY: Duration = Duration::from_secs(15);
/// That time, if the flags leave out so many nodes that the cause is nearly certain.
const LEFT_OUT_DELAY: Duration = Duration::from_secs(2);

/// The request for a node's probe of readiness. [`ask`] adds the last line feed.
const PROBE: &str = "GET /readyz HTTP/1.0\r\n\r";

/// The directory of the cluster without `--dir`. `nodesync cluster` looks there first.
pub(super) const DEFAULT_DIR: &str = "nodesync-data";

const ABOUT: &str = "\
Nodes listen on 127.0.0.1, and the one with the highest port leads. Ctrl-C stops every node of \
DIR, also one that was started by hand, but not the cluster of another `nodesync up`.

Exit codes: 0 stopped; 1 a port or a directory is in use, or no node is left; 2 usage; 74 I/O; or \
that of the first node that has failed";

/// The flags of `nodesync up`.
#[derive(Debug, clap::Args)]
#[command(after_help = ABOUT)]
pub struct UpArgs {
    /// Nodes of a group
    #[arg(long, value_name = "N", default_value_t = 3)]
    #[arg(value_parser = value_parser!(u16).range(1..=99))]
    nodes: u16,

    /// Groups, each on the next ports; `nodesync slots move` gives them slots
    #[arg(long, value_name = "G", default_value_t = 1)]
    #[arg(value_parser = value_parser!(u16).range(1..=9))]
    groups: u16,

    /// Port of the first node
    #[arg(long, value_name = "BASE", default_value_t = 5000)]
    #[arg(value_parser = value_parser!(u16).range(1..))]
    port: u16,

    /// Sentinel port of the first node; the others take the next ones
    #[arg(long, value_name = "BASE", value_parser = value_parser!(u16).range(1..))]
    sentinel_port: Option<u16>,

    /// Directory that holds the data directory of each node
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DIR)]
    dir: PathBuf,

    /// Deletes the data of these nodes first
    #[arg(long)]
    clean: bool,

    /// Only names what is in the way of a start
    #[arg(long, hide = true)]
    check: bool,

    /// The name at the beginning of each message
    #[arg(long, hide = true, default_value = "nodesync up")]
    called: String,

    /// Further flags for each node
    #[arg(last = true, value_name = "NODE FLAGS")]
    flags: Vec<OsString>,
}

impl UpArgs {
    /// The ports of a group. The first group has the number 0.
    fn ports_of(&self, group: u16) -> RangeInclusive<u16> {
        let first = self.port + group * self.nodes;
        first..=first + (self.nodes - 1)
    }

    fn ports(&self) -> RangeInclusive<u16> {
        self.port..=*self.ports_of(self.groups - 1).end()
    }

    /// The Sentinel port of the node with this main port.
    fn sentinel_port_of(&self, port: u16) -> Option<u16> {
        self.sentinel_port?.checked_add(port - self.port)
    }

    fn dir_of(&self, port: u16) -> PathBuf {
        self.dir.join(port.to_string())
    }

    /// The ports after which something in the directory is named, ascending.
    fn ports_in_dir(&self) -> Vec<u16> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let mut ports: Vec<u16> =
            entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
        ports.sort_unstable();
        ports
    }

    /// The id of the cluster or group whose data a node has, once that has been founded.
    fn cluster_of(&self, port: u16) -> Option<u64> {
        Some(DataDir::owner(&self.dir_of(port))?.1?.id)
    }

    /// The file that holds the number of groups, if there are several.
    fn groups_file(&self) -> PathBuf {
        self.dir.join(format!("groups-{}", self.port))
    }

    /// Writes a message to standard error.
    fn say(&self, text: &str) {
        for line in text.lines() {
            eprintln!("{}: {line}", self.called);
        }
    }
}

/// Runs the command and returns its exit code.
pub fn run(args: &UpArgs) -> u8 {
    let mut nodes = Nodes::new(args);
    let ended = match obstacles::check(args) {
        Ok(()) if !args.check => prepare(args).and_then(|()| serve(args, &mut nodes)),
        checked => checked,
    };
    let code = ended.map_or_else(
        |(code, text)| {
            args.say(&text);
            code
        },
        |()| 0,
    );
    let stopped = nodes.stop();
    if code == 0 { stopped } else { code }
}

/// Makes the directory of the nodes ready.
fn prepare(args: &UpArgs) -> Result<(), ToolError> {
    let failed =
        |path: &Path, error: io::Error| (VIOLATION, format!("{}: {error}", path.display()));
    // The nodes would report a mistake too, but only after the deletion.
    if args.clean {
        obstacles::check_node_flags(args)?;
    }
    fs::create_dir_all(&args.dir).map_err(|error| failed(&args.dir, error))?;
    for dir in args.ports().filter(|_| args.clean).map(|port| args.dir_of(port)) {
        match fs::remove_dir_all(&dir) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed(&dir, error)),
            _ => {}
        }
    }
    if args.groups > 1 {
        let file = args.groups_file();
        fs::write(&file, format!("{}\n", args.groups)).map_err(|error| failed(&file, error))?;
    }
    Ok(())
}

/// Starts the nodes, and waits for a signal.
fn serve(args: &UpArgs, nodes: &mut Nodes<'_>) -> Result<(), ToolError> {
    let (sender, signals) = crossbeam_channel::bounded(1);
    ctrlc::set_handler(move || _ = sender.try_send(()))
        .map_err(|error| (IO, format!("cannot handle signals: {error}")))?;
    print(format!("Starting {} in {}\n", count_of_nodes(args.ports().len()), args.dir.display()));
    nodes.output.hold();
    for group in 0..args.groups {
        // New groups enter one after the other, so that their numbers follow their ports. A group
        // that has run before may own the key that `is_ready` reads, so it starts at once.
        let is_new = !args.dir_of(*args.ports_of(group).start()).is_dir();
        if is_new && !wait_until_ready(args, group, nodes, &signals)? {
            return Ok(());
        }
        nodes.start(group).map_err(|error| (IO, format!("cannot start a node: {error}")))?;
    }
    if !wait_until_ready(args, args.groups, nodes, &signals)? {
        return Ok(());
    }
    let welcome = welcome(args, nodes);
    nodes.output.release_after(&welcome);
    loop {
        let pause = match nodes.count_running() {
            0 if nodes.release_if_unused() => return Err((VIOLATION, "no node is left".into())),
            0 => SEARCH,
            _ => POLL,
        };
        if signals.recv_timeout(pause).is_ok() {
            return Ok(());
        }
    }
}

/// Waits until the first `groups` groups serve. False after a signal.
fn wait_until_ready(
    args: &UpArgs,
    groups: u16,
    nodes: &mut Nodes<'_>,
    signals: &Receiver<()>,
) -> Result<bool, ToolError> {
    let serves =
        |ports: RangeInclusive<u16>| ports.clone().all(|port| is_ready(port, *ports.end()));
    let (delay, hint) = match obstacles::left_out(args) {
        Some(hint) => (LEFT_OUT_DELAY, hint),
        None => {
            let dir = args.dir.display();
            let hint = format!(
                "If {dir} was made with another --nodes or --port, use those, or --clean\nIf its \
                 data has a password, new nodes need it to join: add -- --requirepass-file FILE"
            );
            (HINT_DELAY, hint)
        }
    };
    let mut hint_at = Some(Instant::now() + delay);
    while !(0..groups).all(|group| serves(args.ports_of(group))) {
        // No error: the nodes may be loading much data, or members may have been changed by hand.
        if hint_at.take_if(|at| *at <= Instant::now()).is_some() {
            // Now the routine lines may tell what the nodes wait for.
            print(nodes.output.release());
            args.say(&format!("not ready yet. {hint}"));
        }
        if nodes.count_running() < usize::from(groups * args.nodes) {
            let text = match &nodes.removed()[..] {
                [] => "a node has failed, see above".into(),
                removed => obstacles::removed_members(args, removed),
            };
            return Err((VIOLATION, text));
        }
        if signals.recv_timeout(POLL).is_ok() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The first thing that a node demands of a client.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Open,
    Password,
    /// The node may demand a password too.
    Tls,
}

impl Access {
    /// The demand in a node's answer to a command without TLS and without a login.
    fn of(answer: &str) -> Access {
        if answer.contains("TLS") {
            Access::Tls
        } else if answer.contains("uthentication") {
            Access::Password
        } else {
            Access::Open
        }
    }

    /// The lines that prepare a shell for the tools.
    fn exports(self) -> &'static str {
        match self {
            Access::Open => "",
            Access::Password => "  export NODESYNC_REQUIREPASS=PASSWORD\n",
            Access::Tls => concat!(
                "  export NODESYNC_TLS_CA_CERT_FILE=FILE\n",
                "  export NODESYNC_TLS_CERT_FILE=FILE NODESYNC_TLS_KEY_FILE=FILE\n",
                "  export NODESYNC_REQUIREPASS=PASSWORD      # only if the nodes have one\n",
            ),
        }
    }

    /// The line about other clients of the node on this port.
    fn clients(self, port: u16) -> String {
        let (scheme, flags) = match self {
            Access::Open => ("http", ""),
            Access::Password => ("http", " --askpass"),
            Access::Tls => ("https", " --tls --cacert FILE --cert FILE --key FILE"),
        };
        let client = format!("Any Redis client works, too: redis-cli -p {port}{flags}");
        // `--http` turns the page off, or moves it. Without a certificate, that cannot be asked.
        let has_page =
            self == Access::Tls || ask(port, PROBE).is_ok_and(|it| it.starts_with("HTTP"));
        if !has_page {
            return client;
        }
        format!("Watch it in a browser: {scheme}://127.0.0.1:{port}/    {client}")
    }
}

/// True if a node follows the highest node of its group, is no learner, and has the latest data.
/// That leader may be one that has joined by hand.
fn is_ready(port: u16, highest: u16) -> bool {
    let Ok(answer) = ask(port, "LEADER") else { return false };
    // Such a node tells its state only to clients with a password or with TLS. Its probe needs no
    // password, but this port may not serve it.
    if Access::of(&answer) != Access::Open {
        return !ask(port, PROBE).is_ok_and(|status| status.starts_with("HTTP/1.1 503"));
    }
    let leader = answer.strip_prefix("LEADER ").and_then(|id| id.parse::<u32>().ok());
    leader.is_some_and(|leader| leader >= u32::from(highest))
        && ask(port, "GET hello").is_ok_and(|answer| !answer.starts_with("FAIL:"))
        && !is_learner(port)
}

/// True if a new member still waits for its vote. It serves clients before that.
fn is_learner(port: u16) -> bool {
    let options = Options { timeout: ANSWER_MAX, ..Options::default() };
    let info = Connection::connect(&format!("127.0.0.1:{port}"), &options)
        .and_then(|mut client| client.call(&["INFO", "server", "raft"]));
    let Ok(Reply::Bulk(info)) = info else { return false };
    Report::parse(&String::from_utf8_lossy(&info)).is_learner()
}

/// Sends a node a line, and returns the first line of its answer.
fn ask(port: u16, line: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(ANSWER_MAX))?;
    stream.write_all(format!("{line}\n").as_bytes())?;
    let answer = BufReader::new(stream).lines().next();
    answer.unwrap_or_else(|| Err(ErrorKind::UnexpectedEof.into()))
}

/// The text for a cluster that is ready: what to try, and the address of the page.
fn welcome(args: &UpArgs, nodes: &Nodes<'_>) -> String {
    let UpArgs { nodes: count, groups, port: base, .. } = args;
    let (leader, last) = (*args.ports_of(0).end(), *args.ports().end());
    let size = count_of_nodes(usize::from(*count));
    let (summary, moves) = match groups {
        1 => (format!("{size} on 127.0.0.1:{base}-{leader}, {leader} leads"), String::new()),
        _ => (
            format!("{groups} groups of {size} on 127.0.0.1:{base}-{last}"),
            format!("\n  nodesync slots move 0-8191 --to 2 --node {base}"),
        ),
    };
    let path = missing_path().map(|dir| format!("  PATH=\"{}:$PATH\"\n", dir.display()));
    let (path, process) = (path.unwrap_or_default(), nodes.process(usize::from(count - 1)));
    // Without the flag, the hint would kill the leader of another cluster.
    let dir_flag = if args.dir == Path::new(DEFAULT_DIR) {
        String::new()
    } else {
        let dir = std::path::absolute(&args.dir).unwrap_or_else(|_| args.dir.clone());
        format!(" --dir {}", in_quotes(&dir.to_string_lossy()))
    };
    // Beside another cluster in the same directory, `leader` would be ambiguous.
    let running = nodes_in(&args.dir, &args.ports_in_dir());
    let is_alone = running.iter().all(|(port, _)| args.ports().contains(port));
    let victim = if is_alone { "leader".into() } else { leader.to_string() };
    // Fewer than three nodes have no majority without their leader.
    let failover = match count {
        ..3 => String::new(),
        _ => format!(
            "
  nodesync cluster kill {victim}{dir_flag}      # process {process}; the others go on
  nodesync cli --node {base} get hello"
        ),
    };
    let access = ask(*base, "LEADER").map_or(Access::Open, |answer| Access::of(&answer));
    let (exports, clients) = (access.exports(), access.clients(*base));
    format!(
        "Ready: {summary}. Try in another terminal:

{path}{exports}  nodesync cli --node {base} set hello world{moves}
  nodesync cli --node {leader} get hello{failover}

{clients}

Ctrl-C stops this cluster; its data stays in {}. The logs of its nodes follow.
",
        args.dir.display()
    )
}

fn count_of_nodes(count: usize) -> String {
    format!("{count} node{}", if count == 1 { "" } else { "s" })
}

/// The directory of this program, unless a shell finds this program by the name `nodesync`.
fn missing_path() -> Option<PathBuf> {
    let program = env::current_exe().ok()?;
    let path = env::var_os("PATH").unwrap_or_default();
    let found = env::split_paths(&path).find_map(|dir| dir.join("nodesync").canonicalize().ok());
    program.parent().filter(|_| found.as_ref() != Some(&program)).map(Path::to_owned)
}
