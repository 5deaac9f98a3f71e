//! Scenarios of pipelines whose messages and eventual commands travel with writes to other groups.

use std::cell::RefCell;
use std::time::Duration;

use super::stage::{A, B, HOLDS, MSET, Pending};
use crate::groups::federation::Federation;
use crate::stage::{SERVICE_MAX, Stage};
use crate::state::TAGS;
use crate::workloads::cluster::Cluster;

const SECOND: Duration = Duration::from_secs(1);
const WRITING_SCRIPT: &str = "EVAL return(redis.call('INCR',KEYS[1])) 1";
const READING_SCRIPT: &str = "EVAL_RO return(redis.call('GET',KEYS[1])) 1";

/// The ways to publish the message `#`.
const PUBLISHERS: [&str; 5] = [
    "PUBLISH c #",
    "PUBLISH c #; INCR n{b}",
    "MULTI; INCR n{b}; PUBLISH c #; EXEC",
    "EVAL redis.call('INCR',KEYS[1])redis.call('PUBLISH','c',ARGV[1]) 1 n{b} #",
    "EVAL redis.call('INCR',KEYS[1])redis.call('PUBLISH','c',ARGV[1]) 1 n{c} #",
];

impl Federation {
    /// Another group's notification may leave as soon as that group has written the key.
    pub(super) fn publish_between_writes(&mut self) {
        self.worlds[A].plan_mut().notifying_node = Some(0);
        for write in ["INCR", WRITING_SCRIPT] {
            // Two writes go as calls, and more as a transaction.
            for count in [2, 5] {
                self.expect(B, "SET n{b} 0", "OK");
                let before = self.sent_messages().len();
                let piece = |nth| format!("{write} n{{b}}; PUBLISH c {nth}");
                let pieces: Vec<String> = (0..count).map(piece).collect();
                let pending = self.send_together(A, &pieces.join("; "));
                let last = Some(count.to_string().into_bytes());
                self.run_to("B has all writes", |it| it.ownership.served_value("n{b}") == last);
                let sent = self.sent_messages().len() - before;
                self.demand(HOLDS, "a message precedes the next write", sent + 1 >= count);
                self.expect_reply(&pending, "0");
                let is_in_order = self.sent_messages()[before..] == b"01234"[..count];
                self.demand(HOLDS, "the messages come once, and in order", is_in_order);
            }
        }
    }

    pub(super) fn mix_messages(&mut self) {
        let count = PUBLISHERS.len();
        for mix in 0..count.pow(3) {
            let kinds = [mix % count, mix / count % count, mix / count / count];
            let lines = [0, 1, 2].map(|nth| PUBLISHERS[kinds[nth]].replace('#', &nth.to_string()));
            let lines = format!("INCR n{{b}}; {}; SET last{{b}} 1", lines.join("; "));
            let pending = self.send_together(A, &lines);
            let sent = self.hear_until_reply(&pending);
            self.expect_reply(&pending, "OK");
            self.hang_up(&pending);
            if sent != b"012" {
                let how = format!("{} after {lines}", sent.escape_ascii());
                self.fail("a connection's messages come once, and in order", how);
            }
        }
    }

    /// The first bytes of the messages that a client's node sends before the last reply. Any other
    /// sender would have no order with that node.
    fn hear_until_reply(&mut self, pending: &Pending) -> Vec<u8> {
        let heard = RefCell::new(Vec::new());
        self.run_to("all replies come", |cluster| {
            let process = cluster.worlds[A].nodes()[0].process.iter();
            let messages = process.flat_map(|it| it.own_messages.take());
            heard.borrow_mut().extend(messages.map(|it| it.message[0]));
            cluster.replies_so_far(pending).is_some()
        });
        heard.into_inner()
    }

    /// The first byte of each message that the follower of A has sent.
    fn sent_messages(&self) -> Vec<u8> {
        let Some(process) = &self.worlds[A].nodes()[0].process else { return Vec::new() };
        process.own_messages.borrow().iter().map(|it| it.message[0]).collect()
    }

    pub(super) fn lose_reply_of_bundle(&mut self) {
        let script = format!("{WRITING_SCRIPT} n{{b}}");
        self.expect(A, &script, "1");
        self.cut_one_way(B, A, self.worlds[A].plan().request_timeout + SECOND);
        let pending = self.send_together(A, &[&script[..]; 3].join("; "));
        self.expect_reply(&pending, "UNKNOWN");
        self.expect(B, "GET n{b}", r#""4""#);
    }

    /// After a forwarded write, an eventual script takes its own route. Later scripts still run.
    fn read_between_writes(&mut self) {
        for mix in 0..8 {
            let [one, two, three] = [1, 2, 4].map(|bit| TAGS[usize::from(mix & bit > 0)]);
            let lines = format!(
                "CONSISTENCY eventual; INCR x{mix}{one}; {READING_SCRIPT} y{two}; \
                 {WRITING_SCRIPT} z{mix}{three}"
            );
            let pending = self.send_together(A, &lines);
            self.expect_replies(&pending, "OK 1 nil 1");
        }
    }

    pub(super) fn spare_eventual_commands(&mut self) {
        self.read_between_writes();
        // The lock outlasts the time in which the reply must come.
        self.leave_in_doubt(MSET, "OK", 4 * SECOND);
        let lines = "READONLY; INCR n{c}; GET k{b}; INCR n{c}; GET k{b}";
        let pending = self.send_together(B, lines);
        self.expect_replies(&pending, "OK 1 nil 2 nil");
        self.end_doubt();

        for (down, dead, living) in [(B, "n{b}", "m{a}"), (A, "n{a}", "m{b}")] {
            self.take_quorum(down);
            self.pass(3 * SECOND);
            let piece = |nth| format!("INCR {living}; INCR {dead}; SET e{{a}} {nth}; GET e{{a}}");
            let lines = format!("CONSISTENCY eventual; {}; {}", piece(1), piece(2));
            let pending = self.send_together(A, &lines);
            self.expect_replies(&pending, r#"OK 1 error OK "1" 2 error OK "2""#);

            let piece = format!("{WRITING_SCRIPT} {dead}; {READING_SCRIPT} e{{a}}; SET e{{a}} 3");
            let lines = format!("CONSISTENCY eventual; INCR {living}; {piece}; {piece}");
            let pending = self.send_together(A, &lines);
            self.expect_replies(&pending, r#"OK 3 error "2" OK error "3" OK"#);
            self.revive(down);
            self.pass(SECOND);
        }
    }

    /// Waits for all replies of a client, of which several may need a time-out.
    fn expect_replies(&mut self, pending: &Pending, expected: &str) {
        self.wait("fresh requests end", 3 * SERVICE_MAX, |it| it.replies_so_far(pending).is_some());
        let replies = self.replies_so_far(pending).unwrap_or_default();
        let words: Vec<String> = replies
            .iter()
            .map(|it| it.as_ref().map_or("error".into(), |it| it.to_string()))
            .collect();
        self.demand(HOLDS, &format!("{replies:?} are {expected}"), words.join(" ") == expected);
    }
}
