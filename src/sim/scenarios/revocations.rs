//! A user loses its rights while one node lags, and then sends its commands to that node.

use super::means::{
    FOLLOWER, LEADER, MOMENT, SUCCESSOR, demand_case, expect, expect_of, send_from_new_client,
};
use crate::scenario::HOLDS;
use crate::stage::Stage;

/// The commands of one connection each. All of them need a majority.
const ATTEMPTS: [&[&str]; 6] = [
    &["GET key"],
    &["SET key stolen"],
    &["EVAL return(redis.call('GETSET',KEYS[1],'stolen')) 1 key"],
    &["BLPOP queue 1"],
    &["MULTI", "DEL key", "EXEC"],
    &["ACL SETUSER app allkeys"],
];

/// The reason why a node lags.
#[derive(Clone, Copy, Debug)]
enum Lag {
    Frozen,
    CutOff,
    /// It hears all heartbeats and has all entries, but applies none.
    SlowStore,
}

pub(super) fn revoke_beside_lagging_nodes(stage: &mut impl Stage) {
    let mut checked = 0;
    for lag in [Lag::Frozen, Lag::CutOff, Lag::SlowStore] {
        for node in [FOLLOWER, LEADER] {
            checked += revoke_beside(stage, node, lag);
        }
    }
    demand_case(
        stage,
        "a node finds that it has admitted a command by revoked rights",
        checked > 0,
    );
}

/// Returns the number of commands that the node has refused only after it had caught up.
fn revoke_beside(stage: &mut impl Stage, node: usize, lag: Lag) -> usize {
    for line in ["ACL SETUSER app on nopass allkeys allcommands", "SET key secret"] {
        expect(stage, SUCCESSOR, line, "OK");
    }
    expect(stage, node, "RPUSH queue job", "1");
    let clients = ATTEMPTS.map(|_| stage.new_client(node));
    clients.iter().for_each(|client| expect_of(stage, *client, "AUTH app any", "OK"));

    set_lag(stage, node, lag, true);
    let admin = stage.new_client(SUCCESSOR);
    if let Err(error) = stage.insist(admin, "ACL SETUSER app resetkeys -acl") {
        stage.fail(HOLDS, format!("the revocation gets {error}"));
    }
    for (client, lines) in clients.into_iter().zip(ATTEMPTS) {
        stage.received(client).clear();
        lines.iter().for_each(|line| stage.send_line(client, line));
    }
    let bystander = send_from_new_client(stage, node, "EXISTS key");
    stage.pass(MOMENT / 10);
    set_lag(stage, node, lag, false);

    let mut checked = 0;
    for (client, lines) in clients.into_iter().zip(ATTEMPTS) {
        match stage.await_replies(client, lines.len()).pop() {
            Some(Err(error)) => checked += usize::from(error.ends_with("ask again")),
            reply => stage.fail(HOLDS, format!("{lag:?}: {lines:?} gets {reply:?}")),
        }
    }
    if let Some(Err(error)) = stage.await_replies(bystander, 1).pop()
        && error.starts_with("NOPERM")
    {
        stage.fail(HOLDS, format!("{lag:?}: another user gets {error}"));
    }
    stage.wait_for_idle_logs();
    expect(stage, LEADER, "GETDEL key", r#""secret""#);
    expect(stage, LEADER, "LPOP queue", r#""job""#);
    expect(stage, LEADER, "ACL DELUSER app", "1");
    checked
}

fn set_lag(stage: &mut impl Stage, node: usize, lag: Lag, is_on: bool) {
    match lag {
        Lag::Frozen if is_on => stage.machines()[node].paused = true,
        Lag::Frozen => stage.threads(node).resume(),
        Lag::CutOff => {
            for peer in (FOLLOWER..=LEADER).filter(|peer| *peer != node) {
                for (from, to) in [(node, peer), (peer, node)] {
                    if is_on { stage.links(from).block(to) } else { stage.links(from).unblock(to) }
                }
            }
        }
        Lag::SlowStore => stage.threads(node).stall_apply(is_on),
    }
}
