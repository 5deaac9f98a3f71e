//! The client library against real clusters whose leader is killed.

use std::collections::HashSet;
use std::time::Duration;

use nodesync::client::{Client, ClientError, Command, Consistency, SetOptions};

use crate::common::cluster::Cluster;
use crate::common::{SOON, eventually, shared};

#[test]
fn typed_calls_do_as_they_say() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let client = Client::connect(cluster.addresses()).unwrap();
    let minute = Duration::from_secs(60);

    client.set("a", "1").unwrap();
    assert_eq!(client.get("a"), Ok(Some(1)));
    assert_eq!(client.get::<String>("none"), Ok(None));
    assert_eq!(client.incr_by("a", 4), Ok(5));
    assert_eq!(client.mget(["a", "none"]), Ok(vec![Some(5), None]));
    assert_eq!(
        (client.exists("a"), client.del("a"), client.del("a")),
        (Ok(true), Ok(true), Ok(false))
    );

    let once = || SetOptions::new().if_absent().expire_in(minute);
    assert_eq!(client.set_with("lock", "me", once()), Ok(true));
    assert_eq!(client.set_with("lock", "you", once()), Ok(false));
    assert!(client.ttl("lock").unwrap().is_some_and(|left| left <= minute));
    let swap = SetOptions::new().if_equal("me").keep_ttl();
    assert_eq!(client.set_with("lock", "other", swap), Ok(true));
    assert!(client.ttl("lock").unwrap().is_some());
    assert_eq!(client.set_with("new", "x", SetOptions::new().if_present()), Ok(false));
    assert_eq!(client.del_if_equal("lock", "me"), Ok(false));
    assert_eq!(client.del_if_equal("lock", "other"), Ok(true));
    assert_eq!((client.expire("lock", minute), client.ttl("lock")), (Ok(false), Ok(None)));

    let mut pipeline = client.pipeline();
    for number in 0..3000 {
        pipeline.set(format!("key:{number}"), number);
    }
    assert_eq!(pipeline.run::<Vec<bool>>().unwrap().len(), 3000);
    let found: Result<HashSet<String>, _> = client.scan("key:*").collect();
    assert_eq!(found.unwrap().len(), 3000);

    let mut mixed = client.pipeline();
    mixed.set("text", "x").incr_by("text", 1).get("text");
    let results = mixed.results();
    assert!(matches!(&results[1], Err(ClientError::Refused(text)) if text.starts_with("ERR ")));
    assert!(results[0].is_ok() && results[2].is_ok());

    let lcs = Command::read("LCS").arg("text").arg("text").arg("LEN");
    assert_eq!(client.run(lcs), Ok(1));
}

/// The client is connected to the leader, which is the worst place to be.
#[test]
fn a_killed_leader_costs_no_marked_call_and_no_change_is_missed_or_repeated() {
    const WRITES: i64 = 800;
    let _shared = shared();
    let mut cluster = Cluster::start(3, &["--feed-memory", "16mb"]);
    cluster.nodes.reverse();
    let client = Client::connect(cluster.addresses()).unwrap();
    let start = client.changes(None).unwrap().position();

    std::thread::scope(|scope| {
        let marked = scope.spawn(|| {
            let client = client.idempotent();
            for number in 1..=WRITES {
                client.set("marked", number).unwrap();
                assert_eq!(client.get("marked"), Ok(Some(number)));
            }
        });
        let counted = scope.spawn(|| {
            let counts = (0..WRITES).map(|_| client.incr_by("counted", 1));
            check_unknown(counts.collect(), client.get("counted").unwrap().unwrap())
        });
        let paid = scope.spawn(|| {
            let pay = |_| {
                client.transaction(["paid"], |tx| {
                    let paid: i64 = tx.get("paid")?.unwrap_or(0);
                    tx.set("paid", paid + 1);
                    tx.set("paid:copy", paid + 1);
                    Ok(paid + 1)
                })
            };
            let results = (0..WRITES / 4).map(pay).collect();
            let both: Vec<i64> =
                client.mget(["paid", "paid:copy"]).unwrap().into_iter().flatten().collect();
            assert_eq!(both[0], both[1]);
            check_unknown(results, both[0]);
        });

        // Each value of the marked key comes once, or twice in a row if it was written twice.
        let mut heard = 0;
        for change in client.changes(Some(start)).unwrap().matching("marked") {
            let value: i64 =
                String::from_utf8(change.unwrap().value.unwrap()).unwrap().parse().unwrap();
            assert!(value == heard + 1 || value == heard, "{value} behind {heard}");
            // The write that the death interrupts may come twice.
            if value == WRITES / 4 && value != heard {
                cluster.nodes[0].kill();
            }
            heard = value;
            if heard == WRITES {
                break;
            }
        }
        marked.join().unwrap();
        counted.join().unwrap();
        paid.join().unwrap();
    });
}

/// Each acknowledged addition is done, and each unknown one is done or not.
fn check_unknown(results: Vec<Result<i64, ClientError>>, sum: i64) {
    let unknown = results.iter().filter(|result| matches!(result, Err(ClientError::Unknown(_))));
    let unknown = unknown.count() as i64;
    let done: HashSet<i64> = results.iter().filter_map(|result| result.clone().ok()).collect();
    assert_eq!(done.len() as i64 + unknown, results.len() as i64, "{results:?}");
    // One call of each thread is under way when the leader dies.
    assert!(unknown <= 1 && (0..=unknown).contains(&(sum - done.len() as i64)), "{sum}, {unknown}");
}

#[test]
fn a_subscription_moves_to_another_node() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    let client = Client::connect(cluster.addresses()).unwrap();
    let mut news = client.subscribe(["news", "more"]).unwrap();
    assert_eq!(news.next_within(Duration::from_millis(10)), Ok(None));
    client.publish("more", "first").unwrap();
    assert_eq!(news.next_within(SOON).unwrap().unwrap().payload, b"first");
    assert_eq!(news.interruptions(), 0);

    cluster.nodes[0].kill();
    // What is published before the subscription has moved is lost.
    let heard = eventually("a message comes", SOON, || {
        client.publish("news", "second").unwrap();
        news.next_within(Duration::from_millis(10)).unwrap()
    });
    assert_eq!((heard.channel, heard.payload), (b"news".to_vec(), b"second".to_vec()));
    assert_eq!(news.interruptions(), 1);
}

#[test]
fn a_last_survivor_refuses_strong_calls_and_serves_eventual_ones() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    let builder = Client::builder().timeout(Duration::from_secs(1));
    let client = builder.connect(cluster.addresses()).unwrap();
    client.set("k", 1).unwrap();
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();

    // A write that was on its way when the leader died may be done.
    eventually("the survivor refuses", SOON, || {
        matches!(client.set("k", 2), Err(ClientError::Unavailable(_))).then_some(())
    });
    let eventual = client.with(Consistency::Eventual);
    eventually("the survivor serves", SOON, || eventual.set("k", 3).ok());
    assert_eq!(eventual.get("k"), Ok(Some(3)));
}

/// The node stops reading requests while its replies wait, so the client must read in between. Both
/// are more than all buffers between them hold.
#[test]
fn a_pipeline_may_be_of_any_length() {
    const REQUESTS: usize = 50_000;
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let builder = Client::builder().timeout(SOON * 4);
    let client = builder.connect(cluster.addresses()).unwrap();
    let (key, value) = ("k".repeat(500), "x".repeat(2_000));
    client.set(&key, value).unwrap();
    let mut pipeline = client.pipeline();
    (0..REQUESTS).for_each(|_| _ = pipeline.get(&key));
    assert_eq!(pipeline.run::<Vec<String>>().unwrap().len(), REQUESTS);
}
