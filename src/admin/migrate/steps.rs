//! The steps of a run at the real servers.
//! [`MigrationRun`](nodesync_service::switchover::MigrationRun) orders them.

use std::time::{Duration, Instant};

use nodesync_base::types::Index;
use nodesync_commands::SourceChange;
use nodesync_protocol::psync::Position;
use nodesync_service::switchover::{Conflict, RedisChange, ReplicaofReply, Role, Sides};

use super::FenceScope;
use super::comparison::LiveComparison;
use super::fence::{self, Fence};
use super::members::Members;
use super::migration::Migration;
use super::preconditions::check_memory;
use super::source::{Server, master_of};
use super::wait::{self, LinkState, Pause, Replication, check_interrupt};
use crate::admin::compare::Scope;
use crate::admin::failure::Failure;

/// The nodes get the source's login at most this often. Their leader tries it within that time.
const LOGIN_INTERVAL: Duration = Duration::from_secs(3);

impl From<Conflict> for Failure {
    fn from(conflict: Conflict) -> Failure {
        Failure::refused(match conflict {
            Conflict::Superseded => "another run or a REPLICAOF has come between",
            Conflict::Roles => "the cluster or Redis has another role by now: repeat this command",
        })
    }
}

impl Sides for Migration<'_> {
    type Error = Failure;

    fn replicaof(
        &mut self,
        change: &SourceChange,
        revision: Option<Index>,
    ) -> Result<ReplicaofReply, Failure> {
        let reply = self.target.replicaof(change, revision)?;
        // Say so at once: a killed run leaves its fence.
        if matches!(change, SourceChange::Fence { .. }) && reply == ReplicaofReply::Done {
            eprintln!("fenced the cluster (to undo: REPLICAOF NO ONE)");
        }
        Ok(reply)
    }

    fn cluster_role(&mut self, revision: Option<Index>) -> Result<Role, Failure> {
        self.target.role(revision)
    }

    fn redis_role(&mut self) -> Result<Role, Failure> {
        if master_of(&self.source.redis_info()?).is_some() {
            return Ok(Role::Replica);
        }
        match fence::way_to_lift(&mut self.source) {
            Ok(Some(_)) => Ok(Role::Fenced),
            // A server that does not show its settings to this tool has got no fence from it.
            Ok(None) | Err(Failure { code: 1, .. }) => Ok(Role::Master),
            Err(failure) => Err(failure),
        }
    }

    fn reconnect(&mut self) -> Result<bool, Failure> {
        self.source.reconnect()
    }

    fn close_other_connections(&mut self) -> Result<(), Failure> {
        self.source.close_other_connections()
    }

    fn change_redis(&mut self, change: RedisChange) -> Result<(), Failure> {
        match change {
            RedisChange::Fence if self.args.fence == FenceScope::None => Ok(()),
            RedisChange::Fence => {
                self.fence.insert(Fence::plan(&mut self.source)?).set(&mut self.source)
            }
            RedisChange::UndoFence => {
                self.fence.as_ref().map_or(Ok(()), |it| it.undo(&mut self.source))
            }
            RedisChange::RemoveFence => fence::remove(&mut self.source),
            RedisChange::Follow => self.way_back()?.follow(),
            RedisChange::Promote => self.source.change(&["REPLICAOF", "NO", "ONE"], 3),
        }
    }

    fn prepare(&mut self) -> Result<(), Failure> {
        let timeout = self.timeout;
        if self.args.switch_back {
            let mut back = self.way_back()?;
            back.catch_up(timeout)?;
            back.name_what_stays();
            self.comparison = Some(back.compare(timeout)?);
        } else {
            self.prepare_switch()?;
        }
        self.pause = Pause::begin(timeout);
        Ok(())
    }

    fn drain(&mut self) -> Result<(), Failure> {
        if self.args.switch_back { self.drain_cluster() } else { self.drain_source() }?;
        check_interrupt()
    }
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

    fn prepare_switch(&mut self) -> Result<(), Failure> {
        let timeout = self.timeout;
        // The full copy of a replica replaces the only other copy of the data.
        if self.args.keep_replica {
            let mut back = self.way_back()?;
            back.route.members.start_feeds()?;
            let mut comparison = LiveComparison::connect(&back.node().named(), back.redis)?;
            comparison.prepare(self, timeout)?;
            self.comparison = Some(comparison);
        }
        if self.args.fence == FenceScope::All {
            self.guard_against_failover().map_err(|failure| {
                failure.followed_by("\n--fence source skips replicas and Sentinels.")
            })?;
        }
        wait::catch_up(self, timeout)
    }

    /// Waits for the last write of the fenced source, and compares if it is to become a replica.
    fn drain_source(&mut self) -> Result<(), Failure> {
        let last = self.pause.drain(self)?;
        if let Some(comparison) = self.comparison.take() {
            comparison.finish(self.pause, Scope::Everything, "the cluster")?;
        }
        // A failover or an operator may have come between. After a restart, calls fail.
        let lacks_fence = self.fence.is_some() && fence::way_to_lift(&mut self.source)?.is_none();
        if self.source.position()?.id != last.id || lacks_fence {
            return Err(Failure::refused("the source has lost its fence or its role meanwhile"));
        }
        // The keys of a slot that has moved away meanwhile were deleted here too.
        self.source.refuse_shard()
    }

    /// Waits for the last write of the fenced cluster, and compares.
    fn drain_cluster(&mut self) -> Result<(), Failure> {
        let pause = self.pause;
        let comparison = self.comparison.take().expect("`prepare` has begun it");
        let mut back = self.way_back()?;
        back.drain(pause)?;
        // The full copy of a replica has no indexes.
        comparison.finish(pause, Scope::WithoutIndexes, "Redis")?;
        // An eventual write may have been on its way between two nodes. An operator may have lifted
        // the fence, or given the Redis another master.
        back.drain(pause)?;
        // A new copy, or the latest writes, may have come after the preconditions.
        check_memory(back.redis)
    }

    /// Makes sure that writers find no other master, now or later. They do not notice this step.
    fn guard_against_failover(&mut self) -> Result<(), Failure> {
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
            let fence = Fence::plan(&mut replica)?;
            let is_set = fence.set(&mut replica);
            self.replica_fences.push(fence);
            is_set?;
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
