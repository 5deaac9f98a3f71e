//! `nodesync migrate` moves the writes of an application from a Redis to a cluster, and back. The
//! two *sides* must never both take writes. So the old master is first *fenced* (it refuses
//! writes), and its replica is promoted only after it has *drained* the last write. The tool and
//! the simulator run these steps, each with its own [`Sides`].
//!
//! ```text
//! switch:      fence Redis       ─▶ drain ─▶ REPLICAOF NO ONE at the cluster
//! switch back: fence the cluster ─▶ drain ─▶ REPLICAOF NO ONE at Redis
//! ```
//!
//! A *run* is one invocation of the tool. A run that fails before the last step lifts its fence.
//! Once the last step may have been sent, the fence stays. A run may also be killed at any point,
//! and any of its commands may arrive after a later run has ended. So each run first revokes the
//! authority of all earlier runs:
//!
//! - **At the cluster** the run begins a new *revision*. Each change names its revision, and the
//!   cluster refuses a stale one.
//! - **At Redis**, which has no revisions, the run closes the connections of earlier runs. A run
//!   that has reconnected checks its revision before it changes anything. The check proves that the
//!   new connection existed before any later run began, so a later run will close it.
//!
//! After a switch, Redis may stay a replica of the cluster, the *kept* replica, for switching back.
//! The tool's REPLICAOF has private options: RENEW only begins a new revision, CHECK only tests the
//! revision, KEEP records the kept replica, FENCE makes the cluster refuse writes, and COPY makes
//! it take a full copy even if it could resume.

use nodesync_base::types::Index;
use nodesync_commands::SourceChange;

/// How a side treats the writes of clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The side takes writes.
    Master,
    /// The side refuses writes, and follows another server.
    Replica,
    /// The side refuses writes, and follows no server.
    Fenced,
}

/// The cluster's reply to REPLICAOF.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaofReply {
    /// The change is made.
    Done,
    /// This revision has begun.
    Renewed(Index),
    /// Nothing is changed, because the cluster is at this other revision.
    Stale(Index),
    /// The cluster's release or feature level has no revisions.
    Unsupported,
}

impl ReplicaofReply {
    /// The reply for this error, if it names another revision.
    pub fn stale(error: &str) -> Option<ReplicaofReply> {
        let revision = error.strip_prefix(SourceChange::STALE)?.split_whitespace().next()?;
        revision.parse().ok().map(ReplicaofReply::Stale)
    }
}

/// A command for Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RedisChange {
    /// Make Redis refuse writes while it is a master.
    Fence,
    /// Lift the fence that this run has set.
    UndoFence,
    /// Lift the fence of any run.
    RemoveFence,
    /// Make Redis a replica of a live node.
    Follow,
    /// Make Redis a master.
    Promote,
}

/// Why a run must not go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// The cluster has left the run's revision.
    Superseded,
    /// The present roles do not allow this step.
    Roles,
}

/// The cluster and the Redis. A command that has failed may still arrive at any later time.
pub trait Sides {
    /// Why a step has failed.
    type Error: From<Conflict>;

    /// Sends REPLICAOF to the cluster, perhaps several times.
    fn replicaof(
        &mut self,
        change: &SourceChange,
        revision: Option<Index>,
    ) -> Result<ReplicaofReply, Self::Error>;

    /// The cluster's role, at a node that has reached this revision.
    fn cluster_role(&mut self, revision: Option<Index>) -> Result<Role, Self::Error>;

    /// The role of Redis.
    fn redis_role(&mut self) -> Result<Role, Self::Error>;

    /// Replaces a lost connection to Redis. Returns true if the connection is newer than the latest
    /// call of [`Sides::close_other_connections`].
    fn reconnect(&mut self) -> Result<bool, Self::Error>;

    /// Closes the connections of all runs to Redis, except the present connection.
    fn close_other_connections(&mut self) -> Result<(), Self::Error>;

    /// Changes Redis over the present connection, and never over a new one.
    fn change_redis(&mut self, change: RedisChange) -> Result<(), Self::Error>;

    /// Does all the work that is possible before the fence, while clients still write.
    fn prepare(&mut self) -> Result<(), Self::Error>;

    /// Waits until the replica has the last write of its fenced master.
    fn drain(&mut self) -> Result<(), Self::Error>;
}

/// A switch that has not succeeded.
#[derive(Debug)]
pub enum SwitchFailure<E> {
    /// The roles are not exchanged.
    Abandoned {
        /// The failure.
        cause: E,
        /// False if the former master may still be fenced.
        is_writable: bool,
    },
    /// The roles may be exchanged, so the fence stays.
    Unknown(E),
}

/// One invocation of the tool, with the revision that gives it authority.
#[derive(Clone, Copy, Debug)]
pub struct MigrationRun {
    /// `None` if the cluster has no revisions.
    revision: Option<Index>,
}

/// A retried RENEW may be refused because its own first copy has arrived, or a late RENEW of an
/// earlier run.
const RENEW_ATTEMPTS: usize = 10;

impl MigrationRun {
    /// Takes over from all earlier runs. Their commands have no effect from then on.
    pub fn begin<S: Sides>(sides: &mut S) -> Result<MigrationRun, S::Error> {
        // The connection must be older than the revision.
        sides.reconnect()?;
        let mut known = 0;
        for _ in 0..RENEW_ATTEMPTS {
            let revision = match sides.replicaof(&SourceChange::Renew, Some(known))? {
                ReplicaofReply::Stale(present) => {
                    known = present;
                    continue;
                }
                ReplicaofReply::Renewed(revision) => Some(revision),
                ReplicaofReply::Done | ReplicaofReply::Unsupported => None,
            };
            sides.close_other_connections()?;
            return Ok(MigrationRun { revision });
        }
        Err(Conflict::Superseded.into())
    }

    /// False if the cluster cannot refuse a late command.
    pub fn has_revision(self) -> bool {
        self.revision.is_some()
    }

    /// True if the cluster says that another run, or a REPLICAOF, has come since this run began.
    pub fn is_superseded<S: Sides>(self, sides: &mut S) -> bool {
        let check = |sides: &mut S| sides.replicaof(&SourceChange::Check, self.revision);
        self.has_revision() && matches!(check(sides), Ok(ReplicaofReply::Stale(_)))
    }

    /// Makes the cluster follow Redis, by [`SourceChange::Start`] or [`SourceChange::Copy`].
    pub fn follow<S: Sides>(self, sides: &mut S, start: &SourceChange) -> Result<(), S::Error> {
        match (sides.cluster_role(self.revision)?, sides.redis_role()?) {
            (Role::Master, Role::Master) | (Role::Replica, Role::Master | Role::Fenced) => {
                self.change_cluster(sides, start)
            }
            _ => Err(Conflict::Roles.into()),
        }
    }

    /// Makes Redis refuse writes, and the cluster take them. Before that, `keep` records Redis as
    /// the kept replica. If this run is killed after the switch, `status` then reports the replica
    /// as missing.
    pub fn switch<S: Sides>(
        self,
        sides: &mut S,
        keep: Option<&SourceChange>,
    ) -> Result<(), SwitchFailure<S::Error>> {
        let mut is_fence_sent = false;
        let mut fence_and_drain = || {
            self.expect_cluster(sides, &[Role::Replica])?;
            sides.prepare()?;
            keep.map_or(Ok(()), |keep| self.record(sides, keep))?;
            self.renew_connection(sides)?;
            is_fence_sent = true;
            sides.change_redis(RedisChange::Fence)?;
            sides.drain()
        };
        if let Err(cause) = fence_and_drain() {
            let is_writable =
                !is_fence_sent || self.change_redis(sides, RedisChange::UndoFence).is_ok();
            return Err(SwitchFailure::Abandoned { cause, is_writable });
        }
        self.end_source(sides).map_err(SwitchFailure::Unknown)
    }

    /// Makes Redis a replica of the cluster, and records it with `keep`. With `copies_anew`, Redis
    /// gets a full copy even if it could resume.
    pub fn keep_replica<S: Sides>(
        self,
        sides: &mut S,
        keep: &SourceChange,
        copies_anew: bool,
    ) -> Result<(), S::Error> {
        self.expect_cluster(sides, &[Role::Master])?;
        self.record(sides, keep)?;
        if copies_anew {
            // A promotion gives Redis a history of its own, which no node can continue.
            self.change_redis(sides, RedisChange::Fence)?;
            self.change_redis(sides, RedisChange::Promote)?;
        }
        self.change_redis(sides, RedisChange::Follow)
    }

    /// Makes the cluster refuse writes by `fence`, and Redis take them.
    pub fn switch_back<S: Sides>(
        self,
        sides: &mut S,
        fence: &SourceChange,
    ) -> Result<(), SwitchFailure<S::Error>> {
        let (mut former, mut is_fence_sent) = (None, false);
        let mut fence_and_drain = || {
            former = Some(self.expect_cluster(sides, &[Role::Master, Role::Fenced])?);
            if sides.redis_role()? != Role::Replica {
                return Err(Conflict::Roles.into());
            }
            self.change_redis(sides, RedisChange::Follow)?;
            sides.prepare()?;
            is_fence_sent = true;
            self.change_cluster(sides, fence)?;
            sides.drain()?;
            // Redis's fence does not apply to a replica, so it can be lifted before the promotion.
            self.change_redis(sides, RedisChange::RemoveFence)
        };
        if let Err(cause) = fence_and_drain() {
            // If an earlier run has fenced the cluster, Redis may be a master already: keep that
            // fence.
            let is_writable =
                former == Some(Role::Master) && (!is_fence_sent || self.end_source(sides).is_ok());
            return Err(SwitchFailure::Abandoned { cause, is_writable });
        }
        self.change_redis(sides, RedisChange::Promote).map_err(SwitchFailure::Unknown)
    }

    /// Records the kept replica in the log. A cluster without revisions cannot record it.
    fn record<S: Sides>(self, sides: &mut S, keep: &SourceChange) -> Result<(), S::Error> {
        if self.has_revision() { self.change_cluster(sides, keep) } else { Ok(()) }
    }

    /// Lets the cluster take writes.
    fn end_source<S: Sides>(self, sides: &mut S) -> Result<(), S::Error> {
        match sides.replicaof(&SourceChange::End { is_forced: false }, self.revision)? {
            // A stale revision may only mean that the first copy of this retried command has
            // arrived. In that case the cluster is a master.
            ReplicaofReply::Stale(present)
                if sides.cluster_role(Some(present))? != Role::Master =>
            {
                Err(Conflict::Superseded.into())
            }
            _ => Ok(()),
        }
    }

    fn expect_cluster<S: Sides>(self, sides: &mut S, roles: &[Role]) -> Result<Role, S::Error> {
        let role = sides.cluster_role(self.revision)?;
        if roles.contains(&role) { Ok(role) } else { Err(Conflict::Roles.into()) }
    }

    fn change_cluster<S: Sides>(
        self,
        sides: &mut S,
        change: &SourceChange,
    ) -> Result<(), S::Error> {
        match sides.replicaof(change, self.revision)? {
            ReplicaofReply::Stale(_) => Err(Conflict::Superseded.into()),
            _ => Ok(()),
        }
    }

    fn change_redis<S: Sides>(self, sides: &mut S, change: RedisChange) -> Result<(), S::Error> {
        self.renew_connection(sides)?;
        sides.change_redis(change)
    }

    /// Reconnects if needed, and makes sure that any later run will close the connection to Redis.
    fn renew_connection<S: Sides>(self, sides: &mut S) -> Result<(), S::Error> {
        if sides.reconnect()? {
            if self.has_revision() {
                self.change_cluster(sides, &SourceChange::Check)?;
            }
            // The run's own former connection may still hold a command.
            sides.close_other_connections()?;
        }
        Ok(())
    }
}
