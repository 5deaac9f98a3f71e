//! Scenarios of pipelines whose messages and eventual commands travel with writes to other groups.

use std::cell::RefCell;
use std::time::Duration;

use super::means::{A, B, MSET, end_doubt, leave_in_doubt};
use crate::groups::operators::strikes::take_quorum;
use crate::groups::stage::{ClusterStage, Pending};
use crate::scenario::HOLDS;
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

/// Another group's notification may leave as soon as that group has written the key.
pub(super) fn publish_between_writes(stage: &mut ClusterStage) {
    stage.worlds_mut()[A].plan_mut().notifying_node = Some(0);
    for write in ["INCR", WRITING_SCRIPT] {
        // Two writes go as calls, and more as a transaction.
        for count in [2, 5] {
            stage.expect(B, "SET n{b} 0", "OK");
            let before = sent_messages(stage).len();
            let piece = |nth| format!("{write} n{{b}}; PUBLISH c {nth}");
            let pieces: Vec<String> = (0..count).map(piece).collect();
            let pending = stage.send_together(A, &pieces.join("; "));
            let last = Some(count.to_string().into_bytes());
            stage.run_to("B has all writes", |it| it.committed().served_value("n{b}") == last);
            let sent = sent_messages(stage).len() - before;
            stage.demand(HOLDS, "a message precedes the next write", sent + 1 >= count);
            stage.expect_reply(&pending, "0");
            let is_in_order = sent_messages(stage)[before..] == b"01234"[..count];
            stage.demand(HOLDS, "the messages come once, and in order", is_in_order);
        }
    }
}

pub(super) fn mix_messages(stage: &mut ClusterStage) {
    let count = PUBLISHERS.len();
    for mix in 0..count.pow(3) {
        let kinds = [mix % count, mix / count % count, mix / count / count];
        let lines = [0, 1, 2].map(|nth| PUBLISHERS[kinds[nth]].replace('#', &nth.to_string()));
        let lines = format!("INCR n{{b}}; {}; SET last{{b}} 1", lines.join("; "));
        let pending = stage.send_together(A, &lines);
        let sent = hear_until_reply(stage, &pending);
        stage.expect_reply(&pending, "OK");
        stage.hang_up(&pending);
        if sent != b"012" {
            let how = format!("{} after {lines}", sent.escape_ascii());
            stage.fail("a connection's messages come once, and in order", how);
        }
    }
}

/// The first bytes of the messages that a client's node sends before the last reply. Any other
/// sender would have no order with that node.
fn hear_until_reply(stage: &mut ClusterStage, pending: &Pending) -> Vec<u8> {
    let heard = RefCell::new(Vec::new());
    stage.run_to("all replies come", |stage| {
        let process = stage.worlds()[A].nodes()[0].process.iter();
        let messages = process.flat_map(|it| it.own_messages.take());
        heard.borrow_mut().extend(messages.map(|it| it.message[0]));
        stage.replies_so_far(pending).is_some()
    });
    heard.into_inner()
}

/// The first byte of each message that the follower of A has sent.
fn sent_messages(stage: &ClusterStage) -> Vec<u8> {
    let Some(process) = &stage.worlds()[A].nodes()[0].process else { return Vec::new() };
    process.own_messages.borrow().iter().map(|it| it.message[0]).collect()
}

pub(super) fn lose_reply_of_bundle(stage: &mut ClusterStage) {
    let script = format!("{WRITING_SCRIPT} n{{b}}");
    stage.expect(A, &script, "1");
    stage.cut_one_way(B, A, stage.worlds()[A].plan().request_timeout + SECOND);
    let pending = stage.send_together(A, &[&script[..]; 3].join("; "));
    stage.expect_reply(&pending, "UNKNOWN");
    stage.expect(B, "GET n{b}", r#""4""#);
}

/// After a forwarded write, an eventual script takes its own route. Later scripts still run.
fn read_between_writes(stage: &mut ClusterStage) {
    for mix in 0..8 {
        let [one, two, three] = [1, 2, 4].map(|bit| TAGS[usize::from(mix & bit > 0)]);
        let lines = format!(
            "CONSISTENCY eventual; INCR x{mix}{one}; {READING_SCRIPT} y{two}; \
             {WRITING_SCRIPT} z{mix}{three}"
        );
        let pending = stage.send_together(A, &lines);
        expect_replies(stage, &pending, "OK 1 nil 1");
    }
}

pub(super) fn spare_eventual_commands(stage: &mut ClusterStage) {
    read_between_writes(stage);
    // The lock outlasts the time in which the reply must come.
    leave_in_doubt(stage, MSET, "OK", 4 * SECOND);
    let lines = "READONLY; INCR n{c}; GET k{b}; INCR n{c}; GET k{b}";
    let pending = stage.send_together(B, lines);
    expect_replies(stage, &pending, "OK 1 nil 2 nil");
    end_doubt(stage);

    for (down, dead, living) in [(B, "n{b}", "m{a}"), (A, "n{a}", "m{b}")] {
        take_quorum(&mut stage.cluster.groups, down);
        stage.pass(3 * SECOND);
        let piece = |nth| format!("INCR {living}; INCR {dead}; SET e{{a}} {nth}; GET e{{a}}");
        let lines = format!("CONSISTENCY eventual; {}; {}", piece(1), piece(2));
        let pending = stage.send_together(A, &lines);
        expect_replies(stage, &pending, r#"OK 1 error OK "1" 2 error OK "2""#);

        let piece = format!("{WRITING_SCRIPT} {dead}; {READING_SCRIPT} e{{a}}; SET e{{a}} 3");
        let lines = format!("CONSISTENCY eventual; INCR {living}; {piece}; {piece}");
        let pending = stage.send_together(A, &lines);
        expect_replies(stage, &pending, r#"OK 3 error "2" OK error "3" OK"#);
        stage.revive(down);
        stage.pass(SECOND);
    }
}

/// Waits for all replies of a client, of which several may need a time-out.
fn expect_replies(stage: &mut ClusterStage, pending: &Pending, expected: &str) {
    stage.wait("fresh requests end", 3 * SERVICE_MAX, |it| it.replies_so_far(pending).is_some());
    let replies = stage.replies_so_far(pending).unwrap_or_default();
    let words: Vec<String> =
        replies.iter().map(|it| it.as_ref().map_or("error".into(), |it| it.to_string())).collect();
    stage.demand(HOLDS, &format!("{replies:?} are {expected}"), words.join(" ") == expected);
}
