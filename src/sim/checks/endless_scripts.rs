//! The promise of turns: an endless script holds up no script of another user.

use std::time::Duration;

use crate::stage::Stage;

/// Calls INFO, which takes time in the simulator, until the time limit.
const ENDLESS: &str = "EVAL_RO while(true)do(redis.pcall)('info')end 0";

const SHORT: &str = "EVAL_RO return(1) 0";

/// The endless script has begun after this time.
const HEAD_START: Duration = Duration::from_millis(20);

/// In calm, a client's script must end before the endless one that another user has sent earlier.
pub(super) fn overtake_an_endless_script(stage: &mut impl Stage) {
    if stage.has_failed() || !stage.plan().has_script_users || !stage.plan().has_scripts() {
        return;
    }
    let every = std::mem::replace(&mut stage.plan_mut().slow_script_every, 0);
    let node = stage.any_node();
    let [hog, neighbour] = [(); 2].map(|()| stage.new_client(node));
    // These scripts need no other node, so no slow link can delay them. And a round is computed at
    // once, so the node must know beforehand that it has a second user.
    let is_ready = [hog, neighbour].into_iter().all(|client| {
        stage.call(client, "CONSISTENCY eventual").is_ok() && stage.call(client, SHORT).is_ok()
    });
    if is_ready {
        stage.received(hog).clear();
        stage.send_line(hog, ENDLESS);
        stage.pass(HEAD_START);
        let reply = stage.call(neighbour, SHORT);
        if reply.is_err() || !stage.received(hog).is_empty() {
            let how = format!("the short script has got {reply:?} after the endless one");
            stage.fail("an endless script holds up no other user", how);
        }
        stage.await_replies(hog, 1);
    }
    stage.plan_mut().slow_script_every = every;
}
