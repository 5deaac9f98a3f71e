//! Scenarios of clients that wait for the elements of other groups' keys.

use std::time::Duration;

use super::stage::{A, B, C, HOLDS, OCCURS, Pending, follower};
use crate::groups::federation::Federation;
use crate::state::Address;

const SECOND: Duration = Duration::from_secs(1);

/// Enough for a client to have had its first pop.
const QUEUED: Duration = Duration::from_millis(200);

/// The promise that no element stays behind while a client waits for it.
const SERVED: &str = "a waiting client gets the element of another group";

/// The promise that time alone ends the wait of XREADGROUP CLAIM.
const CLAIMED: &str = "a waiting consumer claims an idle entry";

impl Federation {
    /// A new client waits in a command.
    fn block(&mut self, at: Address, line: &str) -> Pending {
        let pending = self.send_lines(at, line);
        self.pass(QUEUED);
        self.demand(OCCURS, "the client waits", self.replies_so_far(&pending).is_none());
        pending
    }

    /// Pushes a job at a node of C. The worker must get it within this time.
    fn hand_over(&mut self, key: &str, worker: &Pending, limit: Duration) {
        self.expect(C, &format!("RPUSH {key} job"), "1");
        self.wait(SERVED, limit, |it| it.replies_so_far(worker).is_some());
        self.expect_reply(worker, &format!(r#"["{key}", "job"]"#));
    }

    fn calls_for_elements(&self) -> u64 {
        self.coverage.0.get("calls that wait for an element").copied().unwrap_or(0)
    }

    pub(super) fn wait_in_order(&mut self) {
        let nodes = [follower(A), follower(C), follower(A), Address { group: A, node: 1 }];
        // Now and then a node asks again while another one pops, and must keep its place.
        for _ in 0..8 {
            let workers = nodes.map(|at| self.block(at, "BLPOP q{b} 0"));
            workers.iter().for_each(|worker| self.hand_over("q{b}", worker, QUEUED));
        }

        let keys: Vec<String> = (0..40).map(|number| format!("idle{number}{{b}}")).collect();
        let block = |key| self.send_lines(follower(A), &format!("BLPOP {key} 0"));
        let idle: Vec<Pending> = keys.iter().map(block).collect();
        self.pass(SECOND);
        let before = self.calls_for_elements();
        self.pass(2 * SECOND);
        let calls = self.calls_for_elements() - before;
        self.demand(HOLDS, &format!("{calls} calls are two a second"), (3..=5).contains(&calls));
        keys.iter().zip(&idle).for_each(|(key, worker)| self.hand_over(key, worker, QUEUED));
    }

    pub(super) fn wait_through_failures(&mut self) {
        let keys = ["q{a}", "q{b}", "q{c}", "q{b}", "q{b}", "q{b}"];
        let workers = keys.map(|_| self.block(follower(A), "BRPOP q{a} q{b} q{c} 0"));
        let mover = self.block(follower(C), "BLMOVE from{b} to{a} LEFT LEFT 0");
        for (step, (key, worker)) in keys.iter().zip(&workers).enumerate() {
            match step {
                1 => self.break_links_to(B),
                3 => self.kill(Address { group: B, node: 2 }),
                // The key comes to the workers' own group, and leaves it.
                4 => self.move_tag(B, B, A),
                5 => self.move_tag(B, A, C),
                _ => {}
            }
            self.hand_over(key, worker, 2 * SECOND);
            if step == 3 {
                self.revive(B);
            }
        }
        self.expect(B, "RPUSH from{b} job", "1");
        self.expect_reply(&mover, r#""job""#);
        self.expect(B, "EXISTS q{a} q{b} q{c} from{b} to{a}", "1");
    }

    pub(super) fn claim_idle_entries(&mut self) {
        self.expect(B, "XGROUP CREATE s{b} g 0 MKSTREAM; XADD s{b} 1 job a", r#""1-0""#);
        self.expect(B, "XREADGROUP GROUP g dead STREAMS s{b} >; XLEN s{b}", "1");
        let claim = "XREADGROUP GROUP g heir BLOCK 0 CLAIM 2000 STREAMS s{b} >";
        for (deliveries, group) in (1..).zip([B, A, A, B, C]) {
            let worker = self.block(follower(group), claim);
            match deliveries {
                3 => self.kill(Address { group: B, node: 2 }),
                4 => self.move_tag(B, B, A),
                5 => self.expect(B, "XNACK s{b} g FAIL IDS 1 1", "1"),
                _ => {}
            }
            let limit = if deliveries == 5 { QUEUED } else { 3 * SECOND };
            self.wait(CLAIMED, limit, |it| it.replies_so_far(&worker).is_some());
            let reply = self.reply(&worker);
            let mut numbers = reply.trim_end_matches(']').rsplit(", ").map(str::parse::<u64>);
            let is_next = numbers.next() == Some(Ok(deliveries));
            let was_idle = matches!(numbers.next(), Some(Ok(2000..)));
            self.demand(HOLDS, &format!("{reply} is idle, and counted"), is_next && was_idle);
            if deliveries == 3 {
                self.revive(B);
                self.expect(B, "XCLAIM s{b} g dead 0 1 JUSTID", r#"["1-0"]"#);
            }
        }
    }

    pub(super) fn wait_beside_stuck_lock(&mut self) {
        for at in [follower(B), follower(C)] {
            let stuck = self.block(at, "BLPOP k{b} shared{b} 0");
            let others = ["shared{b}", "free{b}"];
            let workers = others.map(|key| self.block(at, &format!("BLPOP {key} 0")));
            self.leave_in_doubt("MULTI; DEL k{a}; RPUSH k{b} late; EXEC", "[0, 1]", 3 * SECOND);
            others.iter().zip(&workers).for_each(|(key, it)| self.hand_over(key, it, SECOND));
            self.end_doubt();
            self.expect_reply(&stuck, r#"["k{b}", "late"]"#);
        }
    }
}
