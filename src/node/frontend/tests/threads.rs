//! Tests of `--io threads`, whose clients leave their writes with the thread `reply`.

use std::io::{BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crossbeam_channel::{Receiver, bounded};
use nodesync_base::clock::Now;
use nodesync_service::LoopClient;

use super::{
    WAIT_MAX, bulk, connect, expect, expect_end, is_overdue, narrow, reply, request,
    serve_all_kinds_of_clients, wait_until_all_have_gone,
};
use crate::Node;
use crate::config::Config;
use crate::frontend::threads::HANDED_OVER_SLEEP_MAX;
use crate::state::core::CROWD;
use crate::state::queues::ApplyJob;
use crate::state::shared::Shared;
use crate::tests::harness::{config, start_as, wait_until_it_serves};
use crate::tests::time::eventually;

fn start_threads(dir: &Path, request_timeout: Duration) -> Node {
    let node = start_as(Config { request_timeout, ..config(dir, &["--io", "threads"]) });
    wait_until_it_serves(&node.shared);
    node
}

/// Keeps the node from applying entries, and so from answering writes, until the result is dropped.
fn stall_writes(shared: &Shared) -> Receiver<()> {
    // A node that lags loses its lease, and would then submit no write before it has caught up.
    shared.store.users().extend_lease(Now(u64::MAX));
    let (sender, receiver) = bounded(0);
    shared.core.send_to_apply(ApplyJob::Barrier(sender));
    receiver
}

fn increment(stream: &mut TcpStream, key: usize) {
    stream.write_all(&request(&["INCR", &key.to_string()])).unwrap();
}

/// The number of clients that wait for each of the node's first coalesced requests.
fn clients_by_request(shared: &Shared) -> Vec<usize> {
    let coalescer = shared.coalescer.lock();
    (0..100).map(|ticket| coalescer.clients_awaiting(ticket)).collect()
}

fn submitted_writes(shared: &Shared) -> usize {
    clients_by_request(shared).iter().sum()
}

/// Connects a client for each key, which sends an increment.
fn send_increments(shared: &Shared, keys: Range<usize>) -> Vec<TcpStream> {
    let mut streams: Vec<TcpStream> = keys.clone().map(|_| connect(shared)).collect();
    streams.iter_mut().zip(keys).for_each(|(stream, key)| increment(stream, key));
    streams
}

/// Like [`send_increments`], but waits until a node that is stalled has submitted the writes.
fn writers(shared: &Shared, count: usize) -> Vec<TcpStream> {
    let streams = send_increments(shared, 0..count);
    eventually("all writes are submitted", || submitted_writes(shared) == count);
    streams
}

fn clients_on_loops(shared: &Shared) -> usize {
    shared.clients.list().iter().filter(|client| client.is_on_loop()).count()
}

#[test]
fn every_client_of_a_thread_gets_its_own_replies_in_order() {
    let scratch = tempfile::tempdir().unwrap();
    serve_all_kinds_of_clients(start_threads(scratch.path(), WAIT_MAX));
}

#[test]
fn the_writes_of_many_threads_share_an_entry_and_their_clients_keep_their_threads() {
    const LATER: usize = 40;
    let scratch = tempfile::tempdir().unwrap();
    let node = start_threads(scratch.path(), WAIT_MAX);
    let shared = &node.shared;
    let stall = stall_writes(shared);
    let mut streams = writers(shared, CROWD);
    // These locks hold the thread `reply` up at its first reply, as a busy processor would.
    let io_loop = shared.replies.io_loop;
    let first: Vec<_> =
        (0..CROWD).map(|key| shared.replies.pending(LoopClient { io_loop, key })).collect();
    let locks: Vec<_> = first.iter().map(|pending| pending.state.lock()).collect();
    drop(stall);
    eventually("the thread `reply` has taken an answer", || submitted_writes(shared) < CROWD);
    let stall = stall_writes(shared);
    streams.extend(send_increments(shared, CROWD..CROWD + LATER));
    eventually("the writes have gathered", || shared.coalescer.lock().gathered() == LATER);
    drop(locks);
    eventually("they share one request", || clients_by_request(shared).contains(&LATER));
    drop(stall);
    streams.iter_mut().for_each(|stream| expect(stream, b":1\r\n", "a writer"));
    for (key, stream) in streams.iter_mut().enumerate() {
        increment(stream, key);
        expect(stream, b":2\r\n", "a writer");
    }
    assert_eq!(clients_on_loops(shared), 0);
    drop(streams);
    wait_until_all_have_gone(shared);
    node.stop().unwrap();
}

#[test]
fn a_write_that_overlaps_a_shared_one_follows_it() {
    const CLIENTS: usize = 40;
    let scratch = tempfile::tempdir().unwrap();
    let node = start_threads(scratch.path(), WAIT_MAX);
    let shared = &node.shared;
    let stall = stall_writes(shared);
    let mut streams = writers(shared, CLIENTS);
    for (key, stream) in streams.iter_mut().enumerate().step_by(2) {
        increment(stream, key);
    }
    eventually("they have moved", || clients_on_loops(shared) == CLIENTS / 2);
    drop(stall);
    for (key, stream) in streams.iter_mut().enumerate() {
        expect(stream, if key % 2 == 0 { b":1\r\n:2\r\n" } else { b":1\r\n" }, "a writer");
    }
    drop(streams);
    wait_until_all_have_gone(shared);
    assert_eq!(shared.replies.owed.load(Ordering::Relaxed), 0);
    node.stop().unwrap();
}

#[test]
fn a_long_reply_to_a_write_holds_up_no_other_client_and_arrives_whole() {
    let scratch = tempfile::tempdir().unwrap();
    let node = start_threads(scratch.path(), WAIT_MAX);
    let shared = &node.shared;
    let (mut polite, value) = (connect(shared), "v".repeat(500_000));
    polite.write_all(&request(&["SET", "large", &value])).unwrap();
    expect(&mut polite, b"+OK\r\n", "the polite client");
    let on_loops = clients_on_loops(shared);
    let mut slow = narrow(shared, &TcpListener::bind("127.0.0.1:0").unwrap());
    slow.write_all(&request(&["GETDEL", "large"])).unwrap();
    eventually("the slow client has moved", || clients_on_loops(shared) > on_loops);
    increment(&mut polite, 0);
    expect(&mut polite, b":1\r\n", "the polite client");
    expect(&mut slow, &bulk(&value), "the slow client");
    // Its old thread may still sleep on the socket, which must not keep the connection open.
    let address = slow.local_addr().unwrap().to_string();
    polite.write_all(&request(&["CLIENT", "KILL", &address])).unwrap();
    expect(&mut polite, b"+OK\r\n", "the polite client");
    expect_end(&mut slow, "the slow client");
    drop((polite, slow));
    wait_until_all_have_gone(shared);
    node.stop().unwrap();
}

#[test]
fn a_write_that_its_own_thread_has_submitted_times_out_with_one_reply() {
    let scratch = tempfile::tempdir().unwrap();
    let node = start_threads(scratch.path(), Duration::from_millis(50));
    let shared = &node.shared;
    let (stall, mut stream) = (stall_writes(shared), BufReader::new(connect(shared)));
    increment(stream.get_mut(), 0);
    let overdue = reply(&mut stream);
    assert!(is_overdue(&overdue), "{overdue}");
    drop(stall);
    eventually("the write is applied", || shared.store.applied() == shared.core.status().last);
    stream.get_mut().write_all(&request(&["PING"])).unwrap();
    assert_eq!(reply(&mut stream), "+PONG");
    drop(stream);
    wait_until_all_have_gone(shared);
    node.stop().unwrap();
}

#[test]
fn a_client_keeps_its_thread_through_a_slow_commit_and_a_long_silence() {
    let scratch = tempfile::tempdir().unwrap();
    let node = start_threads(scratch.path(), WAIT_MAX);
    let shared = &node.shared;
    let mut silent = connect(shared);
    increment(&mut silent, 1);
    expect(&mut silent, b":1\r\n", "the silent client");
    let stall = stall_writes(shared);
    let mut waiting = writers(shared, 1).remove(0);
    // The sleep on the socket times out once with the client away, and once with it back.
    std::thread::sleep(HANDED_OVER_SLEEP_MAX * 5 / 2);
    drop(stall);
    expect(&mut waiting, b":1\r\n", "the waiting client");
    increment(&mut silent, 1);
    expect(&mut silent, b":2\r\n", "the silent client");
    assert_eq!(clients_on_loops(shared), 0);
    node.stop().unwrap();
}

#[test]
fn a_node_stops_while_the_thread_reply_has_clients() {
    let scratch = tempfile::tempdir().unwrap();
    let node = start_threads(scratch.path(), WAIT_MAX);
    let stall = stall_writes(&node.shared);
    let mut streams = writers(&node.shared, 2 * CROWD);
    std::thread::scope(|scope| {
        scope.spawn(move || {
            streams.iter_mut().for_each(|stream| expect_end(stream, "a writer"));
            drop(stall);
        });
        node.stop().unwrap();
    });
}
