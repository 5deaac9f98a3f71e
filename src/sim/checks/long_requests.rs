//! The promises about long requests: a group admits one upload at a time, and serves all of them,
//! even if the client or the member that has the turn fails.
//!
//! Late heartbeats may give two members the turn. So this runs in calm, with a fault of its own.

use std::time::Duration;

use nodesync_base::clock::Now;

use super::ending::{RECOVERY_MAX, SERVICE_MAX};
use crate::features::Feature;
use crate::resp::{encoded, take_all};
use crate::state::uploads::UPLOAD_BUDGET_BYTES;
use crate::world::World;

const SERVED: &str = "each long request gets its turn";

/// The memory that the concurrent requests of a whole group share.
const SHARE_BYTES: usize = UPLOAD_BUDGET_BYTES / 8 * 3;

/// A value of this length outgrows a usual receive buffer, and takes over half of the share.
const VALUE_LEN: usize = 270_000;

/// A transaction asks for more memory for a second value of this length, and still fits the share.
const SECOND_VALUE_LEN: usize = 66_000;

/// A client holds back this many bytes for a while, so that its request keeps the turn.
const TAIL_LEN: usize = 100;

/// The time between two checks of the reservations.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// A fault of the upload that has the turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UploadFault {
    ClientStalls,
    ClientHangsUp,
    NodeDies,
    NodePauses,
    NodeIsCutOff,
}

/// One attempt of a client to send a long request.
#[derive(Debug)]
struct Upload {
    node: usize,
    client: usize,
    commands: usize,
    /// The last bytes, until they are sent at `tail_at`.
    tail: Option<Vec<u8>>,
    tail_at: Now,
}

impl World {
    /// One upload takes the turn and fails, while others wait at its node and at two more.
    pub fn take_turns_for_long_requests(&mut self) {
        // Below this level heartbeats carry no tickets.
        if !self.plan.has(Feature::LongRequests)
            || !self.oracle.members().level().rules().has_request_tickets
        {
            return;
        }
        self.wait_for_idle_logs();
        // A member that has just started must hear of all its peers first.
        self.pass(self.plan.settings.election_timeout);
        let count = self.nodes.len();
        let holder = self.rng.below(count as u64) as usize;
        let first = self.begin_upload(holder);
        self.wait(SERVED, SERVICE_MAX, |world| world.reserved_for_uploads(holder) > 0);
        let rivals: Vec<_> = (0..3).map(|at| self.begin_upload((holder + at) % count)).collect();
        let fault_at = self.within_heartbeats(8);
        while !self.has_failed() && self.scheduler.now() < fault_at {
            self.run_and_check_uploads(None);
        }
        let failed = self.strike_upload(&first);
        let (mut delayed, reachable): (Vec<_>, Vec<_>) =
            rivals.into_iter().partition(|upload| Some(upload.node) == failed);
        self.finish_uploads(reachable, failed);
        self.calm_down();
        self.wait_for_idle_logs();
        delayed.push(first);
        self.finish_uploads(delayed, None);
        self.wait("all reservations are returned", SERVICE_MAX, |world| {
            (0..count).all(|node| world.reserved_for_uploads(node) == 0)
        });
        self.coverage.exercise(Feature::LongRequests);
    }

    /// A new client sends a long write or transaction, except for its tail.
    fn begin_upload(&mut self, node: usize) -> Upload {
        // The list is absent, so the value passes through all logs and slows down no snapshot.
        let push = |len: usize| encoded(&format!("RPUSHX upload {}", "x".repeat(len)));
        let commands = if self.rng.chance(1, 3) {
            vec![encoded("MULTI"), push(VALUE_LEN), push(SECOND_VALUE_LEN), encoded("EXEC")]
        } else {
            vec![push(VALUE_LEN)]
        };
        let mut bytes = commands.concat();
        let tail = Some(bytes.split_off(bytes.len() - TAIL_LEN));
        let client = self.add_reader(node);
        self.load.clients[client].is_uploader = true;
        if let Some(connection) = self.connect_client(client) {
            self.send_bytes(connection, &bytes, true);
        }
        Upload { node, client, commands: commands.len(), tail, tail_at: self.within_heartbeats(20) }
    }

    /// Draws a fault for this upload. Returns its node, if the fault strikes the whole node.
    fn strike_upload(&mut self, upload: &Upload) -> Option<usize> {
        use UploadFault::*;
        let node = upload.node;
        let count = self.nodes.len();
        let mut faults = vec![ClientStalls, ClientHangsUp];
        // The other uploads need a majority.
        if count >= 3 {
            faults.extend([NodeDies, NodePauses, NodeIsCutOff]);
        }
        let fault = faults[self.rng.below(faults.len() as u64) as usize];
        self.note(node, [41, fault as u64, 0], || format!("UPLOAD FAILS: {fault:?}"));
        match fault {
            ClientStalls => {}
            ClientHangsUp => self.close_connection(self.load.clients[upload.client].connection?),
            NodeDies => self.kill(node),
            NodePauses => self.nodes[node].paused = true,
            NodeIsCutOff => {
                for peer in (0..count).filter(|peer| *peer != node) {
                    self.network.block(node, peer);
                    self.network.block(peer, node);
                }
            }
        }
        matches!(fault, NodeDies | NodePauses | NodeIsCutOff).then_some(node)
    }

    /// Runs until all these uploads are done.
    fn finish_uploads(&mut self, mut uploads: Vec<Upload>, failed: Option<usize>) {
        let limit = self.scheduler.now() + RECOVERY_MAX;
        while !self.has_failed() && !uploads.is_empty() {
            if self.scheduler.now() > limit {
                let nodes: Vec<usize> = uploads.iter().map(|upload| upload.node).collect();
                return self.fail(SERVED, format!("uploads wait at {nodes:?}{}", self.describe()));
            }
            self.run_and_check_uploads(failed);
            uploads = uploads.into_iter().filter_map(|it| self.continue_upload(it)).collect();
        }
    }

    /// Sends the tail when it is due, and begins anew after an error. `None` once it is done.
    fn continue_upload(&mut self, mut upload: Upload) -> Option<Upload> {
        if self.scheduler.now() < upload.tail_at {
            return Some(upload);
        }
        let Some(connection) = self.load.clients[upload.client].connection else {
            return Some(self.begin_upload(upload.node));
        };
        if let Some(tail) = upload.tail.take() {
            self.send_bytes(connection, &tail, false);
        }
        let bytes = &mut self.load.clients[upload.client].replies;
        let Some(replies) = take_all(bytes, upload.commands) else { return Some(upload) };
        self.note(upload.node, [42, 0, 0], || format!("UPLOAD ENDS: {replies:?}"));
        replies.iter().any(Result::is_err).then(|| self.begin_upload(upload.node))
    }

    /// Runs for a moment. The members that hear each other must stay within one share together,
    /// and a `failed` member within its own.
    fn run_and_check_uploads(&mut self, failed: Option<usize>) {
        self.pass(CHECK_INTERVAL);
        let reserved: Vec<usize> =
            (0..self.nodes.len()).map(|node| self.reserved_for_uploads(node)).collect();
        let apart = failed.map_or(0, |node| reserved[node]);
        if apart > SHARE_BYTES || reserved.iter().sum::<usize>() - apart > SHARE_BYTES {
            let how = format!("{reserved:?} of {SHARE_BYTES} bytes; failed node: {failed:?}");
            self.fail("long requests stay within their group's share", how);
        }
    }

    fn reserved_for_uploads(&self, node: usize) -> usize {
        self.nodes[node].process.as_ref().map_or(0, |it| it.uploads.limits.working_memory.used())
    }

    /// A random moment within the next `count` heartbeats.
    fn within_heartbeats(&mut self, count: u32) -> Now {
        self.soon((self.plan.settings.heartbeat_interval * count).as_millis() as u64)
    }
}
