//! Clients that leave, are killed or are paused while several of their runs are in flight.

use std::net::Shutdown;

use rustix::process::Signal;

use super::frozen_majority::{InLease, await_admission, within_a_lease};
use crate::common::client::{Resp, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::{SOON, eventually, shared};

const INCR_BY_SCRIPT: &str = "EVAL return(redis.call('INCR',KEYS[1])) 1";

fn send(client: &mut Resp, command: &str) {
    client.send(&command.split(' ').collect::<Vec<_>>()).unwrap();
}

/// A client each of whose commands has an entry of its own in the log of this leader.
fn with_entries(leader: &Node, commands: &[&str]) -> InLease<Resp> {
    let (mut client, mut observer) = (leader.resp(), leader.resp());
    for command in commands {
        let before = observer.info("raft_last_index");
        send(&mut client, command);
        await_admission(command, || observer.info("raft_last_index") != before)?;
    }
    Ok(client)
}

fn expect_numbers(client: &mut Resp, numbers: &[u64]) {
    for number in numbers {
        let reply = client.receive().unwrap();
        assert_eq!(reply.number(), Some(*number), "{reply:?}");
    }
}

fn runs_in_flight_outlast_what_happens_to_their_client(io: &str) -> InLease {
    let _shared = shared();
    let mut cluster = Cluster::new(2, &["--io", io, "--request-timeout", "60000"]);
    // The leader must not miss its stopped follower. That one is elected first, and hands over.
    cluster.nodes[1].flags.push("--election-timeout=30000".into());
    cluster.start_all();
    cluster.wait_until_ready();
    let (follower, leader) = (&cluster.nodes[0], &cluster.nodes[1]);
    let mut admin = leader.resp();
    follower.signal(Signal::STOP);

    // INFO is a barrier, so the last command is still in the input when that ends.
    let script = format!("{INCR_BY_SCRIPT} other");
    let mut half_closed = with_entries(leader, &["INCR a", "INCR a", &script])?;
    ["INFO server", "INCR a"].iter().for_each(|command| send(&mut half_closed, command));
    half_closed.stream().shutdown(Shutdown::Write).unwrap();

    let mut killed = with_entries(leader, &["INCRBY c 10", "INCRBY c 10"])?;
    let address = killed.stream().local_addr().unwrap().to_string();
    assert!(admin.call(&["CLIENT", "KILL", &address]).unwrap().is_ok());

    let mut paused = with_entries(leader, &["INCR d", "INCR d"])?;
    assert!(ask(&mut admin, "CLIENT PAUSE 600000 WRITE").is_ok());
    send(&mut paused, "INCR d");
    follower.signal(Signal::CONT);
    expect_numbers(&mut paused, &[1, 2]);
    assert_eq!(admin.get("d").as_deref(), Some("2"), "the pause holds the third write");
    assert!(ask(&mut admin, "CLIENT UNPAUSE").is_ok());
    expect_numbers(&mut paused, &[3]);

    expect_numbers(&mut half_closed, &[1, 2, 1]);
    assert!(half_closed.receive().unwrap().error().is_none());
    expect_numbers(&mut half_closed, &[3]);
    assert!(half_closed.receive().is_err() && killed.receive().is_err());

    // The writes of its early replies fail, which must not drop its later requests.
    follower.signal(Signal::STOP);
    let mut gone = with_entries(leader, &["INCR b", "INCR b"])?;
    gone.send_bytes(&b"INFO server\r\nINCR b\r\n".repeat(4)).unwrap();
    drop(gone);
    follower.signal(Signal::CONT);
    eventually("the others have gone", SOON, || {
        (admin.info("connected_clients") == "2").then_some(())
    });
    assert_eq!(admin.get("b").as_deref(), Some("6"), "a client need not wait for its replies");
    Ok(())
}

#[test]
fn in_a_loop() {
    within_a_lease(|| runs_in_flight_outlast_what_happens_to_their_client("poll"));
}

#[test]
fn on_threads() {
    within_a_lease(|| runs_in_flight_outlast_what_happens_to_their_client("threads"));
}
