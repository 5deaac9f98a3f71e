//! The command line of `nodesync bench`: its flags and their checked meaning.

use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;
use nodesync_client::Options;
use nodesync_node::config::{ConnectionArgs, ConnectionInfo, fractional_seconds};

use crate::tools::bench::command::{CommandTemplate, Piece};
use crate::tools::bench::keys::{Distribution, NUMBERS_MAX};
use crate::tools::bench::scan::WireProtocol;

const CLIENTS_MAX: usize = 50_000;
const PIPELINE_MAX: usize = 10_000;
const THREADS_MAX: usize = 64;
const SIZE_MAX: usize = 64 << 20;
/// Largest value that fits into a line of the line protocol.
const LINE_SIZE_MAX: usize = 60 << 10;
/// Most bytes of requests that a connection has in flight.
const BATCH_BYTES_MAX: usize = 256 << 20;
const SECONDS_MAX: f64 = 86_400.0;
const RATE_MAX: f64 = 100e6;

const AFTER_HELP: &str = "\
Closed loop (the default): each client has --pipeline requests in flight, and sends the next ones
when all are answered; latency counts from sending to the reply. Open loop (--rate): each
operation has an intended start, and its latency counts from that start, even if it was sent later.

Only operations that start within the measured time count; throughput is their number divided by the
time until the last of their answers. The warm-up before the measured time does not count.

A command may have these placeholders:
  {key}       a key of the run; the command may name no other key
  {value}     a value of --size bytes
  {count}     the number of the request, from 0
  {random:N}  a random number below N

The keys of a run begin with `bench:` and four characters from --seed. They are deleted afterwards,
unless --keep is given. A temporary cluster uses the password, but no user and no TLS.

Exit codes: 0 done; 1 a node that was not killed answered with an error or lost a connection, or no
request was answered; 2 usage; 74 I/O.";

/// The nodes that clients connect to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum To {
    /// The leader; after an election the new one
    Leader,
    /// All other nodes, evenly; once the leader is killed, the survivors
    Follower,
    /// All nodes, evenly
    All,
}

/// The consistency modes to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum MeasuredModes {
    /// Strong sessions
    Strong,
    /// Eventual sessions
    Eventual,
    /// Strong sessions, then eventual sessions, with the same load
    Both,
    /// Sessions that do not set a mode (so that Redis can be measured, too)
    Default,
}

/// The consistency mode of the sessions of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionMode {
    /// Strong.
    Strong,
    /// Eventual.
    Eventual,
    /// The server's default: the sessions do not set a mode.
    Default,
}

impl SessionMode {
    /// Its name in tables.
    pub fn name(self) -> &'static str {
        match self {
            SessionMode::Strong => "strong",
            SessionMode::Eventual => "eventual",
            SessionMode::Default => "default",
        }
    }
}

/// The flags of `nodesync bench`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
#[command(mut_arg("node", |arg| arg.alias("peers")))]
// The texts name the values; a list of described values would triple the length of the help.
#[command(mut_args = |arg| arg.hide_possible_values(true))]
pub struct BenchArgs {
    /// Measure a temporary cluster of N nodes on this machine, instead of --node
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=9))]
    #[arg(conflicts_with = "node", help_heading = "Temporary cluster")]
    spawn: Option<u8>,

    /// Do not delete the keys afterwards; a run with the same --seed reuses them
    #[arg(long, conflicts_with = "spawn", help_heading = "Load")]
    keep: bool,

    /// Flags for its nodes; repeatable
    #[arg(long, value_name = "FLAGS", conflicts_with = "node", allow_hyphen_values = true)]
    #[arg(help_heading = "Temporary cluster")]
    node_args: Vec<String>,

    /// Its directory [default: the system's temporary directory]
    #[arg(long, conflicts_with = "node", help_heading = "Temporary cluster")]
    dir: Option<PathBuf>,

    /// Kill the leader (SIGKILL) this many seconds into the measured time of each run
    #[arg(long, value_name = "SECONDS", conflicts_with_all = ["node", "requests"])]
    #[arg(help_heading = "Temporary cluster")]
    #[arg(value_parser = fractional_seconds)]
    kill_leader_at: Option<f64>,

    /// Restart the killed leader this many seconds into the measured time [default: after it]
    #[arg(long, value_name = "SECONDS", requires = "kill_leader_at")]
    #[arg(help_heading = "Temporary cluster")]
    #[arg(value_parser = fractional_seconds)]
    return_leader_at: Option<f64>,

    /// Number of clients, each with one connection
    #[arg(long, short, default_value_t = 64, value_name = "N", help_heading = "Load")]
    clients: usize,

    /// Pipeline depth of each client
    #[arg(long, short = 'P', default_value_t = 1, value_name = "N", help_heading = "Load")]
    pipeline: usize,

    /// Send WAIT after each batch of writes, for this many replicas (for Redis)
    #[arg(long, value_name = "REPLICAS", value_parser = clap::value_parser!(u8).range(1..))]
    #[arg(help_heading = "Load")]
    wait: Option<u8>,

    /// Command to measure, such as `HSET {key} {random:10} {value}`
    #[arg(long, default_value = "SET {key} {value}", help_heading = "Load")]
    command: CommandTemplate,

    /// Share of reads, from 0 (all --command) to 1 (all GET)
    #[arg(long, default_value_t = 0.0, help_heading = "Load")]
    ratio: f64,

    /// Size of a value
    #[arg(long, default_value_t = 64, value_name = "BYTES", help_heading = "Load")]
    size: usize,

    /// Number of different keys
    #[arg(long, default_value_t = 100_000, value_name = "N", help_heading = "Load")]
    keys: u64,

    /// Key distribution: `uniform` or `zipfian`
    #[arg(long, value_enum, default_value_t = Distribution::Uniform)]
    #[arg(value_name = "NAME", help_heading = "Load")]
    distribution: Distribution,

    /// Write every key once before the load, by SET or by this command
    #[arg(long, value_name = "COMMAND", num_args = 0..=1)]
    #[arg(default_missing_value = "SET {key} {value}", help_heading = "Load")]
    preload: Option<CommandTemplate>,

    /// Measured time of each run, in seconds
    #[arg(long, default_value_t = 10.0, help_heading = "Measurement")]
    #[arg(value_parser = fractional_seconds)]
    seconds: f64,

    /// End each run after this many operations instead
    #[arg(long, conflicts_with = "seconds", value_name = "N", help_heading = "Measurement")]
    requests: Option<u64>,

    /// Load before the measured time
    #[arg(long, default_value_t = 1.0, value_name = "SECONDS", help_heading = "Measurement")]
    #[arg(value_parser = fractional_seconds)]
    warmup: f64,

    /// Open loop: operations per second of all clients together
    #[arg(long, value_name = "PER_SECOND", help_heading = "Load")]
    rate: Option<f64>,

    /// Send each request in a later turn of the event loop than its client's last reply, as
    /// redis-benchmark does
    #[arg(long, conflicts_with = "rate", help_heading = "Load")]
    one_by_one: bool,

    /// Connect clients to `leader`, `follower` or `all` [default: leader; all with
    /// --kill-leader-at]
    #[arg(long, value_enum, value_name = "ROLE", help_heading = "Load")]
    to: Option<To>,

    /// `strong`, `eventual`, `both` in turn, or `default`, which sets no mode (for Redis)
    #[arg(long, value_enum, default_value_t = MeasuredModes::Both)]
    #[arg(value_name = "MODE", help_heading = "Measurement")]
    consistency: MeasuredModes,

    /// Runs of each mode, in turn; the results are medians
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    #[arg(value_name = "N", help_heading = "Measurement")]
    rounds: u32,

    /// `resp` or `line`
    #[arg(long, value_enum, default_value_t = WireProtocol::Resp, help_heading = "Load")]
    protocol: WireProtocol,

    /// Threads of the load generator
    #[arg(long, default_value_t = 1, value_name = "N", help_heading = "Load")]
    threads: usize,

    /// Seed of the keys, their names, and the mix of reads and writes [default: random]
    #[arg(long, help_heading = "Load")]
    seed: Option<u64>,

    /// Write the results as JSON; `-` is standard output
    #[arg(long, value_name = "FILE", help_heading = "Output")]
    json: Option<PathBuf>,

    /// Write the table as CSV; `-` is standard output
    #[arg(long, value_name = "FILE", help_heading = "Output")]
    csv: Option<PathBuf>,

    /// Write RESULTS.md, latency.svg and throughput.svg into this directory
    #[arg(long, value_name = "DIR", help_heading = "Output")]
    report: Option<PathBuf>,

    #[command(flatten)]
    connection: ConnectionArgs,
}

/// The end of a run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Until {
    /// After this time.
    Time(Duration),
    /// After so many operations.
    Requests(u64),
}

/// The checked meaning of the flags.
#[derive(Clone, Debug)]
pub struct BenchPlan {
    /// Addresses of a live cluster.
    pub peers: Vec<String>,
    /// True to leave the keys of the run in a live cluster.
    pub keep: bool,
    /// Number of nodes of a temporary cluster, if one is to be started.
    pub spawn: Option<usize>,
    /// The flags of its nodes.
    pub node_args: Vec<String>,
    /// Its directory.
    pub dir: PathBuf,
    /// The time to kill the leader, from the beginning of the measured time.
    pub kill_at: Option<Duration>,
    /// The time to start it again.
    pub return_at: Option<Duration>,
    /// Number of clients.
    pub clients: usize,
    /// Requests in flight of each client.
    pub pipeline: usize,
    /// Number of replicas that must have a client's writes before they count as answered.
    pub wait: Option<u8>,
    /// The command to measure.
    pub command: CommandTemplate,
    /// Share of GETs beside it.
    pub ratio: f64,
    /// Bytes of a value.
    pub size: usize,
    /// Number of keys.
    pub keys: u64,
    /// Their distribution.
    pub distribution: Distribution,
    /// The command that writes a key before the load, if all are to be written.
    pub preload: Option<CommandTemplate>,
    /// The end of each run.
    pub until: Until,
    /// Time of load before the measured time.
    pub warmup: Duration,
    /// Operations a second, in an open loop.
    pub rate: Option<f64>,
    /// True if a client waits for a writable socket before each batch.
    pub one_by_one: bool,
    /// The nodes that clients connect to.
    pub to: To,
    /// The modes to measure, in the order of the first round.
    pub modes: Vec<SessionMode>,
    /// Number of runs of each mode.
    pub rounds: u32,
    /// The protocol of the clients.
    pub protocol: WireProtocol,
    /// Threads of the load generator.
    pub threads: usize,
    /// The seed of keys and operations.
    pub seed: u64,
    /// The file for the results as JSON.
    pub json: Option<PathBuf>,
    /// The file for the table as CSV.
    pub csv: Option<PathBuf>,
    /// The directory for the report.
    pub report: Option<PathBuf>,
    /// User, password and TLS.
    pub options: Options,
    /// The database of the keys.
    pub database: u32,
}

impl BenchPlan {
    /// Checks the flags. The error is a sentence for the user.
    pub fn new(args: &BenchArgs) -> Result<BenchPlan, String> {
        check(args)?;
        let seconds = duration("--seconds", args.seconds, 0.1)?;
        let kill_at = kill_at(args, seconds)?;
        let to = to(args)?;
        let ConnectionInfo { addresses, options, database, .. } = connection_info(args)?;
        let random = getrandom::u64().map_err(|error| error.to_string())?;
        let dir = args.dir.clone().unwrap_or_else(std::env::temp_dir);
        let words = args.node_args.iter().flat_map(|flags| flags.split_whitespace());
        Ok(BenchPlan {
            peers: addresses,
            keep: args.keep,
            spawn: args.spawn.map(usize::from),
            node_args: words.map(String::from).collect(),
            dir: dir.join(format!("nodesync-bench-{random:016x}")),
            kill_at,
            return_at: return_at(args, kill_at, seconds)?,
            clients: args.clients,
            pipeline: args.pipeline,
            wait: args.wait,
            command: args.command.clone(),
            ratio: args.ratio,
            size: args.size,
            keys: args.keys,
            distribution: args.distribution,
            preload: args.preload.clone(),
            until: args.requests.map_or(Until::Time(seconds), Until::Requests),
            warmup: duration("--warmup", args.warmup, 0.0)?,
            rate: args.rate,
            one_by_one: args.one_by_one,
            to,
            modes: match args.consistency {
                MeasuredModes::Strong => vec![SessionMode::Strong],
                MeasuredModes::Eventual => vec![SessionMode::Eventual],
                MeasuredModes::Both => vec![SessionMode::Strong, SessionMode::Eventual],
                MeasuredModes::Default => vec![SessionMode::Default],
            },
            rounds: args.rounds,
            protocol: args.protocol,
            threads: args.threads.min(args.clients),
            seed: args.seed.unwrap_or(random >> 40),
            json: args.json.clone(),
            csv: args.csv.clone(),
            report: args.report.clone(),
            options,
            database,
        })
    }

    /// True if there are GETs as well as other commands.
    pub fn is_mixed(&self) -> bool {
        self.ratio > 0.0 && self.ratio < 1.0
    }

    /// True if the load writes keys.
    pub fn writes(&self) -> bool {
        self.ratio < 1.0 && self.command.writes
    }
}

/// The nodes of a live cluster, or none for a temporary one; and the login for the clients.
fn connection_info(args: &BenchArgs) -> Result<ConnectionInfo, String> {
    if args.spawn.is_some() {
        let options = Options { password: args.connection.password()?, ..Options::default() };
        return Ok(ConnectionInfo { addresses: vec![], options, database: 0, is_default: false });
    }
    let info = args.connection.resolve(&[])?.named(", or start a cluster with --spawn 3")?;
    // Clap sees no conflict with a node from the variable.
    if !args.node_args.is_empty() || args.dir.is_some() || args.kill_leader_at.is_some() {
        return Err("--node-args, --dir and --kill-leader-at need --spawn".into());
    }
    Ok(info)
}

/// Checks the ranges of single flags.
fn check(args: &BenchArgs) -> Result<(), String> {
    within("--clients", args.clients, CLIENTS_MAX)?;
    within("--pipeline", args.pipeline, PIPELINE_MAX)?;
    within("--threads", args.threads, THREADS_MAX)?;
    within("--size", args.size, SIZE_MAX)?;
    within("--keys", args.keys, NUMBERS_MAX)?;
    within("--requests", args.requests.unwrap_or(1), u64::MAX)?;
    if args.protocol == WireProtocol::Line && args.size > LINE_SIZE_MAX {
        return Err(format!("--protocol line takes a --size up to {LINE_SIZE_MAX}"));
    }
    if args.protocol == WireProtocol::Line && args.command != CommandTemplate::set() {
        return Err("--command works only by RESP".into());
    }
    let reads = args.ratio > 0.0 || !args.command.writes;
    if args.wait.is_some() && (reads || args.protocol == WireProtocol::Line) {
        return Err("--wait works with writes alone, by RESP".into());
    }
    let values = args.command.count(&Piece::Value).max(1);
    if args.pipeline.saturating_mul(args.size).saturating_mul(values) > BATCH_BYTES_MAX {
        return Err(format!("--pipeline times --size may be {BATCH_BYTES_MAX} at most"));
    }
    if args.preload.as_ref().is_some_and(|command| command.count(&Piece::Key) == 0) {
        return Err("--preload needs a command with {key}".into());
    }
    if !(0.0..=1.0).contains(&args.ratio) {
        return Err("--ratio takes a number from 0 to 1".into());
    }
    if args.rate.is_some_and(|rate| !(0.1..=RATE_MAX).contains(&rate)) {
        return Err(format!("--rate takes a number from 0.1 to {RATE_MAX}"));
    }
    Ok(())
}

/// The time to kill the leader, if it is to be killed.
fn kill_at(args: &BenchArgs, seconds: Duration) -> Result<Option<Duration>, String> {
    let kill_at = args.kill_leader_at.map(|at| duration("--kill-leader-at", at, 0.0));
    let kill_at = kill_at.transpose()?;
    if kill_at.is_some_and(|at| at >= seconds) {
        return Err("--kill-leader-at must lie within --seconds".into());
    }
    if kill_at.is_some() && args.spawn.is_some_and(|nodes| nodes < 3) {
        return Err("--kill-leader-at needs --spawn 3 or more: two nodes cannot lose one".into());
    }
    Ok(kill_at)
}

/// The time to start the killed leader again, if that is to happen under load.
fn return_at(
    args: &BenchArgs,
    kill_at: Option<Duration>,
    seconds: Duration,
) -> Result<Option<Duration>, String> {
    let return_at = args.return_leader_at.map(|at| duration("--return-leader-at", at, 0.0));
    let return_at = return_at.transpose()?;
    if return_at.is_some_and(|at| at >= seconds || Some(at) <= kill_at) {
        return Err("--return-leader-at must lie between --kill-leader-at and --seconds".into());
    }
    Ok(return_at)
}

/// The nodes that clients connect to.
fn to(args: &BenchArgs) -> Result<To, String> {
    let to = args.to.unwrap_or(if args.kill_leader_at.is_some() { To::All } else { To::Leader });
    if to == To::Follower && args.spawn == Some(1) {
        return Err("--to follower needs more than one node".into());
    }
    Ok(to)
}

fn within<T: PartialOrd + From<u8> + std::fmt::Display>(
    flag: &str,
    number: T,
    max: T,
) -> Result<(), String> {
    if number < T::from(1) || number > max {
        return Err(format!("{flag} takes a number from 1 to {max}"));
    }
    Ok(())
}

fn duration(flag: &str, seconds: f64, min: f64) -> Result<Duration, String> {
    if !(min..=SECONDS_MAX).contains(&seconds) {
        return Err(format!("{flag} takes a number from {min} to {SECONDS_MAX}"));
    }
    Ok(Duration::from_secs_f64(seconds))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use clap::Parser;
    use nodesync_protocol::split_words;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: BenchArgs,
    }

    /// The plan of a command line, without its first words.
    pub fn plan(line: &str) -> Result<BenchPlan, String> {
        let words = split_words(&format!("bench {line}")).unwrap();
        let words = words.into_iter().map(|word| String::from_utf8(word).unwrap());
        let line = Line::try_parse_from(words).map_err(|error| error.to_string())?;
        BenchPlan::new(&line.args)
    }

    #[test]
    fn nothing_is_loaded_unasked() {
        for line in ["", "--keys 5", "--requirepass x"] {
            let error = plan(line).unwrap_err();
            assert!(error.contains("--node") && error.contains("--spawn"), "{line}: {error}");
        }
    }

    #[test]
    fn by_default_both_modes_are_measured_at_the_leader() {
        let plan = plan("--node a:1,b:2").unwrap();
        assert_eq!(plan.peers, ["a:1", "b:2"]);
        assert!(!plan.keep);
        assert_eq!((plan.to, plan.until), (To::Leader, Until::Time(Duration::from_secs(10))));
        assert_eq!(plan.modes, [SessionMode::Strong, SessionMode::Eventual]);
        assert!(!plan.is_mixed());
    }

    #[test]
    fn keys_are_set_unless_a_command_says_otherwise() {
        let usual = plan("--spawn 3 --preload --ratio 1").unwrap();
        assert_eq!(usual.command, CommandTemplate::set());
        assert_eq!(usual.preload, Some(CommandTemplate::set()));
        assert!(!usual.writes());
        let hashes = "--spawn 3 --preload='HSET {key} f {value}' --command 'HGET {key} f'";
        let hashes = plan(hashes).unwrap();
        assert_eq!(hashes.preload.as_ref().unwrap().text, "HSET {key} f {value}");
        assert!(hashes.command.name() == "HGET" && !hashes.writes());
        assert_eq!(plan("--spawn 3").unwrap().preload, None);
    }

    #[test]
    fn with_a_killed_leader_clients_connect_to_all_nodes() {
        let killed = plan("--spawn 3 --kill-leader-at 3").unwrap();
        assert_eq!((killed.to, killed.kill_at), (To::All, Some(Duration::from_secs(3))));
        let plan = plan("--spawn 3 --kill-leader-at 3 --to leader --ratio 0.5").unwrap();
        assert!(plan.to == To::Leader && plan.is_mixed());
    }

    #[test]
    fn flags_for_nodes_may_come_together_or_one_by_one() {
        let words = ["bench", "--spawn", "3", "--node-args", "--log-level debug", "--node-args=-h"];
        let plan = BenchPlan::new(&Line::try_parse_from(words).unwrap().args).unwrap();
        assert_eq!(plan.node_args, ["--log-level", "debug", "-h"]);
    }

    #[test]
    fn mistakes_are_named() {
        let cases = [
            ("--clients 0", "--clients takes"),
            ("--pipeline 10001", "--pipeline takes"),
            ("--ratio 1.5", "--ratio takes"),
            ("--ratio nan", "--ratio takes"),
            ("--rate 0", "--rate takes"),
            ("--seconds 0", "--seconds takes"),
            ("--seconds 1 --requests 5", "cannot be used with"),
            ("--requests 0", "--requests takes"),
            ("--kill-leader-at 1", "cannot be used with"),
            ("--spawn 3 --kill-leader-at 10", "within --seconds"),
            ("--spawn 2 --kill-leader-at 1", "cannot lose one"),
            ("--spawn 3 --kill-leader-at 2 --return-leader-at 2", "must lie between"),
            ("--spawn 3 --return-leader-at 2", "--kill-leader-at"),
            ("--wait 1 --ratio 0.5", "writes alone"),
            ("--wait 1 --command 'HGET {key} f'", "writes alone"),
            ("--command 'HSET theirs f v'", "write {key} for the key"),
            ("--command 'HSET {key} f v' --protocol line", "by RESP"),
            ("--command 'MSET {key} {value} {key} {value}' --size 50000000 -P 3", "times --size"),
            ("--preload PING", "command with {key}"),
            ("--spawn 1 --to follower", "more than one node"),
            ("--spawn 3 --node a:1", "cannot be used with"),
            ("--spawn 3 --keep", "cannot be used with"),
            ("--node-args x", "cannot be used with"),
            ("--dir x", "cannot be used with"),
            ("--protocol line --size 100000", "--size up to"),
            ("--pipeline 10000 --size 1000000", "times --size"),
            ("--keys 0", "--keys takes"),
            ("--node nowhere", "HOST:PORT"),
        ];
        for (line, wanted) in cases {
            // Mistakes that have nothing to do with the choice of the cluster need one.
            let chosen = line.contains("--node ") || line.contains("--spawn");
            let line = if chosen { line.into() } else { format!("--node h:1 {line}") };
            let error = plan(&line).expect_err(&line);
            assert!(error.contains(wanted), "{line}: {error}");
        }
    }
}
