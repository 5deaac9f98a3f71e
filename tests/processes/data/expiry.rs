//! A strong read that begins after the expiry of a key misses it, on each path of reads.

use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::common::client::{Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::groups::Groups;
use crate::common::{SOON, eventually, shared};

/// On a loaded machine a commit may take longer than reads wait by default.
const PATIENT: [&str; 2] = ["--disk-timeout", "20000"];

/// `@` stands for the expiry. With two groups, the tags `a` and `b` are in different ones.
const STRING: &str = "SET {a}s secret PXAT @";
const FIELD: &str = "HSET {a}h stays 1|HSETEX {a}h PXAT @ FIELDS 1 f secret";
const NAME: &str = "SET {a}secret 1 PXAT @";

/// Writes, and reads whose replies have `secret` until the expiry.
const CASES: [(&str, &str); 13] = [
    (STRING, "GET {a}s"),
    (STRING, "MGET {a}s {b}s"),
    (STRING, "MULTI|GET {a}s|GET {b}s|EXEC"),
    (STRING, "EVAL return(redis.call('GET',KEYS[1])) 1 {a}s"),
    (STRING, "EVAL_RO return{redis.call('GET','{b}s'),redis.call('GET','{a}s')} 0"),
    (STRING, "SORT_RO {a}list BY nosort GET {a}*"),
    (FIELD, "HGETALL {a}h"),
    (FIELD, "EVAL_RO return(redis.call('HGET',KEYS[1],'f')) 1 {a}h"),
    (FIELD, "FT.SEARCH i *"),
    ("HSET {a}d f secret|PEXPIREAT {a}d @", "FT.SEARCH i secret"),
    ("XADD {a}x * f secret|PEXPIREAT {a}x @", "XREAD BLOCK 1 STREAMS {a}x 0"),
    (NAME, "KEYS *"),
    (NAME, "SCAN 15495"),
];

fn since_1970() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap()
}

/// Sends commands that `|` separates, and returns their replies as text.
fn send(client: &mut Resp, lines: &str) -> String {
    let commands: Vec<Vec<&str>> = lines.split('|').map(|it| it.split(' ').collect()).collect();
    let replies = client.pipeline(&commands).unwrap();
    assert!(replies.iter().all(|reply| reply.error().is_none()), "{lines}: {replies:?}");
    format!("{replies:?}")
}

fn assert_timely(mut clients: Vec<Resp>, cases: &[(&str, &str)]) {
    send(&mut clients[0], "RPUSH {a}list s|FT.CREATE i SCHEMA f TEXT");
    let mut late = Vec::new();
    for (node, client) in clients.iter_mut().enumerate() {
        eventually("the index serves", SOON, || {
            ask(client, "FT.SEARCH i *").error().is_none().then_some(())
        });
        for (write, read) in cases {
            send(client, &write.replace('@', "9000000000000"));
            assert!(send(client, read).contains("secret"), "{read}");
            for _ in 0..2 {
                let expiry = since_1970().as_millis() as u64 + 15;
                // The sweeper pauses after it has removed this earlier key.
                let lines = format!("SET {{a}}early 1 PXAT {}|{write}", expiry - 3);
                send(client, &lines.replace('@', &expiry.to_string()));
                thread::sleep(Duration::from_millis(expiry + 1).saturating_sub(since_1970()));
                if send(client, read).contains("secret") {
                    late.push((node, read));
                }
            }
        }
    }
    assert!(late.is_empty(), "{late:?}");
}

#[test]
fn no_member_returns_an_expired_key() {
    let _shared = shared();
    let cluster = Cluster::start(2, &PATIENT);
    let cases = [&CASES[..], &[(NAME, "EVAL return(redis.call('KEYS','*')) 0")]].concat();
    assert_timely(cluster.nodes.iter().map(|node| node.resp()).collect(), &cases);
}

#[test]
fn no_group_returns_an_expired_key() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &PATIENT);
    assert_timely(groups.nodes().map(|node| node.resp()).collect(), &CASES);
}
