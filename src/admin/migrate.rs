//! `nodesync migrate`: makes a cluster follow a Redis or Valkey, and lets it take over.
//!
//! ```text
//! check the source ─▶ REPLICAOF ─▶ catch up ─▶ users and indexes
//! --switch: fence its replicas ─▶ hear its Sentinels ─▶ fence it ─▶ catch up ─▶ REPLICAOF NO ONE
//! ```
//!
//! **The two sides never both accept writes.** A run that fails before `REPLICAOF NO ONE` lifts its
//! fences. Once that command may have been sent, they stay. The tool keeps no state: the link is
//! in the cluster's log and a fence in its server's settings, so a killed run can be repeated.
//!
//! | file | content |
//! |---|---|
//! | `source` | a Redis server: its role, its offset, its replicas and its Sentinels |
//! | `fence` | makes a server refuse writes, and undoes that |
//! | `target` | the cluster: starts the link, waits for an offset, ends the link |

mod fence;
mod source;
mod target;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use nodesync_base::types::Level;
use nodesync_node::config::{ConnectionArgs, seconds_up_to, server_address};

use self::fence::Fences;
use self::source::Server;
use self::target::{LinkState, POLL_INTERVAL, Target};
use super::carry::Carry;
use super::failure::{Failure, named_nodes};
use super::info::Info;
use super::servers::SourceLoginArgs;

/// The source is fenced only once the cluster lags less than this: writers wait for the rest.
const LAG_MAX: Duration = Duration::from_millis(500);

/// The time between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);

/// The exit code if the cluster may have switched, in this run or in an earlier one.
const INCONCLUSIVE: u8 = 3;

/// Set by a signal during the switch.
static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// The command line of `nodesync migrate`.
#[derive(Debug, Args)]
#[command(after_help = "The nodes log in at the source with their --masteruser and --masterauth.

Examples:
  nodesync migrate --node 5000 --from-redis 10.0.0.9:6379 --users --indexes
  nodesync migrate --node 5000 --from-redis 10.0.0.9:6379 --switch")]
pub struct MigrateArgs {
    /// The Redis or Valkey master, under an address that all nodes can reach
    #[arg(long, value_name = "HOST:PORT", value_parser = server_address)]
    from_redis: String,

    #[command(flatten)]
    login: SourceLoginArgs,

    /// Also copy the source's ACL users
    #[arg(long)]
    users: bool,

    /// Also copy the definitions of the source's search indexes
    #[arg(long)]
    indexes: bool,

    /// Make the source refuse writes, wait for its last one, and let the cluster accept writes
    #[arg(long)]
    switch: bool,

    /// The servers that --switch makes refuse writes
    #[arg(long, value_enum, default_value_t = FenceScope::All, requires = "switch")]
    fence: FenceScope,

    /// Give up once the link is down, or writers have waited, for this long
    #[arg(long, value_name = "SECONDS", default_value_t = 15)]
    #[arg(value_parser = seconds_up_to(u32::MAX.into()))]
    timeout: u64,

    #[command(flatten)]
    connection: ConnectionArgs,
}

/// The servers that a switch fences.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum FenceScope {
    /// The source and its replicas, and check that its Sentinels name no other master
    All,
    /// Only the source; writes after a failover are lost
    Source,
    /// No server; stop all writers first, or their writes are lost
    None,
}

/// Runs the command.
pub fn run(args: &MigrateArgs) -> Result<(), Failure> {
    let nodes = named_nodes(&args.connection)?.without_database("all databases are migrated");
    let timeout = Duration::from_secs(args.timeout);
    let target = Target::new(nodes.map_err(Failure::usage)?, timeout);
    let login = args.login.options()?;
    let mut source = Server::connect(&args.from_redis, &login)?;
    source.check().map_err(|failure| failure.with_password_flag("--from-password-file"))?;

    let mut migration = Migration { args, source, target, timeout };
    let link = migration.target.info()?;
    let is_fenced = migration.check_fence(&link)?;
    migration.follow(&link, is_fenced)?;
    migration.catch_up()?;
    // Not earlier: a new cluster gets its level just after its first election.
    warn_of_old_level(&migration.target.info()?);
    migration.carry()?;
    if args.switch {
        return migration.switch();
    }
    eprintln!("the cluster has caught up with {}: add --switch to take over", args.from_redis);
    Ok(())
}

/// One run of the command.
struct Migration<'a> {
    args: &'a MigrateArgs,
    source: Server,
    target: Target,
    timeout: Duration,
}

impl Migration<'_> {
    /// Fails if an earlier run has switched, or if this one could not fence the source. Returns
    /// true if the source is fenced already. `link` is the cluster's INFO.
    fn check_fence(&mut self, link: &Info) -> Result<bool, Failure> {
        let address = &self.args.from_redis;
        let is_following = target::source_address(link).is_some();
        match fence::command_to_lift(&mut self.source) {
            Ok(None) => {}
            Ok(Some(lift)) if is_following => {
                eprintln!("warning: {address} is fenced, and refuses writes until `{lift}`");
                return Ok(true);
            }
            // A cluster that has drained its queues is empty, and would copy finished jobs again.
            Ok(Some(lift)) => {
                let text = format!(
                    "nothing done: {address} is fenced and the cluster follows nothing, as after \
                     a switch. To migrate anew, send {address} `{lift}`"
                );
                return Err(Failure::new(INCONCLUSIVE, text));
            }
            Err(_) if self.args.fence == FenceScope::None => {}
            Err(Failure { code, text, .. }) => {
                let text = format!("{text}\nTo switch, stop the writers and add --fence none.");
                if self.args.switch {
                    return Err(Failure::new(code, text));
                }
                eprintln!("warning: {text}");
            }
        }
        // Without a fence, nothing marks the source of a finished migration.
        if self.args.fence == FenceScope::None && !is_following {
            let text = "nothing done: the cluster follows nothing. Begin without --switch";
            return Err(Failure::new(INCONCLUSIVE, text));
        }
        Ok(false)
    }

    /// Makes the cluster follow the source, unless that would replace data that may be needed.
    fn follow(&mut self, link: &Info, is_fenced: bool) -> Result<(), Failure> {
        let address = &self.args.from_redis;
        // The cluster may hold the last copy of a dead source.
        if let Some(id) = link.field("source_replid").filter(|id| *id != "?")
            && let Some(former) = target::source_address(link).filter(|former| former != address)
            && !self.source.continues(id)?
        {
            return Err(Failure::refused(format!(
                "the cluster holds a copy of {former}, and {address} has another history: to \
                 replace that copy, send REPLICAOF yourself"
            )));
        }
        let target = &mut self.target.connect()?;
        let mut carry = Carry { source: &mut self.source.connection, target };
        carry.unknown_commands()?.iter().for_each(|text| eprintln!("warning: {text}"));
        let has_stopped = link.field("source_link_status") == Some("stopped");
        let is_linked = target::source_address(link).as_ref() == Some(address) && !has_stopped;
        // A lagging node may still show a link that the run which set the fence has ended. In the
        // other cases REPLICAOF is harmless, and proves the right to it before any writer waits.
        if !(is_fenced && is_linked) {
            self.target.follow(address)?;
        }
        if has_stopped {
            let reason = link.field("source_error").unwrap_or_default();
            eprintln!("copying anew, because the link had stopped: {reason}");
        }
        eprintln!("the cluster follows {address}");
        Ok(())
    }

    /// Waits until the cluster is close behind the source, however long a working link needs.
    fn catch_up(&mut self) -> Result<(), Failure> {
        let (mut worked_at, mut shown_at) = (Instant::now(), Instant::now());
        let (mut goal, mut goal_at) = (self.source.position()?, Instant::now());
        loop {
            check_interrupt()?;
            let activity = match self.target.link_state(&goal)? {
                LinkState::Reached => return Ok(()),
                LinkState::Down(reason) if worked_at.elapsed() > self.timeout => {
                    let mut text =
                        format!("{reason}\nThe cluster keeps trying until REPLICAOF NO ONE.");
                    // Redis only resets a connection without TLS.
                    if self.source.login.tls.is_some() {
                        text += " For TLS, every node needs --tls-replication yes.";
                    }
                    return Err(Failure::refused(text));
                }
                LinkState::Down(reason) => reason,
                LinkState::Working(activity) => {
                    worked_at = Instant::now();
                    activity
                }
            };
            if shown_at.elapsed() > PROGRESS_INTERVAL {
                eprintln!("{activity}");
                shown_at = Instant::now();
            }
            if goal_at.elapsed() > LAG_MAX {
                (goal, goal_at) = (self.source.position()?, Instant::now());
            }
            std::thread::sleep(LAG_MAX / 10);
        }
    }

    /// Copies users and indexes if they are wanted, and names all that stays behind.
    fn carry(&mut self) -> Result<(), Failure> {
        let target = &mut self.target.connect()?;
        let mut carry = Carry { source: &mut self.source.connection, target };
        let mut missing = Vec::new();
        if self.args.indexes {
            missing.extend(carry.copy_indexes()?);
        }
        if self.args.users {
            missing.extend(carry.copy_users()?);
        }
        if !missing.is_empty() {
            missing.iter().for_each(|text| eprintln!("not copied: {text}"));
            let text = "the cluster only follows: create these by hand, or drop the flag for them";
            return Err(Failure::refused(text));
        }
        let left = carry.left_behind()?;
        left.iter().for_each(|text| eprintln!("stays behind: {text}"));
        let copies_all = self.args.users && self.args.indexes;
        if !left.is_empty() && !copies_all {
            eprintln!("--users copies users, and --indexes copies indexes");
        }
        Ok(())
    }

    /// Makes the source refuse writes, and the cluster accept them.
    fn switch(&mut self) -> Result<(), Failure> {
        let handled = ctrlc::set_handler(|| IS_INTERRUPTED.store(true, Ordering::Relaxed));
        handled.map_err(|error| Failure::io(format!("cannot handle signals: {error}")))?;
        let mut fences = Fences::default();
        let fenced_at = match self.fence_and_drain(&mut fences) {
            Ok(fenced_at) => fenced_at,
            Err(failure) => {
                fences.lift(&self.source.login).iter().for_each(|line| eprintln!("{line}"));
                return Err(Failure::new(failure.code, format!("not switched: {}", failure.text)));
            }
        };
        let address = &self.args.from_redis;
        self.target.end_link().map_err(|Failure { text, .. }| {
            let next = "The cluster may have switched, so all fences stay: repeat this command.";
            Failure::new(INCONCLUSIVE, format!("{text}\n{next}"))
        })?;
        let pause_ms = fenced_at.elapsed().as_millis();
        eprintln!("switched in {pause_ms} ms: point the clients of {address} at the cluster");
        Ok(())
    }

    /// Stops all writers, and waits for their last write. Returns the time at which they stopped.
    fn fence_and_drain(&mut self, fences: &mut Fences) -> Result<Instant, Failure> {
        if self.args.fence == FenceScope::All {
            self.guard_against_failover(fences).map_err(|failure| {
                let text =
                    format!("{}\n--fence source skips replicas and Sentinels.", failure.text);
                Failure { text, ..failure }
            })?;
        }
        self.catch_up()?;
        let (fenced_at, needs_fence) = (Instant::now(), self.args.fence != FenceScope::None);
        if needs_fence {
            fences.set(&mut self.source)?;
        }
        let last = self.source.position()?;
        while let LinkState::Working(reason) | LinkState::Down(reason) =
            self.target.link_state(&last)?
        {
            check_interrupt()?;
            if fenced_at.elapsed() > self.timeout {
                return Err(Failure::refused(format!("--timeout has passed: {reason}")));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        // A failover or an operator may have come between. A restart breaks the connection.
        let lacks_fence = needs_fence && fence::command_to_lift(&mut self.source)?.is_none();
        if self.source.position()?.id != last.id || lacks_fence {
            return Err(Failure::refused("the source has lost its fence or its role meanwhile"));
        }
        // The keys of a slot that has moved away meanwhile were deleted here too.
        self.source.refuse_shard()?;
        check_interrupt()?;
        Ok(fenced_at)
    }

    /// Makes sure that writers find no other master, now or later. They do not notice this step.
    fn guard_against_failover(&mut self, fences: &mut Fences) -> Result<(), Failure> {
        let id = self.source.position()?.id;
        let mut names = vec![self.source.address.clone()];
        for address in self.source.replicas()? {
            let mut replica = Server::connect(&address, &self.source.login)?;
            // A leader of an earlier release announces its port.
            if replica.info()?.field("nodesync_version").is_some() {
                continue;
            }
            // From this machine, the listed address may lead to an unrelated server.
            replica.master_with(&id)?;
            // This fence takes effect at a promotion, so the promotion must not have come first.
            fences.set(&mut replica)?;
            names.push(replica.master_with(&id)?);
        }
        // A deposed master keeps its role for some seconds, and no longer lists its successor.
        match self.source.masters_of_sentinels()?.iter().find(|master| !names.contains(master)) {
            Some(master) => Err(Failure::refused(format!(
                "a Sentinel names another master: use --from-redis {master}"
            ))),
            None => Ok(()),
        }
    }
}

/// Warns if the cluster with this INFO gives some of the source's writes another result.
fn warn_of_old_level(info: &Info) {
    let level = info.field("feature_level").and_then(|text| text.parse().ok()).map(Level);
    if let Some(level) = level.filter(|level| !level.rules().has_corrected_results) {
        eprintln!(
            "warning: at feature level {level}, stored sorts, geo searches and sums of scores can \
             differ from the source's: check the copy with nodesync compare"
        );
    }
}

fn check_interrupt() -> Result<(), Failure> {
    if IS_INTERRUPTED.load(Ordering::Relaxed) {
        return Err(Failure::refused("interrupted"));
    }
    Ok(())
}
