//! `nodesync migrate`: makes a cluster follow a Redis or Valkey, and lets it take over. It
//! can keep that server as a replica, and switch back to it.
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
//! | `members` | a connection to each of its nodes |
//! | `wait` | the waits for a replica, and the pause of the writers |
//! | `comparison` | compares both sides, for the most part before that pause |
//! | `back` | `--keep-replica` and `--switch-back` |

mod back;
mod comparison;
mod fence;
mod members;
mod source;
mod target;
mod wait;

use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use nodesync_base::types::Level;
use nodesync_node::config::{ConnectionArgs, seconds_up_to, server_address};
use nodesync_protocol::psync::Position;

use self::back::WayBack;
use self::comparison::LiveComparison;
use self::fence::Fences;
use self::members::Members;
use self::source::{Server, master_of};
use self::target::Target;
use self::wait::{LinkState, Pause, Replication, check_interrupt};
use super::carry::Carry;
use super::compare::Scope;
use super::failure::{Failure, named_nodes};
use super::info::Info;
use super::servers::SourceLoginArgs;

/// The nodes get the source's login at most this often. Their leader tries it within that time.
const LOGIN_INTERVAL: Duration = Duration::from_secs(3);

/// The exit code if the cluster may have switched, in this run or in an earlier one.
const INCONCLUSIVE: u8 = 3;

/// The command line of `nodesync migrate`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  nodesync migrate --node 5000 --from-redis 10.0.0.9:6379 --users --indexes
  nodesync migrate --node 5000 --from-redis 10.0.0.9:6379 --switch --keep-replica
  nodesync migrate --node 5000 --from-redis 10.0.0.9:6379 --switch-back")]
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

    /// If both hold equal data at the switch, make the source a replica of the cluster
    #[arg(long, requires = "switch")]
    keep_replica: bool,

    /// Make the cluster refuse writes, compare it with that replica, and promote the replica
    #[arg(long, conflicts_with_all = ["switch", "users", "indexes"])]
    switch_back: bool,

    /// The address at which that replica reaches the node of --node [default: the node's own]
    #[arg(long, value_name = "HOST:PORT", value_parser = server_address)]
    node_address: Option<String>,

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
    let mut target = Target::new(nodes.map_err(Failure::usage)?, timeout);
    let login = args.login.options()?;
    let with_flag = |failure: Failure| failure.with_password_flag("--from-password-file");
    let mut source = Server::connect(&args.from_redis, &login).map_err(|mut failure| {
        // A server that replies with an error, or refuses the login, is not gone.
        if args.switch_back && failure.code == 74 && failure.denial.is_none() {
            failure.text += "\nIf it is gone, start a Redis, send it REPLICAOF with a node's \
                             address, and repeat this command.";
        }
        with_flag(failure)
    })?;
    // An earlier run with `--keep-replica` may have switched already.
    let is_replica = master_of(&source.redis_info()?).is_some();
    if args.switch_back || is_replica {
        let link = target.info()?;
        match WayBack::new(&mut source, &target.nodes, args.node_address.as_deref()) {
            back if args.switch_back => return back?.switch(&mut target, &link, timeout),
            back if args.keep_replica => return back?.follow(timeout),
            Ok(_) => {
                let text = format!(
                    "nothing done: {} follows the cluster, as after a switch. --switch-back \
                     makes it the master again",
                    args.from_redis
                );
                return Err(Failure::new(INCONCLUSIVE, text));
            }
            // It follows another server, which the check names.
            Err(_) => {}
        }
    }
    source.check().map_err(with_flag)?;

    let (login_given_at, login_refusal) = (None, None);
    let mut migration = Migration { args, source, target, timeout, login_given_at, login_refusal };
    let link = migration.target.info()?;
    let is_fenced = migration.check_fence(&link)?;
    migration.follow(&link, is_fenced)?;
    wait::catch_up(&mut migration, timeout)?;
    // Not earlier: a new cluster gets its level just after its first election.
    warn_of_old_level(&migration.target.info()?);
    migration.carry()?;
    if args.switch {
        return migration.switch();
    }
    if migration.target.lacks_feed() {
        eprintln!("for --keep-replica, restart the nodes with --feed-memory");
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
    /// The time at which the nodes have got the tool's login at the source.
    login_given_at: Option<Instant>,
    /// The reason why the link is still down. It may be older than that login.
    login_refusal: Option<String>,
}

impl Replication for Migration<'_> {
    type Goal = Position;

    fn goal(&mut self) -> Result<Position, Failure> {
        self.source.position()
    }

    fn state(&mut self, goal: &mut Position) -> Result<LinkState, Failure> {
        let state = self.target.link_state(goal)?;
        match state {
            // Nodes hide their `masterauth`, so only a refusal shows that they lack a working one.
            LinkState::Down(reason)
                if reason.contains("masterauth") && self.source.login.password.is_some() =>
            {
                if self.login_given_at.is_none_or(|at| at.elapsed() > LOGIN_INTERVAL) {
                    self.give_login()?;
                }
                self.login_refusal = Some(reason);
                Ok(LinkState::Down("the leader has not logged in at the source yet".into()))
            }
            state => {
                self.login_refusal = None;
                Ok(state)
            }
        }
    }

    fn advice(&self) -> String {
        let mut text = self.login_refusal.as_ref().map_or(String::new(), |it| format!("{it}\n"));
        text += "The cluster keeps trying until REPLICAOF NO ONE.";
        // Redis only resets a connection without TLS.
        if self.source.login.tls.is_some() {
            text += " For TLS, every node needs --tls-replication yes.";
        }
        text
    }
}

impl Migration<'_> {
    /// Fails if an earlier run has switched, or if this one could not fence the source. Returns
    /// true if the source is fenced already. `link` is the cluster's INFO.
    fn check_fence(&mut self, link: &Info) -> Result<bool, Failure> {
        let address = &self.args.from_redis;
        if link.field("source_link_status") == Some("fenced") {
            return Err(Failure::refused(
                "the cluster is fenced, as after a switch back. To migrate anew, send it \
                 REPLICAOF NO ONE, FLUSHALL and FUNCTION FLUSH",
            ));
        }
        let is_following = target::source_address(link).is_some();
        match fence::command_to_lift(&mut self.source) {
            Ok(None) => {}
            Ok(Some(lift)) if is_following => {
                eprintln!("warning: {address} is fenced, and refuses writes until `{lift}`");
                return Ok(true);
            }
            Ok(Some(_)) if self.args.keep_replica => {
                let command = self.way_back()?.command_to_follow();
                let text = format!(
                    "nothing done: {address} is fenced and the cluster follows nothing, as after \
                     a switch. To make it a replica, send it `{command}`, which replaces its data"
                );
                return Err(Failure::new(INCONCLUSIVE, text));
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
            self.target.follow(address).map_err(|mut failure| {
                // A restart lifts the fence by which this tool knows a finished switch.
                if failure.text.contains("holds data") {
                    failure.text += &format!(
                        "\nIf you have switched before, keep that data: it is newer than that of \
                         {address}, which REPLICAOF can make a replica of a node."
                    );
                }
                failure
            })?;
        }
        if has_stopped {
            let reason = link.field("source_error").unwrap_or_default();
            eprintln!("copying anew, because the link had stopped: {reason}");
        }
        eprintln!("the cluster follows {address}");
        Ok(())
    }

    /// Gives each node the tool's login at the source, because any of them may come to lead.
    fn give_login(&mut self) -> Result<(), Failure> {
        let Members { reached, unreached } = Members::connect(&self.target.nodes)?;
        for mut member in reached {
            member.server.set_master_login(&self.source.login)?;
        }
        if self.login_given_at.replace(Instant::now()).is_none() {
            eprintln!("gave the nodes the source's login: repeat this command if one restarts");
            unreached
                .iter()
                .for_each(|it| eprintln!("warning: {it} does not answer, and lacks it"));
        }
        Ok(())
    }

    fn way_back(&mut self) -> Result<WayBack<'_>, Failure> {
        WayBack::new(&mut self.source, &self.target.nodes, self.args.node_address.as_deref())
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
        carry.left_behind()?.iter().for_each(|text| eprintln!("stays behind: {text}"));
        if carry.can_copy_users()? {
            eprintln!("--users copies users");
        }
        if carry.can_copy_indexes()? {
            eprintln!("--indexes copies indexes");
        }
        Ok(())
    }

    /// Makes the source refuse writes, and the cluster accept them.
    fn switch(&mut self) -> Result<(), Failure> {
        if self.args.keep_replica {
            self.way_back()?.check()?;
        }
        wait::catch_signals()?;
        let mut fences = Fences::default();
        let pause = match self.fence_and_drain(&mut fences) {
            Ok(pause) => pause,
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
        eprintln!(
            "switched in {} ms: point the clients of {address} at the cluster",
            pause.millis()
        );
        if !self.args.keep_replica {
            return Ok(());
        }
        let timeout = self.timeout;
        self.way_back().and_then(|mut back| back.follow(timeout)).map_err(
            |Failure { text, .. }| {
                Failure::new(
                    INCONCLUSIVE,
                    format!("switched, but {address} does not follow: {text}"),
                )
            },
        )
    }

    /// Stops all writers, and waits for their last write.
    fn fence_and_drain(&mut self, fences: &mut Fences) -> Result<Pause, Failure> {
        let timeout = self.timeout;
        // The full copy of a replica replaces the only other copy of the data.
        let connect = || LiveComparison::connect(&self.target.nodes, &self.source);
        let mut comparison = self.args.keep_replica.then(connect).transpose()?;
        if let Some(comparison) = &mut comparison {
            comparison.prepare(self, timeout)?;
        }
        if self.args.fence == FenceScope::All {
            self.guard_against_failover(fences).map_err(|failure| {
                let text =
                    format!("{}\n--fence source skips replicas and Sentinels.", failure.text);
                Failure { text, ..failure }
            })?;
        }
        wait::catch_up(self, timeout)?;
        let (pause, needs_fence) = (Pause::begin(timeout), self.args.fence != FenceScope::None);
        if needs_fence {
            fences.set(&mut self.source)?;
        }
        let last = pause.drain(self)?;
        if let Some(comparison) = comparison {
            comparison.finish(pause, Scope::Everything)?;
        }
        // A failover or an operator may have come between. After a restart, calls fail.
        let lacks_fence = needs_fence && fence::command_to_lift(&mut self.source)?.is_none();
        if self.source.position()?.id != last.id || lacks_fence {
            return Err(Failure::refused("the source has lost its fence or its role meanwhile"));
        }
        // The keys of a slot that has moved away meanwhile were deleted here too.
        self.source.refuse_shard()?;
        check_interrupt()?;
        Ok(pause)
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
