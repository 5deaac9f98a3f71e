//! One run of `migrate`: what it does from each state of the two sides, and what it reports.

use std::time::{Duration, Instant};

use nodesync_base::types::Level;
use nodesync_client::host_of;
use nodesync_commands::SourceChange;
use nodesync_service::switchover::{Conflict, MigrationRun, Role, Sides, SwitchFailure};

use super::back::{Route, WayBack};
use super::comparison::LiveComparison;
use super::fence::{self, Fence};
use super::members::Members;
use super::preconditions::{DataAt, Preconditions};
use super::source::{Server, port_of};
use super::target::{Target, level_of, role_of, source_address};
use super::wait::{self, Pause};
use super::{FenceScope, MigrateArgs};
use crate::admin::carry::Carry;
use crate::admin::failure::{Failure, named_nodes};
use crate::admin::info::Info;

/// The exit code if the cluster may have switched, in this run or in an earlier one.
const INCONCLUSIVE: u8 = 3;

/// One run of the command.
pub struct Migration<'a> {
    pub args: &'a MigrateArgs,
    pub source: Server,
    pub target: Target,
    pub timeout: Duration,
    /// The way back, once a step has needed it.
    route: Option<Route>,
    /// The time at which the nodes have got the tool's login at the source.
    pub login_given_at: Option<Instant>,
    /// The reason why the link is still down. It may be older than that login.
    pub login_refusal: Option<String>,
    /// The fence of the source, and those of its replicas.
    pub fence: Option<Fence>,
    pub replica_fences: Vec<Fence>,
    /// The comparison that awaits its last pass.
    pub comparison: Option<LiveComparison>,
    /// The time in which writers wait.
    pub pause: Pause,
}

impl<'a> Migration<'a> {
    /// Connects to Redis.
    pub fn connect(args: &'a MigrateArgs) -> Result<Migration<'a>, Failure> {
        let nodes = named_nodes(&args.connection)?.without_database("all databases are migrated");
        let timeout = Duration::from_secs(args.timeout);
        let target = Target::new(nodes.map_err(Failure::usage)?, timeout);
        let login = args.login.options()?;
        let source = Server::connect(&args.from_redis, &login).map_err(|mut failure| {
            // A server that replies with an error, or refuses the login, is not gone.
            if args.switch_back && failure.code == 74 && failure.denial.is_none() {
                failure.text += "\nIf it is gone, start a Redis, send it REPLICAOF with a node's \
                                 address, and repeat this command.";
            }
            failure.with_password_flag("--from-password-file")
        })?;
        Ok(Migration {
            args,
            source,
            target,
            timeout,
            route: None,
            login_given_at: None,
            login_refusal: None,
            fence: None,
            replica_fences: Vec::new(),
            comparison: None,
            pause: Pause::begin(timeout),
        })
    }

    /// Does what the flags ask for.
    pub fn run(&mut self) -> Result<(), Failure> {
        let (redis, link) = (self.redis_role()?, self.target.info()?);
        if self.args.switch_back {
            return self.go_back(redis, &link);
        }
        // An earlier run may have switched already. A replica of another server is refused below.
        if redis == Role::Replica && self.way_back().is_ok() && !self.args.keep_replica {
            return Err(self.nothing_done(
                "follows the cluster, as after a switch. --switch-back makes it the master again",
            ));
        }
        if self.args.keep_replica && self.has_switched(redis, &link)? {
            if role_of(&link) == Role::Fenced {
                let advice = if_fenced(&self.args.from_redis);
                return Err(Failure::refused(format!("the cluster is fenced. {advice}")));
            }
            self.way_back()?.check()?;
            return if self.ends_after_check() {
                Ok(())
            } else {
                self.keep_replica(self.args.new_copy)
            };
        }
        if self.args.keep_replica && self.is_kept(&link)? {
            return Err(self.refusal_of_master(&link)?);
        }
        self.move_in(&link)
    }

    /// The way back, with a connection to each member.
    pub fn way_back(&mut self) -> Result<WayBack<'_>, Failure> {
        let route = match self.route.take() {
            Some(route) => route,
            None => {
                Route::new(&mut self.source, &self.target.nodes, self.args.node_address.as_deref())?
            }
        };
        route.members.reached.iter().for_each(|it| self.target.add_member(&it.server.address));
        Ok(WayBack { redis: &mut self.source, route: self.route.insert(route) })
    }

    /// True if Redis is a replica of the cluster, or can become one without losing a write.
    fn has_switched(&mut self, redis: Role, link: &Info) -> Result<bool, Failure> {
        Ok(match redis {
            Role::Replica => self.way_back().is_ok(),
            // The fence alone proves nothing, because a run with any cluster may have set it.
            Role::Fenced => self.is_kept(link)?,
            // Clients may have written to it since its restart or its promotion.
            Role::Master => self.args.new_copy && self.is_kept(link)? && self.source.is_empty()?,
        })
    }

    /// True if the cluster has taken over from Redis with `--keep-replica`.
    fn is_kept(&mut self, link: &Info) -> Result<bool, Failure> {
        let kept = link.field("redis_replica_kept").filter(|_| role_of(link) == Role::Master);
        Ok(kept == Some(&self.way_back()?.kept_address()))
    }

    /// The way in which Redis, which is a master, becomes a replica of a cluster that has taken
    /// over. Fails if it could not follow.
    fn advice_to_follow(&mut self, link: &Info) -> Result<String, Failure> {
        self.way_back()?.check()?;
        let command = self.way_back()?.command_to_follow();
        // After a switch back, or with another cluster, Redis has the only copy of its writes.
        let by_hand = format!(
            "send it `{command}` only if the cluster has all data that you need: that replaces all \
             data of {}",
            self.args.from_redis
        );
        Ok(match (self.is_kept(link)?, self.source.is_empty()?) {
            (false, _) => by_hand,
            (true, true) => "add --new-copy".into(),
            (true, false) => format!(
                "it takes writes, and so does the cluster. To make it a replica, {by_hand}. If \
                 it has all that data itself, send the cluster `REPLICAOF NO ONE`, FLUSHALL and \
                 FUNCTION FLUSH, and migrate anew"
            ),
        })
    }

    fn nothing_done(&self, state: &str) -> Failure {
        Failure::new(INCONCLUSIVE, format!("nothing done: {} {state}", self.args.from_redis))
    }

    fn ends_after_check(&self) -> bool {
        if self.args.check {
            eprintln!("all checked preconditions hold");
            // Only a copy reads all data, and uses the connections between the servers.
            eprintln!(
                "not checked: the network between the two sides, and the size and content of each \
                 key and function"
            );
        }
        self.args.check
    }

    /// Takes over from all earlier runs.
    fn begin(&mut self) -> Result<MigrationRun, Failure> {
        let run = MigrationRun::begin(self)?;
        if !run.has_revision() && (self.args.switch || self.args.switch_back) {
            eprintln!(
                "warning: below feature level {}, the cluster cannot refuse a late command. If \
                 this run fails at a node, restart that node before you repeat the command",
                Level::SOURCE_REVISIONS
            );
        }
        Ok(run)
    }

    /// Makes the cluster follow Redis, and take over if that is asked for. `link` is its INFO.
    fn move_in(&mut self, link: &Info) -> Result<(), Failure> {
        let MigrateArgs { from_redis: address, switch, new_copy, .. } = self.args;
        self.source.position()?;
        let is_fenced = self.check_roles(link)?;
        self.check_move(link)?;
        if self.ends_after_check() {
            return Ok(());
        }
        let has_stopped = link.field("source_link_status") == Some("stopped");
        let is_linked = source_address(link).as_ref() == Some(address) && !has_stopped;
        // A run that changes no role must not disturb a switch.
        let run = (*switch || *new_copy || !is_linked).then(|| self.begin()).transpose()?;
        // Without a revision, a lagging node may still show a link that the run which set the fence
        // has ended. In the other cases REPLICAOF proves the right to it before any writer waits.
        if let Some(run) = run.filter(|it| it.has_revision() || !(is_fenced && is_linked)) {
            let (host, port) = (host_of(address).to_owned(), port_of(address));
            let start = if *new_copy {
                SourceChange::Copy { host, port }
            } else {
                SourceChange::Start { host, port }
            };
            run.follow(self, &start)?;
            if *new_copy {
                eprintln!("replacing the cluster's data by a new copy of {address}");
            }
        }
        if has_stopped {
            let reason = link.field("source_error").unwrap_or_default();
            eprintln!("copying anew, because the link had stopped: {reason}");
        }
        eprintln!("the cluster follows {address}");
        wait::catch_up(self, self.timeout)?;
        // Not earlier: a new cluster gets its level just after its first election.
        warn_of_old_level(&self.target.info()?);
        self.carry()?;
        match run.filter(|_| *switch) {
            Some(run) => self.switch(run),
            None => {
                eprintln!("the cluster has caught up with {address}: add --switch to take over");
                Ok(())
            }
        }
    }

    /// Fails if an earlier run has switched, or if following would replace data that may be needed.
    /// Returns true if the source is fenced already. `link` is the cluster's INFO.
    fn check_roles(&mut self, link: &Info) -> Result<bool, Failure> {
        const SWITCHED: &str = "is fenced and the cluster follows nothing, as after a switch";
        let (address, role) = (&self.args.from_redis, role_of(link));
        if role == Role::Fenced {
            // A replica that has restarted during a switch back is a master too, with old data.
            return Err(Failure::refused(format!(
                "the cluster is fenced, as after a switch back. To migrate anew, first make sure \
                 that {address} has all data that you need, and no replicaof in its configuration. \
                 Then send the cluster `REPLICAOF NO ONE`, FLUSHALL and FUNCTION FLUSH"
            )));
        }
        // The cluster may hold the last copy of a dead source.
        if let Some(id) = link.field("source_replid").filter(|id| *id != "?")
            && let Some(former) = source_address(link).filter(|former| former != address)
            && !self.source.continues(id)?
        {
            return Err(Failure::refused(format!(
                "the cluster holds a copy of {former}, and {address} has another history: to \
                 replace that copy, send REPLICAOF yourself"
            )));
        }
        match fence::way_to_lift(&mut self.source) {
            Ok(Some(lift)) if role == Role::Replica => {
                eprintln!("warning: {address} is fenced, and refuses writes until {lift}");
                return Ok(true);
            }
            Ok(Some(_)) if self.args.keep_replica => {
                let advice = self.advice_to_follow(link)?;
                return Err(
                    self.nothing_done(&format!("{SWITCHED}. To make it a replica, {advice}"))
                );
            }
            // A cluster that has drained its queues is empty, and would copy finished jobs again.
            Ok(Some(lift)) => {
                let remedy = format!(
                    "To migrate anew, without the writes that the cluster has taken since, send \
                     {address} {lift}"
                );
                return Err(self.nothing_done(&format!("{SWITCHED}. {remedy}")));
            }
            Err(failure) if !self.args.switch => {
                eprintln!("warning: {}", fence::with_remedy(failure).text);
            }
            Ok(None) | Err(_) => {}
        }
        // Without a fence, nothing marks the source of a finished migration.
        if self.args.fence == FenceScope::None && role == Role::Master && !self.args.check {
            let text = "nothing done: the cluster follows nothing. Begin without --switch";
            return Err(Failure::new(INCONCLUSIVE, text));
        }
        Ok(false)
    }

    /// Fails unless all preconditions of the move hold.
    fn check_move(&mut self, link: &Info) -> Result<(), Failure> {
        let target = &mut self.target.connect()?;
        let mut carry = Carry { source: &mut self.source.connection, target };
        carry.unknown_commands()?.iter().for_each(|text| eprintln!("warning: {text}"));
        if self.args.keep_replica {
            self.way_back()?;
        }
        // Only the way back needs the right to list the members.
        let mut listed =
            self.route.is_none().then(|| Members::connect(&self.target.nodes).ok()).flatten();
        listed
            .iter()
            .flat_map(|it| &it.reached)
            .for_each(|it| self.target.add_member(&it.server.address));
        let mut checks = Preconditions::new(&mut self.source);
        checks.of_source(self.route.as_mut().map(|it| &mut it.members).or(listed.as_mut()))?;
        if self.args.switch && self.args.fence != FenceScope::None {
            checks.of_fence()?;
        }
        if self.args.new_copy {
            checks.of_new_copy(link);
        }
        if let Some(route) = &mut self.route {
            route.check(&mut checks, DataAt::Redis)?;
        }
        checks.verdict()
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
        carry.surplus_users()?.iter().for_each(|text| eprintln!("warning: {text}"));
        if carry.can_copy_users()? {
            eprintln!("--users copies users");
        }
        if carry.can_copy_indexes()? {
            eprintln!("--indexes copies indexes");
        }
        Ok(())
    }

    /// Makes the source refuse writes, and the cluster accept them.
    fn switch(&mut self, run: MigrationRun) -> Result<(), Failure> {
        wait::catch_signals()?;
        let keep = if self.args.keep_replica { Some(self.way_back()?.keep()) } else { None };
        match run.switch(self, keep.as_ref()) {
            Ok(()) => {}
            Err(SwitchFailure::Abandoned { cause, is_writable }) => {
                self.fence.iter().for_each(|fence| eprintln!("{}", fence.describe(is_writable)));
                self.undo_replica_fences(run);
                // The later run has closed this run's connection, which is all that `cause` says.
                let is_superseded = !is_writable && run.is_superseded(self);
                let cause = if is_superseded { Conflict::Superseded.into() } else { cause };
                return Err(not_switched(cause));
            }
            Err(SwitchFailure::Unknown(Failure { text, .. })) => {
                let next =
                    "The cluster may have switched, so all fences stay: repeat this command.";
                return Err(Failure::new(INCONCLUSIVE, format!("{text}\n{next}")));
            }
        }
        let (address, millis) = (&self.args.from_redis, self.pause.millis());
        // Like a replica of Redis, the cluster copies a source that has restarted without its data.
        if self.target.has_no_keys() {
            eprintln!(
                "warning: the cluster has taken over without any key. If {address} had keys, it \
                 may have lost them in a restart: import a backup before you repoint the clients"
            );
        }
        eprintln!("switched in {millis} ms: point the clients of {address} at the cluster");
        if !self.args.keep_replica {
            return Ok(());
        }
        self.keep_replica(false).map_err(|Failure { text, .. }| {
            Failure::new(INCONCLUSIVE, format!("switched, but {address} does not follow: {text}"))
        })
    }

    fn undo_replica_fences(&mut self, run: MigrationRun) {
        // A later run may rely on them.
        let may_undo = self.replica_fences.is_empty() || !run.is_superseded(self);
        for fence in &self.replica_fences {
            let undo = || fence.undo(&mut Server::connect(fence.address(), &self.source.login)?);
            eprintln!("{}", fence.describe(may_undo && undo().is_ok()));
        }
    }

    /// Makes Redis a replica of the cluster, and waits until it has caught up.
    fn keep_replica(&mut self, copies_anew: bool) -> Result<(), Failure> {
        let (run, timeout) = (MigrationRun::begin(self)?, self.timeout);
        self.way_back()?.route.members.start_feeds()?;
        let keep = self.way_back()?.keep();
        run.keep_replica(self, &keep, copies_anew)?;
        if copies_anew {
            eprintln!("replacing the data of {} by a new copy", self.args.from_redis);
        }
        self.way_back()?.catch_up(timeout)
    }

    /// Makes the cluster refuse writes, and Redis accept them. `link` is the cluster's INFO.
    fn go_back(&mut self, redis: Role, link: &Info) -> Result<(), Failure> {
        let (address, role) = (&self.args.from_redis, role_of(link));
        self.way_back()?;
        if let Some(source) = source_address(link).filter(|_| role == Role::Replica) {
            let text = format!("the cluster still follows {source}: REPLICAOF NO ONE ends that");
            return Err(Failure::refused(text));
        }
        if !self.has_switched(redis, link)? {
            return Err(self.refusal_of_master(link)?);
        }
        if self.args.new_copy && role == Role::Fenced {
            return Err(Failure::refused(format!(
                "a fenced cluster gives no copy. {}",
                if_fenced(address)
            )));
        }
        self.way_back()?.check()?;
        if self.ends_after_check() {
            return Ok(());
        }
        self.way_back()?.lift_fences_of_replicas()?;
        if self.args.new_copy || redis != Role::Replica {
            self.keep_replica(self.args.new_copy)?;
        }
        let run = self.begin()?;
        self.way_back()?.route.members.start_feeds()?;
        wait::catch_signals()?;
        let fence = SourceChange::Fence { host: host_of(address).into(), port: port_of(address) };
        if let Err(end) = run.switch_back(self, &fence) {
            if matches!(end, SwitchFailure::Abandoned { .. }) {
                self.warn_of_second_master();
            }
            return Err(unfinished_way_back(end, role, address));
        }
        let millis = self.pause.millis();
        eprintln!("switched back in {millis} ms: point the clients of the cluster at {address}");
        if self.source.identity.field("config_file").is_some_and(|it| !it.is_empty()) {
            eprintln!("if you have added replicaof to the configuration of {address}, remove it");
        }
        self.way_back()?.restore_login();
        Ok(())
    }

    /// Warns if Redis has restarted during an abandoned switch back.
    fn warn_of_second_master(&self) {
        let address = &self.source.address;
        let info = Server::connect(address, &self.source.login).and_then(|mut it| it.info());
        if info.is_ok_and(|it| it.field("role") == Some("master")) {
            eprintln!("warning: {address} is a master by now, and may take writes too");
        }
    }

    /// The reason why Redis, which is a master, is no way back for the cluster with this INFO.
    fn refusal_of_master(&mut self, link: &Info) -> Result<Failure, Failure> {
        let may_change = !self.args.check;
        let mut back = self.way_back()?;
        let is_empty = !back.node().info()?.has_keys();
        let (redis, command) = (back.redis.address.clone(), back.command_to_follow());
        // A replica that has restarted is a master too, with old data or none.
        if role_of(link) == Role::Fenced {
            // The earlier run may have been killed just after the promotion.
            if may_change {
                back.restore_login();
            }
            return Ok(self.nothing_done(&format!(
                "is a master and the cluster is fenced, as after a switch back. Only if {redis} \
                 has never taken over, send the cluster `REPLICAOF NO ONE`, and {redis} \
                 `{command}`, which replaces all its data"
            )));
        }
        Ok(Failure::refused(if is_empty && self.args.switch_back {
            format!("{redis} is no replica, and the cluster has no key to take back")
        } else {
            format!("{redis} is no replica: {}", self.advice_to_follow(link)?)
        }))
    }
}

fn not_switched(cause: Failure) -> Failure {
    Failure::new(cause.code, format!("not switched: {}", cause.text))
}

/// The advice for a cluster that an earlier run has fenced.
fn if_fenced(redis: &str) -> String {
    format!(
        "If the switch back that set this fence has succeeded, send {redis} `REPLICAOF NO ONE`, \
         and remove replicaof from its configuration. If not, send that to the cluster."
    )
}

/// Reports a failed switch back of a cluster that had the role `former`.
fn unfinished_way_back(end: SwitchFailure<Failure>, former: Role, redis: &str) -> Failure {
    match end {
        SwitchFailure::Abandoned { cause, is_writable: true } => {
            eprintln!("the cluster is not fenced");
            not_switched(cause)
        }
        SwitchFailure::Abandoned { mut cause, .. } if former == Role::Fenced => {
            eprintln!("the cluster stays fenced until `REPLICAOF NO ONE`");
            cause.text += &format!("\n{}", if_fenced(redis));
            not_switched(cause)
        }
        SwitchFailure::Abandoned { cause, .. } => {
            eprintln!("the cluster may be fenced: repeat this command");
            not_switched(cause)
        }
        SwitchFailure::Unknown(Failure { text, .. }) => {
            let next = "Redis may be a master, so the cluster stays fenced: repeat this command.";
            Failure::new(INCONCLUSIVE, format!("{text}\n{next}"))
        }
    }
}

/// Warns if the cluster with this INFO gives some of the source's writes another result.
fn warn_of_old_level(info: &Info) {
    if let Some(level) = level_of(info).filter(|level| !level.rules().has_corrected_results) {
        eprintln!(
            "warning: at feature level {level}, stored sorts, geo searches and sums of scores can \
             differ from the source's: check the copy with nodesync compare"
        );
    }
}
