//! The feed of changes on real clusters.

use crate::common::client::{Reply, Resp};
use crate::common::cluster::Cluster;
use crate::common::{SOON, shared};

/// The position behind an answer of CHANGES, and its changes.
pub fn changes(client: &mut Resp, since: &str, options: &[&str]) -> (String, Vec<Vec<Reply>>) {
    let command = [&["CHANGES", "SINCE", since], options].concat();
    let answer = client.call(&command).unwrap();
    let Reply::Array(items) = &answer else { panic!("{answer:?}") };
    let [Reply::Integer(next), Reply::Array(changes)] = &items[..] else { panic!("{answer:?}") };
    let fields = |change: &Reply| match change {
        Reply::Array(fields) => fields.clone(),
        other => panic!("{other:?}"),
    };
    (next.to_string(), changes.iter().map(fields).collect())
}

fn bulk(text: &str) -> Reply {
    Reply::Bulk(text.as_bytes().to_vec())
}

/// A client goes from node to node while the leader dies, and hears of each change once.
#[test]
fn changes_are_followed_across_nodes_and_leaders_without_a_gap_or_a_repeat() {
    const WRITES: usize = 300;
    let _shared = shared();
    for io in ["poll", "threads"] {
        let mut cluster = Cluster::start(3, &["--feed-memory", "1mb", "--io", io]);
        let mut clients: Vec<Resp> = cluster.nodes[..2].iter().map(|node| node.resp()).collect();
        for client in &mut clients {
            client.stream().set_read_timeout(Some(SOON)).unwrap();
        }
        let (mut position, nothing) = changes(&mut clients[0], "$", &[]);
        assert!(nothing.is_empty());
        let mut writer = cluster.nodes[1].resp();
        let writing = std::thread::spawn(move || {
            for number in 1..=WRITES {
                // An INCR twice in the log would leave a gap in the values.
                let counted = writer.call(&["INCR", "counter"]).unwrap();
                assert_eq!(counted, Reply::Integer(number as i64));
                writer.call(&["SET", "other", "x"]).unwrap();
            }
        });
        let mut heard = 0;
        for turn in 0.. {
            let options = ["MATCH", "count*", "COUNT", "7", "BLOCK", "100"];
            let client = &mut clients[turn % 2];
            let (next, found) = changes(client, &position, &options);
            assert!(next.parse::<u64>().unwrap() >= position.parse().unwrap());
            position = next;
            for change in found {
                heard += 1;
                let expected = [bulk("incrby"), bulk("counter"), bulk(&heard.to_string())];
                assert_eq!(change[1..4], expected, "{io}");
                if heard == WRITES / 3 {
                    cluster.nodes[2].kill();
                }
            }
            if heard == WRITES {
                break;
            }
        }
        writing.join().unwrap();
    }
}

#[test]
fn a_node_says_from_where_it_has_the_changes() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &["--feed-memory", "10kb"]);
    let mut client = cluster.nodes[0].resp();
    let (start, _) = changes(&mut client, "$", &[]);
    client.call(&["SET", "a", "1", "PXAT", "9999999999999"]).unwrap();
    client.call(&["FLUSHALL"]).unwrap();
    let (_, found) = changes(&mut client, &start, &["MATCH", "a"]);
    assert_eq!(found[0][1..], [bulk("set"), bulk("a"), bulk("1"), Reply::Integer(9999999999999)]);
    assert_eq!(found[1][1..], [bulk("flushall"), Reply::Nil, Reply::Nil, Reply::Nil]);
    for number in 0..200 {
        client.call(&["SET", "key", &number.to_string()]).unwrap();
    }
    let compacted = |answer: Reply| match answer {
        Reply::Error(text) => text.strip_prefix("COMPACTED ").unwrap().to_owned(),
        other => panic!("{other:?}"),
    };
    let oldest = compacted(client.call(&["CHANGES", "SINCE", &start]).unwrap());
    let (end, rest) = changes(&mut client, &oldest, &[]);
    assert!((10..200).contains(&rest.len()), "{}", rest.len());
    assert_eq!(rest.last().unwrap()[3], bulk("199"));

    // A node that starts again reads its log again.
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_until_ready();
    let mut client = cluster.nodes[0].resp();
    client.call(&["SET", "key", "after"]).unwrap();
    let (_, found) = changes(&mut client, &end, &["MATCH", "key", "BLOCK", "1000"]);
    assert_eq!(found[0][3], bulk("after"));
}
