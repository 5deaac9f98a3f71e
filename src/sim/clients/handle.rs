//! The clients' ends of their connections.

use nodesync_base::rng::Rng;
use nodesync_base::types::Database;

use crate::journal::Journal;
use crate::node::connections::accept;
use crate::parts::{Deployment, Environment};
use crate::plan::Plan;
use crate::report::Coverage;
use crate::scheduler::Scheduler;
use crate::state::nemesis::Nemesis;
use crate::state::node::SimNode;
use crate::state::{Membership, SimClient, SimConnection, SimEvent, Workload};

/// The clients of keys, queues, documents and scripts.
///
/// Invariant: they write the history by their replies alone. They see no oracle and no link, and
/// they change a machine only by connecting to it.
pub struct Clients<'a> {
    pub(super) load: &'a mut Workload,
    pub(super) connections: &'a mut Vec<SimConnection>,
    pub(super) nodes: &'a mut [SimNode],
    pub(super) membership: Option<&'a Membership>,
    pub(super) plan: &'a Plan,
    pub(super) nemesis: &'a Nemesis,
    pub(super) scheduler: &'a mut Scheduler,
    pub(super) rng: &'a mut Rng,
    pub(super) journal: &'a mut Journal,
    pub(super) coverage: &'a mut Coverage,
}

impl<'a> Clients<'a> {
    /// The clients of this group.
    pub fn new(env: &'a mut Environment, group: &'a mut Deployment) -> Clients<'a> {
        let Environment { plan, nemesis, rng, scheduler, journal, coverage, .. } = env;
        let Deployment { load, connections, nodes, membership, .. } = group;
        let membership = membership.as_ref();
        Clients {
            load,
            connections,
            nodes,
            membership,
            plan,
            nemesis,
            scheduler,
            rng,
            journal,
            coverage,
        }
    }

    /// The state of a client.
    pub fn into_client(self, client: usize) -> &'a mut SimClient {
        &mut self.load.clients[client]
    }

    /// A value that no other request writes.
    pub fn new_value(&mut self) -> Vec<u8> {
        self.load.value()
    }

    /// A new client of a node.
    pub fn add_client(&mut self, node: usize) -> usize {
        self.load.clients.push(SimClient { node, ..SimClient::default() });
        self.load.clients.len() - 1
    }

    /// A new client whose replies are kept as bytes.
    pub fn add_reader(&mut self, node: usize) -> usize {
        let client = self.add_client(node);
        self.load.clients[client].is_inspector = true;
        client
    }

    /// The client's connection. If it has none, it connects.
    pub fn connect_client(&mut self, client: usize) -> Option<usize> {
        if let Some(connection) = self.load.clients[client].connection {
            return Some(connection);
        }
        let node = self.load.clients[client].node;
        let is_uploader = self.load.clients[client].is_uploader;
        let connection = self.connections.len();
        let machine = &mut self.nodes[node];
        let now = self.scheduler.now();
        self.connections.push(accept(machine, connection, client, is_uploader, self.plan, now)?);
        self.load.clients[client].connection = Some(connection);
        self.load.clients[client].database = Database::ZERO;
        Some(connection)
    }

    /// A client sends bytes, in one or two pieces.
    pub fn send_bytes(&mut self, connection: usize, bytes: &[u8], pieces: bool) {
        let cut = if pieces { self.rng.below(bytes.len() as u64) as usize } else { 0 };
        for part in [&bytes[..cut], &bytes[cut..]] {
            if part.is_empty() {
                continue;
            }
            let delay = self.plan.draw_client_delay(self.rng);
            let at = self.connections[connection].arrival_at_node(self.scheduler.now() + delay);
            let SimConnection { node, life, .. } = self.connections[connection];
            let bytes = part.to_vec();
            self.scheduler.at(at, SimEvent::ClientBytes { node, life, connection, bytes });
        }
    }
}
