//! A scenario around entries that the leader has announced to a follower, and not committed. Random
//! faults seldom strike within that one round trip.

use std::time::Duration;

use nodesync_raft::replica::{Envelope, Message};

use super::means::{
    ELECTIONS, FOLLOWER, LEADER, MOMENT, SUCCESSOR, expect, expect_reply, run_to,
    send_from_new_client,
};
use crate::stage::Stage;

/// Long enough for a few round trips and syncs.
const INSTANT: Duration = Duration::from_millis(20);

pub(super) fn strike_after_announcements(stage: &mut impl Stage) {
    // A leader serves reads only after its first write.
    expect(stage, LEADER, "SET key 0", "OK");
    read_beside_late_disks(stage);
    read_beside_late_heartbeats(stage);
    read_after_a_restart(stage);
    replace_announced_entries(stage);
}

fn is_append(envelope: &Envelope) -> bool {
    matches!(envelope.message, Message::Append(_))
}

fn acknowledges(envelope: &Envelope) -> bool {
    match &envelope.message {
        Message::Heartbeat(heartbeat) => heartbeat.matched > 0,
        message => matches!(message, Message::AppendAck(_)),
    }
}

fn stall_disk(stage: &mut impl Stage, node: usize, time: Duration) {
    stage.machines()[node].disk_stalled_until = stage.now() + time;
}

/// Only the leader's disk has the announced entry when the other follower asks for a read.
fn read_beside_late_disks(stage: &mut impl Stage) {
    for node in [FOLLOWER, SUCCESSOR] {
        stall_disk(stage, node, MOMENT);
    }
    let writer = send_from_new_client(stage, FOLLOWER, "SET other 1");
    stage.pass(INSTANT);
    expect(stage, SUCCESSOR, "GET key", r#""0""#);
    expect_reply(stage, writer, "OK");
    stage.wait_for_idle_logs();
}

/// The follower answers its client, while its earlier heartbeats are still on their way. They say
/// that its disk lacks the entry.
fn read_beside_late_heartbeats(stage: &mut impl Stage) {
    stage.links(LEADER).set_loss(SUCCESSOR, Some(is_append));
    stall_disk(stage, FOLLOWER, MOMENT);
    let writer = send_from_new_client(stage, FOLLOWER, "SET key 1");
    stage.pass(INSTANT);
    stage.links(FOLLOWER).block(LEADER);
    expect_reply(stage, writer, "OK");
    let readers = [LEADER, SUCCESSOR].map(|node| send_from_new_client(stage, node, "GET key"));
    stage.pass(INSTANT);
    stage.links(FOLLOWER).unblock(LEADER);
    stage.links(LEADER).set_loss(SUCCESSOR, None);
    for reader in readers {
        expect_reply(stage, reader, r#""1""#);
    }
    stage.wait_for_idle_logs();
}

/// The follower answers its client and restarts, so no process knows of the commit any more.
fn read_after_a_restart(stage: &mut impl Stage) {
    stage.links(LEADER).set_loss(SUCCESSOR, Some(is_append));
    stage.links(FOLLOWER).set_loss(LEADER, Some(acknowledges));
    expect(stage, FOLLOWER, "SET key 2", "OK");
    stage.node(FOLLOWER).kill();
    let reader = send_from_new_client(stage, LEADER, "GET key");
    stage.pass(INSTANT);
    stage.node(FOLLOWER).start();
    // A loss ends with its connection, and the new connection may begin at any step.
    let until = stage.now() + 2 * MOMENT;
    while stage.now() < until && !stage.has_failed() {
        stage.links(FOLLOWER).set_loss(LEADER, Some(acknowledges));
        stage.run_for(until + MOMENT, stage.view().scheduler.steps() + 1);
    }
    stage.links(LEADER).set_loss(SUCCESSOR, None);
    stage.links(FOLLOWER).set_loss(LEADER, None);
    expect_reply(stage, reader, r#""2""#);
    stage.wait_for_idle_logs();
}

/// The leader announces entries that no other node gets, and dies. Its successor puts other entries
/// at these indexes, and its own disk is late.
fn replace_announced_entries(stage: &mut impl Stage) {
    for node in [FOLLOWER, SUCCESSOR] {
        stage.links(LEADER).set_loss(node, Some(is_append));
    }
    let mut writers = Vec::new();
    for _ in 0..4 {
        writers.push(send_from_new_client(stage, FOLLOWER, "SET key 3"));
        stage.pass(INSTANT);
    }
    stage.node(LEADER).kill();
    run_to(stage, ELECTIONS, |view| view.leader() == Some(SUCCESSOR));
    stall_disk(stage, SUCCESSOR, MOMENT);
    for writer in writers {
        expect_reply(stage, writer, "OK");
    }
    for node in [FOLLOWER, SUCCESSOR] {
        stage.links(LEADER).set_loss(node, None);
    }
    stage.node(LEADER).start();
}
