//! `nodesync verify`: clients, faults and a verdict on real processes, in the manner of Jepsen.
//!
//! With `--spawn N` it starts a temporary cluster of this program on this machine and injects
//! faults (`nemesis`); with `--node` it puts a live cluster under load without faults, and removes
//! its keys afterwards. In both cases concurrent clients talk to all nodes (`workload`), the
//! history records every operation with its real-time order (`history`), and `judge` decides
//! whether the consistency that the product promises explains all results. Strong clients also
//! move money and items in transactions over several keys (`bank`). One further client at each node
//! keeps many requests of all kinds in flight (`pipeliner`).
//!
//! With `--groups` the temporary cluster has several groups, and moves of slots are among its
//! faults (`groups`). Links between groups have no proxies of their own. Further flags add
//! checks of `search`, `eviction`, the `archive` and the nodes' `resources` (`features`).
//!
//! The simulator (`nodesync sim`) covers far more schedules and can repeat each; this command
//! covers real sockets, files, processes and the kernel. A pass proves that this run was correct,
//! no more.
//!
//! The steps of a run: start the nodes and wait until all serve; load and faults for `--seconds`;
//! heal; wait until all nodes serve; read every key at every node; judge; stop the nodes; report.
//! The first signal ends the load early, the second one the whole command.
//!
//! Left out: machines that lose power (the simulator does that), clocks that jump, full disks.

mod archive;
mod bank;
mod cluster;
mod ending;
mod eviction;
mod features;
mod groups;
mod history;
mod judge;
mod nemesis;
mod pipeliner;
mod proxy;
mod requests;
mod resources;
mod rover;
mod search;
mod verdict;
mod workload;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nodesync_base::rng::{Rng, mix};
use nodesync_client::Options;
use nodesync_node::config::{ConnectionArgs, seconds_up_to};
use nodesync_sim::linearizability::{Action, Seen};
use nodesync_sim::name_of;

use crate::tools::exit::{INCONCLUSIVE, IO, ToolError, USAGE, VIOLATION};
use crate::tools::paint;
use crate::tools::status::ping;
use crate::tools::watch::Watch;
use bank::Teller;
use cluster::Cluster;
use features::{FeatureArgs, Features};
use history::{History, StrongRecord};
use judge::{Ends, Judgement};
use nemesis::{Backup, EndCause, FaultKind, Nemesis};
use pipeliner::Pipeliners;
use verdict::VerdictPage;
use workload::Board;

/// The default of `--clients`.
const CLIENTS_PER_NODE: usize = 4;
const CLIENTS_MAX: usize = 1000;
/// Longer than `--request-timeout` of a live node, 10 s by default, so that its refusal arrives.
const LIVE_TIMEOUT: Duration = Duration::from_secs(12);
const SPAWNED_TIMEOUT: Duration = Duration::from_millis(3000);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest time for an orderly stop.
const STOP_LIMIT: Duration = Duration::from_secs(30);

/// The flags of `nodesync verify`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
A running cluster (--node) gets load at the named nodes, but no faults. A temporary one (--spawn)
uses the password, but no user and no TLS.

Exit codes: 0 proven, 1 violation, 2 usage, 3 inconclusive, 74 I/O")]
#[command(mut_arg("node", |arg| arg.alias("peers")))]
pub struct VerifyArgs {
    /// Start a temporary cluster of this many nodes on this machine, and inject faults
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=9))]
    #[arg(conflicts_with = "node")]
    spawn: Option<u8>,

    /// Number of groups, each of --spawn nodes; slots move between them
    #[arg(long, default_value_t = 1, conflicts_with = "node")]
    #[arg(value_name = "N", value_parser = clap::value_parser!(u8).range(1..=4))]
    groups: u8,

    #[command(flatten)]
    features: FeatureArgs,

    /// Seconds of load
    #[arg(long, default_value_t = 30, value_parser = seconds_up_to(86_400))]
    seconds: u64,

    /// Number of clients; one in four is an eventual session [default: 4 for each node]
    #[arg(long)]
    clients: Option<usize>,

    /// Kinds of faults [default: all that a cluster of this size must survive]
    #[arg(long, value_delimiter = ',', value_enum, conflicts_with = "node")]
    faults: Vec<FaultKind>,

    /// Seed of the faults and of the clients' choices [default: random]
    #[arg(long)]
    seed: Option<u64>,

    /// Directory for the temporary cluster [default: the system's for temporary files]
    #[arg(long, conflicts_with = "node")]
    dir: Option<PathBuf>,

    /// Keep logs and data after a pass, too
    #[arg(long, conflicts_with = "node")]
    keep: bool,

    #[command(flatten)]
    connection: ConnectionArgs,
}

/// The checked meaning of the flags.
#[derive(Debug)]
struct VerifyPlan {
    time: Duration,
    clients: usize,
    faults: Vec<FaultKind>,
    seed: u64,
    /// The nodes of a running cluster; none for a temporary one.
    addresses: Vec<String>,
    /// User, password and TLS.
    options: Options,
    /// A unique name for this run, on disk and in keys.
    name: String,
    /// The command that repeats this run.
    again: String,
}

impl VerifyPlan {
    fn new(args: &VerifyArgs) -> Result<VerifyPlan, String> {
        let (addresses, options) = nodes_and_login(args)?;
        let nodes = args.spawn.map_or(addresses.len(), usize::from);
        let groups = usize::from(args.groups);
        let clients = args.clients.unwrap_or(CLIENTS_PER_NODE * nodes * groups);
        if !(1..=CLIENTS_MAX).contains(&clients) {
            return Err(format!("--clients takes a number from 1 to {CLIENTS_MAX}"));
        }
        let mut faults = args.faults.clone();
        if let Some(fault) = faults.iter().find(|fault| !fault.fits(nodes)) {
            return Err(format!("--faults {} needs more nodes than {nodes}", name_of(*fault)));
        }
        if let Some(fault) = faults.iter().find(|fault| !fault.fits_groups(groups)) {
            return Err(format!("--faults {} does not go with --groups {groups}", name_of(*fault)));
        }
        if faults.contains(&FaultKind::None) && faults.len() > 1 {
            return Err("--faults none stands alone".into());
        }
        let mut again = "nodesync verify".to_string();
        match args.spawn {
            Some(nodes) if groups > 1 => again += &format!(" --spawn {nodes} --groups {groups}"),
            Some(nodes) => again += &format!(" --spawn {nodes}"),
            None => again += &format!(" --node {}", addresses.join(",")),
        }
        for flag in args.features.given() {
            again += &format!(" {flag}");
        }
        let random = getrandom::u64().map_err(|error| error.to_string())?;
        let seed = args.seed.unwrap_or(random >> 40);
        again += &format!(" --seconds {} --clients {clients} --seed {seed}", args.seconds);
        if !faults.is_empty() {
            let names: Vec<_> = faults.iter().map(|fault| name_of(*fault)).collect();
            again += &format!(" --faults {}", names.join(","));
        } else if args.spawn.is_some() {
            faults = FaultKind::fitting(nodes, groups);
        }
        faults.retain(|fault| *fault != FaultKind::None);
        Ok(VerifyPlan {
            time: Duration::from_secs(args.seconds),
            clients,
            faults,
            seed,
            addresses,
            options,
            name: format!("nodesync-verify-{random:016x}"),
            again,
        })
    }

    fn board(&self, addresses: Vec<String>, timeout: Duration) -> Board {
        let options = Options { connect_timeout: CONNECT_TIMEOUT, timeout, ..self.options.clone() };
        let prefix = format!("{}:", self.name);
        Board::new(addresses, prefix, options, self.clients, self.time)
    }
}

/// The addresses of a running cluster, and the login for the clients.
fn nodes_and_login(args: &VerifyArgs) -> Result<(Vec<String>, Options), String> {
    if args.spawn.is_some() {
        let password = args.connection.password()?;
        return Ok((Vec::new(), Options { password, ..Options::default() }));
    }
    let info = args.connection.resolve(&[])?.named(", or start a cluster with --spawn 3")?;
    // Clap sees no conflict with a node from the variable.
    if args.groups > 1 || !args.faults.is_empty() || args.dir.is_some() || args.keep {
        return Err("--groups, --faults, --dir and --keep need --spawn".into());
    }
    if let Some(flag) = args.features.given().next() {
        return Err(format!("{flag} needs --spawn"));
    }
    let info = info.without_database("verify uses database 0")?;
    Ok((info.addresses, info.options))
}

fn io(subject: &str) -> impl Fn(std::io::Error) -> ToolError {
    move |error| (IO, format!("{subject}: {error}"))
}

/// Runs the tool. Returns the exit code of the process.
pub fn run(args: &VerifyArgs) -> Result<u8, ToolError> {
    let plan = VerifyPlan::new(args).map_err(|error| (USAGE, error))?;
    let watch = Watch::new().map_err(|error| (IO, format!("cannot handle signals: {error}")))?;
    let verdict = match args.spawn {
        Some(_) => spawned(args, &plan, watch)?,
        None => live(&plan, watch)?,
    };
    print!("{}", paint::verdicts(&verdict.to_string()));
    Ok(verdict.exit_code())
}

/// Verifies a live cluster.
fn live(plan: &VerifyPlan, mut watch: Watch) -> Result<VerdictPage, ToolError> {
    let mut board = plan.board(plan.addresses.clone(), LIVE_TIMEOUT);
    for address in &board.addresses {
        ping(address, &board.options)
            .map_err(|error| (IO, format!("cannot talk to {address}: {error}")))?;
    }
    ending::within(&watch, STOP_LIMIT, || ending::all_well(&board))
        .map_err(|error| (INCONCLUSIVE, format!("the cluster is not healthy: {error}")))?;
    board.groups = groups::count(&board).map_err(|error| (IO, error))?;
    board.has_transactions = groups::have_transactions(&board).map_err(|error| (IO, error))?;
    let pipeliners = &Pipeliners::new(&board);
    let (verdict, keys) = VerifyRun { plan, board: &board, pipeliners }.run(
        &mut watch,
        None,
        &mut Features::default(),
    )?;
    let keys: BTreeSet<&str> = keys.iter().map(String::as_str).collect();
    let delete = || ending::delete(&board, &keys, pipeliners.keys());
    if let Err(error) = ending::within(&watch, STOP_LIMIT, delete) {
        eprintln!("nodesync verify: keys {}* were not deleted: {error}", board.prefix);
    }
    Ok(verdict)
}

/// Verifies a temporary cluster.
fn spawned(
    args: &VerifyArgs,
    plan: &VerifyPlan,
    mut watch: Watch,
) -> Result<VerdictPage, ToolError> {
    let dir = args.dir.clone().unwrap_or_else(std::env::temp_dir).join(&plan.name);
    let nodes = args.spawn.map_or(0, usize::from);
    let kept = dir.display().to_string();
    let (groups, password) = (usize::from(args.groups), plan.options.password.as_deref());
    let mut cluster = Cluster::new(nodes, groups, dir, password).map_err(io(&kept))?;
    args.features.configure(&mut cluster, plan.time).map_err(io(&kept))?;
    cluster.start_all().map_err(io("cannot start a node"))?;
    let addresses = cluster.nodes.iter().map(|node| format!("127.0.0.1:{}", node.port)).collect();
    let mut board = plan.board(addresses, SPAWNED_TIMEOUT);
    board.draws_timeouts = true;
    board.groups = groups;
    let rng = Rng::new(mix(plan.seed));
    let mut features = Features::new(args.features, &board, &cluster, plan.time, rng);
    ending::within(&watch, ending::RECOVERY, || ending::all_well(&board))
        .and_then(|()| groups::spread(&board, &watch))
        .and_then(|()| features.prepare(&board, &watch))
        .map_err(|error| (VIOLATION, format!("no working cluster: {error}; logs: {kept}")))?;
    let run = VerifyRun { plan, board: &board, pipeliners: &Pipeliners::new(&board) };
    let (mut verdict, _) = run.run(&mut watch, Some(&mut cluster), &mut features)?;
    features.judge(&board, &watch, &mut verdict);
    if watch.must_abort() {
        return Err((INCONCLUSIVE, "stopped before a verdict".into()));
    }
    let complaints = cluster.stop(STOP_LIMIT).map_err(io("stopping the nodes"))?;
    if verdict.judgement.violations.is_empty() {
        verdict.judgement.violations = complaints;
    }
    if verdict.exit_code() == 0 && !args.keep {
        cluster.remove().map_err(io(&kept))?;
    } else {
        verdict.kept = Some(kept);
    }
    Ok(verdict)
}

/// The steps that both kinds of cluster share: load, final reads, judgement.
struct VerifyRun<'a> {
    plan: &'a VerifyPlan,
    board: &'a Board,
    pipeliners: &'a Pipeliners<'a>,
}

impl VerifyRun<'_> {
    /// Runs all steps. Returns the verdict and the keys that were written.
    fn run(
        &self,
        watch: &mut Watch,
        cluster: Option<&mut Cluster>,
        features: &mut Features<'_>,
    ) -> Result<(VerdictPage, BTreeSet<String>), ToolError> {
        let VerifyRun { plan, board, pipeliners } = self;
        let before = ending::within(watch, ending::RECOVERY, || ending::boots(board))
            .map_err(|error| (IO, error))?;
        watch.begin(plan.time);
        let (mut history, struck, end) = self.load(watch, cluster, features);
        let time = watch.elapsed();
        let mut violations = std::mem::take(&mut *board.findings.lock());
        let cut_short = match end {
            Ok(()) => None,
            Err(EndCause::Asked) => Some("asked to stop"),
            Err(EndCause::Finding) => Some("a client saw a result that breaks a promise"),
            Err(EndCause::Violation(text)) => {
                violations.push(text);
                Some("a node broke a promise")
            }
            Err(EndCause::Io(error)) => return Err((IO, error.to_string())),
        };
        watch.print(
            "the load is over; waiting until all nodes serve, then reading every key at each",
        );
        let ends = self.read_all(watch, &mut history, &mut violations);
        if watch.must_abort() {
            return Err((INCONCLUSIVE, "stopped before a verdict".into()));
        }
        let after = ending::boots(board);
        watch.print("judging");
        // A process that ends may lose eventual writes of its last second; the same boot numbers
        // before and after prove that none ended.
        let lossless = after.is_ok_and(|after| after == before);
        let mut names = board.addresses.clone();
        names.extend(board.addresses.iter().map(|address| format!("{address} (strong)")));
        let mut judgement = judge::judge(&history, &ends, lossless, &names);
        violations.append(&mut judgement.violations);
        let transactions = self.judge_bank(watch).unwrap_or_else(|violation| {
            violations.push(violation);
            0
        });
        violations.extend(pipeliners.judge(watch).err());
        let pipelined = history.pipelined;
        let judgement = Judgement { violations, transactions, pipelined, ..judgement };
        let strong = history.records.into_iter().map(|record| record.key);
        let keys = strong.chain(history.eventual.into_iter().map(|record| record.key)).collect();
        let gap = board.gap.lock();
        let verdict = VerdictPage {
            nodes: board.addresses.len(),
            clients: plan.clients,
            time,
            seed: plan.seed,
            fates: history.fates,
            gap: gap.longest,
            gap_since: gap.since,
            struck,
            judgement,
            cold_reads: None,
            evidence: Vec::new(),
            usage: None,
            lacks_samples: false,
            cut_short,
            again: plan.again.clone(),
            kept: None,
        };
        Ok((verdict, keys))
    }

    /// Reads all books of the bank, and judges them. Returns the number of their transactions.
    fn judge_bank(&self, watch: &Watch) -> Result<usize, String> {
        let (board, books) = (self.board, self.board.bank.lock().books());
        for (book, node) in books.into_iter().zip((0..board.addresses.len()).cycle()) {
            let finding = ending::within(watch, ending::RECOVERY, || {
                let connection = &mut ending::connect(board, node).map_err(|it| it.to_string())?;
                Teller { bank: &board.bank, tickets: &board.tickets, connection }.close(book)
            })?;
            finding.map_or(Ok(()), Err)?;
        }
        board
            .bank
            .lock()
            .judge()
            .map_err(|(promise, how)| format!("not true that {promise}: {how}"))
    }

    /// Runs the clients and, on a temporary cluster, the nemesis.
    fn load(
        &self,
        watch: &Watch,
        cluster: Option<&mut Cluster>,
        features: &mut Features<'_>,
    ) -> Load {
        let VerifyRun { plan, board, pipeliners } = self;
        let mut rng = Rng::new(plan.seed);
        let strikes = rng.fork();
        std::thread::scope(|scope| {
            // Stops the clients also when this thread panics; the scope waits for them.
            let stop = StopOnDrop(&board.stop);
            board.gap.lock().restart();
            let clients: Vec<_> = (0..plan.clients)
                .map(|client| (client, rng.fork()))
                .map(|(client, rng)| scope.spawn(move || workload::run(board, client, rng)))
                .collect();
            features.spawn(board, scope);
            let mut senders = Vec::new();
            for node in 0..board.addresses.len() {
                let rng = rng.fork();
                scope.spawn(move || pipeliners.listen(node));
                senders.push(scope.spawn(move || pipeliners.send(node, rng)));
            }
            let (struck, backups, end) = match cluster {
                Some(cluster) => {
                    let kinds = plan.faults.clone();
                    let mut nemesis =
                        Nemesis::new(cluster, board, watch, strikes, kinds, plan.time);
                    let end = nemesis.run();
                    (Some(nemesis.struck), nemesis.backups, end)
                }
                None => (None, Vec::new(), self.wait(watch)),
            };
            drop(stop);
            board.gap.lock().note();
            let mut history = History::default();
            for client in clients {
                let part = client.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
                history.add(part);
            }
            for sender in senders {
                history.pipelined +=
                    sender.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            }
            let found = self.reads_of(&backups, &history);
            history.records.extend(found);
            for Backup { values, .. } in &backups {
                let audit = board.bank.lock().audit_copy(|key| values.get(key.as_bytes()).cloned());
                let finding = audit.map_err(|how| format!("a backup has half a transfer: {how}"));
                board.findings.lock().extend(finding.err());
            }
            (history, struck, end)
        })
    }

    /// Each backup as reads of all keys, made while it was taken: what it holds must fit into the
    /// history. Keys with a TTL and collections are left out.
    fn reads_of(&self, backups: &[Backup], history: &History) -> Vec<StrongRecord> {
        let read = |backup: &Backup, key: &str| {
            let value = |name: String| backup.values.get(name.as_bytes()).cloned();
            let values: Vec<_> =
                requests::names(self.board.full(key)).into_iter().map(value).collect();
            // Half of a transaction is a value that nobody has written.
            let is_whole = values.iter().all(|value| *value == values[0]);
            let value = if is_whole { values[0].clone() } else { Some(b"two values".to_vec()) };
            StrongRecord {
                client: self.board.clients,
                node: 0,
                key: key.into(),
                action: Action::Get,
                invoked: backup.tickets[0],
                returned: Some(backup.tickets[1]),
                seen: Some(value.map_or(Seen::Nil, Seen::Value)),
            }
        };
        let mut keys = history.strong_keys();
        keys.retain(|key| !workload::may_expire(key) && !requests::is_collection(key));
        backups.iter().flat_map(|backup| keys.iter().map(move |key| read(backup, key))).collect()
    }

    /// Waits while the clients of a live cluster work.
    fn wait(&self, watch: &Watch) -> Result<(), EndCause> {
        while watch.elapsed() < self.plan.time {
            watch.show(self.board.requests(), "");
            if watch.must_stop() {
                return Err(EndCause::Asked);
            }
            if self.board.has_findings() {
                return Err(EndCause::Finding);
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// Waits until all nodes serve again, and reads every key at each of them.
    fn read_all(&self, watch: &Watch, history: &mut History, violations: &mut Vec<String>) -> Ends {
        let board = self.board;
        let limit = ending::RECOVERY;
        if let Err(error) = ending::within(watch, limit, || ending::all_well(board)) {
            violations.push(format!("not recovered {} s after healing: {error}", limit.as_secs()));
            return Ends::new();
        }
        let keys: Vec<String> = history.strong_keys().into_iter().map(String::from).collect();
        let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        for node in 0..board.addresses.len() {
            match ending::within(watch, limit, || ending::read_strong(board, node, &keys)) {
                Ok(records) => history.records.extend(records),
                Err(error) => violations.push(format!("not recovered: {error}")),
            }
        }
        let keys = history.eventual.iter().map(|record| record.key.as_str()).collect();
        ending::read_ends(board, watch, &keys).unwrap_or_else(|error| {
            violations.push(format!("not recovered: {error}"));
            Ends::new()
        })
    }
}

/// The history of the clients, the faults that struck, and the cause of the end.
type Load = (History, Option<BTreeMap<FaultKind, u64>>, Result<(), EndCause>);

struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
