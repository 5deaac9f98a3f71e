//! The scenario in which other requests hold all working memory of B.

use std::sync::Arc;
use std::time::Duration;

use nodesync_base::types::WorkingMemory;

use super::stage::{A, B, HOLDS, follower};
use crate::groups::federation::Federation;
use crate::stage::Stage;

const MB: usize = 1 << 20;

/// After this time a transaction pauses for longer than [`AFTER_RELEASE`] between its attempts.
const SHORTAGE: Duration = Duration::from_millis(1_400);

/// Longer than such a pause. With [`SHORTAGE`] it is less than the request time-out.
const PAUSE_MAX: Duration = Duration::from_millis(700);

/// Enough for a request that is woken.
const AFTER_RELEASE: Duration = Duration::from_millis(400);

/// Five such names are packed in the working memory.
const NAME_LEN: usize = 60_000;

/// The payload of Redis for a string of 0x3f48 bytes. Version 12 needs no checksum.
fn payload() -> String {
    format!("\0\x7f\x48{}\x0c{}", "x".repeat(0x3f48), "\0".repeat(9))
}

impl Federation {
    pub(super) fn wait_for_working_memory(&mut self) {
        let long = "x".repeat(NAME_LEN);
        for number in 0..5 {
            self.expect(B, &format!("SET {number}{long}{{b}} v"), "OK");
        }
        // The group A answers before B, so a listing has this name when it must begin anew.
        self.expect(A, "SET x{a} v", "OK");
        self.expect(B, &format!("SET word{{b}} {}", &long[..600]), "OK");
        self.expect(B, &format!("SET long{{b}} {long}"), "OK");
        self.expect(B, &format!("RPUSH list{{b}}{}", " x".repeat(9_000)), "9000");
        let script = "EVAL redis.call('INCR',KEYS[1])return(#string.rep('x',3e6)) 2 n{a} n{b}";
        let restore = |key| format!("RESTORE {key}{{b}} 0 {}", payload());
        let copies = "GETRANGE long{b} 0 -1; GETRANGE long{b} 1 -1";
        // The budget is such that the request is not small, and fits alone.
        let requests = [
            (4 * MB, "KEYS *x{?}".into(), &*long),
            (4 * MB, "LCS word{b} word{b} LEN".into(), "600"),
            (4 * MB, restore("first"), "OK"),
            (4 * MB, format!("MULTI; {}; EXEC", restore("second")), "[OK]"),
            (4 * MB, format!("MULTI; {copies}; INCR n{{a}}; EXEC"), &long),
            (16 * MB, "LPOS list{b} x COUNT 0".into(), "8999"),
            (16 * MB, script.into(), "3000000"),
        ];
        for (budget, lines, reply) in &requests {
            self.set_budget_of_b(*budget);
            self.time_out(lines);
            self.serve_after_release(lines, reply);
        }
        // The requests that have timed out have had no effect.
        self.expect(B, "INCR n{a}", "3");

        self.serve_from_spare_memory(&format!("MULTI; {copies}; INCR n{{a}}; EXEC"), &long);

        // No release at B wakes a request of A, which therefore asks again.
        let taken = self.take_memory_of_b();
        let client = self.send_lines(follower(A), "KEYS *x{?}");
        self.pass(SHORTAGE);
        drop(taken);
        let reply = self.reply(&client);
        let counts = [reply.matches("x{a}").count(), reply.matches("x{b}").count()];
        self.demand(HOLDS, &format!("{reply:.80} has each name once"), counts == [1, 5]);
    }

    fn set_budget_of_b(&mut self, bytes: usize) {
        self.act(B, |world| {
            (0..world.nodes().len()).for_each(|node| world.node(node).limit_process(bytes, None));
        });
    }

    fn pools_of_b(&self) -> Vec<Arc<WorkingMemory>> {
        let processes = self.worlds[B].nodes().iter().filter_map(|node| node.process.as_ref());
        processes.map(|process| Arc::clone(process.writer.store().working_memory())).collect()
    }

    /// Goes on until an attempt at B has just failed, if the request makes any without a release.
    fn pass_next_attempt(&mut self) {
        let pools = self.pools_of_b();
        let shortages = || pools.iter().map(|pool| pool.shortages()).sum::<u64>();
        let before = shortages();
        self.run_until(PAUSE_MAX, |_| shortages() > before);
        // The attempt ends, and joins the queue.
        self.pass(Duration::from_millis(50));
    }

    /// The budget stays taken, so the transaction gets no turn. Yet it fits before its time-out.
    fn serve_from_spare_memory(&mut self, lines: &str, expected: &str) {
        self.set_budget_of_b(4 * MB);
        let _taken = self.take_memory_of_b();
        let client = self.send_lines(follower(B), lines);
        self.pass(SHORTAGE);
        self.pools_of_b().iter().for_each(|pool| pool.set_spare(4 * MB));
        self.pass(PAUSE_MAX + AFTER_RELEASE);
        let is_in_time = self.replies_so_far(&client).is_some();
        let reply = self.reply(&client);
        let is_served = is_in_time && reply.contains(expected);
        self.demand(HOLDS, &format!("the spare memory serves {lines:.30}: {reply:.80}"), is_served);
        self.pools_of_b().iter().for_each(|pool| pool.set_spare(0));
        self.set_budget_of_b(16 * MB);
    }

    fn time_out(&mut self, lines: &str) {
        let _taken = self.take_memory_of_b();
        let client = self.send_lines(follower(B), lines);
        let reply = self.reply(&client);
        let is_refused = reply.starts_with("TRYAGAIN") || reply.starts_with("EXECABORT");
        self.demand(HOLDS, &format!("{lines:.30} is refused, not {reply:.80}"), is_refused);
    }

    fn serve_after_release(&mut self, lines: &str, expected: &str) {
        let taken = self.take_memory_of_b();
        let client = self.send_lines(follower(B), lines);
        self.pass(SHORTAGE);
        self.pass_next_attempt();
        self.demand(HOLDS, &format!("{lines:.30} waits"), self.replies_so_far(&client).is_none());
        drop(taken);
        self.pass(AFTER_RELEASE);
        let is_woken = self.replies_so_far(&client).is_some();
        self.demand(HOLDS, &format!("a release wakes {lines:.30}"), is_woken);
        let reply = self.reply(&client);
        self.demand(
            HOLDS,
            &format!("{lines:.30} is served: {reply:.80}"),
            reply.contains(expected),
        );
    }
}
