//! Runs of `nodesync migrate` that switch there and back, against the real cluster and a model of
//! Redis. Commands are delayed and repeated, and runs are killed or suspended at any step.
//!
//! The model has only the role of Redis. Real servers test the data
//! (`tests/processes/compatibility/replicaof`).

use std::collections::BTreeSet;

use nodesync_base::types::Index;
use nodesync_commands::SourceChange;
use nodesync_service::switchover::{
    Conflict, MigrationRun, RedisChange, ReplicaofReply, Role, Sides,
};
use nodesync_store::Store;

use super::means::{ELECTIONS, LEADER, MOMENT, demand_case, expect};
use crate::linearizability::Seen;
use crate::stage::{SERVICE_MAX, Stage};

const ONE_MASTER: &str = "at most one side of a migration takes writes";
const KEEPS_WRITES: &str = "no copy replaces a Redis that takes writes";
const ENDS_WITH_MASTER: &str = "a repeated switch ends with exactly one master";

/// The switches of a run, there and back in turn.
const SWITCHES: usize = 12;

/// The most disturbed runs before the one that ends a switch.
const DISTURBED_RUNS_MAX: u64 = 4;

/// A command that its server has not executed yet.
enum Late {
    Cluster(String),
    /// With the number of its connection.
    Redis(u64, RedisChange),
}

/// Redis, and the commands that are on their way.
#[derive(Default)]
struct Model {
    is_replica: bool,
    is_fenced: bool,
    open_connections: BTreeSet<u64>,
    latest_connection: u64,
    late: Vec<Late>,
    /// The late commands that a revision or a closed connection has stopped.
    refused: u64,
}

/// One run of the tool.
struct Tool<'a, S> {
    stage: &'a mut S,
    model: &'a mut Model,
    goes_back: bool,
    is_disturbed: bool,
    is_killed: bool,
    connection: u64,
    has_new_connection: bool,
    has_set_fence: bool,
}

/// A step has failed.
struct Failed;

impl From<Conflict> for Failed {
    fn from(_: Conflict) -> Failed {
        Failed
    }
}

pub(super) fn switch_there_and_back(stage: &mut impl Stage) {
    let model = &mut Model::default();
    follow_anew(stage, model);
    for number in 0..SWITCHES {
        let goes_back = number % 2 == 1;
        for _ in 0..stage.below(DISTURBED_RUNS_MAX + 1) {
            Tool::new(stage, model, goes_back, true).run();
        }
        Tool::new(stage, model, goes_back, false).run();
        while !model.late.is_empty() {
            deliver_late(stage, model);
        }
        let reply = call(stage, "DEL none");
        if reply.is_ok() == goes_back || model.takes_writes() != goes_back {
            let how = format!(
                "switch {number}: the cluster answers {reply:?}, Redis is {:?}",
                model.role()
            );
            return stage.fail(ENDS_WITH_MASTER, how);
        }
        if goes_back {
            follow_anew(stage, model);
        }
    }
    demand_case(stage, "a late command is refused", model.refused > 0);
    expect(stage, LEADER, "REPLICAOF NO ONE", "OK");
}

/// The operator begins a migration by hand. No client writes meanwhile.
fn follow_anew(stage: &mut impl Stage, model: &mut Model) {
    (model.is_replica, model.is_fenced) = (false, false);
    expect(stage, LEADER, "REPLICAOF NO ONE", "OK");
    expect(stage, LEADER, "REPLICAOF redis 6379", "OK");
}

fn call(stage: &mut impl Stage, line: &str) -> Result<Seen, String> {
    let node = stage.any_node();
    let client = stage.new_client(node);
    let reply = stage.call(client, line);
    stage.hang_up(client);
    reply
}

fn deliver_late(stage: &mut impl Stage, model: &mut Model) {
    let is_refused = match model.late.swap_remove(stage.below(model.late.len() as u64) as usize) {
        Late::Cluster(line) => {
            call(stage, &line).is_err_and(|it| ReplicaofReply::stale(&it).is_some())
        }
        Late::Redis(connection, change) => !model.execute(stage, connection, change),
    };
    model.refused += u64::from(is_refused);
    check_one_master(stage, model);
}

fn check_one_master(stage: &mut impl Stage, model: &Model) {
    if model.takes_writes() && call(stage, "DEL none").is_ok() {
        stage
            .fail(ONE_MASTER, "Redis is a master, and the cluster has acknowledged a write".into());
    }
}

impl Model {
    fn role(&self) -> Role {
        match self {
            Model { is_replica: true, .. } => Role::Replica,
            Model { is_fenced: true, .. } => Role::Fenced,
            _ => Role::Master,
        }
    }

    fn takes_writes(&self) -> bool {
        self.role() == Role::Master
    }

    /// Returns the number of a new connection.
    fn connect(&mut self) -> u64 {
        self.latest_connection += 1;
        self.open_connections.insert(self.latest_connection);
        self.latest_connection
    }

    /// False if the connection is closed.
    fn execute(&mut self, stage: &mut impl Stage, connection: u64, change: RedisChange) -> bool {
        let is_open = self.open_connections.contains(&connection);
        match change {
            _ if !is_open => {}
            RedisChange::Fence => self.is_fenced = true,
            RedisChange::UndoFence | RedisChange::RemoveFence => self.is_fenced = false,
            RedisChange::Follow if self.takes_writes() => {
                stage.fail(KEEPS_WRITES, "a master without a fence gets REPLICAOF".into());
            }
            RedisChange::Follow => self.is_replica = true,
            RedisChange::Promote => self.is_replica = false,
        }
        is_open
    }
}

impl<'a, S: Stage> Tool<'a, S> {
    fn new(stage: &'a mut S, model: &'a mut Model, goes_back: bool, is_disturbed: bool) -> Self {
        let (is_killed, has_new_connection, has_set_fence) = Default::default();
        let connection = model.connect();
        Tool {
            stage,
            model,
            goes_back,
            is_disturbed,
            is_killed,
            connection,
            has_new_connection,
            has_set_fence,
        }
    }

    /// `--switch --keep-replica` or `--switch-back`. Like the tool, it changes nothing if the roles
    /// are exchanged already.
    fn run(&mut self) {
        let (host, port) = (|| "redis".to_owned(), 6379);
        let Ok(run) = MigrationRun::begin(self) else { return };
        if self.goes_back {
            _ = run.switch_back(self, &SourceChange::Fence { host: host(), port });
            return;
        }
        let keep = SourceChange::Keep { host: host(), port };
        _ = run
            .follow(self, &SourceChange::Start { host: host(), port })
            .map(|()| run.switch(self, Some(&keep)));
        let copies_anew = self.stage.chance(1, 3);
        _ = MigrationRun::begin(self).and_then(|run| run.keep_replica(self, &keep, copies_anew));
    }

    fn strikes(&mut self, rarity: u64) -> bool {
        self.is_disturbed && self.stage.chance(1, rarity)
    }

    /// All that may happen between two steps.
    fn pause(&mut self) -> Result<(), Failed> {
        self.is_killed |= self.strikes(25) || self.stage.has_failed();
        if self.is_killed {
            return Err(Failed);
        }
        if !self.model.late.is_empty() && self.stage.chance(1, 8) {
            deliver_late(self.stage, self.model);
        }
        // The run is suspended, and the operator repeats the command.
        if self.strikes(20) {
            Tool::new(self.stage, self.model, self.goes_back, false).run();
        }
        if self.strikes(100) {
            let node = self.stage.any_node();
            self.stage.node(node).kill();
            self.stage.node(node).start();
            self.stage.pass(ELECTIONS);
            self.stage.wait_for_idle_logs();
        }
        Ok(())
    }
}

fn role_of(store: &Store) -> Role {
    match store.following.source() {
        None => Role::Master,
        Some(source) if source.is_fence() => Role::Fenced,
        Some(_) => Role::Replica,
    }
}

impl<S: Stage> Sides for Tool<'_, S> {
    type Error = Failed;

    fn replicaof(
        &mut self,
        change: &SourceChange,
        revision: Option<Index>,
    ) -> Result<ReplicaofReply, Failed> {
        self.pause()?;
        let line = format!("REPLICAOF {}", change.arguments(revision).join(" "));
        // A frozen node keeps the command. The run may then try another node.
        if self.strikes(4) {
            self.model.late.push(Late::Cluster(line.clone()));
            if self.strikes(2) {
                return Err(Failed);
            }
        }
        let mut reply = call(self.stage, &line);
        // The reply is lost, and the command is repeated.
        if self.strikes(8) {
            reply = call(self.stage, &line);
        }
        check_one_master(self.stage, self.model);
        match reply {
            Ok(Seen::Integer(begun)) => Ok(ReplicaofReply::Renewed(begun.cast_unsigned())),
            Ok(_) => Ok(ReplicaofReply::Done),
            Err(error) => ReplicaofReply::stale(&error).ok_or(Failed),
        }
    }

    fn cluster_role(&mut self, revision: Option<Index>) -> Result<Role, Failed> {
        self.pause()?;
        let node = self.stage.any_node();
        let store = self.stage.nodes()[node].process.as_ref().ok_or(Failed)?.writer.store();
        self.stage.wait("a node reaches a revision", SERVICE_MAX, |_| {
            Some(store.following.switchover().revision) >= revision
        });
        Ok(role_of(&store))
    }

    fn redis_role(&mut self) -> Result<Role, Failed> {
        self.pause()?;
        Ok(self.model.role())
    }

    fn reconnect(&mut self) -> Result<bool, Failed> {
        self.pause()?;
        if !self.model.open_connections.contains(&self.connection) {
            (self.connection, self.has_new_connection) = (self.model.connect(), true);
        }
        Ok(self.has_new_connection)
    }

    fn close_other_connections(&mut self) -> Result<(), Failed> {
        self.pause()?;
        self.model.open_connections.contains(&self.connection).then_some(()).ok_or(Failed)?;
        self.model.open_connections.retain(|open| *open == self.connection);
        self.has_new_connection = false;
        Ok(())
    }

    fn change_redis(&mut self, change: RedisChange) -> Result<(), Failed> {
        self.pause()?;
        match change {
            RedisChange::Fence => self.has_set_fence = !self.model.is_fenced,
            RedisChange::UndoFence if !self.has_set_fence => return Err(Failed),
            _ => {}
        }
        // After a time-out the tool gives its connection up, but Redis still has it.
        if self.strikes(4) {
            self.model.late.push(Late::Redis(std::mem::take(&mut self.connection), change));
            return Err(Failed);
        }
        let is_done = self.model.execute(self.stage, self.connection, change);
        check_one_master(self.stage, self.model);
        is_done.then_some(()).ok_or(Failed)
    }

    fn prepare(&mut self) -> Result<(), Failed> {
        self.stage.pass(MOMENT);
        self.pause()
    }

    fn drain(&mut self) -> Result<(), Failed> {
        self.pause()?;
        if self.strikes(3) { Err(Failed) } else { Ok(()) }
    }
}
