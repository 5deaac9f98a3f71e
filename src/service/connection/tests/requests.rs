//! Single requests that wait, are refused or are counted.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Waker;

use nodesync_base::types::{FreeMemory, Level, Outcome, Rejected};
use nodesync_commands::Command;
use nodesync_commands::table::{level_is_unknown, not_allowed_yet};
use nodesync_protocol::{Limits, NodeRequest, Protocol, Reply};

use super::{connect, receive};
use crate::connection::Next;
use crate::connection::replies::WriteResults;
use crate::connection::requests::long_request::IN_USE;
use crate::connection::runs::deferred::{Action, Deferred};
use crate::connection::testing::Stop;
use crate::connection::transaction::watched::CHANGED;
use crate::node_view::RunKind;

#[test]
fn requests_that_came_together_ask_for_the_level_once() {
    let overdue = Reply::Unserved(Rejected::Loading.into());
    for (answer, error) in [(Reply::OK, not_allowed_yet()), (overdue, level_is_unknown())] {
        let mut connection = connect(Limits::default());
        connection.state.node.level = Level::FIRST;
        connection.state.node.is_level_pending = true;
        receive(&mut connection, &b"*2\r\n$4\r\nLPOP\r\n$1\r\nk\r\n".repeat(2));
        assert!(matches!(connection.next_without_node(), Stop::NodeRequest(NodeRequest::Level)));
        connection.finish_ask(answer);
        assert!(matches!(connection.next_without_node(), Stop::Next(Next::Read)));
        let Reply::Error(text) = error else { unreachable!() };
        assert_eq!(connection.output().take(), format!("-{text}\r\n").repeat(2).as_bytes());
    }
}

#[test]
fn a_node_request_holds_up_the_later_replies() {
    let mut connection = connect(Limits::default());
    connection.state.set_protocol(Protocol::Resp2);
    connection.state.former_trackings = 1;
    let reply = |number| Action::Reply(Reply::Integer(number));
    for action in [reply(1), Action::EndFormerTracking, reply(3)] {
        connection.runs.current.defer(Deferred { action, is_refused: false });
    }
    connection.write_replies(WriteResults::default());
    assert_eq!(connection.output().take(), b":1\r\n");

    assert!(matches!(connection.next_without_node(), Stop::NodeRequest(_)));
    connection.finish_ask(Reply::Integer(2));
    assert!(matches!(connection.next_without_node(), Stop::Next(Next::Read)));
    assert_eq!(connection.output().take(), b":2\r\n:3\r\n");
    assert!(!connection.has_waiting_replies() && !connection.runs.owes_replies());
}

#[test]
fn hot_keys_count_the_reply_to_a_set_in_both_protocols() {
    for request in [&b"SET k v\r\n"[..], b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n"] {
        let mut connection = connect(Limits::default());
        connection.state.set_counts_keys(true);
        receive(&mut connection, request);
        while !matches!(connection.next_without_node(), Stop::Run(RunKind::Write)) {
            assert!(connection.end_input(), "the request is complete");
        }
        connection.finish_without_node([Outcome::Done]);
        connection.settle();
        let reply_len = connection.output().len();
        assert!(reply_len > 0);
        let counted = connection.state.answered().uses[0].bytes as usize;
        assert_eq!(counted, request.len() + reply_len, "{}", request.escape_ascii());
    }
}

#[test]
fn a_long_request_is_refused_if_its_memory_is_gone_when_its_last_byte_comes() {
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$3000000\r\n{}\r\n", "v".repeat(3_000_000));
    let transaction = format!("*1\r\n$5\r\nMULTI\r\n{set}*1\r\n$4\r\nEXEC\r\n");
    for (input, refusal) in [(&set, "-TRYAGAIN "), (&transaction, "-EXECABORT ")] {
        let (limits, free) = (Limits::default(), Arc::new(AtomicUsize::new(64 << 20)));
        let measured = Arc::clone(&free);
        limits.working_memory.set_max(32 << 20);
        limits
            .working_memory
            .set_gauge(Box::new(move || FreeMemory::exactly(measured.load(Relaxed))));
        let (mut connection, mut input) = (connect(limits), input.as_bytes());
        loop {
            match connection.next_without_node() {
                Stop::Memory => assert!(connection.reserve_request(Waker::noop())),
                Stop::Next(Next::Flush) => {}
                Stop::Next(Next::Read) if input.is_empty() => break,
                Stop::Next(Next::Read) => {
                    if input.len() == 1 {
                        free.store(1 << 20, Relaxed);
                    }
                    let space = connection.space();
                    let len = space.len().min(input.len() - 1).max(1);
                    space[..len].copy_from_slice(input.split_off(..len).unwrap());
                    connection.filled(len);
                }
                _ => panic!("the request was launched"),
            }
        }
        let output = String::from_utf8(connection.output().take()).unwrap();
        assert!(output.lines().last().unwrap().starts_with(refusal), "{output}");
    }
}

/// The replies to these bytes, in reads of at most `read_len`, if no wait for memory succeeds.
fn replies(input: &str, read_len: usize) -> String {
    let limits = Limits { value_bytes_max: 1 << 20, ..Limits::default() };
    limits.working_memory.set_max(8 << 20);
    let mut connection = connect(limits);
    let mut input = input.as_bytes();
    loop {
        match connection.next_without_node() {
            Stop::Memory => connection.give_up_request(),
            Stop::Next(Next::Flush) => {}
            Stop::Next(Next::Read) if input.is_empty() => {
                return String::from_utf8(connection.output().take()).unwrap();
            }
            Stop::Next(Next::Read) => {
                let space = connection.space();
                let len = space.len().min(read_len).min(input.len());
                space[..len].copy_from_slice(&input[..len]);
                input = &input[len..];
                connection.filled(len);
            }
            Stop::Run(RunKind::Write) => {
                let commands = connection.runs.current.take_batch(false);
                let Some(Ok(Command::Exec(exec))) = Command::decode_all(&commands).next() else {
                    panic!("a refused request was launched");
                };
                assert_eq!(exec.watched, [(&b""[..], CHANGED)]);
                connection.finish_write(Ok(vec![Outcome::Nil]), None);
            }
            _ => panic!("a refused request was launched"),
        }
        assert!(connection.own_bytes() < 1 << 20);
    }
}

#[test]
fn a_refused_request_is_dropped_wherever_its_reads_end() {
    let pair = format!("$1\r\nk\r\n$1000\r\n{}\r\n", "v".repeat(1_000));
    let mset = format!("*3001\r\n$4\r\nMSET\r\n{}PING\r\n", pair.repeat(1_500));
    let sets = format!("*3\r\n$3\r\nSET\r\n{pair}").repeat(1_500);
    let transaction = format!("*1\r\n$5\r\nMULTI\r\n{sets}EXEC\r\nPING\r\n");
    let abort = format!("-EXECABORT Transaction discarded because of: {IN_USE}");
    let aborted = format!("+OK\r\n{}{abort}\r\n+PONG\r\n", "+QUEUED\r\n".repeat(1_500));
    for read_len in [61, pair.len(), 5_000, usize::MAX] {
        assert_eq!(replies(&mset, read_len), format!("-{IN_USE}\r\n+PONG\r\n"));
        assert_eq!(replies(&transaction, read_len), aborted);
    }
}

#[test]
fn exec_finds_a_conflict_after_a_watch_that_was_too_long() {
    let key = |len: usize| format!("${len}\r\n{}\r\n", "k".repeat(len));
    let many_keys = format!("*1501\r\n$5\r\nWATCH\r\n{}", key(1_000).repeat(1_500));
    let long_key = format!("*2\r\n$5\r\nWATCH\r\n{}", key(2 << 20));
    for watch in [many_keys, long_key] {
        let replies = replies(&format!("{watch}MULTI\r\nSET k v\r\nEXEC\r\n"), 5_000);
        assert!(replies.starts_with('-') && replies.ends_with("*-1\r\n"), "{replies}");
    }
}

#[test]
fn a_request_may_be_dropped_within_its_first_word() {
    let request = format!("*1\r\n$1000000\r\n{}\r\nPING\r\n", "x".repeat(1_000_000));
    assert_eq!(replies(&request, 5_000), format!("-{IN_USE}\r\n+PONG\r\n"));
}
