//! The promises about a script that kills its interpreter: it ends at most one node, and the other
//! scripts of its client are done. The leader dies without a word, as by the OOM killer.

use std::time::Duration;

use crate::features::Feature;
use crate::nemesis::strikes::calm_down;
use crate::resp::take_all;
use crate::stage::{RECOVERY_MAX, Stage};

/// Increments a key. With an argument it then calls TIME, which is fatal in the simulator.
const CALL: &str =
    "EVAL return(redis.call('incr',KEYS[1])+(ARGV[1]and(#redis.call('time'))or(0))) 1 contested";

/// The number of harmless calls before the fatal one, and after it.
const NEIGHBOURS: usize = 3;

/// The most bursts of calls that make the key busy.
const BURSTS_MAX: usize = 10;

/// In calm, a client of the first node sends a fatal call on a busy key, among harmless ones.
pub(super) fn survive_a_fatal_script(stage: &mut impl Stage) {
    let can_delegate =
        stage.nodes().len() >= 3 && stage.oracle().members().level().rules().has_pipelines;
    if stage.has_failed() || !stage.plan().has(Feature::FatalScripts) || !can_delegate {
        return;
    }
    stage.wait_for_idle_logs();
    let leader = stage.nodes().len() - 1;
    let client = stage.new_client(0);
    let rival = stage.new_client(leader);
    let before = stage.view().coverage.delegations;
    let is_delegated = (0..BURSTS_MAX).any(|_| {
        let replies = call_beside_rival(stage, client, rival, &[CALL; 20]);
        replies.iter().all(Result::is_ok) && stage.view().coverage.delegations > before
    });
    // Short memory may refuse the calls.
    if is_delegated {
        send_fatal_call(stage, client, rival);
    }
    calm_down(stage);
    stage.wait_for_idle_logs();
}

fn send_fatal_call(stage: &mut impl Stage, client: usize, rival: usize) {
    let fatal = format!("{CALL} fatal");
    let mut lines = [CALL; 2 * NEIGHBOURS + 1];
    lines[NEIGHBOURS] = &fatal;
    let mut replies = call_beside_rival(stage, client, rival, &lines);
    let running = stage.view().running();
    let how = format!("nodes {running:?} are left; replies {replies:?}");
    if running.len() + 1 < stage.nodes().len() {
        return stage.fail("a fatal script ends at most one node", how);
    }
    // Without replies the call was not delegated, and has ended its own node.
    if replies.is_empty() {
        return;
    }
    // A failover may outlast a request, which has other codes.
    let is_blamed =
        |reply: &Result<(), String>| reply.as_ref().is_err_and(|error| error.starts_with("ERR"));
    let of_fatal = replies.remove(NEIGHBOURS);
    if of_fatal.is_ok() || replies.iter().any(is_blamed) {
        stage.fail("only the fatal script fails", how);
    } else if is_blamed(&of_fatal) && replies.iter().all(Result::is_ok) {
        stage.coverage().exercise(Feature::FatalScripts);
    }
}

/// Sends calls one by one, so that they overlap in several rounds, while a rival writes their
/// key. Returns their replies, or none if their node has died.
fn call_beside_rival(
    stage: &mut impl Stage,
    client: usize,
    rival: usize,
    lines: &[&str],
) -> Vec<Result<(), String>> {
    for line in lines {
        stage.send_line(rival, "INCR contested");
        stage.send_line(client, line);
        let pause = Duration::from_micros(stage.below(2_000));
        stage.pass(pause);
    }
    stage.wait("fresh requests end", RECOVERY_MAX, |view| {
        let mut bytes = view.load.clients[client].replies.clone();
        view.nodes[0].process.is_none() || take_all(&mut bytes, lines.len()).is_some()
    });
    let replies = take_all(stage.received(client), lines.len());
    replies.unwrap_or_default().into_iter().map(|reply| reply.map(drop)).collect()
}
