//! The promises about a script that kills its interpreter: it ends at most one node, and the other
//! scripts of its client are done. The leader dies without a word, as by the OOM killer.

use std::time::Duration;

use super::ending::RECOVERY_MAX;
use crate::features::Feature;
use crate::resp::take_all;
use crate::world::World;

/// Increments a key. With an argument it then calls TIME, which is fatal in the simulator.
const CALL: &str =
    "EVAL return(redis.call('incr',KEYS[1])+(ARGV[1]and(#redis.call('time'))or(0))) 1 contested";

/// The number of harmless calls before the fatal one, and after it.
const NEIGHBOURS: usize = 3;

/// The most bursts of calls that make the key busy.
const BURSTS_MAX: usize = 10;

impl World {
    /// In calm, a client of the first node sends a fatal call on a busy key, among harmless ones.
    pub fn survive_a_fatal_script(&mut self) {
        let can_delegate =
            self.nodes.len() >= 3 && self.oracle.members().level().rules().has_pipelines;
        if self.has_failed() || !self.plan.has(Feature::FatalScripts) || !can_delegate {
            return;
        }
        self.wait_for_idle_logs();
        let leader = self.nodes.len() - 1;
        let client = self.add_reader(0);
        let rival = self.add_reader(leader);
        let before = self.coverage.delegations;
        let is_delegated = (0..BURSTS_MAX).any(|_| {
            let replies = self.call_beside_rival(client, rival, &[CALL; 20]);
            replies.iter().all(Result::is_ok) && self.coverage.delegations > before
        });
        // Short memory may refuse the calls.
        if is_delegated {
            self.send_fatal_call(client, rival);
        }
        self.calm_down();
        self.wait_for_idle_logs();
    }

    fn send_fatal_call(&mut self, client: usize, rival: usize) {
        let fatal = format!("{CALL} fatal");
        let mut lines = [CALL; 2 * NEIGHBOURS + 1];
        lines[NEIGHBOURS] = &fatal;
        let mut replies = self.call_beside_rival(client, rival, &lines);
        let running = self.running();
        let how = format!("nodes {running:?} are left; replies {replies:?}");
        if running.len() + 1 < self.nodes.len() {
            return self.fail("a fatal script ends at most one node", how);
        }
        // Without replies the call was not delegated, and has ended its own node.
        if replies.is_empty() {
            return;
        }
        // A failover may outlast a request, which has other codes.
        let is_blamed = |reply: &Result<(), String>| {
            reply.as_ref().is_err_and(|error| error.starts_with("ERR"))
        };
        let of_fatal = replies.remove(NEIGHBOURS);
        if of_fatal.is_ok() || replies.iter().any(is_blamed) {
            self.fail("only the fatal script fails", how);
        } else if is_blamed(&of_fatal) && replies.iter().all(Result::is_ok) {
            self.coverage.exercise(Feature::FatalScripts);
        }
    }

    /// Sends calls one by one, so that they overlap in several rounds, while a rival writes their
    /// key. Returns their replies, or none if their node has died.
    fn call_beside_rival(
        &mut self,
        client: usize,
        rival: usize,
        lines: &[&str],
    ) -> Vec<Result<(), String>> {
        for line in lines {
            self.send_line(rival, "INCR contested");
            self.send_line(client, line);
            let pause = Duration::from_micros(self.rng.below(2_000));
            self.pass(pause);
        }
        self.wait("fresh requests end", RECOVERY_MAX, |world| {
            let mut bytes = world.load.clients[client].replies.clone();
            world.nodes[0].process.is_none() || take_all(&mut bytes, lines.len()).is_some()
        });
        let replies = take_all(&mut self.load.clients[client].replies, lines.len());
        replies.unwrap_or_default().into_iter().map(|reply| reply.map(drop)).collect()
    }
}
