//! What StackExchange.Redis needs to find a new leader among plain addresses.

use std::io::{BufRead, BufReader};

use super::assert_error;
use crate::common::client::{Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::shared;

const LIBRARY: &str = "CLIENT SETINFO LIB-NAME SE.Redis-aspnet";
const CHANNEL: &str = "__Booksleeve_MasterChanged";

/// Reads the lines of replies up to this one. It must be the end of what the node has sent.
#[track_caller]
fn await_line(client: &Resp, wanted: &str) {
    assert!(BufReader::new(client.stream()).lines().any(|line| line.unwrap() == wanted));
}

#[test]
fn a_new_leader_reminds_only_this_client_to_read_the_roles_again() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    // The next leader has `--io threads`, where a client must move to a loop to get a message.
    let [mut resp2, mut resp3, mut commands, mut other] = [(); 4].map(|()| cluster.nodes[1].resp());
    for client in [&mut resp2, &mut resp3, &mut commands] {
        assert!(ask(client, LIBRARY).is_ok());
    }
    ask(&mut resp2, &format!("SUBSCRIBE {CHANNEL}"));
    ask(&mut other, "PSUBSCRIBE _*");
    resp3.send(&["HELLO", "3"]).unwrap();
    resp3.send(&["PING"]).unwrap();
    await_line(&resp3, "+PONG");

    cluster.nodes[2].kill();
    for _ in 0..2 {
        let reminder = format!("{:?}", resp2.receive().unwrap());
        assert_eq!(reminder, format!(r#"["message", "{CHANNEL}", "*"]"#));
    }
    await_line(&resp3, "*");
    assert_eq!(ask(&mut commands, "PING"), *"PONG");
    assert_eq!(ask(&mut other, "PING").items()[0], *"pong");
    assert_error(&ask(&mut commands, "SENTINEL MASTERS"), "ERR StackExchange.Redis needs");
}
