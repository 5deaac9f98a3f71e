//! The tool's connections to a cluster. When the asked node fails, another one takes its place.

use std::collections::{BTreeMap, VecDeque};
use std::thread;
use std::time::{Duration, Instant};

use nodesync_client::{Connection, Error, Options, Reply};
use nodesync_node::config::CallError;
use nodesync_node::health::{GroupReport, Report};

use super::PAUSE;
use crate::tools::exit::{IO, ToolError, VIOLATION};

/// The time for which a request is repeated. An election or a restart takes less.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);

/// The longest wait for a connection or a list. A node answers SLOTS LIST from its memory.
const LIST_MAX: Duration = Duration::from_secs(3);

/// The kinds of errors that no repetition and no other node would change.
const FINAL: [&str; 4] = ["ERR", "NOAUTH", "NOPERM", "WRONGPASS"];

const LIST: [&str; 2] = ["SLOTS", "LIST"];

/// The nodes of a cluster.
pub struct Nodes {
    options: Options,
    /// The known addresses. The first one is asked.
    addresses: VecDeque<String>,
    connections: BTreeMap<String, Connection>,
    /// True once a node has listed the groups.
    has_listed: bool,
    /// The cluster of the first node that has named one.
    cluster_id: Option<String>,
}

impl Nodes {
    /// A cluster of which one node is known.
    pub fn new(address: String, options: Options) -> Nodes {
        let (addresses, connections) = ([address].into(), BTreeMap::new());
        Nodes { options, addresses, connections, has_listed: false, cluster_id: None }
    }

    /// The groups, as the asked node knows them. A source's move is as its leader reports it.
    pub fn groups(&mut self) -> Result<Vec<GroupReport>, ToolError> {
        let mut groups = parse(&self.call(&LIST)?);
        if groups.is_empty() && !self.has_listed {
            return Err((VIOLATION, "this node's group has not joined its cluster yet".into()));
        }
        self.has_listed = true;
        for (_, address) in groups.iter().flat_map(|group| &group.members) {
            if !self.addresses.contains(address) {
                self.addresses.push_back(address.clone());
            }
        }
        // Only the leader knows what a move waits for.
        for group in groups.iter_mut().filter(|group| group.to.is_some()) {
            if let Some(own) = self.ask_leader(group).filter(|own| own.to == group.to) {
                group.note = own.note;
            }
        }
        Ok(groups)
    }

    /// A group as its leader describes it; `None` if that node does not answer.
    pub fn ask_leader(&mut self, group: &GroupReport) -> Option<GroupReport> {
        self.list_at_leader(group)?.into_iter().find(|own| own.number == group.number)
    }

    /// All groups, as the leader of this one lists them; `None` if that node has no list.
    pub fn list_at_leader(&mut self, group: &GroupReport) -> Option<Vec<GroupReport>> {
        Some(parse(&self.call_leader(group, &LIST)?)).filter(|groups| !groups.is_empty())
    }

    /// Sends a request to the leader of a group, once; `None` if that node does not answer.
    pub fn call_leader(&mut self, group: &GroupReport, words: &[&str]) -> Option<Reply> {
        let (_, address) = group.members.iter().find(|(id, _)| Some(*id) == group.leader)?;
        self.call_at(address, words).ok()
    }

    /// Sends a request until a node answers it. Each request of SLOTS may be repeated, and dropping
    /// a silent connection cancels the earlier copy.
    pub fn call(&mut self, words: &[&str]) -> Result<Reply, ToolError> {
        let begun = Instant::now();
        loop {
            let address = self.addresses[0].clone();
            let failure = match self.call_at(&address, words) {
                Ok(Reply::Error(text)) if FINAL.iter().any(|kind| text.starts_with(kind)) => {
                    return Err((VIOLATION, CallError::refusal(&text).to_string()));
                }
                Ok(Reply::Error(text)) => (VIOLATION, CallError::reply(&text).to_string()),
                Ok(reply) => return Ok(reply),
                Err(error) => (IO, format!("{address}: {}", CallError::from(error))),
            };
            // A mistyped address must not keep the user waiting.
            if !self.has_listed || begun.elapsed() > RETRY_TIMEOUT {
                return Err(failure);
            }
            self.addresses.rotate_left(1);
            thread::sleep(PAUSE);
        }
    }

    fn call_at(&mut self, address: &str, words: &[&str]) -> Result<Reply, Error> {
        let kept = self.connections.remove(address);
        let mut connection = kept.map_or_else(|| self.connect(address), Ok)?;
        connection.set_timeout(if words == LIST { LIST_MAX } else { self.options.timeout });
        let reply = connection.call(words)?;
        self.connections.insert(address.to_owned(), connection);
        Ok(reply)
    }

    /// Connects to a node of this cluster. Another cluster may have the addresses of a lost group.
    fn connect(&mut self, address: &str) -> Result<Connection, Error> {
        let quick =
            Options { connect_timeout: LIST_MAX, timeout: LIST_MAX, ..self.options.clone() };
        let mut connection = Connection::connect_cancellable(address, &quick)?;
        let reply = connection.call(&["INFO", "groups"])?;
        // A user without the right to INFO gets no check. Some refusals close the connection, and
        // the caller's request must get that refusal too.
        if reply.error().is_some() {
            return Connection::connect_cancellable(address, &quick);
        }
        // An older release names no cluster.
        if let Reply::Bulk(text) = reply
            && let Some(id) = Report::parse(&String::from_utf8_lossy(&text)).groups_cluster_id()
            && self.cluster_id.get_or_insert_with(|| id.into()) != id
        {
            return Err(Error::Refused("the node belongs to another cluster".into()));
        }
        Ok(connection)
    }
}

/// The groups in a reply to SLOTS LIST.
fn parse(reply: &Reply) -> Vec<GroupReport> {
    let Reply::Array(rows) = reply else { return Vec::new() };
    let group = |row: &Reply| {
        // RESP2 sends a map as a list of names and values.
        let Reply::Array(cells) = row else { return None };
        let cells: Vec<String> = cells.iter().map(text).collect();
        let pairs = cells.as_chunks().0.iter().map(|[name, value]| (&**name, &**value));
        let fields: BTreeMap<&str, &str> = pairs.collect();
        Some(GroupReport::new(fields.get("group")?.parse().ok()?, &fields))
    };
    rows.iter().filter_map(group).collect()
}

/// A cell as text, with blanks between the items of a list.
fn text(cell: &Reply) -> String {
    match cell {
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Reply::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(" "),
        _ => String::new(),
    }
}
