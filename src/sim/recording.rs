//! The events of a run as values, from which a tool draws a diagram: each message with both of its
//! ends, the role of each node, and the events that a headline of the trace tells.
//!
//! Recording uses no random number and adds nothing to the trace, so a recorded run is the same as
//! one that is not. Left out: chunks of snapshots, publications, and the bytes of clients, whose
//! requests are there.

use nodesync_base::types::{Index, NodeId, Term};
use nodesync_raft::replica::{AppendAck, Envelope, Message, RoleName, Status};

use crate::trace::is_headline;
use crate::words;

/// The recorded events of a run, each list in the order of time. Nodes are named by their places in
/// `nodes`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recording {
    /// The ids of the nodes.
    pub nodes: Vec<NodeId>,
    /// All messages, also those that were lost.
    pub messages: Vec<SentMessage>,
    /// The changes of the nodes' roles and terms.
    pub roles: Vec<RoleChange>,
    /// The moments at which nodes learned that more of the log is committed.
    pub commits: Vec<Commit>,
    /// The other events.
    pub incidents: Vec<Incident>,
}

/// A message from one node to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SentMessage {
    /// The sender.
    pub from: usize,
    /// The receiver.
    pub to: usize,
    /// The time at which it left, in microseconds since the run began.
    pub sent_micros: u64,
    /// The time at which the receiver took it; `None` if it never did.
    pub arrived_micros: Option<u64>,
    /// The sender's term.
    pub term: Term,
    /// Its part in the protocol.
    pub purpose: Purpose,
    /// Two or three words.
    pub label: String,
    /// The whole content.
    pub text: String,
}

/// The part of a message in the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A sign of life.
    Heartbeat,
    /// Votes and what leads to them.
    Election,
    /// Entries of the log, and their acknowledgements.
    Replication,
    /// Requests that one node passes on to another, and their answers.
    Service,
}

/// From this moment on a node has this role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoleChange {
    /// The node.
    pub node: usize,
    /// Microseconds since the run began.
    pub at_micros: u64,
    /// The role; `None` while no process runs.
    pub role: Option<RoleName>,
    /// The node's term.
    pub term: Term,
}

/// From this moment on a node knows that its log is committed up to this index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Commit {
    /// The node.
    pub node: usize,
    /// Microseconds since the run began.
    pub at_micros: u64,
    /// The last committed index.
    pub index: Index,
    /// True if the node leads: it has decided this, and the others hear of it.
    pub is_leader: bool,
}

/// An event at a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incident {
    /// The node.
    pub node: usize,
    /// Microseconds since the run began.
    pub at_micros: u64,
    /// The sentence of the trace.
    pub text: String,
    /// True for the request of a client, or its end.
    pub is_request: bool,
}

impl Recording {
    /// Adds a message that leaves its node. Returns its place, for [`Recording::arrived`].
    pub fn sent(&mut self, at_micros: u64, [from, to]: [usize; 2], envelope: &Envelope) -> usize {
        let (purpose, label) = summary(&envelope.message);
        self.messages.push(SentMessage {
            from,
            to,
            sent_micros: at_micros,
            arrived_micros: None,
            term: envelope.term,
            purpose,
            label,
            text: words::message(&envelope.message),
        });
        self.messages.len() - 1
    }

    /// The receiver has taken the message at this place.
    pub fn arrived(&mut self, at_micros: u64, place: usize) {
        self.messages[place].arrived_micros = Some(at_micros);
    }

    /// Notes a node's role, term and commit index, as far as they have changed. `None`: no process
    /// runs.
    pub fn status(&mut self, at_micros: u64, node: usize, status: Option<&Status>) {
        let role = status.map(|status| status.role);
        let term = status.map_or(0, |status| status.term);
        let last = self.roles.iter().rfind(|change| change.node == node);
        if last.is_none_or(|last| last.role != role || (role.is_some() && last.term != term)) {
            self.roles.push(RoleChange { node, at_micros, role, term });
        }
        let Some(status) = status else { return };
        let known = self.commits.iter().rfind(|commit| commit.node == node);
        if status.commit > known.map_or(0, |commit| commit.index) {
            let is_leader = status.role == RoleName::Leader;
            self.commits.push(Commit { node, at_micros, index: status.commit, is_leader });
        }
    }

    /// Notes an event of the trace, if it is a headline or concerns a client.
    pub fn incident(&mut self, at_micros: u64, node: usize, text: String) {
        let is_request = ["gets request", "request "].iter().any(|begin| text.starts_with(begin));
        if is_headline(&text) || is_request {
            self.incidents.push(Incident { node, at_micros, text, is_request });
        }
    }
}

/// A message in two or three words.
fn summary(message: &Message) -> (Purpose, String) {
    use Purpose::{Election, Heartbeat, Replication, Service};
    let (purpose, label) = match message {
        Message::Heartbeat(_) => (Heartbeat, "heartbeat".into()),
        Message::Append(append) => {
            let label = match &append.entries[..] {
                // It tells how far the log is committed.
                [] => format!("committed: {}", append.commit),
                [one] => format!("append {}", one.index),
                [first, .., last] => format!("append {}–{}", first.index, last.index),
            };
            (Replication, label)
        }
        Message::AppendAck(AppendAck::Matched(index)) => (Replication, format!("on disk: {index}")),
        Message::AppendAck(AppendAck::Received(index)) => {
            (Replication, format!("in memory: {index}"))
        }
        Message::AppendAck(AppendAck::Missing { prev_index, .. }) => {
            (Replication, format!("lacks {prev_index}"))
        }
        Message::Vote(vote) if vote.pre => (Election, "would you vote for me?".into()),
        Message::Vote(_) => (Election, "vote for me!".into()),
        Message::VoteReply(reply) => {
            let label = match (reply.pre, reply.granted) {
                (true, true) => "I would",
                (true, false) => "I would not",
                (false, true) => "my vote",
                (false, false) => "no vote",
            };
            (Election, label.into())
        }
        Message::Campaign => (Election, "lead in my place".into()),
        Message::FetchState { .. } => (Replication, "fetch my state".into()),
        Message::FetchRefused => (Replication, "snapshot, please".into()),
        Message::ReportApplied { index } => (Replication, format!("applied {index}?")),
        Message::Durable { index } => (Replication, format!("I have {index}")),
        Message::Forward(_) => (Service, "write, please".into()),
        Message::Refuse { .. } => (Service, "refused".into()),
        Message::ReadIndex { .. } => (Service, "may I read?".into()),
        Message::ReadIndexReply { index, .. } | Message::ReadIndexAhead { index, .. } => {
            (Service, format!("read at {index}"))
        }
        Message::Stamp { .. } => (Service, "stamp, please".into()),
        Message::Stamped(_) => (Service, "stamped".into()),
        Message::Spread(_) => (Service, "copy of writes".into()),
    };
    (purpose, label)
}
