//! The means of all scenarios: three founders, the passing of time, and clients.

use std::time::Duration;

use nodesync_base::types::Level;

use crate::checks::ending::SERVICE_MAX;
use crate::scenario::{HOLDS, OCCURS};
use crate::world::World;

/// The places of the three founders.
pub const FOLLOWER: usize = 0;
pub const SUCCESSOR: usize = 1;
pub const LEADER: usize = 2;

/// Long enough for a commit, and too short for an election.
pub const MOMENT: Duration = Duration::from_millis(100);

/// Long enough for several elections.
pub const ELECTIONS: Duration = Duration::from_secs(3);

impl World {
    /// Stops the apply thread of a node, or lets it go on.
    pub fn stall_apply(&mut self, node: usize, is_stalled: bool) {
        if let Some(process) = &mut self.nodes[node].process {
            process.cold.is_waiting = is_stalled;
        }
        self.schedule_apply(node);
    }

    pub(super) fn await_level(&mut self, level: Level) {
        self.wait("the feature level rises", SERVICE_MAX, |it| {
            it.oracle.members().level() == level
        });
        self.wait("the highest founder leads", SERVICE_MAX, |it| it.leader() == Some(LEADER));
        self.pass(5 * MOMENT);
    }

    /// Runs up to the very event that makes `done` true, but not much longer than `timeout`.
    pub(super) fn run_to(&mut self, timeout: Duration, done: impl Fn(&World) -> bool) {
        let limit = self.scheduler.now() + timeout;
        while !done(self) && !self.has_failed() && self.scheduler.now() < limit {
            self.run_for(limit + SERVICE_MAX, self.scheduler.steps() + 1);
        }
    }

    pub(super) fn demand_case(&mut self, fact: &str, is_true: bool) {
        if !is_true {
            self.fail(OCCURS, format!("not true: {fact}"));
        }
    }

    pub(super) fn send_from_new_client(&mut self, node: usize, line: &str) -> usize {
        let client = self.add_reader(node);
        self.send_line(client, line);
        client
    }

    /// Sends a command on a new connection, and checks its reply.
    pub(super) fn expect(&mut self, node: usize, line: &str, expected: &str) {
        let client = self.send_from_new_client(node, line);
        self.expect_reply(client, expected);
    }

    /// Sends a command on a client's connection, and checks its reply.
    pub(super) fn expect_of(&mut self, client: usize, line: &str, expected: &str) {
        self.load.clients[client].replies.clear();
        self.send_line(client, line);
        self.expect_reply(client, expected);
    }

    /// Waits for a client's reply. It must be `expected`, or an error with that code.
    pub(super) fn expect_reply(&mut self, client: usize, expected: &str) {
        match self.await_replies(client, 1).pop() {
            Some(Ok(seen)) if seen.to_string() == expected => {}
            Some(Err(error)) if error.split(' ').next() == Some(expected) => {}
            other => self.fail(HOLDS, format!("the reply is {other:?}, not {expected}")),
        }
    }
}
