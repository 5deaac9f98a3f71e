//! Scripts at a node under `ulimit`: they wait for working memory or fail, and the node lives.

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::tool::limited;
use crate::common::{SOON, eventually, shared};

/// Makes a string of 10 kB, and a table.
const START: &str = "local s, t = ('x'):rep(1e4), {}";

fn empty_node(option: &str, megabytes: u64) -> Cluster {
    let mut cluster = Cluster::new(1, &["--request-timeout", "60000", "--max-client-memory", "0"]);
    let node = &mut cluster.nodes[0];
    node.start_by(limited(&node.command(), option, megabytes));
    cluster.wait_until_ready();
    assert!(ask(&mut cluster.nodes[0].resp(), "CONFIG SET script-time-limit 60000").is_ok());
    cluster
}

/// A node whose list of 40 MB leaves less than 100 MB for a script.
fn filled_node() -> Cluster {
    filled(empty_node("-d", 200))
}

fn filled(cluster: Cluster) -> Cluster {
    let client = &mut cluster.nodes[0].resp();
    for batch in 0..40 {
        // Lua would keep equal elements only once.
        let body = format!("for i = 1, 100 do redis.call('RPUSH', 'l', i .. s .. {batch}) end");
        assert_eq!(eval(client, &body), Reply::Nil);
    }
    let mut has_short_log = || client.info("used_memory_log").parse::<u64>().unwrap() < 10_000_000;
    eventually("the log is compacted", SOON, || has_short_log().then_some(()));
    cluster
}

/// The memory that a script can get now.
fn granted_megabytes(client: &mut Resp) -> usize {
    let reply = eval(client, "return #s:rep(12000)");
    let number = reply.error().and_then(|error| error.split(' ').find_map(|it| it.parse().ok()));
    number.unwrap_or_else(|| panic!("{reply:?}"))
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
    // The strings leave room for a quarter of the list.
    let count = granted_megabytes(client).saturating_sub(10) * 100;
    let list_on_top =
        format!("for i = 1, {count} do t[i] = s .. i end redis.pcall('LRANGE', 'l', 0, -1)");
    for body in [
        "return s:rep(6000)",
        "for i = 1, 12000 do t[i] = s .. i end",
        "for i = 1, 12000 do t[i] = s end return t",
        "for i = 1, 6000 do t[i] = s end pcall(cmsgpack.pack, t)",
        "for i = 1, 6000 do t[i] = s end redis.pcall('RPUSH', 'new', unpack(t))",
        "for i = 1, 6000 do redis.pcall('SET', i, s) end",
        list_on_top.as_str(),
    ] {
        let reply = eval(client, &format!("redis.call('SET', 'begun', 1) {body}"));
        let error = reply.error().unwrap_or_default();
        assert!(error.starts_with("OOM the script needs more"), "{body}: {error}");
    }
    // It does not wait for the memory of its own request.
    let reply =
        client.call(&["EVAL", "return #ARGV[1]:rep(40)", "0", &"x".repeat(3 << 20)]).unwrap();
    assert!(reply.error().is_some_and(|error| error.starts_with("OOM the script")), "{reply:?}");
    assert_eq!(ask(client, "DBSIZE"), keys);
    // Garbage does not count.
    assert_eq!(eval(client, "for i = 1, 100 do t = s:rep(100 + i) end"), Reply::Nil);
    assert_eq!(eval(client, "return redis.call('LRANGE', 'l', 1, 300)").items().len(), 300);
    let is_free = || (client.info("working_memory") == "0").then_some(());
    eventually("the working memory is free", SOON, is_free);
}

#[test]
fn a_script_may_use_the_memory_that_an_empty_node_has_free() {
    let _shared = shared();
    let cluster = empty_node("-d", 300);
    let client = &mut cluster.nodes[0].resp();
    let list = eval(client, "for i = 1, 8500 do t[i] = s .. i end return t");
    assert_eq!(list.error(), None);
    assert_eq!(list.items().len(), 8_500);
    // The addresses of those short strings serve again for a long one.
    eventually("the list is freed", SOON, || (client.info("working_memory") == "0").then_some(()));
    assert_eq!(eval(client, "return s:rep(8500)").error(), None);
}

#[test]
fn ever_longer_strings_are_joined_or_refused() {
    let _shared = shared();
    let cluster = filled_node();
    let client = &mut cluster.nodes[0].resp();
    // No freed block is long enough for the next string.
    for count in (200..1_500).step_by(150) {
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
    // The reply takes about a third of the memory, and the second script needs three quarters.
    let granted = granted_megabytes(&mut other);
    let (held, needed) = (granted * 35, granted * 78);
    let body = format!("redis.call('SET', 'k', 0) return s:rep({held})");
    slow.send(&["EVAL", &format!("{START} {body}"), "0"]).unwrap();
    slow.stream().peek(&mut [0]).unwrap();
    eventually("the unread reply counts", SOON, || {
        (other.info("working_memory").parse::<usize>().unwrap() > held * 9_000).then_some(())
    });
    let body = "redis.log(3, 'begun') redis.call('INCR', 'k')";
    let script = format!("{START} {body} for i = 1, {needed} do t[i] = s .. i end");
    waiting.send(&["EVAL", &script, "0"]).unwrap();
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
    let cluster = filled(empty_node("-v", 370));
    let client = &mut cluster.nodes[0].resp();
    for count in (1_000..=7_000).step_by(500) {
        let reply = eval(client, &format!("return s:rep({count})"));
        assert!(reply.error().is_none_or(|error| error.starts_with("OOM the script")), "{reply:?}");
    }
}
