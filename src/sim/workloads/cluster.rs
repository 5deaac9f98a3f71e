//! All that a workload can do with its group.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;

use crate::plan::Plan;
use crate::report::Coverage;
use crate::state::SimEvent;

/// A group as its clients see it: connections, time and chance, but no node, link or disk.
pub trait Cluster {
    /// The true time.
    fn now(&self) -> Now;

    /// The choices of the seed.
    fn plan(&self) -> &Plan;

    /// True once no random fault strikes any more.
    fn is_calm(&self) -> bool;

    /// The position of the group, if the cluster has several.
    fn group(&self) -> Option<usize>;

    /// The group's random numbers. Each draw changes the rest of the run.
    fn rng(&mut self) -> &mut Rng;

    /// A number that orders the calls and returns of all clients. No two are equal.
    fn moment(&mut self) -> u64;

    /// The counts of the paths that the run has taken.
    fn coverage(&mut self) -> &mut Coverage;

    /// Schedules the next turn of a workload.
    fn wake_after(&mut self, delay: Duration, turn: SimEvent);

    /// A new client of this node, without a connection.
    fn new_client(&mut self, node: usize) -> usize;

    /// Draws the node of a client's next connection.
    fn move_to_any_node(&mut self, client: usize);

    /// Connects a client, unless it is connected. False if no process runs at its node.
    fn dial(&mut self, client: usize) -> bool;

    /// True while a client has a connection.
    fn is_connected(&self, client: usize) -> bool;

    /// Closes a client's connection, if it has one.
    fn hang_up(&mut self, client: usize);

    /// Sends the bytes of a connected client, whole or in two pieces.
    fn write(&mut self, client: usize, bytes: &[u8], is_in_pieces: bool);

    /// The bytes that a client has got and not taken yet. They end with its connection.
    fn received(&mut self, client: usize) -> &mut Vec<u8>;

    /// Adds an event at a client's node to the trace.
    fn trace(&mut self, client: usize, what: [u64; 3], text: impl FnOnce() -> String);
}
