//! Client-side caching on real clusters: a change is heard at every node, whatever it came through.

use crate::common::client::{Reply, Resp, ask, request};
use crate::common::cluster::{Cluster, Node};
use crate::common::{SOON, eventually, shared};

/// A client that caches what it reads: one connection reads, the other hears of changes.
pub struct Cache {
    pub reader: Resp,
    listener: Resp,
}

impl Cache {
    pub fn new(node: &Node, options: &[&str]) -> Cache {
        let (mut reader, mut listener) = (node.resp(), node.resp());
        listener.stream().set_read_timeout(Some(SOON)).unwrap();
        let id = listener.call(&["CLIENT", "ID"]).unwrap().number().unwrap().to_string();
        listener.call(&["SUBSCRIBE", "__redis__:invalidate"]).unwrap();
        let on = [&["CLIENT", "TRACKING", "ON", "REDIRECT", &id][..], options].concat();
        assert!(reader.call(&on).unwrap().is_ok());
        Cache { reader, listener }
    }

    /// Waits for the message about this key, or about all keys. A node sends the latter if its
    /// first client begins to track keys during an entry, such as a transaction's late commit.
    #[track_caller]
    pub fn hear_of_key_or_all(&mut self, key: &str) {
        self.hear_any(&[Reply::Array(vec![Reply::Bulk(key.into())]), Reply::Nil]);
    }

    /// Waits for the message that this key has changed, or all keys without one. It may be told
    /// twice of a key that it has read at the moment of the change, so others are skipped.
    #[track_caller]
    pub fn hear(&mut self, key: Option<&str>) {
        let expected = match key {
            Some(key) => Reply::Array(vec![Reply::Bulk(key.into())]),
            None => Reply::Nil,
        };
        self.hear_any(&[expected]);
    }

    /// Checks that no message waits: the next one is about a local key that `writer` changes now.
    #[track_caller]
    pub fn hear_nothing(&mut self, writer: &mut Resp, marker: &str) {
        self.reader.get(marker);
        writer.set(marker, "changed");
        let expected = Reply::Array(vec![Reply::Bulk(marker.into())]);
        assert_eq!(self.listener.receive().unwrap().items().last(), Some(&expected));
    }

    #[track_caller]
    fn hear_any(&mut self, expected: &[Reply]) {
        loop {
            match self.listener.receive() {
                Ok(Reply::Array(items)) if items.last().is_some_and(|it| expected.contains(it)) => {
                    return;
                }
                Ok(_) => {}
                Err(error) => panic!("{expected:?}: {error}"),
            }
        }
    }
}

#[test]
fn tracked_keys_take_no_more_memory_than_they_may() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--max-client-memory", "2mb"]);
    let mut cache = Cache::new(&cluster.nodes[0], &[]);
    for part in 0..20 {
        let keys: Vec<String> = (0..1_000).map(|number| format!("key:{part}:{number}")).collect();
        let words: Vec<&str> = ["EXISTS"].into_iter().chain(keys.iter().map(|it| &**it)).collect();
        assert_eq!(cache.reader.call(&words).unwrap(), Reply::Integer(0));
    }
    // The first keys have left the table for others.
    cache.hear(Some("key:0:0"));
    let Reply::Bulk(info) = cache.reader.call(&["INFO", "memory"]).unwrap() else { panic!() };
    let info = String::from_utf8(info).unwrap();
    let bytes = info.lines().find_map(|line| line.strip_prefix("used_memory_tracking:"));
    let bytes: usize = bytes.unwrap().parse().unwrap();
    assert!((900_000..=1 << 20).contains(&bytes), "{bytes}");
}

#[test]
fn every_node_tells_its_clients_of_changes_through_any_node() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let cluster = Cluster::start(3, &["--io", io]);
        let mut caches: Vec<Cache> =
            cluster.nodes.iter().map(|node| Cache::new(node, &[])).collect();
        let changes: [(&str, &[&str]); 5] = [
            ("set", &["SET", "set", "2"]),
            ("eventual", &["WITH", "eventual", "SET", "eventual", "2"]),
            ("gone", &["DEL", "gone"]),
            ("renamed", &["RENAME", "renamed", "other"]),
            ("all", &["FLUSHALL"]),
        ];
        for (turn, (key, change)) in changes.iter().enumerate() {
            let mut writer = cluster.nodes[turn % 3].resp();
            assert!(writer.call(&["SET", key, "1"]).unwrap().is_ok());
            for (number, cache) in caches.iter_mut().enumerate() {
                // From here on the node has the value, also for an eventual read.
                assert_eq!(cluster.nodes[number].resp().call(&["GET", key]).unwrap(), *"1");
                let mode = ["strong", "eventual"][number % 2];
                assert_eq!(cache.reader.call(&["WITH", mode, "GET", key]).unwrap(), *"1");
            }
            assert_eq!(writer.call(change).unwrap().error(), None);
            let heard = Some(*key).filter(|key| *key != "all");
            caches.iter_mut().for_each(|cache| cache.hear(heard));
        }
        // Nobody touches the key when its time is over.
        let (cache, read) = (&mut caches[0], ["GET", "short"]);
        cluster.nodes[1].resp().call(&["SET", "short", "1", "PX", "300"]).unwrap();
        assert_eq!(cache.reader.call(&read).unwrap(), *"1");
        cache.hear(Some("short"));
        assert_eq!(cache.reader.call(&read).unwrap(), Reply::Nil);
        let mut client = cluster.nodes[0].resp();
        assert_eq!(client.info("tracking_clients"), "1");
        drop(caches);
        eventually("the node forgets them", SOON, || {
            (client.info("tracking_clients") == "0").then_some(())
        });
    }
}

/// A write that the log does not have yet is read on one node alone, and a strong deletion ends it.
#[test]
fn a_client_hears_that_an_eventual_write_was_deleted_before_the_log_had_it() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let mut cache = Cache::new(&cluster.nodes[0], &[]);
    let mut writer = cluster.nodes[0].resp();
    for number in 0..200 {
        let key = number.to_string();
        writer.call(&["WITH", "eventual", "SET", &key, "1"]).unwrap();
        let read = ["WITH", "eventual", "GET", &key];
        if cache.reader.call(&read).unwrap() == *"1" {
            writer.call(&["DEL", &key]).unwrap();
            cache.hear(Some(&key));
        }
    }
}

#[test]
fn a_write_that_changes_nothing_hides_no_change_of_another_client_with_noloop() {
    let _shared = shared();
    // One loop keeps the order of two clients' writes. An LTRIM that came first would end the
    // tracking of its key without a message, as in Redis.
    let cluster = Cluster::start(1, &["--io", "poll", "--io-loops", "1"]);
    let other = &mut cluster.nodes[0].resp();
    let words = |line: &'static str| line.split(' ').collect::<Vec<_>>();
    for (change, idle_write) in [
        ("RPUSH list a", "LINSERT list BEFORE missing b"),
        ("HINCRBY hash a 1", "HEXPIRE hash 100 FIELDS 1 missing"),
        ("RPUSH trimmed a", "LTRIM trimmed 0 -1"),
        ("ZINCRBY source 1 a", "ZUNIONSTORE union 1 source"),
    ] {
        let (change, idle_write) = (words(change), words(idle_write));
        let mut cache = Cache::new(&cluster.nodes[0], &["NOLOOP"]);
        other.call(&change).unwrap();
        // The change must come while the write is under way, which takes some tries.
        for _ in 0..20 {
            cache.reader.call(&["EXISTS", change[1]]).unwrap();
            other.send(&change).unwrap();
            assert_eq!(cache.reader.call(&idle_write).unwrap().error(), None);
            other.receive().unwrap();
            cache.hear(Some(change[1]));
        }
    }

    // The client hears nothing of its own changes, whatever their replies are.
    let mut cache = Cache::new(&cluster.nodes[0], &["BCAST", "NOLOOP"]);
    for line in ["SET own 1", "GETDEL own", "RPUSH own a b", "LPOP own", "DEL own missing"] {
        assert_eq!(cache.reader.call(&words(line)).unwrap().error(), None);
    }
    other.set("foreign", "1");
    let first = cache.listener.receive().unwrap();
    assert_eq!(first.items()[2], Reply::Array(vec![Reply::Bulk("foreign".into())]));
}

#[test]
fn a_prefix_that_a_pipeline_has_replaced_is_gone_with_the_replies() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let mut cache = Cache::new(&cluster.nodes[0], &["BCAST", "PREFIX", "old"]);
    let id = cache.reader.call(&["CLIENT", "GETREDIR"]).unwrap().number().unwrap();
    let on = format!("CLIENT TRACKING ON BCAST PREFIX new REDIRECT {id}");
    let requests = ["SET k 1", "CLIENT TRACKING OFF", &on, "SET new:1 1"];
    for request in requests {
        cache.reader.send(&request.split(' ').collect::<Vec<_>>()).unwrap();
    }
    for request in requests {
        assert!(cache.reader.receive().unwrap().is_ok(), "{request}");
    }
    cache.hear(Some("new:1"));
    cache.reader.set("old:1", "1");
    cache.reader.set("new:2", "1");
    let next = cache.listener.receive().unwrap();
    assert_eq!(next.items()[2], Reply::Array(vec![Reply::Bulk("new:2".into())]));
}

/// Sends requests together in RESP3. Returns the number of invalidations before the last reply.
fn invalidations_during(client: &mut Resp, requests: &str) -> usize {
    let encode = |line: &str| request(&Vec::from_iter(line.split(' ')));
    client.send_bytes(&Vec::from_iter(requests.split("; ").flat_map(encode))).unwrap();
    let mut count = 0;
    for _ in requests.split("; ") {
        while matches!(client.receive().unwrap(), Reply::Array(it) if it[0] == *"invalidate") {
            count += 1;
        }
    }
    count
}

#[test]
fn no_reply_to_a_later_command_overtakes_an_invalidation() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let mut writers = [0, 2].map(|at| cluster.nodes[at].resp());
    ask(&mut writers[0], "MSET cached 0 other 0");
    for mode in ["ON", "ON BCAST PREFIX cached"] {
        for (writer, later) in [
            (None, "INCR cached; PING"),
            (None, "INCR cached; GET other"),
            (None, "INCR cached; CLIENT GETREDIR"),
            (Some(0), "PING"),
            (Some(0), "WITH eventual GET other"),
            (Some(1), "GET other"),
            (Some(1), "INCR count"),
            (Some(1), "EVAL return(redis.call('GET',KEYS[1])) 1 other"),
        ] {
            for _ in 0..10 {
                let reader = &mut cluster.nodes[0].resp();
                invalidations_during(
                    reader,
                    &format!("HELLO 3; CLIENT TRACKING {mode}; GET cached"),
                );
                if let Some(at) = writer {
                    ask(&mut writers[at], "INCR cached");
                }
                assert!(invalidations_during(reader, later) > 0, "{mode}: {later}");
            }
        }
    }
}

#[test]
fn the_invalidation_of_an_own_write_comes_once_and_right_after_its_reply() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    // Each `r` is a reply, and each `i` an invalidation.
    for (requests, expected) in [
        ("HDEL hash f", "ri"),
        ("FLUSHDB", "ri"),
        ("WITH eventual SET k 2", "ri"),
        ("MULTI; FLUSHDB; EXEC", "rrri"),
        ("EVAL return(redis.call('DEL','hash')) 0", "ri"),
        ("MULTI; EVAL return(redis.call('DEL','hash')) 0; EXEC; PING", "rrrir"),
        ("INCR other; HDEL hash f; PING; INCR k; INCR other", "rrirrir"),
    ] {
        for (round, node) in cluster.nodes.iter().cycle().take(12).enumerate() {
            // An eventual write of an earlier round may still be on its way to the log.
            let key = format!(" k{}-{round}", requests.len());
            let client = &mut node.resp();
            invalidations_during(client, &format!("HELLO 3; HSET hash f 1; SET{key} 1"));
            invalidations_during(client, &format!("CLIENT TRACKING ON; HGET hash f; GET{key}"));
            let encode = |line: &str| request(&Vec::from_iter(line.replace(" k", &key).split(' ')));
            client.send_bytes(&Vec::from_iter(requests.split("; ").flat_map(encode))).unwrap();
            let receive = |_| match client.receive().unwrap() {
                Reply::Array(items) if items[0] == *"invalidate" => 'i',
                _ => 'r',
            };
            assert_eq!(String::from_iter(expected.chars().map(receive)), expected, "{requests}");
            assert_eq!(invalidations_during(client, "PING"), 0, "{requests}");
        }
    }
}

#[test]
fn an_invalidation_that_leaves_early_also_follows_the_old_value() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].resp();
    invalidations_during(client, "SET k old; HELLO 3; CLIENT TRACKING ON");
    client.send_bytes(&[request(&["GET", "k"]), request(&["DEL", "k"])].concat()).unwrap();
    while client.receive().unwrap() != *"old" {}
    let rest = [client.receive().unwrap(), client.receive().unwrap()];
    assert!(rest.iter().any(|it| matches!(it, Reply::Array(_))), "{rest:?}");
}

#[test]
fn a_blocked_pop_follows_the_invalidations_before_its_element() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let (reader, writer) = (&mut cluster.nodes[0].resp(), &mut cluster.nodes[0].resp());
    let pairs: String = (0..5_000).map(|number| format!(" {number:0100} v")).collect();
    invalidations_during(reader, &format!("HELLO 3; CLIENT TRACKING ON; EXISTS{pairs}"));
    std::thread::scope(|scope| {
        let popping = scope.spawn(|| invalidations_during(reader, "BLPOP queue 0"));
        eventually("it waits", SOON, || (writer.info("blocked_clients") == "1").then_some(()));
        invalidations_during(writer, &format!("MSET{pairs}; LPUSH queue job"));
        assert_eq!(popping.join().unwrap(), 5_000);
    });
}
