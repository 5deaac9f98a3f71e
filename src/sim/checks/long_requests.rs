//! The promises about long requests: a group admits one upload at a time, and serves all of them,
//! even if the client or the member that has the turn fails.
//!
//! Late heartbeats may give two members the turn. So this runs in calm, with a fault of its own.

use std::time::Duration;

use nodesync_base::clock::Now;

use crate::features::Feature;
use crate::nemesis::strikes::calm_down;
use crate::resp::{encoded, take_all};
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};
use crate::state::uploads::UPLOAD_BUDGET_BYTES;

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

/// One upload takes the turn and fails, while others wait at its node and at two more.
pub(super) fn take_turns_for_long_requests(stage: &mut impl Stage) {
    // Below this level heartbeats carry no tickets.
    if !stage.plan().has(Feature::LongRequests)
        || !stage.oracle().members().level().rules().has_request_tickets
    {
        return;
    }
    stage.wait_for_idle_logs();
    // A member that has just started must hear of all its peers first.
    stage.pass(stage.plan().settings.election_timeout);
    let count = stage.nodes().len();
    let holder = stage.below(count as u64) as usize;
    let first = begin_upload(stage, holder);
    stage.wait(SERVED, SERVICE_MAX, |view| view.reserved_for_uploads(holder) > 0);
    let rivals: Vec<_> = (0..3).map(|at| begin_upload(stage, (holder + at) % count)).collect();
    let fault_at = within_heartbeats(stage, 8);
    while !stage.has_failed() && stage.now() < fault_at {
        run_and_check_uploads(stage, None);
    }
    let failed = strike_upload(stage, &first);
    let (mut delayed, reachable): (Vec<_>, Vec<_>) =
        rivals.into_iter().partition(|upload| Some(upload.node) == failed);
    finish_uploads(stage, reachable, failed);
    calm_down(stage);
    stage.wait_for_idle_logs();
    delayed.push(first);
    finish_uploads(stage, delayed, None);
    stage.wait("all reservations are returned", SERVICE_MAX, |view| {
        (0..count).all(|node| view.reserved_for_uploads(node) == 0)
    });
    stage.coverage().exercise(Feature::LongRequests);
}

/// A new client sends a long write or transaction, except for its tail.
fn begin_upload(stage: &mut impl Stage, node: usize) -> Upload {
    // The list is absent, so the value passes through all logs and slows down no snapshot.
    let push = |len: usize| encoded(&format!("RPUSHX upload {}", "x".repeat(len)));
    let commands = if stage.chance(1, 3) {
        vec![encoded("MULTI"), push(VALUE_LEN), push(SECOND_VALUE_LEN), encoded("EXEC")]
    } else {
        vec![push(VALUE_LEN)]
    };
    let mut bytes = commands.concat();
    let tail = Some(bytes.split_off(bytes.len() - TAIL_LEN));
    let client = stage.new_client(node);
    stage.clients().into_client(client).is_uploader = true;
    if let Some(connection) = stage.clients().connect_client(client) {
        stage.clients().send_bytes(connection, &bytes, true);
    }
    Upload { node, client, commands: commands.len(), tail, tail_at: within_heartbeats(stage, 20) }
}

/// Draws a fault for this upload. Returns its node, if the fault strikes the whole node.
fn strike_upload(stage: &mut impl Stage, upload: &Upload) -> Option<usize> {
    use UploadFault::*;
    let node = upload.node;
    let count = stage.nodes().len();
    let mut faults = vec![ClientStalls, ClientHangsUp];
    // The other uploads need a majority.
    if count >= 3 {
        faults.extend([NodeDies, NodePauses, NodeIsCutOff]);
    }
    let fault = faults[stage.below(faults.len() as u64) as usize];
    stage.note(node, [41, fault as u64, 0], || format!("UPLOAD FAILS: {fault:?}"));
    match fault {
        ClientStalls => {}
        ClientHangsUp => stage.hang_up(upload.client),
        NodeDies => stage.node(node).kill(),
        NodePauses => stage.machines()[node].paused = true,
        NodeIsCutOff => {
            for peer in (0..count).filter(|peer| *peer != node) {
                stage.links(node).block(peer);
                stage.links(peer).block(node);
            }
        }
    }
    matches!(fault, NodeDies | NodePauses | NodeIsCutOff).then_some(node)
}

/// Runs until all these uploads are done.
fn finish_uploads(stage: &mut impl Stage, mut uploads: Vec<Upload>, failed: Option<usize>) {
    let limit = stage.now() + RECOVERY_MAX;
    while !stage.has_failed() && !uploads.is_empty() {
        if stage.now() > limit {
            let nodes: Vec<usize> = uploads.iter().map(|upload| upload.node).collect();
            return stage
                .fail(SERVED, format!("uploads wait at {nodes:?}{}", stage.view().describe()));
        }
        run_and_check_uploads(stage, failed);
        uploads = uploads.into_iter().filter_map(|it| continue_upload(stage, it)).collect();
    }
}

/// Sends the tail when it is due, and begins anew after an error. `None` once it is done.
fn continue_upload(stage: &mut impl Stage, mut upload: Upload) -> Option<Upload> {
    if stage.now() < upload.tail_at {
        return Some(upload);
    }
    let Some(connection) = stage.view().load.clients[upload.client].connection else {
        return Some(begin_upload(stage, upload.node));
    };
    if let Some(tail) = upload.tail.take() {
        stage.clients().send_bytes(connection, &tail, false);
    }
    let bytes = stage.received(upload.client);
    let Some(replies) = take_all(bytes, upload.commands) else { return Some(upload) };
    stage.note(upload.node, [42, 0, 0], || format!("UPLOAD ENDS: {replies:?}"));
    replies.iter().any(Result::is_err).then(|| begin_upload(stage, upload.node))
}

/// Runs for a moment. The members that hear each other must stay within one share together,
/// and a `failed` member within its own.
fn run_and_check_uploads(stage: &mut impl Stage, failed: Option<usize>) {
    stage.pass(CHECK_INTERVAL);
    let reserved: Vec<usize> =
        (0..stage.nodes().len()).map(|node| stage.view().reserved_for_uploads(node)).collect();
    let apart = failed.map_or(0, |node| reserved[node]);
    if apart > SHARE_BYTES || reserved.iter().sum::<usize>() - apart > SHARE_BYTES {
        let how = format!("{reserved:?} of {SHARE_BYTES} bytes; failed node: {failed:?}");
        stage.fail("long requests stay within their group's share", how);
    }
}

/// A random moment within the next `count` heartbeats.
fn within_heartbeats(stage: &mut impl Stage, count: u32) -> Now {
    stage.soon((stage.plan().settings.heartbeat_interval * count).as_millis() as u64)
}
