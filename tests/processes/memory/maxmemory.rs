//! Nodes at `maxmemory`, and commands whose work has nothing to do with their length.

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::groups::Groups;
use crate::common::{SOON, eventually, shared};

const MIB: u64 = 1 << 20;

fn number(client: &mut Resp, field: &str) -> u64 {
    client.info(field).parse().unwrap()
}

fn is_oom(reply: &Reply) -> bool {
    reply.error().is_some_and(|text| text.contains("OOM command not allowed"))
}

/// Makes a sorted set of `count` members of this length.
fn zadd(client: &mut Resp, key: &str, count: usize, len: usize) {
    let members = (0..count).flat_map(|at| ["1".to_owned(), format!("{at:0len$}")]);
    let words: Vec<String> =
        ["ZADD".to_owned(), key.to_owned()].into_iter().chain(members).collect();
    assert_eq!(client.call(&words).unwrap().number(), Some(count as u64));
}

fn fill_memory(client: &mut Resp) {
    assert!(ask(client, "CONFIG SET maxmemory 1").is_ok());
    eventually("memory is full", SOON, || is_oom(&ask(client, "SET full 1")).then_some(()));
}

#[test]
fn unions_of_many_clients_stop_at_the_bound_of_the_smallest_node() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    cluster.wait_until_ready();
    // A follower has the least memory. The set, and each union of it, weighs 0.46 MB.
    let mut smallest = cluster.nodes[0].resp();
    assert!(ask(&mut smallest, "CONFIG SET maxmemory 8mb").is_ok());
    zadd(&mut smallest, "z", 300, 1_000);
    let mut clients: Vec<Resp> = (0..66).map(|at| cluster.nodes[at % 3].resp()).collect();
    for (at, client) in clients.iter_mut().enumerate() {
        client.send(&["ZUNIONSTORE", &format!("d{at}"), "1", "z", "WEIGHTS", "2"]).unwrap();
    }
    let replies: Vec<Reply> = clients.iter_mut().map(|client| client.receive().unwrap()).collect();
    let done = replies.iter().filter(|reply| reply.number() == Some(300)).count();
    let oom = replies.iter().filter(|reply| is_oom(reply)).count();
    // The log of the set counts too, until a snapshot has replaced it.
    assert!((17..=18).contains(&done) && done + oom == 66, "{replies:?}");
    let refused = cluster.nodes.iter().map(|node| number(&mut node.resp(), "oom_refused_commands"));
    assert_eq!(refused.sum::<u64>(), oom as u64);

    // The limit stands in the log, so a start with any amount of memory refuses the same commands.
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.start_all();
    cluster.wait_until_ready();
    for node in &cluster.nodes {
        assert_eq!(ask(&mut node.resp(), "KEYS d*").items().len(), done);
    }
}

#[test]
fn a_half_full_node_takes_many_times_its_limit_in_overwrites_between_two_heartbeats() {
    let _shared = shared();
    let flags = ["--maxmemory=8mb", "--heartbeat-interval=2000", "--election-timeout=10000"];
    let cluster = Cluster::start(1, &flags);
    let (mut client, value) = (cluster.nodes[0].resp(), "x".repeat(100_000));
    (0..400).for_each(|at| client.set(&format!("key{}", at % 40), &value));
}

#[test]
fn a_transaction_or_a_script_that_would_pass_the_hard_limit_does_nothing() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &["--maxmemory", "8mb"]);
    let key = groups.key_of(2, "k");
    for group in [1, 2] {
        let mut client = groups.node(group).resp();
        let grow = |at| format!("SETRANGE {{{key}}}{at} 5000000 x");
        let lines =
            ["MULTI".to_owned(), format!("SET {key} 1")].into_iter().chain((0..6).map(grow));
        lines.for_each(|line| assert_eq!(ask(&mut client, &line).error(), None));
        let reply = ask(&mut client, "EXEC");
        assert!(is_oom(&reply) && reply.error().unwrap().starts_with("EXECABORT"), "{reply:?}");
        let script = "redis.call('SET', KEYS[1], 1) local tag = '{' .. KEYS[1] .. '}' \
                      for at = 1, 6 do redis.call('SETRANGE', tag .. at, 5e6, 'x') end";
        let reply = client.call(&["EVAL", script, "1", &key]).unwrap();
        assert!(is_oom(&reply), "{reply:?}");
        assert_eq!(ask(&mut client, "DBSIZE").number(), Some(0));
    }
}

#[test]
fn a_transaction_of_minutes_is_refused_also_through_another_group() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let key = groups.key_of(2, "z");
    zadd(&mut groups.node(2).resp(), &key, 5_000, 5);
    for group in [1, 2] {
        let mut client = groups.node(group).resp();
        let mut lines = vec![vec!["MULTI"]];
        lines.extend(vec![vec!["ZUNIONSTORE", &key[..], "1", &key]; 2_000]);
        client.pipeline(&lines).unwrap();
        let reply = ask(&mut client, "EXEC");
        assert!(reply.error().is_some_and(|text| text.contains("not done")), "{group}: {reply:?}");
    }
}

#[test]
fn a_transaction_is_not_refused_for_work_that_it_does_not_do() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let mut client = cluster.nodes[0].resp();
    zadd(&mut client, "a", 2, 1);
    zadd(&mut client, "b", 2, 1);
    zadd(&mut client, "large", 5_000, 5);
    let push = [vec!["RPUSH", "list"], vec!["x"; 100_000]].concat();
    assert_eq!(client.call(&push).unwrap().number(), Some(100_000));
    for (lines, times) in [
        (&["ZUNIONSTORE a 2 a b", "ZUNIONSTORE b 2 a b"][..], 20),
        (&["LREM list 1 x"], 3_000),
        (&["ZINTERCARD 1 large LIMIT 1", "SET k v"], 2_000),
    ] {
        let lines = ["MULTI"].into_iter().chain(lines.repeat(times)).chain(["EXEC"]);
        let requests: Vec<Vec<_>> = lines.map(|line| line.split(' ').collect()).collect();
        let exec = client.pipeline(&requests).unwrap().pop().unwrap();
        assert_eq!(exec.error(), None, "{:?}", requests[1]);
    }
}

#[test]
fn a_worker_drains_its_queue_after_a_start_with_a_lower_bound() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &[]);
    let mut client = cluster.nodes[0].resp();
    for line in ["SETRANGE a 12000000 x", "SETRANGE b 12000000 x", "XADD jobs * n 1"] {
        assert_eq!(ask(&mut client, line).error(), None);
    }
    assert!(ask(&mut client, "XGROUP CREATE jobs workers 0").is_ok());
    let node = &mut cluster.nodes[0];
    node.kill();
    // The first commands must not depend on the measurement that comes with a heartbeat.
    let flags = ["--maxmemory=2mb", "--heartbeat-interval=20000", "--election-timeout=60000"];
    node.flags.extend(flags.map(String::from));
    node.start();
    node.wait_until_ready();
    let mut client = node.resp();
    assert!(is_oom(&ask(&mut client, "SET full 1")));
    assert_eq!(ask(&mut client, "XREADGROUP GROUP workers w STREAMS jobs >").items().len(), 1);
    assert!(ask(&mut client, "RENAME a renamed").is_ok());
}

#[test]
fn a_node_that_is_full_of_log_takes_a_snapshot() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    cluster.wait_until_ready();
    let mut client = cluster.nodes[0].resp();
    client.set("long", &"v".repeat(3 << 20));
    for node in &cluster.nodes {
        assert!(ask(&mut node.resp(), "CONFIG SET maxmemory 2mb").is_ok());
    }
    assert!(ask(&mut client, "FLUSHALL").is_ok());
    eventually("writes are taken", SOON, || ask(&mut client, "SET k v").is_ok().then_some(()));
}

#[test]
fn work_brings_the_next_snapshot_as_log_does() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--snapshot-log", "1mb"]);
    let mut client = cluster.nodes[0].resp();
    zadd(&mut client, "z", 3_000, 5);
    // Some 100 bytes of log each.
    (0..8).for_each(|_| assert_eq!(ask(&mut client, "ZUNIONSTORE d 1 z").number(), Some(3_000)));
    eventually("a snapshot", SOON, || (number(&mut client, "snapshot_index") > 0).then_some(()));
}

#[test]
fn a_worker_drains_its_queue_at_maxmemory() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    cluster.wait_until_ready();
    let mut client = cluster.nodes[0].resp();
    ask(&mut client, "RPUSH waiting a b c");
    fill_memory(&mut client);
    let mut eval = |script: &str| client.call(&["EVAL", script, "0"]).unwrap();
    let next = "return redis.call('RPOPLPUSH', 'waiting', 'active')";
    assert!(is_oom(&eval(next)));
    // As in Redis, any write command counts as the first write, also one that changes nothing.
    assert_eq!(eval(&format!("redis.call('LREM', 'active', 1, 'none') {next}")), *"c");
    let event = "redis.call('XADD', 'events', 'MAXLEN', 10, '*', 'done', 'c')";
    assert_eq!(eval(&format!("redis.call('DEL', 'active') {event} {next}")), *"b");
    assert!(is_oom(&eval(&format!("#!lua\nredis.call('DEL', 'active') {next}"))));
    assert_eq!(eval(&format!("#!lua flags=allow-oom\n{next}")), *"a");
    let sha = client.call(&["SCRIPT", "LOAD", "return 7"]).unwrap().text();
    assert_eq!(client.call(&["EVALSHA", &sha, "0"]).unwrap().number(), Some(7));

    // The hard limit lies 16 MB above the data.
    let greedy = "#!lua flags=allow-oom\nreturn redis.call('SETRANGE', KEYS[1], 2^20, 'x')";
    let mut add = |at: &u64| client.call(&["EVAL", greedy, "1", &at.to_string()]).unwrap();
    let added = (0..40).take_while(|at| !is_oom(&add(at))).count();
    assert!((14..=16).contains(&added), "{added}");
    assert!(number(&mut client, "used_memory_dataset") <= 17 * MIB);
}

#[test]
fn the_first_writes_of_a_new_cluster_keep_to_maxmemory() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &["--maxmemory", "8mb"]);
    cluster.start_all();
    let port = cluster.nodes[0].port;
    let keys: Vec<String> = (0..40).map(|at| at.to_string()).collect();
    let writes: Vec<_> = keys.iter().map(|key| vec!["SETRANGE", key, "1000000", "x"]).collect();
    let done = eventually("a first write is done", SOON, || {
        let replies = Resp::connect(port).ok()?.pipeline(&writes).ok()?;
        Some(replies.iter().filter_map(Reply::number).count()).filter(|done| *done > 0)
    });
    assert!(done <= 9, "{done}");
}

#[test]
fn prepared_transactions_reserve_their_growth() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &["--maxmemory", "8mb"]);
    let [near, far] = [1, 2].map(|group| groups.key_of(group, "k"));
    let mut clients: Vec<Resp> = (0..20).map(|_| groups.node(1).resp()).collect();
    // The second round needs the memory that the first one has reserved.
    for _ in 0..2 {
        for (at, client) in clients.iter_mut().enumerate() {
            let grow = format!("SETRANGE {{{far}}}{at} 3000000 x");
            for line in ["MULTI", &format!("SET {{{near}}}{at} 1"), &grow] {
                assert_eq!(ask(client, line).error(), None);
            }
        }
        clients.iter_mut().for_each(|client| client.send(&["EXEC"]).unwrap());
        let replies: Vec<Reply> = clients.iter_mut().map(|it| it.receive().unwrap()).collect();
        let done = replies.iter().filter(|reply| !is_oom(reply)).count();
        assert!((1..=3).contains(&done), "{replies:?}");
        let mut owner = groups.node(2).resp();
        assert!(ask(&mut owner, "FLUSHALL").is_ok());
        let set = format!("SET {far} 1");
        eventually("memory is free", SOON, || ask(&mut owner, &set).is_ok().then_some(()));
    }
}

#[test]
fn each_command_of_a_long_pipeline_that_meets_maxmemory_has_its_own_result() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--maxmemory", "5kb"]);
    // Eight flushes are the work of one chunk. The leader refuses the next one for its length.
    let long = "v".repeat(3_000);
    let mut requests: Vec<_> = (0..8).flat_map(|_| [vec!["FLUSHALL"], vec!["INCR", "n"]]).collect();
    requests.extend([vec!["FLUSHALL"], vec!["SET", "long", &long], vec!["EXISTS", "n"]]);
    let replies = cluster.nodes[0].resp().pipeline(&requests).unwrap();
    assert!(replies[..17].iter().all(|reply| reply.error().is_none()), "{replies:?}");
    assert!(is_oom(&replies[17]) && replies[18].number() == Some(0), "{replies:?}");
}

#[test]
fn a_full_group_does_the_reads_and_deletions_that_come_with_other_writes() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let (queue, mut client) = (&*groups.key_of(2, "queue"), groups.node(1).resp());
    assert_eq!(client.call(&["RPUSH", queue, "a", "b"]).unwrap().number(), Some(2));
    let owner = &mut groups.node(2).resp();
    assert!(ask(owner, "CONFIG SET maxmemory 1").is_ok());
    let probe = format!("SET {{{queue}}}probe 1");
    eventually("memory is full", SOON, || is_oom(&ask(owner, &probe)).then_some(()));
    let requests = [vec!["LPOP", queue], vec!["RPUSH", queue, "c"], vec!["LLEN", queue]];
    let replies = client.pipeline(&requests).unwrap();
    assert!(replies[0] == *"a" && is_oom(&replies[1]), "{replies:?}");
    assert_eq!(replies[2].number(), Some(1), "{replies:?}");
}

#[test]
fn an_idle_node_frees_its_log_for_a_long_write() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--maxmemory", "8mb"]);
    let client = &mut cluster.nodes[0].resp();
    // After a snapshot of this value, the next one is due at 1 MB of log.
    assert_eq!(ask(client, "SETRANGE data 4000000 x").error(), None);
    let is_short = |client: &mut Resp| (number(client, "used_memory_log") <= MIB / 4).then_some(());
    eventually("the value has left the log", SOON, || {
        client.set("other", "x");
        is_short(client)
    });
    (0..16).for_each(|_| client.set("other", &"x".repeat(50_000)));
    eventually("the log keeps only a 32nd of the limit", SOON, || is_short(client));
    // A write needs twice its length.
    let len = (8 * MIB - number(client, "used_memory_dataset") - 500_000) / 2;
    let set = format!("SET long {}", "x".repeat(len as usize));
    eventually("the write fits", SOON, || ask(client, &set).is_ok().then_some(()));
}
