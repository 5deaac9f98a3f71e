//! The way back: the former source as a replica of one node.

use std::time::Duration;

use nodesync_base::types::{counted, join_host_port};
use nodesync_client::host_of;
use nodesync_commands::SourceChange;
use nodesync_node::config::ConnectionInfo;

use super::comparison::LiveComparison;
use super::members::{Member, Members};
use super::preconditions::{DataAt, Preconditions};
use super::source::{Server, master_of, port_of};
use super::wait::{self, LinkState, POLL_INTERVAL, Pause, Replication};
use super::{fence, login};
use crate::admin::failure::Failure;
use crate::admin::indexes;
use crate::admin::info::{Info, part};

/// The tool gives up after this many full copies: each has outlasted the feed, or was not loaded.
const FULL_COPIES_MAX: u64 = 3;

/// The node that a Redis follows, or is to follow.
pub struct Route {
    /// The first member that is reached is that node.
    pub members: Members,
    /// The node's address for the Redis.
    address: String,
    /// The node's count of full copies at the first look, and at the latest one.
    full_copies: Option<(u64, u64)>,
}

/// A Redis with its route.
pub struct WayBack<'a> {
    pub redis: &'a mut Server,
    pub route: &'a mut Route,
}

/// A position in the cluster's writes. Its parts are learnt one after the other.
#[derive(Default)]
pub struct Goal {
    /// An entry after all acknowledged writes.
    index: Option<u64>,
    /// The replication id and the offset of a stream that has this entry.
    end: Option<(String, u64)>,
}

impl Route {
    /// Chooses the node: the one that the Redis follows, or else the first of `--node`. `address`
    /// is `--node-address`.
    pub fn new(
        redis: &mut Server,
        nodes: &ConnectionInfo,
        address: Option<&str>,
    ) -> Result<Route, Failure> {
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
        Ok(Route { members, address, full_copies: None })
    }

    /// Adds the preconditions of the way back.
    pub fn check(&mut self, checks: &mut Preconditions<'_>, master: DataAt) -> Result<(), Failure> {
        checks.of_way_back(&mut self.members, &self.address, master)
    }
}

impl WayBack<'_> {
    /// The node.
    pub fn node(&mut self) -> &mut Server {
        &mut self.route.members.reached[0].server
    }

    /// The command that makes the Redis a replica of the node.
    pub fn command_to_follow(&self) -> String {
        format!("REPLICAOF {} {}", host_of(&self.route.address), port_of(&self.route.address))
    }

    /// True if the Redis has a working link to the node.
    fn is_linked(&mut self) -> Result<bool, Failure> {
        let info = self.redis.info()?;
        Ok(link_of(&self.node().info()?, &info).is_some())
    }

    /// Fails unless the Redis, which holds older data than the cluster, can follow the node.
    pub fn check(&mut self) -> Result<(), Failure> {
        let master = if self.is_linked()? { DataAt::Both } else { DataAt::Cluster };
        let mut preconditions = Preconditions::new(self.redis);
        self.route.check(&mut preconditions, master)?;
        preconditions.verdict()
    }

    /// The address under which the cluster keeps the Redis. A node knows a replica by the port that
    /// it announces (`syncWithMaster`).
    pub fn kept_address(&mut self) -> String {
        let has_tls = self.redis.setting("tls-replication").is_ok_and(|it| it == "yes");
        let names = ["replica-announce-port", if has_tls { "tls-port" } else { "port" }, "port"];
        let port = |name| self.redis.setting(name).ok()?.parse::<u16>().ok().filter(|it| *it > 0);
        let port = names.into_iter().find_map(port).unwrap_or(port_of(&self.redis.address));
        join_host_port(host_of(&self.redis.address), port)
    }

    /// The change that records the Redis as the cluster's kept replica.
    pub fn keep(&mut self) -> SourceChange {
        let address = self.kept_address();
        SourceChange::Keep { host: host_of(&address).into(), port: port_of(&address) }
    }

    /// Makes the Redis a replica of the node, unless its link works.
    pub fn follow(&mut self) -> Result<(), Failure> {
        if self.is_linked()? {
            return Ok(());
        }
        let Route { members, address, .. } = &mut *self.route;
        let (node, address) = (&mut members.reached[0].server, &*address);
        if login::is_needed(self.redis, node)? {
            login::lend(self.redis, node)?;
        }
        // While it loads a copy, Redis refuses even the REPLICAOF that would change nothing.
        if master_of(&self.redis.info()?).as_ref() == Some(address) {
            return Ok(());
        }
        self.redis.change(&["REPLICAOF", host_of(address), &port_of(address).to_string()], 3)
    }

    /// Waits until the Redis has caught up.
    pub fn catch_up(&mut self, timeout: Duration) -> Result<(), Failure> {
        wait::catch_up(self, timeout)?;
        eprintln!("{} follows {}", self.redis.address, self.route.address);
        Ok(())
    }

    /// Compares both sides while writers go on.
    pub fn compare(&mut self, timeout: Duration) -> Result<LiveComparison, Failure> {
        let mut comparison = LiveComparison::connect(&self.node().named(), self.redis)?;
        comparison.prepare(self, timeout)?;
        Ok(comparison)
    }

    /// Gives a Redis that has taken over its own login back.
    pub fn restore_login(&mut self) {
        login::restore(self.redis, &mut self.route.members.reached[0].server);
    }

    /// Names the state of the cluster that Redis does not get.
    pub fn name_what_stays(&mut self) {
        let Server { address, connection, .. } = self.node();
        let indexes =
            indexes::read(address, connection).ok().flatten().map_or(0, |it| it.indexes.len());
        if indexes > 0 {
            eprintln!("stays behind: {}", counted(indexes, "index", "indexes"));
        }
        eprintln!("stays behind: changes of users and settings, and the cached scripts");
        for address in &self.route.members.unreached {
            eprintln!(
                "warning: {address} does not answer: eventual writes that only it has stay there"
            );
        }
    }

    /// Waits until each member has the fence and no eventual write, and the Redis has all entries.
    pub fn drain(&mut self, pause: Pause) -> Result<(), Failure> {
        for Member { server, .. } in
            self.route.members.reached.iter_mut().filter(|it| !it.is_standby)
        {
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

    /// Lifts the fences that the replicas of Redis have from the way there. This comes before a new
    /// copy, during which Redis does not list them, and before the pause, which one may hold up.
    pub fn lift_fences_of_replicas(&mut self) -> Result<(), Failure> {
        let id = self.redis.info()?.field("master_replid").unwrap_or_default().to_owned();
        for address in self.redis.replicas()? {
            let lifted = Server::connect(&address, &self.redis.login).and_then(|mut replica| {
                replica.master_with(&id)?;
                fence::remove(&mut replica)
            });
            if let Err(failure) = lifted {
                eprintln!(
                    "warning: {address} may stay fenced until `CONFIG SET min-replicas-to-write \
                     0`: {}",
                    failure.text
                );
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
        self.route.full_copies.get_or_insert((copies, copies)).1 = copies;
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
        if self.route.full_copies.is_some_and(|(first, latest)| latest > first + FULL_COPIES_MAX) {
            return Err(Failure::refused(
                "one full copy follows the other: raise --feed-memory, and see the logs of both",
            ));
        }
        // A strong read fails during an election.
        Ok(self.link_state(goal).unwrap_or_else(|failure| LinkState::Down(failure.text)))
    }

    fn advice(&self) -> String {
        let (redis, address) = (&self.redis.address, &self.route.address);
        let mut text = format!(
            "{redis} keeps trying to follow {address}: see its log. If a key or a library stops \
             the link, delete it, or go back by an export."
        );
        if self.route.members.reached[0].server.login.tls.is_some() {
            text += " For TLS, it must trust the cluster's authority.";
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
