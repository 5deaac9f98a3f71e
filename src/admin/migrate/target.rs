//! The cluster of a migration. Its leader, and with it the link, may move at any time.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use nodesync_base::types::{Index, Level, LinkStatus, join_host_port};
use nodesync_client::{Connection, Reply};
use nodesync_commands::SourceChange;
use nodesync_commands::table::{self, not_allowed_yet, syntax_error};
use nodesync_node::config::ConnectionInfo;
use nodesync_protocol::psync::Position;
use nodesync_service::switchover::{ReplicaofReply, Role};

use super::wait::{LinkState, POLL_INTERVAL};
use crate::admin::failure::Failure;
use crate::admin::info::Info;
use crate::admin::reconnect;

/// The nodes of `--node`.
pub struct Target {
    pub nodes: ConnectionInfo,
    /// The addresses to try, the next one first. A frozen node accepts connections, so a node that
    /// has failed goes last.
    addresses: VecDeque<String>,
    connection: Option<Connection>,
}

impl Target {
    /// A cluster that may need `timeout` for a request.
    pub fn new(mut nodes: ConnectionInfo, timeout: Duration) -> Target {
        nodes.options.timeout = timeout;
        let mut addresses = VecDeque::from(nodes.addresses.clone());
        let first = nodes.first_reachable();
        addresses.rotate_left(nodes.addresses.iter().position(|it| it == first).unwrap_or(0));
        Target { nodes, addresses, connection: None }
    }

    /// Adds the address of a member, through which a run can lift its fence if its own node fails.
    pub fn add_member(&mut self, address: &str) {
        if !self.addresses.iter().any(|known| known == address) {
            self.addresses.push_back(address.into());
        }
    }

    /// A new connection to a node.
    pub fn connect(&self) -> Result<Connection, Failure> {
        let address = &self.addresses[0];
        let connection = reconnect::open(address, &self.nodes.options);
        connection.map_err(Failure::connection(address)).map_err(Failure::with_remedy)
    }

    /// The state of the link, as a node has applied it.
    pub fn info(&mut self) -> Result<Info, Failure> {
        let reply = accepted("INFO", self.call(&["INFO", "server", "replication"])?)?;
        // With the two addresses mixed up, REPLICAOF would delete the data of a Redis.
        let info = Info::of(&reply).filter(|info| info.field("nodesync_version").is_some());
        info.ok_or_else(|| Failure::refused("--node does not name a NodeSync node"))
    }

    /// True if a node reports that no database has a key.
    pub fn has_no_keys(&mut self) -> bool {
        let reply = self.call(&["INFO", "keyspace"]).ok();
        reply.as_ref().and_then(Info::of).is_some_and(|info| !info.has_keys())
    }

    /// The role of the cluster, at a node that has reached this revision.
    pub fn role(&mut self, revision: Option<Index>) -> Result<Role, Failure> {
        let deadline = Instant::now() + self.nodes.options.timeout;
        loop {
            let info = self.info();
            let own = |info: &Info| info.field("source_revision").and_then(|it| it.parse().ok());
            match info {
                Ok(info) if own(&info) >= revision => return Ok(role_of(&info)),
                info if Instant::now() > deadline => {
                    return Err(info.err().unwrap_or(Failure::refused("the node lags")));
                }
                _ => std::thread::sleep(POLL_INTERVAL),
            }
        }
    }

    /// Compares the link with a position of the source. Fails if the link has stopped.
    pub fn link_state(&mut self, goal: &Position) -> Result<LinkState, Failure> {
        let info = match self.info() {
            Ok(info) => info,
            Err(failure) => return Ok(LinkState::Down(failure.text)),
        };
        let field = |name: &str| info.field(name).unwrap_or_default();
        let (error, offset) = (field("source_error"), field("source_repl_offset").parse::<u64>());
        // Offsets of different histories cannot be compared.
        let has_history = field("source_replid") == goal.id;
        let is_connecting = LinkStatus::connecting().reason().as_deref() == Some(error);
        Ok(match (field("source_link_status"), offset) {
            // The offset of a stopped link may lie after a write that has failed.
            ("stopped", _) => {
                return Err(Failure::refused(format!("the link has stopped: {error}")));
            }
            ("up", Err(_)) => LinkState::Working("the full copy is under way".into()),
            ("up", _) if !has_history => {
                LinkState::Down("the leader reaches another server at that address".into())
            }
            ("up", Ok(offset)) if offset >= goal.offset => LinkState::Reached,
            ("up", Ok(offset)) => {
                LinkState::Working(format!("the cluster is {} bytes behind", goal.offset - offset))
            }
            // The source may need minutes to prepare a full copy.
            ("down", _) if is_connecting => LinkState::Working(error.into()),
            ("down", _) => LinkState::Down(format!("the link is down: {error}")),
            _ => LinkState::Down("the cluster follows no source".into()),
        })
    }

    /// Sends REPLICAOF. It is idempotent, so it is repeated through an election, and at each node.
    pub fn replicaof(
        &mut self,
        change: &SourceChange,
        revision: Option<Index>,
    ) -> Result<ReplicaofReply, Failure> {
        let arguments = change.arguments(revision);
        let words =
            Vec::from_iter(["REPLICAOF"].into_iter().chain(arguments.iter().map(|it| &**it)));
        let deadline = Instant::now() + self.nodes.options.timeout;
        let mut attempts = 0;
        loop {
            let reply = self.call(&words);
            attempts += 1;
            let is_final = match &reply {
                Ok(Reply::Integer(begun)) => {
                    return Ok(ReplicaofReply::Renewed(begun.cast_unsigned()));
                }
                Ok(Reply::Error(text)) if let Some(stale) = ReplicaofReply::stale(text) => {
                    return Ok(stale);
                }
                Ok(Reply::Error(text)) if *change == SourceChange::Renew && is_too_new(text) => {
                    return Ok(ReplicaofReply::Unsupported);
                }
                Ok(Reply::Error(text)) => text.starts_with("ERR ") || text.starts_with("NOPERM "),
                reply => reply.is_ok(),
            };
            if is_final || Instant::now() > deadline && attempts >= self.addresses.len() {
                return accepted("REPLICAOF", reply?).map(|_| ReplicaofReply::Done);
            }
            // A node that is cut off from its majority answers, but in vain.
            if reply.is_ok() {
                self.leave_node();
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Sends an idempotent command. After a failure, the next command goes to the next node.
    fn call(&mut self, words: &[&str]) -> Result<Reply, Failure> {
        let connection = self.connection.take().map_or_else(|| self.connect(), Ok);
        let reply = connection.and_then(|mut connection| {
            let reply = reconnect::call(&mut connection, words, || self.connect().ok());
            self.connection = Some(connection);
            reply.map_err(Failure::connection("the cluster"))
        });
        reply.inspect_err(|_| self.leave_node())
    }

    fn leave_node(&mut self) {
        self.connection = None;
        self.addresses.rotate_left(1);
    }
}

/// True for the error by which an older release, or a lower feature level, refuses a revision.
fn is_too_new(error: &str) -> bool {
    [syntax_error(), not_allowed_yet()].contains(&table::Reply::error(error.to_owned()))
}

/// The feature level in a node's INFO.
pub fn level_of(info: &Info) -> Option<Level> {
    info.field("feature_level")?.parse().ok().map(Level)
}

/// The role of the cluster in a node's INFO.
pub fn role_of(info: &Info) -> Role {
    match info.field("source_link_status") {
        None => Role::Master,
        Some("fenced") => Role::Fenced,
        Some(_) => Role::Replica,
    }
}

/// The address of the source in a node's INFO.
pub fn source_address(info: &Info) -> Option<String> {
    Some(join_host_port(info.field("source_host")?, info.field("source_port")?))
}

/// Makes an error reply to this command a failure.
fn accepted(command: &str, reply: Reply) -> Result<Reply, Failure> {
    match reply {
        Reply::Error(text) => {
            Err(Failure::reply(&format!("the cluster refuses {command}"), &text).with_remedy())
        }
        reply => Ok(reply),
    }
}
