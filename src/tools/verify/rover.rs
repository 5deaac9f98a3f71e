//! A client that sends each request to a random node, so that it reads its writes at other nodes.

use nodesync_base::rng::Rng;
use nodesync_client::{Connection, Error, Reply};

use crate::tools::verify::ending;
use crate::tools::verify::workload::Board;

/// A client with a connection to each node.
pub struct Rover<'a> {
    pub board: &'a Board,
    pub rng: Rng,
    /// The node that gets the next request.
    pub node: usize,
    database: u32,
    connections: Vec<Option<Connection>>,
}

impl<'a> Rover<'a> {
    /// A client of this database, which connects when it must.
    pub fn new(board: &'a Board, database: u32, rng: Rng) -> Rover<'a> {
        let connections = board.addresses.iter().map(|_| None).collect();
        Rover { board, rng, node: 0, database, connections }
    }

    /// Draws the node of the next requests.
    pub fn move_on(&mut self) {
        self.node = self.rng.below(self.connections.len() as u64) as usize;
    }

    /// Runs an exchange with the current node. `None` if it cannot connect, and has sent nothing.
    pub fn ask(
        &mut self,
        exchange: impl FnOnce(&mut Connection) -> Result<Reply, Error>,
    ) -> Option<Result<Reply, Error>> {
        let mut connection = match self.connections[self.node].take() {
            Some(connection) => connection,
            None => ending::connect(self.board, self.node).ok()?.select(self.database).ok()?,
        };
        let answer = exchange(&mut connection);
        // An error may have left a transaction open.
        if answer.as_ref().is_ok_and(|reply| reply.error().is_none()) {
            self.connections[self.node] = Some(connection);
        }
        Some(answer)
    }

    /// Reports a broken promise of the current node.
    pub fn report(&self, finding: &str) {
        self.board.report(format!("{}: {finding}", self.board.addresses[self.node]));
    }
}
