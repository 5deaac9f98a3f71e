//! Clients that send all of a long pipeline before they read the first reply. The replies wait in
//! the node, up to a share of `--max-client-memory`.

use std::io::{Read, Write};

use crate::common::client::{Resp, request};
use crate::common::cluster::Cluster;
use crate::common::shared;

/// Requests whose bytes, and those of the replies, are more than the buffers of both ends hold.
const REQUESTS: usize = 3_000;

fn word(number: usize) -> String {
    "0".repeat(9_990) + &format!("{number:010}")
}

/// Sends all requests of a pipeline at once.
fn send_all(client: &mut Resp) {
    let requests: Vec<Vec<u8>> = (0..REQUESTS).map(|at| request(&["PING", &word(at)])).collect();
    client.stream().write_all(&requests.concat()).expect("the node takes all requests");
}

#[test]
fn a_pipeline_whose_replies_are_read_at_its_end_is_served() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let cluster = Cluster::start(1, &["--io", io]);
        let mut client = cluster.nodes[0].resp();
        for _ in 0..2 {
            send_all(&mut client);
            for number in 0..REQUESTS {
                assert_eq!(client.receive().unwrap(), *word(number), "{io}: {number}");
            }
        }
        client.set("k", "v");
    }
}

#[test]
fn a_client_that_leaves_too_much_unread_gets_its_replies_and_the_reason() {
    let _shared = shared();
    // Side by side: the node waits for 20 s before it gives such a client up.
    let too_much = |io| {
        let cluster = Cluster::start(1, &["--max-client-memory", "32mb", "--io", io]);
        let mut client = cluster.nodes[0].resp();
        send_all(&mut client);
        let refused = (0..REQUESTS).find_map(|number| {
            let reply = client.receive().unwrap();
            let text = reply.error().map(str::to_owned);
            assert!(text.is_some() || reply == *word(number), "{io}: {number}: {reply:?}");
            text.map(|text| (number, text))
        });
        let (served, text) = refused.expect("there is a limit");
        assert!(served > 800, "{io}: {served}");
        assert!(text.contains("8388608 bytes of replies are not read"), "{io}: {text}");
        assert_eq!(client.stream().read(&mut [0]).unwrap(), 0, "the end");
        assert_eq!(cluster.nodes[0].resp().call(&["PING"]).unwrap(), *"PONG");
    };
    std::thread::scope(|scope| {
        for io in ["poll", "threads"] {
            scope.spawn(move || too_much(io));
        }
    });
}
