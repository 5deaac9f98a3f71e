//! The way back: the former source as a replica of one node, and the switch to it.
//!
//! ```text
//! --keep-replica: compare ─▶ fence the source ─▶ catch up ─▶ compare ─▶ switch ─▶ REPLICAOF there
//! --switch-back:  compare ─▶ fence the cluster ─▶ catch up ─▶ compare ─▶ promote the source
//! ```
//!
//! As on the way there, a run that fails before the promotion lifts its fence. Once the promotion
//! may have been sent, the fence stays.

use std::net::IpAddr;
use std::time::Duration;

use nodesync_base::types::{Level, counted};
use nodesync_client::{Connection, Options, host_of};
use nodesync_commands::FollowStep;
use nodesync_node::config::ConnectionInfo;

use super::comparison::LiveComparison;
use super::members::{Member, Members};
use super::source::{Server, master_of, port_of};
use super::target::{Target, source_address};
use super::wait::{self, LinkState, POLL_INTERVAL, Pause, Replication};
use super::{INCONCLUSIVE, fence};
use crate::admin::compare::Scope;
use crate::admin::failure::Failure;
use crate::admin::indexes;
use crate::admin::info::{Info, part};

/// The tool gives up after this many full copies: each has outlasted the feed.
const FULL_COPIES_MAX: u64 = 3;

/// A Redis, and the node that it follows or is to follow.
pub struct WayBack<'a> {
    redis: &'a mut Server,
    /// The first member that is reached is that node.
    members: Members,
    /// The node's address for the Redis.
    address: String,
    /// The node's count of full copies at the first look, and at the latest one.
    full_copies: Option<(u64, u64)>,
}

/// A position in the cluster's writes. Its parts are learnt one after the other.
#[derive(Default)]
pub struct Goal {
    /// An entry after all acknowledged writes.
    index: Option<u64>,
    /// The replication id and the offset of a stream that has this entry.
    end: Option<(String, u64)>,
}

impl<'a> WayBack<'a> {
    /// Chooses the node: the one that the Redis follows, or else the first of `--node`. `address`
    /// is `--node-address`.
    pub fn new(
        redis: &'a mut Server,
        nodes: &ConnectionInfo,
        address: Option<&str>,
    ) -> Result<WayBack<'a>, Failure> {
        let (mut members, info) = (Members::connect(nodes)?, redis.info()?);
        let master = master_of(&info);
        let is_master = |member: &mut Member| {
            let addresses = [&member.advertised, &member.server.address];
            master.as_ref().is_some_and(|master| addresses.contains(&master))
                || member.server.info().is_ok_and(|own| link_of(&own, &info).is_some())
        };
        let address = match (members.reached.iter_mut().position(is_master), master) {
            (Some(at), Some(master)) => {
                members.reached.swap(0, at);
                master
            }
            // REPLICAOF would replace data that may be unrelated to the cluster.
            (_, Some(master))
                if !members.unreached.contains(&master) && address != Some(&master) =>
            {
                let redis = &redis.address;
                return Err(Failure::refused(format!(
                    "{redis} is a replica of {master}, which is no member of the cluster. To \
                     replace all its data, send it REPLICAOF with a node's address"
                )));
            }
            _ => address.unwrap_or(&members.reached[0].advertised).to_owned(),
        };
        Ok(WayBack { redis, members, address, full_copies: None })
    }

    fn node(&mut self) -> &mut Server {
        &mut self.members.reached[0].server
    }

    /// The command that makes the Redis a replica of the node.
    pub fn command_to_follow(&self) -> String {
        format!("REPLICAOF {} {}", host_of(&self.address), port_of(&self.address))
    }

    /// Fails if the Redis, which is still a master, could not follow the node later.
    pub fn check(&mut self) -> Result<(), Failure> {
        let (redis, address) = (self.redis.address.clone(), self.address.clone());
        let refused = |why: String| Err(Failure::refused(format!("no way back: {why}")));
        let level = self.node().info()?.field("feature_level").and_then(|it| it.parse().ok());
        let needed = FollowStep::Fence { host: String::new(), port: 0 }.command().level();
        if level.map(Level) < Some(needed) {
            return refused(format!("it needs feature level {needed}: upgrade all nodes"));
        }
        // After the loss of this node, any other one may have to serve the replica.
        for Member { server, .. } in &mut self.members.reached {
            if server.setting("feed-memory")? == "0" {
                return refused(format!("start {} with --feed-memory", server.address));
            }
        }
        if is_local(&address) && !is_local(&redis) {
            return refused(format!("{redis} cannot reach {address}: pass --node-address"));
        }
        if self.redis.info()?.field("cluster_enabled") == Some("1") {
            return refused(format!("{redis} is in cluster mode, which has no REPLICAOF"));
        }
        // `min-replicas-to-write` does not apply to a replica (`checkGoodReplicasStatus`).
        if self.redis.setting("replica-read-only").is_ok_and(|it| it == "no") {
            return refused(format!(
                "as a replica {redis} would take writes: see replica-read-only"
            ));
        }
        if self.redis.has_sentinels()? {
            return refused(format!(
                "the Sentinels of {redis} would replace a master that becomes a replica: stop \
                 them, or send them SENTINEL REMOVE"
            ));
        }
        // After a refused SELECT, a replica writes into the database before it.
        let databases = self.node().setting("databases")?;
        let last = databases.parse::<u32>().map_or(0, |it| it.saturating_sub(1)).to_string();
        if Server::connect(&redis, &self.redis.login)?.call(&["SELECT", &last]).is_err() {
            return refused(format!("{redis} has fewer than the cluster's {databases} databases"));
        }
        self.login().map(drop)
    }

    /// Makes the Redis a replica of the node, and waits until it has caught up.
    pub fn follow(&mut self, timeout: Duration) -> Result<(), Failure> {
        let info = self.redis.info()?;
        if link_of(&self.node().info()?, &info).is_none() {
            if let Some(login) = self.login()? {
                self.redis.set_master_login(&login)?;
                eprintln!("changed masteruser and masterauth of {}", self.redis.address);
            }
            self.redis.call(&["REPLICAOF", host_of(&self.address), port_of(&self.address)])?;
        }
        wait::catch_up(self, timeout)?;
        eprintln!("{} follows {}", self.redis.address, self.address);
        Ok(())
    }

    /// The tool's own login at the cluster, if the Redis needs it because its own does not work.
    fn login(&mut self) -> Result<Option<Options>, Failure> {
        let mut setting = |name| self.redis.setting(name).ok().filter(|it| !it.is_empty());
        let (user, password) = (setting("masteruser"), setting("masterauth"));
        let has_tls = setting("tls-replication").is_some_and(|it| it == "yes");
        let Server { address, login, .. } = self.node();
        let may_follow = |login: &Options| {
            // The node refuses this option, but only after it has checked the rights.
            let ask = |mut it: Connection| it.call(&["PSYNC", "?", "-1", "FAILOVER"]);
            let reply = Connection::connect(address, login).and_then(ask);
            reply.is_ok_and(|it| it.error().is_some_and(|text| text.starts_with("ERR PSYNC")))
        };
        if may_follow(&Options { user, password, ..login.clone() }) {
            return Ok(None);
        }
        if login.tls.is_some() && !has_tls {
            let text = "no way back: without tls-replication, Redis sends passwords in clear text";
            return Err(Failure::refused(text));
        }
        let lacking = "no way back: a replica needs the rights to PSYNC, SYNC and all keys";
        may_follow(login).then(|| Some(login.clone())).ok_or_else(|| Failure::refused(lacking))
    }

    /// Makes the cluster refuse writes, and the Redis accept them. `link` is the cluster's INFO.
    pub fn switch(
        &mut self,
        target: &mut Target,
        link: &Info,
        timeout: Duration,
    ) -> Result<(), Failure> {
        let redis = self.redis.address.clone();
        let was_fenced = link.field("source_link_status") == Some("fenced");
        if let Some(source) = source_address(link).filter(|_| !was_fenced) {
            let text = format!("the cluster still follows {source}: REPLICAOF NO ONE ends that");
            return Err(Failure::refused(text));
        }
        let info = self.redis.info()?;
        if master_of(&info).is_none() {
            return Err(self.refusal_of_master(was_fenced)?);
        }
        self.follow(timeout).map_err(|Failure { code, mut text, .. }| {
            if was_fenced {
                text += &format!(
                    "\nIf you have switched back before, send {redis} `REPLICAOF NO ONE`, and \
                     remove replicaof from its configuration. If not, send that to the cluster."
                );
            }
            Failure::new(code, format!("not switched: {text}"))
        })?;
        self.name_what_stays();
        wait::catch_signals()?;
        let pause = self.fence_and_drain(target, timeout).map_err(|failure| {
            // The promotion of an earlier run may still take effect.
            let is_lifted = !was_fenced && target.end_link().is_ok();
            let state =
                if is_lifted { "is not fenced" } else { "stays fenced until `REPLICAOF NO ONE`" };
            eprintln!("the cluster {state}");
            Failure::new(failure.code, format!("not switched: {}", failure.text))
        })?;
        self.redis.call(&["REPLICAOF", "NO", "ONE"]).map_err(|Failure { text, .. }| {
            let next = "Redis may be a master, so the cluster stays fenced: repeat this command.";
            Failure::new(INCONCLUSIVE, format!("{text}\n{next}"))
        })?;
        eprintln!(
            "switched back in {} ms: point the clients of the cluster at {redis}",
            pause.millis()
        );
        if info.field("config_file").is_some_and(|it| !it.is_empty()) {
            eprintln!("if you have added replicaof to the configuration of {redis}, remove it");
        }
        self.take_login_back();
        Ok(())
    }

    /// Every client that may read the settings of the Redis could read the tool's password there.
    fn take_login_back(&mut self) {
        let password = self.node().login.password.clone();
        if self.redis.setting("masterauth").ok().is_some_and(|own| Some(own) == password)
            && let Err(failure) = self.redis.set_master_login(&Options::default())
        {
            eprintln!("warning: the cluster's password stays in masterauth: {}", failure.text);
        }
    }

    fn refusal_of_master(&mut self, is_fenced: bool) -> Result<Failure, Failure> {
        let is_empty = self.node().info()?.numbered("db").next().is_none();
        let (redis, command) = (&self.redis.address, self.command_to_follow());
        // A replica that has restarted is a master too, with old data or none.
        if is_fenced {
            let text = format!(
                "nothing done: {redis} is a master and the cluster is fenced, as after a switch \
                 back. Only if {redis} has never taken over, send the cluster `REPLICAOF NO ONE`, \
                 and {redis} `{command}`, which replaces all its data"
            );
            return Ok(Failure::new(INCONCLUSIVE, text));
        }
        Ok(Failure::refused(if is_empty {
            format!("{redis} is no replica, and the cluster has no key to take back")
        } else {
            format!("{redis} is no replica: send it `{command}`, which replaces all its data")
        }))
    }

    fn name_what_stays(&mut self) {
        let Server { address, connection, .. } = self.node();
        let indexes =
            indexes::read(address, connection).ok().flatten().map_or(0, |it| it.indexes.len());
        if indexes > 0 {
            eprintln!("stays behind: {}", counted(indexes, "index", "indexes"));
        }
        eprintln!("stays behind: changes of users and settings, and the cached scripts");
        for address in &self.members.unreached {
            eprintln!(
                "warning: {address} does not answer: eventual writes that only it has stay there"
            );
        }
    }

    /// Stops all writers, waits for their last write, compares, and readies the Redis.
    fn fence_and_drain(
        &mut self,
        target: &mut Target,
        timeout: Duration,
    ) -> Result<Pause, Failure> {
        let mut comparison = LiveComparison::connect(&self.node().named(), self.redis)?;
        comparison.prepare(self, timeout)?;
        let pause = Pause::begin(timeout);
        target.fence(&self.redis.address)?;
        eprintln!("fenced the cluster (to undo: REPLICAOF NO ONE)");
        self.drain(pause)?;
        // The full copy of a replica has no indexes.
        comparison.finish(pause, Scope::WithoutIndexes)?;
        // An eventual write may have been on its way between two nodes. An operator may have lifted
        // the fence, or given the Redis another master.
        self.drain(pause)?;
        wait::check_interrupt()?;
        self.lift_fences()?;
        Ok(pause)
    }

    /// Waits until each member has the fence and no eventual write, and the Redis has all entries.
    fn drain(&mut self, pause: Pause) -> Result<(), Failure> {
        for Member { server, .. } in self.members.reached.iter_mut().filter(|it| !it.is_standby) {
            loop {
                let info = server.info()?;
                let activity = match info.field("source_link_status") {
                    Some("fenced") if info.field("eventual_backlog_writes") == Some("0") => break,
                    Some("fenced") => "has eventual writes that are not in the log",
                    _ => "is not fenced",
                };
                pause.check(&format!("{} {activity}", server.address))?;
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        pause.drain(self).map(drop)
    }

    /// Lifts the fences from the way there. They do not apply to a replica, so this may come first.
    fn lift_fences(&mut self) -> Result<(), Failure> {
        fence::remove(self.redis)?;
        let id = self.redis.info()?.field("master_replid").unwrap_or_default().to_owned();
        for address in self.redis.replicas()? {
            let lifted = Server::connect(&address, &self.redis.login).and_then(|mut replica| {
                replica.master_with(&id)?;
                fence::remove(&mut replica)
            });
            if let Err(failure) = lifted {
                eprintln!("warning: {address} may keep min-replicas-to-write: {}", failure.text);
            }
        }
        Ok(())
    }

    fn link_state(&mut self, goal: &mut Goal) -> Result<LinkState, Failure> {
        if goal.index.is_none() {
            self.node().call(&["DBSIZE"])?;
        }
        let (node, redis) = (self.node().info()?, self.redis.info()?);
        let number = |text: Option<&str>| text.and_then(|it| it.parse::<u64>().ok());
        let unexpected = || Failure::refused("an unexpected reply to INFO");
        let applied = number(node.field("raft_applied_index")).ok_or_else(unexpected)?;
        let index = *goal.index.get_or_insert(applied);
        let copies = number(node.field("redis_replica_full_syncs")).ok_or_else(unexpected)?;
        self.full_copies.get_or_insert((copies, copies)).1 = copies;
        let Some((id, link)) = link_of(&node, &redis) else { return Ok(unlinked(&node, &redis)) };
        if goal.end.as_ref().is_none_or(|(own, _)| own != id) {
            let has_entry = number(part(link, "index")) >= Some(index);
            let end = number(part(link, "sent_offset")).filter(|_| has_entry);
            goal.end = end.map(|end| (id.to_owned(), end));
        }
        Ok(match (&goal.end, number(redis.field("slave_repl_offset"))) {
            (Some((_, end)), Some(offset)) if offset >= *end => LinkState::Reached,
            _ => LinkState::Working(format!("{} catches up", self.redis.address)),
        })
    }
}

impl Replication for WayBack<'_> {
    type Goal = Goal;

    fn goal(&mut self) -> Result<Goal, Failure> {
        Ok(Goal::default())
    }

    fn state(&mut self, goal: &mut Goal) -> Result<LinkState, Failure> {
        if self.full_copies.is_some_and(|(first, latest)| latest > first + FULL_COPIES_MAX) {
            return Err(Failure::refused(
                "one full copy follows the other: raise --feed-memory, and see the node's log",
            ));
        }
        // A strong read fails during an election.
        Ok(self.link_state(goal).unwrap_or_else(|failure| LinkState::Down(failure.text)))
    }

    fn advice(&self) -> String {
        let (redis, address) = (&self.redis.address, &self.address);
        let mut text = format!(
            "{redis} keeps trying to follow {address}: see its log. If a key or a library stops \
             the link, delete it, or go back by an export."
        );
        if self.members.reached[0].server.login.tls.is_some() {
            text += " For TLS, it needs tls-replication yes.";
        }
        text
    }
}

/// The replication id of a Redis, and its line in a node's INFO, if their link is up.
fn link_of<'i>(node: &'i Info, redis: &'i Info) -> Option<(&'i str, &'i str)> {
    let id =
        redis.field("master_replid").filter(|_| redis.field("master_link_status") == Some("up"))?;
    let mut lines = node.numbered("redis_replica").map(|(_, line)| line);
    lines.find(|line| part(line, "replid") == Some(id)).map(|line| (id, line))
}

/// The state of a Redis that has no link to a node.
fn unlinked(node: &Info, redis: &Info) -> LinkState {
    match node.field("redis_replica_error").unwrap_or_default() {
        _ if redis.field("master_sync_in_progress") == Some("1") => {
            LinkState::Working("the full copy is under way".into())
        }
        _ if node.field("backups_in_progress").is_some_and(|it| it != "0") => LinkState::Preparing,
        "" => LinkState::Down("the link is down".into()),
        error => LinkState::Down(format!("the link is down: {error}")),
    }
}

/// True for an address that leads to another server on each machine.
fn is_local(address: &str) -> bool {
    let host = host_of(address);
    host == "localhost"
        || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback() || ip.is_unspecified())
}
