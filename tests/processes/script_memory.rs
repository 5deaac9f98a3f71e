//! Scripts at a node under `ulimit -d`: they wait for working memory or fail, and the node lives.

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::tool::limited;
use crate::common::{SOON, eventually, shared};

/// Makes a string of 10 kB, and a table.
const START: &str = "local s, t = ('x'):rep(1e4), {}";

/// A node with 50 MB of working memory, whose list of 40 MB leaves nothing to spare.
fn filled_node() -> Cluster {
    let mut cluster = Cluster::new(1, &["--request-timeout", "60000", "--max-client-memory", "0"]);
    let node = &mut cluster.nodes[0];
    node.start_by(limited(&node.command(), "-d", 200));
    cluster.wait_until_ready();
    let client = &mut cluster.nodes[0].resp();
    assert!(ask(client, "CONFIG SET script-time-limit 60000").is_ok());
    for _ in 0..40 {
        assert_eq!(eval(client, "for _ = 1, 100 do redis.call('RPUSH', 'l', s) end"), Reply::Nil);
    }
    eventually("the node has measured its data", SOON, || {
        eval(client, "return #s:rep(12000)").error()?.contains("the 43 MB").then_some(())
    });
    cluster
}

fn eval(client: &mut Resp, body: &str) -> Reply {
    let reply = client.call(&["EVAL", &format!("{START} {body}"), "0"]);
    reply.unwrap_or_else(|error| panic!("{body}: {error}"))
}

#[test]
fn a_script_that_exceeds_the_working_memory_does_nothing() {
    let _shared = shared();
    let cluster = filled_node();
    let client = &mut cluster.nodes[0].resp();
    let keys = ask(client, "DBSIZE");
    for body in [
        "return s:rep(3500)",
        "for i = 1, 12000 do t[i] = s .. i end",
        "for i = 1, 12000 do t[i] = s end return t",
        "for i = 1, 6000 do t[i] = s end pcall(cmsgpack.pack, t)",
        "for i = 1, 6000 do t[i] = s end redis.pcall('RPUSH', 'new', unpack(t))",
        "for i = 1, 6000 do redis.pcall('SET', i, s) end",
        "redis.pcall('LRANGE', 'l', 0, -1)",
    ] {
        let reply = eval(client, &format!("redis.call('SET', 'begun', 1) {body}"));
        let error = reply.error().unwrap_or_default();
        assert!(error.starts_with("OOM the script needs more"), "{body}: {error}");
    }
    // It does not wait for the memory of its own request.
    let reply =
        client.call(&["EVAL", "return #ARGV[1]:rep(20)", "0", &"x".repeat(3 << 20)]).unwrap();
    assert!(reply.error().is_some_and(|error| error.starts_with("OOM the script")), "{reply:?}");
    assert_eq!(ask(client, "DBSIZE"), keys);
    // Garbage does not count.
    assert_eq!(eval(client, "for i = 1, 100 do t = s:rep(100 + i) end"), Reply::Nil);
    assert_eq!(eval(client, "return redis.call('LRANGE', 'l', 1, 300)").items().len(), 300);
    let is_free = || (client.info("working_memory") == "0").then_some(());
    eventually("the working memory is free", SOON, is_free);
}

#[test]
fn ever_longer_strings_are_joined_or_refused() {
    let _shared = shared();
    let cluster = filled_node();
    let client = &mut cluster.nodes[0].resp();
    // No freed block is long enough for the next string, so the free addresses run out.
    for count in (200..480).step_by(30) {
        let reply = eval(client, &format!("s = s:rep({count}) return #(s{})", " .. s".repeat(7)));
        let is_refused = reply.error().is_some_and(|error| error.starts_with("OOM the script"));
        assert!(is_refused || reply.number() == Some(count * 80_000), "{count}: {reply:?}");
    }
    assert_eq!(eval(client, "return #(s .. s)").number(), Some(20_000));
}

#[test]
fn a_script_waits_for_the_memory_of_an_unread_reply_and_blocks_no_other_one() {
    let _shared = shared();
    let cluster = filled_node();
    let [mut slow, mut waiting, mut other] = [(); 3].map(|()| cluster.nodes[0].resp());
    slow.send(&["EVAL", &format!("{START} redis.call('SET', 'k', 0) return s:rep(1400)"), "0"])
        .unwrap();
    slow.stream().peek(&mut [0]).unwrap();
    eventually("the unread reply counts", SOON, || {
        (other.info("working_memory").parse::<u64>().unwrap() > 13_000_000).then_some(())
    });
    let body = "redis.log(3, 'begun') redis.call('INCR', 'k') for i = 1, 3600 do t[i] = s .. i end";
    waiting.send(&["EVAL", &format!("{START} {body}"), "0"]).unwrap();
    let has_begun = || cluster.nodes[0].log().contains("says: begun").then_some(());
    eventually("the script has begun", SOON, has_begun);
    assert_eq!(eval(&mut other, "return redis.call('GET', 'k')"), *"0");
    assert_eq!(slow.receive().unwrap().error(), None);
    assert_eq!(waiting.receive().unwrap(), Reply::Nil);
    assert_eq!(ask(&mut other, "GET k"), *"1");
}

#[test]
fn ever_longer_strings_do_not_end_a_node_whose_free_memory_lies_in_pieces() {
    let _shared = shared();
    let cluster = filled_node();
    let client = &mut cluster.nodes[0].resp();
    for count in (1_000..=7_000).step_by(500) {
        let reply = eval(client, &format!("return s:rep({count})"));
        assert!(reply.error().is_none_or(|error| error.starts_with("OOM the script")), "{reply:?}");
    }
}
