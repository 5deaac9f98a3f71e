//! The means of all scenarios: three founders, the passing of time, and clients.

use std::time::Duration;

use nodesync_base::types::Level;

use crate::scenario::{HOLDS, OCCURS};
use crate::stage::{SERVICE_MAX, Stage};
use crate::view::View;

/// The places of the three founders.
pub const FOLLOWER: usize = 0;
pub const SUCCESSOR: usize = 1;
pub const LEADER: usize = 2;

/// Long enough for a commit, and too short for an election.
pub const MOMENT: Duration = Duration::from_millis(100);

/// Long enough for several elections.
pub const ELECTIONS: Duration = Duration::from_secs(3);

pub(super) fn await_level(stage: &mut impl Stage, level: Level) {
    stage.wait("the feature level rises", SERVICE_MAX, |it| it.oracle.members().level() == level);
    stage.wait("the highest founder leads", SERVICE_MAX, |it| it.leader() == Some(LEADER));
    stage.pass(5 * MOMENT);
}

/// Runs up to the very event that makes `done` true, but not much longer than `timeout`.
pub(super) fn run_to(stage: &mut impl Stage, timeout: Duration, done: impl Fn(&View<'_>) -> bool) {
    let limit = stage.now() + timeout;
    while !done(&stage.view()) && !stage.has_failed() && stage.now() < limit {
        stage.run_for(limit + SERVICE_MAX, stage.view().scheduler.steps() + 1);
    }
}

pub(super) fn demand_case(stage: &mut impl Stage, fact: &str, is_true: bool) {
    if !is_true {
        stage.fail(OCCURS, format!("not true: {fact}"));
    }
}

pub(super) fn send_from_new_client(stage: &mut impl Stage, node: usize, line: &str) -> usize {
    let client = stage.new_client(node);
    stage.send_line(client, line);
    client
}

/// Sends a command on a new connection, and checks its reply.
pub(super) fn expect(stage: &mut impl Stage, node: usize, line: &str, expected: &str) {
    let client = send_from_new_client(stage, node, line);
    expect_reply(stage, client, expected);
}

/// Sends a command on a client's connection, and checks its reply.
pub(super) fn expect_of(stage: &mut impl Stage, client: usize, line: &str, expected: &str) {
    stage.received(client).clear();
    stage.send_line(client, line);
    expect_reply(stage, client, expected);
}

/// Waits for a client's reply. It must be `expected`, or an error with that code.
pub(super) fn expect_reply(stage: &mut impl Stage, client: usize, expected: &str) {
    match stage.await_replies(client, 1).pop() {
        Some(Ok(seen)) if seen.to_string() == expected => {}
        Some(Err(error)) if error.split(' ').next() == Some(expected) => {}
        other => stage.fail(HOLDS, format!("the reply is {other:?}, not {expected}")),
    }
}
